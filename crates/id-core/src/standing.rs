//! Decides a node's standing, and thus whether its list of peers is complete.

use std::time::Duration;

use id_proto::{SignedAnnouncement, iroh_base::PublicKey};
use id_proto::{Standing, StandingState};

use super::{
    Now, View,
    keyring::Secrets,
    roster::{Expiring, Removal, Roster},
    scale::may_vanish_together,
};

/// How long after its start a node without peers counts as joining. Origin: a lookup in the DHT and
/// a dial through a relay usually end by then.
const SEARCH_TIME: Duration = Duration::from_secs(15);
/// How long a node counts as joining if only mDNS can find a peer. Origin: it covers the repetition
/// of the first query, which is sent after a second.
const LOCAL_SEARCH_TIME: Duration = Duration::from_secs(2);

/// How long a node whose DHT responds counts as joining while its peers are out of reach. Origin:
/// the longest backoff of their dials, and a dial's timeout, twice.
const VERDICT_TIME: Duration = Duration::from_secs(60);

const NOBODY: &str = "no other node is known to run";
const REJOIN: &str =
    "get an invitation from an operator's `id-cli invite`, stop the node, and run `id-node join`";

/// The channels through which a node looks for peers.
#[derive(Debug, Clone, Copy)]
pub struct Channels {
    /// Whether gossip is enabled.
    pub gossip: bool,
    /// Whether the node searches the DHT or DNS.
    pub dht_or_dns: bool,
    /// Whether the node searches the local network.
    pub mdns: bool,
    /// `None` if the DHT is disabled.
    pub dht: Option<DhtContact>,
}

/// What the DHT has shown since a node has been without peers.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum DhtContact {
    /// The node has peers, or its poll is under way.
    #[default]
    Unknown,
    /// No DHT node has responded to the last poll.
    Silent,
    /// DHT nodes respond.
    Responds,
    /// DHT nodes respond, and the last poll has found no other node in any slot.
    Empty,
}

impl Channels {
    /// Returns whether the node has just started, and its table may still lack most of the network.
    pub fn is_searching(self, view: &View, uptime: Duration) -> bool {
        let has_bootstrap = view.bootstrap_peers(uptime).unheard > view.elsewhere().len() as u64;
        let has_lead =
            self.dht_or_dns || has_bootstrap || !view.isolated || view.awaited().next().is_some();
        let is_early = has_lead && uptime < SEARCH_TIME || self.mdns && uptime < LOCAL_SEARCH_TIME;
        self.gossip && is_early && view.awaits_first_table()
    }
}

/// The inputs from which a node's standing is computed: a view of the whole table, and the node's
/// own state.
#[derive(Clone, Copy)]
pub struct Listing<'a> {
    /// The node's table.
    pub view: &'a View,
    /// Its secrets and roster.
    pub secrets: Option<&'a Secrets>,
    /// The channels through which it looks for peers.
    pub channels: Channels,
    /// The current time.
    pub now: Now,
}

impl Listing<'_> {
    /// Returns the node's standing.
    pub fn standing(self) -> Standing {
        let (view, now) = (self.view, self.now.unix.as_secs());
        let roster = self.secrets.and_then(|it| it.revoking_roster().or(it.roster()));
        let on_roster = roster.zip(self.secrets);
        on_roster
            .and_then(|(roster, secrets)| off_roster(view, roster, secrets, now))
            .or_else(|| wrong_clock(view))
            .or_else(|| self.pending_work().map(|it| StandingState::Joining.because(it)))
            .or_else(|| without_neighbour(view, roster, self.channels.dht, self.now))
            .unwrap_or_else(|| connected(view, self.secrets, now))
    }

    /// Returns the standing if it means that the table may be incomplete.
    pub fn doubt(self) -> Option<Standing> {
        let joining = || self.pending_work().map(|it| StandingState::Joining.because(it));
        // An unlisted node's standing does not show that it is still joining, so check that
        // separately.
        self.standing().into_doubt(self.view.isolated).or_else(joining)
    }

    /// Like [`Self::doubt`], for an answer that only the peers that `concerns` selects can change.
    /// Once the node has a table, that answer does not depend on the other undecided peers.
    pub fn doubt_about(self, concerns: impl Fn(&SignedAnnouncement) -> bool) -> Option<Standing> {
        let view = self.view;
        let may_change = || {
            let mut undecided = view.undecided(self.now.mono);
            view.isolated
                || self.pending_table().is_some()
                || undecided.any(|it| view.last_announcement(it).is_none_or(&concerns))
        };
        self.doubt().filter(|it| !it.is_joining() || may_change())
    }

    /// Returns whether the node is joining, and knows that it has peers. A new node that is only
    /// searching may well be the first of its network.
    pub fn is_filling(self) -> bool {
        let roster = self.secrets.and_then(Secrets::roster);
        self.doubt().is_some_and(|it| it.is_joining())
            && (!self.view.isolated
                || !self.view.entries.is_empty()
                || self.view.awaited().next().is_some()
                || roster.is_some_and(|it| it.members(self.now.unix.as_secs()).nth(1).is_some()))
    }

    /// Describes the work that has yet to fill the table.
    fn pending_work(self) -> Option<&'static str> {
        let awaits = self.channels.gossip && self.view.undecided(self.now.mono).next().is_some();
        self.pending_table().or(awaits.then_some("searching for the peers that it knew"))
    }

    /// Describes the work that has yet to yield a neighbour's table.
    fn pending_table(self) -> Option<&'static str> {
        let view = self.view;
        if self.channels.is_searching(view, self.now.mono) {
            Some("searching for peers")
        } else if view.is_catching_up() {
            Some("fetching the table after an isolation")
        } else if view.is_fetching_first_table() {
            Some("fetching the table")
        } else {
            None
        }
    }
}

fn off_roster(view: &View, roster: &Roster, secrets: &Secrets, now: u64) -> Option<Standing> {
    use StandingState::{Expired, Revoked, Unlisted};
    let me = &view.own.node_id;
    // Members that were expelled together still list each other, so only a permanent member in the
    // table shows that this node is still accepted.
    let is_permanent = |id| roster.member(&id, now).is_some_and(|it| it.expires.is_none());
    let is_expelled =
        secrets.is_refused() && !view.entries.iter().any(|it| is_permanent(it.node_id()));
    let standing = match roster.former().get(me).map(|it| it.why) {
        None if is_expelled => {
            Expired.because("the members refuse this machine, and its invitation is closed")
        }
        _ if roster.member(me, now).is_some() => return None,
        Some(Removal::Revoked) => {
            let by = roster.revocation_of(me).and_then(|it| roster.member(&it.author, now));
            let by = by.and_then(|it| it.name.as_deref()).unwrap_or("an operator");
            Revoked.because(format!("{by} has revoked this machine"))
        }
        Some(Removal::InvitationRevoked) => {
            Revoked.because("this machine's invitation was revoked")
        }
        Some(Removal::InvitationReused) => {
            Unlisted.because("another machine has used the same invitation")
        }
        Some(Removal::OperatorRemoved) => {
            Unlisted.because("the operator that admitted this machine was removed")
        }
        None if secrets.had_lease() => {
            Expired.because("this machine's lease has ended, and its invitation is closed")
        }
        None => Unlisted.because("this machine was never admitted, or its lease has ended"),
    };
    Some(standing.advising(REJOIN))
}

fn wrong_clock(view: &View) -> Option<Standing> {
    if view.isolated || !view.entries.is_empty() {
        return None;
    }
    let advice = match view.neighbours.iter().filter(|it| view.is_misdated(it)).count() {
        0 => return None,
        1 => "this machine's clock or its neighbour's is wrong: compare `date -u` on both",
        _ => "set this machine's clock",
    };
    let cause = "all announcements of peers are refused for their timestamp";
    Some(StandingState::Isolated.because(cause).advising(advice))
}

fn without_neighbour(
    view: &View,
    roster: Option<&Roster>,
    dht: Option<DhtContact>,
    now: Now,
) -> Option<Standing> {
    // The only neighbour may be an observer, such as `id-cli peers --gossip`.
    let has_lost_all = view.entries.is_empty() && misses_peer(view, roster, now);
    if !view.isolated && (view.neighbours.is_empty() || !has_lost_all) {
        return view.neighbours.is_empty().then(|| StandingState::Alone.because("gossip is off"));
    }
    let is_expected = |peer: &PublicKey| *peer != view.own.node_id && !view.is_excused(peer);
    let expects_peers = !view.entries.is_empty()
        || view.awaited().next().is_some()
        || has_lost_all
        || (view.n_gone() == 0 && view.configured().any(is_expected))
        || roster.is_some_and(|roster| {
            roster.members(now.unix.as_secs()).any(|(id, member)| {
                is_expected(id) && (member.expires.is_none() || is_unsaved(id, view, roster, now))
            })
        });
    let n_in_table = view.entries.len() + view.n_out_of_reach();
    // Strangers come and go, so their absence blames this machine only if the DHT is silent too.
    let misses_only_strangers =
        may_vanish_together(view.is_private(), n_in_table) && !view.configured().any(is_expected);
    // A peer leaves the table when a dial of it has failed.
    let is_undecided = || view.gone().any(|it| it.since.age(now.mono) < VERDICT_TIME);
    Some(match dht {
        Some(DhtContact::Silent) if !expects_peers => StandingState::Alone
            .because("no other node is known to run, and the DHT does not respond")
            .advising(
                "nodes beyond the local network can't be found without the DHT; \
                 `id-cli doctor` tests it",
            ),
        _ if !expects_peers => StandingState::Alone.because(NOBODY),
        Some(DhtContact::Responds | DhtContact::Empty)
            if misses_only_strangers && n_in_table == 0 =>
        {
            StandingState::Alone.because(NOBODY)
        }
        Some(DhtContact::Unknown | DhtContact::Responds | DhtContact::Empty)
            if misses_only_strangers && (n_in_table == 0 || is_undecided()) =>
        {
            StandingState::Joining.because("searching for peers")
        }
        _ => StandingState::Isolated.because("no known peer responds").advising(
            "check this machine's link and firewall, and that other nodes run; \
             `id-cli doctor` tests them",
        ),
    })
}

/// Returns whether a node without peers misses one, other than by [churn](Roster::churn).
///
/// The neighbour that responded during a loss may have been an observer on this machine, so only a
/// later leave shows that the line worked. A leave is remembered for at least half a lease.
fn misses_peer(view: &View, roster: Option<&Roster>, now: Now) -> bool {
    let left = view.gone().chain(view.retired()).filter(|it| !it.state.is_missing());
    let last_leave = left.map(|it| it.since.age(now.mono)).min();
    view.gone().filter(|it| it.state.is_missing()).any(|it| {
        let (peer, age) = (&it.entry.announcement, it.since.age(now.mono));
        let churn = |roster: &Roster| roster.churn(&peer.node_id, peer.name.as_deref(), it.state);
        let is_last = last_leave.is_none_or(|leave| leave > age);
        roster.and_then(churn).is_none_or(|lease| is_last && age < lease / 2)
    })
}

/// Returns whether an ephemeral member may have joined after the last run has saved its peers, and
/// so may still be running. Any other one without a record was forgotten, or evicted by later ones.
fn is_unsaved(member: &PublicKey, view: &View, roster: &Roster, now: Now) -> bool {
    if view.has_ever_synced() || view.absent(member).is_some() {
        return false;
    }
    let renewed_at = Duration::from_secs(roster.admitted_at(member).unwrap_or(0));
    let age = now.unix.saturating_sub(renewed_at);
    // The roster's times are rounded down.
    age > now.mono + Duration::from_secs(1)
        && view.gone().chain(view.retired()).all(|it| it.since.age(now.mono) > age)
}

fn connected(view: &View, secrets: Option<&Secrets>, now: u64) -> Standing {
    let me = view.own.node_id;
    let mut member = StandingState::Member.because("connected to the network");
    let expiring = secrets.and_then(Secrets::roster).and_then(|it| it.expiring_for(me, now).next());
    if let Some(expiring) = expiring {
        member.advice = Some(format!("{expiring}: {}", Expiring::ADVICE).into());
        return member;
    }
    match secrets.map(|it| (it.roster(), it.lacks_roster())) {
        _ if secrets.is_some_and(Secrets::has_lost_roster) => StandingState::Unlisted
            .because("this machine's roster was damaged, and no member has sent it again")
            .advising(
                "start a member that has the roster with all revocations, or restore a backup",
            ),
        Some((None, true)) => StandingState::Unlisted
            .because("this machine has the secret, but not the network's roster")
            .advising(REJOIN),
        Some((Some(roster), _)) if roster.operators() == [me] => member.advising(
            "this is the only operator: back it up, or add one with `id-cli operators add NAME`",
        ),
        _ => member,
    }
}
