//! Finds the largest packet that reaches a node.
//!
//! A node responds to a datagram with an unknown QUIC version by a short Version Negotiation packet
//! (RFC 9000, 6.1), which repeats the sender's connection id. That id names the probe. All sizes are
//! those of whole IP packets, like an MTU.

use std::{
    io::{self, ErrorKind},
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use noq::udp::UdpSocketState;
use serde::{Deserialize, Serialize};
use tokio::{
    net::UdpSocket,
    time::{Instant, timeout_at},
};

use super::PROBE_TIME;
use crate::net::arrivals::Nonce;

/// The largest size that is tested. Origin: Ethernet's MTU.
pub(super) const FULL: u16 = 1500;
/// The smallest size. Origin: its payload is longer than the response, over IPv6 too.
const SMALL: u16 = 128;
/// The sizes of a round, relative to the largest that has passed. Origin: the digits of base 4, so
/// that five rounds find any multiple of 4.
const STEPS: [u16; 13] = [1024, 768, 512, 256, 192, 128, 64, 48, 32, 16, 12, 8, 4];
/// The rounds without a gain after which the result stands. Origin: at 5 % loss each way, one result
/// in a thousand is then 4 bytes short.
const N_CONFIRMATIONS: u8 = 3;
/// The length of a round, beyond two round trips. Origin: a guess.
const ROUND_TIME: Duration = Duration::from_millis(250);
/// How long a round lasts after its last probe's response. Origin: a guess at a line's jitter.
const REORDER_TIME: Duration = Duration::from_millis(50);
/// The time after which no further round starts. Origin: twelve rounds of 600 ms.
const SEARCH_TIME: Duration = Duration::from_secs(8);
/// A long header with a version that is reserved to force a negotiation (RFC 9000, 15).
const HEADER: [u8; 5] = [0xc0, 0x1a, 0x2a, 0x3a, 0x4a];

/// The result of the probes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Sizes {
    /// The time of the first round trip, if there was one.
    pub(super) rtt: Option<Duration>,
    /// The largest size that passes, if the search has ended.
    pub(super) largest: Option<u16>,
    /// Whether the interface or a router has reported a probe as too large.
    pub(super) is_reported: bool,
    /// Whether this machine has refused to send a small probe.
    pub(super) is_denied: bool,
}

/// The choice of sizes. Sans-IO.
///
/// A round ends with a *control*, whose size is known to pass. Only a round whose control returns
/// counts against the larger sizes, so an outage or a full queue does not look like a limit.
#[derive(Debug)]
struct Search {
    largest: u16,
    control: u16,
    n_confirmations: u8,
}

impl Search {
    fn new() -> Self {
        Self { largest: 0, control: SMALL, n_confirmations: 0 }
    }

    /// Returns the sizes of the next round.
    fn round(&self) -> Vec<u16> {
        if self.largest == 0 {
            return vec![FULL, SMALL];
        }
        let steps = STEPS.iter().map(|step| self.control + step).filter(|size| *size < FULL);
        [FULL, FULL].into_iter().chain(steps).chain([self.control]).collect()
    }

    fn on_response(&mut self, size: u16) {
        self.largest = self.largest.max(size.min(FULL));
    }

    /// Ends a round, and returns the result if it stands.
    fn end_round(&mut self, has_control: bool) -> Option<u16> {
        if self.largest > self.control {
            (self.control, self.n_confirmations) = (self.largest, 0);
        } else if has_control {
            self.n_confirmations += 1;
        }
        (self.largest == FULL || self.n_confirmations >= N_CONFIRMATIONS).then_some(self.largest)
    }
}

/// Returns the length of the IP and UDP headers.
pub(super) fn overhead(addr: SocketAddr) -> u16 {
    if addr.is_ipv4() { 28 } else { 48 }
}

/// Measures the way to `addr`, from a temporary port of `local`.
pub(super) async fn measure(local: IpAddr, addr: SocketAddr) -> Sizes {
    let mut sizes = Sizes::default();
    let Ok(socket) = open(local, addr).await else { return sizes };
    let (nonce, started, mut search) = (rand::random(), Instant::now(), Search::new());
    let (mut sent_at, mut buffer) = (Vec::new(), vec![0; 4096]);
    for round in 0..=u8::MAX {
        sent_at.push(Instant::now());
        for size in search.round() {
            let probe = probe(nonce, round, size, addr);
            // A send may instead return the ICMP error of an earlier probe.
            for _ in 0..2 {
                let Err(error) = socket.send(&probe).await else { break };
                sizes.is_denied |= size == SMALL && error.kind() == ErrorKind::PermissionDenied;
                sizes.is_reported |= is_too_large(&error);
            }
        }
        let mut deadline = Instant::now() + ROUND_TIME + 2 * sizes.rtt.unwrap_or_default();
        let mut has_control = false;
        while search.largest < FULL
            && let Ok(received) = timeout_at(deadline, socket.recv(&mut buffer)).await
        {
            sizes.is_reported |= received.as_ref().is_err_and(is_too_large);
            for (of_round, size) in responses(&buffer[..received.unwrap_or(0)], nonce) {
                let Some(sent_at) = sent_at.get(usize::from(of_round)) else { continue };
                sizes.rtt.get_or_insert(sent_at.elapsed());
                search.on_response(size);
                if (of_round, size) == (round, search.control) {
                    (has_control, deadline) = (true, deadline.min(Instant::now() + REORDER_TIME));
                }
            }
        }
        sizes.largest = search.end_round(has_control);
        let time = if sizes.rtt.is_some() { SEARCH_TIME } else { PROBE_TIME };
        if sizes.largest.is_some() || started.elapsed() >= time {
            break;
        }
    }
    sizes
}

/// Returns whether ICMP reports the port as closed. The caller sets the timeout.
pub(super) async fn is_refused(local: IpAddr, addr: SocketAddr) -> bool {
    let exchange = async {
        let socket = open(local, addr).await?;
        socket.send(&probe(rand::random(), 0, SMALL, addr)).await?;
        socket.recv(&mut [0; SMALL as usize]).await
    };
    exchange.await.is_err_and(|it| is_closed(&it))
}

/// Opens a socket that, like QUIC's, does not fragment.
async fn open(local: IpAddr, addr: SocketAddr) -> io::Result<UdpSocket> {
    let socket = UdpSocket::bind((local, 0)).await?;
    UdpSocketState::new((&socket).into())?;
    socket.connect(addr).await?;
    Ok(socket)
}

fn is_closed(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::ConnectionRefused | ErrorKind::ConnectionReset)
}

/// `EMSGSIZE` has no `ErrorKind`, and another number on each system.
fn is_too_large(error: &io::Error) -> bool {
    use ErrorKind::{HostUnreachable, NetworkDown, NetworkUnreachable, PermissionDenied};
    let kind = error.kind();
    !is_closed(error)
        && !matches!(kind, HostUnreachable | NetworkDown | NetworkUnreachable | PermissionDenied)
}

/// Returns the datagram of a packet of `size` bytes.
fn probe(nonce: Nonce, round: u8, size: u16, to: SocketAddr) -> Vec<u8> {
    let source = [&nonce[..], &[round], &size.to_be_bytes()].concat();
    let mut datagram = [&HEADER[..], &[8], &[0; 8], &[source.len() as u8], &source].concat();
    datagram.resize(usize::from(size - overhead(to)), 0);
    datagram
}

/// Returns the round and size of each response. The kernel may have joined several datagrams.
fn responses(received: &[u8], nonce: Nonce) -> impl Iterator<Item = (u8, u16)> {
    received.array_windows().filter_map(move |&[ref id @ .., round, high, low]: &[u8; 11]| {
        (*id == nonce).then_some((round, u16::from_be_bytes([high, low])))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result and the number of rounds on a line that loses the probes for which
    /// `is_lost` is true, given their round and position.
    fn search(limit: u16, is_lost: impl Fn(usize, usize) -> bool) -> Option<(u16, usize)> {
        let mut search = Search::new();
        (1..=30).find_map(|round| {
            let sent = search.round().into_iter().enumerate();
            let passed = sent.filter(|(at, size)| *size <= limit && !is_lost(round, *at));
            let passed: Vec<_> = passed.map(|it| it.1).collect();
            passed.iter().for_each(|size| search.on_response(*size));
            Some((search.end_round(passed.contains(&search.control))?, round))
        })
    }

    #[test]
    fn search_finds_every_limit_in_few_rounds() {
        assert_eq!(search(9000, |_, _| false), Some((FULL, 1)));
        for limit in SMALL..FULL {
            let (largest, n_rounds) = search(limit, |_, _| false).unwrap();
            assert!(largest == limit / 4 * 4 && n_rounds <= 10, "{limit}: {largest}, {n_rounds}");
        }
    }

    #[test]
    fn outage_and_loss_are_no_limit() {
        assert_eq!(search(FULL, |round, at| round > 1 || at == 0), None);
        assert_eq!(search(FULL, |round, at| round < 5 && at < 2).unwrap().0, FULL);
        assert_eq!(search(1280, |round, at| (round + at) % 3 == 0).unwrap().0, 1280);
    }

    proptest::proptest! {
        #[test]
        fn responses_are_found_among_any_bytes(noise: Vec<u8>, round: u8, size in SMALL..=FULL) {
            let probe = probe(*b"ABCDEFGH", round, size, ([127, 0, 0, 1], 1).into());
            let received = [&noise[..], &probe, &noise, &probe].concat();
            let found: Vec<_> = responses(&received, *b"ABCDEFGH").collect();
            assert_eq!(found, [(round, size); 2]);
        }
    }
}
