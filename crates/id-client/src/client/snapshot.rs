//! A node's whole answer: its table, and on request its standing and the states of its peers.
//!
//! `Snapshot` returns all of that in one response. A minimal server offers only `ListPeers`, whose
//! response this module turns into the same stream.

use std::{future::ready, sync::Arc};

use futures::{
    StreamExt, TryFutureExt, TryStreamExt,
    future::{Either, select},
    stream::{self, BoxStream},
};
use id_proto::{
    DecodeError, MembershipProof, MetaRequest, PeersPage, SignedAnnouncement, SnapshotItem,
    SnapshotRequest, StatedPeer, StatusReport,
};
use iroh::EndpointAddr;

use super::{
    Client, MAX_ENTRIES, Session,
    dial::Sent,
    fallback,
    response::{Pages, ResponseReader},
    session::Recv,
    states::MAX_STATES,
    underway::until_underway,
};
use crate::{
    AskError, FailKind, Verdict,
    baseline::{Baseline, HeldEntries},
    transport::Reply,
    verdict::{Reading, request_verdict},
};

/// The most items of a preface besides states and ages. Origin: it leaves room for later releases.
const MAX_OTHER_ITEMS: u32 = 64;

/// What a caller wants besides the entries.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Scope {
    #[default]
    Entries,
    /// Also the verdict on them.
    Standing,
    /// Also the verdict, and the suspected and gone peers.
    States,
}

/// A request for a table.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct TableRequest {
    pub(crate) scope: Scope,
    /// The entries that need not be sent.
    pub(crate) baseline: Option<Arc<Baseline>>,
    /// A connection to use instead of dialling.
    pub(crate) session: Option<Session>,
    /// Whether a dial may yield [`TablePart::Underway`].
    pub(crate) reports_dial: bool,
}

/// One step of the response to a [`TableRequest`].
#[doc(hidden)]
#[derive(Debug)]
pub enum TablePart {
    /// The dial is pending, and its packets now take all paths to the peer.
    Underway,
    Reply(Reply),
    Held(HeldEntries),
    Report(Box<Report>),
}

/// What a node says about the table that it has sent.
#[doc(hidden)]
#[derive(Debug, Clone)]
pub struct Report {
    pub(crate) reading: Reading,
    /// `None` if they were not requested or not received, or if the server has none.
    pub(crate) states: Option<Vec<StatedPeer<SignedAnnouncement>>>,
}

impl Report {
    /// Combines a reading with the result of a request for the states. A list whose states are
    /// missing is incomplete.
    pub(crate) fn new(
        reading: Reading,
        states: Result<Option<Vec<StatedPeer<SignedAnnouncement>>>, AskError>,
    ) -> Self {
        match states {
            Err(error) if reading.verdict.is_complete() => {
                Self { reading: Verdict::Truncated(error).into(), states: None }
            }
            states => Self { reading, states: states.unwrap_or_default() },
        }
    }
}

type Parts = BoxStream<'static, Result<TablePart, AskError>>;
type PageStream = BoxStream<'static, Result<PeersPage, AskError>>;

impl Client {
    /// Requests the table of `peer`. The stream is that of [`crate::Transport::list_peers`], with
    /// further parts. Unless it fails, it has a report if the request's scope asks for one and the
    /// node has the client's current secret.
    pub(crate) fn request_table(&self, peer: EndpointAddr, request: TableRequest) -> Parts {
        let endpoint = self.endpoint().filter(|_| request.reports_dial);
        let underway = endpoint.map(|it| until_underway(it.clone(), peer.clone()));
        let client = self.clone();
        let parts = async move {
            let sent = client.within_timeout(client.send_snapshot(peer, &request));
            let Sent { session, response } = sent.await?;
            let reached = client.reached(&session);
            let rest = client.read_table(session, response, request).try_flatten_stream();
            Ok(stream::iter(reached).map(|it| Ok(TablePart::Reply(it))).chain(rest))
        };
        let Some(underway) = underway else { return parts.try_flatten_stream().boxed() };
        let parts = async move {
            Ok(match select(Box::pin(parts), Box::pin(underway)).await {
                Either::Left((parts, _)) => parts?.boxed(),
                Either::Right(((), parts)) => {
                    let first = stream::once(ready(Ok(TablePart::Underway)));
                    first.chain(parts.try_flatten_stream()).boxed()
                }
            })
        };
        parts.try_flatten_stream().boxed()
    }

    async fn send_snapshot(
        &self,
        peer: EndpointAddr,
        wanted: &TableRequest,
    ) -> Result<Sent, AskError> {
        let request = |proof: MembershipProof| {
            let mut request = SnapshotRequest::new(Some(proof), MAX_ENTRIES, []);
            request.wants_status = wanted.scope != Scope::Entries;
            request.max_states = if wanted.scope == Scope::States { MAX_STATES } else { 0 };
            request.held = wanted.baseline.as_deref().map(Baseline::describe);
            MetaRequest::Snapshot(request)
        };
        let Some(session) = &wanted.session else {
            return self.dial_directly_and_send(peer, request).await;
        };
        let session = self.reconnect(&peer, Some(session)).await?;
        Ok(Sent { response: session.send_request(request(session.proof)).await, session })
    }

    async fn read_table(
        self,
        session: Session,
        response: Result<ResponseReader<Recv>, AskError>,
        request: TableRequest,
    ) -> Result<Parts, AskError> {
        let (preface, pages) = match self.read_preface(&session, response?, &request).await {
            Ok((preface, response)) => {
                (preface, session.clone().read_peer_pages(response, MAX_ENTRIES).boxed())
            }
            Err(error) if error.kind == FailKind::Unsupported => {
                return Ok(self.list_minimal_server(session, request.scope));
            }
            // After `NotMember`, the node may still have a table under another accepted secret.
            Err(error) => (Vec::new(), stream::once(ready(Err(error))).boxed()),
        };
        let pages = self.as_parts(&session, pages);
        Ok(stream::iter(preface).map(Ok).chain(pages).boxed())
    }

    /// Reads and checks the pages that precede the entries.
    async fn read_preface(
        &self,
        session: &Session,
        response: ResponseReader<Recv>,
        TableRequest { scope, baseline, .. }: &TableRequest,
    ) -> Result<(Vec<TablePart>, ResponseReader<Recv>), AskError> {
        let max_states = if *scope == Scope::States { MAX_STATES } else { 0 };
        let max_ages = baseline.as_ref().map_or(0, |it| it.len());
        let max_items = u32::try_from(max_ages).unwrap_or(u32::MAX);
        let max_items = max_items.saturating_add(max_states + MAX_OTHER_ITEMS);
        let mut pages = Pages::<_, PeersPage>::new(response, max_items);
        let (mut held, mut ages, mut status, mut states) = (None, Vec::new(), None, Vec::new());
        let mut n_states = 0;
        while let Some(page) = session.with_deadline(pages.next()).await? {
            for item in page.items() {
                match SnapshotItem::decode(item?) {
                    Ok(SnapshotItem::Held(parts)) => held = Some(parts),
                    Ok(SnapshotItem::Age(age)) => ages.push(age),
                    Ok(SnapshotItem::Status(report)) => {
                        status = Some(StatusReport::decode(report)?)
                    }
                    Ok(SnapshotItem::State(peer)) if n_states < max_states => {
                        n_states += 1;
                        states.extend(session.stated(peer).await?);
                    }
                    Ok(SnapshotItem::State(_)) => return Err(invalid("too many states")),
                    Ok(_) | Err(DecodeError::UnknownVersion { .. }) => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        let mut parts = Vec::new();
        if *scope != Scope::Entries {
            let status = status.ok_or_else(|| invalid("the response lacks the status"))?;
            session.complete_states(&mut states).await;
            let reading = Reading::of(status);
            let states = (*scope == Scope::States).then_some(states);
            parts.push(TablePart::Report(Box::new(Report { reading, states })));
        }
        if let Some(held) = held {
            let baseline = baseline.clone().ok_or_else(|| invalid("no entries are held"))?;
            parts.push(TablePart::Held(baseline.confirm(&session.remote_id(), held, &ages)?));
        }
        Ok((parts, pages.into_rest()))
    }

    /// Gets the same parts from a server without `Snapshot`. The report has no states.
    fn list_minimal_server(self, session: Session, scope: Scope) -> Parts {
        let pages = self.as_parts(&session, session.list_peers(MAX_ENTRIES).boxed());
        if scope == Scope::Entries {
            return pages;
        }
        let report = async move {
            let reading = request_verdict(&session).await;
            Ok(TablePart::Report(Box::new(Report { reading, states: None })))
        };
        let parts = pages.chain(stream::once(report));
        // End after the first error, as the pages do.
        stream::try_unfold(parts.boxed(), |mut parts| async move {
            Ok(parts.try_next().await?.map(|part| (part, parts)))
        })
        .boxed()
    }

    /// Returns the parts for the pages of a table, which is requested again under the client's other
    /// secrets if the node refuses the first.
    fn as_parts(&self, session: &Session, first: PageStream) -> Parts {
        fallback::replies(first, session, &self.network, MAX_ENTRIES)
            .map_ok(TablePart::Reply)
            .boxed()
    }
}

fn invalid(why: &str) -> AskError {
    AskError::new(FailKind::Protocol, why)
}
