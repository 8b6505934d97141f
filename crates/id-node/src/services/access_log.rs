//! Logs the callers that use a service or are refused, at a bounded rate.

use std::time::Duration;

use id_discovery::daemon::Rate;
use id_proto::{
    iroh_base::PublicKey,
    services::{ServiceName, wire::Refusal},
};
use id_render::sanitize;
use tracing::{info, warn};

use super::{Shared, access::Identity, lock, throttle::Throttle};

/// The rate of each kind of line. Origin: a guess; an upgrade may shut out a few dozen unlisted nodes at once.
const RATE: Rate = Rate { burst: 32, gap: Duration::from_secs(2) };
/// How long a line is not repeated, so that one caller's retries hide no other caller. Origin: a
/// guess.
const REPEAT_AFTER: Duration = Duration::from_secs(60);

/// The reason why a node may not use a service, or is not chosen as its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Cause {
    LostRoster,
    UnlistedCaller,
    UnlistedHost,
    /// No entry of `allow` matches the caller, whose name is not vouched for.
    UnvouchedName,
    /// No entry of `allow` matches the caller.
    Rule,
    NotForwarded,
}

impl Cause {
    /// Returns why the allow list of a service, which may be empty, has refused `caller`.
    fn of(caller: &Identity) -> Self {
        if !caller.is_entitled {
            Self::UnlistedCaller
        } else if caller.is_on_roster && caller.name.is_some() && !caller.is_vouched {
            Self::UnvouchedName
        } else {
            Self::Rule
        }
    }

    fn describe(self, peer: PublicKey) -> String {
        match self {
            Self::LostRoster => "this machine's roster was damaged: start a member that has the \
                                 roster with all revocations, or restore a backup"
                .to_owned(),
            Self::UnlistedCaller => format!(
                "the caller is not on the roster: invite it, run `id-cli members admit {peer}` on \
                 an operator, or give the service allow=* for every holder of the secret. If \
                 `id-cli members` lists it elsewhere, check this machine's clock"
            ),
            Self::UnlistedHost => format!(
                "only nodes that are not on the roster offer the service: invite them, or run \
                 `id-cli members admit {peer}` on an operator"
            ),
            Self::UnvouchedName => format!(
                "the caller has chosen a name that rules ignore: run `id-cli members admit {peer} \
                 --name NAME` on an operator, or give the service a further allow={peer}"
            ),
            Self::Rule => format!(
                "no allow= of the service matches the caller: add allow={peer}, and repeat the others"
            ),
            Self::NotForwarded => "the service has forward=false: set forward=true".to_owned(),
        }
    }
}

/// The rate limiters, one for each kind of line, so that no kind can hide another.
#[derive(Debug, Default)]
pub(super) struct AccessLog {
    used: RateLimiter<()>,
    denied: RateLimiter<Cause>,
    unavailable: RateLimiter<String>,
}

/// A rate limiter for lines about a peer, a service, and a detail `T`. Sans-IO.
#[derive(Debug)]
struct RateLimiter<T> {
    throttle: Throttle<(PublicKey, ServiceName, T)>,
    n_omitted: u64,
}

impl<T: Ord> Default for RateLimiter<T> {
    fn default() -> Self {
        Self { throttle: Throttle::new(RATE, REPEAT_AFTER), n_omitted: 0 }
    }
}

impl<T: Ord> RateLimiter<T> {
    /// Returns the number of lines that were omitted since the last line, if `line` is to be
    /// logged.
    fn admit(&mut self, line: (PublicKey, ServiceName, T), now: Duration) -> Option<u64> {
        if !self.throttle.admits(line, now) {
            self.n_omitted += 1;
            return None;
        }
        Some(std::mem::take(&mut self.n_omitted))
    }
}

impl Shared {
    /// Logs that this node has connected `caller` to the backend of `service`.
    pub(super) fn log_use(&self, caller: PublicKey, service: &ServiceName) {
        let admitted =
            lock(&self.access_log).used.admit((caller, service.clone(), ()), self.uptime());
        if let Some(n_omitted) = admitted {
            let name = self.name_of(caller);
            info!(event = "service_used", %service, name, peer = %caller, n_omitted, "a member has connected");
        }
    }

    /// Logs that this node has refused `caller`. Only a refusal by an access rule is a warning.
    pub(super) fn log_refusal(&self, caller: PublicKey, service: &ServiceName, refusal: Refusal) {
        let directory = self.directory();
        let cause = match refusal {
            Refusal::NotAllowed if directory.has_lost_roster() => Cause::LostRoster,
            Refusal::NotAllowed => Cause::of(&directory.identity(caller)),
            Refusal::NotForwarded => Cause::NotForwarded,
            _ => return self.log_unavailable(caller, service, refusal),
        };
        self.log(caller, service, cause);
    }

    /// Logs that this node has found no instance of `service`, although an unlisted node offers it.
    pub(super) fn log_unlisted_host(&self, service: &ServiceName) {
        let directory = self.directory();
        let cause =
            if directory.has_lost_roster() { Cause::LostRoster } else { Cause::UnlistedHost };
        if let Some(host) = directory.unlisted_hosts(service).first() {
            self.log(*host, service, cause);
        }
    }

    fn log_unavailable(&self, peer: PublicKey, service: &ServiceName, refusal: Refusal) {
        let line = (peer, service.clone(), refusal.to_string());
        let admitted = lock(&self.access_log).unavailable.admit(line, self.uptime());
        if let Some(n_omitted) = admitted {
            let name = self.name_of(peer);
            info!(event = "service_refused", %service, name, %peer, n_omitted, "{refusal}");
        }
    }

    fn log(&self, peer: PublicKey, service: &ServiceName, cause: Cause) {
        let admitted =
            lock(&self.access_log).denied.admit((peer, service.clone(), cause), self.uptime());
        if let Some(n_omitted) = admitted {
            let name = self.name_of(peer);
            warn!(event = "service_refused", %service, name, %peer, n_omitted, "{}", cause.describe(peer));
        }
    }

    /// Returns the name of a member, or else its short id.
    fn name_of(&self, peer: PublicKey) -> String {
        let name = self.directory().identity(peer).name;
        name.map_or_else(|| peer.fmt_short().to_string(), |it| sanitize::text(&it).into_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::access::tests::member, *};

    #[test]
    fn retries_hide_no_other_caller() {
        let line = |n| (member(n, "", "").id, "db".parse().unwrap(), Cause::UnlistedCaller);
        let (mut log, now) = (RateLimiter::default(), Duration::ZERO);
        assert_eq!((0..1000).filter_map(|_| log.admit(line(1), now)).count(), 1);
        assert_eq!(log.admit(line(2), now), Some(999));
        assert_eq!((3..=255).filter_map(|n| log.admit(line(n), now)).count(), 30);
        assert_eq!(log.admit(line(1), REPEAT_AFTER), Some(223));
    }
}
