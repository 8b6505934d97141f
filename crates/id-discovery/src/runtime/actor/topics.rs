//! The resources that derive from a secret: its gossip topic, its bootstrap channels and its responder.

use std::{future::poll_fn, sync::Arc, task::Poll, time::Duration};

use futures::FutureExt;
use id_client::Client;
use id_core::{Role, gossip::Notice, membership::TopicPlan, overlay::TopicOutput};
use id_proto::{NetworkTag, Seed};
use iroh_gossip::api::Event as GossipEvent;
use tokio::{sync::watch, time::timeout};
use tracing::{info, warn};

use super::{Actor, requests::Outcome};
use crate::{
    bootstrap::{self, Channels},
    gossip::{self, Events, Listeners, Topic, TopicCommand},
    net::{Context, Evidence, tracked},
    rpc::{Responder, networks::Joined},
};

/// Delay between sending a leave and closing the connections. Origin: it allows for a few round
/// trips within a continent. A fixed delay is needed because iroh-gossip does not report when a
/// message has been sent.
const LEAVE_LINGER: Duration = Duration::from_millis(250);
/// How long a leaving node waits for the response to its join. Origin: a round trip between
/// continents, and a node must exit within 1.5 s.
const JOIN_RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);

/// The log target for messages about the node as a whole. It differs from this module's path, so
/// that a log filter for the actor does not match these messages.
pub(super) const LOG_TARGET: &str = "id_discovery::runtime::instance";

/// The secrets that a node serves, the one in use first.
pub(crate) type ServedSecrets = Vec<Arc<ServedSecret>>;

/// A secret under which the endpoint serves requests.
#[derive(Debug)]
pub(crate) struct ServedSecret {
    pub(crate) responder: Arc<Responder>,
    pub(crate) joined: Joined,
}

/// The resources that the actor holds for one secret.
pub(crate) struct JoinedTopic {
    pub(super) context: Context,
    pub(super) client: Client,
    served: Arc<ServedSecret>,
    channels: Channels,
    /// `None` without gossip, and on standby.
    pub(super) gossip: Option<Topic>,
    events: Option<Events>,
}

/// The watch channels that publish the current topics to other tasks.
#[derive(Debug, Default)]
pub(crate) struct Published {
    pub(crate) served: watch::Sender<ServedSecrets>,
    pub(crate) contexts: watch::Sender<Vec<Context>>,
}

impl JoinedTopic {
    pub(super) fn tag(&self) -> NetworkTag {
        self.context.network.tag()
    }

    pub(super) fn command(&mut self, command: TopicCommand) {
        self.gossip.iter_mut().zip([command]).for_each(|(topic, command)| topic.command(command));
    }

    /// Returns the events that are waiting.
    pub(super) fn take_queued(&mut self) -> Vec<gossip::Event> {
        let Some(events) = &mut self.events else { return Vec::new() };
        (0..events.len()).filter_map(|_| events.try_recv().ok()).collect()
    }

    /// Waits for the response to a join that is under way. The peer may list this node already, and
    /// would report it as lost if the leave were broadcast before the response arrives.
    pub(super) async fn finish_join(&mut self) {
        let (Some(topic), Some(events)) = (&mut self.gossip, &mut self.events) else { return };
        if self.context.role == Role::Member && topic.flush().await == Some(Listeners::Pending) {
            let is_up = |it: &_| matches!(it, gossip::Event::Gossip(GossipEvent::NeighborUp(_)));
            let joined = async { while events.recv().await.is_some_and(|it| !is_up(&it)) {} };
            let _ = timeout(JOIN_RESPONSE_TIMEOUT, joined).await;
        }
    }

    /// Sends the queued commands, and disconnects. A leave needs time to reach the neighbours.
    pub(super) async fn close(self) {
        if let Some(topic) = self.gossip {
            close_gossip(topic, self.context.role).await;
        }
    }
}

async fn close_gossip(mut topic: Topic, role: Role) {
    let has_listeners = topic.flush().await.is_none_or(|it| it == Listeners::Neighbours);
    if has_listeners && role == Role::Member {
        tokio::time::sleep(LEAVE_LINGER).await;
    }
    topic.shutdown().await;
}

/// Returns the next gossip event of any topic. Never completes if gossip is disabled or has ended.
pub(super) async fn next_event(topics: &mut [JoinedTopic]) -> (NetworkTag, gossip::Event) {
    poll_fn(|cx| {
        for topic in topics.iter_mut() {
            match topic.events.as_mut().map(|it| it.poll_recv(cx)) {
                Some(Poll::Ready(Some(event))) => return Poll::Ready((topic.tag(), event)),
                Some(Poll::Ready(None)) => {
                    warn!("gossip has ended");
                    topic.events = None;
                }
                Some(Poll::Pending) | None => {}
            }
        }
        Poll::Pending
    })
    .await
}

impl Actor {
    pub(super) fn topic(&self, tag: NetworkTag) -> Option<&JoinedTopic> {
        self.topics.iter().find(|it| it.tag() == tag)
    }

    /// Enters and leaves topics, and applies their access lists, which closes denied connections.
    pub(crate) fn set_topics(&mut self, plans: &[TopicPlan]) {
        // Publish a view first, because the responder of a new topic looks for that topic in the
        // view.
        self.publish_view(self.context.clock.now().mono);
        let mut old = std::mem::take(&mut self.topics);
        for plan in plans {
            let known = old.iter().position(|it| it.tag() == plan.network.tag());
            let topic = known.map_or_else(|| self.enter(plan), |at| old.remove(at));
            // Every reload sets the access lists. Trigger a save only if they have changed.
            if topic.context.access.list() != plan.access {
                topic.context.access.set(plan.access.clone());
                self.save_at = Duration::ZERO;
            }
            // A confined topic admits only members, so it is not retired: those members may need
            // more time to switch to the new secret.
            topic.context.evidence.set_retired(plan.is_removed && !plan.is_confined);
            self.topics.push(topic);
        }
        for topic in old {
            info!(target: LOG_TARGET, event = "network_left", network = %topic.tag(), "left the network of an old secret");
            topic.served.joined.leave();
            self.tasks.spawn(tracked(async move {
                topic.close().await;
                Outcome::Reported
            }));
        }
        self.host.networks.update_access();
        self.context.access.set(plans[0].access.clone());
        let before = std::mem::replace(&mut self.context.network, plans[0].network.clone());
        if before.is_private() != self.context.network.is_private() {
            self.set_bootstrap(&self.configured.values().cloned().collect::<Vec<_>>());
        }
        let tags = |it: &[Context]| it.iter().map(|it| it.network.tag()).collect::<Vec<_>>();
        let contexts: Vec<_> = self.topics.iter().map(|it| it.context.clone()).collect();
        if tags(&contexts) != tags(&self.published.contexts.borrow()) {
            self.published
                .served
                .send_replace(self.topics.iter().map(|it| it.served.clone()).collect());
            self.published.contexts.send_replace(contexts);
        }
    }

    fn enter(&self, plan: &TopicPlan) -> JoinedTopic {
        let (network, evidence) = (plan.network.clone(), Evidence::default());
        let mut sources = self.bootstrap.clone();
        sources.hosts.seeds.clone_from(&self.seeds.borrow());
        let access = self.host.networks.access().beside((*plan.access).clone());
        let context =
            Context { network: network.clone(), access, evidence, ..self.context.clone() };
        let subscribe = || Topic::subscribe(&context, &self.host.topics);
        let is_in_topic = self.has_gossip && !*context.standby.borrow();
        let (gossip, events) = is_in_topic.then(subscribe).unzip();
        // Without gossip there is no topic to join, so bootstrap is pointless.
        let open = |sources: bootstrap::Config| {
            Channels::open(sources, &context, self.input_sender.clone())
        };
        let channels = self.has_gossip.then_some(sources).map(open).unwrap_or_default();
        let client = Client::new(context.endpoint.clone()).with_network(network.clone());
        let responder = Arc::new(Responder {
            network,
            client: Some(client.clone()),
            channels: channels.reports(self.has_gossip.then(|| context.gossip.clone())),
            access: context.access.clone(),
            evidence: context.evidence.clone(),
            ..self.responder.clone()
        });
        info!(target: LOG_TARGET, event = "serving", node_id = %responder.me, network = %responder.network.tag(), "serving");
        let served =
            Arc::new(ServedSecret { joined: self.host.networks.add(responder.clone()), responder });
        JoinedTopic { context, client, served, channels, gossip, events }
    }

    /// Begins or ends the standby for another node with this node's key.
    pub(super) fn set_standby(&mut self, is_on_standby: bool) {
        info!(target: LOG_TARGET, event = "standby", is_on_standby, "standby for a duplicate begins or ends");
        self.context.standby.send_replace(is_on_standby);
        for topic in &mut self.topics {
            let subscribe = || Topic::subscribe(&topic.context, &self.host.topics);
            let (gossip, events) = (!is_on_standby).then(subscribe).unzip();
            topic.events = events;
            if let Some(old) = std::mem::replace(&mut topic.gossip, gossip) {
                let closing = close_gossip(old, self.context.role).map(|()| Outcome::Reported);
                self.tasks.spawn(tracked(closing));
            }
        }
    }

    pub(super) fn set_seeds(&self, seeds: &[Seed]) {
        for topic in &self.topics {
            topic.channels.set_seeds(seeds.to_vec());
        }
    }

    /// Makes the bootstrap channels submit their peers again, after the candidates were reset.
    pub(super) fn resubmit(&self) {
        self.topics.iter().for_each(|it| it.channels.resubmit());
    }

    /// Queues a command for the gossip of each topic.
    pub(super) fn command_all(&mut self, command: impl Fn() -> TopicCommand) {
        self.topics.iter_mut().for_each(|it| it.command(command()));
    }

    pub(super) fn perform_in(&mut self, tag: NetworkTag, output: TopicOutput) {
        let Some(topic) = self.topics.iter_mut().find(|it| it.tag() == tag) else { return };
        let command = match output {
            TopicOutput::Broadcast(message) => {
                let gossip = topic.gossip.as_mut().filter(|_| topic.context.role == Role::Member);
                return gossip.map_or((), |it| it.broadcast(message));
            }
            TopicOutput::Proven(peer) => return topic.context.evidence.note_proof(peer),
            TopicOutput::Join(peer) => TopicCommand::Join(vec![peer]),
            TopicOutput::RequestNeighbour(peer, priority) => {
                TopicCommand::RequestNeighbour(peer, priority)
            }
            TopicOutput::MeshPolicy(policy) => TopicCommand::Policy(policy),
            TopicOutput::Ping(peers) => TopicCommand::Ping(peers),
            TopicOutput::SendDigest(peer, digest) => {
                TopicCommand::Notify(peer, Notice::Digest(digest))
            }
            TopicOutput::Prove(peer, proof) => TopicCommand::Notify(peer, Notice::Entered(proof)),
        };
        topic.command(command);
    }
}
