//! The container recipes of docs/guides/containers.md and examples/service, without a container engine.
//! testing/containers/run executes them on one.

use anyhow::{Context, Result};
use id_harness::{Signal, between};

use super::machines;
use crate::{
    catalog::{cluster, manual},
    report::Finding,
    world::World,
};

const COMPOSE: &str = include_str!("../../../../../examples/service/compose.yaml");

/// Returns the command line for the items of a YAML list. Mounted secrets are in the home directory.
fn command_line(items: &str) -> String {
    format!("id-node {}", items.replace(", ", " ").replace("/run/secrets/", "secrets/"))
}

pub(crate) fn recipes(world: &mut World) -> Result<Finding> {
    world.mute_mdns()?;
    let [cellar, attic, garage, pod] = machines(world, ["cellar", "attic", "garage", "pod"]);
    let init = between(COMPOSE, "first machine: [", "]").context("no `init` for Compose")?;
    let _founder = cellar.start_node(&command_line(init))?;

    let docker = manual::CONTAINERS.recipe("docker build")?;
    let docker = between(docker, "\n    id-node ", "\n").context("no `docker run`")?;
    let compose = between(COMPOSE, "command: [", "]").context("no command for Compose")?;
    let reusable = manual::CONTAINERS.recipe("id-cli invite")?;
    let reusable = between(reusable, "id-cli invite", ">").context("no invitation for pods")?;
    let mut nodes = Vec::new();
    for (machine, flags, file, args) in [
        (attic, "--name attic", "invitation", docker),
        (garage, "--name garage", "invitation", compose),
        (pod, reusable, "id/invitation", cluster::manifest_args()?),
    ] {
        machine.run("mkdir -p secrets/id")?;
        cellar.run(&format!("id-cli invite {flags} >../{}/secrets/{file}", machine.name))?;
        // The manifest sets this variable.
        let name = if args == cluster::manifest_args()? { "ID_NODE_NAME=pod" } else { "" };
        let line = format!("{name} {}", command_line(args));
        let mut first = machine.start_node(&line)?;
        first.hear(&[&format!("joined office as {}", machine.name)])?;
        machine.await_peers("cellar")?;
        first.stop(Signal::SIGTERM)?;
        let second = machine.start_node(&line)?;
        second.hear(&[&format!("already in office as {}", machine.name)])?;
        nodes.push(second);
    }
    pod.await_peers("cellar,attic,garage")?;
    let probe = cluster::readiness_path()?;
    pod.eventually(&format!("curl --fail --silent 'http://127.0.0.1:9479{probe}'"), &["ready"])?;
    Ok(Finding::count(0))
}
