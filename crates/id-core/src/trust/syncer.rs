//! Feeds the [`Schedule`] with the reasons to pull, and chooses the peers of its rounds.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    iroh_base::{EndpointAddr, PublicKey},
    roster::Summary,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::{
    KeyringHint, Peers,
    freshness::{Attendance, Freshness},
    links::{RosterLinks, RosterUpdate},
    schedule::{Job, MAX_POLLED, PeerCounts, Round, Schedule},
};
use crate::{Now, keyring::Secrets, scale::LARGE, timings::ROSTER_SYNC, with_jitter};

/// Minimum interval between searches of the local network. Origin: a node without neighbours polls
/// its peers at the same interval.
const SEARCH_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(super) struct Syncer {
    schedule: Schedule,
    links: RosterLinks,
    /// The peers of the previous run.
    remembered: Vec<EndpointAddr>,
    n_polls: u32,
    /// The present peers that are or were neighbours. A former neighbour is removed when it becomes
    /// a suspect and this node pulls from it.
    linked: BTreeSet<PublicKey>,
    freshness: Freshness,
    /// The earliest time of the next search of the local network.
    search_at: Duration,
    rng: StdRng,
}

impl Syncer {
    pub(super) fn new(remembered: Vec<EndpointAddr>, seed: u64, now: Duration) -> Self {
        let (schedule, rng) = (Schedule::new(now), StdRng::seed_from_u64(seed));
        let (links, n_polls, linked, freshness, search_at) = Default::default();
        Self { schedule, links, remembered, n_polls, linked, freshness, search_at, rng }
    }

    /// Forgets what the peers have reported, and polls them as a starting node does.
    pub(super) fn restart(&mut self, remembered: Vec<EndpointAddr>, now: Duration) {
        *self = Self { search_at: self.search_at, ..Self::new(remembered, self.rng.random(), now) };
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.schedule.due().into_iter().chain(self.links.due()).min()
    }

    /// Handles a hint. Returns its sender if it has changed the roster.
    pub(super) fn on_hint(
        &mut self,
        hint: KeyringHint,
        secrets: &mut Secrets,
        peers: &impl Peers,
        Now { mono: now, unix }: Now,
    ) -> Option<PublicKey> {
        match hint {
            KeyringHint::Has(peer, version) if version > secrets.version() => {
                let can_wait = peers.present().len() > LARGE && self.links.has_updates();
                let from = if can_wait { now + ROSTER_SYNC.neighbour_keyring_wait } else { now };
                self.schedule.rounds.on_newer(
                    peer,
                    version,
                    peers.present().len(),
                    from,
                    self.rng.random(),
                );
            }
            KeyringHint::Has(..) => {}
            KeyringHint::Notice(peer, theirs) => {
                self.schedule.on_peer_summary(peer, [theirs, secrets.summary()], now);
            }
            KeyringHint::Update(peer, update) => {
                let (schedule, now) = (&mut self.schedule, (now, unix.as_secs()));
                return self.links.on_update(peer, update, secrets, schedule, now).then_some(peer);
            }
            KeyringHint::Elsewhere(_) if secrets.revoking_roster().is_some() => {}
            // No backoff is needed: the dial that produced this hint was rate limited.
            KeyringHint::Elsewhere(peer) => self.schedule.poll(peer),
        }
        None
    }

    /// Spreads a change, which came from `source` unless this node made it.
    pub(super) fn on_change(&mut self, source: Option<PublicKey>, secrets: &Secrets, now: Now) {
        self.schedule.rounds.on_adopted(secrets.version());
        self.links.on_change(source, secrets, &mut self.schedule, (now.mono, now.unix.as_secs()));
    }

    /// Records a merged response. `theirs` is `None` if the peer does not support `Sync`.
    pub(super) fn on_response(
        &mut self,
        job: Job,
        theirs: Option<Summary>,
        has_changed: bool,
        secrets: &Secrets,
        now: Duration,
    ) {
        // A revoked node's table is empty, so remember this peer for later polls. The revocation
        // may yet become void.
        if has_changed && secrets.revoking_roster().is_some() {
            self.remembered.retain(|it| it.id != job.peer.id);
            self.remembered.push(job.peer.clone());
        }
        if !has_changed {
            self.on_no_change(&job, now);
        }
        let Some(theirs) = theirs.filter(|_| job.is_pull()) else {
            return self.schedule.on_ended(&job);
        };
        self.schedule.on_pulled(&job, [theirs, secrets.summary()], now);
        if theirs == secrets.summary() && secrets.is_listed(&job.peer.id, 0) {
            self.freshness.on_agreement(now);
        }
        // The peer lacks some of this node's records or keyrings, so tell it to pull.
        if theirs != secrets.summary() && !self.links.notify(&job.peer.id) {
            self.schedule.notify(job.peer, now);
        }
    }

    /// Records a failed request that may succeed later.
    pub(super) fn on_failed(&mut self, job: Job, now: Duration) {
        self.on_no_change(&job, now);
        self.schedule.on_failed(job, now);
    }

    fn on_no_change(&mut self, job: &Job, now: Duration) {
        if job.is_pull() {
            self.schedule.rounds.on_nothing(&job.peer.id, now, self.rng.random());
        }
    }

    /// Decides whether this node has recently compared its roster with enough members to act on it
    /// as an operator. A clock jump or an isolation voids the earlier comparisons.
    ///
    /// Call it before each change of the roster, and at least once in each review interval. If it
    /// returns `true`, call `Secrets::settle`, which may now have work to do.
    pub(super) fn review(&mut self, secrets: &mut Secrets, peers: &impl Peers, now: Now) -> bool {
        let Some(roster) = secrets.roster().cloned() else {
            self.recover_while(secrets.has_lost_roster(), now.mono);
            return false;
        };
        let (me, unix) = (secrets.me(), now.unix.as_secs());
        if self.freshness.observe(peers.is_isolated(), now) {
            // A wrong clock may have dropped records, so pulls that brought nothing before may
            // succeed now.
            self.schedule.forget_differences();
            self.links.forget_reports();
            self.poll_a_neighbour(peers);
        }
        let is_member = |peer: &PublicKey| roster.member(peer, unix).is_some();
        if !peers.is_isolated() && self.links.agreeing(secrets.summary()).any(is_member) {
            self.freshness.on_agreement(now.mono);
        }
        let is_operator = roster.operators().contains(&me);
        let is_unsure = is_operator && !self.freshness.has_agreed();
        self.recover_while(is_unsure || secrets.needs_sponsor(unix), now.mono);
        let attendance = || Attendance::of(&roster, &me, peers, unix);
        is_operator && secrets.set_currency(self.freshness.currency(attendance, now.mono))
    }

    /// Pulls from a random neighbour at intervals, for as long as `is_needed` is true.
    fn recover_while(&mut self, is_needed: bool, now: Duration) {
        let at = || now + ROSTER_SYNC.recovery_pull_interval;
        self.schedule.rounds.plan_if(is_needed, Round::Recovery, at);
    }

    fn poll_a_neighbour(&mut self, peers: &impl Peers) {
        let neighbour = peers.neighbours().iter().copied().choose(&mut self.rng);
        neighbour.into_iter().for_each(|it| self.schedule.poll(it.into()));
    }

    /// Pulls from some of the nodes that a search has found. A stranger could hand over the
    /// backdated join of a revoked machine, so only known peers that are missing are asked.
    pub(super) fn on_found(
        &mut self,
        nodes: Vec<EndpointAddr>,
        secrets: &Secrets,
        peers: &impl Peers,
    ) {
        let is_missed = |id: &PublicKey| {
            let is_known = secrets.is_listed(id, 0)
                || peers.is_gone(id)
                || self.remembered.iter().any(|it| it.id == *id);
            is_known && *id != secrets.me() && (peers.is_isolated() || peers.sighting(id).is_none())
        };
        let missed = nodes.into_iter().filter(|it| is_missed(&it.id));
        missed.sample(&mut self.rng, MAX_POLLED).into_iter().for_each(|it| self.schedule.poll(it));
    }

    /// Plans the rounds, and chooses the peers of those that are due. Returns whether to search the
    /// local network for known peers. They may have changed both their addresses and their secret,
    /// and would then advertise an mDNS name that this node does not query.
    pub(super) fn poll(
        &mut self,
        secrets: &Secrets,
        peers: &impl Peers,
        bootstrap: &[EndpointAddr],
        now: Duration,
    ) -> bool {
        let n_present = if peers.is_isolated() { 0 } else { peers.present().len() };
        // Only an operator changes the secret, so absent peers are no reason to poll while all
        // operators are present.
        let is_here = |id: &PublicKey| *id == secrets.me() || peers.sighting(id).is_some();
        let has_operators = secrets.roster().is_some_and(|it| it.operators().iter().all(is_here));
        let counts =
            PeerCounts { n_present, n_absent: if has_operators { 0 } else { peers.n_gone() } };
        self.schedule.rounds.on_counts(counts, now, self.rng.random());
        let (is_revoked, mut must_search) = (secrets.revoking_roster().is_some(), false);
        while let Some(round) = self.schedule.rounds.take(now) {
            match round {
                Round::Newer => match self.schedule.rounds.holder(self.rng.random()) {
                    Some(holder) => self.schedule.poll(holder.into()),
                    None => self.poll_a_neighbour(peers),
                },
                Round::Absent => {
                    let is_missed =
                        peers.has_missing() || peers.is_isolated() && !self.remembered.is_empty();
                    must_search = self.n_polls > 0 && !is_revoked && is_missed;
                    let n = if is_revoked { 1 } else { self.schedule.rounds.n_to_poll() };
                    self.poll_known(n, secrets, peers, bootstrap);
                    self.schedule.rounds.on_counts(counts, now, self.rng.random());
                }
                Round::Recovery => self.poll_a_neighbour(peers),
                Round::Repair => {
                    let peer = known(peers).choose(&mut self.rng);
                    peer.into_iter().for_each(|it| self.schedule.poll(it));
                }
            }
        }
        self.links.set_neighbours(peers.neighbours(), secrets, &mut self.schedule, now);
        let has_roster = secrets.roster().is_some();
        let repair_at = || now + with_jitter(ROSTER_SYNC.repair_interval, self.rng.random());
        self.schedule.rounds.plan_if(has_roster, Round::Repair, repair_at);
        if has_roster {
            self.ask_unlinked_suspects(peers);
        }
        let must_search = must_search && now >= self.search_at;
        if must_search {
            self.search_at = now + SEARCH_INTERVAL;
        }
        must_search
    }

    /// Pulls from each suspect that has closed its link to this node, since it may have revoked
    /// this node. Nodes that are revoked together stay connected to each other, so they are not
    /// isolated. They would otherwise report the members as lost before they learn of the
    /// revocation.
    fn ask_unlinked_suspects(&mut self, peers: &impl Peers) {
        self.linked.extend(peers.neighbours());
        // Skip the scan if possible. This runs for each view and each request, and on a node that
        // has sponsored many joins, `linked` holds most members.
        if !peers.has_suspects() && self.linked.len() <= peers.present().len() {
            return;
        }
        self.linked.retain(|peer| {
            let is_linked = peers.neighbours().contains(peer);
            let is_due = !is_linked && peers.is_suspected(peer);
            if is_due {
                self.schedule.poll((*peer).into());
            }
            is_linked || !is_due && peers.sighting(peer).is_some()
        });
    }

    /// Returns the updates to send now. Call it before [`Self::take_jobs`].
    pub(super) fn take_updates(
        &mut self,
        secrets: &Secrets,
        now: Duration,
    ) -> Vec<(PublicKey, RosterUpdate)> {
        self.links.poll(secrets, &mut self.schedule, now)
    }

    /// Returns whether `peer` is a neighbour that sends updates, and proofs of new secrets.
    pub(super) fn has_updates_of(&self, peer: &PublicKey) -> bool {
        self.links.has_updates_of(peer)
    }

    /// Returns the requests to start now.
    pub(super) fn take_jobs(&mut self, secrets: &Secrets, now: Duration) -> Vec<Job> {
        let mut jobs = Vec::new();
        while let Some(job) = self.schedule.take_job(|| secrets.summary(), now) {
            // A revoked operator could deliver records that contest its removal.
            match secrets.is_revoked(&job.peer.id) {
                true => self.on_response(job, None, false, secrets, now),
                false => jobs.push(job),
            }
        }
        jobs
    }

    /// Polls `n` of the bootstrap peers and formerly known peers. The peers that the node does not
    /// hear are preferred.
    fn poll_known(
        &mut self,
        n: usize,
        secrets: &Secrets,
        peers: &impl Peers,
        bootstrap: &[EndpointAddr],
    ) {
        // A newcomer's saved peers are those of its sponsor, whose keyring it has just received.
        let is_newcomer =
            self.remembered.len() > LARGE && peers.n_gone() == 0 && !peers.is_awaiting();
        let may_be_outdated = self.n_polls > 0 && peers.is_isolated();
        let (is_current, has_roster) =
            (is_newcomer && !may_be_outdated, secrets.roster().is_some());
        let remembered = self.remembered.iter().filter(|_| !is_current);
        let named =
            bootstrap.iter().filter(|_| !(is_current && has_roster)).chain(remembered).cloned();
        let mut chosen: Vec<_> = named.chain(known(peers)).collect();
        let mut seen = BTreeSet::from([secrets.me()]);
        chosen.retain(|peer| seen.insert(peer.id) && !secrets.is_revoked(&peer.id));
        // At the start, bootstrap peers such as the inviter are polled even if the node hears them,
        // because their responses list the operators.
        let is_first = |peer: &EndpointAddr| n == MAX_POLLED && bootstrap.contains(peer);
        let is_heard =
            |peer: &EndpointAddr| !peers.is_isolated() && peers.sighting(&peer.id).is_some();
        // Each request costs a handshake, so a peer that the node hears may be skipped unless it
        // announces a newer keyring. Neighbours report all other changes.
        let has_news = |peer: &EndpointAddr| {
            peers.sighting(&peer.id).and_then(|it| it.keyring) > Some(secrets.version())
        };
        if peers.present().len() > LARGE || has_roster && self.links.has_updates() {
            let needs_operators = |peer: &EndpointAddr| is_first(peer) && !has_roster;
            chosen.retain(|peer| needs_operators(peer) || !is_heard(peer) || has_news(peer));
        }
        chosen.sort_by_cached_key(|it| (!is_first(it), is_heard(it), self.rng.random::<u32>()));
        // All members of a large network may be starting, and their polls would delay their links.
        let max = match (self.remembered.len() > LARGE, peers.is_isolated()) {
            (true, true) => 2_usize.saturating_pow(self.n_polls),
            (true, false) if !peers.has_joined() => 1,
            _ => n,
        };
        self.n_polls = self.n_polls.saturating_add(1);
        chosen.into_iter().take(n.min(max)).for_each(|it| self.schedule.poll(it));
    }
}

/// Returns the gone and the present peers.
fn known(peers: &impl Peers) -> impl Iterator<Item = EndpointAddr> {
    peers.gone().chain(peers.present()).map(Into::into)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use id_proto::{
        Network, PeerState, SignedAnnouncement, Source, iroh_base::SecretKey, roster::RosterChange,
    };

    use super::*;
    use crate::{
        View,
        keyring::{ActiveNetworks, SigningKeys},
        membership::{Entry, Membership, MembershipConfig, Moment, OwnFacts},
        testing::announcement,
    };

    fn entry(announcement: SignedAnnouncement) -> Arc<Entry> {
        let (id, heard) = (announcement.node_id, Moment::before(Duration::ZERO, Duration::ZERO));
        Arc::new(Entry::new(announcement, Source::Gossip, id, heard))
    }

    #[test]
    fn joiner_of_a_large_network_polls_only_bootstrap_peers_and_absent_ones() {
        let signed = |seed| announcement(&SecretKey::from_bytes(&[seed; 32]));
        let [me, inviter, absent] = [0, 1, 99].map(|seed| signed(seed).node_id);
        let mut view = View {
            own: signed(0),
            entries: (1..30).map(signed).map(entry).collect(),
            neighbours: Vec::new(),
            isolated: false,
            n_unverified: 0,
            introducers: Vec::new(),
            stats: Default::default(),
            knowledge: Default::default(),
        };
        view.entries.sort_by_key(|it| it.node_id());
        let networks = ActiveNetworks { used: Network::public(), accepted: Default::default() };
        let secrets = Secrets::new(me, networks, BTreeSet::new(), Default::default());
        let mut syncer = Syncer::new(vec![absent.into()], 1, Duration::ZERO);
        let now = syncer.due().unwrap();
        syncer.poll(&secrets, &view, &[inviter.into()], now);
        let polled: BTreeSet<_> =
            syncer.take_jobs(&secrets, now).iter().map(|it| it.peer.id).collect();
        assert_eq!(polled, [inviter, absent].into());
    }

    #[test]
    fn departed_members_are_polled_only_while_an_operator_is_absent() {
        let key = |seed| SecretKey::from_bytes(&[seed; 32]);
        let (id, signed) = (|seed| key(seed).public(), |seed| announcement(&key(seed)));
        let now = Now { mono: Duration::ZERO, unix: Duration::from_secs(1_800_000_000) };
        let network = Network::derive("office", "first").unwrap();
        let facts = OwnFacts { name: None, blob_count: 0, addrs: Vec::new() };
        let mut members = Membership::start(key(0), MembershipConfig::new(&network), facts, 0, now);
        let lost = (2..6).map(|seed| (signed(seed), PeerState::Lost.into(), Duration::ZERO));
        members.begin_with_known(lost.collect(), true, now);
        let entries = vec![entry(signed(1))];
        let view = View { entries, isolated: false, ..members.view() };

        let n_polls = |operator| {
            let networks = ActiveNetworks { used: network.clone(), accepted: Vec::new() };
            let mut secrets = Secrets::new(id(0), networks, [id(100)].into(), Default::default());
            let keys = SigningKeys { identity: key(0), operator: Some(key(100)) };
            let adopt = RosterChange::Adopt((0..6).map(|seed| (id(seed), None)).collect());
            for change in [adopt, RosterChange::AddOperator(id(operator))] {
                secrets.change_roster(&change, &keys, "second".to_owned(), now.unix).unwrap();
            }
            let mut syncer = Syncer::new(Vec::new(), 1, Duration::ZERO);
            (0..300)
                .for_each(|secs| _ = syncer.poll(&secrets, &view, &[], Duration::from_secs(secs)));
            syncer.n_polls
        };
        assert_eq!(n_polls(1), 1, "the poll at the start");
        assert!(n_polls(2) > 5);
    }
}
