//! A peer's tags as a map.

use std::{
    collections::{BTreeMap, btree_map},
    fmt,
    ops::Deref,
    sync::{Arc, OnceLock},
};

use crate::{
    SignedAnnouncement,
    services::{Offer, is_offer_tag},
};

/// The tags of a [`Peer`](crate::Peer), without those that announce its services.
///
/// It dereferences to a map, which is built on first use.
#[derive(Clone)]
pub struct PeerTags {
    announcement: SignedAnnouncement,
    map: OnceLock<Arc<BTreeMap<String, String>>>,
}

impl PeerTags {
    pub(super) fn new(announcement: SignedAnnouncement) -> Self {
        Self { announcement, map: OnceLock::new() }
    }

    pub(super) fn announcement(&self) -> &SignedAnnouncement {
        &self.announcement
    }

    /// Returns the tags without storing a copy.
    pub(super) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        let tags = self.announcement.tags();
        let offers = Offer::all(&tags);
        tags.into_iter().filter(move |(key, _)| !is_offer_tag(key, &offers))
    }
}

impl Deref for PeerTags {
    type Target = BTreeMap<String, String>;

    fn deref(&self) -> &Self::Target {
        self.map.get_or_init(|| {
            Arc::new(self.pairs().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
        })
    }
}

impl<'a> IntoIterator for &'a PeerTags {
    type Item = (&'a String, &'a String);
    type IntoIter = btree_map::Iter<'a, String, String>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl fmt::Debug for PeerTags {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.pairs()).finish()
    }
}
