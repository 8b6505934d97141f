//! The ways in which `id-cli peers` finds its first node, and its advice when it finds none.

use anyhow::{Result, ensure};
use id_harness::project::capture;
use serde_json::Value;

use super::{PRIVATE, roster::await_agreement};
use crate::{network::addr, report::Finding, world::World};

/// Hosts 1 and 2 run public nodes, host 3 one with another topic, and host 4 none.
pub(crate) fn flags(world: &mut World) -> Result<Finding> {
    world.start_together(&[1, 2], &[])?;
    world.start(3, &["--topic", "lab", "--no-dht"])?;
    await_agreement(world, &[1, 2])?;
    let id = world.id(1)?;
    let sources = [
        (1, "--gossip".to_owned()),
        (4, "--gossip --topic id-peer-discovery-v1".to_owned()),
        (4, format!("--bootstrap {id}")),
        (4, format!("@{id}")),
    ];
    for (at, (host, source)) in sources.iter().enumerate() {
        for flags in ["--depth -1", &format!("--check --probe --edges --resume journal-{at}")] {
            let script = format!("id-cli peers --json {source} {flags}");
            let document: Value =
                serde_json::from_str(&capture(&mut world.shell(*host, &script))?)?;
            ensure!(document["summary"]["answered"] == 2, "{script}: {document:#}");
        }
    }
    let fallback =
        world.document(4, &["peers", "--topic", "id-peer-discovery-v1", "--depth", "-1"])?;
    ensure!(fallback["summary"]["answered"] == 2, "{fallback:#}");
    world.expect(4, &["ping", &id], 0)?;
    world.expect(1, &["ping", &addr(2)], 0)?;
    let [out, err] = world.expect(4, &["peers", &world.reference(3)?, "--json"], 5)?;
    ensure!(out.contains(r#""complete": false"#) && err.contains("--topic"), "{out}{err}");
    Ok(Finding::count(0))
}

/// Two private nodes cannot find each other: host 1 has no bootstrap peer, and host 2 has only an
/// id without an address. Both must suggest `--internet`.
pub(crate) fn lan_only(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    world.start(1, &PRIVATE)?;
    world.start(2, &[&PRIVATE[..], &["--bootstrap", &world.id(1)?]].concat())?;
    for host in [1, 2] {
        ensure!(world.logged(host, "lan_only")?.len() == 1, "host {host} does not warn");
        for command in ["peers --topic office", "doctor"] {
            let said = capture(&mut world.shell(host, &format!("id-cli {command} 2>&1 || true")))?;
            ensure!(said.contains("--internet"), "{command} on host {host}: {said}");
        }
    }
    Ok(Finding::count(0))
}
