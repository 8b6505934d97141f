//! An irpc transport over iroh connections.
//!
//! `irpc-iroh` has an equivalent, but would enable iroh's default features for the whole program.

use std::{fmt, future::ready};

use futures::{FutureExt, future::BoxFuture};
use iroh::endpoint::{Connection, ConnectionState, RecvStream, SendStream};
use irpc::{RequestError, rpc::RemoteConnection};

/// An iroh connection as an irpc [`RemoteConnection`].
pub(super) struct IrpcConnection<S: ConnectionState>(pub(super) Connection<S>);

impl<S> RemoteConnection for IrpcConnection<S>
where
    S: ConnectionState + Send + Sync + 'static,
    Connection<S>: Clone + Send + Sync,
{
    fn clone_boxed(&self) -> Box<dyn RemoteConnection> {
        Box::new(Self(self.0.clone()))
    }

    fn open_bi(&self) -> BoxFuture<'static, Result<(SendStream, RecvStream), RequestError>> {
        let connection = self.0.clone();
        async move { Ok(connection.open_bi().await?) }.boxed()
    }

    /// Returns `false`: callers that use 0-RTT check for rejection themselves.
    fn zero_rtt_rejected(&self) -> BoxFuture<'static, bool> {
        ready(false).boxed()
    }
}

impl<S: ConnectionState> fmt::Debug for IrpcConnection<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("IrpcConnection")
    }
}
