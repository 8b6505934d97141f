//! The released interface of a membership, as an adapter to the core's [`Input`] and [`Output`].

use std::{collections::BTreeSet, sync::Arc};

use id_client::{AddressPolicy, FailKind};
use id_proto::{
    UnverifiedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::{Entry, OwnFacts, RemovalReason, SyncEnd, Verdict};
use crate::core::{
    AccessList,
    interface::{Input, Output, TopicOutput},
};

/// An input to [`super::Membership::handle`].
#[derive(Debug)]
pub enum Event<'a> {
    /// A gossip message arrived.
    Gossip {
        /// The undecoded message.
        message: &'a [u8],
        /// The neighbour that delivered it, which need not be its author.
        from: PublicKey,
    },
    /// An entry of a sync response arrived.
    Told {
        /// The undecoded entry.
        item: &'a [u8],
        /// The responder.
        by: PublicKey,
    },
    /// An operator imports a peer.
    Handed {
        /// The undecoded signed announcement.
        signed: &'a [u8],
        /// The operator.
        by: PublicKey,
    },
    /// A sync has ended.
    Synced {
        /// The responder.
        peer: PublicKey,
        /// The outcome.
        end: SyncEnd,
    },
    /// A probe has ended.
    Probed {
        /// The dialled peer, authenticated by the handshake.
        peer: PublicKey,
        /// The peer's newest announcement, or the reason for the failure.
        answer: Result<UnverifiedAnnouncement, FailKind>,
    },
    /// A gossip neighbour connected.
    NeighbourUp(PublicKey),
    /// A gossip neighbour disconnected.
    NeighbourDown(PublicKey),
    /// Incoming gossip messages were dropped.
    Lagged,
    /// This node's announced properties may have changed.
    OwnChanged(OwnFacts),
    /// The policy for dialling announced addresses has changed.
    PolicyChanged(AddressPolicy),
    /// The allow and deny lists have changed.
    AccessChanged(Arc<AccessList>),
    /// The configured bootstrap peers have changed.
    ConfiguredChanged(BTreeSet<PublicKey>),
    /// [`super::Membership::next_deadline`] has passed.
    Tick,
    /// The node is shutting down, and stops announcing itself.
    Leaving,
}

impl<'a> From<Event<'a>> for Input<'a> {
    fn from(event: Event<'a>) -> Self {
        match event {
            Event::Gossip { message, from } => Self::Gossip { message, from },
            Event::Told { item, by } => Self::Told { item, by },
            Event::Handed { signed, by } => Self::Handed { signed, by },
            Event::Synced { peer, end } => Self::Synced { peer, end },
            Event::Probed { peer, answer } => Self::Probed { peer, answer },
            Event::NeighbourUp(peer) => Self::NeighbourUp(peer),
            Event::NeighbourDown(peer) => Self::NeighbourDown(peer),
            Event::Lagged => Self::Lagged,
            Event::OwnChanged(facts) => Self::OwnChanged(facts),
            Event::PolicyChanged(policy) => Self::PolicyChanged(policy),
            Event::AccessChanged(access) => Self::AccessChanged(access),
            Event::ConfiguredChanged(peers) => {
                Self::Configured(peers.into_iter().map(|it| (it, EndpointAddr::new(it))).collect())
            }
            Event::Tick => Self::Tick,
            Event::Leaving => Self::Leaving,
        }
    }
}

/// An action for the driver to perform.
#[derive(Debug, Clone)]
pub enum Effect {
    /// Broadcast the message to the gossip topic.
    Broadcast(Vec<u8>),
    /// Dial the peer, at these addresses if there are any, and request its announcement. Report by
    /// [`Event::Probed`] exactly once, within 10 s. A lost report blocks a probe slot for a minute.
    Probe(EndpointAddr),
    /// Request the peer's table. Report each entry by [`Event::Told`], and the end by
    /// [`Event::Synced`] exactly once, even if the peer vanishes. No other sync starts until then,
    /// or until two minutes have passed.
    SyncFrom(PublicKey),
    /// Make the peer a gossip neighbour: it is alive, but the overlay does not connect to it.
    Join(PublicKey),
    /// A peer was added or updated. Its addresses may be dialled.
    Learned {
        /// The peer's new entry.
        entry: Arc<Entry>,
        /// Whether the peer was added.
        is_new: bool,
    },
    /// A peer was removed from the table.
    Forgotten {
        /// The peer.
        peer: PublicKey,
        /// The reason.
        reason: RemovalReason,
    },
    /// Report the result of an import to the operator. Emitted once for each [`Event::Handed`].
    Judged(Verdict),
    /// Persist, before the next effect, that sequence numbers up to this one may be in use.
    ReserveSeq(u64),
}

impl Effect {
    /// Returns the effect that corresponds to an output, if there is one.
    pub(super) fn of(output: Output) -> Option<Self> {
        Some(match output {
            Output::In(_, TopicOutput::Broadcast(message)) => Self::Broadcast(message),
            Output::Probe(addr) => Self::Probe(addr),
            Output::SyncFrom(peer) => Self::SyncFrom(peer),
            Output::Connect(peer) => Self::Join(peer),
            Output::Learned { entry, is_new } => Self::Learned { entry, is_new },
            Output::Forgotten { peer, reason } => Self::Forgotten { peer, reason },
            Output::Judged(verdict) => Self::Judged(verdict),
            Output::ReserveSeq(seq) => Self::ReserveSeq(seq),
            _ => return None,
        })
    }
}
