//! The crowd's table, and the statements of its members.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{Ipv4Addr, SocketAddr},
    ops::Bound::{Excluded, Unbounded},
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use id_proto::{
    Extensions, GossipMessage, IdRange, Leave, Network, PeerAnnouncement, PeerEntry,
    SignedAnnouncement, SignedLeave, SignedSuspicion, Source, Suspicion, Tags,
    iroh_base::{PublicKey, SecretKey, TransportAddr},
    limits,
};
use sha2::{Digest, Sha256};

/// The port of all members. Each has an address of its own.
pub(super) const PORT: u16 = 4433;
pub(super) const FIRST_IP: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// The interval of a large network's members, in seconds per member. Origin: protocol.md.
const SECS_PER_MEMBER: u32 = 16;
/// The interval in a newcomer's first announcement. Origin: protocol.md.
const FIRST_INTERVAL_SECS: u32 = 30;
/// As long as that of a real node.
const AGENT: &str = "id-farm/0.1.1+0000000";

pub(super) fn key(number: u32) -> SecretKey {
    SecretKey::from_bytes(&Sha256::digest(format!("crowd {number}")).into())
}

pub(super) fn addr(number: u32) -> SocketAddr {
    (Ipv4Addr::from_bits(FIRST_IP.to_bits() + number), PORT).into()
}

/// Returns the number of the member that would have this address.
pub(super) fn number_at(ip: Ipv4Addr) -> Option<u32> {
    ip.to_bits().checked_sub(FIRST_IP.to_bits())
}

#[derive(Debug)]
pub(super) struct Members {
    /// The announcements, each with its member's number unless it is a real node's.
    table: BTreeMap<PublicKey, (SignedAnnouncement, Option<u32>)>,
    size: u32,
    n_started: u32,
    last_announced: PublicKey,
    last_seq: u64,
    /// The live members that real nodes suspect.
    suspects: BTreeSet<PublicKey>,
}

impl Members {
    pub(super) fn new(size: u32) -> Result<Self> {
        let (table, last_announced) = (BTreeMap::new(), key(0).public());
        let (n_started, suspects) = (size, BTreeSet::new());
        let mut members = Self { table, size, n_started, last_announced, last_seq: 0, suspects };
        for number in 0..size {
            members.sign(number, members.interval_secs())?;
        }
        Ok(members)
    }

    fn interval_secs(&self) -> u32 {
        (self.size * SECS_PER_MEMBER).min(*limits::INTERVAL_SECS.end())
    }

    /// Returns the time between two periodic announcements, which are a sixteenth early on average.
    pub(super) fn periodic_gap(&self) -> Duration {
        Duration::from_secs(self.interval_secs().into()) * 15 / 16 / self.size
    }

    pub(super) fn get(&self, id: &PublicKey) -> Option<&SignedAnnouncement> {
        self.table.get(id).map(|(signed, _)| signed)
    }

    pub(super) fn in_range(&self, range: IdRange) -> impl Iterator<Item = &SignedAnnouncement> {
        self.table.range::<[u8; 32], _>(range.bounds()).map(|(_, (signed, _))| signed)
    }

    /// Returns the entries of `range` as items of a page.
    pub(super) fn items(&self, range: IdRange) -> impl Iterator<Item = Vec<u8>> {
        self.in_range(range).map(|announcement| {
            let (age, source) = (Duration::ZERO, Source::Gossip);
            PeerEntry { announcement, age, source, verified_age: None }.encode()
        })
    }

    /// Returns the number of entries, and their bytes.
    pub(super) fn size(&self) -> (usize, usize) {
        (self.table.len(), self.items(IdRange::ALL).map(|item| item.len()).sum())
    }

    /// Lists a real node.
    pub(super) fn on_announcement(&mut self, signed: SignedAnnouncement) {
        let is_outdated = self.get(&signed.node_id).is_some_and(|held| held.seq >= signed.seq);
        if signed.agent != AGENT && !is_outdated {
            self.table.insert(signed.node_id, (signed, None));
        }
    }

    pub(super) fn on_suspected(&mut self, id: PublicKey) {
        if self.table.get(&id).is_some_and(|(_, number)| number.is_some()) {
            self.suspects.insert(id);
        }
    }

    /// Returns the broadcasts that refute the suspicions of live members.
    pub(super) fn refute(&mut self) -> Vec<Vec<u8>> {
        let suspects = std::mem::take(&mut self.suspects).into_iter();
        suspects.filter_map(|id| self.announce(id).ok()).collect()
    }

    /// Renews the announcement of a member, and returns its broadcast.
    pub(super) fn announce(&mut self, id: PublicKey) -> Result<Vec<u8>> {
        let number = self.table.get(&id).and_then(|(_, number)| *number).context("no member")?;
        self.sign(number, self.interval_secs())
    }

    /// Does that for the next member in turn.
    pub(super) fn announce_next(&mut self) -> Result<Vec<u8>> {
        self.last_announced = self.settled_after(self.last_announced)?.0;
        self.announce(self.last_announced)
    }

    /// Adds a member, and returns its id and its first broadcast.
    pub(super) fn join(&mut self) -> Result<(PublicKey, Vec<u8>)> {
        let number = self.n_started;
        self.n_started += 1;
        Ok((key(number).public(), self.sign(number, FIRST_INTERVAL_SECS)?))
    }

    /// Removes a random member, and returns its leave.
    pub(super) fn leave(&mut self) -> Result<Vec<u8>> {
        let (node_id, number) = self.random()?;
        self.table.remove(&node_id);
        let (timestamp_secs, seq) = self.stamp()?;
        let leave = Leave { node_id, timestamp_secs, seq, network_tag: Network::public().tag() };
        Ok(GossipMessage::leave(&SignedLeave::sign(leave, &key(number))?))
    }

    /// Removes a random member, and returns the suspicions of `n_accusers` others.
    pub(super) fn crash(&mut self, n_accusers: u32) -> Result<Vec<Vec<u8>>> {
        let (suspect, _) = self.random()?;
        let (last, _) = self.table.remove(&suspect).context("no member")?;
        let mut accuser = suspect;
        let accuse = |_| {
            let (node_id, number) = self.settled_after(accuser)?;
            accuser = node_id;
            let (timestamp_secs, seq) = self.stamp()?;
            let (suspect_seq, network_tag) = (last.seq, last.network_tag);
            let it = Suspicion { node_id, timestamp_secs, suspect, suspect_seq, seq, network_tag };
            Ok(GossipMessage::suspect(&SignedSuspicion::sign(it, &key(number))?))
        };
        (0..n_accusers).map(accuse).collect()
    }

    fn random(&self) -> Result<(PublicKey, u32)> {
        self.settled_after(SecretKey::generate().public())
    }

    /// Returns the next member in id order that is neither a newcomer nor the node's neighbour.
    fn settled_after(&self, id: PublicKey) -> Result<(PublicKey, u32)> {
        let ring = self.table.range::<PublicKey, _>((Excluded(id), Unbounded)).chain(&self.table);
        let mut settled = ring.filter(|(_, (it, _))| it.interval_secs != FIRST_INTERVAL_SECS);
        let found = settled.find_map(|(id, (_, number))| Some((*id, number.filter(|it| *it > 0)?)));
        found.context("no member is left")
    }

    /// Returns a timestamp and a new sequence number.
    fn stamp(&mut self) -> Result<(u64, u64)> {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?;
        self.last_seq = (self.last_seq + 1).max(now.as_millis() as u64);
        Ok((now.as_secs(), self.last_seq))
    }

    fn sign(&mut self, number: u32, interval_secs: u32) -> Result<Vec<u8>> {
        let (key, (timestamp_secs, seq)) = (key(number), self.stamp()?);
        let announcement = PeerAnnouncement {
            node_id: key.public(),
            name: Some(format!("worker-{number:06}")),
            blob_count: 0,
            timestamp_secs,
            seq,
            network_tag: Network::public().tag(),
            interval_secs,
            addrs: vec![TransportAddr::Ip(addr(number))],
            agent: AGENT.to_owned(),
        };
        let signed =
            SignedAnnouncement::sign_with(announcement, Extensions::new(&Tags::default()), &key)?;
        let message = GossipMessage::announce(&signed);
        self.table.insert(signed.node_id, (signed, Some(number)));
        Ok(message)
    }
}
