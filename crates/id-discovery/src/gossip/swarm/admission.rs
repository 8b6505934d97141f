//! Connects the membership topic's [`Gate`] to its links, and registers the ids of its secrets.

use std::sync::Arc;

use id_core::{
    Served,
    gossip::{
        Notice,
        gate::{Gate, Output, Passage},
        mesh::{self, Input},
        wire::InboundFrame,
    },
};
use id_proto::{NetworkTag, iroh_base::PublicKey};
use iroh_gossip::TopicId;
use tokio::sync::mpsc;

use super::{Swarm, TopicKind};
use crate::{
    gossip::{
        Event,
        link::End,
        shared_connection::{Incoming, SharedConnection, Topics},
    },
    net::Context,
};

/// The secrets that a node serves.
#[derive(Debug, Clone)]
pub(crate) struct Secrets {
    pub(crate) served: Served,
    /// The context of each secret, in the same order.
    pub(crate) contexts: Vec<Context>,
}

/// The state that only the membership topic has.
#[derive(Debug)]
pub(in crate::gossip) struct Admission {
    pub(super) gate: Gate,
    pub(super) contexts: Vec<Context>,
    /// The secret that the link of the current frame has proved.
    pub(super) carrier: NetworkTag,
    /// The channel for the streams that open with the topic id of a served secret.
    incoming: mpsc::Sender<Incoming>,
}

impl Admission {
    pub(in crate::gossip) fn new(
        Secrets { served, contexts }: Secrets,
        incoming: mpsc::Sender<Incoming>,
        topics: &Topics,
    ) -> Self {
        let (gate, carrier) =
            (Gate::new(contexts[0].endpoint.id(), served), contexts[0].network.tag());
        let admission = Self { gate, contexts, carrier, incoming };
        admission.register(topics);
        admission
    }

    fn register(&self, topics: &Topics) {
        topics.set_network(self.contexts.iter().map(topic_id), &self.incoming);
    }

    /// Returns the served secret with this topic id, if it admits `peer`.
    pub(super) fn context_of(&self, topic: TopicId, peer: &PublicKey) -> Option<&Context> {
        self.contexts.iter().find(|it| topic_id(it) == topic && it.access.admits(peer))
    }
}

pub(super) fn topic_id(context: &Context) -> TopicId {
    context.network.gossip_topic().into()
}

impl Swarm {
    pub(super) fn serve(&mut self, Secrets { served, contexts }: Secrets) {
        let TopicKind::Membership(admission) = &mut self.kind else { return };
        (self.context, admission.contexts) = (contexts[0].clone(), contexts);
        admission.register(&self.topics);
        admission.gate.retain(|link| self.links.get(link).is_some());
        admission.gate.serve(served);
        self.perform_gate();
    }

    /// Opens a link to an admitted peer that has the id `topic`.
    pub(super) fn open(
        &mut self,
        peer: PublicKey,
        shared_connection: Arc<SharedConnection>,
        topic: TopicId,
    ) {
        let pending = self.pending.remove(&peer).unwrap_or_default();
        self.context.routes.opened(shared_connection.connection());
        let link = self.links.open(peer, shared_connection, topic);
        if let TopicKind::Membership(admission) = &mut self.kind
            && let Some(Context { network, evidence, .. }) = admission.context_of(topic, &peer)
        {
            evidence.note_in_topic(peer, network);
            let tag = network.tag();
            admission.gate.retain(|link| self.links.get(link).is_some());
            admission.gate.open(link, peer, tag);
            self.perform_gate();
        }
        pending.into_iter().for_each(|frame| self.send(peer, frame));
    }

    /// Returns the frame if the mesh may have it.
    pub(super) fn pass(
        &mut self,
        peer: PublicKey,
        link: u64,
        frame: InboundFrame,
    ) -> Option<InboundFrame> {
        let TopicKind::Membership(admission) = &mut self.kind else { return Some(frame) };
        let passage = admission.gate.on_frame(link, frame);
        if let Passage::Pass(carrier, _) | Passage::Stop(carrier, _) = passage {
            admission.carrier = carrier;
        }
        self.perform_gate();
        match passage {
            Passage::Pass(_, frame) => return Some(frame),
            Passage::Stop(_, content) => self.deliver_locally(peer, content),
            Passage::Drop => {}
        }
        None
    }

    fn perform_gate(&mut self) {
        let TopicKind::Membership(admission) = &mut self.kind else { return };
        let outputs = admission.gate.take_outputs();
        outputs.into_iter().for_each(|output| self.perform_gate_output(output));
    }

    fn perform_gate_output(&mut self, output: Output) {
        match output {
            Output::Send(link, notice) => {
                _ = self.links.get(link).map(|it| it.send(notice.to_frame()))
            }
            Output::Proved(peer, tag) => {
                let TopicKind::Membership(admission) = &self.kind else { return };
                let context = admission.contexts.iter().find(|it| it.network.tag() == tag);
                context.inspect(|it| it.evidence.note_proof(peer));
            }
            Output::Topic(link, id) => {
                _ = self.links.get(link).map(|it| it.topic.send_replace(id.into()))
            }
            Output::Refuse(link) => _ = self.links.get(link).inspect(|it| it.close(End::Refused)),
            Output::Outdated(link) => {
                _ = self.links.get(link).inspect(|it| it.close(End::Outdated))
            }
            Output::Digest(peer, digest) => {
                self.step(Input::Frame(peer, InboundFrame::Notice(Notice::Digest(digest))));
            }
            Output::Report(neighbourhood) => {
                self.events.push_back(Event::Neighbourhood(neighbourhood))
            }
            Output::Restart => self.restart(),
        }
    }

    /// Leaves the topic, and joins it anew with the rules of the secret in use.
    fn restart(&mut self) {
        let neighbours = self.mesh.neighbours().iter().collect();
        self.step(Input::Quit);
        self.links.finish(|_, _| true);
        self.config = mesh::Config::new(self.config.topic, self.context.network.is_private());
        self.links.set_max_retained(self.config.max_retained);
        self.replace_mesh(neighbours);
    }
}
