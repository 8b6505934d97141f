//! Derives the changes of services' health from the tags and states of their hosts. Sans-IO.

use std::collections::BTreeMap;

use id_client::id_proto::{
    PeerState,
    services::{Health, Offer, ServiceName},
};

/// The last reported health of the services of each present host, by its node id.
#[derive(Debug, Default)]
pub struct Healths(BTreeMap<String, BTreeMap<ServiceName, Health>>);

impl Healths {
    /// Takes the current state and tags of a host. Returns each service that has changed, with the
    /// name of its new [`Health`] or `removed`.
    pub fn update(
        &mut self,
        host: &str,
        state: PeerState,
        tags: &[(&str, &str)],
    ) -> Vec<(String, &'static str)> {
        let before = self.0.remove(host).unwrap_or_default();
        let is_gone = state.is_missing() || state == PeerState::Left;
        // The gone host may have been reported before, in another state.
        let now: BTreeMap<_, _> = match state.is_present() {
            true => Offer::all(tags).into_iter().map(|it| (it.name, it.health)).collect(),
            false if is_gone => before.keys().map(|it| (it.clone(), Health::Unreachable)).collect(),
            false => BTreeMap::new(),
        };
        let change = |service: &ServiceName, health| (service.to_string(), health);
        let changed = now.iter().filter(|(name, health)| before.get(name) != Some(health));
        let removed = before.keys().filter(|name| !now.contains_key(name));
        let changes = changed
            .map(|(name, health)| change(name, health.as_str()))
            .chain(removed.map(|name| change(name, "removed")))
            .collect();
        if state.is_present() && !now.is_empty() {
            self.0.insert(host.to_owned(), now);
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_change_of_health_is_reported_once() {
        use PeerState::{Here, Left, Lost, Revoked, Suspected};
        let (mut healths, host) = (Healths::default(), "a");
        for (state, announced, expected) in [
            (Here, Some("up"), Some("up")),
            (Suspected, Some("up"), None),
            (Here, Some("failing"), Some("failing")),
            (Lost, Some("failing"), Some("unreachable")),
            (Left, Some("failing"), None),
            (Here, Some("failing"), Some("failing")),
            (Here, None, Some("removed")),
            (Here, Some("draining"), Some("draining")),
            (Revoked, Some("draining"), Some("removed")),
        ] {
            let tags = announced.map(|it| vec![("svc.web", it), ("svc.web.port", "80")]);
            let changes = healths.update(host, state, &tags.unwrap_or_default());
            let changes: Vec<_> = changes.iter().map(|it| it.1).collect();
            assert_eq!(changes, Vec::from_iter(expected), "{state} {announced:?}");
        }
        assert!(healths.0.is_empty());
    }
}
