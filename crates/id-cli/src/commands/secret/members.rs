//! The secrets of each node, derived from the announcements that it signed in each secret's
//! network.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use futures::{TryStreamExt, future::join_all};
use id_client::{
    AskError, Client, FailKind, ToldKeyring,
    id_proto::{
        Keyring, Network, NetworkTag, SecretState, SignedAnnouncement, SignedKeyring,
        iroh_base::{EndpointAddr, PublicKey},
    },
};
use id_node::data_dir::SecretHistory;
use id_render::sanitize;

use crate::output::short_id;

/// Maximum number of nodes queried for their keyring. Origin: readability of the reasons.
const MAX_ASKED: usize = 16;

/// Maximum number of nodes named in one sentence. Origin: one or two terminal lines.
const MAX_NAMED: usize = 5;

/// A node, and the secrets that it knows.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: Option<String>,
    /// Its announced addresses.
    addr: EndpointAddr,
    /// The networks that it announces itself in; empty if it is gone.
    pub(super) networks: BTreeSet<NetworkTag>,
}

impl Member {
    pub(super) fn is_live(&self) -> bool {
        !self.networks.is_empty()
    }
}

/// The local node's view of the secrets.
#[derive(Debug)]
pub(super) struct Secrets {
    /// The operators that it trusts.
    pub(super) operators: BTreeSet<PublicKey>,
    /// `None` if the secret was never changed.
    pub(super) keyring: Option<SignedKeyring>,
    /// The network of each secret that isn't removed, the oldest first.
    pub(super) networks: Vec<(Network, SecretState)>,
    /// All known nodes, including gone ones.
    pub(super) members: BTreeMap<PublicKey, Member>,
}

impl Secrets {
    /// Queries the local node, as a member of `network`.
    pub(super) async fn ask(
        client: &Client,
        node: &EndpointAddr,
        network: &Network,
        history: &SecretHistory,
    ) -> Result<Self, AskError> {
        let session = client.clone().with_network(network.clone()).connect(node.clone()).await?;
        let told = session.keyring(0).await?;
        let used = || vec![(network.clone(), SecretState::Used)];
        let mut networks = told.keyring.as_deref().map_or_else(used, live);
        let by_settings =
            network.accepted().iter().filter(|it| !holds(told.keyring.as_deref(), it));
        for accepted in by_settings {
            let is_older = history
                .position(accepted.tag())
                .is_some_and(|at| Some(at) < history.position(network.tag()));
            let at = if is_older { 0 } else { networks.len() };
            networks.insert(at, (accepted.clone(), SecretState::Accepted));
        }
        let mut secrets = Self {
            operators: told.operators,
            keyring: told.keyring,
            networks,
            members: BTreeMap::new(),
        };
        for peer in session.states().await?.into_iter().filter(|peer| !peer.state.is_present()) {
            secrets.note(&peer.entry.announcement, None);
        }
        for (network, _) in secrets.networks.clone() {
            // Query each network separately: a proof of one secret reveals nothing about the
            // others.
            let listed = client.clone().with_network(only(&network)).list_peers(node.clone());
            let listed: Vec<_> = listed.map_ok(|entry| entry.announcement).try_collect().await?;
            listed.iter().for_each(|peer| secrets.note(peer, Some(network.tag())));
        }
        Ok(secrets)
    }

    fn note(&mut self, peer: &SignedAnnouncement, network: Option<NetworkTag>) {
        let member = self.members.entry(peer.node_id);
        let member = member.or_insert_with(|| Member {
            name: peer.name.clone(),
            addr: peer.endpoint_addr(),
            networks: BTreeSet::new(),
        });
        member.networks.extend(network);
    }

    /// Returns the network of the newest secret.
    pub(super) fn newest(&self) -> &Network {
        &self.networks[self.networks.len() - 1].0
    }

    /// Returns whether tickets carry the newest secret.
    pub(super) fn is_newest_used(&self) -> bool {
        self.networks.last().is_some_and(|(_, state)| *state == SecretState::Used)
    }

    /// Returns the live nodes that are entitled to the newest secret but lack it.
    pub(super) fn lacking(&self) -> Vec<PublicKey> {
        let newest = self.newest().tag();
        let lacks = |(id, member): &(&PublicKey, &Member)| {
            member.is_live() && !member.networks.contains(&newest) && self.may_know(id)
        };
        self.members.iter().filter(lacks).map(|(id, _)| *id).collect()
    }

    /// Returns whether a node is entitled to the newest secret.
    fn may_know(&self, id: &PublicKey) -> bool {
        self.keyring.as_ref().is_none_or(|it| {
            !it.excluded.contains(id) && (it.n_stolen == 0 || it.members.contains(id))
        })
    }

    /// Describes the entitled nodes that are offline, if any.
    pub(super) fn offline_notice(&self) -> Option<String> {
        let names = self.names(|id, member| !member.is_live() && self.may_know(id))?;
        Some(format!("offline, and will receive the new secret when they return: {names}"))
    }

    /// Describes the nodes that still accept an older secret than the one in use, if any.
    pub(super) fn old_secret_notice(&self) -> Option<String> {
        let old = || self.networks.iter().take_while(|(_, state)| *state != SecretState::Used);
        let names = self.names(|_, it| old().any(|(old, _)| it.networks.contains(&old.tag())))?;
        Some(format!("the old secret is still accepted by: {names}"))
    }

    /// Lists the first few matching members, if any.
    pub(super) fn names(&self, is_meant: impl Fn(&PublicKey, &Member) -> bool) -> Option<String> {
        let meant = self.members.iter().filter(|(id, member)| is_meant(id, member));
        let mut names: Vec<_> = meant.map(|(id, _)| self.label(id)).collect();
        names.sort();
        let n_more = names.len().saturating_sub(MAX_NAMED);
        names.truncate(MAX_NAMED);
        names.extend((n_more > 0).then(|| format!("{n_more} more")));
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Returns a node's name and short id.
    pub(super) fn label(&self, id: &PublicKey) -> String {
        let text = id.to_string();
        let name = self.members.get(id).and_then(|member| member.name.as_deref());
        match name {
            Some(name) => format!("{} ({})", sanitize::text(name), short_id(&text)),
            None => short_id(&text).to_owned(),
        }
    }

    /// Returns the live `nodes` that don't trust `operator`, and whether any node does.
    pub(super) async fn distrusting(
        &self,
        client: &Client,
        operator: PublicKey,
        nodes: &BTreeSet<PublicKey>,
    ) -> (BTreeSet<PublicKey>, bool) {
        let there = self.members.iter().filter(|(id, it)| nodes.contains(*id) && it.is_live());
        let asked = there.take(MAX_ASKED).map(async |(id, member)| {
            Some((*id, self.ask_member(client, member).await.ok()?.operators.contains(&operator)))
        });
        let told: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let distrusting = told.iter().filter(|(_, trusts)| !trusts).map(|(id, _)| *id).collect();
        (distrusting, told.iter().any(|(_, trusts)| *trusts))
    }

    /// Queries the nodes that lack the newest secret for the reason.
    pub(super) async fn reasons(&self, client: &Client) -> Vec<(PublicKey, String)> {
        let keyring = self.keyring.as_deref().filter(|it| holds(Some(it), self.newest()));
        let operator = keyring.map(|keyring| keyring.operator);
        let asked = self.lacking().into_iter().take(MAX_ASKED).map(async |id| {
            (id, why(&self.ask_member(client, &self.members[&id]).await, operator))
        });
        join_all(asked).await
    }

    /// Queries a member under its newest secret, because under an older one it responds only to
    /// known nodes.
    async fn ask_member(&self, client: &Client, member: &Member) -> Result<ToldKeyring, AskError> {
        let mut networks = self.networks.iter().map(|(network, _)| network);
        let network = networks.rfind(|it| member.networks.contains(&it.tag()));
        let client = client.clone().with_network(only(network.unwrap_or(self.newest())));
        client.connect(member.addr.clone()).await?.keyring(0).await
    }
}

/// Explains a missing secret. `operator` added the secret; `None` if it came from the settings.
fn why(told: &Result<ToldKeyring, AskError>, operator: Option<PublicKey>) -> String {
    match (told, operator) {
        (Err(error), _) if error.kind == FailKind::Unsupported => {
            "it runs an earlier release, and stays until the old secret is removed".to_owned()
        }
        (Err(error), _) => format!("it doesn't answer ({})", error.kind),
        (Ok(told), Some(operator)) if !told.operators.contains(&operator) => format!(
            "it doesn't trust this machine's operator: start it with --secret-operator {operator}"
        ),
        (Ok(_), None) => "add accept-secret-file to its settings, and reload it".to_owned(),
        (Ok(_), Some(_)) => "it hasn't received it yet".to_owned(),
    }
}

/// Returns the network without its other secrets.
pub(super) fn only(network: &Network) -> Network {
    network.invitation().network().expect("it is one already")
}

/// Returns whether the keyring has this network's secret, in any state.
fn holds(keyring: Option<&Keyring>, network: &Network) -> bool {
    let secret = network.invitation().secret;
    keyring.is_some_and(|keyring| keyring.secrets.iter().any(|it| it.secret == secret))
}

fn live(keyring: &Keyring) -> Vec<(Network, SecretState)> {
    let networks = keyring.networks().unwrap_or_default().into_iter();
    networks.filter(|(_, state)| *state != SecretState::Removed).collect()
}
