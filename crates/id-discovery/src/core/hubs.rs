//! Chooses the hubs that a node uses, and schedules their checks.
//!
//! | state | the hub | next check |
//! |---|---|---|
//! | `Unchecked` | was just listed, or is remembered from the last run | at once |
//! | `Up` | has proved its key at an address, and serves its relay there | each minute; each second while it is in doubt |
//! | `Faulty` | does not relay at an address where it has proved its key | with backoff, or when something changes |
//! | `Unreachable` | does not respond | the same |
//!
//! Dropping a hub closes the connections through it. A failed check may be the fault of this node's own
//! line, so a hub is dropped only if another one then responds, and it fails again after that.
//!
//! All members doubt an overloaded hub at the same time, and their checks would keep it overloaded. In
//! a large network, the checks are therefore spread out, and their shortest interval grows.

use std::{net::SocketAddr, time::Duration};

use id_client::AddressPolicy;
use id_proto::{
    PeerState,
    hub::{self, Hub, MAX_HUBS},
    iroh_base::PublicKey,
};

use super::{View, roster::Roster, scale::LARGE};

/// The first and the longest interval between checks. Origin: a fifth of the failure timeout, and a
/// guess; a check of a working hub is one HTTP request.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// In a large network, the shortest interval is this much longer for each further peer. Origin: a hub
/// then gets ten checks a second, which take 4 % of a core.
const INTERVAL_PER_PEER: Duration = Duration::from_millis(100);
/// An urgent check starts at a random time within this fraction of that extra time, and of at most
/// [`MAX_SPREAD`]. Origin: a guess; a failover among 100 takes 2 s longer.
const SPREAD_DIVISOR: u32 = 4;
const MAX_SPREAD: Duration = Duration::from_secs(10);
/// Maximum number of hubs that are checked. Origin: a spare for each hub in use.
const MAX_CHECKED: usize = 2 * MAX_HUBS;

/// The result of a hub's last check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HubState {
    /// No check has ended yet.
    Unchecked,
    /// Its relay responds at this address.
    Up(SocketAddr),
    /// It has proved its key at this address, but does not relay there.
    Faulty(SocketAddr, Fault),
    /// It responds at none of its addresses.
    Unreachable,
}

/// The result of a request to a hub's TCP port that shows no working relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    PortClosed,
    /// A server responds that is not this hub, such as the same machine with a new key.
    OtherServer,
    /// The hub responds, but a proxy in front of it passes no WebSocket.
    NoWebSocket,
}

/// The evidence that a hub has failed, and not this node's line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Failure {
    None,
    /// Its last check has failed.
    Unconfirmed,
    /// Another hub has responded since.
    Witnessed,
    /// A check has started after that.
    Confirming,
    /// That check has failed too.
    Confirmed,
}

/// A member that announces itself as a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Candidate {
    pub(crate) id: PublicKey,
    pub(crate) name: Option<String>,
    /// Its announced addresses that may be dialled.
    pub(crate) addrs: Vec<SocketAddr>,
    /// Whether it is suspected, out of reach or gone.
    pub(crate) is_in_doubt: bool,
    /// Whether it is an operator, which is trusted to announce only its own addresses.
    pub(crate) is_operator: bool,
}

/// A hub, and what this node knows of it.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(crate) candidate: Candidate,
    pub(crate) state: HubState,
    /// The last address at which it was up. This needs no new proof, so it works without UDP.
    pub(crate) proven: Option<SocketAddr>,
    /// Whether it has denied this node's last login.
    pub(crate) is_refusing: bool,
    failure: Failure,
    /// `None` while a check runs.
    due: Option<Duration>,
    interval: Duration,
    /// The earliest time of the next check, except for the steps of a failover.
    free_at: Duration,
    pace: Pace,
}

/// The delays of checks in a large network.
#[derive(Debug, Default, Clone, Copy)]
struct Pace {
    /// The least time from one check of a hub to the next.
    gap: Duration,
    /// This node's delay of an urgent check.
    offset: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct HubTable(Vec<Known>);

impl HubTable {
    /// Starts with the hubs of the last run.
    pub(crate) fn new(remembered: impl IntoIterator<Item = Hub>) -> Self {
        let known = |Hub { id, addr }| Known {
            proven: Some(addr),
            ..Known::new(Candidate {
                id,
                name: None,
                addrs: Vec::new(),
                is_in_doubt: true,
                is_operator: false,
            })
        };
        Self(remembered.into_iter().take(MAX_HUBS).map(known).collect())
    }

    pub(crate) fn known(&self) -> &[Known] {
        &self.0
    }

    /// Adopts the `listed` hubs, best first. Other hubs stay, in doubt, while `may_return` holds.
    pub(crate) fn update(
        &mut self,
        listed: Vec<Candidate>,
        may_return: impl Fn(&PublicKey) -> bool,
        now: Duration,
    ) {
        let mut before = std::mem::take(&mut self.0);
        let absent = before.iter().filter(|it| it.proven.is_some()).map(|it| &it.candidate);
        let absent = absent.filter(|old| listed.iter().all(|it| it.id != old.id));
        let absent = absent.filter(|it| may_return(&it.id));
        let absent: Vec<_> =
            absent.map(|it| Candidate { is_in_doubt: true, ..it.clone() }).collect();
        for candidate in listed.into_iter().chain(absent).take(MAX_CHECKED) {
            let old = before.iter().position(|it| it.candidate.id == candidate.id);
            let mut known =
                old.map_or_else(|| Known::new(candidate.clone()), |at| before.remove(at));
            if known.candidate != candidate {
                known.candidate = candidate;
                known.hurry(now);
            }
            self.0.push(known);
        }
    }

    /// Adapts the checks to a network of `n_peers`. `random` is this node's constant in `0.0..1.0`.
    pub(crate) fn set_size(&mut self, n_peers: usize, random: f64) {
        let gap = MAX_INTERVAL.min(INTERVAL_PER_PEER * n_peers.saturating_sub(LARGE) as u32);
        let offset = MAX_SPREAD.min(gap / SPREAD_DIVISOR).mul_f64(random);
        self.0.iter_mut().for_each(|it| it.pace = Pace { gap, offset });
    }

    /// Checks all hubs soon, because this node's addresses or its relay connection have changed.
    pub(crate) fn hurry(&mut self, now: Duration) {
        self.0.iter_mut().for_each(|it| it.hurry(now));
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        self.0.iter().filter_map(|it| it.due).min()
    }

    /// Returns the hubs to check now.
    pub(crate) fn start_checks(&mut self, now: Duration) -> Vec<Known> {
        let start = |hub: &mut Known| {
            hub.due.take_if(|at| now >= *at)?;
            if hub.failure == Failure::Witnessed {
                hub.failure = Failure::Confirming;
            }
            Some(hub.clone())
        };
        self.0.iter_mut().filter_map(start).collect()
    }

    /// Records which hub, if any, has denied this node's last login.
    pub(crate) fn on_login(&mut self, denied_by: Option<PublicKey>) {
        self.0.iter_mut().for_each(|it| it.is_refusing = Some(it.candidate.id) == denied_by);
    }

    pub(crate) fn on_checked(&mut self, id: PublicKey, state: HubState, now: Duration) {
        let Some(known) = self.0.iter_mut().find(|it| it.candidate.id == id) else { return };
        known.state = state;
        let wait = match state {
            HubState::Up(addr) => {
                (known.proven, known.interval) = (Some(addr), MIN_INTERVAL);
                if known.candidate.is_in_doubt { MIN_INTERVAL } else { MAX_INTERVAL }
            }
            _ => {
                let next = MAX_INTERVAL.min(2 * known.interval);
                std::mem::replace(&mut known.interval, next)
            }
        };
        let before = known.failure;
        known.failure = match (state, before) {
            (HubState::Up(_), _) => Failure::None,
            (_, Failure::None) if known.proven.is_some() => Failure::Unconfirmed,
            (_, Failure::Confirming) => Failure::Confirmed,
            (_, unchanged) => unchanged,
        };
        known.free_at = now + known.pace.gap;
        let next = known.free_at.max(now + wait);
        known.due = Some(if known.failure == Failure::Witnessed { now } else { next });
        match (before, known.failure) {
            _ if matches!(state, HubState::Up(_)) => self.on_witness(now),
            (Failure::None, Failure::Unconfirmed) => self.seek_witness(now),
            _ => {}
        }
    }

    /// Checks the failed hubs again, since this node's line works.
    fn on_witness(&mut self, now: Duration) {
        for hub in self.0.iter_mut().filter(|it| it.failure == Failure::Unconfirmed) {
            hub.failure = Failure::Witnessed;
            hub.check_by(now);
        }
    }

    /// Checks the working hubs after one has failed. The line may be down again, which voids the
    /// evidence against the others.
    fn seek_witness(&mut self, now: Duration) {
        for hub in &mut self.0 {
            match hub.failure {
                Failure::None if hub.is_up() => hub.check_by(now),
                Failure::Witnessed | Failure::Confirming => hub.failure = Failure::Unconfirmed,
                _ => {}
            }
        }
    }

    /// Returns the hubs that have been up, best first.
    pub(crate) fn proven(&self) -> Vec<Hub> {
        self.0.iter().filter_map(Known::hub).take(MAX_HUBS).collect()
    }

    /// Returns the hubs to use. If none is up, this node may be the one that is offline, so all stay.
    pub(crate) fn usable(&self) -> Vec<Hub> {
        let has_spare = self.0.iter().any(Known::is_up);
        let usable = self.0.iter().filter(|it| it.failure != Failure::Confirmed || !has_spare);
        usable.filter_map(Known::hub).take(MAX_HUBS).collect()
    }
}

impl Known {
    fn new(candidate: Candidate) -> Self {
        let (state, due) = (HubState::Unchecked, Some(Duration::ZERO));
        let failure = Failure::None;
        Self {
            candidate,
            state,
            proven: None,
            is_refusing: false,
            failure,
            due,
            interval: MIN_INTERVAL,
            free_at: Duration::ZERO,
            pace: Pace::default(),
        }
    }

    fn is_up(&self) -> bool {
        matches!(self.state, HubState::Up(_))
    }

    /// Returns whether the hub relays for this node.
    pub(crate) fn relays(&self) -> bool {
        self.is_up() && !self.is_refusing
    }

    /// Returns whether its running check only confirms a failure, and so may be brief.
    pub(crate) fn is_confirming(&self) -> bool {
        self.failure == Failure::Confirming
    }

    fn hub(&self) -> Option<Hub> {
        Some(Hub { id: self.candidate.id, addr: self.proven? })
    }

    /// Returns whether many other members may be checking the hub too.
    pub(crate) fn is_crowded(&self) -> bool {
        !self.pace.gap.is_zero()
    }

    fn hurry(&mut self, now: Duration) {
        self.check_by(self.free_at.max(now + self.pace.offset));
    }

    fn check_by(&mut self, at: Duration) {
        self.interval = MIN_INTERVAL;
        self.due = self.due.map(|due| due.min(at));
    }
}

/// Returns the hubs in `view`, this node included, in the same order on all nodes: operators by
/// seniority, and then the other members by id.
pub(crate) fn listed(
    view: &View,
    roster: Option<&Roster>,
    policy: &AddressPolicy,
    unix: u64,
) -> Vec<Candidate> {
    let peers = view.visible().filter(|it| it.announcement.tag(hub::TAG).is_some());
    let peers = peers.map(|it| (&it.announcement, view.peer(it).state() != PeerState::Here));
    let own = view.own.tag(hub::TAG).map(|_| (&view.own, false));
    let operators = roster.map_or(&[][..], Roster::operators);
    let mut all: Vec<_> = own
        .into_iter()
        .chain(peers)
        .filter(|(it, _)| roster.is_none_or(|roster| roster.member(&it.node_id, unix).is_some()))
        .map(|(it, is_in_doubt)| Candidate {
            id: it.node_id,
            name: it.name.clone(),
            addrs: policy.select(it.endpoint_addr()).ip_addrs().copied().collect(),
            is_in_doubt,
            is_operator: operators.contains(&it.node_id),
        })
        .collect();
    all.sort_by_key(|it| {
        (operators.iter().position(|id| *id == it.id).unwrap_or(usize::MAX), it.id)
    });
    all
}

#[cfg(test)]
mod tests;
