//! Tracks which secrets each link of the membership topic has proved, and filters its frames.
//!
//! A stream proves the secret whose topic id opens it, and [`Notice::Secrets`] proves further ones.
//! Proofs belong to a link, not to its peer: a peer may forward other statements on each link.
//!
//! A statement is checked by the [`SecretRules`](crate::SecretRules) before the mesh forwards it.
//! Otherwise a thief's statement could enter by a member that lags, and travel on over links that
//! have proved the new secret.

#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use id_proto::{
    GossipMessage, MembershipProof, Network, NetworkTag, iroh_base::PublicKey, limits::MAX_SECRETS,
};

use super::{Notice, wire::InboundFrame};
use crate::{Served, membership::TableStatus};

/// Maximum number of remembered tags of borrowed statements. Beyond it, every tag counts as
/// borrowed. Origin: honest peers use at most the tags of a keyring.
const MAX_BORROWED: usize = 2 * MAX_SECRETS;

/// The decision on a received frame.
#[derive(Debug)]
pub enum Passage {
    /// Pass the frame to the mesh. Its carrier has proved the secret with this tag.
    Pass(NetworkTag, InboundFrame),
    /// Hand this statement only to the node, which refuses and counts it.
    Stop(NetworkTag, Vec<u8>),
    /// Ignore the frame.
    Drop,
}

/// An action for the driver of a [`Gate`] to perform.
#[derive(Debug)]
pub enum Output {
    /// Send a notice on this link, before any later frame.
    Send(u64, Notice),
    /// Record that the peer has proved the secret with this tag.
    Proved(PublicKey, NetworkTag),
    /// Open further streams of this link with this topic id.
    Topic(u64, [u8; 32]),
    /// Close this link, because its peer is not admitted.
    Refuse(u64),
    /// Close this link, because the node no longer serves any secret that it has proved.
    Outdated(u64),
    /// Pass a digest of this peer to the mesh.
    Digest(PublicKey, TableStatus),
    /// Tell the node, before any later statement.
    Report(Neighbourhood),
    /// Leave the topic and join it anew, without any cached broadcast.
    Restart,
}

/// What the links show about the secrets of the neighbours.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Neighbourhood {
    /// The first accepted secret that a neighbour accepts too, unless that is the one in use.
    pub(crate) shared: Option<NetworkTag>,
    /// Whether a holder of an accepted secret has said that statements have other tags.
    pub(crate) has_other_tags: bool,
}

/// The secrets of a node and of its links, which the driver numbers.
#[derive(Debug)]
pub struct Gate {
    me: PublicKey,
    served: Served,
    links: BTreeMap<u64, Link>,
    /// The tags of the forwarded statements for which the node has had no secret.
    borrowed: BTreeSet<NetworkTag>,
    reported: Neighbourhood,
    outputs: Vec<Output>,
}

#[derive(Debug)]
struct Link {
    peer: PublicKey,
    /// The served secrets that the link has proved.
    proved: BTreeSet<NetworkTag>,
    /// The proofs of the last notice. The node may gain their secrets later.
    offered: Vec<MembershipProof>,
    /// The secrets that the peer still accepts, as far as the node can verify.
    accepted: BTreeSet<NetworkTag>,
    /// The best secret in `proved` under which the peer is admitted.
    best: Option<NetworkTag>,
    /// The last digest, if it has arrived while `best` was a removed secret.
    withheld: Option<TableStatus>,
}

impl Gate {
    /// Creates a gate without links.
    pub fn new(me: PublicKey, served: Served) -> Self {
        let (links, borrowed, reported, outputs) = Default::default();
        Self { me, served, links, borrowed, reported, outputs }
    }

    /// Returns the served secrets.
    pub fn served(&self) -> &Served {
        &self.served
    }

    /// Takes the queued outputs. The caller must perform them in order, after each call.
    pub fn take_outputs(&mut self) -> Vec<Output> {
        std::mem::take(&mut self.outputs)
    }

    /// Replaces the served secrets.
    pub fn serve(&mut self, served: Served) {
        let old = std::mem::replace(&mut self.served, served);
        let gained = self.served.networks.iter().filter(|it| old.rules.get(it.tag()).is_none());
        let gained: Vec<_> = gained.map(Network::tag).collect();
        let has_moved = gained.len() == self.served.networks.len();
        // A neighbour could request a cached broadcast after this node has proved the secret of its
        // tag, and would take it for that of a holder.
        let is_borrowed = |tag| self.borrowed.contains(tag) || self.borrowed.len() >= MAX_BORROWED;
        if has_moved || gained.iter().any(is_borrowed) {
            self.links.clear();
            self.borrowed.clear();
            self.outputs.push(Output::Restart);
        }
        if has_moved {
            self.reported = Neighbourhood::default();
        } else if self.reported.has_other_tags {
            Arc::make_mut(&mut self.served.rules).has_other_tags = true;
        }
        let accepted = |it: &Served| accepted(it).map(Network::tag).collect::<BTreeSet<_>>();
        if (accepted(&old), old.rules.has_other_tags)
            != (accepted(&self.served), self.served.rules.has_other_tags)
        {
            self.numbers().into_iter().for_each(|number| self.notify(number));
        }
        self.numbers().into_iter().for_each(|number| self.review(number));
        self.report(false);
    }

    /// Adds a link to a peer that has the topic id of the secret with this tag.
    pub fn open(&mut self, number: u64, peer: PublicKey, tag: NetworkTag) {
        let (proved, accepted) = ([tag].into(), [tag].into());
        let link = Link { peer, proved, offered: Vec::new(), accepted, best: None, withheld: None };
        self.links.insert(number, link);
        self.review(number);
        self.notify(number);
        self.report(false);
    }

    /// Removes the links that have ended.
    pub fn retain(&mut self, is_open: impl Fn(u64) -> bool) {
        self.links.retain(|number, _| is_open(*number));
    }

    /// Handles a frame of a link.
    pub fn on_frame(&mut self, number: u64, frame: InboundFrame) -> Passage {
        let Some(link) = self.links.get_mut(&number) else { return Passage::Drop };
        let Some(best) = link.best else { return Passage::Drop };
        let rules = &self.served.rules;
        match frame {
            InboundFrame::Notice(Notice::Secrets { proofs, has_other_tags }) => {
                (link.offered, link.accepted) = (proofs, BTreeSet::new());
                self.review(number);
                let is_holder = self.links[&number].best.is_some_and(|it| self.is_private(it));
                self.report(has_other_tags && is_holder);
                Passage::Drop
            }
            // The table of a peer that lags lacks the newcomers, and may have a thief's entries.
            InboundFrame::Notice(Notice::Digest(digest)) if !rules.accepts(best) => {
                link.withheld = Some(digest);
                Passage::Drop
            }
            InboundFrame::Statement { ref message, author, tag, .. }
                if self.served.networks[0].is_private() =>
            {
                let is_proved =
                    |it: &_| link.proved.contains(it) && rules.admits_under(*it, &link.peer);
                let carrier = tag.filter(is_proved).unwrap_or(best);
                let is_valid = match author.zip(tag) {
                    Some((author, tag)) => rules.check(&author, tag, carrier).is_ok(),
                    // It may be a statement of a later release.
                    None => rules.get(best).is_some_and(|it| !it.is_removed && !it.is_confined),
                };
                if !is_valid {
                    return Passage::Stop(carrier, super::wire::content(message));
                }
                self.note_statement(author, tag);
                Passage::Pass(carrier, frame)
            }
            frame => Passage::Pass(best, frame),
        }
    }

    /// Records a broadcast of this node, which may repeat a borrowed statement.
    pub fn on_broadcast(&mut self, content: &[u8]) {
        self.note_statement(
            GossipMessage::claimed_author(content),
            GossipMessage::claimed_tag(content),
        );
    }

    fn note_statement(&mut self, author: Option<[u8; 32]>, tag: Option<NetworkTag>) {
        let rules = &self.served.rules;
        if let Some((author, tag)) = author.zip(tag)
            && !rules.accepts(tag)
            && !rules.is_member(&author)
            && self.borrowed.len() < MAX_BORROWED
        {
            self.borrowed.insert(tag);
        }
    }

    /// Returns whether this is the tag of an accepted secret that is not public.
    fn is_private(&self, tag: NetworkTag) -> bool {
        accepted(&self.served).any(|it| it.tag() == tag && it.is_private())
    }

    fn numbers(&self) -> Vec<u64> {
        self.links.keys().copied().collect()
    }

    /// Proves the accepted secrets on a link, unless the network has only ever had one.
    fn notify(&mut self, number: u64) {
        if self.served.rules.has_other_tags {
            let prove = |it: &Network| it.prove(&self.me, &self.links[&number].peer);
            let proofs = accepted(&self.served).take(MAX_SECRETS).map(prove).collect();
            self.outputs
                .push(Output::Send(number, Notice::Secrets { proofs, has_other_tags: true }));
        }
    }

    /// Verifies the proofs of a link, and closes it unless its peer is admitted under one of them.
    fn review(&mut self, number: u64) {
        let (Some(link), rules) = (self.links.get_mut(&number), &self.served.rules) else { return };
        link.proved.retain(|it| rules.get(*it).is_some());
        link.accepted.retain(|it| rules.get(*it).is_some());
        for network in self.served.networks.iter().filter(|it| it.is_private()) {
            let tag = network.tag();
            let proves = |it: &MembershipProof| network.admits(&link.peer, &self.me, Some(it));
            if !link.accepted.contains(&tag) && link.offered.iter().any(proves) {
                link.accepted.insert(tag);
                if link.proved.insert(tag) {
                    self.outputs.push(Output::Proved(link.peer, tag));
                }
            }
        }
        let admits = |it: &&Network| {
            link.proved.contains(&it.tag()) && rules.admits_under(it.tag(), &link.peer)
        };
        let best = self.served.networks.iter().find(admits);
        if std::mem::replace(&mut link.best, best.map(Network::tag)) == link.best && best.is_some()
        {
            return;
        }
        self.outputs.push(match best {
            Some(network) => Output::Topic(number, network.gossip_topic()),
            None if link.proved.is_empty() => Output::Outdated(number),
            None => Output::Refuse(number),
        });
        let digest = link.withheld.take_if(|_| link.best.is_some_and(|it| rules.accepts(it)));
        self.outputs.extend(digest.map(|it| Output::Digest(link.peer, it)));
    }

    /// Reports a change of the neighbourhood. `is_told` is whether a neighbour has just said that
    /// there are other tags.
    fn report(&mut self, is_told: bool) {
        let is_shared = |tag: &NetworkTag| self.links.values().any(|it| it.accepted.contains(tag));
        let shared = accepted(&self.served).map(Network::tag).find(is_shared);
        let new = Neighbourhood {
            shared: shared.filter(|it| *it != self.served.networks[0].tag()),
            has_other_tags: self.reported.has_other_tags || is_told,
        };
        if std::mem::replace(&mut self.reported, new) != new {
            self.outputs.push(Output::Report(new));
        }
        if is_told && !self.served.rules.has_other_tags {
            Arc::make_mut(&mut self.served.rules).has_other_tags = true;
            self.numbers().into_iter().for_each(|number| self.notify(number));
        }
    }
}

/// Returns the secret in use and the accepted ones.
fn accepted(served: &Served) -> impl Iterator<Item = &Network> {
    served.iter().filter(|(_, rule)| !rule.is_removed).map(|(network, _)| network)
}
