//! Fixtures for the tests of this crate and of `id-discovery`.

use std::{
    collections::BTreeSet,
    time::{SystemTime, UNIX_EPOCH},
};

use id_proto::{
    Network, PeerAnnouncement, SignedAnnouncement,
    iroh_base::{PublicKey, SecretKey},
};

/// Returns a current announcement without addresses.
pub fn announcement(key: &SecretKey) -> SignedAnnouncement {
    announcement_with(key, |_| {})
}

/// Like [`announcement`], with the changes of `edit`.
pub fn announcement_with(
    key: &SecretKey,
    edit: impl Fn(&mut PeerAnnouncement),
) -> SignedAnnouncement {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    let mut announcement = PeerAnnouncement {
        node_id: key.public(),
        name: None,
        blob_count: 0,
        timestamp_secs: now.as_secs(),
        seq: now.as_millis() as u64,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: "test".to_owned(),
    };
    edit(&mut announcement);
    SignedAnnouncement::sign(announcement, key).unwrap()
}

/// Returns a node id derived from `seed`.
pub fn id(seed: u16) -> PublicKey {
    let mut bytes = [3; 32];
    bytes[..2].copy_from_slice(&seed.to_le_bytes());
    SecretKey::from_bytes(&bytes).public()
}

/// Returns the [`id`] of each seed.
pub fn ids(seeds: &[u16]) -> BTreeSet<PublicKey> {
    seeds.iter().copied().map(id).collect()
}
