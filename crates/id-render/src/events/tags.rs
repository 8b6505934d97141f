//! The tags of a host in its `service` events.

use std::collections::{BTreeMap, BTreeSet};

use id_client::id_proto::services::{IpVersions, Offer, unchecked};

/// Maximum number of services whose tags are all repeated in the event of each. Origin: most hosts
/// have fewer, so a handler finds all of their tags in each event.
const MAX_REPEATED: usize = 8;

type Tags<'a> = BTreeMap<&'a str, &'a str>;

/// A host's tags, divided so that the size of an event does not grow with its other services.
#[derive(Debug)]
pub(super) struct EventTags<'a> {
    common: Tags<'a>,
    /// The tags that only the event of one service has, by its name.
    by_service: BTreeMap<String, Tags<'a>>,
}

impl<'a> EventTags<'a> {
    /// Divides the tags of a host.
    pub(super) fn new(tags: &[(&'a str, &'a str)]) -> Self {
        let (mut common, offers) = (tags.iter().copied().collect::<Tags<'_>>(), Offer::all(tags));
        if offers.len() <= MAX_REPEATED {
            return Self { common, by_service: BTreeMap::new() };
        }
        let names = common.remove(unchecked::TAG).unwrap_or_default();
        let names: BTreeSet<_> = names.split(' ').collect();
        let own_tags = |offer: &Offer| {
            let name = offer.name.to_string();
            let [(health, _), (port, _)] = offer.tags();
            let keys = [health, port, IpVersions::key(&offer.name)];
            let own = keys.map(|key| common.remove_entry(&*key));
            let unchecked = names.get(&*name).map(|name| (unchecked::TAG, *name));
            (name, own.into_iter().flatten().chain(unchecked).collect())
        };
        let by_service = offers.iter().map(own_tags).collect();
        Self { common, by_service }
    }

    /// Returns the tags for the event of `service`, and the number of services that they omit.
    pub(super) fn of(&self, service: &str) -> (BTreeMap<&'a str, &'a str>, usize) {
        let (mut tags, own) = (self.common.clone(), self.by_service.get(service));
        tags.extend(own.into_iter().flatten());
        (tags, self.by_service.len() - usize::from(own.is_some()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tags_for(service: &str, n_services: usize) -> (Vec<String>, usize) {
        let keys = (0..n_services).map(|i| [format!("svc.s{i}"), format!("svc.s{i}.port")]);
        let keys: Vec<_> = keys.collect();
        let mut tags = vec![("role", "db"), (unchecked::TAG, "s0 s1"), ("svc.s0.ip", "4")];
        tags.extend(keys.iter().flat_map(|[health, port]| [(&**health, "up"), (&**port, "7")]));
        let (tags, n_omitted) = EventTags::new(&tags).of(service);
        (tags.iter().map(|(key, value)| format!("{key}={value}")).collect(), n_omitted)
    }

    #[test]
    fn host_with_many_services_omits_the_other_ones() {
        let (all, n_omitted) = tags_for("s1", MAX_REPEATED);
        assert_eq!((all.len(), n_omitted), (3 + 2 * MAX_REPEATED, 0));
        let (own, n_omitted) = tags_for("s1", 120);
        assert_eq!(own, ["id.unchecked=s1", "role=db", "svc.s1=up", "svc.s1.port=7"]);
        assert_eq!(n_omitted, 119);
        assert_eq!(tags_for("removed", 120), (vec!["role=db".to_owned()], 120));
    }
}
