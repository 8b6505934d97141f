//! Automatic changes of the secret, in a fleet whose workers come and go.
//!
//! Leases last a day. Machines that are gone keep the secrets that they had.

use std::{collections::BTreeSet, ops::Range};

use id_proto::{
    SecretChange,
    iroh_base::SecretKey,
    roster::{RosterChange, RosterInvitation},
};
use rand::RngExt;

use super::{Answer, Fleet, START};
use crate::{
    roster::InviteState,
    trust::{Change, Warning},
};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const SENIOR: usize = 0;
/// A permanent member, and an operator if there are two.
const JUNIOR: usize = 1;
const SERVER: usize = 2;
const WORKERS: Range<usize> = 3..6;
const GUEST: usize = WORKERS.start;

/// A worker that is gone for good.
struct Retired {
    /// When its invitation expires.
    expires: u64,
    secrets: BTreeSet<String>,
}

struct History {
    fleet: Fleet<()>,
    /// The invitations, each with the time at which it expires.
    invitations: Vec<(RosterInvitation, u64)>,
    retired: Vec<Retired>,
}

impl History {
    /// Starts all workers with an invitation that is valid for `n_days`.
    fn new(n_operators: usize, n_days: u64) -> Self {
        let mut fleet = Fleet::new(0, WORKERS.end, ());
        fleet.found(WORKERS.start, n_operators);
        fleet.machines.iter_mut().for_each(|it| it.configured = None);
        let mut history = Self { fleet, invitations: Vec::new(), retired: Vec::new() };
        history.invite(n_days);
        WORKERS.for_each(|at| history.start_worker(at));
        history.fleet.run_for(60);
        history
    }

    /// Returns a history in which the guest has left, and whose invitation expires after a day.
    fn without_guest(n_operators: usize) -> Self {
        let mut history = Self::new(n_operators, 1);
        history.retire(GUEST);
        history
    }

    fn invite(&mut self, n_days: u64) {
        let key = SecretKey::from_bytes(&self.fleet.rng.random());
        let invite = RosterChange::Invite {
            key: key.public(),
            name: Some("web".to_owned()),
            valid_secs: n_days * DAY,
            lease_secs: Some(DAY as u32),
        };
        let expires = self.fleet.now.as_secs() + n_days * DAY;
        assert_eq!(self.fleet.command(SENIOR, Change::Roster(invite)), Answer::Confirmed);
        self.invitations.push((self.fleet.invitation(SENIOR, key).unwrap(), expires));
        self.fleet.run_for(10);
    }

    fn start_worker(&mut self, at: usize) {
        assert!(self.fleet.enrol(at, SERVER, &self.invitations.last().unwrap().0));
    }

    fn retire(&mut self, at: usize) {
        let machine = &self.fleet.machines[at];
        let key = machine.invitation.as_ref().unwrap().key.public();
        let (_, expires) = self.invitations.iter().find(|it| it.0.key.public() == key).unwrap();
        self.retired.push(Retired { expires: *expires, secrets: machine.given.clone() });
        self.fleet.kill(at);
        self.fleet.replace(at);
    }

    /// Lets time pass. The machines are awake for a minute in six hours, and for long enough to
    /// change the secret whenever any of them plans to.
    fn pass(&mut self, n_hours: u64) {
        for _ in 0..n_hours / 6 {
            self.fleet.skip(6 * HOUR - 60);
            self.fleet.run_for(60);
            let is_due = |at: usize| {
                let due = self.fleet.machines[at].disk.as_ref().and_then(|it| it.rekey.due);
                self.fleet.is_running(at) && due.is_some_and(|it| it <= self.fleet.unix(at) + 900)
            };
            if (0..WORKERS.start).any(is_due) {
                self.fleet.run_for(1800);
            }
        }
    }

    /// Returns the author and the time of each matching warning.
    fn logged(&self, matches: fn(&Warning) -> bool) -> Vec<(usize, u64)> {
        let all = self.fleet.warnings.iter().filter(|(.., it)| matches(it));
        all.map(|(at, time, _)| (*at, time.as_secs())).collect()
    }

    fn notices(&self) -> Vec<(usize, u64)> {
        self.logged(|it| matches!(it, Warning::RekeyPlanned { .. }))
    }

    fn changes(&self) -> Vec<(usize, u64)> {
        self.logged(|it| matches!(it, Warning::Rekeyed { .. }))
    }

    fn secret(&self, at: usize) -> String {
        self.fleet.secrets(at).unwrap().wanted().used.invitation().secret
    }

    /// Checks that all running machines are members, and have one secret.
    #[track_caller]
    fn check_members(&self) {
        let (server, now) = (self.fleet.secrets(SERVER).unwrap(), self.fleet.now.as_secs());
        for at in (0..WORKERS.end).filter(|it| self.fleet.is_running(*it)) {
            if !server.is_listed(&self.fleet.id(at), now) || self.secret(at) != self.secret(SERVER)
            {
                self.fleet.fail(format_args!("{at} is expelled"));
            }
        }
    }

    /// Checks that `by` has changed the secret once, a day or more after its first notice.
    #[track_caller]
    fn check_one_change(&self, by: usize) {
        let [(author, changed_at)] = self.changes()[..] else { panic!("{:?}", self.changes()) };
        let (_, warned_at) = self.notices().into_iter().find(|it| it.0 == by).unwrap();
        assert!(author == by && changed_at >= warned_at + DAY, "{:?}", self.fleet.warnings);
        assert!(!self.retired[0].secrets.contains(&self.secret(SERVER)));
        self.check_members();
    }

    #[track_caller]
    fn check_no_change(&self) {
        assert_eq!((self.changes(), self.secret(SERVER)), (Vec::new(), "first".to_owned()));
        self.check_members();
    }
}

/// A worker is replaced each day. An invitation is valid for 90 days, and is replaced after 60.
#[test]
fn year_of_autoscaling_has_one_change_for_each_expired_invitation() {
    let mut history = History::new(2, 90);
    for day in 1..=365 {
        if day % 60 == 0 {
            history.invite(90);
            let new = history.invitations.last().unwrap().0.clone();
            WORKERS.for_each(|at| history.fleet.give(at, &new));
            history.fleet.run_for(10);
        }
        let worker = history.fleet.rng.random_range(WORKERS);
        history.retire(worker);
        history.start_worker(worker);
        history.pass(24);
        history.check_members();
        let (now, secret) = (history.fleet.now.as_secs(), history.secret(SERVER));
        let mut stranded = history.retired.iter().filter(|it| now > it.expires + 2 * DAY);
        assert!(stranded.all(|it| !it.secrets.contains(&secret)), "day {day}");
    }
    let day_of = |(by, at): (usize, u64)| (by, (at - START.as_secs()) / DAY);
    let days: Vec<_> = history.changes().into_iter().map(day_of).collect();
    crate::simulation::tests::report(&format!("automatic changes, by operator and day: {days:?}"));
    assert_eq!((days.len(), history.notices().len()), (5, 5), "{days:?}");
    for ((by, changed_at), (_, expires)) in history.changes().into_iter().zip(&history.invitations)
    {
        assert!(by == SENIOR && (expires + DAY..expires + 2 * DAY).contains(&changed_at));
    }
}

/// More workers leave than a node remembers, before the guest's invitation expires.
#[test]
fn open_invitation_causes_no_change_and_hides_no_guest() {
    let mut history = History::new(1, 100);
    history.retire(GUEST);
    history.invite(365);
    let new = history.invitations[1].0.clone();
    WORKERS.skip(1).for_each(|at| history.fleet.give(at, &new));
    history.start_worker(GUEST);
    history.fleet.run_for(10);
    for _ in 0..98 {
        for worker in WORKERS {
            history.retire(worker);
            history.start_worker(worker);
        }
        history.pass(24);
    }
    history.check_no_change();
    history.pass(6 * 24);
    history.check_one_change(SENIOR);
}

#[test]
fn daily_departures_cause_at_most_daily_changes() {
    let mut history = History::new(1, 1);
    for worker in WORKERS {
        history.retire(worker);
        history.pass(18);
    }
    history.pass(4 * 24);
    let times: Vec<_> = history.changes().into_iter().map(|(_, at)| at).collect();
    assert!(times.len() > 1 && times.windows(2).all(|it| it[1] >= it[0] + DAY), "{times:?}");
    assert!(history.retired.iter().all(|it| !it.secrets.contains(&history.secret(SERVER))));
}

#[test]
fn restarts_repeat_the_notice_and_keep_its_date() {
    let mut history = History::without_guest(1);
    for _ in 0..10 {
        history.pass(6);
        history.fleet.stop(SENIOR);
        history.fleet.boot(SENIOR);
    }
    history.fleet.run_for(60);
    history.check_one_change(SENIOR);
    assert!(history.notices().len() > 2, "{:?}", history.notices());
}

/// The node has no plan while its setting keeps the secret, just as before an upgrade.
#[test]
fn kept_secret_changes_only_a_day_after_the_setting() {
    let mut history = History::without_guest(2);
    let set = |history: &mut History, keeps_secret| {
        history.fleet.machines[SENIOR].keeps_secret = keeps_secret;
        history.fleet.boot(SENIOR);
    };
    set(&mut history, true);
    history.pass(10 * 24);
    assert!(history.notices().is_empty());
    set(&mut history, false);
    history.pass(18);
    history.check_no_change();
    history.pass(18);
    history.check_one_change(SENIOR);
}

#[test]
fn junior_operator_acts_while_the_senior_is_off() {
    let mut history = History::without_guest(2);
    history.fleet.stop(SENIOR);
    history.pass(3 * 24);
    history.fleet.boot(SENIOR);
    history.pass(3 * 24);
    history.check_one_change(JUNIOR);
}

/// The workers run beyond their invitation, so their leases seem to have ended for good.
#[test]
fn operator_that_was_away_causes_no_change() {
    for is_off in [true, false] {
        let mut history = History::new(1, 1);
        history.fleet.machines[SENIOR].side = 1;
        if is_off {
            history.fleet.stop(SENIOR);
        }
        history.pass(30 * 24);
        if is_off {
            history.fleet.boot(SENIOR);
        }
        history.fleet.machines[SENIOR].side = 0;
        history.pass(3 * 24);
        history.check_no_change();
    }
}

/// All permanent members return together, and agree with each other before they reach a worker.
#[test]
fn overdue_change_waits_for_the_renewals() {
    let mut history = History::without_guest(1);
    history.pass(36);
    (0..WORKERS.start).for_each(|at| history.fleet.stop(at));
    history.pass(10 * 24);
    for at in 0..WORKERS.start {
        history.fleet.machines[at].side = 1;
        history.fleet.boot(at);
    }
    history.fleet.run_for(300);
    assert!(history.changes().is_empty());
    history.fleet.machines.iter_mut().for_each(|it| it.side = 0);
    history.fleet.run_for(900);
    history.check_one_change(SENIOR);
}

/// The guest's invitation is open, but a clock that is ahead shows it as expired.
#[test]
fn operator_with_a_wrong_clock_causes_no_change() {
    for n_days in [100, 2920, -3, -1825] {
        let mut history = History::new(2, 90);
        history.retire(GUEST);
        history.pass(2 * 24);
        for error in [n_days * DAY as i64, 0] {
            history.fleet.machines[SENIOR].clock_error = error;
            history.fleet.run_for(1800);
            history.pass(3 * 24);
        }
        assert!(history.notices().is_empty(), "{n_days}");
        history.check_no_change();
    }
}

#[test]
fn change_closes_the_expired_invitation() {
    let mut history = History::without_guest(1);
    history.pass(3 * 24);
    history.check_one_change(SENIOR);
    let roster = history.fleet.secrets(SERVER).unwrap().roster().unwrap();
    let invite = &roster.invitations()[&history.invitations[0].0.key.public()];
    assert_eq!(invite.state(history.fleet.now.as_secs()), InviteState::Revoked);
}

#[test]
fn manual_change_is_finished_unless_the_guest_may_have_its_secret() {
    for (hours_before, is_finished) in [(36, true), (6, false)] {
        let mut history = History::without_guest(1);
        history.pass(hours_before);
        for step in [SecretChange::Add(Some("second".to_owned())), SecretChange::Use] {
            assert_eq!(history.fleet.command(SENIOR, Change::Secrets(step)), Answer::Confirmed);
        }
        history.fleet.run_for(20);
        history.pass(3 * 24);
        history.check_one_change(SENIOR);
        assert_eq!(history.secret(SERVER) == "second", is_finished);
        assert!(history.fleet.secrets(SERVER).unwrap().wanted().accepted.is_empty());
    }
}

/// The operator takes the workers for stranded, but the server has their renewals.
#[test]
fn change_during_a_partition_expels_no_worker() {
    check_partition(History::new(1, 1));
}

/// The server has left for a restart, and has come back behind the partition.
#[test]
fn change_expels_no_worker_of_a_server_that_seems_to_have_left() {
    let mut history = History::new(1, 1);
    let ids = history.fleet.machines.iter().map(|it| it.id).collect();
    history.fleet.machines[SENIOR].process.as_mut().unwrap().company.excused = ids;
    check_partition(history);
}

fn check_partition(mut history: History) {
    (SERVER..WORKERS.end).for_each(|at| history.fleet.machines[at].side = 1);
    for _ in 0..12 {
        history.pass(6);
        history.fleet.run_for(1500);
    }
    assert_eq!(history.changes().len(), 1);
    history.fleet.machines.iter_mut().for_each(|it| it.side = 0);
    history.fleet.run_for(900);
    history.pass(2 * 24);
    history.check_members();
}
