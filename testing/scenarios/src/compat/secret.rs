//! Secret rotation in a private network of mixed versions.

use std::{fs, mem::discriminant, process::Command, time::Instant};

use anyhow::{Context, Result, ensure};
use id_harness::{
    forget_settings, poll,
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

/// Lets an operator of each version rotate the secret, and then revoke a node.
pub(super) fn check(release: &Release, todays: &Binaries) -> Result<()> {
    let sides = Side::both(release, todays);
    for leader in sides {
        let mut mixed = Mixed::new(sides)?;
        rotate(&mut mixed, leader).with_context(|| format!("rotation by {}", leader.name))?;
        revoke(&mixed, leader).with_context(|| format!("revocation by {}", leader.name))?;
        mixed.swarm.stop()?;
    }
    Ok(())
}

/// Checks that a node of each version adopts the new secret, and stays listed.
fn rotate(mixed: &mut Mixed<'_>, leader: Side<'_>) -> Result<()> {
    let secret = mixed.swarm.dir().join("secret");
    fs::write(&secret, SECRET)?;
    let secret = secret.to_str().context("path is not UTF-8")?.to_owned();
    mixed.swarm.add_flags(&["--topic", "office", "--topic-secret-file", &secret]);

    mixed.start(leader, 0)?;
    let status = |side: Side<'_>| {
        let shown =
            run(mixed, Side { binaries: side.binaries, ..leader }, 0, &["status", "--json"])?;
        anyhow::Ok(serde_json::from_str::<Value>(&shown)?)
    };
    let (then, now) = (status(mixed.sides[0])?, status(mixed.sides[1])?);
    ensure!(has_fields(&now, &then), "fields are lost between {then:#} and {now:#}");
    let operator = now["operators"][0].as_str().context("no operator")?;
    let flags = format!("--secret-operator {operator}");
    for side in mixed.sides {
        mixed.start(Side { flags: &flags, ..side }, 1)?;
    }
    // This node will be revoked.
    mixed.start(Side { flags: &flags, ..leader }, 2)?;
    await_full_tables(mixed).context("before the rotation")?;

    let step = |mixed: &Mixed<'_>, args: &[&str]| run(mixed, leader, 0, args);
    step(mixed, &["add"])?;
    step(mixed, &["use"])?;
    let new_secret = step(mixed, &["show"])?;
    ensure!(new_secret.trim() != SECRET, "the old secret is still in use");
    let adopted = poll(Instant::now() + LIMIT, REST, || {
        let shown = mixed.sides.iter().map(|side| run(mixed, *side, 1, &["show"]));
        let shown = shown.collect::<Result<Vec<_>>>()?;
        Ok(shown.iter().all(|secret| *secret == new_secret).then_some(()))
    })?;
    adopted.context("a node did not adopt the new secret")?;
    await_full_tables(mixed).context("while two secrets are accepted")?;
    step(mixed, &["remove", "--yes"])?;
    await_full_tables(mixed).context("after the rotation")?;
    println!("  a secret rotation by {} reaches both versions", leader.name);
    Ok(())
}

/// Adopts a roster and revokes the last node, and checks that both versions get the new secret.
fn revoke(mixed: &Mixed<'_>, leader: Side<'_>) -> Result<()> {
    let before = run(mixed, leader, 0, &["show"])?;
    let revoked = mixed.swarm.nodes().last().context("no node")?.id.clone();
    cli(mixed, leader, 0, &["members", "adopt", "--yes"])?;
    cli(mixed, leader, 0, &["revoke", &revoked])?;
    let after = run(mixed, leader, 0, &["show"])?;
    ensure!(after != before, "the revocation has kept the secret");
    for side in mixed.sides {
        ensure!(run(mixed, side, 1, &["show"])? == after, "{} lacks the new secret", side.name);
    }
    println!("  a revocation by {} reaches both versions", leader.name);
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
