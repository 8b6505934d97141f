//! Suspected and gone peers, as reported by a node.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::{Duration, SystemTime},
};

use id_client::id_proto::{PeerState, SignedAnnouncement, StatedPeer, TagFilter};
use serde::Serialize;

use crate::{
    model::{Document, Peer, Status, addr_text, generated_at, thousandths},
    services,
};

/// One node's suspected and gone peers.
#[derive(Debug, Clone, Default)]
pub struct Absence {
    /// The gone peers, sorted by node id.
    pub gone: Vec<GonePeer>,
    /// The gone peers whose name a new identity has taken over, sorted by node id. They are not
    /// missing, so documents omit them.
    pub replaced: Vec<GonePeer>,
    /// The revoked peers. They are not missing, so documents omit them.
    pub revoked: Vec<GonePeer>,
    suspected: BTreeSet<String>,
    /// The seconds since the last sign of life of suspected and gone peers.
    seen_secs: BTreeMap<String, f64>,
    /// The states of gone peers that the document lists anyway.
    listed: BTreeMap<String, &'static str>,
    /// The last announcement of each gone peer.
    last: BTreeMap<String, Peer>,
}

/// A peer that left, was lost or is out of reach.
#[derive(Debug, Clone, Serialize)]
pub struct GonePeer {
    /// The node id, as 64 hex digits.
    pub node_id: String,
    /// The last announced name.
    pub name: Option<String>,
    /// `out_of_reach`, `lost`, `left`, `replaced` or `revoked`.
    pub state: &'static str,
    /// The time at which it went, in RFC 3339, UTC.
    pub since: String,
    /// Seconds since then.
    pub gone_secs: f64,
    /// The last announced addresses.
    pub addrs: Vec<String>,
    /// The last announced agent string.
    pub agent: String,
    /// The last announced tags.
    pub tags: BTreeMap<String, String>,
}

/// A gone peer with the address that tables show, for serialization.
#[derive(Debug, Serialize)]
pub(crate) struct Located<'a> {
    #[serde(flatten)]
    peer: &'a GonePeer,
    ip: Option<IpAddr>,
}

impl GonePeer {
    pub(crate) fn located(&self) -> Located<'_> {
        Located { peer: self, ip: self.shown_address().and_then(|it| it.parse().ok()) }
    }

    /// Returns whether the last tags match all `filters`. Its services count as `unreachable`.
    pub fn matches(&self, filters: &[TagFilter]) -> bool {
        services::matches(&self.tags, PeerState::Lost, filters)
    }
}

impl Absence {
    /// Collects a node's response to `States`, which was made at `now`.
    pub fn of(
        peers: impl IntoIterator<Item = StatedPeer<SignedAnnouncement>>,
        now: SystemTime,
    ) -> Self {
        let mut absence = Self::default();
        for StatedPeer { entry, state, gone_for } in peers {
            absence.add(&entry.announcement, state, gone_for, now);
            absence
                .seen_secs
                .insert(entry.announcement.node_id.to_string(), entry.age.as_secs_f64());
        }
        absence
    }

    /// Returns the seconds since the last sign of life of a suspected or gone peer.
    pub fn seen_secs(&self, node_id: &str) -> Option<f64> {
        self.seen_secs.get(node_id).copied()
    }

    /// Returns the gone, replaced and revoked peers.
    pub fn all(&self) -> impl Iterator<Item = &GonePeer> {
        self.gone.iter().chain(&self.replaced).chain(&self.revoked)
    }

    /// Returns the gone peers as unqueried ones, for formats that have only one kind of row.
    pub fn as_peers(&self) -> impl Iterator<Item = &Peer> {
        self.gone.iter().filter_map(|peer| self.last.get(&peer.node_id))
    }

    pub(crate) fn suspect(&mut self, node_id: String) {
        self.suspected.insert(node_id);
    }

    /// Records a gone peer whose announcement is not at hand.
    pub(crate) fn add_gone(&mut self, peer: GonePeer) {
        let last = Peer {
            name: peer.name.clone(),
            verified: true,
            addrs: Some(peer.addrs.clone()),
            agent: Some(peer.agent.clone()),
            ..Peer::unknown(peer.node_id.clone())
        };
        self.last.insert(peer.node_id.clone(), last);
        self.seen_secs.insert(peer.node_id.clone(), peer.gone_secs);
        self.gone.push(peer);
    }

    /// Records a suspected peer, or one that went `gone_for` before `now`.
    pub fn add(
        &mut self,
        announcement: &SignedAnnouncement,
        state: PeerState,
        gone_for: Duration,
        now: SystemTime,
    ) {
        if state.is_present() {
            return self.suspect(announcement.node_id.to_string());
        }
        self.last.insert(announcement.node_id.to_string(), Peer::announced(announcement));
        let tags = announcement.tags().into_iter();
        let list = match state {
            PeerState::Replaced => &mut self.replaced,
            PeerState::Revoked => &mut self.revoked,
            _ => &mut self.gone,
        };
        list.push(GonePeer {
            node_id: announcement.node_id.to_string(),
            name: announcement.name.clone(),
            state: state.as_str(),
            since: generated_at(now.checked_sub(gone_for).unwrap_or(SystemTime::UNIX_EPOCH)),
            gone_secs: thousandths(gone_for.as_secs_f64()),
            addrs: announcement.addrs.iter().map(addr_text).collect(),
            agent: announcement.agent.clone(),
            tags: tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
        });
    }

    /// Removes the peers that `document` lists from [`Absence::gone`], because another node may
    /// have newer information.
    pub fn beside(mut self, document: &Document) -> Self {
        let is_listed = |peer: &GonePeer| {
            let listed = document.peers.binary_search_by(|it| it.node_id.cmp(&peer.node_id));
            listed.is_ok()
        };
        let (listed, gone) = self.gone.into_iter().partition::<Vec<_>, _>(is_listed);
        self.replaced.retain(|peer| !is_listed(peer));
        self.revoked.retain(|peer| !is_listed(peer));
        self.listed.extend(listed.into_iter().map(|peer| (peer.node_id, peer.state)));
        Self { gone, ..self }
    }

    /// Returns the state of a gone peer, or `None` if it is not gone.
    pub fn how_gone(&self, node_id: &str) -> Option<&'static str> {
        self.gone
            .iter()
            .chain(&self.revoked)
            .find(|peer| peer.node_id == node_id)
            .map(|peer| peer.state)
    }

    /// Returns the state of a listed peer, or `None` if it has neither responded nor announced
    /// itself.
    pub(crate) fn state_of(&self, peer: &Peer) -> Option<&'static str> {
        let gone = self.listed.get(&peer.node_id).filter(|_| peer.status != Status::Answered);
        if let Some(state) = gone {
            return Some(state);
        }
        let is_suspected = self.suspected.contains(&peer.node_id);
        let is_here = peer.status == Status::Answered || peer.age_secs.is_some();
        let state = if is_suspected { PeerState::Suspected } else { PeerState::Here };
        (is_suspected || is_here).then_some(state.as_str())
    }
}
