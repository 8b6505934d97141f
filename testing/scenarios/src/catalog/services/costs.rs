//! The throughput of `forward`.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use id_harness::{figures::runs, project::capture};

use super::{
    await_up, office,
    sockets::{connect, forward, listen, serve},
    ssh::{SSH, SSHD},
    until,
};
use crate::{network::addr, report::Finding, world::World};

const N_RUNS: usize = 5;
const SEND_TIME: Duration = Duration::from_secs(3);
/// Origin: six failure timeouts.
const SATURATE_TIME: Duration = Duration::from_secs(30);

pub(super) fn n_removed(world: &World) -> Result<usize> {
    world.running().into_iter().map(|host| Ok(world.logged(host, "peer_removed")?.len())).sum()
}

/// One stream from host 1 to a backend on host 2, over a link without delay.
pub(crate) fn throughput(world: &mut World) -> Result<Finding> {
    world.remove_latency()?;
    serve(listen(world, 2, 9)?, count);
    office(world, &["", "service = 'sink=9'"])?;
    await_up(world, 1, 1)?;
    capture(&mut world.shell(1, "ssh-keygen -q -t ed25519 -N '' -f key; touch ssh_config"))?;
    let _sshd = world.start_shell(2, &SSHD.replace("127.0.0.1", "0.0.0.0"))?;
    until("sshd listens", || Ok(connect(world, 2, 2222).is_ok()))?;
    let ssh = format!("exec {SSH} -c aes128-gcm@openssh.com -NL 9001:127.0.0.1:9 -p 2222");
    let _tunnels =
        [forward(world, 1, "9000 sink")?, world.start_shell(1, &format!("{ssh} {}", addr(2)))?];
    until("ssh listens", || Ok(connect(world, 1, 9001).is_ok()))?;
    let rate = |port| send(connect(world, 1, port)?, SEND_TIME);
    let (ours, theirs): (Vec<_>, Vec<_>) =
        (0..N_RUNS).map(|_| Ok((rate(9000)?, rate(9001)?))).collect::<Result<_>>()?;
    send(connect(world, 1, 9000)?, SATURATE_TIME)?;
    let theirs = format!("`ssh -L`: {}", runs(theirs, 0));
    let row = ["one stream through `forward`, MB/s".to_owned(), runs(ours, 0), theirs];
    Ok(Finding::count(n_removed(world)?).with_rows([row]))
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
