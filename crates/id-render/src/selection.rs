//! Filters a document, in the same way for every format.

use id_client::internals::Graph;

use crate::{Document, Row};

impl Document {
    /// Keeps only the matching present and gone peers, and the edges between them. The counts still
    /// include all, and `selected` has the number of kept ones.
    pub fn retain(&mut self, keeps: impl Fn(&Row) -> bool) {
        self.summary = self.counts();
        let (mut next, mut positions) = (0.., Vec::new());
        self.peers.retain(|peer| {
            let position = if keeps(peer) { next.next() } else { None };
            positions.push(position);
            position.is_some()
        });
        if self.peers.len() < positions.len() {
            self.summary.selected = Some(self.peers.len());
            self.graph = self.graph.as_ref().map(|graph| subgraph(graph, &positions));
        }
        self.gone.iter_mut().chain([&mut self.former]).for_each(|rows| rows.retain(&keeps));
    }
}

/// Moves each vertex to its new position, or drops it.
fn subgraph(graph: &Graph, positions: &[Option<u32>]) -> Graph {
    let n_peers = positions.iter().flatten().count();
    let edges = graph
        .edges()
        .iter()
        .map(|(from, to)| positions[*from as usize].zip(positions[*to as usize]));
    let kept = match graph.ages_secs() {
        Some(ages) => {
            Graph::with_ages(n_peers, edges.zip(ages).filter_map(|(edge, age)| Some((edge?, *age))))
        }
        None => Graph::new(n_peers, edges.flatten()),
    };
    kept.with_left_out(graph.n_left_out())
}
