//! Performs the outputs of a simulated node's core and mesh.

use id_proto::iroh_base::PublicKey;
use iroh_gossip::proto::Event as TopicEvent;

use super::Node;
use crate::{
    KeyringHint,
    gossip::{Notice, mesh, wire},
    membership::RemovalReason,
    overlay::{Input, Output, TopicOutput},
    simulation::{DIAL_TIMEOUT, Message, SimEvent, World},
};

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
                Output::Learned { entry, .. } => {
                    if self.members().rules().accepts(entry.tag()) {
                        self.inner_mut().evidence.insert((entry.tag(), world.id(&entry.node_id())));
                    }
                    self.hint(|| {
                        Some(KeyringHint::Has(entry.node_id(), entry.announcement.keyring()?))
                    });
                }
                Output::Connect(_) | Output::Judged(_) | Output::ReserveSeq(_) => {}
                Output::Topic(output) => self.perform_in(output, world),
                Output::Serve(served) => self.serve(served, world),
                Output::RequestTags(request) => world.request_tags(request),
                Output::GraftAll => self.gossip(mesh::Input::GraftAll, world),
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
                Output::Disconnect(peer) => self.disconnect(world.id(&peer), false, world),
            }
        }
        if let Some(at) = poll {
            self.poll_links(at, world);
        }
    }

    fn perform_in(&mut self, output: TopicOutput, world: &mut World<'_>) {
        let input = match output {
            TopicOutput::Broadcast(bytes) => {
                self.inner_mut().gate.on_broadcast(&bytes);
                mesh::Input::Broadcast(bytes)
            }
            TopicOutput::Join(peer) => mesh::Input::Join(vec![peer]),
            TopicOutput::RequestNeighbour(peer, priority) => {
                mesh::Input::RequestNeighbour(peer, priority)
            }
            TopicOutput::SendDigest(peer, digest) => {
                return self.send(peer, Notice::Digest(digest).to_frame(), world);
            }
            TopicOutput::MeshPolicy(policy) => mesh::Input::Policy(policy),
            TopicOutput::Ping(peers) => mesh::Input::Ping(peers),
        };
        self.gossip(input, world);
    }

    fn hint(&mut self, hint: impl FnOnce() -> Option<KeyringHint>) {
        if let Some(reports) = self.reports() {
            reports.hints.extend(hint());
        }
    }

    /// Passes an input to the mesh, and performs its outputs. Events are handled last, because the
    /// real actor receives them only after the frames have been sent.
    pub(in crate::simulation) fn gossip(&mut self, input: mesh::Input, world: &mut World<'_>) {
        let mut outputs = self.inner_mut().topic.mesh.handle(input, world.now());
        outputs.sort_by_key(|it| matches!(it, mesh::Output::Event(_)));
        for output in outputs {
            match output {
                mesh::Output::Send(peer, message) => self.send(peer, message, world),
                mesh::Output::Schedule(delay, timer) => {
                    world.schedule(delay, SimEvent::Timer(timer))
                }
                mesh::Output::Close(peer) => self.close(world.id(&peer), world),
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
                let input = Input::Gossip { message: &it.content, from: it.delivered_from };
                self.step_under(self.inner().carrier, input, world);
            }
        }
    }

    /// Sends a notice to a neighbour.
    pub(in crate::simulation) fn notify(
        &mut self,
        peer: PublicKey,
        notice: &Notice,
        world: &mut World<'_>,
    ) {
        self.gossip(mesh::Input::Notify(peer, notice.clone()), world);
    }

    pub(in crate::simulation) fn send(
        &mut self,
        peer: PublicKey,
        message: Message,
        world: &mut World<'_>,
    ) {
        let peer = world.id(&peer);
        if let Some(link) = self.links.open.get(&peer) {
            return world.send(peer, *link, message);
        }
        let is_neighbour = self.members().neighbours().contains(&world.key(peer));
        if !is_neighbour && !self.links.waiting.contains_key(&peer) && wire::is_plumtree(&message) {
            return;
        }
        let waiting = self.links.waiting.entry(peer).or_default();
        waiting.push(message);
        if waiting.len() == 1 {
            world.dial(peer, self.choose_secret(peer, world), DIAL_TIMEOUT);
        }
    }
}
