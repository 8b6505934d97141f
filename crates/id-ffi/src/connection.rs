//! Connections to peers.

use std::sync::Arc;

use iroh::endpoint::{self, VarInt};

use crate::{
    error::Result,
    process::run,
    stream::{RecvStream, SendStream},
};

/// A QUIC connection to a peer.
#[derive(Debug, uniffi::Object)]
pub struct Connection(pub(crate) endpoint::Connection);

impl From<endpoint::Connection> for Connection {
    fn from(connection: endpoint::Connection) -> Self {
        Self(connection)
    }
}

/// Both halves of a bidirectional stream.
#[derive(Debug, uniffi::Record)]
pub struct BiStream {
    /// The sending half.
    pub send: Arc<SendStream>,
    /// The receiving half.
    pub recv: Arc<RecvStream>,
}

impl From<(endpoint::SendStream, endpoint::RecvStream)> for BiStream {
    fn from((send, recv): (endpoint::SendStream, endpoint::RecvStream)) -> Self {
        Self { send: Arc::new(send.into()), recv: Arc::new(recv.into()) }
    }
}

#[uniffi::export]
impl Connection {
    /// Returns the peer's authenticated node id.
    pub fn peer(&self) -> String {
        self.0.remote_id().to_string()
    }

    /// Returns the negotiated ALPN protocol.
    pub fn protocol(&self) -> String {
        String::from_utf8_lossy(self.0.alpn()).into_owned()
    }

    /// Opens a bidirectional stream. The peer sees it after the first write. Waits while 100 are
    /// open.
    pub async fn open_bi(&self) -> Result<BiStream> {
        Ok(run(self.0.open_bi()).await?.into())
    }

    /// Accepts the next bidirectional stream.
    pub async fn accept_bi(&self) -> Result<BiStream> {
        Ok(run(self.0.accept_bi()).await?.into())
    }

    /// Opens a unidirectional stream. Waits while 100 are open.
    pub async fn open_uni(&self) -> Result<Arc<SendStream>> {
        Ok(Arc::new(run(self.0.open_uni()).await?.into()))
    }

    /// Accepts the next unidirectional stream.
    pub async fn accept_uni(&self) -> Result<Arc<RecvStream>> {
        Ok(Arc::new(run(self.0.accept_uni()).await?.into()))
    }

    /// Waits until the connection is closed, and returns the reason.
    pub async fn closed(&self) -> String {
        run(self.0.closed()).await.to_string()
    }

    /// Closes the connection immediately with a code and reason. Undelivered data is lost. Kotlin's
    /// `close` without arguments is a different method.
    pub fn close(&self, code: u32, reason: String) {
        self.0.close(VarInt::from_u32(code), reason.as_bytes());
    }
}
