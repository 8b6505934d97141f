//! A WebSocket as the stream of binary messages that iroh's relay protocol runs on.

use std::{
    io::Cursor,
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use iroh_relay::{ExportKeyingMaterial, protos::streams::StreamError};
use tokio::{
    io::{Chain, Join},
    net::tcp::{OwnedReadHalf, OwnedWriteHalf},
};
use tokio_websockets::{Message, WebSocketStream};

/// A TCP connection that repeats the request which was already read from it.
pub(super) type Rewound = Join<Chain<Cursor<Vec<u8>>, OwnedReadHalf>, OwnedWriteHalf>;

pub(super) struct Socket(pub(super) WebSocketStream<Rewound>);

impl Stream for Socket {
    type Item = Result<Bytes, StreamError>;

    /// Ends at a close, an error or a text. The WebSocket responds to pings itself.
    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let message = ready!(self.0.poll_next_unpin(cx)).and_then(Result::ok);
        if message.as_ref().is_some_and(|it| it.is_ping() || it.is_pong()) {
            // Yields, so that a flood of pings cannot starve other clients.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        Poll::Ready(message.filter(Message::is_binary).map(|it| Ok(it.into_payload().into())))
    }
}

impl Sink<Bytes> for Socket {
    type Error = StreamError;

    fn poll_ready(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        self.0.poll_ready_unpin(cx).map_err(StreamError::from_std)
    }

    fn start_send(mut self: Pin<&mut Self>, bytes: Bytes) -> Result<(), StreamError> {
        self.0.start_send_unpin(Message::binary(bytes)).map_err(StreamError::from_std)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        self.0.poll_flush_unpin(cx).map_err(StreamError::from_std)
    }

    fn poll_close(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Result<(), StreamError>> {
        self.0.poll_close_unpin(cx).map_err(StreamError::from_std)
    }
}

/// Without TLS, the client signs a challenge instead.
impl ExportKeyingMaterial for Socket {
    fn export_keying_material<T: AsMut<[u8]>>(
        &self,
        _: T,
        _: &[u8],
        _: Option<&[u8]>,
    ) -> Option<T> {
        None
    }
}
