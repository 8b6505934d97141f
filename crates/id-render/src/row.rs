//! A peer in a document.

use std::{borrow::Cow, collections::BTreeMap, net::IpAddr, time::Duration};

use id_client::{
    CrawledPeer, PathKind, Peer, PeerState, PeerStatus, Route,
    id_proto::iroh_base::PublicKey,
    internals::{Dialled, FailStage, Told},
};
use serde::{Deserialize, Serialize};

use crate::{
    model::{addr_text, generated_at, secs, thousandths},
    read,
};

/// A [`Peer`] as every format shows it, with the outcome of querying it.
///
/// Reading requires only the id and the status, because a stored document may lack other fields.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The node id, as 64 hex digits.
    #[serde(deserialize_with = "read::node_id")]
    pub node_id: String,
    /// The announced name.
    pub name: Option<String>,
    /// The announced number of blobs.
    pub blob_count: Option<u64>,
    /// The announcement's timestamp by its author's clock, in Unix seconds.
    pub timestamp_secs: Option<u64>,
    /// Seconds since any responder last received news of the peer.
    pub age_secs: Option<f64>,
    /// The outcome of the query.
    pub status: PeerStatus,
    /// The error kind from `docs/reference/errors.md`, if the query failed.
    pub error: Option<Cow<'static, str>>,
    /// A human-readable error message.
    pub error_message: Option<String>,
    /// The stage that failed.
    pub error_stage: Option<FailStage>,
    /// The addresses dialled in the last attempt.
    #[serde(default, with = "dialled")]
    pub dialled: Vec<Dialled>,
    /// The number of query attempts.
    #[serde(default)]
    pub attempts: u8,
    /// Hops from the crawl's start nodes.
    pub depth: Option<u32>,
    /// The ids of the nodes that listed this peer.
    #[serde(default, deserialize_with = "read::introducers")]
    pub via: Vec<String>,
    /// Whether an announcement with a valid signature was seen. Implies nothing about reachability.
    #[serde(default)]
    pub verified: bool,
    /// Seconds since the peer last answered a responder's dial, as reported by the responders.
    pub answered_dial_age_secs: Option<f64>,
    /// The announced addresses: `ip:port` or relay URLs.
    #[serde(default, deserialize_with = "read::addrs")]
    pub addrs: Option<Vec<String>>,
    /// The path of the connection.
    pub path: Option<PathKind>,
    /// The round-trip time on that path, in milliseconds.
    pub rtt_ms: Option<f64>,
    /// The announced agent string.
    pub agent: Option<String>,
    /// Entries in this peer's response that failed validation, by reason.
    #[serde(default)]
    pub rejected: BTreeMap<Cow<'static, str>, u64>,
    /// Statistics of the peers that it listed, if it returned any.
    pub told: Option<Told>,
    /// The IP address to show.
    #[serde(default, deserialize_with = "read::nullable", skip_serializing_if = "Option::is_none")]
    pub ip: Option<Option<IpAddr>>,
    /// The address that is known to lead from this machine to the peer itself, not to its router.
    #[serde(default, deserialize_with = "read::nullable", skip_serializing_if = "Option::is_none")]
    pub direct_ip: Option<Option<IpAddr>>,
    /// All tags. They are unknown without a verified announcement.
    #[serde(default, deserialize_with = "read::nullable", skip_serializing_if = "Option::is_none")]
    pub tags: Option<Option<BTreeMap<String, String>>>,
    /// Whether the tags are only a part of the peer's, or an earlier version, because they
    /// [could not be fetched](Peer::has_all_tags).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub tags_incomplete: bool,
    /// The state, if a node was queried for it. It is unknown if no node has heard from the peer.
    #[serde(default, with = "state", skip_serializing_if = "Option::is_none")]
    pub state: Option<Option<PeerState>>,
    /// The time at which a gone peer went, in RFC 3339, UTC.
    #[serde(skip)]
    pub since: Option<String>,
    /// Seconds since then, or infinity if that is unknown. Only gone peers have them.
    #[serde(skip)]
    pub gone_secs: Option<f64>,
    /// Seconds since the last sign of life of a suspected or gone peer.
    #[serde(skip)]
    pub silent_secs: Option<f64>,
    /// Whether the peer is this machine's node.
    #[serde(skip)]
    pub is_own: bool,
    /// Whether the peer is known not to be on the network's roster.
    #[serde(skip)]
    pub is_unlisted: bool,
    /// The length of the lease, if the peer is an ephemeral member whose absence is no fault.
    #[serde(skip)]
    pub churn: Option<Duration>,
    /// Whether its address is a private one that several peers announce.
    #[serde(skip)]
    pub has_shared_ip: bool,
}

impl Row {
    /// Converts a peer that was not queried.
    pub fn of(peer: &Peer) -> Self {
        let is_gone = !peer.state.is_present();
        let tags = peer.tags().into_iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
        Self {
            node_id: peer.id.to_string(),
            name: peer.name.clone(),
            blob_count: Some(peer.blob_count),
            timestamp_secs: Some(peer.timestamp_secs),
            age_secs: peer.age().map(secs),
            verified: true,
            answered_dial_age_secs: peer.verified_age().map(secs),
            addrs: Some(peer.addrs.iter().map(addr_text).collect()),
            agent: Some(peer.agent.clone()),
            tags: Some(Some(tags.collect())),
            tags_incomplete: !is_gone && !peer.has_all_tags(),
            state: Some(Some(peer.state)),
            since: peer.gone_since().map(generated_at),
            gone_secs: is_gone.then(|| secs(peer.gone_for().unwrap_or_default())),
            silent_secs: peer.silent_for().map(|it| it.as_secs_f64()),
            ..Self::default()
        }
        .located()
    }

    /// Converts a peer of a crawl, with its outcome.
    pub fn crawled(crawled: &CrawledPeer) -> Self {
        let unknown =
            || Self { node_id: crawled.node_id.to_string(), tags: Some(None), ..Self::default() };
        let mut row = Self {
            age_secs: crawled.age.map(secs),
            status: crawled.status,
            error: crawled.error.as_ref().map(|it| it.kind.as_str().into()),
            error_message: crawled.error.as_ref().map(|it| it.message.clone()),
            error_stage: crawled.stage,
            dialled: crawled.dialled.to_vec(),
            attempts: crawled.attempts,
            depth: Some(crawled.depth),
            via: crawled.via.iter().map(PublicKey::to_string).collect(),
            answered_dial_age_secs: crawled.verified_age.map(secs),
            rejected: crawled.rejected.iter().map(|(why, n)| (why.as_str().into(), *n)).collect(),
            told: crawled.told,
            state: None,
            ..crawled.peer().as_ref().map_or_else(unknown, Self::of)
        };
        row.set_route(crawled.route);
        row.located()
    }

    /// Sets the address that follows from this row alone.
    fn located(self) -> Self {
        let ip = self.shown_address().and_then(|it| it.parse().ok());
        Self { ip: Some(ip), direct_ip: Some(None), ..self }
    }

    /// Sets the path and round-trip time from `route`.
    pub fn set_route(&mut self, route: Option<Route>) {
        self.path = route.map(|route| route.path);
        self.rtt_ms = route.map(|route| thousandths(route.rtt.as_secs_f64() * 1e3));
    }

    /// Returns the row without its chosen addresses, tags and state, as the lines of `watch` and of
    /// `--resume` have it.
    pub fn brief(self) -> Self {
        Self { ip: None, direct_ip: None, tags: None, tags_incomplete: false, state: None, ..self }
    }
}

/// The serialisation of a state by its name. A state of a later version is unknown.
pub(crate) mod state {
    use id_client::PeerState;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    pub(crate) fn serialize<S: Serializer>(
        state: &Option<Option<PeerState>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        state.flatten().map(PeerState::as_str).serialize(serializer)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<Option<PeerState>>, D::Error> {
        let name = Option::<String>::deserialize(deserializer)?;
        Ok(Some(name.and_then(|it| PeerState::from_name(&it))))
    }
}

/// The serialisation of dialled addresses as texts. Reading skips those of an unknown kind or
/// outcome.
mod dialled {
    use id_client::{
        id_proto::{iroh_base::TransportAddr, limits::MAX_LIST_LEN},
        internals::{DialOutcome, Dialled},
    };
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::{model::addr_text, read};

    #[derive(Serialize, Deserialize)]
    struct Texts {
        addr: String,
        outcome: String,
    }

    pub(super) fn serialize<S: Serializer>(
        dialled: &[Dialled],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        let texts = |it: &Dialled| Texts {
            addr: addr_text(&it.addr),
            outcome: it.outcome.as_str().to_owned(),
        };
        serializer.collect_seq(dialled.iter().map(texts))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Dialled>, D::Error> {
        let parse = |Texts { addr, outcome }| {
            let ip = addr.parse().map(TransportAddr::Ip).ok();
            let addr = ip.or_else(|| addr.parse().map(TransportAddr::Relay).ok())?;
            Some(Dialled { addr, outcome: DialOutcome::from_name(&outcome)? })
        };
        let texts = read::list(deserializer, MAX_LIST_LEN, "dialled addresses")?;
        Ok(texts.into_iter().flatten().filter_map(parse).collect())
    }
}
