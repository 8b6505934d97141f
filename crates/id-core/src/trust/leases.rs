//! Finds the gone peers whose lease has ended. They are no members, so they are not missing.

use id_proto::iroh_base::PublicKey;

use super::Peers;
use crate::roster::Roster;

/// The leases of the ephemeral members that are gone.
#[derive(Debug, Default)]
pub(super) struct Leases {
    /// The peers to forget.
    pub(super) ended: Vec<PublicKey>,
    /// The Unix time in seconds at which the next lease ends.
    pub(super) next_end: Option<u64>,
}

impl Leases {
    /// Reviews the departed `peers`. `now` is the Unix time in seconds.
    pub(super) fn of(peers: &impl Peers, roster: &Roster, now: u64) -> Self {
        let mut leases = Self::default();
        for (peer, name) in peers.departed() {
            match roster.lease_end(&peer, name) {
                Some(end) if end <= now => leases.ended.push(peer),
                end => leases.next_end = leases.next_end.into_iter().chain(end).min(),
            }
        }
        leases
    }
}
