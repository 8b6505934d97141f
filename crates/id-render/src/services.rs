//! The services in a peer's tags, with the health that follows from the peer's state.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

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

    /// Returns the last services of a gone peer that is not missing, for [`add_last_hosts`].
    pub fn last_services(&self) -> Option<(Vec<Offer>, DepartedHost)> {
        let gone_for = Duration::try_from_secs_f64(self.gone_secs?).unwrap_or(Duration::MAX);
        let host = DepartedHost::new(self.state()?, gone_for, self.churn)?;
        (!self.is_intermittent()).then(|| (offers(self.tags(), host.state), host))
    }

    /// Returns whether a listed peer announces that `service` has no health check.
    pub fn is_unchecked(&self, service: &ServiceName) -> bool {
        !self.is_gone() && unchecked::contains(service, |key| self.tag(key))
    }

    /// Returns whether the peer announces that it is a hub.
    pub fn is_hub(&self) -> bool {
        self.tag(hub::TAG).is_some()
    }

    /// Returns whether the peer is gone without a reason, as is a member that was never seen. An
    /// ephemeral member [needs none](Self::churn).
    pub fn is_missing(&self) -> bool {
        self.host_state().is_missing() && self.churn.is_none()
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

/// A host that has left, or an ephemeral one that is lost. Only a service without another instance
/// can miss it.
#[derive(Debug, Clone, Copy)]
pub struct DepartedHost {
    state: PeerState,
    gone_for: Duration,
    churn: Option<Duration>,
}

impl DepartedHost {
    /// Returns `None` for any other host. `churn` is as in [`Row::churn`].
    pub fn new(state: PeerState, gone_for: Duration, churn: Option<Duration>) -> Option<Self> {
        let has_departed = state == PeerState::Left || state == PeerState::Lost && churn.is_some();
        has_departed.then_some(Self { state, gone_for, churn })
    }
}

/// Adds the instances on `departed` hosts, for each service that is down without them. A service
/// that has merely been scaled down lacks nothing. Nor does one whose last ephemeral host has left.
pub fn add_last_hosts<T>(
    instances: &mut Vec<T>,
    departed: impl IntoIterator<Item = (T, DepartedHost)>,
    service: impl Fn(&T) -> &ServiceName,
) {
    let listed: BTreeSet<_> = instances.iter().map(|it| service(it).clone()).collect();
    let departed: Vec<_> =
        departed.into_iter().filter(|(it, _)| !listed.contains(service(it))).collect();
    let mut last_leaves = BTreeMap::new();
    for (instance, host) in departed.iter().filter(|it| it.1.state == PeerState::Left) {
        let age = last_leaves.entry(service(instance).clone()).or_insert(host.gone_for);
        *age = host.gone_for.min(*age);
    }
    let is_missed = |(instance, host): &(T, DepartedHost)| {
        let Some(lease) = host.churn else { return true };
        // A host is forgotten when its lease ends, which is half a lease after its leave at the
        // earliest. An older crash may thus have been followed by a leave that is no longer known.
        host.state == PeerState::Lost
            && host.gone_for < lease / 2
            && last_leaves.get(service(instance)).is_none_or(|age| host.gone_for <= *age)
    };
    instances.extend(departed.into_iter().filter(is_missed).map(|(instance, _)| instance));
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_misses_an_ephemeral_host_only_if_the_last_one_crashed() {
        use PeerState::{Left, Lost};
        let (web, secs) = ("web".parse::<ServiceName>().unwrap(), Duration::from_secs);
        let lease = Some(secs(100));
        for (has_instance, hosts, expected) in [
            (false, vec![(Lost, 5, lease)], vec![5]),
            (false, vec![(Left, 9, lease), (Lost, 5, lease), (Lost, 20, lease)], vec![5]),
            (false, vec![(Left, 5, None)], vec![5]),
            (false, vec![(Left, 5, lease)], vec![]),
            (false, vec![(Lost, 9, lease), (Left, 5, lease)], vec![]),
            (false, vec![(Lost, 50, lease)], vec![]),
            (true, vec![(Lost, 5, lease), (Left, 9, None)], vec![0]),
        ] {
            let mut instances = Vec::from_iter(has_instance.then(|| (web.clone(), 0)));
            let departed = hosts.iter().map(|&(state, age, churn)| {
                ((web.clone(), age), DepartedHost::new(state, secs(age), churn).unwrap())
            });
            add_last_hosts(&mut instances, departed, |it| &it.0);
            assert_eq!(Vec::from_iter(instances.iter().map(|it| it.1)), expected, "{hosts:?}");
        }
        assert!(DepartedHost::new(Lost, secs(5), None).is_none(), "a permanent host is missing");
    }
}
