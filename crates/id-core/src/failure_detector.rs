//! Detects neighbours that have stopped responding.
//!
//! The detector polls the packet counters of each link, and pings an idle one. Only an
//! acknowledgement shows that a neighbour is alive, since a node that receives nothing may still
//! send.
//!
//! One link per node suffices to notice its failure early, so both ends may agree to ping the others
//! half as often. All links return to the full rate while any ping is unanswered.
//!
//! Silence is evidence against a peer only as far as nothing else explains it:
//!
//! - A timeout is at least twice the longest recent delay, and grows with the measured loss
//!   (`estimates`).
//! - Another neighbour must have responded meanwhile. If none has, this node is isolated.
//! - After a stall or an isolation, the node draws no conclusions for a while (`health`).
//! - The more peers fail at once, the longer the wait ([`FailureTimeout::for_many`]).
//!
//! The membership applies the same rules to suspicions.

mod estimates;
mod health;
#[cfg(test)]
mod tests;
mod timeout;

use std::{collections::BTreeMap, time::Duration};

use id_proto::iroh_base::PublicKey;

pub use self::timeout::FailureTimeout;
use self::{estimates::Loss, timeout::KEEP_ALIVE};
pub(crate) use self::{
    estimates::{MAX_DELAY_STEPS, PeakDelay},
    health::LocalHealth,
};

/// The usual pace of pings.
const FAST: Pace = Pace { idle: 2, unacknowledged: 5 };
/// The pace of a slow link. Origin: the slowest at which its suspicion confirms that of a fast link
/// before the time to refute has passed.
const SLOW: Pace = Pace { idle: 5, unacknowledged: 11 };
/// Number of packets without an acknowledgement before a ping. Origin: a neighbour that receives
/// nothing retransmits more than this within one poll.
const UNACKNOWLEDGED_PACKETS: u64 = 4;
/// Number of polls after which an unanswered ping is repeated at every poll. QUIC retransmits it
/// too, but backs off.
const REPEAT_POLLS: u32 = 2;
/// The largest factor by which load delays pings. Origin: keep-alives then replace those of slow links.
const MAX_PING_LOAD: f64 = 3.0;
/// Number of neighbours that are pinged to test this node's own connectivity. Origin: one response
/// suffices, and one neighbour may have failed too.
const WITNESSES: usize = 2;

/// The numbers of polls after which a link is pinged.
#[derive(Debug, Clone, Copy)]
struct Pace {
    /// Without a packet.
    idle: u32,
    /// Without an acknowledgement. It applies if the neighbour does all the pinging.
    unacknowledged: u32,
}

/// The totals of all connections to one neighbour, and the pace that both ends have agreed on.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LinkCounters {
    /// Packets received.
    pub received: u64,
    /// Acknowledgements received.
    pub acks: u64,
    /// Packets sent.
    pub sent: u64,
    /// Sent packets that were found lost.
    pub lost: u64,
    /// The longest smoothed round trip.
    pub rtt: Duration,
    /// Whether both ends are watched at the full rate on other links.
    pub is_slow: bool,
}

/// The result of a poll.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Findings {
    /// The neighbours to ping.
    pub(crate) pings: Vec<PublicKey>,
    /// The neighbours that have fallen silent.
    pub(crate) silent: Vec<PublicKey>,
    /// The silent neighbours that respond again.
    pub(crate) recovered: Vec<PublicKey>,
}

#[derive(Debug, Default)]
pub(crate) struct FailureDetector {
    /// This node's setting.
    timeout: FailureTimeout,
    health: LocalHealth,
    links: BTreeMap<PublicKey, WatchedLink>,
    polled_at: Duration,
    /// The length of a stall since the last poll.
    stalled_for: Duration,
}

impl FailureDetector {
    pub(crate) fn timeout(&self) -> FailureTimeout {
        self.timeout
    }

    pub(crate) fn set_timeout(&mut self, timeout: FailureTimeout) {
        self.timeout = timeout;
    }

    pub(crate) fn health(&self) -> &LocalHealth {
        &self.health
    }

    /// Returns whether a ping to the neighbour is neither answered nor timed out.
    pub(crate) fn awaits(&self, peer: &PublicKey) -> bool {
        self.links.get(peer).is_some_and(|link| link.waiting_since.is_some() && !link.is_silent)
    }

    /// Drops the state of a former neighbour.
    pub(crate) fn forget(&mut self, peer: &PublicKey) {
        self.links.remove(peer);
    }

    /// Records that this node has not run for `length`. Responses may be waiting in its buffers,
    /// so pending pings start over.
    pub(crate) fn on_stall(&mut self, length: Duration, now: Duration) {
        self.stalled_for = length;
        self.health.on_stall(length, self.timeout, now);
        self.links.values_mut().for_each(|link| link.waiting_since = None);
    }

    /// Records that a poll comes at `now`, in a network that `is_large` or not.
    pub(crate) fn on_poll(&mut self, is_large: bool, now: Duration) {
        let late = now.saturating_sub(self.polled_at + self.timeout.poll_interval());
        // The polls of a backlog follow each other closely, although all of them are late.
        let late = late.max(std::mem::take(&mut self.stalled_for));
        self.health.on_lag(if is_large { late } else { Duration::ZERO }, self.timeout, now);
    }

    /// Records a dial that failure detection does not need.
    pub(crate) fn on_optional_dial(&mut self, now: Duration) {
        self.health.on_optional_dial(now);
    }

    /// Records that the node is isolated.
    pub(crate) fn on_isolated(&mut self, now: Duration) {
        self.health.set_isolated(true, now);
    }

    /// Records that the node is not isolated. There is no hold if it has already reported its
    /// peers as gone.
    pub(crate) fn on_connected(&mut self, has_reported: bool, now: Duration) {
        if let Some(length) = self.health.set_isolated(false, now).filter(|_| !has_reported) {
            self.health.on_outage(length, self.timeout, now);
        }
    }

    /// Records that a neighbour has not shared this node's isolation. The network has then stayed
    /// up, and the hold only needs to cover a sync.
    pub(crate) fn on_unaffected_neighbour(&mut self, now: Duration) {
        self.health.end_outage_by(now + self.timeout.silence());
    }

    /// Processes the counters of all neighbours, each with the timeout that applies to it.
    pub(crate) fn poll(
        &mut self,
        samples: impl Iterator<Item = (PublicKey, LinkCounters, FailureTimeout)>,
        now: Duration,
    ) -> Findings {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.polled_at, now));
        // Delay and loss during a local fault say nothing about a link.
        let learns = self.health.is_healthy(now);
        let mut findings = Findings::default();
        for (peer, counters, timeout) in samples {
            let link = self.links.entry(peer).or_insert_with(|| WatchedLink::new(counters, now));
            link.timeout = timeout;
            if link.update(counters, learns.then_some(elapsed), now) {
                findings.recovered.push(peer);
            }
        }
        let mut slowdowns: Vec<_> = self.links.values().map(|link| link.slowdown).collect();
        slowdowns.sort_by(f64::total_cmp);
        let median = slowdowns.get(slowdowns.len().saturating_sub(1) / 2);
        self.health.set_slowdown(median.copied().unwrap_or(1.0), now);
        let mut delays: Vec<_> =
            self.links.values().map(|link| link.request_timeout(now)).collect();
        delays.sort();
        self.health.delay =
            delays.get(delays.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        // Polls are never exactly on time, so each deadline counts from the nearest one.
        let rounded = now + self.timeout.poll_interval() / 2;
        let needs_witness = self.find_silent(rounded, &mut findings.silent);
        findings.pings = self.choose_pings(needs_witness, rounded);
        for peer in &findings.pings {
            if let Some(link) = self.links.get_mut(peer) {
                link.pinged_at = now;
                link.waiting_since.get_or_insert(now);
            }
        }
        findings
    }

    /// Marks the links that have timed out. Returns whether one lacks a witness: a neighbour that
    /// has responded in the second half of its timeout.
    fn find_silent(&mut self, now: Duration, silent: &mut Vec<PublicKey>) -> bool {
        let slowdown = self.health.slowdown();
        let last_reply = self.links.values().map(|link| link.replied_at).max().unwrap_or_default();
        let is_overdue = |link: &WatchedLink| {
            link.waiting_since.is_some_and(|since| now >= since + link.silence(slowdown, now))
        };
        let is_isolated = self.links.values().all(|link| link.is_silent || is_overdue(link));
        let mut needs_witness = false;
        for (peer, link) in self.links.iter_mut().filter(|(_, link)| !link.is_silent) {
            let Some(since) = link.waiting_since else { continue };
            let halfway = since + link.silence(slowdown, now) / 2;
            let has_witness = last_reply >= halfway;
            needs_witness |= now >= halfway && !has_witness;
            if is_overdue(link) && (has_witness || is_isolated) {
                link.is_silent = true;
                silent.push(*peer);
            }
        }
        needs_witness
    }

    fn choose_pings(&self, needs_witness: bool, now: Duration) -> Vec<PublicKey> {
        // An unanswered ping may be the first sign of loss or of this node's isolation.
        let is_calm = self.links.values().all(|link| link.waiting_since.is_none());
        let load = self.health.load();
        let is_due = |link: &WatchedLink| {
            now >= link.next_ping(if is_calm { link.pace() } else { FAST }, load)
        };
        let due = self.links.iter().filter(|(_, link)| is_due(link));
        let mut pings: Vec<_> = due.map(|(peer, _)| *peer).collect();
        if needs_witness {
            let is_idle = |link: &WatchedLink| link.waiting_since.is_none() && !is_due(link);
            let mut idle: Vec<_> = self.links.iter().filter(|(_, link)| is_idle(link)).collect();
            idle.sort_by_key(|(_, link)| link.timeout);
            pings.extend(idle.into_iter().take(WITNESSES).map(|(peer, _)| *peer));
        }
        pings
    }
}

/// The state of the link to one neighbour.
#[derive(Debug)]
struct WatchedLink {
    timeout: FailureTimeout,
    counters: LinkCounters,
    heard_at: Duration,
    replied_at: Duration,
    /// The packets that had been received at `replied_at`.
    received_by_reply: u64,
    pinged_at: Duration,
    /// The time of the oldest unanswered ping.
    waiting_since: Option<Duration>,
    is_silent: bool,
    delay: PeakDelay,
    loss: Loss,
    slowdown: f64,
}

impl WatchedLink {
    /// Creates the state of a new neighbour, whose handshake counts as a response.
    fn new(counters: LinkCounters, now: Duration) -> Self {
        Self {
            timeout: FailureTimeout::default(),
            counters,
            heard_at: now,
            replied_at: now,
            received_by_reply: counters.received,
            pinged_at: now,
            waiting_since: None,
            is_silent: false,
            delay: PeakDelay::default(),
            loss: Loss::default(),
            slowdown: 1.0,
        }
    }

    /// Applies new counters, and updates the estimates if the `elapsed` time is given. Returns
    /// whether the link has recovered.
    fn update(&mut self, new: LinkCounters, elapsed: Option<Duration>, now: Duration) -> bool {
        // Totals fall when one of several connections ends.
        let old = std::mem::replace(&mut self.counters, new);
        if let Some(elapsed) = elapsed {
            let (sent, lost) =
                (new.sent.saturating_sub(old.sent), new.lost.saturating_sub(old.lost));
            self.loss.record(sent, lost, elapsed.div_duration_f64(self.timeout.step()));
            self.slowdown = self.loss.slowdown();
        }
        if new.received > old.received {
            self.heard_at = now;
        }
        if new.acks <= old.acks {
            return false;
        }
        (self.replied_at, self.received_by_reply) = (now, new.received);
        // A response by the first poll shows only the interval of polls.
        let is_late = |since: &Duration| elapsed.is_some_and(|elapsed| *since + elapsed < now);
        if let Some(since) = self.waiting_since.take().filter(is_late) {
            self.delay.record(now - since, self.timeout, now);
        }
        std::mem::take(&mut self.is_silent)
    }

    /// Returns how long a ping may stay unanswered, given the node's own `slowdown`.
    fn silence(&self, slowdown: f64, now: Duration) -> Duration {
        let lossy = self.timeout.silence().mul_f64(slowdown.max(self.slowdown));
        lossy.max(self.delay.timeout(now))
    }

    /// Returns how long a request over this link may take. Pings miss a delay that builds up
    /// gradually, because acknowledgements of earlier packets keep arriving.
    fn request_timeout(&self, now: Duration) -> Duration {
        // As in QUIC's first probe timeout.
        let for_rtt = (self.counters.rtt * 3).min(self.timeout.step() * MAX_DELAY_STEPS);
        for_rtt.max(self.delay.timeout(now))
    }

    /// Returns the agreed pace, unless keep-alives would be more frequent than slow pings.
    fn pace(&self) -> Pace {
        let saves_packets = self.timeout.poll_interval() * SLOW.idle < KEEP_ALIVE;
        if self.counters.is_slow && saves_packets { SLOW } else { FAST }
    }

    /// Returns when to ping. Loss multiplies the cost of a ping, so the gaps grow with the timeout.
    /// Pings are most of an idle node's work, so they also grow with its `load`.
    fn next_ping(&self, pace: Pace, load: f64) -> Duration {
        let poll = self.timeout.poll_interval();
        if let Some(since) = self.waiting_since {
            let poll = poll.mul_f64(load);
            return (since + poll * REPEAT_POLLS).max(self.pinged_at + poll);
        }
        let is_retransmitting =
            self.counters.received >= self.received_by_reply + UNACKNOWLEDGED_PACKETS;
        let n_polls = if is_retransmitting { FAST.idle } else { pace.unacknowledged };
        let gap = poll.mul_f64(self.slowdown.max(load.min(MAX_PING_LOAD)));
        (self.heard_at + gap * pace.idle).min(self.replied_at + gap * n_polls)
    }
}
