//! Logs the warnings about a node's secrets and roster.

use id_core::{roster::Expiring, trust::Warning};
use tracing::{info, warn};

pub(super) fn log(warning: &Warning) {
    match warning {
        Warning::OtherRoster(peer, _) => warn!(
            event = "other_roster",
            %peer,
            "a peer has another roster: invite it to this one, or this node to that"
        ),
        Warning::Untrusted { operator, version } => warn!(
            event = "secret_refused",
            %operator,
            version,
            "ignoring a keyring signed by an untrusted operator: to trust it, pass its id to --secret-operator, or to `operators` in a program"
        ),
        Warning::NotOnRoster => warn!(
            event = "not_on_roster",
            "this node is not on the network's roster, and gets no new secret: join with an invitation from `id-cli invite`"
        ),
        Warning::Expiring(expiring) => {
            warn!(event = "invitation_expiring", "{expiring}: {}", Expiring::ADVICE);
        }
        Warning::Filling(percent) => warn!(
            event = "roster_filling",
            percent,
            "the roster is filling up, and a full one admits no machine: use reusable invitations, whose members expire"
        ),
        Warning::ExclusionDropped(peer) => {
            warn!(event = "exclusion_dropped", %peer, "the roster admits an excluded node: revoke it");
        }
        Warning::RekeyPlanned { n_holders, secs_left } => warn!(
            event = "rekey_planned",
            former_members = n_holders,
            hours_left = secs_left.div_ceil(3600),
            "this node will replace the secret, which former members hold. That cuts off clients and nodes that have only a ticket or the secret: invite them, or set --keep-secret"
        ),
        Warning::Rekeyed { n_holders } => warn!(
            event = "rekeyed",
            former_members = n_holders,
            "replaced the secret, which former members held: clients that have only a ticket need a new one"
        ),
        Warning::Save(Some(error)) => {
            warn!(event = "secrets_unsaved", %error, "cannot save the secrets; retrying");
        }
        Warning::Save(None) => info!(event = "secrets_saved", "saved the secrets"),
    }
}
