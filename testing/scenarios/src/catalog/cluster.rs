//! Joining by host names without multicast, as in Kubernetes.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{poll, swarm::REST};

use super::{PATIENCE, PRIVATE, agreed_since, since};
use crate::{
    network::{Dns, addr, addr6, has_ipv6},
    report::Finding,
    world::World,
};

const MANIFEST: &str = include_str!("../../../../examples/service/kubernetes.yaml");
const DOMAIN: &str = "default.svc.cluster.local";
const N_PODS: usize = 10;

/// Ten pods start together with the manifest's arguments.
pub(super) fn start(world: &mut World) -> Result<Finding> {
    let pods = Vec::from_iter(1..=N_PODS);
    use_cluster_dns(world)?;
    publish(world, &pods)?;
    let started_at = start_pods(world, &pods)?;
    agreed_since(world, &pods, started_at)
}

/// The service has no records until all pods run. None is ready before that.
pub(super) fn late_records(world: &mut World) -> Result<Finding> {
    let pods = Vec::from_iter(1..=N_PODS);
    use_cluster_dns(world)?;
    publish(world, &[])?;
    start_pods(world, &pods)?;
    ensure!(!is_ready(world, 1)?, "a pod without peers is ready");
    let published_at = SystemTime::now();
    publish(world, &pods)?;
    agreed_since(world, &pods, published_at)
}

/// Each pod in turn is replaced by one with a new id and address, which sees the stale records. Returns the slowest step.
pub(super) fn rolling(world: &mut World) -> Result<Finding> {
    start(world)?;
    let mut slowest = Duration::ZERO;
    for old in 1..=N_PODS {
        let new = old + N_PODS;
        let (pods, stopped_at) = (Vec::from_iter(old + 1..=new), SystemTime::now());
        world.stop(&[old])?;
        let started_at = start_pods(world, &[new])?;
        match world.await_agreement(&pods, PATIENCE)? {
            Ok(at) => slowest = slowest.max(since(started_at, at)),
            Err(gaps) => return Ok(Finding::timed_out(format!("replacing pod {old}: {gaps}"))),
        }
        let ready =
            poll(Instant::now() + PATIENCE, REST, || Ok(is_ready(world, new)?.then_some(())))?;
        ready.with_context(|| format!("pod {new} does not become ready"))?;
        publish(world, &pods)?;
        // The time of an agreement is that of the last addition, so a pod that was dropped and found again shows.
        match world.await_agreement(&pods[..N_PODS - 1], PATIENCE)? {
            Ok(at) if at <= stopped_at => {}
            _ => bail!("the other pods lost each other while pod {old} was replaced"),
        }
    }
    Ok(Finding::took(slowest))
}

/// Nodes on different ports join by SRV records, under a service name and under a plain name.
pub(super) fn srv(world: &mut World) -> Result<Finding> {
    use_cluster_dns(world)?;
    world.serve_zone(&[
        format!("--a=first.{DOMAIN}={}", addr(1)),
        format!("--srv=_id._udp.peers.{DOMAIN}=first.{DOMAIN}:5001"),
        format!("--srv=peers.{DOMAIN}=first.{DOMAIN}:5001"),
    ])?;
    start_private(world, 1, &["--bind=0.0.0.0:5001"])?;
    start_private(world, 2, &["--bootstrap-dns=_id._udp.peers"])?;
    start_private(world, 3, &["--bootstrap-dns=peers"])?;
    agreed_since(world, &[1, 2, 3], world.started_at(3)?)
}

/// Nodes join by an AAAA record. The port defaults to their own.
pub(super) fn aaaa(world: &mut World) -> Result<Finding> {
    ensure!(has_ipv6(), "the kernel has no IPv6");
    use_cluster_dns(world)?;
    world.serve_zone(&[format!("--a=peers.{DOMAIN}={}", addr6(1))])?;
    for host in [1, 2] {
        start_private(world, host, &["--bind=[::]:5001", "--bootstrap-dns=peers"])?;
    }
    agreed_since(world, &[1, 2], world.started_at(2)?)
}

/// Each form of `--bootstrap` joins, also from the hosts file and by a reload, and `id-cli` takes each.
pub(super) fn forms(world: &mut World) -> Result<Finding> {
    use_cluster_dns(world)?;
    world.serve_zone(&[format!("--a=seed.{DOMAIN}={}", addr(1))])?;
    world.append_etc(5, "hosts", format!("{} from-file", addr(1)))?;
    start_private(world, 1, &["--bind=0.0.0.0:4433"])?;
    let id = world.id(1)?;
    let forms = [format!("{}:4433", addr(1)), format!("seed.{DOMAIN}"), format!("{id}@seed:4433")];
    for (host, form) in (2..).zip(&forms) {
        start_private(world, host, &["--bootstrap", form])?;
    }
    let config = world.configure(5, "")?;
    start_private(world, 5, &[&format!("--config={}", config.display())])?;
    world.configure(5, "bootstrap = [\"missing:4433\", \"from-file:4433\"]")?;
    let reloaded_at = SystemTime::now();
    world.reload(5)?;
    let finding = agreed_since(world, &[1, 2, 3, 4, 5], reloaded_at)?;
    for form in &forms {
        for args in [&["status", form][..], &["peers", "--json", "--gossip", "--bootstrap", form]] {
            let (output, code) = world.cli(2, args)?;
            ensure!(code == Some(0) && output.contains(&id), "id-cli {args:?}: {output}");
        }
    }
    Ok(finding)
}

/// An advertised name resolves only after the start, and then changes. A peer sees each address.
pub(super) fn advertised_name(world: &mut World) -> Result<Finding> {
    use_cluster_dns(world)?;
    world.serve_zone(&[])?;
    start_private(world, 1, &["--bind=0.0.0.0:4433", "--advertise=outer"])?;
    start_private(world, 2, &["--bootstrap", &addr(1)])?;
    let mut slowest = Duration::ZERO;
    for (current, other) in [(addr(101), addr(102)), (addr(102), addr(101))] {
        world.serve_zone(&[format!("--a=outer.{DOMAIN}={current}")])?;
        let changed_at = Instant::now();
        let seen = poll(changed_at + PATIENCE, REST, || {
            let peers = world.get(2, "/peers.json")?;
            Ok((peers.contains(&format!("{current}:4433")) && !peers.contains(&other))
                .then_some(()))
        })?;
        seen.with_context(|| format!("{current} is not announced"))?;
        slowest = slowest.max(changed_at.elapsed());
    }
    Ok(Finding::took(slowest))
}

/// Blocks multicast, and gives every host the resolver settings of a pod.
fn use_cluster_dns(world: &mut World) -> Result<()> {
    world.mute_mdns()?;
    for host in 1..=world.n_hosts() {
        world.set_dns(host, Dns::Served)?;
        let settings = format!("search {DOMAIN} svc.cluster.local cluster.local\noptions ndots:5");
        world.append_etc(host, "resolv.conf", &settings)?;
    }
    Ok(())
}

/// Serves the A records of the manifest's headless service.
fn publish(world: &mut World, pods: &[usize]) -> Result<()> {
    let service = manifest_value("kind: Service", "name: ", '\n')?;
    let records = pods.iter().map(|pod| format!("--a={service}.{DOMAIN}={}", addr(*pod)));
    world.serve_zone(&records.collect::<Vec<_>>())
}

/// Starts nodes with the manifest's flags. They have a bare secret, since an invitation would lead them
/// to each other without DNS.
fn start_pods(world: &mut World, pods: &[usize]) -> Result<SystemTime> {
    let args = manifest_args()?.split(", ").map(|arg| arg.trim_matches('"'));
    let flags = args.filter(|arg| *arg != "join" && !arg.starts_with("--file="));
    world.start_together(pods, &PRIVATE.into_iter().chain(flags).collect::<Vec<_>>())
}

pub(super) fn manifest_args() -> Result<&'static str> {
    manifest_value("containers:", "args: [", ']')
}

pub(super) fn readiness_path() -> Result<&'static str> {
    manifest_value("readinessProbe:", "path: \"", '"')
}

fn is_ready(world: &World, pod: usize) -> Result<bool> {
    Ok(world.get(pod, readiness_path()?).is_ok())
}

/// Returns the text between the first `key` after `section`, and `end`.
fn manifest_value(section: &str, key: &str, end: char) -> Result<&'static str> {
    let value = || Some(MANIFEST.split_once(section)?.1.split_once(key)?.1.split_once(end)?.0);
    value().with_context(|| format!("the manifest has no `{key}` after `{section}`"))
}

fn start_private(world: &mut World, host: usize, flags: &[&str]) -> Result<()> {
    world.start(host, &[&PRIVATE[..], flags].concat())
}
