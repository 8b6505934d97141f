//! One HTTP/1.1 request on a stream that the caller has opened. It follows no redirect and uses no
//! proxy. The caller sets the timeout.
//!
//! This uses hyper directly, because reqwest cannot limit the length of a response's head.

use std::{
    io,
    pin::{Pin, pin},
    task::{Context, Poll, Waker, ready},
};

use futures::future::{self, Either, select};
use hyper::{Request, Response, body::Incoming, client::conn::http1, http::response::Parts};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Maximum length of a head in [`fetch_head`]. Origin: hyper's minimum; a node's has 500 bytes.
const MAX_HEAD_LEN: usize = 8 << 10;

/// Sends `request`, and returns the head of the response.
///
/// # Errors
///
/// Fails if the stream ends before the head, or the head is invalid or longer than 8 KiB.
pub async fn fetch_head(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
) -> hyper::Result<Parts> {
    fetch(stream, request, MAX_HEAD_LEN, |response| future::ready(response.into_parts().0)).await
}

/// Sends `request`, and returns what `read` makes of the response.
///
/// # Errors
///
/// Fails if the stream ends before the head, or the head is invalid or too long.
///
/// # Panics
///
/// Panics if `max_head_len` is less than 8 KiB.
pub async fn fetch<F: Future>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<String>,
    max_head_len: usize,
    read: impl FnOnce(Response<Incoming>) -> F,
) -> hyper::Result<F::Output> {
    let stream = TokioIo::new(Lenient { stream, has_written: false, reader: None });
    let (mut sender, connection) =
        http1::Builder::new().max_buf_size(max_head_len).handshake(stream).await?;
    let exchange = async { Ok(read(sender.send_request(request).await?).await) };
    match select(pin!(exchange), connection).await {
        Either::Left((result, _)) => result,
        Either::Right((_, exchange)) => exchange.await,
    }
}

/// A stream for minimal servers, which may respond before the request, and close abruptly.
struct Lenient<S> {
    stream: S,
    has_written: bool,
    /// The read that waits for the first write.
    reader: Option<Waker>,
}

impl<S: AsyncRead + Unpin> AsyncRead for Lenient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        use io::ErrorKind::{ConnectionReset, UnexpectedEof};
        if !self.has_written {
            self.reader = Some(cx.waker().clone());
            return Poll::Pending;
        }
        match ready!(Pin::new(&mut self.stream).poll_read(cx, buffer)) {
            Err(error) if matches!(error.kind(), ConnectionReset | UnexpectedEof) => Ok(()).into(),
            result => result.into(),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Lenient<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_written = true;
        self.reader.take().into_iter().for_each(Waker::wake);
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncWriteExt, duplex};

    use super::*;

    /// Returns the status from a server that responds before the request, and stays connected.
    async fn status_of(response: &str) -> hyper::Result<u16> {
        let (client, mut server) = duplex(1 << 20);
        server.write_all(response.as_bytes()).await.unwrap();
        Ok(fetch_head(client, Request::default()).await?.status.as_u16())
    }

    #[tokio::test]
    async fn head_is_returned_without_its_body_or_redirect() {
        let response = "HTTP/1.1 302 Found\r\nLocation: /a\r\nContent-Length: 9\r\n\r\n";
        assert_eq!(status_of(response).await.unwrap(), 302);
    }

    #[tokio::test]
    async fn banner_and_long_head_are_parse_errors() {
        let long = format!("HTTP/1.1 200 OK\r\nA: {}\r\n\r\n", "a".repeat(4 * MAX_HEAD_LEN));
        for response in ["SSH-2.0-OpenSSH_9.2\r\n", &long] {
            assert!(status_of(response).await.unwrap_err().is_parse(), "{response:.20}");
        }
    }
}
