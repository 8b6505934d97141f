//! A snapshot of a node's table, and the request that reads it.

use std::{
    future::ready,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt};
use id_proto::{Peer, SignedAnnouncement, StatedPeer, iroh_base::EndpointAddr};

use crate::{
    AskError, FailKind, Reply, StartNode, Verdict,
    client::snapshot::{Report, Scope, TablePart, TableRequest},
    clock::sleep,
};

/// Pause before retrying after a node's rate limit has refused the request. Origin: the node allows
/// one request a second, and this leaves a margin.
const RATE_LIMIT_DELAY: Duration = Duration::from_secs(2);

pub(super) struct Table {
    pub(super) peers: Vec<Peer>,
    /// The suspected and gone peers.
    pub(super) states: Vec<StatedPeer<SignedAnnouncement>>,
    /// Never [`Verdict::Failed`].
    pub(super) verdict: Verdict,
    pub(super) n_omitted: u64,
}

impl Table {
    /// Waits for at most `time` while the table is filling, and reads it.
    pub(super) async fn read(
        (addr, mut node): (EndpointAddr, StartNode),
        scope: Scope,
        time: Duration,
    ) -> Result<Self, AskError> {
        node.await_table(time).await;
        match Self::request(&addr, &node, scope).await {
            Err(error) if scope == Scope::States && error.kind == FailKind::Busy => {
                sleep(RATE_LIMIT_DELAY).await;
                Self::request(&addr, &node, scope).await
            }
            table => table,
        }
    }

    async fn request(
        addr: &EndpointAddr,
        node: &StartNode,
        scope: Scope,
    ) -> Result<Self, AskError> {
        if let Verdict::Failed(error) = node.verdict() {
            return Err(error);
        }
        let session = node.client().reconnect(addr, node.session()).await?;
        let request = TableRequest { scope, baseline: None, session: Some(session.clone()) };
        let report = Arc::new(OnceLock::new());
        let received = report.clone();
        let pages =
            node.client().request_table(addr.clone(), request).try_filter_map(move |part| {
                ready(Ok(match part {
                    TablePart::Reply(Reply::Page(page)) => Some(page),
                    TablePart::Report(report) => {
                        let _ = received.set(*report);
                        None
                    }
                    _ => None,
                }))
            });
        let (mut entries, mut peers, mut failure) =
            (pin!(node.client().verified(session, pages)), Vec::new(), None);
        while failure.is_none()
            && let Some(entry) = entries.next().await
        {
            match entry {
                Ok(entry) => peers.push(Peer::from(entry)),
                Err(error) if peers.is_empty() => return Err(error),
                Err(error) => failure = Some(Verdict::of_partial(error)),
            }
        }
        let Report { reading, states } = report.get().cloned().unwrap_or_else(|| {
            let error = AskError::new(FailKind::NotMember, "the node lacks the current secret");
            Report { reading: Verdict::Failed(error).into(), states: None }
        });
        let (verdict, n_omitted) = match (failure, reading.verdict) {
            (Some(verdict), _) => (verdict, 0),
            (None, Verdict::Failed(error)) => (Verdict::Truncated(error), 0),
            (None, verdict) => (verdict, reading.n_omitted),
        };
        Ok(Self { peers, states: states.unwrap_or_default(), verdict, n_omitted })
    }
}
