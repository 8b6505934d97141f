//! Processing of the entries of a response.

use std::collections::BTreeSet;

use id_proto::{DecodeError, PeersPage, SealedEntry, iroh_base::PublicKey};

use crate::{
    AskError, FailKind,
    crawl::{
        event::CrawlEvent,
        frontier::Number,
        peer::{Progress, Visit},
        report::{CrawledPeer, RejectReason},
        state::{CrawlState, OWN_NUMBER},
    },
    entry::{self, Candidate, Claims, Validator, VerifiedEntry},
    verification::{CheckedPage, UncheckedPage},
};

/// The maximum number of forged or malformed entries in one response. Beyond it, the request fails.
///
/// Origin: an honest node sends none, and rejecting 1,000 costs about 40 ms.
pub(in crate::crawl) const MAX_FORGED: u64 = 1000;

impl CrawlState {
    /// Selects the entries of `page` to verify, possibly on another thread, before
    /// [`CrawlState::on_checked_page`]. These are the announcements not yet held, as far as there
    /// is room for new peers.
    pub(crate) fn look_at(
        &self,
        from: &PublicKey,
        page: PeersPage,
        now_unix_secs: u64,
    ) -> UncheckedPage {
        let room = self.limits.max_peers.get().saturating_sub(self.peers.len());
        let is_news = |item: Result<&[u8], DecodeError>| {
            let entry = item.and_then(SealedEntry::decode);
            entry.is_ok_and(|entry| self.held(&entry).is_none())
        };
        let news = page.items().enumerate().filter(|(_, item)| is_news(item.clone()));
        let news = news.map(|(nth, _)| nth).take(room).collect();
        UncheckedPage::new(page, self.validator(from, now_unix_secs), news)
    }

    /// Processes a page from `from`.
    ///
    /// If the page violates the protocol, the request ends and [`CrawlState::is_asking`] returns
    /// `false`. The entries before the violation are kept, since each is signed by its author.
    pub(crate) fn on_page(
        &mut self,
        from: PublicKey,
        page: &PeersPage,
        now_unix_secs: u64,
    ) -> Vec<CrawlEvent> {
        self.take_page(from, page, now_unix_secs, |_| None)
    }

    /// Like [`CrawlState::on_page`], but skips the verification that was already done.
    pub(crate) fn on_checked_page(
        &mut self,
        from: PublicKey,
        page: CheckedPage,
    ) -> Vec<CrawlEvent> {
        let CheckedPage { page, now_unix_secs, mut good } = page;
        self.take_page(from, &page, now_unix_secs, |nth| good.remove(&nth))
    }

    fn take_page(
        &mut self,
        from: PublicKey,
        page: &PeersPage,
        now_unix_secs: u64,
        mut checked: impl FnMut(usize) -> Option<VerifiedEntry>,
    ) -> Vec<CrawlEvent> {
        let validator = self.validator(&from, now_unix_secs);
        let mut events = Vec::new();
        if let Some(peer) = self.peers.get_mut(&from).filter(|peer| peer.is_asking()) {
            peer.told();
            peer.keep_time(now_unix_secs);
        }
        for (nth, item) in page.items().enumerate() {
            if !self.is_asking(&from) {
                break;
            }
            self.baseline.note_transfer();
            let accepted = match checked(nth) {
                Some(entry) => self.accept(from, Candidate::Checked(entry)),
                None => self.process_item(from, &validator, item),
            };
            events.extend(accepted.unwrap_or_else(|reason| self.reject(from, reason)));
        }
        events
    }

    /// Returns the validator for the entries that `from` sends.
    fn validator(&self, from: &PublicKey, now_unix_secs: u64) -> Validator {
        let network_tags = (!self.vouching.contains(from)).then(|| self.network_tags.clone());
        Validator { network_tags, now_unix_secs }
    }

    /// Returns the validator for entries that this crawl or an earlier one has accepted before.
    pub(super) fn revalidator(&self, now_unix_secs: u64) -> Validator {
        Validator {
            network_tags: (!self.is_private).then(|| self.network_tags.clone()),
            now_unix_secs,
        }
    }

    fn process_item(
        &mut self,
        from: PublicKey,
        validator: &Validator,
        item: Result<&[u8], DecodeError>,
    ) -> Result<Vec<CrawlEvent>, RejectReason> {
        let entry = item.and_then(SealedEntry::decode).map_err(entry::unreadable)?;
        match self.held(&entry) {
            Some(id) => self.accept_duplicate(from, validator, id, entry),
            None => self.accept(from, Candidate::Unchecked(validator.open(entry)?)),
        }
    }

    /// Returns the author if the entry's announcement is byte-identical to the one held, and its
    /// source is a known peer. Most entries of a crawl are such duplicates, and need no decoding.
    fn held(&self, entry: &SealedEntry<'_>) -> Option<PublicKey> {
        let known = self.peers.get(&entry.claimed_author()?)?;
        let is_held =
            known.report.announcement.as_ref().is_some_and(|it| it.bytes() == entry.signed);
        let teller_is_a_key = entry.claimed_teller().is_none_or(|by| self.peers.contains(&by));
        (is_held && teller_is_a_key).then_some(*known.id())
    }

    /// Accepts an entry whose announcement is already held.
    fn accept_duplicate(
        &mut self,
        from: PublicKey,
        validator: &Validator,
        id: PublicKey,
        entry: SealedEntry<'_>,
    ) -> Result<Vec<CrawlEvent>, RejectReason> {
        let Visit { number, report, .. } = &self.peers[&id];
        let (number, held) = (*number, report.announcement.as_ref());
        held.map_or(Ok(()), |held| validator.check(held.statement()))?;
        if let Err(broken) = self.count(from, id, number) {
            return Ok(broken);
        }
        self.name(id, from, entry.into());
        Ok(Vec::new())
    }

    /// Accepts an entry, verifying its signature if it is new and not yet verified.
    pub(super) fn accept(
        &mut self,
        from: PublicKey,
        entry: Candidate,
    ) -> Result<Vec<CrawlEvent>, RejectReason> {
        let (id, claims) = (entry.claimed().node_id, entry.claims());
        if self.own_id == Some(id) {
            let broken = self.count(from, id, OWN_NUMBER).err().unwrap_or_default();
            self.keep_named(from, id, OWN_NUMBER, claims);
            return Ok(broken);
        }
        let Some(known) = self.peers.get(&id) else {
            return self.add_new_peer(from, entry);
        };
        let number = known.number;
        let news = (!known.already_has(&entry)).then(|| entry.verify()).transpose()?;
        if let Err(broken) = self.count(from, id, number) {
            return Ok(broken);
        }
        self.name(id, from, claims);
        Ok(news.and_then(|entry| self.learn(id, from, entry)).into_iter().collect())
    }

    /// Adds a new peer, if there is room or another can be evicted.
    ///
    /// Once the crawl has overflowed, entries that cannot be admitted are counted without
    /// verification, so that a hostile peer cannot cause unbounded work.
    fn add_new_peer(
        &mut self,
        from: PublicKey,
        entry: Candidate,
    ) -> Result<Vec<CrawlEvent>, RejectReason> {
        let (id, claims) = (entry.claimed().node_id, entry.claims());
        let claim = claims.into();
        let is_full = self.is_full();
        let introducer = self.peers[&from].number;
        let victim = is_full.then(|| self.eviction.victim(introducer, claim)).flatten();
        let has_room = !is_full || victim.is_some();
        if !has_room && self.has_overflowed {
            self.count_left_out(from);
            return Ok(Vec::new());
        }
        let verified = entry.verify()?;
        self.has_overflowed |= is_full;
        if !has_room {
            self.count_left_out(from);
            return Ok(Vec::new());
        }
        let gone = victim.map(|victim| self.displace(victim));
        let depth = self.peers[&from].report.depth + 1;
        let number = self.insert(id, BTreeSet::new(), depth);
        self.queue(id, Some(introducer), claim);
        if let Err(broken) = self.count(from, id, number) {
            unreachable!("new peer {number} was already listed: {broken:?}");
        }
        self.name(id, from, claims);
        Ok(gone.into_iter().chain(self.learn(id, from, verified)).collect())
    }

    /// Counts the entry for `id` in the response of `from`. A duplicate ends the request, and `Err`
    /// holds the resulting events.
    pub(super) fn count(
        &mut self,
        from: PublicKey,
        id: PublicKey,
        number: Number,
    ) -> Result<(), Vec<CrawlEvent>> {
        let peer = self.peers.get_mut(&from).expect("the peer is known");
        let Progress::InFlight(in_flight) = &mut peer.progress else { return Ok(()) };
        if !in_flight.told.named.insert(number) {
            let why = format!("duplicate entry for {}", id.fmt_short());
            return Err(self.on_done(from, Err(AskError::new(FailKind::Protocol, why))));
        }
        in_flight.told.n_entries += 1;
        peer.count_others(u64::from(id != from));
        Ok(())
    }

    pub(super) fn count_left_out(&mut self, from: PublicKey) {
        let peer = self.peers.get_mut(&from).expect("the peer is known");
        peer.count_others(1);
    }

    /// Evicts a peer that was not yet queried.
    fn displace(&mut self, number: Number) -> CrawlEvent {
        let peer = self.peers.remove(number).expect("the peer is known");
        if let Progress::Known(Some(position)) = peer.progress {
            self.frontier.remove(position);
        }
        self.eviction.remove(number);
        self.missing_tags.remove(peer.id());
        CrawlEvent::Displaced { peer: *peer.id() }
    }

    /// Records a verified entry of a known peer.
    fn learn(
        &mut self,
        id: PublicKey,
        from: PublicKey,
        entry: VerifiedEntry,
    ) -> Option<CrawlEvent> {
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        let was_shown = peer.report.announcement.is_some();
        self.missing_tags.note(peer.take_newer(&entry.announcement));
        self.baseline.note_change();
        let depth = peer.report.depth;
        // The user chose the seed, so the scopes of its own addresses are trusted.
        if from == id && depth == 0 {
            let addr = entry.announcement.endpoint_addr();
            self.address_policy = self.address_policy.clone().open(&addr);
        }
        (!was_shown).then_some(CrawlEvent::Found { entry, via: from, depth })
    }

    /// Records that `from` listed `id`, which may reduce the depth of `id`.
    pub(super) fn name(&mut self, id: PublicKey, from: PublicKey, claims: Claims) {
        let Visit { report: CrawledPeer { depth, .. }, number: introducer, .. } = self.peers[&from];
        let depth = depth + 1;
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        let number = peer.number;
        peer.named_by(from, claims);
        if let Progress::Known(position) = peer.progress
            && depth < peer.report.depth
        {
            peer.report.depth = depth;
            position.into_iter().for_each(|position| self.frontier.remove(position));
            self.queue(id, Some(introducer), claims.into());
        }
        self.keep_named(from, id, number, claims);
        self.keep_age(from, number, claims.age);
    }

    /// Counts a rejected entry, and ends the request beyond [`MAX_FORGED`].
    pub(super) fn reject(&mut self, from: PublicKey, reason: RejectReason) -> Vec<CrawlEvent> {
        let peer = self.peers.get_mut(&from).expect("the peer is known");
        peer.count_rejected(reason);
        if peer.n_forged() <= MAX_FORGED {
            return Vec::new();
        }
        let error = AskError::new(FailKind::Protocol, "too many forged entries");
        self.on_done(from, Err(error))
    }
}
