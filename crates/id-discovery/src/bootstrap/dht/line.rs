//! Timeouts and concurrency that suit the node's line to the DHT.
//!
//! A query waits out the timeout of its last dead node, so a short timeout makes it fast. Queries
//! have no flow control, so concurrent ones can congest an uplink until every response is late.

use std::time::Duration;

use super::search::POLL_TIMEOUT;

/// Shortest timeout of a request. Origin: two round trips around the world.
const MIN_REQUEST_TIMEOUT: Duration = Duration::from_millis(700);
/// Allowance for nodes that are farther away than a bootstrap node. Origin: a line with the usual
/// 100 ms keeps the shortest timeout.
const DISTANCE: Duration = Duration::from_millis(550);
/// Shortest timeout of a request on a narrow line. Origin: the queue of three queries at 128 kbit/s.
const NARROW_REQUEST_TIMEOUT: Duration = Duration::from_millis(2500);
/// How long before its timeout a request counts as slow. Origin: on a fast line, four of five
/// responses have arrived by then.
const SLOW_MARGIN: Duration = Duration::from_millis(300);
/// Longest timeout of a poll or a write. Origin: the slots change every minute.
const MAX_QUERY_TIMEOUT: Duration = Duration::from_secs(60);

/// Number of failed queries in a row that end a client. Origin: a guess; one may be bad luck.
const MAX_FAILURES: u32 = 3;
/// Maximum number of concurrent queries of one kind. Origin: the slots of a poll, and as many
/// announced ones. Each opens some forty flows in the router.
pub(super) const MAX_CONCURRENCY: usize = 16;
/// Time within which a second failure shows a narrow line. Origin: longer than a client's restart.
const REPEAT_WINDOW: Duration = Duration::from_secs(6 * 60);
/// How long a line counts as narrow. Origin: a guess; each test of it congests it for seconds.
const NARROW_FOR: Duration = Duration::from_secs(60 * 60);

/// Detector of a narrow line. A single failure may be a stall of the machine, unless the ping
/// after it is slow too.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    suspect_until: Duration,
    narrow_until: Duration,
}

impl Congestion {
    /// Records that a client's queries have failed although a ping was answered.
    pub(super) fn on_failure(&mut self, round_trip: Duration, now: Duration) {
        if now < self.suspect_until || round_trip > MIN_REQUEST_TIMEOUT {
            self.narrow_until = now + NARROW_FOR;
        }
        self.suspect_until = now + REPEAT_WINDOW;
    }

    pub(super) fn is_narrow(&self, now: Duration) -> bool {
        now < self.narrow_until
    }
}

/// The measured properties of the line.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Line {
    /// The round-trip time to a bootstrap node.
    pub(super) round_trip: Duration,
    /// Whether concurrent queries have failed although bootstrap nodes respond.
    pub(super) is_narrow: bool,
}

impl Line {
    pub(super) fn request_timeout(self) -> Duration {
        let min = if self.is_narrow { NARROW_REQUEST_TIMEOUT } else { MIN_REQUEST_TIMEOUT };
        min.max(self.round_trip * 5 / 4 + DISTANCE)
    }

    /// Returns the time after which a query stops waiting for a node, and asks another one.
    pub(super) fn slow_after(self) -> Duration {
        self.request_timeout() - SLOW_MARGIN
    }

    /// Returns the timeout of a poll, a write or an address lookup, including its wait for a turn.
    pub(super) fn query_timeout(self) -> Duration {
        if self.is_narrow {
            return MAX_QUERY_TIMEOUT;
        }
        let factor = self.request_timeout().div_duration_f64(MIN_REQUEST_TIMEOUT);
        POLL_TIMEOUT.mul_f64(factor).min(MAX_QUERY_TIMEOUT)
    }

    /// Returns the maximum number of concurrent queries of one kind.
    pub(super) fn concurrency(self) -> usize {
        if self.is_narrow { 1 } else { MAX_CONCURRENCY }
    }
}

/// The recent queries of one client that too few nodes have responded to.
#[derive(Debug, Default)]
pub(super) struct Failures {
    n_in_a_row: u32,
    answered_at: Option<Duration>,
}

impl Failures {
    /// Records a query. Usually a third to a half of the nodes respond. On a narrow line only silence
    /// counts, since no slower pace is left. Failures shortly after a success are put down to a burst.
    pub(super) fn on_query(&mut self, line: Line, n_queried: u32, n_responded: u32, now: Duration) {
        if n_responded > 0 && (line.is_narrow || n_responded >= n_queried / 4) {
            (self.n_in_a_row, self.answered_at) = (0, Some(now));
        } else if self.answered_at.is_none_or(|at| now >= at + POLL_TIMEOUT) {
            self.n_in_a_row += 1;
        }
    }

    /// Returns whether the client must be replaced.
    pub(super) fn are_persistent(&self) -> bool {
        self.n_in_a_row >= MAX_FAILURES
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_follow_the_round_trip() {
        let line = |millis| Line { round_trip: Duration::from_millis(millis), is_narrow: false };
        assert_eq!(line(100).request_timeout(), MIN_REQUEST_TIMEOUT);
        assert_eq!(line(100).query_timeout(), POLL_TIMEOUT);
        for line in (0..5000).step_by(50).map(line) {
            assert!(line.request_timeout() >= line.round_trip + DISTANCE);
            assert!(line.query_timeout() > line.request_timeout() * 8, "a query has eight hops");
        }
    }

    #[test]
    fn repeated_failure_or_a_slow_ping_makes_a_line_narrow() {
        let mut congestion = Congestion::default();
        for (secs, is_narrow) in [(1, false), (1000, false), (1005, true), (5000, false)] {
            congestion.on_failure(Duration::ZERO, Duration::from_secs(secs));
            assert_eq!(congestion.is_narrow(Duration::from_secs(secs)), is_narrow, "{secs}");
        }
        let mut congestion = Congestion::default();
        congestion.on_failure(Duration::from_secs(2), Duration::ZERO);
        assert!(congestion.is_narrow(Duration::ZERO));
    }

    #[test]
    fn neither_dead_nodes_nor_a_short_stall_end_a_client() {
        let ends = |is_narrow, n_queried, n_responded, secs| {
            let (line, mut failures) = (Line { is_narrow, ..Line::default() }, Failures::default());
            failures.on_query(line, n_queried, n_queried, Duration::ZERO);
            for _ in 0..MAX_FAILURES {
                failures.on_query(line, n_queried, n_responded, Duration::from_secs(secs));
            }
            failures.are_persistent()
        };
        assert!(!ends(false, 100, 30, 20) && ends(false, 100, 10, 20));
        assert!(!ends(true, 100, 10, 20) && ends(true, 100, 0, 20));
        assert!(!ends(false, 8, 0, 1) && ends(false, 8, 0, 20));
    }
}
