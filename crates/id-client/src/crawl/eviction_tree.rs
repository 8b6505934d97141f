//! Fair eviction when a crawl reaches its peer limit.
//!
//! Keys are free, so a hostile peer can list thousands of Sybil identities, each of which lists as
//! many. Capacity is therefore shared along the tree of first introductions: seeds get equal
//! shares, each share is split equally among the subtrees below it, and so on. A subtree may grow
//! freely while there is room. After that, a new peer evicts another at the first fork where its
//! own subtree is smaller than a sibling.

use std::{
    collections::{BTreeMap, BTreeSet},
    iter,
};

use crate::crawl::frontier::{Claim, Number};

/// The tree of introductions.
///
/// Weights count only evictable peers, which excludes seeds and queried peers. Every introducer was
/// queried, so evictable peers are leaves.
#[derive(Debug, Default)]
pub(super) struct EvictionTree {
    /// Each peer's first introducer and, while it is evictable, the claim. Excludes seeds.
    origins: BTreeMap<Number, (Number, Option<Claim>)>,
    /// The subtrees by root; `None` is the parent of the seeds. Only that one may be empty.
    branches: BTreeMap<Option<Number>, Branch>,
}

/// An evictable peer. The greatest is evicted first: unverified before verified, then the newest.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Leaf {
    claim: Claim,
    /// The peer's number, which increases by arrival.
    peer: Number,
}

/// The subtree below one introducer.
#[derive(Debug, Default)]
struct Branch {
    /// Number of evictable peers in the subtree.
    weight: usize,
    /// The evictable direct children.
    leaves: BTreeSet<Leaf>,
    /// The children's subtrees, by weight. Contains no zero weights.
    branches: BTreeSet<(usize, Number)>,
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Up,
    Down,
}

impl EvictionTree {
    /// Adds `peer` below `introducer`, or moves it there.
    pub(super) fn add(&mut self, peer: Number, introducer: Number, claim: Claim) {
        self.remove(peer);
        let leaf = Leaf { claim, peer };
        self.origins.insert(peer, (introducer, Some(claim)));
        self.branches.entry(Some(introducer)).or_default().leaves.insert(leaf);
        self.weigh(introducer, Step::Up);
    }

    /// Makes `peer` non-evictable, because it is being queried.
    pub(super) fn keep(&mut self, peer: Number) {
        let origin = self.origins.get_mut(&peer);
        let claimed = origin.and_then(|(introducer, claim)| Some((*introducer, claim.take()?)));
        if let Some((introducer, claim)) = claimed {
            self.cut(introducer, Leaf { claim, peer });
        }
    }

    /// Removes `peer` from the tree.
    pub(super) fn remove(&mut self, peer: Number) {
        if let Some((introducer, Some(claim))) = self.origins.remove(&peer) {
            self.cut(introducer, Leaf { claim, peer });
        }
    }

    /// Returns the peer to evict for a new one from `introducer`, or `None` to drop the new one.
    pub(super) fn victim(&self, introducer: Number, claim: Claim) -> Option<Number> {
        let introducer_of = |peer: &Number| self.origins.get(peer).map(|(from, _)| *from);
        let mut path: Vec<_> = iter::successors(Some(introducer), introducer_of).collect();
        let mut fork = None;
        while let Some(own) = path.pop() {
            if let Some((weight, largest)) = self.largest(fork)
                && self.weight(own) + 1 < weight
            {
                return self.last_of(largest);
            }
            fork = Some(own);
        }
        self.victim_among(introducer, claim)
    }

    /// Returns the peer to evict from the subtree of `introducer` itself.
    fn victim_among(&self, introducer: Number, claim: Claim) -> Option<Number> {
        if let Some((2.., largest)) = self.largest(Some(introducer)) {
            return self.last_of(largest);
        }
        let last = self.branches.get(&Some(introducer))?.leaves.last()?;
        (claim < last.claim).then_some(last.peer)
    }

    fn largest(&self, fork: Option<Number>) -> Option<(usize, Number)> {
        self.branches.get(&fork)?.branches.last().copied()
    }

    fn weight(&self, peer: Number) -> usize {
        self.branches.get(&Some(peer)).map_or(0, |branch| branch.weight)
    }

    /// Returns the peer to evict from `branch`, descending into the largest subtree at each level.
    fn last_of(&self, branch: Number) -> Option<Number> {
        let mut at = self.branches.get(&Some(branch))?;
        loop {
            match (at.branches.last(), at.leaves.last()) {
                (Some((2.., largest)), _) | (Some((_, largest)), None) => {
                    at = self.branches.get(&Some(*largest))?;
                }
                (_, leaf) => return leaf.map(|leaf| leaf.peer),
            }
        }
    }

    fn cut(&mut self, introducer: Number, leaf: Leaf) {
        let branch = self.branches.get_mut(&Some(introducer)).expect("it holds the leaf");
        branch.leaves.remove(&leaf);
        self.weigh(introducer, Step::Down);
    }

    /// Adjusts the weights of `introducer` and its ancestors by one.
    fn weigh(&mut self, introducer: Number, step: Step) {
        let mut next = Some(introducer);
        while let Some(peer) = next {
            let branch = self.branches.entry(Some(peer)).or_default();
            let before = branch.weight;
            branch.weight = match step {
                Step::Up => before + 1,
                Step::Down => before - 1,
            };
            let after = branch.weight;
            if after == 0 {
                self.branches.remove(&Some(peer));
            }
            next = self.origins.get(&peer).map(|(from, _)| *from);
            let parent = self.branches.entry(next).or_default();
            parent.branches.remove(&(before, peer));
            if after > 0 {
                parent.branches.insert((after, peer));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds unverified peers below `by`.
    fn add(tree: &mut EvictionTree, by: Number, named: impl IntoIterator<Item = Number>) {
        named.into_iter().for_each(|i| tree.add(i, by, Claim::Heard));
    }

    /// Admits peers from `by` until one is refused, and returns the evicted peers.
    fn admit_all(
        tree: &mut EvictionTree,
        by: Number,
        newcomers: impl IntoIterator<Item = Number>,
    ) -> Vec<Number> {
        let mut gone = Vec::new();
        for newcomer in newcomers {
            let Some(victim) = tree.victim(by, Claim::Heard) else { break };
            tree.remove(victim);
            add(tree, by, [newcomer]);
            gone.push(victim);
        }
        gone
    }

    #[test]
    fn eviction_equalizes_branches() {
        let mut tree = EvictionTree::default();
        add(&mut tree, 1, 100..110);
        assert_eq!(admit_all(&mut tree, 2, 200..300), [109, 108, 107, 106, 105]);
        assert_eq!(tree.victim(1, Claim::Heard), None);
    }

    #[test]
    fn largest_branch_only_replaces_unverified_peers() {
        let mut tree = EvictionTree::default();
        add(&mut tree, 1, 100..110);
        assert_eq!(tree.victim(1, Claim::Heard), None);
        assert_eq!(tree.victim(1, Claim::Vouched), Some(109));
        tree.remove(109);
        tree.add(110, 1, Claim::Vouched);
        assert_eq!(tree.victim(1, Claim::Vouched), Some(108), "verified peers stay");
    }

    /// Seed 1 lists peer 2, which lists eight peers that list four each. Seed 50 has listed none.
    #[test]
    fn sybil_introducers_share_their_parents_quota() {
        let mut tree = EvictionTree::default();
        add(&mut tree, 1, [2]);
        tree.keep(2);
        add(&mut tree, 2, 10..18);
        for i in 10..18 {
            tree.keep(i);
            add(&mut tree, i, i * 10..i * 10 + 4);
        }
        assert_eq!(admit_all(&mut tree, 50, 500..600).len(), 16, "half of 32");
    }

    #[test]
    fn queried_peers_are_not_evicted() {
        let mut tree = EvictionTree::default();
        add(&mut tree, 1, 100..104);
        (100..104).for_each(|i| tree.keep(i));
        assert_eq!(tree.victim(2, Claim::Heard), None);
        assert!(tree.branches.values().all(|branch| branch.branches.is_empty()));
    }

    #[test]
    fn grandchildren_do_not_evict_children() {
        let mut tree = EvictionTree::default();
        add(&mut tree, 1, 100..110);
        tree.keep(100);
        assert_eq!(tree.victim(100, Claim::Heard), None);
    }

    #[test]
    fn eviction_equalizes_nested_branches() {
        let mut tree = EvictionTree::default();
        add(&mut tree, 1, [2, 3]);
        tree.keep(2);
        tree.keep(3);
        add(&mut tree, 2, 20..30);
        assert_eq!(admit_all(&mut tree, 3, 30..90).len(), 5);
        assert!(tree.victim(1, Claim::Heard).is_some(), "both yield to a nearer peer");
    }
}
