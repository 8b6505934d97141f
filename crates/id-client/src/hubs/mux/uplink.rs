//! The task that keeps a connection to one hub, and carries its frames.

use std::{
    future::pending,
    io::ErrorKind,
    net::{SocketAddr, UdpSocket},
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use bytes::Bytes;
use futures::{Sink, SinkExt, Stream, StreamExt};
use http::header::{AUTHORIZATION, HeaderName, SEC_WEBSOCKET_PROTOCOL};
use id_proto::{
    hub::{self, Hub},
    iroh_base::PublicKey,
};
use tokio::{
    net::TcpStream,
    runtime::Handle,
    sync::{Notify, mpsc},
    task::coop::consume_budget,
    time::{Instant, sleep, timeout, timeout_at},
};
use tokio_websockets::{ClientBuilder, Config, Error, Limits, Message, WebSocketStream};
use tracing::debug;

use super::{
    Effect, Link, Shared,
    frame::{self, Frame},
    lock, segments,
};
use crate::hubs::Login;

/// Maximum number of frames that are queued for one hub. Further frames are dropped. Origin: iroh's
/// own queue has this size.
const MAX_QUEUED: usize = 256;
/// Maximum number of frames that are written before a flush. Origin: iroh uses this batch size.
pub(super) const MAX_BATCH: usize = 20;
/// The time after a stall at which a second connection tests whether only the first is stuck.
/// Origin: a guess; one more retransmission by TCP.
const STUCK_TIME: Duration = Duration::from_secs(1);
/// Timeout of that test after the first connection has timed out, which an outage also causes.
/// Origin: two round trips by satellite.
const PROBE_TIMEOUT: Duration = Duration::from_millis(1500);

/// The handle of a hub's task. When it is dropped, the task sends the queued frames and ends.
pub(super) struct Uplink {
    pub(super) hub: Hub,
    queue: mpsc::Sender<Bytes>,
    state: Arc<UplinkShared>,
}

#[derive(Default)]
struct UplinkShared {
    link: Mutex<Link>,
    /// The token of the last login.
    token: Mutex<String>,
    /// Wakes the task if an effect becomes due before the task's `sleep_deadline`.
    wake: Notify,
}

struct Task {
    hub: Hub,
    state: Arc<UplinkShared>,
    shared: Arc<Shared>,
    /// The time until which the task sleeps, measured from `Shared::epoch`.
    sleep_deadline: Mutex<Duration>,
    /// The payload and send time of the outstanding ping. The payload is random, so a hub cannot
    /// send its pong early to fake a shorter round-trip time.
    ping: Mutex<Option<([u8; 8], Duration)>>,
}

/// The reason why a dial or a connection has ended.
#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error("the hub refuses this key")]
    Refused,
    #[error("the hub does not respond")]
    Timeout,
    #[error("the hub has closed the connection, or sent an unexpected frame")]
    Closed,
    #[error("the connection is stuck")]
    Stuck,
    #[error("the local address is gone")]
    LocalAddrGone,
    #[error(transparent)]
    Socket(#[from] Error),
}

impl Uplink {
    pub(super) fn spawn(hub: Hub, shared: Arc<Shared>, runtime: &Handle) -> Self {
        let ((queue, frames), state) = (mpsc::channel(MAX_QUEUED), Arc::<UplinkShared>::default());
        let (sleep_deadline, ping) = Default::default();
        runtime.spawn(Task { hub, state: state.clone(), shared, sleep_deadline, ping }.run(frames));
        Self { hub, queue, state }
    }

    pub(super) fn link(&self) -> MutexGuard<'_, Link> {
        lock(&self.state.link)
    }

    /// Queues a frame, or drops it if the hub has failed or is too slow.
    pub(super) fn send(&self, frame: Bytes) {
        if matches!(self.link().login(), Login::Pending | Login::Active) {
            _ = self.queue.try_send(frame);
        }
    }

    /// Returns whether the hub has refused the last login, and the token has changed since then.
    pub(super) fn has_outdated_refusal(&self, shared: &Shared) -> bool {
        let is_refused = self.link().login() == Login::Refused;
        is_refused && shared.token(&self.hub) != *lock(&self.state.token)
    }

    pub(super) fn retry(&self) {
        self.link().retry();
        self.state.wake.notify_one();
    }
}

impl Task {
    async fn run(self, mut frames: mpsc::Receiver<Bytes>) {
        let mut segment_size = None;
        loop {
            tokio::select! {
                biased;
                _dial = self.next_effect() => {}
                () = async { while frames.recv().await.is_some() {} } => return,
            }
            let start = Instant::now();
            let Err(failure) = self.connect(&mut frames, segment_size).await else { return };
            debug!(hub = %self.hub.addr, %failure, segment_size, "no connection to the hub");
            if frames.is_closed() {
                return;
            }
            let has_timed_out = matches!(&failure, Failure::Socket(Error::Io(it)) if it.kind() == ErrorKind::TimedOut);
            let is_stuck = matches!(failure, Failure::Stuck)
                || has_timed_out
                    && timeout(PROBE_TIMEOUT, segments::responds(self.hub)).await.unwrap_or(false);
            segment_size = is_stuck.then(|| segments::after_stuck(segment_size, start.elapsed()));
            let login =
                if matches!(failure, Failure::Refused) { Login::Refused } else { Login::Failed };
            self.update_link(|link, now| link.on_failed(login, now, rand::random()));
        }
    }

    /// Logs in, and carries frames until the queue is closed.
    async fn connect(
        &self,
        frames: &mut mpsc::Receiver<Bytes>,
        segment_size: Option<u16>,
    ) -> Result<(), Failure> {
        let (socket, rtt) = tokio::select! {
            biased;
            result = self.log_in(segment_size) => result?,
            _close = self.next_effect() => return Err(Failure::Timeout),
        };
        self.update_link(|link, now| link.on_opened(rtt, now));
        segments::limit_retransmissions(socket.get_ref());
        let local = socket.get_ref().local_addr().map_err(Error::Io)?;
        let ((sink, stream), (control, controls)) = (socket.split(), mpsc::channel(2));
        tokio::select! {
            // After this process was paused, handle the frames that have arrived in the meantime
            // before checking the timeouts.
            biased;
            result = self.write(sink, frames, controls) => result,
            failure = self.read(stream, &control) => Err(failure),
            failure = self.watch(local, &control) => Err(failure),
        }
    }

    /// Connects and authenticates to the hub. Returns the socket and the duration of the TCP
    /// handshake.
    async fn log_in(
        &self,
        segment_size: Option<u16>,
    ) -> Result<(WebSocketStream<TcpStream>, Duration), Failure> {
        let (Hub { id, addr }, key, start) = (self.hub, &self.shared.key, Instant::now());
        let stream = segments::connect(addr, segment_size).await.map_err(Error::Io)?;
        let rtt = start.elapsed();
        // The address is rebuilt without its IPv6 scope id, which a URL cannot contain.
        let uri = format!("ws://{}/relay", SocketAddr::new(addr.ip().to_canonical(), addr.port()));
        let mut request = ClientBuilder::new().uri(&uri).expect("a valid URI");
        let token = self.shared.token(&self.hub);
        lock(&self.state.token).clone_from(&token);
        for (name, value) in [
            (SEC_WEBSOCKET_PROTOCOL, frame::PROTOCOL.to_owned()),
            (AUTHORIZATION, format!("Bearer {token}")),
            (HeaderName::from_static(hub::BINDING_HEADER), hub::binding(key, &id)),
        ] {
            request = request.add_header(name, value.parse().expect("visible ASCII"))?;
        }
        let (mut socket, _) = request.limits(limits()).config(config()).connect_on(stream).await?;
        let challenge = next_frame(&mut socket).await.ok_or(Failure::Closed)?;
        let Some(Frame::Challenge(challenge)) = Frame::parse(&challenge) else {
            return Err(Failure::Closed);
        };
        socket.send(Message::binary(frame::auth(key, challenge))).await?;
        match Frame::parse(&next_frame(&mut socket).await.unwrap_or_default()) {
            Some(Frame::Admitted) => Ok((socket, rtt)),
            Some(Frame::Refused) => Err(Failure::Refused),
            _ => Err(Failure::Closed),
        }
    }

    async fn write(
        &self,
        mut sink: impl Sink<Message, Error = Error> + Unpin,
        frames: &mut mpsc::Receiver<Bytes>,
        mut controls: mpsc::Receiver<Bytes>,
    ) -> Result<(), Failure> {
        let mut batch = Vec::new();
        loop {
            tokio::select! {
                biased;
                Some(control) = controls.recv() => batch.push(control),
                n = frames.recv_many(&mut batch, MAX_BATCH) => match n {
                    0 => return Ok(sink.close().await?),
                    _ => self.update_link(Link::on_sent),
                },
            }
            write_all(&mut sink, &mut batch).await?;
        }
    }

    async fn read(
        &self,
        mut stream: impl Stream<Item = Result<Message, Error>> + Unpin,
        control: &mpsc::Sender<Bytes>,
    ) -> Failure {
        let (routes, hub) = (&self.shared.routes, self.hub.id);
        loop {
            let bytes = match try_next_frame(&mut stream).await {
                Ok(Some(bytes)) => bytes,
                Ok(None) => return Failure::Closed,
                Err(error) => return error.into(),
            };
            self.update_link(Link::on_heard);
            match Frame::parse(&bytes) {
                Some(Frame::From { peer, packet }) => {
                    // An invalid key would make iroh close the connection that all hubs share.
                    let is_known = lock(routes).on_received(peer, packet, hub, self.shared.now());
                    if is_known || PublicKey::from_bytes(peer).is_ok() {
                        _ = self.shared.incoming.send(bytes).await;
                    }
                }
                Some(Frame::Absent { peer }) => {
                    lock(routes).on_absent(peer, hub, self.shared.now())
                }
                Some(Frame::Ping(data)) => _ = control.try_send(frame::pong(data)),
                Some(Frame::Pong(data)) => {
                    let ping = lock(&self.ping).take_if(|it| it.0 == data);
                    ping.inspect(|(_, at)| self.update_link(|link, now| link.on_pong(now - *at)));
                }
                _ => {}
            }
        }
    }

    async fn watch(&self, local: SocketAddr, control: &mpsc::Sender<Bytes>) -> Failure {
        let is_gone = |mut addr: SocketAddr| {
            addr.set_port(0);
            UdpSocket::bind(addr).is_err_and(|it| it.kind() == ErrorKind::AddrNotAvailable)
        };
        let mut has_stalled = false;
        loop {
            let effect = tokio::select! {
                biased;
                effect = self.next_effect() => effect,
                () = self.until_stuck(), if has_stalled => return Failure::Stuck,
            };
            has_stalled = effect == Effect::Stalled;
            match effect {
                Effect::Ping => {
                    let data = rand::random();
                    *lock(&self.ping) = Some((data, self.shared.now()));
                    _ = control.try_send(frame::ping(data));
                }
                Effect::Stalled if is_gone(local) => return Failure::LocalAddrGone,
                Effect::Stalled | Effect::Dial => {}
                Effect::Close => return Failure::Timeout,
            }
        }
    }

    /// Returns if a stalled connection stays so, although the hub responds on a new one. A busy or
    /// unreachable hub responds on neither.
    async fn until_stuck(&self) {
        let is_stalled = || lock(&self.state.link).rtt().is_none();
        sleep(STUCK_TIME).await;
        if !(is_stalled() && segments::responds(self.hub).await && is_stalled()) {
            pending().await
        }
    }

    async fn next_effect(&self) -> Effect {
        loop {
            let due = {
                let mut link = lock(&self.state.link);
                if let Some(effect) = link.poll(self.shared.now()) {
                    return effect;
                }
                link.due()
            };
            *lock(&self.sleep_deadline) = due;
            _ = timeout_at(self.shared.epoch + due, self.state.wake.notified()).await;
        }
    }

    /// Applies an event to the link, and wakes the tasks that it concerns.
    fn update_link(&self, event: impl FnOnce(&mut Link, Duration)) {
        let mut link = lock(&self.state.link);
        let before = link.login();
        event(&mut link, self.shared.now());
        if link.due() < *lock(&self.sleep_deadline) {
            self.state.wake.notify_one();
        }
        if link.login() != before {
            self.shared.logins_changed.send_replace(());
        }
    }
}

pub(super) fn limits() -> Limits {
    Limits::default().max_payload_len(Some(frame::MAX_LEN))
}

/// Returns a WebSocket configuration whose flush threshold fits a whole batch, so that only
/// [`write_all`] flushes.
pub(super) fn config() -> Config {
    Config::default().flush_threshold(MAX_BATCH * frame::MAX_LEN)
}

pub(super) async fn write_all(
    sink: &mut (impl Sink<Message, Error = Error> + Unpin),
    batch: &mut Vec<Bytes>,
) -> Result<(), Error> {
    for frame in batch.drain(..) {
        sink.feed(Message::binary(frame)).await?;
    }
    sink.flush().await
}

/// Returns the next binary message, or `None` on an error or any other kind of message. This
/// includes WebSocket pings: the library would queue a pong for each without a limit, and hubs
/// never send them.
pub(super) async fn next_frame(
    stream: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
) -> Option<Bytes> {
    try_next_frame(stream).await.ok()?
}

/// Like [`next_frame`], but returns an error as such.
async fn try_next_frame(
    stream: &mut (impl Stream<Item = Result<Message, Error>> + Unpin),
) -> Result<Option<Bytes>, Error> {
    consume_budget().await;
    let message = stream.next().await.transpose()?.filter(Message::is_binary);
    Ok(message.map(|it| it.into_payload().into()))
}
