//! What to do about records: when to look for them, whom to join because of one, and when and where to
//! leave one. Sans-IO: the time is an argument, and so is the seed of what is random.
//!
//! A DHT node keeps one record of a slot, and its author may have gone. So nodes without neighbours write
//! where they can only replace each other, and again until their record is there; and of nodes with
//! neighbours, one writes for all that it hears. On the public network anybody can replace these records. So
//! nodes without neighbours, and those whose records don't stay, also write into a slot that they choose at
//! random, and announce which it is; the DHT keeps the announcements of many.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    net::SocketAddrV4,
    sync::Arc,
    time::Duration,
};

use id_proto::iroh_base::PublicKey;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::SliceRandom};

use super::{
    Item, NotPublished,
    look::{Attempts, Look, LookSchedule, More},
    record::{Record, Records, SlotId, SlotKind},
};
use crate::core::{
    Role,
    counters::Counts,
    membership::{Now, View},
};
use crate::net::status::DhtOutcome;

/// How long a look may take. Origin: distributed-topic-tracker's time-out of a get.
pub(super) const LOOK_TIMEOUT: Duration = Duration::from_secs(10);
/// How long leaving a record may take. Origin: distributed-topic-tracker's time-out of a put.
pub(super) const LEAVE_TIMEOUT: Duration = Duration::from_secs(10);
/// The sequence number of every record in the tracker's slots. Origin: distributed-topic-tracker.
pub(super) const TRACKER_SEQ: i64 = i64::MAX;
/// The sequence number of every record in an announced slot: the greatest, so that nobody can replace it on DHT nodes
/// that follow BEP 44.
pub(super) const ANNOUNCED_SEQ: i64 = i64::MAX;
/// Most peers that a node with neighbours joins of one look. Origin: distributed-topic-tracker.
pub(super) const MAX_MERGES: usize = 2;
/// Most neighbours of authors that are tried because of one look. Origin: what ten authors name.
/// Apart from the authors, so that made-up neighbours don't use up what real authors need.
pub(super) const MAX_NAMED: usize = 50;

/// What happens.
#[derive(Debug)]
pub(super) enum Event {
    /// What the node knows has changed.
    View(Arc<View>),
    /// The board returned what is in `slot`.
    Item { slot: SlotId, item: Item },
    /// Announcements of `minute`: from which address, and the number of the slot in place of a port.
    Announced { minute: u64, by: Vec<SocketAddrV4> },
    /// The board has no more items.
    LookEnded,
    /// Our record was left in a slot of our own, or why not.
    Published(Result<(), NotPublished>),
    /// The board is elsewhere, and has none of our records.
    Moved,
    /// [`Search::next_due`] has come.
    Tick,
}

/// What is to be done.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Look into these slots, and report by [`Event::Item`] and [`Event::LookEnded`]. There is never more
    /// than one look.
    Look(Vec<SlotId>),
    /// As a part of the look that is under way, find out which slots were announced in `minute`, and report by
    /// [`Event::Announced`].
    FindAnnounced { minute: u64 },
    /// Look into this slot too, as a part of the look that is under way.
    LookInto(SlotId),
    /// The look took too long: drop it.
    StopLooking,
    /// Publish a record that names these neighbours, and drop what was being left in a slot of the same kind. For
    /// nodes with neighbours or without, report by [`Event::Left`]. Announce an announced slot once the record is there.
    /// Report nothing of that, nor of the tracker's: a DHT node that keeps another record answers as one that has
    /// taken ours.
    Publish { slot: SlotId, seq: i64, neighbours: Vec<PublicKey> },
    /// Find out where this peer is, and make it a neighbour.
    ResolveAndJoin(PublicKey),
    /// Tell people what the search last did.
    Report { state: String, tone: Tone },
}

/// How loudly to tell it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Tone {
    /// What happens every day.
    Ordinary,
    /// The board has fallen silent. Said once, until it has answered again.
    Trouble,
}

/// The decisions of one search.
#[derive(Debug)]
pub(crate) struct Search {
    records: Records,
    me: PublicKey,
    role: Role,
    schedule: LookSchedule,
    rng: StdRng,
    view: Arc<View>,
    look: Option<Look>,
    /// Until when the record that is being left must be there.
    leaving_until: Option<Duration>,
    /// The greatest sequence numbers that were seen in our own slots of this minute and the one before.
    newest: BTreeMap<SlotId, i64>,
    /// The slots of our own in which the last look found our record, of its minute.
    kept: BTreeSet<SlotId>,
    /// Whether we may announce a slot, which shows our address.
    shows_address: bool,
    /// The last minute in which we did.
    announced_in: Option<u64>,
    /// The last minute in which we wrote for nodes with neighbours.
    connected_in: Option<u64>,
    /// Whether records for nodes with neighbours don't stay.
    is_hidden: bool,
    attempts: Attempts,
    last: Last,
    reported: String,
    is_silent: bool,
    counts: Counts<DhtOutcome>,
    /// What is to be done, until the event is dealt with.
    effects: Vec<Effect>,
}

impl Search {
    /// A search that looks and leaves at once.
    pub(super) fn new(
        records: Records,
        role: Role,
        view: Arc<View>,
        now: Duration,
        seed: u64,
    ) -> Self {
        Self {
            me: records.author(),
            records,
            role,
            schedule: LookSchedule::new(now),
            rng: StdRng::seed_from_u64(seed),
            view,
            look: None,
            leaving_until: None,
            newest: BTreeMap::new(),
            kept: BTreeSet::new(),
            shows_address: true,
            announced_in: None,
            connected_in: None,
            is_hidden: false,
            attempts: Attempts::default(),
            last: Last::default(),
            reported: String::new(),
            is_silent: false,
            counts: Counts::default(),
            effects: Vec::new(),
        }
    }

    /// The same, which counts there how looks and leavings end.
    pub(super) fn counting(self, counts: Counts<DhtOutcome>) -> Self {
        Self { counts, ..self }
    }

    /// The same, which announces no slot.
    pub(super) fn hiding_address(self) -> Self {
        Self { shows_address: false, ..self }
    }

    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    /// Takes in one event. The effects are to be performed in their order.
    pub(super) fn handle(&mut self, event: Event, now: Now) -> Vec<Effect> {
        match event {
            Event::View(view) => self.on_view(view, now),
            Event::Item { slot, item } => self.on_item(slot, &item, now),
            Event::Announced { minute, by } => self.on_announced(minute, by),
            Event::LookEnded => self.end_look(End::Complete, now),
            Event::Published(result) => self.end_leaving(result),
            Event::Moved => self.on_moved(now),
            Event::Tick => {}
        }
        self.do_what_is_due(now);
        mem::take(&mut self.effects)
    }

    /// When [`Event::Tick`] is due, if nothing happens before.
    pub(super) fn next_due(&self) -> Duration {
        let look = self.look.as_ref().map_or(self.schedule.next_due(), |look| look.until);
        self.leaving_until.map_or(look, |until| until.min(look))
    }

    fn on_view(&mut self, view: Arc<View>, now: Now) {
        self.attempts.succeeded(&view.neighbours);
        self.schedule.observe(view.neighbours.len(), now.mono, self.rng.random());
        self.view = view;
    }

    fn on_moved(&mut self, now: Now) {
        if self.look.take().is_some() {
            self.effects.push(Effect::StopLooking);
        }
        self.kept.clear();
        self.newest.clear();
        self.announced_in = None;
        self.schedule = LookSchedule::new(now.mono);
        self.schedule.observe(self.view.neighbours.len(), now.mono, 0.0);
    }

    fn do_what_is_due(&mut self, now: Now) {
        if self.leaving_until.is_some_and(|until| now.mono >= until) {
            self.end_leaving(Err(NotPublished::Failed("no answer in time".to_owned())));
        }
        match &self.look {
            Some(look) if now.mono >= look.until => {
                self.effects.push(Effect::StopLooking);
                self.end_look(End::TimedOut, now);
            }
            None if now.mono >= self.schedule.next_due() => self.look(now),
            _ => {}
        }
    }

    fn look(&mut self, now: Now) {
        let minute = minute_of(now.unix);
        self.newest.retain(|slot, _| slot.minute + 1 >= minute);
        let slots = self.slots_to_read(minute);
        self.effects.push(Effect::Look(slots.clone()));
        if self.reads_announced(minute) {
            let minutes = [minute, minute.saturating_sub(1)];
            self.effects.extend(minutes.map(|minute| Effect::FindAnnounced { minute }));
        }
        // Before anything is known of the slots, for only others without neighbours lose by it.
        if self.is_isolated() {
            let isolated = SlotId::new(SlotKind::Isolated, minute);
            let is_left = self.leaving_until.is_some() || self.kept.contains(&isolated);
            if !is_left && !self.is_blocked(isolated) {
                self.leave(isolated, now);
            }
            self.leave_announced(minute, now);
        }
        self.look = Some(Look::new(minute, slots, now.mono + LOOK_TIMEOUT));
    }

    /// Nodes without neighbours do, and those that were without lately, for others may be still; and those whom nobody
    /// would find otherwise.
    fn reads_announced(&self, minute: u64) -> bool {
        let has_announced = self.announced_in.is_some_and(|last| last + 1 >= minute);
        self.is_isolated() || has_announced || self.is_hidden
    }

    /// Those of the minute before too, where a minute may have begun without a record. Nodes with neighbours
    /// read fewer, for they look as long as they run.
    fn slots_to_read(&self, minute: u64) -> Vec<SlotId> {
        use SlotKind::{Connected, Isolated, Tracker};
        let last = minute.saturating_sub(1);
        let slots: &[_] = match self.is_isolated() {
            true => &[
                (Connected, minute),
                (Isolated, minute),
                (Tracker, minute),
                (Connected, last),
                (Isolated, last),
                (Tracker, last),
            ],
            false => {
                &[(Connected, minute), (Isolated, minute), (Tracker, minute), (Connected, last)]
            }
        };
        slots.iter().map(|(kind, minute)| SlotId::new(*kind, *minute)).collect()
    }

    fn is_isolated(&self) -> bool {
        self.view.neighbours.is_empty()
    }

    fn end_look(&mut self, end: End, now: Now) {
        let Some(look) = self.look.take() else {
            return;
        };
        self.kept.clone_from(&look.kept);
        if !look.kept.is_empty() {
            self.last.left = Some(Ok(()));
        } else if !self.is_isolated() {
            // Another node has written for us, or we write below.
            self.last.left = None;
        }
        let n_authors = look.authors.len();
        let connected = SlotId::new(SlotKind::Connected, look.minute);
        let writes = !self.is_isolated() && !look.covered.contains(&connected);
        if !self.is_isolated() {
            self.is_hidden = writes && (self.is_hidden || self.is_taken(connected));
        }
        if writes && !self.is_blocked(connected) {
            self.connected_in = Some(look.minute);
            self.leave(connected, now);
        }
        if self.is_hidden && !look.is_announced() {
            self.leave_announced(look.minute, now);
        }
        let tracker = SlotId::new(SlotKind::Tracker, look.minute);
        if !look.covered.contains(&tracker) {
            self.leave(tracker, now);
        }
        let is_news_due = writes || self.is_isolated() && n_authors > 0;
        let more = if is_news_due { More::Soon } else { More::Later };
        self.schedule.looked(now.mono, more, self.rng.random());
        self.counts.count(match end {
            End::TimedOut => DhtOutcome::LookTimedOut,
            End::Complete if n_authors == 0 => DhtOutcome::LookEmpty,
            End::Complete => DhtOutcome::LookFound,
        });
        self.last.look = Some(LastLook { n_values: look.values.len(), n_authors, end });
        self.report();
    }

    /// Whether a record of ours doesn't stay in the slot for nodes with neighbours, in which none leads to us.
    fn is_taken(&self, connected: SlotId) -> bool {
        self.is_blocked(connected) || self.connected_in == Some(connected.minute)
    }

    /// Whether no record can replace the one that is there. No node of ours writes such a one.
    fn is_blocked(&self, slot: SlotId) -> bool {
        self.newest.get(&slot) == Some(&i64::MAX)
    }

    /// Once a minute, for announcements add up.
    fn leave_announced(&mut self, minute: u64, now: Now) {
        if self.shows_address && self.announced_in != Some(minute) {
            self.announced_in = Some(minute);
            // No port is 0.
            let number = self.rng.random_range(1..=u16::MAX);
            self.leave(SlotId::new(SlotKind::Announced(number), minute), now);
        }
    }

    /// An observer leaves nothing.
    fn leave(&mut self, slot: SlotId, now: Now) {
        if self.role == Role::Observer {
            return;
        }
        let seq = match slot.kind {
            SlotKind::Tracker => TRACKER_SEQ,
            SlotKind::Announced(_) => ANNOUNCED_SEQ,
            SlotKind::Connected | SlotKind::Isolated => {
                self.leaving_until = Some(now.mono + LEAVE_TIMEOUT);
                self.next_seq(slot, now)
            }
        };
        self.effects.push(Effect::Publish { slot, seq, neighbours: self.view.neighbours.clone() });
    }

    /// The time, so that the newest record stays; but above what is there, for its author's clock may be
    /// ahead.
    fn next_seq(&self, slot: SlotId, now: Now) -> i64 {
        let time = i64::try_from(now.unix.as_micros()).unwrap_or(i64::MAX);
        let above = self.newest.get(&slot).map_or(i64::MIN, |seq| seq.saturating_add(1));
        time.max(above)
    }

    fn end_leaving(&mut self, result: Result<(), NotPublished>) {
        if self.leaving_until.take().is_none() {
            return;
        }
        self.counts.count(if result.is_ok() {
            DhtOutcome::RecordPublished
        } else {
            DhtOutcome::RecordFailed
        });
        self.last.left = Some(result);
        self.report();
    }

    /// Looks into some of the announced slots, chosen at random: others may have made up any number of them.
    fn on_announced(&mut self, minute: u64, mut by: Vec<SocketAddrV4>) {
        by.shuffle(&mut self.rng);
        let Some(look) = &mut self.look else {
            return;
        };
        for peer in by {
            let slot = SlotId::new(SlotKind::Announced(peer.port()), minute);
            if look.reads(slot, *peer.ip()) {
                self.effects.push(Effect::LookInto(slot));
            }
        }
    }

    fn on_item(&mut self, slot: SlotId, item: &Item, now: Now) {
        let Some(look) = self.look.as_mut().filter(|look| look.slots.contains(&slot)) else {
            return;
        };
        if matches!(slot.kind, SlotKind::Connected | SlotKind::Isolated) {
            let newest = self.newest.entry(slot).or_insert(item.seq);
            *newest = item.seq.max(*newest);
        }
        if !look.takes(slot, &item.value) {
            return;
        }
        let Some(record) = self.records.open(&self.records.slot(slot), &item.value) else {
            return;
        };
        if record.author == self.me {
            look.covered.insert(slot);
            if slot.kind != SlotKind::Tracker && slot.minute == look.minute {
                look.kept.insert(slot);
            }
            return;
        }
        if !look.notes(record.author) {
            return;
        }
        let is_elsewhere = !self.is_isolated() && self.is_elsewhere(&record, now);
        if !is_elsewhere && let Some(look) = &mut self.look {
            look.covered.insert(slot);
        }
        if self.is_isolated() {
            self.join_everybody(&record, now);
        } else if is_elsewhere {
            self.merge(&record, now);
        }
    }

    /// While there is no neighbour, anybody is good.
    fn join_everybody(&mut self, record: &Record, now: Now) {
        self.resolve_and_join(record.author, now);
        for &peer in &record.neighbours {
            if self.look.as_ref().is_some_and(|look| look.n_named < MAX_NAMED)
                && self.resolve_and_join(peer, now)
                && let Some(look) = &mut self.look
            {
                look.n_named += 1;
            }
        }
    }

    /// Joins a part of the network that we are cut off from, by a few links.
    fn merge(&mut self, record: &Record, now: Now) {
        for peer in record.peers() {
            if self.look.as_ref().is_some_and(|look| look.n_merges < MAX_MERGES)
                && self.resolve_and_join(peer, now)
                && let Some(look) = &mut self.look
            {
                look.n_merges += 1;
            }
        }
    }

    /// Whether a record comes from a part of the network that we are cut off from: we hear neither
    /// its author nor any of its neighbours. The table alone wouldn't tell, for it keeps those who
    /// were cut off for two minutes; nor would the author alone, for a peer of another program may
    /// announce nothing.
    fn is_elsewhere(&self, record: &Record, now: Now) -> bool {
        !record.peers().any(|peer| peer == self.me || self.hears(&peer, now))
    }

    fn hears(&self, peer: &PublicKey, now: Now) -> bool {
        let entries = &self.view.entries;
        let entry = entries.binary_search_by_key(peer, |entry| entry.node_id());
        self.view.neighbours.contains(peer)
            || entry.is_ok_and(|at| !entries[at].is_overdue(now.mono))
    }

    /// Returns whether the peer is worth an attempt now.
    fn resolve_and_join(&mut self, peer: PublicKey, now: Now) -> bool {
        let is_worth_it = peer != self.me
            && !self.view.neighbours.contains(&peer)
            && self.attempts.start(peer, now.mono);
        if is_worth_it {
            self.effects.push(Effect::ResolveAndJoin(peer));
        }
        is_worth_it
    }

    fn report(&mut self) {
        let was_silent = self.is_silent;
        self.is_silent = self.last.is_silent(was_silent);
        let state = self.last.to_string();
        if self.reported == state {
            return;
        }
        self.reported.clone_from(&state);
        let tone = match (was_silent, self.is_silent) {
            (false, true) => Tone::Trouble,
            _ => Tone::Ordinary,
        };
        self.effects.push(Effect::Report { state, tone });
    }
}

fn minute_of(unix: Duration) -> u64 {
    unix.as_secs() / 60
}

// What the last look and the last record came to, in words.

/// How a look ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Complete,
    TimedOut,
}

/// What the last look and the last leaving came to.
#[derive(Debug, Default)]
pub(super) struct Last {
    pub(super) look: Option<LastLook>,
    pub(super) left: Option<Result<(), NotPublished>>,
}

#[derive(Debug)]
pub(super) struct LastLook {
    pub(super) n_values: usize,
    pub(super) n_authors: usize,
    pub(super) end: End,
}

impl Last {
    /// Whether the board doesn't answer at all. A look that found nothing is no sign of it.
    pub(super) fn is_silent(&self, was_silent: bool) -> bool {
        let n_values = self.look.as_ref().map_or(0, |look| look.n_values);
        let timed_out = self.look.as_ref().is_some_and(|look| look.end == End::TimedOut);
        match &self.left {
            _ if n_values > 0 => false,
            _ if timed_out => true,
            Some(Ok(()) | Err(NotPublished::Outdated)) => false,
            Some(Err(NotPublished::Failed(_))) => true,
            None => was_silent,
        }
    }
}

impl std::fmt::Display for Last {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.look {
            _ if self.is_silent(false) => f.write_str("the DHT doesn't answer")?,
            None => f.write_str("looking")?,
            Some(LastLook { n_authors: 0, .. }) => f.write_str("found no record")?,
            Some(look) => write!(f, "found {} records", look.n_authors)?,
        }
        match &self.left {
            None => Ok(()),
            Some(Ok(())) => f.write_str(", left our own"),
            Some(Err(error)) => write!(f, ", couldn't leave our own: {error}"),
        }
    }
}
