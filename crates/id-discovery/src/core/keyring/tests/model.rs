//! A seeded model test: random histories of the production `Secrets`, `KeyringSync`, `RosterLinks`
//! and `SyncQueue`.
//!
//! A history has two operators, partitions, crashes, full disks, restored backups, and revoked
//! machines that keep running and issue commands. Three in four have a roster. Safety is checked
//! after every change, and convergence after healing.
//!
//! The network and the disk are modelled ([`world`]): requests are instant, and machines are
//! neighbours if they share a secret and admit each other.

mod checks;
mod world;

use std::collections::BTreeSet;

use id_proto::{
    Exclusion, SecretChange,
    iroh_base::SecretKey,
    roster::{RecordAction, RosterChange, SignedRecord, Voucher},
};
use rand::{RngExt, seq::IteratorRandom};

use self::world::{N_MACHINES, STRANGER, World};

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
    world: World,
    ledger: Ledger,
}

impl History {
    fn new(seed: u64) -> Self {
        let mut history = Self { world: World::new(seed), ledger: Ledger::default() };
        let world = &mut history.world;
        (0..N_FOUNDING).for_each(|at| world.install(at, "first"));
        world.run_for(2);
        if world.has_roster {
            let members = (0..N_FOUNDING).map(|at| (world.id(at), Some(at.to_string()))).collect();
            assert!(world.change_roster(0, &RosterChange::Adopt(members)));
            assert!(world.change_roster(0, &RosterChange::AddOperator(world.id(1))));
            world.run_for(2);
        }
        history
    }

    fn step(&mut self) {
        let world = &mut self.world;
        let (operator, any) = (world.rng.random_range(0..2), world.rng.random_range(0..N_MACHINES));
        match world.rng.random_range(0..20) {
            0..3 => world.partition(),
            3 => world.machines.iter_mut().for_each(|it| it.side = 0),
            4 | 5 => world.toggle_power(any),
            6 => world.machines[any].is_full ^= true,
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
            16 if world.has_roster => self.remove_authority(operator),
            _ if world.has_roster => self.invite_and_join(operator),
            _ => world.partition(),
        }
        let secs = [0, 0, 1, 3, 40][self.world.rng.random_range(0..5)];
        self.world.run_for(secs);
    }

    /// Restores a machine from its first or a later backup.
    fn restore(&mut self, at: usize) {
        // Without a roster, nothing tells a restored operator that a secret was removed.
        if self.world.has_roster || at >= 2 {
            self.world.restore(at);
            self.ledger.acknowledged.retain(|(by, _)| *by != at);
            self.ledger.invitations.iter_mut().for_each(|(_, is_stolen)| *is_stolen &= at != 0);
        }
    }

    fn revoke(&mut self, by: usize, target: usize) {
        let (id, world) = (self.world.id(target), &mut self.world);
        let is_done = if world.has_roster {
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
            let Some(id) = world.secrets(sponsor).and_then(|it| it.summary().roster) else {
                return;
            };
            let voucher = Voucher::sign(key, id, &world.id(new));
            let action = RecordAction::Join { voucher, name: Some("new".to_owned()) };
            let identity = &world.machines[new].keys.identity;
            let record = SignedRecord::sign(id, action, world.now.as_secs(), identity).unwrap();
            world.join(new, sponsor, &record);
            if world.rng.random() {
                world.partition();
            }
        }
    }

    /// Starts a machine that was never admitted, with a secret that both operators have removed.
    fn start_stranger(&mut self) {
        let removed = |at: usize| -> BTreeSet<_> {
            let saved = self.world.machines[at].disk.iter().flat_map(|it| &it.keyring);
            let secrets = saved.flat_map(|it| &it.secrets);
            secrets
                .filter(|it| it.state == id_proto::SecretState::Removed)
                .map(|it| it.secret.clone())
                .collect()
        };
        let leaked = (&removed(0) & &removed(1)).pop_first();
        if let Some(secret) = leaked.filter(|_| self.world.machines[STRANGER].disk.is_none()) {
            self.world.install(STRANGER, &secret);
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
    let mut coverage = Coverage::default();
    for seed in seeds {
        let mut history = History::new(seed);
        (0..history.world.rng.random_range(6..20)).for_each(|_| history.step());
        let History { mut world, mut ledger } = history;
        checks::heal_and_check(&mut world, &mut ledger);
        let roster = (0..2).find_map(|at| world.secrets(at)?.roster());
        coverage.revocations += ledger.acknowledged.len();
        coverage.operators_removed +=
            usize::from(roster.is_some_and(|it| it.operators().len() < 2));
        coverage.invitations_reused += ledger.n_reused;
        coverage.strangers += usize::from(world.machines[STRANGER].disk.is_some());
        coverage.conflicts += usize::from(world.saw_conflict);
        coverage.failed_writes += world.n_failed_writes;
        coverage.restores += world.n_restores;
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
    let number = |name, default| std::env::var(name).map_or(default, |n| n.parse().unwrap());
    let first = number("FROM", 0);
    run(first..first + number("N", 10_000));
}
