//! Sans-IO state of one Kademlia lookup: which DHT nodes to ask on the way to a target.
//!
//! Each request takes an entry in the NAT table of the user's router, so a walk asks only a few
//! nodes at a time. It does not wait for the dead ones, which are half of those listed: a slow
//! request frees its place, and stays open.

use std::{net::SocketAddrV4, time::Duration};

use id_client::AddressPolicy;
use mainline::Id;

use super::krpc::Server;

/// The number of closest nodes that every walk asks. Origin: Kademlia's k in BEP 5.
pub(super) const CLOSEST: usize = 8;
/// The number of responding nodes at which a walk ends, even if their ids are not secure. Origin:
/// half of the ids may be secure, and a private DHT may have none.
const MAX_HOLDERS: usize = 2 * CLOSEST;
/// The number of open requests that are not slow. Origin: in the model of a large DHT, three take a
/// fifth longer in bad cases, and five cost a sixth more.
const CONCURRENCY: usize = 4;
/// Maximum number of requests. Origin: four times the usual number. Hostile nodes can name ever
/// closer ones.
pub(super) const MAX_REQUESTS: usize = 160;

/// A request to send.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Ask {
    /// Asks a bootstrap node for its id and its nodes. Public ones store nothing.
    Bootstrap(SocketAddrV4),
    /// Sends the query itself.
    Server(SocketAddrV4),
}

impl Ask {
    pub(super) fn addr(self) -> SocketAddrV4 {
        let (Self::Bootstrap(addr) | Self::Server(addr)) = self;
        addr
    }
}

#[derive(Debug)]
struct Candidate {
    server: Server,
    /// Whether its id derives from its address (BEP 42), so that it could not choose its position.
    is_secure: bool,
    /// Whether it has responded before this query.
    is_known: bool,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    New,
    Asked { slow_at: Duration },
    Responded,
    Failed,
}

#[derive(Debug)]
pub(super) struct Walk {
    target: Id,
    n_wanted: usize,
    /// Sorted by distance. Bounded by the number of requests.
    candidates: Vec<Candidate>,
    /// The bootstrap nodes that have not been asked.
    bootstrap: Vec<SocketAddrV4>,
    n_bootstrapping: usize,
    n_asked: usize,
}

impl Walk {
    /// Starts a walk to the `n_wanted` closest nodes that respond and have secure ids.
    pub(super) fn new(
        target: Id,
        n_wanted: usize,
        mut known: Vec<Server>,
        bootstrap: &[SocketAddrV4],
    ) -> Self {
        known.sort_by_cached_key(|it| it.id.xor(&target));
        known.truncate(2 * CLOSEST);
        let is_new = |addr: &SocketAddrV4| known.iter().all(|it| it.addr != *addr);
        let bootstrap = bootstrap.iter().copied().filter(is_new).collect();
        let candidates = Vec::new();
        let mut walk =
            Self { target, n_wanted, candidates, bootstrap, n_bootstrapping: 0, n_asked: 0 };
        known.into_iter().for_each(|it| walk.insert(it, true, State::New));
        walk
    }

    /// Returns the requests to send now. They count as slow from `slow_at`.
    pub(super) fn poll(&mut self, now: Duration, slow_at: Duration) -> Vec<Ask> {
        let mut asks = Vec::new();
        let n_left = self.candidates.iter().filter(|it| it.state != State::Failed).count();
        if n_left < CLOSEST {
            self.n_bootstrapping += self.bootstrap.len();
            asks.extend(self.bootstrap.drain(..).map(Ask::Bootstrap));
        }
        let is_open = |state| matches!(state, State::Asked { slow_at } if now < slow_at);
        // Once the closest node has responded, no closer one is likely to appear.
        let closest = self.candidates.iter().find(|it| it.state != State::Failed);
        let has_arrived = closest.is_some_and(|it| it.state == State::Responded);
        let mut room = if has_arrived { 2 * CONCURRENCY } else { CONCURRENCY };
        let n_relevant = self.n_relevant(|it| it == State::New || is_open(it));
        for candidate in &mut self.candidates[..n_relevant] {
            if room == 0 || self.n_asked + asks.len() >= MAX_REQUESTS {
                break;
            }
            if candidate.state == State::New {
                candidate.state = State::Asked { slow_at };
                asks.push(Ask::Server(candidate.server.addr));
            }
            if is_open(candidate.state) {
                // A known node is twice as likely to respond.
                room = room.saturating_sub(1 + usize::from(candidate.is_known));
            }
        }
        self.n_asked += asks.len();
        asks
    }

    /// Returns when the next request becomes slow.
    pub(super) fn next_due(&self, now: Duration) -> Option<Duration> {
        let slow_at = |it: &Candidate| match it.state {
            State::Asked { slow_at } if now < slow_at => Some(slow_at),
            _ => None,
        };
        self.candidates.iter().filter_map(slow_at).min()
    }

    /// Returns whether no open request matters any more. Only valid after [`Self::poll`].
    pub(super) fn is_done(&self) -> bool {
        let relevant = &self.candidates[..self.n_relevant(|_| false)];
        self.n_bootstrapping == 0
            && !relevant.iter().any(|it| matches!(it.state, State::Asked { .. }))
    }

    /// Records the response to `ask`, with the sender's id and the nodes that it lists.
    pub(super) fn on_response(&mut self, ask: Ask, id: Id, nodes: &[Server]) {
        let addr = ask.addr();
        // The id under which another node has listed it may be outdated or invented.
        let at = self.candidates.iter().position(|it| it.server.addr == addr);
        let before = at.map_or(State::New, |at| self.candidates.remove(at).state);
        match ask {
            Ask::Server(_) => self.insert(Server { id, addr }, true, State::Responded),
            Ask::Bootstrap(_) => {
                self.n_bootstrapping -= 1;
                self.insert(Server { id, addr }, true, before);
            }
        }
        for node in nodes {
            if !self.candidates.iter().any(|it| is_same_host(it.server.addr, node.addr)) {
                self.insert(*node, false, State::New);
            }
        }
    }

    /// Records that `ask` has timed out or was refused.
    pub(super) fn on_failure(&mut self, ask: Ask) {
        match ask {
            Ask::Bootstrap(_) => self.n_bootstrapping -= 1,
            Ask::Server(addr) => {
                let failed = self.candidates.iter_mut().filter(|it| it.server.addr == addr);
                failed.for_each(|it| it.state = State::Failed);
            }
        }
    }

    /// Returns the responding nodes that should store the target's value.
    pub(super) fn holders(&self) -> impl Iterator<Item = SocketAddrV4> {
        let relevant = &self.candidates[..self.n_relevant(|_| false)];
        relevant.iter().filter(|it| it.state == State::Responded).map(|it| it.server.addr)
    }

    /// Returns how many of the closest candidates matter, if those in a state that `may_respond`
    /// selects do respond.
    fn n_relevant(&self, may_respond: impl Fn(State) -> bool) -> usize {
        let (mut n_all, mut n_secure) = (0, 0);
        for (at, candidate) in self.candidates.iter().enumerate() {
            if at >= CLOSEST && (n_secure >= self.n_wanted || n_all >= MAX_HOLDERS) {
                return at;
            }
            if candidate.state == State::Responded || may_respond(candidate.state) {
                n_all += 1;
                n_secure += usize::from(candidate.is_secure);
            }
        }
        self.candidates.len()
    }

    fn insert(&mut self, server: Server, is_known: bool, state: State) {
        let distance = server.id.xor(&self.target);
        let at = self.candidates.partition_point(|it| it.server.id.xor(&self.target) <= distance);
        let is_secure = server.id.is_valid_for_ip(*server.addr.ip());
        self.candidates.insert(at, Candidate { server, is_secure, is_known, state });
    }
}

/// Returns whether two addresses count as one node. A public IP address gets one place, so that a
/// single machine cannot surround a target.
pub(super) fn is_same_host(a: SocketAddrV4, b: SocketAddrV4) -> bool {
    a == b || a.ip() == b.ip() && AddressPolicy::is_global((*a.ip()).into())
}
