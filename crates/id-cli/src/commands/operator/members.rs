//! Determines which secrets each node holds, from the receipts of a roll call. A node counts as
//! holding a secret only once it confirms that it has saved it to disk.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, ErrorKind},
    path::{Path, PathBuf},
};

use anyhow::Result;
use futures::{TryStreamExt, future::join_all};
use id_client::{
    AskError, Client, FailKind, MAX_ENTRIES, Session,
    id_proto::{
        HeldSecret, Keyring, Network, NetworkTag, PeerState, Receipt, SecretState,
        SignedAnnouncement, SignedKeyring, SyncRequest, hub,
        iroh_base::{EndpointAddr, PublicKey},
        roster::{Summary, Unfinished},
    },
    internals::ToldKeyring,
};
use id_discovery::daemon::{Roster, data_dir::SecretHistory};
use id_render::sanitize;

use crate::{
    clock::unix_now, commands::doctor::local::write_test_file, exit::Exit, output::short_id, stderr,
};

/// Maximum number of nodes queried for their keyring. Origin: a reason is printed for each, and a
/// longer list would be hard to read.
const MAX_QUERIED: usize = 16;

/// Maximum number of secrets with which one node is queried. Origin: it serves a burst of five
/// requests.
const MAX_TRIED: usize = 3;

/// Maximum number of nodes named in one sentence. Origin: one or two terminal lines.
const MAX_NAMED: usize = 5;

/// The reason why a node that uses the newest secret still lacks it.
const UNSAVED: &str = "it has not saved it, and would lose it in a restart: check its disk";

/// The reason why a node that responds to other requests is not known to have the newest secret.
const UNCONFIRMED: &str = "it has sent no receipt for it: upgrade it if it runs an older release";

/// A node, and the secrets that it knows.
#[derive(Debug, Clone)]
pub(crate) struct Member {
    pub(crate) name: Option<String>,
    /// Its announced addresses.
    pub(crate) addr: EndpointAddr,
    /// Whether it announces itself as a hub.
    pub(super) is_hub: bool,
    is_live: bool,
    /// The version of the keyring in its last announcement.
    keyring: Option<u64>,
    /// The tag of that announcement.
    tag: Option<NetworkTag>,
    /// The secrets that it uses and accepts; empty without a receipt.
    held: Vec<HeldSecret>,
}

impl Member {
    fn new(name: Option<String>, addr: EndpointAddr) -> Self {
        Self {
            name,
            addr,
            is_hub: false,
            is_live: false,
            keyring: None,
            tag: None,
            held: Vec::new(),
        }
    }

    pub(crate) fn is_live(&self) -> bool {
        self.is_live
    }

    /// Returns the networks that it is known to be in; none if it is gone.
    pub(crate) fn networks(&self) -> BTreeSet<NetworkTag> {
        if self.is_live { self.held.iter().map(|it| it.tag).collect() } else { BTreeSet::new() }
    }

    fn has_saved(&self, tag: NetworkTag) -> bool {
        self.held.contains(&HeldSecret { tag, is_saved: true })
    }
}

/// The local node's view of the secrets.
#[derive(Debug)]
pub(crate) struct Secrets {
    /// The operators that the local node trusts.
    pub(crate) operators: BTreeSet<PublicKey>,
    /// `None` if the secret was never changed.
    pub(crate) keyring: Option<SignedKeyring>,
    /// The network of each secret that isn't removed, the oldest first.
    pub(crate) networks: Vec<(Network, SecretState)>,
    /// All known nodes, including gone nodes and nodes that only the roster or keyring lists.
    pub(crate) members: BTreeMap<PublicKey, Member>,
    /// The nodes on the roster or in the keyring for which the local node has no announcement.
    unseen: BTreeSet<PublicKey>,
    /// The nodes that the local node reports as lost or left. Excludes nodes that are merely out of
    /// its reach.
    departed: BTreeSet<PublicKey>,
    pub(crate) unfinished: BTreeSet<Unfinished>,
    roster: Option<Roster>,
    /// Whether the network has had more than one secret. Otherwise every live node has that one.
    pub(super) has_changed: bool,
    /// The node's data directory.
    pub(super) data_dir: Option<PathBuf>,
}

impl Secrets {
    /// Queries the local node, as a member of `network`. If the secret has changed, the members'
    /// secrets are unknown until [`Self::note_receipts`].
    pub(crate) async fn ask(
        client: &Client,
        node: &Session,
        network: &Network,
        history: &SecretHistory,
        roster: Option<Roster>,
    ) -> Result<Self, AskError> {
        let session = client.clone().with_network(network.clone()).over(node);
        let told = session.keyring(0).await?;
        let summary = Summary::default();
        let notice = SyncRequest { proof: None, more_proofs: Vec::new(), summary, buckets: None };
        let unfinished = session.sync_roster(notice).await?.unfinished;
        let used = || vec![(network.clone(), SecretState::Used)];
        let mut networks = told.keyring.as_deref().map_or_else(used, live);
        let by_settings =
            network.accepted().iter().filter(|it| !has_secret_of(told.keyring.as_deref(), it));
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
            unseen: BTreeSet::new(),
            departed: BTreeSet::new(),
            unfinished,
            roster,
            has_changed: false,
            data_dir: None,
        };
        let removed: Vec<_> = secrets.removed().iter().rev().map(Network::tag).collect();
        secrets.has_changed =
            secrets.networks.len() + removed.len() > 1 || history.removed().next().is_some();
        // The data directory may still hold an older secret, if the disk is full or the secret has
        // only just changed.
        let live = || secrets.networks.iter().map(|(it, _)| it);
        let current = live().find(|it| it.tag() == network.tag()).unwrap_or(secrets.newest());
        let current = live().map(only).fold(only(current), Network::accepting);
        let current = current.formerly(removed).formerly(history.removed());
        let client = client.clone().with_network(current);
        let session = client.over(node);
        session.note_paths().await;
        let is_gone = |state: PeerState| !state.is_present() && state != PeerState::Revoked;
        for peer in session.states().await?.into_iter().filter(|peer| is_gone(peer.state)) {
            secrets.note(&peer.entry.announcement);
            if peer.state != PeerState::OutOfReach {
                secrets.departed.insert(peer.entry.announcement.node_id);
            }
        }
        let only_secret = HeldSecret { tag: secrets.newest().tag(), is_saved: true };
        let held = if secrets.has_changed { Vec::new() } else { vec![only_secret] };
        let listed: Vec<_> = client.list_peers_over(node, MAX_ENTRIES).try_collect().await?;
        for peer in listed {
            let member = secrets.note(&peer.announcement);
            (member.is_live, member.held) = (true, held.clone());
        }
        secrets.add_unseen();
        Ok(secrets)
    }

    /// Records which secrets the authors of `receipts` hold.
    pub(super) fn note_receipts<'a>(&mut self, receipts: impl IntoIterator<Item = &'a Receipt>) {
        for receipt in receipts {
            if let Some(member) = self.members.get_mut(&receipt.author()) {
                member.held = receipt.secrets().to_vec();
            }
        }
    }

    /// Returns the keyring, unless the newest secret comes from the settings.
    fn keyring_of_newest(&self) -> Option<&Keyring> {
        self.keyring.as_deref().filter(|it| has_secret_of(Some(it), self.newest()))
    }

    /// Returns whether a member's announcement shows that it has received the newest secret. Only
    /// a receipt shows that it has saved it.
    fn announces_newest(&self, member: &Member) -> bool {
        match self.keyring_of_newest() {
            Some(keyring) => member.keyring == Some(keyring.version),
            None => member.tag == Some(self.newest().tag()),
        }
    }

    /// Returns whether all live nodes but `local` announce the newest secret.
    pub(super) fn is_newest_announced(&self, local: &PublicKey) -> bool {
        self.members.iter().all(|(id, it)| id == local || !it.is_live || self.announces_newest(it))
    }

    /// Judges the live nodes that have sent no receipt by their announcements, so that one that has
    /// just crashed is not reported as lacking the secret.
    pub(super) fn trust_announcements(&mut self) {
        let is_silent = |it: &Member| it.is_live && it.held.is_empty() && self.announces_newest(it);
        let silent = self.members.iter().filter(|(_, it)| is_silent(it)).map(|(id, _)| *id);
        let n_shown = if self.keyring_of_newest().is_some() { self.networks.len() } else { 1 };
        let shown = self.networks.iter().rev().take(n_shown);
        let held: Vec<_> =
            shown.map(|(it, _)| HeldSecret { tag: it.tag(), is_saved: true }).collect();
        for id in silent.collect::<Vec<_>>() {
            self.members.entry(id).and_modify(|it| it.held.clone_from(&held));
        }
    }

    fn add_unseen(&mut self) {
        let listed: Vec<PublicKey> = match &self.roster {
            Some(roster) => roster.members(unix_now()).map(|(id, _)| *id).collect(),
            None => self.keyring.iter().flat_map(|it| &it.members).copied().collect(),
        };
        self.unseen = listed.into_iter().filter(|id| !self.members.contains_key(id)).collect();
        for id in self.unseen.iter().copied() {
            let name = self.name(&id).map(str::to_owned);
            self.members.insert(id, Member::new(name, id.into()));
        }
    }

    /// Marks the nodes that were live in `before` as still live, unless they have departed since.
    /// The local node does not list them if the change has put them out of its reach.
    pub(crate) fn with_previously_live(mut self, before: Option<&Self>) -> Self {
        let members = before.iter().flat_map(|it| &it.members);
        for (id, old) in members.filter(|(id, it)| it.is_live() && !self.departed.contains(*id)) {
            let new = || Member { held: Vec::new(), ..old.clone() };
            self.members.entry(*id).or_insert_with(new).is_live = true;
        }
        self
    }

    /// Returns the revoked nodes.
    pub(crate) fn revoked(&self) -> Vec<PublicKey> {
        match &self.roster {
            Some(roster) => roster.former().keys().copied().collect(),
            None => self.keyring.iter().flat_map(|it| &it.excluded).copied().collect(),
        }
    }

    pub(crate) fn is_revoked(&self, id: &PublicKey) -> bool {
        self.keyring.as_ref().is_some_and(|it| it.excluded.contains(id))
    }

    /// Returns whether a secret that a revoked node holds is still accepted.
    pub(crate) fn is_compromised(&self) -> bool {
        let mut stolen = self.keyring.iter().flat_map(|it| &it.secrets[..it.n_stolen]);
        stolen.any(|it| it.state != SecretState::Removed)
            || self.unfinished.contains(&Unfinished::CompromisedSecret)
    }

    /// Reports the node's unfinished work, and returns the exit code for it.
    pub(crate) fn report_unfinished(&self) -> Exit {
        let mut unfinished = self.unfinished.clone();
        unfinished.extend(self.is_compromised().then_some(Unfinished::CompromisedSecret));
        for work in &unfinished {
            let advice = (*work == Unfinished::Unsaved).then(|| {
                let tested = self.data_dir.as_deref().map(|dir| (dir, write_test_file(dir)));
                format!(": {}", advice_for_unsaved(tested))
            });
            stderr::failure(&format!(
                "unfinished: {}{}",
                explain(*work),
                advice.unwrap_or_default()
            ));
        }
        if unfinished.is_empty() { Exit::Ok } else { Exit::Unmet }
    }

    fn note(&mut self, peer: &SignedAnnouncement) -> &mut Member {
        let member = self.members.entry(peer.node_id);
        let member = member.or_insert_with(|| Member::new(peer.name.clone(), peer.endpoint_addr()));
        member.is_hub |= peer.tag(hub::TAG).is_some();
        (member.keyring, member.tag) = (peer.keyring(), Some(peer.network_tag));
        member
    }

    /// Returns the networks of the removed secrets, the newest first.
    fn removed(&self) -> Vec<Network> {
        let all = self.keyring.iter().flat_map(|it| it.networks().unwrap_or_default()).rev();
        all.filter(|(_, state)| *state == SecretState::Removed).map(|(it, _)| it).collect()
    }

    /// Returns the network of the newest secret.
    pub(crate) fn newest(&self) -> &Network {
        &self.networks[self.networks.len() - 1].0
    }

    /// Returns whether the newest secret is the one in use, which tickets carry.
    pub(crate) fn is_newest_used(&self) -> bool {
        self.networks.last().is_some_and(|(_, state)| *state == SecretState::Used)
    }

    /// Returns the number of live nodes with the newest secret.
    pub(crate) fn n_holders(&self) -> usize {
        self.n_holders_of(self.newest().tag())
    }

    /// Returns the number of live nodes that are in `network`, and have saved its secret.
    pub(crate) fn n_holders_of(&self, network: NetworkTag) -> usize {
        self.members.values().filter(|it| it.is_live && it.has_saved(network)).count()
    }

    /// Returns the live nodes that are entitled to the newest secret but lack it.
    pub(crate) fn lacking(&self) -> Vec<PublicKey> {
        let lacking = self.members.iter().filter(|(id, it)| it.is_live() && self.lacks(id, it));
        lacking.map(|(id, _)| *id).collect()
    }

    fn lacks(&self, id: &PublicKey, member: &Member) -> bool {
        !member.has_saved(self.newest().tag()) && self.is_entitled_to_newest(id)
    }

    /// Describes the live nodes that a completed change has not reached, if any.
    pub(crate) fn lacking_notice(&self) -> Option<String> {
        let is_complete = self.networks.len() == 1;
        let names = self.names(|id, it| is_complete && it.is_live() && self.lacks(id, it))?;
        Some(format!("up, but not known to have the new secret on disk: {names}"))
    }

    /// Returns whether a node is entitled to the newest secret.
    fn is_entitled_to_newest(&self, id: &PublicKey) -> bool {
        if let Some(roster) = &self.roster {
            return roster.member(id, unix_now()).is_some();
        }
        self.keyring.as_ref().is_none_or(|it| {
            !it.excluded.contains(id) && (it.n_stolen == 0 || it.members.contains(id))
        })
    }

    /// Describes the nodes that the keyring lists but the local node has no announcement of.
    /// Returns `None` if there are none, or if the network has a roster.
    pub(crate) fn unseen_notice(&self) -> Option<String> {
        let ids = self.names(|id, _| self.roster.is_none() && self.unseen.contains(id))?;
        Some(format!(
            "not seen for days, but still given new secrets: {ids}; only a roster keeps their names"
        ))
    }

    /// Describes the gone nodes that may lack the newest secret, if it was ever changed.
    pub(crate) fn gone_notice(&self) -> Option<String> {
        let version = self.keyring.as_ref().filter(|it| it.secrets.len() > 1)?.version;
        // A gone node sends no receipt, but may have announced the keyring before it went.
        let is_behind = |it: &Member| !it.is_live && it.keyring < Some(version);
        let names = self.names(|id, member| is_behind(member) && self.lacks(id, member))?;
        // Started with a secret that it has never had, a node sets its files and settings aside.
        let caution = match self.roster {
            Some(_) => "",
            None => "; until then, leave the old secret in their settings",
        };
        Some(format!(
            "gone, and will receive the new secret when they return, if they lack it: {names}{caution}"
        ))
    }

    /// Describes the nodes that still accept an older secret than the one in use, if any.
    pub(crate) fn old_secret_notice(&self) -> Option<String> {
        let old = || self.networks.iter().take_while(|(_, state)| *state != SecretState::Used);
        let names = self.names(|_, it| old().any(|(old, _)| it.networks().contains(&old.tag())))?;
        Some(format!("the old secret is still accepted by: {names}"))
    }

    /// Lists the first few matching members, if any.
    pub(crate) fn names(&self, is_meant: impl Fn(&PublicKey, &Member) -> bool) -> Option<String> {
        let meant = self.members.iter().filter(|(id, member)| is_meant(id, member));
        let mut names: Vec<_> = meant.map(|(id, _)| self.label(id)).collect();
        names.sort();
        let n_more = names.len().saturating_sub(MAX_NAMED);
        names.truncate(MAX_NAMED);
        names.extend((n_more > 0).then(|| format!("{n_more} more")));
        (!names.is_empty()).then(|| names.join(", "))
    }

    /// Returns the name that the roster has for a node, or else the announced one.
    pub(crate) fn name(&self, id: &PublicKey) -> Option<&str> {
        let listed = self.roster.as_ref().and_then(|roster| match roster.member(id, unix_now()) {
            Some(member) => member.name.as_deref(),
            None => roster.former().get(id)?.name.as_deref(),
        });
        listed.or_else(|| self.members.get(id)?.name.as_deref())
    }

    /// Returns a sorted line for each of `nodes`, for the operator to confirm.
    pub(crate) fn describe(
        &self,
        nodes: &BTreeSet<PublicKey>,
        distrusting: &BTreeSet<PublicKey>,
    ) -> Vec<String> {
        let line = |id: &PublicKey| match distrusting.contains(id) {
            true => {
                format!("  {}, which doesn't trust this machine's operator-key", self.label(id))
            }
            false => format!("  {}", self.label_with_state(id)),
        };
        let mut lines: Vec<_> = nodes.iter().map(line).collect();
        lines.sort();
        lines
    }

    /// Returns a node's label, followed by ", gone" unless the node is live.
    pub(crate) fn label_with_state(&self, id: &PublicKey) -> String {
        let is_live = self.members.get(id).is_some_and(Member::is_live);
        self.label(id) + if is_live { "" } else { ", gone" }
    }

    /// Returns a node's name and short id.
    pub(crate) fn label(&self, id: &PublicKey) -> String {
        let text = id.to_string();
        match self.name(id) {
            Some(name) => format!("{} ({})", sanitize::text(name), short_id(&text)),
            None => short_id(&text).to_owned(),
        }
    }

    /// Returns the live `nodes` that don't trust `operator`, and whether any node does.
    pub(crate) async fn distrusting(
        &self,
        client: &Client,
        operator: PublicKey,
        nodes: &BTreeSet<PublicKey>,
    ) -> (BTreeSet<PublicKey>, bool) {
        let there = self.members.iter().filter(|(id, it)| nodes.contains(*id) && it.is_live());
        let asked = there.take(MAX_QUERIED).map(async |(id, member)| {
            Some((*id, self.ask_member(client, member).await.ok()?.operators.contains(&operator)))
        });
        let told: Vec<_> = join_all(asked).await.into_iter().flatten().collect();
        let distrusting = told.iter().filter(|(_, trusts)| !trusts).map(|(id, _)| *id).collect();
        (distrusting, told.iter().any(|(_, trusts)| *trusts))
    }

    /// Queries the nodes that lack the newest secret, and returns the reason for each. The queries
    /// authenticate with the secrets in `by`.
    pub(crate) async fn reasons(&self, client: &Client, by: &Self) -> Vec<(PublicKey, String)> {
        let client = &client.clone().with_timeout(super::GRACE);
        let operator = self.keyring_of_newest().map(|keyring| keyring.operator);
        let asked = self.lacking().into_iter().take(MAX_QUERIED).map(async |id| {
            let member = &self.members[&id];
            if member.networks().contains(&self.newest().tag()) {
                return (id, UNSAVED.to_owned());
            }
            (id, why(member, &by.ask_member(client, member).await, operator))
        });
        join_all(asked).await
    }

    /// Queries a member for its keyring, using the newest secret that the member has. Under an
    /// older secret, a member responds only to nodes that it knows. Without a receipt, the secrets
    /// are tried in turn.
    async fn ask_member(&self, client: &Client, member: &Member) -> Result<ToldKeyring, AskError> {
        let (live, removed) = (self.networks.iter().map(|(it, _)| it), self.removed());
        let (all, held) = (live.rev().chain(&removed), member.networks());
        let networks: Vec<_> = match all.clone().find(|it| held.contains(&it.tag())) {
            Some(network) => vec![network],
            None => all.take(MAX_TRIED).collect(),
        };
        let session = client.connect(id_client::default_route::select(member.addr.clone())).await?;
        let ask = |network: &Network| {
            client.clone().with_network(only(network)).over(&session).keyring(0)
        };
        let mut told = ask(networks[0]).await;
        for network in &networks[1..] {
            if told.as_ref().is_err_and(|error| error.kind == FailKind::NotMember) {
                told = ask(network).await;
            }
        }
        told
    }
}

/// Returns the remedy for a node that cannot save, from a test write in its data directory. The
/// node itself reports no cause.
fn advice_for_unsaved(tested: Option<(&Path, io::Result<()>)>) -> String {
    match tested {
        Some((dir, Err(error))) => match error.kind() {
            ErrorKind::StorageFull | ErrorKind::QuotaExceeded => {
                "free space on its disk".to_owned()
            }
            _ => format!("make {} writable for the node's user: {error}", dir.display()),
        },
        // This command may have more permissions than the node.
        _ => "check that the node's user may write to its data directory; its log has the cause"
            .to_owned(),
    }
}

fn explain(work: Unfinished) -> &'static str {
    match work {
        Unfinished::Unsaved => "this machine's node cannot save the change, and retries",
        Unfinished::Behind => {
            "this machine's node lost a revocation that it could not save, and serves no peer until \
             it reaches a member that has it, or the revocation is repeated"
        }
        Unfinished::CompromisedSecret => {
            "a revoked machine knows a secret that is still accepted; a node that may change the secret replaces it"
        }
        Unfinished::Conflict => {
            "two machines changed the secret concurrently; the node of either merges the changes"
        }
        _ => work.as_str(),
    }
}

/// Explains why a node lacks the new secret. `operator` is the key that added the secret, or `None`
/// if the secret came from the settings.
fn why(
    member: &Member,
    told: &Result<ToldKeyring, AskError>,
    operator: Option<PublicKey>,
) -> String {
    match (told, operator) {
        (Err(error), _) if error.kind == FailKind::Unsupported => {
            "it supports no keyring, and stays until the old secret is removed".to_owned()
        }
        (Err(error), _) => format!("it doesn't answer ({})", error.kind),
        (Ok(told), Some(operator)) if !told.operators.contains(&operator) => format!(
            "it doesn't trust this machine's operator-key: start it with --secret-operator {operator}, or a program with that id in `operators`"
        ),
        (Ok(_), _) if member.held.is_empty() => UNCONFIRMED.to_owned(),
        (Ok(_), None) => "add accept-secret-file to its settings, and reload it".to_owned(),
        (Ok(_), Some(_)) => {
            "it hasn't received it yet; if it has just joined, it does with the next step"
                .to_owned()
        }
    }
}

/// Returns the network without its other secrets.
pub(crate) fn only(network: &Network) -> Network {
    network.invitation().network().expect("it is one already")
}

/// Returns whether the keyring has this network's secret, in any state.
fn has_secret_of(keyring: Option<&Keyring>, network: &Network) -> bool {
    let secret = network.invitation().secret;
    keyring.is_some_and(|keyring| keyring.secrets.iter().any(|it| it.secret == secret))
}

fn live(keyring: &Keyring) -> Vec<(Network, SecretState)> {
    let networks = keyring.networks().unwrap_or_default().into_iter();
    networks.filter(|(_, state)| *state != SecretState::Removed).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_full_disk_gets_the_advice_to_free_space() {
        let advice = |tested| advice_for_unsaved(Some((Path::new("/data"), tested)));
        assert_eq!(advice(Err(ErrorKind::StorageFull.into())), "free space on its disk");
        for kind in [ErrorKind::PermissionDenied, ErrorKind::ReadOnlyFilesystem] {
            assert!(advice(Err(kind.into())).starts_with("make /data writable"));
        }
        assert!(!advice(Ok(())).contains("space"));
    }
}
