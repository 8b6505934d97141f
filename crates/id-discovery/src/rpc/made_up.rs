//! A service in front of a table that nobody filled: for tests, and to measure what a long one costs.

use std::{sync::Arc, time::Duration};

use id_proto::{Network, SignedAnnouncement, Source};
#[cfg(feature = "daemon")]
use iroh::metrics::EndpointMetrics;
use tokio::sync::watch;

use super::Answerer;
use crate::{
    core::{
        Role,
        access::AccessList,
        counters::Counts,
        membership::{Entry, Moment, Stats, View, view::Knowledge},
    },
    net::{access::Access, address_book::Routes, clock::Clock, status::Reports},
    rpc::operator::{self, Reloads},
};

/// What a node of the public network would answer with that has heard of these peers, in their order.
pub(crate) fn answerer(own: SignedAnnouncement, peers: Vec<SignedAnnouncement>) -> Answerer {
    let heard = |announcement: SignedAnnouncement| {
        let introducer = announcement.node_id;
        let heard = Moment::before(Duration::ZERO, Duration::ZERO);
        Arc::new(Entry::new(announcement, Source::Gossip, introducer, heard))
    };
    answerer_of(own, peers.into_iter().map(heard).collect())
}

/// The same, with these entries in its table.
pub(crate) fn answerer_of(own: SignedAnnouncement, entries: Vec<Arc<Entry>>) -> Answerer {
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
    Answerer {
        me: own.node_id,
        network: Network::public(),
        role: Role::Member,
        agent: "test".to_owned(),
        features: Vec::new(),
        clock: Clock::start(),
        view: watch::channel(Arc::new(view)).1,
        channels: Reports::default(),
        #[cfg(feature = "daemon")]
        endpoint: EndpointMetrics::default(),
        gossip: Counts::default(),
        access: Access::new(AccessList::default()),
        busy: Counts::default(),
        reloads: Reloads::default(),
        handover: operator::channel().0,
        routes: Routes::default(),
        max_entries: 65_536,
        max_probes: 64,
        #[cfg(feature = "blobs")]
        blobs: None,
        #[cfg(feature = "blobs")]
        passes: crate::store::blobs::Passes::default(),
    }
}
