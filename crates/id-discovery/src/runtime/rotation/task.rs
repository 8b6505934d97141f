//! The task that applies changes of the secrets and the roster: it signs, saves and spreads them.

mod follow;
mod warnings;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    Network, NetworkTag, SignedKeyring,
    iroh_base::{EndpointAddr, PublicKey, SecretKey},
    roster::{RosterInvitation, Summary, SyncResponse},
};
use tokio::{
    sync::{mpsc, oneshot},
    time::{sleep_until, timeout},
};
use tracing::info;

use super::{
    SecretSettings, fresh_secret,
    saver::{Response, Saver},
    standing_log::StandingLog,
    storage::{Snapshot, Storage},
    sync::{Outcome, SyncDriver},
};
use crate::{
    core::{
        KeyringHint, Now, Role, View,
        keyring::{Refusal, Restrictions, SigningKeys},
        overlay::Input,
        rotation::Leases,
        sync_queue::SyncKind,
    },
    rpc::{ChangeRequest, SecretsChange, SecretsHandle},
    runtime::{Host, Instance},
    store::data_dir::{DataDir, keyring::MAX_TRUSTED},
};

/// Minimum and maximum wait for work that is due at a Unix time. Origin: a guess. The minimum
/// avoids a busy loop if the work fails. The maximum bounds the delay if the clock is set or the
/// machine is suspended.
const MIN_WAIT: Duration = Duration::from_millis(100);
const MAX_WAIT: Duration = Duration::from_secs(60);
/// How long the switch to a new secret waits for that secret to be saved. Origin: a guess, far
/// below the time for which the other members wait for this node to switch.
const SAVE_TIMEOUT: Duration = Duration::from_secs(2);

/// A request to the task.
#[derive(Debug)]
pub(super) enum Request {
    /// Apply reloaded settings.
    Configure(Box<SecretSettings>, oneshot::Sender<()>),
    /// Use this invitation from now on.
    Offer(Box<RosterInvitation>),
    /// Stop and release all resources.
    Stop,
}

/// The handles that the task's components share. Cheap to clone.
#[derive(Clone)]
pub(super) struct Parts {
    pub(super) host: Arc<Host>,

    pub(super) node: Arc<Instance>,
    pub(super) data_dir: Option<Arc<DataDir>>,
    pub(super) uses_mdns: bool,
    pub(super) handle: SecretsHandle,
}

impl Parts {
    pub(super) fn now(&self) -> Now {
        self.host.clock.now()
    }

    /// Returns the Unix time in seconds.
    pub(super) fn unix(&self) -> u64 {
        self.now().unix.as_secs()
    }
}

pub(super) struct RotationTask {
    parts: Parts,
    syncer: SyncDriver,
    saver: Saver,
    keys: SigningKeys,
    settings: SecretSettings,
    /// The operators that inviters have named.
    saved_operators: BTreeSet<PublicKey>,
    /// The state that was last applied.
    applied: Applied,
    /// The restrictions that this task last sent to the node.
    restrictions: Option<Restrictions>,
    /// The secrets that the node announces as unsaved.
    unsaved: BTreeSet<NetworkTag>,
    /// When to retry joining a network that another handle of the endpoint currently occupies.
    follow_at: Option<Duration>,
    standing: StandingLog,
    /// The Unix time at which the next lease of a gone peer ends.
    lease_end: Option<Duration>,
    /// Whether the roster's size was logged.
    has_warned_of_size: bool,
    /// The keys and ids of the untrusted signers, foreign rosters, unlisted nodes and expiring
    /// invitations for which a warning was logged.
    warned_of: BTreeSet<[u8; 32]>,
}

/// The parts of the secrets' state that `commit` compares to detect changes that it must apply.
struct Applied {
    summary: Summary,
    keyring: Option<SignedKeyring>,
    wanted: Vec<NetworkTag>,
    #[cfg(feature = "blobs")]
    lacks_exclusion: bool,
}

impl Applied {
    fn of(handle: &SecretsHandle) -> Self {
        let secrets = handle.lock();
        let wanted = secrets.wanted().all().map(Network::tag).collect();
        Self {
            summary: secrets.summary(),
            keyring: secrets.keyring().cloned(),
            wanted,
            #[cfg(feature = "blobs")]
            lacks_exclusion: secrets.lacks_exclusion(),
        }
    }

    /// Returns the keyring's newest compromised secret.
    #[cfg(feature = "blobs")]
    fn last_compromised(&self) -> Option<&str> {
        let keyring = self.keyring.as_ref()?;
        Some(&keyring.secrets[..keyring.n_stolen].last()?.secret)
    }
}

impl RotationTask {
    pub(super) fn new(
        parts: Parts,
        storage: Storage,
        keys: SigningKeys,
        settings: SecretSettings,
        saved_operators: BTreeSet<PublicKey>,
    ) -> Self {
        Self {
            syncer: SyncDriver::new(parts.clone()),
            unsaved: BTreeSet::new(),
            follow_at: None,
            restrictions: None,
            applied: Applied::of(&parts.handle),
            parts,
            saver: Saver::new(storage),
            keys,
            settings,
            saved_operators,
            standing: StandingLog::default(),
            lease_end: None,
            has_warned_of_size: false,
            warned_of: BTreeSet::new(),
        }
    }

    /// Runs until the node stops.
    pub(super) async fn run(
        mut self,
        mut requests: mpsc::Receiver<Request>,
        mut changes: mpsc::Receiver<ChangeRequest>,
        mut hints: mpsc::Receiver<KeyringHint>,
    ) {
        let mut views = self.parts.handle.view.clone();
        self.syncer.restart();
        self.follow(None, false).await;
        self.commit(None).await;
        let clock = self.parts.host.clock;
        loop {
            self.forget_expired().await;
            self.log_standing();
            self.warn_of_expiry();
            let due = self.due();
            let at = clock.instant(due.unwrap_or_default());
            tokio::select! {
                request = requests.recv() => match request {
                    Some(Request::Stop) | None => break,
                    Some(Request::Offer(invitation)) => self.on_invitation(&invitation).await,
                    Some(Request::Configure(settings, done)) => {
                        self.configure(*settings).await;
                        let _ = done.send(());
                    }
                },
                Some(request) = changes.recv(), if self.saver.has_room() => self.on_request(request).await,
                Some(is_saved) = self.saver.finish(|| clock.now().mono) => self.on_saved(is_saved),
                Some(hint) = hints.recv() => self.on_hint(hint).await,
                Some(ended) = self.syncer.in_flight.join_next() => if let Ok(outcome) = ended {
                    self.on_outcome(outcome).await;
                },
                Some(Ok(nodes)) = self.syncer.search.join_next() => self.syncer.on_found(nodes),
                changed = views.changed() => match changed {
                    Ok(()) => drop(views.borrow_and_update()),
                    Err(_) => break,
                },
                () = sleep_until(at.into()), if due.is_some() => {}
            }
            self.run_due().await;
        }
        if self.parts.handle.lock().has_deferred_save() {
            self.saver.request();
        }
        self.flush().await;
        // Wait for the requests to end, because their tasks keep the data directory locked.
        self.syncer.in_flight.shutdown().await;
    }

    /// Forgets the gone peers whose lease has ended.
    async fn forget_expired(&mut self) {
        let Some(roster) = self.parts.handle.lock().roster().cloned() else { return };
        let view = self.parts.handle.view.borrow().clone();
        let Leases { ended, next_end } = Leases::of(&view, &roster, self.parts.unix());
        self.lease_end = next_end.map(Duration::from_secs);
        for peer in ended {
            self.parts.node.send(Input::Forget(peer)).await;
        }
    }

    fn log_standing(&mut self) {
        if self.parts.node.context.role == Role::Member {
            let responder = self.parts.node.responder();
            self.standing.observe(&responder.standing(), self.parts.now().mono);
        }
    }

    fn due(&self) -> Option<Duration> {
        let now = self.parts.now();
        let own = self.parts.handle.lock().next_due(now.unix);
        let own = own.into_iter().chain(self.lease_end).min();
        let own = own.map(|at| now.mono + at.saturating_sub(now.unix).clamp(MIN_WAIT, MAX_WAIT));
        [own, self.standing.due, self.syncer.due(), self.follow_at, self.saver.due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Does the work that is due at a Unix time. This has to precede any change of the roster, since
    /// the machine may have been suspended.
    async fn settle_due(&mut self) {
        let now = self.parts.now().unix;
        let own = self.parts.handle.lock().next_due(now);
        if self.syncer.review() || own.is_some_and(|at| now >= at) {
            self.commit(None).await;
        }
    }

    async fn run_due(&mut self) {
        self.settle_due().await;
        if self.saver.due().is_some_and(|at| self.parts.now().mono >= at) {
            self.start_save();
        }
        self.syncer.run_due().await;
        self.follow_if_due().await;
    }

    async fn on_hint(&mut self, hint: KeyringHint) {
        self.settle_due().await;
        if let Some(source) = self.syncer.on_hint(hint) {
            self.commit(Some(&source.into())).await;
        }
    }

    async fn on_outcome(&mut self, mut outcome: Outcome) {
        self.settle_due().await;
        let mut has_changed = false;
        if let (SyncKind::Pull, Ok(response)) = (outcome.job.kind, &mut outcome.result) {
            let header = SyncResponse { summary: response.summary, ..SyncResponse::default() };
            let response = std::mem::replace(response, header);
            has_changed = self.merge(&outcome.job.peer, response).await;
        }
        self.syncer.on_outcome(outcome, has_changed);
    }

    /// Merges a peer's response, and returns whether it changed anything.
    async fn merge(&mut self, peer: &EndpointAddr, response: SyncResponse) -> bool {
        if self.settings.inviters.contains(&peer.id) && self.saved_operators.is_empty() {
            self.saved_operators = response.operators.iter().copied().take(MAX_TRUSTED).collect();
            self.trust();
            self.saver.request();
        }
        let offered = response.keyrings.first().map(|it| (it.operator, it.version));
        let theirs = response.summary.roster;
        let (has_changed, own) = {
            let mut secrets = self.parts.handle.lock();
            (secrets.merge_from(&peer.id, response, self.parts.unix()), secrets.summary().roster)
        };
        if has_changed {
            self.commit(Some(peer)).await;
        }
        self.warn_of_mismatch(peer, [own, theirs], offered);
        has_changed
    }

    /// Makes a change, and responds once it is saved.
    async fn on_request(&mut self, (change, to): ChangeRequest) {
        let if_unsaved = match change {
            // A join that cannot be saved is refused. Otherwise, after a crash of this node, the
            // joiner would hold the secret without being on the roster.
            SecretsChange::Join(..) => Err(Refusal::Unsaved),
            _ => Ok(()),
        };
        match self.on_change(change).await {
            Ok(()) => self.saver.respond_after(Response { to, if_unsaved }),
            // An error means that the caller has disconnected.
            refused => _ = to.send(refused),
        }
    }

    async fn on_change(&mut self, change: SecretsChange) -> Result<(), Refusal> {
        self.settle_due().await;
        let (keys, now) = (&self.keys, self.parts.now().unix);
        let view = self.parts.node.view();
        let known = |network: &Network| known_in(&view, network.tag());
        match (change, &mut *self.parts.handle.lock()) {
            (SecretsChange::Secrets(change), secrets) => {
                secrets.change(change, keys, known, fresh_secret(), now)
            }
            (SecretsChange::Roster(change), secrets) => {
                secrets.change_roster(&change, keys, fresh_secret(), now)
            }
            (SecretsChange::Join(caller, record), secrets) => {
                secrets.sponsor(&caller, &record, now)
            }
        }?;
        self.commit(None).await;
        Ok(())
    }

    async fn on_invitation(&mut self, invitation: &RosterInvitation) {
        let name = self.parts.node.name.borrow().clone();
        self.parts.handle.lock().offer_invitation(invitation, &self.keys.identity, name);
        self.commit(None).await;
    }

    async fn configure(&mut self, settings: SecretSettings) {
        let configured = settings.wanted();
        self.settings = settings;
        if !self.parts.handle.lock().configure(configured) {
            // This is a different network, whose inviter names its own operators.
            self.saved_operators.clear();
        }
        self.trust();
        self.syncer.restart();
        self.parts.handle.lock().require_save();
        self.commit(None).await;
        let _ = timeout(SAVE_TIMEOUT, self.flush()).await;
    }

    fn trust(&self) {
        let own_key = self.keys.operator.as_ref().map(SecretKey::public);
        self.parts.handle.lock().trust(&self.settings.operators | &self.saved_operators, own_key);
    }

    /// Completes and applies a change of the secrets or the roster. `source` is the peer that sent
    /// the change, or `None` if this node made it. Unless the disk is slow, the change is saved
    /// before the node switches networks, so that local programs can follow it there.
    async fn commit(&mut self, source: Option<&EndpointAddr>) {
        let now = self.parts.now().unix;
        let has_settled = self.parts.handle.lock().settle(&self.keys, fresh_secret, now);
        let source = source.filter(|_| !has_settled);
        let before = std::mem::replace(&mut self.applied, Applied::of(&self.parts.handle));
        if before.summary.roster.is_none() {
            self.warn_of_dropped_exclusions(&before);
        }
        self.warn_of_size();
        self.restrict().await;
        #[cfg(feature = "blobs")]
        if before.last_compromised() != self.applied.last_compromised()
            || (self.applied.lacks_exclusion && !before.lacks_exclusion)
        {
            self.parts.host.passes.withdraw();
        }
        if before.summary != self.applied.summary {
            self.syncer.on_change(source.map(|it| it.id)).await;
        }
        if self.parts.handle.lock().is_unsaved() {
            self.saver.request();
        }
        if (&before.keyring, &before.wanted) != (&self.applied.keyring, &self.applied.wanted) {
            let _ = timeout(SAVE_TIMEOUT, self.flush()).await;
            let version = self.applied.keyring.as_ref().map_or(0, |it| it.version);
            let (n_accepted, network) = (self.applied.wanted.len() - 1, self.applied.wanted[0]);
            info!(event = "secrets_changed", version, %network, n_accepted, "secrets changed");
            let is_news = source.is_none() && before.keyring != self.applied.keyring;
            self.follow(source, is_news).await;
        }
    }

    fn start_save(&mut self) {
        let mut secrets = self.parts.handle.lock();
        secrets.begin_save();
        self.saver.start(Snapshot::of(&secrets, &self.saved_operators));
    }

    fn on_saved(&mut self, is_saved: bool) {
        self.parts.handle.lock().end_save(is_saved);
        self.saver.respond();
    }

    /// Waits for the current write, and then for one more if there are still unsaved changes.
    /// Cancel safe.
    async fn flush(&mut self) {
        self.finish_save().await;
        if self.saver.due().is_some() {
            self.start_save();
            self.finish_save().await;
        }
    }

    async fn finish_save(&mut self) {
        let clock = self.parts.host.clock;
        if let Some(is_saved) = self.saver.finish(|| clock.now().mono).await {
            self.on_saved(is_saved);
        }
    }
}

/// Returns the peers that have announced themselves under a secret, including departed ones.
fn known_in(view: &View, tag: NetworkTag) -> BTreeSet<PublicKey> {
    let present = view.entries.iter().filter(|it| view.entry_in(tag, &it.node_id()).is_some());
    let gone = view.gone().map(|it| it.entry).filter(|it| it.tag() == tag);
    present.chain(gone).map(|it| it.node_id()).collect()
}
