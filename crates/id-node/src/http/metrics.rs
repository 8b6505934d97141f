//! `/metrics`: the node's and iroh's metrics in OpenMetrics format.
//!
//! The node's metrics are computed from the view on each request. Labels have a bounded set of
//! values, and only those of [`members`] identify a peer.

mod members;

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use axum::{
    extract::State,
    http::{StatusCode, header::CONTENT_TYPE},
    response::{IntoResponse, Response},
};
use id_discovery::{
    StandingState,
    daemon::{
        Roster,
        membership::{Refusal, RemovalReason, Stats, View},
        n_tasks, stated,
    },
};
use id_proto::PeerState;
use iroh_metrics::{Counter, EncodeLabelSet, Family, Gauge, MetricsGroup, MetricsSource, Registry};

use self::members::MemberMetrics;
use super::ServerState;

const OPENMETRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// Serves all metrics.
pub(super) async fn metrics(State(node): State<Arc<ServerState>>) -> Response {
    let mut registry = Registry::default();
    registry.register_all(node.endpoint.metrics());
    registry.register(Arc::new(IdMetrics::of(&node)));
    registry.register(Arc::new(MemberMetrics::of(&node.responder())));
    registry.register(Arc::new(ProcessMetrics::of(&node)));
    #[cfg(feature = "program")]
    node.services.get().inspect(|it| it.register(&mut registry));
    match registry.encode_openmetrics_to_string() {
        Ok(text) => ([(CONTENT_TYPE, OPENMETRICS)], text).into_response(),
        Err(_) => StatusCode::INTERNAL_SERVER_ERROR.into_response(),
    }
}

macro_rules! labels {
    ($($set:ident { $($label:ident),+ })+) => {$(
        #[derive(Debug, Clone, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
        struct $set { $($label: &'static str,)+ }
    )+};
}

labels! {
    ByState { state }
    ByReason { reason }
    ByOutcome { outcome }
    ByEvent { event }
    ByWhat { what }
    ByEnd { what, outcome }
    ByList { list }
    ByChannel { channel }
    ByVersion { version }
}

/// The node's metrics. The doc comments are their help texts.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "id")]
struct IdMetrics {
    /// Peers in the table, excluding this node, by whether they ever answered its dial
    table_peers: Family<ByState, Gauge>,
    /// Maximum number of peers in the table
    table_capacity: Gauge,
    /// Remembered peers that are gone, by state
    gone_peers: Family<ByState, Gauge>,
    /// The lost peers that are ephemeral members, and so are not missing
    lost_ephemeral_members: Gauge,
    /// Peers that the node considers reachable
    reachable_peers: Gauge,
    /// Neighbours in the gossip topic
    neighbours: Gauge,
    /// Running tasks
    tasks: Gauge,
    /// 1 if the node has joined a topic and has no live neighbour in it, else 0
    isolated: Gauge,
    /// 1 for the node's standing in its network, and 0 for the other states
    standing: Family<ByState, Gauge>,
    /// Reusable invitations that members depend on, and that are expiring or have expired
    invitations: Family<ByState, Gauge>,
    /// 1 if another node used this node's identity within the last hour, else 0
    duplicate_identity: Gauge,
    /// Configured bootstrap peers, by whether the node receives their announcements
    bootstrap_peers: Family<ByState, Gauge>,
    /// Announcements sent by this node
    announcements_sent: Counter,
    /// Announcements received and accepted
    announcements_believed: Counter,
    /// Announcements received and rejected, by reason
    announcements_refused: Family<ByReason, Counter>,
    /// Peers removed from the table, by reason
    peers_removed: Family<ByReason, Counter>,
    /// Liveness probes of silent peers, by outcome
    probes: Family<ByOutcome, Counter>,
    /// Dials to verify a peer learned from another node
    verifications: Counter,
    /// Suspicions that this node raised about peers, or refuted about itself
    suspicions: Family<ByWhat, Counter>,
    /// Anti-entropy requests for a peer's table
    syncs: Counter,
    /// Peers whose large tags have not been fetched
    tags_missing: Gauge,
    /// Requests for the large tags of peers
    tag_requests: Counter,
    /// Large tags of peers, by whether they were fetched or exceeded the memory budget
    tag_sets: Family<ByOutcome, Counter>,
    /// Times that gossip dropped messages under load
    gossip_lagged: Counter,
    /// Neighbour and message events of the gossip topic
    gossip_events: Family<ByEvent, Counter>,
    /// Callers rejected by the access lists
    callers_refused: Counter,
    /// Work rejected under load, by kind
    busy: Family<ByWhat, Counter>,
    /// DHT operations, by kind and outcome
    dht: Family<ByEnd, Counter>,
    /// Node ids on each access list
    access_listed: Family<ByList, Gauge>,
    /// 1 for each enabled discovery channel, else 0
    channel_enabled: Family<ByChannel, Gauge>,
    /// The hubs of the network, by the result of this node's last check.
    hubs: Family<ByState, Gauge>,
    /// The connections to this node's relay.
    relay_clients: Gauge,
    /// The bytes that this node has relayed.
    relay_bytes: Counter,
    /// The frames that the relay has dropped for a full queue or the rate limit.
    relay_dropped: Counter,
    /// The connections that the relay has refused.
    relay_refused: Counter,
    /// Log lines that were dropped, because stderr did not accept them
    log_dropped_lines: Counter,
    /// Always 1; the label is the version and source commit
    build_info: Family<ByVersion, Gauge>,
}

/// The process's metrics.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "process")]
struct ProcessMetrics {
    /// When the process started, in seconds since the Unix epoch
    start_time_seconds: Gauge,
}

impl ProcessMetrics {
    fn of(node: &ServerState) -> Self {
        let now = node.responder().clock.now();
        let started = now.unix.saturating_sub(now.mono).as_secs();
        let metrics = Self::default();
        metrics.start_time_seconds.set(signed(started));
        metrics
    }
}

impl IdMetrics {
    fn of(node: &ServerState) -> Self {
        let view = node.responder().view.borrow().clone();
        let metrics = Self::default();
        #[cfg(feature = "program")]
        metrics.log_dropped_lines.inc_by(crate::cli::logging::n_dropped());
        metrics.table_capacity.set(signed(node.responder().max_entries as u64));
        metrics.record_view(&view);
        let bootstrap = view.bootstrap_peers(node.responder().clock.now().mono);
        for (state, n) in [("heard", bootstrap.heard), ("unheard", bootstrap.unheard)] {
            metrics.bootstrap_peers.get_or_create(&ByState { state }).set(signed(n));
        }
        metrics.record_gone(&view, node.responder().roster().as_ref());
        let current = node.responder().standing().state;
        for state in StandingState::ALL {
            let gauge = metrics.standing.get_or_create(&ByState { state: state.as_str() });
            gauge.set((*state == current).into());
        }
        metrics.tasks.set(signed(n_tasks()));
        metrics.record_stats(&view.stats);
        metrics.record_services(node);
        metrics.record_hubs(node);
        metrics.record_invitations(node);
        let version = ByVersion { version: id_settings::VERSION };
        metrics.build_info.get_or_create(&version).set(1);
        metrics
    }

    fn record_view(&self, view: &View) {
        let n_verified = view.entries.len() - view.n_unverified;
        for (state, n) in [("verified", n_verified), ("unverified", view.n_unverified)] {
            self.table_peers.get_or_create(&ByState { state }).set(signed(n as u64));
        }
        self.neighbours.set(signed(view.neighbours.len() as u64));
        self.reachable_peers.set(signed(view.n_reachable() as u64));
        self.tags_missing.set(signed(view.n_missing_tags() as u64));
        let (raised, refuted) = view.suspicions();
        for (what, n) in [("raised", raised), ("refuted", refuted)] {
            self.suspicions.get_or_create(&ByWhat { what }).inc_by(n);
        }
        self.duplicate_identity.set(view.duplicate().is_some().into());
        self.isolated.set(view.isolated.into());
    }

    fn record_gone(&self, view: &View, roster: Option<&Roster>) {
        let gone: Vec<_> = stated(view, Duration::ZERO).collect();
        for state in [PeerState::OutOfReach, PeerState::Lost, PeerState::Left] {
            let n = gone.iter().filter(|it| it.state == state).count();
            let state = ByState { state: state.as_str() };
            self.gone_peers.get_or_create(&state).set(signed(n as u64));
        }
        let lost = gone.iter().filter(|it| it.state == PeerState::Lost);
        let churn = lost.filter_map(|it| {
            let peer = &it.entry.announcement;
            roster?.churn(&peer.node_id, peer.name.as_deref(), it.state)
        });
        self.lost_ephemeral_members.set(signed(churn.count() as u64));
    }

    fn record_stats(&self, stats: &Stats) {
        self.announcements_sent.inc_by(stats.announced);
        self.announcements_believed.inc_by(stats.believed);
        self.verifications.inc_by(stats.verifications);
        self.syncs.inc_by(stats.syncs);
        self.gossip_lagged.inc_by(stats.lagged);
        for (outcome, n) in [("answered", stats.probes_answered), ("failed", stats.probes_failed)] {
            self.probes.get_or_create(&ByOutcome { outcome }).inc_by(n);
        }
        self.tag_requests.inc_by(stats.tag_requests);
        for (outcome, n) in
            [("fetched", stats.tags_fetched), ("over_budget", stats.tags_over_budget)]
        {
            self.tag_sets.get_or_create(&ByOutcome { outcome }).inc_by(n);
        }
        for refusal in Refusal::ALL {
            let reason = without("refused_", refusal.as_str());
            let counter = self.announcements_refused.get_or_create(&ByReason { reason });
            counter.inc_by(stats.refused(*refusal));
        }
        for removal in RemovalReason::ALL {
            let counter = self.peers_removed.get_or_create(&ByReason { reason: removal.as_str() });
            counter.inc_by(stats.removed(removal));
        }
        let suspected = self.peers_removed.get_or_create(&ByReason { reason: "suspected" });
        suspected.inc_by(stats.removed_suspected());
    }

    fn record_invitations(&self, node: &ServerState) {
        let (roster, now) =
            (node.responder().roster(), node.responder().clock.now().unix.as_secs());
        let all: Vec<_> = roster.iter().flat_map(|it| it.expiring(now)).collect();
        for (state, is_open) in [("expiring", true), ("expired", false)] {
            let n = all.iter().filter(|it| it.secs_left.is_some() == is_open).count();
            self.invitations.get_or_create(&ByState { state }).set(signed(n as u64));
        }
    }

    fn record_hubs(&self, node: &ServerState) {
        let hubs = &node.responder().hubs;
        let (n_up, n_down) = hubs.n_hubs();
        for (state, n) in [("up", n_up), ("down", n_down)] {
            self.hubs.get_or_create(&ByState { state }).set(signed(n));
        }
        if let Some(relay) = &hubs.relay {
            let load = |n: &AtomicU64| n.load(Ordering::Relaxed);
            self.relay_clients.set(signed(load(&relay.clients)));
            self.relay_bytes.inc_by(load(&relay.bytes));
            self.relay_dropped.inc_by(load(&relay.dropped));
            self.relay_refused.inc_by(load(&relay.refused));
        }
    }

    fn record_services(&self, node: &ServerState) {
        for (event, n) in node.responder().gossip.all() {
            self.gossip_events.get_or_create(&ByEvent { event }).inc_by(n);
        }
        let access = &node.responder().access;
        self.callers_refused.inc_by(access.n_refused());
        for (what, n) in node.responder().busy.all() {
            self.busy.get_or_create(&ByWhat { what }).inc_by(n);
        }
        #[cfg(feature = "dht")]
        for (name, n) in node.responder().channels.dht_counts.all() {
            let (what, outcome) = name.split_once('_').unwrap_or((name, ""));
            self.dht.get_or_create(&ByEnd { what, outcome }).inc_by(n);
        }
        for (list, n) in access.list_sizes() {
            self.access_listed.get_or_create(&ByList { list }).set(signed(n));
        }
        for (channel, is_on) in node.responder().channels.in_use() {
            self.channel_enabled.get_or_create(&ByChannel { channel }).set(is_on.into());
        }
    }
}

fn without<'a>(prefix: &str, name: &'a str) -> &'a str {
    name.strip_prefix(prefix).unwrap_or(name)
}

fn signed(n: u64) -> i64 {
    i64::try_from(n).unwrap_or(i64::MAX)
}
