//! The UDP socket of a DHT client, which matches replies with requests.

use std::{
    collections::HashMap,
    io,
    net::{Ipv4Addr, SocketAddr, SocketAddrV4},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use id_client::AddressPolicy;
use mainline::Id;
use tokio::{
    net::UdpSocket,
    sync::oneshot,
    time::{sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;

use super::krpc::{self, Reply, Request, Transaction};

/// The pause after an error of the socket. Origin: a lasting error must not occupy a core.
const ERROR_PAUSE: Duration = Duration::from_millis(100);

/// A socket that never responds to requests.
#[derive(Debug)]
pub(super) struct Socket {
    id: Id,
    shared: Arc<Shared>,
    _receiver: AbortOnDropHandle<()>,
}

#[derive(Debug)]
struct Shared {
    udp: UdpSocket,
    /// The open requests. The client limits its queries, and each query its requests.
    open: Mutex<HashMap<Key, oneshot::Sender<Reply>>>,
}

type Key = (SocketAddrV4, Transaction);

impl Socket {
    pub(super) async fn bind(ip: Ipv4Addr) -> io::Result<Self> {
        let shared =
            Arc::new(Shared { udp: UdpSocket::bind((ip, 0)).await?, open: Mutex::default() });
        let receiver = AbortOnDropHandle::new(tokio::spawn(shared.clone().receive()));
        Ok(Self { id: Id::random(), shared, _receiver: receiver })
    }

    /// Sends `request` once, and waits for the reply for at most `time`. Cancel safe.
    pub(super) async fn request(
        &self,
        to: SocketAddrV4,
        request: Request<'_>,
        time: Duration,
    ) -> Option<Reply> {
        let (sender, reply) = oneshot::channel();
        let open = Open(&self.shared, (to, rand::random()));
        self.shared.open().insert(open.1, sender);
        let message = request.encode(self.id, open.1.1);
        let exchange = async {
            self.shared.udp.send_to(&message, to).await.ok()?;
            reply.await.ok()
        };
        timeout(time, exchange).await.ok()?
    }
}

impl Shared {
    fn open(&self) -> MutexGuard<'_, HashMap<Key, oneshot::Sender<Reply>>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn receive(self: Arc<Self>) {
        // Windows reports a datagram that does not fit as an error.
        let mut buffer = vec![0; u16::MAX.into()];
        loop {
            match self.udp.recv_from(&mut buffer).await {
                Ok((len, SocketAddr::V4(from))) => self.deliver(&buffer[..len], from),
                Ok(_) => {}
                // So does it report a dead node's ICMP message.
                Err(error) if error.kind() == io::ErrorKind::ConnectionReset => {}
                Err(_) => sleep(ERROR_PAUSE).await,
            }
        }
    }

    fn deliver(&self, message: &[u8], from: SocketAddrV4) {
        let Some((transaction, mut reply)) = krpc::decode(message) else { return };
        let Some(sender) = self.open().remove(&(from, transaction)) else { return };
        if let Ok(response) = &mut reply {
            response.nodes.retain(|node| may_refer(from, node.addr));
        }
        let _ = sender.send(reply);
    }
}

/// Returns whether the node at `from` may name `to` as a DHT node. One on the internet must not
/// direct requests into the local network.
fn may_refer(from: SocketAddrV4, to: SocketAddrV4) -> bool {
    let is_global = |addr: SocketAddrV4| AddressPolicy::is_global((*addr.ip()).into());
    let is_host = !(to.ip().is_unspecified() || to.ip().is_multicast() || to.ip().is_broadcast());
    to.port() != 0 && is_host && (is_global(to) || !is_global(from))
}

/// A guard that closes a request.
struct Open<'a>(&'a Shared, Key);

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.open().remove(&self.1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn public_node_cannot_name_local_addresses() {
        let refers = |from: &str, to: &str| may_refer(from.parse().unwrap(), to.parse().unwrap());
        assert!(refers("8.8.8.8:1", "9.9.9.9:1") && refers("10.0.0.1:1", "10.0.0.2:1"));
        for to in ["10.0.0.2:1", "127.0.0.1:1", "169.254.0.1:1", "224.0.0.1:1", "9.9.9.9:0"] {
            assert!(!refers("8.8.8.8:1", to), "{to}");
        }
    }

    #[tokio::test]
    async fn only_the_asked_node_can_reply() {
        let bind = async || UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let (asked, other) = (bind().await, bind().await);
        let SocketAddr::V4(to) = asked.local_addr().unwrap() else { unreachable!() };
        let socket = Socket::bind(Ipv4Addr::LOCALHOST).await.unwrap();
        let serve = async {
            let mut request = [0; 256];
            let (len, from) = asked.recv_from(&mut request).await.unwrap();
            let transaction = &request[len - 11..len - 7];
            let error = |code: &str, transaction: &[u8]| {
                [b"d1:eli", code.as_bytes(), b"ee1:t4:", transaction, b"1:y1:ee"].concat()
            };
            let wrong: Vec<_> = transaction.iter().map(|it| !it).collect();
            other.send_to(&error("201", transaction), from).await.unwrap();
            asked.send_to(&error("202", &wrong), from).await.unwrap();
            asked.send_to(&error("203", transaction), from).await.unwrap();
        };
        let request = socket.request(to, Request::Get(Id::random()), Duration::from_secs(60));
        assert_eq!(tokio::join!(request, serve).0, Some(Err(203)));
        assert!(socket.shared.open().is_empty());
    }
}
