//! The properties that every history must have.

use std::collections::BTreeSet;

use id_proto::{
    KeyringSecret, Network, SecretState,
    iroh_base::PublicKey,
    limits::MAX_SECRETS,
    roster::{RecordAction, SyncResponse},
};

use super::{Ledger, N_FOUNDING, N_MACHINES, STRANGER};
use crate::{
    AccessList,
    keyring::Secrets,
    simulation::{
        fleet::{Fleet, Observer, World},
        stand_ins::Disk,
    },
    testing::id,
};

/// Time within which a healed network must converge, in seconds.
const HEALING_SECS: u64 = 3600;

/// Returns the revocations that a node holds, read from its data and not from its decisions.
fn revocations(secrets: &Secrets) -> BTreeSet<PublicKey> {
    match secrets.roster() {
        Some(roster) => roster.revoked().clone(),
        None => secrets
            .keyring()
            .into_iter()
            .chain(secrets.rivals())
            .flat_map(|it| &it.excluded)
            .copied()
            .collect(),
    }
}

#[derive(Default)]
pub(super) struct Watcher {
    pub(super) has_roster: bool,
    /// Each machine's first save, and every fourth after it.
    pub(super) backups: [Vec<Disk>; N_MACHINES],
    pub(super) n_saves: usize,
    pub(super) saw_conflict: bool,
    pub(super) n_failed_writes: usize,
    pub(super) n_restores: usize,
}

impl Observer for Watcher {
    fn on_change(&mut self, world: &World, at: usize) {
        self.saw_conflict |= !world.secrets(at).unwrap().rivals().is_empty();
        check_access(world, self, at);
    }

    fn on_saved(&mut self, world: &World, at: usize) {
        self.n_saves += 1;
        if self.backups[at].is_empty() || self.n_saves.is_multiple_of(4) {
            self.backups[at].extend(world.machines[at].disk.clone());
        }
    }

    /// A node that knows of a revocation sends that id only the notice, which names no operator.
    fn on_response(
        &mut self,
        world: &World,
        server: usize,
        caller: usize,
        response: &SyncResponse,
    ) {
        let is_notice = response.operators.is_empty() && response.keyrings.is_empty();
        if revocations(world.secrets(server).unwrap()).contains(&world.id(caller)) && !is_notice {
            world.fail(format_args!("{server} served the revoked {caller}"));
        }
    }
}

/// A node's networks refuse the ids that it knows as revoked. If such a machine has a network's
/// secret, they refuse new ids too.
fn check_access(world: &World, watcher: &Watcher, at: usize) {
    let (secrets, seed) = (world.secrets(at).unwrap(), world.seed);
    let (revoked, restrictions) =
        (revocations(secrets), secrets.restrictions(&[], world.now.as_secs()));
    for thief in (0..N_MACHINES).filter(|it| revoked.contains(&world.id(*it)) && *it != at) {
        for network in secrets.wanted().all() {
            let list = restrictions.narrow(&AccessList::default(), network.tag());
            assert!(!list.admits(&world.id(thief)), "seed {seed}: {at} admits the revoked {thief}");
            // The stranger may get a leaked secret after its revocation.
            let is_stolen = thief != STRANGER
                && world.machines[thief].given.contains(&network.invitation().secret);
            assert!(
                !(is_stolen && list.admits(&id(1))),
                "seed {seed}: {at} serves any id that has a secret of the revoked {thief}"
            );
        }
    }
    // A member that missed changes gives its older secrets to any holder of its newest one.
    let stranger = &world.machines[STRANGER].given;
    let is_given = |it: &Network| {
        stranger.contains(&it.invitation().secret) && !restrictions.confined.contains(&it.tag())
    };
    assert!(
        at >= 2
            || watcher.n_restores > 0 && watcher.has_roster
            || !secrets.wanted().all().any(is_given),
        "seed {seed}: a machine that was never admitted has the secret\n{}",
        world.report()
    );
    // An operator that pulls from the stranger receives a secret of the stranger, and ignores it.
    let n_real = stranger
        .iter()
        .filter(|it| !it.starts_with(&format!("{STRANGER}:")))
        .filter(|it| world.machines[..2].iter().any(|by| by.given.contains(*it)))
        .count();
    assert!(
        !watcher.has_roster || n_real <= 1,
        "seed {seed}: a stranger was given a keyring\n{}",
        world.report()
    );
}

/// Ends all faults, and checks the state that the members converge on. Fails if they do not.
pub(super) fn heal_and_check(
    world: &mut Fleet<Watcher>,
    ledger: &mut Ledger,
) -> Result<(), String> {
    for at in 0..N_MACHINES {
        (world.machines[at].side, world.machines[at].is_full) = (0, false);
        if world.secrets(at).is_none() {
            world.toggle_power(at);
        }
    }
    let held: Vec<_> = (0..N_MACHINES).map(|at| world.secrets(at).map(Held::of)).collect();
    let mut members = None;
    for _ in 0..HEALING_SECS / 30 {
        world.run_for(30);
        members = converged(world);
        if members.is_some() {
            break;
        }
    }
    let (seed, members) = (world.seed, members.ok_or("no convergence")?);
    for at in members.iter().copied() {
        let before = durable(world.secrets(at).unwrap());
        world.toggle_power(at);
        world.toggle_power(at);
        if durable(world.secrets(at).unwrap()) != before {
            world.fail(format_args!("{at} lost its state"));
        }
    }
    let last = world.secrets(members[0]).unwrap();
    let secrets: BTreeSet<_> = last.wanted().all().map(|it| it.invitation().secret).collect();
    // Without a roster, that includes the machines that have missed too many changes.
    let is_entitled = |at: &usize| {
        let is_listed = *at < N_FOUNDING && !revocations(last).contains(&world.id(*at));
        members.contains(at) || (!world.observer.has_roster && is_listed)
    };
    for at in (0..N_MACHINES).filter(|at| !is_entitled(at)) {
        // The stranger's secret stays if its removal was lost with a restored backup.
        let is_safe = at == STRANGER || world.machines[at].given.is_disjoint(&secrets);
        let why = last.roster().and_then(|it| it.former().get(&world.id(at)));
        assert!(
            is_safe || is_forgotten(world, last, at),
            "seed {seed}: {at} has the secret: {why:?}\n{}",
            world.report()
        );
    }
    let counts = |by: &PublicKey| last.roster().is_none_or(|it| it.operators().contains(by));
    let acknowledged = ledger.acknowledged.iter().map(|it| (world.id(it.0), world.id(it.1)));
    let held: Vec<_> = members.iter().filter_map(|at| held[*at].as_ref()).collect();
    for (by, target) in acknowledged.chain(held.iter().flat_map(|it| it.revocations.clone())) {
        assert!(
            !counts(&by) || revocations(last).contains(&target),
            "seed {seed}: lost a revocation"
        );
    }
    for (by, target) in held.iter().flat_map(|it| &it.revocations).filter(|it| !counts(&it.0)) {
        let roster = last.roster().unwrap();
        let is_out = roster.member(target, world.now.as_secs()).is_none();
        let is_reported = roster.disputed().contains_key(target);
        if !is_out && !is_reported {
            let [by, target] = [by, target].map(|it| world.index(it));
            world.fail(format_args!("the revocation of {target:?} by {by:?} vanished silently"));
        }
    }
    let is_revived = held.iter().any(|it| !it.removed.is_disjoint(&secrets));
    assert!(!is_revived, "seed {seed}: a removed secret is in use again");
    check_invitations(world, last, ledger);
    Ok(())
}

/// Returns the state that must outlast a crash. That omits the times of the records, because the
/// save of a renewed lease may wait.
fn durable(secrets: &Secrets) -> impl PartialEq + use<> {
    let records = secrets.roster().into_iter().flat_map(|it| it.records());
    let records: BTreeSet<_> = records.map(|it| (it.author, format!("{:?}", it.action))).collect();
    (records, secrets.summary().keyrings)
}

/// Returns whether every member's record of the machine was lost with restored backups.
fn is_forgotten(world: &Fleet<Watcher>, last: &Secrets, at: usize) -> bool {
    let is_unknown = last.roster().is_some_and(|it| !it.former().contains_key(&world.id(at)));
    is_unknown && world.observer.n_restores > 0
}

fn check_invitations(world: &World, last: &Secrets, ledger: &mut Ledger) {
    let (seed, now) = (world.seed, world.now.as_secs());
    for ((key, is_stolen), roster) in
        ledger.invitations.iter().zip(last.roster().into_iter().cycle())
    {
        let Some(invite) = roster.invitations().get(&key.public()) else { continue };
        let n_members =
            roster.members(now).filter(|(_, it)| it.invitation == Some(key.public())).count();
        let is_single_use = invite.lease_secs.is_none();
        ledger.n_reused += usize::from(is_single_use && invite.users.len() > 1);
        assert!(!is_single_use || n_members <= 1, "seed {seed}: an invitation admitted two");
        // If the other operator was quicker, no member accepts the founder's revocation.
        let is_void = *is_stolen && roster.operators().contains(&world.id(0));
        assert!(!is_void || n_members == 0, "seed {seed}: a revoked operator admitted a machine");
    }
}

/// What a machine held when the faults ended.
struct Held {
    /// Author and target.
    revocations: Vec<(PublicKey, PublicKey)>,
    removed: BTreeSet<String>,
}

impl Held {
    fn of(secrets: &Secrets) -> Self {
        let revocation = |it: &id_proto::roster::SignedRecord| match it.action {
            RecordAction::Revoke { key, .. } => Some((it.author, key)),
            _ => None,
        };
        let revocations = match secrets.roster() {
            Some(roster) => roster.records().filter_map(revocation).collect(),
            None => revocations(secrets).into_iter().map(|it| (secrets.me(), it)).collect(),
        };
        let listed = secrets.keyring().into_iter().flat_map(|it| &it.secrets);
        let removed = listed.filter(|it| it.state == SecretState::Removed);
        Self { revocations, removed: removed.map(|it| it.secret.clone()).collect() }
    }
}

/// Returns the members, if they all have one operator's state, hear each other and have no
/// unfinished work.
fn converged(world: &Fleet<Watcher>) -> Option<Vec<usize>> {
    let members_by = |operator: usize| {
        let secrets = world.secrets(operator)?;
        let is_member = |at: &usize| match secrets.roster() {
            Some(roster) => roster.member(&world.id(*at), world.now.as_secs()).is_some(),
            None => {
                *at < N_FOUNDING
                    && !revocations(secrets).contains(&world.id(*at))
                    && (*at < 2 || !has_missed_too_many(world.secrets(*at).unwrap(), secrets))
            }
        };
        let members: Vec<_> =
            (0..N_MACHINES).filter(|at| world.secrets(*at).is_some()).filter(is_member).collect();
        let is_signed = secrets.keyring().is_none_or(|it| secrets.trusts(&it.operator));
        // A machine that was told of its revocation stays out, even if a restore has lost that.
        let is_out = |at: &usize| {
            world.observer.n_restores > 0 && world.secrets(*at).unwrap().revoking_roster().is_some()
        };
        // Without a roster, an untrusted machine may keep a secret of its own beside the shared one.
        let agrees = |at: &usize| {
            let own = world.secrets(*at).unwrap();
            let is_own = !world.observer.has_roster
                && *at >= 2
                && own.keyring().is_some_and(|it| !secrets.trusts(&it.operator));
            let present = world.present(*at);
            (is_own || (own.summary() == secrets.summary() && own.unfinished().is_empty()))
                && members
                    .iter()
                    .all(|it| it == at || present.contains(it) || is_out(it) || is_out(at))
        };
        let is_operator =
            secrets.roster().is_none_or(|it| it.operators().contains(&world.id(operator)));
        (is_operator && is_signed && members.iter().all(agrees)).then_some(members)
    };
    // An operator that has revoked all others agrees with itself, even if they have revoked it.
    (0..2).filter_map(members_by).max_by_key(Vec::len)
}

/// Returns whether a machine's secret has dropped out of the operator's keyring. Without a roster, it
/// then needs a new invitation.
fn has_missed_too_many(machine: &Secrets, operator: &Secrets) -> bool {
    let used = machine.wanted().used.invitation().secret;
    let is_beyond =
        |it: &[KeyringSecret]| it.len() == MAX_SECRETS && it.iter().all(|it| it.secret != used);
    operator.keyring().is_some_and(|it| is_beyond(&it.secrets))
}
