//! The health of services, as `watch` has last reported it. Sans-IO.
//!
//! The events of this machine's node report a change at once. The rounds report it for any other
//! start node, and after missed events.

use std::{collections::BTreeMap, time::Duration};

use id_client::id_proto::services::Offer;

use crate::changes::{News, Peer, ServiceHealth};

/// How long after an event the rounds that begin may still contradict it. Origin: four times the
/// interval at which gone peers are polled.
const SETTLE_TIME: Duration = Duration::from_secs(2);
const REMOVED: &str = "removed";

/// The healths by node id and service, each with the time of its last event, if any.
#[derive(Debug, Default)]
pub(super) struct Healths(BTreeMap<(String, String), (String, Option<Duration>)>);

impl Healths {
    /// Takes a `service` event, and returns it unless it was reported before.
    pub(super) fn on_event(&mut self, event: ServiceHealth, now: Duration) -> Option<News> {
        let key = (event.node_id.clone(), event.service.clone());
        let before = self.0.insert(key, (event.health.clone(), Some(now)));
        (before.as_ref().map_or(REMOVED, |it| &it.0) != event.health)
            .then_some(News::Service(event))
    }

    /// Takes the peers after the round that `began` then, and returns the changes.
    pub(super) fn on_round(
        &mut self,
        peers: &BTreeMap<String, Peer>,
        began: Duration,
    ) -> Vec<News> {
        let is_recent = |at: Option<Duration>| at.is_some_and(|at| at + SETTLE_TIME > began);
        let mut now = BTreeMap::new();
        for (node_id, peer) in peers {
            let tags: Vec<_> = peer.tags.iter().flatten().map(|(k, v)| (&**k, &**v)).collect();
            for Offer { name, health, .. } in Offer::all(&tags) {
                now.insert((node_id.clone(), name.to_string()), (health.as_str().to_owned(), None));
            }
        }
        let recent = self.0.iter().filter(|(_, (_, at))| is_recent(*at));
        now.extend(recent.map(|(key, value)| (key.clone(), value.clone())));
        let before = std::mem::replace(&mut self.0, now);
        let changed =
            self.0.iter().filter(|(key, it)| before.get(*key).is_none_or(|old| old.0 != it.0));
        let removed =
            before.iter().filter(|(key, it)| it.0 != REMOVED && !self.0.contains_key(*key));
        let all =
            changed.map(|(key, it)| (key, &*it.0)).chain(removed.map(|(key, _)| (key, REMOVED)));
        // A host that has gone has a line of its own.
        all.filter_map(|((node_id, service), health)| {
            let name = peers.get(node_id)?.name.clone();
            let (node_id, service, health) = (node_id.clone(), service.clone(), health.to_owned());
            Some(News::Service(ServiceHealth { node_id, name, service, health }))
        })
        .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn words(news: impl IntoIterator<Item = News>) -> String {
        let health = |news| if let News::Service(it) = news { it.health } else { String::new() };
        news.into_iter().map(health).collect()
    }

    fn event(healths: &mut Healths, health: &str, secs: u64) -> String {
        let [node_id, service, health] = ["a", "web", health].map(str::to_owned);
        let event = ServiceHealth { node_id, name: None, service, health };
        words(healths.on_event(event, Duration::from_secs(secs)))
    }

    fn round(healths: &mut Healths, health: Option<&str>, secs: u64) -> String {
        let tags = health.map(|it| [("svc.web", it), ("svc.web.port", "80")]);
        let tags = tags.map(|it| it.map(|(key, value)| (key.into(), value.into())).into());
        let peers = [("a".to_owned(), Peer { tags, ..Peer::default() })].into();
        words(healths.on_round(&peers, Duration::from_secs(secs)))
    }

    #[test]
    fn events_and_rounds_report_each_change_once() {
        let healths = &mut Healths::default();
        assert_eq!(round(healths, Some("up"), 0), "up");
        assert_eq!(event(healths, "up", 1), "", "a node that has restarted repeats all");
        assert_eq!(event(healths, "failing", 31), "failing");
        assert_eq!(round(healths, Some("up"), 30), "", "this round began before the event");
        assert_eq!(round(healths, Some("failing"), 60), "");
        assert_eq!(round(healths, Some("up"), 90), "up", "its event was missed");
        assert_eq!(round(healths, None, 120), "removed");
        assert_eq!(event(healths, "removed", 121), "");
        assert_eq!(round(healths, None, 150), "");
        assert!(healths.0.is_empty());
    }
}
