//! Histories of a roster that span a year each.
//!
//! A hub always runs. A second operator, a server and some workers are off for months, and the
//! first two may be cut off or restored from a backup. Clocks jump, files are damaged, and
//! invitations expire and are replaced. The rules of docs/reference/roster.md are checked after
//! each day.

use std::{collections::BTreeSet, ops::Range, time::Duration};

use id_proto::{
    iroh_base::{PublicKey, SecretKey},
    roster::{RecordAction, RosterChange, RosterInvitation, SignedRecord, Voucher},
};
use rand::{RngExt, seq::IndexedRandom};

use super::{Answer, Fleet, START, seeds_by_hand};
use crate::{
    roster::{InviteState, Roster, Via},
    simulation::stand_ins::{Disk, serve},
    testing::id,
    trust::{Change, Warning},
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
const PHONES: Range<u16> = 50..56;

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

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Damage {
    Roster,
    Keyring,
    Both,
}

struct History<'a> {
    fleet: Fleet<()>,
    invitation: RosterInvitation,
    phones: Range<u16>,
    backup: Option<Disk>,
    coverage: &'a mut Coverage,
}

impl<'a> History<'a> {
    fn new(seed: u64, coverage: &'a mut Coverage) -> Self {
        let mut fleet = Fleet::new(seed, WORKERS.end, ());
        fleet.found(WORKERS.start, 2);
        fleet.machines.iter_mut().for_each(|it| it.configured = None);
        let phones = RosterChange::Admit(PHONES.map(|it| (id(it), None)).collect());
        assert_eq!(fleet.command(HUB, Change::Roster(phones)), Answer::Confirmed);
        let invitation = fleet.invitation(HUB, SecretKey::from_bytes(&[0; 32])).unwrap();
        let mut history = Self { fleet, invitation, phones: PHONES, backup: None, coverage };
        history.replace_invitation();
        history.exchange();
        history
    }

    fn now(&self) -> u64 {
        self.fleet.now.as_secs()
    }

    fn roster(&self) -> &Roster {
        self.fleet.secrets(HUB).and_then(|it| it.roster()).expect("the hub has the roster")
    }

    fn members(&self) -> BTreeSet<PublicKey> {
        self.roster().members(self.now()).map(|(id, _)| *id).collect()
    }

    #[track_caller]
    fn require(&self, holds: bool, what: &str, at: usize) {
        if !holds {
            self.fleet.fail(format_args!("machine {at}: {what}"));
        }
    }

    /// Runs until the machines that reach the hub have its state, or for at most `limit` seconds.
    fn run_until_agreed(&mut self, limit: u64) {
        let agrees = |fleet: &Fleet<()>| {
            let summary = |at: usize| fleet.secrets(at).map(|it| it.summary());
            let hub = fleet.secrets(HUB).unwrap();
            let is_due = |at: &usize| {
                let own = fleet.secrets(*at).filter(|_| fleet.reaches(HUB, *at));
                own.is_some_and(|it| {
                    let now = fleet.unix(*at);
                    it.roster().is_none()
                        || it.is_listed(&it.me(), now)
                        || hub.is_listed(&it.me(), now)
                        || it.needs_sponsor(now)
                })
            };
            let due: Vec<_> = (0..WORKERS.end).filter(is_due).collect();
            due.iter().all(|at| summary(*at) == summary(HUB))
                && hub.keyring().is_some()
                && hub.roster().is_some_and(|it| !it.has_closing() || due.len() < 2)
        };
        for _ in 0..limit / 5 {
            self.fleet.run_for(5);
            if agrees(&self.fleet) {
                return;
            }
        }
    }

    fn exchange(&mut self) {
        self.run_until_agreed(180);
    }

    fn change(&mut self, by: usize, change: RosterChange) -> bool {
        self.fleet.command(by, Change::Roster(change)) == Answer::Confirmed
    }

    fn invite(&mut self, n_days: u64) {
        let invite = RosterChange::Invite {
            key: self.invitation.key.public(),
            name: Some("web".to_owned()),
            valid_secs: n_days * DAY,
            lease_secs: Some(LEASE as u32),
        };
        self.fleet.note(format_args!("the hub invites for {n_days} days"));
        assert!(self.change(HUB, invite));
    }

    fn replace_invitation(&mut self) {
        self.invitation.key = SecretKey::from_bytes(&self.fleet.rng.random());
        let n_days = self.fleet.rng.random_range(5..90);
        self.invite(n_days);
        for worker in WORKERS {
            // Two thirds of the workers get the new invitation. The others keep using their old one
            // for as long as they can.
            if self.fleet.rng.random_ratio(2, 3) {
                self.coverage.moves += usize::from(self.fleet.is_running(worker));
                self.fleet.give(worker, &self.invitation);
            }
        }
    }

    /// Replaces a worker by a new machine.
    fn add_worker(&mut self, at: usize) {
        if self.open_invitations().contains(&self.invitation.key.public()) {
            self.fleet.note(format_args!("{at} is replaced"));
            self.fleet.replace(at);
            let is_admitted = self.fleet.enrol(at, HUB, &self.invitation);
            self.require(is_admitted, "rule 2: an open invitation admits", at);
        }
    }

    fn toggle_power(&mut self, at: usize) {
        self.fleet.note(format_args!("the power of {at} is toggled"));
        if self.fleet.is_running(at) { self.fleet.stop(at) } else { self.fleet.boot(at) }
    }

    /// Revokes a phone, possibly before the operator has synchronised.
    fn revoke(&mut self, by: usize) {
        if !self.fleet.is_running(by) {
            self.toggle_power(by);
        }
        if self.fleet.rng.random_ratio(1, 3) {
            self.exchange();
        }
        let Some(phone) = self.phones.next() else { return };
        self.fleet.note(format_args!("{by} revokes"));
        let is_done =
            self.change(by, RosterChange::Revoke { keys: vec![id(phone)], with_members: false });
        self.require(is_done, "rule 1: a revocation works offline", by);
        let has_closing =
            self.fleet.secrets(by).and_then(|it| it.roster()).is_some_and(Roster::has_closing);
        self.coverage.deferred_closures += usize::from(has_closing);
    }

    fn damage(&mut self, at: usize) {
        self.run_until_agreed(900);
        let source = if at == HUB { SERVER } else { HUB };
        if !self.members().contains(&self.fleet.id(at)) || !self.fleet.reaches(at, source) {
            return;
        }
        self.coverage.damages += 1;
        let before = self.fleet.secrets(at).unwrap().summary();
        let n_warnings = self.fleet.warnings.len();
        let damage =
            *[Damage::Roster, Damage::Keyring, Damage::Both].choose(&mut self.fleet.rng).unwrap();
        self.fleet.note(format_args!("{at} loses {damage:?}"));
        self.fleet.stop(at);
        let disk = self.fleet.machines[at].disk.as_mut().unwrap();
        disk.roster.take_if(|_| damage != Damage::Keyring);
        if damage != Damage::Roster {
            disk.damage_keyring();
        }
        self.fleet.boot(at);
        let revoked = self.fleet.secrets(source).unwrap().roster().unwrap().revoked();
        let is_served = revoked.iter().any(|it| self.serves_thief(at, it));
        self.require(!is_served, "rule 3: a damaged node serves no revoked machine", at);
        self.exchange();
        let after = self.fleet.secrets(at).unwrap().summary();
        // A change of which an operator gave notice a day ago may be due.
        let is_rekeyed = self.fleet.warnings[n_warnings..]
            .iter()
            .any(|it| matches!(it.2, Warning::Rekeyed { .. }));
        let is_whole =
            after.roster == before.roster && (after.keyrings == before.keyrings || is_rekeyed);
        self.require(is_whole, "rule 3: damage changes neither the network nor its secret", at);
    }

    /// Returns whether a node responds to a revoked machine that has the first secret.
    fn serves_thief(&self, at: usize, thief: &PublicKey) -> bool {
        let first = id_proto::Network::derive("office", "first").unwrap();
        let (proof, buckets) =
            (Some(first.prove(thief, &self.fleet.id(at))), Some(Default::default()));
        let request = id_proto::SyncRequest {
            proof,
            more_proofs: Vec::new(),
            summary: Default::default(),
            buckets,
        };
        serve(self.fleet.secrets(at).unwrap(), (thief, true), &request, self.now()).is_ok()
    }

    /// Sets the clock of one machine, or of all, to a wrong time. Then corrects it, and lets 70 s
    /// pass.
    fn misdate(&mut self, only: Option<usize>, error: i64) {
        self.exchange();
        self.coverage.clock_errors += 1;
        let invitations = self.open_invitations();
        self.fleet
            .note(format_args!("the clock of {only:?} is wrong by {} days", error / DAY as i64));
        for (error, secs) in [(error, 25), (0, 70)] {
            let machines = self.fleet.machines.iter_mut().enumerate();
            for (_, machine) in machines.filter(|(at, _)| only.is_none_or(|it| it == *at)) {
                machine.clock_error = error;
            }
            self.fleet.run_for(secs);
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
        all.filter(|(_, it)| it.state(self.now()) == InviteState::Open)
            .map(|(key, _)| *key)
            .collect()
    }

    /// Copies the laptop's disk.
    fn back_up(&mut self) {
        let is_whole = |it: &Disk| it.roster.is_some() && it.kept.keyring.is_some();
        self.backup = self.fleet.machines[LAPTOP].disk.clone().filter(is_whole);
    }

    fn restore(&mut self) {
        if let Some(backup) = self.backup.clone() {
            self.fleet.note("the laptop is restored");
            self.fleet.machines[LAPTOP].disk = Some(backup);
            self.fleet.boot(LAPTOP);
            self.coverage.restores += 1;
        }
    }

    fn day(&mut self) {
        let members = self.members();
        let running =
            (0..WORKERS.end).filter(|it| self.fleet.is_running(*it)).map(|it| self.fleet.id(it));
        let running: Vec<_> = running.filter(|it| members.contains(it)).collect();
        let hours = self.fleet.rng.random_range(12..36);
        self.fleet.skip(hours * HOUR);
        self.fleet.run_for(0);
        let rng = &mut self.fleet.rng;
        let (any, worker) = (rng.random_range(0..WORKERS.end), rng.random_range(WORKERS));
        let (cut, error) = (rng.random_range(LAPTOP..=SERVER), *CLOCK_ERRORS.choose(rng).unwrap());
        let mut rule = "rule 1: a member stays unless it is named";
        match rng.random_range(0..100) {
            0..14 if any != HUB => self.toggle_power(any),
            14..18 => {
                self.fleet.note(format_args!("{cut} changes sides"));
                self.fleet.machines[cut].side ^= 1;
            }
            18..22 => self.add_worker(worker),
            22..25 => self.replace_invitation(),
            25..27 => self.revoke(if any == HUB { HUB } else { LAPTOP }),
            27..30 => self.damage(any),
            30..33 => {
                rule = "rule 4: a clock error costs no membership";
                self.misdate(Some(any).filter(|it| it % 3 > 0), error);
            }
            33 => self.back_up(),
            34 => self.restore(),
            _ => {}
        }
        let before = self.members();
        // Within this time, the hub considers its roster current, however many members are off.
        self.run_until_agreed(900);
        let members = self.members();
        self.coverage.returns += members.difference(&before).count();
        for at in 0..WORKERS.end {
            let id = self.fleet.id(at);
            self.require(members.contains(&id) || !running.contains(&id), rule, at);
            self.check_return(at, &members);
        }
        self.check_backdating();
    }

    fn check_return(&self, at: usize, members: &BTreeSet<PublicKey>) {
        if at == HUB || !self.fleet.reaches(at, HUB) {
            return;
        }
        let invitation = self.fleet.machines[at].invitation.as_ref();
        let has_open =
            invitation.is_some_and(|it| self.open_invitations().contains(&it.key.public()));
        let is_member = members.contains(&self.fleet.id(at));
        self.require(is_member || !has_open, "rule 2: an entitled machine is a member", at);
        let [own, hub] = [at, HUB].map(|it| self.fleet.secrets(it).unwrap().summary());
        self.require(
            own == hub || !is_member,
            "rule 2: a member has the hub's roster and secret",
            at,
        );
    }

    /// Checks that the latest invitation admits no stranger, if it had expired before a revocation.
    fn check_backdating(&mut self) {
        let (mut roster, key) = (self.roster().clone(), &self.invitation.key);
        let Some(invite) = roster.invitations().get(&key.public()) else { return };
        let is_later = |it: &SignedRecord| {
            matches!(it.action, RecordAction::Revoke { key, .. } if PHONES.map(id).any(|it| it == key))
                && it.time > invite.expires
        };
        let is_company = |at: usize| {
            self.fleet.reaches(at, HUB) && roster.member(&self.fleet.id(at), self.now()).is_some()
        };
        let is_alone = !(1..WORKERS.end).any(is_company);
        if invite.state(self.now()) == InviteState::Open || is_alone {
            return;
        }
        self.coverage.expiries += 1;
        // An operator cannot close an invitation that was made during its absence.
        if !roster.has_closing()
            && (invite.state(self.now()) != InviteState::Revoked || !roster.records().any(is_later))
        {
            return;
        }
        let thief = SecretKey::from_bytes(&[99; 32]);
        let voucher = Voucher::sign(key, roster.id(), &thief.public());
        let join = RecordAction::Join { voucher, name: None };
        roster.receive(
            vec![SignedRecord::sign(roster.id(), join, self.now(), &thief).unwrap()],
            Via::Pull(&self.fleet.id(SERVER), None),
            self.now(),
        );
        let is_refused = roster.member(&thief.public(), self.now()).is_none();
        self.require(is_refused && !roster.has_closing(), "rule 1: no join can be backdated", HUB);
    }
}

fn run(seeds: impl Iterator<Item = u64>) {
    let mut coverage = Coverage::default();
    for seed in seeds {
        let mut history = History::new(seed, &mut coverage);
        while history.fleet.now < START + Duration::from_secs(365 * DAY) {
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
            history.fleet.skip(DAY / 2);
            history.exchange();
            let is_member = history.members().contains(&history.fleet.id(WORKERS.start));
            history.require(is_member, "rule 4: a clock error costs no membership", WORKERS.start);
        }
    };
    history.fleet.run_for(600);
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
                history.fleet.skip(DAY);
                history.exchange();
            }
        });
    }
}

#[test]
fn lease_outlasts_a_clock_that_shows_it_ended_but_keeps_its_record() {
    for only in [Some(WORKERS.start), None] {
        check_worker_outlasts(|history| {
            let worker = history.fleet.id(WORKERS.start);
            let end = history.roster().member(&worker, history.now()).unwrap().expires.unwrap();
            history.misdate(only, (end - history.now() + 60) as i64);
        });
    }
}

#[test]
#[ignore = "takes minutes; N is the number of histories, FROM the first seed"]
fn any_number_of_years_by_hand() {
    run(seeds_by_hand(1000));
}
