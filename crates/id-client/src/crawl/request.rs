//! A crawl's request to one peer, with its deadlines.

use std::time::Duration;

use futures::{StreamExt, stream::BoxStream};
use id_proto::{SignedAnnouncement, iroh_base::PublicKey};
use iroh::EndpointAddr;

use crate::{
    AskError, FailKind,
    client::snapshot::TablePart,
    clock::{Instant, timeout},
    transport::Reply,
    verification::CheckedPage,
};

/// The message of a dial that has timed out.
pub(super) const NO_CONNECTION: &str = "no connection in time";

/// A request in flight.
pub(super) struct PendingRequest {
    pub(super) peer: PublicKey,
    /// The dialled addresses.
    pub(super) addr: EndpointAddr,
    pub(super) replies: BoxStream<'static, Result<TablePart, AskError>>,
    pub(super) started: Instant,
    /// Whether the request opens a connection, instead of using an open one.
    pub(super) dials: bool,
    pub(super) is_reached: bool,
    pub(super) connected_by: Instant,
    pub(super) deadline: Instant,
}

/// An event of a request.
pub(super) enum Step {
    /// The next reply, or `None` at the end of the response, and the request to continue.
    Reply { request: PendingRequest, reply: Option<Result<TablePart, AskError>> },
    /// A page was verified.
    Checked { request: PendingRequest, page: CheckedPage },
    /// The request for tags that follows a response has ended.
    Tags { peer: PublicKey, completed: Vec<SignedAnnouncement> },
    /// The delay before a retry has elapsed.
    RetryDue { peer: EndpointAddr, connect_timeout: Duration },
    /// A cached response replaces the request.
    Recalled(PublicKey),
}

impl Step {
    pub(super) fn is_underway(&self) -> bool {
        matches!(self, Self::Reply { reply: Some(Ok(TablePart::Underway)), .. })
    }

    pub(super) fn is_page(&self) -> bool {
        matches!(
            self,
            Self::Checked { .. }
                | Self::Reply { reply: Some(Ok(TablePart::Reply(Reply::Page(_)))), .. }
        )
    }
}

impl PendingRequest {
    pub(super) async fn step(mut self) -> Step {
        let timed_out = |why| Some(Err(AskError::new(FailKind::Timeout, why)));
        // `timeout` checks the clock only when the stream is pending, which a flood never is.
        let now = Instant::now();
        if now >= self.deadline {
            return Step::Reply { reply: timed_out("no response in time"), request: self };
        }
        let (until, why) = match self.is_reached {
            true => (self.deadline, "no response in time"),
            false => (self.connected_by, NO_CONNECTION),
        };
        let reply = timeout(until.saturating_duration_since(now), self.replies.next()).await;
        Step::Reply { reply: reply.unwrap_or_else(|_| timed_out(why)), request: self }
    }
}
