//! A network of mixed versions that has a shared secret, adopts a roster, and revokes a node.

use std::{fs, mem::discriminant, process::Command, thread, time::Instant};

use anyhow::{Context, Result, ensure};
use id_harness::{
    forget_settings,
    project::{Binaries, capture},
    tables,
};
use serde_json::Value;

use super::{
    network::{LIMIT, Mixed, Side},
    release::Release,
    revocation,
};

const SECRET: &str = "correct horse battery staple";

/// Lets an operator of each version revoke a node.
pub(super) fn check(release: &Release, todays: &Binaries) -> Result<()> {
    let sides = Side::both(release, todays);
    let check = |leader| {
        let mut mixed = Mixed::new(sides)?;
        form(&mut mixed, leader)?;
        cli(&mixed, leader, 0, &["members", "adopt", "--yes"])?;
        revocation::revoke(&mixed, leader, 0, mixed.swarm.nodes().len() - 1)?;
        mixed.swarm.stop()
    };
    thread::scope(|scope| {
        let checks = sides.map(|leader| scope.spawn(move || check(leader)));
        checks.into_iter().try_for_each(|it| it.join().expect("the check has panicked"))
    })
}

/// Starts an operator, a node of each version that trusts it, and a node to revoke.
fn form(mixed: &mut Mixed<'_>, leader: Side<'_>) -> Result<()> {
    let secret = mixed.swarm.dir().join("secret");
    fs::write(&secret, SECRET)?;
    let secret = secret.to_str().context("path is not UTF-8")?.to_owned();
    mixed.swarm.add_flags(&["--topic", "office", "--topic-secret-file", &secret]);

    mixed.start(leader, 0)?;
    let status = |side: Side<'_>| {
        let shown = capture(&mut command(
            mixed,
            side,
            &leader.node_name(0),
            &["secret", "status", "--json"],
        ))?;
        anyhow::Ok(serde_json::from_str::<Value>(&shown)?)
    };
    let (then, now) = (status(mixed.sides[0])?, status(mixed.sides[1])?);
    ensure!(has_fields(&now, &then), "fields are lost between {then:#} and {now:#}");
    let operator = now["operators"][0].as_str().context("no operator")?;
    let flags = format!("--secret-operator {operator}");
    for side in mixed.sides {
        mixed.start(Side { flags: &flags, ..side }, 1)?;
    }
    mixed.start(Side { flags: &flags, ..leader }, 2)?;
    await_full_tables(mixed)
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

/// Runs `id-cli` of `side` on the data directory of that side's node `number`.
pub(super) fn cli(mixed: &Mixed<'_>, side: Side<'_>, number: u16, args: &[&str]) -> Result<String> {
    capture(&mut command(mixed, side, &side.node_name(number), args))
}

/// Returns a command for `id-cli` of `side`, on the data directory of the node with this name.
pub(super) fn command(mixed: &Mixed<'_>, side: Side<'_>, node: &str, args: &[&str]) -> Command {
    let mut command = Command::new(&side.binaries.cli);
    forget_settings(&mut command);
    command.args(args).arg("--data-dir").arg(mixed.swarm.dir().join(node));
    command
}
