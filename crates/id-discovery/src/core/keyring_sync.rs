//! Whom to ask for the newest keyring, and when. Time and chance are arguments.
//!
//! Announcements say which version their author has. Who has an older one asks one of them: at a random moment, because
//! all others do so as well. Who gets no answer asks a neighbour, who has it by then. Where nobody is left who could say that there is
//! a newer one, a node asks those that it knew.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use id_proto::iroh_base::{EndpointAddr, PublicKey};

use crate::core::{backoff::spread_out, rate_limit::make_room};

/// Who may have a newer keyring than this node.
#[derive(Debug)]
pub(crate) enum KeyringNote {
    /// A peer has this version.
    Has(PublicKey, u64),
    /// A peer that was one of the network's answers from another one.
    Elsewhere(EndpointAddr),
}

/// Most peers of whom it is remembered that they have a newer one. Origin: a guess; one is enough.
const MAX_HOLDERS: usize = 64;
/// How long a question is put off at most for each peer there is, and in all. Origin: a peer answers hundreds a second.
const SPREAD_PER_PEER: Duration = Duration::from_millis(5);
const LONGEST_SPREAD: Duration = Duration::from_secs(2);
/// When to ask somebody else if there was no answer, at first and at last.
const RETRY: Duration = Duration::from_millis(500);
const LONGEST_RETRY: Duration = Duration::from_secs(60);
/// When those are asked that an earlier run knew. Origin: by then a node is connected if its network is still there.
const ASK_KNOWN_AFTER: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Asking {
    /// Who has a newer version, and which.
    holders: BTreeMap<PublicKey, u64>,
    /// The newest version that somebody has, if it is newer than ours.
    newest: Option<u64>,
    /// When to ask somebody for it.
    ask_at: Option<Duration>,
    n_failed: u32,
    /// Who gave none, since ours was taken over: nobody is asked sooner because of them.
    refused: BTreeSet<PublicKey>,
    /// Whether the next question waits because others were in vain.
    backs_off: bool,
    /// When to ask those that were known before, and how often that was done.
    ask_known_at: Option<Duration>,
    n_asked_known: u32,
}

impl Asking {
    /// A node has started that may have been off while the secret was changed.
    pub(crate) fn new(now: Duration) -> Self {
        Self {
            holders: BTreeMap::new(),
            newest: None,
            ask_at: None,
            n_failed: 0,
            refused: BTreeSet::new(),
            backs_off: false,
            ask_known_at: Some(now + ASK_KNOWN_AFTER),
            n_asked_known: 0,
        }
    }

    /// Notes that a peer has a version that is newer than ours. `chance` is within 0..1.
    pub(crate) fn note(
        &mut self,
        peer: PublicKey,
        version: u64,
        n_peers: usize,
        now: Duration,
        chance: f64,
    ) {
        make_room(&mut self.holders, MAX_HOLDERS, &peer, |version| *version);
        self.holders.insert(peer, version);
        self.newest = self.newest.max(Some(version));
        let spread = SPREAD_PER_PEER * u32::try_from(n_peers).unwrap_or(u32::MAX);
        let ask_at = now + spread.min(LONGEST_SPREAD).mul_f64(chance);
        if self.backs_off && !self.refused.contains(&peer) {
            (self.ask_at, self.backs_off) = (None, false);
        }
        self.ask_at.get_or_insert(ask_at);
    }

    /// Forgets those that have nothing newer than `version`, which is ours from now on.
    pub(crate) fn adopted(&mut self, version: u64) {
        self.holders.retain(|_, newer| *newer > version);
        self.newest = self.newest.filter(|newest| *newest > version);
        self.n_failed = 0;
        self.refused.clear();
        if self.newest.is_none() {
            self.ask_at = None;
        }
    }

    /// Notes that a peer gave no newer one: it may have none, not trust us, or not be there.
    pub(crate) fn refused(&mut self, peer: &PublicKey, now: Duration, chance: f64) {
        self.holders.remove(peer);
        if self.refused.len() < MAX_HOLDERS {
            self.refused.insert(*peer);
        }
        if self.newest.is_some() && self.ask_at.is_none() {
            let wait = RETRY.saturating_mul(1 << self.n_failed.min(16)).min(LONGEST_RETRY);
            self.n_failed = self.n_failed.saturating_add(1);
            (self.ask_at, self.backs_off) = (Some(now + spread_out(wait, chance)), true);
        }
    }

    /// Notes whether nobody is heard: then the network may have been left by all others.
    pub(crate) fn observe(&mut self, is_alone: bool, now: Duration, chance: f64) {
        match (is_alone, self.ask_known_at) {
            (true, None) => {
                let wait = RETRY.saturating_mul(1 << self.n_asked_known.clamp(1, 16));
                self.ask_known_at = Some(now + spread_out(wait.min(LONGEST_RETRY), chance));
            }
            // The first time, they are asked in any case: who is heard may have been shut out with us.
            (false, Some(_)) if self.n_asked_known > 0 => {
                (self.ask_known_at, self.n_asked_known) = (None, 1);
            }
            _ => {}
        }
    }

    /// When there is something to do.
    pub(crate) fn due(&self) -> Option<Duration> {
        [self.ask_at, self.ask_known_at].into_iter().flatten().min()
    }

    /// The peer to ask now: one of those with the newest version, else `neighbour`. `chance` is within 0..1.
    pub(crate) fn take_peer(
        &mut self,
        now: Duration,
        chance: f64,
        neighbour: impl FnOnce() -> Option<PublicKey>,
    ) -> Option<PublicKey> {
        self.ask_at.take_if(|at| now >= *at)?;
        let newest = self.holders.values().max().copied();
        let holders: Vec<_> = self.holders.iter().filter(|(_, it)| Some(**it) == newest).collect();
        let chosen = (holders.len() as f64 * chance) as usize;
        let holder = holders.get(chosen.min(holders.len().saturating_sub(1)));
        holder.map(|(peer, _)| **peer).or_else(neighbour)
    }

    /// Whether those are to be asked now that were known before.
    pub(crate) fn is_time_for_known(&mut self, now: Duration) -> bool {
        let is_due = self.ask_known_at.take_if(|at| now >= *at).is_some();
        self.n_asked_known += u32::from(is_due);
        is_due
    }
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    const T: Duration = Duration::from_secs(1000);

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn one_of_those_with_the_newest_is_asked_and_then_another() {
        let mut asking = Asking::new(T);
        asking.note(id(1), 7, 1000, T, 0.5);
        asking.note(id(2), 8, 1000, T, 0.0);
        asking.note(id(3), 8, 1000, T, 0.0);
        let neighbour = || Some(id(4));
        assert_eq!(asking.take_peer(T, 0.0, neighbour), None, "all others ask, too");
        let mut now = T + LONGEST_SPREAD;
        let mut next = || {
            let asked = asking.take_peer(now, 0.99, neighbour).unwrap();
            asking.refused(&asked, now, 0.5);
            now += 2 * LONGEST_RETRY;
            asked
        };
        let (first, second) = (next(), next());
        assert_eq!([first, second].iter().collect::<std::collections::BTreeSet<_>>().len(), 2);
        assert!(first != id(1) && second != id(1));
        assert_eq!([next(), next()], [id(1), id(4)]);
        asking.adopted(8);
        assert_eq!(asking.take_peer(now * 2, 0.0, neighbour), None);
    }

    #[test]
    fn who_has_nothing_for_us_holds_up_nobody_else() {
        let mut asking = Asking::new(T);
        let mut now = T;
        for _ in 0..10 {
            asking.note(id(1), 7, 3, now, 0.5);
            now += 2 * LONGEST_RETRY;
            assert_eq!(asking.take_peer(now, 0.0, || None), Some(id(1)));
            asking.refused(&id(1), now, 0.5);
        }
        let late = asking.ask_at.unwrap();
        asking.note(id(1), 8, 3, now, 0.5);
        assert_eq!(asking.ask_at, Some(late));
        asking.note(id(2), 9, 3, now, 0.5);
        assert!(asking.ask_at.unwrap() < now + LONGEST_SPREAD);
        assert_eq!(asking.take_peer(now + LONGEST_SPREAD, 0.0, || None), Some(id(2)));
    }

    #[test]
    fn those_that_were_known_are_asked_once_at_the_start_and_again_by_who_is_alone() {
        let mut asking = Asking::new(T);
        asking.observe(false, T, 0.5);
        assert!(!asking.is_time_for_known(T) && asking.is_time_for_known(T + ASK_KNOWN_AFTER));
        let mut now = T + ASK_KNOWN_AFTER;
        asking.observe(false, now, 0.5);
        assert_eq!(asking.due(), None);
        let mut waits = Vec::new();
        for _ in 0..8 {
            asking.observe(true, now, 0.5);
            let due = asking.due().unwrap();
            waits.push((due - now).as_secs());
            now = due;
            assert!(asking.is_time_for_known(now));
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
    }
}
