//! The timings of the core's protocols, one struct for each.
//!
//! They are the same on all nodes, and no setting changes them. Two other groups are settings: all timers
//! of failure detection derive from the [`FailureTimeout`](super::failure_detector::FailureTimeout), and
//! those of announcements from the [`MembershipConfig`](super::membership::MembershipConfig). Rate limits
//! and retention periods stand beside the state that they bound.

use std::time::Duration;

/// When a node dials the peers that it is not linked to: bootstrap peers, candidates and lost
/// peers.
#[derive(Debug)]
pub(crate) struct ReconnectTimings {
    /// The first delay of a retry. Origin: covers a node that starts just before its bootstrap
    /// peer.
    pub(crate) first_backoff: Duration,
    /// The longest delay of a retry. Origin: with maximum jitter, the default announce interval.
    pub(crate) max_backoff: Duration,
    /// An isolated node's first delay before it retries a candidate. Origin: a node may be found
    /// just before it accepts connections.
    pub(crate) first_candidate_wait: Duration,
    /// The maximum of that delay. Origin: a bootstrap peer that returns is joined within half a
    /// minute.
    pub(crate) max_candidate_wait: Duration,
    /// How often a connected node retries a candidate. Origin: partitions merge within 45 s after
    /// the fault ends, with a dial's timeout to spare.
    pub(crate) candidate_interval: Duration,
    /// How long a connected node waits to hear a candidate by gossip before it dials. Origin: a
    /// join and a sync take a second or two.
    pub(crate) gossip_wait: Duration,
    /// The minimum of that delay once the node has a table, and the random extra per node. Origin:
    /// all nodes together then dial a newcomer ten times a second until it is heard.
    pub(crate) gossip_wait_per_node: Duration,
    /// When the responses to the first mDNS query have arrived. Origin: RFC 6762 delays each by up
    /// to 120 ms.
    pub(crate) mdns_response_time: Duration,
    /// How long after the first table a join waits for candidates that may be dead. Origin: a dial,
    /// a link and a table take six round trips.
    pub(crate) join_grace: Duration,
    /// The delay before a configured peer is dialled after its leave. Origin: a restart takes as
    /// long, and the peer's closing endpoint would wait for the dial.
    pub(crate) wait_after_leave: Duration,
    /// How long a peer that has refused this node is skipped after the quick attempts, in which a
    /// member would have received a new secret. Origin: a refusal costs both ends two handshakes,
    /// with the request for the keyring.
    pub(crate) refused_for: Duration,
    /// The longest gap between two rounds of brief dials. Origin: the longest pause in the packets
    /// of full ones, so a peer that returns is found as soon.
    pub(crate) max_brief_gap: Duration,
    /// How long after a relay change connections may still lead through the old relay. Origin: QUIC
    /// closes them after 30 s of silence.
    pub(crate) moved_for: Duration,
    /// The longest time between two rounds of the search for neighbours in a private network, where
    /// it ends by itself. Origin: a reachable peer has responded by then.
    pub(crate) search_round: Duration,
    /// When that search tries a peer again, since a firewall may have opened. Origin: a guess.
    pub(crate) search_retry: Duration,
    /// How long a lost peer is redialled. Origin: a guess; a machine that was off for a month is
    /// set up anew.
    pub(crate) lost_for: Duration,
    /// Minimum gap between two redials by this node; a quarter of it after a recent loss. Origin: a
    /// dial of a dead peer takes as long.
    pub(crate) redial_gap: Duration,
    /// The shortest interval between two redials of one peer. Origin: with jitter and a merge,
    /// lists are right in 45 s.
    pub(crate) redial_interval: Duration,
    /// How long the overlay's dial of a peer replaces the healer's. Origin: more than its longest
    /// pause.
    pub(crate) taken_over_for: Duration,
    /// How long after a loss dials are more frequent. Origin: most outages end by then.
    pub(crate) recent_loss: Duration,
}

pub(crate) const RECONNECT: ReconnectTimings = ReconnectTimings {
    first_backoff: Duration::from_secs(1),
    max_backoff: Duration::from_secs(20),
    first_candidate_wait: Duration::from_secs(1),
    max_candidate_wait: Duration::from_secs(20),
    candidate_interval: Duration::from_secs(20),
    gossip_wait: Duration::from_secs(10),
    gossip_wait_per_node: Duration::from_millis(100),
    mdns_response_time: Duration::from_millis(350),
    join_grace: Duration::from_millis(1500),
    wait_after_leave: Duration::from_secs(2),
    refused_for: Duration::from_secs(60),
    max_brief_gap: Duration::from_secs(22),
    moved_for: Duration::from_secs(30),
    search_round: Duration::from_secs(3),
    search_retry: Duration::from_secs(30 * 60),
    lost_for: Duration::from_secs(30 * 24 * 3600),
    redial_gap: Duration::from_secs(10),
    redial_interval: Duration::from_secs(25),
    taken_over_for: Duration::from_secs(35),
    recent_loss: Duration::from_secs(300),
};

/// How long announcements and syncs wait while many nodes join a [large network](super::scale).
#[derive(Debug)]
pub(crate) struct SurgeTimings {
    /// The shortest time for which a batch waits for a packet to share. Origin: a poll of the
    /// links.
    pub(crate) min_batch: Duration,
    /// The longest such time. Origin: about the gap between the pings of a slow link.
    pub(crate) max_batch: Duration,
    /// How long a join may take to get its links, or its announcement to spread. Origin: five short
    /// batches, or the ten round trips between continents of a random walk and a handshake.
    pub(crate) join: Duration,
    /// The longest that a surge delays a sync. Origin: a third of the time in which lists must be
    /// right.
    pub(crate) sync_gap: Duration,
}

pub(crate) const SURGE: SurgeTimings = SurgeTimings {
    min_batch: Duration::from_millis(400),
    max_batch: Duration::from_secs(2),
    join: Duration::from_secs(2),
    sync_gap: Duration::from_secs(15),
};

/// The steps of a change of the secret, and of a restart of all nodes.
#[derive(Debug)]
pub(crate) struct HandoverTimings {
    /// How long a node waits for its neighbours to enter a new topic. Origin: a guess; a pull, a
    /// save and a dial on a busy machine.
    pub(crate) link: Duration,
    /// When all nodes enter a topic, the delay from the third link to the announcement. A node with
    /// fewer may be in an island, and waits for up to [`SurgeTimings::join`]. Origin: a pull and a
    /// dial within a continent.
    pub(crate) announce_delay: Duration,
    /// How long further peers are expected after the last one has entered a topic. Origin: a guess;
    /// twice [`Self::link`].
    pub(crate) fill: Duration,
    /// How long a topic is kept after all peers have followed, in all releases. Origin: they need
    /// this node's announcement in the new topic, with a lost packet.
    pub(crate) linger: Duration,
    /// How long a removed secret is served, unless its topic is confined. Origin: a keyring spreads
    /// within seconds, and the operator has confirmed before that all members have the new secret.
    pub(crate) removed_for: Duration,
    /// How long a confined topic is kept for members that lag. They still serve the revoked node,
    /// so they are cut off in the end. Origin: a guess; far longer than a starved machine needs for
    /// a pull.
    pub(crate) confined_for: Duration,
    /// The interval of reviews while there are several topics. Origin: a review reads the table.
    pub(crate) review_interval: Duration,
    /// Time after which the node completes an exclusion whose caller has not. Origin: `id-cli
    /// secret exclude` waits 20 s for the other nodes.
    pub(crate) finish_after: Duration,
}

pub(crate) const HANDOVER: HandoverTimings = HandoverTimings {
    link: Duration::from_secs(5),
    announce_delay: Duration::from_millis(500),
    fill: Duration::from_secs(10),
    linger: Duration::from_secs(3),
    removed_for: Duration::from_secs(10),
    confined_for: Duration::from_secs(300),
    review_interval: Duration::from_millis(500),
    finish_after: Duration::from_secs(25),
};

/// When the records of a roster and the keyrings are pushed and pulled.
#[derive(Debug)]
pub(crate) struct RosterSyncTimings {
    /// The gap between two batches of admissions, which grows up to fourfold with the roster.
    /// Origin: about the batches of the announcements in a surge. Each costs a packet on every
    /// link.
    pub(crate) batch_gap: Duration,
    /// How long a neighbour may wait for its own admission to arrive, before it counts as not being
    /// on the roster. Origin: five hops with the longest gap, and as long a wait for a packet.
    pub(crate) admission: Duration,
    /// How long a new neighbour may take to send an update. Origin: a satellite round trip.
    pub(crate) greeting: Duration,
    /// The gap between notices of admissions to an earlier release. Origin: each takes two
    /// connections.
    pub(crate) notice_gap: Duration,
    /// The time without a change after which a neighbour's differing roster is pulled. Origin: a
    /// neighbour that lags has caught up by then.
    pub(crate) quiet: Duration,
    /// The latest time of that pull while changes keep arriving. Origin: half of the minute within
    /// which a node recovers.
    pub(crate) max_difference: Duration,
    /// Time for which a pull delays the next, which it probably makes redundant. Origin: a
    /// handshake and a request between continents.
    pub(crate) pull_gap: Duration,
    /// The delay before a failed request is repeated. Origin: the rate limit of listings.
    pub(crate) retry_delay: Duration,
    /// Interval of pulls from a random peer, which repair lost notices and bridge neighbours of
    /// earlier releases. Origin: a connection with a full set of digests costs 12 B/s.
    pub(crate) repair_interval: Duration,
    /// The jitter of a request for a newer keyring, for each peer. Origin: a peer serves hundreds a
    /// second.
    pub(crate) jitter_per_peer: Duration,
    /// The maximum of that jitter. Origin: a guess.
    pub(crate) max_jitter: Duration,
    /// The first backoff after such a request has failed. Origin: a guess.
    pub(crate) min_backoff: Duration,
    /// The longest such backoff. Origin: the minute within which a node recovers.
    pub(crate) max_backoff: Duration,
    /// Delay before the first poll of previously known peers. Origin: by then a node has connected
    /// if its network still exists.
    pub(crate) first_poll: Duration,
    /// How long a node of a large network expects a newer keyring from its neighbours, before it
    /// asks a peer that announces it. All would ask the first. Origin: a guess; ten slow hops.
    pub(crate) neighbours_first: Duration,
    /// Interval of the pulls of a node that needs a sponsor, or of an operator that has yet to see
    /// its roster at another member. Origin: half of the minute within which a node recovers.
    pub(crate) unsure_interval: Duration,
}

pub(crate) const ROSTER_SYNC: RosterSyncTimings = RosterSyncTimings {
    batch_gap: Duration::from_millis(500),
    admission: Duration::from_secs(20),
    greeting: Duration::from_secs(1),
    notice_gap: Duration::from_secs(2),
    quiet: Duration::from_secs(4),
    max_difference: Duration::from_secs(30),
    pull_gap: Duration::from_millis(400),
    retry_delay: Duration::from_secs(1),
    repair_interval: Duration::from_secs(600),
    jitter_per_peer: Duration::from_millis(5),
    max_jitter: Duration::from_secs(2),
    min_backoff: Duration::from_millis(500),
    max_backoff: Duration::from_secs(60),
    first_poll: Duration::from_secs(1),
    neighbours_first: Duration::from_secs(5),
    unsure_interval: Duration::from_secs(30),
};
