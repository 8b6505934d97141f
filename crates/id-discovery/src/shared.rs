//! What all parts of a running node work with.

use std::{
    sync::Arc,
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use crate::{
    access::Access,
    address_book::{AddressBook, Routes},
    config::{AnnounceAddrs, Role},
    counts::Counts,
    membership::{Now, View},
    networks::Networks,
    topic::GossipCount,
};
use id_client::AddressPolicy;
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, TransportAddr},
};
use iroh::Endpoint;
use tokio::sync::watch;

/// The handles that all parts of a node share. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Shared {
    pub(crate) endpoint: Endpoint,
    pub(crate) network: Network,
    pub(crate) role: Role,
    /// Which of our own addresses others are told.
    pub(crate) announce_addrs: AnnounceAddrs,
    pub(crate) clock: Clock,
    /// What the node knows, as it changes.
    pub(crate) view: watch::Receiver<Arc<View>>,
    /// Which addresses that others announce may be dialled, besides those on our own networks.
    pub(crate) policy: watch::Sender<AddressPolicy>,
    /// Whom to talk to at all.
    pub(crate) access: Access,
    /// Where the peers of the table can be dialled.
    pub(crate) address_book: AddressBook,
    pub(crate) routes: Routes,
    pub(crate) gossip: Counts<GossipCount>,
    /// All networks that the endpoint is in.
    pub(crate) networks: Networks,
}

impl Shared {
    /// The addresses to tell others, of those in `own`.
    pub(crate) fn announced(&self, own: &EndpointAddr) -> Vec<TransportAddr> {
        let selected = self.announce_addrs.select(own, self.network.is_private());
        self.networks.advertised().prepend_to(selected)
    }

    /// Which announced addresses may be dialled from `own`.
    pub(crate) fn policy_at(&self, own: &EndpointAddr) -> AddressPolicy {
        self.policy.borrow().clone().open(own)
    }
}

// The one place where this crate reads clocks.

/// The clock of one running node.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self { start: Instant::now() }
    }

    pub fn now(&self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono: self.start.elapsed(), unix }
    }

    /// The moment at which [`Now::mono`] is `mono`.
    pub(crate) fn instant(&self, mono: Duration) -> Instant {
        self.start + mono
    }
}
