//! Sans-IO state machine of the DHT rendezvous: when to poll, which peers to join, and when and
//! where to publish a record.
//!
//! A DHT node keeps only one record per slot, and that record's author may be gone. Isolated nodes
//! therefore use a separate slot, where they overwrite only each other's records, and repeat the
//! write until they read their own record back. Connected nodes need only one record per partition,
//! so they take [`turns`] at polling for as long as they see each other's records.
//!
//! On the public network, any attacker can overwrite these records. So isolated nodes that find
//! values of others, and nodes whose records do not persist, also write to a random slot and
//! announce its number (BEP 5). The DHT keeps many announcements per key.
//!
//! A node that finds nothing but its own records goes into [`standby`].

mod finds;
mod interface;
mod writes;

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
    time::Duration,
};

use id_core::{Counts, Now, Role, View, standing::DhtContact};
use id_proto::iroh_base::PublicKey;
use rand::{RngExt, SeedableRng, rngs::StdRng};

pub(super) use self::interface::{Effect, Event, Severity};
use super::{
    PublishError,
    line::Line,
    poll::{Attempts, More, Poll, PollSchedule},
    record::{Records, SlotId, SlotKind},
    standby::{self, Standby, Step},
    status::{End, LastPoll, Status},
    turns,
};
use crate::net::status::DhtOutcome;

/// Timeout of a poll or a write on a fast [`Line`]. Origin: distributed-topic-tracker uses the same
/// timeout.
pub(super) const POLL_TIMEOUT: Duration = Duration::from_secs(10);
/// The sequence number of every record in the slots shared with distributed-topic-tracker. Origin:
/// that crate uses the same number.
pub(super) const TRACKER_SEQ: i64 = i64::MAX;
/// The sequence number of every record in an announced slot. It is the maximum, so DHT nodes that
/// follow BEP 44 refuse to overwrite the record.
pub(super) const ANNOUNCED_SEQ: i64 = i64::MAX;
/// Maximum number of peers that a connected node joins per poll. Origin: distributed-topic-tracker.
pub(super) const MAX_MERGES: usize = 2;
/// Maximum number of peers that one poll tries from the neighbour lists in records. Origin: this
/// covers the neighbours of ten authors. Authors have a separate limit, so that invented neighbours
/// cannot crowd out real authors.
pub(super) const MAX_NAMED: usize = 50;

/// The rendezvous state machine of one network.
#[derive(Debug)]
pub(crate) struct Search {
    records: Records,
    me: PublicKey,
    role: Role,
    schedule: PollSchedule,
    /// When this node's next turn at polling starts. If set, it overrides `schedule`.
    turn: Option<Duration>,
    /// The slower schedule of a node that has long found no peer. If set, it overrides `turn` and
    /// `schedule`.
    standby: Option<Standby>,
    /// The last time that the node had a neighbour, read a value that it had not written, or failed
    /// to write. Standby begins a fixed time after this.
    active_at: Duration,
    line: Line,
    /// The number of polls since the start or the last `Event::Moved`.
    n_polls: u32,
    rng: StdRng,
    view: Arc<View>,
    poll: Option<Poll>,
    /// The deadline of the pending write.
    publish_deadline: Option<Duration>,
    /// The highest sequence numbers seen in the `Connected` and `Isolated` slots of this minute and
    /// the previous one.
    newest: BTreeMap<SlotId, i64>,
    /// The slots in which the last poll found this node's own record. Only slots of that poll's
    /// minute are included, and the tracker's slot is not.
    kept: BTreeSet<SlotId>,
    /// Whether the node may announce a slot, which reveals its IP address.
    shows_address: bool,
    /// The last minute in which the node announced a slot.
    announced_in: Option<u64>,
    /// The minute until which a value of another writer shows that records may have been overwritten.
    /// An attacker cannot empty a slot, so the announced slots are of no use without such a value.
    contested_until: u64,
    /// The last minute in which the node wrote to the `Connected` slot.
    connected_in: Option<u64>,
    /// Whether the node's records in the `Connected` slot are blocked or overwritten.
    is_record_suppressed: bool,
    attempts: Attempts,
    status: Status,
    contact: DhtContact,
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
            contested_until: 0,
            connected_in: None,
            is_record_suppressed: false,
            attempts: Attempts::default(),
            status: Status::default(),
            contact: DhtContact::Unknown,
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

    /// Returns a new search with the same settings, for use with another clock.
    pub(super) fn sibling(&mut self, now: Duration) -> Self {
        let (records, view) = (self.records.clone(), self.view.clone());
        let new = Self::new(records, self.role, view, now, self.rng.random());
        Self {
            line: self.line,
            shows_address: self.shows_address,
            counts: self.counts.clone(),
            ..new
        }
    }

    /// Makes every poll read all slots, from the first.
    #[cfg(test)]
    pub(super) fn with_full_polls(self) -> Self {
        Self { n_polls: 1, contested_until: u64::MAX, ..self }
    }

    /// Returns what the DHT has shown since the node has been without peers.
    pub(super) fn contact(&self) -> DhtContact {
        self.contact
    }

    pub(super) fn records(&self) -> &Records {
        &self.records
    }

    /// Handles one event. The caller must perform the effects in order.
    pub(super) fn handle(&mut self, event: Event, now: Now) -> Vec<Effect> {
        match event {
            Event::View(view) => self.on_view(view, now),
            Event::Item { slot, item } => {
                self.on_response();
                self.on_item(slot, &item, now);
            }
            Event::Empty => self.on_response(),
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
        let has_found_nobody = self.status.poll.as_ref().is_some_and(|it| it.n_authors == 0);
        if self.n_polls == 1 && self.is_isolated() && has_found_nobody {
            // Wait only for the write, since a node that has started at the same time writes too.
            return self.publish_deadline.unwrap_or_default();
        }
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
        if !lacks_peers(&view) {
            self.contact = DhtContact::Unknown;
        } else if !lacks_peers(&self.view) {
            // The node's standing depends on whether the DHT still responds.
            self.turn = None;
            self.schedule.hasten(now.mono);
        }
        self.view = view;
        if self.turn.is_some_and(|turn| now.mono < turn) {
            self.turn = self.next_turn(now);
        }
    }

    fn on_foreign_value(&mut self, now: Now) {
        self.stay_active(now);
        self.contested_until = self.contested_until.max(minute_of(now.unix) + 1);
    }

    fn on_response(&mut self) {
        self.poll.iter_mut().for_each(|poll| poll.has_response = true);
        if self.contact != DhtContact::Empty && lacks_peers(&self.view) {
            self.contact = DhtContact::Responds;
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
            if !self.is_brief() && minute <= self.contested_until {
                self.publish_announced(minute, now);
            }
        }
        self.poll = Some(Poll::new(minute, slots, until));
    }

    /// Returns whether this poll skips the tracker's slots and the announced slots, which are
    /// needed only to find peers of distributed-topic-tracker and to resist attackers. An isolated
    /// node skips them in its first poll, which usually succeeds. On a narrow line, where queries
    /// run one at a time, it skips them in two of three polls.
    fn is_brief(&self) -> bool {
        self.is_isolated()
            && (self.n_polls == 1 || self.line.is_narrow && !self.n_polls.is_multiple_of(3))
    }

    /// Returns whether to read the announced slots. They are read if the node is isolated and the
    /// other slots are contested, if it has recently announced a slot itself (other nodes may still
    /// be isolated), or if its records in the `Connected` slot are blocked or overwritten.
    fn reads_announced(&self, minute: u64) -> bool {
        let has_announced = self.announced_in.is_some_and(|last| last + 1 >= minute);
        let is_contested = self.is_isolated() && minute <= self.contested_until;
        is_contested || has_announced || self.is_record_suppressed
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
        self.contact = match end {
            _ if !lacks_peers(&self.view) => DhtContact::Unknown,
            _ if !poll.has_response => DhtContact::Silent,
            // Responses from before the loss of the last peer are no evidence.
            _ if self.contact == DhtContact::Unknown => DhtContact::Unknown,
            End::Complete if n_authors == 0 && !self.is_brief() => DhtContact::Empty,
            End::Complete | End::TimedOut => DhtContact::Responds,
        };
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

    /// Writes the records that `poll` found missing, and schedules the next poll.
    fn follow_up(&mut self, poll: &Poll, now: Now) {
        self.kept.clone_from(&poll.kept);
        if !poll.kept.is_empty() && self.status.published == Some(Err(PublishError::Unverified)) {
            // Liars may return the record to its author alone, so it proves nothing.
            self.kept.clear();
        } else if !poll.kept.is_empty() {
            self.status.published = Some(Ok(()));
        } else if !self.is_isolated() {
            // The node's own record is missing, but that is no failure: either another node's
            // record leads to this partition, or the node writes one below.
            self.status.published = None;
        }
        let n_authors = poll.authors.len();
        let connected = SlotId::new(SlotKind::Connected, poll.minute);
        let writes = !self.is_isolated() && !poll.covered.contains(&connected);
        if !self.is_isolated() {
            self.is_record_suppressed =
                writes && (self.is_record_suppressed || self.is_taken(connected));
        }
        if writes && !self.is_blocked(connected) {
            self.connected_in = Some(poll.minute);
            self.publish(connected, now);
        }
        if self.is_record_suppressed && !poll.is_announced() {
            self.publish_announced(poll.minute, now);
        }
        let tracker = SlotId::new(SlotKind::Tracker, poll.minute);
        if poll.slots.contains(&tracker) && !poll.covered.contains(&tracker) {
            self.publish(tracker, now);
        }
        let expects_changes = writes || self.is_isolated() && n_authors > 0;
        let more = if expects_changes { More::Soon } else { More::Later };
        self.schedule.on_polled(now.mono, more, self.rng.random());
        if poll.has_response && self.contact == DhtContact::Unknown && lacks_peers(&self.view) {
            self.schedule.hasten(now.mono);
        }
        // Members that do not use the DHT miss their turns. A node that sees no record of another
        // member therefore polls on its own schedule instead of waiting for its turn.
        let is_shared = poll.is_shared && !self.is_record_suppressed && poll.n_merges == 0;
        self.turn = self.next_turn(now).filter(|_| is_shared);
        let minute = minute_of(now.unix);
        let is_findable = self.kept.contains(&SlotId::new(SlotKind::Isolated, minute));
        if self.is_isolated() && is_findable && now.mono >= self.active_at + standby::AFTER {
            // Start standby in an odd minute, so that its first step prepares the record for the
            // next even minute.
            self.standby = Some(Standby::new(minute | 1, self.rng.random(), now));
        }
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

/// Returns whether the node reaches no peer. A neighbour may be a mere observer.
fn lacks_peers(view: &View) -> bool {
    view.isolated || view.entries.is_empty()
}

fn minute_of(unix: Duration) -> u64 {
    unix.as_secs() / 60
}
