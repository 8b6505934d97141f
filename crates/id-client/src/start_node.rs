//! The node at which a call starts: its standing, and its table.

use std::{
    future::ready,
    pin::pin,
    sync::{Arc, OnceLock},
    time::Duration,
};

use futures::{StreamExt, TryStreamExt};
use id_proto::{Network, NetworkTag, Peer, iroh_base::EndpointAddr};

use crate::{
    AskError, Client, FailKind, Hubs, PeerList, Reply, Session, Verdict,
    client::{
        DEFAULT_TIMEOUT,
        snapshot::{Report, Scope, TablePart, TableRequest},
    },
    clock::sleep,
    verdict::{Reading, request_verdict},
};

/// Pause before retrying after a node's rate limit has refused the request. Origin: the node allows
/// one request a second, and this leaves a margin.
const RATE_LIMIT_DELAY: Duration = Duration::from_secs(2);

/// A node whose table is about to be listed, and the last verdict on that table.
#[derive(Debug, Clone)]
pub struct StartNode {
    client: Client,
    session: Option<Session>,
    pub(crate) reading: Reading,
    /// The network's hubs, if the client's endpoint can use them.
    pub(crate) hubs: Option<Hubs>,
    /// Whether this is the node of this machine, whose paths to its peers can be trusted.
    pub is_local: bool,
    /// The tag of the client's secret, if another attempt would read the secret again.
    pub saved_secret: Option<NetworkTag>,
}

impl StartNode {
    /// Connects to `node`, and requests its standing. An error is stored in the verdict.
    pub async fn query(client: &Client, node: EndpointAddr) -> Self {
        match client.connect(node).await {
            Ok(session) => Self::new(client, request_verdict(&session).await, Some(session)),
            Err(error) => Self::failed(client, error),
        }
    }

    pub(crate) fn failed(client: &Client, error: AskError) -> Self {
        Self::new(client, Verdict::Failed(error).into(), None)
    }

    fn new(client: &Client, reading: Reading, session: Option<Session>) -> Self {
        let (client, hubs) = (client.clone(), client.endpoint().and_then(Hubs::of));
        Self { client, session, reading, hubs, is_local: false, saved_secret: None }
    }

    /// Requests the standing again. Cancel safe.
    pub(crate) async fn poll(&mut self) {
        let Some(session) = &self.session else { return };
        match request_verdict(session).await {
            // Keep waiting after a timeout: a node is at its busiest while it fills its table.
            Reading { verdict: Verdict::Failed(it), .. } if it.kind == FailKind::Timeout => {}
            reading => self.reading = reading,
        }
    }

    /// Returns the verdict at the time of the last request.
    pub fn verdict(&self) -> Verdict {
        self.reading.verdict.clone()
    }

    /// Returns the number of peers that the node has reported.
    pub fn table_size(&self) -> u64 {
        self.reading.table_size
    }

    /// Returns the network in which the node was queried.
    pub fn network(&self) -> &Network {
        self.client.network()
    }

    /// Returns the connection, unless the last request has failed.
    pub fn session(&self) -> Option<&Session> {
        self.connection().ok()
    }

    /// Returns the connection, or the error of the last request.
    pub fn connection(&self) -> Result<&Session, AskError> {
        match (&self.reading.verdict, &self.session) {
            (Verdict::Failed(error), _) => Err(error.clone()),
            (_, session) => Ok(session.as_ref().expect("only a failed dial leaves no session")),
        }
    }

    /// Requests the node's status again, and returns the verdict on a list that was read since the
    /// previous request. If this request fails, the list is unreliable: the node may have served it
    /// while it was leaving the network of the client's secret.
    pub async fn confirm(&self) -> Verdict {
        self.read_again().await.verdict
    }

    pub(crate) async fn read_again(&self) -> Reading {
        let Some(session) = self.session().filter(|_| self.reading.verdict.is_complete()) else {
            return self.reading.clone();
        };
        request_verdict(session).await
    }

    pub(crate) fn client(&self) -> &Client {
        &self.client
    }

    /// Reads the node's present and gone peers. The verdict is never [`Verdict::Failed`].
    pub async fn list(&self) -> Result<PeerList, AskError> {
        match self.read(Scope::States).await {
            Err(error) if error.kind == FailKind::Busy => {
                sleep(RATE_LIMIT_DELAY).await;
                self.read(Scope::States).await
            }
            list => list,
        }
    }

    pub(crate) async fn read(&self, scope: Scope) -> Result<PeerList, AskError> {
        let client = self.client.clone().with_timeout(DEFAULT_TIMEOUT);
        let session = client.reuse(self.connection()?);
        let request = TableRequest { scope, session: Some(session.clone()), ..Default::default() };
        let report = Arc::new(OnceLock::new());
        let received = report.clone();
        let pages =
            client.request_table(session.remote_id().into(), request).try_filter_map(move |part| {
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
            (pin!(client.verified(session, pages)), Vec::new(), None);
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
        let verdict = match (failure, reading.verdict) {
            (Some(verdict), _) => verdict,
            (None, Verdict::Failed(error)) => Verdict::Truncated(error),
            (None, verdict) => verdict,
        };
        Ok(PeerList::new(peers, states.unwrap_or_default(), verdict))
    }
}
