//! Revocations in a network with a roster, half of whose members run the last release.
//!
//! The versions cannot confirm a change to each other, and may lose each other for a while. The
//! revoked machine must stay out all the same, and the network must heal.

use std::{
    collections::BTreeSet,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    poll,
    project::{Binaries, capture},
    swarm::Node,
};
use serde_json::Value;

use super::{
    network::{LIMIT, Mixed, Side},
    release::Release,
    secret::{await_full_tables, cli, command},
};

/// Origin: a network with more than 16 peers counts as large.
const N_NODES: u16 = 24;
/// The time limit for the lists to be right. Origin: a member signs with the old tag for 30 s, and
/// then announces itself within 96 s in a network of [`N_NODES`].
const HEAL_LIMIT: Duration = Duration::from_secs(180);
const QUERY_GAP: Duration = Duration::from_secs(2);

/// Lets an operator of each version revoke a member of the other version. Nodes with even numbers
/// run the release.
pub(super) fn check(release: &Release, todays: &Binaries) -> Result<()> {
    let sides = Side::both(release, todays);
    let mut mixed = Mixed::new(sides)?;
    mixed.start(Side { flags: "init office", ..sides[0] }, 0)?;
    for number in 1..N_NODES {
        let side = mixed.side_of(number);
        let invitation = cli(&mixed, sides[0], 0, &["invite", "--name", &side.node_name(number)])?;
        mixed.start(Side { flags: &format!("join {}", invitation.trim()), ..side }, number)?;
    }
    await_full_tables(&mut mixed)?;
    cli(&mixed, sides[0], 0, &["operators", "add", &sides[1].node_name(1)])?;
    for (operator, revoked) in [(0, N_NODES - 1), (1, N_NODES - 2)] {
        revoke(&mixed, mixed.side_of(operator), operator, revoked.into())?;
    }
    mixed.swarm.stop()
}

/// Lets the node `operator` of `side` revoke the node at the index `revoked`. The nodes before that
/// index are the members.
pub(super) fn revoke(
    mixed: &Mixed<'_>,
    side: Side<'_>,
    operator: u16,
    revoked: usize,
) -> Result<()> {
    let (members, revoked) = (&mixed.swarm.nodes()[..revoked], &mixed.swarm.nodes()[revoked]);
    let (start, name) = (Instant::now(), side.node_name(operator));
    let ended = command(mixed, side, &name, &["revoke", &revoked.id, "--timeout", "2"]).output()?;
    ensure!(matches!(ended.status.code(), Some(0 | 3)), "`revoke` by {name} has failed: {ended:?}");

    let secret_of = |node: &str| capture(&mut command(mixed, side, node, &["secret", "show"]));
    let secret = secret_of(&name)?;
    let has_spread = || {
        let secrets = members.iter().map(|it| secret_of(&it.name)).collect::<Result<Vec<_>>>()?;
        Ok(secrets.iter().all(|it| *it == secret).then_some(()))
    };
    poll(start + LIMIT, QUERY_GAP, has_spread)?.context("a member lacks the new secret")?;

    let mut fault = None;
    let healed = poll(start + HEAL_LIMIT, QUERY_GAP, || {
        fault = members.iter().find_map(|node| check_list(mixed, node, members).err());
        Ok(fault.is_none().then(|| start.elapsed()))
    })?;
    let healed = healed.with_context(|| format!("after a revocation by {name}: {fault:?}"))?;
    ensure!(secret_of(&revoked.name)? != secret, "the revoked node has the new secret");
    println!("  after a revocation by {name}, all lists are right in {healed:.1?}");
    Ok(())
}

/// Checks that the `id-cli` of each version gets exactly the members from `node`.
fn check_list(mixed: &Mixed<'_>, node: &Node, members: &[Node]) -> Result<()> {
    let ids: BTreeSet<_> = members.iter().map(|it| it.id.as_str()).collect();
    for side in mixed.sides {
        let args = ["peers", "--depth", "0", "--json"];
        let answer: Value =
            serde_json::from_str(&capture(&mut command(mixed, side, &node.name, &args))?)?;
        let peers = answer["peers"].as_array().into_iter().flatten();
        let listed: BTreeSet<_> = peers.filter_map(|it| it["node_id"].as_str()).collect();
        ensure!(listed == ids, "{} gets from {}: {answer}", side.name, node.name);
    }
    Ok(())
}
