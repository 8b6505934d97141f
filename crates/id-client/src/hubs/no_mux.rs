//! A stub of the multiplexer for browsers, which cannot listen on a port. There, iroh connects to
//! the hubs' own URLs.

use std::{io, sync::Arc, time::Duration};

use id_proto::{
    hub::Hub,
    iroh_base::{PublicKey, SecretKey},
};
use iroh::endpoint::Builder;
use tokio::sync::watch;

use super::{Hubs, Login};

#[derive(Debug)]
pub(super) enum Proxy {}

#[derive(Debug)]
pub(super) enum Mux {}

impl Proxy {
    pub(super) fn bind() -> io::Result<Self> {
        Err(io::ErrorKind::Unsupported.into())
    }

    pub(super) fn apply(&self, _: Builder) -> Builder {
        match *self {}
    }

    pub(super) fn is_named_in(&self, _: &str) -> bool {
        match *self {}
    }
}

impl Mux {
    pub(super) fn start(proxy: Proxy, _: SecretKey, _: Hubs) -> io::Result<Arc<Self>> {
        match proxy {}
    }

    pub(super) fn connect(&self, _: &[Hub]) {}

    pub(super) fn retry(&self, _: &Hub) {}

    pub(super) fn carriers(&self, _: &PublicKey) -> Vec<Hub> {
        match *self {}
    }

    pub(super) fn may_reach(&self, _: &PublicKey) -> bool {
        match *self {}
    }

    pub(super) async fn hears(&self, _: PublicKey, _: Duration) -> bool {
        match *self {}
    }

    pub(super) fn logins(&self) -> Vec<(Hub, Login)> {
        match *self {}
    }

    pub(super) fn login_changes(&self) -> watch::Receiver<()> {
        match *self {}
    }
}
