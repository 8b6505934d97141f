//! The end at a local program or a backend.

use std::{
    io,
    net::Shutdown,
    sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    time::Duration,
};

use bytes::{Buf, BufMut, Bytes, BytesMut};
use socket2::SockRef;
use tokio::{io::Interest, net::TcpStream, time::timeout};

use super::{MAX_CHUNK, RESET_DELAY, reset_error};
use crate::window::MIN_WINDOW;

/// The smallest buffer for a read.
const MIN_CHUNK: usize = 2 << 10;

#[derive(Debug)]
pub(super) struct Tcp {
    stream: TcpStream,
    /// The size of the next buffer, which follows that of the last read.
    next_len: AtomicUsize,
    /// Whether a write has seen the reset. A socket reports that once, and then reads a normal end.
    is_reset: AtomicBool,
}

impl Tcp {
    pub(super) fn new(stream: TcpStream) -> io::Result<Self> {
        stream.set_nodelay(true)?;
        let socket = SockRef::from(&stream);
        // The kernel then sends a reset on close, even if this process is killed.
        socket.set_linger(Some(Duration::ZERO))?;
        // The kernel would otherwise buffer megabytes for a program that does not read.
        #[cfg(target_os = "linux")]
        let _ = socket.set_tcp_notsent_lowat(2 * MAX_CHUNK as u32);
        Ok(Self { stream, next_len: MIN_CHUNK.into(), is_reset: false.into() })
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        self.stream.readable().await
    }

    /// Reads at most `credit` bytes. A sink without credit may block, and gets a minimal window.
    pub(super) fn try_read(&self, credit: Option<usize>) -> io::Result<Option<Bytes>> {
        let room = self.next_len.load(Relaxed).min(credit.unwrap_or(MIN_WINDOW));
        let mut buffer = BytesMut::with_capacity(room).limit(room);
        match self.stream.try_read_buf(&mut buffer)? {
            0 if self.is_reset.load(Relaxed) => Err(reset_error()),
            0 => Ok(None),
            len => {
                self.next_len.store((4 * len).clamp(MIN_CHUNK, MAX_CHUNK), Relaxed);
                Ok(Some(buffer.into_inner().freeze()))
            }
        }
    }

    pub(super) async fn write(&self, mut bytes: Bytes) -> io::Result<()> {
        while !bytes.is_empty() {
            self.stream.writable().await?;
            match self.stream.try_write(&bytes) {
                Ok(len) => bytes.advance(len),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                // The peer had ended its output before the reset, or a read has reported that.
                Err(error) if error.kind() == io::ErrorKind::BrokenPipe => {
                    return Err(reset_error());
                }
                Err(error) => {
                    self.is_reset.store(true, Relaxed);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    pub(super) async fn finish(&self) -> io::Result<()> {
        // A later reset would discard unsent data, and a flush cannot be awaited after the shutdown.
        #[cfg(target_os = "linux")]
        let _ = self.flush().await;
        SockRef::from(&self.stream).shutdown(Shutdown::Write)
    }

    pub(super) async fn failed(&self) -> io::Error {
        self.stream.ready(Interest::ERROR).await.err().unwrap_or_else(reset_error)
    }

    pub(super) fn close(self) -> io::Result<()> {
        SockRef::from(&self.stream).set_linger(None)
    }

    pub(super) async fn reset(self) {
        let _ = timeout(RESET_DELAY, self.flush()).await;
    }

    /// Waits until the kernel has sent all data, which a reset would discard.
    #[cfg(target_os = "linux")]
    async fn flush(&self) -> io::Result<()> {
        use std::os::fd::AsFd;

        use nix::poll::{PollFd, PollFlags, PollTimeout, poll};

        SockRef::from(&self.stream).set_tcp_notsent_lowat(1)?;
        // The runtime remembers that the socket was writable before this change.
        let is_writable = || {
            let mut socket = [PollFd::new(self.stream.as_fd(), PollFlags::POLLOUT)];
            match poll(&mut socket, PollTimeout::ZERO)? {
                0 => Err(io::ErrorKind::WouldBlock.into()),
                _ => Ok(()),
            }
        };
        self.stream.async_io(Interest::WRITABLE, is_writable).await
    }

    /// Gives the program a moment to read. Some systems discard even received data on a reset.
    #[cfg(not(target_os = "linux"))]
    async fn flush(&self) -> io::Result<()> {
        tokio::time::sleep(Duration::from_millis(100)).await;
        self.stream.writable().await
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn reset_that_a_write_sees_follows_the_data() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let [near, far] =
            [stream, listener.accept().await.unwrap().0].map(|it| Tcp::new(it).unwrap());
        far.write("401".into()).await.unwrap();
        far.reset().await;
        near.failed().await;
        near.write("body".into()).await.unwrap_err();
        near.readable().await.unwrap();
        assert_eq!(near.try_read(None).unwrap().unwrap(), "401");
        assert_eq!(near.try_read(None).unwrap_err().kind(), io::ErrorKind::ConnectionReset);
    }
}
