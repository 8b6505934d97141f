//! A model of the neighbour search of commit 9d15a8b.

use std::{collections::BTreeSet, time::Duration};

use id_proto::iroh_base::PublicKey;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{DIAL_TIMEOUT, Node, World, mesh};
use crate::core::backoff::Backoff;

pub(super) struct First {
    rng: StdRng,
    pub(super) backoff: Backoff,
    wanted: BTreeSet<PublicKey>,
}

impl First {
    pub(super) fn new(seed: u64) -> Self {
        let (rng, backoff) = (StdRng::seed_from_u64(seed), Backoff::new(Duration::ZERO));
        Self { rng, backoff, wanted: BTreeSet::new() }
    }
}

impl Node {
    /// Probes 16 peers if a first-release node has fewer than three neighbours.
    pub(super) fn first_release_search(&mut self, world: &mut World<'_>) {
        let now = self.clock(world).mono;
        let Some(inner) = self.inner.as_mut() else { return };
        let (members, Some(first)) = (inner.core.membership(), &mut inner.first) else { return };
        first.backoff.observe(members.wants_neighbours(), now, Duration::ZERO);
        if first.backoff.due().is_none_or(|due| now < due) {
            return;
        }
        first.backoff.attempted(now, first.rng.random());
        let others = members.entries().map(|entry| entry.node_id());
        let others = others.filter(|peer| !members.neighbours().contains(peer));
        first.wanted = others.sample(&mut first.rng, 16).into_iter().collect();
        first
            .wanted
            .iter()
            .for_each(|peer| world.probe(world.id(peer), &[world.network.topic], DIAL_TIMEOUT));
    }

    /// Joins a probed peer if the first-release node still needs neighbours.
    pub(super) fn first_release_on_probed(
        &mut self,
        peer: PublicKey,
        is_reachable: bool,
        world: &mut World<'_>,
    ) {
        let Some(inner) = self.inner.as_mut() else { return };
        let is_wanted = inner.first.as_mut().is_some_and(|first| first.wanted.remove(&peer));
        if is_wanted && is_reachable && inner.core.membership().wants_neighbours() {
            self.gossip(mesh::Input::Join(vec![peer]), world);
        }
    }
}
