//! Logs each join, leave and loss of a member, with its name, at a bounded rate.

use std::{collections::BTreeSet, future::pending, time::Duration};

use id_discovery::daemon::{Bucket, Rate};
use id_proto::PeerState;
use id_render::sanitize;
use tokio::time::{Instant, sleep_until};
use tracing::info;

use crate::{Node, PeerEvent};

/// The rate limit of log lines, applied separately to arrivals and departures. Origin: a guess. A
/// whole rack can fail at once, and journald allows 10,000 lines in 30 s.
const RATE: Rate = Rate { burst: 100, gap: Duration::from_secs(1) };
/// Delay from the first omitted line until the number of omitted lines is logged. Origin: a guess.
const SUMMARY_DELAY: Duration = Duration::from_secs(10);

/// Logs the node's events. Never returns.
pub(crate) async fn run(node: &Node) {
    let (mut events, started, mut limit) = (node.events(), Instant::now(), RateLimiter::default());
    // Track suspected peers, because `Back` also reports a refuted suspicion, which must not be
    // logged as a join.
    let mut suspects = BTreeSet::new();
    loop {
        let event = tokio::select! {
            event = events.next() => event,
            () = sleep_until(started + limit.summary_at), if limit.n_omitted > 0 => {
                let n_omitted = std::mem::take(&mut limit.n_omitted);
                info!(event = "members_omitted", n_omitted, "more members have joined or gone: see `id-cli peers`");
                continue;
            }
        };
        let (peer, event, verb) = match event {
            Some(PeerEvent::Up(peer)) => (peer, "member_joined", "has joined"),
            // A new member learns the others from the member that admitted it, so its first event
            // for each is `Back` instead of `Up`.
            Some(PeerEvent::Back(peer)) if !suspects.remove(&peer.id) => {
                (peer, "member_joined", "is up")
            }
            Some(PeerEvent::Left(peer)) => (peer, "member_left", "has left"),
            Some(PeerEvent::Lost(peer)) => match peer.state() {
                PeerState::Revoked => (peer, "member_left", "was revoked"),
                PeerState::OutOfReach => (peer, "member_lost", "is out of reach"),
                _ => (peer, "member_lost", "is lost"),
            },
            Some(PeerEvent::Suspect(peer)) => {
                suspects.insert(peer.id);
                continue;
            }
            Some(PeerEvent::Missed(n)) => {
                suspects.clear();
                limit.omit(n, started.elapsed());
                continue;
            }
            Some(_) => continue,
            None => return pending().await,
        };
        suspects.remove(&peer.id);
        if limit.admits(peer.state(), started.elapsed()) {
            let id = peer.id.fmt_short().to_string();
            let name = sanitize::text(peer.name().unwrap_or(&id));
            info!(event, name = &*name, peer = %peer.id, "a member {verb}");
        }
    }
}

/// A rate limiter for log lines. It has separate token buckets for arrivals and departures, so that
/// the many joins at the start of a large network cannot suppress the line about a loss.
#[derive(Debug, Default)]
struct RateLimiter {
    arrivals: Bucket,
    departures: Bucket,
    n_omitted: u64,
    summary_at: Duration,
}

impl RateLimiter {
    fn admits(&mut self, state: PeerState, now: Duration) -> bool {
        let bucket = if state.is_present() { &mut self.arrivals } else { &mut self.departures };
        let is_admitted = bucket.take(RATE, now);
        self.omit((!is_admitted).into(), now);
        is_admitted
    }

    fn omit(&mut self, n_lines: u64, now: Duration) {
        if self.n_omitted == 0 {
            self.summary_at = now + SUMMARY_DELAY;
        }
        self.n_omitted += n_lines;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_of_joins_is_counted_and_hides_no_loss() {
        let (mut limit, now) = (RateLimiter::default(), Duration::ZERO);
        assert_eq!((0..1000).filter(|_| limit.admits(PeerState::Here, now)).count(), 100);
        assert!(limit.admits(PeerState::Lost, now));
        assert!(limit.admits(PeerState::Here, RATE.gap));
        assert_eq!((limit.n_omitted, limit.summary_at), (900, SUMMARY_DELAY));
    }
}
