//! The inputs and outputs of [`Trust`](super::Trust).

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    Network, NetworkTag, SecretChange, SyncRequest,
    iroh_base::{EndpointAddr, PublicKey},
    roster::{RosterChange, RosterInvitation, Summary, SyncResponse},
};

use super::{Exchange, Outcome, Save, Saved, Warning, links::RosterUpdate};
use crate::{
    Now, Role,
    keyring::{ActiveNetworks, Refusal, Restrictions, Secrets, SigningKeys},
    rotation::Follow,
};

/// The configured secrets of a network, and the keys that may change them.
#[derive(Debug, Clone)]
pub struct SecretSettings {
    /// The network to join.
    pub network: Network,
    /// The networks of further accepted secrets.
    pub accepted: Vec<Network>,
    /// The operators that may change the secret, besides the operator key in the data directory.
    pub operators: BTreeSet<PublicKey>,
    /// The peers that invited the node. It trusts the operators that they name.
    pub inviters: BTreeSet<PublicKey>,
    /// How long an operator's node warns before it replaces a secret that a former member holds.
    /// With `None`, it keeps that secret.
    pub rekey_notice: Option<Duration>,
}

impl SecretSettings {
    /// The default of [`Self::rekey_notice`]. Origin: an operator reads the log daily.
    pub const REKEY_NOTICE: Duration = Duration::from_secs(24 * 3600);

    /// Returns settings with a single secret and no further operator.
    pub fn of(network: Network) -> Self {
        let (operators, inviters) = (BTreeSet::new(), BTreeSet::new());
        let rekey_notice = Some(Self::REKEY_NOTICE);
        Self { network, accepted: Vec::new(), operators, inviters, rekey_notice }
    }

    pub(super) fn wanted(&self) -> ActiveNetworks {
        ActiveNetworks { used: self.network.clone(), accepted: self.accepted.clone() }
    }
}

/// What a node starts with, besides its files.
pub struct Setup {
    /// The keys that the node signs with.
    pub keys: SigningKeys,
    /// Whether the node is a member or an observer.
    pub role: Role,
    /// The configured secrets.
    pub settings: SecretSettings,
    /// Generates an unguessable secret.
    pub fresh_secret: Box<dyn FnMut() -> String + Send + Sync>,
}

/// The time, and the state of the rest of the node.
pub struct Surroundings<'a, P> {
    /// The current time.
    pub now: Now,
    /// The node's peers.
    pub peers: &'a P,
    /// The secrets that the node serves, including the held ones.
    pub joined: &'a [NetworkTag],
    /// The configured bootstrap peers.
    pub bootstrap: &'a [EndpointAddr],
}

/// A change that has to be signed or saved.
#[derive(Debug)]
pub enum Change {
    /// A change of the secrets.
    Secrets(SecretChange),
    /// A change of the roster.
    Roster(RosterChange),
    /// A caller, and its unverified join record.
    Join(PublicKey, Vec<u8>),
}

/// The result of a change.
pub type Reply = Result<(), Refusal>;

/// A hint that a peer may have a newer keyring.
#[derive(Debug)]
pub enum KeyringHint {
    /// The peer announces this version.
    Has(PublicKey, u64),
    /// The peer may have records or secrets that this node lacks: it is a former member that
    /// responds from a different network, or a caller of a service that is not on the roster.
    Elsewhere(EndpointAddr),
    /// The peer has sent a notice with this summary.
    Notice(PublicKey, Summary),
    /// The neighbour has sent this update.
    Update(PublicKey, RosterUpdate),
}

impl KeyringHint {
    /// Returns the hint in a `Sync` request that was served with `response`, if it is a notice.
    pub fn of_request(
        caller: PublicKey,
        request: &SyncRequest,
        response: &SyncResponse,
    ) -> Option<Self> {
        let is_notice = request.buckets.is_none() && request.summary != response.summary;
        is_notice.then_some(Self::Notice(caller, request.summary))
    }
}

/// Something that has happened. `R` identifies an author that awaits a response.
#[derive(Debug)]
pub enum Input<R> {
    /// The node has started. `remembered` are the peers of its previous run.
    Start {
        /// The peers of the previous run.
        remembered: Vec<EndpointAddr>,
        /// The seed of the random choices.
        seed: u64,
    },
    /// The settings were reloaded.
    Configure {
        /// The new settings.
        settings: Box<SecretSettings>,
        /// The saved peers of the configured network.
        remembered: Vec<EndpointAddr>,
        /// The author of the reload.
        reply: R,
    },
    /// The node is to use this invitation from now on, and to ask for this name.
    Offer(Box<RosterInvitation>, Option<String>),
    /// An operator or a joining node requests a change.
    Change(Change, R),
    /// There is a sign that a peer has another keyring or roster.
    Hint(KeyringHint),
    /// An [`Output::Search`] has found these nodes.
    Found(Vec<EndpointAddr>),
    /// An [`Output::Request`] has ended.
    Ended(Box<Outcome>),
    /// An [`Output::Save`] has ended.
    Saved(Saved),
    /// A deadline has passed, or the peers have changed.
    Tick,
    /// The node stops. From now on, the machine only finishes its saves.
    Stop,
}

/// Something to do. Each output must have taken effect before the next is performed. Saves,
/// requests and searches only have to be started.
#[derive(Debug)]
pub enum Output<R> {
    /// Serve requests from this state.
    Publish(Arc<Secrets>),
    /// Apply these revocations and reserved names.
    Restrict(Box<Restrictions>),
    /// Withdraw the passes with which callers transfer files, and close their connections.
    WithdrawPasses,
    /// Report that the secrets have changed.
    Switching {
        /// The version of the keyring.
        version: u64,
        /// The network of the primary secret.
        network: NetworkTag,
        /// The number of further accepted secrets.
        n_accepted: usize,
    },
    /// Serve these secrets. The address is that of the `source`.
    Follow(Follow, Option<EndpointAddr>),
    /// Write these files. At most one save runs at a time.
    Save(Save),
    /// Send an update to a neighbour.
    Update(PublicKey, RosterUpdate),
    /// Perform an exchange with a peer.
    Request(Box<Exchange>),
    /// Search the local network for the nodes of any private network.
    Search,
    /// Forget a gone peer, which is no longer a member.
    Forget(PublicKey),
    /// Respond to the author of a change.
    Respond(R, Reply),
    /// Log a warning.
    Warn(Warning),
}
