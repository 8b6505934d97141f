//! Records, and the slots of the DHT in which they are: distributed-topic-tracker's format.
//!
//! A slot is a key pair and a salt, made of the topic and the minute. Besides the one of that crate, each
//! minute has some of our own ([`SlotKind`]). A record says that its author is in the topic and who its
//! neighbours are; it is signed by the author and encrypted with what the network's secret derives to.

use id_proto::{
    Network,
    iroh_base::{PublicKey, SecretKey, Signature},
};
use mainline::SigningKey;
use sha2::{Digest, Sha512};

use super::envelope;

/// Most neighbours that a record names, and messages. Origin: distributed-topic-tracker.
pub(crate) const MAX_NEIGHBOURS: usize = 5;
const MAX_MESSAGES: usize = 5;
/// The length of an id, of a message's hash, and of the topic's.
const ID_LEN: usize = 32;

/// Makes and reads the records of one network.
#[derive(Debug, Clone)]
pub(crate) struct Records {
    topic: [u8; ID_LEN],
    secret_hash: [u8; 32],
    key: SecretKey,
}

/// Names a slot of a network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SlotId {
    pub(crate) minute: u64,
    pub(crate) kind: SlotKind,
}

/// Who writes into a slot, and which of several records stays there.
///
/// A DHT node holds one value of a slot. Nodes that can't be reached write too, and on the public network so can
/// anybody; slots of our own keep them from hiding those that can be reached.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum SlotKind {
    /// distributed-topic-tracker's, the only one that peers of that crate know. All its records have the same
    /// sequence number: most DHT nodes keep the first one and don't say so, others keep the last.
    Tracker,
    /// For nodes with neighbours. The newest record stays.
    Connected,
    /// For nodes without any. The newest record stays.
    Isolated,
    /// For one node, which has chosen the number at random and announces it as a port (BEP 5). Its record has the
    /// greatest sequence number, so on most DHT nodes nobody can replace it.
    Announced(u16),
}

/// Under which key the DHT holds the announcements of a minute (BEP 5).
pub(crate) type InfoHash = [u8; 20];

/// Where the records of one minute and kind are.
pub(crate) struct Slot {
    minute: u64,
    key: SigningKey,
    salt: Vec<u8>,
    encryption: SigningKey,
}

impl SlotKind {
    /// What is appended to the tracker's salt.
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

/// What somebody left.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) author: PublicKey,
    pub(crate) neighbours: Vec<PublicKey>,
}

impl Record {
    /// Its author, then its author's neighbours.
    pub(super) fn peers(&self) -> impl Iterator<Item = PublicKey> + '_ {
        std::iter::once(self.author).chain(self.neighbours.iter().copied())
    }
}

impl Slot {
    /// The DHT's key; who knows the topic can write under it.
    pub(super) fn key(&self) -> &SigningKey {
        &self.key
    }

    pub(super) fn salt(&self) -> &[u8] {
        &self.salt
    }

    /// The value that holds these bytes in place of a record.
    #[cfg(feature = "test-util")]
    pub(crate) fn seal_bytes(&self, record: &[u8]) -> Option<Vec<u8>> {
        envelope::seal(record, &self.encryption)
    }
}

impl Records {
    pub(crate) fn new(network: &Network, key: &SecretKey) -> Self {
        Self {
            topic: network.gossip_topic(),
            secret_hash: hash(&[&network.rendezvous_secret()]),
            key: key.clone(),
        }
    }

    /// Who leaves our own records.
    pub(super) fn author(&self) -> PublicKey {
        self.key.public()
    }

    pub(crate) fn slot(&self, SlotId { minute, kind }: SlotId) -> Slot {
        let key = hash(&[&self.topic, &minute.to_le_bytes()]);
        let encryption = hash(&[&self.topic, &minute.to_be_bytes(), &self.secret_hash]);
        Slot {
            minute,
            key: SigningKey::from_bytes(&key),
            salt: [&self.salt(minute)[..], &kind.salt_suffix()].concat(),
            encryption: SigningKey::from_bytes(&encryption),
        }
    }

    /// Where the numbers of this minute's [`SlotKind::Announced`] are: the beginning of the tracker's salt.
    pub(super) fn info_hash(&self, minute: u64) -> InfoHash {
        let salt = self.salt(minute);
        std::array::from_fn(|at| salt[at])
    }

    fn salt(&self, minute: u64) -> [u8; 32] {
        hash(&[b"salt", &self.topic, &minute.to_le_bytes()])
    }

    /// Our own record, ready to be left. `None` if it can't be encoded, which no input causes.
    ///
    /// It names no messages. Peers of distributed-topic-tracker join again through each record that
    /// names messages of which they heard none lately, and here the last few messages are never the
    /// same for longer than some seconds. Without any, they join through it as long as they have few
    /// neighbours themselves.
    pub(crate) fn seal(&self, slot: &Slot, neighbours: &[PublicKey]) -> Option<Vec<u8>> {
        let mut content = [[0; ID_LEN]; MAX_NEIGHBOURS + MAX_MESSAGES];
        for (place, neighbour) in content[..MAX_NEIGHBOURS].iter_mut().zip(neighbours) {
            *place = *neighbour.as_bytes();
        }
        self.seal_content(slot, content.as_flattened())
    }

    /// A value that holds this content, signed and encrypted as it has to be.
    pub(crate) fn seal_content(&self, slot: &Slot, content: &[u8]) -> Option<Vec<u8>> {
        let minute = slot.minute.to_le_bytes();
        let signed = [&self.topic[..], &minute, self.author().as_bytes(), content].concat();
        let signature = self.key.sign(&signed).to_bytes();
        envelope::seal(&[&signed[..], &signature].concat(), &slot.encryption)
    }

    /// The record in `value`, if a member of the network left it in `slot`.
    pub(crate) fn open(&self, slot: &Slot, value: &[u8]) -> Option<Record> {
        // A mutable item of the DHT has at most 1000 bytes (BEP 44); the DHT's client checks it.
        let record = envelope::open(value, &slot.encryption)?;
        let (signed, signature) = record.split_last_chunk()?;
        let said = signed.strip_prefix(&self.topic[..])?;
        let said = said.strip_prefix(&slot.minute.to_le_bytes()[..])?;
        let (author, content) = said.split_first_chunk()?;
        let author = PublicKey::from_bytes(author).ok()?;
        author.verify(signed, &Signature::from_bytes(signature)).ok()?;

        let (ids, _) = content.as_chunks::<ID_LEN>();
        let neighbours = ids.get(..MAX_NEIGHBOURS + MAX_MESSAGES)?[..MAX_NEIGHBOURS].iter();
        let neighbours = neighbours.filter(|id| **id != [0; ID_LEN]);
        let neighbours = neighbours.filter_map(|id| PublicKey::from_bytes(id).ok()).collect();
        Some(Record { author, neighbours })
    }
}

/// Half of the SHA-512 of these, one after another.
fn hash(parts: &[&[u8]]) -> [u8; 32] {
    let hash = Sha512::digest(parts.concat());
    std::array::from_fn(|at| hash[at])
}

#[cfg(test)]
mod tests {
    use distributed_topic_tracker::{
        EncryptedRecord, GossipRecordContent, RotationHandle, TopicId, encryption_keypair, salt,
        signing_keypair,
    };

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
    fn members_read_each_others_records() {
        let (ours, theirs) = (records("t", "s", 1), records("t", "s", 2));
        let value = ours.seal(&ours.slot(at(7)), &[id(3), id(4)]).unwrap();
        let record = theirs.open(&theirs.slot(at(7)), &value).unwrap();
        assert_eq!(record, Record { author: id(1), neighbours: vec![id(3), id(4)] });
    }

    #[test]
    fn records_are_those_of_distributed_topic_tracker() {
        let ours = records("t", "s", 1);
        let slot = ours.slot(at(7));
        let network = Network::derive("t", "s").unwrap();
        let topic = TopicId::from_hash(&network.gossip_topic());
        let rotation = RotationHandle::default();
        let secret = hash(&[&network.rendezvous_secret()]);
        let encryption = encryption_keypair(&topic, &rotation, secret, 7);
        assert_eq!(slot.key.to_bytes(), signing_keypair(&topic, 7).to_bytes());

        let value = ours.seal(&slot, &[id(3)]).unwrap();
        let read = EncryptedRecord::from_bytes(value).unwrap().decrypt(&encryption).unwrap();
        read.verify(&topic.hash(), 7).unwrap();
        let content: GossipRecordContent = read.content().unwrap();
        assert_eq!(read.pub_key(), *id(1).as_bytes());
        assert_eq!(content.active_peers[..2], [*id(3).as_bytes(), [0; 32]]);

        let key = SecretKey::from_bytes(&[2; 32]);
        let theirs =
            distributed_topic_tracker::Record::sign(topic.hash(), 7, content, key.as_signing_key());
        let value = theirs.unwrap().encrypt(&encryption).to_bytes().unwrap();
        let record = ours.open(&slot, &value).unwrap();
        assert_eq!(record, Record { author: id(2), neighbours: vec![id(3)] });
    }

    #[test]
    fn more_neighbours_than_fit_are_left_out() {
        let ours = records("t", "s", 1);
        let many: Vec<_> = (10..30).map(id).collect();
        let value = ours.seal(&ours.slot(at(7)), &many).unwrap();
        let record = ours.open(&ours.slot(at(7)), &value).unwrap();
        assert_eq!(record.neighbours, many[..MAX_NEIGHBOURS]);
    }

    #[test]
    fn outsiders_neither_find_the_slot_nor_read_it() {
        let (ours, outsider) = (records("t", "s", 1), records("t", "other", 2));
        let value = ours.seal(&ours.slot(at(7)), &[]).unwrap();
        assert_ne!(ours.slot(at(7)).key().to_bytes(), outsider.slot(at(7)).key().to_bytes());
        assert_ne!(ours.slot(at(7)).salt(), outsider.slot(at(7)).salt());
        assert_eq!(outsider.open(&outsider.slot(at(7)), &value), None);
    }

    #[test]
    fn each_kind_has_a_slot_of_its_own_and_the_trackers_is_that_crates() {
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
    fn a_record_holds_for_its_minute_only() {
        let ours = records("t", "s", 1);
        let value = ours.seal(&ours.slot(at(7)), &[]).unwrap();
        assert_eq!(ours.open(&ours.slot(at(8)), &value), None);
    }

    #[test]
    fn garbage_is_no_record() {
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
