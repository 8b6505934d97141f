//! Which nodes know which secret: by the announcements that they signed for the network of each.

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

/// Most nodes that are asked why they lack a secret. Origin: nobody reads more reasons.
const MAX_ASKED: usize = 16;

/// Most nodes that are named in one sentence. Origin: a line of a terminal, or two.
const MAX_NAMED: usize = 5;

/// A node, and the secrets that it knows.
#[derive(Debug)]
pub(super) struct Member {
    pub(super) name: Option<String>,
    /// Where it says it is.
    addr: EndpointAddr,
    /// By the networks in which it is; none, if it is gone.
    pub(super) networks: BTreeSet<NetworkTag>,
}

impl Member {
    pub(super) fn is_there(&self) -> bool {
        !self.networks.is_empty()
    }
}

/// What this machine's node knows of the secrets.
#[derive(Debug)]
pub(super) struct Secrets {
    /// The operators whom it trusts.
    pub(super) operators: BTreeSet<PublicKey>,
    /// None, if they were never changed.
    pub(super) keyring: Option<SignedKeyring>,
    /// The network of each secret that isn't removed, the oldest first.
    pub(super) networks: Vec<(Network, SecretState)>,
    /// All nodes that are known, those that are gone, too.
    pub(super) members: BTreeMap<PublicKey, Member>,
}

impl Secrets {
    /// Asks this machine's node, as a member of `network`.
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
            // One by one: who proves one secret is told nothing of the others.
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

    /// The network of the newest secret.
    pub(super) fn newest(&self) -> &Network {
        &self.networks[self.networks.len() - 1].0
    }

    /// Whether the newest secret is the one that tickets carry.
    pub(super) fn is_newest_used(&self) -> bool {
        self.networks.last().is_some_and(|(_, state)| *state == SecretState::Used)
    }

    /// The nodes that are there and don't know the newest secret, although they may.
    pub(super) fn lacking(&self) -> Vec<PublicKey> {
        let newest = self.newest().tag();
        let lacks = |(id, member): &(&PublicKey, &Member)| {
            member.is_there() && !member.networks.contains(&newest) && self.may_know(id)
        };
        self.members.iter().filter(lacks).map(|(id, _)| *id).collect()
    }

    /// Whether a node may be told the newest secret.
    fn may_know(&self, id: &PublicKey) -> bool {
        self.keyring.as_ref().is_none_or(|it| {
            !it.excluded.contains(id) && (it.n_stolen == 0 || it.members.contains(id))
        })
    }

    /// Who wasn't there when the newest secret was added, in words; `None` if nobody.
    pub(super) fn who_is_off(&self) -> Option<String> {
        let names = self.names(|id, member| !member.is_there() && self.may_know(id))?;
        Some(format!("offline, and will receive the new secret when they return: {names}"))
    }

    /// Who lets nodes in by an older secret than the one in use, in words; `None` if nobody.
    pub(super) fn who_accepts_old(&self) -> Option<String> {
        let old = || self.networks.iter().take_while(|(_, state)| *state != SecretState::Used);
        let names = self.names(|_, it| old().any(|(old, _)| it.networks.contains(&old.tag())))?;
        Some(format!("the old secret is still accepted by: {names}"))
    }

    /// The first few of those that are meant; `None` if nobody is.
    pub(super) fn names(&self, is_meant: impl Fn(&PublicKey, &Member) -> bool) -> Option<String> {
        let meant = self.members.iter().filter(|(id, member)| is_meant(id, member));
        let mut names: Vec<_> = meant.map(|(id, _)| self.called(id)).collect();
        names.sort();
        let n_more = names.len().saturating_sub(MAX_NAMED);
        names.truncate(MAX_NAMED);
        names.extend((n_more > 0).then(|| format!("{n_more} more")));
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// What people call a node.
    pub(super) fn called(&self, id: &PublicKey) -> String {
        let text = id.to_string();
        let name = self.members.get(id).and_then(|member| member.name.as_deref());
        match name {
            Some(name) => format!("{} ({})", sanitize::text(name), short_id(&text)),
            None => short_id(&text).to_owned(),
        }
    }

    /// Those of `nodes` that are there and say that they don't trust `operator`, and whether any of them does.
    pub(super) async fn distrusting(
        &self,
        client: &Client,
        operator: PublicKey,
        nodes: &BTreeSet<PublicKey>,
    ) -> (BTreeSet<PublicKey>, bool) {
        let there = self.members.iter().filter(|(id, it)| nodes.contains(*id) && it.is_there());
        let asked = there.take(MAX_ASKED).map(async |(id, member)| {
            Some((*id, self.ask_member(client, member).await.ok()?.operators.contains(&operator)))
        });
        let told: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let distrusting = told.iter().filter(|(_, trusts)| !trusts).map(|(id, _)| *id).collect();
        (distrusting, told.iter().any(|(_, trusts)| *trusts))
    }

    /// Why nodes lack the newest secret, as far as they say so.
    pub(super) async fn reasons(&self, client: &Client) -> Vec<(PublicKey, String)> {
        let keyring = self.keyring.as_deref().filter(|it| holds(Some(it), self.newest()));
        let operator = keyring.map(|keyring| keyring.operator);
        let asked = self.lacking().into_iter().take(MAX_ASKED).map(async |id| {
            (id, why(&self.ask_member(client, &self.members[&id]).await, operator))
        });
        join_all(asked).await
    }

    /// Asks by the newest secret that it has: to an older one, it answers only nodes that it knows.
    async fn ask_member(&self, client: &Client, member: &Member) -> Result<ToldKeyring, AskError> {
        let mut networks = self.networks.iter().map(|(network, _)| network);
        let network = networks.rfind(|it| member.networks.contains(&it.tag()));
        let client = client.clone().with_network(only(network.unwrap_or(self.newest())));
        client.connect(member.addr.clone()).await?.keyring(0).await
    }
}

/// `operator` has added the secret; nobody, if the settings have.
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

/// The network as one that knows no other secret.
pub(super) fn only(network: &Network) -> Network {
    network.invitation().network().expect("it is one already")
}

/// Whether there is a keyring with the secret of this network, in any state.
fn holds(keyring: Option<&Keyring>, network: &Network) -> bool {
    let secret = network.invitation().secret;
    keyring.is_some_and(|keyring| keyring.secrets.iter().any(|it| it.secret == secret))
}

fn live(keyring: &Keyring) -> Vec<(Network, SecretState)> {
    let networks = keyring.networks().unwrap_or_default().into_iter();
    networks.filter(|(_, state)| *state != SecretState::Removed).collect()
}
