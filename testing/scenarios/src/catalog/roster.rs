//! Networks with a roster: invitations, names, and how fast a revocation is in force.

use std::{
    fs, thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, project::capture, swarm::REST};
use serde_json::Value;

use super::{PATIENCE, since};
use crate::{report::Finding, world::World};

/// Starts a network on host 1, and invites hosts 2 to `n`.
pub(super) fn office(world: &mut World, n: usize) -> Result<()> {
    world.start(1, &["init", "office"])?;
    (2..=n).try_for_each(|host| invite(world, 1, host))?;
    await_agreement(world, &(1..=n).collect::<Vec<_>>())
}

pub(super) fn invite(world: &mut World, by: usize, host: usize) -> Result<()> {
    let [invitation, _] = world.expect(by, &["invite", "--name", &format!("n{host:02}")], 0)?;
    world.start(host, &["join", &invitation])
}

/// Delays each `fsync` of host 3 by 4 s, while a member is revoked from a terminal.
pub(crate) fn slow_disk(world: &mut World) -> Result<Finding> {
    office(world, 4)?;
    let (pid, attached) = (world.pid(3)?, world.file("attached"));
    let delay = "-e trace=fsync -e inject=fsync:delay_enter=4000000";
    let _strace =
        world.start_shell(3, &format!("exec strace -f -o syncs {delay} -p {pid} 2>attached"))?;
    let is_attached =
        || Ok(fs::read_to_string(&attached).ok().filter(|it| it.contains("attached")));
    poll(Instant::now() + PATIENCE, REST, is_attached)?.context("strace does not attach")?;
    let mut revoke = world.shell(
        1,
        "TERM=xterm script -qec 'stty cols 80; id-cli revoke n04 --yes --timeout 90' /dev/null",
    );
    let revoke = thread::spawn(move || capture(&mut revoke));
    let mut slowest = Duration::ZERO;
    while !revoke.is_finished() {
        let start = Instant::now();
        // The data directory names the old secret until the new one is saved, so this may be refused.
        world.cli_command(3, &["ping"]).output()?;
        slowest = slowest.max(start.elapsed());
    }
    let shown = revoke.join().expect("capture does not panic")?;
    ensure!(shown.contains(" of 3 nodes have the new secret"), "no progress in {shown:?}");
    ensure!(fs::read_to_string(world.file("syncs"))?.contains("fsync("), "no sync was delayed");
    // Subtract one, since each node is expected to remove the revoked member.
    let n_removed = |host| Ok(world.logged(host, "peer_removed")?.len().saturating_sub(1));
    let n_lost = [1, 2].into_iter().map(n_removed).sum::<Result<usize>>()?;
    let n_slow = usize::from(slowest > Duration::from_secs(2));
    Ok(Finding::count(n_slow + n_lost).noting(format!("the slowest response took {slowest:.2?}")))
}

pub(super) fn await_agreement(world: &mut World, hosts: &[usize]) -> Result<()> {
    world.await_agreement(hosts, PATIENCE)?.map(drop).map_err(anyhow::Error::msg)
}

/// Polls until `is_met` returns true. `what` describes the condition in the error of a timeout.
pub(super) fn until(what: &str, mut is_met: impl FnMut() -> Result<bool>) -> Result<()> {
    let met = poll(Instant::now() + 2 * PATIENCE, REST, || Ok(is_met()?.then_some(())))?;
    met.with_context(|| format!("it never happens that {what}"))
}

/// Returns the secret that the node on `host` uses, or an empty string if it cannot tell.
pub(super) fn secret(world: &World, host: usize) -> Result<String> {
    Ok(world.cli(host, &["secret", "show"])?.0.trim().to_owned())
}

/// Waits until `hosts` use the same secret, have no change of it pending, and list each other.
/// Fails if one of `thieves` has that secret too.
pub(super) fn await_one_network(
    world: &mut World,
    hosts: &[usize],
    thieves: &[usize],
) -> Result<()> {
    until("all members have one secret", || {
        let secrets = hosts.iter().map(|it| secret(world, *it)).collect::<Result<Vec<_>>>()?;
        let is_done =
            |host: &usize| world.cli(*host, &["secret", "status"]).is_ok_and(|it| it.1 == Some(0));
        Ok(secrets.iter().all(|it| !it.is_empty() && *it == secrets[0])
            && hosts.iter().all(is_done))
    })?;
    await_agreement(world, hosts)?;
    for thief in thieves {
        ensure!(secret(world, *thief)? != secret(world, hosts[0])?, "host {thief} has the secret");
    }
    Ok(())
}

/// Stores a file on `host`, and returns a check of whether another host can fetch it.
pub(super) fn payroll(
    world: &World,
    host: usize,
) -> Result<impl Fn(&World, usize) -> Result<bool> + use<>> {
    let file = world.data_dir(host).with_file_name("payroll");
    fs::write(&file, "confidential")?;
    world.expect(host, &["put", &file.display().to_string()], 0)?;
    let node = world.reference(host)?;
    Ok(move |world: &World, by| {
        Ok(world.cli(by, &["cat", "payroll", "--from", &node])?.1 == Some(0))
    })
}

/// Returns the values of `field` in the list `list` of `members --json` on `host`.
fn listed(world: &World, host: usize, list: &str, field: &str) -> Result<Vec<String>> {
    let document = world.document(host, &["members"])?;
    let items = document[list].as_array().into_iter().flatten();
    Ok(items.filter_map(|it| it[field].as_str().map(str::to_owned)).collect())
}

/// Returns the time from `start` until a revocation is in force on all `hosts`. A node logs
/// `secrets_changed` once it refuses the revoked id and all other holders of the old secret.
fn time_until_in_force(world: &World, hosts: &[usize], start: SystemTime) -> Result<Duration> {
    let mut times = Vec::new();
    until("the revocation is in force on all", || {
        let first = |host: &usize| {
            Ok(world.logged(*host, "secrets_changed")?.into_iter().find(|at| *at >= start))
        };
        times = hosts.iter().map(first).collect::<Result<Vec<_>>>()?;
        Ok(times.iter().all(Option::is_some))
    })?;
    Ok(since(start, times.into_iter().flatten().max().unwrap_or(start)))
}

/// Founds a network, invites two machines and revokes one of them, in six commands.
pub(super) fn short_path(world: &mut World) -> Result<Finding> {
    office(world, 3)?;
    let can_fetch = payroll(world, 2)?;
    ensure!(can_fetch(world, 3)?, "a member can't fetch the file");
    ensure!(world.logged(1, "weak_secret")?.is_empty(), "the generated secret counts as weak");
    world.expect(2, &["revoke", "n03"], 1)?;
    let start = SystemTime::now();
    world.expect(1, &["revoke", "n03"], 0)?;
    let took = time_until_in_force(world, &[1, 2], start)?;
    ensure!(!can_fetch(world, 3)?, "the revoked machine fetches the file under a new id");
    await_one_network(world, &[1, 2], &[3])?;
    ensure!(listed(world, 2, "members", "name")? == ["n01", "n02"], "the members differ");
    ensure!(
        listed(world, 2, "former", "state")? == ["revoked"],
        "the revoked machine isn't listed"
    );
    Ok(Finding::took(took))
}

/// One member is off during a revocation, and returns.
pub(super) fn revocation_speed(world: &mut World) -> Result<Finding> {
    let n = world.n_hosts();
    office(world, n)?;
    world.await_stable(Duration::from_secs(5), PATIENCE)?;
    world.await_file(2, "peers")?;
    world.stop(&[2])?;
    let (live, start) = ([1].into_iter().chain(3..n).collect::<Vec<_>>(), SystemTime::now());
    world.expect(1, &["revoke", &format!("n{n:02}")], 0)?;
    let (took, command) = (time_until_in_force(world, &live, start)?, start.elapsed()?);
    world.start(2, &[])?;
    let returned = time_until_in_force(world, &[2], world.started_at(2)?)?;
    await_agreement(world, &(1..n).collect::<Vec<_>>())?;
    let note = format!(
        "the command took {command:.2?}; in force {returned:.2?} after a returning node's start"
    );
    Ok(Finding::took(took)
        .also_within("the returning node", returned, Duration::from_secs(5))
        .noting(note))
}

/// Invitations are refused when empty, used, expired or revoked, and a reusable one works while the
/// operator is off.
pub(super) fn invitations(world: &mut World) -> Result<Finding> {
    world.start(1, &["init", "office"])?;
    let [single, _] = world.expect(1, &["invite"], 0)?;
    let [brief, _] = world.expect(1, &["invite", "--expires", "1s"], 0)?;
    ensure!(!single.contains(&secret(world, 1)?), "the invitation contains the secret");
    ensure!(world.run_node(2, &["join", &single, "--no-start", "--name", "n02"])?.0 == Some(0));
    world.start(2, &[])?;
    await_agreement(world, &[1, 2])?;
    let [reusable, _] =
        world.expect(1, &["invite", "--name", "web", "--reusable", "--lease", "10s"], 0)?;
    until("the member has the invitation", || {
        Ok(listed(world, 2, "invitations", "name")? == ["web"])
    })?;
    world.stop(&[1])?;
    world.start(3, &["join", &reusable])?;
    world.start(4, &["join", &reusable])?;
    world.start(1, &["init", "office"])?;
    until("the operator lists all", || Ok(listed(world, 1, "members", "name")?.len() == 4))?;
    world.kill(&[4]);
    until("the stopped member expires", || Ok(listed(world, 1, "members", "name")?.len() == 3))?;
    ensure!(
        listed(world, 1, "members", "node_id")?.contains(&world.id(3)?),
        "a running one expired"
    );
    world.expect(1, &["revoke", "--invitation", "web"], 0)?;
    await_one_network(world, &[1, 2, 3], &[])?;
    let empty = world.configure(5, "\r\n")?.display().to_string();
    for (args, code, reason) in [
        (&["join", "--file", &empty][..], 2, "is empty"),
        (&["join", "--file", "missing"], 2, "--file missing"),
        (&["join", ""], 2, "is empty"),
        (&["join"], 2, "expected an invitation"),
        (&["join", &world.ticket(1)?], 2, "not an invitation"),
        (&["--bootstrap", &single], 2, "id-node join"),
        (&["join", &single], 1, "already used"),
        (&["join", &brief], 1, "has expired"),
        (&["join", &reusable], 1, "was revoked"),
    ] {
        let (actual, error) = world.run_node(5, args)?;
        ensure!(
            actual == Some(code) && error.contains(reason),
            "not `{reason}`: {actual:?} {error}"
        );
        ensure!(!error.contains("idticket"), "an error quotes the invitation");
    }
    Ok(Finding::count(usize::from(world.data_dir(5).join("network").exists())))
}

/// A holder of the secret announces the name of a member that has crashed and was forgotten.
pub(super) fn names(world: &mut World) -> Result<Finding> {
    office(world, 2)?;
    let [invitation, _] = world.expect(1, &["invite", "--name", "n04"], 0)?;
    world.start(3, &["join", &invitation])?;
    world.expect(1, &["peers", "--expect", "n02"], 0)?;
    let db = world.id(3)?;
    world.stop(&[3])?;
    until("it can be forgotten", || Ok(world.cli(1, &["forget", "n04"])?.1 == Some(0)))?;
    world.expect(1, &["invite", "--name", "N04"], 1)?;
    let (secret, ticket) = (secret(world, 1)?, world.ticket(1)?);
    world.start(4, &["--topic", "office", "--topic-secret", &secret, "--bootstrap", &ticket])?;
    let impostor = world.id(4)?;
    until("its announcement is refused", || {
        Ok(world.document(1, &["explain", &impostor])?.to_string().contains("denied"))
    })?;
    for host in [1, 2] {
        world.expect(host, &["peers", "--expect", "n04"], 3)?;
        ensure!(!world.get(host, "/peers.json")?.contains(&impostor), "the impostor is listed");
    }
    let [_, said] = world.expect(1, &["revoke", "n04"], 0)?;
    ensure!(said.contains(&db[..10]), "another machine is revoked: {said}");
    Ok(Finding::count(0))
}

/// A network with a shared secret adopts a roster while one member is off.
pub(super) fn adoption(world: &mut World) -> Result<Finding> {
    super::revocation::shared_secret_office(world, 4)?;
    world.stop(&[3])?;
    world.expect(1, &["members"], 1)?;
    let [_, shown] = world.expect(1, &["members", "adopt", "--except", "n04"], 1)?;
    let (admitted, revoked) = shown.split_once("will be revoked").unwrap_or_default();
    ensure!(admitted.contains("n03") && !admitted.contains("n04"), "it would admit: {shown}");
    ensure!(revoked.contains("n04"), "it would revoke: {shown}");
    let before = secret(world, 1)?;
    world.expect(1, &["members", "adopt", "--except", "n04", "--yes"], 0)?;
    ensure!(secret(world, 1)? != before, "the node that was left out has the secret");
    invite(world, 1, 5)?;
    world.start(3, &[])?;
    await_one_network(world, &[1, 2, 3, 5], &[4])?;
    ensure!(
        listed(world, 3, "members", "name")? == ["n01", "n02", "n03", "n05"],
        "the members differ"
    );
    for step in [&["add"][..], &["use"], &["remove"]] {
        world.expect(1, &[&["secret"], step].concat(), 0)?;
    }
    await_one_network(world, &[1, 2, 3, 5], &[4])?;
    Ok(Finding::count(0))
}

/// Measures a roster of 10,000 invited members, and one of three members for comparison.
pub(super) fn ten_thousand(world: &mut World) -> Result<Finding> {
    const REST_TIME: Duration = Duration::from_secs(660);
    // Host 1 to 3 get the large roster, and 4 to 6 a small one. 7 to 9 have only a secret.
    for operator in [1, 4] {
        let name = format!("n{operator:02}");
        ensure!(
            world.run_node(operator, &["init", "office", "--no-start", "--name", &name])?.0
                == Some(0)
        );
    }
    let size = world.add_members(1, 10_000)?;
    let mut joins = Vec::new();
    for operator in [1, 4] {
        world.start(operator, &[])?;
        for host in operator + 1..operator + 3 {
            invite(world, operator, host)?;
            joins.push(world.served_after(host)?);
        }
    }
    world.start_together(&[7, 8, 9], &super::PRIVATE)?;
    [[1, 2, 3], [4, 5, 6], [7, 8, 9]].iter().try_for_each(|it| await_agreement(world, it))?;
    world.await_stable(Duration::from_secs(90), 4 * PATIENCE)?;
    let carried = |world: &World| {
        (1..=9).map(|it| world.network().bytes_carried(it)).collect::<Result<Vec<_>>>()
    };
    let before = carried(world)?;
    thread::sleep(REST_TIME);
    let bytes: Vec<_> = carried(world)?.iter().zip(before).map(|(now, then)| now - then).collect();
    let rates: Vec<_> =
        bytes.chunks(3).map(|it| it.iter().sum::<u64>() / 3 / REST_TIME.as_secs()).collect();
    let start = SystemTime::now();
    let n_members = world.document(1, &["members"])?["members"].as_array().map(Vec::<Value>::len);
    let (listing, start) = (start.elapsed()?, SystemTime::now());
    world.expect(1, &["revoke", "n03"], 0)?;
    let (revocation, command) = (time_until_in_force(world, &[1, 2], start)?, start.elapsed()?);
    Ok(Finding::took(joins[0].max(joins[1])).noting(format!(
        "{n_members:?} members in {size} bytes; joins, large then small: {joins:.2?}; operator's start {:.2?}\n\
         B/s at rest with a large, a small and no roster: {rates:?}\n\
         `members` {listing:.2?}; revocation in force {revocation:.2?} after the start of a command of {command:.2?}",
        world.served_after(1)?
    )))
}
