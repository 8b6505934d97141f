//! The metrics that count the instances of all services of a private network, on any member.

use std::collections::BTreeMap;

use id_proto::services::{Health, ServiceName};
use id_render::health_word;
use iroh_metrics::{EncodeLabelSet, Family, Gauge, MetricsGroup};

use super::directory::Directory;

/// Maximum number of services that labels name. Origin: twice what one node can declare; they take
/// 1,280 time series.
const MAX_SERVICES: usize = 256;
/// The values of the label `state`.
const STATES: [&str; 5] = ["up", "unchecked", "draining", "failing", "unreachable"];

#[derive(Debug, Clone, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct ByState {
    service: String,
    state: &'static str,
}

/// The doc comments are the help texts.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "id")]
pub(super) struct Census {
    /// Instances of each service in the whole network, by health
    service_instances: Family<ByState, Gauge>,
    /// Services that exceed the limit of id_service_instances
    services_omitted: Gauge,
}

impl Census {
    pub(super) fn of(directory: &Directory) -> Self {
        Self::count(directory.offers().into_iter().map(|(host, offer, _)| {
            let is_unchecked = directory.is_unchecked(host, &offer.name);
            (offer.name, offer.health, is_unchecked)
        }))
    }

    fn count(instances: impl Iterator<Item = (ServiceName, Health, bool)>) -> Self {
        let mut services = BTreeMap::<_, [i64; STATES.len()]>::new();
        for (name, health, is_unchecked) in instances {
            let (word, counts) = (health_word(health, is_unchecked), services.entry(name));
            let counts = STATES.iter().zip(counts.or_default());
            counts.filter(|(state, _)| **state == word).for_each(|(_, n)| *n += 1);
        }
        // The limit omits healthy services first.
        let mut services = Vec::from_iter(services);
        services.sort_by_key(|(_, [up, unchecked, _, failing, unreachable])| {
            (failing + unreachable == 0, up + unchecked > 0)
        });
        let census = Self::default();
        census.services_omitted.set(services.len().saturating_sub(MAX_SERVICES) as i64);
        for (name, counts) in services.into_iter().take(MAX_SERVICES) {
            for (state, n) in STATES.into_iter().zip(counts) {
                let labels = ByState { service: name.to_string(), state };
                census.service_instances.get_or_create(&labels).set(n);
            }
        }
        census
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use iroh_metrics::{MetricsSource, Registry};

    use super::*;

    fn encoded(instances: impl IntoIterator<Item = (String, Health, bool)>) -> String {
        let instances = instances.into_iter().map(|it| (it.0.parse().unwrap(), it.1, it.2));
        let mut registry = Registry::default();
        registry.register(Arc::new(Census::count(instances)));
        registry.encode_openmetrics_to_string().unwrap()
    }

    #[test]
    fn each_instance_counts_in_one_state() {
        use Health::{Draining, Failing, Unreachable, Up};
        let instances =
            [(Up, false), (Up, true), (Up, true), (Draining, true), (Unreachable, true)];
        let instances =
            instances.map(|(health, is_unchecked)| ("ssh".into(), health, is_unchecked));
        let text = encoded(instances.into_iter().chain([("web".into(), Failing, false)]));
        for (service, counts) in [("ssh", [1, 2, 1, 0, 1]), ("web", [0, 0, 0, 1, 0])] {
            for (state, n) in STATES.iter().zip(counts) {
                let line = format!("instances{{service=\"{service}\",state=\"{state}\"}} {n}\n");
                assert!(text.contains(&line), "{line} in {text}");
            }
        }
    }

    #[test]
    fn limit_omits_healthy_services_first() {
        let healthy = (0..1000).map(|n| (format!("s{n}"), Health::Up, false));
        let text = encoded(healthy.chain([("z".into(), Health::Failing, false)]));
        assert_eq!(text.matches("id_service_instances{").count(), MAX_SERVICES * STATES.len());
        assert!(text.contains("{service=\"z\",state=\"failing\"} 1\n"), "{text}");
        assert!(text.contains("id_services_omitted 745\n"), "{text}");
    }
}
