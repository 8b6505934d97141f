//! Secret rotation in a private network of mixed versions.

use std::{fs, mem::discriminant, process::Command, time::Instant};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{forget_settings, poll};
use id_testbed::{
    project::{Binaries, capture},
    swarm::REST,
    tables,
};
use serde_json::Value;

use super::{
    network::{LIMIT, Mixed, Side},
    release::Release,
};

const SECRET: &str = "correct horse battery staple";

/// Rotates the secret once from each version that supports rotation.
pub(super) fn change(releases: &[Release], todays: &Binaries) -> Result<()> {
    let sides = Side::all(releases, todays);
    for leader in sides.iter().filter(|side| side.has_keyring) {
        let mut mixed = Mixed::new(sides.clone())?;
        rotate(&mut mixed, *leader).with_context(|| format!("rotation by {}", leader.name))?;
        mixed.swarm.stop()?;
    }
    Ok(())
}

/// Checks that nodes with a keyring adopt the new secret, and that the others stay listed until
/// the old secret is removed.
fn rotate(mixed: &mut Mixed<'_>, leader: Side<'_>) -> Result<()> {
    let secret = mixed.swarm.dir().join("secret");
    fs::write(&secret, SECRET)?;
    let secret = secret.to_str().context("path is not UTF-8")?.to_owned();
    mixed.swarm.add_flags(&["--topic", "office", "--topic-secret-file", &secret]);

    mixed.start(leader, 0)?;
    let step = |mixed: &Mixed<'_>, args: &[&str]| run(mixed, leader, 0, args);
    let status: Value = serde_json::from_str(&step(mixed, &["status", "--json"])?)?;
    let operator = status["operators"][0].as_str().context("no operator")?;
    let flags = format!("--secret-operator {operator}");
    let (followers, legacy): (Vec<_>, Vec<_>) =
        mixed.sides.iter().copied().partition(|side| side.has_keyring);
    let mut statuses: Vec<Value> = Vec::new();
    for side in &followers {
        let shown =
            run(mixed, Side { binaries: side.binaries, ..leader }, 0, &["status", "--json"])?;
        statuses.push(serde_json::from_str(&shown)?);
    }
    let todays = statuses.last().context("no version has a keyring")?;
    ensure!(statuses.iter().all(|it| has_fields(todays, it)), "lost fields: {statuses:#?}");
    for side in &followers {
        mixed.start(Side { flags: &flags, ..*side }, 1)?;
    }
    for side in &legacy {
        mixed.start(*side, 1)?;
    }
    await_full_tables(mixed).context("before the rotation")?;

    let Err(error) = step(mixed, &["add", "--timeout", "5"]) else {
        bail!("`secret add` did not report the releases without a keyring");
    };
    let told = format!("{error:#}");
    ensure!(told.matches("it runs an earlier release").count() == legacy.len(), "{told}");
    step(mixed, &["use"])?;
    let new_secret = step(mixed, &["show"])?;
    ensure!(new_secret.trim() != SECRET, "the old secret is still in use");
    let adopted = poll(Instant::now() + LIMIT, REST, || {
        let shown = followers.iter().map(|side| run(mixed, *side, 1, &["show"]));
        let shown = shown.collect::<Result<Vec<_>>>()?;
        Ok(shown.iter().all(|secret| *secret == new_secret).then_some(()))
    })?;
    adopted.context("a node with a keyring did not adopt the new secret")?;
    await_full_tables(mixed).context("while two secrets are accepted")?;

    step(mixed, &["remove", "--yes"])?;
    let separated = poll(Instant::now() + LIMIT, REST, || {
        mixed.swarm.follow_logs()?;
        let rotated = &mixed.swarm.nodes()[..=followers.len()];
        let is_separated = rotated.iter().all(|node| {
            let others = rotated.iter().map(|other| other.id.clone()).filter(|id| *id != node.id);
            node.log.n_held() == followers.len()
                && node.log.holds_since(&others.collect()).is_some()
        });
        Ok(is_separated.then_some(()))
    })?;
    separated.context("the nodes with the new secret do not list exactly each other")?;
    println!("  a secret rotation by {} reaches all nodes with a keyring", leader.name);
    // The current version is the last side.
    match followers.last().filter(|side| side.name == leader.name) {
        Some(_) => revoke_by_roster(mixed, leader, &followers),
        None => Ok(()),
    }
}

/// Adopts a roster and revokes a node, and checks that all nodes with a keyring get the new secret.
fn revoke_by_roster(mixed: &mut Mixed<'_>, leader: Side<'_>, followers: &[Side<'_>]) -> Result<()> {
    let before = run(mixed, leader, 0, &["show"])?;
    let revoked = mixed.swarm.nodes().last().context("no node")?.id.clone();
    cli(mixed, leader, 0, &["members", "adopt", "--yes"])?;
    cli(mixed, leader, 0, &["revoke", &revoked])?;
    let after = run(mixed, leader, 0, &["show"])?;
    ensure!(after != before, "the revocation has kept the secret");
    for side in followers {
        ensure!(run(mixed, *side, 1, &["show"])? == after, "{} lacks the new secret", side.name);
    }
    println!("  a revocation by a roster reaches all nodes with a keyring");
    Ok(())
}

/// Returns whether `now` has every field of `then`, with the same JSON type.
fn has_fields(now: &Value, then: &Value) -> bool {
    match (now, then) {
        (Value::Object(now), Value::Object(then)) => {
            then.iter().all(|(key, then)| now.get(key).is_some_and(|now| has_fields(now, then)))
        }
        (Value::Array(now), Value::Array(then)) => {
            now.len() == then.len() && now.iter().zip(then).all(|(now, then)| has_fields(now, then))
        }
        _ => discriminant(now) == discriminant(then),
    }
}

pub(super) fn await_full_tables(mixed: &mut Mixed<'_>) -> Result<()> {
    let since = tables::await_logs(&mut mixed.swarm, Instant::now() + LIMIT)?;
    since.map(drop).context("the nodes do not all list each other")
}

/// Runs `id-cli secret` of `side` on the data directory of that side's node `number`.
fn run(mixed: &Mixed<'_>, side: Side<'_>, number: u16, args: &[&str]) -> Result<String> {
    cli(mixed, side, number, &[&["secret"], args].concat())
}

/// Runs `id-cli` of `side` on the data directory of that side's node `number`.
pub(super) fn cli(mixed: &Mixed<'_>, side: Side<'_>, number: u16, args: &[&str]) -> Result<String> {
    let mut command = Command::new(&side.binaries.cli);
    forget_settings(&mut command);
    let data_dir = mixed.swarm.dir().join(side.node_name(number));
    capture(command.args(args).arg("--data-dir").arg(data_dir))
}
