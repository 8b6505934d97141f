//! Reads a node's own document back, for a program that cannot query the node itself.

use std::{collections::BTreeMap, net::IpAddr};

use id_client::{PathKind, StandingState, id_proto::PeerState};
use serde::Deserialize;

use crate::{
    extras::{Extras, TagTable},
    gone::{Absence, GonePeer},
    model::{
        Alone, Crawl, Document, FORMAT_VERSION, Header, NetworkInfo, Peer, Status, Told, Tool,
    },
};

/// The parts of `/peers.json` that describe the peers, without the results of the node's dials.
#[derive(Debug, Deserialize)]
pub struct NodeListing {
    generated_at: String,
    network: ListedNetwork,
    summary: ListedSummary,
    peers: Vec<ListedPeer>,
    gone: Vec<ListedGone>,
}

#[derive(Debug, Deserialize)]
struct ListedNetwork {
    topic: String,
    tag: String,
    private: bool,
}

#[derive(Debug, Deserialize)]
struct ListedSummary {
    standing: Option<String>,
}

#[derive(Debug, Deserialize)]
struct ListedPeer {
    node_id: String,
    name: Option<String>,
    blob_count: Option<u64>,
    timestamp_secs: Option<u64>,
    age_secs: Option<f64>,
    answered_dial_age_secs: Option<f64>,
    addrs: Option<Vec<String>>,
    path: Option<String>,
    rtt_ms: Option<f64>,
    agent: Option<String>,
    ip: Option<IpAddr>,
    direct_ip: Option<IpAddr>,
    tags: BTreeMap<String, String>,
    #[serde(default)]
    tags_incomplete: bool,
    state: String,
}

#[derive(Debug, Deserialize)]
struct ListedGone {
    node_id: String,
    name: Option<String>,
    state: String,
    since: String,
    gone_secs: f64,
    addrs: Vec<String>,
    agent: String,
    tags: BTreeMap<String, String>,
}

impl NodeListing {
    /// Returns the node's standing, if that makes its list incomplete. An unknown one counts as
    /// isolated.
    pub fn doubt(&self) -> Option<StandingState> {
        let named = self.summary.standing.as_deref()?;
        let known = StandingState::ALL.iter().find(|it| it.as_str() == named);
        Some(known.copied().unwrap_or(StandingState::Isolated))
    }

    /// Returns the number of present peers, including the node.
    pub fn n_peers(&self) -> usize {
        self.peers.len()
    }

    /// Returns what a crawl of depth 0 from the node `own` finds, limited as `crawl` says. With
    /// `has_routes`, the peers have the node's routes to them.
    pub fn into_document(
        self,
        tool: Tool,
        own: &str,
        crawl: Crawl,
        has_routes: bool,
    ) -> (Document, Extras) {
        let Self {
            generated_at,
            network: ListedNetwork { topic, tag, private },
            mut peers,
            gone,
            ..
        } = self;
        let n_others = peers.len().saturating_sub(1);
        peers.sort_by(|a, b| (a.node_id != own, &a.node_id).cmp(&(b.node_id != own, &b.node_id)));
        peers.dedup_by(|a, b| a.node_id == b.node_id);
        peers.truncate(crawl.limits.max_peers);
        peers.sort_by(|a, b| a.node_id.cmp(&b.node_id));
        let alone =
            Alone { known: peers.len().saturating_sub(1), asked: 0, failed: 0, is_barren: false };
        let told = Told { peers: n_others as u64, alone: Some(alone) };

        let (mut extras, mut tags, mut absence) =
            (Extras::default(), TagTable::default(), Absence::default());
        let mut listed = Vec::new();
        for peer in peers {
            let id = &peer.node_id;
            extras.direct_ips.extend(peer.direct_ip.map(|ip| (id.clone(), ip)));
            tags.insert(id, peer.tags.clone(), peer.tags_incomplete);
            if peer.state != PeerState::Here.as_str() {
                absence.suspect(id.clone());
            }
            let ip = peer.ip;
            listed.push((peer.into_peer(own, told, has_routes), ip));
        }
        gone.into_iter().filter_map(ListedGone::into_gone).for_each(|it| absence.add_gone(it));
        let (peers, ips): (Vec<_>, Vec<_>) = listed.into_iter().unzip();
        let network = NetworkInfo { topic, tag, private };
        let header = Header { format_version: FORMAT_VERSION, generated_at, tool, network };
        let document = Document::new(header, crawl, peers, None);
        // This finds the addresses that several peers share. The node has made the other choices.
        let direct_ips = std::mem::take(&mut extras.direct_ips);
        extras.choose_ips(&document, &BTreeMap::new());
        let ids = document.peers.iter().map(|it| it.node_id.clone());
        extras.ips = ids.zip(ips).filter_map(|(id, ip)| Some((id, ip?))).collect();
        (extras.tags, extras.absence, extras.own) =
            (Some(tags), Some(absence), Some(own.to_owned()));
        (document, Extras { direct_ips, ..extras })
    }
}

impl ListedPeer {
    fn into_peer(self, own: &str, told: Told, has_routes: bool) -> Peer {
        let is_own = self.node_id == own;
        let paths = [PathKind::Direct, PathKind::Relay].map(PathKind::as_str);
        let path = paths.into_iter().find(|it| has_routes && Some(*it) == self.path.as_deref());
        Peer {
            name: self.name,
            blob_count: self.blob_count,
            timestamp_secs: self.timestamp_secs,
            age_secs: self.age_secs,
            status: if is_own { Status::Answered } else { Status::NotAsked },
            attempts: is_own.into(),
            depth: Some((!is_own).into()),
            via: if is_own { Vec::new() } else { vec![own.to_owned()] },
            verified: true,
            answered_dial_age_secs: self.answered_dial_age_secs,
            addrs: self.addrs,
            path,
            rtt_ms: path.and(self.rtt_ms),
            agent: self.agent,
            told: is_own.then_some(told),
            ..Peer::unknown(self.node_id)
        }
    }
}

impl ListedGone {
    fn into_gone(self) -> Option<GonePeer> {
        let Self { node_id, name, state, since, gone_secs, addrs, agent, tags } = self;
        let state = PeerState::from_name(&state)?.as_str();
        Some(GonePeer { node_id, name, state, since, gone_secs, addrs, agent, tags })
    }
}
