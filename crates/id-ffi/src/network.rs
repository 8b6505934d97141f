//! Selects the network from the name, the secret, an invitation and the data directory.

use id_discovery::{
    BootstrapList, DataDir, Invitation, Network,
    daemon::{
        data_dir::{last_network, pending_enrolment},
        text::{ambiguity, seen},
    },
};

use crate::{
    error::{Result, failed, invalid},
    settings::Settings,
};

/// The way in which a node gets into its network.
#[derive(Debug)]
pub(crate) enum Entry {
    /// By the configured name and secret.
    Named(Network),
    /// By the secret that its data directory has kept.
    Resumed(Network),
    /// By an invitation, which must be for the network `name` if that is set.
    Invited { invitation: Invitation, name: Option<String> },
}

impl Entry {
    /// Returns the entry that `settings` select, and the bootstrap peers.
    pub(crate) fn of(settings: &Settings, dir: Option<&DataDir>) -> Result<(Self, BootstrapList)> {
        if settings.network.as_ref().is_some_and(|name| name.parse::<Invitation>().is_ok()) {
            return Err(invalid(
                "invalid network: expected a name; pass invitations as `invitation`",
            ));
        }
        let name = settings.network.as_deref().map(|it| normalize("network", it)).transpose()?;
        let secret = settings.secret.as_deref().map(|it| normalize("secret", it)).transpose()?;
        let (invitation, peers) = split_invitation(settings)?;
        let entry = match (invitation, name, secret) {
            (Some(invitation), name, secret) => Self::invited(invitation, name, secret)?,
            (None, Some(name), Some(secret)) => {
                Self::Named(Network::derive(&name, &secret).map_err(invalid)?)
            }
            (None, None, Some(_)) => return Err(invalid("a secret needs the name of its network")),
            (None, name, None) => {
                let entry = Self::without_secret(name, dir)?;
                if !entry.is_managed() {
                    check_open_on_purpose(settings, dir)?;
                }
                entry
            }
        };
        if let Some((dir, network)) = dir.zip(entry.configured_network())
            && dir.has_foreign_belongings(network, &[]).map_err(failed)?
        {
            return Err(invalid(
                "the data directory has the files or settings of another private network: pass \
                 that network's secret, or use another directory",
            ));
        }
        Ok((entry, peers))
    }

    /// Returns the network that the settings name. An invitation to a roster names none, and its
    /// redemption sets another network's files aside.
    fn configured_network(&self) -> Option<&Network> {
        match self {
            Self::Named(network) => Some(network),
            Self::Invited { invitation, .. } => invitation.network(),
            Self::Resumed(_) => None,
        }
    }

    /// Returns whether the node was invited, now or in an earlier run, and so uses the network's hubs.
    pub(crate) fn is_managed(&self) -> bool {
        !matches!(self, Self::Named(_))
    }

    fn invited(
        invitation: Invitation,
        name: Option<String>,
        secret: Option<String>,
    ) -> Result<Self> {
        let Some(secret) = secret else { return Ok(Self::Invited { invitation, name }) };
        let is_its_secret = invitation.network().is_some_and(|network| {
            Network::derive(network.topic(), &secret).is_ok_and(|it| it.tag() == network.tag())
        });
        match is_its_secret {
            true => Ok(Self::Invited { invitation, name }),
            false => {
                Err(invalid("the secret conflicts with the invitation: pass only one of them"))
            }
        }
    }

    /// Never moves a data directory from a private network to an open one.
    fn without_secret(name: Option<String>, dir: Option<&DataDir>) -> Result<Self> {
        let last = dir.map(|dir| last_network(dir.path())).transpose().map_err(failed)?;
        let last = last.flatten().map(|names| names.network()).transpose().map_err(failed)?;
        match (name, last) {
            (name, Some(last)) if last.is_private() => match name {
                Some(name) if name != last.topic() => Err(invalid(format!(
                    "the data directory belongs to the private network {:?}: pass a secret for \
                     {name:?}, or use another directory",
                    last.topic()
                ))),
                _ => Ok(Self::Resumed(last)),
            },
            (Some(name), _) => Ok(Self::Named(Network::open(&name).map_err(invalid)?)),
            (None, Some(last)) => Ok(Self::Named(last)),
            (None, None) => Err(invalid("expected the name of a network, or an invitation")),
        }
    }
}

/// Fails if a node without a secret was meant to be private, as when a variable is unset.
fn check_open_on_purpose(settings: &Settings, dir: Option<&DataDir>) -> Result<()> {
    if let Some(file) = dir.and_then(|dir| pending_enrolment(dir.path())) {
        return Err(invalid(format!(
            "a join has failed on this data directory: pass an invitation, or delete {} to enter an open network",
            file.display()
        )));
    }
    match settings.requires_secret {
        true => Err(invalid(
            "the secret or invitation is unset, so anybody can become a member: pass one, or omit \
             both arguments for an open network",
        )),
        false => Ok(()),
    }
}

/// Returns the invitation, which may be the first one among the peers, and the remaining peers.
///
/// Beside a secret, a ticket among the peers only names peers, even if it has another secret.
fn split_invitation(settings: &Settings) -> Result<(Option<Invitation>, BootstrapList)> {
    let given = settings.invitation.as_deref().map(str::parse::<Invitation>).transpose();
    let mut invitation = given.map_err(|error| invalid(format!("invalid invitation: {error}")))?;
    let mut peers = Vec::new();
    for item in settings.peers.iter().flat_map(|list| list.split(',')) {
        match item.parse() {
            Ok(found) if invitation.is_none() && settings.secret.is_none() => {
                invitation = Some(found)
            }
            _ => peers.push(item),
        }
    }
    Ok((invitation, peers.join(",").parse().map_err(invalid)?))
}

/// Normalizes a network name or secret as `id-node` does, and rejects ambiguous text.
fn normalize(what: &str, text: &str) -> Result<String> {
    let text = seen(text);
    match ambiguity(&text) {
        Some(why) => Err(invalid(format!("invalid {what}: {why}"))),
        None => Ok(text),
    }
}
