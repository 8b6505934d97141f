//! `secret`: rotates the secret of a private network, and shows its progress.

mod status;

use std::{
    collections::BTreeSet,
    io::{Write, stdout},
    path::Path,
};

use anyhow::{Context, Result};
use futures::future::join_all;
use id_client::id_proto::{Exclusion, Network, SecretChange, SecretState, iroh_base::PublicKey};
use id_discovery::daemon::{is_weak_secret, read_secret};
use tokio::time::{Instant, sleep};

use self::status::{to_json, to_text};
use super::{
    operator::{Operator, POLL_INTERVAL, Secrets, confirm, ids, only},
    roster::revoke_all_but,
};
use crate::{
    cli::{SecretArgs, SecretExcludeArgs, SecretStep},
    context::CommandContext,
    exit::{CliError, Exit},
    stderr as messages,
};

pub(crate) async fn run(args: SecretArgs, ctx: &CommandContext) -> Result<Exit> {
    let mut operator = Operator::connect(args.step.common(), ctx).await?;
    match args.step {
        SecretStep::Status(args) => operator.status(args.json).await,
        SecretStep::Show(_) => {
            let secrets = operator.ask().await?;
            let used = secrets.networks.iter().find(|(_, state)| *state == SecretState::Used);
            let secret = used.map(|(network, _)| network.invitation().secret);
            writeln!(stdout(), "{}", secret.unwrap_or_default())?;
            Ok(Exit::Ok)
        }
        SecretStep::Add(args) => {
            operator.add(args.new_secret_file.as_deref()).await?;
            let exit = operator.wait_for_new_secret(None).await?;
            if exit == Exit::Ok {
                messages::note("next: `id-cli secret use` puts the new secret into tickets");
            }
            Ok(exit)
        }
        SecretStep::Use(_) => {
            operator.check_followers(&operator.ask_during_change().await?).await?;
            operator.change_secrets(SecretChange::Use).await?;
            messages::note("tickets carry the new secret; the old one still works");
            messages::note(
                "next: `id-cli secret remove`, once `id-cli secret status` shows that all nodes \
                 have the new one",
            );
            Ok(Exit::Ok)
        }
        SecretStep::Remove(args) => operator.remove(args.yes).await,
        SecretStep::Exclude(args) => operator.exclude(args).await,
    }
}

impl Operator {
    /// Adds the secret in `file`, or else a random one unless an unused one is pending.
    async fn add(&mut self, file: Option<&Path>) -> Result<()> {
        let secret = file.map(|file| {
            read_secret(file).with_context(|| format!("--new-secret-file {}", file.display()))
        });
        let secret = secret.transpose()?;
        if secret.as_deref().is_some_and(is_weak_secret) {
            messages::warning("that secret is weak: it can be guessed offline from any ticket");
        }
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
        Ok(self.change_secrets(SecretChange::Add(secret)).await?)
    }

    async fn status(&self, is_json: bool) -> Result<Exit> {
        let secrets = self.ask_all().await?;
        let lacking = secrets.reasons(&self.client, &secrets).await;
        match is_json {
            true => writeln!(stdout(), "{}", to_json(&secrets, &lacking)?)?,
            false => stdout().write_all(to_text(&secrets, &lacking).as_bytes())?,
        }
        let exit = secrets.report_unfinished();
        Ok(if lacking.is_empty() { exit } else { Exit::Unmet })
    }

    async fn remove(&mut self, is_sure: bool) -> Result<Exit> {
        let secrets = self.ask_during_change().await?;
        let is_abandoned = !secrets.is_newest_used() && !secrets.is_compromised();
        // A machine that no other follows may still abandon its own change.
        if !is_abandoned || secrets.keyring.as_ref().is_some_and(|it| it.operator != self.key) {
            self.check_followers(&secrets).await?;
        }
        if is_abandoned {
            if !is_sure {
                messages::warning(
                    "this discards the new secret; to remove the old one, run `id-cli secret use` \
                     first",
                );
                confirm("Discard the new secret and keep the old one?")?;
            }
            self.change_secrets(SecretChange::Remove).await?;
            messages::note("the new secret is discarded");
            return Ok(Exit::Ok);
        }
        let secrets = if is_sure { secrets } else { self.with_confirmations(secrets).await? };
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
            "the old secret is removed; nodes that are gone receive the new one when they return",
        );
        Ok(Exit::Ok)
    }

    /// Removes the old secrets, and waits until this machine's node no longer accepts them.
    async fn remove_old(&mut self) -> Result<()> {
        let old = self.network.clone();
        self.change_secrets(SecretChange::Remove).await?;
        let used = self.network.tag();
        let old: Vec<_> =
            old.accepted().iter().chain([&old]).filter(|it| it.tag() != used).collect();
        let deadline = Instant::now() + self.timeout;
        while Instant::now() < deadline {
            let is_removed = old.iter().map(async |network| {
                let client = self.client.clone().with_network(only(network));
                match client.status(self.node.clone()).await {
                    Ok(status) => status.counters.contains(&("secret_removed".to_owned(), 1)),
                    Err(error) => error.kind == id_client::FailKind::NotMember,
                }
            });
            if join_all(is_removed).await.into_iter().all(|it| it) {
                return Ok(());
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Queries the node, and fails unless it accepts several secrets.
    async fn ask_during_change(&self) -> Result<Secrets> {
        let secrets = self.ask().await?;
        match secrets.networks.len() {
            1 => Err(CliError::failure("no other secret is accepted: add one first").into()),
            _ => Ok(secrets),
        }
    }

    /// Fails if the next step would affect only this node, and so isolate it.
    async fn check_followers(&self, secrets: &Secrets) -> Result<()> {
        self.check_trust(secrets, &secrets.members.keys().copied().collect()).await.map(drop)
    }

    async fn exclude(&mut self, args: SecretExcludeArgs) -> Result<Exit> {
        let (excluded, kept) = (ids(&args.nodes), ids(&args.keep));
        if self.roster().is_ok() {
            if !args.operator.is_empty() {
                let error = CliError::usage("with a roster, operators are machines, not keys");
                return Err(error.with_hint("omit --operator").into());
            }
            return revoke_all_but(self, excluded, &kept, !args.yes).await;
        }
        if args.operator.contains(&self.key) {
            return Err(CliError::usage("--operator: that is this machine's own key").into());
        }
        let secrets = self.ask().await?;
        let all: BTreeSet<_> =
            secrets.members.keys().filter(|id| !secrets.is_revoked(id)).copied().collect();
        let members = if kept.is_empty() { &all - &excluded } else { &kept - &excluded };
        let distrusting = self.check_trust(&secrets, &members).await?;
        let is_named = |id: &PublicKey| members.contains(id) || excluded.contains(id);
        if let Some(names) = secrets.names(|id, _| !is_named(id) && *id != self.node.id) {
            messages::warning(&format!("not kept, and left behind in the old network: {names}"));
        }
        self.warn_of_last_hub(&secrets, |id| !members.contains(id) && *id != self.node.id);
        if !args.yes {
            messages::note("these nodes will receive the new secret:");
            secrets.describe(&members, &distrusting).iter().for_each(|line| messages::note(line));
            if kept.is_empty() {
                messages::note(
                    "an attacker with the secret may have added some of them; list yours with \
                     `--keep`",
                );
            }
            confirm("Are all of them yours?")?;
        }
        let keys = excluded.iter().chain(&args.operator).copied().collect();
        self.change_secrets(SecretChange::Exclude(Exclusion::new(&keys, &members))).await?;
        // The old secret now serves only members, so local commands need the new one.
        self.change_secrets(SecretChange::Use).await?;
        let exit = self.wait_for_new_secret(None).await?;
        if exit != Exit::Ok {
            messages::warning(
                "nodes that lack the new secret stay in the old network, with the revoked nodes",
            );
        }
        self.remove_old().await?;
        let names: Vec<_> = excluded.iter().map(|id| secrets.label(id)).collect();
        messages::note(&format!("revoked: {}", names.join(", ")));
        let node = excluded.first().map(|id| id.fmt_short().to_string()).unwrap_or_default();
        self.warn_of_operator_keys(&(&secrets.operators - &keys), &node);
        let unfinished = self.ask().await?.report_unfinished();
        Ok(if exit == Exit::Ok { unfinished } else { exit })
    }

    /// Names the trust that an exclusion cannot end, because only a roster ties keys to machines.
    fn warn_of_operator_keys(&self, trusted: &BTreeSet<PublicKey>, node: &str) {
        for key in trusted.iter().filter(|key| **key != self.key) {
            messages::warning(&format!(
                "the key {key} is still trusted; if the revoked machine has it, run \
                 `id-cli secret exclude {node} --operator KEY`"
            ));
        }
        messages::note(
            "machines that joined with a revoked one's ticket still trust its key; a roster \
             ends that: `id-cli members adopt`",
        );
    }
}
