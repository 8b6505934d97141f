//! The protocol by which a program on this machine uses the node's identity.
//!
//! The node itself listens for `forward`, so forwarded bytes pass through no other process.

use std::{io, net::SocketAddr, ops::Range, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use id_proto::{
    iroh_base::{EndpointAddr, PublicKey, SecretKey, TransportAddr},
    services::{
        Offer, Principal, ServiceName,
        wire::{Credential, LOCAL_ALPN, Listed, Refusal, Request, Response},
    },
};
use iroh::{
    Endpoint,
    endpoint::{ConnectOptions, Connection},
    protocol::{AcceptError, ProtocolHandler},
};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::Semaphore,
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};
use tracing::{debug, info};

use super::{
    MAX_CONNECTIONS, Shared,
    dial::{self, Upstream},
    lock,
    stream::{self, End, Stream},
};
use crate::StandingState;

/// Timeout for the handshake and the request. Origin: the timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of programs that have not sent their request yet. Origin: a guess.
const MAX_PENDING: usize = 512;
/// Origin: a join takes a few round trips.
const JOIN_POLL: Duration = Duration::from_millis(50);
/// The ports on which only a privileged process may listen.
const PRIVILEGED_PORTS: Range<u16> = if cfg!(unix) { 1..1024 } else { 0..0 };
/// Pause after a failed `accept`, which may be short of file descriptors.
pub(super) const ACCEPT_DELAY: Duration = Duration::from_millis(50);

/// Sends a request to the local `node` as the holder of `key`, and returns the stream of responses.
pub async fn request(
    endpoint: &Endpoint,
    node: EndpointAddr,
    key: &SecretKey,
    request: &Request,
) -> Result<Stream> {
    let credential = Credential::new(key, endpoint.id(), node.id);
    let options = ConnectOptions::new().with_transport_config(stream::outgoing().build());
    let send = async {
        let connection = endpoint.connect_with_opts(node, LOCAL_ALPN, options).await?.await?;
        let mut stream = Stream::open(&connection).await?;
        stream.write(&credential).await?;
        stream.write(request).await?;
        Ok(stream)
    };
    timeout(TIMEOUT, send).await.ok().context("timed out")?
}

/// The holder of a permitted key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Caller {
    /// It can read the data directory, and so has the rights of the node's user.
    Owner,
    /// A `service-user`, which borrows the node's identity and none of its privileges.
    User,
}

#[derive(Debug)]
pub(super) struct Handler {
    shared: Arc<Shared>,
    pending: Semaphore,
    /// One permit for each program, and for each forwarded connection.
    open: Arc<Semaphore>,
}

impl ProtocolHandler for Handler {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        if !self.is_local(&connection) {
            return Ok(());
        }
        let pending = self.pending.try_acquire().map_err(AcceptError::from_err)?;
        let read = async {
            let mut stream = Stream::accept(&connection).await?;
            let credential: Credential = stream.read().await?;
            let request = stream.read().await?;
            let key = credential.verify(connection.remote_id(), self.shared.endpoint.id());
            let key = key.filter(|key| self.permits(key, &request));
            if key.is_none() {
                stream.end_with(&Response::Refused(Refusal::UnknownKey)).await?;
            }
            io::Result::Ok(key.map(|key| (stream, key, request)))
        };
        let read = timeout(TIMEOUT, read).await.map_err(io::Error::from)??;
        let Some((stream, key, request)) = read else { return Ok(()) };
        drop(pending);
        stream::widen(&connection);
        let caller = if self.shared.owner == Some(key) { Caller::Owner } else { Caller::User };
        let mut registry = self.shared.registry.subscribe();
        let removed =
            async { while self.permits(&key, &request) && registry.changed().await.is_ok() {} };
        let result = tokio::select! {
            result = self.serve(&connection, stream, caller, &request) => result,
            () = removed => Err(io::Error::other(Refusal::UnknownKey)),
        };
        // Dropping the connection would close it with the code for success.
        Ok(result.inspect_err(|_| connection.close(1_u32.into(), b"aborted"))?)
    }
}

impl Handler {
    pub(super) fn new(shared: &Arc<Shared>, max_connections: usize) -> Self {
        let (pending, open) = (Semaphore::new(MAX_PENDING), Semaphore::new(max_connections));
        Self { shared: shared.clone(), pending, open: open.into() }
    }

    fn is_local(&self, connection: &Connection) -> bool {
        let bound = self.shared.endpoint.bound_sockets();
        connection.paths().iter().any(|path| {
            let TransportAddr::Ip(addr) = path.remote_addr() else { return false };
            let ip = addr.ip().to_canonical();
            ip.is_loopback() || bound.iter().any(|it| it.ip() == ip)
        })
    }

    fn permits(&self, key: &PublicKey, request: &Request) -> bool {
        let is_use =
            matches!(request, Request::List | Request::Connect { .. } | Request::Forward { .. });
        self.shared.owner == Some(*key)
            || is_use && self.shared.registry.borrow().users.contains(key)
    }

    async fn serve(
        &self,
        connection: &Connection,
        mut stream: Stream,
        caller: Caller,
        request: &Request,
    ) -> io::Result<()> {
        let Ok(_slot) = self.open.try_acquire() else {
            return stream.end_with(&Response::Refused(Refusal::Busy)).await;
        };
        let result = tokio::select! {
            result = self.perform(&mut stream, caller, request) => result,
            _ = connection.closed() => return Ok(()),
        };
        let last = match result.map_err(anyhow::Error::downcast) {
            Ok(Some(upstream)) => {
                stream.write(&Response::Done).await?;
                return upstream.join(End::Quic(stream)).await;
            }
            Ok(None) => Response::Done,
            Err(Ok(refusal)) => Response::Refused(refusal),
            Err(Err(error)) => Response::Error(format!("{error:#}")),
        };
        stream.end_with(&last).await
    }

    /// Sends all responses but the last, and returns the connection to join the stream to, if any.
    async fn perform(
        &self,
        stream: &mut Stream,
        caller: Caller,
        request: &Request,
    ) -> Result<Option<Upstream>> {
        match request {
            Request::List => self.list(stream).await?,
            Request::Connect { member, service } => {
                return self.connect(member, service).await.map(Some);
            }
            Request::Forward { listen, service, hosts } => {
                self.forward(stream, caller, *listen, service, hosts).await?;
            }
            Request::Drain(service) => self.drain(stream, service).await?,
            Request::Resume(service) => self.set_drained(service, false).await?,
            _ => bail!("unsupported request"),
        }
        Ok(None)
    }

    async fn list(&self, stream: &mut Stream) -> Result<()> {
        // The reason for a failure follows the list.
        let _ = self.await_table().await;
        let instances: Vec<_> = self.shared.directory().instances().collect();
        for instance in instances {
            stream.write(&Listed::from(instance)).await?;
        }
        if let Some(standing) = self.shared.reader.responder().doubt() {
            bail!("this machine's node is {standing}");
        }
        Ok(())
    }

    /// Waits while a node that has just started fetches its table. Fails if it is no member.
    async fn await_table(&self) -> Result<()> {
        // The node ends this state by itself, after a bounded search.
        while self.shared.is_joining() {
            sleep(JOIN_POLL).await;
        }
        let standing = self.shared.reader.responder().standing();
        let is_out = matches!(standing.state, StandingState::Revoked | StandingState::Expired);
        ensure!(!is_out, "this machine's node is {standing}");
        Ok(())
    }

    async fn connect(&self, member: &str, service: &ServiceName) -> Result<Upstream> {
        self.await_table().await?;
        let host = self.shared.directory().member(member)?.clone();
        // The host knows best, but an earlier release would not say that it has no services.
        let is_offered = Offer::find(service, |key| host.tag(key)).is_some();
        match dial::one(&self.shared, host.node_id, service).await {
            Err(Refusal::Unreachable) if !is_offered => Err(Refusal::UnknownService.into()),
            result => Ok(result?),
        }
    }

    async fn forward(
        &self,
        stream: &mut Stream,
        caller: Caller,
        addr: SocketAddr,
        service: &ServiceName,
        hosts: &[Principal],
    ) -> Result<()> {
        ensure!(addr.ip().is_loopback(), "{addr} is not a loopback address");
        ensure!(
            caller == Caller::Owner || !PRIVILEGED_PORTS.contains(&addr.port()),
            "can't listen on {addr}: a --service-user needs a port of {} or higher",
            PRIVILEGED_PORTS.end
        );
        self.await_table().await?;
        self.shared.directory().check_vouched(hosts)?;
        let listener = listen(addr, caller).with_context(|| format!("can't listen on {addr}"))?;
        stream.write(&Response::Listening(listener.local_addr()?)).await?;
        if !self.shared.directory().unmatched(hosts).is_empty() {
            stream.write(&Response::Refused(Refusal::UnknownMember)).await?;
        }
        let mut refusal = self.shared.directory().healthy(service, hosts).err();
        let (target, mut tasks) = (Arc::new((service.clone(), hosts.to_vec())), JoinSet::new());
        loop {
            if let Some(refusal) = refusal.take() {
                stream.write(&Response::Refused(refusal)).await?;
            }
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted.and_then(|(client, _)| End::tcp(client)),
                Some(ended) = tasks.join_next() => {
                    refusal = ended.ok().and_then(Result::<(), Refusal>::err);
                    continue;
                }
            };
            let Ok(client) = accepted else {
                sleep(ACCEPT_DELAY).await;
                continue;
            };
            let (shared, target) = (self.shared.clone(), target.clone());
            let slot = self.open.clone().try_acquire_owned();
            tasks.spawn(async move {
                let _slot = slot.map_err(|_| Refusal::Busy)?;
                if let Err(error) =
                    dial::any(&shared, &target.0, &target.1).await?.join(client).await
                {
                    debug!(service = %target.0, %error, "forwarded connection failed");
                }
                Ok(())
            });
        }
    }

    async fn drain(&self, stream: &mut Stream, service: &ServiceName) -> Result<()> {
        self.set_drained(service, true).await?;
        let (mut open, mut registry) =
            (self.shared.open.subscribe(), self.shared.registry.subscribe());
        let n_open = open.borrow().of(service);
        stream.write(&Response::Open(n_open as u32)).await?;
        tokio::select! {
            biased;
            _ = registry.wait_for(|it| !it.drained.contains(service)) => bail!("the service was resumed"),
            _ = open.wait_for(|usage| usage.of(service) == 0) => Ok(()),
        }
    }

    /// Saves the change, and then applies it.
    async fn set_drained(&self, service: &ServiceName, is_drained: bool) -> Result<()> {
        let (shared, service) = (self.shared.clone(), service.clone());
        spawn_blocking(move || {
            let data_dir = lock(&shared.data_dir);
            let drained = {
                let registry = shared.registry.borrow();
                ensure!(registry.declares(&service), Refusal::UnknownService);
                let others =
                    registry.drained.iter().filter(|it| **it != service && registry.declares(it));
                others.chain(is_drained.then_some(&service)).cloned().collect()
            };
            data_dir.iter().try_for_each(|dir| dir.save_drained(&drained))?;
            shared.registry.send_modify(|registry| registry.drained = drained);
            match is_drained {
                true => info!(event = "service_draining", %service, "service drained"),
                false => info!(event = "service_resumed", %service, "service resumed"),
            }
            Ok(())
        })
        .await?
    }
}

/// Listens with a queue that is long enough for a burst of connections.
fn listen(addr: SocketAddr, caller: Caller) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // On Windows, this option would let another process take the port. On the BSDs, it takes
    // loopback from a wildcard listener of the node's user.
    socket.set_reuseaddr(cfg!(target_os = "linux") || cfg!(unix) && caller == Caller::Owner)?;
    socket.bind(addr)?;
    socket.listen(MAX_CONNECTIONS as u32)
}
