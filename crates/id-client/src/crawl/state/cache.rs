//! Recording of responses, and replay of cached ones.

use std::{borrow::Cow, sync::Arc, time::Duration};

use id_proto::{PeerEntry, SignedAnnouncement, Source, iroh_base::PublicKey};

use crate::{
    AskError,
    crawl::{
        event::CrawlEvent,
        frontier::Number,
        past::{Answer, Named, Past, Recording, Use},
        state::{CrawlState, OWN_NUMBER},
    },
    entry::{Candidate, Claims},
};

impl CrawlState {
    /// Records responses for [`CrawlState::take_answer`], up to `max_named` entries in total.
    pub(crate) fn keep_answers(self, max_named: usize) -> Self {
        Self { room_for_named: max_named, ..self }
    }

    /// Takes the recorded, possibly partial response of `peer`. Cached responses are not recorded
    /// again.
    pub(crate) fn take_answer(&mut self, peer: &PublicKey) -> Option<Answer> {
        self.kept.remove(peer)
    }

    /// Applies the cached response of `from` in `past`, according to its [`Use`].
    ///
    /// Call this for a request from [`CrawlState::poll`], either instead of sending it or with the
    /// error `failed`.
    pub(crate) fn on_recalled(
        &mut self,
        from: PublicKey,
        past: &Past,
        now_unix_secs: u64,
        failed: Option<AskError>,
    ) -> Vec<CrawlEvent> {
        if let Some(error) = &failed
            && self.may_retry(&from, error)
        {
            return self.on_done(from, Err(error.clone()));
        }
        let Some((answer, usage)) = past.answer(&from).filter(|_| self.is_asking(&from)) else {
            return failed.map(|error| self.on_done(from, Err(error))).unwrap_or_default();
        };
        self.note_dials(from, failed.as_ref());
        let mut events = Vec::new();
        let outcome = match (failed, usage) {
            (Some(error), Use::WithItsFailure) => Err(error),
            (Some(error), _) => {
                events.push(CrawlEvent::Missed { peer: from, error });
                Ok(())
            }
            (None, _) => Ok(()),
        };
        events.extend(self.recall(&Arc::clone(answer), past, now_unix_secs));
        self.recall_tags(past);
        events.extend(self.on_done(from, outcome).into_iter().map(as_recalled));
        events
    }

    /// Corrects the dial outcomes: a skipped peer was not dialled, and a failed dial stays failed
    /// even if the cached response replaces it.
    fn note_dials(&mut self, from: PublicKey, failed: Option<&AskError>) {
        let peer = self.peers.get_mut(&from).expect("the peer is known");
        let is_reached = peer.in_flight_mut().is_some_and(|in_flight| in_flight.is_reached);
        match failed {
            None => peer.report.dialled = Box::default(),
            Some(error) if !is_reached => peer.not_reached(error.kind),
            Some(_) => {}
        }
    }

    /// Replays the entries and counts of a cached response.
    fn recall(&mut self, answer: &Answer, past: &Past, now_unix_secs: u64) -> Vec<CrawlEvent> {
        let peer = self.peers.get_mut(&answer.peer).expect("the peer is known");
        peer.report.route = peer.report.route.or(answer.route);
        for (reason, n) in &answer.rejected {
            let counted = peer.report.rejected.entry(*reason).or_default();
            *counted = (*counted).max(*n);
        }
        // The cached count already includes the entries of the failed, partial response.
        let before = peer.in_flight_mut().map_or(0, |in_flight| in_flight.told.n_others);
        peer.told();
        peer.count_others(answer.n_left_out.saturating_sub(before));
        if let Some(in_flight) = peer.in_flight_mut() {
            in_flight.recording = None;
        }
        self.has_overflowed |= answer.n_left_out > 0;
        let elapsed = Duration::from_secs(now_unix_secs.saturating_sub(answer.at_unix_secs));
        let mut events = Vec::new();
        for named in &answer.named {
            let claims = Claims {
                age: named.age.saturating_add(elapsed),
                verified_age: named.verified_age.map(|age| age.saturating_add(elapsed)),
            };
            events.extend(self.recall_named(answer.peer, named.peer, claims, past, now_unix_secs));
        }
        events
    }

    fn recall_named(
        &mut self,
        from: PublicKey,
        id: PublicKey,
        claims: Claims,
        past: &Past,
        now_unix_secs: u64,
    ) -> Vec<CrawlEvent> {
        if self.was_named(from, id) {
            return Vec::new();
        }
        if self.own_id == Some(id) {
            return self.count(from, id, OWN_NUMBER).err().unwrap_or_default();
        }
        let Some(announcement) = past.announcement(&id) else { return Vec::new() };
        let known = self.peers.get(&id);
        let held =
            known.and_then(|known| Some((known.number, known.report.announcement.as_ref()?)));
        // Most entries are already held, and need no verification.
        if let Some((number, held)) = held
            && held.seq >= announcement.seq
        {
            let broken = self.count(from, id, number).err();
            self.name(id, from, claims);
            return broken.unwrap_or_default();
        }
        // Expiry does not apply to cached entries, but a future timestamp is still rejected.
        let heard = now_unix_secs.min(announcement.timestamp_secs);
        let validator = self.revalidator(heard);
        let accepted = validator.admit(Ok(&item(announcement, claims)));
        accepted
            .and_then(|entry| self.accept(from, Candidate::Unchecked(entry)))
            .unwrap_or_default()
    }

    /// Returns whether any attempt of the request in flight to `from` has listed `id`.
    fn was_named(&mut self, from: PublicKey, id: PublicKey) -> bool {
        let number = match self.own_id == Some(id) {
            true => Some(OWN_NUMBER),
            false => self.peers.get(&id).map(|peer| peer.number),
        };
        let in_flight = self.peers.get_mut(&from).and_then(|peer| peer.in_flight_mut());
        number.zip(in_flight).is_some_and(|(number, in_flight)| {
            in_flight.told.named.contains(number) || in_flight.named_before.contains(number)
        })
    }

    /// Adds `id` to the recording for `from`, unless an earlier attempt listed it. Drops the
    /// recording if there is no room.
    pub(super) fn keep_named(
        &mut self,
        from: PublicKey,
        id: PublicKey,
        number: Number,
        claims: Claims,
    ) {
        let in_flight = self.peers.get_mut(&from).and_then(|peer| peer.in_flight_mut());
        let Some(in_flight) = in_flight.filter(|it| !it.named_before.contains(number)) else {
            return;
        };
        let Some(recording) = &mut in_flight.recording else { return };
        if self.room_for_named == 0 {
            in_flight.recording = None;
            return;
        }
        self.room_for_named -= 1;
        recording.named.push(Named {
            peer: id,
            age: claims.age,
            verified_age: claims.verified_age,
        });
    }

    /// Stores the recording of a finished response.
    pub(super) fn keep_answer(&mut self, peer: PublicKey, recording: Option<Recording>) {
        let Some(Recording { at_unix_secs, named }) = recording else { return };
        let known = &self.peers[&peer].report;
        let Some(told) = known.told else { return };
        let n_others = named.iter().filter(|named| named.peer != peer).count() as u64;
        let answer = Answer {
            peer,
            at_unix_secs,
            route: known.route,
            n_left_out: told.n_peers.saturating_sub(n_others),
            named,
            rejected: known.rejected.clone(),
        };
        self.kept.insert(peer, answer);
    }
}

/// Encodes an entry as a peer would have sent it.
fn item(announcement: &SignedAnnouncement, claims: Claims) -> Vec<u8> {
    let Claims { age, verified_age } = claims;
    let announcement = Cow::Borrowed(announcement);
    PeerEntry { announcement, age, source: Source::Gossip, verified_age }.encode()
}

/// Turns `Answered` into `Recalled`.
fn as_recalled(event: CrawlEvent) -> CrawlEvent {
    match event {
        CrawlEvent::Answered { peer, n_entries } => CrawlEvent::Recalled { peer, n_entries },
        other => other,
    }
}
