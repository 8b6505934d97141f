//! Decides when the connection to one hub is dialled, probed and given up. Sans-IO.

use std::time::Duration;

use crate::hubs::Login;

/// The first and the longest pause between two dials. Origin: a guess, and the longest with which a
/// hub is used again within 15 s of its return.
const MIN_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(8);
/// Timeout of a dial with its login. Origin: the hub's own timeout, and a repeated SYN.
const DIAL_TIMEOUT: Duration = Duration::from_secs(6);
/// A hub that is silent this long gets a ping. Origin: iroh's interval, which hubs expect.
const IDLE_INTERVAL: Duration = Duration::from_secs(15);
/// The same after frames that should have had a response. Origin: a guess; two pings of a gossip link.
const RESPONSE_TIME: Duration = Duration::from_secs(2);
/// The number of frames that should have a response. Origin: the first may be an acknowledgement.
const MIN_UNANSWERED: u8 = 2;
/// A hub whose pong is this late is avoided. Origin: one retransmission by TCP.
const STALL_TIME: Duration = Duration::from_secs(1);
/// A hub whose pong is this late is dialled again. Origin: twice iroh's timeout, to spare a busy hub.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// What the driver of a [`Link`] must do.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    /// Connect, and log in.
    Dial,
    /// Send a ping.
    Ping,
    /// The hub is slow to respond. Fail the connection if its local address is gone.
    Stalled,
    /// Fail the dial or the connection.
    Close,
}

/// The state of the connection to one hub.
#[derive(Debug)]
pub struct Link {
    phase: Phase,
    /// The time of the phase's effect.
    due: Duration,
    login: Login,
    backoff: Duration,
    /// The shortest round trip of this connection, and its start.
    rtt: Duration,
    opened_at: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    Waiting,
    Dialling,
    Open { n_unanswered: u8 },
    Pinged,
    Stalled,
}

impl Default for Link {
    fn default() -> Self {
        Self {
            phase: Phase::Waiting,
            due: Duration::ZERO,
            login: Login::Pending,
            backoff: MIN_BACKOFF,
            rtt: Duration::MAX,
            opened_at: Duration::ZERO,
        }
    }
}

impl Link {
    /// Returns the result of the last dial.
    pub fn login(&self) -> Login {
        self.login
    }

    /// Returns the round trip to the hub, if it is responsive.
    pub fn rtt(&self) -> Option<Duration> {
        matches!(self.phase, Phase::Open { .. } | Phase::Pinged).then_some(self.rtt)
    }

    /// Returns the time of the next effect.
    pub fn due(&self) -> Duration {
        self.due
    }

    /// Returns the effect that is due. [`Effect::Close`] repeats until [`Self::on_failed`] is called.
    pub fn poll(&mut self, now: Duration) -> Option<Effect> {
        let (phase, wait, effect) = match self.phase {
            _ if now < self.due => return None,
            Phase::Waiting => (Phase::Dialling, DIAL_TIMEOUT, Effect::Dial),
            Phase::Open { .. } => (Phase::Pinged, STALL_TIME + self.rtt, Effect::Ping),
            Phase::Pinged => (Phase::Stalled, PING_TIMEOUT - STALL_TIME, Effect::Stalled),
            Phase::Dialling | Phase::Stalled => return Some(Effect::Close),
        };
        (self.phase, self.due) = (phase, now + wait);
        Some(effect)
    }

    /// Records a successful login.
    pub fn on_opened(&mut self, rtt: Duration, now: Duration) {
        (self.login, self.rtt, self.opened_at) = (Login::Active, rtt, now);
        self.on_heard(now);
    }

    /// Records the end of a dial or a connection. `random` is in `0.0..1.0`.
    pub fn on_failed(&mut self, login: Login, now: Duration, random: f64) {
        // A hub that closes each connection at once must not be dialled in a loop.
        if self.login == Login::Active && now >= self.opened_at + MAX_BACKOFF {
            *self = Self::default();
            return;
        }
        (self.phase, self.login) = (Phase::Waiting, login);
        self.due = now + self.backoff.mul_f64(0.5 + random / 2.0);
        self.backoff = MAX_BACKOFF.min(2 * self.backoff);
    }

    /// Ends the pause before the next dial.
    pub fn retry(&mut self) {
        if self.phase == Phase::Waiting {
            self.due = Duration::ZERO;
        }
    }

    /// Records a frame from the hub.
    pub fn on_heard(&mut self, now: Duration) {
        (self.phase, self.due) = (Phase::Open { n_unanswered: 0 }, now + IDLE_INTERVAL);
    }

    /// Records the round trip of a ping.
    pub(crate) fn on_pong(&mut self, rtt: Duration) {
        self.rtt = self.rtt.min(rtt);
    }

    /// Records a frame for a peer.
    pub fn on_sent(&mut self, now: Duration) {
        if let Phase::Open { n_unanswered } = &mut self.phase {
            *n_unanswered = n_unanswered.saturating_add(1);
            if *n_unanswered == MIN_UNANSWERED {
                self.due = self.due.min(now + RESPONSE_TIME);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the next effect, and its time in seconds.
    fn next(link: &mut Link) -> (Effect, f64) {
        let now = link.due();
        (link.poll(now).unwrap(), now.as_secs_f64())
    }

    fn opened() -> Link {
        let mut link = Link::default();
        next(&mut link);
        link.on_opened(Duration::ZERO, Duration::ZERO);
        link
    }

    #[test]
    fn silent_hub_is_avoided_and_then_dialled_again() {
        let mut link = opened();
        link.on_sent(Duration::ZERO);
        assert_eq!(link.due(), IDLE_INTERVAL);
        link.on_sent(Duration::from_secs(1));
        assert_eq!((next(&mut link), link.rtt().is_some()), ((Effect::Ping, 3.0), true));
        assert_eq!((next(&mut link), link.rtt()), ((Effect::Stalled, 4.0), None));
        assert_eq!(next(&mut link), (Effect::Close, 13.0));
        link.on_failed(Login::Failed, Duration::from_secs(13), 0.0);
        assert_eq!(link.login(), Login::Pending);
        assert_eq!(link.poll(Duration::from_secs(13)), Some(Effect::Dial));
    }

    #[test]
    fn hub_that_closes_at_once_is_dialled_with_backoff() {
        let (mut link, mut now, mut pauses) = (opened(), Duration::ZERO, Vec::new());
        for _ in 0..7 {
            link.on_failed(Login::Failed, now, 1.0);
            pauses.push((link.due() - std::mem::replace(&mut now, link.due())).as_millis());
            next(&mut link);
            link.on_opened(Duration::ZERO, now);
        }
        assert_eq!(pauses, [250, 500, 1000, 2000, 4000, 8000, 8000]);
    }
}
