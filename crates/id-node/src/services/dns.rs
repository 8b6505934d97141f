//! A read-only DNS server for members and healthy services, over UDP and TCP.

mod addresses;
mod socket;
pub mod zone;

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::future::join_all;
use id_client::StandingState;
use id_proto::{
    SignedAnnouncement,
    iroh_base::PublicKey,
    services::{IpVersions, Offer, Principal, ServiceName, wire::Refusal},
};
use rand::seq::SliceRandom;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    sync::Semaphore,
    task::JoinSet,
    time::{Instant, sleep, timeout},
};

use self::{
    addresses::{Addresses, LONG_WAIT, SHORT_WAIT},
    socket::{Route, Socket},
    zone::{Found, Host, Query, Subject, Zone},
};
use super::{
    JOIN_POLL, Shared, access::is_same, directory::Directory, forward::ACCEPT_DELAY, lock,
};
use crate::client_pool::{Client, ClientPool};

/// Maximum length of a query, and of a UDP response to another machine. Origin: DNS Flag Day 2020.
const MAX_DATAGRAM_LEN: usize = 1232;
/// Maximum length of a UDP response on loopback. Origin: older versions of HAProxy accept no larger
/// response.
const MAX_LOOPBACK_LEN: usize = 8192;
/// Maximum number of instances in a response, chosen at random. Origin: their records fit into 64 KiB.
const MAX_HOSTS: usize = 128;
/// Maximum number of UDP queries in progress. Origin: a guess. A query waits only while a new
/// address is being verified, or the node is joining.
const MAX_QUERIES: usize = 256;
/// Maximum number of queries that wait for the node's table. Origin: they must leave room for the
/// queries that can be answered.
const MAX_HELD: usize = MAX_QUERIES / 2;
/// Maximum number of TCP connections; a further one evicts another. Origin: the backlog of tokio's
/// listeners.
const MAX_CLIENTS: usize = 128;
/// Timeout for a query and its response over TCP. Origin: "on the order of seconds", RFC 7766.
const TCP_TIMEOUT: Duration = Duration::from_secs(10);

/// The sockets of a DNS server.
#[derive(Debug)]
pub struct Sockets {
    udp: Socket,
    tcp: TcpListener,
}

impl Sockets {
    /// Binds the UDP and the TCP port.
    pub async fn bind(addr: SocketAddr) -> io::Result<Self> {
        Ok(Self { udp: Socket::bind(addr).await?, tcp: TcpListener::bind(addr).await? })
    }
}

#[derive(Debug)]
pub(super) struct Server {
    shared: Arc<Shared>,
    sockets: Sockets,
    zone: Zone,
    addresses: Addresses,
    held: Semaphore,
    /// The node's standing at the last query, if its peer list was possibly incomplete.
    last_doubt: Mutex<Option<StandingState>>,
}

impl Server {
    pub(super) fn new(shared: Arc<Shared>, sockets: Sockets) -> Self {
        let zone = Zone::of_topic(shared.reader.responder().network.topic());
        tracing::info!(%zone, "serving DNS");
        Self {
            addresses: Addresses::new(shared.clone()),
            shared,
            sockets,
            zone,
            held: Semaphore::new(MAX_HELD),
            last_doubt: Mutex::default(),
        }
    }

    pub(super) async fn run(self: Arc<Self>) {
        let (mut queries, mut clients) = (JoinSet::new(), ClientPool::new(MAX_CLIENTS));
        let (Sockets { udp, tcp }, mut buffer) = (&self.sockets, vec![0; socket::BUFFER_LEN]);
        loop {
            tokio::select! {
                Some(_) = queries.join_next() => {}
                received = udp.receive(&mut buffer), if queries.len() < MAX_QUERIES => {
                    let Ok((received, route)) = received else { continue };
                    for query in received {
                        queries.spawn(self.clone().serve_udp(query, route));
                    }
                }
                accepted = clients.accept(tcp) => match accepted {
                    Ok((stream, addr)) => clients.spawn(stream, |it| self.clone().serve_tcp(it, addr)),
                    Err(_) => sleep(ACCEPT_DELAY).await,
                },
            }
        }
    }

    async fn serve_udp(self: Arc<Self>, query: Vec<u8>, route: Route) {
        let client = route.client;
        let limit = if is_loopback(client) { MAX_LOOPBACK_LEN } else { MAX_DATAGRAM_LEN };
        if let Some(response) = self.respond(&query, client, Some(limit)).await {
            let _ = self.sockets.udp.send(&response, route).await;
        }
    }

    async fn serve_tcp(self: Arc<Self>, mut stream: Client, client: SocketAddr) {
        let activity = stream.activity.clone();
        let exchanges = async {
            while let Ok(Some(())) = timeout(TCP_TIMEOUT, self.exchange(&mut stream, client)).await
            {
            }
        };
        tokio::select! {
            () = exchanges => {}
            () = activity.evicted() => {}
        }
    }

    async fn exchange(&self, stream: &mut Client, client: SocketAddr) -> Option<()> {
        let mut buffer = [0; MAX_DATAGRAM_LEN];
        let query = buffer.get_mut(..stream.read_u16().await.ok()?.into())?;
        stream.read_exact(query).await.ok()?;
        stream.activity.on_request();
        let response = self.respond(query, client, None).await?;
        stream.activity.on_response();
        let len = u16::try_from(response.len()).ok()?.to_be_bytes();
        stream.write_all(&[&len, &response[..]].concat()).await.ok()
    }

    async fn respond(
        &self,
        query: &[u8],
        client: SocketAddr,
        udp: Option<usize>,
    ) -> Option<Vec<u8>> {
        let query = self.zone.parse(query)?;
        let found = match query.subject() {
            Some(subject) => match self.directory_for(subject).await {
                Some(directory) => self.find_or_servfail(directory, &query, subject, client).await,
                // A proxy keeps its backends while it gets no response, but drops them on SERVFAIL.
                None if udp.is_some() && matches!(subject, Subject::Service(..)) => return None,
                None => Found::NotReady,
            },
            None => Found::Nothing,
        };
        query.respond(&found, udp)
    }

    /// Waits while the node lacks its roster, or is joining and awaits a peer that could change the
    /// answer. Returns `None` if that takes too long.
    async fn directory_for(&self, subject: &Subject) -> Option<Directory> {
        // For a member's name, a resolver gains more by asking its next server.
        let wait = if matches!(subject, Subject::Service(..)) { LONG_WAIT } else { SHORT_WAIT };
        let (deadline, mut slot) = (Instant::now() + wait, None);
        if let Subject::Service(service, hosts) = subject {
            self.await_new_hosts(service, hosts.as_slice()).await;
        }
        loop {
            let directory = self.shared.directory();
            let is_listed =
                matches!(subject, Subject::Member(it, _) if directory.member(it).is_ok());
            let responder = self.shared.reader.responder();
            let is_waiting = || {
                directory.has_lost_roster()
                    || responder.awaits(&directory.view, |it| concerns(subject, it))
            };
            if is_listed || !is_waiting() {
                return Some(directory);
            }
            slot = slot.or_else(|| self.held.try_acquire().ok());
            if slot.is_none() || Instant::now() >= deadline {
                return None;
            }
            sleep(JOIN_POLL).await;
        }
    }

    /// Waits briefly if only unlisted nodes offer `service`, since they may have just joined.
    async fn await_new_hosts(&self, service: &ServiceName, hosts: &[Principal]) {
        let is_unlisted =
            || self.shared.directory().healthy(service, hosts) == Err(Refusal::NotMember);
        if is_unlisted()
            && let Ok(_slot) = self.held.try_acquire()
        {
            let unlisted = self.shared.directory().unlisted_hosts(service);
            let is_found = |it: &Directory| it.healthy(service, hosts).is_ok();
            let _ = timeout(SHORT_WAIT, self.shared.await_admission(&unlisted, is_found)).await;
            if is_unlisted() {
                self.shared.log_unlisted_host(service);
            }
        }
    }

    /// Looks up `subject`. While the node's peer list may be incomplete, a negative or empty result
    /// becomes SERVFAIL, so that resolvers try their next server.
    async fn find_or_servfail(
        &self,
        directory: Directory,
        query: &Query<'_>,
        subject: &Subject,
        client: SocketAddr,
    ) -> Found {
        let responder = self.shared.reader.responder();
        let doubt = responder.doubt(&directory.view).map(|it| it.state);
        // Discard the probe results when a doubt ends or changes. Probes that failed while this
        // node was isolated say nothing about the members.
        let before = std::mem::replace(&mut *lock(&self.last_doubt), doubt);
        if before.is_some() && before != doubt {
            self.addresses.clear();
        }
        // A new node may be searching without knowing of any peer, and its queries do not wait.
        let may_lack_instances = || {
            let doubt = responder.doubt_about(&directory.view, |it| concerns(subject, it));
            doubt.is_some_and(|it| it.is_joining())
        };
        if matches!(subject, Subject::Service(..)) && may_lack_instances() {
            return Found::NotReady;
        }
        let found = self.find(directory, query, subject, client).await;
        let is_positive =
            matches!(&found, Found::Hosts(all) if all.iter().any(|it| !it.ips.is_empty()));
        // The node may have become isolated while the query waited for its probes.
        let is_certain = || doubt.is_none() && !self.shared.has_doubt();
        if is_positive || is_certain() { found } else { Found::NotReady }
    }

    async fn find(
        &self,
        directory: Directory,
        query: &Query<'_>,
        subject: &Subject,
        client: SocketAddr,
    ) -> Found {
        let mut members = match select(&directory, subject) {
            Ok(members) => members,
            Err(Refusal::UnknownMember | Refusal::UnknownService) => return Found::Nothing,
            Err(_) => Vec::new(),
        };
        members.shuffle(&mut rand::rng());
        members.truncate(MAX_HOSTS);
        let is_usable = |ip: &IpAddr| !ip.is_loopback() || is_loopback(client);
        let answers = |ips: &[IpAddr]| ips.iter().any(|ip| query.is_answered_by(*ip));
        // An empty answer means that no member is reachable, so it must not be sent while a
        // relevant address is undecided. Wait longer in that case, and then fail.
        for wait in [SHORT_WAIT, LONG_WAIT] {
            let lookups = members
                .iter()
                .map(|(id, ..)| self.addresses.look_up(&directory, *id, client.ip(), wait));
            let mut lookups = join_all(lookups).await;
            for (lookup, (.., versions)) in lookups.iter_mut().zip(&members) {
                for ips in [&mut lookup.verified, &mut lookup.undecided] {
                    ips.retain(|ip| is_usable(ip) && versions.contains(*ip));
                }
            }
            let is_empty = !lookups.iter().any(|it| answers(&it.verified));
            if is_empty && lookups.iter().any(|it| answers(&it.undecided)) {
                continue;
            }
            let hosts =
                members.into_iter().zip(lookups).map(|((id, port, ip_versions), lookup)| {
                    let identity = directory.identity(id);
                    let name = if identity.is_vouched { identity.name } else { None };
                    Host { id, name, port, ip_versions, ips: lookup.verified }
                });
            return Found::Hosts(hosts.collect());
        }
        Found::NotReady
    }
}

/// Returns whether a missing peer, which last announced `peer`, may belong to `subject`.
fn concerns(subject: &Subject, peer: &SignedAnnouncement) -> bool {
    match subject {
        Subject::Member(name, _) => {
            is_same(peer.name.as_deref(), name) || name.parse().ok() == Some(peer.node_id)
        }
        Subject::Service(service, _) => {
            peer.missing_tags().is_some() || Offer::find(service, |key| peer.tag(key)).is_some()
        }
    }
}

/// Returns the members that `subject` names, each with the port of its service, or 0, and
/// the IP versions that it is served with.
fn select(
    directory: &Directory,
    subject: &Subject,
) -> Result<Vec<(PublicKey, u16, IpVersions)>, Refusal> {
    match subject {
        Subject::Member(name, versions) => match directory.member(name) {
            Err(Refusal::UnknownMember) if has_names_below(directory, name) => Ok(Vec::new()),
            member => Ok(vec![(member?.node_id, 0, *versions)]),
        },
        Subject::Service(service, hosts) => {
            let healthy = directory.healthy(service, hosts.as_slice())?.into_iter();
            let versions = |id| IpVersions::find(service, |key| directory.get(id)?.tag(key));
            let healthy = healthy.map(|(id, port)| (id, port, versions(id)));
            // Port 0 marks a backend with an address of its own, which clients cannot reach at the
            // member's address.
            Ok(healthy.filter(|(_, port, it)| *port != 0 && *it != IpVersions::None).collect())
        }
    }
}

/// Returns whether `name` is the parent of a member's name, as `eu` is of `db.eu`. NXDOMAIN for the
/// parent would imply that the member's name does not exist either (RFC 8020).
fn has_names_below(directory: &Directory, name: &str) -> bool {
    let suffix = format!(".{name}");
    let mut names = directory.live().filter_map(|it| it.name.as_deref());
    names.any(|it| it.to_ascii_lowercase().ends_with(&suffix))
}

fn is_loopback(client: SocketAddr) -> bool {
    client.ip().to_canonical().is_loopback()
}
