//! The inputs and outputs of a node's [`Core`](super::overlay::Core).

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};

use id_proto::{
    AddressPolicy, IdRange, PeerEvent, SignedAnnouncement, TagSet, Tags,
    iroh_base::{EndpointAddr, PublicKey, RelayUrl},
};

use super::{
    AccessList,
    failure_detector::FailureTimeout,
    gossip::gate::Neighbourhood,
    keyring::Restrictions,
    membership::{
        BeaconResult, Entry, Links, OwnFacts, ProbeResult, RemovalReason, SyncEnd, TableStatus,
        TagRequest, Verdict,
    },
    reconnect::Source,
    rotation::{Follow, Served},
    scale::MeshPolicy,
};

/// An input to the core.
#[derive(Debug)]
pub enum Input<'a> {
    /// A gossip message from a neighbour, which need not be its author.
    Gossip {
        /// The encoded message.
        message: &'a [u8],
        /// The neighbour that has delivered it.
        from: PublicKey,
    },
    /// An entry of the response to an [`Output::SyncFrom`].
    Told {
        /// The encoded entry.
        item: &'a [u8],
        /// The responder.
        by: PublicKey,
    },
    /// A signed announcement that an operator imports.
    Handed {
        /// The encoded announcement.
        signed: &'a [u8],
        /// The operator.
        by: PublicKey,
    },
    /// An [`Output::SyncFrom`] has ended.
    Synced {
        /// The peer whose table was requested.
        peer: PublicKey,
        /// How the sync has ended.
        end: SyncEnd,
    },
    /// An [`Output::Probe`] has ended.
    Probed {
        /// The dialled peer.
        peer: PublicKey,
        /// Its response, or the failure.
        answer: ProbeResult,
    },
    /// A gossip neighbour has connected.
    NeighbourUp(PublicKey),
    /// A gossip neighbour has disconnected.
    NeighbourDown(PublicKey),
    /// Incoming gossip messages were dropped.
    Lagged,
    /// This node's announced properties may have changed.
    OwnChanged(OwnFacts),
    /// The policy for dialling announced addresses has changed.
    PolicyChanged(AddressPolicy),
    /// The allow and deny lists have changed.
    AccessChanged(Arc<AccessList>),
    /// The next deadline has passed.
    Tick,
    /// The node is shutting down, and stops announcing itself.
    Leaving,
    /// The counters of all neighbours, in response to [`Output::PollLinks`] with this time.
    Links(Duration, Links),
    /// The digest of a neighbour's table.
    Digest(PublicKey, TableStatus),
    /// The connection to a neighbour has ended without a `Disconnect`.
    LinkLost(PublicKey),
    /// Sets this node's failure timeout.
    FailureTimeout(FailureTimeout),
    /// A bootstrap source has reported a peer.
    Found {
        /// The peer, with the reported addresses.
        peer: EndpointAddr,
        /// The reporting source.
        source: Source,
    },
    /// A bootstrap source no longer reports a peer.
    Gone {
        /// The peer's id.
        peer: PublicKey,
        /// The source that has reported it before.
        source: Source,
    },
    /// Replaces the configured bootstrap peers.
    Configured(BTreeMap<PublicKey, EndpointAddr>),
    /// The responder of a sync has the same entries as this node in these ranges.
    Matching {
        /// The responder.
        by: PublicKey,
        /// The ranges of node ids.
        ranges: Vec<IdRange>,
    },
    /// Replaces this node's tags.
    Tags(Tags),
    /// A page of the response to the [`Output::RequestTags`] with this id.
    TagSets(u64, Vec<TagSet>),
    /// The [`Output::RequestTags`] with this id has ended.
    TagRequestEnded(u64, SyncEnd),
    /// Replaces the limits that the roster or keyring puts on the secrets.
    Restrict(Box<Restrictions>),
    /// Sets the secrets that the node has to accept.
    Follow(Follow),
    /// The links show other secrets of the neighbours.
    Neighbourhood(Neighbourhood),
    /// A neighbour has closed its link, because it no longer serves this node's secret.
    Outdated(PublicKey),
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
    /// Whether the DHT has responded since this node has been without peers.
    Online(bool),
    /// The endpoint's direct addresses.
    OwnAddrs(BTreeSet<SocketAddr>),
    /// A caller on standby has sent this beacon.
    Beacon {
        /// The encoded beacon.
        signed: &'a [u8],
        /// The caller.
        by: PublicKey,
    },
    /// An [`Output::SendBeacon`] has ended.
    BeaconSent {
        /// The beacon's receiver.
        peer: PublicKey,
        /// Its response, or the failure.
        result: BeaconResult,
    },
    /// A neighbour sees this node at `addr`.
    Observed {
        /// The neighbour.
        by: PublicKey,
        /// This node's address.
        addr: SocketAddr,
        /// Whether the neighbour opened the connection.
        was_dialled: bool,
    },
    /// A neighbour names peers that probably accept connections.
    Referral(Vec<PublicKey>),
    /// This peer has forwarded the node's join request in a large network, and may soon close its
    /// own link to the node.
    Forwarded(PublicKey),
    /// This node or a peer has refused a request at its neighbour limit.
    LimitReached(PublicKey),
}

/// The priority of a HyParView neighbour request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// The request cannot be refused; a full active view drops a neighbour for it.
    High,
    /// The request is refused if the active view is full.
    Low,
}

/// An action for the driver to perform.
#[derive(Debug)]
pub enum Output {
    /// Dial the peer and request its announcement. Report by [`Input::Probed`] exactly once.
    Probe(EndpointAddr),
    /// Request the peer's table. Report each entry by [`Input::Told`], and the end by
    /// [`Input::Synced`] exactly once.
    SyncFrom(PublicKey),
    /// The peer is alive, but outside the overlay. The core turns this into outputs for the topic,
    /// so a driver never gets it.
    Connect(PublicKey),
    /// A peer was added or updated. Its addresses may be dialled.
    Learned {
        /// The peer's entry.
        entry: Arc<Entry>,
        /// Whether the table lacked the peer.
        is_new: bool,
    },
    /// A peer was removed from the table.
    Forgotten {
        /// The peer's id.
        peer: PublicKey,
        /// The cause of the removal.
        reason: RemovalReason,
    },
    /// The result of an [`Input::Handed`].
    Judged(Verdict),
    /// Persist, before the next output, that sequence numbers up to this one may be in use.
    ReserveSeq(u64),
    /// An action in the gossip topic.
    Topic(TopicOutput),
    /// Serve exactly these secrets from now on.
    Serve(Served),
    /// Close the connection to this neighbour: the peer or the link is dead.
    Disconnect(PublicKey),
    /// Report the link counters of the neighbours in an [`Input::Links`] that carries this
    /// time. The report must not overtake messages that were received from those neighbours.
    PollLinks(Duration),
    /// Push the next broadcast to all neighbours. The only eager peer may be dead or slow, and a
    /// lazy peer would request the message only a round trip later.
    GraftAll,
    /// Log that a neighbour has fallen silent or recovered.
    Silence {
        /// The neighbour.
        peer: PublicKey,
        /// `false` if it has recovered.
        is_silent: bool,
    },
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
    /// Begin or end the standby for another node with this node's key. On standby, be in no gossip
    /// topic, use no hub, and ignore the handshakes of peers.
    Standby(bool),
    /// Send this beacon to the peer. Report by [`Input::BeaconSent`] exactly once.
    SendBeacon(EndpointAddr, SignedAnnouncement),
}

/// An action for the driver to perform in the gossip topic.
#[derive(Debug)]
pub enum TopicOutput {
    /// Broadcast this encoded message.
    Broadcast(Vec<u8>),
    /// Join the topic through this peer.
    Join(PublicKey),
    /// Send this peer a neighbour request.
    RequestNeighbour(PublicKey, Priority),
    /// Apply this policy from now on.
    MeshPolicy(MeshPolicy),
    /// Send these neighbours a frame that they must acknowledge.
    Ping(Vec<PublicKey>),
    /// Send this neighbour the digest of the table.
    SendDigest(PublicKey, TableStatus),
}
