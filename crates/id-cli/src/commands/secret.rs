//! `secret`: rotates the secret of a private network, and shows its progress.

mod members;

use std::{
    collections::BTreeSet,
    io::{BufRead, IsTerminal, Write, stderr, stdin, stdout},
    path::Path,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use futures::future::join_all;
use id_client::{
    AskError, Client, FailKind,
    id_proto::{
        Exclusion, Network, PeerRef, SecretChange, SecretState,
        iroh_base::{EndpointAddr, PublicKey},
    },
};
use id_node::config::read_secret;
use id_render::model::{Tool, generated_at};
use serde::Serialize;
use tokio::time::{Instant, sleep};

use self::members::{Secrets, only};
use crate::{
    cli::{SecretArgs, SecretExcludeArgs, SecretStep},
    commands::{hint, not_reached},
    context::CommandContext,
    exit::{CliError, Exit},
    output::TOOL,
    settings::SecretSettings,
    source::LocalNode,
    stderr as messages,
};

/// Polling interval while a change spreads.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of requests to the local node.
const TIMEOUT: Duration = Duration::from_secs(10);
const FORMAT_VERSION: &str = "1.0";

pub(crate) async fn run(args: SecretArgs, ctx: &CommandContext) -> Result<Exit> {
    let common = args.step.common().clone();
    let SecretSettings { node, key, network, local } = SecretSettings::new(&common.network)?;
    let (relay, operator) = (id_node::endpoint::Relay::Disabled, key.public());
    let endpoint = ctx.endpoint(relay, Some(key)).await?;
    let client = Client::new(endpoint).with_timeout(TIMEOUT);
    let mut change = Change { client, operator, node, local, network, timeout: common.timeout };
    match args.step {
        SecretStep::Status(args) => change.status(args.json).await,
        SecretStep::Show(_) => {
            let secrets = change.ask().await?;
            let used = secrets.networks.iter().find(|(_, state)| *state == SecretState::Used);
            let secret = used.map(|(network, _)| network.invitation().secret);
            writeln!(stdout(), "{}", secret.unwrap_or_default())?;
            Ok(Exit::Ok)
        }
        SecretStep::Add(args) => {
            change.add(args.new_secret_file.as_deref()).await?;
            let exit = change.wait_for_all().await?;
            if exit == Exit::Ok {
                messages::note("next: `id-cli secret use` puts the new secret into tickets");
            }
            Ok(exit)
        }
        SecretStep::Use(_) => {
            change.check_takeover().await?;
            change.make(SecretChange::Use).await?;
            messages::note("tickets carry the new secret; the old one still works");
            messages::note(
                "next: `id-cli secret remove`, once `id-cli secret status` shows that all nodes \
                 have the new one",
            );
            Ok(Exit::Ok)
        }
        SecretStep::Remove(args) => change.remove(args.yes).await,
        SecretStep::Exclude(args) => change.exclude(args).await,
    }
}

/// A secret change, made through the local node.
struct Change {
    client: Client,
    /// The id of the signing operator.
    operator: PublicKey,
    node: EndpointAddr,
    local: LocalNode,
    network: Network,
    /// How long to wait for the other nodes.
    timeout: Duration,
}

impl Change {
    async fn ask(&self) -> Result<Secrets> {
        if !self.network.is_private() {
            return Err(CliError::usage(
                "this machine's node is in a public network, which has no secret",
            )
            .into());
        }
        let history = self.local.secret_history();
        let asked = Secrets::ask(&self.client, &self.node, &self.network, &history).await;
        asked.map_err(|error| self.failed(&error).into())
    }

    fn failed(&self, error: &AskError) -> CliError {
        match error.kind {
            FailKind::Unsupported => CliError::usage("this machine's node runs an earlier release")
                .with_hint("restart it"),
            FailKind::Protocol => {
                CliError { exit: Exit::Failure, message: error.message.clone(), hint: None }
            }
            kind => {
                let stop = not_reached(&self.node.id.to_string(), kind, &error.message);
                hint(kind.as_str()).into_iter().fold(stop, CliError::with_hint)
            }
        }
    }

    async fn make(&mut self, change: SecretChange) -> Result<(), CliError> {
        // In a large network the change causes a burst of work, which delays the local node's
        // response.
        let client = self.client.clone().with_timeout(TIMEOUT.max(self.timeout));
        let client = client.with_network(self.network.clone());
        let made = async { client.connect(self.node.clone()).await?.change_secrets(change).await };
        let response = made.await.map_err(|error| self.failed(&error))?;
        // The node may soon leave the previous network.
        let network = response.keyring.as_deref().map(Network::of_keyring);
        network.into_iter().flatten().for_each(|network| self.network = network);
        Ok(())
    }

    /// Adds the secret in `file`, or else a random one unless an unused one is pending.
    async fn add(&mut self, file: Option<&Path>) -> Result<()> {
        let secret = file.map(|file| {
            read_secret(file).with_context(|| format!("--new-secret-file {}", file.display()))
        });
        let secret = secret.transpose()?;
        let secrets = self.ask().await?;
        let is_same = |(network, of): &(Network, SecretState)| {
            *of == SecretState::Used && Some(network.invitation().secret) == secret
        };
        if secrets.networks.iter().any(is_same) {
            return Err(CliError::usage("that secret is already in use: choose a new one").into());
        }
        if secret.is_none() && secrets.keyring.is_some() && !secrets.is_newest_used() {
            messages::note("a new secret was added before, and isn't used yet");
            return Ok(());
        }
        Ok(self.make(SecretChange::Add(secret)).await?)
    }

    async fn status(&self, is_json: bool) -> Result<Exit> {
        let secrets = self.ask().await?;
        let lacking = secrets.reasons(&self.client).await;
        match is_json {
            true => writeln!(stdout(), "{}", to_json(&secrets, &lacking)?)?,
            false => stdout().write_all(to_text(&secrets, &lacking).as_bytes())?,
        }
        Ok(if lacking.is_empty() { Exit::Ok } else { Exit::Unmet })
    }

    /// Waits until all live nodes have the newest secret, and reports those that lack it.
    async fn wait_for_all(&self) -> Result<Exit> {
        let deadline = Instant::now() + self.timeout;
        let secrets = loop {
            let is_over = Instant::now() >= deadline;
            match self.ask().await {
                Ok(secrets) if is_over || secrets.lacking().is_empty() => break secrets,
                Err(error) if is_over => {
                    messages::note(
                        "the secret is changed; run `id-cli secret status` later to see which \
                         nodes have it",
                    );
                    return Err(error);
                }
                // The change is made, but may keep the node too busy to respond in time.
                _ => sleep(POLL_INTERVAL).await,
            }
        };
        let newest = secrets.newest().tag();
        let n = secrets.members.values().filter(|it| it.networks.contains(&newest)).count();
        let lacking = secrets.reasons(&self.client).await;
        if lacking.is_empty() {
            messages::note(&format!("all {n} live nodes have the new secret"));
            secrets.offline_notice().iter().for_each(|notice| messages::note(notice));
            return Ok(Exit::Ok);
        }
        messages::failure(&format!("{n} nodes have the new secret; {} lack it", lacking.len()));
        for (id, why) in &lacking {
            messages::note(&format!("{}: {why}", secrets.label(id)));
        }
        Ok(Exit::Unmet)
    }

    async fn remove(&mut self, is_sure: bool) -> Result<Exit> {
        self.check_takeover().await?;
        let secrets = self.ask().await?;
        if !secrets.is_newest_used() {
            if !is_sure {
                messages::warning(
                    "this discards the new secret; to remove the old one, run `id-cli secret use` \
                     first",
                );
                confirm("Discard the new secret and keep the old one?")?;
            }
            self.make(SecretChange::Remove).await?;
            messages::note("the new secret is discarded");
            return Ok(Exit::Ok);
        }
        let lacking = secrets.lacking();
        if !lacking.is_empty() && !is_sure {
            let names: Vec<_> = lacking.iter().map(|id| secrets.label(id)).collect();
            messages::warning(&format!(
                "these nodes lack the new secret, and will be left behind: {}",
                names.join(", ")
            ));
            confirm("Remove the old secret anyway?")?;
        }
        self.remove_old().await?;
        messages::note(
            "the old secret is removed; offline nodes receive the new one when they return",
        );
        Ok(Exit::Ok)
    }

    /// Removes the old secrets, and waits until this machine's node has left their networks.
    async fn remove_old(&mut self) -> Result<()> {
        let old = self.network.clone();
        self.make(SecretChange::Remove).await?;
        let used = self.network.tag();
        let old: Vec<_> =
            old.accepted().iter().chain([&old]).filter(|it| it.tag() != used).collect();
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline {
            let whoami = old.iter().map(async |network| {
                let client = self.client.clone().with_network(only(network));
                client.whoami(self.node.clone()).await
            });
            let answers = join_all(whoami).await;
            if answers.into_iter().all(|it| it.is_ok_and(|whoami| whoami.about.is_none())) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Fails if continuing another operator's change would affect only this node.
    async fn check_takeover(&self) -> Result<()> {
        if self.local.last_operator().is_some_and(|last| last != self.operator) {
            let secrets = self.ask().await?;
            self.check_trust(&secrets, &secrets.members.keys().copied().collect()).await?;
        }
        Ok(())
    }

    /// Returns the `members` that don't trust the local operator. Fails if no responding member
    /// does.
    async fn check_trust(
        &self,
        secrets: &Secrets,
        members: &BTreeSet<PublicKey>,
    ) -> Result<BTreeSet<PublicKey>> {
        let (operator, others) = (self.operator, members - &[self.node.id].into());
        let (distrusting, is_trusted) = secrets.distrusting(&self.client, operator, &others).await;
        if !distrusting.is_empty() && !is_trusted {
            let error = CliError {
                exit: Exit::Failure,
                message: "nothing is changed: no other node trusts this machine's operator, so only this node would change its secret".to_owned(),
                hint: None,
            };
            return Err(error
                .with_hint(format!(
                    "run this on the operator's machine, or start the others with \
                     --secret-operator {operator}"
                ))
                .into());
        }
        Ok(distrusting)
    }

    async fn exclude(&mut self, args: SecretExcludeArgs) -> Result<Exit> {
        let ids = |nodes: &[PeerRef]| -> BTreeSet<PublicKey> {
            nodes.iter().flat_map(PeerRef::addrs).map(|peer| peer.id).collect()
        };
        let (excluded, kept) = (ids(&args.nodes), ids(&args.keep));
        let secrets = self.ask().await?;
        let all: BTreeSet<_> = secrets.members.keys().copied().collect();
        let members = if kept.is_empty() { &all - &excluded } else { &kept - &excluded };
        let distrusting = self.check_trust(&secrets, &members).await?;
        let is_named = |id: &PublicKey| members.contains(id) || excluded.contains(id);
        if let Some(names) = secrets.names(|id, _| !is_named(id) && *id != self.node.id) {
            messages::warning(&format!("not kept, and left behind in the old network: {names}"));
        }
        if !args.yes {
            messages::note("these nodes will receive the new secret:");
            let line = |id: &PublicKey| {
                let is_gone = secrets.members.get(id).is_none_or(|it| !it.is_live());
                let note = match () {
                    () if is_gone => ", gone",
                    () if distrusting.contains(id) => {
                        ", which doesn't trust this machine's operator"
                    }
                    () => "",
                };
                format!("  {}{note}", secrets.label(id))
            };
            let mut lines: Vec<_> = members.iter().map(line).collect();
            lines.sort();
            lines.iter().for_each(|line| messages::note(line));
            if kept.is_empty() {
                messages::note(
                    "an attacker with the secret may have added some of them; list yours with \
                     `--keep`",
                );
            }
            confirm("Are all of them yours?")?;
        }
        self.make(SecretChange::Exclude(Exclusion::new(&excluded, &members))).await?;
        let exit = self.wait_for_all().await?;
        if exit != Exit::Ok {
            messages::warning(
                "nodes that lack the new secret stay in the old network, with the revoked nodes",
            );
        }
        self.make(SecretChange::Use).await?;
        self.remove_old().await?;
        let names: Vec<_> = excluded.iter().map(|id| secrets.label(id)).collect();
        messages::note(&format!("revoked: {}", names.join(", ")));
        Ok(exit)
    }
}

/// Prompts for confirmation. Fails without a terminal.
fn confirm(question: &str) -> Result<(), CliError> {
    let stop =
        |message: &str| CliError { exit: Exit::Failure, message: message.to_owned(), hint: None };
    if !stdin().is_terminal() {
        return Err(stop("nothing is changed: confirmation needs a terminal")
            .with_hint("pass --yes to confirm"));
    }
    let _ = write!(stderr(), "{question} [y/N] ");
    let mut answer = String::new();
    let _ = stdin().lock().read_line(&mut answer);
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ => Err(stop("nothing is changed")),
    }
}

fn state(state: SecretState) -> &'static str {
    match state {
        SecretState::Removed => "removed",
        SecretState::Accepted => "accepted",
        SecretState::Used => "used",
    }
}

fn to_text(secrets: &Secrets, lacking: &[(PublicKey, String)]) -> String {
    let n_live = secrets.members.values().filter(|it| it.is_live()).count();
    let mut text = format!("{:<12}{:<10}NODES\n", "SECRET OF", "STATE");
    for (network, of) in &secrets.networks {
        let tag = network.tag();
        let n = secrets.members.values().filter(|it| it.networks.contains(&tag)).count();
        let short = &tag.to_string()[..10];
        text += &format!("{short:<12}{:<10}{n} of {n_live}\n", state(*of));
    }
    for (id, why) in lacking {
        text += &format!("{} lacks the newest: {why}\n", secrets.label(id));
    }
    text.extend(secrets.old_secret_notice().map(|notice| notice + "\n"));
    for id in secrets.keyring.iter().flat_map(|keyring| &keyring.excluded) {
        text += &format!("{} is shut out\n", secrets.label(id));
    }
    for operator in &secrets.operators {
        text += &format!("trusted operator: {operator}\n");
    }
    text
}

#[derive(Serialize)]
struct Document<'a> {
    format_version: &'static str,
    generated_at: String,
    tool: Tool,
    topic: &'a str,
    secrets: Vec<SecretInfo>,
    nodes: Vec<NodeInfo<'a>>,
    excluded: Vec<String>,
    operators: Vec<String>,
}

#[derive(Serialize)]
struct SecretInfo {
    network_tag: String,
    state: &'static str,
}

#[derive(Serialize)]
struct NodeInfo<'a> {
    node_id: String,
    name: Option<&'a str>,
    /// Empty if the node is gone.
    network_tags: Vec<String>,
    /// The reason why it lacks the newest secret.
    lacks_newest: Option<&'a str>,
}

fn to_json(secrets: &Secrets, lacking: &[(PublicKey, String)]) -> Result<String> {
    let reason = |id: &PublicKey| lacking.iter().find(|(it, _)| it == id).map(|(_, why)| &**why);
    let nodes = secrets.members.iter().map(|(id, member)| NodeInfo {
        node_id: id.to_string(),
        name: member.name.as_deref(),
        network_tags: member.networks.iter().map(ToString::to_string).collect(),
        lacks_newest: reason(id),
    });
    let infos = secrets.networks.iter();
    let excluded = secrets.keyring.iter().flat_map(|keyring| &keyring.excluded);
    let document = Document {
        format_version: FORMAT_VERSION,
        generated_at: generated_at(SystemTime::now()),
        tool: TOOL,
        topic: secrets.newest().topic(),
        secrets: infos
            .map(|(it, of)| SecretInfo { network_tag: it.tag().to_string(), state: state(*of) })
            .collect(),
        nodes: nodes.collect(),
        excluded: excluded.map(ToString::to_string).collect(),
        operators: secrets.operators.iter().map(ToString::to_string).collect(),
    };
    let json = serde_json::to_string_pretty(&document)?;
    Ok(id_render::sanitize::json(&json).into_owned())
}
