//! The admission rule of a private network: a peer is sent nothing until it has shown that it is a
//! member.
//!
//! - Tables and members-only connections need a proof of the secret: [`Context::prove`].
//! - The topic id, and a table entry by this node's own dial or by an import, need that proof too,
//!   unless the peer has the topic id already: [`Context::choose`] and [`Context::admit`].
//!
//! A peer is not trusted merely because the configuration, mDNS, DNS or an import names it, or
//! because it presents the network's tag, which is public. Nor is it because a gossip message names
//! it: the mesh outlasts a change of the secret, and with it the names that a thief has planted.

use std::{collections::BTreeSet, mem, sync::Arc, time::Duration};

use id_client::{Client, FailKind};
use id_core::membership::Entry;
use id_proto::{
    Network,
    iroh_base::{EndpointAddr, PublicKey},
};
use iroh::Endpoint;
use tokio::sync::watch;
use tracing::debug;

use super::Context;

/// Timeout of a proof. Origin: it equals the timeout of a request.
const PROOF_TIMEOUT: Duration = Duration::from_secs(10);
/// Minimum number of peers whose evidence of membership is remembered. Origin: a guess; a forgotten
/// peer only has to prove the secret again.
const MIN_KEPT: usize = 2048;

/// The evidence of membership that peers have given in one network: proofs of the secret, and
/// knowledge of the topic id. Clones share their state.
#[derive(Debug, Clone, Default)]
pub(crate) struct Evidence(watch::Sender<Peers>);

#[derive(Debug, Default)]
struct Peers {
    proven: Recent,
    in_topic: Recent,
    /// Whether the secret was removed. The node serves it for a few more seconds.
    is_retired: bool,
}

impl Evidence {
    /// Records that `peer` has proved the secret.
    pub(crate) fn note_proof(&self, peer: PublicKey) {
        self.0.send_if_modified(|peers| peers.proven.insert(peer));
    }

    /// Records that `peer` knows the topic id of `network`, because the peer has sent that id, is
    /// named in a DHT record, or is listed with the tag of `network`.
    pub(crate) fn note_in_topic(&self, peer: PublicKey, network: &Network) {
        if network.is_private() {
            self.0.send_if_modified(|peers| peers.in_topic.insert(peer));
        }
    }

    pub(crate) fn set_retired(&self, is_retired: bool) {
        self.0.send_if_modified(|peers| {
            mem::replace(&mut peers.is_retired, is_retired) != is_retired
        });
    }

    /// Returns whether the secret was removed, so that its proofs admit no connection.
    pub(crate) fn is_retired(&self) -> bool {
        self.0.borrow().is_retired
    }

    /// Waits until the secret is removed. Cancel safe.
    pub(crate) async fn retired(&self) {
        // This cannot fail: `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|peers| peers.is_retired).await;
    }

    /// Waits until `peer` has proved the secret. Cancel safe.
    pub(crate) async fn proven(&self, peer: PublicKey) {
        // This cannot fail: `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|peers| peers.proven.contains(&peer)).await;
    }
}

impl Context {
    /// Returns whether `peer` is listed, and entitled to this secret: it is a member, or has shown
    /// that it holds the secret.
    pub(crate) fn lists(&self, peer: &PublicKey) -> bool {
        let view = self.view.borrow();
        let is_entitled = |tag| {
            tag == self.network.tag()
                || view.rules().is_member(peer.as_bytes())
                || self.is_proven(peer)
        };
        view.entry(peer).is_some_and(|it| is_entitled(it.announcement.network_tag))
            && self.access.admits(peer)
    }

    /// Returns whether `peer` has proved the secret, or there is none.
    pub(crate) fn is_proven(&self, peer: &PublicKey) -> bool {
        !self.network.is_private() || self.evidence.0.borrow().proven.contains(peer)
    }

    /// Requests a proof of the secret from a peer that the endpoint has a path to.
    pub(crate) async fn prove(&self, peer: PublicKey) -> Result<(), FailKind> {
        self.prove_at(peer.into()).await
    }

    /// Requests a proof of the secret from the peer at `addr`.
    pub(crate) async fn prove_at(&self, addr: EndpointAddr) -> Result<(), FailKind> {
        let peer = addr.id;
        let result = request_proof(&self.endpoint, &self.network, addr, PROOF_TIMEOUT).await;
        match result {
            Ok(()) => self.evidence.note_proof(peer),
            Err(kind) => debug!(%peer, failure = kind.as_str(), "no proof of the secret"),
        }
        result
    }

    /// Returns whether `peer` has the secret or the topic id, as far as this node knows.
    pub(crate) fn has_evidence(&self, peer: &PublicKey) -> bool {
        let is_in_topic = || self.evidence.0.borrow().in_topic.contains(peer);
        let has_tag = |it: &Arc<Entry>| it.announcement.network_tag == self.network.tag();
        let is_listed =
            || self.view.borrow().entry(peer).is_some_and(has_tag) && !self.evidence.is_retired();
        self.is_proven(peer) || is_in_topic() || is_listed()
    }

    /// Decides whether `peer` may be listed by its own response. Requests a proof if necessary. A
    /// member needs none, because its statements are valid from any carrier.
    pub(crate) async fn admit(&self, peer: PublicKey) -> Result<(), FailKind> {
        if self.has_evidence(&peer) || self.view.borrow().rules().is_member(peer.as_bytes()) {
            return Ok(());
        }
        self.prove(peer).await
    }

    /// Returns the first of the served `secrets` whose topic id `peer` may get. Requests proofs if
    /// necessary.
    pub(crate) async fn choose(secrets: Vec<Self>, peer: PublicKey) -> Result<Self, FailKind> {
        for context in secrets.into_iter().filter(|it| it.access.admits(&peer)) {
            let is_unambiguous =
                !context.network.is_private() || context.view.borrow().rules().is_unambiguous();
            let result = match is_unambiguous && context.has_evidence(&peer) {
                true => Ok(()),
                false => context.prove(peer).await,
            };
            if result != Err(FailKind::NotMember) {
                return result.map(|()| context);
            }
        }
        Err(FailKind::NotMember)
    }
}

/// Verifies that `peer` holds the secret of `network`.
pub(crate) async fn request_proof(
    endpoint: &Endpoint,
    network: &Network,
    peer: EndpointAddr,
    limit: Duration,
) -> Result<(), FailKind> {
    let client = Client::new(endpoint.clone()).with_network(network.clone()).with_timeout(limit);
    client.authenticate(peer).await.map_err(|error| error.kind)
}

/// A bounded set of the most recently inserted peers. It retains at least the last [`MIN_KEPT`],
/// and at most twice as many.
#[derive(Debug, Default)]
struct Recent {
    young: BTreeSet<PublicKey>,
    old: BTreeSet<PublicKey>,
}

impl Recent {
    fn insert(&mut self, peer: PublicKey) -> bool {
        if self.young.len() == MIN_KEPT {
            self.old = mem::take(&mut self.young);
        }
        self.young.insert(peer)
    }

    fn contains(&self, peer: &PublicKey) -> bool {
        self.young.contains(peer) || self.old.contains(peer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    #[test]
    fn recent_keeps_the_last_peers_and_drops_the_first() {
        let (mut recent, n) = (Recent::default(), MIN_KEPT as u16);
        assert!((0..=2 * n).all(|seed| recent.insert(id(seed))));
        assert!((0..=2 * n).all(|seed| recent.contains(&id(seed)) == (seed >= n)));
    }
}
