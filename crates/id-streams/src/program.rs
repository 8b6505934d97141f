//! A local program's side of its exchange with the node.

use std::{io, time::Duration};

use anyhow::{Context, Result};
use bytes::BytesMut;
use id_proto::{
    iroh_base::{EndpointAddr, SecretKey},
    services::wire::{self, Credential, LOCAL_ALPN, Request, Response},
};
use iroh::{Endpoint, endpoint::ConnectOptions};
use serde::de::DeserializeOwned;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    time::timeout,
};

use super::{
    carrier::{self, Carrier},
    handover::Channel,
    splice::End,
    stream::{QuicStream, invalid, read_message},
};

/// Timeout for the handshake and for sending the request. Origin: it equals the timeout of other
/// requests.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The most that is read from the program's input at once. Origin: the size of a pipe on Linux.
const INPUT_LEN: usize = 64 << 10;

/// Sends a request to the local `node` as the holder of `key`, and returns the stream of responses.
pub async fn request(
    endpoint: &Endpoint,
    node: EndpointAddr,
    key: &SecretKey,
    request: &Request,
) -> Result<Stream> {
    let channel = Channel::Quic(send(endpoint, node, key, (request, false)).await?);
    Ok(Stream { channel: Some(channel), first: None })
}

/// Sends a request like [`request`], for an exchange that lasts. It then survives any pause of this
/// process, and ends at once with either process.
pub async fn attach(
    endpoint: &Endpoint,
    node: EndpointAddr,
    key: &SecretKey,
    request: &Request,
) -> Result<Stream> {
    let mut stream = send(endpoint, node, key, (request, true)).await?;
    let first = read_message(&mut stream.recv).await?;
    let Some(Response::Handover(addr, token)) = wire::decode(&first) else {
        return Ok(Stream { channel: Some(Channel::Quic(stream)), first: Some(first) });
    };
    let channel = match Channel::take_over(addr, token).await {
        Ok(channel) => channel,
        // TCP fails behind a firewall, or in a container that shares only the node's UDP port.
        Err(_) => stream.write(&()).await.map(|()| Channel::Quic(stream))?,
    };
    Ok(Stream { channel: Some(channel), first: None })
}

async fn send(
    endpoint: &Endpoint,
    node: EndpointAddr,
    key: &SecretKey,
    flagged: (&Request, bool),
) -> Result<QuicStream> {
    let credential = Credential::new(key, endpoint.id(), node.id);
    let options = ConnectOptions::new().with_transport_config(carrier::outgoing().build());
    let send = async {
        let connection = endpoint.connect_with_opts(node, LOCAL_ALPN, options).await?.await?;
        let mut stream = QuicStream::open(&Carrier::new(connection)).await?;
        stream.write(&credential).await?;
        stream.write(&flagged).await?;
        Ok(stream)
    };
    timeout(REQUEST_TIMEOUT, send).await.ok().context("timed out")?
}

/// The responses of the local node, which a connection's bytes may follow.
#[derive(Debug)]
pub struct Stream {
    /// `None` after [`Stream::exchange`].
    channel: Option<Channel>,
    /// A response that was read ahead.
    first: Option<Vec<u8>>,
}

impl Stream {
    /// Reads a message. Not cancel safe.
    pub async fn read<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        Ok(self.read_flagged().await?.0)
    }

    /// Reads a message and its flag. Not cancel safe.
    pub async fn read_flagged<T: DeserializeOwned>(&mut self) -> io::Result<(T, bool)> {
        let body = match self.first.take() {
            Some(body) => body,
            None => self.channel.as_mut().ok_or(io::ErrorKind::NotConnected)?.read().await?,
        };
        wire::decode_flagged(&body).ok_or_else(invalid)
    }

    /// Sends `input`, and writes what arrives to `output`. After its last byte, drops `output` and
    /// calls `on_end`. Returns once both directions have ended.
    pub async fn exchange(
        &mut self,
        input: impl AsyncRead + Send + Unpin,
        mut output: impl AsyncWrite + Send + Unpin,
        on_end: impl FnOnce(),
    ) -> io::Result<()> {
        let end = self.channel.take().ok_or(io::ErrorKind::NotConnected)?.into_end()?;
        let receive = async {
            while let Some(bytes) = end.read(None).await? {
                output.write_all(&bytes).await?;
                output.flush().await?;
            }
            output.shutdown().await?;
            drop(output);
            on_end();
            Ok(())
        };
        tokio::try_join!(transmit(input, &end), receive)?.0?;
        end.close().await
    }
}

/// Returns the result of writing inside that of reading: after a failed write, the other direction
/// still delivers what it has.
async fn transmit(mut input: impl AsyncRead + Unpin, end: &End) -> io::Result<io::Result<()>> {
    let copy = async {
        loop {
            let mut buffer = BytesMut::with_capacity(INPUT_LEN);
            if input.read_buf(&mut buffer).await? == 0 {
                return Ok(end.finish().await);
            }
            if let Err(error) = end.write(buffer.freeze()).await {
                return Ok(Err(error));
            }
        }
    };
    tokio::select! {
        biased;
        result = copy => result,
        error = end.failed() => Ok(Err(error)),
    }
}
