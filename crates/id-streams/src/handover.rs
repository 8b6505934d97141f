//! Moves the exchange with a local program from QUIC to a TCP connection on loopback.
//!
//! The kernel keeps that connection open while the program is paused, and closes it at once when
//! either process ends. QUIC can only guess both from silence.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    time::Duration,
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use id_proto::services::wire::Response;
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::{
    splice::End,
    stream::{QuicStream, read_message, write_message},
};

/// Maximum number of connections that have not sent a token yet. Origin: only one is expected.
const MAX_CANDIDATES: usize = 8;
/// Origin: loopback responds at once, unless a firewall drops the packets.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The sending half of a [`Channel`].
pub type Output<'a> = Box<dyn AsyncWrite + Send + Unpin + 'a>;

/// A connection between a program and its node.
#[derive(Debug)]
pub enum Channel {
    /// The stream that carried the request.
    Quic(QuicStream),
    /// A connection on loopback.
    Tcp(TcpStream),
}

impl Channel {
    /// Has the program continue over TCP, and waits until it does or declines.
    pub async fn hand_over(mut stream: QuicStream) -> io::Result<Self> {
        let on_loopback = [(Ipv4Addr::LOCALHOST, 0).into(), (Ipv6Addr::LOCALHOST, 0).into()];
        let listener = TcpListener::bind::<&[SocketAddr]>(&on_loopback).await?;
        let token = rand::random();
        stream.write(&Response::Handover(listener.local_addr()?, token)).await?;
        let socket = tokio::select! {
            socket = accept(&listener, token) => socket?,
            Ok(_) = read_message(&mut stream.recv) => return Ok(Self::Quic(stream)),
        };
        socket.set_nodelay(true)?;
        stream.carrier.connection.close(0_u32.into(), b"");
        Ok(Self::Tcp(socket))
    }

    /// Follows a [`Response::Handover`].
    pub(super) async fn take_over(addr: SocketAddr, token: [u8; 32]) -> io::Result<Self> {
        if !addr.ip().is_loopback() {
            return Err(super::stream::invalid());
        }
        let mut socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(addr)).await??;
        socket.write_all(&token).await?;
        Ok(Self::Tcp(socket))
    }

    /// Reads a message, without decoding it. Not cancel safe.
    pub(super) async fn read(&mut self) -> io::Result<Vec<u8>> {
        match self {
            Self::Quic(stream) => read_message(&mut stream.recv).await,
            Self::Tcp(socket) => read_message(socket).await,
        }
    }

    /// Returns the node's output, and a future that waits until the program has gone.
    pub fn split(&mut self) -> (Output<'_>, BoxFuture<'_, ()>) {
        match self {
            Self::Quic(QuicStream { send, carrier, .. }) => {
                (Box::new(&mut send.0), carrier.connection.closed().map(drop).boxed())
            }
            Self::Tcp(socket) => {
                let (mut input, output) = socket.split();
                // A program sends nothing before the last response.
                (Box::new(output), async move { _ = input.read_u8().await }.boxed())
            }
        }
    }

    /// Sends the last response.
    pub async fn end_with(self, response: &Response) -> io::Result<()> {
        match self {
            Self::Quic(mut stream) => stream.end_with(response).await,
            Self::Tcp(mut socket) => write_message(&mut socket, response).await,
        }
    }

    /// Ends the messages, so that a connection's bytes can follow.
    pub fn into_end(self) -> io::Result<End> {
        match self {
            Self::Quic(stream) => Ok(End::bare(stream)),
            Self::Tcp(socket) => End::tcp(socket),
        }
    }
}

/// Returns the connection that presents `token`. Every user of the machine can reach the port.
async fn accept(listener: &TcpListener, token: [u8; 32]) -> io::Result<TcpStream> {
    let verify = async |mut socket: TcpStream| {
        let mut presented = [0; 32];
        socket.read_exact(&mut presented).await.ok()?;
        // Hashes are compared in constant time.
        (blake3::Hash::from(presented) == token).then_some(socket)
    };
    let mut candidates = FuturesUnordered::new();
    loop {
        tokio::select! {
            biased;
            Some(verified) = candidates.next() => {
                if let Some(socket) = verified {
                    return Ok(socket);
                }
            }
            accepted = listener.accept() => {
                if candidates.len() == MAX_CANDIDATES {
                    candidates.clear();
                }
                candidates.push(verify(accepted?.0));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_holder_of_the_token_is_accepted() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (addr, mut others) = (listener.local_addr().unwrap(), Vec::new());
        for _ in 0..2 * MAX_CANDIDATES {
            others.push(Channel::Tcp(TcpStream::connect(addr).await.unwrap()));
        }
        others.push(Channel::take_over(addr, [2; 32]).await.unwrap());
        let Channel::Tcp(holder) = Channel::take_over(addr, [1; 32]).await.unwrap() else {
            panic!()
        };
        let accepted = accept(&listener, [1; 32]).await.unwrap();
        assert_eq!(accepted.peer_addr().unwrap(), holder.local_addr().unwrap());
    }
}
