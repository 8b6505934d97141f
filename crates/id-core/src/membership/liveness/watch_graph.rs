//! The graph in which each announcement links its author to the watchers that it names.
//!
//! If a peer is connected to this node in the graph and dies, then some live node on the path has a
//! dead neighbour, and suspects it. Suspects leave the graph, which disconnects the peers behind
//! them. So every dead peer is either suspected or disconnected, whichever others died with it.

use std::collections::BTreeSet;

use id_proto::{IdPrefix, Watchers};

/// The components of the graph, without the links that this node names itself.
pub(in crate::membership) struct WatchGraph {
    me: IdPrefix,
    /// Sorted. Nodes with the same prefix are one vertex.
    vertices: Vec<IdPrefix>,
    /// A union-find forest, and the size of each root's tree.
    parents: Vec<usize>,
    sizes: Vec<usize>,
}

impl WatchGraph {
    pub(in crate::membership) fn new(me: IdPrefix, peers: &[(IdPrefix, Watchers)]) -> Self {
        let mut vertices: Vec<_> = peers.iter().map(|it| it.0).chain([me]).collect();
        vertices.sort();
        vertices.dedup();
        let n = vertices.len();
        let mut graph = Self { me, vertices, parents: (0..n).collect(), sizes: vec![1; n] };
        for (peer, watchers) in peers {
            watchers.iter().for_each(|watcher| graph.link(*peer, watcher));
        }
        graph
    }

    fn component(&self, vertex: IdPrefix) -> Option<usize> {
        let mut at = self.vertices.binary_search(&vertex).ok()?;
        while self.parents[at] != at {
            at = self.parents[at];
        }
        Some(at)
    }

    pub(in crate::membership) fn link(&mut self, a: IdPrefix, b: IdPrefix) {
        if let Some((a, b)) = self.component(a).zip(self.component(b)).filter(|(a, b)| a != b) {
            let (small, large) = if self.sizes[a] < self.sizes[b] { (a, b) } else { (b, a) };
            self.parents[small] = large;
            self.sizes[large] += self.sizes[small];
        }
    }

    pub(in crate::membership) fn contains(&self, peer: IdPrefix) -> bool {
        self.component(peer).is_some()
    }

    pub(in crate::membership) fn is_connected(&self, peer: IdPrefix) -> bool {
        self.component(peer) == self.component(self.me)
    }

    /// Returns the size of this node's component if it names `watchers`.
    pub(in crate::membership) fn reach(&self, watchers: Watchers) -> usize {
        let components = watchers.iter().chain([self.me]).filter_map(|it| self.component(it));
        components.collect::<BTreeSet<_>>().into_iter().map(|root| self.sizes[root]).sum()
    }

    /// Returns the watchers with the largest reach. Among equals, later `candidates` win.
    pub(in crate::membership) fn choose(&self, candidates: &[IdPrefix]) -> Watchers {
        let extend = |chosen: Watchers| {
            let others = candidates.iter().filter(|it| chosen.iter().all(|named| named != **it));
            let options = others.map(|it| chosen.iter().chain([*it]).collect());
            options.max_by_key(|option| self.reach(*option)).unwrap_or(chosen)
        };
        extend(extend(Watchers::default()))
    }
}
