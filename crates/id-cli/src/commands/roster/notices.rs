//! The warnings of `members` about expiring invitations and expired leases.

use std::collections::BTreeSet;

use id_client::id_proto::{Keyring, SecretState};
use id_node::roster::{Expiring, Roster};

use super::listing::invitation_label;
use crate::{clock::unix_now, commands::operator::Secrets, stderr};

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
pub(super) fn warn_of_former_members(saved: &Roster, secrets: &Secrets, is_in_touch: bool) {
    let Some(keyring) = secrets.keyring.as_deref() else { return };
    let (now, replaced_at) = (unix_now(), replaced_at(keyring));
    let lapsed = saved.lapsed(now).into_iter().filter(|(_, end)| *end > replaced_at);
    let former: Vec<_> = lapsed.map(|(id, _)| id).collect();
    if former.is_empty() {
        return;
    }
    stderr::warning(&format!(
        "former members whose lease has ended may still hold the secret ({}), and use services that \
         have no `allow`",
        former.len()
    ));
    let open: BTreeSet<_> = former.iter().flat_map(|id| saved.open_to(id, now)).collect();
    if open.is_empty() {
        return stderr::hint(
            "replace it with `id-cli secret add`, `secret use` and `secret remove`, or set allow=@*",
        );
    }
    let labels: Vec<_> =
        open.iter().map(|key| invitation_label(key, &saved.invitations()[key])).collect();
    let labels = labels.join(", ");
    let is_live = |id: &_| secrets.members.get(id).is_some_and(|it| it.is_live());
    if !is_in_touch || former.iter().any(is_live) {
        return stderr::hint(&format!(
            "they can also return while their invitation is open: {labels}. They may still be running, \
             since this node may have missed their renewals; revoke it only if you know that they are gone"
        ));
    }
    let ids = former.iter().filter(|_| former.len() <= MAX_NAMED).map(|id| format!(" {id}"));
    let invitations = open.iter().map(|key| format!(" --invitation {}", key.fmt_short()));
    stderr::hint(&format!(
        "they can also return, and get a new secret, while their invitation is open: {labels}. To keep \
         them out, run `id-cli revoke{}`; running members stay",
        ids.chain(invitations).collect::<String>()
    ));
}

/// Returns the Unix time since which only the newest secret is valid, or 0 if an older one is still
/// valid. A keyring's version is the time of its signature, in milliseconds.
fn replaced_at(keyring: &Keyring) -> u64 {
    let first_valid = keyring.secrets.iter().position(|it| it.state != SecretState::Removed);
    let is_newest = first_valid.is_some_and(|at| at + 1 == keyring.secrets.len());
    if is_newest { keyring.version / 1000 } else { 0 }
}
