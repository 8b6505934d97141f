//! What one look into the slots has found so far, within bounds: whoever knows the topic can fill them.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use super::record::{SlotId, SlotKind};
use crate::core::rate_limit::make_room;

/// Most announced slots that are read in one look. Origin: as many nodes may start together; each costs a query.
pub(super) const MAX_ANNOUNCED: usize = 16;
/// Most of them that one address has announced. Origin: a quarter; the nodes behind a router share an address, and so
/// do all that one machine makes up.
pub(super) const MAX_ANNOUNCED_OF_ADDR: usize = 4;
/// Most authors that are taken of one look. Origin: a guess; whoever knows
/// topic and secret can make up as many as there are DHT nodes.
pub(super) const MAX_AUTHORS: usize = 50;
/// Most different values that are read of one look. What can't be read counts as no author; it only
/// costs the attempt to read it. Origin: that takes a quarter of a millisecond at most, so these take
/// a quarter of a second of a core.
pub(super) const MAX_VALUES: usize = 1000;

/// A look that is under way.
#[derive(Debug)]
pub(super) struct Look {
    pub(super) minute: u64,
    pub(super) slots: Vec<SlotId>,
    pub(super) until: Duration,
    /// Several DHT nodes return the same value, and it is read once.
    pub(super) values: BTreeSet<(SlotId, [u8; 32])>,
    pub(super) authors: BTreeSet<PublicKey>,
    /// The slots in which a record leads to us, or will, once we have joined through it.
    pub(super) covered: BTreeSet<SlotId>,
    pub(super) kept: BTreeSet<SlotId>,
    /// Who has announced the announced slots among `slots`.
    pub(super) announcers: Vec<Ipv4Addr>,
    pub(super) n_named: usize,
    pub(super) n_merges: usize,
}

impl Look {
    pub(super) fn new(minute: u64, slots: Vec<SlotId>, until: Duration) -> Self {
        Self {
            minute,
            slots,
            until,
            values: BTreeSet::new(),
            authors: BTreeSet::new(),
            covered: BTreeSet::new(),
            kept: BTreeSet::new(),
            announcers: Vec::new(),
            n_named: 0,
            n_merges: 0,
        }
    }

    /// Whether an announced slot is worth a query: a new one, of a minute that is looked at, within bounds.
    pub(super) fn reads(&mut self, slot: SlotId, announcer: Ipv4Addr) -> bool {
        let n_of_same = self.announcers.iter().filter(|addr| **addr == announcer).count();
        let is_worth_it = slot.minute + 1 >= self.minute
            && slot.minute <= self.minute
            && self.announcers.len() < MAX_ANNOUNCED
            && n_of_same < MAX_ANNOUNCED_OF_ADDR
            && !self.slots.contains(&slot);
        if is_worth_it {
            self.announcers.push(announcer);
            self.slots.push(slot);
        }
        is_worth_it
    }

    /// Whether an announced slot of this minute leads to us.
    pub(super) fn is_announced(&self) -> bool {
        let is_announced = |slot: &SlotId| matches!(slot.kind, SlotKind::Announced(_));
        self.covered.iter().any(|slot| slot.minute == self.minute && is_announced(slot))
    }

    /// Whether a value is worth being read: a new one, within bounds.
    pub(super) fn takes(&mut self, slot: SlotId, value: &[u8]) -> bool {
        self.values.len() < MAX_VALUES
            && self.values.insert((slot, *blake3::hash(value).as_bytes()))
    }

    /// Notes whose record was read. Returns whether there is room for its author.
    pub(super) fn notes(&mut self, author: PublicKey) -> bool {
        let has_room = self.authors.len() < MAX_AUTHORS || self.authors.contains(&author);
        if has_room {
            self.authors.insert(author);
        }
        has_room
    }
}

// When to look for records. Time and randomness are arguments.

/// The first wait of a node without neighbours. Origin: a look takes less than this in a DHT whose
/// nodes answer.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// The longest wait of a node without neighbours. Origin: four looks a minute cost nobody anything.
const LONGEST_WAIT: Duration = Duration::from_secs(15);
/// The first wait of a node that has just found neighbours. Origin: nodes that start together often find each
/// other in pairs, and after this time a part of the network knows who belongs to it.
const FIRST_MERGE_WAIT: Duration = Duration::from_secs(4);
/// How often a node with neighbours looks whether there is a part of the network that it lacks.
/// Origin: half as much again is a minute, so that no minute passes without a look, and a record if one is needed.
const MERGE_WAIT: Duration = Duration::from_secs(40);
/// How many looks after which there is news to expect are followed by another one soon. Origin: addresses are
/// published within a few seconds of the record; whoever can't be reached then, or doesn't exist, can wait.
const EAGER_LOOKS: u32 = 8;

/// When the next look may find what the last one couldn't.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum More {
    /// Others are writing now: their addresses, or their records, as we have just written ours.
    Soon,
    /// Nobody knows.
    Later,
}

#[derive(Debug)]
pub(super) struct LookSchedule {
    is_lonely: bool,
    wait: Duration,
    eager_looks: u32,
    look_at: Duration,
}

impl LookSchedule {
    /// Looks at once.
    pub(super) fn new(now: Duration) -> Self {
        Self { is_lonely: true, wait: FIRST_WAIT, eager_looks: EAGER_LOOKS, look_at: now }
    }

    /// Notes how many neighbours there are: a node that loses the last one looks at once, one that finds the
    /// first looks soon for others that it lacks. `spread` is as for [`Self::looked`].
    pub(super) fn observe(&mut self, n_neighbours: usize, now: Duration, spread: f64) {
        let is_lonely = n_neighbours == 0;
        match (self.is_lonely, is_lonely) {
            (false, true) => *self = Self::new(now),
            (true, false) => {
                let first = Self { is_lonely: false, wait: FIRST_MERGE_WAIT, ..Self::new(now) };
                *self = first;
                self.wait_from(now, spread);
            }
            _ => {}
        }
    }

    pub(super) fn next_due(&self) -> Duration {
        self.look_at
    }

    /// Notes a look, and whether the next one soon may find more. `spread` within 0..1 keeps nodes that start
    /// together out of step.
    pub(super) fn looked(&mut self, now: Duration, more: More, spread: f64) {
        if more == More::Soon && self.eager_looks > 0 {
            self.eager_looks -= 1;
            let wait = if self.is_lonely { FIRST_WAIT } else { FIRST_MERGE_WAIT };
            self.look_at = now + wait.mul_f64(jitter(spread));
            return;
        }
        self.wait_from(now, spread);
    }

    /// Waits, and longer the next time.
    fn wait_from(&mut self, now: Duration, spread: f64) {
        self.look_at = now + self.wait.mul_f64(jitter(spread));
        self.wait = match self.is_lonely {
            true => (self.wait * 3 / 2).min(LONGEST_WAIT),
            false => (self.wait * 2).min(MERGE_WAIT),
        };
    }
}

/// Between half and one and a half.
fn jitter(spread: f64) -> f64 {
    0.5 + spread.clamp(0.0, 1.0)
}

// Whom we tried to reach in vain, so that nobody is tried at every look.

/// The first wait before a peer is tried again. Origin: addresses are published a moment after the
/// record that names the peer, and the next look may find them.
const FIRST_RETRY: Duration = Duration::from_millis(500);
/// The longest. Origin: what a healed cut may cost a peer that was out of reach, and long enough that
/// made-up peers cost a look-up a minute each.
const LONGEST_RETRY: Duration = Duration::from_secs(60);
/// Most peers that are remembered. Origin: a guess, five looks' worth; 40 KiB.
pub(super) const MAX_ATTEMPTS: usize = 512;

/// The attempts to reach each peer since it was last a neighbour.
#[derive(Debug, Default)]
pub(super) struct Attempts(BTreeMap<PublicKey, Attempt>);

#[derive(Debug, Clone, Copy)]
struct Attempt {
    at: Duration,
    wait: Duration,
}

impl Attempts {
    /// Notes that these peers are neighbours: if they are lost, they may be tried at once.
    pub(super) fn succeeded(&mut self, neighbours: &[PublicKey]) {
        for peer in neighbours {
            self.0.remove(peer);
        }
    }

    /// Notes an attempt. Returns whether it may be made: not before the wait after the last one.
    pub(super) fn start(&mut self, peer: PublicKey, now: Duration) -> bool {
        let wait = match self.0.get(&peer) {
            Some(last) if now < last.at + last.wait => return false,
            Some(last) => (last.wait * 2).min(LONGEST_RETRY),
            None => FIRST_RETRY,
        };
        make_room(&mut self.0, MAX_ATTEMPTS, &peer, |attempt| attempt.at);
        self.0.insert(peer, Attempt { at: now, wait });
        true
    }
}

#[cfg(test)]
mod schedule_tests {
    use super::*;

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    /// The waits after so many looks, in milliseconds.
    fn waits(schedule: &mut LookSchedule, n_looks: usize) -> Vec<u128> {
        let mut now = schedule.next_due();
        let mut next = || {
            schedule.looked(now, More::Later, 0.5);
            let wait = schedule.next_due() - now;
            now = schedule.next_due();
            wait.as_millis()
        };
        (0..n_looks).map(|_| next()).collect()
    }

    #[test]
    fn a_lonely_node_looks_at_once_and_then_ever_more_rarely() {
        let mut schedule = LookSchedule::new(secs(5));
        assert_eq!(schedule.next_due(), secs(5));
        let waits = waits(&mut schedule, 9);
        assert_eq!(waits[..4], [1000, 1500, 2250, 3375]);
        assert_eq!(waits[7..], [15_000, 15_000]);
    }

    #[test]
    fn a_lonely_node_that_found_a_record_looks_again_soon() {
        let mut schedule = LookSchedule::new(secs(0));
        waits(&mut schedule, 5);
        schedule.looked(secs(10), More::Soon, 0.5);
        assert_eq!(schedule.next_due(), secs(11));
    }

    #[test]
    fn records_of_peers_that_are_never_reached_dont_keep_a_lonely_node_busy() {
        let mut schedule = LookSchedule::new(secs(0));
        let (mut now, mut n_looks) = (secs(0), 0);
        while now < secs(600) {
            schedule.looked(now, More::Soon, 0.5);
            now = schedule.next_due();
            n_looks += 1;
        }
        assert!((40..60).contains(&n_looks), "{n_looks} looks in ten minutes");
    }

    #[test]
    fn a_node_that_finds_neighbours_soon_looks_for_those_it_lacks_and_then_ever_more_rarely() {
        let mut schedule = LookSchedule::new(secs(0));
        waits(&mut schedule, 9);
        schedule.observe(1, secs(100), 0.5);
        assert_eq!(schedule.next_due(), secs(104));
        schedule.observe(2, secs(103), 0.5);
        assert_eq!(schedule.next_due(), secs(104), "it has had neighbours already");
        assert_eq!(waits(&mut schedule, 5), [8000, 16_000, 32_000, 40_000, 40_000]);
        schedule.looked(secs(500), More::Soon, 0.5);
        assert_eq!(schedule.next_due(), secs(504));
    }

    #[test]
    fn no_minute_passes_without_a_look() {
        let mut schedule = LookSchedule::new(secs(0));
        schedule.observe(1, secs(0), 1.0);
        for _ in 0..10 {
            let last = schedule.next_due();
            schedule.looked(last, More::Later, 1.0);
            assert!(schedule.next_due() - last <= secs(60));
        }
    }

    #[test]
    fn a_node_that_loses_the_last_neighbour_looks_at_once() {
        let mut schedule = LookSchedule::new(secs(0));
        schedule.observe(2, secs(1), 0.5);
        schedule.looked(secs(1), More::Later, 0.5);
        assert!(schedule.next_due() > secs(4));
        schedule.observe(0, secs(2), 0.5);
        assert_eq!(schedule.next_due(), secs(2));
    }
}

#[cfg(test)]
mod attempts_tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn id(seed: u16) -> PublicKey {
        let mut bytes = [3; 32];
        bytes[..2].copy_from_slice(&seed.to_le_bytes());
        SecretKey::from_bytes(&bytes).public()
    }

    fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn a_peer_that_never_answers_is_tried_ever_more_rarely() {
        let mut attempts = Attempts::default();
        let tried = (0..3600).filter(|second| attempts.start(id(1), secs(*second))).count();
        assert!((60..70).contains(&tried), "{tried} times in an hour");
    }

    #[test]
    fn whoever_was_a_neighbour_is_tried_at_once() {
        let mut attempts = Attempts::default();
        assert!(attempts.start(id(1), secs(0)));
        assert!(!attempts.start(id(1), secs(0)));
        attempts.succeeded(&[id(1)]);
        assert!(attempts.start(id(1), secs(0)));
    }

    #[test]
    fn the_oldest_attempts_are_forgotten_first() {
        let mut attempts = Attempts::default();
        let n = MAX_ATTEMPTS as u16;
        for seed in 0..=n {
            assert!(attempts.start(id(seed), Duration::from_micros(seed.into())));
        }
        assert_eq!(attempts.0.len(), MAX_ATTEMPTS);
        assert!(!attempts.start(id(n), secs(0)));
        assert!(attempts.start(id(0), Duration::from_millis(1)), "was forgotten");
    }
}
