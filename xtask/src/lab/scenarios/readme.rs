//! The README's commands, executed as they are written.

use std::{fs, time::Instant};

use anyhow::{Result, ensure};

use super::{manual::Section, roster::until};
use crate::{
    lab::{report::Finding, world::World},
    project::capture,
};

fn commands<const N: usize>(heading: &'static str) -> Result<[String; N]> {
    Section { page: "README", text: include_str!("../../../../README.md"), heading }.commands()
}

pub(super) fn three_machines(world: &mut World) -> Result<Finding> {
    let [init, invite_attic, invite_garage, join] =
        &commands("Three machines in a private network")?;
    let [addresses, expect, watch] = &commands("In a script")?;
    let as_user = |host: usize, line: &str| {
        format!("unset ID_CLI_DATA_DIR XDG_DATA_HOME; export HOME=\"$PWD/home{host}\"; {line}")
    };
    let run = |host, line: &str| capture(&mut world.shell(host, &as_user(host, line)));
    let start =
        |host, line: &str| world.start_shell(host, &as_user(host, &format!("exec 2>&1 {line}")));

    let (started, mut nodes) = (Instant::now(), vec![start(1, init)?]);
    nodes[0].value("network")?;
    for (host, invite) in [(2, invite_attic), (3, invite_garage)] {
        fs::write(world.file(&format!("pasted{host}")), run(1, invite)?)?;
        nodes.push(start(host, &format!("{join} <pasted{host}"))?);
    }
    until("all list both newcomers", || Ok((1..=3).all(|host| run(host, expect).is_ok())))?;
    let (took, ips) = (started.elapsed(), run(1, addresses)?);
    let is_listed = |host| ips.lines().any(|ip| ip == world.network().addrs(host).0);
    ensure!([1, 2, 3].map(is_listed) == [false, true, true], "the databases are at {ips:?}");

    let watcher = start(1, watch)?;
    watcher.hear(&["ready"])?;
    nodes.pop();
    watcher.hear(&["garage: lost"])?;
    ensure!(world.shell(1, &as_user(1, expect)).output()?.status.code() == Some(3));
    Ok(Finding::took(took))
}
