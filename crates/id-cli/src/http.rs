//! Requests to the HTTP server of this machine's node.

use std::{future::poll_fn, net::SocketAddr, pin::Pin, time::Duration};

use anyhow::{Context, Result, ensure};
use hyper::{
    HeaderMap, Request, StatusCode,
    body::{Body, Bytes, Incoming},
    client::conn::http1,
};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, time::timeout};
use tokio_util::task::AbortOnDropHandle;

/// Maximum size of a document. Origin: twice that of `/peers.json` for a full table.
const MAX_DOCUMENT_LEN: usize = 128 << 20;

/// A response whose body has yet to be read.
pub(crate) struct Response {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    body: Incoming,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

/// Requests `target`, and waits up to `time` for the head of the response.
pub(crate) async fn get(http: SocketAddr, target: &str, time: Duration) -> Result<Response> {
    let exchange = async {
        let stream = TcpStream::connect(http).await?;
        let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
        let _connection = AbortOnDropHandle::new(tokio::spawn(connection));
        let request = Request::get(target).header("host", http.to_string());
        let (head, body) = sender.send_request(request.body(String::new())?).await?.into_parts();
        Ok(Response { status: head.status, headers: head.headers, body, _connection })
    };
    timeout(time, exchange).await.ok().context("it does not respond")?
}

impl Response {
    /// Fails unless the status is a success.
    pub(crate) fn successful(self) -> Result<Self> {
        ensure!(self.status.is_success(), "HTTP status {}", self.status);
        Ok(self)
    }

    /// Returns the next piece of the body. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>> {
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await {
            if let Ok(data) = frame?.into_data() {
                return Ok(Some(data));
            }
        }
        Ok(None)
    }

    /// Reads the whole body, waiting up to `time` for each piece.
    pub(crate) async fn document(&mut self, time: Duration) -> Result<Vec<u8>> {
        let mut bytes = Vec::new();
        while let Some(piece) = timeout(time, self.next()).await?? {
            ensure!(bytes.len() + piece.len() <= MAX_DOCUMENT_LEN, "response too long");
            bytes.extend_from_slice(&piece);
        }
        Ok(bytes)
    }
}
