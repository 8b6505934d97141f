//! The throughput of `forward`, and the traffic that services add at rest.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpStream},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_testbed::project::capture;

use super::{
    await_agreement, await_up, office,
    sockets::{Web, connect, forward, listen, serve},
    until,
};
use crate::{catalog::PRIVATE, report::Finding, world::World};

const N_RUNS: usize = 5;
const SEND_TIME: Duration = Duration::from_secs(3);
/// Origin: six failure timeouts.
const SATURATE_TIME: Duration = Duration::from_secs(30);

/// Origin: five announce intervals.
const REST_WINDOW: Duration = Duration::from_secs(150);

pub(super) fn n_removed(world: &World) -> Result<usize> {
    world.running().into_iter().map(|host| Ok(world.logged(host, "peer_removed")?.len())).sum()
}

/// Host 2 has the backend. Host 3 shares its interfaces, and host 1 is across the lab's link.
pub(crate) fn throughput(world: &mut World) -> Result<Finding> {
    capture(&mut world.shell(1, "command -v dumbpipe"))
        .context("needs `cargo install dumbpipe`")?;
    world.network().colocate(3, 2)?;
    serve(listen(world, 2, 9)?, count);
    office(world, &["", "service = 'sink=9'", ""])?;
    let server = world.start_shell(2, "exec dumbpipe listen-tcp --host 127.0.0.1:9 2>&1")?;
    let (command, mut note) = (server.hear(&["dumbpipe connect-tcp"])?, String::new());
    for (host, path) in [(3, "one host"), (1, "across the link")] {
        await_up(world, host, 1)?;
        let _ours = forward(world, host, "9000 sink")?;
        let _theirs =
            world.start_shell(host, &format!("exec {command} --addr 127.0.0.1:9001 2>&1"))?;
        until("dumbpipe listens", || Ok(connect(world, host, 9001).is_ok()))?;
        let rate = |port| send(connect(world, host, port)?, SEND_TIME);
        let mut runs =
            (0..N_RUNS).map(|_| Ok((rate(9000)?, rate(9001)?))).collect::<Result<Vec<_>>>()?;
        runs.sort_by(|a, b| (a.0 / a.1).total_cmp(&(b.0 / b.1)));
        let (ours, theirs) = runs[N_RUNS / 2];
        note += &format!("\n{path}: forward / dumbpipe {:.2}; MB/s {runs:.0?}", ours / theirs);
        send(connect(world, host, 9000)?, SATURATE_TIME)?;
    }
    Ok(Finding::count(n_removed(world)?).noting(note))
}

pub(super) fn count(mut stream: TcpStream) -> io::Result<()> {
    let (mut buffer, mut total) = (vec![0; 1 << 18], 0);
    loop {
        match stream.read(&mut buffer)? {
            0 => return write!(stream, "{total}"),
            len => total += len,
        }
    }
}

/// Sends for `time`, and returns the MB/s until the backend has confirmed all bytes.
pub(super) fn send(mut stream: TcpStream, time: Duration) -> Result<f64> {
    let (buffer, start, mut total) = (vec![0; 1 << 18], Instant::now(), 0);
    while start.elapsed() < time {
        total += stream.write(&buffer)?;
    }
    stream.shutdown(Shutdown::Write)?;
    let mut confirmed = vec![0; total.to_string().len()];
    stream.read_exact(&mut confirmed)?;
    ensure!(confirmed == total.to_string().as_bytes(), "bytes were lost");
    Ok(total as f64 / 1e6 / start.elapsed().as_secs_f64())
}

/// Two networks of ten run side by side, and take turns at having services. Their numbers of links
/// differ, which would otherwise outweigh the effect.
pub(crate) fn rest(world: &mut World) -> Result<Finding> {
    const SERVICES: &str = "service = ['ssh=8080', 'web=8080,check=/healthz']";
    let networks = [1..11, 11..21].map(Vec::from_iter);
    for hosts in &networks {
        let mut flags = format!("--no-mdns --topic t{} --topic-secret {}", hosts[0], PRIVATE[3]);
        for &host in hosts {
            Web::start(world, host)?;
            let config = world.configure(host, "")?.display().to_string();
            world
                .start(host, &flags.split(' ').chain(["--config", &config]).collect::<Vec<_>>())?;
            if host == hosts[0] {
                flags += &format!(" --bootstrap {}", world.reference(host)?);
            }
        }
        await_agreement(world, hosts)?;
    }
    let bytes = |hosts: &[usize]| {
        hosts.iter().map(|it| world.network().bytes_carried(*it)).sum::<Result<u64>>()
    };
    let mut totals = [0; 2];
    for (turn, settle_secs) in [(0, 240), (1, 30)] {
        let [with, without] = [&networks[turn], &networks[1 - turn]];
        for host in networks.concat() {
            world.configure(host, if with.contains(&host) { SERVICES } else { "" })?;
            world.reload(host)?;
        }
        await_up(world, with[0], 20)?;
        sleep(Duration::from_secs(settle_secs));
        let before = [bytes(with)?, bytes(without)?];
        sleep(REST_WINDOW);
        totals = [totals[0] + bytes(with)? - before[0], totals[1] + bytes(without)? - before[1]];
    }
    let [with, without] = totals.map(|it| it / 20 / REST_WINDOW.as_secs());
    let note = format!("{with} and {without} B/s per node, in and out");
    Ok(Finding::count(usize::from(10 * with > 11 * without)).noting(note))
}
