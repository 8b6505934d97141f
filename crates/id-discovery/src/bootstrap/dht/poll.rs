//! Sans-IO state of DHT polling: the current poll, the poll schedule and the per-peer back-off.
//!
//! Everything is bounded, because any holder of the topic can fill the slots.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    time::Duration,
};

use id_core::make_room;
use id_proto::iroh_base::PublicKey;

use super::record::{SlotId, SlotKind};

/// Maximum number of announced slots read per poll. Origin: as many nodes may start together, and
/// each slot costs a query.
pub(super) const MAX_ANNOUNCED: usize = 16;
/// Maximum number of those from one IP address. Origin: a quarter; nodes behind a NAT share an
/// address, but so do all slots that one attacker invents.
pub(super) const MAX_ANNOUNCED_OF_ADDR: usize = 4;
/// Maximum number of authors accepted per poll. Origin: a guess; a holder of the secret can invent
/// one per DHT node.
pub(super) const MAX_AUTHORS: usize = 50;
/// Maximum number of distinct values decrypted per poll. Invalid values do not count as authors.
/// Origin: each takes at most 0.25 ms, so a poll takes at most 0.25 s of CPU time.
pub(super) const MAX_VALUES: usize = 1000;

/// The state of the current poll.
#[derive(Debug)]
pub(super) struct Poll {
    pub(super) minute: u64,
    pub(super) slots: Vec<SlotId>,
    pub(super) until: Duration,
    /// Hashes of the values seen so far. Several DHT nodes return the same value.
    pub(super) values: BTreeSet<(SlotId, [u8; 32])>,
    pub(super) authors: BTreeSet<PublicKey>,
    pub(super) has_response: bool,
    /// The slots with a record that leads to this node, or will after it has joined through it.
    pub(super) covered: BTreeSet<SlotId>,
    pub(super) kept: BTreeSet<SlotId>,
    /// Whether another node of this partition has written a `Connected` slot.
    pub(super) is_shared: bool,
    /// The source address of each announced slot in `slots`.
    pub(super) announcers: Vec<Ipv4Addr>,
    pub(super) n_named: usize,
    pub(super) n_merges: usize,
}

impl Poll {
    pub(super) fn new(minute: u64, slots: Vec<SlotId>, until: Duration) -> Self {
        Self {
            minute,
            slots,
            until,
            values: BTreeSet::new(),
            authors: BTreeSet::new(),
            has_response: false,
            covered: BTreeSet::new(),
            kept: BTreeSet::new(),
            is_shared: false,
            announcers: Vec::new(),
            n_named: 0,
            n_merges: 0,
        }
    }

    /// Adds an announced slot to the poll. Returns `false` if it is a duplicate, of another minute,
    /// or over a limit.
    pub(super) fn add_slot(&mut self, slot: SlotId, announcer: Ipv4Addr) -> bool {
        let n_of_same = self.announcers.iter().filter(|addr| **addr == announcer).count();
        let is_accepted = slot.minute + 1 >= self.minute
            && slot.minute <= self.minute
            && self.announcers.len() < MAX_ANNOUNCED
            && n_of_same < MAX_ANNOUNCED_OF_ADDR
            && !self.slots.contains(&slot);
        if is_accepted {
            self.announcers.push(announcer);
            self.slots.push(slot);
        }
        is_accepted
    }

    /// Returns whether an announced slot of this minute leads to this node.
    pub(super) fn is_announced(&self) -> bool {
        let is_announced = |slot: &SlotId| matches!(slot.kind, SlotKind::Announced(_));
        self.covered.iter().any(|slot| slot.minute == self.minute && is_announced(slot))
    }

    /// Records a value. Returns `false` if it is a duplicate or over the limit.
    pub(super) fn add_value(&mut self, slot: SlotId, value: &[u8]) -> bool {
        self.values.len() < MAX_VALUES
            && self.values.insert((slot, *blake3::hash(value).as_bytes()))
    }

    /// Records an author. Returns `false` if it is over the limit.
    pub(super) fn add_author(&mut self, author: PublicKey) -> bool {
        let has_room = self.authors.len() < MAX_AUTHORS || self.authors.contains(&author);
        if has_room {
            self.authors.insert(author);
        }
        has_room
    }
}

/// Initial poll interval without neighbours. Origin: a poll of a working DHT takes less.
const FIRST_WAIT: Duration = Duration::from_secs(1);
/// Maximum poll interval without neighbours. Origin: four polls a minute are cheap.
const MAX_WAIT: Duration = Duration::from_secs(15);
/// Initial poll interval after the first neighbour. Origin: nodes that start together often pair up
/// first, and by then each partition knows its members.
const FIRST_MERGE_WAIT: Duration = Duration::from_secs(4);
/// Maximum poll interval with neighbours. Origin: jitter stretches it to at most a minute, so every
/// minute gets a poll, and a record if it needs one.
const MERGE_WAIT: Duration = Duration::from_secs(40);
/// Maximum number of early polls while changes are expected. Origin: addresses are published within
/// seconds of the record; a peer that is still unreachable then can wait.
const EAGER_POLLS: u32 = 8;

/// When another poll is likely to find more.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum More {
    /// Other nodes are publishing their addresses, or may be overwriting this node's record.
    Soon,
    /// No change is expected.
    Later,
}

#[derive(Debug)]
pub(super) struct PollSchedule {
    is_isolated: bool,
    wait: Duration,
    eager_polls: u32,
    poll_at: Duration,
}

impl PollSchedule {
    /// Returns a schedule whose first poll is due at `now`.
    pub(super) fn new(now: Duration) -> Self {
        Self { is_isolated: true, wait: FIRST_WAIT, eager_polls: EAGER_POLLS, poll_at: now }
    }

    /// Updates the number of neighbours. Losing the last one polls at once; gaining the first polls
    /// soon, to merge partitions. See [`Self::on_polled`] for `spread`.
    pub(super) fn observe(&mut self, n_neighbours: usize, now: Duration, spread: f64) {
        let is_isolated = n_neighbours == 0;
        match (self.is_isolated, is_isolated) {
            (false, true) => *self = Self::new(now),
            (true, false) => {
                let first = Self { is_isolated: false, wait: FIRST_MERGE_WAIT, ..Self::new(now) };
                *self = first;
                self.wait_from(now, spread);
            }
            _ => {}
        }
    }

    /// Brings the next poll forward to `now`.
    pub(super) fn hasten(&mut self, now: Duration) {
        self.poll_at = self.poll_at.min(now);
    }

    pub(super) fn next_due(&self) -> Duration {
        self.poll_at
    }

    /// Returns whether the early polls after the first neighbour are over.
    pub(super) fn is_settled(&self) -> bool {
        !self.is_isolated && self.wait == MERGE_WAIT
    }

    /// Schedules the next poll. `spread` is a random number in 0..1, for jitter.
    pub(super) fn on_polled(&mut self, now: Duration, more: More, spread: f64) {
        if more == More::Soon && self.eager_polls > 0 {
            self.eager_polls -= 1;
            let wait = if self.is_isolated { FIRST_WAIT } else { FIRST_MERGE_WAIT };
            self.poll_at = now + wait.mul_f64(jitter(spread));
            return;
        }
        self.wait_from(now, spread);
    }

    /// Schedules the next poll after the current interval, and increases the interval.
    fn wait_from(&mut self, now: Duration, spread: f64) {
        self.poll_at = now + self.wait.mul_f64(jitter(spread));
        self.wait = match self.is_isolated {
            true => (self.wait * 3 / 2).min(MAX_WAIT),
            false => (self.wait * 2).min(MERGE_WAIT),
        };
    }
}

/// Maps 0..1 to a factor in 0.5..1.5.
fn jitter(spread: f64) -> f64 {
    0.5 + spread.clamp(0.0, 1.0)
}

/// Initial delay before a peer is retried. Origin: addresses are published just after the record,
/// so the next poll may find them.
const FIRST_RETRY: Duration = Duration::from_millis(500);
/// Maximum retry delay. Origin: an acceptable delay after a partition heals, and invented peers
/// cost one lookup a minute each.
const MAX_RETRY: Duration = Duration::from_secs(60);
/// Maximum number of tracked peers. Origin: a guess; five polls' worth, 40 KiB.
pub(super) const MAX_ATTEMPTS: usize = 512;

/// Exponential back-off of the attempts to join each peer.
#[derive(Debug, Default)]
pub(super) struct Attempts(BTreeMap<PublicKey, Attempt>);

#[derive(Debug, Clone, Copy)]
struct Attempt {
    at: Duration,
    wait: Duration,
}

impl Attempts {
    /// Resets the back-off of current neighbours, so that they are retried at once when lost.
    pub(super) fn succeeded(&mut self, neighbours: &[PublicKey]) {
        for peer in neighbours {
            self.0.remove(peer);
        }
    }

    /// Records an attempt. Returns `false` if the peer's back-off has not elapsed.
    pub(super) fn start(&mut self, peer: PublicKey, now: Duration) -> bool {
        let wait = match self.0.get(&peer) {
            Some(last) if now < last.at + last.wait => return false,
            Some(last) => (last.wait * 2).min(MAX_RETRY),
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

    /// Returns the intervals after each of `n_polls` polls, in milliseconds.
    fn waits(schedule: &mut PollSchedule, n_polls: usize) -> Vec<u128> {
        let mut now = schedule.next_due();
        let mut next = || {
            schedule.on_polled(now, More::Later, 0.5);
            let wait = schedule.next_due() - now;
            now = schedule.next_due();
            wait.as_millis()
        };
        (0..n_polls).map(|_| next()).collect()
    }

    #[test]
    fn isolated_node_polls_at_once_then_backs_off() {
        let mut schedule = PollSchedule::new(secs(5));
        assert_eq!(schedule.next_due(), secs(5));
        let waits = waits(&mut schedule, 9);
        assert_eq!(waits[..4], [1000, 1500, 2250, 3375]);
        assert_eq!(waits[7..], [15_000, 15_000]);
    }

    #[test]
    fn found_record_brings_next_poll_forward() {
        let mut schedule = PollSchedule::new(secs(0));
        waits(&mut schedule, 5);
        schedule.on_polled(secs(10), More::Soon, 0.5);
        assert_eq!(schedule.next_due(), secs(11));
    }

    #[test]
    fn eager_polls_are_limited() {
        let mut schedule = PollSchedule::new(secs(0));
        let (mut now, mut n_polls) = (secs(0), 0);
        while now < secs(600) {
            schedule.on_polled(now, More::Soon, 0.5);
            now = schedule.next_due();
            n_polls += 1;
        }
        assert!((40..60).contains(&n_polls), "{n_polls} polls in ten minutes");
    }

    #[test]
    fn first_neighbour_restarts_backoff_for_merging() {
        let mut schedule = PollSchedule::new(secs(0));
        waits(&mut schedule, 9);
        schedule.observe(1, secs(100), 0.5);
        assert_eq!(schedule.next_due(), secs(104));
        schedule.observe(2, secs(103), 0.5);
        assert_eq!(schedule.next_due(), secs(104), "it has had neighbours already");
        assert_eq!(waits(&mut schedule, 5), [8000, 16_000, 32_000, 40_000, 40_000]);
        schedule.on_polled(secs(500), More::Soon, 0.5);
        assert_eq!(schedule.next_due(), secs(504));
    }

    #[test]
    fn poll_interval_never_exceeds_a_minute() {
        let mut schedule = PollSchedule::new(secs(0));
        schedule.observe(1, secs(0), 1.0);
        for _ in 0..10 {
            let last = schedule.next_due();
            schedule.on_polled(last, More::Later, 1.0);
            assert!(schedule.next_due() - last <= secs(60));
        }
    }

    #[test]
    fn losing_last_neighbour_polls_at_once() {
        let mut schedule = PollSchedule::new(secs(0));
        schedule.observe(2, secs(1), 0.5);
        schedule.on_polled(secs(1), More::Later, 0.5);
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
    fn unreachable_peer_backs_off() {
        let mut attempts = Attempts::default();
        let tried = (0..3600).filter(|second| attempts.start(id(1), secs(*second))).count();
        assert!((60..70).contains(&tried), "{tried} times in an hour");
    }

    #[test]
    fn success_resets_backoff() {
        let mut attempts = Attempts::default();
        assert!(attempts.start(id(1), secs(0)));
        assert!(!attempts.start(id(1), secs(0)));
        attempts.succeeded(&[id(1)]);
        assert!(attempts.start(id(1), secs(0)));
    }

    #[test]
    fn oldest_attempt_is_evicted() {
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
