//! Performs the outputs of a simulated node's core and mesh.

use id_proto::iroh_base::PublicKey;
use iroh_gossip::api::Event as TopicEvent;

use super::Node;
use crate::{
    core::{
        KeyringHint,
        membership::{Effect as MemberEffect, Event, RemovalReason},
        overlay::{Input, Output},
    },
    gossip::{Notice, mesh, wire},
    simulation::{DIAL_TIMEOUT, Message, SimEvent, World},
};

impl Node {
    pub(super) fn perform_all(&mut self, outputs: Vec<Output>, world: &mut World<'_>) {
        let is_first = self.inner().first.is_some();
        let mut poll = None;
        for output in outputs {
            world.trace(&output);
            match output {
                Output::Effect(effect) => self.perform(effect, world),
                Output::Join(peer) => self.gossip(mesh::Input::Join(vec![peer]), world),
                // The first release sends no `Neighbor` requests of its own, and joins instead.
                Output::RequestNeighbour(peer, crate::core::overlay::Priority::High)
                    if is_first =>
                {
                    self.gossip(mesh::Input::Join(vec![peer]), world);
                }
                // It has neither a failure detector nor tag sets.
                Output::RequestNeighbour(..) | Output::PollLinks(_) | Output::RequestTags(_)
                    if is_first => {}
                Output::RequestTags(request) => world.request_tags(request),
                Output::SendDigest(peer, digest) => {
                    self.send(peer, Notice::Digest(digest).to_frame(), world)
                }
                Output::MeshPolicy(policy) => self.gossip(mesh::Input::Policy(policy), world),
                Output::GraftAll => self.gossip(mesh::Input::GraftAll, world),
                Output::PollLinks(at) => poll = Some(at),
                Output::Ping(peers) => self.gossip(mesh::Input::Ping(peers), world),
                Output::Silence { .. } | Output::Stalled(_) => {}
                Output::Emit(event) => match self.reports() {
                    Some(reports) => reports.events.push(event),
                    None => world.record_event(&event),
                },
                Output::RequestKeyring(peer) => self.hint(|| Some(KeyringHint::Elsewhere(peer))),
                Output::ObservedAddrsChanged => {}
                Output::Disconnect(peer) => self.disconnect(world.id(&peer), world),
                Output::RequestNeighbour(peer, priority) => {
                    self.gossip(mesh::Input::RequestNeighbour(peer, priority), world);
                }
            }
        }
        poll.into_iter().for_each(|at| self.poll_links(at, world));
    }

    fn hint(&mut self, hint: impl FnOnce() -> Option<KeyringHint>) {
        if let Some(reports) = self.reports() {
            reports.hints.extend(hint());
        }
    }

    fn perform(&mut self, effect: MemberEffect, world: &mut World<'_>) {
        match effect {
            MemberEffect::Broadcast(bytes) => {
                self.gossip(mesh::Input::Broadcast(bytes), world);
            }
            MemberEffect::Probe(addr) => {
                let timeout = self.members().dial_timeout(&addr.id);
                let timeout = timeout.map_or(DIAL_TIMEOUT, |it| it.min(DIAL_TIMEOUT));
                world.probe(world.id(&addr.id), timeout);
            }
            MemberEffect::SyncFrom(peer) => self.sync(world.id(&peer), world),
            MemberEffect::Forgotten { peer, reason } => {
                let is_lost = reason != RemovalReason::Left && world.is_alive(&peer);
                world.counts().false_removals += u64::from(is_lost);
            }
            MemberEffect::Learned { entry, .. } => {
                self.hint(|| Some(KeyringHint::Has(entry.node_id(), entry.announcement.keyring()?)))
            }
            MemberEffect::Join(_) | MemberEffect::Judged(_) | MemberEffect::ReserveSeq(_) => {}
        }
    }

    /// Steps the mesh. Events come last, as the actor receives them after the frames are sent.
    pub(super) fn gossip(&mut self, input: mesh::Input, world: &mut World<'_>) {
        let inner = self.inner.as_mut().expect("not a placeholder");
        let is_first = inner.first.is_some();
        let mut outputs = inner.topic.handle(input, world.now());
        outputs.sort_by_key(|it| matches!(it, mesh::Output::Event(_)));
        for output in outputs {
            match output {
                mesh::Output::Send(peer, message) => self.send(peer, message, world),
                mesh::Output::Schedule(_, mesh::Timer::Notices) if is_first => {}
                mesh::Output::Schedule(delay, timer) => {
                    world.schedule(delay, SimEvent::Timer(timer))
                }
                mesh::Output::Close(peer) => {
                    let peer = world.id(&peer);
                    if let Some(link) = self.links.open.remove(&peer) {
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
                    self.hint(|| Some(KeyringHint::Entered(peer, proof)))
                }
                mesh::Output::LimitReached => self.step(Input::LimitReached(self.key), world),
                mesh::Output::PeerAddrs(..) | mesh::Output::Notice(..) => {}
            }
        }
    }

    fn on_topic(&mut self, event: TopicEvent, world: &mut World<'_>) {
        world.trace_topic(&event);
        match event {
            TopicEvent::NeighborUp(peer) => {
                world.counts().neighbours_up += 1;
                self.step(Event::NeighbourUp(peer), world);
            }
            TopicEvent::NeighborDown(peer) => {
                world.counts().neighbours_down += 1;
                self.step(Event::NeighbourDown(peer), world);
            }
            TopicEvent::Lagged => {}
            // The first release ignores suspicions and retractions.
            TopicEvent::Received(it)
                if self.inner().first.is_some() && it.content.first() >= Some(&2) => {}
            TopicEvent::Received(it) => {
                world.counts().deliveries += 1;
                self.step(Event::Gossip { message: &it.content, from: it.delivered_from }, world);
            }
        }
    }

    /// Sends a notice if the peer is a neighbour.
    pub(in crate::simulation) fn notify(
        &mut self,
        peer: PublicKey,
        notice: &Notice,
        world: &mut World<'_>,
    ) {
        self.gossip(mesh::Input::Notify(peer, notice.clone()), world);
    }

    fn send(&mut self, peer: PublicKey, message: Message, world: &mut World<'_>) {
        let peer = world.id(&peer);
        if let Some(link) = self.links.open.get(&peer) {
            return world.send(peer, *link, message);
        }
        let is_neighbour = self.members().neighbours().contains(&world.key(peer));
        if self.inner().first.is_none()
            && !is_neighbour
            && !self.links.waiting.contains_key(&peer)
            && wire::is_plumtree(&message)
        {
            return;
        }
        let waiting = self.links.waiting.entry(peer).or_default();
        waiting.push(message);
        if waiting.len() == 1 {
            world.dial(peer, DIAL_TIMEOUT);
        }
    }
}
