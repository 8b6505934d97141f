//! Connections to peers.

use std::sync::Arc;

use id_ffi::connection as ffi;
use napi_derive::napi;

use crate::{
    call::Call,
    stream::{RecvStream, SendStream},
};

/// A QUIC connection. See [`ffi::Connection`] for the methods.
#[napi]
pub struct Connection(pub(crate) Arc<ffi::Connection>);

#[napi]
#[allow(missing_docs, reason = "documented in id-ffi")]
impl Connection {
    #[napi]
    pub fn peer(&self) -> String {
        self.0.peer()
    }

    #[napi]
    pub fn protocol(&self) -> String {
        self.0.protocol()
    }

    #[napi]
    pub fn open_bi(&self) -> Call {
        let connection = self.0.clone();
        Call::new(async move { connection.open_bi().await.map(halves) })
    }

    #[napi]
    pub fn accept_bi(&self) -> Call {
        let connection = self.0.clone();
        Call::new(async move { connection.accept_bi().await.map(halves) })
    }

    #[napi]
    pub fn open_uni(&self) -> Call {
        let connection = self.0.clone();
        Call::new(async move { connection.open_uni().await.map(SendStream) })
    }

    #[napi]
    pub fn accept_uni(&self) -> Call {
        let connection = self.0.clone();
        Call::new(async move { connection.accept_uni().await.map(RecvStream) })
    }

    #[napi]
    pub fn closed(&self) -> Call {
        let connection = self.0.clone();
        Call::new(async move { Ok(connection.closed().await) })
    }

    #[napi]
    pub fn close(&self, code: u32, reason: String) {
        self.0.close(code, reason);
    }
}

fn halves(stream: ffi::BiStream) -> (SendStream, RecvStream) {
    (SendStream(stream.send), RecvStream(stream.recv))
}
