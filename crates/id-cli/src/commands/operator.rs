//! Requests to the local node, as the owner of its data directory.

mod hubs;
mod members;
mod receipts;
mod spread;

use std::{
    collections::BTreeSet,
    io::{BufRead, IsTerminal, Write, stderr, stdin},
    time::Duration,
};

use anyhow::Result;
use id_client::{
    AskError, Client, FailKind, Session,
    id_proto::{
        BootstrapList, HostPort, Network, SecretChange, SyncRequest,
        iroh_base::{EndpointAddr, PublicKey, RelayUrl},
        roster::{BucketDigests, RosterChange, Summary, Unfinished},
    },
};
use id_discovery::daemon::{RekeyPlan, Roster, data_dir, enrolment::Stored, rekey_plan};
use id_settings::running_text;
use tokio::time::{Instant, timeout_at};

pub(crate) use self::members::{Secrets, only};
use crate::{
    cli::{NodeArg, SecretStepArgs},
    clock::unix_now,
    commands::{node_state, not_reached_at},
    context::CommandContext,
    exit::CliError,
    local_node::LocalNode,
    relays::{KnownHubs, Relays},
    settings::SecretSettings,
    stderr as messages,
};

/// Minimum interval between two polls of the local node while a change propagates.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of requests to the local node.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Extra time beyond the command's timeout for each of its final steps: the last poll, the queries
/// of nodes that lack the secret, and the query of the local node's standing. Origin: a guess that
/// allows for a few requests between continents.
const GRACE: Duration = Duration::from_secs(3);

/// A client that administers the local node, with a copy of the node's roster.
pub(crate) struct Operator {
    pub(super) client: Client,
    /// The id of the data directory's operator key.
    pub(crate) key: PublicKey,
    pub(crate) node: EndpointAddr,
    local: LocalNode,
    pub(super) network: Network,
    roster: Option<Roster>,
    /// How long to wait for the other nodes.
    pub(super) timeout: Duration,
    /// When the last change was requested. The timeout counts from then.
    changed_at: Instant,
}

impl Operator {
    pub(crate) async fn connect(args: &SecretStepArgs, ctx: &CommandContext) -> Result<Self> {
        let SecretSettings { node, key, network, local } =
            SecretSettings::new(&args.network, ctx.local())?;
        if !network.is_private() {
            let error = "this machine's node is in a public network, which has no secret";
            let hint = "`id-node init NAME` starts a private one";
            return Err(CliError::usage(error).with_hint(hint).into());
        }
        let endpoint = ctx.endpoint(Relays::NONE, Some(key.clone())).await?;
        let client = Client::new(endpoint).with_timeout(TIMEOUT);
        let (key, timeout) = (key.public(), args.timeout);
        let mut operator = Self {
            client,
            key,
            node,
            local,
            network,
            roster: None,
            timeout,
            changed_at: Instant::now(),
        };
        operator.fetch_roster(&operator.session().await?).await?;
        if let Some(percent) = operator.roster.as_ref().and_then(Roster::nearly_full) {
            messages::warning(&format!(
                "the roster is {percent} % full, and a full one admits no machine"
            ));
            messages::hint("use `id-cli invite --reusable`, whose members expire");
        }
        Ok(operator)
    }

    /// Returns the roster, or an error if the network has none.
    pub(crate) fn roster(&self) -> Result<&Roster, CliError> {
        self.roster.as_ref().ok_or_else(|| {
            let stored = self.local.data_dir().and_then(|dir| Stored::read(dir).ok());
            match stored.is_some_and(|it| it.has_lost_roster()) {
                true => CliError::failure(
                    "this machine's roster was damaged, and no member has sent it again",
                )
                .with_hint(
                    "start a member that has the roster with all revocations, or restore a backup",
                ),
                false => CliError::failure("this network has no roster, only a shared secret")
                    .with_hint("start one with `id-cli members adopt`"),
            }
        })
    }

    /// Returns the roster in the node's data directory. Unlike the fetched copy, it includes
    /// expired leases.
    pub(crate) fn saved_roster(&self) -> Option<Roster> {
        self.local.roster()
    }

    /// Returns the node's saved plan for automatic changes of the secret.
    pub(crate) fn rekey_plan(&self) -> RekeyPlan {
        self.local.data_dir().map(rekey_plan).unwrap_or_default()
    }

    /// Returns the relays of the local node.
    pub(crate) fn relays(&self) -> Vec<RelayUrl> {
        self.local.relay(&self.network).map(|relay| relay.urls()).unwrap_or_default()
    }

    /// Returns the hubs of the local node.
    pub(crate) fn hubs(&self) -> Vec<id_client::id_proto::hub::Hub> {
        KnownHubs::saved(self.local.data_dir(), &self.network).hubs
    }

    /// Returns the host names that the local node advertises, followed by its bootstrap hosts and
    /// saved hosts, except loopback addresses.
    pub(crate) fn hosts(&self) -> Vec<HostPort> {
        let Some(dir) = self.local.data_dir() else { return Vec::new() };
        let setting = |key| running_text(dir, key).unwrap_or_default();
        let own = HostPort::parse_list(&setting("advertise")).unwrap_or_default().into_iter();
        let own = own.filter(|it| it.ip().is_none()).filter_map(|it| {
            let port = it.port().or(self.node.ip_addrs().next().map(|addr| addr.port()))?;
            format!("{}:{port}", it.host()).parse().ok()
        });
        let seeds = setting("bootstrap").parse::<BootstrapList>().unwrap_or_default().seeds;
        let seeds = seeds.into_iter().chain(data_dir::hosts(dir)).map(|it| it.host);
        let others: BTreeSet<_> =
            seeds.filter(|it| !it.ip().is_some_and(|ip| ip.is_loopback())).collect();
        own.chain(others).collect()
    }

    /// Returns the local node's standing as text, if it has lost its membership.
    pub(crate) async fn lost_membership(&self) -> Option<String> {
        let status = async { self.session().await.ok()?.status().await.ok() };
        // A wait for other nodes may have used up the timeout.
        let deadline = (self.changed_at + self.timeout).max(Instant::now() + GRACE);
        node_state::lost_membership(timeout_at(deadline, status).await.ok()??)
    }

    /// Fetches the records that the copy of the roster lacks.
    async fn fetch_roster(&mut self, session: &Session) -> Result<(), CliError> {
        let buckets = self.roster.as_ref().map_or_else(BucketDigests::default, Roster::buckets);
        let (summary, buckets) = (Summary::default(), Some(buckets));
        let request = SyncRequest { proof: None, more_proofs: Vec::new(), summary, buckets };
        let mut response =
            session.sync_roster(request).await.map_err(|error| self.failed(&error))?;
        response.records.extend(self.roster.iter().flat_map(Roster::records).cloned());
        let id = response.summary.roster;
        self.roster = id.and_then(|id| Roster::new(id, response.records, unix_now()));
        Ok(())
    }

    pub(crate) async fn ask(&self) -> Result<Secrets> {
        let asked = async { self.ask_over(&self.client.connect(self.node.clone()).await?).await };
        asked.await.map_err(|error| self.failed(&error).into())
    }

    /// Queries the node like [`Self::ask`], and adopts the secret that it now uses.
    pub(super) async fn ask_and_follow(&mut self) -> Result<Secrets, AskError> {
        let secrets = self.ask_over(&self.client.connect(self.node.clone()).await?).await?;
        let is_live = secrets.networks.iter().any(|(it, _)| it.tag() == self.network.tag());
        if let Some(Ok(network)) =
            secrets.keyring.as_deref().filter(|_| !is_live).map(Network::of_keyring)
        {
            self.network = network.formerly(self.network.tags());
        }
        Ok(secrets)
    }

    async fn ask_over(&self, session: &Session) -> Result<Secrets, AskError> {
        let (history, roster) = (self.local.secret_history(), self.roster.clone());
        let mut secrets =
            Secrets::ask(&self.client, session, &self.network, &history, roster).await?;
        secrets.data_dir = self.local.data_dir().map(ToOwned::to_owned);
        Ok(secrets)
    }

    pub(super) fn failed(&self, error: &AskError) -> CliError {
        match error.kind {
            FailKind::Protocol | FailKind::NotOperator => CliError::failure(&error.message),
            _ => not_reached_at(&self.node, error),
        }
    }

    /// Returns a client with a longer timeout, for requesting a change. In a large network a change
    /// causes a burst of work, which delays the local node's response.
    fn client_for_change(&self) -> Client {
        self.client
            .clone()
            .with_timeout(TIMEOUT.max(self.timeout))
            .with_network(self.network.clone())
    }

    async fn session(&self) -> Result<Session, CliError> {
        self.client_for_change()
            .connect(self.node.clone())
            .await
            .map_err(|error| self.failed(&error))
    }

    pub(super) async fn change_secrets(&mut self, change: SecretChange) -> Result<(), CliError> {
        self.changed_at = Instant::now();
        let made = self.session().await?.change_secrets(change);
        let response = made.await.map_err(|error| self.failed(&error))?;
        // Switch to the keyring's network, because the node may soon stop accepting the old secret.
        let network = response.keyring.as_deref().map(Network::of_keyring);
        network.into_iter().flatten().for_each(|network| self.network = network);
        Ok(())
    }

    /// Fails if the node would refuse `change`.
    pub(crate) fn check(&self, change: &RosterChange) -> Result<(), CliError> {
        self.roster()?.check(change, self.node.id, unix_now()).map_err(CliError::failure)
    }

    /// Changes the roster, and then updates this client's copy of it.
    pub(crate) async fn change_roster(&mut self, change: &RosterChange) -> Result<(), CliError> {
        self.changed_at = Instant::now();
        // Use one connection for both requests. A second handshake would be delayed by the work
        // that the change causes in the node.
        let session = self.session().await?;
        session.change_roster(change).await.map_err(|error| self.failed(&error))?;
        let hint = "the change is signed, and spreads by itself: check it with `id-cli members`";
        self.fetch_roster(&session).await.map_err(|error| error.with_hint(hint))
    }

    /// Changes the roster in a single request, without updating this client's copy. Returns the
    /// work that the node has not finished yet.
    pub(crate) async fn authorize(
        &self,
        change: &RosterChange,
    ) -> Result<BTreeSet<Unfinished>, CliError> {
        let made = self.session().await?.change_roster(change);
        Ok(made.await.map_err(|error| self.failed(&error))?.unfinished)
    }

    /// Returns the `members` that don't trust the local operator key. Fails if some members
    /// respond, and none of them trusts it. With a roster the check is skipped, because the node
    /// itself refuses changes unless it is an operator.
    pub(crate) async fn check_trust(
        &self,
        secrets: &Secrets,
        members: &BTreeSet<PublicKey>,
    ) -> Result<BTreeSet<PublicKey>> {
        if self.roster.is_some() {
            return Ok(BTreeSet::new());
        }
        let (key, others) = (self.key, members - &[self.node.id].into());
        let (distrusting, is_trusted) = secrets.distrusting(&self.client, key, &others).await;
        if !distrusting.is_empty() && !is_trusted {
            let error = CliError::failure(
                "nothing is changed: no other node trusts this machine's operator-key, so only this \
                 node would change its secret",
            );
            let hint = format!(
                "run this on a machine with a trusted key, or start the others with --secret-operator {key}"
            );
            return Err(error.with_hint(hint).into());
        }
        Ok(distrusting)
    }
}

/// Returns the node ids among the arguments.
pub(crate) fn ids(nodes: &[NodeArg]) -> BTreeSet<PublicKey> {
    nodes.iter().flat_map(|it| it.addrs()).map(|peer| peer.id).collect()
}

/// Prompts for confirmation. Fails without a terminal.
pub(crate) fn confirm(question: &str) -> Result<(), CliError> {
    if !stdin().is_terminal() {
        return Err(CliError::failure("nothing is changed: confirmation needs a terminal")
            .with_hint("pass --yes to confirm"));
    }
    let _ = write!(stderr(), "{question} [y/N] ");
    let mut answer = String::new();
    let _ = stdin().lock().read_line(&mut answer);
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(CliError::failure("nothing is changed")),
    }
}
