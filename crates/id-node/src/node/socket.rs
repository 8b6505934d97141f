//! The server of a socket for local programs. [`id_client::local::socket`] has its protocol.
//!
//! The owner and the guests have a socket each, with its own queue and slots, so guests cannot keep
//! the owner out. Under systemd's `PrivateUsers=`, the node could not even tell guests apart.

#[cfg(unix)]
#[path = "socket/unix.rs"]
mod platform;
#[cfg(windows)]
#[path = "socket/windows.rs"]
mod platform;

use std::{io, path::Path, pin::pin, sync::Arc, task::Poll, time::Duration};

use futures::{pending, poll};
use id_client::{
    frame::{read_frame, write_frame},
    local::socket::{Audience, LINES, RPC, SERVICES},
};
use id_discovery::daemon::{
    LocalService,
    line::{MAX_MESSAGE_LEN, Meter},
};
use id_proto::{iroh_base::PublicKey, limits::MAX_REQUEST_LEN};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    sync::Mutex,
    time::{Instant, sleep, timeout},
};
use tracing::debug;

use self::platform::{Listener, Stream};
use super::Node;
use crate::{
    client_pool::{Client, ClientPool},
    services::Reporter,
};

/// Most connections of the owner; a further one evicts an idle one. Origin: automation runs many
/// commands at once, and each is served in milliseconds.
const MAX_OF_OWNER: usize = 256;
/// The same for all guests together. Origin: fewer than the limit on watchers, so that a new one
/// displaces another instead of being refused.
const MAX_OF_GUESTS: usize = 48;
/// Timeout for receiving a request. Origin: it equals that of requests from peers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after an accept error, such as running out of file descriptors. Origin: a guess.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Guests together get one part in this many of the node's thread. Origin: our decision.
const GUEST_TIME_FACTOR: u32 = 4;
/// The work that guests get at full speed, and the most that one step counts for, because the
/// process may have been paused in it. Origin: a listing of 10,000 peers takes less.
const GUEST_BURST: Duration = Duration::from_millis(50);

impl Node {
    /// Serves `audience` on a socket in `dir`, until the returned guard is dropped. That directory
    /// must be the node's own, because a socket that is already there is replaced.
    ///
    /// # Errors
    ///
    /// Fails if the path is too long for a socket, or if the file system has none.
    #[doc(hidden)]
    pub fn serve_socket(&self, dir: &Path, audience: Audience) -> io::Result<Box<dyn Send + Sync>> {
        let address = audience.address(dir, self.id(), std::process::id());
        let (listener, file) = Listener::bind(address, audience)?;
        let server = Server {
            id: self.id(),
            audience,
            rpc: self.discovery.local_service(audience),
            services: self.served.services.get().cloned(),
            meter: self.discovery.line_meter(),
            guest_time: TimeShare::default(),
        };
        let supervisor = self.discovery.supervisor().untracked();
        Ok(Box::new((supervisor.spawn("socket", Arc::new(server).run(listener)), file)))
    }
}

struct Server {
    id: PublicKey,
    audience: Audience,
    rpc: LocalService,
    services: Option<Reporter>,
    meter: Meter,
    guest_time: TimeShare,
}

/// The request of a connection.
enum Request {
    Rpc(Vec<u8>),
    Services,
    Lines(Vec<u8>),
}

impl Server {
    async fn run(self: Arc<Self>, mut listener: Listener) {
        let mut open = ClientPool::new(match self.audience {
            Audience::Owner => MAX_OF_OWNER,
            Audience::Guests => MAX_OF_GUESTS,
        });
        loop {
            match open.accept_from(listener.accept()).await {
                Ok(stream) => open.spawn(stream, |client| self.clone().serve(client)),
                Err(error) => {
                    debug!(%error, "can't accept a local connection");
                    sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn serve(self: Arc<Self>, client: Client<Stream>) {
        let activity = client.activity.clone();
        let served = async {
            match self.audience {
                Audience::Owner => self.exchange(client).await,
                Audience::Guests => self.guest_time.run(self.exchange(client)).await,
            }
        };
        tokio::select! {
            // An error only means that the caller has hung up, or does not speak the protocol.
            _ = served => {}
            () = activity.evicted() => {}
        }
    }

    /// Serves the request of one connection, until the response ends or the caller hangs up.
    async fn exchange(&self, client: Client<Stream>) -> io::Result<()> {
        let activity = client.activity.clone();
        let (mut input, mut output) = tokio::io::split(client);
        let read = async {
            output.write_all(self.id.as_bytes()).await?;
            match input.read_u8().await? {
                RPC => {
                    let frame = read_frame(&mut input, MAX_REQUEST_LEN).await;
                    Ok(Request::Rpc(frame.map_err(io::Error::other)?.unwrap_or_default()))
                }
                SERVICES => Ok(Request::Services),
                // Guests cannot make the node send packets.
                LINES if self.audience == Audience::Owner => {
                    let frame = read_frame(&mut input, MAX_MESSAGE_LEN).await;
                    Ok(Request::Lines(frame.map_err(io::Error::other)?.unwrap_or_default()))
                }
                _ => Err(io::Error::from(io::ErrorKind::Unsupported)),
            }
        };
        let request = timeout(REQUEST_TIMEOUT, read).await??;
        activity.on_request();
        let respond = async {
            match (&request, &self.services) {
                (Request::Rpc(request), _) => self.rpc.respond(request, &mut output).await,
                (Request::Services, Some(services)) => services.send_list(&mut output).await,
                (Request::Services, None) => Ok(()),
                (Request::Lines(request), _) => match Box::pin(self.meter.respond(request)).await {
                    Some(response) => write_frame(&mut output, &response).await,
                    None => Ok(()),
                },
            }
        };
        tokio::select! {
            responded = respond => responded,
            // A caller sends nothing after its request.
            _ = input.read_u8() => Ok(()),
        }
    }
}

/// A limit on the time that several tasks take of the thread together.
#[derive(Debug, Default)]
struct TimeShare {
    /// The time by which the work done so far is within the share.
    paid_at: Mutex<Option<Instant>>,
}

impl TimeShare {
    /// Runs `work`, and delays its steps while the share is used up. Tasks take turns.
    async fn run<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            let mut paid_at = self.paid_at.lock().await;
            let debt = paid_at.map_or(Duration::ZERO, |it| it - Instant::now());
            let excess = debt.saturating_sub(GUEST_BURST * GUEST_TIME_FACTOR);
            if !excess.is_zero() {
                sleep(excess).await;
            }
            let started = Instant::now();
            let step = poll!(&mut work);
            let cost = started.elapsed().min(GUEST_BURST) * GUEST_TIME_FACTOR;
            *paid_at = Some(paid_at.map_or(started, |it| it.max(started)) + cost);
            drop(paid_at);
            match step {
                Poll::Ready(result) => return result,
                Poll::Pending => pending!(),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn work_beyond_the_burst_gets_only_its_share() {
        const STEP: Duration = Duration::from_millis(10);
        let (share, started) = (TimeShare::default(), Instant::now());
        let work = || async {
            for _ in 0..5 {
                // Stands for computing: it blocks the thread.
                std::thread::sleep(STEP);
                tokio::task::yield_now().await;
            }
        };
        tokio::join!(share.run(work()), share.run(work()), share.run(work()));
        let limited = (15 * STEP - GUEST_BURST) * GUEST_TIME_FACTOR;
        assert!(started.elapsed() >= limited, "{:?}", started.elapsed());
        assert_eq!(poll!(pin!(TimeShare::default().run(async { 1 }))), Poll::Ready(1));
    }
}
