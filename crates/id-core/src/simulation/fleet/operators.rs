//! Histories of operators that work against each other, with and without a roster.
//!
//! A history has two operators, partitions, crashes, full disks, restored backups, and revoked
//! machines that keep running and issue commands. Three in four have a roster. Safety is checked
//! after every change, and convergence after healing.

mod checks;

use std::collections::BTreeSet;

use id_harness::known_faults::KnownFaults;
use id_proto::{Exclusion, SecretChange, iroh_base::SecretKey, roster::RosterChange};
use rand::{RngExt, seq::IteratorRandom};

use self::checks::Watcher;
use super::{Answer, Fleet, seeds_by_hand};
use crate::trust::Change;

const N_MACHINES: usize = 9;
/// The machine that is never admitted.
const STRANGER: usize = N_MACHINES - 1;
/// The machines that are members at the start. The first two are operators.
const N_FOUNDING: usize = 5;

/// What the checks need to know about a history.
#[derive(Debug, Default)]
struct Ledger {
    /// The revocations that were reported as saved: operator and target.
    acknowledged: Vec<(usize, usize)>,
    /// The keys of invitations, and whether their author had been revoked by the founder.
    invitations: Vec<(SecretKey, bool)>,
    n_reused: usize,
}

struct History {
    world: Fleet<Watcher>,
    ledger: Ledger,
}

impl Fleet<Watcher> {
    fn change_roster(&mut self, at: usize, change: &RosterChange) -> bool {
        self.try_change(at, Change::Roster(change.clone()))
    }

    fn change_secrets(&mut self, at: usize, change: SecretChange) -> bool {
        self.try_change(at, Change::Secrets(change))
    }

    /// Returns whether the node has made the change, even if it could not save it.
    fn try_change(&mut self, at: usize, change: Change) -> bool {
        let text = format!("{change:?}");
        let answer = self.command(at, change);
        self.note(format_args!("{at} commands {text:.40}: {answer:?}"));
        self.observer.n_failed_writes += usize::from(answer == Answer::Unsaved);
        matches!(answer, Answer::Confirmed | Answer::Unsaved)
    }

    /// Crashes a running machine, or starts a stopped one.
    fn toggle_power(&mut self, at: usize) {
        self.note(format_args!("the power of {at} is toggled"));
        if self.is_running(at) { self.kill(at) } else { self.boot(at) }
    }

    fn restore(&mut self, at: usize) {
        if let Some(backup) = self.observer.backups[at].iter().choose(&mut self.world.rng).cloned()
        {
            self.note(format_args!("{at} is restored"));
            self.machines[at].disk = Some(backup);
            self.observer.n_restores += 1;
            self.boot(at);
        }
    }

    fn partition(&mut self) {
        let n_sides = self.rng.random_range(2..4);
        let sides = [(); N_MACHINES].map(|()| self.rng.random_range(0..n_sides));
        self.note(format_args!("the sides are {sides:?}"));
        self.machines.iter_mut().zip(sides).for_each(|(it, side)| it.side = side);
    }
}

impl History {
    fn new(seed: u64) -> Self {
        let has_roster = !seed.is_multiple_of(4);
        let mut world = Fleet::new(seed, N_MACHINES, Watcher { has_roster, ..Watcher::default() });
        let operators: BTreeSet<_> =
            world.machines[..2].iter().map(|it| it.operator_key()).collect();
        world.machines.iter_mut().for_each(|it| it.trusted = operators.clone());
        if has_roster {
            world.found(N_FOUNDING, 2);
        } else {
            (0..N_FOUNDING).for_each(|at| world.install(at, "first", 0..N_FOUNDING));
            world.run_for(4);
        }
        Self { world, ledger: Ledger::default() }
    }

    fn step(&mut self) {
        let world = &mut self.world;
        let (operator, any) = (world.rng.random_range(0..2), world.rng.random_range(0..N_MACHINES));
        match world.rng.random_range(0..20) {
            0..3 => world.partition(),
            3 => world.machines.iter_mut().for_each(|it| it.side = 0),
            4 | 5 => world.toggle_power(any),
            6 => {
                world.note(format_args!("the disk of {any} fills or empties"));
                world.machines[any].is_full ^= true;
            }
            7 => self.restore(any),
            8..12 => self.revoke(operator, any),
            12..15 => {
                let steps = [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove];
                // Any machine may try, and any may stop half way.
                let by = if world.rng.random_ratio(1, 5) { any } else { operator };
                let n_steps = world.rng.random_range(1..=4);
                // The CLI refuses later steps that no other machine would follow.
                let n_steps = if by < 2 { n_steps } else { 1 };
                steps.into_iter().take(n_steps).for_each(|it| _ = world.change_secrets(by, it));
            }
            15 => self.start_stranger(),
            16 if world.observer.has_roster => self.remove_authority(operator),
            _ if world.observer.has_roster => self.invite_and_join(operator),
            _ => world.partition(),
        }
        let secs = [0, 0, 1, 3, 40][self.world.rng.random_range(0..5)];
        self.world.run_for(secs);
    }

    /// Restores a machine from its first or a later backup.
    fn restore(&mut self, at: usize) {
        // Without a roster, nothing tells a restored operator that a secret was removed.
        if self.world.observer.has_roster || at >= 2 {
            self.world.restore(at);
            self.ledger.acknowledged.retain(|(by, _)| *by != at);
            self.ledger.invitations.iter_mut().for_each(|(_, is_stolen)| *is_stolen &= at != 0);
        }
    }

    fn revoke(&mut self, by: usize, target: usize) {
        let (id, world) = (self.world.id(target), &mut self.world);
        let is_done = if world.observer.has_roster {
            world.change_roster(by, &RosterChange::Revoke { keys: vec![id], with_members: false })
        } else {
            let members = (0..N_FOUNDING).map(|at| world.id(at)).collect();
            let exclusion = SecretChange::Exclude(Exclusion::new(&[id].into(), &members));
            // The command is interrupted after its first step.
            target >= 2 && world.change_secrets(by, exclusion)
        };
        if is_done && !world.machines[by].is_full {
            self.ledger.acknowledged.push((by, target));
        }
    }

    fn remove_authority(&mut self, by: usize) {
        let invitation = self.ledger.invitations.iter().choose(&mut self.world.rng);
        let change = match invitation {
            Some((key, _)) => RosterChange::Revoke {
                keys: vec![key.public()],
                with_members: self.world.rng.random(),
            },
            None => RosterChange::RemoveOperator(self.world.id(1 - by)),
        };
        self.world.change_roster(by, &change);
    }

    /// Makes an invitation or reuses one, and lets a new machine try it at any member.
    fn invite_and_join(&mut self, by: usize) {
        let world = &mut self.world;
        if self.ledger.invitations.is_empty() || world.rng.random() {
            let key = SecretKey::from_bytes(&world.rng.random());
            let lease_secs = world.rng.random_ratio(1, 3).then_some(86_400);
            let invite = RosterChange::Invite {
                key: key.public(),
                name: None,
                valid_secs: 3600,
                lease_secs,
            };
            if world.change_roster(by, &invite) {
                let is_stolen = self.ledger.acknowledged.contains(&(0, by));
                self.ledger.invitations.push((key, is_stolen));
                world.run_for(1);
            }
        }
        for _ in 0..world.rng.random_range(0..3) {
            let new = (N_FOUNDING..STRANGER).find(|at| world.machines[*at].disk.is_none());
            let Some((new, (key, _))) = new.zip(self.ledger.invitations.last()) else { return };
            let sponsor = world.rng.random_range(0..new);
            let Some(invitation) = world.invitation(sponsor, key.clone()) else { return };
            let is_admitted = world.enrol(new, sponsor, &invitation);
            world.note(format_args!("{new} joins at {sponsor}: {is_admitted}"));
            if world.rng.random() {
                world.partition();
            }
        }
    }

    /// Starts a machine that was never admitted, with a secret that both operators have removed.
    fn start_stranger(&mut self) {
        let removed = |at: usize| -> BTreeSet<_> {
            let saved = self.world.machines[at].disk.iter().flat_map(|it| &it.kept.keyring);
            let secrets = saved.flat_map(|it| &it.secrets);
            secrets
                .filter(|it| it.state == id_proto::SecretState::Removed)
                .map(|it| it.secret.clone())
                .collect()
        };
        let leaked = (&removed(0) & &removed(1)).pop_first();
        if let Some(secret) = leaked.filter(|_| self.world.machines[STRANGER].disk.is_none()) {
            self.world.install(STRANGER, &secret, 0..N_FOUNDING);
        }
    }
}

/// Counts of what the histories exercised.
#[derive(Debug, Default)]
struct Coverage {
    revocations: usize,
    operators_removed: usize,
    invitations_reused: usize,
    strangers: usize,
    conflicts: usize,
    failed_writes: usize,
    restores: usize,
}

fn run(seeds: std::ops::Range<u64>) {
    let (known, mut coverage) = (KnownFaults::of("operators"), Coverage::default());
    for seed in seeds {
        let mut history = History::new(seed);
        (0..history.world.rng.random_range(6..20)).for_each(|_| history.step());
        let History { mut world, mut ledger } = history;
        let result = checks::heal_and_check(&mut world, &mut ledger);
        known.judge(seed, result).unwrap_or_else(|what| world.fail(what));
        let roster = (0..2).find_map(|at| world.secrets(at)?.roster());
        coverage.revocations += ledger.acknowledged.len();
        coverage.operators_removed +=
            usize::from(roster.is_some_and(|it| it.operators().len() < 2));
        coverage.invitations_reused += ledger.n_reused;
        coverage.strangers += usize::from(world.machines[STRANGER].disk.is_some());
        coverage.conflicts += usize::from(world.observer.saw_conflict);
        coverage.failed_writes += world.observer.n_failed_writes;
        coverage.restores += world.observer.n_restores;
    }
    let Coverage { revocations, operators_removed, invitations_reused, strangers, .. } = coverage;
    let faults = [coverage.conflicts, coverage.failed_writes, coverage.restores];
    let events = [revocations, operators_removed, invitations_reused, strangers];
    assert!(events.iter().chain(&faults).all(|n| *n > 0), "{coverage:?}");
}

#[test]
fn random_histories_converge_safely() {
    run(0..300);
}

#[test]
#[ignore = "takes minutes; N is the number of histories, FROM the first seed"]
fn any_number_of_histories_by_hand() {
    run(seeds_by_hand(10_000));
}
