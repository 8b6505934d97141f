//! The peers that subscribers know as present.

use std::{collections::BTreeSet, sync::Arc};

use id_proto::{PeerState, iroh_base::PublicKey};

use crate::core::{
    Peer,
    membership::{ById, Entry},
};

/// A set of present peers, at one pointer each.
#[derive(Debug, Default)]
pub(super) struct Present {
    entries: BTreeSet<ById>,
    suspects: BTreeSet<PublicKey>,
}

impl Present {
    pub(super) fn get(&self, peer: &PublicKey) -> Option<Peer> {
        self.entries.get(peer.as_bytes()).map(|it| self.peer(it))
    }

    pub(super) fn set(&mut self, peer: &Peer) {
        self.entries.replace(ById::new(peer.entry()));
        match peer.state() {
            PeerState::Suspected => self.suspects.insert(peer.id),
            _ => self.suspects.remove(&peer.id),
        };
    }

    /// Replaces each entry that was renewed without an event, which would otherwise stay in memory
    /// beside its successor. `newer` must be sorted by id.
    pub(super) fn refresh(&mut self, newer: &[Arc<Entry>]) {
        let (mut newer, mut renewed) = (newer.iter().peekable(), Vec::new());
        for held in self.entries.iter().map(ById::entry) {
            // The usual case, which reads neither entry.
            if newer.next_if(|new| Arc::ptr_eq(new, held)).is_some() {
                continue;
            }
            while let Some(new) = newer.next_if(|new| new.node_id() <= held.node_id()) {
                let is_renewal = new.node_id() == held.node_id()
                    && new.tags == held.tags
                    && held.looks_like(new);
                renewed.extend(is_renewal.then(|| ById::new(new)));
            }
        }
        renewed.into_iter().for_each(|entry| drop(self.entries.replace(entry)));
    }

    pub(super) fn remove(&mut self, peer: &PublicKey) {
        self.suspects.remove(peer);
        self.entries.remove(peer.as_bytes());
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = Peer> {
        self.entries.iter().map(|it| self.peer(it))
    }

    fn peer(&self, entry: &ById) -> Peer {
        let peer = Peer::new(entry.entry().clone());
        if self.suspects.contains(&peer.id) {
            peer.in_state(PeerState::Suspected, None)
        } else {
            peer
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use id_proto::{Source, iroh_base::SecretKey};

    use super::*;
    use crate::{core::membership::Moment, testing::announcement_with};

    /// Returns an entry for each of `seeds`, sorted by id.
    fn entries(seeds: impl Iterator<Item = u8>, name: &str) -> Vec<Arc<Entry>> {
        let entry = |seed| {
            let key = SecretKey::from_bytes(&[seed; 32]);
            let signed = announcement_with(&key, |it| it.name = Some(name.to_owned()));
            Arc::new(Entry::new(signed, Source::Gossip, key.public(), Moment::at(Duration::ZERO)))
        };
        let mut entries: Vec<_> = seeds.map(entry).collect();
        entries.sort_by_key(|entry| entry.node_id());
        entries
    }

    #[test]
    fn renewed_entry_is_released_and_changed_one_awaits_its_event() {
        let (first, mut present) = (entries(0..20, "old"), Present::default());
        first.iter().for_each(|entry| present.set(&Peer::new(entry.clone())));
        let n_held = || first.iter().filter(|entry| Arc::strong_count(entry) > 1).count();
        present.refresh(&first);
        present.refresh(&entries(0..30, "new"));
        assert_eq!(n_held(), 20);
        present.refresh(&entries(5..30, "old"));
        assert_eq!((n_held(), present.peers().count()), (5, 20));
    }
}
