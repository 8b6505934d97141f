//! Rendezvous records, and the DHT slots that store them.
//!
//! distributed-topic-tracker derives the keys, and signs, encrypts and verifies the records. A slot
//! is a BEP 44 key pair and salt, derived from the topic and the minute. This module adds further
//! slots per minute ([`SlotKind`]). A record names its author and the author's neighbours, and only
//! holders of the network's secret can decrypt it.

use distributed_topic_tracker::{
    EncryptedRecord, GossipRecordContent, MAX_MESSAGE_HASHES, Record as SignedRecord,
    RotationHandle, TopicId, encryption_keypair, salt, signing_keypair,
};
use id_proto::{
    Network,
    iroh_base::{PublicKey, SecretKey},
};
use mainline::SigningKey;
use sha2::{Digest, Sha512};

/// Maximum length of a value, in bytes. Origin: BEP 44; a valid record has 604.
const MAX_VALUE_LEN: usize = 1000;

/// Encoder and decoder of one network's records.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    topic: TopicId,
    secret_hash: [u8; 32],
    key: SecretKey,
}

/// Identifier of a slot within a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SlotId {
    pub(crate) minute: u64,
    pub(crate) kind: SlotKind,
}

/// The purpose of a slot, which determines its writers and which record it keeps.
///
/// A DHT node stores one value per slot. Unreachable nodes write too, and on the public network so
/// can attackers. The additional slots keep their records from hiding reachable nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SlotKind {
    /// The only slot that distributed-topic-tracker's own peers use. All its records have the same
    /// sequence number: most DHT nodes silently keep the first, others keep the last.
    Tracker,
    /// For nodes with neighbours. The newest record wins.
    Connected,
    /// For nodes without neighbours. The newest record wins.
    Isolated,
    /// For a single node, which picks the number at random and announces it as a port (BEP 5). The
    /// record has the maximum sequence number, so most DHT nodes refuse to replace it.
    Announced(u16),
}

/// The key under which the DHT stores one minute's announcements (BEP 5).
pub(crate) type InfoHash = [u8; 20];

/// The keys and salt of a slot.
pub(crate) struct Slot {
    minute: u64,
    key: SigningKey,
    salt: Vec<u8>,
    encryption: SigningKey,
}

impl SlotKind {
    /// Returns the suffix that is appended to the tracker's salt.
    fn salt_suffix(self) -> Vec<u8> {
        match self {
            Self::Tracker => Vec::new(),
            Self::Connected => b"connected".to_vec(),
            Self::Isolated => b"isolated".to_vec(),
            Self::Announced(number) => [&b"announced"[..], &number.to_le_bytes()].concat(),
        }
    }
}

impl SlotId {
    pub(crate) fn new(kind: SlotKind, minute: u64) -> Self {
        Self { minute, kind }
    }
}

/// A verified record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) author: PublicKey,
    pub(crate) neighbours: Vec<PublicKey>,
}

impl Record {
    /// Returns the author, then its neighbours.
    pub(super) fn peers(&self) -> impl Iterator<Item = PublicKey> + '_ {
        std::iter::once(self.author).chain(self.neighbours.iter().copied())
    }
}

impl Slot {
    /// Returns the BEP 44 signing key, which is derived from the topic.
    pub(super) fn key(&self) -> &SigningKey {
        &self.key
    }

    pub(super) fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// Encrypts arbitrary bytes as a record. Returns `None` if they are too short or too long.
    #[cfg(feature = "test-util")]
    pub(crate) fn seal_bytes(&self, record: &[u8]) -> Option<Vec<u8>> {
        SignedRecord::from_bytes(record.to_vec()).ok()?.encrypt(&self.encryption).to_bytes().ok()
    }
}

impl Records {
    pub(crate) fn new(network: &Network, key: &SecretKey) -> Self {
        // The same hash as in the crate's `RecordPublisher`, which would start its own DHT client.
        let digest = Sha512::digest(network.rendezvous_secret());
        Self {
            topic: TopicId::from_hash(&network.gossip_topic()),
            secret_hash: std::array::from_fn(|at| digest[at]),
            key: key.clone(),
        }
    }

    /// Returns the local node's id.
    pub(super) fn author(&self) -> PublicKey {
        self.key.public()
    }

    pub(crate) fn slot(&self, SlotId { minute, kind }: SlotId) -> Slot {
        let rotation = RotationHandle::default();
        Slot {
            minute,
            key: signing_keypair(&self.topic, minute),
            salt: [&salt(&self.topic, minute)[..], &kind.salt_suffix()].concat(),
            encryption: encryption_keypair(&self.topic, &rotation, self.secret_hash, minute),
        }
    }

    /// Returns the info hash under which [`SlotKind::Announced`] numbers are announced in `minute`:
    /// a prefix of the tracker's salt.
    pub(super) fn info_hash(&self, minute: u64) -> InfoHash {
        let salt = salt(&self.topic, minute);
        std::array::from_fn(|at| salt[at])
    }

    /// Signs and encrypts the local node's record. Does not fail for any input.
    ///
    /// The message hashes stay zero. A distributed-topic-tracker peer rejoins through every record
    /// whose hashes are all unknown to it, and here the latest messages change within seconds.
    /// Without hashes, it joins only while it has few neighbours.
    pub(crate) fn seal(&self, slot: &Slot, neighbours: &[PublicKey]) -> Option<Vec<u8>> {
        let peer = |at| neighbours.get(at).map_or([0; 32], |id: &PublicKey| *id.as_bytes());
        let content = GossipRecordContent {
            active_peers: std::array::from_fn(peer),
            last_message_hashes: [[0; 32]; MAX_MESSAGE_HASHES],
        };
        let key = self.key.as_signing_key();
        let record = SignedRecord::sign(self.topic.hash(), slot.minute, content, key).ok()?;
        record.encrypt(&slot.encryption).to_bytes().ok()
    }

    /// Signs and encrypts a record with arbitrary content.
    #[cfg(feature = "test-util")]
    pub(crate) fn seal_content(&self, slot: &Slot, content: &[u8]) -> Option<Vec<u8>> {
        let minute = slot.minute.to_le_bytes();
        let signed = [&self.topic.hash()[..], &minute, self.author().as_bytes(), content].concat();
        let signature = self.key.sign(&signed).to_bytes();
        slot.seal_bytes(&[&signed[..], &signature].concat())
    }

    /// Decrypts and verifies `value`. Returns `None` unless a member wrote it for `slot`'s minute.
    pub(crate) fn open(&self, slot: &Slot, value: &[u8]) -> Option<Record> {
        if value.len() > MAX_VALUE_LEN {
            return None;
        }
        let encrypted = EncryptedRecord::from_bytes(value.to_vec()).ok()?;
        let record = encrypted.decrypt(&slot.encryption).ok()?;
        record.verify(&self.topic.hash(), slot.minute).ok()?;
        let content: GossipRecordContent = record.content().ok()?;
        let neighbours = content.active_peers.iter().filter(|id| **id != [0; 32]);
        Some(Record {
            author: PublicKey::from_bytes(&record.pub_key()).ok()?,
            neighbours: neighbours.filter_map(|id| PublicKey::from_bytes(id).ok()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use distributed_topic_tracker::MAX_RECORD_PEERS;

    use super::*;

    fn records(topic: &str, secret: &str, seed: u8) -> Records {
        let network = Network::derive(topic, secret).unwrap();
        Records::new(&network, &SecretKey::from_bytes(&[seed; 32]))
    }

    fn at(minute: u64) -> SlotId {
        SlotId::new(SlotKind::Tracker, minute)
    }

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn record_round_trip() {
        let (ours, theirs) = (records("t", "s", 1), records("t", "s", 2));
        let value = ours.seal(&ours.slot(at(7)), &[id(3), id(4)]).unwrap();
        let record = theirs.open(&theirs.slot(at(7)), &value).unwrap();
        assert_eq!(record, Record { author: id(1), neighbours: vec![id(3), id(4)] });
    }

    /// The file was written by the encoder of release ec6c41b.
    #[test]
    fn released_record_is_read() {
        let ours = records("t", "s", 2);
        let (slot, value) = (ours.slot(at(7)), include_bytes!("tests/released_record.bin"));
        let record = ours.open(&slot, value).unwrap();
        assert_eq!(record, Record { author: id(1), neighbours: vec![id(3), id(4)] });

        // Encryption is randomised, but the signed plaintext is not.
        let plaintext = |value: Vec<u8>| {
            let encrypted = EncryptedRecord::from_bytes(value).unwrap();
            encrypted.decrypt(&slot.encryption).unwrap().to_bytes()
        };
        let written = records("t", "s", 1).seal(&slot, &record.neighbours).unwrap();
        assert_eq!(plaintext(written), plaintext(value.to_vec()));
    }

    #[test]
    fn slot_location_is_pinned() {
        let slot = records("t", "s", 1).slot(at(7));
        let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
        assert_eq!(
            hex(&slot.key().to_bytes()),
            "dbf44ab9b3adea28350c896e918f20e2a790ac8fd7e255c69bab494b96b152f1"
        );
        assert_eq!(
            hex(slot.salt()),
            "70e39fc7c3986e044606c1426aab4a7b970c9faa028a784e37452a7a26015ef1"
        );
    }

    #[test]
    #[cfg(feature = "test-util")]
    fn oversized_value_is_rejected() {
        let ours = records("t", "s", 1);
        let slot = ours.slot(at(7));
        let overhead = ours.seal_content(&slot, &[]).unwrap().len();
        for (len, is_accepted) in [(MAX_VALUE_LEN, true), (MAX_VALUE_LEN + 1, false)] {
            let value = ours.seal_content(&slot, &vec![0; len - overhead]).unwrap();
            assert_eq!(ours.open(&slot, &value).is_some(), is_accepted, "{len} bytes");
        }
    }

    #[test]
    fn excess_neighbours_are_truncated() {
        let ours = records("t", "s", 1);
        let many: Vec<_> = (10..30).map(id).collect();
        let value = ours.seal(&ours.slot(at(7)), &many).unwrap();
        let record = ours.open(&ours.slot(at(7)), &value).unwrap();
        assert_eq!(record.neighbours, many[..MAX_RECORD_PEERS]);
    }

    #[test]
    fn other_secret_cannot_locate_or_decrypt() {
        let (ours, outsider) = (records("t", "s", 1), records("t", "other", 2));
        let value = ours.seal(&ours.slot(at(7)), &[]).unwrap();
        assert_ne!(ours.slot(at(7)).key().to_bytes(), outsider.slot(at(7)).key().to_bytes());
        assert_ne!(ours.slot(at(7)).salt(), outsider.slot(at(7)).salt());
        assert_eq!(outsider.open(&outsider.slot(at(7)), &value), None);
    }

    #[test]
    fn slot_kinds_extend_the_tracker_salt() {
        let ours = records("t", "s", 1);
        let topic = TopicId::from_hash(&Network::derive("t", "s").unwrap().gossip_topic());
        use SlotKind::{Announced, Connected, Isolated, Tracker};
        let salts = [Tracker, Connected, Isolated, Announced(0x0102)]
            .map(|kind| ours.slot(SlotId::new(kind, 7)).salt().to_vec());
        assert_eq!(salts[0], salt(&topic, 7));
        assert_eq!(salts[1], [&salts[0][..], b"connected"].concat());
        assert_eq!(salts[2], [&salts[0][..], b"isolated"].concat());
        assert_eq!(salts[3], [&salts[0][..], b"announced\x02\x01"].concat());
        assert_eq!(ours.info_hash(7), salts[0][..20]);
        assert!(salts.iter().all(|salt| salt.len() <= 64), "BEP 44 allows no more");
    }

    #[test]
    fn record_is_bound_to_its_minute() {
        let ours = records("t", "s", 1);
        let value = ours.seal(&ours.slot(at(7)), &[]).unwrap();
        assert_eq!(ours.open(&ours.slot(at(8)), &value), None);
    }

    #[test]
    fn truncated_or_altered_record_is_rejected() {
        let ours = records("t", "s", 1);
        let slot = ours.slot(at(7));
        let value = ours.seal(&slot, &[]).unwrap();
        for n in 0..value.len() {
            assert_eq!(ours.open(&slot, &value[..n]), None, "cut after {n} bytes");
            let mut flipped = value.clone();
            flipped[n] ^= 1;
            assert_eq!(ours.open(&slot, &flipped), None, "bit flipped in byte {n}");
        }
    }
}
