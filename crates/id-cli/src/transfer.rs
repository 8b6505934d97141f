//! A blob on its way, by iroh-blobs: what is there already isn't sent again, and what comes is checked
//! against its hash as it comes.

mod fetch;
mod meter;
mod push;
mod stream;

use std::{fmt, future::Future, sync::Arc, time::Duration};

use anyhow::Result;
use id_client::iroh::{Endpoint, EndpointAddr, endpoint::Connection};
use tokio::{sync::Mutex, time::timeout};

pub(crate) use self::{
    fetch::{fetch, holds, is_part},
    meter::Meter,
    push::Uploads,
    stream::stream,
};
use crate::{
    exit::{CliError, Exit},
    output::short_id,
};

/// A node on the other end. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) addr: EndpointAddr,
    endpoint: Endpoint,
    /// How long it may be silent.
    silence: Duration,
    /// The last one, which all blobs share.
    connection: Arc<Mutex<Option<Connection>>>,
}

impl Peer {
    pub(crate) fn new(endpoint: Endpoint, addr: EndpointAddr, silence: Duration) -> Self {
        Self { addr, endpoint, silence, connection: Arc::default() }
    }

    /// An open connection: the node closes one on which nothing was asked for a while.
    async fn connection(&self) -> Result<Connection> {
        let mut last = self.connection.lock().await;
        if let Some(connection) = last.as_ref().filter(|it| it.close_reason().is_none()) {
            return Ok(connection.clone());
        }
        let connecting = id_client::connect(
            &self.endpoint,
            self.addr.clone(),
            iroh_blobs::ALPN,
            Default::default(),
        );
        let connected = self.patiently(connecting).await?;
        let connection =
            connected.map_err(|error| self.failed("can't be reached for blobs", &error))?;
        Ok(last.insert(connection).clone())
    }

    /// The outcome of what should show some progress within a while.
    async fn patiently<T>(&self, step: impl Future<Output = T>) -> Result<T> {
        let silent = |_| {
            let secs = self.silence.as_secs_f64();
            self.failed("timed out", &format_args!("no data for {secs} s"))
        };
        Ok(timeout(self.silence, step).await.map_err(silent)?)
    }

    /// An end for which this node is to blame, or the way to it.
    fn failed(&self, what: &str, cause: &dyn fmt::Display) -> CliError {
        let id = self.addr.id.to_string();
        let message = format!("{} {what}: {cause}", short_id(&id));
        let stop = CliError { exit: Exit::Failure, message, hint: None };
        stop.with_hint("repeat the command to resume the transfer")
    }
}

/// An end for which this machine is to blame.
fn here(what: &str, cause: impl fmt::Display) -> anyhow::Error {
    anyhow::anyhow!("{what}: {cause}")
}
