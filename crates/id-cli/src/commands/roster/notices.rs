//! The warnings of `members` about expiring invitations and expired leases.

use id_client::id_proto::{Keyring, SecretState};
use id_node::roster::{Expiring, Roster};

use crate::{clock::unix_now, stderr};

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
pub(super) fn warn_of_former_members(saved: &Roster, keyring: &Keyring) {
    let n_former =
        saved.lapsed(unix_now()).values().filter(|end| **end > replaced_at(keyring)).count();
    if n_former > 0 {
        stderr::warning(&format!(
            "former members whose lease has ended may still hold the secret ({n_former}), and use \
             services that have no `allow`"
        ));
        stderr::hint(
            "replace it with `id-cli secret add`, `secret use` and `secret remove`, or set allow=@*",
        );
    }
}

/// Returns the Unix time since which only the newest secret is valid, or 0 if an older one is still
/// valid. A keyring's version is the time of its signature, in milliseconds.
fn replaced_at(keyring: &Keyring) -> u64 {
    let first_valid = keyring.secrets.iter().position(|it| it.state != SecretState::Removed);
    let is_newest = first_valid.is_some_and(|at| at + 1 == keyring.secrets.len());
    if is_newest { keyring.version / 1000 } else { 0 }
}
