//! Dials whose retry token returns from another address.

use std::net::SocketAddr;

use id_client::{
    Client,
    id_proto::version::META_ALPN,
    internals::connect_watched,
    iroh::{Endpoint, EndpointAddr},
};
use tokio::net::UdpSocket;

use crate::server::bind;

/// Forwards between one client and `server`. The first packet leaves from another port than the
/// rest, as if it had taken another path.
async fn forward(front: UdpSocket, server: SocketAddr) {
    let socket = async || UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let (first, later) = (socket().await, socket().await);
    let [mut request, mut early, mut late] = [(); 3].map(|()| vec![0; 65_536]);
    let (len, client) = front.recv_from(&mut request).await.unwrap();
    first.send_to(&request[..len], server).await.unwrap();
    loop {
        let sent = tokio::select! {
            Ok(len) = front.recv(&mut request) => later.send_to(&request[..len], server).await,
            Ok(len) = first.recv(&mut early) => front.send_to(&early[..len], client).await,
            Ok(len) = later.recv(&mut late) => front.send_to(&late[..len], client).await,
        };
        sent.unwrap();
    }
}

#[tokio::test]
async fn dial_is_repeated_if_its_token_is_refused() {
    with_refused_token(async |it, addr| drop(Client::new(it).connect(addr).await.unwrap())).await;
}

#[tokio::test]
async fn watched_dial_is_repeated_if_its_token_is_refused() {
    with_refused_token(async |it, addr| drop(connect_watched(&it, addr, META_ALPN).await.unwrap()))
        .await;
}

async fn with_refused_token(dial: impl AsyncFnOnce(Endpoint, EndpointAddr)) {
    let (server, endpoint) = (bind(Some(META_ALPN)).await, bind(None).await);
    let front = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let addr = EndpointAddr::new(server.id()).with_ip_addr(front.local_addr().unwrap());
    let (mut n_tokens, mut accepted) = (0, Vec::new());
    let busy_server = async {
        while let Some(incoming) = server.accept().await {
            if incoming.remote_addr_validated() {
                accepted.push(incoming.await);
            } else {
                n_tokens += 1;
                incoming.retry().unwrap();
            }
        }
    };
    tokio::select! {
        () = dial(endpoint.clone(), addr) => {}
        () = forward(front, server.bound_sockets()[0]) => unreachable!(),
        () = busy_server => unreachable!(),
    }
    assert!(n_tokens >= 2, "the first token was not refused");
    drop(accepted);
    tokio::join!(endpoint.close(), server.close());
}
