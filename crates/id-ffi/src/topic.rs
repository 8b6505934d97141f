//! Application gossip topics.

use id_discovery::{GossipError, GossipEvent, GossipReceiver, GossipSender, GossipTopic};
use tokio::sync::Mutex;

use crate::{
    error::{DiscoveryError, Result, invalid},
    process::run,
};

/// A gossip topic. Delivery is best effort: messages may be lost or reordered.
#[derive(Debug, uniffi::Object)]
pub struct Topic {
    sender: GossipSender,
    receiver: Mutex<GossipReceiver>,
}

impl From<GossipTopic> for Topic {
    fn from(topic: GossipTopic) -> Self {
        let (sender, receiver) = topic.split();
        Self { sender, receiver: receiver.into() }
    }
}

#[uniffi::export]
impl Topic {
    /// Broadcasts a message to the topic's other members.
    pub async fn broadcast(&self, message: Vec<u8>) -> Result<()> {
        run(self.sender.broadcast(message)).await.map_err(|error| match error {
            GossipError::Left => DiscoveryError::Left,
            error => invalid(error),
        })
    }

    /// Returns the next received message, or `None` after leaving the topic.
    pub async fn next(&self) -> Option<Vec<u8>> {
        run(async {
            let mut receiver = self.receiver.lock().await;
            loop {
                if let GossipEvent::Received(message) = receiver.next().await? {
                    return Some(message.content.to_vec());
                }
            }
        })
        .await
    }
}
