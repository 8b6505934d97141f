//! Open connections through stalls, pauses, outages and restarts.

use std::{
    io::{ErrorKind, Read, Write},
    net::TcpStream,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{Signal, known_faults::KnownFaults, project::capture, usage::Usage};

use super::{
    await_up, expect_reset, fails, office,
    sockets::{accept, connect, echo, forward, listen, ping, serve},
    until,
};
use crate::{report::Finding, world::World};

const OUTAGE: Duration = Duration::from_secs(120);
/// The age from which a connection between nodes survives an outage. Origin: iroh opens its second
/// path after 333 ms.
const ESTABLISHED: Duration = Duration::from_secs(1);
/// An outage in which all paths time out. Origin: iroh's timeouts of 15 and 30 s.
const SHORT_OUTAGE: Duration = Duration::from_secs(35);
/// Drops a host's traffic, also at a site, to which [`World::heal`] would not return it.
pub(super) const CUT: &str = "nft 'add table inet cut
    add chain inet cut i { type filter hook input priority 0; iifname != lo drop; }
    add chain inet cut o { type filter hook output priority 0; oifname != lo drop; }'";

/// Times round trips beside forty readers of 50 kB/s.
pub(crate) fn slow_readers(world: &mut World) -> Result<Finding> {
    serve(listen(world, 2, 7)?, echo);
    serve(listen(world, 2, 19)?, |mut it| {
        std::io::copy(&mut std::io::repeat(0), &mut it).map(drop)
    });
    office(world, &["", "service = ['echo=7', 'data=19,check=none']"])?;
    await_up(world, 1, 2)?;
    let _forwarders = [forward(world, 1, "7 echo")?, forward(world, 1, "19 data")?];
    let session = connect(world, 1, 7)?;
    ping(&session)?;
    let readers = (0..40).map(|_| connect(world, 1, 19)).collect::<Result<Vec<_>>>()?;
    let mut times = Vec::new();
    for _ in 0..100 {
        readers.iter().try_for_each(|mut it| it.read_exact(&mut [0; 10_000]))?;
        let start = Instant::now();
        ping(&session)?;
        times.push(start.elapsed());
        sleep(Duration::from_millis(200));
    }
    let known = KnownFaults::of("slow-readers");
    let is_fault = |(index, time): &(usize, &Duration)| {
        let result = match time.as_millis() {
            ..100 => Ok(()),
            100..400 => Err("delayed".to_owned()),
            _ => Err("stalled".to_owned()),
        };
        known.judge(format!("round trip {}", index + 1), result).is_err()
    };
    let (n_slow, first) = (times.iter().enumerate().filter(is_fault).count(), times[0]);
    times.sort();
    let note = format!("first {first:.1?}, median {:.1?}, worst {:.1?}", times[50], times[99]);
    Ok(Finding::count(n_slow).noting(note))
}

/// Stalls 1,000 connections in both directions, and then exceeds the limit.
pub(crate) fn stalls(world: &mut World) -> Result<Finding> {
    let backend = listen(world, 2, 9)?;
    office(world, &["", "service = 'raw=9,check=none'"])?;
    await_up(world, 1, 1)?;
    let forwarder = forward(world, 1, "9 raw")?;
    let usage = |host| Usage::of(world.pid(host)?).context("no usage");
    let (before, mut ends) = ([usage(1)?, usage(2)?], Vec::new());
    rlimit::increase_nofile_limit(4096)?;
    for _ in 0..1024 {
        ends.extend([connect(world, 1, 9)?, accept(&backend)?]);
    }
    let (stalled, idle) = ends.split_at(2000);
    fill(stalled)?;
    let after = [usage(1)?, usage(2)?];
    let growth = [0, 1].map(|n| (after[n].peak_kib - before[n].rss_kib) / 1024);
    super::transfer(&vec![1; 8 << 20], &idle[0], &idle[1])?;
    for _ in 0..300 {
        expect_reset(&connect(world, 1, 9)?)?;
    }
    forwarder.hear(&["too many open connections"])?;
    fails(world, 1, "connect n02 raw", 1, "too many open connections")?;
    drop(ends);
    until("there is room again", || {
        Ok(world.cli(2, &["drain", "raw", "--wait", "1"])?.1 == Some(0))
    })?;
    let n_over = growth.iter().filter(|it| **it > 128).count();
    let n_faults = n_over + super::costs::n_removed(world)?;
    Ok(Finding::count(n_faults).noting(format!("caller and host grow by {growth:?} MiB")))
}

/// Writes until no stream has taken a byte for a second.
fn fill(streams: &[TcpStream]) -> Result<()> {
    for stream in streams {
        stream.set_nonblocking(true)?;
        socket2::SockRef::from(stream).set_send_buffer_size(64 << 10)?;
    }
    let (data, mut last) = (vec![0; 64 << 10], Instant::now());
    while last.elapsed() < Duration::from_secs(1) {
        for mut stream in streams {
            match stream.write(&data) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                written => last = written.map(|_| Instant::now())?,
            }
        }
        sleep(Duration::from_millis(20));
    }
    Ok(())
}

pub(crate) fn outage_on_lan(world: &mut World) -> Result<Finding> {
    [2, 3].into_iter().try_for_each(|it| listen(world, it, 7).map(|it| serve(it, echo)))?;
    office(world, &["", "service = 'echo=7'", "service = 'echo=7'"])?;
    await_up(world, 1, 2)?;
    outage(world, 1)
}

/// Cuts the host off before the connection to it is [`ESTABLISHED`]. A session must not hang.
pub(crate) fn early_outage(world: &mut World) -> Result<Finding> {
    serve(listen(world, 2, 7)?, echo);
    office(world, &["", "service = 'echo=7'"])?;
    await_up(world, 1, 1)?;
    let _forwarder = forward(world, 1, "7 echo")?;
    let mut session = connect(world, 1, 7)?;
    ping(&session)?;
    capture(&mut world.shell(2, CUT))?;
    session.write_all(b"x")?;
    sleep(SHORT_OUTAGE);
    capture(&mut world.shell(2, "nft delete table inet cut"))?;
    let start = Instant::now();
    let outcome = match session.read_exact(&mut [0]) {
        Err(error) if error.kind() == ErrorKind::ConnectionReset => "was reset",
        result => result.map(|()| "resumed").context("the session hangs")?,
    };
    await_up(world, 1, 1)?;
    ping(&connect(world, 1, 7)?).context("a new session")?;
    Ok(Finding::took(start.elapsed()).noting(format!("the session {outcome}")))
}

/// Cuts host 2 off while the commands on `caller` are paused, and then restarts it after a crash.
/// Host 3 has another instance.
pub(super) fn outage(world: &mut World, caller: usize) -> Result<Finding> {
    let mut programs = [
        forward(world, caller, "70 echo --on n02")?,
        forward(world, caller, "71 echo --on n02,n03")?,
        world.start_dialogue(caller, "exec id-cli connect n02 echo")?,
    ];
    let (idle, mut busy) = (connect(world, caller, 70)?, connect(world, caller, 70)?);
    [&idle, &busy].into_iter().try_for_each(ping)?;
    let dialled = Instant::now();
    while dialled.elapsed() < ESTABLISHED {
        ping(&busy)?;
    }
    programs[2].write("before")?;
    programs[2].hear(&["before"])?;
    programs.iter().try_for_each(|it| it.signal(Signal::SIGSTOP))?;
    capture(&mut world.shell(2, CUT))?;
    let start = Instant::now();
    busy.write_all(b"x")?;
    (0..10).try_for_each(|_| anyhow::Ok(ping(&connect(world, caller, 71)?)?))?;
    let failover = start.elapsed() / 10;
    ensure!(failover < Duration::from_secs(1), "new connections take {failover:?}");
    sleep(OUTAGE.saturating_sub(start.elapsed()));
    capture(&mut world.shell(2, "nft delete table inet cut"))?;
    programs.iter().try_for_each(|it| it.signal(Signal::SIGCONT))?;
    let start = Instant::now();
    busy.read_exact(&mut [0]).and_then(|()| ping(&idle)).context("after the outage")?;
    let resumed = start.elapsed();
    programs[2].write("after")?;
    programs[2].hear(&["after"])?;

    world.kill(&[2]);
    world.start(2, &[])?;
    let start = Instant::now();
    expect_reset(&idle).context("after the host's restart")?;
    let note = format!("failover in {failover:.2?}, resumed after {resumed:.1?}");
    Ok(Finding::took(start.elapsed()).noting(note))
}
