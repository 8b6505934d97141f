//! Passes the secrets that the node should use to its core, whose
//! [`Switch`](crate::core::rotation::Switch) enters and leaves their topics.

use std::time::Duration;

use id_proto::{Network, NetworkTag, iroh_base::EndpointAddr};
use tracing::warn;

use super::RotationTask;
use crate::core::{overlay::Input, rotation::Follow};

/// Delay before retrying a network that another handle of the endpoint is in. Origin: leaving a
/// network takes at most this long.
const RETRY_DELAY: Duration = Duration::from_secs(3);

impl RotationTask {
    /// Applies the revocations and reserved names.
    pub(super) async fn restrict(&mut self) {
        let joined: Vec<NetworkTag> = self.parts.node.networks().iter().map(Network::tag).collect();
        let restrictions = self.parts.handle.lock().restrictions(&joined, self.parts.unix());
        if self.restrictions.replace(restrictions.clone()) != self.restrictions {
            self.parts.node.perform(Input::Restrict(restrictions.into())).await;
        }
    }

    /// Makes the node switch to the secrets of the current keyring. `source` is a peer that has
    /// that keyring, and `is_news` is whether the keyring originates at this node.
    pub(super) async fn follow(&mut self, source: Option<&EndpointAddr>, is_news: bool) {
        let (mut follow, joined) =
            (self.parts.handle.lock().to_follow(), self.parts.node.networks());
        let is_taken = |network: &Network| {
            self.parts.host.networks.has(network.tag())
                && joined.iter().all(|it| it.tag() != network.tag())
        };
        self.follow_at =
            follow.wanted.iter().any(is_taken).then(|| self.parts.now().mono + RETRY_DELAY);
        if self.follow_at.is_some() {
            warn!("another handle of the endpoint is in the network of a new secret; retrying");
            let current = is_taken(&follow.wanted[0]).then(|| joined[0].clone());
            follow.wanted.retain(|it| {
                !is_taken(it) && current.as_ref().is_none_or(|current| current.tag() != it.tag())
            });
            follow.wanted.splice(..0, current);
        }
        let source = source.filter(|it| !self.syncer.has_updates_of(&it.id));
        if let Some(source) = source.filter(|it| !it.is_empty()) {
            let host = &self.parts.host;
            host.addresses.found.note(host.policy(&follow.wanted[0]).select(source.clone()));
        }
        self.unsaved.clone_from(&follow.unsaved);
        let follow = Follow { is_news, source: source.map(|it| it.id), ..follow };
        self.parts.node.perform(Input::Follow(follow)).await;
    }

    /// Retries a network that another handle of the endpoint occupied, and announces the secrets
    /// that were saved only after the node had entered their topics.
    pub(super) async fn follow_if_due(&mut self) {
        let is_saved = !self.unsaved.is_empty()
            && self.parts.handle.lock().to_follow().unsaved != self.unsaved;
        if is_saved || self.follow_at.is_some_and(|at| self.parts.now().mono >= at) {
            self.follow(None, false).await;
        }
    }
}
