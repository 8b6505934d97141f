//! Which secrets a node's network has had, by the tags of their networks.
//!
//! A keyring holds only the last few, and none that the settings alone have changed. Settings and tickets may name a replaced one for
//! years, and that must not let anybody in again.

use id_proto::{Network, NetworkTag, SecretState};

use super::Wanted;

/// Most secrets that are remembered. Origin: a change each week for twenty years.
pub(crate) const MAX_HISTORY: usize = 1024;

/// The secrets that a node has known of its network, the oldest first.
#[derive(Debug, Default, Clone, PartialEq, Eq)]
pub struct SecretHistory(pub(crate) Vec<(NetworkTag, SecretState)>);

impl SecretHistory {
    /// How many secrets came before that of this network; `None` if the node never had it.
    pub fn position(&self, tag: NetworkTag) -> Option<usize> {
        self.0.iter().position(|(known, _)| *known == tag)
    }

    /// Whether the node has the secret of this network, or had it.
    pub fn has(&self, tag: NetworkTag) -> bool {
        self.position(tag).is_some()
    }

    /// Whether it was replaced, and isn't accepted any more.
    pub fn is_removed(&self, tag: NetworkTag) -> bool {
        self.0.contains(&(tag, SecretState::Removed))
    }

    /// All that were.
    pub fn removed(&self) -> impl Iterator<Item = NetworkTag> {
        self.0.iter().filter(|(_, state)| *state == SecretState::Removed).map(|(tag, _)| *tag)
    }

    /// Notes which secrets are in force now, and which a keyring has removed. Of those that were in force before, an older one than
    /// that in use is replaced; a newer one was given up, and is forgotten.
    pub(super) fn note(&mut self, wanted: &Wanted, removed: &[NetworkTag]) {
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

    /// Forgets the oldest beyond the limit, but none that the settings name.
    pub(super) fn trim(&mut self, configured: &Wanted) {
        let mut n_over = self.0.len().saturating_sub(MAX_HISTORY);
        self.0.retain(|(tag, state)| {
            let goes = n_over > 0 && *state == SecretState::Removed && !configured.has(*tag);
            n_over -= usize::from(goes);
            !goes
        });
    }

    /// Whether settings are those of before a change, and would take the node away from `current`.
    pub(super) fn outdates(&self, configured: &Wanted, current: &Network) -> bool {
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
    fn full_history_keeps_what_the_settings_name() {
        let only = |n: usize| Wanted {
            used: Network::derive("office", &n.to_string()).unwrap(),
            accepted: Vec::new(),
        };
        let (mut history, configured) = (SecretHistory::default(), only(0));
        for n in 0..=MAX_HISTORY {
            history.note(&only(n), &[]);
            history.trim(&configured);
        }
        assert_eq!(history.0.len(), MAX_HISTORY);
        assert_eq!([0, 1, 2].map(|n| history.is_removed(only(n).used.tag())), [true, false, true]);
    }
}
