//! Members behind NAT reach each other through hubs, with the README's commands.

pub(crate) mod costs;
pub(crate) mod crawls;
pub(crate) mod histories;
pub(crate) mod lines;
pub(crate) mod programs;

use std::{
    io::{Read, Write},
    net::TcpStream,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::project::capture;

use super::{
    await_agreement, await_up, expect_reset, fails,
    sockets::{accept, connect, echo, forward, listen, ping, serve},
    ssh::{SSH, SSHD},
    until, write_recipe,
};
use crate::{
    network::{
        Nat::{self, Strict, Usual},
        Router, Site,
    },
    report::Finding,
    world::World,
};

/// The delay of each packet that a host sends. A round trip through a hub has four.
const DELAY: Duration = Duration::from_millis(20);
const ECHO: &str = "echo=7,check=none";

/// Puts each of the last hosts behind one of `nats`, and blocks mDNS, which would not cross the
/// internet.
fn homes(world: &mut World, nats: &[Nat]) -> Result<()> {
    let first = world.n_hosts() + 1 - nats.len();
    (first..).zip(nats).try_for_each(|(host, nat)| world.move_home(host, *nat))?;
    world.mute_mdns()
}

fn found(world: &mut World, flags: &[&str]) -> Result<()> {
    world.start(1, &[&["init", "office", "--listen-port", "4433"], flags].concat())
}

/// Lets `host` join, with an echo service.
fn join(world: &mut World, host: usize, flags: &[&str]) -> Result<()> {
    serve(listen(world, host, 7)?, echo);
    let [invitation, _] = world.expect(1, &["invite", "--name", &name(host)], 0)?;
    world.start(host, &[&["join", &invitation, "--service", ECHO], flags].concat())
}

/// Starts a hub on host 1, and a spoke on every other host, the last of them behind `nats`. Each
/// spoke joins after the previous one has connected to the hub's relay. Returns the spokes.
fn star(world: &mut World, nats: &[Nat], flags: &[&str]) -> Result<Vec<usize>> {
    world.impair(0, DELAY)?;
    homes(world, nats)?;
    found(world, &[])?;
    let spokes: Vec<_> = (2..=world.n_hosts()).collect();
    for &host in &spokes {
        join(world, host, flags)?;
        await_count(world, 1, "relay_clients", host as u64)?;
    }
    await_agreement(world, &world.running())?;
    Ok(spokes)
}

/// Runs the outage scenario with a caller that can reach the service's host only through the hub.
pub(crate) fn outage(world: &mut World) -> Result<Finding> {
    star(world, &[Strict, Usual, Strict], &[])?;
    await_up(world, 4, 3)?;
    super::faults::outage(world, 4)
}

/// Two spokes have a direct path, which outlasts their hub.
pub(crate) fn diagnosis(world: &mut World) -> Result<Finding> {
    star(world, &[Usual, Usual], &[])?;
    await_up(world, 2, 2)?;
    let _forwarder = forward(world, 2, "7000 echo --on n03")?;
    let stream = connect(world, 2, 7000)?;
    until("the path is direct", || Ok(relayed(world, &stream, 20_000)? < 10_000))?;
    let says = |world: &World, args: &[&str], start: &str, text: &str| {
        until(&format!("{args:?} says {text:?}"), || {
            Ok(world.cli(2, args)?.0.lines().any(|it| it.starts_with(start) && it.contains(text)))
        })
    };
    says(world, &["ping", "n03"], "", "direct path")?;
    says(world, &["peers", "-v"], "n03", "direct")?;
    world.kill(&[1]);
    until("the loss is logged", || Ok(!world.logged(2, "member_lost")?.is_empty()))?;
    says(world, &["ping", "n03"], "", "direct path")?;
    says(world, &["doctor"], "Most likely", "no hub works (n01")?;
    says(world, &["doctor"], "Most likely", "n01 is lost")?;
    Ok(Finding::count(0))
}

fn name(host: usize) -> String {
    format!("n{host:02}")
}

fn counter(world: &World, host: usize, name: &str) -> Result<u64> {
    let status = world.document(host, &["status"])?;
    status["status"]["counters"][name].as_u64().with_context(|| format!("no {name} in {status}"))
}

fn await_count(world: &World, host: usize, name: &str, n: u64) -> Result<()> {
    until(&format!("host {host} counts {n} {name}"), || Ok(counter(world, host, name)? >= n))
}

fn echoes(world: &World, from: usize, to: usize) -> bool {
    let script = format!("printf x | id-cli connect {} echo", name(to));
    capture(&mut world.shell(from, &script)).is_ok_and(|it| it == "x")
}

/// Returns the time from a connection to a forwarded port until its first byte has come back.
fn first_byte(world: &World, from: usize, to: usize) -> Result<Duration> {
    let port = 7000 + to as u16;
    let _forwarder = forward(world, from, &format!("{port} echo --on {}", name(to)))?;
    let start = Instant::now();
    ping(&connect(world, from, port)?).with_context(|| format!("from {from} to {to}"))?;
    Ok(start.elapsed())
}

/// Returns the time from `start` until a new connection works. An attempt is abandoned after 2 s,
/// and the next starts without waiting for the node's dial to fail, as with several users. An
/// attempt that fails sooner is followed by a pause, so that the retries do not starve the nodes of
/// CPU.
fn reached_after(world: &World, start: Instant, from: usize, to: usize) -> Result<Duration> {
    let script = format!(
        "printf x | timeout 2 id-cli connect {} echo || {{ [ $? = 124 ] || sleep 0.5; false; }}",
        name(to)
    );
    until(&format!("host {from} reaches {to}"), || {
        Ok(capture(&mut world.shell(from, &script)).is_ok())
    })?;
    Ok(start.elapsed())
}

/// Connects all pairs of four spokes, two behind ordinary NATs and two behind port-randomising
/// ones. Then repeats that with UDP blocked at one spoke of each kind.
pub(crate) fn all_pairs(world: &mut World) -> Result<Finding> {
    let spokes =
        star(world, &[Usual, Usual, Strict, Strict], &["--service", "ssh=2222,check=none"])?;
    capture(&mut world.shell(1, "ssh-keygen -q -t ed25519 -N '' -f key; echo content >file"))?;
    write_recipe(world, "ssh_config", "Host ")?;
    capture(&mut world.shell(1, "sed -i 's/cellar/n0?/' ssh_config"))?;
    let _servers =
        spokes.iter().map(|it| world.start_shell(*it, SSHD)).collect::<Result<Vec<_>>>()?;
    let pairs =
        || spokes.iter().flat_map(|a| spokes.iter().filter(move |b| a < *b).map(|b| (*a, *b)));
    for &host in &spokes {
        await_up(world, host, 2 * spokes.len())?;
        capture(&mut world.shell(host, "id-cli put file"))?;
    }
    let mut times = pairs().map(|(a, b)| first_byte(world, a, b)).collect::<Result<Vec<_>>>()?;
    times.sort();
    let use_all = |world: &World| {
        for (from, to) in pairs().flat_map(|(a, b)| [(a, b), (b, a)]) {
            let to = name(to);
            let script = format!(
                "{SSH} {to} true; id-cli ping {to}; id-cli get file:got --from {to}; cmp file got; rm got"
            );
            capture(&mut world.shell(from, &script))
                .with_context(|| format!("from {from} to {to}"))?;
        }
        for host in world.running() {
            let crawl = world.document(host, &["peers", "--depth", "-1"])?;
            let peers = crawl["peers"].as_array().into_iter().flatten();
            ensure!(peers.filter(|it| it["status"] == "answered").count() == 5, "{crawl}");
        }
        anyhow::Ok(())
    };
    let dial = |host, ticket: &str, flag: &str| {
        let args = ["dial", ticket.trim(), "n02", "n03", "n04", "n05", flag];
        capture(world.lab_command(host).args(args.iter().filter(|it| !it.is_empty())))
            .context("a library's dial")
    };
    use_all(world)?;
    let [ticket, invitation] = ["ticket --with-secret", "invite --reusable"]
        .map(|it| capture(&mut world.shell(1, &format!("id-cli {it}"))));
    let (ticket, invitation) = (ticket?, invitation?);
    [2, 4].into_iter().try_for_each(|host| dial(host, &ticket, "--crawl").map(drop))?;
    world.expect(2, &["doctor"], 0)?;
    let (start, n_lost) = (Instant::now(), super::costs::n_removed(world)?);
    [2, 4].into_iter().try_for_each(|host| world.network().block_udp(host))?;
    for (a, b) in pairs() {
        reached_after(world, start, a, b)?;
    }
    let without_udp = start.elapsed();
    use_all(world).context("without UDP")?;
    dial(4, &ticket, "--crawl").context("without UDP")?;
    let n_lost = super::costs::n_removed(world)? - n_lost;
    [3, 5].into_iter().try_for_each(|host| dial(host, &invitation, "").map(drop))?;
    let note = format!(
        "first bytes {times:.2?}; {without_udp:.1?} after UDP was blocked, all pairs work; {n_lost} peers were removed"
    );
    Ok(Finding::took(times[times.len() - 1]).noting(note))
}

/// Sends `len` bytes through an echo service, and returns the number of bytes that the hub has
/// relayed meanwhile.
fn relayed(world: &World, mut stream: &TcpStream, len: usize) -> Result<u64> {
    let before = counter(world, 1, "relay_bytes")?;
    std::thread::scope(|scope| {
        scope.spawn(move || (0..len / 10_000).try_for_each(|_| { stream }.write_all(&[0; 10_000])));
        (0..len / 10_000).try_for_each(|_| stream.read_exact(&mut [0; 10_000]))
    })?;
    Ok(counter(world, 1, "relay_bytes")? - before)
}

/// Two spokes behind ordinary NATs get a direct path, for a service and for `id-cli get`.
pub(crate) fn direct(world: &mut World, megabytes: usize) -> Result<Finding> {
    star(world, &[Usual, Usual], &[])?;
    await_up(world, 2, 2)?;
    let _forwarder = forward(world, 2, "7000 echo --on n03")?;
    let (start, before, stream) =
        (Instant::now(), counter(world, 1, "relay_bytes")?, connect(world, 2, 7000)?);
    until("the path is direct", || Ok(relayed(world, &stream, 20_000)? < 10_000))?;
    let (took, len) = (start.elapsed(), megabytes * 1_000_000);
    relayed(world, &stream, len / 2)?;
    let of_service = counter(world, 1, "relay_bytes")? - before;
    capture(&mut world.shell(3, &format!("head -c {len} /dev/urandom >file; id-cli put file")))?;
    capture(&mut world.shell(2, "id-cli get file:got --from n03; cmp file got"))?;
    let of_get = counter(world, 1, "relay_bytes")? - before - of_service;
    let note = format!(
        "of {megabytes} MB, the hub carried {of_service} bytes for a service, and {of_get} for `get`"
    );
    ensure!(of_service.max(of_get) < (len as u64 / 50).max(2_000_000), "{note}");
    Ok(Finding::took(took).noting(note))
}

/// All members share the hub's LAN, until one of them loses UDP.
pub(crate) fn lan(world: &mut World) -> Result<Finding> {
    star(world, &[], &[])?;
    await_up(world, 2, 3)?;
    let (_forwarder, n_relayed) =
        (forward(world, 2, "7000 echo --on n03")?, counter(world, 1, "relay_bytes")?);
    // If the six gossip links used the hub, each would add 5 kB for its handshake and its relayed
    // path.
    ensure!(n_relayed < 15_000, "the hub has relayed {n_relayed} bytes");
    let stream = connect(world, 2, 7000)?;
    ping(&stream)?;
    // Wait for the connection's second path, through the hub, which opens after the handshake.
    await_count(world, 1, "relay_bytes", n_relayed + 2400)?;
    world.network().block_udp(2)?;
    let start = Instant::now();
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    ping(&stream).context("without UDP")?;
    Ok(Finding::took(start.elapsed()).noting(format!("the hub relayed {n_relayed} bytes before")))
}

/// Of two hubs, the one that carries a relayed connection loses power.
pub(crate) fn hub_lost(world: &mut World) -> Result<Finding> {
    world.impair(0, DELAY)?;
    homes(world, &[Usual, Usual, Strict, Strict])?;
    found(world, &[])?;
    join(world, 2, &["--serve-relay", "--bind", "0.0.0.0:4433"])?;
    (3..=6).try_for_each(|host| join(world, host, &[]))?;
    (3..=6).try_for_each(|host| {
        await_count(world, host, "hubs_up", 2).and_then(|()| await_up(world, host, 5))
    })?;
    let _forwarder = forward(world, 3, "7000 echo --on n04")?;
    let direct = connect(world, 3, 7000)?;
    let bytes =
        || anyhow::Ok([counter(world, 1, "relay_bytes")?, counter(world, 2, "relay_bytes")?]);
    let carried = |stream: &TcpStream| {
        let before = bytes()?;
        relayed(world, stream, 100_000)?;
        bytes().map(|after| [after[0] - before[0], after[1] - before[1]])
    };
    until("the path is direct", || Ok(carried(&direct)?.iter().sum::<u64>() < 50_000))?;
    let _other = forward(world, 5, "7000 echo --on n06")?;
    let [first, second] = carried(&connect(world, 5, 7000)?)?;
    let (lost, start) = (if first > second { 1 } else { 2 }, Instant::now());
    world.switch_off(&[lost])?;
    world.kill(&[lost]);
    let mut took = Duration::ZERO;
    for (from, to) in [(5, 6), (6, 5), (3, 5), (6, 4)] {
        took = reached_after(world, start, from, to)?;
        ping(&direct).context("the direct connection")?;
    }
    world.expect(5, &["status", "n06"], 0)?;
    Ok(Finding::took(took).noting(format!("hub {lost} was lost")))
}

/// A spoke's uplink fails for 30 s, during which its health checks of the two hubs fail one after
/// the other.
pub(crate) fn outage_with_two_hubs(world: &mut World) -> Result<Finding> {
    world.impair(0, DELAY)?;
    homes(world, &[Strict, Strict])?;
    found(world, &[])?;
    (3..=4).try_for_each(|host| join(world, host, &[]))?;
    await_up(world, 3, 2)?;
    let _forwarder = forward(world, 3, "7000 echo --on n04")?;
    let stream = connect(world, 3, 7000)?;
    ping(&stream)?;
    join(world, 2, &["--serve-relay", "--listen-port", "4433"])?;
    (3..=4).try_for_each(|host| await_count(world, host, "hubs_up", 2))?;
    capture(&mut world.shell(3, super::faults::CUT))?;
    std::thread::sleep(Duration::from_secs(30));
    capture(&mut world.shell(3, "nft delete table inet cut"))?;
    let start = Instant::now();
    ping(&stream).context("after the outage")?;
    Ok(Finding::took(start.elapsed()))
}

/// The founder's hub is in an office whose router forwards only UDP, and host 3 is a public hub. A
/// laptop on host 4 must reach host 2 in the office, although the nearest hub of host 2 is the one
/// that the laptop cannot use.
pub(crate) fn office_hub(world: &mut World) -> Result<Finding> {
    world.impair(0, DELAY)?;
    let router = Router::Nat(Nat::Forwarding(4433));
    world.add_site(Site { router, subnet: "192.168.1".to_owned(), hosts: vec![1, 2] })?;
    homes(world, &[Strict])?;
    found(world, &["--advertise", &world.network().outer_addr(1)])?;
    join(world, 2, &[])?;
    join(world, 3, &["--serve-relay", "--listen-port", "4433"])?;
    await_count(world, 2, "hubs_up", 2)?;
    join(world, 4, &[])?;
    let start = Instant::now();
    reached_after(world, start, 4, 2)?;
    Ok(Finding::took(reached_after(world, start, 2, 4)?))
}

/// Host 2 has only IPv6, and host 3 only IPv4.
pub(crate) fn both_ip_versions(world: &mut World) -> Result<Finding> {
    ensure!(crate::network::has_ipv6(), "the kernel has no IPv6");
    homes(world, &[Usual])?;
    // iroh omits the lab's unique local addresses on a host that has IPv4.
    for host in [1, 2] {
        capture(&mut world.shell(host, &format!("ip addr add 2a0a:44::{host}/64 dev eth0 nodad")))?;
    }
    capture(&mut world.shell(2, "ip -4 addr flush dev eth0"))?;
    found(world, &[])?;
    (2..=3).try_for_each(|host| join(world, host, &[]))?;
    let start = Instant::now();
    reached_after(world, start, 2, 3)?;
    Ok(Finding::took(reached_after(world, start, 3, 2)?))
}

/// An operator configures the hub as its `--relay`, and invites host 3. The newcomer must use hubs
/// instead of inheriting that setting.
pub(crate) fn not_inherited(world: &mut World) -> Result<Finding> {
    homes(world, &[Strict, Strict])?;
    found(world, &[])?;
    join(world, 2, &["--relay", &format!("http://{}:4433", crate::network::addr(1))])?;
    world.expect(1, &["operators", "add", "n02"], 0)?;
    let mut invitation = String::new();
    until("host 2 can invite", || {
        invitation = capture(&mut world.shell(2, "id-cli invite --name n03")).unwrap_or_default();
        Ok(!invitation.is_empty())
    })?;
    let start = Instant::now();
    world.start(3, &["join", invitation.trim()])?;
    await_count(world, 3, "hubs_up", 1)?;
    Ok(Finding::took(reached_after(world, start, 3, 2)?))
}

/// Host 3 moves to the network of host 4, which runs no node.
pub(crate) fn moved(world: &mut World) -> Result<Finding> {
    world.impair(0, DELAY)?;
    homes(world, &[Strict, Usual, Strict])?;
    found(world, &[])?;
    (2..=3).try_for_each(|host| join(world, host, &[]))?;
    await_up(world, 2, 2)?;
    reached_after(world, Instant::now(), 2, 3)?;
    world.move_beside(3, 4)?;
    let start = Instant::now();
    reached_after(world, start, 2, 3)?;
    Ok(Finding::took(reached_after(world, start, 3, 2)?))
}

/// Checks that `connect`, `ping` and `doctor` diagnose a missing hub and then a closed port, and
/// that following their advice fixes each.
pub(crate) fn advice(world: &mut World) -> Result<Finding> {
    homes(world, &[Strict, Strict])?;
    found(world, &["--serve-relay=false"])?;
    (2..=3).try_for_each(|host| join(world, host, &[]))?;
    await_up(world, 2, 2)?;
    let all_say = |world: &World, text: &str| {
        std::thread::scope(|scope| {
            let connect = scope.spawn(|| fails(world, 2, "connect n03 echo", 5, text));
            fails(world, 2, "ping n03 --timeout 2", 5, text)?;
            let [report, _] = world.expect(2, &["doctor"], 3)?;
            ensure!(report.contains(text), "{report}");
            connect.join().ok().context("a thread has panicked")?
        })
    };
    all_say(world, "`id-node config set serve-relay=true`")?;
    let firewall = "nft 'add table inet f; add chain inet f i { type filter hook input priority 0; }; \
                    add rule inet f i iifname eth0 tcp dport 4433 drop'";
    capture(&mut world.shell(1, firewall))?;
    ensure!(world.run_node(1, &["config", "set", "serve-relay=true"])?.0 == Some(0));
    world.stop(&[1])?;
    world.start(1, &[])?;
    until("the closed port is logged", || Ok(!world.logged(2, "hub_closed")?.is_empty()))?;
    all_say(world, "open TCP port 4433 of the hub n01")?;
    let [_, warnings] = world.expect(2, &["services"], 0)?;
    ensure!(warnings.contains("no hub relays for this node"), "{warnings}");
    ensure!(world.get(2, "/peers")?.contains("No hub relays for this node"));
    capture(&mut world.shell(1, "nft delete table inet f"))?;
    let took = reached_after(world, Instant::now(), 2, 3)?;
    world.expect(2, &["doctor"], 0)?;
    Ok(Finding::took(took))
}

/// A relayed download saturates an uplink of 2 Mbit/s with a queue of 500 ms. Returns the median
/// round-trip time of an echo on the same path.
pub(crate) fn slow_line(world: &mut World) -> Result<Finding> {
    serve(listen(world, 3, 19)?, |mut stream| {
        loop {
            stream.write_all(&[0; 1 << 16])?;
        }
    });
    star(world, &[Strict, Strict], &["--service", "data=19,check=none"])?;
    await_up(world, 2, 4)?;
    let shape = "tc qdisc replace dev eth0 root tbf rate 2mbit burst 16k latency 500ms";
    capture(&mut world.shell(3, shape))?;
    let _forwarders =
        [forward(world, 2, "7007 echo --on n03")?, forward(world, 2, "7019 data --on n03")?];
    let (keys, mut download) = (connect(world, 2, 7007)?, connect(world, 2, 7019)?);
    let mut echoes = Vec::new();
    // The download's flow-control window is 4 MiB, so the sender keeps the queue full while this
    // thread waits for an echo.
    for _ in 0..15 {
        download.read_exact(&mut vec![0; 200_000])?;
        let start = Instant::now();
        ping(&keys)?;
        echoes.push(start.elapsed());
    }
    let channels = &world.document(2, &["status"])?["status"]["channels"];
    ensure!(channels["relayed"] == "n03", "{channels}");
    echoes.sort();
    Ok(Finding::took(echoes[echoes.len() / 2]))
}

/// A revoked member loses its relayed connection, and its access to the hub's relay.
pub(crate) fn revoked(world: &mut World) -> Result<Finding> {
    let backend = listen(world, 2, 9)?;
    star(world, &[Strict, Strict, Strict], &["--service", "raw=9,check=none"])?;
    await_up(world, 3, 6)?;
    let _forwarder = forward(world, 3, "9000 raw --on n02")?;
    let (_client, server) = (connect(world, 3, 9000)?, accept(&backend)?);
    let [ticket, _] = world.expect(2, &["ticket", "--with-secret"], 0)?;
    let (n_clients, start) = (counter(world, 1, "relay_clients")?, Instant::now());
    let mut revoke = world.start_cli(1, &["revoke", "n03"])?;
    expect_reset(&server)?;
    until("the relay drops it", || Ok(counter(world, 1, "relay_clients")? < n_clients))?;
    let took = start.elapsed();
    ensure!(revoke.ended()?.success());
    super::super::roster::await_one_network(world, &[1, 2, 4], &[3])?;
    // The revoked node has stopped dialling its hubs, but a command can still try the old secret.
    until("the relay refuses the old secret", || {
        world.cli(3, &["peers", ticket.trim(), "--timeout", "2"])?;
        Ok(counter(world, 1, "relay_refused")? > 0)
    })?;
    ensure!(!echoes(world, 3, 2) && echoes(world, 4, 2));
    world.expect(4, &["status", "n02"], 0)?;
    Ok(Finding::took(took))
}

/// A newcomer inherits the founder's relay from the invitation, and keeps it after a restart.
pub(crate) fn inherited(world: &mut World) -> Result<Finding> {
    homes(world, &[Strict, Strict])?;
    let (relay, start) = (world.start_relay()?, Instant::now());
    found(world, &["--relay", &relay])?;
    join(world, 2, &[])?;
    await_up(world, 1, 1)?;
    world.stop(&[2])?;
    world.start(2, &[])?;
    Ok(Finding::took(reached_after(world, start, 1, 2)?))
}

/// A member announces a relay of its own choice, and a hub at another host's address.
pub(crate) fn third_party(world: &mut World) -> Result<Finding> {
    homes(world, &[Usual, Usual])?;
    let outsider = listen(world, 2, 4433)?;
    let (relay, ip) = (world.start_relay()?, world.network().addrs(2).0);
    found(world, &[])?;
    join(world, 3, &["--relay", &relay, "--serve-relay", "--advertise", &format!("{ip}:4433")])?;
    join(world, 4, &[])?;
    let count = "nft 'add table inet f; add chain inet f o { type filter hook output priority 0; }; \
                 add rule inet f o tcp dport 3340 counter'";
    [1, 4].into_iter().try_for_each(|host| capture(&mut world.shell(host, count)).map(drop))?;
    await_count(world, 4, "hubs_down", 1)?;
    let script = "id-cli peers --depth -1 --json --timeout 4 & id-cli ping n03 --timeout 4 & id-cli doctor & \
                  timeout 4 id-cli connect n03 echo </dev/null & wait; nft list table inet f";
    let mut n_contacts = 0;
    for host in [4, 1] {
        n_contacts += usize::from(!capture(&mut world.shell(host, script))?.contains("packets 0 "));
    }
    outsider.set_nonblocking(true)?;
    Ok(Finding::count(n_contacts + usize::from(outsider.accept().is_ok())))
}
