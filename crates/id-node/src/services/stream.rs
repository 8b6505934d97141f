//! Copies bytes between QUIC streams and TCP connections.
//!
//! Each direction ends by itself (half-close). An end that is dropped before both directions have
//! ended is reset, so that the other side never takes a truncated transfer for a complete one.

use std::{future::pending, io, time::Duration};

use id_proto::services::wire::{self, MAX_MESSAGE_LEN};
use iroh::endpoint::{
    Connection, ConnectionError, QuicTransportConfig, QuicTransportConfigBuilder, RecvStream,
    SendStream, StoppedError, VarInt,
};
use serde::{Serialize, de::DeserializeOwned};
use socket2::SockRef;
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};

/// Maximum unread bytes of a stream. Origin: 20 MB/s over 100 ms.
const STREAM_WINDOW: u32 = 2 << 20;
/// Maximum unread bytes of a connection. Origin: a guess; 31 stalled streams then block no other.
const CONNECTION_WINDOW: u32 = 32 * STREAM_WINDOW;
/// The sizes between which a direction's buffer grows while reads fill it.
const BUFFER_LENS: (usize, usize) = (4 << 10, 128 << 10);
/// The error code of a stream whose source has failed.
const ABORTED: VarInt = VarInt::from_u32(1);

/// Returns the settings of an outgoing connection.
pub(super) fn outgoing() -> QuicTransportConfigBuilder {
    QuicTransportConfig::builder()
        .max_concurrent_bidi_streams(0_u32.into())
        .max_concurrent_uni_streams(0_u32.into())
        .datagram_receive_buffer_size(None)
        .stream_receive_window(STREAM_WINDOW.into())
        .receive_window(CONNECTION_WINDOW.into())
        .send_window((4 * STREAM_WINDOW).into())
}

/// Returns the settings of an incoming connection, which has room for one request until [`widen`].
pub(super) fn unadmitted() -> QuicTransportConfigBuilder {
    let window = 4 * MAX_MESSAGE_LEN as u32;
    outgoing().max_concurrent_bidi_streams(1_u32.into()).receive_window(window.into())
}

pub(super) fn widen(connection: &Connection) {
    connection.set_receive_window(CONNECTION_WINDOW.into());
}

/// A QUIC stream that begins with messages, and may then carry a connection's bytes.
#[derive(Debug)]
pub struct Stream {
    send: SendStream,
    recv: RecvStream,
    connection: Connection,
}

impl Stream {
    pub(super) async fn open(connection: &Connection) -> io::Result<Self> {
        let (send, recv) = connection.open_bi().await?;
        Ok(Self { send, recv, connection: connection.clone() })
    }

    pub(super) async fn accept(connection: &Connection) -> io::Result<Self> {
        let (send, recv) = connection.accept_bi().await?;
        Ok(Self { send, recv, connection: connection.clone() })
    }

    pub(super) async fn write(&mut self, message: &impl Serialize) -> io::Result<()> {
        let bytes = wire::encode(message).ok_or_else(|| io::Error::other("message too long"))?;
        Ok(self.send.write_all(&bytes).await?)
    }

    /// Sends the last message, and waits until it has arrived.
    pub(super) async fn end_with(&mut self, message: &impl Serialize) -> io::Result<()> {
        self.write(message).await?;
        Sink::Quic(&mut self.send).finish().await
    }

    /// Reads a message. Not cancel safe.
    pub async fn read<T: DeserializeOwned>(&mut self) -> io::Result<T> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "invalid message");
        let len = usize::from(self.recv.read_u16().await?);
        let mut body = (len <= MAX_MESSAGE_LEN).then(|| vec![0; len]).ok_or_else(invalid)?;
        self.recv.read_exact(&mut body).await.map_err(io::Error::other)?;
        wire::decode(&body).ok_or_else(invalid)
    }

    /// Sends `input`, and writes what arrives to `output`. After its last byte, drops `output` and
    /// calls `on_end`. Returns once both directions have ended.
    pub async fn exchange(
        &mut self,
        input: impl AsyncRead + Send + Unpin,
        output: impl AsyncWrite + Send + Unpin,
        on_end: impl FnOnce(),
    ) -> io::Result<()> {
        let (source, sink) = self.halves();
        let receive = async { copy(source, Sink::Io(Box::new(output))).await?.map(|()| on_end()) };
        tokio::try_join!(copy(Box::new(input), sink), receive)?.0
    }

    fn halves(&mut self) -> (Source<'_>, Sink<'_>) {
        (Box::new(&mut self.recv), Sink::Quic(&mut self.send))
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        // This has no effect once the peer has acknowledged the end of the stream.
        let _ = self.send.reset(ABORTED);
    }
}

/// One end of a forwarded connection.
#[derive(Debug)]
pub(super) enum End {
    Quic(Stream),
    Tcp(TcpStream),
}

impl End {
    pub(super) fn tcp(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        // The kernel then sends a reset on close, even if this process is killed.
        SockRef::from(&stream).set_linger(Some(Duration::ZERO))?;
        Ok(Self::Tcp(stream))
    }

    /// Copies in both directions until both have ended.
    pub(super) async fn join(mut self, mut other: Self) -> io::Result<()> {
        let (broken, other_broken) = (self.broken(), other.broken());
        tokio::select! {
            biased;
            result = copy_both(self.halves(), other.halves()) => result?,
            error = broken => return Err(error),
            error = other_broken => return Err(error),
        }
        [self, other].iter().try_for_each(|end| match end {
            Self::Tcp(stream) => SockRef::from(stream).set_linger(None),
            Self::Quic(_) => Ok(()),
        })
    }

    fn halves(&mut self) -> (Source<'_>, Sink<'_>) {
        match self {
            Self::Quic(stream) => stream.halves(),
            Self::Tcp(stream) => {
                let (read, write) = stream.split();
                (Box::new(read), Sink::Io(Box::new(write)))
            }
        }
    }

    /// Waits until the QUIC connection fails, which a copy that is blocked on its other end would
    /// not notice. After an orderly close, buffered bytes are still delivered.
    fn broken(&self) -> impl Future<Output = io::Error> + use<> {
        let connection = match self {
            Self::Quic(stream) => Some(stream.connection.clone()),
            Self::Tcp(_) => None,
        };
        async move {
            let Some(connection) = connection else { return pending().await };
            match connection.closed().await {
                error if close_code(&error) == Some(0) => pending().await,
                error => error.into(),
            }
        }
    }
}

/// Returns the code with which the peer has closed a connection.
pub(super) fn close_code(error: &ConnectionError) -> Option<u64> {
    match error {
        ConnectionError::ApplicationClosed(close) => Some(close.error_code.into_inner()),
        _ => None,
    }
}

type Source<'a> = Box<dyn AsyncRead + Send + Unpin + 'a>;

enum Sink<'a> {
    Quic(&'a mut SendStream),
    Io(Box<dyn AsyncWrite + Send + Unpin + 'a>),
}

impl Sink<'_> {
    async fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Quic(send) => Ok(send.write_all(bytes).await?),
            Self::Io(output) => {
                output.write_all(bytes).await?;
                output.flush().await
            }
        }
    }

    async fn finish(&mut self) -> io::Result<()> {
        match self {
            Self::Quic(send) => {
                send.finish()?;
                match send.stopped().await {
                    Ok(None) => Ok(()),
                    Ok(Some(_)) => Err(io::ErrorKind::ConnectionReset.into()),
                    // The peer's close can overtake its acknowledgement.
                    Err(StoppedError::ConnectionLost(it)) if close_code(&it) == Some(0) => Ok(()),
                    Err(error) => Err(error.into()),
                }
            }
            Self::Io(output) => output.shutdown().await,
        }
    }

    /// Waits until the receiver has given up.
    fn abandoned(&self) -> impl Future<Output = io::Error> + use<> {
        let stopped = match self {
            Self::Quic(send) => Some(send.stopped()),
            Self::Io(_) => None,
        };
        async move {
            let Some(stopped) = stopped else { return pending().await };
            stopped.await.map_or_else(Into::into, |_| io::ErrorKind::ConnectionReset.into())
        }
    }
}

/// A failed read ends both directions. After a failed write, the other direction still delivers
/// what it has, such as the response of a server that did not read the whole request.
async fn copy_both(one: (Source<'_>, Sink<'_>), other: (Source<'_>, Sink<'_>)) -> io::Result<()> {
    let (there, back) = tokio::try_join!(copy(one.0, other.1), copy(other.0, one.1))?;
    there.and(back)
}

/// Returns the result of writing, inside that of reading.
async fn copy(mut source: Source<'_>, mut sink: Sink<'_>) -> io::Result<io::Result<()>> {
    let mut buffer = vec![0; BUFFER_LENS.0];
    let mut abandoned = std::pin::pin!(sink.abandoned());
    loop {
        let len = tokio::select! {
            biased;
            len = source.read(&mut buffer) => len?,
            error = &mut abandoned => return Ok(Err(error)),
        };
        if len == 0 {
            return Ok(sink.finish().await);
        }
        if let Err(error) = sink.write(&buffer[..len]).await {
            // A socket reports its reset only once, so the other direction would read a normal end.
            let is_reset =
                matches!(sink, Sink::Io(_)) && error.kind() == io::ErrorKind::ConnectionReset;
            return if is_reset { Err(error) } else { Ok(Err(error)) };
        }
        if len == buffer.len() {
            buffer.resize((2 * len).min(BUFFER_LENS.1), 0);
        }
        // QUIC streams do not yield by themselves, and failure detection shares this thread.
        tokio::task::consume_budget().await;
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn reset_that_a_write_sees_ends_both_directions() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let socket = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        drop(End::tcp(listener.accept().await.unwrap().0).unwrap());
        let copied = copy(Box::new(tokio::io::repeat(0)), Sink::Io(Box::new(socket))).await;
        assert_eq!(copied.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
