//! Decides the steps of a change of the secret: which topics the node is in, and how it links in
//! each.
//!
//! 1. A revocation *confines* each topic whose secret the revoked node may hold: the topic then
//!    admits only listed members.
//! 2. The node enters the topic of a new secret, and proves that secret to its neighbours. As soon
//!    as both ends of a link have the secret, they link in the new topic too, so no node has to
//!    join anew.
//! 3. It leaves the topic of a removed secret once no peer needs it, or else at a deadline.
//!
//! No step adds or removes a member: the [table and the failure
//! detector](crate::membership) are the same throughout.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{Keyring, MembershipProof, Network, NetworkTag, iroh_base::PublicKey};
use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};

use crate::{
    AccessList, Now,
    backoff::Backoff,
    interface::{Priority, TopicOutput},
    keyring::Restrictions,
    membership::{FEW_NEIGHBOURS, Membership, TopicPlan},
    timings::{HANDOVER, RECONNECT},
};

/// The secrets whose topics a node has to be in.
#[derive(Debug, Clone)]
pub struct Follow {
    /// The networks of the secret in use and of the accepted ones.
    pub wanted: Vec<Network>,
    /// The keyring's version.
    pub version: Option<u64>,
    /// The secrets that a restart would lose.
    pub unsaved: BTreeSet<NetworkTag>,
    /// Whether this node is the first to have the keyring.
    pub is_news: bool,
    /// The peer that has delivered the keyring, from which the node requests a link in each new
    /// topic. `None` for a neighbour that sends proofs of new secrets, since those create the link.
    pub source: Option<PublicKey>,
}

#[derive(Debug)]
pub(crate) struct Switch {
    me: PublicKey,
    /// The secret in use, the accepted ones, and then the removed ones, the newest first.
    joined: Vec<Joined>,
    configured: Arc<AccessList>,
    pub(crate) restrictions: Restrictions,
    has_keyring: bool,
    review_at: Duration,
}

/// A topic that the node is in.
#[derive(Debug)]
struct Joined {
    network: Network,
    removed_at: Option<Duration>,
    /// Since when no peer has needed the topic of a removed secret.
    vacated_at: Option<Duration>,
    /// Paces the neighbour requests for links that the exchange of proofs has not created.
    requests: Backoff,
}

impl Joined {
    fn new(network: Network) -> Self {
        Self { network, removed_at: None, vacated_at: None, requests: Backoff::default() }
    }

    fn tag(&self) -> NetworkTag {
        self.network.tag()
    }
}

impl Switch {
    pub(crate) fn new(network: Network, members: &Membership) -> Self {
        Self {
            me: members.me(),
            joined: vec![Joined::new(network)],
            configured: members.access().clone(),
            restrictions: Restrictions::default(),
            has_keyring: false,
            review_at: Duration::ZERO,
        }
    }

    /// Returns when to call [`Self::poll`].
    pub(crate) fn due(&self) -> Option<Duration> {
        (self.joined.len() > 1).then_some(self.review_at)
    }

    /// Replaces the operator's access lists.
    pub(crate) fn configure(
        &mut self,
        access: Arc<AccessList>,
        members: &mut Membership,
        now: Now,
    ) {
        if std::mem::replace(&mut self.configured, access) != self.configured {
            self.apply(members, now);
        }
    }

    /// Applies the revocations and reserved names of the roster or keyring.
    pub(crate) fn restrict(&mut self, new: Restrictions, members: &mut Membership, now: Now) {
        let old = std::mem::replace(&mut self.restrictions, new);
        let new = &self.restrictions;
        if (&old.denied, &old.confined, &old.members) != (&new.denied, &new.confined, &new.members)
        {
            self.apply(members, now);
        }
        if old.names != new.names {
            members.reserve_names(new.names.clone(), now);
        }
    }

    /// Enters the topics of new secrets, and marks the removed ones. Returns whether any is new.
    pub(crate) fn follow(&mut self, follow: &Follow, members: &mut Membership, now: Now) -> bool {
        let (mut old, mut entered) = (std::mem::take(&mut self.joined), Vec::new());
        for network in &follow.wanted {
            let known = old.iter().position(|it| it.tag() == network.tag());
            entered.extend(known.is_none().then(|| network.tag()));
            let joined = known.map_or_else(|| Joined::new(network.clone()), |at| old.remove(at));
            self.joined.push(Joined { removed_at: None, vacated_at: None, ..joined });
        }
        for mut joined in old {
            joined.removed_at.get_or_insert(now.mono);
            self.joined.push(joined);
        }
        self.has_keyring = follow.version.is_some();
        let version = |tag| match follow.unsaved.contains(&tag) {
            true => Some(Keyring::UNSAVED),
            false => follow.version,
        };

        self.apply(members, now);
        members.set_keyring(version, follow.is_news, now);
        for tag in &entered {
            for peer in members.neighbours().clone() {
                self.prove(*tag, peer, members);
            }
            if let Some(source) = follow.source.filter(|_| !members.is_isolated()) {
                members.send(*tag, TopicOutput::RequestNeighbour(source, Priority::High));
            }
        }
        !entered.is_empty()
    }

    fn apply(&self, members: &mut Membership, now: Now) {
        let plans = self.joined.iter().map(|it| TopicPlan {
            network: it.network.clone(),
            access: Arc::new(self.restrictions.narrow(&self.configured, it.tag())),
            is_confined: self.restrictions.confined.contains(&it.tag()),
            is_removed: it.removed_at.is_some(),
        });
        members.set_topics(plans.collect(), &self.restrictions.former, now);
    }

    /// Offers a new neighbour a link in each of the other topics.
    pub(crate) fn on_new_neighbour(&self, peer: PublicKey, members: &mut Membership) {
        self.joined.iter().for_each(|it| self.prove(it.tag(), peer, members));
    }

    /// Handles a neighbour's proof that it is in another topic.
    pub(crate) fn on_proof(
        &self,
        peer: PublicKey,
        proof: &MembershipProof,
        members: &mut Membership,
    ) {
        let is_proved = |it: &&Joined| {
            it.network.is_private() && it.network.admits(&peer, &self.me, Some(proof))
        };
        let Some(tag) = self.joined.iter().find(is_proved).map(Joined::tag) else { return };
        members.send(tag, TopicOutput::Proven(peer));
        match opens_link(&self.me, &peer) {
            true => members.send(tag, TopicOutput::RequestNeighbour(peer, Priority::High)),
            false => self.prove(tag, peer, members),
        }
    }

    /// Proves the secret of topic `tag` to a neighbour that is not linked there yet, over its link
    /// in another topic.
    fn prove(&self, tag: NetworkTag, peer: PublicKey, members: &mut Membership) {
        let joined = self.joined.iter().find(|it| it.tag() == tag && it.network.is_private());
        let is_needed = !members.is_linked_in(tag, &peer) && members.admits_in(tag, &peer);
        if let Some((joined, link)) = joined.zip(members.link_to(&peer)).filter(|_| is_needed) {
            members.send(link, TopicOutput::Prove(peer, joined.network.prove(&self.me, &peer)));
        }
    }

    /// Requests missing links, and leaves the topics of removed secrets once they are no longer
    /// needed or their deadline has passed.
    pub(crate) fn poll(&mut self, members: &mut Membership, rng: &mut StdRng, now: Now) {
        if self.due().is_none_or(|due| now.mono < due) {
            return;
        }
        self.review_at = now.mono + HANDOVER.review_interval;
        for joined in self.joined.iter_mut().filter(|it| it.removed_at.is_none()) {
            joined.request_links(members, rng, now.mono);
        }
        let (n_joined, mut is_newest) = (self.joined.len(), true);
        self.joined.retain_mut(|it| {
            let Some(removed_at) = it.removed_at else { return true };
            let (tag, is_needed) = (it.tag(), members.is_needed_by_a_peer(it.tag()));
            let is_last = std::mem::take(&mut is_newest);
            let is_vacated = !is_needed && (!is_last || members.has_moved());
            it.vacated_at = is_vacated.then(|| it.vacated_at.unwrap_or(now.mono));
            // After several changes in a row, only the most recently removed topic lingers. An
            // older one is left as soon as no peer needs it and it has no neighbour's best link.
            let has_best_link =
                members.neighbours().iter().any(|it| members.link_to(it) == Some(tag));
            let is_spare = !is_last && !has_best_link;
            let stays = match it.vacated_at {
                _ if is_spare && !is_needed => false,
                Some(at) => now.mono < at + HANDOVER.linger,
                None if now.mono < removed_at + HANDOVER.removed_for => true,
                None if self.restrictions.confined.contains(&tag) => {
                    now.mono < members.last_arrival() + HANDOVER.confined_for
                        && now.mono < removed_at + HANDOVER.max_confined_for
                }
                None => members.is_filling(),
            };
            // If all peers have moved on with a keyring, no leave is sent. It is not needed, and
            // every node would have to handle the broadcast.
            if !stays && (is_needed || !self.has_keyring) {
                members.leave_topic(tag, now);
            }
            stays
        });
        if self.joined.len() < n_joined {
            self.apply(members, now);
        }
    }
}

impl Joined {
    /// Sends a neighbour request to a neighbour from another topic while this topic has few links,
    /// since a proof may have brought no link. If the topic has no link, the node also tries
    /// another peer, which may have a secret that the neighbours lack. An overloaded node sends no
    /// request, because the neighbours' proofs are probably waiting in its own backlog.
    fn request_links(&mut self, members: &mut Membership, rng: &mut StdRng, now: Duration) {
        let (tag, n_links) = (self.tag(), members.heard_in(self.tag()).count());
        let is_promising = |peer: &PublicKey| {
            let has_secret = members.entry_in(tag, peer).is_some();
            !members.is_linked_in(tag, peer)
                && (n_links == 0 || n_links < FEW_NEIGHBOURS && has_secret)
        };
        let neighbours = || members.neighbours().iter().copied().filter(is_promising);
        let delay = if members.is_large() { HANDOVER.link } else { RECONNECT.first_backoff };
        self.requests.observe(neighbours().next().is_some() && !members.is_isolated(), now, delay);
        if self.requests.due().is_none_or(|due| now < due) || members.is_overloaded(now) {
            return;
        }
        self.requests.attempted(now, rng.random());
        let prefers_configured = self.requests.n_attempts() % 2 == 1;
        let others = members
            .entries()
            .map(|it| it.node_id())
            .filter(|it| n_links == 0 && !members.neighbours().contains(it));
        let other = others.max_by_key(|it| {
            (prefers_configured && members.is_configured(it), rng.random::<u32>())
        });
        for peer in neighbours().choose(rng).into_iter().chain(other) {
            members.send(tag, TopicOutput::RequestNeighbour(peer, Priority::High));
        }
    }
}

/// Returns whether `me` opens the link to a neighbour that has proved another secret. Otherwise it
/// responds with its own proof, which the neighbour may have been unable to verify before.
pub fn opens_link(me: &PublicKey, neighbour: &PublicKey) -> bool {
    me < neighbour
}
