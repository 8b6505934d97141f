//! The throughput of `forward`, and the traffic that services add at rest.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpStream},
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};

use super::{
    await_agreement, await_up, office,
    sockets::{Web, connect, forward, listen, serve},
    until,
};
use crate::{
    lab::{report::Finding, world::World},
    project::capture,
};

const N_RUNS: usize = 5;
const SEND_TIME: Duration = Duration::from_secs(3);
/// Origin: six failure timeouts.
const SATURATE_TIME: Duration = Duration::from_secs(30);

pub(super) fn n_removed(world: &World) -> Result<usize> {
    world.running().into_iter().map(|host| Ok(world.logged(host, "peer_removed")?.len())).sum()
}

/// Host 2 has the backend. Host 3 shares its interfaces, and host 1 is across the lab's link.
pub(in crate::lab) fn throughput(world: &mut World) -> Result<Finding> {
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

fn count(mut stream: TcpStream) -> io::Result<()> {
    let (mut buffer, mut total) = (vec![0; 1 << 18], 0);
    loop {
        match stream.read(&mut buffer)? {
            0 => return write!(stream, "{total}"),
            len => total += len,
        }
    }
}

/// Sends for `time`, and returns the MB/s until the backend has confirmed all bytes.
fn send(mut stream: TcpStream, time: Duration) -> Result<f64> {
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

/// Two networks of ten run side by side, and are measured from their third to their seventh minute.
pub(in crate::lab) fn rest(world: &mut World) -> Result<Finding> {
    let services = "--service ssh=8080 --service web=8080,check=/healthz --dns 127.0.0.1:8600";
    for (first, flags) in [(1, services), (11, "")] {
        let mut flags = format!(
            "--no-mdns --topic t{first} --topic-secret correct-horse-battery-staple {flags}"
        );
        for host in first..first + 10 {
            Web::start(world, host)?;
            world.start(host, &flags.split_whitespace().collect::<Vec<_>>())?;
            if host == first {
                flags += &format!(" --bootstrap {}", world.reference(first)?);
            }
        }
        await_agreement(world, &(first..first + 10).collect::<Vec<_>>())?;
    }
    await_up(world, 1, 20)?;
    let bytes = |first| {
        (first..first + 10).map(|it| world.network().bytes_carried(it)).sum::<Result<u64>>()
    };
    sleep(Duration::from_secs(120));
    let before = [bytes(1)?, bytes(11)?];
    sleep(Duration::from_secs(300));
    let [with, without] =
        [bytes(1)? - before[0], bytes(11)? - before[1]].map(|it| it / 10 / 300 / 2);
    Ok(Finding::count((100 * with).div_ceil(without) as usize)
        .noting(format!("{with} and {without} B/s per node")))
}
