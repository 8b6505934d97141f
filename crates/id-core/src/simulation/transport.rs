//! A model of the QUIC connections between neighbours: packets, acknowledgements, loss and
//! retransmission. It yields the counters that the real failure detector reads.

use std::{collections::VecDeque, time::Duration};

use rand::RngExt;

use super::{Id, Message, Network, SimEvent, World};
use crate::{
    failure_detector::LinkCounters,
    gossip::{MAX_QUEUED, wire::PING},
};

/// Bytes of a packet without frames: IPv4, UDP, QUIC's short header and the authentication tag.
const PACKET_BYTES: u64 = 20 + 8 + 10 + 16;
/// Bytes per gossip frame: its length prefix, and the header of a `STREAM` frame.
const FRAME_BYTES: u64 = 4 + 6;
/// Bytes of a packet with only an `ACK` frame.
const ACK_BYTES: u64 = PACKET_BYTES + 10;
/// QUIC's `max_ack_delay`.
const ACK_DELAY: Duration = Duration::from_millis(25);
/// The longest gap between two retransmissions. Origin: noq, iroh's QUIC implementation, has this
/// limit.
pub(super) const MAX_PTO: Duration = Duration::from_secs(2);
/// The initial retransmission timeout of a handshake packet, which doubles with each loss. Origin:
/// it follows from QUIC's initial round-trip estimate of 333 ms.
const HANDSHAKE_PTO: Duration = Duration::from_secs(1);
/// Packets of a handshake that must all arrive.
const HANDSHAKE_PACKETS: usize = 3;
/// The idle timeout of a path. Origin: iroh.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(15);

/// The faults of one node.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Faults {
    /// Until when the process is stopped. Its socket buffers the packets.
    pub(super) paused_until: Duration,
    /// The number of processes that share the node's processor, or zero if its processor time is
    /// unlimited.
    pub(super) n_processes_per_cpu: u32,
    /// The processor time that the node has used since it was last throttled.
    pub(super) debt: Duration,
    pub(super) throttled_until: Duration,
    /// Whether it receives no packets.
    pub(super) is_deaf: bool,
    /// The additional delay of the packets that it sends.
    pub(super) delay: Duration,
    /// The loss rate of its packets, in both directions.
    pub(super) loss: f64,
    /// Bit sets with one bit per one-way block. A packet is dropped if its sender's `blocked_from`
    /// and its receiver's `blocked_to` have a bit in common.
    pub(super) blocked_from: usize,
    pub(super) blocked_to: usize,
}

impl Faults {
    pub(super) fn runs_at(&self) -> Duration {
        self.paused_until.max(self.throttled_until)
    }
}

/// One end of a connection.
#[derive(Debug, Default)]
pub(super) struct End {
    is_closed: bool,
    /// Whether packets no longer reach this end, after a crash or a change of address.
    is_broken: bool,
    opened_at: Duration,
    counters: LinkCounters,
    /// Future increments of `counters`, in order of time.
    arriving: VecDeque<(Duration, LinkCounters)>,
    /// The frames that the peer has not received.
    undelivered: Vec<Message>,
    /// The bytes of all frames that it has not acknowledged.
    unacknowledged: u64,
    /// Lost packets that no acknowledgement has revealed yet.
    n_dropped: u64,
    n_timeouts: u32,
    /// When the retransmission timer expires.
    retransmit_at: Option<Duration>,
    /// When the last acknowledged packet was sent. Frames sent at that same instant are added to
    /// that packet.
    sent_at: Option<Duration>,
    /// When the last packet sent by this end arrives at the peer, and in `heard_at` when the peer's
    /// last packet arrives here.
    arrives_at: Duration,
    heard_at: Duration,
}

impl End {
    pub(super) fn new(now: Duration) -> Self {
        Self { opened_at: now, heard_at: now, arrives_at: now, ..Self::default() }
    }

    fn receive(&mut self, at: Duration, increment: LinkCounters) {
        self.heard_at = self.heard_at.max(at);
        self.arriving.push_back((self.heard_at, increment));
    }
}

impl Network {
    /// Silently ends the paths of a node's connections.
    pub(super) fn break_links(&mut self, id: Id) {
        let own = self.nodes[id].links.open().map(|(_, link)| link);
        for link in own.chain(self.nodes.iter().flat_map(|node| node.links.to(id))) {
            self.ends[link as usize].iter_mut().for_each(|end| end.is_broken = true);
        }
    }

    /// Returns whether `peer` has a working connection to `id`.
    pub(super) fn are_linked(&self, id: Id, peer: Id) -> bool {
        let works = |end: &End| !end.is_broken && !end.is_closed;
        self.nodes[peer].links.to(id).is_some_and(|it| self.ends[it as usize].iter().all(works))
    }
}

impl World<'_> {
    /// Returns the age of this node's end, unless it is closed.
    pub(super) fn link_age(&mut self, peer: Id, link: u64) -> Option<Duration> {
        let now = self.now();
        let end = self.end(self.me, peer, link);
        (!end.is_closed).then(|| now.saturating_sub(end.opened_at))
    }

    fn end(&mut self, of: Id, peer: Id, link: u64) -> &mut End {
        &mut self.network.ends[link as usize][usize::from(of > peer)]
    }

    /// Returns the counters of this node's end.
    pub(super) fn counters(&mut self, peer: Id, link: u64) -> LinkCounters {
        let now = self.now();
        let end = self.end(self.me, peer, link);
        let n_arrived = end.arriving.partition_point(|(at, _)| *at <= now);
        for (_, new) in end.arriving.drain(..n_arrived) {
            end.counters.received += new.received;
            end.counters.acks += new.acks;
            end.counters.lost += new.lost;
            if new.acks > 0 {
                end.counters.rtt = (end.counters.rtt * 7 + new.rtt) / 8;
            }
        }
        end.counters
    }

    pub(super) fn send(&mut self, peer: Id, link: u64, message: Message) {
        let now = self.now();
        let (len, end) = (message.len() as u64 + FRAME_BYTES, self.end(self.me, peer, link));
        if end.undelivered.len() >= MAX_QUEUED {
            return;
        }
        let shares_packet = end.sent_at == Some(now);
        // A ping has no effect on the peer's mesh.
        end.undelivered.extend((message != PING).then_some(message));
        if shares_packet {
            self.counts().bytes += len;
            return self.deliver(peer, link);
        }
        end.unacknowledged += len;
        self.transmit(peer, link);
    }

    /// Handles the retransmission timer. Returns `false` if the connection has timed out.
    pub(super) fn retransmit(&mut self, peer: Id, link: u64) -> bool {
        let now = self.now();
        let end = self.end(self.me, peer, link);
        if end.retransmit_at.is_some() && now >= end.heard_at + IDLE_TIMEOUT {
            end.is_closed = true;
            return false;
        }
        if end.retransmit_at.is_none_or(|at| now < at) {
            return true;
        }
        end.n_timeouts += 1;
        // A probe timeout sends two packets.
        self.transmit(peer, link);
        if self.end(self.me, peer, link).retransmit_at.is_some() {
            self.transmit(peer, link);
        }
        true
    }

    /// Sends one packet with all unacknowledged frames, and decides its fate and that of its
    /// acknowledgement.
    fn transmit(&mut self, peer: Id, link: u64) {
        let (me, now) = (self.me, self.now());
        let theirs = self.end(peer, me, link);
        let is_open = !theirs.is_closed && !theirs.is_broken && self.network.nodes[peer].is_alive;
        let arrival = self.arrival_time(me, peer, now).filter(|_| is_open);
        let end = self.end(me, peer, link);
        end.counters.sent += 1;
        let len = PACKET_BYTES + end.unacknowledged;
        self.counts().bytes += len;
        let Some(arrival) = arrival else {
            self.end(me, peer, link).n_dropped += 1;
            return self.arm_timer(peer, link);
        };
        let end = self.end(me, peer, link);
        end.arrives_at = end.arrives_at.max(arrival);
        let arrival = end.arrives_at;
        self.deliver(peer, link);
        self.counts().bytes += ACK_BYTES;
        let theirs = self.end(peer, me, link);
        theirs.receive(arrival, LinkCounters { received: 1, ..LinkCounters::default() });
        theirs.counters.sent += 1;
        let Some(acknowledged) = self.arrival_time(peer, me, arrival + ACK_DELAY) else {
            self.end(peer, me, link).n_dropped += 1;
            return self.arm_timer(peer, link);
        };
        let end = self.end(me, peer, link);
        let lost = std::mem::take(&mut end.n_dropped);
        end.receive(
            acknowledged,
            LinkCounters {
                received: 1,
                acks: 1,
                lost,
                rtt: acknowledged - now,
                ..Default::default()
            },
        );
        (end.unacknowledged, end.n_timeouts) = (0, 0);
        (end.retransmit_at, end.sent_at) = (None, Some(now));
    }

    fn arm_timer(&mut self, peer: Id, link: u64) {
        let (now, pto) = (self.now(), self.latency(peer) * 3 + ACK_DELAY);
        let end = self.end(self.me, peer, link);
        let after = (pto * (1 << end.n_timeouts.min(8))).min(MAX_PTO);
        if end.retransmit_at.replace(now + after) != Some(now + after) {
            self.schedule(after, SimEvent::Retransmit { peer, link });
        }
    }

    /// Delivers the waiting frames with the last packet.
    fn deliver(&mut self, peer: Id, link: u64) {
        let from = self.me;
        let end = self.end(from, peer, link);
        let (at, messages) = (end.arrives_at, std::mem::take(&mut end.undelivered));
        for message in messages {
            self.network.schedule_at(at, peer, SimEvent::Message { from, link, message });
        }
    }

    /// Closes this end. The last frames and the close are exempt from random packet loss.
    pub(super) fn close(&mut self, peer: Id, link: u64, is_outdated: bool) {
        let (me, arrival) = (self.me, self.now() + self.latency(peer));
        let end = self.end(me, peer, link);
        (end.is_closed, end.arrives_at) = (true, end.arrives_at.max(arrival));
        let at = end.arrives_at;
        if !end.is_broken && self.carries(me, peer) {
            self.deliver(peer, link);
            self.network.schedule_at(at, peer, SimEvent::Closed { peer: me, link, is_outdated });
        }
    }

    /// Returns whether packets can pass in this direction.
    pub(super) fn carries(&self, from: Id, to: Id) -> bool {
        let network = &self.network;
        let (sender, receiver) = (&network.faults[from], &network.faults[to]);
        network.nodes[to].is_alive
            && network.are_connected(from, to)
            && !receiver.is_deaf
            && sender.blocked_from & receiver.blocked_to == 0
    }

    /// Returns when a packet that is sent at `at` is received, unless it is lost.
    fn arrival_time(&mut self, from: Id, to: Id, at: Duration) -> Option<Duration> {
        let is_lost = !self.carries(from, to) || self.loses_packet(from, to);
        let latency = self.latency(if from == self.me { to } else { from });
        let faults = &self.network.faults;
        (!is_lost).then(|| (at + latency + faults[from].delay).max(faults[to].runs_at()))
    }

    fn loses_packet(&mut self, from: Id, to: Id) -> bool {
        let network = &mut self.network;
        let loss = network.loss.max(network.faults[from].loss).max(network.faults[to].loss);
        loss > 0.0 && network.rng.random_bool(loss)
    }

    /// Returns how long a new connection with `n_flights` one-way trips takes, or `None` if that
    /// exceeds `timeout`.
    pub(super) fn handshake(
        &mut self,
        peer: Id,
        n_flights: u32,
        timeout: Duration,
    ) -> Option<Duration> {
        let faults = [self.me, peer].map(|id| self.network.faults[id]);
        let mut took = (self.latency(peer) + (faults[0].delay + faults[1].delay) / 2) * n_flights
            + faults[1].runs_at().saturating_sub(self.now());
        let mut pto = HANDSHAKE_PTO;
        while took <= timeout && (0..HANDSHAKE_PACKETS).any(|_| self.loses_packet(self.me, peer)) {
            (took, pto) = (took + pto, (pto * 2).min(MAX_PTO));
        }
        (took <= timeout && self.can_dial(peer)).then_some(took)
    }
}
