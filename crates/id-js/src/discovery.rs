//! The node.

use std::{sync::Arc, time::Duration};

use id_ffi::discovery as ffi;
use n0_future::future::block_on;
use napi::{Env, Result, bindgen_prelude::Object};
use napi_derive::napi;

use crate::{
    call::Call,
    connection::Connection,
    outcome::outcome,
    peer::{Events, Peer, Standing},
    settings::Settings,
    topic::Topic,
};

/// Starts a node and joins its network.
#[napi]
pub fn start(settings: Settings) -> Call {
    Call::new(async { ffi::start(settings.into()).await.map(Discovery) })
}

/// Blocks until all nodes of the process have left. `process.exit` runs no finalizer.
#[napi]
pub fn leave_all() {
    block_on(id_ffi::leave_all());
}

/// A node of a network. See [`ffi::Discovery`] for the methods.
#[napi]
pub struct Discovery(Arc<ffi::Discovery>);

impl Drop for Discovery {
    /// Waits for the leave, since the process may exit next. The package holds a node until it has
    /// left, so this blocks only while a worker thread is torn down.
    fn drop(&mut self) {
        block_on(self.0.leave());
    }
}

#[napi]
#[allow(missing_docs, reason = "documented in id-ffi")]
impl Discovery {
    #[napi]
    pub fn id(&self) -> String {
        self.0.id()
    }

    #[napi]
    pub fn ticket(&self, env: &Env) -> Result<Object<'static>> {
        outcome(env, self.0.ticket())
    }

    #[napi]
    pub fn standing(&self, env: &Env) -> Result<Object<'static>> {
        outcome(env, self.0.standing().map(Standing::from))
    }

    #[napi]
    pub fn peers(&self, env: &Env) -> Result<Object<'static>> {
        outcome(env, self.0.peers().map(convert))
    }

    #[napi]
    pub fn try_peers(&self, env: &Env) -> Result<Object<'static>> {
        outcome(env, self.0.try_peers().map(convert))
    }

    #[napi]
    pub fn gone(&self, env: &Env) -> Result<Object<'static>> {
        outcome(env, self.0.gone().map(convert))
    }

    #[napi]
    pub fn forget(&self, peer: String) -> Call {
        let node = self.0.clone();
        Call::new(async move { node.forget(peer).await })
    }

    #[napi]
    pub fn joined(&self, timeout: Option<f64>) -> Call {
        let node = self.0.clone();
        Call::new(async move { node.joined(duration(timeout).unwrap_or(Duration::MAX)).await })
    }

    #[napi]
    pub fn find(&self, tags: Vec<(String, String)>, timeout: Option<f64>) -> Call {
        let (node, tags) = (self.0.clone(), tags.into_iter().collect());
        Call::new(async move { node.find(tags, duration(timeout)).await.map(Peer::from) })
    }

    #[napi]
    pub fn events(&self, env: &Env) -> Result<Object<'static>> {
        outcome(env, self.0.events().map(Events))
    }

    #[napi]
    pub fn set_tags(&self, changes: Vec<(String, Option<String>)>) -> Call {
        let node = self.0.clone();
        Call::new(async move { node.set_tags(changes.into_iter().collect()).await })
    }

    #[napi]
    pub fn set_name(&self, name: Option<String>) -> Call {
        let node = self.0.clone();
        Call::new(async move { node.set_name(name).await })
    }

    #[napi]
    pub fn set_access(&self, allow: Option<Vec<String>>, deny: Vec<String>) -> Call {
        let node = self.0.clone();
        Call::new(async move { node.set_access(allow, deny).await })
    }

    #[napi]
    pub fn connect(&self, peer: String, protocol: String) -> Call {
        let node = self.0.clone();
        Call::new(async move { node.connect(peer, protocol).await.map(Connection) })
    }

    #[napi]
    pub fn close_when_lost(&self, env: &Env, connection: &Connection) -> Result<Object<'static>> {
        outcome(env, self.0.close_when_lost(&connection.0))
    }

    #[napi]
    pub fn accept(&self) -> Call {
        let node = self.0.clone();
        Call::new(async move { Ok(node.accept().await.map(Connection)) })
    }

    #[napi]
    pub fn join_topic(&self, env: &Env, topic: &[u8], tag: String) -> Result<Object<'static>> {
        outcome(env, self.0.join_topic(topic.to_vec(), tag).map(Topic::from))
    }

    #[napi]
    pub fn leave(&self) -> Call {
        let node = self.0.clone();
        Call::new(async move {
            node.leave().await;
            Ok(())
        })
    }
}

fn convert(peers: Vec<ffi::Peer>) -> Vec<Peer> {
    peers.into_iter().map(Peer::from).collect()
}

/// Converts a timeout in milliseconds. `Infinity` means no timeout.
fn duration(millis: Option<f64>) -> Option<Duration> {
    Duration::try_from_secs_f64(millis? / 1000.0).ok()
}
