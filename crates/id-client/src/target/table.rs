//! A snapshot of a node's table, and the requests that read it.

use std::time::Duration;

use futures::future::OptionFuture;
use id_proto::{SignedAnnouncement, StatedPeer};

use crate::{AskError, FailKind, Session, StartNode, Verdict, clock::sleep};

/// Pause before retrying after a node's rate limit has refused the request for the table or for the
/// states. Origin: the node allows one request a second, and the retry needs two.
const RATE_LIMIT_DELAY: Duration = Duration::from_secs(2);

/// The peers that a caller wants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    Present,
    WithGone,
}

pub(super) struct Table {
    pub(super) peers: Vec<SignedAnnouncement>,
    /// The suspected and gone peers.
    pub(super) states: Vec<StatedPeer<SignedAnnouncement>>,
    /// Never [`Verdict::Failed`].
    pub(super) verdict: Verdict,
    pub(super) n_omitted: u64,
}

impl Table {
    /// Waits for at most `time` while the table is filling, and reads it.
    pub(super) async fn read(
        mut node: StartNode,
        scope: Scope,
        time: Duration,
    ) -> Result<Self, AskError> {
        node.await_table(time).await;
        let mut table = Self::request(&node, scope).await;
        if scope == Scope::WithGone && table.is_rate_limited() {
            sleep(RATE_LIMIT_DELAY).await;
            table = Self::request(&node, scope).await;
        }
        match table.verdict {
            Verdict::Failed(error) => Err(error),
            _ => Ok(table),
        }
    }

    /// Requests the table and the peer states concurrently. If they were requested one after the
    /// other, a peer that joined or left in between could be missing from both responses.
    async fn request(node: &StartNode, scope: Scope) -> Self {
        let states = node.session().filter(|_| scope == Scope::WithGone).map(Session::states);
        let ((peers, reading), states) = tokio::join!(node.list(), OptionFuture::from(states));
        let (mut verdict, n_omitted) = (reading.verdict, reading.n_omitted);
        let states = states.unwrap_or(Ok(Vec::new())).unwrap_or_else(|error| {
            if verdict.is_complete() && error.kind != FailKind::Unsupported {
                verdict = Verdict::Truncated(error);
            }
            Vec::new()
        });
        Self { peers, states, verdict, n_omitted }
    }

    fn is_rate_limited(&self) -> bool {
        matches!(&self.verdict, Verdict::Failed(it) | Verdict::Truncated(it) if it.kind == FailKind::Busy)
    }
}
