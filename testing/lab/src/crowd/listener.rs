//! Starts a member's endpoint when it is dialled, since 50,000 endpoints would take 19 GB.
//!
//! A raw socket sees the first packets of a dial, which no socket receives yet. They are sent again once
//! the endpoint is bound.

use std::{collections::BTreeMap, io::Read, net::Ipv4Addr, thread, time::Duration};

use anyhow::{Context, Result};
use socket2::{Domain, Protocol, SockFilter, Socket, Type};
use tokio::{
    sync::mpsc,
    time::{Instant, timeout},
};

use super::{Shared, members, server};
use crate::farm;

/// How long an endpoint runs. Origin: twice the timeout of a dial.
const LIFETIME: Duration = Duration::from_secs(20);
/// How long it may then take to release its address. Origin: a guess.
const CLOSING: Duration = Duration::from_secs(5);
/// The offsets of the destination address, port and checksum in a UDP packet without IP options.
const ADDRESS: usize = 16;
const PORT: u32 = 22;
const CHECKSUM: usize = 26;
/// The protocol of a socket that sends whole IP packets.
const IPPROTO_RAW: i32 = 255;

/// Answers the dials of all members but the first, which has an endpoint of its own.
pub(super) async fn run(members: Shared) -> Result<()> {
    let resend = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::from(IPPROTO_RAW)));
    let resend = resend.context("raw sockets need a network namespace of their own")?;
    let (mut packets, mut bound_at) = (capture()?, BTreeMap::<u32, Instant>::new());
    while let Some((seen_at, mut packet)) = packets.recv().await {
        let Some(ip) = packet.get(ADDRESS..CHECKSUM + 2).and_then(<[u8]>::first_chunk::<4>) else {
            continue;
        };
        let number = members::number_at(Ipv4Addr::from(*ip)).filter(|number| *number > 0);
        let Some(number) = number else { continue };
        bound_at.retain(|_, at| at.elapsed() < LIFETIME + CLOSING);
        let key = members::key(number);
        if !bound_at.contains_key(&number) && members.lock().get(&key.public()).is_some() {
            // If the address is still in use, the caller retransmits.
            let Ok(endpoint) = farm::bind(key, members::addr(number), false).await else {
                continue;
            };
            bound_at.insert(number, Instant::now());
            let members = members.clone();
            tokio::spawn(async move {
                let _ = timeout(LIFETIME, server::serve(endpoint.clone(), members, drop)).await;
                endpoint.close().await;
            });
        }
        if bound_at.get(&number).is_some_and(|at| seen_at < *at) {
            // Loopback leaves the checksum unfinished, and zero means none.
            packet[CHECKSUM..CHECKSUM + 2].fill(0);
            resend.send_to(&packet, &members::addr(number).into())?;
        }
    }
    anyhow::bail!("the raw socket has failed")
}

/// Returns the UDP packets to the members, each with the time at which it was seen. Packets to the
/// first member would overflow the socket's buffer.
fn capture() -> Result<mpsc::Receiver<(Instant, Vec<u8>)>> {
    const LOAD_WORD: u16 = 0x20;
    const LOAD_HALF_WORD: u16 = 0x28;
    const JUMP_IF_EQUAL: u16 = 0x15;
    const RETURN: u16 = 0x06;
    let mut socket = Socket::new(Domain::IPV4, Type::RAW, Some(Protocol::UDP))?;
    socket.attach_filter(&[
        SockFilter::new(LOAD_HALF_WORD, 0, 0, PORT),
        SockFilter::new(JUMP_IF_EQUAL, 0, 3, members::PORT.into()),
        SockFilter::new(LOAD_WORD, 0, 0, ADDRESS as u32),
        SockFilter::new(JUMP_IF_EQUAL, 1, 0, members::FIRST_IP.to_bits()),
        SockFilter::new(RETURN, 0, 0, u32::MAX),
        SockFilter::new(RETURN, 0, 0, 0),
    ])?;
    let (sender, packets) = mpsc::channel(1024);
    thread::spawn(move || {
        let mut buffer = vec![0; usize::from(u16::MAX)];
        while let Ok(len) = socket.read(&mut buffer)
            && sender.blocking_send((Instant::now(), buffer[..len].to_vec())).is_ok()
        {}
    });
    Ok(packets)
}
