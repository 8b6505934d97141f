//! The end at another node: a QUIC stream with frames.
//!
//! The stream is always read at once, into a queue that its [`Window`] bounds. A slow reader thus
//! never occupies the window of the QUIC connection, which all streams share.

use std::{collections::VecDeque, future::pending, io, sync::Arc, time::Duration};

use bytes::{BufMut, Bytes, BytesMut};
use id_proto::services::frame::{Frame, HEADER_LEN, INITIAL_CREDIT, MAX_VALUE};
use iroh::endpoint::{ReadExactError, RecvStream};
use tokio::{
    io::AsyncReadExt,
    sync::{Mutex, watch},
    task::consume_budget,
    time::{Instant, sleep},
};

use super::{MAX_CHUNK, reset_error};
use crate::{
    carrier::Carrier,
    stream::{ABORTED, QuicStream, Sender, invalid},
    window::{Budget, Window},
};

/// The smallest allocation for received data, which small frames share.
const MIN_BLOCK: usize = 2 << 10;
/// Time without data after which a sender returns its credit. Origin: a guess; TCP also restarts
/// slowly after a pause.
const RELEASE_AFTER: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct Framed {
    state: watch::Sender<State>,
    writer: Mutex<Writer>,
    recv: Mutex<RecvStream>,
    carrier: Arc<Carrier>,
}

#[derive(Debug)]
struct State {
    window: Window,
    queue: VecDeque<BytesMut>,
    is_reset: bool,
    /// The bytes that this side may send.
    credit: usize,
    /// Whether this side has sent data since the last check for idleness.
    has_sent: bool,
    /// Whether this side has ended its output.
    is_finished: bool,
}

#[derive(Debug)]
struct Writer {
    send: Sender,
    /// The rest of a frame whose write was cancelled.
    unsent: VecDeque<Bytes>,
}

impl Framed {
    pub(super) fn new(
        QuicStream { send, recv, carrier }: QuicStream,
        budget: &Arc<Budget>,
    ) -> Self {
        let state = State {
            window: Window::new(budget, Instant::now()),
            queue: VecDeque::new(),
            is_reset: false,
            credit: INITIAL_CREDIT,
            has_sent: false,
            is_finished: false,
        };
        let writer = Writer { send, unsent: VecDeque::new() }.into();
        Self { state: watch::Sender::new(state), writer, recv: recv.into(), carrier }
    }

    pub(super) async fn readable(&self) -> io::Result<()> {
        self.until(|it| !it.queue.is_empty() || it.window.is_finished() || it.is_reset).await;
        Ok(())
    }

    pub(super) fn try_read(&self, credit: Option<usize>) -> io::Result<Option<Bytes>> {
        self.update(|state| match (state.queue.front_mut(), credit) {
            (Some(front), Some(len)) if len < front.len() => Ok(Some(front.split_to(len).freeze())),
            (Some(_), _) => Ok(state.queue.pop_front().map(BytesMut::freeze)),
            (None, _) if state.window.is_finished() => Ok(None),
            (None, _) => Err(reset_error()),
        })
    }

    pub(super) async fn consume(&self, len: usize) {
        let rtt = || self.carrier.rtt();
        self.grant(self.update(|it| it.window.on_read(len, Instant::now(), rtt))).await;
    }

    /// Waits for credit. The caller must use it before its next `await`.
    pub(super) async fn credit(&self) -> usize {
        self.until(|it| it.credit > 0).await;
        self.state.borrow().credit
    }

    pub(super) async fn write(&self, bytes: Bytes) -> io::Result<()> {
        self.update(|it| (it.credit, it.has_sent) = (it.credit - bytes.len(), true));
        self.writer.lock().await.write(Frame::Data(bytes.len()), Some(bytes)).await
    }

    pub(super) async fn finish(&self) -> io::Result<()> {
        self.update(|it| it.is_finished = true);
        self.writer.lock().await.write(Frame::Finish, None).await
    }

    pub(super) async fn failed(&self) -> io::Error {
        self.until(|it| it.is_reset).await;
        reset_error()
    }

    pub(super) async fn drive(&self) -> io::Error {
        let receive = async {
            if self.receive().await.is_err() {
                self.state.send_modify(|it| it.is_reset = true);
            }
            pending().await
        };
        tokio::select! {
            biased;
            error = receive => error,
            error = self.carrier.broken() => error,
            error = self.manage_credit() => error,
        }
    }

    pub(super) async fn close(self) -> io::Result<()> {
        // The peer stops the stream only when it has all that it needs.
        let _ = self.writer.into_inner().end().await;
        Ok(())
    }

    pub(super) async fn reset(self) {
        let Self { state, writer, recv, carrier: _ } = self;
        let _ = recv.into_inner().stop(ABORTED);
        drop(state);
        let mut writer = writer.into_inner();
        if writer.write(Frame::Reset, None).await.is_ok() {
            let _ = writer.end().await;
        }
    }

    /// Reads frames until the stream ends. Fails on a reset, and on a violation of the protocol.
    async fn receive(&self) -> io::Result<()> {
        let (mut recv, mut block) = (self.recv.lock().await, BytesMut::new());
        loop {
            let mut header = [0; HEADER_LEN];
            match recv.read_exact(&mut header).await {
                Err(ReadExactError::FinishedEarly(0)) if self.is_complete() => return Ok(()),
                result => result.map_err(io::Error::other)?,
            }
            match Frame::decode(header).ok_or_else(invalid)? {
                Frame::Data(len) => {
                    self.update(|it| it.window.on_data(len, Instant::now())).ok_or_else(invalid)?;
                    self.enqueue(&mut recv, len, &mut block).await?;
                }
                Frame::Credit(len) => {
                    self.state.send_modify(|it| it.credit = (it.credit + len).min(MAX_VALUE));
                }
                Frame::Release(len) => {
                    self.update(|it| it.window.on_release(len)).ok_or_else(invalid)?;
                }
                Frame::Finish => self.state.send_modify(|it| it.window.on_finish()),
                Frame::Reset => return Err(reset_error()),
            }
            consume_budget().await;
        }
    }

    /// Copies `len` bytes to the queue. `block` is the room after the queue's last bytes.
    async fn enqueue(
        &self,
        recv: &mut RecvStream,
        mut len: usize,
        block: &mut BytesMut,
    ) -> io::Result<()> {
        while len > 0 {
            let is_new = block.capacity() == 0;
            if is_new {
                *block = BytesMut::with_capacity(len.clamp(MIN_BLOCK, MAX_CHUNK));
            }
            let room = len.min(block.capacity());
            match recv.read_buf(&mut block.limit(room)).await? {
                0 => return Err(invalid()),
                n => len -= n,
            }
            self.state.send_modify(|state| match state.queue.back_mut() {
                Some(last) if !is_new => last.unsplit(block.split()),
                _ => state.queue.push_back(block.split()),
            });
        }
        Ok(())
    }

    /// Grants the first credit, and gives unused credit back while this side is idle. Never completes.
    async fn manage_credit(&self) -> io::Error {
        self.grant(self.update(|it| it.window.open())).await;
        loop {
            self.until(|it| it.credit > INITIAL_CREDIT && !it.is_finished).await;
            self.update(|it| it.has_sent = false);
            sleep(RELEASE_AFTER).await;
            let mut writer = self.writer.lock().await;
            let unused = self.update(|it| {
                let is_idle = !it.has_sent && !it.is_finished;
                let unused = if is_idle { it.credit.saturating_sub(INITIAL_CREDIT) } else { 0 };
                it.credit -= unused;
                unused
            });
            if unused > 0 {
                let _ = writer.write(Frame::Release(unused), None).await;
            }
        }
    }

    /// Sends credit. If the peer has failed, [`Self::receive`] reports that.
    async fn grant(&self, len: usize) {
        if len > 0 {
            let _ = self.writer.lock().await.write(Frame::Credit(len), None).await;
        }
    }

    fn is_complete(&self) -> bool {
        let state = self.state.borrow();
        state.is_finished && state.window.is_finished()
    }

    async fn until(&self, condition: impl Fn(&State) -> bool) {
        // This cannot fail: `self` holds the sender.
        let _ = self.state.subscribe().wait_for(condition).await;
    }

    /// Makes a change that no other future waits for.
    fn update<T>(&self, change: impl FnOnce(&mut State) -> T) -> T {
        let mut result = None;
        self.state.send_if_modified(|state| {
            result = Some(change(state));
            false
        });
        result.expect("the closure was called")
    }
}

impl Writer {
    /// Writes a frame. If this is cancelled, the next write completes it.
    async fn write(&mut self, frame: Frame, data: Option<Bytes>) -> io::Result<()> {
        self.unsent.extend([Bytes::copy_from_slice(&frame.encode())].into_iter().chain(data));
        while !self.unsent.is_empty() {
            let mut rest = self.unsent.make_contiguous();
            let result = self.send.0.write_many_chunks(&mut rest).await;
            let n_left = if result.is_ok() { rest.len() } else { 0 };
            self.unsent.drain(..self.unsent.len() - n_left);
            result?;
        }
        Ok(())
    }

    async fn end(mut self) -> io::Result<()> {
        self.send.finish().await
    }
}
