//! The end at a node or program of a release before 0.1.3: a QUIC stream without frames.

use std::{
    future::pending,
    io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::{Bytes, BytesMut};
use iroh::endpoint::RecvStream;
use tokio::{
    io::AsyncReadExt,
    sync::{Mutex, watch},
    time::{sleep, timeout},
};

use super::{RESET_DELAY, reset_error};
use crate::services::{
    carrier::{Carrier, STREAM_WINDOW},
    lock,
    stream::{QuicStream, Sender},
    window::{Budget, Lease, MIN_WINDOW},
};

/// Time after which a stream whose data is not taken counts as stalled. Origin: a guess.
const STALLED_AFTER: Duration = Duration::from_millis(100);
/// The time that a peer gets to read before a reset, besides two round trips. Origin: a guess.
const READ_TIME: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(in crate::services) struct Bare {
    send: Mutex<Sender>,
    recv: Mutex<RecvStream>,
    /// The bytes that were read, but not yet taken. Empty at the end of the input.
    pending: std::sync::Mutex<Bytes>,
    /// Whether read bytes wait for their sink.
    is_waiting: watch::Sender<bool>,
    is_finished: AtomicBool,
    carrier: Arc<Carrier>,
    budget: Arc<Budget>,
}

impl Bare {
    pub(super) fn new(
        QuicStream { send, recv, carrier }: QuicStream,
        budget: &Arc<Budget>,
    ) -> Self {
        Self {
            send: send.into(),
            recv: recv.into(),
            pending: std::sync::Mutex::default(),
            is_waiting: watch::Sender::new(false),
            is_finished: false.into(),
            carrier,
            budget: budget.clone(),
        }
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        if lock(&self.pending).is_empty() {
            let mut buffer = BytesMut::with_capacity(MIN_WINDOW);
            self.recv.lock().await.read_buf(&mut buffer).await?;
            *lock(&self.pending) = buffer.freeze();
        }
        self.is_waiting.send_replace(!lock(&self.pending).is_empty());
        Ok(())
    }

    pub(super) fn try_read(&self, credit: Option<usize>) -> io::Result<Option<Bytes>> {
        let mut pending = lock(&self.pending);
        let len = pending.len().min(credit.unwrap_or(usize::MAX));
        Ok((len > 0).then(|| pending.split_to(len)))
    }

    pub(super) fn consume(&self) {
        self.is_waiting.send_replace(false);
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
        tokio::select! {
            error = self.carrier.broken() => error,
            error = self.cover_stall() => error,
        }
    }

    /// Widens the connection's window once the stream stalls, so that its unread data does not block
    /// the other streams. Never completes.
    async fn cover_stall(&self) -> io::Error {
        let mut is_waiting = self.is_waiting.subscribe();
        loop {
            let _ = is_waiting.wait_for(|it| *it).await;
            if timeout(STALLED_AFTER, is_waiting.changed()).await.is_err()
                && let Some(_lease) = Lease::of(&self.budget, STREAM_WINDOW as usize)
            {
                let _widening = self.carrier.widen();
                return pending().await;
            }
        }
    }

    /// Waits before the reset, which discards all that the peer has not read.
    pub(super) async fn reset(self) {
        sleep((2 * self.carrier.rtt() + READ_TIME).min(RESET_DELAY)).await;
    }
}
