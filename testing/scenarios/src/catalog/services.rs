//! Services: access control, streams and failover.

pub(super) mod costs;
pub(super) mod dns;
pub(super) mod faults;
pub(super) mod fleet;
pub(super) mod hubs;
pub(super) mod local;
pub(super) mod sockets;
pub(super) mod ssh;

use std::{
    collections::BTreeSet,
    fs,
    io::{self, ErrorKind, Read, Write},
    net::{Shutdown, TcpStream},
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{Signal, project::capture};

use self::sockets::{Web, accept, connect, echo, forward, get, listen, ping, serve};
use super::roster::{await_agreement, until};
use crate::{report::Finding, world::World};

/// Starts a network with a roster on the first hosts, each with its configuration.
fn office(world: &mut World, configs: &[&str]) -> Result<()> {
    for (host, text) in (1..).zip(configs) {
        let config = world.configure(host, text)?.display().to_string();
        let (command, argument) = match host {
            1 => ("init", "office".to_owned()),
            _ => (
                "join",
                world.expect(1, &["invite", "--name", &format!("n{host:02}")], 0)?[0].clone(),
            ),
        };
        world.start(host, &[command, &argument, "--config", &config])?;
    }
    await_agreement(world, &(1..=configs.len()).collect::<Vec<_>>())
}

fn restart(world: &mut World, host: usize) -> Result<()> {
    world.kill(&[host]);
    world.start(
        host,
        &["--config", &world.file(&format!("config{host:02}.toml")).display().to_string()],
    )
}

/// Waits until `host` lists exactly `n` instances as up.
fn await_up(world: &World, host: usize, n: usize) -> Result<()> {
    until(&format!("host {host} lists {n} healthy instances"), || {
        let list = world.document(host, &["services"])?;
        Ok(list["services"]
            .as_array()
            .is_some_and(|all| all.iter().filter(|it| it["health"] == "up").count() == n))
    })
}

/// Runs a command that must fail with `code` and `text`, and returns its stderr.
fn fails(world: &World, host: usize, command: &str, code: i32, text: &str) -> Result<String> {
    let [_, error] = world.expect(host, &command.split(' ').collect::<Vec<_>>(), code)?;
    ensure!(error.contains(text), "{command}: {error}");
    Ok(error)
}

fn expect_reset(mut stream: &TcpStream) -> Result<()> {
    let end = stream.read_to_end(&mut Vec::new()).map_err(|it| it.kind());
    ensure!(end == Err(ErrorKind::ConnectionReset), "expected a reset, got {end:?}");
    Ok(())
}

pub(super) fn errors(world: &mut World) -> Result<Finding> {
    serve(listen(world, 2, 7)?, echo);
    let services = "service = ['echo=7', 'db=7,allow=n01', 'dead=9', 'listed=7,forward=false']";
    office(world, &["", services, ""])?;
    await_up(world, 1, 3)?;
    for host in 1..=3 {
        ensure!(capture(&mut world.shell(host, "printf hi | id-cli connect N02 echo"))? == "hi");
    }
    fails(world, 1, "connect n02 7", 2, "no such service")?;
    fails(world, 1, "connect n09 echo", 2, "no such member")?;
    fails(world, 1, "connect n02 dead", 3, "is failing")?;
    fails(world, 1, "services dead", 3, "no instance")?;
    fails(world, 1, "connect n02 listed", 1, "not forwarded")?;
    fails(world, 3, "connect n02 db", 1, "not allowed")?;
    fails(world, 1, "forward 0.0.0.0:80 echo", 2, "loopback")?;
    fails(world, 2, "forward 7 echo", 1, "can't listen")?;
    fails(world, 1, "drain echo", 2, "no such service")?;
    let tagged = world.expect(1, &["peers", "--tag", "svc.echo=up"], 0)?;
    ensure!(tagged[0].contains("n02") && !tagged[0].contains("n03"), "{tagged:?}");

    let _db = forward(world, 1, "5432 db")?;
    let open = connect(world, 1, 5432)?;
    ping(&open)?;
    world.configure(2, &services.replace("n01", "n03"))?;
    world.reload(2)?;
    expect_reset(&open).context("after the allow list has changed")?;
    world.expect(3, &["connect", "n02", "db"], 0)?;

    other_user(world)?;
    drain(world)?;
    world.stop(&[2])?;
    await_up(world, 1, 0)?;
    fails(world, 1, "connect n02 echo", 5, "unreachable")?;
    Ok(Finding::count(0))
}

/// Checks that a key can use services only while the setting `service-user` lists it.
fn other_user(world: &World) -> Result<()> {
    capture(&mut world.shell(1, &format!("umask 077; echo {} >key", "07".repeat(32))))?;
    let key = format!("--key {}", world.file("key").display());
    let error = fails(world, 1, &format!("connect n02 echo {key}"), 1, "this key may not")?;
    let id = error.split(' ').find(|it| it.len() == 64).context("the hint has no id")?;
    world.configure(1, &format!("service-user = ['{id}']"))?;
    world.reload(1)?;
    let mut forwarder = forward(world, 1, &format!("7000 echo {key}"))?;
    let open = connect(world, 1, 7000)?;
    ping(&open)?;
    fails(world, 1, &format!("drain echo {key}"), 1, "this key may not")?;
    world.configure(1, "")?;
    world.reload(1)?;
    ensure!(!forwarder.ended()?.success());
    expect_reset(&open)
}

fn drain(world: &mut World) -> Result<()> {
    let mut forwarder = forward(world, 1, "7000 echo")?;
    let open = connect(world, 1, 7000)?;
    ping(&open)?;
    fails(world, 2, "drain echo --wait 1", 4, "still has open")?;
    fails(world, 1, "connect n02 echo", 3, "is draining")?;
    ping(&open)?;
    drop(open);
    world.expect(2, &["drain", "echo", "--wait", "60"], 0)?;
    restart(world, 2)?;
    fails(world, 2, "connect n02 echo", 3, "is draining")?;
    world.expect(2, &["drain", "echo", "--undo"], 0)?;
    await_up(world, 2, 3)?;
    await_up(world, 1, 3)?;
    ping(&connect(world, 1, 7000)?).context("after the host's restart")?;
    restart(world, 1)?;
    forwarder.hear(&["listening on 127.0.0.1:7000 again"])?;
    await_up(world, 1, 3)?;
    ping(&connect(world, 1, 7000)?).context("after the caller's restart")?;
    for signal in [Signal::SIGINT, Signal::SIGHUP, Signal::SIGKILL] {
        forwarder.signal(signal)?;
        forwarder.ended()?;
        forwarder = forward(world, 1, "7000 echo").with_context(|| format!("after {signal}"))?;
    }
    let mut shielded = world.start_dialogue(1, "exec nohup id-cli connect n02 echo")?;
    for word in ["before", "after"] {
        shielded.write(word)?;
        shielded.hear(&[word])?;
        shielded.signal(Signal::SIGHUP)?;
    }
    Ok(())
}

pub(super) fn streams(world: &mut World) -> Result<Finding> {
    let backend = listen(world, 2, 9)?;
    office(world, &["", "service = 'raw=9,check=none'"])?;
    await_up(world, 1, 1)?;
    let _forwarder = forward(world, 1, "9000 raw")?;
    let pair = || anyhow::Ok([connect(world, 1, 9000)?, accept(&backend)?]);

    // One side never reads, which must not hold up the others.
    let stalled = pair()?;
    stalled[0].set_write_timeout(Some(Duration::from_secs(1)))?;
    ensure!(
        io::copy(&mut io::repeat(0).take(64 << 20), &mut &stalled[0]).is_err(),
        "no backpressure"
    );
    let data: Vec<u8> = (0..3 << 20).map(|n: u32| (n % 251) as u8).collect();
    for [first, second] in [[0, 1], [1, 0]] {
        let ends = pair()?;
        transfer(&data, &ends[first], &ends[second])?;
        transfer(&data, &ends[second], &ends[first])?;
        let mut ends = Vec::from(pair()?);
        ends[second].write_all(b"unread")?;
        ends.remove(first).peek(&mut [0])?;
        expect_reset(&ends[0])?;
    }

    let mut command = world.cli_command(1, &["connect", "n02", "raw"]);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let (mut child, server) = (command.spawn()?, accept(&backend)?);
    transfer(&data, &server, child.stdout.take().context("no stdout")?)?;
    // The command ends before the backend reads.
    child.stdin.take().context("no stdin")?.write_all(&vec![b'x'; 1 << 20])?;
    ensure!(child.wait()?.success() && io::read_to_string(server)?.len() == 1 << 20);
    let (mut child, server) = (command.spawn()?, accept(&backend)?);
    child.stdin.take().context("no stdin")?.write_all(b"unread")?;
    server.peek(&mut [0])?;
    drop(server);
    ensure!(child.wait()?.code() == Some(1), "a reset counts as success");

    serve(backend, echo);
    // This process holds both sockets of each of the 500 connections.
    rlimit::increase_nofile_limit(2048)?;
    let many = (0..500).map(|_| connect(world, 1, 9000)).collect::<Result<Vec<_>>>()?;
    many.iter().try_for_each(ping)?;
    fails(world, 2, "drain raw", 0, "connections: 501")?;
    Ok(Finding::count(0))
}

/// Sends `data` and shuts down the write half. Checks that the receiver gets the data and then EOF.
fn transfer(data: &[u8], mut from: &TcpStream, mut to: impl Read) -> Result<()> {
    let mut received = Vec::new();
    thread::scope(|scope| {
        scope.spawn(move || from.write_all(data).and_then(|()| from.shutdown(Shutdown::Write)));
        to.read_to_end(&mut received)
    })?;
    ensure!(received == data, "{} of {} bytes arrived", received.len(), data.len());
    Ok(())
}

const WEB: &str = "service = 'web=8080,check=/healthz,interval=1s'";

/// Returns the hosts that serve 30 requests to a port of host 1. Fails if one is lost.
fn served_by(world: &World, port: u16) -> Result<Vec<usize>> {
    let hosts: Result<BTreeSet<_>> = (0..30).map(|_| get(connect(world, 1, port)?)).collect();
    Ok(hosts?.into_iter().collect())
}

pub(super) fn failover(world: &mut World) -> Result<Finding> {
    let webs = [Web::start(world, 2)?, Web::start(world, 3)?];
    // Host 1 also offers the service `web`, but no backend listens on its port.
    office(world, &["service = 'web=1,check=none'", WEB, WEB])?;
    await_up(world, 1, 3)?;
    let _forwarders = [forward(world, 1, "80 web")?, forward(world, 1, "81 web --on @n03")?];
    ensure!(served_by(world, 80)? == [2, 3]);
    ensure!(served_by(world, 81)? == [3]);
    webs[0].set_healthy(false);
    await_up(world, 1, 2)?;
    ensure!(served_by(world, 80)? == [3]);
    webs[0].set_healthy(true);
    await_up(world, 1, 3)?;
    world.kill(&[3]);
    ensure!(served_by(world, 80)? == [2]);
    await_up(world, 1, 2)?;
    restart(world, 3)?;
    await_up(world, 1, 3)?;
    ensure!(served_by(world, 81)? == [3]);
    Ok(Finding::count(0))
}

/// The revoked member is the caller of one connection, and the host of another.
pub(super) fn revoked(world: &mut World) -> Result<Finding> {
    let (backend, raw) = (listen(world, 2, 9)?, "service = 'raw=9,check=none'");
    serve(listen(world, 3, 9)?, echo);
    office(world, &["", raw, raw])?;
    (1..=3).try_for_each(|host| await_up(world, host, 2))?;
    let _forwarders = [
        forward(world, 1, "80 raw --on n02")?,
        forward(world, 2, "80 raw --on n03")?,
        forward(world, 3, "80 raw --on n02")?,
    ];
    let [honest, thief] =
        [1, 3].map(|host| anyhow::Ok([connect(world, host, 80)?, accept(&backend)?]));
    let (honest, thief, to_thief) = (honest?, thief?, connect(world, 2, 80)?);
    ping(&to_thief)?;
    let (start, mut revoke) = (Instant::now(), world.start_cli(1, &["revoke", "n03"])?);
    [&thief[1], &to_thief].into_iter().try_for_each(expect_reset)?;
    let took = start.elapsed();
    ensure!(revoke.ended()?.success());
    super::roster::await_one_network(world, &[1, 2], &[3])?;
    transfer(b"still open", &honest[0], &honest[1])?;
    ensure!(world.cli(3, &["connect", "n02", "raw"])?.1 != Some(0));
    backend.set_nonblocking(true)?;
    ensure!(backend.accept().is_err(), "the revoked member has reached the backend");
    Ok(Finding::took(took))
}

/// Finds the code block that starts with `first` in the guides to services and DNS, and writes it
/// to the file `name`.
fn write_recipe(world: &World, name: &str, first: &str) -> Result<()> {
    use super::manual::{DNS, SERVICES};
    Ok(fs::write(world.file(name), SERVICES.recipe(first).or_else(|_| DNS.recipe(first))?)?)
}

/// A newcomer's announcement can reach a member before the roster record that admits the newcomer.
/// To force that order, the operator admits the newcomer manually.
pub(super) fn newcomer(world: &mut World) -> Result<Finding> {
    (1..=2).try_for_each(|host| listen(world, host, 7).map(|it| serve(it, echo)))?;
    world.start(1, &["init", "office", "--service", "db=7,check=none,allow=n02"])?;
    let [ticket, _] = world.expect(1, &["ticket", "--with-secret"], 0)?;
    world.start(2, &["--bootstrap", ticket.trim(), "--service", "web=7,check=none"])?;
    for host in 1..=2 {
        until("the newcomer's service is listed, but not as up", || {
            let [list, _] = world.expect(host, &["services"], 0)?;
            Ok(list.contains("its host is not on the roster"))
        })?;
        await_up(world, host, 1)?;
    }
    let _forwarders = [forward(world, 1, "7000 web --on n02")?, forward(world, 2, "7000 db")?];
    let open = || anyhow::Ok([connect(world, 1, 7000)?, connect(world, 2, 7000)?]);

    // The announced name alone grants nothing.
    let refused = open()?;
    world.expect(1, &["connect", "n02", "web"], 2)?;
    refused.iter().try_for_each(expect_reset)?;

    let by_name = world.start_shell(1, "echo echoed | id-cli connect n02 web")?;
    let waiting = open()?;
    world.expect(1, &["members", "admit", "n02", "--name", "n02"], 0)?;
    waiting.iter().try_for_each(ping)?;
    by_name.hear(&["echoed"])?;
    Ok(Finding::count(0))
}
