//! Decides whether a list of peers is complete.

use std::fmt;

use id_proto::{Network, StatusReport, iroh_base::EndpointAddr};
use serde::{Serialize, Serializer, ser::SerializeStruct};

use crate::{
    AskError, Client, CrawlReport, FailKind, Session, Standing, StandingState,
    appraisal::{Appraisal, Seeds},
};

/// Maximum number of a crawl's start nodes whose standing is requested. Origin: a guess. A single
/// start node with a complete list suffices.
pub(crate) const MAX_CHECKED_SEEDS: usize = 8;

/// The verdict on a list of peers.
///
/// The verdict relies on the node's own status report. A node that still has neighbours cannot
/// distinguish a partition from a crash of the other side, and reports its own side as complete.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The list has every peer that is up and reachable from the node, except the members that
    /// [lack the client's secret](crate::PeerList::n_omitted).
    Complete,
    /// The node is joining or isolated, or has lost its membership.
    Doubtful(Standing),
    /// The node has sent entries, but the request for the rest of its table or for its standing
    /// failed.
    Truncated(AskError),
    /// No node has sent a valid entry.
    Failed(AskError),
}

impl Verdict {
    /// Returns whether the list is complete.
    pub fn is_complete(&self) -> bool {
        *self == Self::Complete
    }

    /// Returns the node's standing, if that is why the list is incomplete.
    pub fn standing(&self) -> Option<&Standing> {
        match self {
            Self::Doubtful(standing) => Some(standing),
            _ => None,
        }
    }

    /// Returns whether the node's table is still filling, so that waiting helps.
    pub fn is_joining(&self) -> bool {
        self.standing().is_some_and(Standing::is_joining)
    }

    /// Returns the verdict on a crawl, which is complete if at least one of its `seeds` had a
    /// complete list. A crawl that ended early can still get a complete verdict, so check
    /// [`CrawlReport::stopped_by`] too.
    pub async fn of_crawl(report: &CrawlReport, client: &Client, seeds: &[EndpointAddr]) -> Self {
        let seeds = Seeds { report, client, seeds, first: None, reports: None };
        let Appraisal { verdict, n_omitted, .. } = seeds.appraise().await;
        warn_of_omitted(n_omitted);
        verdict
    }

    /// Returns the verdict on a listing that failed after its first entries. `Busy` then means that
    /// the table is still filling, because a rate limit would have refused the whole request.
    pub(crate) fn of_partial(error: AskError) -> Self {
        match error.kind {
            FailKind::Busy => Self::Doubtful(StandingState::Joining.because(error.message)),
            _ => Self::Truncated(error),
        }
    }
}

/// What a node's status says about the list that a client would get.
#[derive(Debug, Clone)]
pub(crate) struct Reading {
    pub(crate) verdict: Verdict,
    /// The number of peers in the table.
    pub(crate) table_size: u64,
    /// The number of members that a complete list omits, because they lack the client's secret.
    pub(crate) n_omitted: u64,
}

impl From<Verdict> for Reading {
    fn from(verdict: Verdict) -> Self {
        Self { verdict, table_size: 0, n_omitted: 0 }
    }
}

impl Reading {
    /// Reads the `status` of a node for a client in `network`.
    pub(crate) fn of(status: StatusReport, network: &Network) -> Self {
        let count =
            |name: &str| status.counters.iter().find(|it| it.0 == name).map_or(0, |it| it.1);
        if count("secret_removed") > 0 {
            let error = AskError::new(FailKind::NotMember, "the network has replaced this secret");
            return Verdict::Failed(error).into();
        }
        // A client that knows former secrets sends `ListAllPeers`, which either includes the peers
        // under removed secrets or ends in `Busy`. While such peers exist, the node sets `joining`
        // for the callers of `ListPeers`, so this client must ignore that counter.
        let n_lagging = count("under_removed_secrets");
        let n_included = if network.former().is_empty() { 0 } else { n_lagging };
        let is_joining = n_included == 0 && count("joining") > 0;
        // Peers under other accepted secrets are missing only if the client accepts no other
        // secret. Otherwise its listing merges the tables of all accepted secrets.
        let n_elsewhere =
            if network.accepted().is_empty() { count("under_other_secrets") } else { n_lagging };
        let n_omitted = n_elsewhere.saturating_sub(n_included);
        // Until the secrets have settled, the omitted peers may still be arriving.
        let pending = match (is_joining, n_omitted > 0 && count("secrets_settled") == 0) {
            (true, _) if n_lagging > 0 => Some("the network is changing its secret"),
            (true, _) => Some("searching for peers"),
            (_, true) => Some("some of its peers use another secret"),
            _ => None,
        };
        let table_size = status.table_size;
        let verdict = match (Standing::doubt_in(status), pending) {
            (Some(it), Some(_)) if it.is_joining() || it.state.is_out() => Verdict::Doubtful(it),
            (_, Some(cause)) => Verdict::Doubtful(StandingState::Joining.because(cause)),
            (doubt, None) => doubt.map_or(Verdict::Complete, Verdict::Doubtful),
        };
        Self { n_omitted: if verdict.is_complete() { n_omitted } else { 0 }, verdict, table_size }
    }
}

/// Logs the number of members that a complete list omits, if any.
pub(crate) fn warn_of_omitted(n_omitted: u64) {
    if n_omitted > 0 {
        tracing::warn!(n_omitted, "the list omits members that lack this client's secret");
    }
}

/// Formats a sentence, which may quote the node: sanitize it before printing.
impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Complete => f.write_str("the list is complete"),
            Self::Doubtful(it) => write!(f, "the list is incomplete, because the node is {it}"),
            Self::Truncated(it) => {
                write!(f, "the list is incomplete, because a request failed: {it}")
            }
            Self::Failed(it) => write!(f, "no node has sent a list: {it}"),
        }
    }
}

/// Serialises as `complete`, the node's `standing` if that is the reason, and the `reason` as text.
impl Serialize for Verdict {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut fields = serializer.serialize_struct("Verdict", 3)?;
        fields.serialize_field("complete", &self.is_complete())?;
        fields.serialize_field("standing", &self.standing().map(|it| it.state.as_str()))?;
        fields.serialize_field("reason", &(!self.is_complete()).then(|| self.to_string()))?;
        fields.end()
    }
}

pub(crate) async fn request_verdict(client: &Client, session: &Session) -> Reading {
    match session.status().await {
        Ok(status) => Reading::of(status, client.network()),
        // Another implementation may serve only its table.
        Err(error) if error.kind == FailKind::Unsupported => Verdict::Complete.into(),
        Err(error) => Verdict::Failed(error).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEARCHING: &str = "searching for peers";
    const OTHER_SECRET: &str = "some of its peers use another secret";

    /// Reads the status of a node in `state`, with the first counters of `names`.
    fn read(network: &Network, state: StandingState, counts: &[u64]) -> Reading {
        let names = [
            "joining",
            "under_other_secrets",
            "under_removed_secrets",
            "secrets_settled",
            "secret_removed",
        ];
        let status = StatusReport {
            uptime_secs: 1,
            table_size: 5,
            neighbours: vec![],
            isolated: false,
            channels: state.because("its standing").into_channels().collect(),
            counters: names.map(str::to_owned).into_iter().zip(counts.iter().copied()).collect(),
        };
        Reading::of(status, network)
    }

    fn doubt(network: &Network, state: StandingState, counts: [u64; 3]) -> Option<String> {
        read(network, state, &counts).verdict.standing().map(|it| it.cause.to_string())
    }

    #[test]
    fn omitted_members_are_counted_once_the_secrets_have_settled() {
        let network = |secret| Network::derive("topic", secret).unwrap();
        let plain = network("new");
        let informed = network("new").formerly([network("old").tag()]);
        let merging = network("new").accepting(network("next"));
        for (network, counts, expected) in [
            (&plain, [0, 3, 2, 1, 0], Some(3)),
            (&informed, [0, 3, 2, 1, 0], Some(1)),
            (&merging, [0, 3, 2, 1, 0], Some(2)),
            (&plain, [0, 1, 0, 0, 0], None),
            (&plain, [1, 0, 0, 1, 1], None),
        ] {
            let Reading { verdict, n_omitted, .. } = read(network, StandingState::Member, &counts);
            assert_eq!(verdict.is_complete().then_some(n_omitted), expected, "{counts:?}");
            assert!(counts[4] == 0 || !verdict.is_joining(), "waiting cannot help");
        }
    }

    #[test]
    fn removed_secrets_cause_no_doubt_only_with_former_tags() {
        use StandingState::{Isolated, Joining, Member};
        let network = |secret| Network::derive("topic", secret).unwrap();
        let plain = network("new");
        let informed = network("new").formerly([network("old").tag()]);
        let merging = informed.clone().accepting(network("next"));
        for (network, state, counts, expected) in [
            (&informed, Member, [1, 2, 2], None),
            (&informed, Member, [1, 1, 2], None),
            (&informed, Member, [1, 3, 2], Some(OTHER_SECRET)),
            (&informed, Joining, [1, 2, 2], Some("its standing")),
            (&informed, Isolated, [1, 2, 2], Some("its standing")),
            (&informed, Member, [1, 0, 0], Some(SEARCHING)),
            (&informed, Member, [0, 2, 0], Some(OTHER_SECRET)),
            (&merging, Member, [1, 3, 2], None),
            (&plain, Member, [1, 2, 2], Some("the network is changing its secret")),
            (&plain, Member, [0, 2, 2], Some(OTHER_SECRET)),
        ] {
            assert_eq!(doubt(network, state, counts).as_deref(), expected, "{state:?} {counts:?}");
        }
    }
}
