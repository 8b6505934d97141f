//! Measurements of a real endpoint, through a forwarder that drops datagrams.

use std::sync::Arc;

use iroh::{
    endpoint::Incoming,
    protocol::{AcceptError, IncomingFilterOutcome, ProtocolHandler, Router},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, UdpSocket},
    task::JoinSet,
};

use super::*;
use crate::{
    net::{arrivals::Arrivals, knock::Knocks},
    testing::endpoint,
};

/// The largest IP packets that pass to the hub and back.
type Limits = (usize, usize);

/// The behaviour of the hub's TCP port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Server {
    Current,
    /// It has neither of the paths for measurements.
    Released,
    Silent,
    /// It does not respond to a long request.
    Stalling,
}

#[derive(Debug)]
struct Idle;

impl ProtocolHandler for Idle {
    async fn accept(&self, connection: iroh::endpoint::Connection) -> Result<(), AcceptError> {
        connection.closed().await;
        Ok(())
    }
}

/// Forwards like a NAT, with a socket for each caller.
async fn forward(front: UdpSocket, to: SocketAddr, (out, back): Limits) {
    let (front, mut tasks, mut buffer) = (Arc::new(front), JoinSet::new(), [0; 2048]);
    let mut callers = std::collections::BTreeMap::new();
    while let Ok((len, from)) = front.recv_from(&mut buffer).await {
        let socket = callers.entry(from).or_insert_with(|| {
            let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
            socket.set_nonblocking(true).unwrap();
            let socket = Arc::new(UdpSocket::from_std(socket).unwrap());
            let (front, inner) = (front.clone(), socket.clone());
            tasks.spawn(async move {
                let mut buffer = [0; 2048];
                while let Ok(len) = inner.recv(&mut buffer).await {
                    if len + 28 <= back {
                        let _ = front.send_to(&buffer[..len], from).await;
                    }
                }
            });
            socket
        });
        if len + 28 <= out {
            socket.send_to(&buffer[..len], to).await.unwrap();
        }
    }
}

async fn serve(listener: TcpListener, server: Server, arrivals: Arrivals) {
    let mut tasks = JoinSet::new();
    while let Ok((mut stream, _)) = listener.accept().await {
        let arrivals = arrivals.clone();
        tasks.spawn(async move {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n") {
                head.push(stream.read_u8().await.ok()?.into());
            }
            let status = match (server, head.split_once(ARRIVAL_PATH)) {
                (Server::Silent, _) => pending().await,
                (Server::Stalling, _) if head.len() > 1000 => pending().await,
                (Server::Released, Some(_)) => 404,
                (_, Some((_, rest))) => {
                    let nonce = u64::from_str_radix(&rest[..16], 16).unwrap().to_be_bytes();
                    timeout(ARRIVAL_TIME, arrivals.wait(nonce)).await.map_or(204, |()| 200)
                }
                (_, None) => 200,
            };
            stream.write_all(format!("HTTP/1.1 {status} X\r\n\r\n").as_bytes()).await.ok()
        });
    }
}

/// Binds both protocols to one port.
async fn ports() -> (UdpSocket, TcpListener) {
    for _ in 0..100 {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        if let Ok(socket) = UdpSocket::bind(listener.local_addr().unwrap()).await {
            return (socket, listener);
        }
    }
    panic!("no port is free");
}

async fn report(limits: Limits, server: Server) -> Report {
    report_of(limits, server, |hub| Target::all(&[hub], &[])).await
}

async fn report_of(limits: Limits, server: Server, targets: fn(Hub) -> Vec<Target>) -> Report {
    let knocks = Knocks::default();
    let arrivals = knocks.arrivals().clone();
    let filter = move |it: &Incoming| knocks.filter(it).unwrap_or(IncomingFilterOutcome::Accept);
    let router = Router::builder(endpoint().await).accept(id_proto::version::META_ALPN, Idle);
    let router = router.incoming_filter(Arc::new(filter)).spawn();
    let ((socket, listener), member) = (ports().await, endpoint().await);
    let hub = Hub { id: router.endpoint().id(), addr: socket.local_addr().unwrap() };
    let lines = tokio::select! {
        () = forward(socket, router.endpoint().bound_sockets()[0], limits) => unreachable!(),
        () = serve(listener, server, arrivals) => unreachable!(),
        lines = measure(&member, Port::OfNode, targets(hub)) => lines,
    };
    Report::of(&lines).unwrap()
}

#[tokio::test]
async fn each_broken_line_has_its_cause() {
    let cases = [
        ((1500, 1500), Server::Current, Cause::None, Some(1500)),
        ((1500, 0), Server::Current, Cause::UdpIn, None),
        ((0, 1500), Server::Current, Cause::UdpOut, None),
        ((1500, 0), Server::Released, Cause::Udp, None),
        ((1500, 1500), Server::Silent, Cause::Tcp, Some(1500)),
        ((0, 0), Server::Silent, Cause::Unknown, None),
        ((1124, 1124), Server::Released, Cause::PacketSize, Some(1124)),
        ((1400, 1400), Server::Current, Cause::PacketSize, Some(1400)),
        ((1500, 1124), Server::Current, Cause::PacketSize, None),
        ((1500, 1500), Server::Stalling, Cause::PacketSize, None),
    ];
    join_all(cases.map(async |(limits, server, cause, max_packet)| {
        let it = Box::pin(report(limits, server)).await;
        assert_eq!((it.cause, it.max_packet), (cause, max_packet), "{limits:?} {server:?}: {it:?}");
    }))
    .await;
}

#[tokio::test]
async fn peer_counts_as_a_hub_only_if_it_may_be_asked_and_responds() {
    fn inviter(hub: Hub) -> Vec<Target> {
        let mut target = Target::peer(hub.id, hub.addr);
        target.try_as_hub();
        vec![target]
    }
    let (hub, no_hub, unasked) = tokio::join!(
        Box::pin(report_of((1500, 0), Server::Current, inviter)),
        Box::pin(report_of((1500, 1500), Server::Silent, inviter)),
        Box::pin(report_of((1500, 0), Server::Current, |it| vec![Target::peer(it.id, it.addr)])),
    );
    assert!(hub.seen.contains("and the hub") && !no_hub.seen.contains("hub"), "{hub:?} {no_hub:?}");
    let causes = [hub, no_hub, unasked].map(|it| it.cause);
    assert_eq!(causes, [Cause::UdpIn, Cause::None, Cause::Unknown]);
}

#[tokio::test]
async fn stopped_hub_is_unknown_at_once() {
    let hub = Hub { id: crate::testing::id(1), addr: "127.0.0.1:1".parse().unwrap() };
    let member = endpoint().await;
    let lines = timeout(PROBE_TIME / 2, measure(&member, Port::OfNode, Target::all(&[hub], &[])));
    assert_eq!(Report::of(&lines.await.unwrap()).unwrap().cause, Cause::Unknown);
}
