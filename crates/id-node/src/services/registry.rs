//! This node's services: their health, access rules and connection counts. Sans-IO.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    sync::Arc,
};

use id_proto::{
    Tags,
    iroh_base::PublicKey,
    services::{Health, IpVersions, Principal, ServiceName, unchecked, wire::Refusal},
};
use id_settings::service::{Address, Check, Spec};

use super::{Config, access::Identity, check::Trigger, metrics::Counters};

/// Maximum number of characters of a check's error that are kept. Origin: two lines of a terminal.
const MAX_ERROR_LEN: usize = 160;

#[derive(Debug, Default)]
pub(super) struct Registry {
    services: BTreeMap<ServiceName, Service>,
    pub(super) drained: BTreeSet<ServiceName>,
    pub(super) users: BTreeSet<PublicKey>,
    tags: Tags,
}

#[derive(Debug)]
struct Service {
    spec: Spec,
    /// The first result, or the last one that has come `fall` or `rise` times in a row.
    verdict: Option<bool>,
    /// The number of results in a row that differ from the verdict.
    n_contrary: u8,
    /// The versions that the last passed check has found.
    ip_versions: IpVersions,
    /// The error of the last failed check. Without a check, that of the last connection.
    error: Option<String>,
    /// Whether the service was declared at the node's start. It may then have been up before, and is
    /// not announced without a verdict.
    is_initial: bool,
    counters: Arc<Counters>,
    trigger: Arc<Trigger>,
}

/// The effect of a check's result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Unchanged,
    /// The result differs from the verdict, but has not reached its threshold.
    Unconfirmed,
    Changed,
    /// The service is still up, on other IP versions. Its backend may be restarting.
    Rebound,
}

impl Registry {
    pub(super) fn new(drained: BTreeSet<ServiceName>, config: Config) -> Self {
        let mut registry = Self { drained, ..Self::default() };
        registry.configure(config);
        registry.services.values_mut().for_each(|it| it.is_initial = true);
        registry
    }

    pub(super) fn configure(&mut self, Config { specs, users, tags }: Config) {
        let service = |spec: Spec| {
            let old = self.services.get(&spec.name);
            let same = old.filter(|it| it.spec.has_check_of(&spec));
            let verdict = same.map_or((spec.check == Check::None).then_some(true), |it| it.verdict);
            let is_initial = same.is_some_and(|it| it.is_initial);
            let (counters, trigger) =
                old.map(|it| (it.counters.clone(), it.trigger.clone())).unwrap_or_default();
            let error = same.and_then(|it| it.error.clone());
            let (n_contrary, ip_versions) =
                same.map(|it| (it.n_contrary, it.ip_versions)).unwrap_or_default();
            let service = Service {
                spec,
                verdict,
                n_contrary,
                ip_versions,
                error,
                is_initial,
                counters,
                trigger,
            };
            (service.spec.name.clone(), service)
        };
        self.services = specs.into_iter().map(service).collect();
        (self.users, self.tags) = (users, tags);
    }

    pub(super) fn declares(&self, name: &ServiceName) -> bool {
        self.services.contains_key(name)
    }

    pub(super) fn is_failing(&self, name: &ServiceName) -> bool {
        self.services.get(name).is_some_and(|it| self.health(it) == Health::Failing)
    }

    /// Returns the last error of each service that fails its check, or has none.
    pub(super) fn errors(&self) -> BTreeMap<ServiceName, String> {
        let error = |it: &Service| match (self.health(it), it.error.as_ref()?) {
            (Health::Failing, error) => Some(error.clone()),
            (Health::Up, error) if it.spec.check == Check::None => {
                Some(format!("the last connection failed: {error}"))
            }
            _ => None,
        };
        self.services.iter().filter_map(|(name, it)| Some((name.clone(), error(it)?))).collect()
    }

    pub(super) fn trigger(&self, name: &ServiceName) -> Option<Arc<Trigger>> {
        Some(self.services.get(name)?.trigger.clone())
    }

    pub(super) fn counters(&self, name: &ServiceName) -> Option<Arc<Counters>> {
        Some(self.services.get(name)?.counters.clone())
    }

    /// Returns each service with its health and counters.
    pub(super) fn states(&self) -> impl Iterator<Item = (&ServiceName, Health, &Counters)> {
        self.services.iter().map(|(name, it)| (name, self.health(it), &*it.counters))
    }

    /// Returns the service whose backend is declared at `addr`.
    pub(super) fn service_at(&self, addr: SocketAddr) -> Option<ServiceName> {
        self.services.iter().find(|it| it.1.spec.backend.covers(addr)).map(|it| it.0.clone())
    }

    /// Returns the entries of all allow lists.
    pub(super) fn principals(&self) -> Vec<Principal> {
        self.services.values().flat_map(|it| it.spec.allow.clone()).collect()
    }

    /// Records the result of a check of `spec`, unless that was replaced.
    pub(super) fn record(&mut self, spec: &Spec, result: Result<IpVersions, String>) -> Outcome {
        let Some(service) = self.services.get_mut(&spec.name).filter(|it| it.spec == *spec) else {
            return Outcome::Unchanged;
        };
        let (has_passed, old_versions) = (result.is_ok(), service.ip_versions);
        match result {
            Ok(versions) => service.ip_versions = versions,
            Err(error) => service.error = Some(error.chars().take(MAX_ERROR_LEN).collect()),
        }
        if service.verdict == Some(has_passed) {
            service.n_contrary = 0;
            let is_rebound = service.ip_versions != old_versions;
            return if is_rebound { Outcome::Rebound } else { Outcome::Unchanged };
        }
        service.n_contrary += 1;
        let threshold = if has_passed { spec.rise } else { spec.fall };
        if service.verdict.is_some() && service.n_contrary < threshold {
            return Outcome::Unconfirmed;
        }
        (service.verdict, service.n_contrary) = (Some(has_passed), 0);
        Outcome::Changed
    }

    /// Records the result of a connection to the `backend` of a service, unless that has a check or
    /// was replaced. Returns whether the result differs from the last one.
    pub(super) fn record_connection(
        &mut self,
        name: &ServiceName,
        backend: &Address,
        error: Option<&str>,
    ) -> bool {
        let is_it = |it: &&mut Service| it.spec.check == Check::None && it.spec.backend == *backend;
        let Some(service) = self.services.get_mut(name).filter(is_it) else { return false };
        let error = error.map(|it| it.chars().take(MAX_ERROR_LEN).collect());
        std::mem::replace(&mut service.error, error).is_some() != service.error.is_some()
    }

    fn health(&self, service: &Service) -> Health {
        match service.verdict {
            _ if self.drained.contains(&service.spec.name) => Health::Draining,
            Some(true) => Health::Up,
            _ => Health::Failing,
        }
    }

    /// Returns all tags of the node.
    pub(super) fn tags(&self) -> Tags {
        let is_known = |it: &&Service| {
            it.verdict.is_some() || !it.is_initial || self.drained.contains(&it.spec.name)
        };
        let offers = self.services.values().filter(is_known);
        let offers = offers.flat_map(|it| it.spec.offer(self.health(it)).tags());
        let others = self.tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned()));
        let tags: Vec<_> = others.chain(offers).collect();
        let specs = self.services.values().map(|it| &it.spec);
        let names = unchecked::value(specs.filter(|it| it.check == Check::None).map(|it| &it.name));
        let marker = names.map(|it| (unchecked::TAG.to_owned(), it));
        let versions = self.services.iter().filter_map(|(name, it)| {
            Some((IpVersions::key(name), it.ip_versions.value()?.to_owned()))
        });
        // A tag that the operator has set overrides the probe.
        let versions = versions.filter(|(key, _)| self.tags.get(key).is_none());
        // `check_room` reserves nothing for these tags, so that full settings stay valid.
        let optional: Vec<_> = marker.into_iter().chain(versions).collect();
        let with = |n: usize| Tags::new(tags.iter().chain(&optional[..n]).cloned()).ok();
        (0..=optional.len()).rev().find_map(with).expect("the settings have passed `check_room`")
    }

    /// Decides whether the member `caller` may have a connection, whatever the service's health.
    pub(super) fn authorise(&self, name: &ServiceName, caller: &Identity) -> Result<(), Refusal> {
        match &self.services.get(name).ok_or(Refusal::UnknownService)?.spec {
            spec if !spec.is_forwarded => Err(Refusal::NotForwarded),
            spec if !caller.is_among(&spec.allow) => Err(Refusal::NotAllowed),
            _ => Ok(()),
        }
    }

    /// Returns the backend for a new connection of the member `caller`.
    pub(super) fn admit(&self, name: &ServiceName, caller: &Identity) -> Result<Address, Refusal> {
        self.authorise(name, caller)?;
        let service = &self.services[name];
        match self.health(service) {
            Health::Up => Ok(service.spec.backend.clone()),
            Health::Draining => Err(Refusal::Draining),
            _ => Err(Refusal::Failing),
        }
    }
}

/// The numbers of open connections to backends. One member gets at most half of the limit.
#[derive(Debug)]
pub(super) struct Usage {
    limit: usize,
    open: BTreeMap<(PublicKey, ServiceName), usize>,
}

impl Usage {
    pub(super) fn new(limit: usize) -> Self {
        Self { limit, open: BTreeMap::new() }
    }

    /// Counts a connection, and returns `true`, if there is room for it.
    pub(super) fn acquire(&mut self, key: &(PublicKey, ServiceName)) -> bool {
        let has_room =
            self.count(|_| true) < self.limit && self.count(|it| it.0 == key.0) < self.limit / 2;
        if has_room {
            *self.open.entry(key.clone()).or_default() += 1;
        }
        has_room
    }

    pub(super) fn release(&mut self, key: &(PublicKey, ServiceName)) {
        if let Some((key, n @ 2..)) = self.open.remove_entry(key) {
            self.open.insert(key, n - 1);
        }
    }

    pub(super) fn of(&self, service: &ServiceName) -> usize {
        self.count(|it| it.1 == *service)
    }

    fn count(&self, matches: impl Fn(&(PublicKey, ServiceName)) -> bool) -> usize {
        self.open.iter().filter(|(key, _)| matches(key)).map(|(_, n)| n).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::{super::access::tests::member, *};

    const PASSED: Result<IpVersions, String> = Ok(IpVersions::Both);

    fn declare(registry: &mut Registry, text: &str) -> Spec {
        let spec: Spec = text.parse().unwrap();
        registry.configure(Config { specs: vec![spec.clone()], ..Config::default() });
        spec
    }

    #[test]
    fn health_is_the_first_result_or_the_last_that_reached_its_threshold() {
        let declarations = [("", 2, 2), (",fall=4", 4, 2), (",fall=1,rise=3", 1, 3)];
        for (bits, (options, fall, rise)) in
            (0..=u8::MAX).flat_map(|bits| declarations.map(|it| (bits, it)))
        {
            let results: Vec<_> = (0..8).map(|n| bits >> n & 1 == 1).collect();
            let mut registry = Registry::default();
            let spec = declare(&mut registry, &format!("web=80{options}"));
            for (n, result) in results.iter().enumerate() {
                registry.record(&spec, if *result { PASSED } else { Err("refused".into()) });
                let is_decisive = |end: &usize| {
                    let seen = &results[..=*end];
                    seen.ends_with(&vec![true; rise]) || seen.ends_with(&vec![false; fall])
                };
                let is_up = results[(0..=n).rfind(is_decisive).unwrap_or(0)];
                assert_eq!(registry.tags().get("svc.web") == Some("up"), is_up, "{results:?}");
                assert_eq!(registry.errors().is_empty(), is_up, "{results:?}");
                assert_eq!(registry.admit(&spec.name, &member(1, "ash", "")).is_ok(), is_up);
            }
        }
    }

    #[test]
    fn reload_keeps_the_health_only_of_the_same_check() {
        let mut registry = Registry::default();
        let old = declare(&mut registry, "web=80");
        let pass_twice = |it: &mut Registry| [it.record(&old, PASSED), it.record(&old, PASSED)];
        assert_eq!(pass_twice(&mut registry), [Outcome::Changed, Outcome::Unchanged]);
        declare(&mut registry, "web=80,allow=ash,interval=1s");
        assert_eq!(registry.tags().get("svc.web"), Some("up"));
        declare(&mut registry, "web=81");
        pass_twice(&mut registry);
        assert_eq!(registry.tags().get("svc.web"), Some("failing"));
    }

    #[test]
    fn unchecked_service_is_not_announced_after_a_start() {
        let config = Config { specs: vec!["web=80".parse().unwrap()], ..Config::default() };
        let mut registry = Registry::new(BTreeSet::new(), config);
        let spec = declare(&mut registry, "web=80");
        assert_eq!(registry.tags(), Tags::default());
        registry.record(&spec, PASSED);
        assert_eq!(registry.tags().get("svc.web"), Some("up"));
    }

    #[test]
    fn service_without_a_check_is_marked_and_keeps_its_last_error() {
        let mut registry = Registry::default();
        let Spec { name, backend, .. } = declare(&mut registry, "ssh=22,check=none");
        let announced = "id.unchecked=ssh,svc.ssh=up,svc.ssh.port=22";
        assert_eq!(registry.tags().to_string(), announced);
        let changes = [None, Some("timed out"), Some("refused")]
            .map(|error| registry.record_connection(&name, &backend, error));
        assert_eq!(changes, [false, true, false]);
        assert_eq!(registry.errors()[&name], "the last connection failed: refused");
        assert_eq!(registry.tags().to_string(), announced);
        assert!(registry.record_connection(&name, &backend, None) && registry.errors().is_empty());

        declare(&mut registry, "ssh=22");
        assert!(!registry.record_connection(&name, &backend, Some("refused")));
        assert_eq!(registry.tags().get(unchecked::TAG), None);
    }

    #[test]
    fn full_tags_omit_only_the_marker() {
        let specs = (0..128).map(|n| format!("s{n}=1,check=none").parse().unwrap()).collect();
        let tags = Registry::new(BTreeSet::new(), Config { specs, ..Config::default() }).tags();
        assert_eq!((tags.iter().count(), tags.get(unchecked::TAG)), (256, None));
    }

    #[test]
    fn ip_versions_follow_the_last_passed_check() {
        let mut registry = Registry::default();
        let spec = declare(&mut registry, "web=80");
        for (result, outcome, value) in [
            (Ok(IpVersions::V4), Outcome::Changed, Some("4")),
            (Err("refused".into()), Outcome::Unconfirmed, Some("4")),
            (PASSED, Outcome::Rebound, None),
            (Ok(IpVersions::None), Outcome::Rebound, Some("none")),
            (Ok(IpVersions::None), Outcome::Unchanged, Some("none")),
        ] {
            assert_eq!(registry.record(&spec, result), outcome);
            assert_eq!(registry.tags().get("svc.web.ip"), value);
        }
        let tags = "svc.web.ip=both".parse().unwrap();
        registry.configure(Config { specs: vec![spec], tags, ..Config::default() });
        assert_eq!(registry.tags().get("svc.web.ip"), Some("both"));
    }

    #[test]
    fn ip_versions_take_the_room_that_is_left() {
        let specs: Vec<Spec> = (0..120).map(|n| format!("s{n}=1").parse().unwrap()).collect();
        let config = Config { specs: specs.clone(), ..Config::default() };
        let mut registry = Registry::new(BTreeSet::new(), config);
        for spec in &specs {
            registry.record(spec, Ok(IpVersions::V4));
        }
        let tags = registry.tags();
        let count = |value| tags.iter().filter(|it| it.1 == value).count();
        assert_eq!((count("up"), count("4")), (120, 16));
    }

    #[test]
    fn only_vouched_names_and_ids_are_allowed() {
        let mut registry = Registry::default();
        let text = format!("db=1,check=none,allow=Ash,allow=@ci,allow={}", member(9, "", "").id);
        let db = declare(&mut registry, &text).name;
        for allowed in [member(1, "ash", ""), member(2, "ci-1", "ci"), member(9, "", "")] {
            assert!(registry.admit(&db, &allowed).is_ok(), "{allowed:?}");
        }
        let claimed = Identity { is_vouched: false, ..member(1, "ash", "") };
        for refused in [claimed, member(3, "ci", ""), member(4, "@ci", ""), member(5, "x", "ash")] {
            assert_eq!(registry.admit(&db, &refused), Err(Refusal::NotAllowed), "{refused:?}");
        }
    }

    #[test]
    fn one_member_cannot_take_all_connections() {
        let mut usage = Usage::new(4);
        let key = |n| (member(n, "", "").id, "web".parse().unwrap());
        let granted = [1, 1, 1, 2, 2, 3].map(|n| usage.acquire(&key(n)));
        assert_eq!(granted, [true, true, false, true, true, false]);
        [1, 1, 2].into_iter().for_each(|n| usage.release(&key(n)));
        assert_eq!((usage.of(&key(1).1), usage.open.len()), (1, 1));
    }
}
