//! The inputs and outputs of a node's [`Core`](super::overlay::Core).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use id_proto::{
    IdRange, MembershipProof, NetworkTag, TagSet, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};

use super::{
    PeerEvent,
    failure_detector::FailureTimeout,
    keyring::Restrictions,
    membership::{Effect, Event, Links, SyncEnd, TableStatus, TagRequest, TopicPlan},
    reconnect::Source,
    rotation::Follow,
    scale::MeshPolicy,
};

/// An input to the core; a superset of the public [`Event`].
#[derive(Debug)]
pub(crate) enum Input<'a> {
    /// An event for the membership.
    Event(Event<'a>),
    /// The counters of all neighbours in a topic, in response to [`Output::PollLinks`] with this
    /// time.
    Links(Duration, Links),
    /// The digest of a neighbour's table.
    Digest(PublicKey, TableStatus),
    /// The connection to a neighbour has ended without a `Disconnect`.
    LinkLost(PublicKey),
    /// Sets this node's failure timeout.
    FailureTimeout(FailureTimeout),
    /// A bootstrap source has reported a peer.
    Found { peer: EndpointAddr, source: Source },
    /// A bootstrap source no longer reports a peer.
    Gone { peer: PublicKey, source: Source },
    /// Replaces the configured bootstrap peers.
    Configured(BTreeMap<PublicKey, EndpointAddr>),
    /// The responder of a sync has the same entries as this node in these ranges.
    Matching { by: PublicKey, ranges: Vec<IdRange> },
    /// Replaces this node's tags.
    Tags(Tags),
    /// A page of the response to the [`Output::RequestTags`] with this id.
    TagSets(u64, Vec<TagSet>),
    /// The [`Output::RequestTags`] with this id has ended.
    TagRequestEnded(u64, SyncEnd),
    /// Replaces the limits that the roster or keyring puts on the topics.
    Restrict(Box<Restrictions>),
    /// Sets the secrets whose topics the node has to be in.
    Follow(Follow),
    /// A neighbour proves that it has the secret of another topic.
    Proof(PublicKey, MembershipProof),
    /// Sets how long gone peers are remembered.
    RememberGone(Duration),
    /// The operator drops a gone peer.
    Forget(PublicKey),
    /// The relays that the local endpoint may use.
    Relays(Vec<RelayUrl>),
    /// The endpoint has changed its home relay.
    RelayChanged,
    /// The endpoint has a new address, so connectivity may be back.
    AddressGained,
    /// The endpoint's direct addresses.
    OwnAddrs(BTreeSet<SocketAddr>),
    /// A neighbour sees this node at `addr`.
    Observed { by: PublicKey, addr: SocketAddr, was_dialled: bool },
    /// A neighbour names peers that probably accept connections.
    Referral(Vec<PublicKey>),
    /// This peer has forwarded the node's join request in a large network, and may soon close its
    /// own link to the node.
    Forwarded(PublicKey),
    /// This node or a peer has refused a request at its neighbour limit.
    LimitReached(PublicKey),
}

impl<'a> From<Event<'a>> for Input<'a> {
    fn from(event: Event<'a>) -> Self {
        Self::Event(event)
    }
}

/// The priority of a HyParView neighbour request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Priority {
    /// The request cannot be refused; a full active view drops a neighbour for it.
    High,
    /// The request is refused if the active view is full.
    Low,
}

/// An action for the driver to perform.
#[derive(Debug)]
pub(crate) enum Output {
    /// An effect of the membership, other than [`Effect::Join`] and [`Effect::Broadcast`].
    Effect(Effect),
    /// An action in one topic. It is ignored if the node has left that topic.
    In(NetworkTag, TopicOutput),
    /// Be in exactly these topics from now on, the one in use first.
    Topics(Vec<TopicPlan>),
    /// Close the connection to this neighbour: the peer or the link is dead.
    Disconnect(PublicKey),
    /// Report the link counters of each topic's neighbours in an [`Input::Links`] that carries this
    /// time. The report must not overtake messages that were received from those neighbours.
    PollLinks(Duration),
    /// Push the next broadcast to all neighbours. The only eager peer may be dead or slow, and a
    /// lazy peer would request the message only a round trip later.
    GraftAll,
    /// Log that a neighbour has fallen silent or recovered.
    Silence { peer: PublicKey, is_silent: bool },
    /// Log that this node has not run for this long.
    Stalled(Duration),
    /// Deliver the event to applications.
    Emit(PeerEvent),
    /// Request the keyring of this peer. The peer responds from another network, so the secret may
    /// have been rotated.
    RequestKeyring(EndpointAddr),
    /// Request tag sets. Report by [`Input::TagSets`] and [`Input::TagRequestEnded`].
    RequestTags(TagRequest),
    /// Announce the observed addresses anew.
    ObservedAddrsChanged,
}

/// An action for the driver to perform in one topic.
#[derive(Debug)]
pub(crate) enum TopicOutput {
    Broadcast(Vec<u8>),
    /// Join the topic through this peer.
    Join(PublicKey),
    /// Send this peer a neighbour request.
    RequestNeighbour(PublicKey, Priority),
    /// Apply this policy from now on.
    MeshPolicy(MeshPolicy),
    /// Send these neighbours a frame that they must acknowledge.
    Ping(Vec<PublicKey>),
    /// Send this neighbour the digest of the topic's announcements.
    SendDigest(PublicKey, TableStatus),
    /// Send this neighbour the proof of another topic's secret.
    Prove(PublicKey, MembershipProof),
    /// Record that this peer has proved the topic's secret.
    Proven(PublicKey),
}

impl Output {
    pub(crate) fn into_effect(self) -> Option<Effect> {
        match self {
            Self::Effect(effect) => Some(effect),
            Self::In(_, TopicOutput::Broadcast(message)) => Some(Effect::Broadcast(message)),
            _ => None,
        }
    }
}
