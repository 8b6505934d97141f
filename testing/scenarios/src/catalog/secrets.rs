//! The secret of a private network is changed, as the manual says it.

use std::{fs, time::Instant};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, agreed_since};
use crate::{report::Finding, world::World};

const OFFICE: [&str; 4] = ["--topic", "office", "--topic-secret", "old"];

/// By configuration files: the first node is reloaded at each step, and the second, which has a ticket of before, is restarted.
pub(super) fn by_settings(world: &mut World) -> Result<Finding> {
    let config = configure(world, 1, &["old"])?;
    world.start(1, &["--config", &config])?;
    let (config, ticket) = (configure(world, 2, &["old"])?, world.ticket(1)?);
    let flags = ["--config", &config, "--bootstrap", &ticket];
    world.start(2, &flags)?;
    let reload = |world: &World, secrets: &[&str]| {
        configure(world, 1, secrets)?;
        world.reload(1)
    };
    let restart = |world: &mut World, secrets: &[&str]| {
        configure(world, 2, secrets)?;
        world.stop(&[2])?;
        world.start(2, &flags)
    };
    reload(world, &["old", "new"])?;
    await_status(world, 3, &["n02", "add accept-secret-file"])?;
    restart(world, &["old", "new"])?;
    await_status(world, 0, &["accepted  2 of 2"])?;
    reload(world, &["new", "old"])?;
    restart(world, &["new", "old"])?;
    await_status(world, 0, &["still accepted by: n01", "n02"])?;
    restart(world, &["new"])?;
    await_status(world, 0, &["accepted  1 of 2", "used      2 of 2"])?;
    reload(world, &["new"])?;
    // Somebody puts the first file back.
    restart(world, &["old"])?;
    await_status(world, 0, &["used      2 of 2"])?;
    ensure!(world.cli(2, &["ping", &ticket])?.1 == Some(0), "id-cli refuses a ticket of before");
    agreed_since(world, &[1, 2], world.started_at(2)?)
}

/// By `id-cli secret`, more often than a keyring has places, while the settings name the first secret. One node is off for the last time.
pub(super) fn nine_times(world: &mut World) -> Result<Finding> {
    world.start(1, &OFFICE)?;
    let (invitation, _) = world.cli(1, &["ticket", "--with-secret"])?;
    let invited = ["--bootstrap", invitation.trim()];
    world.start(2, &invited)?;
    await_status(world, 0, &["used      2 of 2"])?;
    (0..8).try_for_each(|_| change(world))?;
    world.stop(&[2])?;
    change(world)?;
    world.stop(&[1])?;
    world.start(1, &OFFICE)?;
    world.start(2, &invited)?;
    let back = agreed_since(world, &[1, 2], world.started_at(2)?)?;
    for host in [1, 2] {
        let node = world.reference(host)?;
        let (told, _) = world.cli(3, &[&["peers", &node, "--json"], &OFFICE[..]].concat())?;
        ensure!(told.contains("not_member"), "the first secret lets somebody in: {told}");
    }
    Ok(back)
}

fn change(world: &World) -> Result<()> {
    for step in ["add", "use", "remove"] {
        let (_, exit_code) = world.cli(1, &["secret", step])?;
        ensure!(exit_code == Some(0), "`secret {step}` ends with {exit_code:?}");
    }
    Ok(())
}

/// Writes the configuration of a node that uses the first secret and accepts the second. Returns where it is.
fn configure(world: &World, host: usize, secrets: &[&str]) -> Result<String> {
    let mut text = "topic = \"office\"\n".to_owned();
    for (key, secret) in ["topic-secret-file", "accept-secret-file"].iter().zip(secrets) {
        let file = world.data_dir(host).with_extension(secret);
        fs::write(&file, secret)?;
        text += &format!("{key} = '{}'\n", file.display());
    }
    Ok(world.configure(host, &text)?.display().to_string())
}

/// Waits until `secret status` beside the first node says all of this.
fn await_status(world: &World, exit_code: i32, words: &[&str]) -> Result<()> {
    let mut last = (String::new(), None);
    let said = poll(Instant::now() + PATIENCE, REST, || {
        last = world.cli(1, &["secret", "status"])?;
        Ok((last.1 == Some(exit_code) && words.iter().all(|it| last.0.contains(it))).then_some(()))
    })?;
    said.with_context(|| format!("`secret status` doesn't say {words:?}, but {last:?}"))
}
