//! The open suspicions and their timers. As in Lifeguard, independent confirmations shorten the
//! timeout, and poor local health extends it. See [`crate::membership::liveness`].

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

use crate::{
    failure_detector::{FailureTimeout, LocalHealth, MAX_DELAY_STEPS, PeakDelay},
    make_room,
};

/// How many independent accusers make a failure certain. Origin: three of five neighbours do not
/// lose their connections to a live peer by chance.
const ENOUGH_ACCUSERS: usize = 3;
/// The extra time to refute for each tenfold growth beyond 100 nodes, in steps. Origin: a broadcast
/// then takes a few more hops.
const STEPS_PER_DECADE: f64 = 0.5;
/// The extra time to refute if there are only two accusers, in steps. Origin: a third neighbour may
/// need that long to notice the failure.
const TWO_ACCUSERS_STEPS: f64 = 1.75;
/// Maximum number of concurrent suspects; further failures are found by staleness. Origin: half of
/// a network of thousands may be cut off at once.
const MAX_SUSPECTS: usize = 4096;
/// Maximum number of peers whose refutation delay is remembered. Origin: a guess; they take 80 kB.
const MAX_HISTORIES: usize = 1024;

/// One node's suspicion of a peer.
#[derive(Debug, Clone, Copy)]
pub(super) struct Accusation {
    pub(super) by: PublicKey,
    /// The accuser's sequence number, which a retraction must exceed.
    pub(super) seq: u64,
    pub(super) peer: PublicKey,
    /// The sequence number of the peer's last announcement that the accuser knows.
    pub(super) known_seq: u64,
}

#[derive(Debug)]
struct Suspect {
    timeout: FailureTimeout,
    since: Duration,
    /// When the peer came into doubt, which may be before its first accuser.
    doubted_at: Duration,
    /// The newest announcement that an accuser claims to know.
    seq: u64,
    /// When the last accuser was added.
    confirmed_at: Duration,
    /// The earliest removal.
    not_before: Duration,
    /// The longest extra wait that was granted because other peers were suspected at the same time.
    /// It does not shrink when those peers refute, since their refutations are the first signs that
    /// an outage has ended.
    shared_wait: Duration,
    /// The accusers, each with the sequence number of its last suspicion.
    by: BTreeMap<PublicKey, u64>,
    /// Whether this node suspects it, and has failed to dial it.
    is_unreachable: bool,
    /// When an accuser first withdrew its suspicion.
    retracted_at: Option<Duration>,
}

/// How a peer has responded to recent suspicions.
#[derive(Debug, Default)]
struct History {
    delay: PeakDelay,
    /// If the peer was removed: the start of that suspicion, and until when a new announcement
    /// still counts as a late refutation of it.
    removed: Option<(Duration, Duration)>,
}

impl History {
    fn until(&self) -> Duration {
        self.delay.until().max(self.removed.map_or(Duration::ZERO, |(_, until)| until))
    }
}

/// Counters of suspicions.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct SuspicionCounts {
    /// Suspicions that this node has broadcast.
    pub(crate) raised: u64,
    /// Suspicions of this node that it has refuted.
    pub(crate) refuted: u64,
}

#[derive(Debug, Default)]
pub(super) struct Suspicions {
    suspects: BTreeMap<PublicKey, Suspect>,
    histories: BTreeMap<PublicKey, History>,
    /// When to compute the deadlines again: at the first one, or after a poll interval.
    review_at: Duration,
}

impl Suspicions {
    pub(super) fn is_suspect(&self, peer: &PublicKey) -> bool {
        self.suspects.contains_key(peer)
    }

    pub(super) fn suspects(&self) -> impl Iterator<Item = &PublicKey> {
        self.suspects.keys()
    }

    /// Returns each accuser with each of its suspects.
    pub(super) fn accusations(&self) -> impl Iterator<Item = (PublicKey, PublicKey)> {
        self.suspects.iter().flat_map(|(peer, it)| it.by.keys().map(|by| (*by, *peer)))
    }

    pub(super) fn n_suspects(&self) -> usize {
        self.suspects.len()
    }

    /// Returns whether `by` suspects the peer.
    pub(super) fn is_by(&self, by: &PublicKey, peer: &PublicKey) -> bool {
        self.suspects.get(peer).is_some_and(|suspect| suspect.by.contains_key(by))
    }

    /// Returns whether further suspicions of the peer would change nothing.
    pub(super) fn is_certain(&self, peer: &PublicKey) -> bool {
        self.suspects.get(peer).is_some_and(|suspect| suspect.by.len() >= ENOUGH_ACCUSERS)
    }

    /// Returns whether [`Self::note`] would ignore this suspicion.
    pub(super) fn is_redundant(&self, it: Accusation) -> bool {
        self.is_certain(&it.peer)
            && self.covers(&it.peer, it.known_seq)
            && !self.is_by(&it.by, &it.peer)
    }

    /// Returns whether a second accuser or a failed dial has confirmed the suspicion, so that the
    /// peer is removed unless it refutes.
    pub(super) fn is_confirmed(&self, peer: &PublicKey) -> bool {
        self.suspects.get(peer).is_some_and(|it| it.by.len() > 1 || it.is_unreachable)
    }

    pub(super) fn since(&self, peer: &PublicKey) -> Option<Duration> {
        self.suspects.get(peer).map(|suspect| suspect.since)
    }

    /// Returns since when the peer is suspected, if the suspicion is witnessed: it came from a
    /// neighbour that saw the peer's link fail, and not from a failed challenge.
    pub(super) fn witnessed_at(&self, peer: &PublicKey) -> Option<Duration> {
        self.suspects.get(peer).filter(|it| it.is_witnessed()).map(|it| it.since)
    }

    /// Returns whether `seq` is the newest announcement that the peer's accusers claim to know.
    pub(super) fn covers(&self, peer: &PublicKey, seq: u64) -> bool {
        self.suspects.get(peer).is_some_and(|suspect| suspect.seq == seq)
    }

    pub(super) fn note_unreachable(&mut self, peer: &PublicKey) {
        if let Some(suspect) = self.suspects.get_mut(peer) {
            suspect.is_unreachable = true;
        }
    }

    /// Records a suspicion. Returns whether it is the first for this peer.
    pub(super) fn note(
        &mut self,
        Accusation { by, seq, peer, known_seq }: Accusation,
        doubted_at: Option<Duration>,
        timeout: FailureTimeout,
        now: Duration,
    ) -> bool {
        let is_first = !self.is_suspect(&peer);
        if is_first && self.suspects.len() >= MAX_SUSPECTS {
            return false;
        }
        self.review_at = self.review_at.min(now + timeout.poll_interval());
        let granted = self.histories.get(&peer).map(|it| it.delay.timeout(now));
        let new = || Suspect {
            timeout,
            since: now,
            confirmed_at: now,
            not_before: now + granted.unwrap_or_default(),
            shared_wait: Duration::ZERO,
            by: BTreeMap::new(),
            doubted_at: doubted_at.unwrap_or(now).min(now),
            seq: 0,
            is_unreachable: false,
            retracted_at: None,
        };
        let suspect = self.suspects.entry(peer).or_insert_with(new);
        suspect.seq = suspect.seq.max(known_seq);
        if let Some(last) = suspect.by.get_mut(&by) {
            *last = seq.max(*last);
        } else if suspect.by.len() < ENOUGH_ACCUSERS {
            suspect.by.insert(by, seq);
            suspect.confirmed_at = now;
        }
        is_first
    }

    /// Returns whether a retraction with `seq` would withdraw a suspicion.
    pub(super) fn is_retractable(&self, peer: &PublicKey, by: &PublicKey, seq: u64) -> bool {
        self.suspects.get(peer).and_then(|it| it.by.get(by)).is_some_and(|last| *last < seq)
    }

    /// Withdraws the suspicion that `by` has raised. If `by` is the only accuser, changes nothing
    /// and returns `true`; the caller must then treat the suspicion as refuted.
    pub(super) fn retract(&mut self, peer: &PublicKey, by: &PublicKey, now: Duration) -> bool {
        let Some(suspect) = self.suspects.get_mut(peer) else { return false };
        let is_last = suspect.by.len() == 1;
        if !is_last {
            suspect.by.remove(by);
            suspect.retracted_at.get_or_insert(now);
            // The peer has responded to another node, which outweighs this node's failed dial.
            suspect.is_unreachable = false;
        }
        is_last
    }

    /// Records an announcement that the peer sent at `at`. If it refutes a suspicion, returns the
    /// time from that suspicion to `at`. This includes a refutation that arrives after the peer was
    /// removed.
    pub(super) fn refute(&mut self, peer: &PublicKey, at: Duration) -> Option<Duration> {
        if let Some(suspect) = self.suspects.get(peer) {
            let delay = at.checked_sub(suspect.since)?;
            self.clear(peer);
            return Some(delay);
        }
        let (since, until) = self.histories.get_mut(peer)?.removed.take()?;
        at.checked_sub(since).filter(|_| at < until)
    }

    /// Gives a peer that needed `delay` to refute a suspicion more time for the next.
    pub(super) fn record_delay(
        &mut self,
        peer: PublicKey,
        delay: Duration,
        timeout: FailureTimeout,
        now: Duration,
    ) {
        self.history(peer).delay.record(delay, timeout, now);
    }

    /// Drops the suspicions of a peer that is alive.
    pub(super) fn clear(&mut self, peer: &PublicKey) {
        self.suspects.remove(peer);
    }

    /// Drops the suspicions of a peer that was removed, but remembers when they began. If the peer
    /// returns so soon that a longer timeout would have kept it listed, it gets that timeout in
    /// future.
    pub(super) fn on_removed(&mut self, peer: PublicKey) {
        if let Some(Suspect { since, timeout, .. }) = self.suspects.remove(&peer) {
            self.history(peer).removed = Some((since, since + timeout.step() * MAX_DELAY_STEPS));
        }
    }

    fn history(&mut self, peer: PublicKey) -> &mut History {
        make_room(&mut self.histories, MAX_HISTORIES, &peer, History::until);
        self.histories.entry(peer).or_default()
    }

    /// Postpones the removal of a suspect by one poll.
    pub(super) fn defer(&mut self, peer: &PublicKey, now: Duration) {
        if let Some(suspect) = self.suspects.get_mut(peer) {
            suspect.not_before = now + suspect.timeout.poll_interval();
        }
    }

    /// Drops the histories that no longer matter.
    pub(super) fn expire(&mut self, now: Duration) {
        self.histories.retain(|_, history| now < history.until());
    }

    /// Returns when to call [`Self::expired`].
    pub(super) fn due(&self) -> Option<Duration> {
        (!self.suspects.is_empty()).then_some(self.review_at)
    }

    /// Returns the suspects whose time is up. The caller must remove, clear or defer each.
    pub(super) fn expired(
        &mut self,
        n_peers: usize,
        health: &LocalHealth,
        now: Duration,
    ) -> Vec<PublicKey> {
        let mut expired = Vec::new();
        if now < self.review_at {
            return expired;
        }
        self.review_at = Duration::MAX;
        self.share_waits(n_peers);
        for (peer, it) in &self.suspects {
            self.review_at = self.review_at.min(now + it.timeout.poll_interval());
            match it.deadline(n_peers, health).unwrap_or(Duration::MAX) {
                deadline if now >= deadline => expired.push(*peer),
                deadline => self.review_at = self.review_at.min(deadline),
            }
        }
        expired
    }

    /// Extends the timeouts of peers that are suspected at the same time, since a network outage
    /// may explain their silence. The extension is measured from the start of that outage, so a
    /// peer that comes into doubt late gets only the remainder.
    fn share_waits(&mut self, n_peers: usize) {
        let mut suspects: Vec<_> = self.suspects.values_mut().collect();
        suspects.sort_by_key(|it| it.doubted_at);
        let starts: Vec<_> = suspects.iter().map(|it| it.doubted_at).collect();
        // The end of the wait is tracked per failure timeout, or one peer with a long timeout could
        // extend the wait for all.
        let mut ends = BTreeMap::<_, Duration>::new();
        for it in suspects {
            let detection = it.timeout.step() + it.timeout.silence();
            let n_failing =
                starts.len() - starts.partition_point(|at| *at + detection < it.doubted_at);
            let end = ends.entry(it.timeout).or_default();
            *end = (it.doubted_at + it.timeout.for_many(n_failing, n_peers)).max(*end);
            it.shared_wait = it.shared_wait.max(*end - it.doubted_at);
        }
    }

    /// Asserts the invariants that hold after every event.
    #[cfg(test)]
    pub(super) fn check_invariants(&self) {
        assert!(self.suspects.len() <= MAX_SUSPECTS && self.histories.len() <= MAX_HISTORIES);
        assert!(self.suspects.values().all(|it| (1..=ENOUGH_ACCUSERS).contains(&it.by.len())));
    }
}

impl Suspect {
    /// Returns whether the first suspicion came sooner than a challenge could have failed.
    fn is_witnessed(&self) -> bool {
        self.since < self.doubted_at + self.timeout.step() * 3
    }

    /// Returns the time of the removal, once the suspicion is confirmed.
    fn deadline(&self, n_peers: usize, health: &LocalHealth) -> Option<Duration> {
        let steps = |n: f64| self.timeout.step().mul_f64(n * health.slowdown());
        let n_decades = ((n_peers + 1) as f64 / 100.0).log10().max(0.0);
        let wait = self.timeout.refutation().mul_f64(health.slowdown())
            + steps(STEPS_PER_DECADE * n_decades);
        let for_doubt = match self.by.len() {
            // In a network of three nodes there are only two accusers.
            n if n >= ENOUGH_ACCUSERS.min(n_peers.max(2)) => Duration::ZERO,
            1 if !self.is_unreachable => return None,
            _ => steps(TWO_ACCUSERS_STEPS),
        };
        let limits = [
            // If no neighbour saw it fail, the peer may only lack a link. Leave time for three
            // rounds of challengers to dial it.
            self.doubted_at + steps(if self.is_witnessed() { 0.0 } else { 10.0 }),
            self.since + wait + for_doubt,
            self.doubted_at + wait + self.shared_wait,
            // Each further suspicion gets its own time to be refuted.
            self.confirmed_at + steps(1.0),
            // A retraction shows that the peer was alive at that time, so it gets as long as after
            // any other response.
            self.retracted_at.map_or(Duration::ZERO, |at| at + self.timeout.silence() + wait),
            // This node may have to request the refutation over its own slow uplink.
            self.since + health.delay,
            self.not_before,
            health.held_until(),
        ];
        limits.into_iter().max()
    }
}
