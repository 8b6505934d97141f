//! Decides when an operator's node replaces the secret by itself.
//!
//! Lists, files and library calls need only the secret, so a machine whose lease has ended keeps
//! them until the secret changes. A change is useless while that machine can return by its
//! invitation, and it cuts off the clients that have only a ticket. The node therefore acts only on
//! [stranded](crate::roster::Roster::stranded) machines, and gives notice first. Each notice
//! begins after the previous change, which bounds their rate.

use std::time::Duration;

use id_proto::{Network, NetworkTag, SecretState};

use super::{
    Peers, Surroundings,
    freshness::{Attendance, REVIEW_INTERVAL},
};
use crate::keyring::Secrets;

/// A node replaces the secret only after it has been in touch with the network for this fraction of
/// the notice. After an absence, running members seem stranded until their renewals arrive. Origin:
/// it is ten minutes of a day, twenty times as long as a node needs to find the running members.
const CONTACT_DIVISOR: u32 = 144;

/// The state of automatic changes of the secret that outlasts a restart. Times are Unix seconds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RekeyPlan {
    /// The valid secrets, the oldest first, each with the time since which members can fetch it.
    pub secrets: Vec<(NetworkTag, u64)>,
    /// When the node replaces them.
    pub due: Option<u64>,
}

impl RekeyPlan {
    /// Returns the plan for the keyring with these `networks` and this `version`. The date is
    /// dropped if the oldest secret was removed.
    #[must_use]
    pub fn following(&self, networks: &[(Network, SecretState)], version: u64, now: u64) -> Self {
        // A version is the time of the keyring's signature in milliseconds, unless a clock was
        // ahead. It dates only the newest secret. Another unknown one is newer than all known ones.
        let newest = networks.last().map(|(network, _)| (network.tag(), version / 1000));
        let earliest = self.secrets.iter().map(|(_, since)| *since).max().unwrap_or(0);
        let dated = |tag: NetworkTag| {
            let known = self.secrets.iter().copied().chain(newest).find(|it| it.0 == tag);
            (tag, known.map_or(earliest, |(_, since)| since).min(now))
        };
        let valid = networks.iter().filter(|(_, state)| *state != SecretState::Removed);
        let secrets: Vec<_> = valid.map(|(network, _)| dated(network.tag())).collect();
        let oldest = |all: &[(NetworkTag, u64)]| all.first().map(|(tag, _)| *tag);
        Self { due: self.due.filter(|_| oldest(&secrets) == oldest(&self.secrets)), secrets }
    }

    /// Returns the time after which a member may have fetched a secret that is still valid.
    pub fn since(&self) -> u64 {
        self.secrets.iter().map(|(_, since)| *since).min().unwrap_or(0)
    }
}

/// The result of a review, with the number of stranded machines that may hold the secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Decision {
    /// Warn that the secret will be replaced in this many seconds.
    Warn { n_holders: usize, secs_left: u64 },
    /// Replace the secret.
    Replace { n_holders: usize, method: Method },
}

/// How the secret is replaced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    /// Complete the change that an operator has begun. No stranded machine has its secret, and
    /// programs may have it already.
    Finish,
    /// Generate a secret, and close the expired invitations so that no lease by them can be forged.
    Close,
    /// Only generate a secret. A missing permanent member may know of running members, which a
    /// closure would expel.
    Generate,
}

/// The schedule of automatic changes of the secret.
#[derive(Debug, Default)]
pub(super) struct Rekey {
    pub(super) plan: RekeyPlan,
    /// When to review the plan again, unless the keyring no longer has this version.
    next: Option<(Duration, u64)>,
    /// Since when this node has been the senior running operator, and in touch with the network.
    responsible_since: Option<Duration>,
    /// The date of which this run has warned.
    warned: Option<u64>,
}

impl Rekey {
    pub(super) fn new(plan: RekeyPlan) -> Self {
        Self { plan, ..Self::default() }
    }

    /// Returns when to call [`Self::review`], in monotonic time.
    pub(super) fn due(&self) -> Option<Duration> {
        self.next.map(|(at, _)| at)
    }

    /// Updates the plan. Call it after each review of the roster's currency. Without a `notice`,
    /// the node keeps the secret.
    pub(super) fn review(
        &mut self,
        secrets: &Secrets,
        notice: Option<Duration>,
        at: &Surroundings<'_, impl Peers>,
    ) -> Option<Decision> {
        let (me, mono, now) = (secrets.me(), at.now.mono, at.now.unix.as_secs());
        let Some((roster, notice)) = secrets.roster().zip(notice) else {
            self.plan.due = None;
            return self.pause();
        };
        if !roster.operators().contains(&me) {
            self.plan.due = None;
            return self.pause();
        }
        if !secrets.is_current() || !at.peers.has_joined() || !roster.has_reusable() {
            return self.pause();
        }
        if self.next.is_some_and(|(next, version)| mono < next && version == secrets.version()) {
            return None;
        }
        self.next = Some((mono + REVIEW_INTERVAL.min(notice), secrets.version()));

        // A roster stays current when its node is cut off with a few members.
        let responsible_since = self.responsible_since.take().unwrap_or(mono);
        let has_keyring = secrets.keyring().is_some() && secrets.unfinished().is_empty();
        let attendance = Attendance::of(roster, &me, at.peers, now);
        if !has_keyring || !attendance.may_decide() {
            return None;
        }
        self.plan = self.plan.following(secrets.networks(), secrets.version(), now);
        let mut seniors = roster.operators().iter().take_while(|it| **it != me);
        if seniors.any(|it| at.peers.sighting(it).is_some()) {
            self.plan.due = None;
            return None;
        }
        self.responsible_since = Some(responsible_since);

        let n_holders = roster.stranded(self.plan.since(), now).len();
        let latest = now + notice.as_secs();
        self.plan.due = (n_holders > 0).then(|| self.plan.due.map_or(latest, |it| it.min(latest)));
        let due = self.plan.due?;
        if now >= due && mono >= responsible_since + notice / CONTACT_DIVISOR {
            self.plan.due = None;
            let newest = self.plan.secrets.last().map_or(0, |(_, since)| *since);
            let method = if roster.stranded(newest, now).is_empty() {
                Method::Finish
            } else if attendance.is_complete() {
                Method::Close
            } else {
                Method::Generate
            };
            return Some(Decision::Replace { n_holders, method });
        }
        let secs_left = due.saturating_sub(now);
        (self.warned.replace(due) != Some(due)).then_some(Decision::Warn { n_holders, secs_left })
    }

    /// Suspends the reviews, and keeps the plan.
    fn pause(&mut self) -> Option<Decision> {
        (self.next, self.responsible_since) = (None, None);
        None
    }
}

#[cfg(test)]
mod tests {
    use SecretState::{Accepted, Removed, Used};

    use super::*;

    /// Follows a keyring with `states`, which was signed at `signed_at`.
    fn follow(plan: &RekeyPlan, states: &[SecretState], signed_at: u64, now: u64) -> RekeyPlan {
        let network = |n: u8| Network::derive("office", &n.to_string()).unwrap();
        let networks: Vec<_> = (0..).zip(states).map(|(n, it)| (network(n), *it)).collect();
        plan.following(&networks, signed_at * 1000, now)
    }

    #[test]
    fn secret_is_dated_by_its_addition() {
        let first = RekeyPlan { due: Some(99), ..follow(&RekeyPlan::default(), &[Used], 10, 15) };
        let added = follow(&first, &[Used, Accepted], 20, 25);
        assert_eq!((added.since(), added.due), (10, Some(99)));
        let abandoned = follow(&added, &[Used, Removed], 30, 35);
        assert_eq!((abandoned.since(), abandoned.due), (10, Some(99)));
        let replaced = follow(&added, &[Removed, Used], 30, 35);
        assert_eq!((replaced.since(), replaced.due), (20, None));
    }

    #[test]
    fn version_from_the_future_does_not_hide_later_leases() {
        let seen = follow(&RekeyPlan::default(), &[Used], 9000, 15);
        assert_eq!(follow(&seen, &[Used], 9000, 500).since(), 15);
    }
}
