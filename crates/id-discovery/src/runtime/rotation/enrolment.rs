//! Founds or joins a roster, before the node starts.

use std::{
    collections::BTreeSet,
    panic::{RefUnwindSafe, UnwindSafe},
    sync::Arc,
    time::Duration,
};

use futures::{StreamExt, TryStreamExt, stream::FuturesUnordered};
use id_client::{AskError, Client, FailKind};
use id_proto::{
    Network, NetworkError, SignedAnnouncement,
    iroh_base::{EndpointAddr, PublicKey},
    roster::{RecordAction, RosterChange, RosterInvitation, SignedRecord, SyncResponse, Voucher},
};
use iroh::Endpoint;
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::{
    fresh_secret,
    storage::{self, Snapshot, Storage},
};
use crate::{
    core::{
        keyring::{ActiveNetworks, PersistedSecrets, Secrets, SigningKeys},
        roster::Roster,
    },
    net::Clock,
    store::data_dir::{DataDir, DataDirError, KeptKeyring},
};

/// Timeout of each step of a join request. Origin: a few satellite round trips.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Head start of each member before the next is tried. Origin: a handshake between continents.
const STAGGER: Duration = Duration::from_millis(500);
/// Delay before all members are tried again. Origin: the rate limit of join requests.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Number of peers that are saved for the first start. Origin: HyParView's passive view.
const MAX_SAVED: usize = 30;

/// An error founding or joining a roster. The node's network is unchanged.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EnrolError {
    /// The data directory cannot be read or written.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The topic is invalid.
    #[error(transparent)]
    Topic(#[from] NetworkError),
    /// The name is invalid.
    #[error("invalid name: expected 1 to 64 bytes without control characters")]
    Name,
    /// The data directory belongs to another private network.
    #[error(
        "this node is in the private network `{0}`: use another --data-dir, or give that network a roster with `id-cli members adopt`"
    )]
    OtherNetwork(String),
    /// A member has refused the invitation.
    #[error("{0}: ask an operator for a new one")]
    Refused(String),
    /// The members refuse this node's id.
    #[error("the members refuse this node's id: if it was revoked, use a new data directory")]
    Denied,
    /// No member has accepted the invitation in time.
    #[error("no member accepted the invitation: {0}")]
    Unreachable(String),
}

// `NodeError`, which contains this, was released with both traits. The I/O error inside is immutable.
impl UnwindSafe for EnrolError {}
impl RefUnwindSafe for EnrolError {}

/// The result of redeeming an invitation.
#[derive(Debug)]
pub(super) struct Enrolled {
    pub(super) network: Network,
    /// The secrets and some members, if there is no data directory to load them from.
    pub(super) unsaved: Option<Snapshot>,
    pub(super) peers: Vec<SignedAnnouncement>,
}

/// Founds a network with a generated secret and a roster, with this node as its operator. Does
/// nothing if the node already has a roster for `topic`.
///
/// # Errors
///
/// Fails if the node is in another private network, or its data directory cannot be written.
pub fn found(dir: &Arc<DataDir>, topic: &str, name: Option<String>) -> Result<(), EnrolError> {
    let now = Clock::start().now().unix;
    let last = dir.network()?;
    if let Some(last) = last.filter(Network::is_private) {
        let roster = dir.load_roster(now.as_secs());
        let is_done = last.topic() == topic && roster.is_some_and(|it| it.topic() == topic);
        return is_done.then_some(()).ok_or(EnrolError::OtherNetwork(last.topic().to_owned()));
    }
    let (identity, operator) = (dir.identity()?, dir.make_operator_key()?);
    let (me, trusted) = (identity.public(), [operator.public()].into());
    let configured = only(Network::derive(topic, &fresh_secret())?);
    let mut secrets = Secrets::new(me, configured, trusted, PersistedSecrets::default());
    let keys = SigningKeys { identity, operator: Some(operator) };
    let adopt = RosterChange::Adopt(vec![(me, name)]);
    secrets.change_roster(&adopt, &keys, fresh_secret(), now).map_err(|_| EnrolError::Name)?;
    save(dir, &snapshot(&secrets))
}

/// Returns whether the node is a member of the invitation's roster, according to its own copy.
pub fn has_joined(dir: &DataDir, me: &PublicKey, invitation: &RosterInvitation) -> bool {
    let now = Clock::start().now().unix;
    let (persisted, _) = storage::load(dir, now);
    let is_member = |roster: &Roster| {
        roster.id() == invitation.roster
            && persisted.used.as_ref().is_some_and(|it| it.topic() == roster.topic())
            && roster.member(me, now.as_secs()).is_some()
    };
    persisted.keyring.is_some() && persisted.roster.as_ref().is_some_and(is_member)
}

/// Joins the invitation's roster, unless `dir` shows that the node is a member already. Returns the
/// node's secrets, which are saved in `dir`.
pub(super) async fn redeem(
    endpoint: &Endpoint,
    dir: Option<&Arc<DataDir>>,
    invitation: &RosterInvitation,
    name: Option<String>,
    timeout: Duration,
) -> Result<Enrolled, EnrolError> {
    if let Some(dir) = dir.filter(|dir| has_joined(dir, &endpoint.id(), invitation))
        && let Some(network) = dir.network()?
    {
        return Ok(Enrolled { network, unsaved: None, peers: Vec::new() });
    }
    let (clock, deadline) = (Clock::start(), Instant::now() + timeout);
    let client = Client::new(endpoint.clone()).with_timeout(REQUEST_TIMEOUT.min(timeout));
    let voucher = Voucher::sign(&invitation.key, invitation.roster, &endpoint.id());
    let (action, now) = (RecordAction::Join { voucher, name }, clock.now().unix.as_secs());
    let record = SignedRecord::sign(invitation.roster, action, now, endpoint.secret_key());
    let record = record.map_err(|_| EnrolError::Name)?;
    let (sponsor, secrets) = loop {
        let accept = |response| {
            accept(endpoint, dir.map(Arc::as_ref), invitation, response, clock.now().unix)
        };
        match request(&client, &invitation.peers, &record, accept).await {
            Err(EnrolError::Unreachable(_)) if Instant::now() + RETRY_DELAY < deadline => {
                sleep(RETRY_DELAY).await;
            }
            result => break result?,
        }
    };
    let state = snapshot(&secrets);
    dir.map_or(Ok(()), |dir| save(dir, &state))?;
    let network = state.network().clone();
    // The invitation's members may be gone by the next start.
    let listed = client.with_network(network.clone()).list_peers(sponsor);
    let listed = listed.take(MAX_SAVED).map_ok(|entry| entry.announcement);
    let peers = listed.try_collect::<Vec<_>>().await.unwrap_or_default();
    let Some(dir) = dir else {
        warn_if_used_up(&secrets, &endpoint.id(), now);
        return Ok(Enrolled { network, unsaved: Some(state), peers });
    };
    dir.save_peers_of(network.tag(), peers)?;
    Ok(Enrolled { network, unsaved: None, peers: Vec::new() })
}

fn warn_if_used_up(secrets: &Secrets, me: &PublicKey, now: u64) {
    let member = secrets.roster().and_then(|it| it.member(me, now));
    if member.is_some_and(|it| it.expires.is_none()) {
        warn!(
            event = "membership_unsaved",
            "the invitation is used up, and without a data directory a restart needs a new one"
        );
    }
}

/// Adds records that are signed for `roster`, and saves it in a stopped node's data directory.
///
/// # Errors
///
/// Fails if the directory cannot be written.
pub fn import(
    dir: &DataDir,
    mut roster: Roster,
    records: Vec<SignedRecord>,
) -> Result<(), DataDirError> {
    roster.merge(records, Clock::start().now().unix.as_secs());
    dir.save_roster(&roster)
}

/// Tries each member once, and returns the first valid admission.
async fn request(
    client: &Client,
    members: &[EndpointAddr],
    record: &SignedRecord,
    accept: impl Fn(SyncResponse) -> Option<Secrets>,
) -> Result<(EndpointAddr, Secrets), EnrolError> {
    let request = async |(member, n): (&EndpointAddr, u32)| {
        sleep(STAGGER * n).await;
        let session = client.connect(member.clone()).await?;
        Ok::<_, AskError>((member.clone(), session.join_roster(record).await?))
    };
    let mut requests: FuturesUnordered<_> = members.iter().zip(0..).map(request).collect();
    let mut failure = EnrolError::Unreachable("it names no member".to_owned());
    while let Some(result) = requests.next().await {
        failure = match result.map(|(member, response)| Some((member, accept(response)?))) {
            Ok(Some(admission)) => return Ok(admission),
            Ok(None) => EnrolError::Unreachable("a member sent an invalid roster".to_owned()),
            // Another member may not know yet that the invitation is used or revoked.
            Err(error) if error.kind == FailKind::NotMember => {
                return Err(EnrolError::Refused(error.message));
            }
            Err(error) if error.kind == FailKind::Refused => EnrolError::Denied,
            Err(_) if matches!(failure, EnrolError::Denied) => continue,
            Err(error) => EnrolError::Unreachable(error.to_string()),
        };
    }
    Err(failure)
}

/// Validates a response against the invitation, and returns the node's new state.
fn accept(
    endpoint: &Endpoint,
    dir: Option<&DataDir>,
    invitation: &RosterInvitation,
    mut response: SyncResponse,
    now: Duration,
) -> Option<Secrets> {
    let id = response.summary.roster.filter(|id| *id == invitation.roster)?;
    let roster = Roster::new(id, std::mem::take(&mut response.records), now.as_secs())?;
    roster.member(&endpoint.id(), now.as_secs())?;
    let network = Network::of_keyring(response.keyrings.first()?).ok()?.invitation();
    let configured = only(network.network().ok()?);
    // Settings that name an earlier secret of this network stay valid.
    let (earlier, _) = dir.map(|dir| storage::load(dir, now)).unwrap_or_default();
    let history = earlier.used.filter(|it| it.topic() == network.topic).map(|_| earlier.history);
    let history = history.unwrap_or_default();
    let persisted = PersistedSecrets { roster: Some(roster), history, ..Default::default() };
    let mut secrets = Secrets::new(endpoint.id(), configured, BTreeSet::new(), persisted);
    secrets.merge(response, now.as_secs());
    (secrets.roster().is_some() && secrets.keyring().is_some()).then_some(secrets)
}

fn only(used: Network) -> ActiveNetworks {
    ActiveNetworks { used, accepted: Vec::new() }
}

fn snapshot(secrets: &Secrets) -> Snapshot {
    // With that trust, the node accepts the roster again if its file is damaged.
    let founder = secrets.roster().map(|it| it.origin().signer).into_iter().collect();
    Snapshot::of(secrets, &founder)
}

fn save(dir: &Arc<DataDir>, state: &Snapshot) -> Result<(), EnrolError> {
    Ok(Storage::new(Some(dir.clone()), None, KeptKeyring::default()).write(state)?)
}
