//! A search with a virtual clock, and builders for views and records.

use std::{sync::Arc, time::Duration};

use id_core::{
    Now, Role, View,
    membership::{Entry, Knowledge, Moment, Stats},
};
use id_proto::{
    Network, PeerAnnouncement, SignedAnnouncement, Source,
    iroh_base::{PublicKey, SecretKey},
};

use crate::bootstrap::dht::{
    Item,
    record::{Records, SlotId, SlotKind},
    search::{Effect, Event, Search, Severity},
};

/// The Unix time at which the virtual clock starts: the beginning of a minute.
pub(super) const UNIX_START: Duration = Duration::from_secs(30_000_000 * 60);
/// The minute of [`UNIX_START`].
pub(super) const MINUTE: u64 = 30_000_000;

pub(super) const fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

pub(super) const fn millis(n: u64) -> Duration {
    Duration::from_millis(n)
}

pub(super) fn key(seed: u16) -> SecretKey {
    let mut bytes = [9; 32];
    bytes[..2].copy_from_slice(&seed.to_le_bytes());
    SecretKey::from_bytes(&bytes)
}

pub(super) fn id(seed: u16) -> PublicKey {
    key(seed).public()
}

pub(super) fn ids(seeds: impl IntoIterator<Item = u16>) -> Vec<PublicKey> {
    seeds.into_iter().map(id).collect()
}

pub(super) fn network() -> Network {
    Network::derive("orchard", "blue").unwrap()
}

pub(super) fn announcement(seed: u16) -> SignedAnnouncement {
    let announcement = PeerAnnouncement {
        node_id: id(seed),
        name: None,
        blob_count: 0,
        timestamp_secs: UNIX_START.as_secs(),
        seq: 1,
        network_tag: network().tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: "test".to_owned(),
    };
    SignedAnnouncement::sign(announcement, &key(seed)).unwrap()
}

/// Returns a view with these neighbours and table entries, all last received at `heard`.
pub(super) fn view(
    own: &SignedAnnouncement,
    neighbours: &[PublicKey],
    known: impl IntoIterator<Item = SignedAnnouncement>,
    heard: Duration,
) -> Arc<View> {
    let heard = Moment::before(heard, Duration::ZERO);
    let from = own.node_id;
    let entry = |announcement| Arc::new(Entry::new(announcement, Source::Gossip, from, heard));
    let mut entries: Vec<_> = known.into_iter().map(entry).collect();
    entries.sort_by_key(|entry| entry.node_id());
    let mut neighbours = neighbours.to_vec();
    neighbours.sort();
    let isolated = neighbours.is_empty();
    let view = View {
        own: own.clone(),
        n_unverified: entries.len(),
        entries,
        neighbours,
        isolated,
        introducers: Vec::new(),
        stats: Stats::default(),
        knowledge: Knowledge::default(),
    };
    view.into()
}

/// Returns the item that the peer `seed` publishes in `minute`.
pub(super) fn item(seed: u16, minute: u64, neighbours: &[PublicKey]) -> Item {
    let records = Records::new(&network(), &key(seed));
    // All slots of a minute share their keys.
    let slot = records.slot(SlotId::new(SlotKind::Tracker, minute));
    Item { seq: 1, value: records.seal(&slot, neighbours).unwrap() }
}

/// The search of the node with seed 0, and its clock.
pub(super) struct World {
    pub(super) search: Search,
    pub(super) mono: Duration,
}

impl World {
    /// Returns an isolated member before its first poll.
    pub(super) fn at_start() -> Self {
        let (records, view) = (Records::new(&network(), &key(0)), Self::view(&[], &[], secs(0)));
        Self { search: Search::new(records, Role::Member, view, secs(0), 1), mono: secs(0) }
    }

    /// Returns an isolated member whose first full poll is due.
    pub(super) fn new() -> Self {
        Self::with(Role::Member, &[], &[])
    }

    /// Returns a node with these neighbours and fresh table entries.
    pub(super) fn with(role: Role, neighbours: &[u16], known: &[u16]) -> Self {
        let view = Self::view(neighbours, known, secs(0));
        let records = Records::new(&network(), &key(0));
        let mut search = Search::new(records, role, view.clone(), secs(0), 1).with_full_polls();
        let unix = UNIX_START;
        if !neighbours.is_empty() {
            assert_eq!(search.handle(Event::View(view), Now { mono: secs(0), unix }), []);
        }
        Self { search, mono: secs(0) }
    }

    fn view(neighbours: &[u16], known: &[u16], heard: Duration) -> Arc<View> {
        let known = known.iter().copied().map(announcement);
        view(&announcement(0), &ids(neighbours.iter().copied()), known, heard)
    }

    /// Replaces the neighbours and the table with fresh entries.
    pub(super) fn set_view(&mut self, neighbours: &[u16], known: &[u16]) -> Vec<Effect> {
        let view = Self::view(neighbours, known, self.mono);
        self.handle(Event::View(view))
    }

    pub(super) fn now(&self) -> Now {
        Now { mono: self.mono, unix: UNIX_START + self.mono }
    }

    pub(super) fn minute(&self) -> u64 {
        MINUTE + self.mono.as_secs() / 60
    }

    pub(super) fn handle(&mut self, event: Event) -> Vec<Effect> {
        let now = self.now();
        let effects = self.search.handle(event, now);
        assert!(self.search.next_due() > self.mono, "a deadline was missed");
        effects
    }

    pub(super) fn tick(&mut self) -> Vec<Effect> {
        self.handle(Event::Tick)
    }

    /// Advances the clock to the next deadline, and returns the effects.
    pub(super) fn next(&mut self) -> Vec<Effect> {
        self.mono = self.mono.max(self.search.next_due());
        self.tick()
    }

    /// Advances the clock until a poll starts, and returns the effects of that tick.
    pub(super) fn next_poll(&mut self) -> Vec<Effect> {
        loop {
            let effects = self.next();
            if effects.iter().any(|effect| matches!(effect, Effect::Poll(_))) {
                return effects;
            }
        }
    }

    pub(super) fn slot(&self, kind: SlotKind) -> SlotId {
        SlotId::new(kind, self.minute())
    }

    /// Delivers a record of `seed` in this minute's tracker slot. Returns the peers to join.
    pub(super) fn finds(&mut self, seed: u16, neighbours: &[u16]) -> Vec<PublicKey> {
        self.finds_in(SlotKind::Tracker, seed, neighbours)
    }

    /// Delivers a record of `seed` in this minute's slot of `kind`. Returns the peers to join.
    pub(super) fn finds_in(
        &mut self,
        kind: SlotKind,
        seed: u16,
        neighbours: &[u16],
    ) -> Vec<PublicKey> {
        let item = item(seed, self.minute(), &ids(neighbours.iter().copied()));
        joined_by(&self.handle(Event::Item { slot: self.slot(kind), item }))
    }

    pub(super) fn finds_value(&mut self, value: Vec<u8>) -> Vec<PublicKey> {
        let (slot, item) = (self.slot(SlotKind::Tracker), Item { seq: 1, value });
        joined_by(&self.handle(Event::Item { slot, item }))
    }

    /// Delivers records of `seeds`, and ends the poll.
    pub(super) fn ends_with(&mut self, seeds: impl IntoIterator<Item = u16>) -> Vec<Effect> {
        for seed in seeds {
            self.finds(seed, &[]);
        }
        self.handle(Event::PollEnded)
    }
}

pub(super) fn joined_by(effects: &[Effect]) -> Vec<PublicKey> {
    let joined = |effect: &Effect| match effect {
        Effect::ResolveAndJoin(peer) => Some(*peer),
        _ => None,
    };
    effects.iter().filter_map(joined).collect()
}

/// Returns the kinds of the slots that are written, except announced ones.
pub(super) fn published_in(effects: &[Effect]) -> Vec<SlotKind> {
    let kinds = all_published_in(effects).map(|slot| slot.kind);
    kinds.filter(|kind| !matches!(kind, SlotKind::Announced(_))).collect()
}

/// Returns the announced slots that are written.
pub(super) fn announced_by(effects: &[Effect]) -> Vec<SlotId> {
    all_published_in(effects).filter(|slot| matches!(slot.kind, SlotKind::Announced(_))).collect()
}

fn all_published_in(effects: &[Effect]) -> impl Iterator<Item = SlotId> {
    effects.iter().filter_map(|effect| match effect {
        Effect::Publish { slot, .. } => Some(*slot),
        _ => None,
    })
}

pub(super) fn reports(effects: &[Effect]) -> Vec<(&str, Severity)> {
    effects
        .iter()
        .filter_map(|effect| match effect {
            Effect::Report { state, severity } => Some((state.as_str(), *severity)),
            _ => None,
        })
        .collect()
}
