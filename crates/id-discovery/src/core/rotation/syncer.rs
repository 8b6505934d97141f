//! Chooses the peers from which keyrings and roster records are requested.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    Statement,
    iroh_base::{EndpointAddr, PublicKey},
    limits::MAX_CLOCK_SKEW,
    roster::Summary,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::freshness::{Attendance, Freshness};
use crate::core::{
    KeyringHint, Now, View,
    keyring::Secrets,
    keyring_sync::{KeyringSync, MAX_POLLED, PeerCounts},
    roster_links::{RosterLinks, RosterUpdate},
    scale::LARGE,
    sync_queue::{SyncJob, SyncKind, SyncQueue},
    timings::ROSTER_SYNC,
};

#[derive(Debug)]
pub(crate) struct Syncer {
    schedule: KeyringSync,
    queue: SyncQueue,
    links: RosterLinks,
    /// The requests that bypass the queue, until [`Self::take_jobs`].
    unqueued: Vec<EndpointAddr>,
    /// The peers of the previous run.
    remembered: Vec<EndpointAddr>,
    n_polls: u32,
    /// The present peers that are or were neighbours. A former neighbour is removed when it becomes
    /// a suspect and this node pulls from it.
    linked: BTreeSet<PublicKey>,
    freshness: Freshness,
    retry_at: Option<Duration>,
    /// Whether peers were still missing at a repeated poll, so that the local network should be
    /// searched. [`Self::take_search`] resets it.
    wants_search: bool,
    rng: StdRng,
}

impl Syncer {
    pub(crate) fn new(remembered: Vec<EndpointAddr>, seed: u64, now: Duration) -> Self {
        let (schedule, rng) = (KeyringSync::new(now), StdRng::seed_from_u64(seed));
        let (queue, links, unqueued, linked, freshness) = Default::default();
        Self {
            schedule,
            queue,
            links,
            unqueued,
            remembered,
            n_polls: 0,
            linked,
            freshness,
            retry_at: None,
            wants_search: false,
            rng,
        }
    }

    pub(crate) fn due(&self) -> Option<Duration> {
        [self.schedule.due(), self.queue.due(), self.links.due()].into_iter().flatten().min()
    }

    /// Handles a hint. Returns its sender if it has changed the roster.
    pub(crate) fn on_hint(
        &mut self,
        hint: KeyringHint,
        secrets: &mut Secrets,
        view: &View,
        Now { mono: now, unix }: Now,
    ) -> Option<PublicKey> {
        match hint {
            KeyringHint::Has(peer, version) if version > secrets.version() => {
                let can_wait = view.entries.len() > LARGE && self.links.has_updates();

                let from = if can_wait { now + ROSTER_SYNC.neighbour_keyring_wait } else { now };
                self.schedule.note(peer, version, view.entries.len(), from, self.rng.random());
            }
            KeyringHint::Has(..) => {}
            KeyringHint::Notice(peer, theirs) => {
                self.queue.on_notice(peer, [theirs, secrets.summary()], now);
            }
            KeyringHint::Update(peer, update) => {
                let (queue, now) = (&mut self.queue, (now, unix.as_secs()));
                return self.links.on_update(peer, update, secrets, queue, now).then_some(peer);
            }
            KeyringHint::Elsewhere(_) if secrets.revoking_roster().is_some() => {}
            // No backoff is needed: the dial that produced this hint was rate limited.
            KeyringHint::Elsewhere(peer) => self.unqueued.push(peer),
        }
        None
    }

    /// Spreads a change, which came from `source` unless this node made it.
    pub(crate) fn on_change(&mut self, source: Option<PublicKey>, secrets: &Secrets, now: Now) {
        self.schedule.adopted(secrets.version());
        self.links.on_change(source, secrets, &mut self.queue, (now.mono, now.unix.as_secs()));
    }

    /// Records a merged response. Earlier releases send no summary.
    pub(crate) fn on_response(
        &mut self,
        job: SyncJob,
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
        let Some(theirs) = theirs.filter(|_| job.kind == SyncKind::Pull) else {
            return self.queue.on_ended(&job);
        };
        self.queue.on_pulled(&job, [theirs, secrets.summary()], now);
        if theirs == secrets.summary() && secrets.is_listed(&job.peer.id, 0) {
            self.freshness.on_agreement(now);
        }
        // The peer lacks some of this node's records or keyrings, so tell it to pull.
        if theirs != secrets.summary() && !self.links.notify(&job.peer.id) {
            self.queue.notify(job.peer, now);
        }
    }

    /// Records a failed request that may succeed later.
    pub(crate) fn on_failed(&mut self, job: SyncJob, now: Duration) {
        self.on_no_change(&job, now);
        self.queue.on_failed(job, now);
    }

    fn on_no_change(&mut self, job: &SyncJob, now: Duration) {
        if job.kind == SyncKind::Pull {
            self.schedule.refused(&job.peer.id, now, self.rng.random());
        }
    }

    /// Checks for clock jumps and isolation, and decides whether the roster is current. Call it
    /// before each change of the roster, and at least once in each review interval. Returns whether
    /// the caller has to run `Secrets::settle`.
    pub(crate) fn review(&mut self, secrets: &mut Secrets, view: &View, now: Now) -> bool {
        let Some(roster) = secrets.roster().cloned() else {
            self.retry_while(secrets.has_lost_roster(), view, now.mono);
            return false;
        };
        let (me, unix) = (secrets.me(), now.unix.as_secs());
        if self.freshness.observe(view.isolated, now) {
            // A wrong clock may have dropped records, so pulls that brought nothing before may
            // succeed now.
            self.queue.forget_differences();
            self.links.forget_reports();
            self.retry_at = Some(now.mono);
            self.retry_while(true, view, now.mono);
        }
        let is_member = |peer: &PublicKey| roster.member(peer, unix).is_some();
        if !view.isolated && self.links.agreeing(secrets.summary()).any(is_member) {
            self.freshness.on_agreement(now.mono);
        }
        let is_operator = roster.operators().contains(&me);
        let is_unsure = is_operator && !self.freshness.has_agreed();
        self.retry_while(is_unsure || secrets.needs_sponsor(unix), view, now.mono);
        let attendance = || {
            let others = || roster.members(unix).filter(|(id, _)| **id != me);
            let is_missing = |id: &PublicKey| view.entry(id).is_none() && !view.is_excused(id);
            let permanent = others().filter(|(_, member)| member.expires.is_none());
            // Entries outlast a jump of the clock, but only a member with the same time shows that
            // this node can tell which invitations have expired.
            let is_present = |id: &PublicKey| {
                view.entry(id).map(|it| &it.announcement).is_some_and(|it| {
                    it.timestamp_secs.abs_diff(unix) <= (it.lifetime() + MAX_CLOCK_SKEW).as_secs()
                })
            };
            Attendance {
                n_present: others().filter(|(id, _)| is_present(id)).count(),
                n_missing: permanent.filter(|(id, _)| is_missing(id)).count(),
                misses_senior: roster
                    .operators()
                    .iter()
                    .take_while(|it| **it != me)
                    .any(is_missing),
            }
        };
        is_operator && secrets.set_currency(self.freshness.currency(attendance, now.mono))
    }

    /// Pulls from a random neighbour at intervals, for as long as `is_needed` is true.
    fn retry_while(&mut self, is_needed: bool, view: &View, now: Duration) {
        if self.retry_at.take_if(|at| now >= *at || !is_needed).is_some() && is_needed {
            let neighbour = view.neighbours.iter().copied().choose(&mut self.rng);
            self.unqueued.extend(neighbour.map(EndpointAddr::from));
        }
        if is_needed {
            self.retry_at.get_or_insert(now + ROSTER_SYNC.recovery_pull_interval);
        }
    }

    /// Returns whether to search the local network for known peers. They may have changed both
    /// their addresses and their secret, and would then advertise an mDNS name that this node does
    /// not query.
    pub(crate) fn take_search(&mut self) -> bool {
        std::mem::take(&mut self.wants_search)
    }

    /// Pulls from some of the nodes that a search has found. A stranger could hand over the
    /// backdated join of a revoked machine, so only known peers that are missing are asked.
    pub(crate) fn on_found(&mut self, nodes: Vec<EndpointAddr>, secrets: &Secrets, view: &View) {
        let is_missed = |id: &PublicKey| {
            let is_known = secrets.is_listed(id, 0)
                || view.gone_entry(id).is_some()
                || self.remembered.iter().any(|it| it.id == *id);
            is_known && *id != secrets.me() && (view.isolated || view.entry(id).is_none())
        };
        let missed = nodes.into_iter().filter(|it| is_missed(&it.id));
        self.unqueued.extend(missed.sample(&mut self.rng, MAX_POLLED));
    }

    /// Runs the timers, given the `view`.
    pub(crate) fn poll(
        &mut self,
        secrets: &Secrets,
        view: &View,
        bootstrap: &[EndpointAddr],
        now: Duration,
    ) {
        let n_present = if view.isolated { 0 } else { view.entries.len() };
        // Only an operator changes the secret, so absent peers are no reason to poll while all
        // operators are present.
        let is_here = |id: &PublicKey| *id == secrets.me() || view.entry(id).is_some();
        let has_operators = secrets.roster().is_some_and(|it| it.operators().iter().all(is_here));
        let n_absent = if has_operators { 0 } else { view.n_gone() };
        let peer_counts = PeerCounts { n_present, n_absent };
        self.schedule.observe(peer_counts, now, self.rng.random());
        let random = self.rng.random();
        let neighbour = || view.neighbours.iter().copied().choose(&mut self.rng);
        self.unqueued.extend(self.schedule.take_peer(now, random, neighbour).map(Into::into));
        if let Some(n) = self.schedule.take_due_poll(now) {
            let n = if secrets.revoking_roster().is_some() { 1 } else { n };
            self.wants_search = self.n_polls > 0
                && secrets.revoking_roster().is_none()
                && (view.has_missing() || view.isolated && !self.remembered.is_empty());
            self.poll_known(n, secrets, view, bootstrap);
        }
        let has_roster = secrets.roster().is_some();

        self.links.set_neighbours(&view.neighbours, secrets, &mut self.queue, now);
        if self.queue.take_due_repair(has_roster, now, self.rng.random()) {
            self.unqueued.extend(known(view).choose(&mut self.rng));
        }
        if has_roster {
            self.ask_unlinked_suspects(view);
        }
    }

    /// Pulls from each suspect that has closed its link to this node, since it may have revoked
    /// this node. Nodes that are revoked together stay connected to each other, so they are not
    /// isolated. They would otherwise report the members as lost before they learn of the
    /// revocation.
    fn ask_unlinked_suspects(&mut self, view: &View) {
        self.linked.extend(&view.neighbours);
        // Skip the scan if possible. This runs for each view and each request, and on a node that
        // has sponsored many joins, `linked` holds most members.
        if !view.has_suspects() && self.linked.len() <= view.entries.len() {
            return;
        }
        self.linked.retain(|peer| {
            let is_linked = view.neighbours.contains(peer);
            let is_due = !is_linked && view.is_suspected(peer);
            self.unqueued.extend(is_due.then(|| EndpointAddr::from(*peer)));
            is_linked || !is_due && view.entry(peer).is_some()
        });
    }

    /// Returns the updates to send now. Call it before [`Self::take_jobs`].
    pub(crate) fn take_updates(
        &mut self,
        secrets: &Secrets,
        now: Duration,
    ) -> Vec<(PublicKey, RosterUpdate)> {
        self.links.poll(secrets, &mut self.queue, now)
    }

    /// Returns whether `peer` is a neighbour that sends updates, and proofs of new secrets.
    pub(crate) fn has_updates_of(&self, peer: &PublicKey) -> bool {
        self.links.has_updates_of(peer)
    }

    /// Returns the requests to start now.
    pub(crate) fn take_jobs(&mut self, secrets: &Secrets, now: Duration) -> Vec<SyncJob> {
        let mut jobs = Vec::new();
        while let Some(job) = self.unqueued.pop().map(SyncJob::once).or_else(|| {
            self.queue.due().filter(|due| now >= *due)?;
            self.queue.poll(secrets.summary(), now)
        }) {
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
    fn poll_known(&mut self, n: usize, secrets: &Secrets, view: &View, bootstrap: &[EndpointAddr]) {
        // A newcomer's saved peers are those of its sponsor, whose keyring it has just received.
        let is_newcomer =
            self.remembered.len() > LARGE && view.n_gone() == 0 && view.awaited().next().is_none();
        let may_be_outdated = self.n_polls > 0 && view.isolated;
        let (is_current, has_roster) =
            (is_newcomer && !may_be_outdated, secrets.roster().is_some());
        let remembered = self.remembered.iter().filter(|_| !is_current);
        let named =
            bootstrap.iter().filter(|_| !(is_current && has_roster)).chain(remembered).cloned();
        let mut peers: Vec<_> = named.chain(known(view)).collect();
        let mut seen = BTreeSet::from([view.own.node_id]);
        peers.retain(|peer| seen.insert(peer.id) && !secrets.is_revoked(&peer.id));
        // At the start, bootstrap peers such as the inviter are polled even if the node hears them,
        // because their responses list the operators.
        let is_first = |peer: &EndpointAddr| n == MAX_POLLED && bootstrap.contains(peer);
        let is_heard = |peer: &EndpointAddr| !view.isolated && view.entry(&peer.id).is_some();
        // Each request costs a handshake, so a peer that the node hears may be skipped unless it
        // announces a newer keyring. Neighbours report all other changes.
        let has_news = |peer: &EndpointAddr| {
            view.entry(&peer.id).and_then(|it| it.announcement.keyring()) > Some(secrets.version())
        };
        if view.entries.len() > LARGE || has_roster && self.links.has_updates() {
            let needs_operators = |peer: &EndpointAddr| is_first(peer) && !has_roster;
            peers.retain(|peer| needs_operators(peer) || !is_heard(peer) || has_news(peer));
        }
        peers.sort_by_cached_key(|it| (!is_first(it), is_heard(it), self.rng.random::<u32>()));
        // All members of a large network may be starting, and their polls would delay their links.
        let max = match (self.remembered.len() > LARGE, view.isolated) {
            (true, true) => 2_usize.saturating_pow(self.n_polls),
            (true, false) if !view.has_joined() => 1,
            _ => n,
        };
        self.n_polls = self.n_polls.saturating_add(1);
        self.unqueued.extend(peers.into_iter().take(n.min(max)));
    }
}

/// Returns the gone and the present peers.
fn known(view: &View) -> impl Iterator<Item = EndpointAddr> {
    let gone = view.gone().map(|peer| peer.entry.node_id());
    gone.chain(view.entries.iter().map(|entry| entry.node_id())).map(Into::into)
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, PeerState, iroh_base::SecretKey, roster::RosterChange};

    use super::*;
    use crate::{
        core::{
            keyring::{ActiveNetworks, SigningKeys},
            membership::{Membership, MembershipConfig, OwnFacts},
        },
        rpc::synthetic::responder,
        testing::announcement,
    };

    #[test]
    fn joiner_of_a_large_network_polls_only_bootstrap_peers_and_absent_ones() {
        let signed = |seed| announcement(&SecretKey::from_bytes(&[seed; 32]));
        let [me, inviter, absent] = [0, 1, 99].map(|seed| signed(seed).node_id);
        let mut view =
            View::clone(&responder(signed(0), (1..30).map(signed).collect()).view.borrow());
        view.isolated = false;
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
        let (mut members, _) =
            Membership::new(key(0), MembershipConfig::new(&network), facts, 0, now);
        let lost = (2..6).map(|seed| (signed(seed), PeerState::Lost.into(), Duration::ZERO));
        members.begin_with_known(lost.collect(), true, now);
        let entries = responder(signed(0), vec![signed(1)]).view.borrow().entries.clone();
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
            (0..300).for_each(|secs| syncer.poll(&secrets, &view, &[], Duration::from_secs(secs)));
            syncer.n_polls
        };
        assert_eq!(n_polls(1), 1, "the poll at the start");
        assert!(n_polls(2) > 5);
    }
}
