//! Twenty backends under steady requests. Each host runs a node and a Consul agent, which check the
//! same backend once a second, and see the same faults.

use std::{
    fs,
    io::{Read, Write},
    net::Ipv4Addr,
    sync::{Arc, Mutex},
    thread::{self, sleep},
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program,
    figures::{Row, runs},
    poll,
    project::capture,
};

use super::{
    WEB, await_up,
    dns::DNS,
    office, served_by,
    sockets::{Web, dial, finish, forward, get},
    until, write_recipe,
};
use crate::{
    catalog::{PATIENCE, since},
    network::addr,
    report::Finding,
    world::World,
};

/// The ports on host 1 of `forward`, HAProxy with our DNS, and HAProxy with Consul's.
const FRONTS: [u16; 3] = [80, 8000, 8001];
const OURS: (u16, &str) = (8600, "web.service.office.internal.");
const CONSULS: (u16, &str) = (8601, "web.service.consul.");
const REQUEST_GAP: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The time that HAProxy gets to follow DNS.
const GRACE: Duration = Duration::from_secs(4);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    Check,
    Drain,
    Crash,
}

/// The failed requests of each front.
type Counts = Arc<Mutex<[usize; 3]>>;

pub(crate) fn beside_consul(world: &mut World) -> Result<Finding> {
    capture(&mut world.shell(1, "command -v consul")).context("needs consul, from conda-forge")?;
    let (n, backend) = (world.n_hosts(), format!("{WEB}\n{DNS}"));
    let webs = (2..=n).map(|host| Web::start(world, host)).collect::<Result<Vec<_>>>()?;
    office(world, &[vec![DNS], vec![&backend; n - 1]].concat())?;
    let _agents = (1..=n).map(|host| consul(world, host)).collect::<Result<Vec<_>>>()?;
    await_up(world, 1, n - 1)?;
    let _fronts = fronts(world)?;
    let (counts, mut live): (_, Vec<_>) = (load(world), (1..=n).collect());
    let (mut results, mut worst) = (Vec::new(), Duration::ZERO);
    let faults = [Fault::Check, Fault::Drain, Fault::Crash].into_iter().flat_map(|it| [it; 3]);
    for (host, fault) in (2..).zip(faults) {
        live.retain(|it| fault != Fault::Crash || *it != host);
        let watch = |is_listed| {
            [(&live[..], OURS), (&[1], CONSULS)]
                .map(|(at, dns)| observe(world, at, dns, host, is_listed))
        };
        watch(true).into_iter().try_for_each(|it| it().map(drop))?;
        *counts.lock().unwrap() = Default::default();
        let ([ours, consuls], start) = (watch(false), SystemTime::now());
        match fault {
            Fault::Check => webs[host - 2].set_healthy(false),
            Fault::Drain => drop(capture(&mut world.shell(
                host,
                "consul maint -enable -service=web & id-cli drain web --wait 10; wait",
            ))?),
            Fault::Crash => world.switch_off(&[host])?,
        }
        let times = [since(start, ours()?), since(start, consuls()?)];
        sleep(GRACE);
        if fault == Fault::Drain {
            webs[host - 2].set_healthy(false);
            sleep(GRACE);
        }
        worst = worst.max(times[0]);
        results.push((times.map(|it| it.as_secs_f64()), *counts.lock().unwrap()));
    }
    let names = [
        "a backend responds with 503",
        "it is drained, and fails 4 s later",
        "its host is cut off",
    ];
    let rows = names.into_iter().zip(results.chunks(3)).flat_map(|(name, results)| -> [Row; 2] {
        let time = |at: usize| runs(results.iter().map(|it| it.0[at]), 1);
        let failed = |at: usize| runs(results.iter().map(|it| it.1[at] as f64), 0);
        [
            [format!("{name}: withdrawn after, s"), time(0), format!("Consul: {}", time(1))],
            [
                "… failed requests".to_owned(),
                format!("`forward`: {}; HAProxy: {}", failed(0), failed(1)),
                format!("HAProxy with Consul: {}", failed(2)),
            ],
        ]
    });
    Ok(Finding::took(worst).with_rows(rows))
}

fn consul(world: &World, host: usize) -> Result<Program> {
    let role = match host {
        1 => "server = true\nbootstrap_expect = 1\nperformance { raft_multiplier = 1 }",
        _ => {
            r#"service { name = "web" port = 8080 check { http = "http://127.0.0.1:8080/healthz" interval = "1s" } }"#
        }
    };
    let config =
        format!("{role}\ndisable_update_check = true\ndns_config {{ udp_answer_limit = 100 }}");
    fs::write(world.file(&format!("consul{host}.hcl")), config)?;
    let (bind, server) = (addr(host), addr(1));
    let script = format!(
        "exec consul agent -node n{host} -data-dir consul{host} -config-file consul{host}.hcl \
         -bind {bind} -retry-join {server} -retry-interval 1s -dns-port 8601 2>&1"
    );
    let agent = world.start_shell(host, &script)?;
    agent.hear(&["Consul agent running"])?;
    Ok(agent)
}

fn fronts(world: &World) -> Result<[Program; 3]> {
    write_recipe(world, "id.cfg", "resolvers ")?;
    capture(&mut world.shell(
        1,
        "sed 's/8600/8601/; s/8000/8001/; s/office.internal/consul/' id.cfg >consul.cfg",
    ))?;
    let haproxy = |name| world.start_shell(1, &format!("exec haproxy -q -n 400 -f {name}.cfg"));
    let fronts = [forward(world, 1, "80 web")?, haproxy("id")?, haproxy("consul")?];
    for port in &FRONTS[1..] {
        until(&format!("port {port} uses all backends"), || {
            Ok(served_by(world, *port).is_ok_and(|it| it.len() == world.n_hosts() - 1))
        })?;
    }
    Ok(fronts)
}

/// Sends requests to each front at a fixed rate, each on a new connection, until the result is dropped.
fn load(world: &World) -> Counts {
    let counts = Counts::default();
    for (front, port) in FRONTS.into_iter().enumerate() {
        let counts = Arc::downgrade(&counts);
        world.network().thread(1, move || {
            while let Some(counts) = counts.upgrade() {
                thread::spawn(move || {
                    let has_failed = dial(port, REQUEST_TIMEOUT).and_then(get).is_err();
                    counts.lock().unwrap()[front] += usize::from(has_failed);
                });
                sleep(REQUEST_GAP);
            }
            Ok(())
        });
    }
    counts
}

/// Starts polling the DNS servers on `hosts`. The result waits for the time at which the last one
/// lists `subject`, or no longer does.
fn observe(
    world: &World,
    hosts: &[usize],
    server: (u16, &'static str),
    subject: usize,
    is_listed: bool,
) -> impl FnOnce() -> Result<SystemTime> + use<> {
    let wait = move || {
        let ip = addr(subject).parse()?;
        let check = || Ok((lists(server, ip)? == is_listed).then(SystemTime::now));
        poll(Instant::now() + PATIENCE, POLL_INTERVAL, check)?.context("DNS never changes")
    };
    let threads: Vec<_> = hosts.iter().map(|host| world.network().thread(*host, wait)).collect();
    || threads.into_iter().try_fold(SystemTime::UNIX_EPOCH, |last, it| Ok(last.max(finish(it)?)))
}

/// Returns whether a query over TCP yields an A record with `ip`.
fn lists((port, name): (u16, &str), ip: Ipv4Addr) -> Result<bool> {
    let labels: Vec<_> =
        name.split('.').flat_map(|it| [it.len() as u8].into_iter().chain(it.bytes())).collect();
    let header = [0, 16 + labels.len() as u8, 0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    let (mut stream, mut len) = (dial(port, PATIENCE)?, [0; 2]);
    stream.write_all(&[&header[..], &labels, &[0, 1, 0, 1]].concat())?;
    stream.read_exact(&mut len)?;
    let mut response = vec![0; u16::from_be_bytes(len).into()];
    stream.read_exact(&mut response)?;
    ensure!(response.get(3).is_some_and(|it| it & 15 == 0), "the query for {name} fails");
    Ok(response.windows(6).any(|it| it[..2] == [0, 4] && it[2..] == ip.octets()))
}
