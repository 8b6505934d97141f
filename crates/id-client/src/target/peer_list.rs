//! A node's present and gone peers, as plain data.

use std::{collections::BTreeMap, fmt::Display, net::SocketAddr, time::Duration};

use id_proto::{
    PeerState, SignedAnnouncement,
    iroh_base::{PublicKey, RelayUrl},
    services::{Offer, is_offer_tag},
};
use serde::{Serialize, Serializer};

use super::table::Table;
use crate::Verdict;

/// The result of [`Target::list`](crate::Target::list).
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct PeerList {
    /// The node and its present peers, sorted by id.
    pub peers: Vec<PeerInfo>,
    /// The peers that are lost, have left, are out of reach or were revoked, sorted by id.
    pub gone: Vec<PeerInfo>,
    /// Whether the list is complete, or why not.
    pub verdict: Verdict,
    /// The number of members that a complete list omits, because they have not followed a change of
    /// the secret. A client that has only the current secret cannot verify them.
    pub n_omitted: u64,
}

/// A peer, as one node knows it.
///
/// The peer has signed all fields but `state` and `gone_secs`. Sanitize its texts before printing.
#[derive(Debug, Clone, Serialize)]
#[non_exhaustive]
pub struct PeerInfo {
    /// Its id.
    #[serde(serialize_with = "as_text")]
    pub node_id: PublicKey,
    /// Its name, which need not be unique.
    pub name: Option<String>,
    /// Its state, which serialises in lower case.
    #[serde(serialize_with = "as_word")]
    pub state: PeerState,
    /// The time since it has gone, or `None` if it is present.
    pub gone_secs: Option<f64>,
    /// Its program and version.
    pub agent: String,
    /// The number of files that it stores.
    pub blob_count: u64,
    /// The peer's tags. The `svc.` tags appear in `services` instead.
    pub tags: BTreeMap<String, String>,
    /// Whether `tags` and `services` are complete. Large tags are not part of the announcement, and
    /// a node fetches them shortly after receiving it.
    pub has_all_tags: bool,
    /// Its services. All are unreachable if it is gone.
    #[serde(serialize_with = "as_services")]
    pub services: Vec<Offer>,
    /// The addresses that it announces, which may belong to another site.
    pub addrs: Vec<SocketAddr>,
    /// The relays that it announces.
    pub relays: Vec<RelayUrl>,
    /// The signed announcement, which is not serialised.
    #[serde(skip)]
    pub announcement: SignedAnnouncement,
}

impl PeerList {
    /// Combines a node's table with its peer states. They can disagree if the node's release
    /// sends them separately. The table then decides which peers are present, because `verdict`
    /// applies to it.
    pub(super) fn new(Table { peers: table, states, verdict, n_omitted }: Table) -> Self {
        let mut states: BTreeMap<_, _> =
            states.into_iter().map(|it| (it.entry.announcement.node_id, it)).collect();
        let present = table.into_iter().map(|peer| {
            let is_doubted =
                states.remove(&peer.node_id).is_some_and(|it| it.state != PeerState::Here);
            PeerInfo::new(
                peer,
                if is_doubted { PeerState::Suspected } else { PeerState::Here },
                None,
            )
        });
        let mut peers: Vec<_> = present.collect();
        peers.sort_by_key(|it| it.node_id);
        let gone = states.into_values().filter(|it| !it.state.is_present());
        let gone = gone.map(|it| PeerInfo::new(it.entry.announcement, it.state, Some(it.gone_for)));
        Self { peers, gone: gone.collect(), verdict, n_omitted }
    }
}

impl PeerInfo {
    fn new(announcement: SignedAnnouncement, state: PeerState, gone_for: Option<Duration>) -> Self {
        let (tags, addr) = (announcement.tags(), announcement.endpoint_addr());
        let mut services = Offer::all(&tags);
        let tags = tags.into_iter().filter(|(key, _)| !is_offer_tag(key, &services));
        let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        services.iter_mut().for_each(|it| it.health = it.health.on_host(state));
        Self {
            node_id: announcement.node_id,
            name: announcement.name.clone(),
            state,
            gone_secs: gone_for.map(|it| it.as_secs_f64()),
            agent: announcement.agent.clone(),
            blob_count: announcement.blob_count,
            tags,
            has_all_tags: announcement.missing_tags().is_none(),
            services,
            addrs: addr.ip_addrs().copied().collect(),
            relays: addr.relay_urls().cloned().collect(),
            announcement,
        }
    }
}

fn as_text<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(value)
}

fn as_word<S: Serializer>(state: &PeerState, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(state.as_str())
}

/// Serialises offers with their health in lower case. The derived `Serialize` of `Offer` is meant
/// for the wire, and capitalises the health.
fn as_services<S: Serializer>(offers: &[Offer], serializer: S) -> Result<S::Ok, S::Error> {
    #[derive(Serialize)]
    struct Service {
        name: String,
        port: Option<u16>,
        health: &'static str,
    }
    serializer.collect_seq(offers.iter().map(|it| Service {
        name: it.name.to_string(),
        port: Some(it.port).filter(|port| *port != 0),
        health: it.health.as_str(),
    }))
}
