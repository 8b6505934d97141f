//! The peers and events that applications see.

use std::{
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use id_proto::{
    PeerState, SignedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
};

use super::membership::Entry;

/// What happened to a peer.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub enum PeerEvent {
    /// It is there.
    Up(Peer),
    /// It has another name, address, program, number of blobs, or tag.
    Changed(Peer),
    /// Somebody who was connected to it doesn't hear it any more. It is `Back` or `Lost` within seconds, as a rule.
    Suspect(Peer),
    /// It was suspected or lost, and is there.
    Back(Peer),
    /// It said goodbye.
    Left(Peer),
    /// It isn't among [`crate::runtime::instance::Instance::peers`] any more, and didn't say goodbye. [`Peer::state`] says whether it doesn't
    /// answer, or nobody does, so that this node may be cut off itself.
    Lost(Peer),
    /// So many events are missing here, because they weren't taken in time. [`crate::runtime::instance::Instance::peers`] says who is
    /// there.
    Missed(u64),
    /// Others can't reach this node, for a mistake of the program's.
    Unreachable(RegisterError),
}

impl PeerEvent {
    /// That the table holds `new` now, in place of `old`. None if that is no news.
    pub(crate) fn of(old: Option<&Entry>, new: &Arc<Entry>, was_missed: bool) -> Option<Self> {
        let is_same = |old: &Entry| {
            let (old, new) = (&old.announcement, &new.announcement);
            (&old.name, old.blob_count, &old.addrs, &old.agent)
                == (&new.name, new.blob_count, &new.addrs, &new.agent)
                && old.tags() == new.tags()
        };
        let peer = Peer::new(new.clone());
        match old {
            _ if was_missed => Some(Self::Back(peer)),
            None => Some(Self::Up(peer)),
            Some(old) if is_same(old) => None,
            Some(_) => Some(Self::Changed(peer)),
        }
    }
}

/// A peer as it was when it was asked for. Cheap to clone.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct Peer {
    /// By which it is dialled: the table is an address lookup of the endpoint.
    pub id: PublicKey,
    entry: Arc<Entry>,
    state: PeerState,
    /// Since when it is gone, in unix time.
    gone_since: Option<Duration>,
}

impl Peer {
    pub(crate) fn new(entry: Arc<Entry>) -> Self {
        Self { id: entry.node_id(), entry, state: PeerState::Here, gone_since: None }
    }

    pub(crate) fn in_state(self, state: PeerState, gone_since: Option<Duration>) -> Self {
        Self { state, gone_since, ..self }
    }

    /// Where it is, as far as this node knows.
    pub fn state(&self) -> PeerState {
        self.state
    }

    /// Since when it is gone, by this machine's clock; `None` of a peer that is there.
    pub fn gone_since(&self) -> Option<SystemTime> {
        self.gone_since.map(|since| UNIX_EPOCH + since)
    }

    /// What it calls itself. Hostile in a terminal: it may hold anything that is UTF-8.
    pub fn name(&self) -> Option<&str> {
        self.entry.announcement.name.as_deref()
    }

    /// The value of its tag of that key, if it has one.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.entry.announcement.tag(key)
    }

    /// Its tags, in the order of their keys.
    pub fn tags(&self) -> Vec<(&str, &str)> {
        self.entry.announcement.tags()
    }

    /// Its program and version, as it says.
    pub fn agent(&self) -> &str {
        &self.entry.announcement.agent
    }

    /// Where it says that it is. To dial it, its id is enough.
    pub fn addr(&self) -> EndpointAddr {
        self.entry.announcement.endpoint_addr()
    }

    /// What it signed.
    pub fn announcement(&self) -> &SignedAnnouncement {
        &self.entry.announcement
    }
}

/// Why others can't reach a node.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RegisterError {
    /// [`crate::runtime::instance::Instance::register`] wasn't called.
    #[error("no router serves this node's protocols: call `register` with the endpoint's router")]
    Missing,
    /// It was called twice.
    #[error("this node's protocols are registered already")]
    Twice,
    /// The router is another endpoint's.
    #[error("the router is of another endpoint than this node")]
    OtherEndpoint,
    /// The router has ended or the [`Connections`](crate::Connections) were dropped, or the program has another handler for the
    /// protocol.
    #[error(
        "`{0}` isn't served any more: the router has ended or has another handler for it, or what `accept` returned was dropped"
    )]
    Gone(String),
}
