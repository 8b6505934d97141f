//! Revocations in a network with a roster, half of whose members run the last release.

use std::{
    collections::BTreeSet,
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, project::Binaries, swarm::REST};
use serde_json::{Value, json};

use super::{
    network::{LIMIT, Mixed, Side},
    release::Release,
    secret::{await_full_tables, cli},
};

/// Origin: a network with more than 16 peers counts as large, so this size exercises a large
/// network's handover of gossip links to the new secret.
const N_NODES: u16 = 24;
/// How long the tables are observed after all nodes have left the old topic. Origin: it is longer
/// than failure detection takes, so a wrongly removed member would be noticed.
const QUIET: Duration = Duration::from_secs(20);

/// Lets an operator of each version revoke a member of the other version. Nodes with even numbers
/// run the release.
pub(super) fn check(release: &Release, todays: &Binaries) -> Result<()> {
    let sides = Side::both(release, todays);
    let mut mixed = Mixed::new(sides)?;
    mixed.start(Side { flags: "init office", ..sides[0] }, 0)?;
    for number in 1..N_NODES {
        let side = mixed.side_of(number);
        let invitation = run(&mixed, 0, &["invite", "--name", &side.node_name(number)])?;
        mixed.start(Side { flags: &format!("join {}", invitation.trim()), ..side }, number)?;
    }
    await_full_tables(&mut mixed)?;
    run(&mixed, 0, &["operators", "add", &sides[1].node_name(1)])?;
    let start = SystemTime::now();
    for (operator, revoked) in [(0, N_NODES - 1), (1, N_NODES - 2)] {
        let by = mixed.side_of(operator).name;
        revoke(&mut mixed, operator, revoked).with_context(|| format!("revocation by {by}"))?;
        check_tables(&mixed, revoked, start).with_context(|| format!("revocation by {by}"))?;
    }
    mixed.swarm.stop()
}

/// Revokes the last member, and checks that the others adopt the new secret and leave the old
/// topic. Then waits for [`QUIET`], and reads their logs.
fn revoke(mixed: &mut Mixed<'_>, operator: u16, revoked: u16) -> Result<()> {
    let (start, n_members) = (SystemTime::now(), usize::from(revoked));
    let id = mixed.swarm.nodes()[n_members].id.clone();
    run(mixed, operator, &["revoke", &id, "--timeout", "60"])?;
    let took = start.elapsed()?;
    let secret = run(mixed, operator, &["secret", "show"])?;
    for number in 0..=revoked {
        let has_secret = run(mixed, number, &["secret", "show"])? == secret;
        ensure!(has_secret == (number != revoked), "node {number} has the wrong secret");
    }
    let moved = poll(Instant::now() + LIMIT, REST, || {
        mixed.swarm.follow_logs()?;
        let mut since = mixed.swarm.nodes()[..n_members].iter().map(|it| it.log.alone_in());
        Ok(since.all(|it| it.is_some_and(|(_, at)| at > start)).then(|| start.elapsed()))
    })?;
    let moved = moved.context("a member stays in the old topic")??;
    let by = mixed.side_of(operator).name;
    println!("  a revocation by {by} takes {took:.1?}, and all leave the old topic in {moved:.1?}");
    thread::sleep(QUIET);
    mixed.swarm.follow_logs()
}

/// Checks that today's nodes have removed no member since `start`, and that the release's `id-cli`
/// gets exactly the members from each of them.
fn check_tables(mixed: &Mixed<'_>, n_members: u16, start: SystemTime) -> Result<()> {
    let members = &mixed.swarm.nodes()[..n_members.into()];
    let ids: BTreeSet<_> = members.iter().map(|it| it.id.as_str()).collect();
    for (number, node) in (0..).zip(members).skip(1).step_by(2) {
        let removed = node.log.removed_after(start).filter(|it| ids.contains(it));
        let removed: Vec<_> = removed.map(|it| mixed.swarm.name_of(it)).collect();
        ensure!(removed.is_empty(), "{} has removed {removed:?}", node.name);

        let asker = Side { binaries: mixed.sides[0].binaries, ..mixed.sides[1] };
        let answer = cli(mixed, asker, number, &["peers", "--depth", "0", "--json"])?;
        let answer: Value = serde_json::from_str(&answer)?;
        let peers = answer["peers"].as_array().into_iter().flatten();
        let listed: BTreeSet<_> = peers.filter_map(|it| it["node_id"].as_str()).collect();
        let is_exact = listed == ids && answer["summary"]["rejected"] == json!({});
        ensure!(is_exact, "{} does not list exactly the members: {answer:#}", node.name);
    }
    println!("  today's nodes have kept all {n_members} members, and list them to the release");
    Ok(())
}

/// Runs `id-cli` on a node's data directory, in that node's version.
fn run(mixed: &Mixed<'_>, number: u16, args: &[&str]) -> Result<String> {
    cli(mixed, mixed.side_of(number), number, args)
}
