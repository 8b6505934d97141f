//! The metrics of the permanent members that are not up.

use id_discovery::daemon::Responder;
use id_proto::PeerState;
use id_render::{Row, sanitize, text::short_id};
use iroh_metrics::{EncodeLabelSet, Family, Gauge, MetricsGroup};

use crate::http::{documents::stated_peers, expectation::Expectation};

/// The state of a member without any known announcement.
const ABSENT: &str = "absent";

/// Maximum number of members that labels name. Origin: a guess; more alerts would tell nothing new.
const MAX_NAMED: usize = 256;

#[derive(Debug, Clone, Hash, PartialEq, Eq, PartialOrd, Ord, EncodeLabelSet)]
struct ByMember {
    member: String,
    state: &'static str,
}

/// The doc comments are the help texts.
#[derive(Debug, Default, MetricsGroup)]
#[metrics(name = "id")]
pub(super) struct MemberMetrics {
    /// Each permanent member that is not up: 1, or 0 if it is tagged as intermittent
    member_missing: Family<ByMember, Gauge>,
    /// Permanent members that are not up, other than intermittent ones
    missing_members: Gauge,
}

impl MemberMetrics {
    pub(super) fn of(responder: &Responder) -> Self {
        let (view, now) = (responder.view.borrow().clone(), responder.clock.now());
        let roster = responder.roster();
        let roster = roster.as_ref().map(|it| (it, now.unix.as_secs()));
        let expectation = Expectation::new(responder.network.is_private(), roster);
        let stated = stated_peers(&view, now.mono);
        let mut gone: Vec<_> =
            stated.iter().filter(|it| !it.state.is_present()).map(Row::of).collect();
        let absent = expectation.absent(&view, &gone);
        gone.retain(|it| !it.is_former());
        gone.extend(absent);
        Self::count(expectation, &gone)
    }

    fn count(expectation: Expectation<'_>, gone: &[Row]) -> Self {
        let permanent = gone.iter().filter(|it| expectation.is_permanent(it));
        let (missing, exempt): (Vec<_>, Vec<_>) =
            permanent.partition(|it| expectation.is_fault(it));
        let metrics = Self::default();
        metrics.missing_members.set(missing.len() as i64);
        let all = missing.iter().map(|it| (it, 1)).chain(exempt.iter().map(|it| (it, 0)));
        for (peer, value) in all.take(MAX_NAMED) {
            let name = match expectation {
                Expectation::Roster(..) => expectation.vouched_name(&peer.node_id),
                _ => peer.name.as_deref(),
            };
            let member = sanitize::text(name.unwrap_or(short_id(&peer.node_id))).into_owned();
            let labels = ByMember { member, state: peer.state().map_or(ABSENT, PeerState::as_str) };
            // Without a roster, several peers may have one name.
            let gauge = metrics.member_missing.get_or_create(&labels);
            gauge.set(gauge.get().max(value));
        }
        metrics
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use id_render::samples;
    use iroh_metrics::{MetricsSource, Registry};

    use super::*;

    fn gone(name: &str, state: &'static str) -> Row {
        let state = PeerState::from_name(state).unwrap();
        Row::of(&samples::stated(samples::announcement(9, Some(name)), state))
    }

    fn lines(expectation: Expectation<'_>, gone: &[Row]) -> Vec<String> {
        let mut registry = Registry::default();
        registry.register(Arc::new(MemberMetrics::count(expectation, gone)));
        let text = registry.encode_openmetrics_to_string().unwrap();
        text.lines().filter(|it| !it.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn lost_peers_are_missing_only_in_a_private_network() {
        let mut peers = [gone("a\"}\n", "lost"), gone("laptop", "lost"), gone("pod", "left")];
        peers[1].tags = Some(Some(samples::tags(&[("intermittent", "true")])));
        let expected = [
            "id_missing_members 1",
            "id_member_missing{member=\"a\\\"}\u{fffd}\",state=\"lost\"} 1",
            "id_member_missing{member=\"laptop\",state=\"lost\"} 0",
        ];
        assert_eq!(lines(Expectation::Secret, &peers), expected);
        assert_eq!(lines(Expectation::Public, &peers), ["id_missing_members 0"]);
    }

    #[test]
    fn labels_are_bounded_but_all_are_counted() {
        let lost = gone("", "lost");
        let peers: Vec<_> =
            (0..1000).map(|n| Row { name: Some(format!("n{n}")), ..lost.clone() }).collect();
        let lines = lines(Expectation::Secret, &peers);
        assert_eq!((&*lines[0], lines[1..].len()), ("id_missing_members 1000", MAX_NAMED));
    }
}
