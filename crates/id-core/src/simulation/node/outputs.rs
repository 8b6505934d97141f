//! Performs the outputs of a simulated node's core and mesh.

use id_proto::iroh_base::PublicKey;
use iroh_gossip::proto::Event as TopicEvent;

use super::Node;
use super::Topic;
use crate::{
    KeyringHint,
    gossip::{Notice, mesh, wire},
    membership::RemovalReason,
    overlay::{Input, Output},
    simulation::{DIAL_TIMEOUT, Message, SimEvent, World},
};
use crate::{membership::TopicPlan, overlay::TopicOutput};
use id_proto::NetworkTag;
use rand::{RngExt, SeedableRng, rngs::StdRng};

impl Node {
    pub(super) fn perform_all(&mut self, outputs: Vec<Output>, world: &mut World<'_>) {
        let mut poll = None;
        for output in outputs {
            world.trace(&output);
            match output {
                Output::Probe(addr) => {
                    let timeout = self.members().dial_timeout(&addr.id);
                    let timeout = timeout.map_or(DIAL_TIMEOUT, |it| it.min(DIAL_TIMEOUT));
                    self.probe(world.id(&addr.id), timeout, world);
                }
                Output::SyncFrom(peer) => self.sync(world.id(&peer), world),
                Output::Forgotten { peer, reason } => {
                    let is_lost = reason != RemovalReason::Left && world.is_alive(&peer);
                    world.counts().false_removals += u64::from(is_lost);
                }
                Output::Learned { entry, .. } => self.hint(|| {
                    Some(KeyringHint::Has(entry.node_id(), entry.announcement.keyring()?))
                }),
                Output::Connect(_) | Output::Judged(_) | Output::ReserveSeq(_) => {}
                Output::In(tag, output) => {
                    self.in_topic(tag, world, |node, world| node.perform_in(output, world))
                }
                Output::Topics(plans) => self.set_topics(&plans, world),
                Output::RequestTags(request) => world.request_tags(request),
                Output::GraftAll => self
                    .in_each_topic(world, |node, world| node.gossip(mesh::Input::GraftAll, world)),
                Output::PollLinks(at) => poll = Some(at),
                Output::Silence { .. } | Output::Stalled(_) => {}
                Output::Emit(event) => match self.reports() {
                    Some(reports) => reports.events.push(event),
                    None => world.record_event(&event),
                },
                Output::RequestKeyring(peer) => self.hint(|| Some(KeyringHint::Elsewhere(peer))),
                Output::ObservedAddrsChanged => {}
                Output::Standby(_) | Output::SendBeacon(..) => {
                    panic!("a node has yielded, although no two hosts share a key")
                }
                Output::Disconnect(peer) => {
                    self.in_each_topic(world, |node, world| node.disconnect(world.id(&peer), world))
                }
            }
        }
        if let Some(at) = poll {
            self.in_each_topic(world, |node, world| node.poll_links(at, world));
        }
    }

    fn perform_in(&mut self, output: TopicOutput, world: &mut World<'_>) {
        let input = match output {
            TopicOutput::Broadcast(bytes) => mesh::Input::Broadcast(bytes),
            TopicOutput::Join(peer) => mesh::Input::Join(vec![peer]),
            TopicOutput::RequestNeighbour(peer, priority) => {
                mesh::Input::RequestNeighbour(peer, priority)
            }
            TopicOutput::SendDigest(peer, digest) => {
                return self.send(peer, Notice::Digest(digest).to_frame(), world);
            }
            TopicOutput::MeshPolicy(policy) => mesh::Input::Policy(policy),
            TopicOutput::Ping(peers) => mesh::Input::Ping(peers),
            TopicOutput::Prove(peer, proof) => mesh::Input::Notify(peer, Notice::Entered(proof)),
            TopicOutput::Proven(peer) => {
                let peer = world.id(&peer);
                return self.topic(world).into_iter().for_each(|it| _ = it.proven.insert(peer));
            }
        };
        self.gossip(input, world);
    }

    /// Enters and leaves topics, and closes the links that their access lists deny.
    fn set_topics(&mut self, plans: &[TopicPlan], world: &mut World<'_>) {
        let rank = |tag: NetworkTag| plans.iter().position(|it| it.network.tag() == tag);
        for tag in self.topics().into_iter().filter(|tag| rank(*tag).is_none()) {
            self.in_topic(tag, world, Self::quit);
        }
        for plan in plans {
            self.in_topic(plan.network.tag(), world, |node, world| {
                if node.topic(world).is_none() {
                    let rng = StdRng::seed_from_u64(world.network.rng.random());
                    let topic = Topic::new(node.key, &plan.network, rng, world.network);
                    node.inner.as_mut().expect("not a placeholder").topics.push(topic);
                    node.gossip(mesh::Input::Join(Vec::new()), world);
                }
                for (peer, _) in node.links.of(world.network.topic) {
                    if !plan.access.admits(&world.key(peer)) {
                        node.disconnect(peer, world);
                    }
                }
            });
        }
        let topics = &mut self.inner.as_mut().expect("not a placeholder").topics;
        topics.retain(|it| rank(it.tag).is_some());
        topics.sort_by_key(|it| rank(it.tag));
    }

    fn hint(&mut self, hint: impl FnOnce() -> Option<KeyringHint>) {
        if let Some(reports) = self.reports() {
            reports.hints.extend(hint());
        }
    }

    /// Passes an input to the mesh, and performs its outputs. Events are handled last, because the
    /// real actor receives them only after the frames have been sent.
    pub(super) fn gossip(&mut self, input: mesh::Input, world: &mut World<'_>) {
        let Some(topic) = self.topic(world) else { return };
        let mut outputs = topic.mesh.handle(input, world.now());
        outputs.sort_by_key(|it| matches!(it, mesh::Output::Event(_)));
        for output in outputs {
            match output {
                mesh::Output::Send(peer, message) => self.send(peer, message, world),
                mesh::Output::Schedule(delay, timer) => {
                    world.schedule(delay, SimEvent::Timer(timer))
                }
                mesh::Output::Close(peer) => {
                    let peer = world.id(&peer);
                    if let Some(link) = self.links.open.remove(&world.link(peer)) {
                        world.close(peer, link);
                    }
                }
                mesh::Output::Event(event) => self.on_topic(event, world),
                mesh::Output::Notice(_, Notice::Referral(peers)) => {
                    self.step(Input::Referral(peers), world)
                }
                mesh::Output::Notice(peer, Notice::Full) => {
                    self.step(Input::LimitReached(peer), world)
                }
                mesh::Output::Notice(peer, Notice::Digest(digest)) => {
                    self.step(Input::Digest(peer, digest), world)
                }
                mesh::Output::Notice(peer, Notice::Forwarded) => {
                    self.step(Input::Forwarded(peer), world)
                }
                mesh::Output::Notice(peer, Notice::Roster(update)) => {
                    self.hint(|| Some(KeyringHint::Update(peer, update)))
                }
                mesh::Output::Notice(peer, Notice::Entered(proof)) => {
                    self.step(Input::Proof(peer, proof), world)
                }
                mesh::Output::LimitReached => self.step(Input::LimitReached(self.key), world),
                mesh::Output::PeerAddrs(..) | mesh::Output::Notice(..) => {}
            }
        }
    }

    fn on_topic(&mut self, event: TopicEvent<PublicKey>, world: &mut World<'_>) {
        world.trace_topic(&event);
        match event {
            TopicEvent::NeighborUp(peer) => {
                world.counts().neighbours_up += 1;
                self.step(Input::NeighbourUp(peer), world);
            }
            TopicEvent::NeighborDown(peer) => {
                world.counts().neighbours_down += 1;
                self.step(Input::NeighbourDown(peer), world);
            }
            TopicEvent::Received(it) => {
                world.counts().deliveries += 1;
                self.step(Input::Gossip { message: &it.content, from: it.delivered_from }, world);
            }
        }
    }

    /// Sends a notice in each topic in which the peer is a neighbour.
    pub(in crate::simulation) fn notify(
        &mut self,
        peer: PublicKey,
        notice: &Notice,
        world: &mut World<'_>,
    ) {
        self.in_each_topic(world, |node, world| {
            node.gossip(mesh::Input::Notify(peer, notice.clone()), world)
        });
    }

    fn send(&mut self, peer: PublicKey, message: Message, world: &mut World<'_>) {
        let peer = world.id(&peer);
        if let Some(link) = self.links.open.get(&world.link(peer)) {
            return world.send(peer, *link, message);
        }
        let is_neighbour = self.members().is_linked_in(world.network.topic, &world.key(peer));
        if !is_neighbour
            && !self.links.waiting.contains_key(&world.link(peer))
            && wire::is_plumtree(&message)
        {
            return;
        }
        let waiting = self.links.waiting.entry(world.link(peer)).or_default();
        waiting.push(message);
        if waiting.len() == 1 {
            let is_proven = self.topic(world).is_some_and(|it| it.proven.remove(&peer));
            match is_proven && world.network.are_linked(world.me, peer) {
                true => world.share(peer),
                false => world.dial(peer, DIAL_TIMEOUT),
            }
        }
    }
}
