//! Synthetic peer tables, for tests and benchmarks.

use std::sync::Arc;

use id_core::{
    Counts, Role, View,
    membership::{Entry, Knowledge, Stats},
};
use id_proto::{Network, SignedAnnouncement};
#[cfg(feature = "daemon")]
use iroh::metrics::EndpointMetrics;
use tokio::sync::watch;

use super::Responder;
use crate::{
    net::{Access, Clock, Evidence, Routes, status::Reports},
    rpc::operator::{self, Reloads},
};

/// Returns the state of a public node whose table contains `peers`, in this order.
#[cfg(test)]
pub(crate) fn responder(own: SignedAnnouncement, peers: Vec<SignedAnnouncement>) -> Responder {
    use std::time::Duration;

    use id_core::membership::Moment;
    use id_proto::Source;

    let heard = |announcement: SignedAnnouncement| {
        let introducer = announcement.node_id;
        let heard = Moment::before(Duration::ZERO, Duration::ZERO);
        Arc::new(Entry::new(announcement, Source::Gossip, introducer, heard))
    };
    responder_of(own, peers.into_iter().map(heard).collect())
}

/// Returns the state of a public node whose table contains `entries`.
pub(crate) fn responder_of(own: SignedAnnouncement, entries: Vec<Arc<Entry>>) -> Responder {
    let view = View {
        own: own.clone(),
        entries,
        neighbours: Vec::new(),
        isolated: true,
        n_unverified: 0,
        introducers: Vec::new(),
        stats: Stats::default(),
        knowledge: Knowledge::default(),
    };
    Responder {
        me: own.node_id,
        network: Network::public(),
        role: Role::Member,
        agent: "test".to_owned(),
        features: Vec::new(),
        clock: Clock::start(),
        view: watch::channel(Arc::new(view)).1,
        standby: watch::channel(false).1,
        client: None,
        channels: Reports::default(),
        #[cfg(feature = "daemon")]
        endpoint: EndpointMetrics::default(),
        gossip: Counts::default(),
        access: Access::default(),
        evidence: Evidence::default(),
        hubs: Default::default(),
        busy: Counts::default(),
        reloads: Reloads::default(),
        secrets: Arc::default(),
        operator_queue: operator::channel().0,
        subscriptions: tokio::sync::mpsc::channel(1).0,
        routes: Routes::default(),
        max_entries: 65_536,
        max_probes: 64,
        #[cfg(feature = "blobs")]
        blobs: None,
        #[cfg(feature = "blobs")]
        passes: crate::store::blobs::Passes::default(),
    }
}
