//! Prints the decisions of simulated nodes, if the variable `TRACE` is set.

use id_proto::{GossipMessage, iroh_base::PublicKey};
use iroh_gossip::proto::Event as TopicEvent;

use super::{World, presence::kind_of, tests::report};
use crate::overlay::{Output, TopicOutput};

impl World<'_> {
    pub(super) fn trace(&self, output: &Output) {
        if !self.network.is_traced {
            return;
        }
        let line = match output {
            Output::Topic(TopicOutput::Broadcast(bytes)) => match GossipMessage::decode(bytes) {
                Ok(GossipMessage::Announce(it)) => Some(("announce", it.claimed().node_id)),
                Ok(GossipMessage::Suspect(it)) => Some(("accuse", it.claimed().suspect)),
                Ok(GossipMessage::Retract(it)) => Some(("retract", it.claimed().0.suspect)),
                Ok(GossipMessage::Leave(it)) => Some(("leave", it.claimed().node_id)),
                _ => None,
            },
            Output::Probe(addr) => Some(("dial", addr.id)),
            Output::SyncFrom(peer) => Some(("sync", *peer)),
            Output::Topic(TopicOutput::Join(peer)) => Some(("join", *peer)),
            Output::Topic(TopicOutput::RequestNeighbour(peer, _)) => Some(("request", *peer)),
            Output::Serve(_) => Some(("serve", self.key(self.me))),
            Output::Disconnect(peer) => Some(("disconnect", *peer)),
            Output::Silence { peer, is_silent: true } => Some(("silent", *peer)),
            Output::Silence { peer, is_silent: false } => Some(("heard", *peer)),
            Output::Emit(event) => kind_of(event).map(|(kind, peer)| (kind, peer.id)),
            _ => None,
        };
        line.into_iter().for_each(|(what, peer)| self.print(what, self.id(&peer)));
    }

    pub(super) fn trace_topic(&self, event: &TopicEvent<PublicKey>) {
        match event {
            _ if !self.network.is_traced => {}
            TopicEvent::NeighborUp(peer) => self.print("link", self.id(peer)),
            TopicEvent::NeighborDown(peer) => self.print("unlink", self.id(peer)),
            _ => {}
        }
    }

    fn print(&self, what: &str, peer: usize) {
        let (at, network) = (self.now().as_secs_f64(), self.network.keys.tag().0[0]);
        report(&format!("{at:.2} {network:02x} n{} {what} n{peer}", self.me));
    }
}
