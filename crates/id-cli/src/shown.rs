//! This machine's node as its HTTP server shows it, for a user who may not read its secret.

use std::{net::SocketAddr, time::Duration};

use anyhow::{Context, Result, ensure};
use hyper::StatusCode;
use id_client::id_proto::iroh_base::{PublicKey, SecretKey};
use id_node::{shown, system_service::ROOT};
use id_render::{NodeListing, sanitize};
use serde::de::DeserializeOwned;
use tokio::time::{sleep, timeout};

use crate::{exit::CliError, http, local_node::LocalNode};

/// Delay before a request is repeated that the server had no room for. Origin: it has made the
/// request wait for two seconds already.
const BUSY_DELAY: Duration = Duration::from_millis(100);

/// A reader of the node's signed responses.
#[derive(Debug)]
pub(crate) struct ShownNode {
    pub(crate) id: PublicKey,
    pub(crate) topic: String,
    pub(crate) http: SocketAddr,
}

impl ShownNode {
    /// Returns a reader if `local` runs in a private network whose secret this user may not read.
    /// Fails if that node serves no HTTP.
    pub(crate) fn of(local: &LocalNode) -> Result<Option<Self>, CliError> {
        let Some(runtime) = local.runtime.as_ref().filter(|_| local.network().is_none()) else {
            return Ok(None);
        };
        let topic = runtime.topic.clone();
        let http = runtime.http.ok_or_else(|| without_secret(&topic, "it serves no HTTP"))?;
        Ok(Some(Self { id: runtime.node_id, topic, http }))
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

    pub(crate) async fn peers(&self, time: Duration) -> Result<NodeListing> {
        self.read(shown::PEERS_PATH, time).await
    }

    pub(crate) async fn status(&self, time: Duration) -> Result<shown::Status> {
        self.read(shown::STATUS_PATH, time).await
    }

    pub(crate) async fn services(&self, time: Duration) -> Result<shown::Services> {
        self.read(shown::SERVICES_PATH, time).await
    }

    async fn read<T: DeserializeOwned>(&self, path: &str, time: Duration) -> Result<T> {
        let read = timeout(time, self.read_signed(path, time)).await;
        match read.ok().context("it does not respond").flatten() {
            Ok(value) => Ok(value),
            Err(error) => {
                let why = sanitize::text(&format!("{error:#}")).into_owned();
                let message = format!("cannot read this machine's node at {}: {why}", self.http);
                Err(CliError::no_source(message).with_hint("check that the node runs").into())
            }
        }
    }

    async fn read_signed<T: DeserializeOwned>(&self, path: &str, time: Duration) -> Result<T> {
        // A new key's id is a random number that nobody has seen.
        let target = format!("{path}?challenge={}", SecretKey::generate().public());
        let mut response = loop {
            let response = http::get(self.http, &target, time).await?;
            match response.status {
                StatusCode::SERVICE_UNAVAILABLE => sleep(BUSY_DELAY).await,
                _ => break response.successful()?,
            }
        };
        let body = response.document(time).await?;
        let signature = response.headers.get(shown::SIGNATURE_HEADER);
        ensure!(
            signature.is_some_and(|it| shown::verify(&self.id, &target, &body, it.as_bytes())),
            "the response lacks the node's signature, so another program has that port"
        );
        serde_json::from_slice(&body).context("invalid response")
    }
}

/// Returns the error for a node that shows nothing to this user.
fn without_secret(topic: &str, why: &str) -> CliError {
    CliError::usage(format!(
        "you may not read the secret of this machine's node (topic `{topic}`), and {why}"
    ))
    .with_hint(format!("run this as {ROOT}, or give --topic and --topic-secret-file"))
}
