//! The warnings of `members` about what time does to a roster.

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

/// Warns if the secret is older than the end of a lease. `saved` is the node's own copy of the roster,
/// which alone remembers such leases.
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

/// Returns the Unix time since which only the newest secret is valid. A keyring's version is the time
/// of its signature, in milliseconds.
fn replaced_at(keyring: &Keyring) -> u64 {
    let first_valid = keyring.secrets.iter().position(|it| it.state != SecretState::Removed);
    let is_newest = first_valid.is_some_and(|at| at + 1 == keyring.secrets.len());
    if is_newest { keyring.version / 1000 } else { 0 }
}
