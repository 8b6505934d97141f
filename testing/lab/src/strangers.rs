//! DHT records that an outsider can write into a topic's slots, knowing only the topic.
//!
//! The signing key of a public network's slots is derived from its topic, so anyone can write to
//! them. These records are well-formed, and correctly signed and encrypted, but the nodes that they
//! name do not exist.

use std::{
    net::SocketAddrV4,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use distributed_topic_tracker::{
    GossipRecordContent, MAX_MESSAGE_HASHES, MAX_RECORD_PEERS, Record, RotationHandle, TopicId,
    encryption_keypair, salt, signing_keypair,
};
use futures::future::{try_join, try_join_all};
use id_proto::Network;
use iroh::SecretKey;
use mainline::{Dht, Id, MutableItem, async_dht::AsyncDht};
use sha2::{Digest, Sha512};

/// The interval at which a stranger rewrites its record, to overwrite any that other nodes have
/// stored meanwhile.
const REWRITE_INTERVAL: Duration = Duration::from_secs(1);
/// The timeout of a DHT request. Origin: the servers run on the same machine.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// The sequence number of every record in the tracker's slot and in announced slots. Origin:
/// distributed-topic-tracker uses this value, and docs/internals/protocol.md specifies it.
const GREATEST_SEQ: i64 = i64::MAX;

/// The suffix of the tracker's salt for each kind of slot: the tracker's own slot, the slot for
/// nodes with neighbours, the slot for isolated nodes, and the slot that strangers announce.
/// Origin: docs/internals/protocol.md specifies them.
const SALT_SUFFIXES: [&[u8]; 4] = [b"", b"connected", b"isolated", b"announced\x07\x00"];
/// The number of the slot that strangers announce.
const ANNOUNCED_SLOT: u16 = 7;

/// The slots of the public network.
#[derive(Debug)]
pub(crate) struct Slots {
    topic: TopicId,
    secret_hash: [u8; 32],
}

/// A DHT slot, identified by its minute and its salt suffix.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Slot {
    minute: u64,
    suffix: &'static [u8],
}

impl Slot {
    /// All slots of a minute.
    pub(crate) fn of(minute: u64) -> [Self; SALT_SUFFIXES.len()] {
        SALT_SUFFIXES.map(|suffix| Self { minute, suffix })
    }

    /// The sequence number of a record that is written now.
    fn seq(self) -> i64 {
        match self.suffix {
            b"connected" | b"isolated" => unix().as_micros().try_into().unwrap_or(GREATEST_SEQ),
            _ => GREATEST_SEQ,
        }
    }
}

impl Slots {
    /// Returns the slots of the public network, whose keys anyone can derive.
    pub(crate) fn public() -> Self {
        let network = Network::public();
        let hash = Sha512::digest(network.rendezvous_secret());
        Self {
            topic: TopicId::from_hash(&network.gossip_topic()),
            secret_hash: hash[..32].try_into().expect("half of 64 bytes"),
        }
    }

    /// Returns the DHT target that a client requests in order to read `slot`.
    pub(crate) fn target(&self, slot: Slot) -> Id {
        let key = signing_keypair(&self.topic, slot.minute).verifying_key().to_bytes();
        MutableItem::target_from_key(&key, Some(&self.salt(slot)))
    }

    /// Returns a correctly signed DHT item that stores an arbitrary `value` in `slot`.
    pub(crate) fn item(&self, slot: Slot, value: &[u8]) -> MutableItem {
        let key = signing_keypair(&self.topic, slot.minute);
        MutableItem::new(key, value, slot.seq(), Some(&self.salt(slot)))
    }

    fn salt(&self, slot: Slot) -> Vec<u8> {
        [&salt(&self.topic, slot.minute)[..], slot.suffix].concat()
    }

    /// Returns the info hash under which the slots of `minute` are announced.
    fn info_hash(&self, minute: u64) -> Id {
        let salt = salt(&self.topic, minute);
        Id::from(std::array::from_fn(|at| salt[at]))
    }

    /// Returns a valid record for `slot` whose author and listed neighbours do not exist.
    pub(crate) fn stranger(&self, slot: Slot, author: &SecretKey) -> Result<MutableItem> {
        let minute = slot.minute;
        let mut content = GossipRecordContent {
            active_peers: [[0; 32]; MAX_RECORD_PEERS],
            last_message_hashes: [[0; 32]; MAX_MESSAGE_HASHES],
        };
        for (i, place) in (1..).zip(&mut content.active_peers) {
            *place = *neighbour_key(author, i).public().as_bytes();
        }
        let key = author.as_signing_key();
        let record = Record::sign(self.topic.hash(), minute, content, key)?;
        let rotation = RotationHandle::default();
        let encryption = encryption_keypair(&self.topic, &rotation, self.secret_hash, minute);
        Ok(self.item(slot, &record.encrypt(&encryption).to_bytes()?))
    }
}

/// Returns the `n`th key of a node that does not exist.
pub(crate) fn nobody(n: u8) -> SecretKey {
    SecretKey::from_bytes(&[n.wrapping_add(100); 32])
}

fn neighbour_key(author: &SecretKey, i: u8) -> SecretKey {
    let mut seed = author.to_bytes();
    seed[0] = seed[0].wrapping_add(i);
    SecretKey::from_bytes(&seed)
}

/// Returns the current Unix time in minutes, which selects the slots in use.
pub(crate) fn minute() -> u64 {
    unix().as_secs() / 60
}

fn unix() -> Duration {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default()
}

/// Writes the records of one stranger.
pub(crate) struct Writer {
    slots: Slots,
    author: SecretKey,
    dht: AsyncDht,
}

impl Writer {
    /// Prepares to write to the servers that are found by way of `bootstrap`.
    pub(crate) fn new(author: SecretKey, bootstrap: &[SocketAddrV4]) -> Result<Self> {
        let mut builder = Dht::builder();
        builder.bootstrap(bootstrap).request_timeout(REQUEST_TIMEOUT).port(0);
        let dht = builder.build().context("can't make a client")?.as_async();
        Ok(Self { slots: Slots::public(), author, dht })
    }

    /// Writes the slots that nodes currently read: those of this minute and of the previous one.
    pub(crate) async fn write(&self) -> Result<()> {
        let minute = minute();
        try_join(self.write_minute(minute), self.write_minute(minute - 1)).await?;
        Ok(())
    }

    /// Writes all slots of `minute`, and announces the numbered slot so that nodes find it.
    pub(crate) async fn write_minute(&self, minute: u64) -> Result<()> {
        // Write concurrently: sequential writes would take seconds if a server knows no other
        // server.
        let puts = Slot::of(minute).map(|slot| async move {
            let item = self.slots.stranger(slot, &self.author)?;
            self.dht.put_mutable(item, None).await.context("put")
        });
        let announced = async {
            let announced =
                self.dht.announce_peer(self.slots.info_hash(minute), Some(ANNOUNCED_SLOT));
            announced.await.context("announce")
        };
        try_join(try_join_all(puts), announced).await?;
        Ok(())
    }

    /// Rewrites the slots periodically until the process is killed. A failed write is logged, and
    /// retried in the next round.
    pub(crate) async fn go_on(self) {
        loop {
            tokio::time::sleep(REWRITE_INTERVAL).await;
            if let Err(error) = self.write().await {
                eprintln!("a stranger can't write: {error:#}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use distributed_topic_tracker::EncryptedRecord;

    use super::*;

    #[test]
    fn a_strangers_record_is_read_by_who_knows_the_topic() {
        let slots = Slots::public();
        let rotation = RotationHandle::default();
        let key = encryption_keypair(&slots.topic, &rotation, slots.secret_hash, 7);
        for slot in Slot::of(7) {
            let item = slots.stranger(slot, &nobody(1)).unwrap();
            assert_eq!(*item.target(), slots.target(slot));
            let record = EncryptedRecord::from_bytes(item.value().to_vec()).unwrap();
            let record = record.decrypt(&key).unwrap();
            record.verify(&slots.topic.hash(), 7).unwrap();
            assert_eq!(record.pub_key(), *nobody(1).public().as_bytes());
            let content = record.content::<GossipRecordContent>().unwrap();
            assert!(!content.active_peers.contains(&[0; 32]), "a place is free");
        }
    }

    #[test]
    fn strangers_are_different() {
        assert_ne!(nobody(1).public(), nobody(2).public());
        assert_ne!(neighbour_key(&nobody(1), 1).public(), nobody(1).public());
    }
}
