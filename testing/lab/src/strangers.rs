//! Strangers' records: what somebody can write into a topic's slots who knows no more than the topic.
//!
//! The key of a public network's slots derives from its topic, so everybody can write there. These
//! records are well-formed, signed and encrypted as they should be; only their authors don't exist.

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

/// How often a stranger writes its record anew, over whatever somebody else has left meanwhile.
const REWRITE: Duration = Duration::from_secs(1);
/// How long a server may take to answer. Origin: it is on the same machine.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(300);
/// The sequence number of every record in the tracker's slot and in those that are announced. Origin:
/// distributed-topic-tracker, docs/internals/protocol.md.
const GREATEST_SEQ: i64 = i64::MAX;

/// What is appended to the tracker's salt for each kind of slot: the tracker's own, that of nodes with
/// neighbours, that of nodes without, and the one that strangers announce. Origin: docs/internals/protocol.md.
const SALT_SUFFIXES: [&[u8]; 4] = [b"", b"connected", b"isolated", b"announced\x07\x00"];
/// The number of the slot that strangers announce.
const ANNOUNCED: u16 = 7;

/// The slots of the public network.
#[derive(Debug)]
pub(crate) struct Slots {
    topic: TopicId,
    secret_hash: [u8; 32],
}

/// One slot.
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
    /// What everybody can derive.
    pub(crate) fn public() -> Self {
        let network = Network::public();
        let hash = Sha512::digest(network.rendezvous_secret());
        Self {
            topic: TopicId::from_hash(&network.gossip_topic()),
            secret_hash: hash[..32].try_into().expect("half of 64 bytes"),
        }
    }

    /// What servers are asked for by a client that looks into a slot.
    pub(crate) fn target(&self, slot: Slot) -> Id {
        let key = signing_keypair(&self.topic, slot.minute).verifying_key().to_bytes();
        MutableItem::target_from_key(&key, Some(&self.salt(slot)))
    }

    /// Any value, in a slot, with a signature that is right.
    pub(crate) fn item(&self, slot: Slot, value: &[u8]) -> MutableItem {
        let key = signing_keypair(&self.topic, slot.minute);
        MutableItem::new(key, value, slot.seq(), Some(&self.salt(slot)))
    }

    fn salt(&self, slot: Slot) -> Vec<u8> {
        [&salt(&self.topic, slot.minute)[..], slot.suffix].concat()
    }

    /// Under which key the announcements of a minute are.
    fn info_hash(&self, minute: u64) -> Id {
        let salt = salt(&self.topic, minute);
        Id::from(std::array::from_fn(|at| salt[at]))
    }

    /// A record of somebody who doesn't exist, and whose neighbours don't either.
    pub(crate) fn stranger(&self, slot: Slot, author: &SecretKey) -> Result<MutableItem> {
        let minute = slot.minute;
        let mut content = GossipRecordContent {
            active_peers: [[0; 32]; MAX_RECORD_PEERS],
            last_message_hashes: [[0; 32]; MAX_MESSAGE_HASHES],
        };
        for (i, place) in (1..).zip(&mut content.active_peers) {
            *place = *another(author, i).public().as_bytes();
        }
        let key = author.as_signing_key();
        let record = Record::sign(self.topic.hash(), minute, content, key)?;
        let rotation = RotationHandle::default();
        let encryption = encryption_keypair(&self.topic, &rotation, self.secret_hash, minute);
        Ok(self.item(slot, &record.encrypt(&encryption).to_bytes()?))
    }
}

/// Somebody who doesn't exist.
pub(crate) fn nobody(n: u8) -> SecretKey {
    SecretKey::from_bytes(&[n.wrapping_add(100); 32])
}

fn another(author: &SecretKey, i: u8) -> SecretKey {
    let mut seed = author.to_bytes();
    seed[0] = seed[0].wrapping_add(i);
    SecretKey::from_bytes(&seed)
}

/// The minute that it is, which says which slot is in use.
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

    /// Writes the slots that are read now: of this minute and the one before.
    pub(crate) async fn write(&self) -> Result<()> {
        let minute = minute();
        try_join(self.write_minute(minute), self.write_minute(minute - 1)).await?;
        Ok(())
    }

    /// Writes all slots of a minute, and announces the one that has to be.
    pub(crate) async fn write_minute(&self, minute: u64) -> Result<()> {
        // One by one they would take seconds where a server knows no other.
        let puts = Slot::of(minute).map(|slot| async move {
            let item = self.slots.stranger(slot, &self.author)?;
            self.dht.put_mutable(item, None).await.context("put")
        });
        let announced = async {
            let announced = self.dht.announce_peer(self.slots.info_hash(minute), Some(ANNOUNCED));
            announced.await.context("announce")
        };
        try_join(try_join_all(puts), announced).await?;
        Ok(())
    }

    /// Writes until it is killed. A write that fails is made up for by the next.
    pub(crate) async fn go_on(self) {
        loop {
            tokio::time::sleep(REWRITE).await;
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
        assert_ne!(another(&nobody(1), 1).public(), nobody(1).public());
    }
}
