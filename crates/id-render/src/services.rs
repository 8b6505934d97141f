//! The services in a peer's tags, with the health that follows from the peer's state.

use std::collections::{BTreeMap, BTreeSet};

use id_client::id_proto::{
    PeerState, TagFilter, hub,
    services::{Health, Offer, ServiceName, unchecked},
};

use crate::Row;

type Tags = BTreeMap<String, String>;

impl Row {
    /// Returns the services, those that are up last. A gone peer has services only if it is missing,
    /// and all of them are unreachable.
    pub fn services(&self) -> Vec<Offer> {
        if self.is_gone() && (!self.is_missing() || self.is_intermittent()) {
            return Vec::new();
        }
        offers(self.tags(), self.host_state())
    }

    /// Returns the last services of a peer that has left, for [`add_last_hosts`].
    pub fn left_services(&self) -> Vec<Offer> {
        if self.state() != Some(PeerState::Left) || self.is_intermittent() {
            return Vec::new();
        }
        offers(self.tags(), PeerState::Left)
    }

    /// Returns whether a listed peer announces that `service` has no health check.
    pub fn is_unchecked(&self, service: &ServiceName) -> bool {
        !self.is_gone() && unchecked::contains(service, |key| self.tag(key))
    }

    /// Returns whether the peer announces that it is a hub.
    pub fn is_hub(&self) -> bool {
        self.tag(hub::TAG).is_some()
    }

    /// Returns whether the peer is gone without a reason, as is a member that was never seen.
    pub fn is_missing(&self) -> bool {
        self.host_state().is_missing()
    }

    /// Returns whether the peer [may be off](is_intermittent).
    pub fn is_intermittent(&self) -> bool {
        is_intermittent(|key| self.tag(key))
    }

    /// Returns the state. If no node reports one, a listed peer counts as present.
    pub(crate) fn host_state(&self) -> PeerState {
        self.state().unwrap_or(if self.is_gone() { PeerState::Lost } else { PeerState::Here })
    }
}

/// Returns whether a peer has the tag `intermittent=true`, using `tag` to look up its tags. While
/// such a machine is off, neither it nor its services are missed.
pub fn is_intermittent<'a>(tag: impl FnOnce(&str) -> Option<&'a str>) -> bool {
    tag("intermittent") == Some("true")
}

/// Adds the instances on hosts that have `left`, for each service that has no other instance. Such
/// a service is down, whereas one that has merely been scaled down lacks nothing.
pub fn add_last_hosts<T>(
    instances: &mut Vec<T>,
    left: impl IntoIterator<Item = T>,
    service: impl Fn(&T) -> &ServiceName,
) {
    let listed: BTreeSet<_> = instances.iter().map(|it| service(it).clone()).collect();
    instances.extend(left.into_iter().filter(|it| !listed.contains(service(it))));
}

/// Returns the word by which people see a service's health. Without a check, `up` says nothing
/// about the backend.
pub fn health_word(health: Health, is_unchecked: bool) -> &'static str {
    if is_unchecked && health == Health::Up { "unchecked" } else { health.as_str() }
}

/// Returns the symbol by which tables show a service's health.
pub fn health_symbol(health: Health) -> &'static str {
    match health {
        Health::Up => "●",
        Health::Draining => "◐",
        Health::Unreachable => "○",
        _ => "✕",
    }
}

pub(crate) fn offers(tags: &Tags, host: PeerState) -> Vec<Offer> {
    let tags: Vec<_> = tags.iter().map(|(key, value)| (&**key, &**value)).collect();
    let mut offers = Offer::all(&tags);
    offers.iter_mut().for_each(|it| it.health = it.health.on_host(host));
    offers.sort_by_key(|it| (it.health == Health::Up, it.health == Health::Draining));
    offers
}

/// Returns whether the tags of a `host` match all `filters`. A service's tag stands for its health
/// now, so that `svc.web=up` selects no gone host.
pub(crate) fn matches(tags: &Tags, host: PeerState, filters: &[TagFilter]) -> bool {
    let outdated = if host.is_present() { Vec::new() } else { offers(tags, host) };
    let current: Tags = outdated.iter().flat_map(Offer::tags).collect();
    let value = |key: &str| current.get(key).or_else(|| tags.get(key)).map(String::as_str);
    filters.iter().all(|filter| filter.matches_all(value))
}
