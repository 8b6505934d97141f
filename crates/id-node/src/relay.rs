//! The relay of a hub: iroh's relay protocol, on the TCP port with the number of the node's UDP port.
//!
//! ```text
//! TCP ─▶ accept ─▶ clients ─▶ queue ─▶ TCP        UDP ─▶ outer_addr
//!          └── Admission ─┘
//! ```
//!
//! The handshake and the frames are iroh's. Its server is not used, because it has no bound on
//! handshakes, and one queue for all senders. The relay has a thread of its own, so that its load
//! cannot delay the node's probes.

mod accept;
mod clients;
mod outer_addr;
mod queue;
mod refusals;
mod request;
mod socket;

use std::{io, net::SocketAddr, num::NonZeroU32, sync::Arc, thread};

use id_discovery::{
    Discovery,
    daemon::{Arrivals, Gate, Protocol, Reader, RelayCounts},
};
use id_proto::iroh_base::PublicKey;
use iroh::Endpoint;
use socket2::{Domain, Socket, Type};
use tokio::{net::TcpListener, runtime, sync::oneshot};
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};
use tracing::debug;

use self::clients::Clients;

/// Maximum number of clients. Origin: four times the usual largest network.
const MAX_CLIENTS: usize = 4096;
/// Origin: a member's retransmitted SYN costs it a second.
const BACKLOG: i32 = 1024;

/// A relay that has its ports, but does not serve yet.
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<std::net::TcpListener>,
    /// The bytes per second that one client may send.
    rate: u64,
    counts: Arc<RelayCounts>,
}

impl Listener {
    /// Binds the TCP counterparts of the endpoint's sockets. `rate` is in megabits per second.
    ///
    /// # Errors
    ///
    /// Fails if the first socket's port is taken.
    pub fn bind(endpoint: &Endpoint, rate: NonZeroU32) -> io::Result<Self> {
        let mut sockets = Vec::new();
        for addr in endpoint.bound_sockets() {
            match listen(addr) {
                Ok(socket) => sockets.push(socket),
                Err(error) if sockets.is_empty() => {
                    return Err(io::Error::new(error.kind(), format!("TCP {addr}: {error}")));
                }
                Err(error) => debug!(%addr, %error, "the relay does not listen here"),
            }
        }
        Ok(Self { sockets, rate: u64::from(rate.get()) * 125_000, counts: Arc::default() })
    }

    pub(crate) fn counts(&self) -> Arc<RelayCounts> {
        self.counts.clone()
    }

    /// Serves the members of `node` until the handle is dropped. Also returns the hub's QUIC protocol.
    pub(crate) fn start(self, node: &Discovery) -> (AbortOnDropHandle<()>, Protocol) {
        let admission = Admission { gate: node.gate(), reader: node.reader() };
        let protocol = outer_addr::protocol(admission.clone());
        let (me, stop, (done, has_ended)) =
            (node.endpoint().id(), CancellationToken::new(), oneshot::channel());
        let (guard, arrivals) = (stop.clone().drop_guard(), node.arrivals());
        let serve = move || {
            let runtime = runtime::Builder::new_current_thread().enable_all().build()?;
            runtime
                .block_on(stop.run_until_cancelled(self.serve(me, admission, arrivals)))
                .unwrap_or(Ok(()))
        };
        let thread = thread::Builder::new().name("relay".to_owned());
        let spawned = thread.spawn(move || done.send(serve()));
        let supervise = async move {
            let _guard = guard;
            spawned.expect("cannot start the relay's thread");
            has_ended.await.expect("the relay has panicked").expect("the relay has failed");
        };
        (node.supervisor().spawn("relay", supervise), protocol)
    }

    async fn serve(
        self,
        me: PublicKey,
        admission: Admission,
        arrivals: Arrivals,
    ) -> io::Result<()> {
        let listeners = self.sockets.into_iter().map(TcpListener::from_std);
        let listeners = listeners.collect::<io::Result<_>>()?;
        // The services and the rest of the node keep half of the file descriptors.
        let files = rlimit::increase_nofile_limit(4 * MAX_CLIENTS as u64).unwrap_or(1024);
        let room = usize::try_from(files / 2).unwrap_or(usize::MAX)
            - accept::MAX_HANDSHAKES.min(files as usize / 4);
        let clients = Clients::new(admission, room.min(MAX_CLIENTS), self.rate, self.counts);
        tokio::join!(accept::run(listeners, me, clients.clone(), arrivals), clients.review());
        Ok(())
    }
}

fn listen(addr: SocketAddr) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, None)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    // On Windows, this would let another program share the port.
    socket.set_reuse_address(cfg!(unix))?;
    socket.set_nonblocking(true)?;
    socket.bind(&addr.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// The reason for which a client is admitted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Status {
    /// The client is on the roster or in the table.
    Member,
    /// The client has proved the secret, as `id-cli` does with a temporary key.
    Guest,
}

/// The node's decision on who may use the relay.
#[derive(Debug, Clone)]
struct Admission {
    gate: Gate,
    reader: Reader,
}

impl Admission {
    /// Returns a function that judges a key and its token by the current roster, table and secrets.
    fn current(&self) -> impl Fn(&PublicKey, &str) -> Option<Status> {
        let responder = self.reader.responder();
        let (roster, now) = (responder.roster(), responder.clock.now().unix.as_secs());
        move |peer, token| {
            let is_on_roster = roster.as_ref().is_some_and(|it| it.member(peer, now).is_some());
            let admits = |token| self.gate.admits_to_relay(peer, token, is_on_roster);
            admits("").then_some(Status::Member).or_else(|| admits(token).then_some(Status::Guest))
        }
    }
}
