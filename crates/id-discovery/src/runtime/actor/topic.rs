//! The actor's end of the gossip topic.

use std::{future::pending, time::Duration};

use id_core::{Role, gossip::Notice, overlay::TopicOutput};
use iroh_gossip::api::Event as GossipEvent;
use tokio::time::timeout;
use tracing::{info, warn};

use super::{Actor, LOG_TARGET, requests::Outcome};
use crate::{
    gossip::{self, Events, Listeners, Topic, TopicCommand},
    net::tracked,
};

/// Delay between sending a leave and closing the connections. Origin: it allows for a few round
/// trips within a continent. A fixed delay is needed because iroh-gossip does not report when a
/// message has been sent.
const LEAVE_LINGER: Duration = Duration::from_millis(250);
/// How long a leaving node waits for the response to its join. Origin: a round trip between
/// continents, and a node must exit within 1.5 s.
const JOIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The topic and its events. There is none without gossip, and on standby.
#[derive(Debug, Default)]
pub(crate) struct JoinedTopic(Option<(Topic, Events)>);

impl JoinedTopic {
    pub(super) fn command(&mut self, command: TopicCommand) {
        if let Some((topic, _)) = &mut self.0 {
            topic.command(command);
        }
    }

    pub(super) async fn send_queued(&mut self) {
        if let Some((topic, _)) = &mut self.0 {
            topic.send_queued().await;
        }
    }

    /// Returns the next event. Never completes if gossip is disabled or has ended. Cancel safe.
    pub(super) async fn next_event(&mut self) -> gossip::Event {
        if let Some((_, events)) = &mut self.0 {
            if let Some(event) = events.recv().await {
                return event;
            }
            warn!("gossip has ended");
            self.0 = None;
        }
        pending().await
    }

    /// Returns the events that are waiting.
    pub(super) fn take_queued(&mut self) -> Vec<gossip::Event> {
        let Some((_, events)) = &mut self.0 else { return Vec::new() };
        (0..events.len()).filter_map(|_| events.try_recv().ok()).collect()
    }

    /// Waits for the response to a join that is under way. The peer may list this node already, and
    /// would report it as lost if the leave were broadcast before the response arrives.
    pub(super) async fn finish_join(&mut self) {
        let Some((topic, events)) = &mut self.0 else { return };
        if topic.flush().await == Some(Listeners::Pending) {
            let is_up = |it: &_| matches!(it, gossip::Event::Gossip(GossipEvent::NeighborUp(_)));
            let joined = async { while events.recv().await.is_some_and(|it| !is_up(&it)) {} };
            let _ = timeout(JOIN_RESPONSE_TIMEOUT, joined).await;
        }
    }

    /// Sends the queued commands, and disconnects. A leave needs time to reach the neighbours.
    pub(super) async fn close(self, role: Role) {
        let Some((mut topic, _)) = self.0 else { return };
        let has_listeners = topic.flush().await.is_none_or(|it| it == Listeners::Neighbours);
        if has_listeners && role == Role::Member {
            tokio::time::sleep(LEAVE_LINGER).await;
        }
        topic.shutdown().await;
    }
}

impl Actor {
    /// Subscribes to the topic, if the node has gossip.
    pub(crate) fn subscribe(&mut self) {
        let subscribe = || Topic::subscribe(self.gossip_secrets(), &self.host.topics);
        self.topic = JoinedTopic(self.has_gossip.then(subscribe));
    }

    /// Begins or ends the standby for another node with this node's key.
    pub(super) fn set_standby(&mut self, is_on_standby: bool) {
        info!(target: LOG_TARGET, event = "standby", is_on_standby, "standby for a duplicate begins or ends");
        self.context.standby.send_replace(is_on_standby);
        let closing = std::mem::take(&mut self.topic).close(self.context.role);
        self.tasks.spawn(tracked(async {
            closing.await;
            Outcome::Reported
        }));
        if !is_on_standby {
            self.subscribe();
        }
    }

    pub(super) fn perform_in_topic(&mut self, output: TopicOutput) {
        let command = match output {
            TopicOutput::Broadcast(message) => {
                let topic = self.topic.0.as_mut().filter(|_| self.context.role == Role::Member);
                return topic.map_or((), |(topic, _)| topic.broadcast(message));
            }
            TopicOutput::Join(peer) => TopicCommand::Join(vec![peer]),
            TopicOutput::RequestNeighbour(peer, priority) => {
                TopicCommand::RequestNeighbour(peer, priority)
            }
            TopicOutput::MeshPolicy(policy) => TopicCommand::Policy(policy),
            TopicOutput::Ping(peers) => TopicCommand::Ping(peers),
            TopicOutput::SendDigest(peer, digest) => {
                TopicCommand::Notify(peer, Notice::Digest(digest))
            }
        };
        self.topic.command(command);
    }
}
