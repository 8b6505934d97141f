//! The end at a local program that has not moved to TCP: a QUIC stream without frames. It is the
//! only stream of its connection, so QUIC's flow control suffices.

use std::{
    future::pending,
    io,
    sync::{
        Arc, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use iroh::endpoint::RecvStream;
use tokio::{io::AsyncReadExt, sync::Mutex, time::sleep};

use super::{RESET_DELAY, reset_error};
use crate::{
    carrier::Carrier,
    stream::{QuicStream, Sender},
    window::MIN_WINDOW,
};

/// The time that a peer gets to read before a reset, besides two round trips. Origin: a guess.
const READ_TIME: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct Bare {
    send: Mutex<Sender>,
    recv: Mutex<RecvStream>,
    /// The bytes that were read, but not yet taken. Empty at the end of the input.
    pending: std::sync::Mutex<Bytes>,
    is_finished: AtomicBool,
    carrier: Arc<Carrier>,
}

impl Bare {
    pub(super) fn new(QuicStream { send, recv, carrier }: QuicStream) -> Self {
        Self {
            send: send.into(),
            recv: recv.into(),
            pending: std::sync::Mutex::default(),
            is_finished: false.into(),
            carrier,
        }
    }

    fn pending(&self) -> MutexGuard<'_, Bytes> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        if self.pending().is_empty() {
            let mut buffer = BytesMut::with_capacity(MIN_WINDOW);
            self.recv.lock().await.read_buf(&mut buffer).await?;
            *self.pending() = buffer.freeze();
        }
        Ok(())
    }

    pub(super) fn try_read(&self, credit: Option<usize>) -> io::Result<Option<Bytes>> {
        let mut pending = self.pending();
        let len = pending.len().min(credit.unwrap_or(usize::MAX));
        Ok((len > 0).then(|| pending.split_to(len)))
    }

    pub(super) async fn write(&self, bytes: Bytes) -> io::Result<()> {
        Ok(self.send.lock().await.0.write_chunk(bytes).await?)
    }

    pub(super) async fn finish(&self) -> io::Result<()> {
        self.is_finished.store(true, Relaxed);
        self.send.lock().await.finish().await
    }

    pub(super) async fn failed(&self) -> io::Error {
        let stopped = self.send.lock().await.0.stopped();
        let result = stopped.await;
        if self.is_finished.load(Relaxed) {
            return pending().await;
        }
        result.map_or_else(Into::into, |_| reset_error())
    }

    pub(super) async fn drive(&self) -> io::Error {
        self.carrier.broken().await
    }

    /// Waits before the reset, which discards all that the peer has not read.
    pub(super) async fn reset(self) {
        sleep((2 * self.carrier.rtt() + READ_TIME).min(RESET_DELAY)).await;
    }
}
