//! Applies the [rules of the served secrets](crate::SecretRules) to the table and to this node's own
//! statements.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{NetworkTag, iroh_base::PublicKey};

use super::{DialReason, Entry, Membership, Now, Output, Refusal, Removal, announce::jitter};
use crate::{
    Bucket, Rate, SecretRules, Served, gossip::gate::Neighbourhood, timings::SECRET_CHANGE,
};

/// The random delay of an announcement under another tag grows by this much for each peer. Origin: a
/// node then receives about a hundred of them a second.
const ANNOUNCE_DELAY_PER_PEER: Duration = Duration::from_millis(10);
/// The rate at which neighbours can make this node probe its whole table. Origin: a guess; a node
/// that cannot follow a change is cut off only once.
const OUTDATED_RATE: Rate = Rate { burst: 3, gap: Duration::from_secs(600) };
/// How long such a node removes the peers that refuse it. Origin: it covers the probes of a table
/// of thousands.
const OUTDATED_FOR: Duration = Duration::from_secs(60);

/// The state of a node that a neighbour has cut off for its secret.
#[derive(Debug, Default)]
pub(super) struct Outdated {
    /// From when the node removes the peers that refuse it.
    since: Option<Duration>,
    rate: Bucket,
}

impl Outdated {
    /// Returns whether the node removes the peers that refuse it, or is about to.
    pub(super) fn is_pending(&self, now: Duration) -> bool {
        self.since.is_some_and(|since| now < since + OUTDATED_FOR)
    }

    /// Returns whether the node removes the peers that refuse it.
    pub(super) fn applies(&self, now: Duration) -> bool {
        self.is_pending(now) && self.since <= Some(now)
    }
}

impl Membership {
    /// Returns the tag of the secret in use.
    pub fn tag(&self) -> NetworkTag {
        self.rules.secrets()[0].tag
    }

    /// Returns the rules of the served secrets.
    pub fn rules(&self) -> &SecretRules {
        &self.rules
    }

    /// Replaces the served secrets. `former` are the nodes that an operator has removed.
    pub(crate) fn serve(&mut self, served: Served, former: &BTreeSet<PublicKey>, now: Now) {
        let old = std::mem::replace(&mut self.rules, served.rules.clone());
        let gained = self.rules.secrets().iter().map(|it| it.tag);
        let gained: Vec<_> = gained.filter(|it| old.get(*it).is_none()).collect();
        if !gained.is_empty() {
            (self.peers.is_private, self.outdated.since) = (served.networks[0].is_private(), None);
        }
        self.out.push(Output::Serve(served));
        self.apply_neighbourhood(now);
        if self.apply_access(self.rules.widest_access().clone(), former, now) && gained.is_empty() {
            self.syncs.want();
        }
        self.drop_invalid(&gained, now);
        self.out.changed = true;
    }

    /// Handles what the links show about the neighbours' secrets.
    pub(crate) fn on_neighbourhood(&mut self, neighbourhood: Neighbourhood, now: Now) {
        self.neighbourhood = neighbourhood;
        self.apply_neighbourhood(now);
    }

    /// Chooses the tag of this node's statements, and announces the node again if its last
    /// announcement would not stay valid.
    fn apply_neighbourhood(&mut self, now: Now) {
        let Neighbourhood { shared, has_other_tags } = self.neighbourhood;
        if has_other_tags && !self.rules.has_other_tags {
            Arc::make_mut(&mut self.rules).has_other_tags = true;
        }
        let last = self.announcer.broadcast().network_tag;
        let tag = self.rules.signing_tag(&self.me, last, shared);
        self.announcer.set_secrets(&self.rules, tag, &self.table, now);
        if last != tag && !self.rules.is_lasting(&self.me, last) {
            let longest = ANNOUNCE_DELAY_PER_PEER * self.table.len() as u32;
            let delay =
                longest.min(SECRET_CHANGE.max_announce_delay).mul_f64(jitter::of_node(&self.me));
            self.announcer.announce_in(delay, now);
        }
    }

    /// Removes the entries that the rules no longer accept, and the ones that were borrowed under
    /// the tag of a secret that the node has just `gained`. Any node may have signed those.
    fn drop_invalid(&mut self, gained: &[NetworkTag], now: Now) {
        let rules = self.rules.clone();
        let is_borrowed =
            |it: &Entry| gained.contains(&it.tag()) && !rules.is_member(it.node_id().as_bytes());
        let invalid = self.table.iter().filter_map(|entry| {
            let (peer, tag) = (entry.node_id(), entry.tag());
            match self.rules.check_held(&peer, tag) {
                Ok(()) => is_borrowed(entry).then_some((peer, Removal::Evicted)),
                Err(Refusal::Denied) => Some((peer, Removal::Denied)),
                Err(_) => Some((peer, Removal::ProbeFailed)),
            }
        });
        for (peer, why) in invalid.collect::<Vec<_>>() {
            self.remove(peer, why, now);
            if why == Removal::Evicted {
                self.syncs.want();
            }
        }
        // The record of an absent peer would be saved, and would count as that of a holder.
        self.peers.dismiss_absent(is_borrowed, now.mono);
    }

    /// Leaves the network for one that has no secret in common with it.
    pub(crate) fn leave_network(&mut self, now: Now) {
        self.announcer.send_leave(now, &mut self.out);
        self.neighbourhood = Neighbourhood::default();
    }

    /// Handles a neighbour that has cut this node off for its secret. The node requests the keyring.
    /// If that brings no new secret, it probes all peers and removes the ones that refuse it, since
    /// no neighbour is left to report them.
    pub(crate) fn on_outdated(&mut self, by: PublicKey, now: Now) {
        let addr = self.entry(&by).map(|it| self.dialable(&it.announcement));
        self.out.push(Output::RequestKeyring(addr.unwrap_or(by.into())));
        let is_waiting = self.outdated.since.is_some_and(|since| now.mono < since);
        if !is_waiting && self.is_private() && self.outdated.rate.take(OUTDATED_RATE, now.mono) {
            let at = now.mono + SECRET_CHANGE.keyring_wait;
            self.outdated.since = Some(at);
            let peers: Vec<_> = self.table.iter().map(|it| it.node_id()).collect();
            peers.into_iter().for_each(|peer| self.queue_probe(peer, DialReason::Outdated, at));
        }
    }

    /// Handles a challenged peer that accepts none of this node's secrets. It is removed if it still
    /// refuses this node once the keyring has had time to arrive.
    pub(super) fn on_challenge_refused(&mut self, peer: PublicKey, now: Now) {
        let at = now.mono + SECRET_CHANGE.keyring_wait;
        if !self.outdated.is_pending(now.mono) {
            self.outdated.since = Some(at);
        }
        self.queue_probe(peer, DialReason::Outdated, at);
    }
}
