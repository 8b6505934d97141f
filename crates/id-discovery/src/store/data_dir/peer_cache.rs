//! Peers saved for the next run. All networks share the files `peers` and `known`.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::PoisonError,
    time::Duration,
};

use id_core::membership::{PeerIps, SavedState};
use id_proto::{NetworkTag, SignedAnnouncement};

use super::{DataDir, DataDirError, KNOWN, files, known, known::KnownPeer};

/// The peers that each network last saved or loaded.
#[derive(Debug, Default)]
pub(super) struct PeerCache {
    peers: BTreeMap<NetworkTag, Vec<SignedAnnouncement>>,
    known: BTreeMap<NetworkTag, Vec<KnownPeer>>,
    ips: BTreeMap<NetworkTag, PeerIps>,
}

/// The peers that one network has saved in the last run.
#[derive(Debug, Default)]
pub(crate) struct SavedPeers {
    /// The peers to join through, most reliable first.
    pub(crate) remembered: Vec<SignedAnnouncement>,
    /// The live and departed peers.
    pub(crate) known: Vec<KnownPeer>,
    /// The peers that were in the table with the tag of the secret in use. Any other tag may have
    /// been borrowed, and so may that of an absent peer, in an earlier run.
    pub(crate) holders: Vec<SignedAnnouncement>,
    pub(crate) ips: PeerIps,
}

impl DataDir {
    /// Loads the peers that the last run has saved under any of `tags`. They are saved again under
    /// `tags[0]`. A corrupt file is renamed.
    pub(crate) fn saved_peers_of(&self, tags: &[NetworkTag]) -> SavedPeers {
        let mut remembered = self.load_peers();
        // This spares the second file the verification of the same announcements.
        self.peer_cache().peers.insert(tags[0], remembered.clone());
        let (mut saved, ips) = self.with_verified(|it| known::load(&self.path.join(KNOWN), it));
        saved.retain(|(network, _)| tags.contains(network));
        let holders = saved.iter().filter(|(network, (peer, state, _))| {
            peer.network_tag == *network && *state == SavedState::Present
        });
        let holders = holders.map(|(_, (peer, ..))| peer.clone()).collect();
        let known: Vec<_> = saved.into_iter().map(|(_, peer)| peer).collect();
        // Only `known` tells which network has saved an announcement with an unknown tag.
        let listed: BTreeSet<_> =
            known.iter().map(|(peer, ..)| (peer.node_id, peer.network_tag)).collect();
        remembered.retain(|it| {
            tags.contains(&it.network_tag) || listed.contains(&(it.node_id, it.network_tag))
        });
        let mut peer_cache = self.peer_cache();
        peer_cache.peers.insert(tags[0], remembered.clone());
        peer_cache.known.insert(tags[0], known.clone());
        peer_cache.ips.insert(tags[0], ips.clone());
        SavedPeers { remembered, known, holders, ips }
    }

    /// Saves one network's peers, most reliable first. Networks share the file's capacity evenly.
    pub(crate) fn save_peers_of(
        &self,
        tag: NetworkTag,
        mut peers: Vec<SignedAnnouncement>,
    ) -> Result<(), DataDirError> {
        peers.truncate(files::MAX_PEERS);
        peers.shrink_to_fit();
        let _writing = self.peer_writes.lock().unwrap_or_else(PoisonError::into_inner);
        let mut peer_cache = self.peer_cache();
        peer_cache.peers.insert(tag, peers);
        let peers: Vec<_> =
            interleave(peer_cache.peers.values()).take(files::MAX_PEERS).cloned().collect();
        drop(peer_cache);
        self.save_peers(&peers)
    }

    /// Saves one network's live and departed peers. Peers beyond the limit are dropped.
    pub(crate) fn save_known_of<'a>(
        &self,
        tag: NetworkTag,
        known: impl Iterator<Item = (&'a SignedAnnouncement, SavedState, Duration)>,
        ips: PeerIps,
    ) -> Result<(), DataDirError> {
        let known = known.take(known::MAX_KNOWN);
        let known = known.map(|(peer, state, since)| (peer.clone(), state, since)).collect();
        let _writing = self.peer_writes.lock().unwrap_or_else(PoisonError::into_inner);
        let mut peer_cache = self.peer_cache();
        peer_cache.known.insert(tag, known);
        peer_cache.ips.insert(tag, ips);
        let ips = peer_cache.ips.values().flatten().map(|(peer, ip)| (*peer, *ip)).collect();
        let lists = peer_cache.known.iter().map(|(tag, known)| {
            known.iter().map(|(peer, state, since)| (*tag, (peer, *state, *since))).collect()
        });
        let lists: Vec<Vec<_>> = lists.collect();
        let bytes = known::encode_saved(interleave(lists.iter()).copied(), &ips);
        drop(peer_cache);
        self.write(KNOWN, &bytes)
    }

    /// Moves a network's cached peers to the tag of its new secret, so that later saves use that
    /// tag.
    pub(crate) fn rename_network(&self, old: NetworkTag, new: NetworkTag) {
        let PeerCache { peers, known, ips } = &mut *self.peer_cache();
        peers.remove(&old).map(|it| peers.insert(new, it));
        known.remove(&old).map(|it| known.insert(new, it));
        ips.remove(&old).map(|it| ips.insert(new, it));
    }

    /// Runs `load` with the cached announcements, whose signatures need no further check. This
    /// saves time at startup, which reads the same announcements three times.
    pub(super) fn with_verified<T>(&self, load: impl FnOnce(&files::Verified<'_>) -> T) -> T {
        // Exclude announcements that have a tag set, so that a loaded announcement gets its tag set
        // only from its own file.
        let is_plain = |it: &&SignedAnnouncement| it.tag_digest().is_none();
        let peers: Vec<_> =
            self.peer_cache().peers.values().flatten().filter(is_plain).cloned().collect();
        load(&files::Verified(peers.iter().map(|it| (it.bytes(), it)).collect()))
    }

    fn peer_cache(&self) -> std::sync::MutexGuard<'_, PeerCache> {
        self.peer_cache.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Iterates over the lists round-robin.
fn interleave<'a, T: 'a>(lists: impl Iterator<Item = &'a Vec<T>>) -> impl Iterator<Item = &'a T> {
    let lists: Vec<_> = lists.collect();
    let longest = lists.iter().map(|list| list.len()).max().unwrap_or_default();
    (0..longest).flat_map(move |n| lists.clone().into_iter().filter_map(move |list| list.get(n)))
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, PeerAnnouncement, PeerState, iroh_base::SecretKey};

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
    fn inherited_peer_is_loaded_without_its_old_secret() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new, other] =
            ["old", "new", "other"].map(|secret| Network::derive("office", secret).unwrap());
        let since = Duration::from_secs(7);
        let known = [
            (peer(1, &new), SavedState::Present, since),
            (peer(2, &old), SavedState::Gone(PeerState::Lost), since),
        ];
        let data = DataDir::open(dir.path()).unwrap();
        let saved = known.iter().rev().map(|(peer, state, since)| (peer, *state, *since));
        data.save_known_of(new.tag(), saved, PeerIps::new()).unwrap();
        assert_eq!(data.saved_peers_of(&[new.tag()]).known, known);
        assert_eq!(data.saved_peers_of(&[other.tag()]).known, []);
    }

    #[test]
    fn only_a_listed_peer_with_the_tag_in_use_counts_as_a_holder() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|secret| Network::derive("office", secret).unwrap());
        let peers = [peer(1, &old), peer(2, &new), peer(3, &old)];
        let states = [SavedState::Present, SavedState::Present, SavedState::Gone(PeerState::Lost)];
        let saved = peers.iter().zip(states).map(|(peer, state)| (peer, state, Duration::ZERO));
        let data = DataDir::open(dir.path()).unwrap();
        data.save_known_of(old.tag(), saved, PeerIps::new()).unwrap();
        assert_eq!(data.saved_peers_of(&[new.tag(), old.tag()]).holders, peers[..1]);
    }

    #[test]
    fn networks_share_the_file_evenly() {
        let dir = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|secret| Network::derive("office", secret).unwrap());
        let many = |network| (0..1000).map(|seed| peer(seed, network)).collect::<Vec<_>>();
        let data = DataDir::open(dir.path()).unwrap();
        data.save_peers_of(old.tag(), many(&old)).unwrap();
        data.save_peers_of(new.tag(), many(&new)).unwrap();
        let gone = [(peer(1, &old), SavedState::Gone(PeerState::Lost), Duration::from_secs(7))];
        let saved = gone.iter().map(|(peer, state, since)| (peer, *state, *since));
        data.save_known_of(old.tag(), saved, PeerIps::new()).unwrap();
        drop(data);
        let data = DataDir::open(dir.path()).unwrap();
        assert_eq!(
            data.saved_peers_of(&[old.tag()]).remembered,
            many(&old)[..files::MAX_PEERS / 2]
        );
        assert_eq!(
            data.saved_peers_of(&[new.tag()]).remembered,
            many(&new)[..files::MAX_PEERS / 2]
        );
        assert!(data.saved_peers_of(&[new.tag()]).known.is_empty());
        assert_eq!(
            data.saved_peers_of(&[new.tag(), old.tag()]).known,
            gone,
            "the new secret replaces the old"
        );
        data.rename_network(old.tag(), new.tag());
        data.save_peers_of(new.tag(), many(&new)).unwrap();
        assert!(data.load_peers().iter().all(|peer| peer.network_tag == new.tag()));
    }
}
