//! A QUIC stream that begins with messages, and may then carry a connection's bytes.

use std::{io, sync::Arc};

use id_proto::services::wire::{self, MAX_MESSAGE_LEN};
use iroh::endpoint::{RecvStream, SendStream, StoppedError, VarInt};
use serde::{Serialize, de::DeserializeOwned};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::carrier::{Carrier, close_code};

/// The error code of a stream whose source has failed.
pub(super) const ABORTED: VarInt = VarInt::from_u32(1);

/// Both halves of a stream, which keep its connection open.
#[derive(Debug)]
pub struct QuicStream {
    pub(super) send: Sender,
    pub(super) recv: RecvStream,
    pub(super) carrier: Arc<Carrier>,
}

impl QuicStream {
    /// Opens a stream.
    pub async fn open(carrier: &Arc<Carrier>) -> io::Result<Self> {
        let (send, recv) = carrier.connection.open_bi().await?;
        Ok(Self { send: Sender(send), recv, carrier: carrier.clone() })
    }

    /// Accepts the peer's next stream.
    pub async fn accept(carrier: &Arc<Carrier>) -> io::Result<Self> {
        let (send, recv) = carrier.connection.accept_bi().await?;
        Ok(Self { send: Sender(send), recv, carrier: carrier.clone() })
    }

    /// Sends a message. Not cancel safe.
    pub async fn write(&mut self, message: &impl Serialize) -> io::Result<()> {
        write_message(&mut self.send.0, message).await
    }

    /// Sends the last message, and waits until it has arrived.
    pub async fn end_with(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.write(message).await?;
        self.send.finish().await
    }

    /// Reads a message and its flag. Not cancel safe.
    pub async fn read<T: DeserializeOwned>(&mut self) -> io::Result<(T, bool)> {
        wire::decode_flagged(&read_message(&mut self.recv).await?).ok_or_else(invalid)
    }
}

/// The sending half. Dropping it resets the stream, so that the peer never takes a truncated
/// transfer for a complete one.
#[derive(Debug)]
pub(super) struct Sender(pub(super) SendStream);

impl Sender {
    /// Ends the stream, and waits until all of it has arrived.
    pub(super) async fn finish(&mut self) -> io::Result<()> {
        self.0.finish()?;
        match self.0.stopped().await {
            Ok(None) => Ok(()),
            Ok(Some(_)) => Err(io::ErrorKind::ConnectionReset.into()),
            // The peer's close can overtake its acknowledgement.
            Err(StoppedError::ConnectionLost(it)) if close_code(&it) == Some(0) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for Sender {
    fn drop(&mut self) {
        // This has no effect once the peer has acknowledged the end of the stream.
        let _ = self.0.reset(ABORTED);
    }
}

/// Writes a message with its length. Not cancel safe.
pub async fn write_message(
    output: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let bytes = wire::encode(message).ok_or_else(|| io::Error::other("message too long"))?;
    output.write_all(&bytes).await
}

/// Reads a message, without decoding it. Not cancel safe.
pub(super) async fn read_message(input: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    let len = usize::from(input.read_u16().await?);
    let mut body = (len <= MAX_MESSAGE_LEN).then(|| vec![0; len]).ok_or_else(invalid)?;
    input.read_exact(&mut body).await?;
    Ok(body)
}

/// Returns the error for a malformed or unexpected message.
pub fn invalid() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "invalid message")
}
