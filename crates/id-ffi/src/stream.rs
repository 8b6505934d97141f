//! QUIC streams. The peer sees a clean end only if the sender called `finish`.

use std::{collections::VecDeque, sync::Arc};

use bytes::{Bytes, BytesMut};
use iroh::endpoint::{self, ReadError, VarInt};
use tokio::sync::Mutex;
use tokio_util::task::AbortOnDropHandle;

use crate::{
    data::{Data, MAX_LEN},
    error::{DiscoveryError, Result, failed, invalid},
    process::{run, runtime},
};

/// Maximum number of chunks per read. Origin: that many packets make about a megabyte, an efficient
/// read size.
const MAX_PARTS: usize = 1024;
/// Error code of an implicit reset. Origin: iroh uses it for a stream that is dropped unread.
const NO_CODE: VarInt = VarInt::from_u32(0);

fn refused(why: impl Into<String>) -> DiscoveryError {
    DiscoveryError::Failed { why: why.into() }
}

/// The sending half of a stream. Dropping it before `finish` resets the stream.
#[derive(Debug, uniffi::Object)]
pub struct SendStream(Arc<Mutex<Outflow>>);

/// A send stream and its state.
#[derive(Debug)]
struct Outflow {
    stream: endpoint::SendStream,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    Finished,
    /// Reset, with the error message for later calls.
    Reset(&'static str),
}

impl From<endpoint::SendStream> for SendStream {
    fn from(stream: endpoint::SendStream) -> Self {
        Self(Arc::new(Outflow { stream, state: State::Open }.into()))
    }
}

impl Outflow {
    async fn write_all(&mut self, mut data: Data) -> Result<()> {
        match self.state {
            State::Open => {}
            State::Finished => return Err(refused("stream already finished")),
            State::Reset(why) => return Err(refused(why)),
        }
        let mut parts = &mut data.0[..];
        let mut write = Write { outflow: self, is_midway: false };
        let mut written = Ok(());
        while !parts.is_empty() && written.is_ok() {
            written = write.outflow.stream.write_many_chunks(&mut parts).await.map(drop);
            write.is_midway = true;
        }
        write.is_midway = false;
        Ok(written?)
    }

    fn finish(&mut self) -> Result<()> {
        match self.state {
            State::Open => self.stream.finish().map_err(failed)?,
            State::Finished => {}
            State::Reset(why) => return Err(refused(why)),
        }
        self.state = State::Finished;
        Ok(())
    }

    fn reset(&mut self, code: VarInt, why: &'static str) {
        // Fails if the stream is already closed.
        if self.stream.reset(code).is_ok() {
            self.state = State::Reset(why);
        }
    }
}

impl Drop for Outflow {
    fn drop(&mut self) {
        if self.state == State::Open {
            let _ = self.stream.reset(NO_CODE);
        }
    }
}

/// A write in progress. Cancelling a partial write resets the stream, because later data would
/// follow a gap.
struct Write<'a> {
    outflow: &'a mut Outflow,
    is_midway: bool,
}

impl Drop for Write<'_> {
    fn drop(&mut self) {
        if self.is_midway {
            self.outflow.reset(NO_CODE, "stream reset: a write was cancelled midway");
        }
    }
}

#[uniffi::export]
impl SendStream {
    /// Writes all of `data`, subject to flow control. Cancelling a partial write resets the stream.
    pub async fn write_all(&self, data: Data) -> Result<()> {
        let outflow = self.0.clone();
        // Spawned, so that the caller's event loop wakes once and not for each packet.
        let writing = async move { outflow.lock().await.write_all(data).await };
        AbortOnDropHandle::new(runtime().spawn(writing)).await.map_err(failed)?
    }

    /// Finishes the stream and waits until the peer has received all data. May be called again.
    ///
    /// # Errors
    ///
    /// Fails if the peer stops the stream, or closes the connection before acknowledging its end.
    /// A peer that reads to the end has acknowledged it.
    pub async fn finish(&self) -> Result<()> {
        run(async {
            let mut outflow = self.0.lock().await;
            outflow.finish()?;
            let stopped = outflow.stream.stopped();
            drop(outflow);
            match stopped.await? {
                None => Ok(()),
                Some(code) => Err(DiscoveryError::Reset { code: code.into() }),
            }
        })
        .await
    }

    /// Resets the stream with `code`. The peer may lose data written earlier. Waits for a write in
    /// progress.
    pub async fn reset(&self, code: u32) {
        let resetting = async { self.0.lock().await.reset(code.into(), "stream already reset") };
        run(resetting).await;
    }
}

/// The receiving half of a stream.
#[derive(Debug, uniffi::Object)]
pub struct RecvStream(Mutex<Inflow>);

/// A receive stream and its buffered data.
#[derive(Debug)]
struct Inflow {
    stream: endpoint::RecvStream,
    /// The oldest data, buffered for reads of a given length. Contiguous, because a peer may send
    /// each byte in its own packet.
    gathered: BytesMut,
    /// Chunks received after `gathered`.
    parts: VecDeque<Bytes>,
    /// The error that ended the stream. Without it, the next read would see a clean end.
    error: Option<ReadError>,
}

impl From<endpoint::RecvStream> for RecvStream {
    fn from(stream: endpoint::RecvStream) -> Self {
        let (gathered, parts) = (BytesMut::new(), VecDeque::new());
        Self(Inflow { stream, gathered, parts, error: None }.into())
    }
}

impl Inflow {
    /// Waits for chunks, and returns `false` at the end of the stream. Cancel safe.
    async fn wait(&mut self) -> Result<bool> {
        if self.parts.is_empty() {
            if let Some(error) = &self.error {
                return Err(error.clone().into());
            }
            let mut parts = vec![Bytes::new(); MAX_PARTS];
            let read = self.stream.read_many_chunks(&mut parts).await;
            let n_parts = read.inspect_err(|error| self.error = Some(error.clone()))?;
            parts.truncate(n_parts.unwrap_or(0));
            self.parts = parts.into();
        }
        Ok(!self.parts.is_empty())
    }

    /// Buffers at least `len` bytes, or the rest of the stream. Cancel safe.
    async fn gather(&mut self, len: usize) -> Result<()> {
        while self.gathered.len() < len && self.wait().await? {
            self.parts.drain(..).for_each(|part| self.gathered.extend_from_slice(&part));
        }
        Ok(())
    }

    /// Takes at most `limit` buffered bytes.
    fn take(&mut self, limit: usize) -> Data {
        if !self.gathered.is_empty() {
            return self.take_gathered(limit);
        }
        let (mut data, mut left) = (Data::default(), limit);
        while let Some(part) = self.parts.front_mut()
            && left > 0
        {
            let taken = part.split_to(left.min(part.len()));
            left -= taken.len();
            data.0.push(taken);
            if part.is_empty() {
                self.parts.pop_front();
            }
        }
        data
    }

    fn take_gathered(&mut self, limit: usize) -> Data {
        let taken = match limit < self.gathered.len() {
            true => self.gathered.split_to(limit),
            false => std::mem::take(&mut self.gathered),
        };
        Data(vec![taken.freeze()])
    }
}

#[uniffi::export]
impl RecvStream {
    /// Reads at most `limit` bytes, waiting until data is available. Returns `None` at the end.
    pub async fn read(&self, limit: u32) -> Result<Option<Data>> {
        run(async {
            let mut inflow = self.0.lock().await;
            let is_there = !inflow.gathered.is_empty() || inflow.wait().await?;
            Ok(is_there.then(|| inflow.take(limit as usize)))
        })
        .await
    }

    /// Reads exactly `len` bytes. If the stream ends earlier, fails and keeps the data for the next
    /// read.
    pub async fn read_exact(&self, len: u32) -> Result<Data> {
        let wanted = len as usize;
        if wanted > MAX_LEN {
            return Err(invalid(format!("invalid length {len}: expected at most {MAX_LEN}")));
        }
        run(async {
            let mut inflow = self.0.lock().await;
            inflow.gather(wanted).await?;
            match inflow.gathered.len() {
                len if len < wanted => Err(DiscoveryError::Ended {
                    why: format!("stream ended after {len} of {wanted} bytes"),
                }),
                _ => Ok(inflow.take_gathered(wanted)),
            }
        })
        .await
    }

    /// Reads to the end of the stream. If it exceeds `limit`, fails and keeps the data for the next
    /// read.
    pub async fn read_to_end(&self, limit: u32) -> Result<Data> {
        let limit = (limit as usize).min(MAX_LEN);
        run(async {
            let mut inflow = self.0.lock().await;
            inflow.gather(limit + 1).await?;
            match inflow.gathered.len() {
                len if len > limit => Err(refused(format!("stream is longer than {limit} bytes"))),
                _ => Ok(inflow.take_gathered(limit)),
            }
        })
        .await
    }

    /// Stops the stream and sends `code` to the peer. Waits for a read in progress.
    pub async fn stop(&self, code: u32) {
        run(async {
            let mut inflow = self.0.lock().await;
            // Fails if the stream was read to its end.
            if inflow.stream.stop(code.into()).is_ok() {
                inflow.gathered.clear();
                inflow.parts.clear();
                inflow.error = Some(ReadError::ClosedStream);
            }
        })
        .await;
    }
}
