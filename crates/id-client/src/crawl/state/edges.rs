//! Recording of the graph's edges: which response listed which peer.

use std::{collections::HashMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use crate::crawl::{
    frontier::Number,
    graph::Graph,
    peer::{Numbers, Visit},
    state::CrawlState,
};

impl CrawlState {
    /// Records the edge from the responder `from` to the peer `number`, with the entry's age, if
    /// there is room.
    pub(super) fn keep_age(&mut self, from: PublicKey, number: Number, age: Duration) {
        let has_room = self.n_edges < self.limits.max_edges;
        let Some(peer) = self.peers.get_mut(&from).filter(|peer| has_room && peer.number != number)
        else {
            return;
        };
        let Some(in_flight) = peer.in_flight_mut() else { return };
        if !in_flight.named_before.contains(number) {
            let age_secs = u32::try_from(age.as_secs()).unwrap_or(u32::MAX);
            in_flight.ages_secs.push((number, age_secs));
            self.n_edges += 1;
        }
    }

    /// Finalizes the edges of `from`: drops those to evicted peers, and counts those that did not
    /// fit.
    pub(super) fn keep_edges(
        &mut self,
        from: PublicKey,
        named: &Numbers,
        ages_secs: Vec<(Number, u32)>,
    ) {
        if self.limits.max_edges == 0 {
            return;
        }
        let from = self.peers[&from].number;
        let is_known = |number: &Number| self.peers.numbered(*number).is_some();
        let n_named = named.iter().filter(|number| *number != from).filter(is_known).count();
        let n_noted = ages_secs.len();
        let kept: Vec<_> = ages_secs.into_iter().filter(|(number, _)| is_known(number)).collect();
        self.n_edges -= n_noted - kept.len();
        self.n_edges_left_out += (n_named - kept.len()) as u64;
        self.named.insert(from, kept);
    }

    /// Builds the graph over `peers`, omitting edges to evicted peers.
    pub(super) fn graph(&self, peers: &[Visit]) -> Graph {
        let positions: HashMap<Number, u32> = match self.named.is_empty() {
            true => HashMap::new(),
            false => peers.iter().map(|peer| peer.number).zip(0..).collect(),
        };
        let position = |number| positions.get(number).copied();
        let edges = self.named.iter().flat_map(|(from, named)| {
            let edge = move |to| Some((position(from)?, position(to)?));
            named.iter().filter_map(move |(to, age)| Some((edge(to)?, *age)))
        });
        Graph::with_ages(peers.len(), edges).with_left_out(self.n_edges_left_out)
    }
}
