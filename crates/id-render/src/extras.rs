//! Additional data that is rendered with a document. The document's own structs are public and
//! exhaustive, so adding fields to them would be a breaking change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use id_client::{
    CrawlReport, StopReason, Verdict,
    id_proto::{
        PeerState, SignedAnnouncement, TagFilter, hub, iroh_base::PublicKey,
        limits::MAX_INLINE_TAGS_LEN, services::is_offer_tag, tag_list,
    },
};
use serde::Serialize;

use crate::{
    gone::Absence,
    model::{Counts, Document, Peer, Reach},
    services,
};

/// Optional data that is rendered along with a [`Document`].
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Extras {
    /// Overrides the reachability computed from the document.
    pub reach: Option<Reach>,
    /// The peers' tags, if they were collected.
    pub tags: Option<TagTable>,
    /// Suspected and gone peers, if a node was queried for them.
    pub absence: Option<Absence>,
    /// The id of this machine's node, if it is the source of the document.
    pub own: Option<String>,
    /// The ids of the present peers that are not on the network's roster.
    pub(crate) unlisted: BTreeSet<String>,
    /// The standing of the source, if its list cannot be trusted.
    pub(crate) standing: Option<&'static str>,
    /// The number of peers that matched a filter, or `None` if no peer was filtered out.
    pub(crate) n_selected: Option<usize>,
    /// The number of members that the list [omits](id_client::PeerList::n_omitted).
    pub n_omitted: u64,
    /// The addresses that replace [`Peer::shown_address`], by node id.
    pub(crate) ips: BTreeMap<String, IpAddr>,
    /// The private addresses that several peers announce.
    pub(crate) shared_ips: BTreeSet<IpAddr>,
    /// The addresses that are known to reach the peer itself rather than its router, by node id.
    pub(crate) direct_ips: BTreeMap<String, IpAddr>,
}

impl Extras {
    /// Collects the tags from a crawl.
    pub fn of_crawl(report: &CrawlReport) -> Self {
        let announcements = report.peers.iter().filter_map(|peer| peer.announcement.as_ref());
        Self::of_announcements(announcements)
    }

    /// Returns whether a present peer is known not to be on the network's roster.
    pub fn is_unlisted(&self, node_id: &str) -> bool {
        self.unlisted.contains(node_id)
    }

    /// Collects the tags from announcements.
    pub fn of_announcements<'a>(
        announcements: impl IntoIterator<Item = &'a SignedAnnouncement>,
    ) -> Self {
        let mut tags = TagTable::default();
        announcements.into_iter().for_each(|announcement| tags.add(announcement));
        Self { tags: Some(tags), ..Self::default() }
    }

    /// Marks `document` as incomplete, unless `verdict` is complete.
    pub fn apply_verdict(&mut self, document: &mut Document, verdict: &Verdict) {
        document.crawl.complete &= verdict.is_complete();
        if let Some(standing) = verdict.standing() {
            self.distrust(document, standing.state.as_str());
        }
    }

    /// Marks `document` as incomplete because of the `standing` of the node that has listed it.
    pub fn distrust(&mut self, document: &mut Document, standing: &'static str) {
        (document.crawl.complete, self.standing) = (false, Some(standing));
        match standing {
            "joining" => _ = document.crawl.stopped_by.get_or_insert(StopReason::Timeout.as_str()),
            "expired" => {}
            _ => self.reach = Some(document.reach_of_node(true)),
        }
    }

    /// Marks the peers that are not on the network's roster.
    pub fn mark_unlisted(&mut self, document: &Document, is_member: impl Fn(&PublicKey) -> bool) {
        let ids = document.peers.iter().map(|it| &it.node_id);
        self.unlisted =
            ids.filter(|id| id.parse().is_ok_and(|id| !is_member(&id))).cloned().collect();
    }

    /// Returns a peer's tags, sorted by key.
    pub fn tags_of(&self, peer: &Peer) -> Option<&BTreeMap<String, String>> {
        self.tags.as_ref()?.by_peer.get(&peer.node_id)
    }

    /// Returns whether [`Self::tags_of`] is only a part of the peer's tags, or an earlier version,
    /// because they [could not be fetched](SignedAnnouncement::missing_tags).
    pub fn lacks_tags(&self, peer: &Peer) -> bool {
        self.tags.as_ref().is_some_and(|tags| tags.incomplete.contains(&peer.node_id))
    }

    /// Returns a peer's tags for a table cell. This is like [`Self::tags_text`], but omits the tags
    /// that announce services or a hub. If the text is too long, only the shortest tags are shown,
    /// followed by the number of omitted ones. If the peer's tags are incomplete, the text ends in
    /// `…`.
    pub fn tags_summary(&self, peer: &Peer) -> Option<String> {
        match (self.tags_of(peer).and_then(tags_summary), self.lacks_tags(peer)) {
            (summary, false) => summary,
            (Some(summary), true) => Some(format!("{summary},…")),
            (None, true) => Some("…".to_owned()),
        }
    }

    /// Returns a peer's tags as `key=value,…`, without [`PORT_TAG`] and `IP_TAG`. Returns `None` if
    /// no tag remains.
    pub fn tags_text(&self, peer: &Peer) -> Option<String> {
        tags_text(self.tags_of(peer)?)
    }

    /// Returns whether the peer's tags match all `filters`. A peer without a verified announcement
    /// matches no filter.
    pub fn matches(&self, peer: &Peer, filters: &[TagFilter]) -> bool {
        let tags = self.tags_of(peer).unwrap_or(&NO_TAGS);
        filters.is_empty()
            || peer.verified && services::matches(tags, self.host_state(peer), filters)
    }

    /// Returns whether any peer has incomplete tags, or a tag other than [`PORT_TAG`] and `IP_TAG`.
    pub fn has_tags(&self) -> bool {
        self.tags.as_ref().is_some_and(|tags| {
            !tags.incomplete.is_empty()
                || tags.by_peer.values().any(|tags| displayed_tags(tags).next().is_some())
        })
    }

    /// Returns the JSON `summary` object of `document`.
    pub fn counts<'a>(&self, document: &'a Document) -> Counts<'a> {
        let reach = self.reach.unwrap_or_else(|| {
            // A node may receive announcements from peers that the crawl cannot dial, for example
            // when their hub is down. Such a node is not isolated.
            let is_heard = |peer: &Peer| peer.depth != Some(0) && self.is_present(peer);
            let reach = document.reach();
            Reach { isolated: reach.isolated && !document.peers.iter().any(is_heard), ..reach }
        });
        Counts {
            summary: &document.summary,
            reach,
            selected: self.n_selected,
            standing: self.standing,
            omitted: Some(self.n_omitted).filter(|n| *n > 0),
        }
    }

    /// Attaches the peer's tags for serialization.
    pub(crate) fn with<'a>(&'a self, peer: &'a Peer) -> Tagged<'a> {
        let tags =
            self.tags.as_ref().map(|tags| match (tags.by_peer.get(&peer.node_id), peer.verified) {
                (Some(tags), _) => Some(tags),
                (None, true) => Some(&NO_TAGS),
                (None, false) => None,
            });
        Tagged {
            peer,
            ip: self.ip_of(peer),
            direct_ip: None,
            tags,
            tags_incomplete: self.lacks_tags(peer),
            state: None,
        }
    }

    /// Attaches the peer's tags, and its state and direct address, which are only known at the end
    /// of a crawl.
    pub(crate) fn with_state<'a>(&'a self, peer: &'a Peer) -> Tagged<'a> {
        let state = self.absence.as_ref().map(|absence| absence.state_of(peer));
        Tagged { state, direct_ip: Some(self.direct_ip_of(peer)), ..self.with(peer) }
    }
}

/// The tag in which a node announces its HTTP port, for Prometheus service discovery. The node sets
/// it automatically.
pub const PORT_TAG: &str = "http-port";

/// The tag in which a node announces the IP address of its HTTP listener, unless that is `0.0.0.0`.
/// Tables omit it, like [`PORT_TAG`].
pub const IP_TAG: &str = "http-ip";

/// Formats the tags other than [`PORT_TAG`] and [`IP_TAG`] as `key=value,…`, if there are any.
pub(crate) fn tags_text(tags: &BTreeMap<String, String>) -> Option<String> {
    let tags: Vec<_> = displayed_tags(tags).collect();
    (!tags.is_empty()).then(|| tags.join(","))
}

/// Formats the tags like [`tags_text`], but without those of services and hubs, which tables show
/// as marks instead. If the text exceeds `MAX_INLINE_TAGS_LEN`, keeps only the shortest tags that
/// fit into [`SUMMARY_LEN`], and appends the number of omitted ones.
pub(crate) fn tags_summary(tags: &BTreeMap<String, String>) -> Option<String> {
    let (offers, mut tags) = (services::offers(tags, PeerState::Here), tags.clone());
    tags.retain(|key, _| key != hub::TAG && !is_offer_tag(key, &offers));
    let text = tags_text(&tags)?;
    if text.len() <= MAX_INLINE_TAGS_LEN {
        return Some(text);
    }
    let mut tags: Vec<_> = displayed_tags(&tags).enumerate().collect();
    let (n_tags, mut len) = (tags.len(), 0);
    tags.sort_by_key(|(_, tag)| tag.len());
    tags.retain(|(_, tag)| {
        len += tag.len() + 1;
        len <= SUMMARY_LEN
    });
    tags.sort_unstable();
    let kept: Vec<_> = tags.into_iter().map(|(_, tag)| tag).collect();
    Some(format!("{} (+{})", kept.join(","), n_tags - kept.len()).trim_start().to_owned())
}

/// Maximum length of the tags in a summary. Origin: this is half the width of a wide terminal.
const SUMMARY_LEN: usize = 60;

/// Returns `key=value` for the tags other than [`PORT_TAG`] and [`IP_TAG`].
fn displayed_tags(tags: &BTreeMap<String, String>) -> impl Iterator<Item = String> {
    let tags = tags.iter().filter(|(key, _)| *key != PORT_TAG && *key != IP_TAG);
    tags.map(|(key, value)| tag_list::item(key, value))
}

static NO_TAGS: BTreeMap<String, String> = BTreeMap::new();

/// Tags by node id. Peers without tags are absent.
#[derive(Debug, Clone, Default)]
pub struct TagTable {
    by_peer: BTreeMap<String, BTreeMap<String, String>>,
    /// The peers whose tag set is missing.
    incomplete: BTreeSet<String>,
}

impl TagTable {
    /// Records the tags in an announcement.
    pub fn add(&mut self, announcement: &SignedAnnouncement) {
        let tags = announcement.tags().into_iter();
        let tags = tags.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        self.insert(&announcement.node_id.to_string(), tags, announcement.missing_tags().is_some());
    }

    pub(crate) fn insert(
        &mut self,
        node_id: &str,
        tags: BTreeMap<String, String>,
        is_incomplete: bool,
    ) {
        if !tags.is_empty() {
            self.by_peer.insert(node_id.to_owned(), tags);
        }
        if is_incomplete {
            self.incomplete.insert(node_id.to_owned());
        }
    }
}

/// A peer with its extras, for serialization.
#[derive(Debug, Serialize)]
pub(crate) struct Tagged<'a> {
    #[serde(flatten)]
    peer: &'a Peer,
    ip: Option<IpAddr>,
    /// `null` if no address is known to reach the peer itself rather than its router.
    #[serde(skip_serializing_if = "Option::is_none")]
    direct_ip: Option<Option<IpAddr>>,
    /// `null` without a verified announcement.
    #[serde(skip_serializing_if = "Option::is_none")]
    tags: Option<Option<&'a BTreeMap<String, String>>>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    tags_incomplete: bool,
    /// `null` if no node has received an announcement from the peer.
    #[serde(skip_serializing_if = "Option::is_none")]
    state: Option<Option<&'static str>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summary_keeps_the_shortest_of_large_tags() {
        let summary = |tags: &[(&str, &str)]| {
            let tags = tags.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
            tags_summary(&tags.collect()).unwrap()
        };
        let (long, longer) = ("v".repeat(100), "v".repeat(200));
        assert_eq!(summary(&[("role", "db"), ("url", &long)]), format!("role=db,url={long}"));
        let large = [("a", &*long), ("role", "db"), ("url", &long), ("z", "1"), (PORT_TAG, "80")];
        assert_eq!(summary(&large), "role=db,z=1 (+2)");
        assert_eq!(summary(&[("url", &longer)]), "(+1)");
    }

    #[test]
    fn node_that_hears_undialable_peers_is_not_isolated() {
        let mut document = crate::samples::complete();
        let others = document.peers.iter_mut().filter(|peer| peer.depth != Some(0));
        others.for_each(|peer| peer.status = crate::Status::Failed);
        assert!(Extras::default().counts(&document).reach.isolated);
        let mut heard = Extras { absence: Some(Absence::default()), ..Extras::default() };
        assert!(!heard.counts(&document).reach.isolated);
        heard.distrust(&mut document, "isolated");
        assert!(heard.counts(&document).reach.isolated);
    }
}
