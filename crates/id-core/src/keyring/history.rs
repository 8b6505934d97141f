//! The history of a network's secrets, stored as network tags.
//!
//! A keyring holds only the last few secrets, and none that were changed by configuration alone.
//! Configuration files and tickets may name a replaced secret for years, and it must stay invalid.

pub(crate) use id_proto::MAX_HISTORY;
use id_proto::{Network, NetworkTag, SecretState};

use super::ActiveNetworks;

/// The secrets that a node has known for its network, oldest first.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct SecretHistory(pub Vec<(NetworkTag, SecretState)>);

impl SecretHistory {
    /// Returns the index of the secret with this tag, or `None` if the node never had it.
    pub fn position(&self, tag: NetworkTag) -> Option<usize> {
        self.0.iter().position(|(known, _)| *known == tag)
    }

    /// Returns whether the node has or had the secret with this tag.
    pub fn has(&self, tag: NetworkTag) -> bool {
        self.position(tag).is_some()
    }

    /// Returns whether the secret with this tag was replaced and is no longer accepted.
    pub fn is_removed(&self, tag: NetworkTag) -> bool {
        self.0.contains(&(tag, SecretState::Removed))
    }

    /// Returns the tags of all removed secrets.
    pub fn removed(&self) -> impl Iterator<Item = NetworkTag> {
        self.0.iter().filter(|(_, state)| *state == SecretState::Removed).map(|(tag, _)| *tag)
    }

    /// Records the active secrets and the ones that a keyring has removed. A secret that is no
    /// longer active is marked as removed if it is older than the primary one. A newer one belongs
    /// to an abandoned rotation, and is forgotten.
    pub(super) fn record(&mut self, wanted: &ActiveNetworks, removed: &[NetworkTag]) {
        removed.iter().for_each(|tag| self.set(*tag, SecretState::Removed));
        self.set(wanted.used.tag(), SecretState::Used);
        wanted.accepted.iter().for_each(|it| self.set(it.tag(), SecretState::Accepted));
        let mut is_older = true;
        self.0.retain_mut(|(tag, state)| {
            is_older &= *tag != wanted.used.tag();
            if is_older && !wanted.has(*tag) {
                *state = SecretState::Removed;
            }
            *state == SecretState::Removed || wanted.has(*tag)
        });
    }

    /// Drops the oldest removed secrets beyond the limit, except configured ones.
    pub(super) fn trim(&mut self, configured: &ActiveNetworks) {
        let mut n_over = self.0.len().saturating_sub(MAX_HISTORY);
        self.0.retain(|(tag, state)| {
            let is_dropped = n_over > 0 && *state == SecretState::Removed && !configured.has(*tag);
            n_over -= usize::from(is_dropped);
            !is_dropped
        });
    }

    /// Returns whether the configured secret was removed by a rotation, and `current` is a known
    /// secret that the node should use instead.
    pub(super) fn outdates(&self, configured: &ActiveNetworks, current: &Network) -> bool {
        self.is_removed(configured.used.tag()) && self.has(current.tag())
    }

    fn set(&mut self, tag: NetworkTag, state: SecretState) {
        match self.position(tag) {
            Some(at) => self.0[at].1 = state,
            None => self.0.push((tag, state)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn trim_keeps_configured_secrets() {
        let only = |n: usize| ActiveNetworks {
            used: Network::derive("office", &n.to_string()).unwrap(),
            accepted: Vec::new(),
        };
        let (mut history, configured) = (SecretHistory::default(), only(0));
        for n in 0..=MAX_HISTORY {
            history.record(&only(n), &[]);
            history.trim(&configured);
        }
        assert_eq!(history.0.len(), MAX_HISTORY);
        assert_eq!([0, 1, 2].map(|n| history.is_removed(only(n).used.tag())), [true, false, true]);
    }
}
