//! Joins two ends, so that they behave like one TCP connection.
//!
//! Each direction ends by itself (half-close). If one end fails, the other first gets the data that
//! the failed one has sent, and then a reset. An end that is dropped is reset at once.

mod bare;
mod framed;
mod tcp;

use std::{
    io,
    pin::pin,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use futures::{
    FutureExt,
    future::{Fuse, FusedFuture},
};
use tokio::{net::TcpStream, task::consume_budget, time::timeout};

use self::{bare::Bare, framed::Framed, tcp::Tcp};
use super::{stream::QuicStream, window::Budget};

/// Maximum number of bytes that are copied at once. Origin: below the size at which allocators map
/// fresh pages.
const MAX_CHUNK: usize = 120 << 10;
/// The time for which a reset waits for a reader that takes no data. Origin: a guess. TCP does not
/// wait at all, but discards all that does not fit into the reader's buffer.
const RESET_DELAY: Duration = Duration::from_secs(5);

/// One end of a forwarded connection.
#[derive(Debug)]
pub struct End(Transport);

#[derive(Debug)]
enum Transport {
    Tcp(Tcp),
    Framed(Box<Framed>),
    /// A stream to a local program that has not moved to TCP.
    Bare(Box<Bare>),
}

macro_rules! dispatch {
    ($end:expr, $it:ident => $call:expr) => {
        match $end {
            Transport::Tcp($it) => $call,
            Transport::Framed($it) => $call,
            Transport::Bare($it) => $call,
        }
    };
}

impl End {
    /// Returns the end at a TCP connection.
    pub fn tcp(stream: TcpStream) -> io::Result<Self> {
        Tcp::new(stream).map(Transport::Tcp).map(Self)
    }

    /// Returns the end at another node. Its window takes memory from `budget`.
    pub fn framed(stream: QuicStream, budget: &Arc<Budget>) -> Self {
        Self(Transport::Framed(Framed::new(stream, budget).into()))
    }

    pub(super) fn bare(stream: QuicStream) -> Self {
        Self(Transport::Bare(Bare::new(stream).into()))
    }

    /// Waits for data or the end of the input, and returns at most as much as `sink` takes now.
    pub(super) async fn read(&self, sink: Option<&Self>) -> io::Result<Option<Bytes>> {
        loop {
            // Data is awaited first, so that an idle connection holds neither a buffer nor credit.
            dispatch!(&self.0, it => it.readable().await)?;
            let credit = match sink {
                Some(Self(Transport::Framed(sink))) => Some(sink.credit().await),
                _ => None,
            };
            match dispatch!(&self.0, it => it.try_read(credit)) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                result => return result,
            }
        }
    }

    /// Records that the bytes of a read have left the node's buffers.
    async fn consume(&self, len: usize) {
        if let Transport::Framed(it) = &self.0 {
            it.consume(len).await;
        }
    }

    pub(super) async fn write(&self, bytes: Bytes) -> io::Result<()> {
        dispatch!(&self.0, it => it.write(bytes).await)
    }

    /// Ends the output.
    pub(super) async fn finish(&self) -> io::Result<()> {
        dispatch!(&self.0, it => it.finish().await)
    }

    /// Waits until the end takes no more data. It may still have some to read.
    pub(super) async fn failed(&self) -> io::Error {
        dispatch!(&self.0, it => it.failed().await)
    }

    /// Does the end's background work. Returns if nothing more may be delivered.
    async fn drive(&self) -> io::Error {
        match &self.0 {
            Transport::Tcp(_) => std::future::pending().await,
            Transport::Framed(it) => it.drive().await,
            Transport::Bare(it) => it.drive().await,
        }
    }

    /// Closes the end after both of its directions have ended.
    pub(super) async fn close(self) -> io::Result<()> {
        match self.0 {
            Transport::Tcp(it) => it.close(),
            Transport::Framed(it) => it.close().await,
            Transport::Bare(_) => Ok(()),
        }
    }

    /// Resets the end after the data that was written to it.
    async fn reset(self) {
        dispatch!(self.0, it => it.reset().await);
    }
}

/// The failure of one of two ends.
#[derive(Debug)]
struct Failure {
    side: usize,
    error: io::Error,
}

/// Copies in both directions until both have ended. Adds the bytes from each end to `counts`.
pub async fn join(ends: [End; 2], counts: Option<&[AtomicU64; 2]>) -> io::Result<()> {
    let outcome = tokio::select! {
        biased;
        error = ends[0].drive() => return Err(error),
        error = ends[1].drive() => return Err(error),
        outcome = copy_both(&ends, counts) => outcome,
    };
    let [one, other] = ends;
    let Err(Failure { side, error }) = outcome else {
        let (one, other) = tokio::join!(one.close(), other.close());
        return one.and(other);
    };
    let (failed, survivor) = if side == 0 { (one, other) } else { (other, one) };
    drop(failed);
    survivor.reset().await;
    Err(error)
}

/// Returns once both directions have ended, or a failed end has nothing more to deliver.
async fn copy_both(ends: &[End; 2], counts: Option<&[AtomicU64; 2]>) -> Result<(), Failure> {
    let has_moved = AtomicBool::new(false);
    let copy_from = |side: usize| {
        let has_moved = &has_moved;
        copy(ends, side, move |len| {
            has_moved.store(true, Relaxed);
            counts.inspect(|it| _ = it[side].fetch_add(len as u64, Relaxed));
        })
    };
    let (mut there, mut back) = (pin!(copy_from(0).fuse()), pin!(copy_from(1).fuse()));
    let (mut one_failed, mut other_failed) = (pin!(ends[0].failed()), pin!(ends[1].failed()));
    let failure = loop {
        if there.is_terminated() && back.is_terminated() {
            return Ok(());
        }
        let result = tokio::select! {
            result = &mut there => result,
            result = &mut back => result,
            error = &mut one_failed => Err(Failure { side: 0, error }),
            error = &mut other_failed => Err(Failure { side: 1, error }),
        };
        if let Err(failure) = result {
            break failure;
        }
    };
    let (mut rest, mut abandoned) = if failure.side == 0 { (there, back) } else { (back, there) };
    abandoned.set(Fuse::terminated());
    while !rest.is_terminated()
        && timeout(RESET_DELAY, &mut rest).await.is_err()
        && has_moved.swap(false, Relaxed)
    {}
    Err(failure)
}

/// Copies from the end `side` to the other.
async fn copy(ends: &[End; 2], side: usize, on_copied: impl Fn(usize)) -> Result<(), Failure> {
    let (source, sink) = (&ends[side], &ends[1 - side]);
    let of = |side| move |error| Failure { side, error };
    while let Some(bytes) = source.read(Some(sink)).await.map_err(of(side))? {
        let len = bytes.len();
        sink.write(bytes).await.map_err(of(1 - side))?;
        on_copied(len);
        source.consume(len).await;
        // Failure detection shares this thread.
        consume_budget().await;
    }
    sink.finish().await.map_err(of(1 - side))
}

fn reset_error() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}
