//! Chooses the hubs that a node uses, and schedules their checks.
//!
//! | state | the hub | next check |
//! |---|---|---|
//! | `Unchecked` | was just listed, or is remembered from the last run | at once |
//! | `Up` | has proved its key at an address, and serves its relay there | when something changes; each minute if it is a spare |
//! | `Faulty` | does not relay at an address where it has proved its key | with backoff, or when something changes |
//! | `Unreachable` | does not respond | the same |
//!
//! A check finds a hub's working address, or the reason why it has none. Whether the hub relays is
//! shown by the endpoint's own connection to it. Keeping a failed hub costs only dials, so it stays
//! in use unless a spare hub needs its slot. A spare is a working hub to which this node has no
//! connection.
//!
//! All members lose an overloaded hub at the same time, and their checks would keep it overloaded.
//! In a large network, the checks are therefore spread out, and their shortest interval grows.

use std::{net::SocketAddr, time::Duration};

use id_proto::{
    AddressPolicy, PeerState,
    hub::{self, Hub, Login, MAX_HUBS},
    iroh_base::PublicKey,
};

use super::{View, roster::Roster, scale::LARGE};

/// The interval after the first failed check. Origin: it is a fifth of the failure timeout.
const MIN_INTERVAL: Duration = Duration::from_secs(1);
/// The longest interval between failed checks. Origin: it is the longest with which a repaired hub
/// is used again within 30 s.
const MAX_BACKOFF: Duration = Duration::from_secs(16);
/// The interval between checks of a working hub to which this node has no connection. No other
/// interval is longer. Origin: a guess.
const MAX_INTERVAL: Duration = Duration::from_secs(60);
/// The minimum interval between checks grows by this much for each peer beyond `LARGE`. Origin: a
/// hub then receives ten checks a second from all members together, which take 4 % of a core.
const INTERVAL_PER_PEER: Duration = Duration::from_millis(100);
/// In a large network, an urgent check is delayed by a random time of up to the minimum interval
/// divided by this, and at most [`MAX_SPREAD`]. Origin: a guess; among 100 nodes, a failover then
/// takes 2 s longer.
const SPREAD_DIVISOR: u32 = 4;
const MAX_SPREAD: Duration = Duration::from_secs(10);
/// Maximum number of hubs that are checked. Origin: it allows one spare for each hub in use.
const MAX_CHECKED: usize = 2 * MAX_HUBS;

/// The result of a hub's last check.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HubState {
    /// No check has ended yet.
    Unchecked,
    /// Its relay responds at this address.
    Up(SocketAddr),
    /// It has proved its key at this address, but does not relay there.
    Faulty(SocketAddr, Fault),
    /// It responds at none of its addresses.
    Unreachable,
}

/// The way in which a request to a hub's TCP port failed to reach a working relay.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// No server responds on the port.
    PortClosed,
    /// A server responds that is not this hub, such as the same machine with a new key.
    OtherServer,
    /// The hub responds, but a proxy in front of it passes no WebSocket.
    NoWebSocket,
}

/// A member that announces itself as a hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Candidate {
    /// Its node id.
    pub id: PublicKey,
    /// Its announced name.
    pub name: Option<String>,
    /// Its announced addresses that may be dialled.
    pub addrs: Vec<SocketAddr>,
    /// Whether it is suspected, out of reach or gone.
    pub is_in_doubt: bool,
    /// Whether it is an operator, which is trusted to announce only its own addresses.
    pub is_operator: bool,
}

/// A hub, and what this node knows of it.
#[derive(Debug, Clone)]
pub struct Known {
    /// What the hub has announced.
    pub candidate: Candidate,
    /// The result of its last check.
    pub state: HubState,
    /// The last address at which the hub was up. The hub need not prove its key there again, so the
    /// address can be checked without UDP.
    pub proven: Option<SocketAddr>,
    /// The address that a host name last gave for this hub's key. The hub has not proved its key
    /// there.
    pub named: Option<SocketAddr>,
    /// The state of this node's connection to the proven address, if it has or dials one.
    pub login: Option<Login>,
    is_checking: bool,
    /// The time of the next check, or `None` if no check is needed.
    due: Option<Duration>,
    /// Whether the next check is due only because this node had no connection at the last one.
    is_spare: bool,
    interval: Duration,
    /// The earliest time of the next check.
    earliest_check_at: Duration,
    pace: Pace,
}

/// The delays that spread out the checks in a large network.
#[derive(Debug, Default, Clone, Copy)]
struct Pace {
    /// The least time from one check of a hub to the next.
    gap: Duration,
    /// The random delay that this node adds to an urgent check.
    offset: Duration,
}

/// The hubs that a node knows, and the schedule of their checks.
#[derive(Debug, Default)]
pub struct HubTable(Vec<Known>);

impl HubTable {
    /// Starts with the hubs of the last run.
    pub fn new(remembered: impl IntoIterator<Item = Hub>) -> Self {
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

    /// Returns all known hubs.
    pub fn known(&self) -> &[Known] {
        &self.0
    }

    /// Replaces the hubs by `listed`, which is ordered best first. An unlisted hub that has been up
    /// before is kept, and marked as in doubt, while `may_return` is true for it.
    pub fn update(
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
            // An active connection is better evidence than the peer table, so a connected hub is
            // checked again only if its addresses have changed.
            let is_news = known.candidate.addrs != candidate.addrs || !known.is_connected();
            if std::mem::replace(&mut known.candidate, candidate) != known.candidate && is_news {
                known.hurry(now);
            }
            self.0.push(known);
        }
    }

    /// Adapts the checks to a network of `n_peers`. `random` is this node's constant in `0.0..1.0`.
    pub fn set_size(&mut self, n_peers: usize, random: f64) {
        let gap = MAX_INTERVAL.min(INTERVAL_PER_PEER * n_peers.saturating_sub(LARGE) as u32);
        let offset = MAX_SPREAD.min(gap / SPREAD_DIVISOR).mul_f64(random);
        self.0.iter_mut().for_each(|it| it.pace = Pace { gap, offset });
    }

    /// Checks all hubs soon, because this node's addresses have changed.
    pub fn hurry(&mut self, now: Duration) {
        self.0.iter_mut().for_each(|it| it.hurry(now));
    }

    /// Returns when the next check is due.
    pub fn due(&self) -> Option<Duration> {
        self.0.iter().filter(|it| !it.is_checking).filter_map(|it| it.due).min()
    }

    /// Returns the hubs to check now.
    pub fn start_checks(&mut self, now: Duration) -> Vec<Known> {
        let start = |hub: &mut Known| {
            hub.due.take_if(|at| now >= *at)?;
            hub.is_checking = true;
            Some(hub.clone())
        };
        self.0.iter_mut().filter(|it| !it.is_checking).filter_map(start).collect()
    }

    /// Records that a host name gives the address `addr` for the key `id`. This reveals a hub's new
    /// address long before gossip can, because iroh sends new handshakes along the dead path of an
    /// open connection.
    pub fn on_named(&mut self, id: PublicKey, addr: SocketAddr, now: Duration) {
        for hub in self.0.iter_mut().filter(|it| it.candidate.id == id) {
            let is_known = hub.proven == Some(addr) || hub.candidate.addrs.contains(&addr);
            if !is_known && hub.named.replace(addr) != Some(addr) {
                hub.hurry(now);
            }
        }
    }

    /// Records the states of this node's connections. Returns whether one is newly active.
    pub fn on_logins(&mut self, logins: &[(Hub, Login)], now: Duration) -> bool {
        let mut has_new = false;
        for hub in &mut self.0 {
            let login = logins.iter().find(|it| Some(it.0) == hub.hub()).map(|it| it.1);
            if std::mem::replace(&mut hub.login, login) != login {
                has_new |= hub.is_connected();
                if hub.is_connected() && hub.is_spare {
                    hub.due = None;
                }
                // A pending login needs no check. Neither does an active one, unless the hub's last
                // check has failed.
                if !(login == Some(Login::Pending) || hub.is_connected() && !hub.has_failed()) {
                    hub.hurry(now);
                }
            }
        }
        has_new
    }

    /// Records the result of a check. Returns the hub if it is up but this node's connection to it
    /// has failed, so that the caller dials it again now.
    pub fn on_checked(&mut self, id: PublicKey, state: HubState, now: Duration) -> Option<Hub> {
        let known = self.0.iter_mut().find(|it| it.candidate.id == id)?;
        (known.state, known.is_checking, known.earliest_check_at) =
            (state, false, now + known.pace.gap);
        if let HubState::Up(addr) = state
            && known.proven.replace(addr) != Some(addr)
        {
            known.login = None;
        }
        let wait = match (known.is_up(), known.login) {
            (true, Some(Login::Active | Login::Pending)) => None,
            (true, None | Some(Login::Refused)) => Some(MAX_INTERVAL),
            _ => Some(known.interval),
        };
        known.interval = MAX_BACKOFF.min(2 * known.interval);
        known.is_spare = known.is_up() && known.login.is_none() && known.due.is_none();
        // A change during the check may already have scheduled the next one.
        let next = known.due.into_iter().chain(wait.map(|wait| now + wait)).min();
        known.due = next.map(|at| at.max(known.earliest_check_at));
        known.hub().filter(|_| known.is_up() && known.login == Some(Login::Failed))
    }

    /// Returns the hubs that have been up, best first.
    pub fn proven(&self) -> Vec<Hub> {
        self.0.iter().filter_map(Known::hub).take(MAX_HUBS).collect()
    }

    /// Returns the hubs to use, the working ones first. If none works, the failed ones are all
    /// eligible, because this node itself may be offline.
    pub fn usable(&self) -> Vec<Hub> {
        let has_working = self.0.iter().any(Known::relays);
        let works = |it: &&Known| it.relays() || !it.has_failed();
        let (working, failed): (Vec<_>, Vec<_>) = self.0.iter().partition(works);
        let failed = failed.into_iter().filter(|it| it.login.is_some() || !has_working);
        working.into_iter().chain(failed).filter_map(Known::hub).take(MAX_HUBS).collect()
    }
}

impl Known {
    fn new(candidate: Candidate) -> Self {
        let (state, due) = (HubState::Unchecked, Some(Duration::ZERO));
        Self {
            candidate,
            state,
            proven: None,
            named: None,
            login: None,
            is_checking: false,
            due,
            is_spare: false,
            interval: MIN_INTERVAL,
            earliest_check_at: Duration::ZERO,
            pace: Pace::default(),
        }
    }

    fn is_up(&self) -> bool {
        matches!(self.state, HubState::Up(_))
    }

    fn has_failed(&self) -> bool {
        matches!(self.state, HubState::Faulty(..) | HubState::Unreachable)
    }

    fn is_connected(&self) -> bool {
        self.login == Some(Login::Active)
    }

    /// Returns whether the hub relays for this node, or would if it were in use.
    pub fn relays(&self) -> bool {
        match (self.login, self.state) {
            (_, HubState::Faulty(addr, Fault::OtherServer)) if Some(addr) == self.proven => false,
            (Some(login), _) => login == Login::Active,
            (None, _) => self.is_up(),
        }
    }

    /// Returns a copy for status reports, in which an active login is replaced by `attachment`, the
    /// state of the endpoint's connection to the multiplexer. No hub relays without that
    /// connection.
    pub fn with_attachment(&self, attachment: Login) -> Self {
        let login = self.login.map(|it| if it == Login::Active { attachment } else { it });
        Self { login, ..self.clone() }
    }

    /// Returns whether the first check, or the login after it, has yet to end.
    pub fn is_pending(&self) -> bool {
        self.state == HubState::Unchecked || self.is_up() && self.login == Some(Login::Pending)
    }

    fn hub(&self) -> Option<Hub> {
        Some(Hub { id: self.candidate.id, addr: self.proven? })
    }

    /// Returns whether many other members may be checking the hub too.
    pub fn is_crowded(&self) -> bool {
        !self.pace.gap.is_zero()
    }

    /// Returns whether the hub seems to be switched off: its checks have long had no response, and
    /// the membership has it in doubt too. The membership keeps redialling the hub over UDP, and
    /// the hub's return triggers a new check.
    pub fn is_off(&self) -> bool {
        self.state == HubState::Unreachable
            && self.interval == MAX_BACKOFF
            && self.candidate.is_in_doubt
            && !self.relays()
    }

    fn hurry(&mut self, now: Duration) {
        let at = self.earliest_check_at.max(now + self.pace.offset);
        self.is_spare = false;
        (self.interval, self.due) = (MIN_INTERVAL, Some(self.due.map_or(at, |due| due.min(at))));
    }
}

/// Returns the hubs in `view`, this node included, in the same order on all nodes: operators by
/// seniority, and then the other members by id.
pub fn listed(
    view: &View,
    roster: Option<&Roster>,
    policy: &AddressPolicy,
    unix: u64,
) -> Vec<Candidate> {
    let peers =
        view.visible().filter(|it| it.may_be_hub && it.announcement.tag(hub::TAG).is_some());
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
