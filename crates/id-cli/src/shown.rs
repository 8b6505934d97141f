//! This machine's node, for a user who may not read its secret.

use id_client::{AskError, Client, iroh::EndpointAddr};
use id_render::sanitize;
use id_settings::system_service::ROOT;

use crate::{exit::CliError, local_node::LocalNode};

/// A node that this user reaches as a guest.
#[derive(Debug)]
pub(crate) struct ShownNode {
    local: LocalNode,
    pub(crate) addr: EndpointAddr,
    pub(crate) topic: String,
}

impl ShownNode {
    /// Returns the node if `local` runs in a private network whose secret this user may not read.
    /// Fails if it serves no HTTP, because it then has no guests.
    pub(crate) fn of(local: &LocalNode) -> Result<Option<Self>, CliError> {
        let Some(runtime) = local.runtime.as_ref().filter(|_| local.network().is_none()) else {
            return Ok(None);
        };
        let topic = runtime.topic.clone();
        if runtime.http.is_none() {
            return Err(CliError::usage(format!(
                "you may not read the secret of this machine's node (topic `{topic}`), and it \
                 serves no HTTP"
            ))
            .with_hint(format!("run this as {ROOT}, or give --topic and --topic-secret-file")));
        }
        Ok(Some(Self { local: local.clone(), addr: runtime.endpoint_addr(), topic }))
    }

    /// Returns the error for an `option` that would dial other nodes.
    pub(crate) fn cannot_dial(&self, option: &str) -> CliError {
        CliError::usage(format!(
            "{option} dials other nodes, which needs the secret of `{}`, and you may not read it",
            self.topic
        ))
        .with_hint(format!(
            "omit that option, run this as {ROOT}, or give --topic and --topic-secret-file"
        ))
    }

    pub(crate) async fn client(&self) -> Result<Client, CliError> {
        self.local.guest_client().await.map_err(unreadable)
    }
}

/// Returns the error for a request through the node's socket that has failed.
pub(crate) fn unreadable(error: AskError) -> CliError {
    let why = sanitize::text(&error.message);
    CliError::no_source(format!("cannot read this machine's node: {why}"))
        .with_hint("check that the node runs, and restart it if it is of an earlier release")
}
