//! Consistency of the responders' peer tables.

use crate::crawl::{
    graph::Graph,
    report::{CrawlReport, PeerStatus, StopReason},
};

/// A comparison of the responders' peer tables.
///
/// Peers without a complete response are excluded, since their tables are unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Agreement {
    /// One view for each responder, in the order of [`CrawlReport::peers`].
    pub views: Vec<View>,
    /// The sizes of the weakly connected components, largest first.
    pub islands: Vec<usize>,
    /// The sizes of the strongly connected components, largest first.
    pub strong_islands: Vec<usize>,
    /// The number of edges without a reverse edge.
    pub n_one_way: usize,
    /// The median age of the responders' entries for each other, in seconds; `None` if there are
    /// none.
    pub median_age_secs: Option<u32>,
    /// The maximum of these ages.
    pub oldest_age_secs: Option<u32>,
}

/// One responder's view of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct View {
    /// The responder's index in [`CrawlReport::peers`].
    pub peer: u32,
    /// The number of other responders missing from its table.
    pub n_missing: usize,
    /// The index of its component in [`Agreement::islands`].
    pub island: usize,
    /// The index of its component in [`Agreement::strong_islands`].
    pub strong_island: usize,
}

impl Agreement {
    /// Returns whether the network is partitioned: it has several weakly connected components, or
    /// several strongly connected ones of two or more peers.
    ///
    /// A single peer that lists others but is not yet listed may have just joined, and is not a
    /// partition. Two peers that list only each other are.
    pub fn is_split(&self) -> bool {
        let n_strong = self.strong_islands.iter().filter(|size| **size > 1).count();
        self.islands.len() > 1 || n_strong > 1
    }

    /// Returns the fraction of the other responders that `view` lacks, or 0 if there are none.
    pub fn share_missing(&self, view: &View) -> f64 {
        view.n_missing as f64 / (self.views.len().max(2) - 1) as f64
    }

    fn of(graph: &Graph, answered: &[u32]) -> Self {
        let among = graph.among(answered);
        let (islands, strong_islands) = (among.islands(), among.strong_islands());
        let mut views: Vec<View> = answered
            .iter()
            .map(|peer| View {
                peer: *peer,
                n_missing: answered.len() - 1,
                island: 0,
                strong_island: 0,
            })
            .collect();
        among.edges().iter().for_each(|(from, _)| views[*from as usize].n_missing -= 1);
        let members = |parts: &[Vec<u32>]| {
            let parts = parts.iter().enumerate();
            let members = parts.flat_map(|(part, members)| members.iter().map(move |m| (*m, part)));
            members.collect::<Vec<_>>()
        };
        members(&islands).into_iter().for_each(|(m, part)| views[m as usize].island = part);
        for (member, part) in members(&strong_islands) {
            views[member as usize].strong_island = part;
        }
        let is_one_way = |edge: &&(u32, u32)| !among.contains(edge.1, edge.0);
        let mut ages = among.ages_secs().unwrap_or_default().to_vec();
        ages.sort_unstable();
        Self {
            median_age_secs: ages.get(ages.len() / 2).copied(),
            oldest_age_secs: ages.last().copied(),
            views,
            islands: islands.iter().map(Vec::len).collect(),
            strong_islands: strong_islands.iter().map(Vec::len).collect(),
            n_one_way: among.edges().iter().filter(is_one_way).count(),
        }
    }
}

impl CrawlReport {
    /// Compares the responders' tables. Returns `None` if the graph is incomplete because of
    /// [`crate::Limits::max_edges`] or [`crate::Limits::max_peers`].
    pub fn agreement(&self) -> Option<Agreement> {
        let has_edges = self.limits.max_edges > 0 && self.graph.n_left_out() == 0;
        let has_all = has_edges && self.stopped_by != Some(StopReason::MaxPeers);
        let answered = (0u32..).zip(&self.peers);
        let answered = answered.filter(|(_, peer)| peer.status == PeerStatus::Answered);
        let answered: Vec<u32> = answered.map(|(position, _)| position).collect();
        has_all.then(|| Agreement::of(&self.graph, &answered))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreement(n: u32, edges: &[(u32, u32)]) -> Agreement {
        let all: Vec<u32> = (0..n).collect();
        Agreement::of(&Graph::new(n as usize, edges.iter().copied()), &all)
    }

    fn mesh(members: std::ops::Range<u32>) -> Vec<(u32, u32)> {
        members.clone().flat_map(|a| members.clone().map(move |b| (a, b))).collect()
    }

    #[test]
    fn full_mesh_agrees() {
        let agreement = agreement(4, &mesh(0..4));
        assert!(agreement.views.iter().all(|view| view.n_missing == 0));
        assert_eq!((&agreement.islands[..], agreement.n_one_way), (&[4][..], 0));
        assert!(!agreement.is_split());
    }

    #[test]
    fn disconnected_components_are_a_split() {
        let halves = [mesh(0..3), mesh(3..5)].concat();
        let apart = agreement(5, &halves);
        assert_eq!((&apart.islands[..], &apart.strong_islands[..]), (&[3, 2][..], &[3, 2][..]));
        assert!(apart.is_split());
        assert_eq!(apart.share_missing(&apart.views[0]), 0.5);
        assert_eq!((apart.views[4].n_missing, apart.views[4].island), (3, 1));
    }

    #[test]
    fn one_way_link_is_still_a_split() {
        let stale = [mesh(0..3), mesh(3..5), vec![(0, 4)]].concat();
        let agreement = agreement(5, &stale);
        assert_eq!((agreement.islands.len(), agreement.strong_islands.len()), (1, 2));
        assert_eq!(agreement.n_one_way, 1);
        assert!(agreement.is_split());
    }

    #[test]
    fn isolated_peer_is_a_split_but_newcomer_is_not() {
        let newcomer = [mesh(0..3), vec![(3, 0), (3, 1), (3, 2)]].concat();
        assert!(!agreement(4, &newcomer).is_split());
        assert!(agreement(4, &mesh(0..3)).is_split());
    }

    #[test]
    fn ages_cover_only_responders() {
        let aged = [((0, 1), 5), ((1, 0), 90), ((1, 2), 7), ((2, 3), 9000)];
        let agreement = Agreement::of(&Graph::with_ages(4, aged), &[0, 1, 2]);
        assert_eq!((agreement.median_age_secs, agreement.oldest_age_secs), (Some(7), Some(90)));
        let empty = Agreement::of(&Graph::with_ages(1, []), &[0]);
        assert_eq!((empty.median_age_secs, empty.oldest_age_secs), (None, None));
    }

    #[test]
    fn empty_and_single_peer_graphs_agree() {
        assert!(!agreement(0, &[]).is_split());
        let alone = agreement(1, &[]);
        assert!(!alone.is_split());
        assert_eq!(alone.share_missing(&alone.views[0]), 0.0);
    }
}
