//! Seeded histories of a roster that span a year each, with the production `Secrets` and
//! `Freshness`.
//!
//! A hub always runs. A second operator, a server and some workers are off for months, and the
//! first two may be cut off or restored from a backup. Clocks jump, files are damaged, and
//! invitations expire and are replaced. The rules of docs/reference/roster.md are checked after
//! each day.

mod machine;

use std::{collections::BTreeSet, ops::Range, time::Duration};

use id_proto::{
    iroh_base::{PublicKey, SecretKey},
    roster::{RecordAction, RosterChange, RosterInvitation, SignedRecord, Voucher},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use self::machine::{Damage, Machine};
use super::{UNIX, id};
use crate::core::{
    roster::{InviteState, Roster},
    rotation::freshness::Attendance,
};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const LEASE: u64 = 5 * DAY;
const CLOCK_ERRORS: [i64; 4] =
    [3 * DAY as i64, -3 * DAY as i64, 2920 * DAY as i64, -1825 * DAY as i64];
const HUB: usize = 0;
const LAPTOP: usize = 1;
const SERVER: usize = 2;
const WORKERS: Range<usize> = 3..7;
/// The seeds of the members that never run, and are revoked in turn.
const PHONES: Range<u8> = 50..56;

/// Counts of what the histories have exercised.
#[derive(Debug, Default)]
struct Coverage {
    deferred_closures: usize,
    returns: usize,
    moves: usize,
    expiries: usize,
    damages: usize,
    clock_errors: usize,
    restores: usize,
}

struct History<'a> {
    seed: u64,
    rng: StdRng,
    /// The true Unix time in seconds.
    now: u64,
    machines: Vec<Machine>,
    invitation: RosterInvitation,
    phones: Range<u8>,
    /// The revocations and faults so far, for the report of a failure.
    events: Vec<String>,
    coverage: &'a mut Coverage,
}

impl<'a> History<'a> {
    fn new(seed: u64, coverage: &'a mut Coverage) -> Self {
        let now = UNIX.as_secs();
        let mut machines: Vec<_> = (0..WORKERS.end).map(Machine::new).collect();
        let permanent = machines[..WORKERS.start].iter().map(Machine::id).chain(PHONES.map(id));
        let adopt = RosterChange::Adopt(permanent.map(|it| (it, None)).collect());
        machines[..WORKERS.start].iter_mut().for_each(|it| it.install(now));
        for change in [adopt, RosterChange::AddOperator(machines[LAPTOP].id())] {
            assert!(machines[HUB].change(&change, now));
        }
        let roster = machines[HUB].roster().unwrap().id();
        let key = SecretKey::from_bytes(&[0; 32]);
        let invitation = RosterInvitation { roster, key, peers: Vec::new() };
        let (rng, phones, events) = (StdRng::seed_from_u64(seed), PHONES, Vec::new());
        let mut history = Self { seed, rng, now, machines, invitation, phones, events, coverage };
        history.replace_invitation();
        history.exchange();
        history
    }

    fn roster(&self) -> &Roster {
        self.machines[HUB].roster().expect("the hub has the roster")
    }

    fn members(&self) -> BTreeSet<PublicKey> {
        self.roster().members(self.now).map(|(id, _)| *id).collect()
    }

    #[track_caller]
    fn require(&self, holds: bool, what: &str, at: usize) {
        let Self { seed, events, .. } = self;
        assert!(holds, "seed {seed}, day {}, machine {at}: {what}; after {events:?}", self.today());
    }

    fn today(&self) -> u64 {
        (self.now - UNIX.as_secs()) / DAY
    }

    fn note(&mut self, event: String) {
        self.events.push(format!("day {}: {event}", self.today()));
    }

    /// Lets all machines that reach each other exchange their state, until none changes.
    fn exchange(&mut self) {
        let (now, n) = (self.now, self.machines.len());
        for _ in 0..12 {
            let mut has_changed = false;
            for (at, peer) in (0..n * n).map(|it| (it / n, it % n)).filter(|(a, b)| a != b) {
                let [own, peer] = self.machines.get_disjoint_mut([at, peer]).unwrap();
                if own.reaches(peer) {
                    has_changed |= own.pull(peer, now);
                }
            }
            for at in [HUB, LAPTOP] {
                let others = || (0..n).filter(move |it| *it != at);
                let is_present = |it: &usize| self.machines[at].reaches(&self.machines[*it]);
                let n_present = others().filter(is_present).count();
                let n_missing =
                    others().filter(|it| *it < WORKERS.start && !is_present(it)).count();
                let misses_senior = at != HUB && !is_present(&HUB);
                let attendance = Attendance { n_present, n_missing, misses_senior };
                has_changed |= self.machines[at].review(attendance, now);
            }
            if !has_changed {
                return;
            }
        }
        self.require(false, "the exchange does not end", HUB);
    }

    /// Lets time pass on all machines.
    fn wait(&mut self, secs: u64) {
        self.now += secs;
        self.machines.iter_mut().for_each(|it| it.tick(self.now));
    }

    fn invite(&mut self, n_days: u64) {
        let invite = RosterChange::Invite {
            key: self.invitation.key.public(),
            name: Some("web".to_owned()),
            valid_secs: n_days * DAY,
            lease_secs: Some(LEASE as u32),
        };
        assert!(self.machines[HUB].change(&invite, self.now));
    }

    fn replace_invitation(&mut self) {
        self.invitation.key = SecretKey::from_bytes(&self.rng.random());
        let n_days = self.rng.random_range(5..90);
        self.invite(n_days);
        for worker in WORKERS {
            // Two thirds of the workers get the new invitation. The others keep using their old one
            // for as long as they can.
            if self.rng.random_ratio(2, 3) {
                self.coverage.moves += usize::from(self.machines[worker].is_running());
                self.machines[worker].give(&self.invitation, self.now);
            }
        }
    }

    /// Replaces a worker by a new machine.
    fn add_worker(&mut self, at: usize) {
        let mut worker = Machine::with_key(SecretKey::from_bytes(&self.rng.random()));
        if worker.enrol(&self.invitation, &mut self.machines[HUB], self.now) {
            self.machines[at] = worker;
        }
    }

    /// Revokes a phone, possibly before the operator has synchronised.
    fn revoke(&mut self, by: usize) {
        if !self.machines[by].is_running() {
            self.machines[by].boot(self.now);
        }
        if self.rng.random_ratio(1, 3) {
            self.exchange();
        }
        let Some(phone) = self.phones.next() else { return };
        let revoke = RosterChange::Revoke { keys: vec![id(phone)], with_members: false };
        self.note(format!("{by} revokes"));
        let is_done = self.machines[by].change(&revoke, self.now);
        self.require(is_done, "rule 1: a revocation works offline", by);
        let has_closing = self.machines[by].roster().is_some_and(Roster::has_closing);
        self.coverage.deferred_closures += usize::from(has_closing);
    }

    fn damage(&mut self, at: usize) {
        self.exchange();
        let source = if at == HUB { SERVER } else { HUB };
        let is_member = self.members().contains(&self.machines[at].id());
        if !is_member || !self.machines[at].reaches(&self.machines[source]) {
            return;
        }
        self.coverage.damages += 1;
        let before = self.machines[at].summary();
        let damage =
            *[Damage::Roster, Damage::Keyring, Damage::Both].choose(&mut self.rng).unwrap();
        self.note(format!("{at} loses {damage:?}"));
        self.machines[at].lose_power(damage, self.now);
        let revoked = self.machines[source].roster().unwrap().revoked().clone();
        let is_served = revoked.iter().any(|it| self.machines[at].serves_thief(it, self.now));
        self.require(!is_served, "rule 3: a damaged node serves no revoked machine", at);
        self.exchange();
        let after = self.machines[at].summary();
        let is_whole = (after.roster, after.keyrings) == (before.roster, before.keyrings);
        self.require(is_whole, "rule 3: damage changes neither the network nor its secret", at);
    }

    /// Sets the clock of one machine, or of all, to a wrong time. Then corrects it, and lets 70 s
    /// pass.
    fn misdate(&mut self, only: Option<usize>, error: i64) {
        self.exchange();
        self.coverage.clock_errors += 1;
        let invitations = self.open_invitations();
        self.note(format!("the clock of {only:?} is wrong by {} days", error / DAY as i64));
        for (error, secs) in [(error, 1), (0, 70)] {
            let machines = self.machines.iter_mut().enumerate();
            for (_, machine) in machines.filter(|(at, _)| only.is_none_or(|it| it == *at)) {
                machine.clock_error = error;
            }
            self.wait(secs);
            self.exchange();
        }
        let is_kept = |key| self.roster().invitations().contains_key(key);
        self.require(
            invitations.iter().all(is_kept),
            "rule 4: invitations outlast a clock error",
            HUB,
        );
    }

    fn open_invitations(&self) -> Vec<PublicKey> {
        let all = self.roster().invitations().iter();
        all.filter(|(_, it)| it.state(self.now) == InviteState::Open).map(|(key, _)| *key).collect()
    }

    fn day(&mut self) {
        let is_running = |it: &&Machine| it.is_running() && self.members().contains(&it.id());
        let running: Vec<_> = self.machines.iter().filter(is_running).map(Machine::id).collect();
        let hours = self.rng.random_range(12..36);
        self.wait(hours * HOUR);
        let (any, worker) = (self.rng.random_range(0..WORKERS.end), self.rng.random_range(WORKERS));
        let mut rule = "rule 1: a member stays unless it is named";
        match self.rng.random_range(0..100) {
            0..14 if any != HUB => self.machines[any].toggle_power(self.now),
            14..18 => self.machines[self.rng.random_range(LAPTOP..=SERVER)].is_cut ^= true,
            18..22 => self.add_worker(worker),
            22..25 => self.replace_invitation(),
            25..27 => self.revoke(if any == HUB { HUB } else { LAPTOP }),
            27..30 => self.damage(any),
            30..33 => {
                rule = "rule 4: a clock error costs no membership";
                let error = *CLOCK_ERRORS.choose(&mut self.rng).unwrap();
                self.misdate(Some(any).filter(|it| it % 3 > 0), error);
            }
            33 => self.machines[LAPTOP].back_up(),
            34 => self.coverage.restores += usize::from(self.machines[LAPTOP].restore(self.now)),
            _ => {}
        }
        let before = self.members();
        self.exchange();
        // After this time, the hub considers its roster current, however many members are off.
        for _ in 0..7 {
            self.wait(100);
        }
        self.exchange();
        let members = self.members();
        self.coverage.returns += members.difference(&before).count();
        for (at, machine) in self.machines.iter().enumerate() {
            let id = machine.id();
            self.require(members.contains(&id) || !running.contains(&id), rule, at);
            self.check_return(at, &members);
        }
        self.check_backdating();
    }

    fn check_return(&self, at: usize, members: &BTreeSet<PublicKey>) {
        let (machine, hub) = (&self.machines[at], &self.machines[HUB]);
        if at == HUB || !machine.reaches(hub) {
            return;
        }
        let has_open = machine.invitation().is_some_and(|it| self.open_invitations().contains(&it));
        let is_member = members.contains(&machine.id());
        self.require(is_member || !has_open, "rule 2: an entitled machine is a member", at);
        let agrees = machine.summary() == hub.summary();
        self.require(agrees || !is_member, "rule 2: a member has the hub's roster and secret", at);
    }

    /// Checks that the latest invitation admits no stranger, if it had expired before a revocation.
    fn check_backdating(&mut self) {
        let (mut roster, key) = (self.roster().clone(), &self.invitation.key);
        let Some(invite) = roster.invitations().get(&key.public()) else { return };
        let is_later = |it: &SignedRecord| {
            matches!(it.action, RecordAction::Revoke { key, .. } if PHONES.map(id).any(|it| it == key))
                && it.time > invite.expires
        };
        let is_alone = !self.machines[1..].iter().any(|it| {
            it.reaches(&self.machines[HUB]) && roster.member(&it.id(), self.now).is_some()
        });
        if invite.state(self.now) == InviteState::Open || is_alone {
            return;
        }
        self.coverage.expiries += 1;
        // An operator cannot close an invitation that was made during its absence.
        if !roster.has_closing()
            && (invite.state(self.now) != InviteState::Revoked || !roster.records().any(is_later))
        {
            return;
        }
        let thief = SecretKey::from_bytes(&[99; 32]);
        let voucher = Voucher::sign(key, roster.id(), &thief.public());
        let join = RecordAction::Join { voucher, name: None };
        roster.merge(
            vec![SignedRecord::sign(roster.id(), join, self.now, &thief).unwrap()],
            self.now,
        );
        let is_refused = roster.member(&thief.public(), self.now).is_none();
        self.require(is_refused && !roster.has_closing(), "rule 1: no join can be backdated", HUB);
    }
}

fn run(seeds: impl Iterator<Item = u64>) {
    let mut coverage = Coverage::default();
    for seed in seeds {
        let mut history = History::new(seed, &mut coverage);
        while Duration::from_secs(history.now) < UNIX + Duration::from_secs(365 * DAY) {
            history.day();
        }
    }
    let Coverage { deferred_closures, returns, moves, expiries, damages, clock_errors, restores } =
        coverage;
    let counts = [deferred_closures, returns, moves, expiries, damages, clock_errors, restores];
    assert!(counts.iter().all(|n| *n > 0), "{coverage:?}");
}

#[test]
fn members_stay_for_a_year() {
    run(0..20);
}

/// Lets a worker run beyond its invitation, so that it cannot return after a lapse. Then applies
/// `faults`, and checks that the worker stays a member for two more leases.
fn check_worker_outlasts(faults: impl Fn(&mut History<'_>)) {
    let mut coverage = Coverage::default();
    let history = &mut History::new(0, &mut coverage);
    let run_for = |history: &mut History<'_>, n_days| {
        for _ in 0..2 * n_days {
            history.wait(DAY / 2);
            history.exchange();
            let is_member = history.members().contains(&history.machines[WORKERS.start].id());
            history.require(is_member, "rule 4: a clock error costs no membership", WORKERS.start);
        }
    };
    history.wait(600);
    history.invitation.key = SecretKey::from_bytes(&[77; 32]);
    history.invite(1);
    history.add_worker(WORKERS.start);
    run_for(history, 3);
    faults(history);
    run_for(history, 2 * LEASE / DAY);
}

#[test]
fn lease_outlasts_wrong_clocks_on_two_days_in_a_row() {
    for errors in CLOCK_ERRORS.iter().flat_map(|a| CLOCK_ERRORS.map(|b| [*a, b])) {
        check_worker_outlasts(|history| {
            for error in errors {
                history.misdate(None, error);
                history.wait(DAY);
                history.exchange();
            }
        });
    }
}

#[test]
fn lease_outlasts_a_clock_that_shows_it_ended_but_keeps_its_record() {
    for only in [Some(WORKERS.start), None] {
        check_worker_outlasts(|history| {
            let worker = history.machines[WORKERS.start].id();
            let end = history.roster().member(&worker, history.now).unwrap().expires.unwrap();
            history.misdate(only, (end - history.now + 60) as i64);
        });
    }
}

#[test]
#[ignore = "takes minutes; N is the number of histories, FROM the first seed"]
fn any_number_of_years_by_hand() {
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("FROM", 0);
    run(first..first + number("N", 1000));
}
