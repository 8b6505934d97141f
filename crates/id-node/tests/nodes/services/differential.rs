//! Generated scripts of writes, pauses, half-closes and resets, which must give each end the same
//! bytes and the same ending through `forward` as on a direct connection.
#![cfg(target_os = "linux")]

use std::{io, net::Shutdown, ops::Range, time::Duration};

use futures::{StreamExt, stream};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use socket2::SockRef;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{ReadHalf, WriteHalf},
    },
    sync::{Mutex, SetOnce},
    time::sleep,
};

use super::office::{Host, backend, pair};
use crate::lab::{awaited, lab};

/// The length after which the data repeats. Origin: a prime.
const PERIOD: usize = 65_521;

/// The behaviour of one end, which reads and writes at the same time.
#[derive(Debug)]
struct Script {
    /// The length of each write, and the pause before it.
    writes: Vec<(usize, Duration)>,
    /// The pause before the first read.
    read_pause: Duration,
    /// Whether it writes only after the peer's half-close.
    responds: bool,
    half_closes: bool,
    abort: Option<Abort>,
}

/// A close before the peer has finished.
#[derive(Debug, Clone, Copy)]
struct Abort {
    n_read: usize,
    /// Whether the reset comes from unread input, instead of `SO_LINGER`.
    is_implicit: bool,
}

#[derive(Debug, PartialEq, Eq)]
struct Observation {
    n_read: usize,
    ending: Ending,
}

#[derive(Debug, PartialEq, Eq)]
enum Ending {
    Aborted,
    Finished,
    Reset,
}

fn generate(seed: u64) -> [Script; 2] {
    let rng = &mut StdRng::seed_from_u64(seed);
    let pause = |rng: &mut StdRng| match rng.random_range(0..200) {
        // Long enough for a sender to return its credit.
        0 => Duration::from_millis(2500),
        1..60 => Duration::from_millis(rng.random_range(1..30)),
        _ => Duration::ZERO,
    };
    let mut scripts = [(); 2].map(|()| {
        let write = |rng: &mut StdRng| {
            let max =
                [1, 100, 100, 5000, 40_000, 40_000, 200_000, 1_500_000][rng.random_range(0..8)];
            (rng.random_range(1..=max), pause(rng))
        };
        let writes = (0..rng.random_range(0..5)).map(|_| write(rng)).collect();
        let read_pause = pause(rng).min(Duration::from_millis(200));
        Script { writes, read_pause, responds: false, half_closes: true, abort: None }
    });
    let side = rng.random_range(0..2);
    let n_offered = scripts[1 - side].writes.iter().map(|it| it.0).sum();
    if rng.random_bool(0.4) {
        scripts[side].responds = rng.random();
    } else {
        let n_read = [0, n_offered, rng.random_range(0..=n_offered)][rng.random_range(0..3)];
        let is_implicit = n_read < n_offered && rng.random();
        scripts[side].abort = Some(Abort { n_read, is_implicit });
        scripts[side].half_closes = rng.random_bool(0.3);
        scripts[1 - side].half_closes = rng.random();
    }
    scripts
}

/// Runs one end. The two cells are set once this end, and its peer, have stopped reading.
async fn play(
    script: &Script,
    mut socket: TcpStream,
    data: &[u8],
    [has_read, peer_has_read]: [&SetOnce<()>; 2],
) -> Observation {
    let (mut input, mut output) = socket.split();
    let read = async {
        let result = read(script, &mut input, data).await;
        has_read.set(()).unwrap();
        result
    };
    let write = async {
        if script.responds {
            has_read.wait().await;
        }
        write(script, &mut output, data).await
    };
    let ((n_read, read), written) = tokio::join!(read, write);
    if let Some(Abort { is_implicit, .. }) = script.abort {
        read.and(written).unwrap();
        // A reset discards an unsent FIN, so even a direct connection could end either way.
        if script.half_closes {
            peer_has_read.wait().await;
        }
        match is_implicit {
            true => assert_eq!(socket.peek(&mut [0]).await.unwrap(), 1),
            false => SockRef::from(&socket).set_linger(Some(Duration::ZERO)).unwrap(),
        }
        return Observation { n_read, ending: Ending::Aborted };
    }
    // The kernel reports a reset to either a read or a write.
    let is_reset = [read, written]
        .iter()
        .any(|it| it.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::ConnectionReset));
    // The peer has aborted, so writes must fail, even after its half-close.
    while !script.half_closes && socket.write_all(data).await.is_ok() {}
    Observation { n_read, ending: if is_reset { Ending::Reset } else { Ending::Finished } }
}

/// Reads and verifies the data, and returns its length and ending.
async fn read(script: &Script, input: &mut ReadHalf<'_>, data: &[u8]) -> (usize, io::Result<()>) {
    let limit = script.abort.map_or(usize::MAX, |it| it.n_read);
    let (mut n_read, mut buffer) = (0, vec![0; PERIOD]);
    sleep(script.read_pause).await;
    while n_read < limit {
        match input.read(&mut buffer[..PERIOD.min(limit - n_read)]).await {
            Ok(0) => break,
            Ok(len) => {
                assert!(buffer[..len] == data[n_read % PERIOD..][..len], "wrong data at {n_read}");
                n_read += len;
            }
            Err(error) => return (n_read, Err(error)),
        }
    }
    (n_read, Ok(()))
}

async fn write(script: &Script, output: &mut WriteHalf<'_>, data: &[u8]) -> io::Result<()> {
    let mut n_written = 0;
    for &(len, pause) in &script.writes {
        if !pause.is_zero() {
            sleep(pause).await;
        }
        let end = n_written + len;
        while n_written < end {
            let len = PERIOD.min(end - n_written);
            n_written += output.write(&data[n_written % PERIOD..][..len]).await?;
        }
    }
    let socket = SockRef::from(output.as_ref());
    if script.abort.is_some() {
        // A reset discards unsent data, which would make the result depend on timing.
        socket.set_tcp_notsent_lowat(1)?;
        TcpStream::from_std(socket.try_clone()?.into())?.writable().await?;
    }
    if script.half_closes { socket.shutdown(Shutdown::Write) } else { Ok(()) }
}

async fn compare(seeds: Range<u64>) {
    lab(async |lab| {
        let (backend, spec) = backend("raw").await;
        let host = Host::start(lab, &[spec], &[]).await;
        let caller = Host::start(lab, &[], &[&host.node]).await;
        let (remote, own) = (caller.forward("raw").await, host.forward("raw").await);
        let (direct, backend) = (backend.local_addr().unwrap(), Mutex::new(backend));
        let mut period = vec![0_u8; PERIOD];
        StdRng::seed_from_u64(0).fill(&mut period[..]);
        let data = period.repeat(2);
        let run = async |seed, addr| {
            let ([one, other], [client, server]) =
                (generate(seed), pair(addr, &*backend.lock().await).await);
            let [a, b] = &[SetOnce::new(), SetOnce::new()];
            let both = async {
                tokio::join!(play(&one, client, &data, [a, b]), play(&other, server, &data, [b, a]))
            };
            awaited(&format!("seed {seed}"), both).await
        };
        let check = async |seed| {
            let all = tokio::join!(run(seed, direct), run(seed, remote.addr), run(seed, own.addr));
            assert_eq!((&all.1, &all.2), (&all.0, &all.0), "seed {seed}: {:#?}", generate(seed));
        };
        stream::iter(seeds).for_each_concurrent(16, &check).await;
    })
    .await;
}

#[tokio::test]
async fn forward_equals_a_direct_connection() {
    compare(0..200).await;
}

#[tokio::test]
#[ignore = "long"]
async fn forward_equals_a_direct_connection_in_many_scripts() {
    compare(200..800).await;
}
