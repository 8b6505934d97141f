//! Whom a later run shall know, of each network that the node is in: all in the same two files, and apart by their tags.

use std::{collections::BTreeMap, sync::PoisonError, time::Duration};

use id_proto::{NetworkTag, PeerState, SignedAnnouncement};

use super::{DataDir, DataDirError, KNOWN, files, known, known::KnownPeer};

/// What each network has saved, or what an earlier run had.
#[derive(Debug, Default)]
pub(super) struct Remembered {
    peers: BTreeMap<NetworkTag, Vec<SignedAnnouncement>>,
    known: BTreeMap<NetworkTag, Vec<KnownPeer>>,
}

impl DataDir {
    /// The peers of the last run in the networks of these tags, most certain first. The first is the one that saves them again.
    pub(crate) fn peers_of(&self, tags: &[NetworkTag]) -> Vec<SignedAnnouncement> {
        let mut peers = self.load_peers();
        peers.retain(|peer| tags.contains(&peer.network_tag));
        self.remembered().peers.insert(tags[0], peers.clone());
        peers
    }

    /// Remembers the peers of one network for the next run, most certain first. If there are too many, each network has its share.
    pub(crate) fn save_peers_of(
        &self,
        tag: NetworkTag,
        peers: Vec<SignedAnnouncement>,
    ) -> Result<(), DataDirError> {
        let mut remembered = self.remembered();
        remembered.peers.insert(tag, peers);
        let peers: Vec<_> =
            in_turns(remembered.peers.values()).take(files::MAX_PEERS).cloned().collect();
        self.save_peers(&peers)
    }

    /// The peers that people knew at the end of the last run in the networks of these tags, the state of each, and since when in
    /// unix time. A damaged file is set aside.
    pub(crate) fn known_of(&self, tags: &[NetworkTag]) -> Vec<KnownPeer> {
        let mut known = known::load(&self.path.join(KNOWN));
        known.retain(|(peer, ..)| tags.contains(&peer.network_tag));
        self.remembered().known.insert(tags[0], known.clone());
        known
    }

    /// Remembers them for the next run; those beyond the bound are dropped.
    pub(crate) fn save_known_of<'a>(
        &self,
        tag: NetworkTag,
        known: impl Iterator<Item = (&'a SignedAnnouncement, PeerState, Duration)>,
    ) -> Result<(), DataDirError> {
        let known = known.map(|(peer, state, since)| (peer.clone(), state, since)).collect();
        let mut remembered = self.remembered();
        remembered.known.insert(tag, known);
        let all = in_turns(remembered.known.values());
        let all = all.map(|(peer, state, since)| (peer, *state, *since));
        self.write(KNOWN, &known::encode(all))
    }

    /// Saves nothing more of a network that was left.
    pub(crate) fn forget_network(&self, tag: NetworkTag) {
        let mut remembered = self.remembered();
        remembered.peers.remove(&tag);
        remembered.known.remove(&tag);
    }

    fn remembered(&self) -> std::sync::MutexGuard<'_, Remembered> {
        self.remembered.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The first of each list, then the second of each, and so on.
fn in_turns<'a, T: 'a>(lists: impl Iterator<Item = &'a Vec<T>>) -> impl Iterator<Item = &'a T> {
    let lists: Vec<_> = lists.collect();
    let longest = lists.iter().map(|list| list.len()).max().unwrap_or_default();
    (0..longest).flat_map(move |n| lists.clone().into_iter().filter_map(move |list| list.get(n)))
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, PeerAnnouncement, iroh_base::SecretKey};

    use super::*;

    fn peer(seed: u16, network: &Network) -> SignedAnnouncement {
        let mut bytes = [0; 32];
        bytes[..2].copy_from_slice(&seed.to_le_bytes());
        let key = SecretKey::from_bytes(&bytes);
        let announcement = PeerAnnouncement {
            node_id: key.public(),
            name: None,
            blob_count: 0,
            timestamp_secs: 7,
            seq: 1,
            network_tag: network.tag(),
            interval_secs: 30,
            addrs: Vec::new(),
            agent: "test".to_owned(),
        };
        SignedAnnouncement::sign(announcement, &key).unwrap()
    }

    #[test]
    fn each_network_finds_its_own_peers_and_has_its_share_of_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|secret| Network::derive("office", secret).unwrap());
        let many = |network| (0..1000).map(|seed| peer(seed, network)).collect::<Vec<_>>();
        let data = DataDir::open(dir.path()).unwrap();
        data.save_peers_of(old.tag(), many(&old)).unwrap();
        data.save_peers_of(new.tag(), many(&new)).unwrap();
        let gone = [(peer(1, &old), PeerState::Lost, Duration::from_secs(7))];
        let saved = gone.iter().map(|(peer, state, since)| (peer, *state, *since));
        data.save_known_of(old.tag(), saved).unwrap();
        drop(data);
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(data.peers_of(&[old.tag()]), many(&old)[..files::MAX_PEERS / 2]);
        assert_eq!(data.peers_of(&[new.tag()]), many(&new)[..files::MAX_PEERS / 2]);
        assert!(data.known_of(&[new.tag()]).is_empty());
        assert_eq!(data.known_of(&[new.tag(), old.tag()]), gone, "the new secret replaces the old");
        data.forget_network(old.tag());
        data.save_peers_of(new.tag(), many(&new)).unwrap();
        assert!(data.load_peers().iter().all(|peer| peer.network_tag == new.tag()));
    }
}
