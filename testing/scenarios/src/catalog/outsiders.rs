//! A host without the secret, which a bootstrap source names to the nodes of a private network.

use std::time::Instant;

use anyhow::{Context, Result};
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, PRIVATE};
use crate::{
    network::{Dns, addr},
    report::Finding,
    world::World,
};

const IMPOSTOR: &str = "impostor";
const NAME: &str = "peers.lab.example";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Source {
    Mdns,
    Txt,
    Srv,
    Address,
    Id,
}

/// Counts the topic ids that the impostor gets from an isolated and a connected node, and the tables
/// that list it.
pub(super) fn named_by(world: &mut World, source: Source) -> Result<Finding> {
    if source != Source::Mdns {
        world.mute_mdns()?;
    }
    world.start(1, &[&PRIVATE[..], &["--no-mdns"]].concat())?;
    let at = format!("{}:4433", addr(4));
    world.help(4, IMPOSTOR, &[IMPOSTOR, "--bind", &at, "--ticket", &world.ticket(1)?])?;
    let impostor = world.member(IMPOSTOR)?;
    let (named, zone) = match source {
        Source::Mdns => (None, vec![]),
        Source::Txt => (None, vec![format!("--txt={NAME}={impostor}")]),
        Source::Srv => {
            (None, vec![format!("--srv={NAME}=a.{NAME}:4433"), format!("--a=a.{NAME}={}", addr(4))])
        }
        Source::Address => (Some(at), vec![]),
        Source::Id => (Some(impostor), vec![]),
    };
    world.serve_zone(&zone)?;
    let mut n_listed = 0;
    // The connections of one attempt: one for the proof, after a dial if the id is known.
    let n_per_attempt = if matches!(source, Source::Srv | Source::Address) { 1 } else { 2 };
    for (host, member) in [(2, None), (3, Some(world.reference(1)?))] {
        let peers = named.clone().into_iter().chain(member).collect::<Vec<_>>().join(",");
        let mut flags = [&PRIVATE[..], &["--bootstrap-dns", NAME]].concat();
        flags.extend(["--bootstrap", &peers].iter().filter(|_| !peers.is_empty()));
        world.set_dns(host, Dns::Served)?;
        world.start(host, &flags)?;
        let id = world.id(host)?;
        let judged = poll(Instant::now() + 2 * PATIENCE, REST, || {
            let n_calls = world.printed(IMPOSTOR, "called")?.iter().filter(|it| **it == id).count();
            Ok((n_calls >= n_per_attempt || world.printed(IMPOSTOR, "leaked")?.contains(&id))
                .then_some(()))
        })?;
        judged.with_context(|| format!("node {host} never dialled the impostor"))?;
        n_listed += usize::from(world.get(host, "/peers.json")?.contains(IMPOSTOR));
        world.stop(&[host])?;
    }
    Ok(Finding::count(n_listed + world.printed(IMPOSTOR, "leaked")?.len()))
}
