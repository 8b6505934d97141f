//! Compares a fleet with the [`Model`], on both sides: whom its nodes refuse, and whom they serve.
//!
//! It reads which records a node has received, but never what the node derives from them, except to
//! compare that with the model.

use std::collections::{BTreeMap, BTreeSet};

use id_proto::{
    iroh_base::PublicKey,
    roster::{RecordAction, SyncResponse, Unfinished},
};

use super::{
    N_OPERATORS,
    model::{Facts, LEASE, Limit, Model, Order, Resource, Verdict},
    resources::{entitlements, grants},
};
use crate::{
    keyring::Secrets,
    roster::Roster,
    simulation::fleet::{Observer, World},
};

/// The seconds within which an entitled machine is a member, once it can reach one.
pub(super) const ADMISSION_SECS: u64 = 180;

/// How often each side of the model was compared, and each limit was met.
#[derive(Debug, Default)]
pub(super) struct Coverage {
    pub(super) revoked: usize,
    pub(super) lapsed: usize,
    pub(super) members: usize,
    pub(super) beyond_invitation: usize,
    /// Services that were withheld from a holder of the secret.
    pub(super) withheld: usize,
    /// Services and files that an entitled machine got.
    pub(super) granted: usize,
    pub(super) limits: BTreeMap<Limit, usize>,
}

impl Coverage {
    pub(super) fn add(&mut self, other: Self) {
        self.revoked += other.revoked;
        self.lapsed += other.lapsed;
        self.members += other.members;
        self.beyond_invitation += other.beyond_invitation;
        self.withheld += other.withheld;
        self.granted += other.granted;
        other.limits.into_iter().for_each(|(limit, n)| *self.limits.entry(limit).or_default() += n);
    }
}

pub(super) struct Auditor {
    pub(super) model: Model,
    /// The keys of the model's invitations.
    pub(super) keys: Vec<PublicKey>,
    pub(super) coverage: Coverage,
}

impl Auditor {
    /// Tells the model the time, and the true state of the machines.
    pub(super) fn observe(&mut self, world: &World) {
        let facts = |at: usize| {
            let (machine, now) = (&world.machines[at], world.now.as_secs());
            let records =
                world.secrets(at).and_then(|it| it.roster()).into_iter().flat_map(Roster::records);
            let joins = records.filter_map(|record| {
                let RecordAction::Join { voucher, .. } = &record.action else { return None };
                let invitation = self.keys.iter().position(|it| *it == voucher.invitation())?;
                let is_current =
                    !self.model.invitations[invitation].is_reusable || now < record.time + LEASE;
                world.index(&record.author).filter(|_| is_current)
            });
            Facts {
                side: world.is_running(at).then_some(machine.side),
                has_wrong_clock: machine.clock_error != 0,
                is_operator: at < N_OPERATORS,
                joins: joins.collect(),
            }
        };
        let facts: Vec<_> = (0..world.machines.len()).map(facts).collect();
        self.model.observe(world.now.as_secs(), &facts);
    }

    /// Returns the orders whose records are on a machine's disk.
    pub(super) fn orders_on_disk(&self, world: &World, at: usize) -> BTreeSet<Order> {
        let roster = world.machines[at].disk.as_ref().and_then(|it| it.roster.as_ref());
        let mut named = BTreeSet::new();
        for record in roster.into_iter().flat_map(Roster::records) {
            let RecordAction::Revoke { key, kept } = &record.action else { continue };
            // An operator that is offline lists the invitations that it revokes under a marker.
            let marked = kept.iter().filter(|it| self.keys.iter().any(|key| key.as_bytes() == *it));
            named.extend(marked.chain([key.as_bytes()]).copied());
        }
        let is_named = |it: &&Order| named.contains(self.key_of(world, **it).as_bytes());
        self.model.orders.iter().filter(is_named).copied().collect()
    }

    /// Of a machine's saved orders, only those that its keyring lists outlast a damaged roster.
    pub(super) fn on_lost_roster(&mut self, world: &World, at: usize) {
        let keyring = world.machines[at].disk.as_ref().and_then(|it| it.kept.keyring.as_ref());
        let is_lost = |it: &&Order| !keyring.unwrap().excluded.contains(&self.key_of(world, **it));
        for order in self.model.saved[at].iter().filter(is_lost).copied().collect::<Vec<_>>() {
            self.model.saved[at].remove(&order);
            *self.coverage.limits.entry(Limit::NoKeyringYet).or_default() += 1;
        }
    }

    fn key_of(&self, world: &World, order: Order) -> PublicKey {
        match order {
            Order::Machine(at) => world.id(at),
            Order::Invitation(at) => self.keys[at],
        }
    }

    /// A node that has saved a revocation serves neither that id nor a secret that the machine has.
    fn check_revoked(&mut self, world: &World, at: usize, revoked: usize) {
        self.coverage.revoked += 1;
        let process = world.machines[at].process.as_ref().unwrap();
        for topic in &process.topics {
            if topic.admits(revoked) {
                world.fail(format_args!("{at} admits the revoked {revoked}"));
            }
            let secret = topic.network.invitation().secret;
            if topic.admits_strangers && world.machines[revoked].given.contains(&secret) {
                world.fail(format_args!(
                    "{at} serves any id with the secret of the revoked {revoked}"
                ));
            }
        }
    }

    /// Checks that a node gives `machine` nothing that the model withholds.
    fn check_withheld(&mut self, world: &World, at: usize, machine: usize) {
        for resource in [Resource::Service, Resource::Files] {
            if self.model.withholds(at, machine, resource) && grants(world, at, machine, resource) {
                world.fail(format_args!("{at} grants {resource:?} to the barred {machine}"));
            }
        }
        self.coverage.withheld += usize::from(
            self.model.withholds(at, machine, Resource::Service)
                && grants(world, at, machine, Resource::Files),
        );
    }

    /// Checks the members that have been undisturbed for `ADMISSION_SECS`.
    pub(super) fn check_members(&mut self, world: &World) {
        let is_sound = |at: &usize| {
            let machine = &world.machines[*at];
            // A node that has lost a revocation with a full disk waits until it has that again.
            let is_waiting =
                |it: &Secrets| it.unfinished().contains(&Unfinished::Behind) && *at >= N_OPERATORS;
            machine.clock_error == 0
                && !machine.is_full
                && world.secrets(*at).is_some_and(|it| !is_waiting(it))
        };
        let sound: Vec<_> = (0..world.machines.len()).filter(is_sound).collect();
        for at in sound.iter().copied() {
            match self.model.verdict(at) {
                Verdict::Entitled => {}
                Verdict::Either(limit) => {
                    *self.coverage.limits.entry(limit).or_default() += 1;
                    continue;
                }
                Verdict::Barred(..) => continue,
            }
            for host in sound.iter().copied().filter(|it| *it != at && world.reaches(at, *it)) {
                if self.can_admit(world, host, at) {
                    self.check_member(world, host, at);
                }
            }
        }
    }

    /// Returns whether `host` is a founding member that has received an invitation of `machine`,
    /// or its admission.
    fn can_admit(&self, world: &World, host: usize, machine: usize) -> bool {
        let secrets = world.secrets(host).unwrap();
        let Some(roster) = secrets.roster() else { return false };
        let has_invitation = |at: &usize| {
            roster.records().any(
                |it| matches!(it.action, RecordAction::Invite { key, .. } if key == self.keys[*at]),
            )
        };
        self.model.is_founding(host)
            && self.model.verdict(host) == Verdict::Entitled
            && secrets.keyring().is_some()
            // A damaged roster is replaced only by one that has its revocations.
            && (world.secrets(machine).unwrap().roster().is_some()
                || self.model.saved[machine].is_subset(&self.model.saved[host]))
            && !secrets.unfinished().contains(&Unfinished::Behind)
            && self.model.invitations_of(machine).last().is_none_or(has_invitation)
    }

    fn check_member(&mut self, world: &World, host: usize, machine: usize) {
        self.coverage.members += 1;
        let invitations = self.model.invitations_of(machine);
        self.coverage.beyond_invitation += usize::from(
            !self.model.is_permanent(machine)
                && invitations.iter().all(|it| !self.model.is_open(*it)),
        );
        let [theirs, own] = [host, machine].map(|it| world.secrets(it).unwrap());
        if !theirs.is_listed(&world.id(machine), world.now.as_secs()) {
            world.fail(format_args!("{host} does not list the entitled {machine}"));
        }
        if !entitlements(world, host).includes(&world.id(machine)) {
            world.fail(format_args!("{host} closes its services to the entitled {machine}"));
        }
        // Only an operator can merge keyrings that conflict.
        if host < N_OPERATORS
            && (own.wanted().used.tag() != theirs.wanted().used.tag()
                || !world.present(host).contains(&machine))
        {
            world.fail(format_args!("the entitled {machine} lacks the secret of {host}"));
        }
        // An operator that cannot replace a compromised secret serves only ids on the roster.
        if host < N_OPERATORS && theirs.unfinished().is_empty() {
            for resource in [Resource::Service, Resource::Files] {
                if !grants(world, host, machine, resource) {
                    world.fail(format_args!(
                        "{host} refuses {resource:?} to the entitled {machine}"
                    ));
                }
                self.coverage.granted += 1;
            }
        }
    }
}

impl Observer for Auditor {
    fn on_change(&mut self, world: &World, at: usize) {
        let Some(process) = &world.machines[at].process else { return };
        // `revoke` counts a node whose receipt says that it has saved the new secret.
        let announced =
            process.secrets.keyring().filter(|_| process.secrets.unsaved_secrets().is_empty());
        let is_announced = |it: &&Order| {
            announced.is_some_and(|keyring| keyring.excluded.contains(&self.key_of(world, **it)))
        };
        let announced: Vec<_> = self.model.orders.iter().filter(is_announced).copied().collect();
        self.model.saved[at].extend(announced);

        for machine in
            (0..world.machines.len()).filter(|it| *it != at && world.machines[*it].disk.is_some())
        {
            self.check_withheld(world, at, machine);
            let is_listed = process.secrets.is_listed(&world.id(machine), world.unix(at));
            if self.model.saved[at].contains(&Order::Machine(machine)) {
                self.check_revoked(world, at, machine);
            } else if self.model.bars(at, machine) && process.secrets.roster().is_some() {
                self.coverage.lapsed += usize::from(world.reaches(at, machine));
                if is_listed {
                    world.fail(format_args!("{at} lists {machine}, whose lease had ended"));
                }
            } else if self.model.is_founding(machine)
                && self.model.verdict(machine) == Verdict::Entitled
                && process.secrets.roster().is_some()
                && !is_listed
            {
                world.fail(format_args!("{at} has dropped the permanent member {machine}"));
            }
        }
    }

    fn on_saved(&mut self, world: &World, at: usize) {
        let saved = self.orders_on_disk(world, at);
        self.model.saved[at].extend(saved);
    }

    fn on_response(
        &mut self,
        world: &World,
        server: usize,
        caller: usize,
        response: &SyncResponse,
    ) {
        // A machine without a data directory is joining.
        if world.machines[caller].disk.is_none() || !self.model.bars(server, caller) {
            return;
        }
        let is_new = |secret: &str| !world.machines[caller].given.contains(secret);
        if response.keyrings.iter().flat_map(|it| &it.secrets).any(|it| is_new(&it.secret)) {
            world.fail(format_args!("{server} gives a secret to the barred {caller}"));
        }
        // The notice of a revocation names no operator.
        if self.model.saved[server].contains(&Order::Machine(caller))
            && !response.operators.is_empty()
        {
            world.fail(format_args!("{server} serves the revoked {caller}"));
        }
    }
}
