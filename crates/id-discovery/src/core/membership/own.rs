//! What we say of ourselves: how often, and what fits.

use std::time::Duration;

use id_proto::{
    GossipMessage, Leave, PeerAnnouncement, SignedAnnouncement, SignedLeave, Tags,
    iroh_base::{PublicKey, SecretKey, TransportAddr},
    limits,
};

use super::{
    Membership, MembershipConfig,
    detection::{bits, spread},
    event::{Effect, Event, Now},
};

/// One in so many announcements is said only because its time has come; the others tell of something. Origin: a guess.
const HEARTBEATS: u64 = 2;
/// How many peers that we haven't verified are taken at their word when the interval is chosen,
/// besides [`TRUST_FACTOR`] for each that we have. Origin: as many make it half an hour, and neighbours find the dead.
const TRUSTED_CLAIMS: usize = 1024;
/// Origin: a guess; whoever verifies a quarter of a network doesn't misjudge its size much.
const TRUST_FACTOR: usize = 4;

/// What a node says of itself that may change while it runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnFacts {
    /// What its operator calls it, at most [`limits::MAX_NAME_LEN`] bytes; a longer one is a panic.
    pub name: Option<String>,
    /// How many blobs it holds.
    pub blob_count: u64,
    /// Where it can be dialled, in order of usefulness; what doesn't fit is left out.
    pub addrs: Vec<TransportAddr>,
}

impl Membership {
    pub(super) fn on_own_changed(&mut self, facts: OwnFacts, now: Now) {
        if self.facts != facts {
            self.facts = facts;
            self.schedule.on_change(now);
        }
    }

    pub(crate) fn announces_relay(&self) -> bool {
        self.facts.addrs.iter().any(TransportAddr::is_relay)
    }

    /// Says from now on that the node has these tags.
    pub(crate) fn set_tags(&mut self, tags: Tags, now: Now) {
        if self.tags != tags {
            self.tags = tags;
            self.schedule.on_change(now);
        }
        self.take_in(Event::Tick, now);
    }

    /// Says which version of the network's keyring the node has: at once if it is news to all others, else with what it says next.
    /// Nobody accepts more than a few announcements in a row.
    pub(crate) fn set_keyring(&mut self, version: Option<u64>, is_news: bool, now: Now) {
        if std::mem::replace(&mut self.keyring, version) != version && is_news {
            self.schedule.on_change(now);
        }
        self.take_in(Event::Tick, now);
    }

    /// The same before anything else was said.
    pub(crate) fn begin_with_tags(&mut self, tags: Tags, now: Now) -> Vec<Effect> {
        if !tags.is_empty() {
            self.tags = tags;
            self.refresh_local_record(now);
        }
        self.take_effects()
    }

    /// Signs what is to be said now.
    pub(super) fn sign(&self, interval: Duration, seq: u64, now: Now) -> SignedAnnouncement {
        let said = (&self.facts, &self.tags, self.keyring);
        sign(&self.key, &self.config, said, interval, seq, now)
    }

    pub(super) fn announce(&mut self, now: Now) {
        let interval = self.interval();
        let has_neighbours = !self.is_isolated();
        let seq = self.seq.next(now, &mut self.effects);
        self.own = self.sign(interval, seq, now);
        self.schedule.announced(now, interval, has_neighbours, self.me, seq);
        self.stats.announced += 1;
        self.changed = true;
        self.effects.push(Effect::Broadcast(GossipMessage::announce(&self.own)));
    }

    /// Says it to those who ask, and to nobody else. What others accept of one author in a while is for
    /// gossip, which carries it to everybody.
    pub(super) fn refresh_local_record(&mut self, now: Now) {
        let seq = self.seq.next(now, &mut self.effects);
        self.own = self.sign(self.interval(), seq, now);
        self.schedule.renewed();
        self.changed = true;
    }

    /// Grows with the table, so that what everyone receives stays under a budget. Peers that are only
    /// said to be there count up to a bound: or else whoever makes up thousands silences a network.
    pub(super) fn interval(&self) -> Duration {
        let n_peers = self.table.len().min(self.n_credible()) as u64;
        let by_budget = (HEARTBEATS * n_peers).div_ceil(self.config.max_received_per_sec.get());
        within_limits(self.config.announce_interval.max(Duration::from_secs(by_budget)))
    }

    /// How many peers are taken at their word.
    pub(super) fn n_credible(&self) -> usize {
        let n_verified = self.table.len() - self.table.n_unverified();
        TRUST_FACTOR * n_verified + TRUSTED_CLAIMS
    }

    pub(super) fn leave(&mut self, now: Now) {
        self.leaving = true;
        // The goodbye of one would be taken for the other's.
        if self.duplicates.yields_to_duplicate(now.mono) {
            return;
        }
        let leave = Leave {
            node_id: self.me,
            timestamp_secs: now.unix.as_secs(),
            seq: self.seq.next(now, &mut self.effects),
            network_tag: self.config.network_tag,
        };
        let signed = SignedLeave::sign(leave, &self.key).expect("a leave is always in bounds");
        self.effects.push(Effect::Broadcast(GossipMessage::leave(&signed)));
    }
}

/// The interval that may be announced and is nearest to the one that is wanted.
pub(super) fn within_limits(interval: Duration) -> Duration {
    let (min, max) = limits::INTERVAL_SECS.into_inner();
    interval.clamp(Duration::from_secs(min.into()), Duration::from_secs(max.into()))
}

/// Signs what is to be said. An address that doesn't fit any more, or that the protocol has no words
/// for, is left out.
pub(super) fn sign(
    key: &SecretKey,
    config: &MembershipConfig,
    (facts, tags, keyring): (&OwnFacts, &Tags, Option<u64>),
    interval: Duration,
    seq: u64,
    now: Now,
) -> SignedAnnouncement {
    // Rounded up: nobody shall expect us before we come.
    let interval_secs = interval.as_secs() + u64::from(interval.subsec_nanos() > 0);
    let mut announcement = PeerAnnouncement {
        node_id: key.public(),
        name: facts.name.clone(),
        blob_count: facts.blob_count,
        timestamp_secs: now.unix.as_secs(),
        seq,
        network_tag: config.network_tag,
        interval_secs: interval_secs as u32,
        addrs: Vec::new(),
        agent: config.agent.clone(),
    };
    for addr in &facts.addrs {
        announcement.addrs.push(addr.clone());
        let fits = SignedAnnouncement::sign_with_keyring(announcement.clone(), tags, keyring, key);
        if fits.is_err() {
            announcement.addrs.pop();
        }
    }
    SignedAnnouncement::sign_with_keyring(announcement, tags, keyring, key)
        .expect("name, agent and tags were checked before")
}

// When to announce: at every interval, and soon after something happened. Gossip may have to wait for it;
// those who ask don't.

/// Shortest time between two announcements that new neighbours cause. Origin: a guess; a joining
/// node gets up to five neighbours within a second.
const NEIGHBOUR_GAP: Duration = Duration::from_secs(1);
/// For how long after its first neighbour further ones cause an announcement. Origin: that second, twice. Later
/// the network knows us, and a newcomer asks for a table: each announcement would go to everybody for nothing.
const JOINING: Duration = Duration::from_secs(2);

/// Shortest time between two announcements that refute suspicions. Origin: half the time that others wait for one.
const REFUTATION_GAP: Duration = Duration::from_millis(500);

/// How long a change is held back in case another one follows. Origin: a guess; people don't notice.
const CHANGE_DEBOUNCE: Duration = Duration::from_millis(200);

/// What others accept of one author: one announcement in this time on average… Origin: security.md.
const AUTHOR_GAP: Duration = Duration::from_secs(5);
/// … and as many at once. Origin: a node of a7b9fe7 accepts no more.
const AUTHOR_BURST: u32 = 3;
/// How many of those we leave unused, so that others accept the first announcement of a next run that follows at once.
const KEPT_FOR_RESTART: u32 = 1;
/// How much less often we make use of that: what is faster on its way than what was said before it would
/// come too early for others, and go unheard until it is said again. Origin: a guess; ways within gossip
/// differ by less.
const TRAVEL_SLACK: Duration = Duration::from_secs(1);

/// What one of ours costs.
const PAID_WITHIN: Duration = AUTHOR_GAP.saturating_add(TRAVEL_SLACK);

#[derive(Debug)]
pub(super) struct AnnounceSchedule {
    /// When the next announcement is due even if nothing happens.
    regular_at: Duration,
    /// An announcement that something caused.
    wanted_at: Option<Duration>,
    /// When those who ask shall be told of a change, unless all are told by then.
    renewal_at: Option<Duration>,
    /// When to answer somebody who doesn't hear us.
    refutation_at: Option<Duration>,
    /// When to say once more what not all may have taken in.
    confirmation_at: Option<Duration>,
    /// Until when nothing is said at all.
    held_until: Duration,
    /// The last announcement that was heard.
    last_heard: Option<Duration>,
    /// Until when new neighbours cause announcements.
    joining_until: Duration,
    /// When what was announced so far is paid for, at one announcement per [`PAID_WITHIN`].
    charged_until: Duration,
}

impl AnnounceSchedule {
    pub(super) fn new(now: Now) -> Self {
        Self {
            regular_at: now.mono,
            wanted_at: None,
            renewal_at: None,
            refutation_at: None,
            confirmation_at: None,
            held_until: Duration::ZERO,
            last_heard: None,
            joining_until: Duration::ZERO,
            charged_until: Duration::ZERO,
        }
    }

    /// The first neighbour should hear us at once. Those that follow it get one more announcement together, in case
    /// the first one was alone, too.
    pub(super) fn on_neighbour_up(&mut self, is_first: bool, now: Now) {
        if is_first {
            self.joining_until = now.mono + JOINING;
        }
        if now.mono >= self.joining_until {
            return;
        }
        let after_gap = self.last_heard.map_or(Duration::ZERO, |last| last + NEIGHBOUR_GAP);
        self.want(now.mono.max(after_gap));
    }

    /// Others should hear of a change soon, and of several changes at once.
    pub(super) fn on_change(&mut self, now: Now) {
        self.want(now.mono + CHANGE_DEBOUNCE);
        self.renewal_at.get_or_insert(now.mono + CHANGE_DEBOUNCE);
    }

    /// Somebody says that we are silent. One announcement answers all who said so before, and none of it is held
    /// against us by those who heard them.
    pub(super) fn refute(&mut self, now: Now) {
        let after_gap = self.last_heard.map_or(Duration::ZERO, |last| last + REFUTATION_GAP);
        let at = now.mono.max(after_gap);
        self.refutation_at = Some(self.refutation_at.map_or(at, |wanted| wanted.min(at)));
    }

    /// Somebody speaks in our name. It is answered, and once more when others accept an announcement in that name again.
    pub(super) fn retry_announcement(&mut self, now: Now) {
        self.refute(now);
        self.confirmation_at = Some(now.mono + PAID_WITHIN * AUTHOR_BURST);
    }

    /// When we were last heard.
    pub(super) fn last_heard(&self) -> Option<Duration> {
        self.last_heard
    }

    /// Says nothing until then.
    pub(super) fn hold(&mut self, until: Duration) {
        self.confirmation_at = None;
        self.held_until = until;
    }

    fn want(&mut self, at: Duration) {
        self.wanted_at = Some(self.wanted_at.map_or(at, |wanted| wanted.min(at)));
    }

    /// When there is something to do.
    pub(super) fn next_due(&self) -> Duration {
        let renewal = self.renewal_at.map(|at| at.max(self.held_until));
        renewal.map_or(self.announcement_at(), |at| at.min(self.announcement_at()))
    }

    fn announcement_at(&self) -> Duration {
        let at_once = AUTHOR_BURST - KEPT_FOR_RESTART;
        let within_budget = self.charged_until.saturating_sub(PAID_WITHIN * (at_once - 1));
        let caused = self.wanted_at.map(|at| at.max(within_budget));
        let others = [caused, self.refutation_at, self.confirmation_at].into_iter().flatten();
        others.fold(self.regular_at, Duration::min).max(self.held_until)
    }

    /// Whether to announce.
    pub(super) fn is_due(&self, now: Now) -> bool {
        now.mono >= self.announcement_at()
    }

    /// Whether those who ask must be told what the others can't be told yet.
    pub(super) fn is_renewal_due(&self, now: Now) -> bool {
        self.renewal_at.is_some_and(|at| now.mono >= at.max(self.held_until))
    }

    /// Notes that they are.
    pub(super) fn renewed(&mut self) {
        self.renewal_at = None;
    }

    /// Notes an announcement that promised the next one within `interval`. The jitter comes from
    /// what is different at every node and every time, so that nodes that start together don't stay
    /// in step.
    pub(super) fn announced(
        &mut self,
        now: Now,
        interval: Duration,
        has_neighbours: bool,
        me: PublicKey,
        seq: u64,
    ) {
        let mixed = spread(bits(&me) ^ seq);
        // Up to an eighth earlier, never later: others expect us within the announced interval.
        self.regular_at = now.mono + interval - interval * (mixed >> 57) as u32 / 1024;
        self.wanted_at = None;
        self.renewal_at = None;
        self.refutation_at = None;
        self.confirmation_at = self.confirmation_at.filter(|at| *at > now.mono);
        if has_neighbours {
            self.last_heard = Some(now.mono);
            self.charged_until = self.charged_until.max(now.mono) + PAID_WITHIN;
        }
    }
}

// Sequence numbers that grow for one node for ever, restarts and clock steps included.

/// How far ahead of the clock numbers are reserved on disk. Origin: one small write a minute.
const RESERVE: Duration = Duration::from_secs(60);
/// How many are reserved at least, while the last one is ahead of the clock. Origin: a guess; more than are used in
/// a minute, and little, because each restart within that minute starts so much further ahead.
const SPARE: u64 = 1000;

/// What a run starts above if what an earlier one reserved is lost, or an old copy of it was restored: as far ahead
/// of the clock as a start can be above an earlier reservation, so that others hear it at once.
pub(crate) fn floor_without_record(unix: Duration) -> u64 {
    millis(unix.saturating_add(RESERVE))
}

#[derive(Debug)]
pub(super) struct Seq {
    last: u64,
    reserved: u64,
}

impl Seq {
    /// Continues above `floor`, the highest number that an earlier run may have used.
    pub(super) fn new(floor: u64) -> Self {
        Self { last: floor, reserved: floor }
    }

    /// The highest that was used.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// Continues above a number that somebody else has used in our name.
    pub(super) fn rise_to(&mut self, used: u64) {
        self.last = self.last.max(used);
    }

    /// The next number: unix milliseconds, or one more than the last if the clock didn't advance.
    pub(super) fn next(&mut self, now: Now, effects: &mut Vec<Effect>) -> u64 {
        self.last = millis(now.unix).max(self.last.saturating_add(1));
        if self.last > self.reserved {
            let soon = millis(now.unix.saturating_add(RESERVE));
            self.reserved = soon.max(self.last.saturating_add(SPARE));
            effects.push(Effect::ReserveSeq(self.reserved));
        }
        self.last
    }
}

fn millis(unix: Duration) -> u64 {
    u64::try_from(unix.as_millis()).unwrap_or(u64::MAX)
}
