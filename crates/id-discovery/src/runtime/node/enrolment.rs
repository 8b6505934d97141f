//! Founds or joins a roster, before the node starts.

mod action;
mod rejoin;
mod search;
mod switch;

use std::{
    net::SocketAddr,
    panic::{RefUnwindSafe, UnwindSafe, resume_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures::{StreamExt, TryStreamExt};
use id_client::{AskError, Client, FailKind, internals::subnet};
use id_core::{
    LARGE,
    keyring::{Secrets, SigningKeys},
    roster::{JoinRefusal, Roster, Via, with_id},
    trust::Files,
};
use id_proto::{
    Network, NetworkError, Seed, SignedAnnouncement, SyncRequest,
    hub::{self, Hub},
    iroh_base::{EndpointAddr, PublicKey},
    roster::{RecordAction, RosterInvitation, SignedRecord, Summary, Voucher},
};
use iroh::Endpoint;
use rand::seq::IteratorRandom;
use tokio::task::spawn_blocking;
use tracing::warn;

pub(super) use self::rejoin::redeem_before_start;
use self::{action::Fingerprint, rejoin::stay};
pub use self::{
    action::{EnrolAction, Request, Stored},
    rejoin::join_before_start,
    search::Search,
    switch::start,
};
use super::{fresh_secret, storage};
use crate::{
    net::{Clock, address_book::socket_of},
    store::data_dir::{DataDir, DataDirError},
};

/// Timeout of each step of a join request. Origin: it allows for a few round trips over a satellite
/// link.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Number of peers that are saved for the first start. Origin: this is just enough for the node to
/// recognise a large network. More would be costly, since each peer takes two signature
/// verifications.
const MAX_SAVED: usize = LARGE + 4;

/// An error founding or joining a roster. The node's network is unchanged, unless a write has failed.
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
        "this node is in the private network `{0}`: run `id-node leave` first, or use another --data-dir; `id-cli members adopt` gives a network a roster"
    )]
    OtherNetwork(String),
    /// A member has refused the invitation.
    #[error("{0}: ask an operator for a new one")]
    Refused(String),
    /// The members refuse this node's id.
    #[error(
        "the members refuse this node's id: if it was revoked, run `id-node leave` or use a new data directory, and join again"
    )]
    Denied,
    /// The node's clock is so wrong that members would refuse its announcements.
    #[error("this machine's clock differs too much from a member's: set the time, and join again")]
    Clock,
    /// No member has accepted the invitation in time.
    #[error("no member accepted the invitation: {0}")]
    Unreachable(String),
    /// A member is too busy to accept another join now. The search retries that member, so callers
    /// never see this error.
    #[doc(hidden)]
    #[error("busy with other joins")]
    Busy,
}

// `NodeError` contains this type, and released versions of it implement both traits. The
// implementations are correct because the I/O error inside is immutable.
impl UnwindSafe for EnrolError {}
impl RefUnwindSafe for EnrolError {}

/// The member that has admitted this node, and the address at which it has proved its key.
pub type Sponsor = (PublicKey, SocketAddr);

/// The result of redeeming an invitation.
#[derive(Debug)]
pub(super) struct Enrolled {
    pub(super) network: Network,
    /// The secrets and the roster, if there is no data directory to load them from. In that case
    /// `peers` and `hosts` are filled too.
    pub(super) unsaved: Option<Files>,
    pub(super) peers: Vec<SignedAnnouncement>,
    pub(super) hosts: Vec<Seed>,
    pub(super) sponsor: Option<Sponsor>,
    /// The sponsor, if it is a hub.
    pub(super) hub: Option<Hub>,
}

impl Enrolled {
    fn saved(network: Network, sponsor: Option<Sponsor>, hub: Option<Hub>) -> Self {
        Self { network, unsaved: None, peers: Vec::new(), hosts: Vec::new(), sponsor, hub }
    }
}

/// Founds a network with a generated secret and a roster, with this node as its operator. If the node
/// is in a roster for `topic`, or was an operator of one, it stays in that network or returns to it.
///
/// # Errors
///
/// Fails if the node is in another private network, or its data directory cannot be written.
pub fn found(dir: &Arc<DataDir>, topic: &str, name: Option<String>) -> Result<(), EnrolError> {
    let (stored, request) = (Stored::read(dir.path())?, Request::Init(topic));
    let action = stored.action_for(request);
    match &action {
        EnrolAction::Stay => return Ok(()),
        EnrolAction::Refuse(topic) => return Err(EnrolError::OtherNetwork(topic.clone())),
        EnrolAction::Resume(from) => return Ok(switch::resume(dir, &stored, from, request)?),
        EnrolAction::Enter | EnrolAction::Replace => {}
    }
    let now = Clock::start().now().unix;
    let keys = SigningKeys { identity: dir.identity()?, operator: Some(dir.make_operator_key()?) };
    let network = Network::derive(topic, &fresh_secret())?;
    let secrets = Secrets::found(network, &keys, name, now).map_err(|_| EnrolError::Name)?;
    enter(dir, &stored, &action, &[], Files::of(&secrets))
}

/// Queries a member to find out whether the node was revoked from `roster`. Only a signed
/// revocation record is accepted as evidence.
///
/// # Errors
///
/// Fails if no member responds, or if the members refuse the node without that evidence.
pub async fn is_revoked(
    endpoint: &Endpoint,
    roster: &Roster,
    search: &Search,
) -> Result<bool, EnrolError> {
    let client = &Client::new(endpoint.clone()).with_timeout(REQUEST_TIMEOUT);
    let summary = Summary { roster: Some(roster.id()), ..Summary::default() };
    let ask = |member: EndpointAddr| async move {
        let (now, id) = (Clock::start().now().unix.as_secs(), member.id);
        let buckets = Some(roster.buckets());
        let request = SyncRequest { proof: None, more_proofs: Vec::new(), summary, buckets };
        let is_revoked =
            match client.connect(member).await.map_err(failure)?.sync_roster(request).await {
                Ok(response) if response.summary.roster == summary.roster => {
                    roster.revoking(&endpoint.id(), response.records, now).is_some()
                }
                Ok(_) => return Err(EnrolError::Unreachable("another network".to_owned())),
                // The node's lease has ended.
                Err(error) if error.kind == FailKind::NotMember => false,
                Err(error) => return Err(failure(error)),
            };
        // A revocation is signed, so it is accepted from any node. A response without one is
        // trusted only if it comes from a known member.
        let is_member =
            roster.member(&id, now).is_some() || search.peers.iter().any(|it| it.id == id);
        (is_revoked || is_member)
            .then_some(is_revoked)
            .ok_or_else(|| EnrolError::Unreachable("not a known member".to_owned()))
    };
    search.run(endpoint, ask).await
}

/// Joins the invitation's roster, and saves it and the hosts in `dir`. Returns the sponsor, if the
/// path to it was direct.
///
/// # Errors
///
/// Fails if no member accepts the invitation, or the data directory cannot be written.
pub async fn join(
    endpoint: &Endpoint,
    dir: &Arc<DataDir>,
    invitation: (&RosterInvitation, &[Seed]),
    name: Option<String>,
    search: &Search,
) -> Result<Option<Sponsor>, EnrolError> {
    Ok(redeem(endpoint, Some(dir), invitation, name, search).await?.sponsor)
}

/// Joins the invitation's roster, unless `dir` shows that the node is a member already. Returns the
/// node's secrets, which are saved in `dir`.
pub(super) async fn redeem(
    endpoint: &Endpoint,
    dir: Option<&Arc<DataDir>>,
    (invitation, hosts): (&RosterInvitation, &[Seed]),
    name: Option<String>,
    search: &Search,
) -> Result<Enrolled, EnrolError> {
    // A program may keep its key outside the directory.
    let stored = dir.map(|dir| Stored::read(dir.path())).transpose()?;
    let stored = dir.zip(stored.map(|it| Arc::new(it.with_id(endpoint.id()))));
    let action = stored.as_ref().map(|(_, it)| it.action_for(Request::Join(invitation)));
    if let (Some((dir, stored)), Some(EnrolAction::Resume(from))) = (&stored, &action) {
        let (stored, from, invitation) = (stored.clone(), from.clone(), invitation.clone());
        let resume = move |dir: &Arc<DataDir>| {
            Ok(switch::resume(dir, &stored, &from, Request::Join(&invitation))?)
        };
        off_thread(dir, resume).await?;
    }
    if let (Some(dir), Some(EnrolAction::Stay | EnrolAction::Resume(_))) = (dir, &action)
        && let Some(enrolled) = stay(endpoint, dir, (invitation, hosts), name.clone()).await?
    {
        return Ok(enrolled);
    }
    let client = &Client::new(endpoint.clone()).with_timeout(REQUEST_TIMEOUT);
    let voucher = Voucher::sign(&invitation.key, invitation.roster, &endpoint.id());
    let is_name_taken = &AtomicBool::new(false);
    // Each request has a new timestamp, since the clock may be set meanwhile.
    let now = || Clock::start().now().unix;
    let sign = &|| {
        // If the name is taken, append the start of the node's id. The roster renames the loser of
        // a name conflict in the same way.
        let name = match is_name_taken.load(Ordering::Relaxed) {
            true => name.as_deref().map(|it| with_id(it, &endpoint.id())),
            false => name.clone(),
        };
        let action = RecordAction::Join { voucher: voucher.clone(), name };
        SignedRecord::sign(invitation.roster, action, now().as_secs(), endpoint.secret_key())
            .map_err(|_| EnrolError::Name)
    };
    sign()?;
    let replaces = action == Some(EnrolAction::Replace);
    let ask = |member: EndpointAddr| async move {
        // Honour `Busy` only from a peer that the search was given, so that a stranger on the local
        // network cannot prolong the search.
        let is_named = search.peers.iter().any(|it| it.id == member.id);
        let session = match client.connect_to_join(member.clone(), invitation.roster).await {
            Err(error) if error.kind == FailKind::Busy && is_named => return Err(EnrolError::Busy),
            session => session.map_err(failure)?,
        };
        let response = loop {
            let has_own_name = !is_name_taken.load(Ordering::Relaxed);
            match session.join_roster(&sign()?).await {
                Err(error)
                    if has_own_name
                        && JoinRefusal::decode(&error) == Some(JoinRefusal::NameTaken) =>
                {
                    is_name_taken.store(true, Ordering::Relaxed);
                }
                response => break response,
            }
        };
        let response = response.map_err(failure)?;
        // Another network must not inherit the history of this one's secrets, even under its topic.
        let secrets = || response.keyrings.iter().flat_map(|it| it.networks().unwrap_or_default());
        let is_known = |used: &Network| secrets().any(|(it, _)| it.tag() == used.tag());
        let earlier = dir
            .map(|dir| storage::load(dir, now()))
            .filter(|it| !replaces || it.used.as_ref().is_some_and(is_known))
            .unwrap_or_default();
        let files =
            earlier.after_joining(endpoint.id(), invitation.roster, response, now().as_secs());
        let (network, files) = (files.and_then(|it| Some((it.used.clone()?, it))))
            .ok_or_else(|| EnrolError::Unreachable("invalid roster".to_owned()))?;
        Ok((member, session, network, files))
    };
    let (sponsor, session, network, files) = search.run(endpoint, ask).await?;
    let met_at = session.paths().iter().find_map(socket_of);
    if let Some(((dir, stored), action)) = stored.zip(action) {
        let (hosts, files) = (hosts.to_vec(), files.clone());
        let write = move |dir: &Arc<DataDir>| enter(dir, &stored, &action, &hosts, files);
        off_thread(dir, write).await?;
    }
    // Fetch some peers to save, because the members named in the invitation may be gone by the next
    // start.
    let (sponsor_id, client) = (sponsor.id, client.clone().with_network(network.clone()));
    let listed = client.list_peers_over(&session, MAX_SAVED as u32).try_collect::<Vec<_>>();
    let listed = match listed.await {
        Ok(listed) => listed,
        // The connection may have timed out during a slow write to the disk, so dial again.
        Err(_) => {
            client.list_peers(sponsor).take(MAX_SAVED).try_collect().await.unwrap_or_default()
        }
    };
    let mut peers: Vec<_> = listed.into_iter().map(|entry| entry.announcement).collect();
    let sponsor = met_at.map(|addr| (sponsor_id, addr));
    let is_hub = peers.iter().any(|it| it.node_id == sponsor_id && it.tag(hub::TAG).is_some());
    let hub = met_at.filter(|_| is_hub).map(|addr| Hub { id: sponsor_id, addr });
    let first = sponsor.and_then(|it| stand_in(&peers, it));
    // The node joins through the peers in this order: the sponsor's substitute, if any, and then
    // the sponsor, which is known to be reachable.
    peers.sort_by_key(|it| (Some(it.node_id) != first, it.node_id != sponsor_id));
    let Some(dir) = dir else {
        warn_if_used_up(&files, &endpoint.id(), now().as_secs());
        return Ok(Enrolled {
            network,
            unsaved: Some(files),
            peers,
            hosts: hosts.to_vec(),
            sponsor,
            hub,
        });
    };
    let tag = network.tag();
    off_thread(dir, move |dir| Ok(dir.save_peers_of(tag, peers)?)).await?;
    Ok(Enrolled::saved(network, sponsor, hub))
}

/// Returns a random member in the sponsor's subnet, if the network is large. The node joins through
/// that member instead, which saves the sponsor a gossip link and the transfer of its table. The
/// sponsor may have many other nodes to admit.
fn stand_in(peers: &[SignedAnnouncement], (sponsor, addr): Sponsor) -> Option<PublicKey> {
    let is_near = |it: &EndpointAddr| it.ip_addrs().any(|it| subnet(it) == subnet(&addr));
    let others = peers.iter().map(|it| it.endpoint_addr()).filter(|it| it.id != sponsor);
    others.filter(|it| peers.len() > LARGE && is_near(it)).choose(&mut rand::rng()).map(|it| it.id)
}

/// Writes to `dir` without blocking the runtime, which may run a program's other tasks.
async fn off_thread(
    dir: &Arc<DataDir>,
    write: impl FnOnce(&Arc<DataDir>) -> Result<(), EnrolError> + Send + 'static,
) -> Result<(), EnrolError> {
    let dir = dir.clone();
    spawn_blocking(move || write(&dir)).await.unwrap_or_else(|it| resume_unwind(it.into_panic()))
}

fn warn_if_used_up(files: &Files, me: &PublicKey, now: u64) {
    let member = files.roster.as_ref().and_then(|it| it.member(me, now));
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
    roster.receive(records, Via::Import, Clock::start().now().unix.as_secs());
    dir.save_roster(&roster)
}

fn failure(error: AskError) -> EnrolError {
    match error.kind {
        _ if JoinRefusal::decode(&error) == Some(JoinRefusal::Clock) => EnrolError::Clock,
        FailKind::NotMember => EnrolError::Refused(error.message),
        FailKind::Refused => EnrolError::Denied,
        FailKind::Timeout => EnrolError::Unreachable(search::NO_RESPONSE.to_owned()),
        _ => EnrolError::Unreachable(error.message),
    }
}

/// Records the network of `files` in place of `stored`.
fn enter(
    dir: &DataDir,
    stored: &Stored,
    action: &EnrolAction,
    hosts: &[Seed],
    files: Files,
) -> Result<(), EnrolError> {
    let secrets = files.kept.history.0.iter().map(|(tag, _)| *tag).collect();
    let next = Fingerprint { roster: files.roster.as_ref().map(Roster::id), secrets };
    switch::vacate(dir, stored, action, &next)?;
    dir.save_hosts(hosts)?;
    files.into_save().try_perform(|it| storage::write(Some(dir), it)).1?;
    Ok(switch::reclaim(dir, &[])?)
}

#[cfg(test)]
mod tests;
