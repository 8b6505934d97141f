//! Generated histories of a fleet, which the [`auditor`] compares with an independent [`model`] of
//! who is entitled.
//!
//! Two operators and three other permanent members found the network, and up to six machines join
//! it. Invitations expire, and are revoked and replaced. Machines are off for days, lag, crash
//! between two outputs, lose a file, fill their disks and have wrong clocks. The second operator is
//! restored from backups. Operators also follow the advice that `id-cli` prints.

mod auditor;
mod model;
mod resources;

use std::{collections::BTreeSet, ops::Range, time::Duration};

use id_proto::{
    SecretChange,
    iroh_base::SecretKey,
    roster::{RosterChange, RosterInvitation, Unfinished},
};
use rand::{
    RngExt,
    seq::{IndexedRandom, IteratorRandom, SliceRandom},
};

use self::{
    auditor::{ADMISSION_SECS, Auditor, Coverage},
    model::{Invitation, LEASE, Limit, Model, Order, Verdict},
};
use super::{Answer, Fleet, START, seeds_by_hand};
use crate::{keyring::Secrets, simulation::stand_ins::Disk, trust::Change};

const HUB: usize = 0;
const LAPTOP: usize = 1;
const N_OPERATORS: usize = 2;
/// The member whose settings still name the first secret.
const SERVER: usize = 2;
const N_FOUNDING: usize = 5;
const N_MACHINES: usize = 11;
const DAY: u64 = 24 * 3600;

struct History {
    fleet: Fleet<Auditor>,
    invitations: Vec<RosterInvitation>,
    /// The invitations that a machine has tried. Single-use ones are not tried again.
    tried: BTreeSet<usize>,
    backup: Option<(Disk, BTreeSet<Order>)>,
    /// The orders of each operator whose last command was not confirmed.
    unconfirmed: [BTreeSet<Order>; N_OPERATORS],
    /// The kinds of steps that this history omits, one bit for each. Leaving out some faults lets
    /// the others combine more often.
    omitted: u64,
}

impl History {
    fn new(seed: u64) -> Self {
        let model = Model::new(N_MACHINES, N_FOUNDING, START.as_secs());
        let (keys, coverage) = Default::default();
        let mut fleet = Fleet::new(seed, N_MACHINES, Auditor { model, keys, coverage });
        fleet.has_mdns = fleet.rng.random();
        let omitted = fleet.rng.random::<u64>() & fleet.rng.random::<u64>();
        fleet.found(N_FOUNDING, N_OPERATORS);
        let first = fleet.machines[SERVER].configured.clone();
        fleet.machines.iter_mut().for_each(|it| it.configured = None);
        fleet.machines[SERVER].configured = first;
        let (invitations, tried, backup, unconfirmed) = Default::default();
        let mut history = Self { fleet, invitations, tried, backup, unconfirmed, omitted };
        history.invite(HUB, true);
        history.wait(5);
        (0..history.fleet.rng.random_range(1..4)).for_each(|_| history.join());
        history.wait(10);
        history
    }

    fn model(&mut self) -> &mut Model {
        &mut self.fleet.observer.model
    }

    fn observe(&mut self) {
        self.fleet.observer.observe(&self.fleet.world);
    }

    fn wait(&mut self, secs: u64) {
        // The model sees each restart after a crash, and each link, soon after it has happened.
        let mut left = secs;
        self.observe();
        for slice in [1, 2, 3, 30].into_iter().chain([secs]) {
            self.fleet.run_for(slice.min(left));
            left -= slice.min(left);
            self.observe();
        }
    }

    /// Lets days pass, in which the running machines renew their leases.
    fn wait_days(&mut self, n_quarters: u64) {
        self.fleet.note(format_args!("{} hours pass", n_quarters * 6));
        for _ in 0..n_quarters {
            self.fleet.skip(LEASE / 4);
            self.wait(40);
        }
    }

    /// Lets the fleet rest, and checks that all who are entitled are members.
    fn rest(&mut self) {
        self.fleet.machines.iter_mut().for_each(|it| it.crash_after = None);
        self.wait(ADMISSION_SECS);
        if (0..N_OPERATORS).filter(|by| self.repeat_lost_revocations(*by)).count() > 0 {
            self.wait(ADMISSION_SECS);
        }
        self.fleet.observer.check_members(&self.fleet.world);
    }

    /// Follows the advice to an operator that has restarted without a revocation that it could not
    /// save, and serves no peer. Returns whether there was such advice.
    fn repeat_lost_revocations(&mut self, by: usize) -> bool {
        let is_behind = |it: &Secrets| it.unfinished().contains(&Unfinished::Behind);
        if self.fleet.machines[by].is_full || !self.fleet.secrets(by).is_some_and(is_behind) {
            return false;
        }
        let Model { orders, saved, .. } = &self.fleet.observer.model;
        for order in &(orders - &saved[by]) | &self.unconfirmed[by] {
            self.revoke(by, &[order]);
        }
        true
    }

    fn choose(&mut self, is_fit: impl Fn(&Self, usize) -> bool) -> Option<usize> {
        let fit: Vec<_> = (0..N_MACHINES)
            .filter(|it| self.fleet.machines[*it].disk.is_some() && is_fit(self, *it))
            .collect();
        fit.choose(&mut self.fleet.rng).copied()
    }

    /// Returns an operator, which is switched on if it is off.
    fn operator(&mut self) -> usize {
        let at = self.fleet.rng.random_range(0..N_OPERATORS);
        if !self.fleet.is_running(at) {
            self.power(at);
        }
        at
    }

    fn power(&mut self, at: usize) {
        self.observe();
        let (is_running, is_graceful) = (self.fleet.is_running(at), self.fleet.rng.random());
        self.fleet.note(format_args!("{at} is switched {}", if is_running { "off" } else { "on" }));
        match (is_running, is_graceful) {
            (false, _) => self.boot(at),
            (true, true) => self.fleet.stop(at),
            (true, false) => self.fleet.kill(at),
        }
    }

    fn boot(&mut self, at: usize) {
        self.fleet.boot(at);
        self.observe();
    }

    fn invite(&mut self, by: usize, is_reusable: bool) -> Option<usize> {
        let key = SecretKey::from_bytes(&self.fleet.rng.random());
        let invitation =
            self.fleet.invitation(by, key).filter(|_| self.fleet.machines[by].clock_error == 0)?;
        let valid_secs = *[DAY / 3, DAY / 3, 2 * DAY, 90 * DAY].choose(&mut self.fleet.rng)?;
        let (key, expires) = (invitation.key.public(), self.fleet.now.as_secs() + valid_secs);
        let (name, lease_secs) =
            (is_reusable.then(|| "web".to_owned()), is_reusable.then_some(LEASE as u32));
        let invite = RosterChange::Invite { key, name, valid_secs, lease_secs };
        (self.fleet.command(by, Change::Roster(invite)) == Answer::Confirmed).then_some(())?;
        let at = self.invitations.len();
        self.fleet.note(format_args!(
            "{by} makes invitation {at}, for {} hours, reusable: {is_reusable}",
            valid_secs / 3600
        ));
        self.invitations.push(invitation);
        self.fleet.observer.keys.push(key);
        self.model().invitations.push(Invitation { expires, is_reusable });
        Some(at)
    }

    /// A new machine tries an invitation at any member. It may be a thief with a stolen one.
    fn join(&mut self) {
        let new = (N_FOUNDING..N_MACHINES).find(|it| self.fleet.machines[*it].disk.is_none());
        let model = &self.fleet.observer.model;
        let is_unused = |at: &usize| !self.tried.contains(at);
        let usable = (0..self.invitations.len())
            .filter(|at| model.invitations[*at].is_reusable || is_unused(at));
        let invitation = usable.choose(&mut self.fleet.world.rng);
        let sponsor =
            self.choose(|it, at| it.fleet.is_running(at) && it.fleet.machines[at].clock_error == 0);
        let (Some(new), Some(at), Some(sponsor)) = (new, invitation, sponsor) else { return };
        self.observe();
        let model = &self.fleet.observer.model;
        let is_closed = model.saved[sponsor].contains(&Order::Invitation(at))
            || self.fleet.now.as_secs() > model.invitations[at].expires;
        let is_sponsor_entitled = model.verdict(sponsor) == Verdict::Entitled;
        let is_admitted = self.fleet.enrol(new, sponsor, &self.invitations[at]);
        self.tried.insert(at);
        self.fleet
            .note(format_args!("{new} joins at {sponsor} with invitation {at}: {is_admitted}"));
        if !is_admitted {
            // The sponsor may have recorded the join, so the next try needs a new id.
            return self.fleet.replace(new);
        }
        if is_closed {
            self.fleet.fail(format_args!("{sponsor} admits {new} by a closed invitation"));
        }
        self.model().joined(new, at);
        if !is_sponsor_entitled {
            self.model().excuse(new, Limit::BarredSponsor);
        }
        self.observe();
    }

    /// Commands revocations. The fleet runs until the operator has its answer.
    fn revoke(&mut self, by: usize, orders: &[Order]) {
        self.observe();
        let key = |order: &Order| match *order {
            Order::Machine(at) => self.fleet.id(at),
            Order::Invitation(at) => self.fleet.observer.keys[at],
        };
        let keys: Vec<_> = orders.iter().map(key).collect();
        // `id-cli` refuses an invitation that the operator's roster lacks.
        let Some(roster) = self.fleet.secrets(by).and_then(|it| it.roster()) else { return };
        let is_known = |(order, key)| {
            matches!(order, &Order::Machine(_)) || roster.invitations().contains_key(key)
        };
        if !orders.iter().zip(&keys).all(is_known) {
            return;
        }
        self.fleet.note(format_args!("{by} revokes {orders:?}"));
        self.model().orders.extend(orders);
        self.observe();
        let change = RosterChange::Revoke { keys, with_members: false };
        match self.fleet.command(by, Change::Roster(change)) {
            Answer::Confirmed => {
                self.unconfirmed[by].retain(|it| !orders.contains(it));
                self.model().saved[by].extend(orders);
            }
            Answer::Refused(why) => self.fleet.fail(format_args!("{by} cannot revoke: {why}")),
            Answer::Unsaved | Answer::None => {
                self.unconfirmed[by].extend(orders);
                self.fleet.note("that is not confirmed");
            }
        }
        if self.fleet.rng.random_ratio(1, 8) && self.fleet.is_running(by) {
            self.fleet.note(format_args!("{by} loses power, and starts again"));
            self.boot(by);
        }
    }

    /// Revokes a machine. `revoke` then advises to revoke its reusable invitation too.
    fn revoke_machine(&mut self) {
        let by = self.operator();
        let Some(target) = self.choose(|_, at| at > SERVER) else { return };
        self.revoke(by, &[Order::Machine(target)]);
        let model = &self.fleet.observer.model;
        let held =
            model.invitations_of(target).last().filter(|it| model.invitations[**it].is_reusable);
        if let Some(at) = held.copied().filter(|_| self.fleet.rng.random()) {
            self.revoke(by, &[Order::Invitation(at)]);
        }
    }

    fn revoke_invitation(&mut self) {
        let by = self.operator();
        let model = &self.fleet.observer.model;
        let reusable = (0..self.invitations.len()).filter(|at| model.invitations[*at].is_reusable);
        if let Some(at) = reusable.choose(&mut self.fleet.world.rng) {
            self.revoke(by, &[Order::Invitation(at)]);
        }
    }

    /// Follows the advice for an invitation that expires: makes another, and passes it to most
    /// ephemeral members.
    fn replace_invitation(&mut self) {
        let by = self.operator();
        let Some(new) = self.invite(by, true) else { return };
        for at in N_FOUNDING..N_MACHINES {
            let is_ephemeral =
                self.fleet.machines[at].disk.is_some() && !self.model().is_permanent(at);
            if is_ephemeral && self.fleet.rng.random_ratio(2, 3) {
                self.fleet.note(format_args!("{at} is given it"));
                self.model().gave(at, new);
                self.observe();
                self.fleet.give(at, &self.invitations[new]);
            }
        }
    }

    fn change_secret(&mut self, by: usize) -> bool {
        self.fleet.note(format_args!("{by} changes the secret"));
        [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove].into_iter().all(|step| {
            let answer = self.fleet.command(by, Change::Secrets(step));
            self.wait(4);
            answer == Answer::Confirmed
        })
    }

    /// Follows the advice of `id-cli members` on former members, which promises that they stay out
    /// and that the running members stay.
    fn keep_former_members_out(&mut self) {
        let by = self.operator();
        self.rest();
        let (fleet, now) = (&self.fleet, self.fleet.unix(by));
        let (Some(secrets), Some(disk)) = (fleet.secrets(by), &fleet.machines[by].disk) else {
            return;
        };
        let Some(saved) = disk.roster.as_ref().filter(|_| secrets.roster().is_some()) else {
            return;
        };
        let former: Vec<_> =
            saved.lapsed(now).into_keys().filter_map(|it| fleet.index(&it)).collect();
        let open =
            former.iter().flat_map(|it| saved.open_to(&fleet.id(*it), now).collect::<Vec<_>>());
        let open = open.filter_map(|key| fleet.observer.keys.iter().position(|it| *it == key));
        let mut orders: BTreeSet<_> = open.map(Order::Invitation).collect();
        let present = fleet.present(by);
        if former.is_empty() || present.is_empty() || former.iter().any(|it| present.contains(it)) {
            return;
        }
        let held: BTreeSet<_> =
            former.iter().flat_map(|it| fleet.machines[*it].given.clone()).collect();
        if orders.is_empty() {
            if !self.change_secret(by) {
                return;
            }
        } else {
            orders.extend(former.iter().map(|it| Order::Machine(*it)));
            self.revoke(by, &Vec::from_iter(orders));
        }
        let accepted = self.fleet.secrets(by).map(|it| it.wanted());
        let is_saved = self.fleet.secrets(by).is_some_and(|it| it.unfinished().is_empty());
        if is_saved
            && accepted
                .iter()
                .flat_map(|it| it.all())
                .any(|it| held.contains(&it.invitation().secret))
        {
            self.fleet
                .fail(format_args!("the former members {former:?} still have the secret of {by}"));
        }
    }

    /// Cuts a machine's power, and damages one of its files. The others are whole.
    fn damage(&mut self) {
        let is_whole =
            |it: &Disk| it.roster.is_some() && it.kept.keyring.is_some() && it.admission.is_some();
        let Some(at) =
            self.choose(|it, at| it.fleet.machines[at].disk.as_ref().is_some_and(is_whole))
        else {
            return;
        };
        self.observe();
        self.fleet.kill(at);
        let file = *["roster", "roster", "keyring", "keyring", "admission"]
            .choose(&mut self.fleet.rng)
            .unwrap();
        self.fleet.note(format_args!("{at} loses power and its {file}, and starts again"));
        let disk = self.fleet.machines[at].disk.as_mut().unwrap();
        match file {
            "roster" => disk.roster = None,
            "keyring" => disk.damage_keyring(),
            _ => disk.admission = None,
        }
        if file == "roster" {
            self.fleet.observer.on_lost_roster(&self.fleet.world, at);
        }
        self.boot(at);
    }

    fn back_up_or_restore(&mut self) {
        let Some((disk, saved)) = self.backup.take() else {
            self.fleet.note("the laptop is backed up");
            let saved = self.model().saved[LAPTOP].clone();
            return self.backup = self.fleet.machines[LAPTOP].disk.clone().map(|it| (it, saved));
        };
        self.fleet.note("the laptop is restored");
        self.fleet.machines[LAPTOP].disk = Some(disk);
        self.model().saved[LAPTOP] = saved;
        self.boot(LAPTOP);
    }

    /// Sets a machine's clock wrong during another step.
    fn misdate(&mut self) {
        let Some(at) = self.choose(|it, at| it.fleet.machines[at].clock_error == 0) else { return };
        let days = *[3, -3, 2920, -1825].choose(&mut self.fleet.rng).unwrap();
        self.fleet.note(format_args!("the clock of {at} is wrong by {days} days"));
        self.fleet.machines[at].clock_error = days * DAY as i64;
        self.wait(25);
        match self.fleet.rng.random_range(0..4) {
            0 => self.revoke_machine(),
            1 => self.power(at),
            _ => {}
        }
        self.wait(25);
        self.fleet.note("the clock is set");
        self.fleet.machines[at].clock_error = 0;
        self.wait(25);
    }

    /// Switches most machines off for longer than a lease, and then all of them on, in any order.
    fn take_holiday(&mut self) {
        let mut all: Vec<_> =
            (0..N_MACHINES).filter(|it| self.fleet.machines[*it].disk.is_some()).collect();
        for at in all.clone() {
            if self.fleet.is_running(at) && self.fleet.rng.random_ratio(4, 5) {
                self.power(at);
            }
        }
        self.wait_days(5);
        all.shuffle(&mut self.fleet.rng);
        for at in all {
            if !self.fleet.is_running(at) {
                self.power(at);
                let secs = self.fleet.rng.random_range(0..3);
                self.wait(secs);
            }
        }
    }

    /// Switches an ephemeral member off, and revokes its invitation.
    fn retire_ephemeral(&mut self) {
        let Some(at) = self.choose(|it, at| !it.fleet.observer.model.is_permanent(at)) else {
            return;
        };
        if self.fleet.is_running(at) {
            self.power(at);
        }
        let (by, invitation) = (self.operator(), *self.model().invitations_of(at).last().unwrap());
        self.revoke(by, &[Order::Invitation(invitation)]);
    }

    /// The laptop is off for longer than a lease, and revokes a machine as soon as it has started.
    fn revoke_after_an_absence(&mut self) {
        if self.fleet.is_running(LAPTOP) {
            self.power(LAPTOP);
        }
        self.wait_days(5);
        self.power(LAPTOP);
        let target = self.fleet.rng.random_range(SERVER + 1..N_FOUNDING);
        self.revoke(LAPTOP, &[Order::Machine(target)]);
    }

    fn step(&mut self) {
        let kind = self.fleet.rng.random_range(0..38);
        let any = self.choose(|_, _| true).unwrap();
        match kind {
            _ if self.omitted & 1 << kind != 0 => return,
            0..4 => self.power(any),
            4..6 => self
                .choose(|_, at| at == LAPTOP || at >= N_FOUNDING)
                .into_iter()
                .for_each(|at| self.power(at)),
            6..9 => {
                let n_quarters = *[1, 2, 5, 6, 10].choose(&mut self.fleet.rng).unwrap();
                self.wait_days(n_quarters);
            }
            9 => {
                let sides: Vec<_> =
                    (0..N_MACHINES).map(|_| u8::from(self.fleet.rng.random_ratio(1, 3))).collect();
                self.fleet.note(format_args!("the sides are {sides:?}"));
                self.fleet.machines.iter_mut().zip(sides).for_each(|(it, side)| it.side = side);
            }
            10 => {
                self.fleet.note(format_args!("{any} is cut off"));
                self.fleet.machines[any].side = 2;
            }
            11 | 12 => self.heal(),
            13..16 => self.revoke_machine(),
            16 | 17 => self.revoke_invitation(),
            18 => self.replace_invitation(),
            19 => {
                let by = self.operator();
                self.invite(by, false);
            }
            20 | 21 => self.join(),
            22 => {
                let by = self.operator();
                self.change_secret(by);
            }
            23 => self.keep_former_members_out(),
            24 | 25 => self.damage(),
            26 => self.back_up_or_restore(),
            27 => self.misdate(),
            28 => {
                self.fleet.note(format_args!("the disk of {any} is full"));
                self.fleet.machines[any].is_full = true;
            }
            29 => {
                self.fleet.note(format_args!("{any} lags"));
                self.fleet.machines[any].lag = Duration::from_secs(4);
            }
            32 | 33 => self.take_holiday(),
            34 | 35 => self.retire_ephemeral(),
            36 => self.revoke_after_an_absence(),
            37 => {
                self.revoke_machine();
                self.damage();
            }
            _ => {
                // The crash is to fall into the next step.
                let (at, n) = (
                    if kind == 30 { any } else { any % N_OPERATORS },
                    self.fleet.rng.random_range(0..14),
                );
                return self.fleet.machines[at].crash_after = Some(n);
            }
        }
        match self.fleet.rng.random_range(0..6) {
            0 => self.rest(),
            n => self.wait([0, 0, 1, 5, 40][n - 1]),
        }
    }

    fn heal(&mut self) {
        self.fleet.note("all links and disks work");
        for machine in &mut self.fleet.machines {
            (machine.side, machine.is_full, machine.lag) = (0, false, Duration::ZERO);
        }
    }

    fn run(mut self) -> Coverage {
        (0..self.fleet.rng.random_range(10..40)).for_each(|_| self.step());
        self.heal();
        for at in 0..N_MACHINES {
            if self.fleet.machines[at].disk.is_some() && !self.fleet.is_running(at) {
                self.power(at);
            }
        }
        self.rest();
        self.fleet.observer.coverage
    }
}

/// Runs the histories of all `seeds`, and then fails if any has failed.
fn run(seeds: Range<u64>) {
    let (mut total, mut failed) = (Coverage::default(), Vec::new());
    for seed in seeds {
        match std::panic::catch_unwind(|| History::new(seed).run()) {
            Ok(coverage) => total.add(coverage),
            Err(_) => failed.push(seed),
        }
    }
    crate::simulation::tests::report(&format!("{total:?}"));
    assert!(failed.is_empty(), "{} histories differ from the model: {failed:?}", failed.len());
    let Coverage { revoked, lapsed, members, beyond_invitation, withheld, granted, .. } = total;
    let counts = [revoked, lapsed, members, beyond_invitation, withheld, granted];
    assert!(counts.iter().all(|n| *n > 0), "{total:?}");
}

#[test]
#[ignore = "long"]
fn fleets_agree_with_the_model() {
    run(0..300);
}

#[test]
#[ignore = "takes minutes; N is the number of histories, FROM the first seed"]
fn access_by_hand() {
    run(seeds_by_hand(10_000));
}
