//! Revocations that meet ordinary mishaps. A scenario that takes a [`Kind`] runs with both.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::{
    PRIVATE,
    roster::{await_agreement, await_one_network, office, payroll, secret, until},
};
use crate::{report::Finding, world::World};

/// A number that no host has, for a copy of a data directory.
const BACKUP: usize = 99;
/// How long an excluded machine may hear the members through one that lags. Origin: the manual's
/// 35 s, and the time to detect a failure.
const CUT_OFF_TIME: Duration = Duration::from_secs(55);

/// How a network decides on its members.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Roster,
    SharedSecret,
}

impl Kind {
    fn office(self, world: &mut World, n: usize) -> Result<()> {
        match self {
            Self::Roster => office(world, n),
            Self::SharedSecret => shared_secret_office(world, n),
        }
    }

    pub(super) fn revoke(self, world: &World, by: usize, name: &str) -> Result<[String; 2]> {
        world.expect(by, &[self.command(), &[name, "--yes"]].concat(), 0)
    }

    fn command(self) -> &'static [&'static str] {
        if self == Self::Roster { &["revoke"] } else { &["secret", "exclude"] }
    }
}

/// Starts a network with a shared secret on host 1, and invites hosts 2 to `n`.
pub(super) fn shared_secret_office(world: &mut World, n: usize) -> Result<()> {
    world.start(1, &PRIVATE)?;
    (2..=n).try_for_each(|host| invite_with_secret(world, 1, host))?;
    await_agreement(world, &(1..=n).collect::<Vec<_>>())?;
    // A node saves the operators that its inviter names.
    (2..=n).try_for_each(|host| await_trust(world, host, 2))
}

fn invite_with_secret(world: &mut World, by: usize, host: usize) -> Result<()> {
    let [invitation, _] = world.expect(by, &["ticket", "--with-secret"], 0)?;
    world.start(host, &["join", &invitation])
}

pub(super) fn operators(world: &World, host: usize) -> Result<Vec<String>> {
    let document = world.document(host, &["secret", "status"])?;
    let all = document["operators"].as_array().into_iter().flatten();
    Ok(all.filter_map(|it| it.as_str().map(str::to_owned)).collect())
}

fn await_trust(world: &World, host: usize, n: usize) -> Result<()> {
    until("the node has learnt its operators", || Ok(operators(world, host)?.len() >= n))
}

/// Starts `n` hosts that all trust the operators of hosts 1 and 2. Returns the key of the second.
fn two_operators(world: &mut World, kind: Kind, n: usize) -> Result<String> {
    let all: Vec<_> = (1..=n).collect();
    if kind == Kind::Roster {
        office(world, n)?;
        world.expect(1, &["operators", "add", "n02"], 0)?;
        all.iter().try_for_each(|host| await_trust(world, *host, 3))?;
        return world.id(2);
    }
    shared_secret_office(world, 2)?;
    let first = operators(world, 1)?;
    let second =
        operators(world, 2)?.into_iter().find(|it| !first.contains(it)).unwrap_or_default();
    world.stop(&[1])?;
    world.start(1, &[&PRIVATE[..], &["--secret-operator", &second]].concat())?;
    (3..=n).try_for_each(|host| invite_with_secret(world, 1, host))?;
    await_agreement(world, &all)?;
    (3..=n).try_for_each(|host| await_trust(world, host, 3))?;
    Ok(second)
}

fn change_secret(world: &World, by: usize) -> Result<()> {
    ["add", "use", "remove"]
        .iter()
        .try_for_each(|step| world.expect(by, &["secret", step], 0).map(drop))
}

/// A stolen machine and its replacement have the same name.
pub(super) fn namesake(world: &mut World) -> Result<Finding> {
    shared_secret_office(world, 2)?;
    ensure!(world.logged(1, "weak_secret")?.len() == 1, "the log doesn't warn of the weak secret");
    let (stolen, before) = (world.id(2)?, secret(world, 1)?);
    world.stop(&[2])?;
    world.copy_data_dir(2, 3)?;
    fs::remove_dir_all(world.data_dir(2))?;
    invite_with_secret(world, 1, 2)?;
    await_agreement(world, &[1, 2])?;
    for command in [&["secret", "exclude", "n02", "--yes"][..], &["members", "adopt", "--yes"]] {
        let [_, error] = world.expect(1, command, 2)?;
        ensure!(error.contains(&stolen[..10]) && error.contains(&world.id(2)?[..10]), "{error}");
    }
    for command in [&["ping", "n02"][..], &["peers", "--expect", "n02"]] {
        let [_, warning] = world.expect(1, command, 0)?;
        ensure!(warning.contains("unless a roster reserves it"), "{command:?}: {warning}");
    }
    ensure!(secret(world, 1)? == before, "the secret has changed");
    await_trust(world, 2, 2)?;
    Kind::SharedSecret.revoke(world, 1, &stolen[..10])?;
    world.start(3, &[])?;
    await_one_network(world, &[1, 2], &[3])?;
    Ok(Finding::count(0))
}

/// A stranger with a removed secret meets members that were off, one before the change and one
/// during it. A third is forgotten, but still entitled.
pub(super) fn removed_secret(world: &mut World) -> Result<Finding> {
    shared_secret_office(world, 4)?;
    let (forgotten, operator) = (world.id(4)?, operators(world, 1)?.join(","));
    world.stop(&[2, 4])?;
    world.expect(1, &["secret", "add"], 0)?;
    world.stop(&[3])?;
    ["use", "remove"]
        .iter()
        .try_for_each(|step| world.expect(1, &["secret", step], 0).map(drop))?;
    world.expect(1, &["forget", "n04"], 0)?;
    let [status, _] = world.expect(1, &["secret", "status"], 0)?;
    ensure!(status.contains(&forgotten[..10]) && status.contains("roster"), "{status}");
    world.cut(&[2, 3, 5])?;
    world.start(2, &[])?;
    world.start(3, &[])?;
    world.start(5, &[&PRIVATE[..], &["--secret-operator", &operator]].concat())?;
    await_agreement(world, &[2, 3, 5])?;
    world.heal(&[2, 3, 5])?;
    await_one_network(world, &[1, 2, 3], &[5])?;
    until("the stranger is alone", || {
        world.follow_logs()?;
        Ok(world.held(5, &[1, 2, 3]).is_empty())
    })?;
    let n_secrets = world.document(5, &["secret", "status"])?["secrets"].as_array().map(Vec::len);
    ensure!(
        n_secrets == Some(1) && secret(world, 5)? == PRIVATE[3],
        "the stranger has a new secret"
    );
    let [_, said] = Kind::SharedSecret.revoke(world, 1, &forgotten[..10])?;
    ensure!(said.contains(&forgotten[..10]), "{said}");
    Ok(Finding::count(0))
}

/// `secret exclude` is killed while it waits for a node that trusts no operator.
pub(super) fn interrupted(world: &mut World) -> Result<Finding> {
    shared_secret_office(world, 3)?;
    world.start(4, &PRIVATE)?;
    await_agreement(world, &[1, 2, 3, 4])?;
    let can_fetch = payroll(world, 2)?;
    let exclude = world.start_cli(1, &["secret", "exclude", "n03", "--yes"])?;
    until("the member has the exclusion", || Ok(!world.logged(2, "secrets_changed")?.is_empty()))?;
    drop(exclude);
    ensure!(!can_fetch(world, 3)?, "the revoked machine fetches a file with the old secret");
    let [status, error] = world.expect(1, &["secret", "status"], 3)?;
    ensure!(!status.contains("shut out") && error.contains("unfinished"), "{status}\n{error}");
    await_cut_off_laggard(world)?;
    Ok(Finding::count(0))
}

/// Checks that the status names host 4, which runs without the new secret. The members must then
/// cut it off, because the excluded host 3 hears them through it.
fn await_cut_off_laggard(world: &mut World) -> Result<()> {
    let start = Instant::now();
    until("the status names only the member that lags", || {
        let [status, _] = world.expect(1, &["secret", "status"], 3)?;
        let lacking: Vec<_> = status.lines().filter(|it| it.contains("lacks the newest")).collect();
        Ok(matches!(lacking[..], [line] if line.contains("n04")) && status.contains("shut out"))
    })?;
    until("the excluded machine lists no member", || {
        world.follow_logs()?;
        Ok(world.held(3, &[1, 2]).is_empty())
    })?;
    ensure!(start.elapsed() < CUT_OFF_TIME, "it has heard them for {:?}", start.elapsed());
    await_one_network(world, &[1, 2], &[3, 4])
}

/// Each side of a partition revokes a machine of the other.
pub(super) fn two_administrators(world: &mut World, kind: Kind) -> Result<Finding> {
    two_operators(world, kind, 6)?;
    world.cut(&[2, 4, 6])?;
    world.await_expiry(&[1, 3, 5], &[2, 4, 6], 2 * super::PATIENCE)?;
    kind.revoke(world, 1, "n06")?;
    kind.revoke(world, 2, "n05")?;
    change_secret(world, 2)?;
    world.heal(&[2, 4, 6])?;
    await_one_network(world, &[1, 2, 3, 4], &[5, 6])?;
    let revoked = world.document(3, &["secret", "status"])?["excluded"].as_array().map(Vec::len);
    ensure!(revoked == Some(2), "{revoked:?} machines are revoked");
    Ok(Finding::count(0))
}

/// An operator's machine is stolen. The thief revokes a member, beside one that has not heard of it.
pub(super) fn stolen_operator(world: &mut World, kind: Kind) -> Result<Finding> {
    let key = two_operators(world, kind, 4)?;
    world.cut(&[2, 4])?;
    world.await_expiry(&[1, 3], &[2, 4], 2 * super::PATIENCE)?;
    match kind {
        Kind::Roster => {
            kind.revoke(world, 2, "n01")?;
            kind.revoke(world, 1, "n02")?;
        }
        Kind::SharedSecret => {
            change_secret(world, 2)?;
            let [_, warning] = kind.revoke(world, 1, "n02")?;
            ensure!(warning.contains(&key), "the key that is still trusted isn't named: {warning}");
            world.expect(
                1,
                &["secret", "exclude", &world.id(2)?[..10], "--operator", &key, "--yes"],
                0,
            )?;
        }
    }
    world.heal(&[2, 4])?;
    await_one_network(world, &[1, 3, 4], &[2])?;
    for host in [1, 3, 4] {
        ensure!(!operators(world, host)?.contains(&key), "host {host} still trusts the thief");
    }
    Ok(Finding::count(0))
}

/// A member's disk is full during a revocation, and a second member crashes in that state.
pub(super) fn full_disk(world: &mut World, kind: Kind) -> Result<Finding> {
    [2, 3].iter().try_for_each(|host| world.use_small_disk(*host))?;
    kind.office(world, 4)?;
    world.await_file(3, "peers")?;
    [2, 3].iter().try_for_each(|host| world.set_disk_full(*host, true))?;
    let revoke = [kind.command(), &["n04", "--yes", "--timeout", "5"]].concat();
    world.expect(1, &revoke, 3)?;
    await_lacking(world, kind, ["n02", "n03"], "has not saved it")?;
    let [_, error] = world.expect(2, &["secret", "status"], 3)?;
    ensure!(error.contains("cannot save"), "{error}");
    world.kill(&[3]);
    [2, 3].iter().try_for_each(|host| world.set_disk_full(*host, false))?;
    await_one_network(world, &[1, 2], &[4])?;
    until("the save is announced", || Ok(world.cli(1, &["secret", "status"])?.1 == Some(0)))?;
    // Both restart beside the thief.
    world.kill(&[2]);
    world.cut(&[2, 3, 4])?;
    world.start(2, &["--no-gossip"])?;
    ensure!(secret(world, 2)? == secret(world, 1)?, "the new secret was never saved");
    world.stop(&[2])?;
    world.start(3, &[])?;
    world.expect(4, &["peers", &world.reference(3)?], 5)?;
    world.heal(&[2, 3, 4])?;
    await_one_network(world, &[1, 3], &[4])?;
    Ok(Finding::count(0))
}

/// Two members with a long failure timeout are cut off during a revocation, and so stay listed.
pub(super) fn cut_off(world: &mut World) -> Result<Finding> {
    office(world, 5)?;
    world.stop(&[2, 3])?;
    world.start_together(&[2, 3], &["--failure-timeout", "2m"])?;
    await_agreement(world, &[1, 2, 3, 4, 5])?;
    world.cut(&[2, 3, 4])?;
    let [_, said] = world.expect(1, &["revoke", "n04", "--yes", "--timeout", "2"], 3)?;
    ensure!(said.contains("n02") && said.contains("n03"), "{said}");
    await_lacking(world, Kind::Roster, ["n02", "n03"], "doesn't answer")?;
    world.heal(&[2, 3, 4])?;
    await_one_network(world, &[1, 2, 3, 5], &[4])?;
    until("all have the secret", || Ok(world.cli(1, &["secret", "status"])?.1 == Some(0)))?;
    Ok(Finding::count(0))
}

/// Waits until `secret status` on host 1 gives this reason for the members, and never succeeds
/// meanwhile. `members` must name them too.
fn await_lacking(world: &World, kind: Kind, names: [&str; 2], reason: &str) -> Result<()> {
    until("the status has the reason", || {
        let [out, _] = world.expect(1, &["secret", "status"], 3)?;
        Ok(names
            .iter()
            .all(|name| out.lines().any(|it| it.starts_with(name) && it.contains(reason))))
    })?;
    if kind == Kind::Roster {
        let [_, said] = world.expect(1, &["members", "--timeout", "2"], 3)?;
        ensure!(names.iter().all(|name| said.contains(name)), "{said}");
    }
    Ok(())
}

/// A member is restored from a backup with the stolen secret, and starts beside the thief.
pub(super) fn restored(world: &mut World, kind: Kind) -> Result<Finding> {
    kind.office(world, 4)?;
    world.stop(&[2])?;
    world.copy_data_dir(2, BACKUP)?;
    world.start(2, &[])?;
    await_agreement(world, &[1, 2, 3, 4])?;
    kind.revoke(world, 1, "n04")?;
    // The thief restarts, and so forgets the notice of its revocation.
    world.stop(&[2, 4])?;
    world.copy_data_dir(BACKUP, 2)?;
    world.cut(&[2, 4])?;
    world.start_together(&[2, 4], &[])?;
    await_agreement(world, &[2, 4])?;
    world.heal(&[2, 4])?;
    await_one_network(world, &[1, 2, 3], &[4])?;
    Ok(Finding::count(0))
}

/// A machine that no other trusts tries to change the secret. Another is left beside the thief, until
/// a reload names the operator. A clone of the operator's disk gets a new identity.
pub(super) fn stranded(world: &mut World) -> Result<Finding> {
    shared_secret_office(world, 3)?;
    let config = world.configure(4, "")?.display().to_string();
    world.start(4, &[&PRIVATE[..], &["--config", &config]].concat())?;
    await_agreement(world, &[1, 2, 3, 4])?;
    world.expect(2, &["secret", "add", "--timeout", "1"], 3)?;
    world.expect(2, &["secret", "use"], 1)?;
    world.expect(1, &["secret", "exclude", "n03", "--yes", "--timeout", "3"], 3)?;
    await_cut_off_laggard(world)?;
    let operator = operators(world, 1)?.join(",");
    world.configure(4, &format!("secret-operator = \"{operator}\""))?;
    world.reload(4)?;
    await_one_network(world, &[1, 2, 4], &[3])?;
    world.stop(&[1])?;
    world.copy_data_dir(1, 5)?;
    fs::remove_file(world.data_dir(5).join("identity"))?;
    world.start(5, &[])?;
    ensure!(!operators(world, 5)?.contains(&operator), "the clone uses the operator's key");
    Ok(Finding::count(0))
}
