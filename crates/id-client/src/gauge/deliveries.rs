//! Records the fate of a path's packets by their size. Sans-IO.

use std::time::Duration;

/// Maximum size of a small packet, in bytes. Origin: it fits into the 576 bytes that every IPv4
/// host accepts.
const MAX_SMALL: u16 = 512;
/// The size that a path must carry. Origin: QUIC's minimum. Above it, QUIC adapts by itself.
const MIN_MTU: u16 = 1200;
/// The difference up to which two packets count as equally large. Origin: a retransmission may lack
/// the original's acknowledgements.
const SLACK: u16 = 64;
/// The time without a large delivery after which a path has stalled, beyond two round trips.
/// Origin: a guess; a stall only starts a trial.
const STALL_TIME: Duration = Duration::from_millis(500);
/// The same without any delivery, after which it is dead. Origin: above the default failure timeout,
/// and well below the 15 s after which the other connections abandon that path.
pub(crate) const DEAD_TIME: Duration = Duration::from_secs(6);

/// The packets of one path that need an acknowledgement.
#[derive(Debug)]
pub(crate) struct Deliveries {
    mtu: u16,
    /// `None` until the first acknowledgement.
    rtt: Option<Duration>,
    run: Option<Run>,
    /// The time of the first packet since the last acknowledgement.
    unacked_since: Option<Duration>,
    is_dead: bool,
    /// A bit for each recent small packet, which is set if it was lost.
    small: u32,
    n_small: u32,
}

/// The large packets since the last one of their size was acknowledged.
#[derive(Debug)]
struct Run {
    size: u16,
    since: Duration,
    n_sent: u32,
    has_stalled: bool,
}

/// A series of large packets of which none has been acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Stall {
    /// The time of the first, which identifies the series.
    pub(crate) since: Duration,
    pub(crate) n_sent: u32,
}

/// The number of lost packets among the recent ones.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Losses {
    pub(crate) n_lost: u32,
    pub(crate) n_sent: u32,
}

impl Deliveries {
    pub(crate) fn new(mtu: u16) -> Self {
        Self {
            mtu,
            rtt: None,
            run: None,
            unacked_since: None,
            is_dead: false,
            small: 0,
            n_small: 0,
        }
    }

    pub(crate) fn set_mtu(&mut self, mtu: u16) {
        self.mtu = mtu;
    }

    /// Records a packet. Returns whether it continues a stall, or the path is dead.
    pub(crate) fn on_sent(&mut self, size: u16, now: Duration) -> bool {
        let since = *self.unacked_since.get_or_insert(now);
        self.is_dead = self.rtt.is_some_and(|rtt| now >= since + DEAD_TIME + 2 * rtt);
        self.extend_run(size, now) || self.is_dead
    }

    fn extend_run(&mut self, size: u16, now: Duration) -> bool {
        // A packet above the MTU probes for a larger one, and is expected to fail.
        if size <= MAX_SMALL || size > self.mtu {
            return false;
        }
        let size = size.min(MIN_MTU);
        let run = self.run.get_or_insert(Run { size, since: now, n_sent: 0, has_stalled: false });
        if size + SLACK < run.size {
            return false;
        }
        (run.size, run.n_sent) = (run.size.max(size), run.n_sent.saturating_add(1));
        run.has_stalled = self.rtt.is_some_and(|rtt| now >= run.since + STALL_TIME + 2 * rtt);
        run.has_stalled
    }

    pub(crate) fn on_acked(&mut self, size: u16, rtt: Duration) {
        (self.rtt, self.unacked_since, self.is_dead) = (Some(rtt), None, false);
        self.run.take_if(|run| size.saturating_add(SLACK) >= run.size);
        self.record_small(size, false);
    }

    pub(crate) fn on_lost(&mut self, size: u16) {
        self.record_small(size, true);
    }

    pub(crate) fn stall(&self) -> Option<Stall> {
        let run = self.run.as_ref().filter(|it| it.has_stalled)?;
        Some(Stall { since: run.since, n_sent: run.n_sent })
    }

    pub(crate) fn is_dead(&self) -> bool {
        self.is_dead
    }

    pub(crate) fn small_losses(&self) -> Losses {
        Losses { n_lost: self.small.count_ones(), n_sent: self.n_small }
    }

    /// A packet that needs no acknowledgement has size 0, and is reported only if it is lost.
    fn record_small(&mut self, size: u16, is_lost: bool) {
        if (1..=MAX_SMALL).contains(&size) {
            self.small = self.small << 1 | u32::from(is_lost);
            self.n_small = u32::BITS.min(self.n_small + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const RTT: Duration = Duration::from_millis(80);

    /// Sends `sizes` once a second, over a line that carries `limit` bytes.
    fn after(sizes: &[u16], limit: u16, mtu: u16) -> Option<u32> {
        let mut path = Deliveries::new(mtu);
        for secs in 0..5 {
            for size in sizes {
                path.on_sent(*size, Duration::from_secs(secs));
            }
            for size in sizes {
                if *size <= limit { path.on_acked(*size, RTT) } else { path.on_lost(*size) }
            }
        }
        path.stall().map(|it| it.n_sent)
    }

    #[test]
    fn smaller_packets_do_not_end_a_stall() {
        assert_eq!(after(&[1200, 40, 900], 1096, 1200), Some(5));
        assert_eq!(after(&[1150, 40], 1096, 1452), Some(5));
        assert_eq!(after(&[600, 40], 548, 1200), Some(5));
    }

    #[test]
    fn line_that_carries_the_minimum_does_not_stall() {
        assert_eq!(after(&[1200, 40, 900], 1200, 1200), None);
        assert_eq!(after(&[1452, 1200], 1252, 1452), None);
        assert_eq!(after(&[1326, 40], 1252, 1200), None, "probes of the MTU");
    }

    #[test]
    fn path_that_has_never_worked_does_not_stall() {
        assert_eq!(after(&[1200, 40], 0, 1200), None);
    }

    #[test]
    fn shorter_retransmission_ends_a_stall() {
        let mut path = Deliveries::new(1200);
        path.on_acked(40, RTT);
        assert!(!path.on_sent(1100, Duration::ZERO) && !path.on_sent(1100, STALL_TIME));
        assert!(path.on_sent(1080, STALL_TIME + 2 * RTT));
        path.on_acked(1080, RTT);
        assert_eq!(path.stall(), None);
    }

    #[test]
    fn path_is_dead_only_while_its_packets_go_unacknowledged() {
        let (mut path, idle) = (Deliveries::new(1200), Duration::from_secs(60));
        path.on_acked(40, RTT);
        assert!(!path.on_sent(40, idle) && !path.on_sent(40, idle + DEAD_TIME));
        assert!(path.on_sent(40, idle + DEAD_TIME + 2 * RTT) && path.is_dead());
        path.on_acked(40, RTT);
        assert!(!path.is_dead());
    }

    #[test]
    fn only_recent_small_losses_count() {
        let mut path = Deliveries::new(1200);
        [0, 40, 1200, 40].into_iter().for_each(|size| path.on_lost(size));
        assert_eq!(path.small_losses(), Losses { n_lost: 2, n_sent: 2 });
        (0..31).for_each(|_| path.on_acked(40, RTT));
        assert_eq!(path.small_losses(), Losses { n_lost: 1, n_sent: 32 });
    }
}
