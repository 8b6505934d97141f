//! The request `Watch`, and the validation of its response.

use std::time::{Duration, UNIX_EPOCH};

use futures::{
    StreamExt, TryFutureExt,
    stream::{self, BoxStream},
};
use id_proto::{
    DecodeError, MetaRequest, NetworkTag, Peer, PeerEvent, PeerState, PeersPage, StatusReport,
    TagSet, UnverifiedAnnouncement, WatchItem, WatchRequest,
};
use tokio::io::AsyncRead;

use super::{
    Client, MAX_ENTRIES, Session,
    response::{Pages, ResponseReader},
    states::MAX_STATES,
    with_deadline,
};
use crate::{
    AskError, FailKind, Verdict, clock::unix_secs, verdict::Reading, verification::Checker,
};

/// Silence after which a node has failed. Origin: five heartbeats, and the time in which a node
/// detects a crash.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(5);
/// Most items in a run of pages. Origin: a full table, its gone peers and the status.
const MAX_ITEMS: u32 = MAX_ENTRIES + MAX_STATES + 1;

/// One run of the response.
#[derive(Debug)]
pub(crate) enum Update {
    /// The node itself, followed by its present and gone peers.
    Snapshot(Vec<Peer>, Reading),
    /// Empty for a heartbeat.
    Events(Vec<PeerEvent>),
    /// Events were dropped, in this number if it is known. A snapshot follows.
    Missed(Option<u64>),
}

/// A valid item.
enum Item {
    Status(StatusReport),
    Listed(Peer),
    Event(PeerEvent),
    Missed(u64),
}

impl Client {
    /// Requests the list and its changes. The stream ends only after an error.
    pub(crate) fn watch(&self, session: Session) -> BoxStream<'static, Result<Update, AskError>> {
        let client = self.clone();
        let updates = async move {
            let others = session.for_accepted_secrets(&client.network);
            let others = others.iter().map(|it| it.proof).collect();
            let request = WatchRequest::new(Some(session.proof), others, []);
            let request = session.send_request(MetaRequest::Watch(request));
            let response = session.with_deadline(request).await?;
            Ok(stream::try_unfold(response, move |response| {
                read_run(session.clone(), response).map_ok(Some)
            }))
        };
        updates.try_flatten_stream().boxed()
    }
}

/// Reads a run of pages, and returns it with the response's rest.
async fn read_run<R: AsyncRead + Unpin>(
    session: Session,
    response: ResponseReader<R>,
) -> Result<(Update, ResponseReader<R>), AskError> {
    let (mut pages, mut time) = (Pages::<_, PeersPage>::new(response, MAX_ITEMS), SILENCE_TIMEOUT);
    let (mut status, mut listed, mut events, mut missed) = (None, Vec::new(), Vec::new(), None);
    while let Some(page) = with_deadline(time, pages.next()).await? {
        time = session.timeout;
        if page.items().next().is_none() {
            continue;
        }
        let unknown = page.items().flatten().filter_map(tag_of).find(|it| !session.knows(*it));
        session.vouch_for(unknown).await?;
        let sender = session.clone();
        for item in Checker::new().run(move || check_page(&page, &sender)).await? {
            match item {
                Item::Status(report) => status = Some(report),
                Item::Listed(peer) => listed.push(peer),
                Item::Event(event) => events.push(event),
                Item::Missed(n) => missed = Some(n),
            }
        }
    }
    let update = match (status, missed) {
        (Some(status), _) => snapshot(listed, Reading::of(status), &session)?,
        (None, Some(_)) => Update::Missed(missed),
        (None, None) => Update::Events(events),
    };
    Ok((update, pages.into_rest()))
}

fn snapshot(peers: Vec<Peer>, reading: Reading, session: &Session) -> Result<Update, AskError> {
    if let Verdict::Failed(error) = reading.verdict {
        return Err(error);
    }
    if peers.first().is_none_or(|own| own.id != session.remote_id()) {
        return Err(AskError::new(FailKind::NotMember, "the node is in another network"));
    }
    Ok(Update::Snapshot(peers, reading))
}

/// Returns the network tag of an item's announcement, without checking the item.
fn tag_of(item: &[u8]) -> Option<NetworkTag> {
    let WatchItem::Peer { announcement, .. } = WatchItem::decode(item).ok()? else { return None };
    UnverifiedAnnouncement::claimed_tag(announcement)
}

fn check_page(page: &PeersPage, session: &Session) -> Result<Vec<Item>, AskError> {
    let mut items = Vec::new();
    for item in page.items() {
        match check(item?, session) {
            Ok(item) => items.extend(item),
            Err(Invalid::Encoding(DecodeError::UnknownVersion { .. })) => {}
            Err(Invalid::Encoding(error)) => return Err(error.into()),
            Err(Invalid::Signature) => {
                return Err(AskError::new(FailKind::Protocol, "an announcement is forged"));
            }
        }
    }
    Ok(items)
}

enum Invalid {
    Encoding(DecodeError),
    Signature,
}

/// Decodes and verifies an item. Returns `None` for an unknown event or state, and for another
/// network. Timestamps are not checked, because the caller may read an event much later.
fn check(item: &[u8], session: &Session) -> Result<Option<Item>, Invalid> {
    Ok(match WatchItem::decode(item).map_err(Invalid::Encoding)? {
        WatchItem::Status(report) => {
            Some(Item::Status(StatusReport::decode(report).map_err(Invalid::Encoding)?))
        }
        WatchItem::Missed(n) => Some(Item::Missed(n)),
        WatchItem::Peer { event, state, gone_for_ms, announcement, tags } => {
            let claim = UnverifiedAnnouncement::decode(announcement).map_err(Invalid::Encoding)?;
            let Some(state) = PeerState::from_name(state) else { return Ok(None) };
            if !session.knows(claim.claimed().network_tag) {
                return Ok(None);
            }
            let signed = session.verify(claim).map_err(|_| Invalid::Signature)?;
            let with_tags = TagSet::decode(tags).ok().and_then(|set| signed.with_tag_set(&set));
            let since = Duration::from_secs(unix_secs().saturating_sub(gone_for_ms / 1000));
            let since = (!state.is_present()).then_some(UNIX_EPOCH + since);
            let peer = Peer::new(with_tags.unwrap_or(signed)).in_state(state, since);
            if event.is_empty() {
                Some(Item::Listed(peer))
            } else {
                PeerEvent::from_name(event, peer).map(Item::Event)
            }
        }
        _ => None,
    })
}
