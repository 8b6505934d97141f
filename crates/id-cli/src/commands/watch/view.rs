//! The merged view of all rounds, from which changes are derived.

use std::collections::{BTreeMap, BTreeSet};

use id_render::{Document, Extras, Status, model};

use crate::changes::{Difference, News, Peer};

/// The peers known from earlier rounds.
#[derive(Debug, Default)]
pub(super) struct View {
    peers: Option<BTreeMap<String, Peer>>,
    /// Peers that stopped responding but are still listed. Disjoint from `peers`.
    gone: BTreeSet<String>,
    /// The gone peers of the first seed. Other nodes may still list them.
    absent: BTreeSet<String>,
    /// The peers that have entered or left `absent` since the round began, and are not in `peers`.
    /// The round's responses may predate that.
    outdated: BTreeSet<String>,
}

/// The completeness of a round.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Extent {
    /// A peer missing from the round is gone.
    Whole,
    /// The round timed out, so it is inconclusive for peers that didn't respond.
    CutShort,
}

impl View {
    /// Returns whether a round has been merged.
    pub(super) fn has_baseline(&self) -> bool {
        self.peers.is_some()
    }

    /// Returns the present peers, once a round has been merged.
    pub(super) fn peers(&self) -> Option<&BTreeMap<String, Peer>> {
        self.peers.as_ref()
    }

    /// Begins a round, and returns the peers about which the earlier responses may be outdated.
    pub(super) fn take_outdated(&mut self) -> BTreeSet<String> {
        std::mem::take(&mut self.outdated)
    }

    /// Replaces the absent peers, and removes and returns the new ones.
    pub(super) fn on_absent(&mut self, absent: BTreeSet<String>) -> Vec<Peer> {
        let Some(peers) = &mut self.peers else { return Vec::new() };
        let before = std::mem::replace(&mut self.absent, absent);
        let went = self.absent.difference(&before).filter_map(|id| peers.remove(id)).collect();
        let changed = self.absent.symmetric_difference(&before);
        self.outdated.extend(changed.filter(|id| !peers.contains_key(*id)).cloned());
        went
    }

    /// Merges a round, and returns its changes. A previously responsive peer that is `failed` is
    /// gone, unless the first seed lists it as alive. The crawl has already absorbed a single failure.
    pub(super) fn on_round(
        &mut self,
        found: &Document,
        extras: &Extras,
        extent: Extent,
    ) -> Vec<News> {
        let is_first = self.peers.is_none();
        let before = self.peers.take().unwrap_or_default();
        let by_id: BTreeMap<&str, &model::Peer> =
            found.peers.iter().map(|peer| (peer.node_id.as_str(), peer)).collect();
        let mut now: BTreeMap<String, Peer> = BTreeMap::new();
        let mut gone = BTreeSet::new();
        for peer in &found.peers {
            let id = peer.node_id.clone();
            let answered = |before: &Peer| before.status == Status::Answered.as_str();
            let was_up = before.get(&id).is_some_and(answered) || self.gone.contains(&id);
            match peer.status {
                _ if self.outdated.contains(&id) => continue,
                Status::Failed | Status::NotAsked if self.absent.contains(&id) => continue,
                Status::NotAsked if self.gone.contains(&id) => gone.insert(id),
                Status::Failed if was_up && !extras.is_present(peer) => gone.insert(id),
                _ => {
                    // Tags that could not be fetched in this round have not been removed.
                    let last = before.get(&id).filter(|_| extras.lacks_tags(peer));
                    let tags =
                        last.map_or_else(|| extras.tags_of(peer).cloned(), |it| it.tags.clone());
                    now.insert(id, Peer { tags, ..peer.into() }).is_none()
                }
            };
        }
        if extent == Extent::CutShort {
            let room = found.crawl.limits.max_peers.saturating_sub(now.len());
            let is_unsaid =
                |id: &str| by_id.get(id).is_none_or(|peer| peer.status != Status::Answered);
            let kept = before.iter().filter(|(id, _)| is_unsaid(id)).take(room);
            kept.for_each(|(id, peer)| drop(now.insert(id.clone(), peer.clone())));
            gone.retain(|id| self.gone.contains(id));
        }
        let whole = |peer: &&Peer| Box::new((*by_id[peer.node_id.as_str()]).clone());
        let difference = Difference::of_peers(&before, &now);
        let went = difference.went.iter().map(|peer| News::Went {
            error: by_id.get(peer.node_id.as_str()).and_then(|peer| peer.error),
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
