//! Consistency of the responders' peer tables.

use serde::{Deserialize, Serialize};

use crate::crawl::{
    graph::Graph,
    report::{CrawlReport, PeerStatus, StopReason},
};

/// A comparison of the responders' peer tables.
///
/// Peers without a complete response are excluded, since their tables are unknown.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Agreement {
    /// Whether the network is partitioned: it has several weakly connected components, or several
    /// strongly connected ones of two or more peers.
    ///
    /// A single peer that lists others but is not yet listed may have just joined, and is not a
    /// partition. Two peers that list only each other are.
    pub split: bool,
    /// The sizes of the weakly connected components, largest first.
    pub islands: Vec<usize>,
    /// The sizes of the strongly connected components, largest first.
    pub strong_islands: Vec<usize>,
    /// The number of edges without a reverse edge.
    pub one_way_edges: usize,
    /// The median age of the responders' entries for each other; `None` if there are none.
    pub median_edge_age_secs: Option<u32>,
    /// The maximum of these ages.
    pub oldest_edge_age_secs: Option<u32>,
    /// One view for each responder, sorted by node id.
    pub views: Vec<View>,
}

/// One responder's view of the others.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct View {
    /// The responder's node id, as 64 hex digits.
    pub node_id: String,
    /// The number of other responders missing from its table.
    pub missing: usize,
    /// `missing` as a fraction of the other responders, to three decimals; 0 if there are none.
    pub missing_share: f64,
    /// The index of its component in [`Agreement::islands`].
    pub island: usize,
    /// The index of its component in [`Agreement::strong_islands`].
    pub strong_island: usize,
}

impl Agreement {
    /// Compares the tables of the peers that have `answered`, whose ids `node_id` returns.
    fn of(graph: &Graph, answered: &[u32], node_id: impl Fn(u32) -> String) -> Self {
        let among = graph.among(answered);
        let (islands, strong_islands) = (among.islands(), among.strong_islands());
        let mut views: Vec<View> = answered
            .iter()
            .map(|peer| View {
                node_id: node_id(*peer),
                missing: answered.len() - 1,
                missing_share: 0.0,
                island: 0,
                strong_island: 0,
            })
            .collect();
        among.edges().iter().for_each(|(from, _)| views[*from as usize].missing -= 1);
        let n_others = (answered.len().max(2) - 1) as f64;
        for view in &mut views {
            view.missing_share = (view.missing as f64 / n_others * 1e3).round() / 1e3;
        }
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
        let n_strong = strong_islands.iter().filter(|it| it.len() > 1).count();
        Self {
            split: islands.len() > 1 || n_strong > 1,
            median_edge_age_secs: ages.get(ages.len() / 2).copied(),
            oldest_edge_age_secs: ages.last().copied(),
            views,
            islands: islands.iter().map(Vec::len).collect(),
            strong_islands: strong_islands.iter().map(Vec::len).collect(),
            one_way_edges: among.edges().iter().filter(is_one_way).count(),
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
        let node_id = |at: u32| self.peers[at as usize].node_id.to_string();
        has_all.then(|| Agreement::of(&self.graph, &answered, node_id))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn agreement(n: u32, edges: &[(u32, u32)]) -> Agreement {
        let all: Vec<u32> = (0..n).collect();
        Agreement::of(&Graph::new(n as usize, edges.iter().copied()), &all, |at| at.to_string())
    }

    fn mesh(members: std::ops::Range<u32>) -> Vec<(u32, u32)> {
        members.clone().flat_map(|a| members.clone().map(move |b| (a, b))).collect()
    }

    #[test]
    fn full_mesh_agrees() {
        let agreement = agreement(4, &mesh(0..4));
        assert!(agreement.views.iter().all(|view| view.missing == 0));
        assert_eq!((&agreement.islands[..], agreement.one_way_edges), (&[4][..], 0));
        assert!(!agreement.split);
    }

    #[test]
    fn disconnected_components_are_a_split() {
        let halves = [mesh(0..3), mesh(3..5)].concat();
        let apart = agreement(5, &halves);
        assert_eq!((&apart.islands[..], &apart.strong_islands[..]), (&[3, 2][..], &[3, 2][..]));
        assert!(apart.split);
        assert_eq!(apart.views[0].missing_share, 0.5);
        assert_eq!((apart.views[4].missing, apart.views[4].island), (3, 1));
    }

    #[test]
    fn one_way_link_is_still_a_split() {
        let stale = [mesh(0..3), mesh(3..5), vec![(0, 4)]].concat();
        let agreement = agreement(5, &stale);
        assert_eq!((agreement.islands.len(), agreement.strong_islands.len()), (1, 2));
        assert_eq!(agreement.one_way_edges, 1);
        assert!(agreement.split);
    }

    #[test]
    fn isolated_peer_is_a_split_but_newcomer_is_not() {
        let newcomer = [mesh(0..3), vec![(3, 0), (3, 1), (3, 2)]].concat();
        assert!(!agreement(4, &newcomer).split);
        assert!(agreement(4, &mesh(0..3)).split);
    }

    #[test]
    fn ages_cover_only_responders() {
        let aged = [((0, 1), 5), ((1, 0), 90), ((1, 2), 7), ((2, 3), 9000)];
        let agreement = Agreement::of(&Graph::with_ages(4, aged), &[0, 1, 2], |at| at.to_string());
        assert_eq!(
            (agreement.median_edge_age_secs, agreement.oldest_edge_age_secs),
            (Some(7), Some(90))
        );
        let empty = Agreement::of(&Graph::with_ages(1, []), &[0], |at| at.to_string());
        assert_eq!((empty.median_edge_age_secs, empty.oldest_edge_age_secs), (None, None));
    }

    #[test]
    fn empty_and_single_peer_graphs_agree() {
        assert!(!agreement(0, &[]).split);
        let alone = agreement(1, &[]);
        assert!(!alone.split);
        assert_eq!(alone.views[0].missing_share, 0.0);
    }
}
