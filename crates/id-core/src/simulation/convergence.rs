//! Compares peer tables with the set of live nodes.

use std::collections::HashSet;

use id_proto::iroh_base::PublicKey;

use super::{Id, Network, Node, short};

impl Network {
    /// Returns the number of missing and stale entries in the tables of live nodes.
    pub(super) fn n_wrong(&self) -> usize {
        let n_known: usize = self.alive().map(|(_, node)| node.members().table_size()).sum();
        let n_stale = n_known - self.n_known_alive();
        self.n_missing() + n_stale
    }

    /// Explains a missing peer for each of the first five nodes that lack one.
    pub(super) fn why_missing(&mut self) -> Vec<String> {
        let alive: Vec<_> = self.alive().map(|(id, node)| (id, node.key)).collect();
        let lacks = |(id, _): &(Id, PublicKey)| {
            let known: HashSet<_> =
                self.nodes[*id].members().entries().map(|it| it.node_id()).collect();
            let missing = alive.iter().find(|(other, key)| other != id && !known.contains(key));
            missing.map(|(other, key)| (*id, *other, *key))
        };
        let lacking: Vec<_> = alive.iter().filter_map(lacks).take(5).collect();
        let now = self.now;
        let explain = |(id, other, key): (Id, Id, PublicKey)| {
            format!("{id} lacks {other}: {}", self.nodes[id].explain(&key, now))
        };
        lacking.into_iter().map(explain).collect()
    }

    /// Returns whether all tables are correct.
    pub(super) fn is_converged(&self) -> bool {
        let n_others = self.n_alive().saturating_sub(1);
        self.alive().all(|(_, node)| node.members().table_size() == n_others) && self.n_wrong() == 0
    }

    /// Returns the number of live peers missing from the tables of live nodes.
    pub(super) fn n_missing(&self) -> usize {
        let n_alive = self.n_alive();
        n_alive * n_alive.saturating_sub(1) - self.n_known_alive()
    }

    fn n_known_alive(&self) -> usize {
        let is_alive = |peer: &PublicKey| self.nodes[self.ids[&short(peer)]].is_alive;
        let known = |node: &Node| {
            node.members().entries().filter(|entry| is_alive(&entry.node_id())).count()
        };
        self.alive().map(|(_, node)| known(node)).sum()
    }

    pub(super) fn table_size(&self, id: Id) -> usize {
        self.nodes[id].members().table_size()
    }
}
