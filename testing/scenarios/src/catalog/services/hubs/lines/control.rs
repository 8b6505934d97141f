//! Checks the lab itself, without nodes: each fault drops the packets that a router would, and no
//! others.

use std::{
    fmt,
    io::{Read, Write},
    net::{SocketAddr, TcpStream, UdpSocket},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, project::capture, swarm::REST};
use socket2::{Domain, Socket, Type};

use super::{
    super::super::sockets::{echo, finish, listen, serve},
    FAULTS, Row, tabulate,
};
use crate::{
    catalog::PATIENCE,
    network::{Fault, addr},
    report::Finding,
    world::World,
};

/// The host whose line has the fault.
const NEAR: usize = 1;
const FAR: usize = 2;
/// The sizes of the IPv4 header together with that of UDP, and of TCP.
const UDP_HEADERS: u16 = 28;
const TCP_HEADERS: u16 = 40;
const MTU: u16 = 1500;
/// The packets that one system call sends, so that an offload can merge them.
const BURST: usize = 8;

/// Whether the hosts have plain veths, as with netem, or the lab's default wires.
#[derive(Debug, Clone, Copy)]
struct Cell {
    is_plain: bool,
}

pub(crate) fn run(world: &mut World) -> Result<Finding> {
    let cells = [false, true].map(|is_plain| Cell { is_plain });
    Ok(tabulate(&[], world.play_cells(&cells, 2, set_up, play)?))
}

fn set_up(world: &mut World, cell: Cell) -> Result<()> {
    if cell.is_plain {
        world.remove_latency()?;
    }
    [NEAR, FAR].into_iter().try_for_each(|host| world.network().meter(host))?;
    serve(listen(world, FAR, 7)?, echo);
    Ok(())
}

fn play(world: &mut World, _: Cell) -> Result<Row> {
    let mut row = Row::default();
    for fault in FAULTS {
        let sizes = match fault {
            Fault::Above(limit) | Fault::UdpAbove(limit) => vec![limit, limit + 1],
            _ => vec![MTU],
        };
        for size in sizes {
            // Whether inbound UDP, outbound UDP and TCP pass.
            let expected = match fault {
                Fault::UdpIn => [false, true, true],
                Fault::UdpOut => [true, false, true],
                Fault::UdpBoth => [false, false, true],
                Fault::Tcp => [true, true, false],
                Fault::Above(limit) => [size <= limit; 3],
                Fault::UdpAbove(limit) => [size <= limit, size <= limit, true],
            };
            world.network().set_fault(NEAR, Some(fault))?;
            let seen =
                [udp(world, FAR, NEAR, size)?, udp(world, NEAR, FAR, size)?, tcp(world, size)?];
            if seen != expected {
                row.violations.push(format!("{fault}, {size} bytes: {seen:?}, not {expected:?}"));
            }
        }
    }
    Ok(row)
}

/// Sends a burst of packets of `size` with segmentation offload, as QUIC does. Returns whether
/// they pass.
fn udp(world: &World, from: usize, to: usize, size: u16) -> Result<bool> {
    let socket = finish(world.network().thread(to, || Ok(UdpSocket::bind("0.0.0.0:0")?)))?;
    socket.set_nonblocking(true)?;
    let (len, port) = (usize::from(size - UDP_HEADERS), socket.local_addr()?.port());
    // 17:103 is the socket option `UDP_SEGMENT`.
    let script = format!(
        "socat -u -b {0} OPEN:/dev/zero,readbytes={0} UDP:{1}:{port},setsockopt-int=17:103:{len}",
        BURST * len,
        addr(to)
    );
    let before = world.network().traffic(NEAR)?.n_dropped;
    capture(&mut world.shell(from, &script))?;
    let mut n_received = 0;
    await_fate(world, before, || {
        while let Ok(n) = socket.recv(&mut [0; 1 << 14]) {
            ensure!(n == len, "a datagram has {n} bytes instead of {len}");
            n_received += 1;
        }
        Ok(n_received == BURST)
    })
}

/// Echoes a burst of TCP packets of `size`, and returns whether they pass.
fn tcp(world: &World, size: u16) -> Result<bool> {
    let new = || Ok(Socket::new(Domain::IPV4, Type::STREAM, None)?);
    let socket = finish(world.network().thread(NEAR, new))?;
    socket.set_tcp_mss((size - TCP_HEADERS).into())?;
    // Retransmissions of a closed socket would count as drops of the next probe.
    socket.set_linger(Some(Duration::ZERO))?;
    socket.set_nonblocking(true)?;
    let before = world.network().traffic(NEAR)?.n_dropped;
    // The handshake is still in progress when this returns.
    let _ = socket.connect(&SocketAddr::new(addr(FAR).parse()?, 7).into());
    let (mut stream, data) = (TcpStream::from(socket), vec![0; BURST * usize::from(size)]);
    let (mut n_sent, mut n_received) = (0, 0);
    await_fate(world, before, || {
        n_sent += stream.write(&data[n_sent..]).unwrap_or(0);
        n_received += stream.read(&mut [0; 1 << 14]).unwrap_or(0);
        Ok(n_received == data.len())
    })
}

/// Waits until all packets have arrived, or the line has dropped more than `n_dropped`. Returns
/// whether they have arrived without a drop.
fn await_fate(
    world: &World,
    n_dropped: u64,
    mut have_arrived: impl FnMut() -> Result<bool>,
) -> Result<bool> {
    let fate = poll(Instant::now() + PATIENCE, REST, || {
        let have_arrived = have_arrived()?;
        let has_dropped = world.network().traffic(NEAR)?.n_dropped > n_dropped;
        Ok((have_arrived || has_dropped).then_some(!has_dropped))
    })?;
    fate.context("the packets neither arrive nor are dropped")
}

impl fmt::Display for Cell {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_plain { "plain-wires" } else { "delayed-wires" })
    }
}
