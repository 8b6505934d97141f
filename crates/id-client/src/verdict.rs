//! Decides whether a list of peers is complete.

use std::fmt;

use id_proto::{StatusReport, iroh_base::EndpointAddr};
use serde::{Serialize, Serializer, ser::SerializeStruct};

use crate::{
    AskError, Client, CrawlReport, FailKind, Session, Standing, StandingState, appraisal::Seeds,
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
    /// The list has every peer that is up and reachable from the node.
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
        seeds.appraise().await.verdict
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
}

impl From<Verdict> for Reading {
    fn from(verdict: Verdict) -> Self {
        Self { verdict, table_size: 0 }
    }
}

impl Reading {
    /// Reads the `status` of a node.
    pub(crate) fn of(status: StatusReport) -> Self {
        let count =
            |name: &str| status.counters.iter().find(|it| it.0 == name).map_or(0, |it| it.1);
        if count("secret_removed") > 0 {
            let error = AskError::new(FailKind::NotMember, "the network has replaced this secret");
            return Verdict::Failed(error).into();
        }
        let (is_joining, table_size) = (count("joining") > 0, status.table_size);
        let verdict = match Standing::doubt_in(status) {
            Some(it) if !is_joining || it.is_joining() || it.state.is_out() => {
                Verdict::Doubtful(it)
            }
            _ if is_joining => {
                Verdict::Doubtful(StandingState::Joining.because("searching for peers"))
            }
            _ => Verdict::Complete,
        };
        Self { verdict, table_size }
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

pub(crate) async fn request_verdict(session: &Session) -> Reading {
    match session.status().await {
        Ok(status) => Reading::of(status),
        // Another implementation may serve only its table.
        Err(error) if error.kind == FailKind::Unsupported => Verdict::Complete.into(),
        Err(error) => Verdict::Failed(error).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the verdict on a node in `state`, with one counter set.
    fn read(state: StandingState, counter: &str) -> Verdict {
        let status = StatusReport {
            uptime_secs: 1,
            table_size: 5,
            neighbours: vec![],
            isolated: false,
            channels: state.because("its standing").into_channels().collect(),
            counters: vec![(counter.to_owned(), 1)],
        };
        Reading::of(status).verdict
    }

    #[test]
    fn doubt_follows_the_standing_and_the_counter() {
        use StandingState::{Isolated, Joining, Member};
        for (state, counter, expected) in [
            (Member, "gone", None),
            (Joining, "joining", Some("its standing")),
            (Isolated, "gone", Some("its standing")),
            (Member, "joining", Some("searching for peers")),
        ] {
            let cause = read(state, counter).standing().map(|it| it.cause.to_string());
            assert_eq!(cause.as_deref(), expected, "{state:?} {counter}");
        }
    }

    #[test]
    fn removed_secret_gets_no_complete_list() {
        let verdict = read(StandingState::Member, "secret_removed");
        assert!(matches!(verdict, Verdict::Failed(it) if it.kind == FailKind::NotMember));
    }
}
