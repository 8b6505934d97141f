//! Sans-IO state machine of the DHT rendezvous: when to poll, which peers to join, and when and
//! where to publish a record.
//!
//! A DHT node keeps one record per slot, and its author may be gone. Isolated nodes therefore use a
//! separate slot, where they overwrite only each other, and write until they read their own record
//! back. Among connected nodes, one record serves a whole partition, and they take [`turns`] for as
//! long as they see each other's records.
//!
//! On the public network, any attacker can overwrite these records. So isolated nodes, and nodes
//! whose records do not persist, also write to a random slot and announce its number (BEP 5). The
//! DHT keeps many announcements per key.
//!
//! A node that finds nothing but its own records goes into [`standby`].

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
    Item, PublishError,
    line::Line,
    poll::{Attempts, More, Poll, PollSchedule},
    record::{Record, Records, SlotId, SlotKind},
    standby::{self, Standby, Step},
    status::{End, LastPoll, Status},
    turns,
};
use crate::core::{Counts, Now, Role, View};
use crate::net::status::DhtOutcome;

/// Timeout of a poll or a write on a fast [`Line`]. Origin: distributed-topic-tracker.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// The sequence number of every record in the tracker's slots. Origin: distributed-topic-tracker.
pub(super) const TRACKER_SEQ: i64 = i64::MAX;
/// The sequence number of every record in an announced slot. DHT nodes that follow BEP 44 refuse to
/// replace the maximum.
pub(super) const ANNOUNCED_SEQ: i64 = i64::MAX;
/// Maximum number of peers that a connected node joins per poll. Origin: distributed-topic-tracker.
pub(super) const MAX_MERGES: usize = 2;
/// Maximum number of authors' neighbours tried per poll. Origin: those of ten authors. The limit is
/// separate from that of authors, so that invented neighbours cannot crowd out real authors.
pub(super) const MAX_NAMED: usize = 50;

/// An input of the search.
#[derive(Debug)]
pub(super) enum Event {
    /// The membership view changed.
    View(Arc<View>),
    /// The DHT returned an item of `slot`.
    Item { slot: SlotId, item: Item },
    /// The DHT returned announcements of `minute`. Each port is a slot number.
    Announced { minute: u64, by: Vec<SocketAddrV4> },
    /// All queries of the poll have ended.
    PollEnded,
    /// A write to the `Connected` or `Isolated` slot ended.
    Published(Result<(), PublishError>),
    /// The line to the DHT was measured.
    Line(Line),
    /// The DHT has moved to other servers or was unreachable, and may lack this node's records.
    Moved,
    /// [`Search::next_due`] has passed.
    Tick,
}

/// An output of the search.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Effect {
    /// Starts a poll of these slots, which yields [`Event::Item`] and [`Event::PollEnded`]. At most
    /// one poll runs at a time.
    Poll(Vec<SlotId>),
    /// Adds a query for the announcements of `minute` to the poll. Yields [`Event::Announced`].
    FindAnnounced { minute: u64 },
    /// Adds a slot to the poll.
    ReadSlot(SlotId),
    /// Cancels the poll.
    CancelPoll,
    /// Publishes a record with these neighbours, cancelling a pending write to the same kind of
    /// slot. An announced slot is announced after the write.
    ///
    /// Only `Connected` and `Isolated` slots yield [`Event::Published`]. In the others, a DHT node
    /// reports success even if it keeps another record.
    Publish { slot: SlotId, seq: i64, neighbours: Vec<PublicKey> },
    /// Looks up the peer's addresses and joins it.
    ResolveAndJoin(PublicKey),
    /// Updates the status line.
    Report { state: String, severity: Severity },
}

/// The log level of a status line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Severity {
    /// Normal operation.
    Info,
    /// The DHT stopped responding. Reported once per outage.
    Warning,
}

/// The rendezvous state machine of one network.
#[derive(Debug)]
pub(crate) struct Search {
    records: Records,
    me: PublicKey,
    role: Role,
    schedule: PollSchedule,
    /// The start of this node's next turn, while that replaces the schedule.
    turn: Option<Duration>,
    /// Replaces the schedule while the node is alone.
    standby: Option<Standby>,
    /// The last time that the node had a neighbour, found a foreign value or failed to write.
    active_at: Duration,
    line: Line,
    /// The number of polls since the start or the last move.
    n_polls: u32,
    rng: StdRng,
    view: Arc<View>,
    poll: Option<Poll>,
    /// The deadline of the pending write.
    publish_deadline: Option<Duration>,
    /// The highest sequence numbers seen in the `Connected` and `Isolated` slots of this minute and
    /// the previous one.
    newest: BTreeMap<SlotId, i64>,
    /// The slots of its own minute, except the tracker's, in which the last poll found this node's
    /// record.
    kept: BTreeSet<SlotId>,
    /// Whether the node may announce a slot, which reveals its IP address.
    shows_address: bool,
    /// The last minute in which the node announced a slot.
    announced_in: Option<u64>,
    /// The last minute in which the node wrote to the `Connected` slot.
    connected_in: Option<u64>,
    /// Whether the node's records in the `Connected` slot are blocked or overwritten.
    is_hidden: bool,
    attempts: Attempts,
    status: Status,
    reported: String,
    is_silent: bool,
    counts: Counts<DhtOutcome>,
    /// The effects of the current event.
    effects: Vec<Effect>,
}

impl Search {
    /// Returns a search that polls and publishes at its first event.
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
            schedule: PollSchedule::new(now),
            turn: None,
            standby: None,
            active_at: now,
            line: Line::default(),
            n_polls: 0,
            rng: StdRng::seed_from_u64(seed),
            view,
            poll: None,
            publish_deadline: None,
            newest: BTreeMap::new(),
            kept: BTreeSet::new(),
            shows_address: true,
            announced_in: None,
            connected_in: None,
            is_hidden: false,
            attempts: Attempts::default(),
            status: Status::default(),
            reported: String::new(),
            is_silent: false,
            counts: Counts::default(),
            effects: Vec::new(),
        }
    }

    /// Sets the counters for the outcomes of polls and writes.
    pub(super) fn counting(self, counts: Counts<DhtOutcome>) -> Self {
        Self { counts, ..self }
    }

    /// Disables announced slots, which would reveal the node's IP address.
    pub(super) fn hiding_address(self) -> Self {
        Self { shows_address: false, ..self }
    }

    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    /// Handles one event. The caller must perform the effects in order.
    pub(super) fn handle(&mut self, event: Event, now: Now) -> Vec<Effect> {
        match event {
            Event::View(view) => self.on_view(view, now),
            Event::Item { slot, item } => self.on_item(slot, &item, now),
            Event::Announced { minute, by } => self.on_announced(minute, by),
            Event::PollEnded => self.end_poll(End::Complete, now),
            Event::Published(result) => self.end_publish(result, now),
            Event::Line(line) => self.on_line(line),
            Event::Moved => self.on_moved(now),
            Event::Tick => {}
        }
        self.handle_timeouts(now);
        mem::take(&mut self.effects)
    }

    /// Returns when [`Event::Tick`] is next due.
    pub(super) fn next_due(&self) -> Duration {
        let poll = self.poll.as_ref().map_or(self.next_poll(), |poll| poll.until);
        self.publish_deadline.map_or(poll, |until| until.min(poll))
    }

    fn next_poll(&self) -> Duration {
        self.standby.map(|it| it.at).or(self.turn).unwrap_or(self.schedule.next_due())
    }

    fn next_turn(&self, now: Now) -> Option<Duration> {
        turns::applies(&self.view, self.schedule.is_settled()).then(|| turns::next(&self.view, now))
    }

    fn on_view(&mut self, view: Arc<View>, now: Now) {
        self.attempts.succeeded(&view.neighbours);
        self.schedule.observe(view.neighbours.len(), now.mono, self.rng.random());
        if !self.is_isolated() || !view.neighbours.is_empty() {
            self.stay_active(now);
        }
        self.view = view;
        if self.turn.is_some_and(|turn| now.mono < turn) {
            self.turn = self.next_turn(now);
        }
    }

    /// Ends or postpones the standby.
    fn stay_active(&mut self, now: Now) {
        (self.standby, self.active_at) = (None, now.mono);
    }

    fn on_line(&mut self, line: Line) {
        let extra = line.query_timeout().saturating_sub(self.line.query_timeout());
        let deadlines =
            self.poll.iter_mut().map(|it| &mut it.until).chain(&mut self.publish_deadline);
        deadlines.for_each(|deadline| *deadline += extra);
        self.line = line;
    }

    fn on_moved(&mut self, now: Now) {
        self.stay_active(now);
        (self.publish_deadline, self.connected_in, self.n_polls) = (None, None, 0);
        if self.poll.take().is_some() {
            self.effects.push(Effect::CancelPoll);
        }
        self.kept.clear();
        self.newest.clear();
        (self.announced_in, self.turn) = (None, None);
        self.schedule = PollSchedule::new(now.mono);
        self.schedule.observe(self.view.neighbours.len(), now.mono, 0.0);
    }

    fn handle_timeouts(&mut self, now: Now) {
        if self.publish_deadline.is_some_and(|until| now.mono >= until) {
            self.end_publish(Err(PublishError::Failed("timed out".to_owned())), now);
        }
        match &self.poll {
            Some(poll) if now.mono >= poll.until => {
                self.effects.push(Effect::CancelPoll);
                self.end_poll(End::TimedOut, now);
            }
            None if now.mono >= self.next_poll() => self.poll(now),
            _ => {}
        }
    }

    fn poll(&mut self, now: Now) {
        let minute = minute_of(now.unix);
        self.newest.retain(|slot, _| slot.minute + 1 >= minute);
        let until = now.mono + self.line.query_timeout();
        match self.standby {
            Some(standby) if standby.minute == minute || standby.step == Step::Write => {
                self.poll = Some(Poll::new(minute, vec![standby.slot()], until));
                return self.effects.push(Effect::Poll(vec![standby.slot()]));
            }
            Some(_) => self.stay_active(now),
            None => {}
        }
        self.n_polls = self.n_polls.wrapping_add(1);
        let slots = self.slots_to_read(minute);
        self.effects.push(Effect::Poll(slots.clone()));
        if self.reads_announced(minute) && !self.is_brief() {
            let minutes = [minute, minute.saturating_sub(1)];
            self.effects.extend(minutes.map(|minute| Effect::FindAnnounced { minute }));
        }
        // Write without reading first: this can overwrite only other isolated nodes' records.
        if self.is_isolated() {
            let isolated = SlotId::new(SlotKind::Isolated, minute);
            let is_published = self.publish_deadline.is_some() || self.kept.contains(&isolated);
            if !is_published && !self.is_blocked(isolated) {
                self.publish(isolated, now);
            }
            if !self.is_brief() {
                self.publish_announced(minute, now);
            }
        }
        self.poll = Some(Poll::new(minute, slots, until));
    }

    /// Returns whether this poll omits the slots that only serve tracker peers and resist attackers.
    /// On a narrow line, where queries run one by one, two in three polls of an isolated node do.
    fn is_brief(&self) -> bool {
        self.line.is_narrow && self.is_isolated() && !self.n_polls.is_multiple_of(3)
    }

    /// Returns whether to read announced slots: if the node is isolated, was so recently (others
    /// may still be), or is hidden.
    fn reads_announced(&self, minute: u64) -> bool {
        let has_announced = self.announced_in.is_some_and(|last| last + 1 >= minute);
        self.is_isolated() || has_announced || self.is_hidden
    }

    /// Returns the slots to poll. They include the previous minute's, because the current minute
    /// may have no record yet. Connected nodes poll for as long as they run, so they read fewer.
    fn slots_to_read(&self, minute: u64) -> Vec<SlotId> {
        use SlotKind::{Connected, Isolated, Tracker};
        let last = minute.saturating_sub(1);
        let slots: &[_] = match self.is_isolated() {
            true if self.is_brief() => {
                &[(Connected, last), (Isolated, last), (Isolated, minute), (Connected, minute)]
            }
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

    fn end_poll(&mut self, end: End, now: Now) {
        let Some(poll) = self.poll.take() else {
            return;
        };
        let n_authors = poll.authors.len();
        self.counts.count(match end {
            End::TimedOut => DhtOutcome::PollTimedOut,
            End::Complete if n_authors == 0 => DhtOutcome::PollEmpty,
            End::Complete => DhtOutcome::PollFound,
        });
        self.status.poll = Some(LastPoll { n_values: poll.values.len(), n_authors, end });
        match self.standby {
            Some(standby) => {
                if standby.step == Step::Write {
                    self.publish(standby.slot(), now);
                }
                self.standby = Some(standby.next(self.rng.random(), now));
            }
            None => self.follow_up(&poll, now),
        }
        self.report();
    }

    /// Writes the records that `poll` found missing, and schedules the next one.
    fn follow_up(&mut self, poll: &Poll, now: Now) {
        self.kept.clone_from(&poll.kept);
        if !poll.kept.is_empty() {
            self.status.published = Some(Ok(()));
        } else if !self.is_isolated() {
            // Another node's record leads to this one, or a write follows below.
            self.status.published = None;
        }
        let n_authors = poll.authors.len();
        let connected = SlotId::new(SlotKind::Connected, poll.minute);
        let writes = !self.is_isolated() && !poll.covered.contains(&connected);
        if !self.is_isolated() {
            self.is_hidden = writes && (self.is_hidden || self.is_taken(connected));
        }
        if writes && !self.is_blocked(connected) {
            self.connected_in = Some(poll.minute);
            self.publish(connected, now);
        }
        if self.is_hidden && !poll.is_announced() {
            self.publish_announced(poll.minute, now);
        }
        let tracker = SlotId::new(SlotKind::Tracker, poll.minute);
        if poll.slots.contains(&tracker) && !poll.covered.contains(&tracker) {
            self.publish(tracker, now);
        }
        let expects_changes = writes || self.is_isolated() && n_authors > 0;
        let more = if expects_changes { More::Soon } else { More::Later };
        self.schedule.on_polled(now.mono, more, self.rng.random());
        // Members without the DHT miss their turns. A node that sees no other's record fills in.
        let is_shared = poll.is_shared && !self.is_hidden && poll.n_merges == 0;
        self.turn = self.next_turn(now).filter(|_| is_shared);
        let minute = minute_of(now.unix);
        let is_findable = self.kept.contains(&SlotId::new(SlotKind::Isolated, minute));
        if self.is_isolated() && is_findable && now.mono >= self.active_at + standby::AFTER {
            // The first poll is the write for the next even minute.
            self.standby = Some(Standby::new(minute | 1, self.rng.random(), now));
        }
    }

    /// Returns whether this node's record was blocked or overwritten in `connected`, a slot that
    /// has no record leading to this node.
    fn is_taken(&self, connected: SlotId) -> bool {
        self.is_blocked(connected) || self.connected_in == Some(connected.minute)
    }

    /// Returns whether `slot` holds the maximum sequence number, which only an attacker writes.
    fn is_blocked(&self, slot: SlotId) -> bool {
        self.newest.get(&slot) == Some(&i64::MAX)
    }

    /// Publishes to a random slot, at most once a minute because announcements accumulate.
    fn publish_announced(&mut self, minute: u64, now: Now) {
        if self.shows_address && self.announced_in != Some(minute) {
            self.announced_in = Some(minute);
            // 0 is not a valid port.
            let number = self.rng.random_range(1..=u16::MAX);
            self.publish(SlotId::new(SlotKind::Announced(number), minute), now);
        }
    }

    /// Publishes a record in `slot`, unless the node is an observer.
    fn publish(&mut self, slot: SlotId, now: Now) {
        if self.role == Role::Observer {
            return;
        }
        let seq = match slot.kind {
            SlotKind::Tracker => TRACKER_SEQ,
            SlotKind::Announced(_) => ANNOUNCED_SEQ,
            SlotKind::Connected | SlotKind::Isolated => {
                self.publish_deadline = Some(now.mono + self.line.query_timeout());
                self.next_seq(slot, now)
            }
        };
        self.effects.push(Effect::Publish { slot, seq, neighbours: self.view.neighbours.clone() });
    }

    /// Returns the current time, so that the newest record wins; or more than the stored number, if
    /// its author's clock is ahead.
    fn next_seq(&self, slot: SlotId, now: Now) -> i64 {
        let time = i64::try_from(now.unix.as_micros()).unwrap_or(i64::MAX);
        let above = self.newest.get(&slot).map_or(i64::MIN, |seq| seq.saturating_add(1));
        time.max(above)
    }

    fn end_publish(&mut self, result: Result<(), PublishError>, now: Now) {
        if self.publish_deadline.take().is_none() {
            return;
        }
        if result.is_err() {
            self.stay_active(now);
        }
        self.counts.count(if result.is_ok() {
            DhtOutcome::RecordPublished
        } else {
            DhtOutcome::RecordFailed
        });
        self.status.published = Some(result);
        self.report();
    }

    /// Adds a random sample of the announced slots to the poll. Attackers can announce any number.
    fn on_announced(&mut self, minute: u64, mut by: Vec<SocketAddrV4>) {
        by.shuffle(&mut self.rng);
        let Some(poll) = &mut self.poll else {
            return;
        };
        for peer in by {
            let slot = SlotId::new(SlotKind::Announced(peer.port()), minute);
            if poll.add_slot(slot, *peer.ip()) {
                self.effects.push(Effect::ReadSlot(slot));
            }
        }
    }

    fn on_item(&mut self, slot: SlotId, item: &Item, now: Now) {
        let Some(poll) = self.poll.as_mut().filter(|poll| poll.slots.contains(&slot)) else {
            return;
        };
        if matches!(slot.kind, SlotKind::Connected | SlotKind::Isolated) {
            let newest = self.newest.entry(slot).or_insert(item.seq);
            *newest = item.seq.max(*newest);
        }
        if !poll.add_value(slot, &item.value) {
            return;
        }
        let Some(record) = self.records.open(&self.records.slot(slot), &item.value) else {
            return self.stay_active(now);
        };
        if record.author == self.me {
            poll.covered.insert(slot);
            if slot.kind != SlotKind::Tracker && slot.minute == poll.minute {
                poll.kept.insert(slot);
            }
            return;
        }
        if !poll.add_author(record.author) {
            return;
        }
        self.stay_active(now);
        let is_other_partition = !self.is_isolated() && self.is_other_partition(&record, now);
        if !is_other_partition && let Some(poll) = &mut self.poll {
            poll.covered.insert(slot);
            poll.is_shared |= slot.kind == SlotKind::Connected;
        }
        if self.is_isolated() {
            self.join_all(&record, now);
        } else if is_other_partition {
            self.merge(&record, now);
        }
    }

    /// Joins the author and its neighbours, as an isolated node does.
    fn join_all(&mut self, record: &Record, now: Now) {
        self.resolve_and_join(record.author, now);
        for &peer in &record.neighbours {
            if self.poll.as_ref().is_some_and(|poll| poll.n_named < MAX_NAMED)
                && self.resolve_and_join(peer, now)
                && let Some(poll) = &mut self.poll
            {
                poll.n_named += 1;
            }
        }
    }

    /// Joins another partition through a few of its peers.
    fn merge(&mut self, record: &Record, now: Now) {
        for peer in record.peers() {
            if self.poll.as_ref().is_some_and(|poll| poll.n_merges < MAX_MERGES)
                && self.resolve_and_join(peer, now)
                && let Some(poll) = &mut self.poll
            {
                poll.n_merges += 1;
            }
        }
    }

    /// Returns whether a record is from another partition: neither its author nor any of its
    /// neighbours is alive here.
    ///
    /// Presence in the table is not enough, because cut-off peers stay there for two minutes. Nor
    /// is the author alone, because a peer of another program may never announce itself.
    fn is_other_partition(&self, record: &Record, now: Now) -> bool {
        !record.peers().any(|peer| peer == self.me || self.is_alive(&peer, now))
    }

    fn is_alive(&self, peer: &PublicKey, now: Now) -> bool {
        let entries = &self.view.entries;
        let entry = entries.binary_search_by_key(peer, |entry| entry.node_id());
        self.view.neighbours.contains(peer)
            || entry.is_ok_and(|at| !entries[at].is_overdue(now.mono))
    }

    /// Starts an attempt to join `peer`. Returns `false` for this node, a neighbour, or a peer in
    /// back-off.
    fn resolve_and_join(&mut self, peer: PublicKey, now: Now) -> bool {
        let should_try = peer != self.me
            && !self.view.neighbours.contains(&peer)
            && self.attempts.start(peer, now.mono);
        if should_try {
            self.effects.push(Effect::ResolveAndJoin(peer));
        }
        should_try
    }

    fn report(&mut self) {
        let was_silent = self.is_silent;
        self.is_silent = self.status.is_silent(was_silent);
        let state = self.status.to_string();
        if self.reported == state {
            return;
        }
        self.reported.clone_from(&state);
        let severity = match (was_silent, self.is_silent) {
            (false, true) => Severity::Warning,
            _ => Severity::Info,
        };
        self.effects.push(Effect::Report { state, severity });
    }
}

fn minute_of(unix: Duration) -> u64 {
    unix.as_secs() / 60
}
