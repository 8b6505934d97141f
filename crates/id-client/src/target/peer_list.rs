//! A node's present and gone peers, as plain data.

use std::{collections::BTreeMap, time::UNIX_EPOCH};

use id_proto::{Peer, PeerState, SignedAnnouncement, StatedPeer};
use serde::Serialize;

use crate::{Verdict, clock::unix_time};

/// The result of [`Target::list`](crate::Target::list).
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct PeerList {
    /// The node and its present peers, sorted by id.
    pub peers: Vec<Peer>,
    /// The peers that are lost, have left, are out of reach or were revoked, sorted by id.
    pub gone: Vec<Peer>,
    /// Whether the list is complete, or why not.
    pub verdict: Verdict,
    /// Always 0: a complete list has all members, also while the secret changes.
    pub n_omitted: u64,
}

impl PeerList {
    /// Combines a node's table with its peer states. The table decides which peers are present,
    /// because `verdict` applies to it.
    pub(crate) fn new(
        table: Vec<Peer>,
        states: Vec<StatedPeer<SignedAnnouncement>>,
        verdict: Verdict,
    ) -> Self {
        let mut states: BTreeMap<_, _> =
            states.into_iter().map(|it| (it.entry.announcement.node_id, it)).collect();
        let present = table.into_iter().map(|peer| match states.remove(&peer.id) {
            Some(stated) if stated.state != PeerState::Here => peer.suspected(stated.entry.age),
            _ => peer,
        });
        let mut peers: Vec<_> = present.collect();
        peers.sort_by_key(|it| it.id);
        let now = UNIX_EPOCH + unix_time();
        let gone = states.into_values().filter(|it| !it.state.is_present());
        Self { peers, gone: gone.map(|it| Peer::stated(it, now)).collect(), verdict, n_omitted: 0 }
    }
}
