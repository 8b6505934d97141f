//! The methods of a node.

use std::{collections::HashMap, sync::Arc, time::Duration};

use id_discovery::Tags;
use tokio::sync::Mutex;

use crate::{
    connection::Connection,
    error::{DiscoveryError, Result, invalid},
    node::Node,
    parse,
    peer::listed,
    process::runtime,
    topic::Topic,
};
pub use crate::{
    events::{Event, EventKind, Events},
    peer::{Peer, PeerState, Standing},
    settings::Settings,
};

/// A node of a network. It leaves the network when dropped.
#[derive(Debug, uniffi::Object)]
pub struct Discovery {
    node: Node,
    /// The announced tags.
    tags: Arc<Mutex<HashMap<String, String>>>,
}

/// Starts a node and joins its network.
#[uniffi::export]
pub async fn start(settings: Settings) -> Result<Arc<Discovery>> {
    let tags = Arc::new(settings.tags.clone().into());
    let node = Node::spawn(|stop| crate::start::start(settings, stop)).await?;
    Ok(Arc::new(Discovery { node, tags }))
}

#[uniffi::export]
impl Discovery {
    /// Returns this node's id.
    pub fn id(&self) -> String {
        self.node.id.to_string()
    }

    /// Returns the socket addresses that the node was bound to at its start.
    pub fn bound_sockets(&self) -> Vec<String> {
        self.node.sockets.iter().map(ToString::to_string).collect()
    }

    /// Returns a ticket for joining through this node.
    pub fn ticket(&self) -> Result<String> {
        Ok(self.node.discovery()?.ticket().to_string())
    }

    /// Returns this node's standing in its network.
    pub fn standing(&self) -> Result<Standing> {
        Ok(self.node.discovery()?.standing().into())
    }

    /// Returns the currently listed peers, even if the list is incomplete.
    pub fn peers(&self) -> Result<Vec<Peer>> {
        Ok(listed(&*self.node.discovery()?))
    }

    /// Returns the same as [`peers`](Self::peers), if that list is complete.
    pub fn try_peers(&self) -> Result<Vec<Peer>> {
        let peers = self.node.discovery()?.try_peers();
        let peers = peers.map_err(|it| DiscoveryError::IncompleteList { standing: it.into() })?;
        Ok(peers.map(|peer| Peer::from(&peer)).collect())
    }

    /// Returns the peers that have left, are lost or are out of reach.
    pub fn gone(&self) -> Result<Vec<Peer>> {
        Ok(self.node.discovery()?.gone().map(|peer| Peer::from(&peer)).collect())
    }

    /// Removes a peer from [`gone`](Self::gone), and returns whether it was listed.
    pub async fn forget(&self, peer: String) -> Result<bool> {
        let id = parse::id(&peer)?;
        self.node.call(|node| async move { Ok(node.forget(id).await) }).await
    }

    /// Waits for a peer that has all of `tags`, and prefers a healthy peer to a suspected one.
    /// The key `name` stands for the name of a peer without such a tag.
    #[uniffi::method(default(timeout = None))]
    pub async fn find(
        &self,
        tags: HashMap<String, String>,
        timeout: Option<Duration>,
    ) -> Result<Peer> {
        let is_match = move |peer: &id_discovery::Peer| {
            tags.iter().all(|(key, value)| match (peer.tag(key), peer.name()) {
                (Some(tag), _) => tag == value,
                (None, Some(name)) => {
                    key == "name" && id_discovery::id_client::id_proto::is_same_name(name, value)
                }
                (None, None) => false,
            })
        };
        let found = self.node.call(|node| async move {
            let found = node.find_within(timeout.unwrap_or(Duration::MAX), is_match).await;
            found.map_err(|error| DiscoveryError::NoMatch { why: error.to_string() })
        });
        Ok(Peer::from(&found.await?))
    }

    /// Subscribes to peer events, starting with `Up` for each listed peer.
    pub fn events(&self) -> Result<Arc<Events>> {
        Ok(Arc::new(Events::new(&self.node.discovery()?)))
    }

    /// Waits until this node has met a peer and received its peer list.
    pub async fn joined(&self, within: Duration) -> Result<()> {
        self.node
            .call(|node| async move {
                let joined = node.joined(within).await;
                joined.map_err(|error| DiscoveryError::NobodyMet { why: error.to_string() })
            })
            .await
    }

    /// Updates the given tags, and removes those without a value. The first updates are announced
    /// immediately, further ones every six seconds.
    pub async fn set_tags(&self, changes: HashMap<String, Option<String>>) -> Result<()> {
        let tags = self.tags.clone();
        self.node
            .call(|node| async move {
                let mut tags = tags.lock().await;
                let mut changed = tags.clone();
                for (key, value) in changes {
                    match value {
                        Some(value) => changed.insert(key, value),
                        None => changed.remove(&key),
                    };
                }
                node.set_tags(Tags::new(&changed).map_err(invalid)?).await;
                *tags = changed;
                Ok(())
            })
            .await
    }

    /// Changes the announced name.
    pub async fn set_name(&self, name: Option<String>) -> Result<()> {
        self.node.call(|node| async move { Ok(node.set_name(name).await?) }).await
    }

    /// Replaces the lists of [`Settings::allow`] and [`Settings::deny`], and disconnects the peers
    /// that they no longer admit.
    pub async fn set_access(&self, allow: Option<Vec<String>>, deny: Vec<String>) -> Result<()> {
        let list = parse::access(allow.as_deref(), &deny)?;
        let applied = self.node.call(|node| async move {
            node.set_access(list).await;
            Ok(())
        });
        applied.await
    }

    /// Connects to a peer by its id. See [`Settings::members_only`].
    pub async fn connect(&self, peer: String, protocol: String) -> Result<Arc<Connection>> {
        let id = parse::id(&peer)?;
        let connection = self.node.call(|node| async move {
            Ok(node.connect_with_cause(id.into(), protocol.as_bytes()).await?)
        });
        Ok(Arc::new(connection.await?.into()))
    }

    /// Closes `connection` when its peer is lost, so that pending reads and writes fail.
    pub fn close_when_lost(&self, connection: &Connection) -> Result<()> {
        let _entered = runtime().enter();
        self.node.discovery()?.close_when_lost(&connection.0);
        Ok(())
    }

    /// Returns the next incoming connection, or `None` once the node leaves. See
    /// [`Settings::members_only`].
    pub async fn accept(&self) -> Option<Arc<Connection>> {
        self.node.accept().await.map(|connection| Arc::new(connection.into()))
    }

    /// Joins the gossip topic with this 32-byte id, through the peers that have `tag`: `key` or
    /// `key=value`.
    pub fn join_topic(&self, topic: Vec<u8>, tag: String) -> Result<Arc<Topic>> {
        let topic: [u8; 32] =
            topic.try_into().map_err(|_| invalid("invalid topic id: expected 32 bytes"))?;
        let is_member = move |peer: &id_discovery::Peer| match tag.split_once('=') {
            Some((key, value)) => peer.tag(key) == Some(value),
            None => peer.tag(&tag).is_some(),
        };
        let _entered = runtime().enter();
        let joined = self.node.discovery()?.join_topic(topic, is_member);
        Ok(Arc::new(joined.map_err(invalid)?.into()))
    }

    /// Announces the leave and closes all connections. Cancelling the call does not stop the
    /// shutdown.
    pub async fn leave(&self) {
        self.node.leave().await;
    }
}
