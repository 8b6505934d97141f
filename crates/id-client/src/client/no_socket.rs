//! The stand-in for the socket of this machine's node, which a browser cannot reach.

use std::convert::Infallible;

use id_proto::{MetaRequest, iroh_base::PublicKey};

use crate::AskError;

#[derive(Debug, Clone)]
#[allow(dead_code, reason = "no value of it exists")]
pub(crate) struct Socket(Infallible);

impl Socket {
    pub(crate) fn node(&self) -> PublicKey {
        match self.0 {}
    }

    pub(crate) fn caller(&self) -> PublicKey {
        match self.0 {}
    }

    pub(crate) fn is_guest(&self) -> bool {
        match self.0 {}
    }

    pub(crate) async fn greet(&self) -> Result<(), AskError> {
        match self.0 {}
    }

    pub(crate) async fn send(&self, _: &MetaRequest) -> Result<tokio::io::Empty, AskError> {
        match self.0 {}
    }
}
