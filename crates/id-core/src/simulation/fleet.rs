//! Fleets of machines that run the production [`Trust`](crate::trust::Trust), for histories
//! of up to a year. The same seed gives the same history.
//!
//! Everything else is modelled, so that a day costs milliseconds:
//!
//! - **Gossip** ([`links`]): machines on one side of a partition link within three seconds if they
//!   share a secret and admit each other. They notice an absence at once.
//! - **Requests** ([`calls`]) take 20 ms each way, or time out.
//! - **Disks** ([`machine`]) write one file at a time. They can be slow or full, and a machine can
//!   crash between any two outputs or files.
//! - **Long waits** [suspend](Fleet::skip) all machines at once.
//!
//! [`access`] compares fleets with an independent model of who is entitled. [`operators`] has
//! operators that remove each other, and networks without a roster. [`years`] has long absences.
//! [`autoscaling`] counts the automatic changes of the secret.

mod access;
mod autoscaling;
mod calls;
mod links;
mod machine;
mod operators;
mod years;

use std::{
    collections::BTreeMap,
    ops::{Deref, DerefMut},
    time::Duration,
};

use id_proto::{
    Network,
    iroh_base::{PublicKey, SecretKey},
    roster::{
        RecordAction, RosterChange, RosterInvitation, SignedRecord, SyncResponse, Unfinished,
        Voucher,
    },
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use self::machine::Machine;
use super::stand_ins::Disk;
use crate::{
    keyring::{Refusal, Secrets},
    trust::{Call, Change, Exchange, Input, Reply, Save, Warning},
};

/// The true Unix time at which a history begins.
const START: Duration = Duration::from_secs(1_800_000_000);
/// How long the author of a change waits for its response.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Identifies a change that awaits its response.
type Ticket = u64;

/// Checks a history while it runs.
trait Observer {
    /// Machine `at` has started, changed whom it serves, or ended a save.
    fn on_change(&mut self, _world: &World, _at: usize) {}
    /// Machine `at` has written all files of a save.
    fn on_saved(&mut self, _world: &World, _at: usize) {}
    /// `server` has sent a response to `caller`.
    fn on_response(&mut self, _: &World, _server: usize, _caller: usize, _: &SyncResponse) {}
}

impl Observer for () {}

/// The state that an [`Observer`] sees.
struct World {
    seed: u64,
    rng: StdRng,
    /// The true Unix time.
    now: Duration,
    machines: Vec<Machine>,
    /// Whether the machines find each other without knowing an address.
    has_mdns: bool,
    /// What has happened so far, for the report of a failure.
    story: Vec<String>,
    /// The warnings so far, each with its machine and the true time.
    warnings: Vec<(usize, Duration, Warning)>,
}

impl World {
    fn id(&self, at: usize) -> PublicKey {
        self.machines[at].id
    }

    fn index(&self, id: &PublicKey) -> Option<usize> {
        self.machines.iter().position(|it| it.id.as_bytes() == id.as_bytes())
    }

    /// Returns the state that a running machine serves.
    fn secrets(&self, at: usize) -> Option<&Secrets> {
        self.machines[at].process.as_ref().map(|it| &*it.secrets)
    }

    fn is_running(&self, at: usize) -> bool {
        self.machines[at].process.is_some()
    }

    /// Returns whether both machines run on one side of the partition.
    fn reaches(&self, from: usize, to: usize) -> bool {
        self.machines[from].side == self.machines[to].side
            && self.is_running(from)
            && self.is_running(to)
    }

    /// Returns the time on a machine's clock, in seconds.
    fn unix(&self, at: usize) -> u64 {
        self.now.as_secs().saturating_add_signed(self.machines[at].clock_error)
    }

    fn note(&mut self, event: impl std::fmt::Display) {
        self.story.push(format!("{:>9.1} s: {event}", (self.now - START).as_secs_f64()));
    }

    #[track_caller]
    fn fail(&self, what: impl std::fmt::Display) -> ! {
        let at = (self.now - START).as_secs_f64();
        panic!("seed {}: {what}, at {at:.1} s\n{}", self.seed, self.report())
    }

    /// Returns what has happened, and the state of each machine.
    fn report(&self) -> String {
        let machines = self.machines.iter().enumerate().filter(|(_, it)| it.disk.is_some());
        let states: Vec<_> = machines.map(|(at, _)| self.describe(at)).collect();
        [self.story.join("\n"), states.join("\n")].join("\n")
    }

    fn describe(&self, at: usize) -> String {
        let Some(secrets) = self.secrets(at) else { return format!("{at}: off") };
        let those = |has: &dyn Fn(&PublicKey) -> bool| -> Vec<_> {
            (0..self.machines.len()).filter(|it| has(&self.id(*it))).collect()
        };
        let listed = secrets.roster().map(|_| those(&|it| secrets.is_listed(it, self.unix(at))));
        let keyring = secrets.keyring().map(|it| {
            let all: Vec<_> = it.secrets.iter().map(|it| (&it.secret, it.state)).collect();
            format!(
                "{all:?}, {} stolen, without {:?}",
                it.n_stolen,
                those(&|id| it.excluded.contains(id))
            )
        });
        let topics = self.machines[at].process.iter().flat_map(|it| &it.topics).map(|topic| {
            let admitted: Vec<_> =
                (0..self.machines.len()).filter(|it| topic.admits(*it)).collect();
            (topic.network.invitation().secret, admitted)
        });
        let topics: Vec<_> = topics.collect();
        format!(
            "{at}: side {}, is in {topics:?}, hears {:?}, records {}, lists {listed:?}, revoked {:?}, {:?}, {}",
            self.machines[at].side,
            self.present(at),
            secrets.summary().records[0],
            those(&|it| secrets.is_revoked(it)),
            secrets.unfinished(),
            keyring.unwrap_or_default(),
        )
    }
}

/// Something that happens to a running machine.
enum Event {
    Input(Input<Ticket>),
    /// The disk performs this save.
    Save(Save),
    /// A call of this machine arrives at its peer.
    Call(Box<Exchange>, Call),
    /// The result of a call arrives.
    Result(Box<Exchange>, Result<SyncResponse, id_proto::AskError>),
    /// A call that waits for its sponsor's response times out.
    Timeout(Ticket),
    /// The machine dials one of its lost peers.
    Redial,
}

/// How a command has ended, as its author sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Answer {
    Refused(Refusal),
    /// The node reports the change as saved.
    Confirmed,
    /// The node has made the change, but reports that it cannot save it.
    Unsaved,
    /// The node is off, or has crashed.
    None,
}

struct Fleet<O> {
    world: World,
    observer: O,
    /// The future events, each with its machine and the number of that machine's run.
    events: BTreeMap<(Duration, u64), (usize, u32, Event)>,
    n_tickets: Ticket,
    /// The joins that wait for their sponsor's response: the caller, its run, and its exchange.
    joins: BTreeMap<Ticket, (usize, u32, Box<Exchange>)>,
    answers: BTreeMap<Ticket, Answer>,
    /// When the links have to be derived again.
    relink_at: Option<Duration>,
}

impl<O> Deref for Fleet<O> {
    type Target = World;

    fn deref(&self) -> &World {
        &self.world
    }
}

impl<O> DerefMut for Fleet<O> {
    fn deref_mut(&mut self) -> &mut World {
        &mut self.world
    }
}

impl<O: Observer> Fleet<O> {
    /// Returns `n` machines without a data directory.
    fn new(seed: u64, n: usize, observer: O) -> Self {
        let (rng, machines) = (StdRng::seed_from_u64(seed), (0..n).map(Machine::new).collect());
        let (story, warnings) = Default::default();
        let world = World { seed, rng, now: START, machines, has_mdns: false, story, warnings };
        let (events, n_tickets, joins, answers, relink_at) = Default::default();
        Self { world, observer, events, n_tickets, joins, answers, relink_at }
    }

    fn ticket(&mut self) -> Ticket {
        self.n_tickets += 1;
        self.n_tickets
    }

    fn schedule(&mut self, at: usize, delay: Duration, event: Event) {
        let key = (self.now + delay, self.ticket());
        self.events.insert(key, (at, self.machines[at].n_runs, event));
    }

    fn run_for(&mut self, secs: u64) {
        self.run_until(Duration::from_secs(secs), |_| false);
    }

    /// Runs until `is_done`, or for at most `limit`. Returns whether it is done.
    fn run_until(&mut self, limit: Duration, is_done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + limit;
        self.relink_at = Some(self.now);
        for _ in 0..10_000_000 {
            if is_done(self) {
                return true;
            }
            if !self.step(end) {
                self.now = end;
                return false;
            }
        }
        self.fail("time stands still")
    }

    /// Lets time pass while all machines are suspended.
    fn skip(&mut self, secs: u64) {
        self.now += Duration::from_secs(secs);
    }

    /// Performs the next event, unless that is later than `end`.
    fn step(&mut self, end: Duration) -> bool {
        let timers = self.machines.iter().enumerate().filter_map(|(at, it)| Some((it.due?, at)));
        let (timer, event) = (timers.min(), self.events.first_key_value().map(|(key, _)| key.0));
        let next = [self.relink_at, timer.map(|it| it.0), event].into_iter().flatten().min();
        let Some(next) = next.filter(|it| *it <= end) else { return false };
        self.now = self.now.max(next);
        if self.relink_at.take_if(|at| *at == next).is_some() {
            self.relink();
        } else if let Some((_, at)) = timer.filter(|it| it.0 == next) {
            if self.is_running(at) { self.handle(at, Input::Tick) } else { self.boot(at) }
        } else if let Some((_, (at, run, event))) = self.events.pop_first()
            && self.is_run(at, run)
        {
            match event {
                Event::Input(input) => self.handle(at, input),
                Event::Save(save) => self.save(at, save),
                Event::Call(exchange, call) => self.serve(at, exchange, call),
                Event::Result(exchange, result) => self.resume(at, exchange, result),
                Event::Timeout(ticket) => self.time_out(ticket),
                Event::Redial => self.redial(at),
            }
        }
        true
    }

    fn is_run(&self, at: usize, run: u32) -> bool {
        self.is_running(at) && self.machines[at].n_runs == run
    }

    /// Hands a change to machine `at`, without waiting for its response.
    fn submit(&mut self, at: usize, change: Change) -> Ticket {
        let ticket = self.ticket();
        self.handle(at, Input::Change(change, ticket));
        ticket
    }

    /// Runs until machine `at` has answered a change, or has crashed.
    fn await_answer(&mut self, at: usize, ticket: Ticket) -> Answer {
        let run = self.machines[at].n_runs;
        self.run_until(REPLY_TIMEOUT, |it| it.answers.contains_key(&ticket) || !it.is_run(at, run));
        self.answers.remove(&ticket).unwrap_or(Answer::None)
    }

    fn command(&mut self, at: usize, change: Change) -> Answer {
        let ticket = self.submit(at, change);
        self.await_answer(at, ticket)
    }

    fn on_reply(&mut self, at: usize, ticket: Ticket, reply: Reply) {
        if let Some((caller, run, exchange)) = self.joins.remove(&ticket) {
            return self.finish_join((caller, run), at, exchange, reply);
        }
        let is_unsaved = |it: &Secrets| it.unfinished().contains(&Unfinished::Unsaved);
        let answer = match reply {
            Err(refusal) => Answer::Refused(refusal),
            Ok(()) if self.secrets(at).is_some_and(is_unsaved) => Answer::Unsaved,
            Ok(()) => Answer::Confirmed,
        };
        self.answers.insert(ticket, answer);
    }

    /// Starts a new machine with a secret in its settings, and the addresses of `known`.
    fn install(&mut self, at: usize, secret: &str, known: impl Iterator<Item = usize>) {
        let machine = &mut self.machines[at];
        machine.configured = Some(Network::derive("office", secret).unwrap());
        machine.known.extend(known.filter(|it| *it != at));
        machine.disk = Some(Disk::default());
        self.boot(at);
    }

    /// Starts the first `n` machines with one secret, and gives them a roster in which the first
    /// `n_operators` are operators.
    fn found(&mut self, n: usize, n_operators: usize) {
        for at in 0..n {
            let founder = self.machines[0].operator_key();
            self.machines[at].trusted.insert(founder);
            self.install(at, "first", 0..n);
        }
        self.run_for(4);
        let members = (0..n).map(|at| (self.id(at), Some(format!("machine-{at}")))).collect();
        let operators: Vec<_> =
            (1..n_operators).map(|at| RosterChange::AddOperator(self.id(at))).collect();
        for change in [RosterChange::Adopt(members)].into_iter().chain(operators) {
            assert_eq!(self.command(0, Change::Roster(change)), Answer::Confirmed);
        }
        self.run_for(4);
    }

    /// Replaces a machine by one with a new id, and without a data directory.
    fn replace(&mut self, at: usize) {
        let n_runs = self.machines[at].n_runs;
        self.machines[at] = Machine { n_runs, ..Machine::new(self.rng.random::<u32>() as usize) };
        self.machines.iter_mut().for_each(|it| _ = it.known.remove(&at));
        let running: Vec<_> = (0..self.machines.len()).filter(|it| self.is_running(*it)).collect();
        running.into_iter().for_each(|it| self.update_topics(it, None));
    }

    /// Returns an invitation to the roster of machine `at`, which has yet to authorize it.
    fn invitation(&self, at: usize, key: SecretKey) -> Option<RosterInvitation> {
        Some(RosterInvitation { roster: self.secrets(at)?.roster()?.id(), key, peers: Vec::new() })
    }

    /// Runs `id-node join` on a stopped machine. Returns whether the sponsor has admitted it, in
    /// which case it has started.
    fn enrol(&mut self, at: usize, sponsor: usize, invitation: &RosterInvitation) -> bool {
        let (id, identity) = (self.id(at), &self.machines[at].keys.identity);
        let voucher = Voucher::sign(&invitation.key, invitation.roster, &id);
        let join = RecordAction::Join { voucher, name: None };
        let join = SignedRecord::sign(invitation.roster, join, self.unix(at), identity).unwrap();
        if self.command(sponsor, Change::Join(id, join.bytes().to_vec())) != Answer::Confirmed {
            return false;
        }
        let response =
            self.secrets(sponsor).and_then(|it| it.welcome(&id, self.unix(sponsor)).ok());
        let Some(response) = response else { return false };
        self.deliver(sponsor, at, &response);
        let files = crate::trust::Files::default();
        let Some(files) = files.after_joining(id, invitation.roster, response, self.unix(at))
        else {
            return false;
        };
        let (known, side) = (self.machines[sponsor].known.clone(), self.machines[sponsor].side);
        let machine = &mut self.machines[at];
        machine.known.extend(known.into_iter().chain([sponsor]).filter(|it| *it != at));
        machine.disk.get_or_insert_default().install(files);
        (machine.invitation, machine.side, machine.is_full) =
            (Some(invitation.clone()), side, false);
        self.boot(at);
        true
    }

    /// Puts another invitation into a machine's settings.
    fn give(&mut self, at: usize, invitation: &RosterInvitation) {
        self.machines[at].invitation = Some(invitation.clone());
        self.handle(at, Input::Offer(invitation.clone().into(), None));
    }
}

/// Returns the seeds of a run by hand: `N` of them, beginning with `FROM`.
fn seeds_by_hand(n: u64) -> std::ops::Range<u64> {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("FROM", 0);
    first..first + number("N", n)
}
