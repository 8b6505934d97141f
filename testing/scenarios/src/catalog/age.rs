//! Problems of a long-lived network: long absences, damaged files, wrong clocks and expiries.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::{
    roster::{await_one_network, office, secret, until},
    standing::{await_standing, invitation},
};
use crate::{network::Nat, report::Finding, world::World};

const HUB: usize = 1;

/// Returns `members --json` on `host`, which is printed whatever the exit code.
pub(super) fn roster(world: &World, host: usize) -> Result<Value> {
    Ok(serde_json::from_str(&world.cli(host, &["members", "--json"])?.0).unwrap_or_default())
}

/// Returns the entry of `member` in the roster of `host`, or null.
pub(super) fn entry(world: &World, host: usize, member: usize) -> Result<Value> {
    let (roster, id) = (roster(world, host)?, world.id(member)?);
    let mut members = roster["members"].as_array().into_iter().flatten();
    Ok(members.find(|it| it["node_id"] == id).cloned().unwrap_or_default())
}

pub(super) fn await_members(world: &World, host: usize, members: &[usize]) -> Result<()> {
    members.iter().try_for_each(|member| {
        let what = format!("host {host} has {member} as a member that is up");
        until(&what, || Ok(entry(world, host, *member)?["state"] == "up"))
    })
}

/// Runs `id-cli` on `host`, and returns its stderr.
pub(super) fn cli_stderr(world: &World, host: usize, args: &[&str]) -> Result<String> {
    Ok(String::from_utf8(world.cli_command(host, args).output()?.stderr)?)
}

fn shell_output(world: &World, host: usize, script: &str) -> Result<String> {
    let script = format!("exec 2>&1; export ID_NODE_DATA_DIR=\"$ID_CLI_DATA_DIR\"\n{script}");
    let output = world.shell(host, &script).output()?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(super) fn set_clocks(world: &World, offset: &str) -> Result<()> {
    (1..=world.n_hosts()).try_for_each(|host| world.set_clock(host, offset))
}

/// Fills files of the data directory with zeros, as a power cut may.
pub(super) fn zero(world: &World, host: usize, files: &[&str]) -> Result<()> {
    let mut paths = files.iter().map(|it| world.data_dir(host).join(it));
    Ok(paths.try_for_each(|path| fs::write(&path, vec![0; fs::read(&path)?.len()]))?)
}

/// An operator returns after the workers' invitation has expired, and revokes another operator
/// while it is cut off from the network.
pub(super) fn stale_operator(world: &mut World) -> Result<Finding> {
    let (laptop, phone, workers) = (2, 3, [4, 5]);
    set_clocks(world, "+0")?;
    office(world, 3)?;
    for name in ["n02", "n03"] {
        world.expect(HUB, &["operators", "add", name], 0)?;
    }
    until("the phone is an operator", || Ok(entry(world, phone, phone)?["is_operator"] == true))?;
    invitation(world, phone, &["--name", "spare", "--expires", "90d"])?;
    let web = invitation(world, HUB, &["--name", "web", "--reusable", "--expires", "1h"])?;
    world.start(workers[0], &["join", &web])?;
    await_members(world, laptop, &workers[..1])?;
    until("the laptop has both invitations", || {
        Ok(!roster(world, laptop)?["invitations"][1].is_null())
    })?;
    world.stop(&[laptop, phone])?;
    world.start(workers[1], &["join", &web])?;
    for offset in ["+13h", "+26h"] {
        world.stop(&[HUB, workers[0], workers[1]])?;
        set_clocks(world, offset)?;
        world.start_together(&[HUB, workers[0], workers[1]], &[])?;
        await_members(world, HUB, &workers)?;
    }
    world.cut(&[laptop])?;
    world.start(laptop, &[])?;
    let said = cli_stderr(world, laptop, &["revoke", "n03"])?;
    ensure!(said.contains("revoked: n03"), "it does not work offline: {said}");
    ensure!(said.contains("members stay: spare"), "a closed invitation is not named: {said}");
    world.heal(&[laptop])?;
    until("the invitations are closed", || {
        let is_revoked = roster(world, HUB)?["former"][0]["name"] == "n03";
        Ok(is_revoked && !cli_stderr(world, HUB, &["revoke", "n03"])?.contains("outdated"))
    })?;
    await_one_network(world, &[HUB, laptop, workers[0], workers[1]], &[])?;
    await_members(world, laptop, &workers)?;
    Ok(Finding::count(0))
}

/// Workers stay off for longer than their lease. Later their invitation nears its expiry, and is
/// replaced.
pub(super) fn workers(world: &mut World) -> Result<Finding> {
    let (unit, pod) = (2, 3);
    set_clocks(world, "+0")?;
    world.start(HUB, &["init", "office"])?;
    let flags = ["--name", "web", "--reusable", "--expires", "90d"];
    let file = world.configure(pod, &invitation(world, HUB, &flags)?)?.display().to_string();
    ensure!(world.run_node(unit, &["join", "--file", &file, "--no-start"])?.0 == Some(0));
    let start_both = |world: &mut World| {
        world.start(unit, &[])?;
        world.start(pod, &["join", "--file", &file])
    };
    start_both(world)?;
    await_members(world, pod, &[HUB, unit])?;
    ensure!(world.logged(pod, "name_ignored")?.is_empty(), "the pod warns of its name");
    world.stop(&[HUB, unit, pod])?;
    set_clocks(world, "+80d")?;
    start_both(world)?;
    await_members(world, pod, &[unit, pod])?;
    world.start(HUB, &[])?;
    await_members(world, HUB, &[unit, pod])?;

    let warning = "expires in 9 days";
    ensure!(cli_stderr(world, HUB, &["members"])?.contains(warning), "members does not warn");
    ensure!(world.cli(pod, &["doctor"])?.0.contains("invitation"), "doctor does not warn");
    ensure!(!world.logged(HUB, "invitation_expiring")?.is_empty(), "the log does not warn");
    let metric = "id_invitations{state=\"expiring\"} 1";
    ensure!(world.get(HUB, "/metrics")?.contains(metric), "the metrics do not warn");

    let old = entry(world, HUB, pod)?["invitation"].as_str().context("no invitation")?.to_owned();
    fs::write(&file, invitation(world, HUB, &flags)?)?;
    until("the pod moves on", || Ok(entry(world, HUB, pod)?["invitation"] != old))?;
    world.expect(HUB, &["revoke", "--invitation", &old, "--with-members"], 0)?;
    await_one_network(world, &[HUB, pod], &[unit])?;
    await_standing(world, unit, "revoked")?;
    let readyz = format!("curl -s -w %{{http_code}} {}/readyz", world.http_addr(unit)?);
    let said = shell_output(world, unit, &readyz)?;
    ensure!(said.contains("revoked") && said.ends_with("503"), "/readyz says {said}");
    Ok(Finding::count(0))
}

/// Workers behind strict NAT are off while their lease expires and the secret changes, and restart
/// while their hub is off. Then the roster and keyring files of each are zeroed.
pub(super) fn behind_nat(world: &mut World) -> Result<Finding> {
    let (unit, pod) = (2, 3);
    world.impair(0, Duration::from_millis(20))?;
    [unit, pod].into_iter().try_for_each(|host| world.move_home(host, Nat::Strict))?;
    world.mute_mdns()?;
    set_clocks(world, "+0")?;
    world.start(HUB, &["init", "office", "--listen-port", "4433"])?;
    let web = invitation(world, HUB, &["--name", "web", "--reusable", "--expires", "90d"])?;
    let start_both = |world: &mut World| {
        world.start(unit, &[])?;
        world.start(pod, &["join", &web])
    };
    let await_all = |world: &mut World| {
        [HUB, unit, pod]
            .into_iter()
            .try_for_each(|it| await_members(world, it, &[HUB, unit, pod]))?;
        await_one_network(world, &[HUB, unit, pod], &[])?;
        until("the hub relays", || Ok(world.cli(unit, &["ping", &world.id(pod)?])?.1 == Some(0)))
    };
    world.start_together(&[unit, pod], &["join", &web])?;
    await_all(world)?;
    world.stop(&[HUB, unit, pod])?;
    set_clocks(world, "+30d")?;
    world.start(HUB, &[])?;
    invitation(world, HUB, &["--name", "spare"])?;
    let before = secret(world, HUB)?;
    cli_stderr(world, HUB, &["revoke", "--invitation", "spare"])?;
    ensure!(secret(world, HUB)? != before, "the revocation has not changed the secret");
    world.stop(&[HUB])?;
    start_both(world)?;
    world.start(HUB, &[])?;
    await_all(world).context("after the absence")?;

    world.stop(&[unit, pod])?;
    [unit, pod].into_iter().try_for_each(|host| zero(world, host, &["roster", "keyring"]))?;
    start_both(world)?;
    await_all(world).context("after the damage")?;
    Ok(Finding::count(0))
}

/// An operator revokes an invitation together with its members, without knowing that a worker has
/// joined with it.
pub(super) fn expelled(world: &mut World) -> Result<Finding> {
    let (server, worker) = (2, 3);
    office(world, 2)?;
    let flags = ["--name", "web", "--reusable"];
    let file = world.configure(worker, &invitation(world, HUB, &flags)?)?.display().to_string();
    until("the server has it", || Ok(!roster(world, server)?["invitations"][0].is_null()))?;
    world.cut(&[HUB])?;
    world.start(worker, &["join", "--file", &file])?;
    await_members(world, server, &[worker])?;
    cli_stderr(world, HUB, &["revoke", "--invitation", "web", "--with-members", "--timeout", "1"])?;
    world.heal(&[HUB])?;
    await_standing(world, worker, "expired")?;
    ensure!(
        world.document(worker, &["doctor"])?["fault"] == "standing",
        "doctor blames another step"
    );
    fs::write(&file, invitation(world, HUB, &flags)?)?;
    await_members(world, HUB, &[worker])?;
    await_one_network(world, &[HUB, server, worker], &[])?;
    await_standing(world, worker, "member")?;
    Ok(Finding::count(0))
}

/// A power cut zeroes files, and the machines repeat `init` and `join`.
pub(super) fn power_cut(world: &mut World) -> Result<Finding> {
    let (member, other) = (2, 3);
    world.start(HUB, &["init", "office"])?;
    let used = invitation(world, HUB, &["--name", "n02"])?;
    world.start(member, &["join", &used, "--service", "db=5432,check=none"])?;
    world.start(other, &["join", &invitation(world, HUB, &[])?])?;
    invitation(world, HUB, &["--name", "spare"])?;
    world.expect(HUB, &["revoke", "--invitation", "spare"], 0)?;
    await_one_network(world, &[HUB, member, other], &[])?;
    let before = secret(world, HUB)?;
    let commands = [
        (member, &["join", &used, "--service", "db=5432,check=none"][..]),
        (HUB, &["init", "office"]),
    ];
    for (host, command) in commands {
        let said =
            shell_output(world, host, "id-node config set service db=5432,check=none,allow=n01")?;
        let saved = world.data_dir(host).join("saved.toml");
        for files in [&["roster"][..], &["keyring"], &["roster", "keyring"]] {
            world.stop(&[host])?;
            zero(world, host, files)?;
            world.start(host, command).with_context(|| format!("without {files:?}"))?;
            await_members(world, host, &[HUB, member, other])?;
            await_one_network(world, &[HUB, member, other], &[])?;
            ensure!(fs::read_to_string(&saved)?.contains("allow=n01"), "the rule is lost: {said}");
            ensure!(secret(world, host)? == before, "the secret has changed without {files:?}");
        }
    }
    Ok(Finding::count(0))
}

/// The clocks of a server and of a worker jump, so that the roster of each drops another worker.
/// Measures how long all rosters take to recover after the clocks are corrected.
pub(super) fn wrong_clock(world: &mut World) -> Result<Finding> {
    let (server, workers) = (2, [3, 4]);
    [server, workers[0]].into_iter().try_for_each(|host| world.set_clock(host, "+0"))?;
    office(world, 2)?;
    let web = invitation(world, HUB, &["--reusable"])?;
    world.start_together(&workers, &["join", &web])?;
    let jumps = [(server, "+3d"), (workers[0], "-5y")];
    for (host, offset) in jumps {
        await_members(world, host, &workers)?;
        world.set_clock(host, offset)?;
    }
    let id = world.id(workers[1])?;
    for (host, _) in jumps {
        // The page shows the node's own roster, whereas `id-cli` would evaluate a copy.
        let page = || world.get(host, "/peers?view=members");
        until("the roster drops a worker", || {
            Ok(!page()?.contains("n04-") || page()?.contains("unlisted"))
        })
        .with_context(|| format!("host {host} still has {id}"))?;
    }
    let start = Instant::now();
    jumps.into_iter().try_for_each(|(host, _)| world.set_clock(host, "+0"))?;
    (1..=4)
        .try_for_each(|host| await_members(world, host, &[HUB, server, workers[0], workers[1]]))?;
    Ok(Finding::took(start.elapsed()))
}

/// A laptop misses a revocation, and all addresses change.
pub(super) fn renumbered(world: &mut World) -> Result<Finding> {
    office(world, 3)?;
    world.stop(&[2])?;
    world.expect(HUB, &["revoke", "n03"], 0)?;
    world.stop(&[HUB, 3])?;
    world.renumber()?;
    world.start(HUB, &[])?;
    let start = Instant::now();
    world.start(2, &[])?;
    await_one_network(world, &[HUB, 2], &[])?;
    Ok(Finding::took(start.elapsed()))
}

/// A guest returns 99 days after its lease has expired. A permanent member has been dead for the
/// whole absence.
pub(super) fn guest(world: &mut World) -> Result<Finding> {
    let (dead, guest) = (2, 3);
    set_clocks(world, "+0")?;
    let services = "all=9479,check=none,allow=*;members=9479,check=none";
    world.start(HUB, &["init", "office", "--http", "127.0.0.1:9479", "--service", services])?;
    world.start(dead, &["join", &invitation(world, HUB, &["--name", "n02"])?])?;
    world.start(guest, &["join", &invitation(world, HUB, &["--name", "guest", "--reusable"])?])?;
    await_members(world, HUB, &[dead, guest])?;
    let reaches = |world: &World, service: &str| {
        let script = format!("id-cli connect n01 {service} </dev/null");
        Ok(world.shell(guest, &script).output()?.status.success())
    };
    until("the guest uses the service", || reaches(world, "members"))?;
    world.kill(&[dead]);
    let lists = |world: &World, state| Ok(world.cli(HUB, &["peers"])?.0.contains(state));
    until("the crash is reported", || lists(world, " lost "))?;
    world.stop(&[HUB, guest])?;
    set_clocks(world, "+100d")?;
    world.start(HUB, &[])?;
    let said = cli_stderr(world, HUB, &["members"])?;
    ensure!(said.contains("may still hold the secret (1)"), "members says {said}");
    world.start(guest, &[])?;
    await_standing(world, guest, "expired")?;
    // A guest that knows of its expiry does not try to connect, so delete the files that record it.
    world.stop(&[guest])?;
    for file in ["roster", "admission"] {
        fs::remove_file(world.data_dir(guest).join(file))?;
    }
    world.start(guest, &[])?;
    until("peers marks the guest", || lists(world, "up (unlisted)"))?;
    ensure!(world.get(HUB, "/peers")?.contains("up (unlisted)"), "the page does not mark it");
    until("the secret admits the guest", || reaches(world, "all"))?;
    ensure!(!reaches(world, "members")?, "a service without allow admits the guest");
    ensure!(lists(world, " lost ")?, "the dead member is no longer reported");
    for step in ["add", "use", "remove"] {
        world.cli(HUB, &["secret", step, "--timeout", "3"])?;
    }
    let said = cli_stderr(world, HUB, &["members"])?;
    ensure!(!said.contains("may still hold"), "the advice does not help: {said}");
    Ok(Finding::count(0))
}

/// Runs `join` as in a container: as process 1, with a long pasted line and a long name, and with a
/// directory in place of the invitation file.
pub(super) fn container(world: &mut World) -> Result<Finding> {
    world.start(HUB, &["init", "office"])?;
    let file = world.configure(2, &invitation(world, HUB, &["--reusable"])?)?.display().to_string();
    world.cut(&[2])?;
    let stop = format!(
        "unshare --pid --fork id-node join --file {file} 2>said & \
         until grep -q 'still trying' said; do sleep 0.1; done; \
         kill -TERM $(cat /proc/$!/task/$!/children); wait $! || echo ended with $?"
    );
    let said = shell_output(world, 2, &stop)?;
    ensure!(said.contains("ended with 143"), "SIGTERM does not end it: {said}");
    world.heal(&[2])?;
    // The pasted line is longer than the line buffer of a Linux terminal.
    let paste = format!(
        ": >shown; export ID_NODE_NAME=$(printf %0200d 0 | tr 0 n); \
         (until grep -q paste shown; do sleep 0.1; done; printf '%5000s' ''; cat {file}; echo; \
          until grep -q 'joined\\|error' shown; do sleep 0.1; done) | \
         script -qfc 'id-node join --file - --no-start' shown"
    );
    let said = shell_output(world, 2, &paste)?;
    ensure!(said.contains("joined office as nnn"), "the paste fails");
    let said = shell_output(world, 2, "mkdir mounted; id-node join --file mounted --no-start")?;
    ensure!(said.contains("already in office"), "a directory stops a member: {said}");
    Ok(Finding::count(0))
}
