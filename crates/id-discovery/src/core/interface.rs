//! The inputs and outputs of a node's [`Core`](super::overlay::Core).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    time::Duration,
};

use id_proto::{
    IdRange, PeerState, SignedAnnouncement, TagSet, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};

use super::{
    PeerEvent,
    failure_detector::{FailureTimeout, LinkCounters},
    membership::{Effect, Event, Stats, SyncEnd, TableStatus, TagRequest, Tenure},
    reconnect::Source,
    roster::ReservedNames,
    scale::MeshPolicy,
};

/// An input to the core; a superset of the public [`Event`].
#[derive(Debug)]
pub(crate) enum Input<'a> {
    /// An event for the membership.
    Event(Event<'a>),
    /// The counters of all neighbours, in response to [`Output::PollLinks`] with this time.
    Links(Duration, Vec<(PublicKey, LinkCounters)>),
    /// The digest of a neighbour's table.
    Digest(PublicKey, TableStatus),
    /// The connection to a neighbour has ended without a `Disconnect`.
    LinkLost(PublicKey),
    /// Sets this node's failure timeout.
    FailureTimeout(FailureTimeout),
    /// A source names a peer.
    Found { peer: EndpointAddr, source: Source },
    /// A source no longer names a peer.
    Gone { peer: PublicKey, source: Source },
    /// Replaces the configured bootstrap peers.
    Configured(BTreeMap<PublicKey, EndpointAddr>),
    /// The responder of a sync has the same entries as this node in these ranges.
    Matching { by: PublicKey, ranges: Vec<IdRange> },
    /// Broadcasts a new announcement.
    Announce,
    /// Replaces this node's tags.
    Tags(Tags),
    /// A page of the response to the [`Output::RequestTags`] with this id.
    TagSets(u64, Vec<TagSet>),
    /// The [`Output::RequestTags`] with this id has ended.
    TagRequestEnded(u64, SyncEnd),
    /// Sets this node's keyring version, and whether it is the first node to have it.
    Keyring(Option<u64>, bool),
    /// The network takes over from a large one with this many peers. It precedes all other inputs.
    TakeOver(usize),
    /// A neighbour in another of the node's networks is in this one too.
    Link(PublicKey),
    /// Sets whether the network's secret was removed.
    Tenure(Tenure),
    /// Replaces the names that the roster reserves.
    ReservedNames(ReservedNames),
    /// The peers of the network whose secret was replaced, with their states and the time since
    /// each went; and that network's counters.
    Inherited(Vec<(SignedAnnouncement, PeerState, Duration)>, Box<Stats>),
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
    /// This peer has passed the node's join on in a large network, and may soon close its own link.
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
    /// An effect of the membership, other than [`Effect::Join`].
    Effect(Effect),
    /// Join the topic through this peer.
    Join(PublicKey),
    /// Send this peer a neighbour request.
    RequestNeighbour(PublicKey, Priority),
    /// Close the connection to this neighbour: the peer or the link is dead.
    Disconnect(PublicKey),
    /// Report the counters of all neighbours by [`Input::Links`], with this time. The report must
    /// not overtake their messages.
    PollLinks(Duration),
    /// Push the next broadcast to all neighbours. The only eager one may be dead or slow, and a
    /// lazy one would request it a round trip later.
    GraftAll,
    /// Apply this policy from now on.
    MeshPolicy(MeshPolicy),
    /// Send these neighbours a frame that they must acknowledge.
    Ping(Vec<PublicKey>),
    /// Send this neighbour the digest of the table.
    SendDigest(PublicKey, TableStatus),
    /// Log that a neighbour has fallen silent or recovered.
    Silence { peer: PublicKey, is_silent: bool },
    /// Log that this node has not run for this long.
    Stalled(Duration),
    /// Deliver the event to applications.
    Emit(PeerEvent),
    /// Request the keyring of this peer. It answers from another network, so the secret may have
    /// been rotated.
    RequestKeyring(EndpointAddr),
    /// Request tag sets. Report by [`Input::TagSets`] and [`Input::TagRequestEnded`].
    RequestTags(TagRequest),
    /// Announce the observed addresses anew.
    ObservedAddrsChanged,
}

impl Output {
    pub(crate) fn into_effect(self) -> Option<Effect> {
        if let Self::Effect(effect) = self { Some(effect) } else { None }
    }
}
