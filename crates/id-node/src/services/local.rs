//! The protocol by which a program on this machine uses the node's identity.

use std::{io, sync::Arc};

use anyhow::{Result, bail, ensure};
use id_proto::{
    iroh_base::{PublicKey, TransportAddr},
    services::{
        Offer, ServiceName,
        wire::{Credential, Refusal, Request, Response},
    },
};
use id_streams::{
    REQUEST_TIMEOUT,
    carrier::Carrier,
    handover::{Channel, Output},
    stream::{QuicStream, write_message},
};
use iroh::{
    endpoint::Connection,
    protocol::{AcceptError, ProtocolHandler},
};
use tokio::{sync::Semaphore, task::spawn_blocking, time::timeout};
use tracing::info;

use super::{
    Shared,
    access::is_same,
    dial::{self, Upstream},
    forward::{self, Caller, Target},
    lock, loss,
};

/// Maximum number of programs that have not sent their request yet. Origin: a guess.
const MAX_PENDING: usize = 512;

#[derive(Debug)]
pub(super) struct Handler {
    shared: Arc<Shared>,
    pending: Semaphore,
}

impl ProtocolHandler for Handler {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        if !self.is_local(&connection) {
            return Ok(());
        }
        let pending = self.pending.try_acquire().map_err(AcceptError::from_err)?;
        let carrier = Carrier::new(connection.clone());
        let read = async {
            let mut stream = QuicStream::accept(&carrier).await?;
            let (credential, _) = stream.read::<Credential>().await?;
            let (request, wants_handover) = stream.read().await?;
            let key = credential.verify(connection.remote_id(), self.shared.endpoint.id());
            let key = key.filter(|key| self.permits(key, &request));
            if key.is_none() {
                stream.end_with(&Response::Refused(Refusal::UnknownKey)).await?;
            }
            io::Result::Ok(key.map(|key| (stream, key, request, wants_handover)))
        };
        let read = timeout(REQUEST_TIMEOUT, read).await.map_err(io::Error::from)??;
        let Some((stream, key, request, wants_handover)) = read else { return Ok(()) };
        drop(pending);
        carrier.admit();
        let caller = if self.shared.owner == Some(key) { Caller::Owner } else { Caller::User };
        let mut registry = self.shared.registry.subscribe();
        let removed =
            async { while self.permits(&key, &request) && registry.changed().await.is_ok() {} };
        let result = tokio::select! {
            result = self.serve(stream, caller, (&request, wants_handover)) => result,
            () = removed => Err(io::Error::other(Refusal::UnknownKey)),
        };
        // Close explicitly after an error, because dropping the connection would close it with the
        // code for success.
        Ok(result.inspect_err(|_| connection.close(1_u32.into(), b"aborted"))?)
    }
}

impl Handler {
    pub(super) fn new(shared: &Arc<Shared>) -> Self {
        Self { shared: shared.clone(), pending: Semaphore::new(MAX_PENDING) }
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
        let is_use = matches!(
            request,
            Request::List
                | Request::Connect { .. }
                | Request::Forward { .. }
                | Request::AwaitLoss(_)
        );
        self.shared.owner == Some(*key)
            || is_use && self.shared.registry.borrow().users.contains(key)
    }

    async fn serve(
        &self,
        mut stream: QuicStream,
        caller: Caller,
        (request, wants_handover): (&Request, bool),
    ) -> io::Result<()> {
        let Ok(_slot) = self.shared.clients.try_acquire() else {
            self.shared.failures.count(Refusal::Busy);
            return stream.end_with(&Response::Refused(Refusal::Busy)).await;
        };
        let mut channel = match wants_handover {
            true => timeout(REQUEST_TIMEOUT, Channel::hand_over(stream)).await??,
            false => Channel::Quic(stream),
        };
        let (mut output, closed) = channel.split();
        let result = tokio::select! {
            result = self.perform(&mut output, caller, request) => result,
            () = closed => return Ok(()),
        };
        if let Ok(Some(_)) = result {
            write_message(&mut output, &Response::Done).await?;
        }
        drop(output);
        let last = match result.map_err(anyhow::Error::downcast) {
            Ok(Some(upstream)) => {
                return upstream.join(channel.into_end()?).await;
            }
            Ok(None) => Response::Done,
            Err(Ok(refusal)) => Response::Refused(refusal),
            Err(Err(error)) => Response::Error(format!("{error:#}")),
        };
        channel.end_with(&last).await
    }

    /// Performs a request, and sends all of its responses except the last. Returns the upstream
    /// connection that the caller must splice to the stream, if any.
    async fn perform(
        &self,
        output: &mut Output<'_>,
        caller: Caller,
        request: &Request,
    ) -> Result<Option<Upstream>> {
        match request {
            Request::List => self.shared.list(output).await?,
            Request::Connect { member, service } => {
                return self.connect(member, service).await.map(Some);
            }
            Request::Forward { listen, service, hosts } => {
                self.shared.await_table().await?;
                let target = Target { service: service.clone(), hosts: hosts.clone() };
                forward::run(&self.shared, caller, (*listen, target), output).await?;
            }
            Request::Drain(service) => self.drain(output, service).await?,
            Request::Resume(service) => self.set_drained(service, false).await?,
            Request::AwaitLoss(member) => {
                let host = self.resolve(member).await?;
                let lost = loss::wait(self.shared.views.clone(), host);
                write_message(output, &Response::Done).await?;
                if lost.await.is_some() {
                    bail!(Refusal::Unreachable);
                }
            }
            _ => bail!("unsupported request"),
        }
        Ok(None)
    }

    /// Returns the id of a dialable member.
    async fn resolve(&self, member: &str) -> Result<PublicKey> {
        self.shared.await_table().await?;
        let found = self.shared.directory().dialable(member);
        if matches!(found, Err(Refusal::UnknownMember | Refusal::NotMember)) {
            let claimants =
                self.shared.directory().unlisted(|it| is_same(it.name.as_deref(), member));
            self.shared.await_admission(&claimants, |it| it.dialable(member).is_ok()).await;
        }
        Ok(self.shared.directory().dialable(member)?)
    }

    async fn connect(&self, member: &str, service: &ServiceName) -> Result<Upstream> {
        let host = self.resolve(member).await?;
        // Dial the host even if its tags lack the service, since they may be outdated. The tags
        // only serve to explain why a node without services refuses the connection.
        let is_offered = (self.shared.directory().get(host))
            .is_none_or(|it| Offer::find(service, |key| it.tag(key)).is_some());
        dial::one(&self.shared, host, service).await.map_err(|refusal| {
            let is_unknown = refusal == Refusal::Unreachable && !is_offered;
            let refusal = if is_unknown { Refusal::UnknownService } else { refusal };
            self.shared.failures.count(refusal);
            refusal.into()
        })
    }

    async fn drain(&self, output: &mut Output<'_>, service: &ServiceName) -> Result<()> {
        self.set_drained(service, true).await?;
        let (mut open, mut registry) =
            (self.shared.open.subscribe(), self.shared.registry.subscribe());
        let n_open = open.borrow().of(service);
        write_message(output, &Response::Open(n_open as u32)).await?;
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
