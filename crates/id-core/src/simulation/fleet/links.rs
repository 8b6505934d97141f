//! The model of gossip and of the membership: which machines of a fleet hear each other.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{Network, NetworkTag, iroh_base::PublicKey, limits::MAX_CLOCK_SKEW};
use rand::seq::IteratorRandom;

use super::{Event, Fleet, Observer, World};
use crate::{
    AccessList, KeyringHint,
    timings::SECRET_CHANGE,
    trust::{Input, Peers, Sighting},
};

/// The interval at which a node dials one lost peer, and may find it in another network.
pub(super) const REDIAL_INTERVAL: Duration = Duration::from_secs(120);
const ANNOUNCEMENT_LIFETIME: Duration = Duration::from_secs(120);

/// A topic that a node is in.
pub(super) struct Topic {
    pub(super) network: Network,
    entered_at: Duration,
    /// When the node leaves it, if its secret was removed.
    pub(super) leaves_at: Option<Duration>,
    /// The machines that the node admits there, one bit for each.
    admitted_machines: u64,
    /// Whether it admits a new id that has the secret.
    pub(super) admits_strangers: bool,
}

impl Topic {
    pub(super) fn admits(&self, machine: usize) -> bool {
        self.admitted_machines & 1 << machine != 0
    }
}

/// A node's peers.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Company {
    /// The true Unix time in seconds.
    pub(super) now: u64,
    neighbours: Vec<PublicKey>,
    /// The present peers, each with its keyring's version and the error of its clock.
    present: Vec<(PublicKey, Option<u64>, i64)>,
    /// The absent peers and their names.
    pub(super) gone: Vec<(PublicKey, Option<String>)>,
    /// The peers that it has heard in each topic during this run.
    heard: BTreeSet<(NetworkTag, PublicKey)>,
    /// The peers that, whenever they are absent, it takes to have left.
    pub(super) excused: Vec<PublicKey>,
}

impl Peers for Company {
    fn is_isolated(&self) -> bool {
        self.neighbours.is_empty()
    }

    fn has_joined(&self) -> bool {
        !self.heard.is_empty()
    }

    fn neighbours(&self) -> &[PublicKey] {
        &self.neighbours
    }

    fn present(&self) -> impl ExactSizeIterator<Item = PublicKey> {
        self.present.iter().map(|it| it.0)
    }

    fn sighting(&self, peer: &PublicKey) -> Option<Sighting> {
        let (_, keyring, error) =
            self.present.iter().find(|it| it.0.as_bytes() == peer.as_bytes())?;
        let signed_at = self.now.saturating_add_signed(*error);
        Some(Sighting { keyring: *keyring, signed_at, lifetime: ANNOUNCEMENT_LIFETIME })
    }

    fn has_suspects(&self) -> bool {
        false
    }

    fn is_suspected(&self, _: &PublicKey) -> bool {
        false
    }

    fn gone(&self) -> impl Iterator<Item = PublicKey> {
        self.gone.iter().map(|it| it.0)
    }

    fn n_gone(&self) -> usize {
        self.gone.len()
    }

    fn is_gone(&self, peer: &PublicKey) -> bool {
        self.gone.iter().any(|it| it.0 == *peer)
    }

    fn has_missing(&self) -> bool {
        !self.gone.is_empty()
    }

    fn is_excused(&self, peer: &PublicKey) -> bool {
        self.excused.contains(peer)
    }

    fn is_awaiting(&self) -> bool {
        false
    }

    fn departed(&self) -> impl Iterator<Item = (PublicKey, Option<&str>)> {
        self.gone.iter().map(|(id, name)| (*id, name.as_deref()))
    }

    fn known_in(&self, tag: NetworkTag) -> BTreeSet<PublicKey> {
        let is_heard = |id: &PublicKey| self.heard.iter().any(|it| it.1 == *id);
        let heard = self.heard.iter().filter(|it| it.0 == tag).map(|it| it.1);
        // A peer of an earlier run counts under any secret.
        heard.chain(self.gone().filter(|it| !is_heard(it))).collect()
    }
}

impl World {
    /// Returns the topics that both machines are in and admit each other to, each with the time at
    /// which they link there.
    fn shared(&self, at: usize, peer: usize) -> impl Iterator<Item = (NetworkTag, Duration)> {
        let topics = |at: usize| self.machines[at].process.iter().flat_map(|it| &it.topics);
        let runs = u64::from(self.machines[at].n_runs + self.machines[peer].n_runs);
        let mixed = (self.seed + runs + ((at + 1) * (peer + 1)) as u64).wrapping_mul(0x9e37_79b9);
        let delay = Duration::from_millis(200 + mixed % 2800);
        let own =
            topics(at).filter(move |it| at != peer && self.reaches(at, peer) && it.admits(peer));
        own.filter_map(move |own| {
            let tag = own.network.tag();
            let theirs = topics(peer).find(|it| it.network.tag() == tag && it.admits(at))?;
            Some((tag, own.entered_at.max(theirs.entered_at) + delay))
        })
    }

    /// Returns the machines that `at` hears in any of its topics.
    pub(super) fn present(&self, at: usize) -> Vec<usize> {
        let is_linked = |peer: &usize| self.shared(at, *peer).any(|(_, since)| self.now >= since);
        (0..self.machines.len()).filter(is_linked).collect()
    }
}

impl<O: Observer> Fleet<O> {
    /// Applies a node's restrictions, and its `wanted` secrets if they have changed.
    pub(super) fn update_topics(&mut self, at: usize, wanted: Option<Vec<Network>>) {
        let ids: Vec<_> = self.machines.iter().map(|it| it.id).collect();
        let (now, stranger) = (self.now, self.machines[at].operator_key());
        let process = self.machines[at].process.as_mut().unwrap();
        for topic in process.topics.iter_mut().filter(|_| wanted.is_some()) {
            topic.leaves_at.get_or_insert(now + SECRET_CHANGE.removed_for);
        }
        for network in wanted.into_iter().flatten() {
            let old = process.topics.extract_if(.., |it| it.network.tag() == network.tag()).next();
            let (entered_at, (leaves_at, admitted_machines, admits_strangers)) =
                (old.map_or(now, |it| it.entered_at), Default::default());
            process.topics.push(Topic {
                network,
                entered_at,
                leaves_at,
                admitted_machines,
                admits_strangers,
            });
        }
        for topic in &mut process.topics {
            let list = process.restrictions.narrow(&AccessList::default(), topic.network.tag());
            topic.admitted_machines =
                (0..ids.len()).map(|at| u64::from(list.admits(&ids[at])) << at).sum();
            topic.admits_strangers = list.admits(&stranger);
        }
        self.relink_at = Some(now);
    }

    /// Derives the peers of all machines, and tells those whose peers have changed.
    pub(super) fn relink(&mut self) {
        let (now, n) = (self.now, self.machines.len());
        for process in self.machines.iter_mut().flat_map(|it| &mut it.process) {
            process.topics.retain(|it| it.leaves_at.is_none_or(|at| now < at));
        }
        let running: Vec<_> = (0..n).filter(|it| self.is_running(*it)).collect();
        let pairs = running.iter().flat_map(|at| running.iter().map(move |peer| (*at, *peer)));
        let links = pairs.flat_map(|(at, peer)| self.shared(at, peer)).map(|(_, since)| since);
        let topics = self.machines.iter().flat_map(|it| &it.process).flat_map(|it| &it.topics);
        self.relink_at =
            links.chain(topics.filter_map(|it| it.leaves_at)).filter(|at| now < *at).min();
        for at in running {
            let Some((company, hints)) = self.company_of(at) else { continue };
            let old = &mut self.machines[at].process.as_mut().unwrap().company;
            if *old != company {
                *old = company;
                self.handle(at, Input::Tick);
                hints.into_iter().for_each(|it| self.handle(at, Input::Hint(it)));
            }
        }
    }

    /// Returns a node's peers, and the hints in their new announcements.
    fn company_of(&mut self, at: usize) -> Option<(Company, Vec<KeyringHint>)> {
        let linked = self.present(at);
        // The neighbours form a ring, so that changes have to be forwarded.
        let after = linked.partition_point(|peer| *peer < at);
        let ring = [after, after + linked.len().saturating_sub(1)];
        let ring = ring.into_iter().filter_map(|n| linked.get(n % linked.len().max(1)));
        let neighbours = ring.map(|it| self.id(*it)).collect::<BTreeSet<_>>().into_iter().collect();
        let is_timely =
            |peer: &usize| self.unix(at).abs_diff(self.unix(*peer)) < MAX_CLOCK_SKEW.as_secs();
        let timely: Vec<_> = linked.iter().copied().filter(is_timely).collect();
        self.machines[at].known.extend(&timely);

        let (machines, process) = (&self.machines, self.machines[at].process.as_ref()?);
        let announcement = |peer: &usize| {
            let peer = &machines[*peer];
            (peer.id, peer.process.as_ref().and_then(|it| it.announced), peer.clock_error)
        };
        let present: Vec<_> = timely.iter().map(announcement).collect();
        let absent = machines[at].known.iter().filter(|it| !timely.contains(it));
        let gone = absent.map(|it| (machines[*it].id, machines[*it].name.clone()));
        let gone = gone.filter(|it| !process.restrictions.denied.contains(&it.0)).collect();
        let mut heard = process.company.heard.clone();
        for peer in &timely {
            heard.extend(self.shared(at, *peer).map(|(tag, _)| (tag, self.id(*peer))));
        }
        let new = present.iter().filter(|it| !process.company.present.contains(it));
        let hints = new.filter_map(|it| Some(KeyringHint::Has(it.0, it.1?))).collect();
        let (now, excused) = (process.company.now, process.company.excused.clone());
        Some((Company { now, neighbours, present, gone, heard, excused }, hints))
    }

    pub(super) fn redial(&mut self, at: usize) {
        self.schedule(at, REDIAL_INTERVAL, Event::Redial);
        let World { machines, rng, .. } = &mut self.world;
        let lost = machines[at].process.as_ref().and_then(|it| it.company.gone().choose(rng));
        if let Some(peer) = lost.filter(|it| self.index(it).is_some_and(|it| self.reaches(at, it)))
        {
            self.handle(at, Input::Hint(KeyringHint::Elsewhere(peer.into())));
        }
    }
}
