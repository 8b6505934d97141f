//! The timings of the core's protocols, one struct for each.
//!
//! They are the same on all nodes, and no setting changes them. Two other groups of timers are
//! configurable: those of failure detection derive from the
//! [`FailureTimeout`](super::failure_detector::FailureTimeout), and those of announcements from the
//! [`MembershipConfig`](super::membership::MembershipConfig). Rate limits and retention periods are
//! defined next to the state that they bound.

use std::time::Duration;

/// When a node dials the peers that it is not linked to: bootstrap peers, candidates and lost
/// peers.
#[derive(Debug)]
pub(crate) struct ReconnectTimings {
    /// The delay before the first retry. Origin: it covers a node that starts just before its
    /// bootstrap peer.
    pub(crate) first_backoff: Duration,
    /// The longest delay before a retry. Origin: with maximum jitter, it equals the default
    /// announce interval.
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
    /// Once the node has a table, the minimum of `gossip_wait`, and also the maximum random delay
    /// that is added for each node. Origin: all nodes together then dial a newcomer ten times a
    /// second until they hear it.
    pub(crate) gossip_wait_per_node: Duration,
    /// The time after the start by which the responses to the first mDNS query have arrived.
    /// Origin: RFC 6762 delays each response by up to 120 ms.
    pub(crate) mdns_response_time: Duration,
    /// How long a join stays pending after the first table has arrived, while it waits for
    /// candidates that may be dead. Origin: dialling a candidate, linking to it and fetching its
    /// table take six round trips.
    pub(crate) join_grace: Duration,
    /// The delay before a configured peer is dialled after its leave. Origin: a restart takes about
    /// as long, and an earlier dial would delay the shutdown of the peer's endpoint.
    pub(crate) wait_after_leave: Duration,
    /// How long an isolated node skips a peer that has refused it. This applies only after the
    /// quick attempts, during which a member would have received a new secret. Origin: each refusal
    /// costs both ends two handshakes, including the one for the keyring request.
    pub(crate) refused_for: Duration,
    /// The longest gap between two rounds of brief dials. Origin: it equals the longest pause
    /// between the packets of full dials, so brief dials find a returning peer just as quickly.
    pub(crate) max_brief_gap: Duration,
    /// How long after a relay change connections may still lead through the old relay. Origin: QUIC
    /// closes them after 30 s of silence.
    pub(crate) old_relay_timeout: Duration,
    /// The longest time between two rounds of the search for neighbours in a private network. That
    /// search ends by itself, so it needs no long backoff. Origin: a reachable peer has responded
    /// by then.
    pub(crate) search_round: Duration,
    /// The time after which the search for neighbours tries a peer again, since a firewall may have
    /// opened. Origin: a guess.
    pub(crate) search_retry: Duration,
    /// How long a lost peer is redialled. Origin: a guess; a machine that was off for a month is
    /// set up anew.
    pub(crate) lost_for: Duration,
    /// The minimum gap between any two redials by this node. After a recent loss, a quarter of it
    /// applies. Origin: a dial of a dead peer takes this long to time out.
    pub(crate) redial_gap: Duration,
    /// The shortest interval between two redials of one peer. Origin: including the jitter and the
    /// time for partitions to merge, all tables are then correct within 45 s after a fault.
    pub(crate) redial_interval: Duration,
    /// How long the partition healer postpones its redial of a lost peer after the overlay has
    /// dialled that peer. Origin: it exceeds the longest pause between the overlay's dials.
    pub(crate) healer_postponement: Duration,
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
    old_relay_timeout: Duration::from_secs(30),
    search_round: Duration::from_secs(3),
    search_retry: Duration::from_secs(30 * 60),
    lost_for: Duration::from_secs(30 * 24 * 3600),
    redial_gap: Duration::from_secs(10),
    redial_interval: Duration::from_secs(25),
    healer_postponement: Duration::from_secs(35),
    recent_loss: Duration::from_secs(300),
};

/// How long announcements and syncs wait while many nodes join a [large network](super::scale).
#[derive(Debug)]
pub(crate) struct SurgeTimings {
    /// The batch time in a network that can afford more packets. Origin: four hops then take about
    /// as long as the join itself.
    pub(crate) brief_batch: Duration,
    /// The shortest ordinary batch time: how long a batch may be delayed so that it can share a
    /// packet with other messages. Origin: it equals the default interval at which the links are polled.
    pub(crate) min_batch: Duration,
    /// The longest batch time. Origin: pings on a slow link are about this far apart, and a batch
    /// can be sent with one.
    pub(crate) max_batch: Duration,
    /// How long a joining node may take to get its links, or its announcement may take to spread.
    /// Origin: it covers five hops with the shortest batch time, or the ten intercontinental round
    /// trips of a random walk and a handshake.
    pub(crate) join: Duration,
    /// The longest time for which a surge delays a sync. Origin: it is a third of the 45 s within
    /// which all tables must be correct.
    pub(crate) sync_gap: Duration,
}

pub(crate) const SURGE: SurgeTimings = SurgeTimings {
    brief_batch: Duration::from_millis(100),
    min_batch: Duration::from_millis(400),
    max_batch: Duration::from_secs(2),
    join: Duration::from_secs(2),
    sync_gap: Duration::from_secs(15),
};

/// The timings of a restart of a whole large network.
#[derive(Debug)]
pub(crate) struct RestartTimings {
    /// How long a node delays its first announcement once it has three neighbours, so that the
    /// others have linked too. With fewer neighbours, the announcement might reach only a small
    /// group, so the node waits for up to [`SurgeTimings::join`]. Origin: it allows for two dials
    /// within one continent.
    pub(crate) announce_delay: Duration,
    /// How long a node expects further peers after the latest one has appeared. Origin: a guess; it
    /// equals the timeout of a dial.
    pub(crate) fill: Duration,
}

pub(crate) const RESTART: RestartTimings =
    RestartTimings { announce_delay: Duration::from_millis(500), fill: Duration::from_secs(10) };

/// The timings of a change of the secret.
#[derive(Debug)]
pub(crate) struct SecretChangeTimings {
    /// How long a removed secret is held at least. Origin: a keyring spreads within
    /// seconds, and the operator has confirmed before that all members have the new secret.
    pub(crate) removed_for: Duration,
    /// How long after a revocation its secret is held for the members that lack the new one. The
    /// revoked node hears the network through those members, so they must be cut off. Origin: a
    /// member that is silent for this long is reported as lost anyway.
    pub(crate) confined_for: Duration,
    /// How long a node that a neighbour has cut off for its secret waits for the keyring, before it
    /// removes the peers that refuse it. Origin: it allows for a pull between continents.
    pub(crate) keyring_wait: Duration,
    /// The longest random delay of an announcement under another tag. Origin: it is half of
    /// [`Self::removed_for`], after which a guest's old announcement is dropped.
    pub(crate) max_announce_delay: Duration,
    /// When a node announces itself after it has cut off a revoked neighbour. That neighbour accuses
    /// it to members that the node may no longer reach, so it cannot wait for the suspicion. Origin:
    /// the announcement must be newer than the suspicion, which takes a round trip.
    pub(crate) refute_after: Duration,
    /// The time after which the node completes an exclusion itself if the caller has not. Origin:
    /// it exceeds the 20 s for which `id-cli secret exclude` waits for the other nodes.
    pub(crate) finish_after: Duration,
}

pub(crate) const SECRET_CHANGE: SecretChangeTimings = SecretChangeTimings {
    removed_for: Duration::from_secs(10),
    confined_for: Duration::from_secs(30),
    keyring_wait: Duration::from_secs(2),
    max_announce_delay: Duration::from_secs(5),
    refute_after: Duration::from_millis(500),
    finish_after: Duration::from_secs(25),
};

/// When the records of a roster and the keyrings are pushed and pulled.
#[derive(Debug)]
pub(crate) struct RosterSyncTimings {
    /// The gap between two batches of admissions, which grows up to fourfold with the size of the
    /// roster. Origin: it is close to the batch time of announcements in a surge. Each batch costs
    /// a packet on every link.
    pub(crate) batch_gap: Duration,
    /// How long a node waits for a new neighbour's admission record, before it treats the neighbour
    /// as not on the roster. Origin: it covers five hops, each with the longest gap between batches
    /// and an equally long wait to share a packet.
    pub(crate) admission: Duration,
    /// How long a new neighbour may take to send its first update, before this node pulls from it.
    /// Origin: it covers a round trip over a satellite link.
    pub(crate) greeting: Duration,
    /// The gap between two notices of admissions to a neighbour that has sent no update. Origin:
    /// each notice causes two connections, one for itself and one for the neighbour's pull.
    pub(crate) notice_gap: Duration,
    /// The time without a change after which a neighbour's differing roster is pulled. Origin: a
    /// neighbour that lags has caught up by then.
    pub(crate) quiet: Duration,
    /// The longest delay of the pull of a differing roster while changes keep arriving. Origin: a
    /// node should recover within a minute, and this is half of that.
    pub(crate) max_pull_delay: Duration,
    /// How long a pull in flight delays the next pull, which it will probably make redundant.
    /// Origin: it covers a handshake and a request between continents.
    pub(crate) pull_gap: Duration,
    /// The delay before a failed request is repeated. Origin: the peer's rate limit for listing
    /// requests allows another one after this time.
    pub(crate) retry_delay: Duration,
    /// The interval between pulls from a random peer. They make up for lost notices, and carry
    /// changes past neighbours that send no updates. Origin: at this interval, a connection with a
    /// full set of digests costs 12 B/s on average.
    pub(crate) repair_interval: Duration,
    /// The maximum random delay of a request for a newer keyring grows by this much for each peer
    /// in the table. Origin: a peer can serve hundreds of requests a second.
    pub(crate) jitter_per_peer: Duration,
    /// The maximum of that jitter. Origin: a guess.
    pub(crate) max_jitter: Duration,
    /// The first backoff after such a request has failed. Origin: a guess.
    pub(crate) min_backoff: Duration,
    /// The longest backoff of requests for a newer keyring. Origin: a node should recover within a
    /// minute.
    pub(crate) max_backoff: Duration,
    /// Delay before the first poll of previously known peers. Origin: by then a node has connected
    /// if its network still exists.
    pub(crate) first_poll: Duration,
    /// How long a node of a large network waits for its neighbours to report a newer keyring,
    /// before it requests the keyring from a peer that announces it. Otherwise all nodes would
    /// query the first such peer. Origin: a guess; it covers ten slow hops.
    pub(crate) neighbour_keyring_wait: Duration,
    /// The interval between the pulls of a node that needs a sponsor or has lost its roster, and of
    /// an operator whose roster has not yet matched another member's. Origin: a node should recover
    /// within a minute, and this is half of that.
    pub(crate) recovery_pull_interval: Duration,
}

pub(crate) const ROSTER_SYNC: RosterSyncTimings = RosterSyncTimings {
    batch_gap: Duration::from_millis(500),
    admission: Duration::from_secs(20),
    greeting: Duration::from_secs(1),
    notice_gap: Duration::from_secs(2),
    quiet: Duration::from_secs(4),
    max_pull_delay: Duration::from_secs(30),
    pull_gap: Duration::from_millis(400),
    retry_delay: Duration::from_secs(1),
    repair_interval: Duration::from_secs(600),
    jitter_per_peer: Duration::from_millis(5),
    max_jitter: Duration::from_secs(2),
    min_backoff: Duration::from_millis(500),
    max_backoff: Duration::from_secs(60),
    first_poll: Duration::from_secs(1),
    neighbour_keyring_wait: Duration::from_secs(5),
    recovery_pull_interval: Duration::from_secs(30),
};
