//! The list that a watch has reported, and the events that lead from it to a new snapshot. Sans-IO.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use id_proto::{Peer, PeerEvent, PeerState, iroh_base::PublicKey};

use super::WatchEvent;
use crate::{
    AskError, FailKind, MAX_ENTRIES, PeerList, Verdict, client::watch::Update, verdict::Reading,
};

/// Most missing peers that are remembered. Origin: a node sends as many in a snapshot.
const MAX_MISSING: usize = 4096;

#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// The sender of the last snapshot.
    node: Option<PublicKey>,
    present: BTreeMap<PublicKey, Peer>,
    /// The peers that may still come back, or turn out to have left.
    missing: BTreeSet<PublicKey>,
    /// The last verdict that was reported.
    verdict: Option<Verdict>,
    /// Set from an interruption until the next snapshot, to the number of missed events if known.
    gap: Option<Option<u64>>,
    /// The events of one update.
    queue: VecDeque<WatchEvent>,
}

impl Tracker {
    pub(super) fn pop(&mut self) -> Option<WatchEvent> {
        self.queue.pop_front()
    }

    pub(super) fn peers(&self) -> impl Iterator<Item = &Peer> {
        self.present.values()
    }

    pub(super) fn node(&self) -> Option<PublicKey> {
        self.node
    }

    pub(super) fn interrupt(&mut self, n_missed: Option<u64>) {
        self.gap = Some(n_missed);
    }

    pub(super) fn handle(&mut self, update: Result<Update, AskError>) {
        match update {
            Ok(Update::Snapshot(peers, reading)) => self.on_snapshot(peers, reading),
            Ok(Update::Events(events)) if self.node.is_some() => {
                events.into_iter().for_each(|event| self.on_event(event));
            }
            Ok(Update::Events(_)) => {}
            Ok(Update::Missed(n)) => self.interrupt(n),
            Err(error) => {
                self.interrupt(None);
                // The messages of repeated attempts differ in details.
                if !matches!(&self.verdict, Some(Verdict::Failed(it)) if it.kind == error.kind) {
                    self.judge(Verdict::Failed(error));
                }
            }
        }
    }

    fn on_snapshot(&mut self, peers: Vec<Peer>, reading: Reading) {
        let is_first = self.node.is_none();
        self.node = peers.first().map(|own| own.id);
        let (mut present, mut gone) = (BTreeMap::new(), BTreeMap::new());
        for peer in peers {
            let list = if peer.state().is_present() { &mut present } else { &mut gone };
            list.entry(peer.id).or_insert(peer);
        }
        gone.retain(|id, _| !present.contains_key(id));
        let missing = gone.values().filter(|it| it.state().is_missing()).map(|it| it.id).collect();
        let gap = self.gap.take();
        if is_first {
            self.queue.push_back(WatchEvent::List(list(&present, gone, &reading)));
            (self.present, self.missing, self.verdict) = (present, missing, Some(reading.verdict));
            return;
        }
        if let Some(n_missed) = gap {
            self.queue.push_back(WatchEvent::Resumed { n_missed });
            self.verdict = None;
        }
        gone.into_values().for_each(|peer| self.depart(peer));
        // A node that is joining still searches for the peers that it lacks. It sends another
        // snapshot when that ends.
        if !reading.verdict.is_joining() {
            self.drop_unlisted(&present, &reading);
        }
        for peer in present.into_values() {
            let has_returned = self.missing.contains(&peer.id);
            self.update(peer, if has_returned { PeerEvent::Back } else { PeerEvent::Up });
        }
        self.missing = missing;
        self.judge(reading.verdict);
    }

    /// Reports the peers of which the node has no record any more.
    fn drop_unlisted(&mut self, listed: &BTreeMap<PublicKey, Peer>, reading: &Reading) {
        // Only a complete list shows that they have failed.
        let is_whole = reading.verdict.is_complete();
        let state = if is_whole { PeerState::Lost } else { PeerState::OutOfReach };
        for (_, peer) in self.present.extract_if(.., |id, _| !listed.contains_key(id)) {
            self.queue.push_back(WatchEvent::Peer(PeerEvent::Lost(peer.in_state(state, None))));
        }
    }

    fn on_event(&mut self, event: PeerEvent) {
        let Some(peer) = event.peer().cloned() else { return };
        match event {
            _ if !peer.state().is_present() => self.depart(peer),
            // A successor is reported as back, although it is present.
            PeerEvent::Back(_) if self.present.contains_key(&peer.id) => {
                let peer = self.with_known_tags(peer);
                self.present.insert(peer.id, peer.clone());
                self.emit(PeerEvent::Back(peer));
            }
            PeerEvent::Back(_) => self.update(peer, PeerEvent::Back),
            _ => self.update(peer, PeerEvent::Up),
        }
    }

    /// Records a present peer, and reports what is new about it. `arrival` reports its presence.
    fn update(&mut self, peer: Peer, arrival: fn(Peer) -> PeerEvent) {
        if self.present.len() >= MAX_ENTRIES as usize && !self.present.contains_key(&peer.id) {
            let error = AskError::new(FailKind::TooLarge, "the node reports too many peers");
            return self.judge(Verdict::Truncated(error));
        }
        let peer = self.with_known_tags(peer);
        self.missing.remove(&peer.id);
        let before = self.present.insert(peer.id, peer.clone());
        let state = before.as_ref().map_or(PeerState::Here, Peer::state);
        match before {
            None => self.emit(arrival(peer.clone().in_state(state, None))),
            Some(before) if looks_alike(&before, &peer) => {}
            Some(_) => self.emit(PeerEvent::Changed(peer.clone().in_state(state, None))),
        }
        match peer.state() {
            same if same == state => {}
            PeerState::Here => self.emit(PeerEvent::Back(peer)),
            _ => self.emit(PeerEvent::Suspect(peer)),
        }
    }

    /// Records a gone peer, and reports it unless that is known.
    fn depart(&mut self, peer: Peer) {
        let peer = self.with_known_tags(peer);
        let was_present = self.present.remove(&peer.id).is_some();
        let was_missing = self.missing.remove(&peer.id);
        if peer.state().is_missing() && self.missing.len() < MAX_MISSING {
            self.missing.insert(peer.id);
        }
        match peer.state() {
            PeerState::Left if was_present || was_missing => self.emit(PeerEvent::Left(peer)),
            _ if was_present => self.emit(PeerEvent::Lost(peer)),
            _ => {}
        }
    }

    /// Lets the peer keep its earlier tags until the node has fetched the new ones.
    fn with_known_tags(&self, peer: Peer) -> Peer {
        match self.present.get(&peer.id) {
            Some(known) if !peer.has_all_tags() => {
                let announcement = peer.announcement().with_earlier_tags(known.announcement());
                Peer::new(announcement).in_state(peer.state(), peer.gone_since())
            }
            _ => peer,
        }
    }

    fn judge(&mut self, verdict: Verdict) {
        if self.verdict.replace(verdict.clone()).as_ref() != Some(&verdict) {
            self.queue.push_back(WatchEvent::Verdict(verdict));
        }
    }

    fn emit(&mut self, event: PeerEvent) {
        self.queue.push_back(WatchEvent::Peer(event));
    }
}

/// Returns whether two announcements of a peer differ in nothing that `Changed` reports.
fn looks_alike(a: &Peer, b: &Peer) -> bool {
    let (x, y) = (a.announcement(), b.announcement());
    (&x.name, &x.agent, x.blob_count, a.addr()) == (&y.name, &y.agent, y.blob_count, b.addr())
        && (x.tags(), a.has_all_tags()) == (y.tags(), b.has_all_tags())
}

fn list(
    present: &BTreeMap<PublicKey, Peer>,
    gone: BTreeMap<PublicKey, Peer>,
    reading: &Reading,
) -> PeerList {
    let (peers, gone) = (present.values().cloned().collect(), gone.into_values().collect());
    PeerList { peers, gone, verdict: reading.verdict.clone(), n_omitted: 0 }
}
