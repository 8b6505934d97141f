//! Blob transfer through iroh-blobs. Transfers resume, and data is verified as it arrives.

mod fetch;
mod file_system;
mod meter;
#[cfg_attr(not(unix), path = "transfer/no_permissions.rs")]
mod permissions;
mod push;
mod stream;

use std::{fmt, future::Future, sync::Arc, time::Duration};

use anyhow::Result;
use id_client::iroh::{Endpoint, EndpointAddr, endpoint::Connection};
use tokio::{sync::Mutex, time::timeout};

pub(crate) use self::{
    fetch::{Destination, fetch, holds, is_part, restore_mode},
    meter::Meter,
    permissions::mode_to_store,
    push::{FAILED_HINT, FULL_HINT, Uploads},
    stream::stream,
};
use crate::{
    exit::{CliError, Exit},
    output::short_id,
};

/// The remote node of a transfer. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Peer {
    pub(crate) addr: EndpointAddr,
    endpoint: Endpoint,
    /// The inactivity timeout.
    silence: Duration,
    /// The current connection, shared by all blobs.
    connection: Arc<Mutex<Option<Connection>>>,
}

impl Peer {
    pub(crate) fn new(endpoint: Endpoint, addr: EndpointAddr, silence: Duration) -> Self {
        Self { addr, endpoint, silence, connection: Arc::default() }
    }

    /// Returns an open connection, reconnecting if the node has closed an idle one.
    async fn connection(&self) -> Result<Connection> {
        let mut last = self.connection.lock().await;
        if let Some(connection) = last.as_ref().filter(|it| it.close_reason().is_none()) {
            return Ok(connection.clone());
        }
        let connecting = id_client::internals::connect(
            &self.endpoint,
            self.addr.clone(),
            iroh_blobs::ALPN,
            Default::default(),
        );
        let connected = self.with_timeout(connecting).await?;
        let connection =
            connected.map_err(|error| self.failed("can't be reached for blobs", &error))?;
        Ok(last.insert(connection).clone())
    }

    /// Awaits `step` within the inactivity timeout.
    async fn with_timeout<T>(&self, step: impl Future<Output = T>) -> Result<T> {
        let silent = |_| {
            let secs = self.silence.as_secs_f64();
            self.failed("timed out", &format_args!("no data for {secs} s"))
        };
        Ok(timeout(self.silence, step).await.map_err(silent)?)
    }

    /// Builds the error for a failure of the node or the path.
    fn failed(&self, what: &str, cause: &dyn fmt::Display) -> CliError {
        let id = self.addr.id.to_string();
        let message = format!("{} {what}: {cause}", short_id(&id));
        let stop = CliError { exit: Exit::Failure, message, hint: None };
        stop.with_hint("repeat the command to resume the transfer")
    }
}

/// Builds the error for a local failure.
fn here(what: &str, cause: impl fmt::Display) -> anyhow::Error {
    anyhow::anyhow!("{what}: {cause}")
}
