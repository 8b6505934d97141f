//! The machine that decides everything about a node's roster and secrets: what is merged, signed,
//! saved, sent and switched to, and in which order.
//!
//! Sans-IO. The runtime and the simulations feed it [`Input`]s, and perform its [`Output`]s in the
//! order in which it emits them. A change of the roster or the keyring takes these steps:
//!
//! 1. [`Secrets`] signs or merges it, and completes it, for example with a new secret.
//! 2. The new state is published to the request handlers.
//! 3. The node refuses the machines that the change has revoked.
//! 4. The neighbours are told, so that they pull it (`links`, `schedule`).
//! 5. The change is saved (`saves`).
//! 6. The node switches to the new secret, and the change is confirmed to its author.

mod exchange;
mod files;
mod freshness;
mod interface;
mod leases;
pub(crate) mod links;
mod peers;
mod rekey;
mod saves;
mod schedule;
mod syncer;
mod warnings;

use std::{
    collections::{BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};

use id_proto::{
    FailKind, Network, NetworkTag, SignedKeyring,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
    roster::{Summary, SyncResponse},
};

#[cfg(test)]
pub use self::peers::Sighting;
pub use self::{
    exchange::{Call, Exchange, Outcome},
    files::{Files, KeptKeyring, Save, Saved, Write},
    interface::{Change, Input, KeyringHint, Output, Reply, SecretSettings, Setup, Surroundings},
    links::RosterUpdate,
    peers::Peers,
    rekey::RekeyPlan,
    warnings::Warning,
};
use self::{
    files::{MAX_TRUSTED, Written},
    freshness::REVIEW_INTERVAL,
    leases::Leases,
    rekey::{Decision, Method, Rekey},
    saves::Saves,
    syncer::Syncer,
    warnings::Warnings,
};
use super::{
    Now, Role,
    keyring::{Refusal, Restrictions, Secrets, SigningKeys},
    roster::JoinRefusal,
    rotation::Follow,
};

/// Minimum and maximum wait for work that is due at a Unix time. Origin: a guess. The minimum
/// avoids a busy loop if the work fails. The maximum bounds the delay if the clock is set or the
/// machine is suspended.
const MIN_WAIT: Duration = Duration::from_millis(100);
const MAX_WAIT: Duration = Duration::from_secs(60);
/// How long the switch to a new secret waits for that secret to be saved. Origin: a guess, far
/// below the time for which the other members wait for this node to switch.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A node's roster and secrets, and the schedule by which they spread. `R` identifies the author of
/// a change, who gets an [`Output::Respond`].
pub struct Trust<R> {
    secrets: Secrets,
    keys: SigningKeys,
    role: Role,
    settings: SecretSettings,
    /// The operators that inviters have named.
    saved_operators: BTreeSet<PublicKey>,
    fresh_secret: Box<dyn FnMut() -> String + Send + Sync>,
    syncer: Syncer,
    saves: Saves<R>,
    warnings: Warnings,
    rekey: Rekey,
    /// The state at the last commit.
    applied: Applied,
    /// The restrictions that were last emitted.
    restrictions: Option<Restrictions>,
    /// The secrets of the last [`Output::Follow`], which the node may not serve yet.
    followed: Vec<NetworkTag>,
    /// The secrets of which any holder was served after the last input.
    open: BTreeSet<NetworkTag>,

    switch: Option<PendingSwitch<R>>,
    reviewed_at: Duration,
    /// The Unix time at which the next lease of a gone peer ends.
    lease_end: Option<Duration>,
    is_stopping: bool,
    outputs: VecDeque<Output<R>>,
}

/// The parts of the state that a commit compares to detect the changes that it must apply.
struct Applied {
    summary: Summary,
    keyring: Option<SignedKeyring>,
    wanted: Vec<NetworkTag>,
    lacks_exclusion: bool,
}

impl Applied {
    fn of(secrets: &Secrets) -> Self {
        Self {
            summary: secrets.summary(),
            keyring: secrets.keyring().cloned(),
            wanted: secrets.wanted().all().map(Network::tag).collect(),
            lacks_exclusion: secrets.lacks_exclusion(),
        }
    }

    /// Returns whether a machine has been revoked since the state `before`.
    fn revokes_more_than(&self, before: &Self) -> bool {
        self.last_compromised() != before.last_compromised()
            || self.lacks_exclusion && !before.lacks_exclusion
    }

    fn last_compromised(&self) -> Option<&str> {
        let keyring = self.keyring.as_ref()?;
        Some(&keyring.secrets[..keyring.n_stolen].last()?.secret)
    }
}

/// A switch to other secrets, which waits until they are saved so that local programs can follow
/// the node there.
struct PendingSwitch<R> {
    deadline: Duration,
    /// The number of the save that has the secrets.
    save: u64,
    /// Whether the secrets have changed. A reload of the same settings only waits for the save.
    is_needed: bool,
    /// Whether the keyring originates at this node.
    is_news: bool,
    /// A peer that has the keyring.
    source: Option<EndpointAddr>,
    /// The authors of the reloads that wait for the switch.
    reloads: Vec<R>,
}

impl<R> Trust<R> {
    /// Combines the settings with the `files` of the previous run. The machine does nothing until
    /// it gets [`Input::Start`].
    pub fn new(setup: Setup, files: Files) -> Self {
        let Setup { keys, role, settings, fresh_secret } = setup;
        let (kept, saved_network) = (files.kept.clone(), files.used.as_ref().map(Network::tag));
        let (is_stale, plan) = (files.is_stale, files.rekey.clone());
        let secrets = files.resume(keys.identity.public(), &settings);
        // Operators that were saved for another network are not trusted in this one. The file that
        // lists them is kept, in case the new settings are a mistake.
        let is_same = kept.network.is_none_or(|network| secrets.has_held_secret(network));
        let mut trust = Self {
            saved_operators: if is_same { kept.trusted.clone() } else { BTreeSet::new() },
            saves: Saves::new(Written::new(secrets.roster(), kept, is_stale, plan.clone())),
            applied: Applied::of(&secrets),
            secrets,
            keys,
            role,
            settings,
            fresh_secret,
            syncer: Syncer::new(Vec::new(), 0, Duration::ZERO),
            warnings: Warnings::default(),
            rekey: Rekey::new(plan),
            restrictions: None,
            followed: Vec::new(),
            open: BTreeSet::new(),

            switch: None,
            reviewed_at: Duration::ZERO,
            lease_end: None,
            is_stopping: false,
            outputs: VecDeque::new(),
        };
        trust.trust_operators();
        // A crash can leave the file `network` with an earlier secret than the keyring.
        let has_keyring = trust.secrets.keyring().is_some();
        if is_stale || has_keyring && saved_network != Some(trust.applied.wanted[0]) {
            trust.saves.request();
        }
        trust
    }

    /// Saves which secrets the settings have replaced, before the node serves any.
    ///
    /// # Errors
    ///
    /// Fails if `write` does. The next save then includes the change.
    pub fn save_history<E>(
        &mut self,
        write: impl FnOnce(&Write) -> Result<(), E>,
    ) -> Result<(), E> {
        let written = &mut self.saves.written;
        let is_same =
            written.kept.network.is_none_or(|network| self.secrets.has_held_secret(network));
        let is_step = is_same || !self.settings.accepted.is_empty();
        if is_step && *self.secrets.history() != written.kept.history {
            let kept = KeptKeyring::of(&self.secrets, &self.saved_operators);
            write(&Write::Keyring(kept.clone()))?;
            written.kept = kept;
        }
        Ok(())
    }

    /// Returns the current secrets and roster.
    pub fn secrets(&self) -> &Secrets {
        &self.secrets
    }

    /// Returns whether the machine accepts another [`Input::Change`].
    pub fn has_room(&self) -> bool {
        self.saves.has_room()
    }

    /// Returns the next output to perform.
    pub fn next_output(&mut self) -> Option<Output<R>> {
        self.outputs.pop_front()
    }

    /// Returns when to pass [`Input::Tick`], in monotonic time.
    pub fn due(&self, now: Now) -> Option<Duration> {
        let dated = self.secrets.next_due(now.unix).into_iter().chain(self.lease_end).min();
        let dated =
            dated.map(|at| now.mono + at.saturating_sub(now.unix).clamp(MIN_WAIT, MAX_WAIT));
        let review = self.secrets.admission().map(|_| self.reviewed_at + REVIEW_INTERVAL);
        let requests = self.syncer.due().filter(|_| self.may_request());
        let switch = self.switch.as_ref().map(|it| it.deadline);
        let rekey = self.rekey.due().filter(|_| !self.is_stopping);
        [dated, review, requests, switch, rekey, self.saves.due()].into_iter().flatten().min()
    }

    /// Handles an input, and then does all work that is due.
    pub fn handle(&mut self, input: Input<R>, at: &Surroundings<'_, impl Peers>) {
        // This has to precede any change of the roster, since the machine may have been suspended.
        if !self.is_stopping && !matches!(input, Input::Start { .. }) {
            self.settle_if_due(at);
        }
        match input {
            Input::Start { remembered, seed } => {
                self.syncer = Syncer::new(remembered, seed, at.now.mono);
                self.follow(None, false);
                self.commit(None, at);
            }
            Input::Configure { settings, remembered, reply } => {
                self.configure(*settings, remembered, reply, at);
            }
            Input::Offer(invitation, name) => {
                self.secrets.offer_invitation(&invitation, &self.keys.identity, name);
                self.commit(None, at);
            }
            Input::Change(change, reply) => self.on_change(change, reply, at),
            Input::Hint(hint) => self.on_hint(hint, at),
            Input::Found(nodes) => self.syncer.on_found(nodes, &self.secrets, at.peers),
            Input::Ended(outcome) => self.on_outcome(*outcome, at),
            Input::Saved(saved) => self.on_saved(saved, at.now.mono),
            Input::Tick => {}
            Input::Stop => {
                self.is_stopping = true;
                if self.secrets.has_deferred_save() || self.saves.is_in_doubt() {
                    self.saves.request();
                }
            }
        }
        if !self.is_stopping {
            self.settle_if_due(at);
            self.request_if_due(at);
            self.forget_expired(at);
            self.switch_if_due(at.now.mono);
            self.review_passes(at.joined);
        }
        if self.saves.due().is_some_and(|due| at.now.mono >= due) {
            self.secrets.begin_save();
            let save = self.saves.begin(&self.secrets, &self.saved_operators, &self.rekey.plan);
            self.outputs.push_back(Output::Save(save));
        }
    }

    /// Returns whether the node may request keyrings. That requires a private network, and for an
    /// observer also a roster.
    fn may_request(&self) -> bool {
        (self.role == Role::Member || self.secrets.roster().is_some()) && self.secrets.is_private()
    }

    fn trust_operators(&mut self) {
        let own_key = self.keys.operator.as_ref().map(SecretKey::public);
        self.secrets.trust(&self.settings.operators | &self.saved_operators, own_key);
    }

    fn publish(&mut self) {
        self.outputs.push_back(Output::Publish(Arc::new(self.secrets.clone())));
    }

    fn configure(
        &mut self,
        settings: SecretSettings,
        remembered: Vec<EndpointAddr>,
        reply: R,
        at: &Surroundings<'_, impl Peers>,
    ) {
        if !self.secrets.configure(settings.wanted()) {
            // This is a different network, whose inviter names its own operators.
            self.saved_operators.clear();
        }
        self.settings = settings;
        self.trust_operators();
        // The trusted operators may differ, so all known peers are polled again.
        self.syncer.restart(remembered, at.now.mono);
        self.commit(None, at);
        self.after_save(at.now.mono).reloads.push(reply);
    }

    /// Makes a change, and confirms it once it is saved.
    fn on_change(&mut self, change: Change, reply: R, at: &Surroundings<'_, impl Peers>) {
        let (secrets, keys, now) = (&mut self.secrets, &self.keys, at.now.unix);
        let known = |network: &Network| at.peers.known_in(network.tag());
        let (result, if_unsaved) = match change {
            Change::Secrets(change) => {
                (secrets.change(change, keys, known, (self.fresh_secret)(), now), Ok(()))
            }
            Change::Roster(change) => {
                (secrets.change_roster(&change, keys, (self.fresh_secret)(), now), Ok(()))
            }
            // A join that cannot be saved is refused. Otherwise, after a crash of this node, the
            // joiner would hold the secret without being on the roster.
            Change::Join(caller, record) => {
                (secrets.sponsor(&caller, &record, now), Err(Refusal::Unsaved))
            }
        };
        if result.is_err() {
            return self.outputs.push_back(Output::Respond(reply, result));
        }
        self.commit(None, at);
        self.saves.respond_after(reply, if_unsaved);
    }

    fn on_hint(&mut self, hint: KeyringHint, at: &Surroundings<'_, impl Peers>) {
        if self.may_request()
            && let Some(source) = self.syncer.on_hint(hint, &mut self.secrets, at.peers, at.now)
        {
            self.commit(Some(source.into()), at);
        }
    }

    fn on_outcome(&mut self, outcome: Outcome, at: &Surroundings<'_, impl Peers>) {
        let Outcome { job, result } = outcome;
        let theirs = result.as_ref().ok().map(|it| it.summary);
        let error = result.as_ref().err();
        let is_refusal = error.and_then(JoinRefusal::decode).is_some_and(JoinRefusal::is_permanent);
        let has_failed = error.is_some_and(|it| it.kind != FailKind::Unsupported);
        let (mut has_changed, standing) = (false, self.secrets.doubts());
        if job.is_pull() && (is_refusal || result.is_ok()) {
            has_changed = result.is_ok_and(|response| self.merge(&job.peer, response, at));
            self.secrets.note_response(job.peer.id, is_refusal, at.now.unix.as_secs());
        }
        if standing != self.secrets.doubts() {
            self.publish();
        }
        match has_failed {
            true => self.syncer.on_failed(job, at.now.mono),
            false => self.syncer.on_response(job, theirs, has_changed, &self.secrets, at.now.mono),
        }
    }

    /// Merges a peer's response, and returns whether it has changed anything.
    fn merge(
        &mut self,
        peer: &EndpointAddr,
        response: SyncResponse,
        at: &Surroundings<'_, impl Peers>,
    ) -> bool {
        if self.settings.inviters.contains(&peer.id) && self.saved_operators.is_empty() {
            self.saved_operators = response.operators.iter().copied().take(MAX_TRUSTED).collect();
            self.trust_operators();
            self.publish();
            self.saves.request();
        }
        let offered = response.keyrings.first().map(|it| (it.operator, it.version));
        let (theirs, now) = (response.summary.roster, at.now.unix.as_secs());
        let has_changed = self.secrets.merge_from(&peer.id, response, now);
        if has_changed {
            self.commit(Some(peer.clone()), at);
        }
        // An invited node trusts no operator until its inviter has named them, so it is too early
        // to warn that it does not follow.
        let is_learning = self.saved_operators.is_empty() && !self.settings.inviters.is_empty();
        let warning = Warning::of_response(&self.secrets, peer.id, theirs, offered, now);
        let warning = warning.filter(|it| !is_learning || matches!(it, Warning::OtherRoster(..)));
        self.warn_once(warning);
        has_changed
    }

    fn warn_once(&mut self, warnings: impl IntoIterator<Item = Warning>) {
        let new = warnings.into_iter().filter(|it| self.warnings.is_new(it));
        self.outputs.extend(new.map(Output::Warn));
    }

    /// Reviews the clock and the connectivity, and does the work that is due at a Unix time.
    fn settle_if_due(&mut self, at: &Surroundings<'_, impl Peers>) {
        self.reviewed_at = at.now.mono;
        let is_due = self.secrets.next_due(at.now.unix).is_some_and(|due| at.now.unix >= due);
        if self.may_request() && self.syncer.review(&mut self.secrets, at.peers, at.now) || is_due {
            self.commit(None, at);
        }
        self.rekey_if_due(at);
    }

    /// Replaces a secret that a former member holds, or gives notice of that.
    fn rekey_if_due(&mut self, at: &Surroundings<'_, impl Peers>) {
        let before = self.rekey.plan.clone();
        match self.rekey.review(&self.secrets, self.settings.rekey_notice, at) {
            Some(Decision::Warn { n_holders, secs_left }) => {
                self.warn_once([Warning::RekeyPlanned { n_holders, secs_left }]);
            }
            Some(Decision::Replace { n_holders, method }) => {
                let (secrets, keys, fresh) = (&mut self.secrets, &self.keys, (self.fresh_secret)());
                // After a refusal, the next review gives notice again.
                let result = match method {
                    Method::Finish => secrets.finish_change(keys, at.now.unix),
                    Method::Close => secrets.close_and_rekey(keys, fresh, at.now.unix),
                    Method::Generate => secrets.rekey(keys, fresh, at.now.unix),
                };
                self.warn_once(result.ok().map(|()| Warning::Rekeyed { n_holders }));
                self.commit(None, at);
            }
            None => {}
        }
        if self.rekey.plan != before {
            self.saves.request();
        }
    }

    /// Completes and applies a change of the secrets or the roster. `source` is the peer that sent
    /// the change, or `None` if this node made it.
    fn commit(&mut self, source: Option<EndpointAddr>, at: &Surroundings<'_, impl Peers>) {
        let now = at.now.unix.as_secs();
        let has_settled = self.secrets.settle(&self.keys, &mut self.fresh_secret, at.now.unix);
        let source = source.filter(|_| !has_settled);
        let before = std::mem::replace(&mut self.applied, Applied::of(&self.secrets));
        self.publish();

        let restrictions = self.secrets.restrictions(&[at.joined, &self.followed].concat(), now);
        if self.restrictions.as_ref() != Some(&restrictions) {
            self.restrictions = Some(restrictions.clone());
            self.outputs.push_back(Output::Restrict(restrictions.into()));
        }
        if self.applied.revokes_more_than(&before) {
            self.outputs.push_back(Output::WithdrawPasses);
        }
        if before.summary != self.applied.summary {
            self.syncer.on_change(source.as_ref().map(|it| it.id), &self.secrets, at.now);
            self.send_due(at.now);
        }
        if self.secrets.is_unsaved() {
            self.saves.request();
        }
        let has_new_keyring = before.keyring != self.applied.keyring;
        if has_new_keyring || before.wanted != self.applied.wanted {
            let switch = self.after_save(at.now.mono);
            switch.is_needed = true;
            (switch.is_news, switch.source) = (source.is_none() && has_new_keyring, source);
        }

        let earlier = before.keyring.as_ref().filter(|_| before.summary.roster.is_none());
        let warnings = self.warnings.after_change(&self.secrets, earlier, now);
        self.outputs.extend(warnings.into_iter().map(Output::Warn));
    }

    /// Withdraws the passes once the node stops serving the holders of a secret. A removed secret
    /// issues passes until its hold ends.
    fn review_passes(&mut self, joined: &[NetworkTag]) {
        let is_open = |tag: &NetworkTag| {
            self.restrictions.as_ref().is_none_or(|it| !it.confined.contains(tag))
        };
        let open: BTreeSet<_> = joined.iter().copied().filter(is_open).collect();
        if !self.open.is_subset(&open) {
            self.outputs.push_back(Output::WithdrawPasses);
        }
        self.open = open;
    }

    /// Requests a save, and returns the switch that waits for it.
    fn after_save(&mut self, now: Duration) -> &mut PendingSwitch<R> {
        let save = self.saves.request();
        let switch = self.switch.get_or_insert_with(|| PendingSwitch {
            deadline: now + SAVE_TIMEOUT,
            save,
            is_needed: false,
            is_news: false,
            source: None,
            reloads: Vec::new(),
        });
        switch.save = save;
        switch
    }

    fn on_saved(&mut self, saved: Saved, now: Duration) {
        let is_saved = saved.error.is_none();
        self.secrets.end_save(is_saved);
        if is_saved == self.saves.has_failed() {
            self.outputs.push_back(Output::Warn(Warning::Save(saved.error.clone())));
        }
        let responses = self.saves.end(&saved, now);
        // The authors read the outcome from the published state, and expect the new secret in use.
        self.publish();
        if !self.is_stopping {
            self.switch_if_due(now);
        }
        self.outputs.extend(responses.into_iter().map(|(to, it)| Output::Respond(to, it)));
    }

    /// Switches to new secrets once their save has ended, or has taken too long.
    fn switch_if_due(&mut self, now: Duration) {
        let is_due =
            |it: &mut PendingSwitch<R>| self.saves.has_ended(it.save) || now >= it.deadline;
        if let Some(switch) = self.switch.take_if(is_due) {
            if switch.is_needed {
                let (version, wanted) = (self.secrets.version(), &self.applied.wanted);
                let (network, n_accepted) = (wanted[0], wanted.len() - 1);
                self.outputs.push_back(Output::Switching { version, network, n_accepted });
                self.follow(switch.source, switch.is_news);
            }
            self.outputs.extend(switch.reloads.into_iter().map(|to| Output::Respond(to, Ok(()))));
        }
    }

    fn follow(&mut self, source: Option<EndpointAddr>, is_news: bool) {
        let source = source.filter(|it| !self.syncer.has_updates_of(&it.id));
        let id = source.as_ref().map(|it| it.id);
        let follow = Follow { is_news, source: id, ..self.secrets.to_follow() };
        self.followed = follow.wanted.iter().map(Network::tag).collect();

        self.outputs.push_back(Output::Follow(follow, source));
    }

    fn request_if_due(&mut self, at: &Surroundings<'_, impl Peers>) {
        if self.may_request() {
            let must_search = self.syncer.poll(&self.secrets, at.peers, at.bootstrap, at.now.mono);
            self.outputs.extend(must_search.then_some(Output::Search));
            self.send_due(at.now);
        }
    }

    fn send_due(&mut self, now: Now) {
        let updates = self.syncer.take_updates(&self.secrets, now.mono);
        self.outputs.extend(updates.into_iter().map(|(peer, it)| Output::Update(peer, it)));
        for job in self.syncer.take_jobs(&self.secrets, now.mono) {
            let exchange =
                Exchange::new(job, &self.secrets, &self.keys.identity, now.unix.as_secs());
            self.outputs.push_back(Output::Request(exchange.into()));
        }
    }

    /// Forgets the gone peers whose lease has ended, and warns of invitations that expire.
    fn forget_expired(&mut self, at: &Surroundings<'_, impl Peers>) {
        let (Some(roster), now) = (self.secrets.roster(), at.now.unix.as_secs()) else { return };
        let Leases { ended, next_end } = Leases::of(at.peers, roster, now);
        self.lease_end = next_end.map(Duration::from_secs);
        self.outputs.extend(ended.into_iter().map(Output::Forget));
        let expiring: Vec<_> = roster.expiring_for(self.secrets.me(), now).collect();
        self.warn_once(expiring.into_iter().map(Warning::Expiring));
    }
}
