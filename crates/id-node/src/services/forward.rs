//! The port of `id-cli forward`. The node itself listens, so the bytes pass through no other process.

use std::{io, net::SocketAddr, ops::Range, sync::Arc, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use id_proto::services::{
    Principal, ServiceName,
    wire::{Refusal, Response},
};
use id_streams::{handover::Output, splice::End, stream::write_message};
use tokio::{
    net::{TcpListener, TcpSocket},
    sync::mpsc,
    task::JoinSet,
    time::sleep,
};
use tracing::debug;

use super::{MAX_CONNECTIONS, Shared, dial};

/// The ports on which only a privileged process may listen.
const PRIVILEGED_PORTS: Range<u16> = if cfg!(unix) { 1..1024 } else { 0..0 };
/// Pause after a failed `accept`, which may be short of file descriptors.
pub(super) const ACCEPT_DELAY: Duration = Duration::from_millis(50);
/// Maximum number of refusals that wait for a paused program. Origin: it prints few of them anyway.
const MAX_REPORTS: usize = 16;

/// The holder of a permitted key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Caller {
    /// The program can read the data directory, and so has the rights of the node's user.
    Owner,
    /// A `service-user`, which borrows the node's identity and none of its privileges.
    User,
}

/// The instances to which a port leads.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) service: ServiceName,
    pub(super) hosts: Vec<Principal>,
}

/// Forwards the connections to `addr`, and reports refusals to `output`. Returns only an error.
pub(super) async fn run(
    shared: &Arc<Shared>,
    caller: Caller,
    (addr, target): (SocketAddr, Target),
    output: &mut Output<'_>,
) -> Result<()> {
    shared.directory().check_vouched(&target.hosts)?;
    let listener =
        listen(shared, addr, caller).with_context(|| format!("can't listen on {addr}"))?;
    let _exclusion = shared.connector.exclude(listener.local_addr()?);
    write_message(output, &Response::Listening(listener.local_addr()?)).await?;
    let (reports, mut reported) = mpsc::channel(MAX_REPORTS);
    if !shared.directory().unmatched(&target.hosts).is_empty() {
        let _ = reports.try_send(Refusal::UnknownMember);
    }
    if let Err(refusal) = shared.directory().healthy(&target.service, &target.hosts) {
        let _ = reports.try_send(refusal);
    }
    let report = async {
        while let Some(refusal) = reported.recv().await {
            write_message(output, &Response::Refused(refusal)).await?;
        }
        Ok(())
    };
    tokio::select! {
        result = report => result,
        () = accept(shared, &listener, target.into(), reports) => Ok(()),
    }
}

/// Never returns. Dropping it resets the connections.
async fn accept(
    shared: &Arc<Shared>,
    listener: &TcpListener,
    target: Arc<Target>,
    reports: mpsc::Sender<Refusal>,
) {
    let mut tasks = JoinSet::new();
    loop {
        let accepted = tokio::select! {
            accepted = listener.accept() => accepted.and_then(|(client, _)| End::tcp(client)),
            Some(ended) = tasks.join_next() => {
                if let Ok(Err(refusal)) = ended {
                    shared.failures.count(refusal);
                    let _ = reports.try_send(refusal);
                }
                continue;
            }
        };
        match accepted {
            Ok(client) => drop(tasks.spawn(serve(shared.clone(), target.clone(), client))),
            Err(_) => sleep(ACCEPT_DELAY).await,
        }
    }
}

async fn serve(shared: Arc<Shared>, target: Arc<Target>, client: End) -> Result<(), Refusal> {
    let _slot = shared.clients.try_acquire().map_err(|_| Refusal::Busy)?;
    let upstream = dial::any(&shared, &target.service, &target.hosts).await?;
    if let Err(error) = upstream.join(client).await {
        debug!(service = %target.service, %error, "forwarded connection failed");
    }
    Ok(())
}

fn listen(shared: &Shared, addr: SocketAddr, caller: Caller) -> Result<TcpListener> {
    ensure!(addr.ip().is_loopback(), "it is not a loopback address");
    ensure!(
        caller == Caller::Owner || !PRIVILEGED_PORTS.contains(&addr.port()),
        "a --service-user needs a port of {} or higher",
        PRIVILEGED_PORTS.end
    );
    if let Some(service) = shared.registry.borrow().service_at(addr) {
        bail!("it is the backend's port of this node's service {service}");
    }
    Ok(bind(addr, caller)?)
}

/// Listens with a queue that is long enough for a burst of connections.
fn bind(addr: SocketAddr, caller: Caller) -> io::Result<TcpListener> {
    let socket = if addr.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() }?;
    // On Windows, this option would let another process take the port. On the BSDs, it takes
    // loopback from a wildcard listener of the node's user.
    socket.set_reuseaddr(cfg!(target_os = "linux") || cfg!(unix) && caller == Caller::Owner)?;
    socket.bind(addr)?;
    socket.listen(MAX_CONNECTIONS as u32)
}
