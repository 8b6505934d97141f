//! Decides which holders of the secret are entitled to services: to use those without an access
//! rule, and to be chosen as their hosts.

use id_proto::{iroh_base::PublicKey, limits::MAX_CLOCK_SKEW};

use super::{keyring::Secrets, roster::Roster, trust::Peers};

/// A snapshot of the nodes that are entitled to services. The default is that of a network without
/// a roster, in which every holder of the secret is.
#[derive(Debug, Clone, Default)]
pub struct Entitlements {
    roster: Option<Roster>,
    has_lost_roster: bool,
    /// The Unix time in seconds.
    now: u64,
    /// The roster by a permanent member's clock, and a time on that clock.
    attested: Option<(Roster, u64)>,
    attester: Option<PublicKey>,
}

impl Entitlements {
    /// Determines the entitlements at the Unix time `now`, in seconds.
    pub fn of(secrets: &Secrets, peers: &impl Peers, now: u64) -> Self {
        let has_same_time = |peer: PublicKey| {
            peers.sighting(&peer).is_some_and(|it| {
                it.signed_at.abs_diff(now) <= (it.lifetime + MAX_CLOCK_SKEW).as_secs()
            })
        };
        // The other member's clock may be the wrong one, so it counts only while this node is
        // connected, and no peer confirms its time.
        let is_in_doubt = !peers.is_isolated() && !peers.present().any(has_same_time);
        let doubted = if is_in_doubt { secrets.roster() } else { None };
        let attester = doubted.and_then(|roster| {
            let is_fit = |id: &&PublicKey| {
                **id != secrets.me()
                    && roster.member(id, now).is_some_and(|it| it.expires.is_none())
            };
            peers.neighbours().iter().chain(roster.operators()).find(is_fit).copied()
        });
        Self {
            roster: secrets.roster().cloned(),
            has_lost_roster: secrets.has_lost_roster(),
            now,
            attested: doubted.and_then(|it| it.attested(now)),
            attester,
        }
    }

    /// Returns the node's own roster.
    pub fn roster(&self) -> Option<&Roster> {
        self.roster.as_ref()
    }

    /// Returns whether the node waits for a copy of its damaged roster. No node is entitled then.
    pub fn has_lost_roster(&self) -> bool {
        self.has_lost_roster
    }

    /// Returns a permanent member from which to pull the running leases, if this node's clock may
    /// be wrong.
    pub fn attester(&self) -> Option<PublicKey> {
        self.attester
    }

    /// Returns a roster that has `node` as a member, and the Unix time at which it does.
    pub fn listing(&self, node: &PublicKey) -> Option<(&Roster, u64)> {
        let own = self.roster.as_ref().map(|it| (it, self.now));
        let attested = self.attested.as_ref().map(|(roster, time)| (roster, *time));
        own.into_iter().chain(attested).find(|(roster, time)| roster.member(node, *time).is_some())
    }

    /// Returns whether `node` is entitled, given that it holds the secret.
    pub fn includes(&self, node: &PublicKey) -> bool {
        self.listing(node).is_some() || self.roster.is_none() && !self.has_lost_roster
    }
}
