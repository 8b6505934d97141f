//! The warnings of `members` about expiring invitations and expired leases.

use std::collections::BTreeSet;

use id_discovery::daemon::{Expiring, RekeyPlan, Roster};

use super::listing::invitation_label;
use crate::{clock::unix_now, commands::operator::Secrets, output::short_duration, stderr};

/// Maximum number of former members whose ids the advice lists. Origin: readability. Revoking the
/// invitation is enough, except through a member that has not received that revocation.
const MAX_NAMED: usize = 5;

/// Warns of the invitations in use that expire soon, or have expired.
pub(super) fn warn_of_expiry(roster: &Roster) {
    let mut all = roster.expiring(unix_now()).peekable();
    if all.peek().is_some() {
        all.for_each(|it| stderr::warning(&id_render::sanitize::text(&it.to_string())));
        stderr::hint(Expiring::ADVICE);
    }
}

/// Warns if a member's lease has ended since the secret was last replaced, because that former
/// member still holds the secret. `saved` must be the roster in the node's data directory, the only
/// copy that retains expired leases.
///
/// A node that has been away sees the leases of running members as ended too. It therefore advises a
/// revocation only if it `is_in_touch` with the network, and never that of a live node.
pub(super) fn warn_of_former_members(
    saved: &Roster,
    plan: &RekeyPlan,
    secrets: &Secrets,
    is_in_touch: bool,
) {
    let Some(keyring) = secrets.keyring.as_deref() else { return };
    let now = unix_now();
    let plan = plan.following(&keyring.networks().unwrap_or_default(), keyring.version, now);
    let stranded = saved.stranded(plan.since(), now);
    let lapsed = saved.lapsed(now).into_iter().filter(|(_, end)| *end > plan.since());
    let may_return = |id: &_| saved.open_to(id, now).next().is_some();
    let former: Vec<_> = lapsed.map(|(id, _)| id).filter(may_return).collect();
    let n_holders = stranded.len() + former.len();
    if n_holders == 0 {
        return;
    }
    stderr::warning(&format!(
        "former members whose lease has ended may still hold the secret ({n_holders}), and can list \
         peers and read files with it"
    ));
    if !stranded.is_empty() {
        warn_of_rekey(plan.due.map(|due| due.saturating_sub(now)));
    }
    let open: BTreeSet<_> = former.iter().flat_map(|id| saved.open_to(id, now)).collect();
    if open.is_empty() {
        return;
    }
    let labels: Vec<_> =
        open.iter().map(|key| invitation_label(key, &saved.invitations()[key])).collect();
    let labels = labels.join(", ");
    let is_live = |id: &_| secrets.members.get(id).is_some_and(|it| it.is_live());
    if !is_in_touch || former.iter().any(is_live) {
        return stderr::hint(&format!(
            "some can also return while their invitation is open: {labels}. They may still be running, \
             since this node may have missed their renewals; revoke it only if you know that they are gone"
        ));
    }
    let ids = former.iter().filter(|_| former.len() <= MAX_NAMED).map(|id| format!(" {id}"));
    let invitations = open.iter().map(|key| format!(" --invitation {}", key.fmt_short()));
    stderr::hint(&format!(
        "some can also return, and get a new secret, while their invitation is open: {labels}. To keep \
         them out, run `id-cli revoke{}`; running members stay",
        ids.chain(invitations).collect::<String>()
    ));
}

/// Warns of the automatic change of the secret. Only the node that makes it knows the `secs_left`.
fn warn_of_rekey(secs_left: Option<u64>) {
    let change = match secs_left {
        Some(0) => "this node replaces the secret once it is in touch with the network".to_owned(),
        Some(secs) => format!("this node replaces the secret in {}", short_duration(secs)),
        None => {
            "unless it has --keep-secret, the senior running operator replaces the secret after a \
                 day's notice"
                .to_owned()
        }
    };
    stderr::warning(&format!(
        "{change}, which cuts off clients and nodes that have only a ticket or the secret"
    ));
    stderr::hint(
        "invite those first; an admitted node also needs --secret-operator. To replace it now, \
         run `id-cli secret add`, `secret use` and \
         `secret remove`; to prevent it, `id-node config set keep-secret=true` on each operator",
    );
}
