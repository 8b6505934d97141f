//! Peers that are given by name, by id prefix or by bare id.

use std::time::Duration;

use id_client::id_proto::PeerRef;
use id_discovery::daemon::InviteState;

use crate::{
    clock::unix_now,
    context::CommandContext,
    exit::CliError,
    known::{Known, Purpose, is_called, with_hint},
    local_node::LocalNode,
};

/// Timeout of the query to the local node.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The nodes that a command may name: those of a session's last `peers`, and those of this
/// machine's node.
pub(super) struct Names<'a> {
    purpose: Purpose,
    ctx: &'a CommandContext,
    /// The result of the query to this machine's node, once it has been made.
    local: Option<Option<Known>>,
}

impl<'a> Names<'a> {
    pub(super) fn new(purpose: Purpose, ctx: &'a CommandContext) -> Self {
        Self { purpose, ctx, local: None }
    }

    /// Returns the node called `name`. Fails if several are, or if only an open invitation is.
    pub(super) async fn find(&mut self, name: &str) -> Result<Option<PeerRef>, CliError> {
        let purpose = self.purpose;
        // The last `peers` found only live nodes.
        if [Purpose::Query, Purpose::Transfer].contains(&purpose)
            && let Some(found) = self.ctx.listed().and_then(|it| it.find(name, purpose))
        {
            return found.map(Some);
        }
        if self.local.is_none() {
            self.local = Some(ask(self.ctx).await);
        }
        let Some(Some(known)) = &self.local else { return Ok(None) };
        if purpose == Purpose::Diagnose
            && let Ok(ip) = name.parse()
            && let Some(peer) = known.0.find_at(ip).map_err(with_hint)?
        {
            return Ok(Some(peer));
        }
        let found = known.find(name, purpose);
        if found.is_none() && purpose == Purpose::Authorize && self.is_invited(name) {
            let error = CliError::usage(format!("`{name}` is invited, but has not joined yet"));
            let hint = format!("withdraw its invitation with `id-cli revoke --invitation {name}`");
            return Err(error.with_hint(hint));
        }
        found.transpose()
    }

    /// Returns the error for a name that [`Self::find`] has not found, and that is no node for
    /// the reason `why`.
    pub(super) fn unknown(&self, name: &str, why: &str) -> CliError {
        match self.local {
            Some(Some(_)) => CliError::usage(format!("this machine's node knows no `{name}`"))
                .with_hint(
                    "`id-cli peers` lists the known names; or give a node id, id@ip:port or a ticket",
                ),
            _ if self.ctx.local().addr().is_none() && LocalNode::foreign().is_some() => CliError::usage(why).with_hint(
                "to name a peer, you need the right to read the data directory of this machine's \
                 node: run this as its user, or give its --data-dir",
            ),
            _ => CliError::usage(why).with_hint(crate::usage::NODE_HINT),
        }
    }

    /// Returns whether an open invitation has this name.
    fn is_invited(&self, name: &str) -> bool {
        let roster = self.ctx.local().roster();
        let mut invitations = roster.iter().flat_map(|it| it.invitations());
        invitations.any(|(key, it)| {
            it.state(unix_now()) == InviteState::Open
                && is_called(&key.to_string(), it.name.as_deref(), name)
        })
    }
}

/// Queries this machine's node for the nodes that it knows.
async fn ask(ctx: &CommandContext) -> Option<Known> {
    let local = ctx.local();
    local.network()?;
    let directory = local.target().directory(TIMEOUT, |_| ctx.local_endpoint()).await;
    let mut known = Known(directory.ok()?);
    known.add_listed(local.roster().as_ref(), &local.keyring_ids());
    Some(known)
}
