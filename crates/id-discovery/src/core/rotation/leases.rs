//! Finds the gone peers whose lease has ended. They are no members, so they are not missing.

use id_proto::iroh_base::PublicKey;

use crate::core::{View, roster::Roster};

/// The leases of the ephemeral members that are gone.
#[derive(Debug, Default)]
pub(crate) struct Leases {
    /// The peers to forget.
    pub(crate) ended: Vec<PublicKey>,
    /// The Unix time in seconds at which the next lease ends.
    pub(crate) next_end: Option<u64>,
}

impl Leases {
    /// Reviews the gone peers of `view`. `now` is the Unix time in seconds.
    pub(crate) fn of(view: &View, roster: &Roster, now: u64) -> Self {
        let mut leases = Self::default();
        for peer in view.gone().chain(view.retired()).map(|it| &it.entry.announcement) {
            match roster.lease_end(&peer.node_id, peer.name.as_deref()) {
                Some(end) if end <= now => leases.ended.push(peer.node_id),
                end => leases.next_end = leases.next_end.into_iter().chain(end).min(),
            }
        }
        leases
    }
}
