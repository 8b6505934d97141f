//! The secrets of a simulated node: its gate, and the proofs that its dials need.

use id_proto::NetworkTag;
use rand::{SeedableRng, rngs::StdRng};

use super::{Node, Topic};
use crate::{
    Served,
    gossip::{Notice, gate::Output, mesh, wire::InboundFrame},
    overlay::Input,
    simulation::{Id, World},
};

impl Node {
    /// Returns the tags of the served secrets, the one in use first.
    pub(in crate::simulation) fn secrets(&self) -> Vec<NetworkTag> {
        self.members().rules().secrets().iter().map(|it| it.tag).collect()
    }

    /// Returns whether the node runs, and serves the secret with this tag.
    pub(in crate::simulation) fn serves(&self, tag: NetworkTag) -> bool {
        self.is_alive && self.members().rules().get(tag).is_some()
    }

    /// Chooses the secret for a link or a sync as `Context::choose` does. Also returns the number of
    /// requests for a proof.
    pub(in crate::simulation) fn choose_secret(
        &self,
        peer: Id,
        world: &World<'_>,
    ) -> (Option<NetworkTag>, u32) {
        let (rules, key, mut n_proofs) = (self.members().rules(), world.key(peer), 0);
        let is_private = self.inner().gate.served().networks[0].is_private();
        let is_shared = |tag: &NetworkTag| {
            let has_evidence =
                rules.is_unambiguous() && self.inner().evidence.contains(&(*tag, peer));
            if has_evidence || !is_private {
                return true;
            }
            n_proofs += u32::from(!self.members().is_configured(&key));
            world.is_served(peer, *tag)
        };
        let secret = rules
            .dial_order(&key)
            .into_iter()
            .filter(|it| rules.admits_under(*it, &key))
            .find(is_shared);
        (secret, n_proofs)
    }

    pub(super) fn serve(&mut self, served: Served, world: &mut World<'_>) {
        self.inner_mut().evidence.retain(|(tag, _)| served.rules.get(*tag).is_some());
        self.inner_mut().gate.serve(served);
        self.perform_gate(world);
    }

    pub(super) fn perform_gate(&mut self, world: &mut World<'_>) {
        for output in self.inner_mut().gate.take_outputs() {
            let peer_of = |link| self.links.open().find(|it| it.1 == link).expect("it is open").0;
            match output {
                Output::Send(link, notice) => world.send(peer_of(link), link, notice.to_frame()),
                Output::Proved(peer, tag) => {
                    _ = self.inner_mut().evidence.insert((tag, world.id(&peer)))
                }
                Output::Topic(..) => {}
                Output::Refuse(link) => self.disconnect(peer_of(link), false, world),
                Output::Outdated(link) => self.disconnect(peer_of(link), true, world),
                Output::Digest(peer, digest) => {
                    let frame = InboundFrame::Notice(Notice::Digest(digest));
                    self.gossip(mesh::Input::Frame(peer, frame), world);
                }
                Output::Report(neighbourhood) => {
                    self.step(Input::Neighbourhood(neighbourhood), world)
                }
                Output::Restart => self.restart(world),
            }
        }
    }

    /// Replaces the mesh as `Swarm::restart` does.
    fn restart(&mut self, world: &mut World<'_>) {
        let neighbours: Vec<_> = self.inner().topic.mesh.neighbours().iter().collect();
        self.quit(world);
        let rng = StdRng::from_rng(&mut world.network.rng);
        let network = &self.inner().gate.served().networks[0];
        let topic = Topic::new(self.key, network, rng, world.network);
        self.inner_mut().topic = topic;
        neighbours.iter().for_each(|peer| self.step(Input::NeighbourDown(*peer), world));
        self.gossip(mesh::Input::Join(neighbours), world);
    }
}
