//! Chooses the hubs that a node uses, and schedules their checks.
//!
//! | state | the hub | next check |
//! |---|---|---|
//! | `Unchecked` | was just listed, or is remembered from the last run | at once |
//! | `Up` | has proved its key at an address, and serves its relay there | each minute; each second while it is in doubt |
//! | `PortClosed` | responds by UDP only | with backoff, or when something changes |
//! | `Unreachable` | does not respond | the same |

use std::{net::SocketAddr, time::Duration};

use id_client::AddressPolicy;
use id_proto::{
    PeerState,
    hub::{self, Hub, MAX_HUBS},
    iroh_base::PublicKey,
};

use super::{View, roster::Roster};

/// The first and the longest interval between checks. Origin: a fifth of the failure timeout, and a
/// guess; a check of a working hub is one HTTP request.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of hubs that are checked. Origin: a spare for each hub in use.
const MAX_CHECKED: usize = 2 * MAX_HUBS;

/// The result of a hub's last check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HubState {
    /// No check has ended yet.
    Unchecked,
    /// Its relay responds at this address.
    Up(SocketAddr),
    /// It responds at this address by UDP, but not by TCP.
    PortClosed(SocketAddr),
    /// It responds at none of its addresses.
    Unreachable,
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
}

/// A hub, and what this node knows of it.
#[derive(Debug, Clone)]
pub(crate) struct Known {
    pub(crate) candidate: Candidate,
    pub(crate) state: HubState,
    /// The last address at which it was up. This needs no new proof, so it works without UDP.
    pub(crate) proven: Option<SocketAddr>,
    /// `None` while a check runs.
    due: Option<Duration>,
    interval: Duration,
}

#[derive(Debug, Default)]
pub(crate) struct HubTable(Vec<Known>);

impl HubTable {
    /// Starts with the hubs of the last run.
    pub(crate) fn new(remembered: impl IntoIterator<Item = Hub>) -> Self {
        let known = |Hub { id, addr }| Known {
            proven: Some(addr),
            ..Known::new(Candidate { id, name: None, addrs: Vec::new(), is_in_doubt: true })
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

    /// Checks all hubs soon, because this node's addresses or its relay connection have changed.
    pub(crate) fn hurry(&mut self, now: Duration) {
        self.0.iter_mut().for_each(|it| it.hurry(now));
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        self.0.iter().filter_map(|it| it.due).min()
    }

    /// Returns the hubs to check now.
    pub(crate) fn start_checks(&mut self, now: Duration) -> Vec<Known> {
        let due =
            self.0.iter_mut().filter_map(|it| it.due.take_if(|at| now >= *at).map(|_| it.clone()));
        due.collect()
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
        known.due = Some(now + wait);
    }

    /// Returns the hubs that have been up, best first.
    pub(crate) fn proven(&self) -> Vec<Hub> {
        self.0.iter().filter_map(Known::hub).take(MAX_HUBS).collect()
    }

    /// Returns the hubs to use. If none is up, this node may be the one that is offline, so all stay.
    pub(crate) fn usable(&self) -> Vec<Hub> {
        let has_spare = self.0.iter().any(|it| matches!(it.state, HubState::Up(_)));
        let works = |it: &&Known| matches!(it.state, HubState::Up(_) | HubState::Unchecked);
        let usable = self.0.iter().filter(|it| works(it) || !has_spare);
        usable.filter_map(Known::hub).take(MAX_HUBS).collect()
    }
}

impl Known {
    fn new(candidate: Candidate) -> Self {
        let (state, due) = (HubState::Unchecked, Some(Duration::ZERO));
        Self { candidate, state, proven: None, due, interval: MIN_INTERVAL }
    }

    fn hub(&self) -> Option<Hub> {
        Some(Hub { id: self.candidate.id, addr: self.proven? })
    }

    fn hurry(&mut self, now: Duration) {
        self.interval = MIN_INTERVAL;
        self.due = self.due.map(|at| at.min(now));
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
    let mut all: Vec<_> = own
        .into_iter()
        .chain(peers)
        .filter(|(it, _)| roster.is_none_or(|roster| roster.member(&it.node_id, unix).is_some()))
        .map(|(it, is_in_doubt)| Candidate {
            id: it.node_id,
            name: it.name.clone(),
            addrs: policy.select(it.endpoint_addr()).ip_addrs().copied().collect(),
            is_in_doubt,
        })
        .collect();
    let operators = roster.map_or(&[][..], Roster::operators);
    all.sort_by_key(|it| {
        (operators.iter().position(|id| *id == it.id).unwrap_or(usize::MAX), it.id)
    });
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    const T: Duration = Duration::from_secs(1000);

    fn hub(seed: u16) -> Hub {
        Hub { id: id(seed), addr: ([44, 1, 0, seed as u8], 4433).into() }
    }

    fn candidate(seed: u16) -> Candidate {
        Candidate { id: id(seed), name: None, addrs: vec![hub(seed).addr], is_in_doubt: false }
    }

    fn checked(results: &[(u16, bool)]) -> HubTable {
        let mut table = HubTable::default();
        table.update(results.iter().map(|it| candidate(it.0)).collect(), |_| true, T);
        assert_eq!((table.usable(), table.start_checks(T).len()), (Vec::new(), results.len()));
        for (seed, is_up) in results {
            let state = if *is_up { HubState::Up(hub(*seed).addr) } else { HubState::Unreachable };
            table.on_checked(id(*seed), state, T);
        }
        table
    }

    #[test]
    fn first_four_working_hubs_are_used() {
        let table = checked(&[(1, false), (2, true), (3, true), (4, true), (5, true), (6, true)]);
        assert_eq!(table.usable(), [2, 3, 4, 5].map(hub));
    }

    #[test]
    fn failed_hub_is_dropped_only_beside_a_working_one() {
        let mut table = checked(&[(1, true), (2, true)]);
        table.on_checked(id(1), HubState::Unreachable, T);
        assert_eq!(table.usable(), [hub(2)]);
        table.on_checked(id(2), HubState::Unreachable, T);
        assert_eq!(table.usable(), [hub(1), hub(2)]);
    }

    #[test]
    fn doubt_triggers_a_check_each_second() {
        let mut table = checked(&[(1, true)]);
        assert_eq!(table.due(), Some(T + MAX_INTERVAL));
        table.update(vec![Candidate { is_in_doubt: true, ..candidate(1) }], |_| true, T);
        assert_eq!((table.start_checks(T).len(), table.due()), (1, None));
        table.on_checked(id(1), HubState::Up(hub(1).addr), T);
        assert_eq!(table.due(), Some(T + MIN_INTERVAL));
    }

    #[test]
    fn failed_checks_back_off_until_a_change() {
        let (mut table, mut now, mut waits) = (checked(&[(1, false)]), T, Vec::new());
        for _ in 0..8 {
            let due = table.due().unwrap();
            waits.push((due - std::mem::replace(&mut now, due)).as_secs());
            table.start_checks(now);
            table.on_checked(id(1), HubState::Unreachable, now);
        }
        assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
        table.hurry(now);
        assert_eq!(table.due(), Some(now));
    }

    #[test]
    fn remembered_hub_is_used_at_once_and_until_it_cannot_return() {
        let mut table = HubTable::new([hub(1)]);
        table.update(Vec::new(), |_| true, T);
        assert_eq!(table.usable(), [hub(1)]);
        table.update(Vec::new(), |_| false, T);
        assert_eq!((table.usable(), table.proven()), (Vec::new(), Vec::new()));
    }
}
