//! The merged view of all rounds and of the first seed's events, from which changes are derived.

use std::collections::{BTreeMap, BTreeSet};

use id_client::{Peer, PeerStatus, id_proto::iroh_base::PublicKey};
use id_render::{Document, Row};

use crate::changes::{Difference, News};

/// Most gone peers of the first seed that are remembered. Origin: a node lists as many.
const MAX_ABSENT: usize = 4096;

/// The peers known from earlier rounds and events.
#[derive(Debug, Default)]
pub(super) struct View {
    peers: Option<BTreeMap<String, Row>>,
    /// Peers that stopped responding but are still listed. Disjoint from `peers`.
    gone: BTreeSet<String>,
    /// The present peers of the first seed, while its events arrive. Rounds neither remove them nor
    /// change what they announce, because their responses may be older.
    live: BTreeSet<String>,
    /// The gone peers of the first seed. Other nodes may still list them.
    absent: BTreeSet<String>,
    /// The peers that have entered `absent` since the round began. Its responses may predate that.
    outdated: BTreeSet<String>,
}

/// The completeness of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// A peer missing from the round is gone.
    Whole,
    /// The first seed has not responded, so a peer missing from the round may be newer than its last
    /// response.
    WithoutSeed,
    /// The round timed out, so it is inconclusive for peers that didn't respond.
    CutShort,
}

impl View {
    /// Returns whether a round has been merged.
    pub(super) fn has_baseline(&self) -> bool {
        self.peers.is_some()
    }

    /// Returns a present peer.
    pub(super) fn peer(&self, id: &str) -> Option<&Row> {
        self.peers.as_ref()?.get(id)
    }

    /// Begins a round, and returns the peers about which the earlier responses may be outdated.
    pub(super) fn take_outdated(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.outdated)
    }

    /// Returns whether the events of the first seed arrive.
    pub(super) fn is_live(&self) -> bool {
        !self.live.is_empty()
    }

    /// Leaves all peers to the rounds, until the first seed reports them again.
    pub(super) fn on_disconnected(&mut self) {
        self.live.clear();
    }

    /// Merges a present peer of the first seed, `node`, unless there are `max_peers` already.
    pub(super) fn on_present(
        &mut self,
        peer: &Peer,
        node: PublicKey,
        max_peers: usize,
    ) -> Option<News> {
        let (peers, id) = (self.peers.as_mut()?, peer.id.to_string());
        self.absent.remove(&id);
        let before = peers.get(&id);
        if before.is_none() && peers.len() >= max_peers {
            return None;
        }
        self.gone.remove(&id);
        self.live.insert(id.clone());
        let announced = unasked(peer, node);
        let Some(before) = before.cloned() else {
            peers.insert(id, announced.clone());
            return Some(News::Came(Box::new(announced.brief())));
        };
        let mut now = with_outcome(announced, &before);
        // Tags that the node has yet to fetch have not been removed.
        if !peer.has_all_tags() {
            now.tags.clone_from(&before.tags);
        }
        peers.insert(id, now.clone());
        let (peer, changes) = Difference::of_peers([&before], [&now]).changed.pop()?;
        Some(News::Changed { peer: peer.clone(), changes })
    }

    /// Removes a peer that the first seed reports as gone.
    pub(super) fn on_absent(&mut self, id: &str) -> Option<News> {
        let peers = self.peers.as_mut()?;
        self.live.remove(id);
        for ids in [&mut self.absent, &mut self.outdated] {
            if ids.len() >= MAX_ABSENT {
                ids.pop_first();
            }
            ids.insert(id.to_owned());
        }
        Some(News::Went { peer: peers.remove(id)?, error: None })
    }

    /// Merges a round, and returns its changes. A previously responsive peer that is `failed` is
    /// gone, unless the first seed lists it as alive. The crawl has already absorbed a single failure.
    pub(super) fn on_round(&mut self, found: &Document, extent: Extent) -> Vec<News> {
        let is_first = self.peers.is_none();
        let mut before = self.peers.take().unwrap_or_default();
        let by_id: BTreeMap<&str, &Row> =
            found.peers.iter().map(|peer| (peer.node_id.as_str(), peer)).collect();
        let mut now: BTreeMap<String, Row> = BTreeMap::new();
        let mut gone = BTreeSet::new();
        for peer in &found.peers {
            let id = peer.node_id.clone();
            let answered = |before: &Row| before.status == PeerStatus::Answered;
            let was_up = before.get(&id).is_some_and(answered) || self.gone.contains(&id);
            match peer.status {
                _ if self.outdated.contains(&id) => continue,
                PeerStatus::Failed | PeerStatus::NotAsked if self.absent.contains(&id) => continue,
                PeerStatus::NotAsked if self.gone.contains(&id) => gone.insert(id),
                PeerStatus::Failed if was_up && !peer.is_present() => gone.insert(id),
                _ => {
                    // Tags that could not be fetched in this round have not been removed.
                    let last = before.get(&id).filter(|_| peer.tags_incomplete);
                    let tags = last.unwrap_or(peer).tags.clone();
                    now.insert(id, Row { tags, ..peer.clone() }).is_none()
                }
            };
        }
        if extent != Extent::Whole {
            let is_cut_short = extent == Extent::CutShort;
            let room = found.crawl.limits.max_peers.saturating_sub(now.len());
            let is_unsaid = |id: &str| {
                by_id.get(id).is_none_or(|peer| is_cut_short && peer.status != PeerStatus::Answered)
            };
            let kept = before.iter().filter(|(id, _)| is_unsaid(id)).take(room);
            kept.for_each(|(id, peer)| drop(now.insert(id.clone(), peer.clone())));
            gone.retain(|id| !is_cut_short || self.gone.contains(id));
        }
        for (id, known) in before.iter_mut().filter(|(id, _)| self.live.contains(*id)) {
            gone.remove(id);
            let merged =
                now.get(id).map_or_else(|| known.clone(), |it| with_outcome(known.clone(), it));
            // The first response of a peer that has come by an event is no change.
            if known.status == PeerStatus::NotAsked && merged.error.is_none() {
                known.clone_from(&merged);
            }
            now.insert(id.clone(), merged);
        }
        let whole = |peer: &&Row| Box::new((*by_id[peer.node_id.as_str()]).clone().brief());
        let difference = Difference::of_peers(before.values(), now.values());
        let went = difference.went.iter().map(|peer| News::Went {
            error: by_id.get(peer.node_id.as_str()).and_then(|peer| peer.error.clone()),
            peer: (*peer).clone(),
        });
        let came = difference.came.iter().map(|peer| match is_first {
            true => News::Known(whole(peer)),
            false => News::Came(whole(peer)),
        });
        let changed = difference.changed.iter().map(|(peer, changes)| News::Changed {
            peer: (*peer).clone(),
            changes: changes.clone(),
        });
        let news = went.chain(came).chain(changed).collect();
        (self.peers, self.gone) = (Some(now), gone);
        news
    }
}

/// Returns the row of a peer that `node` has reported, and that no round has queried.
fn unasked(peer: &Peer, node: PublicKey) -> Row {
    let via = Vec::from_iter((peer.id != node).then(|| node.to_string()));
    let depth = Some(via.len() as u32);
    Row { depth, via, ..Row::of(peer) }
}

/// Returns `announced` with the outcome of the query of `crawled`.
fn with_outcome(announced: Row, crawled: &Row) -> Row {
    let Row { status, error, path, depth, .. } = crawled.clone();
    Row { status, error, path, depth, ..announced }
}
