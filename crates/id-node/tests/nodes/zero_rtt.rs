//! Requests sent as 0-RTT data.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use id_node::{
    DaemonOptions, Node, NodeConfig,
    id_client::{
        Client,
        id_proto::{
            DiscoverRequest, ErrorCode, MetaRequest, MetaResponse, Network, WhoamiRequest,
            iroh_base::PublicKey, version::META_ALPN,
        },
    },
    iroh::{
        Endpoint, EndpointAddr,
        endpoint::{ConnectOptions, OutgoingZeroRttConnection},
    },
};
use irpc_iroh::IrohZrttRemoteConnection;
use tokio::net::UdpSocket;

use crate::lab::{Lab, awaited, lab};

/// Returns the destination and source connection ids of a QUIC long-header packet.
fn connection_ids(packet: &[u8]) -> Option<(&[u8], &[u8])> {
    let is_long = packet.first()? & 0x80 != 0;
    let (to_len, rest) = packet.get(5..).filter(|_| is_long)?.split_first()?;
    let (to, rest) = rest.split_at_checked(usize::from(*to_len))?;
    let (from_len, rest) = rest.split_first()?;
    Some((to, rest.get(..usize::from(*from_len))?))
}

/// Proxies packets to a node. While `is_cut`, drops all of the caller's packets after its first
/// flight.
async fn proxy(near: UdpSocket, node: SocketAddr, is_cut: Arc<AtomicBool>) {
    let far = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    far.connect(node).await.unwrap();
    let (mut sent, mut heard) = ([0; 2048], [0; 2048]);
    let mut caller = None;
    let mut given_by_node = BTreeSet::new();
    loop {
        tokio::select! {
            Ok((len, from)) = near.recv_from(&mut sent) => {
                caller = Some(from);
                let packet = &sent[..len];
                let is_first = connection_ids(packet).is_some_and(|(to, _)| !given_by_node.contains(to));
                if is_first || !is_cut.load(Ordering::Relaxed) {
                    let _ = far.send(packet).await;
                }
            }
            Ok(len) = far.recv(&mut heard) => {
                let packet = &heard[..len];
                given_by_node.extend(connection_ids(packet).map(|(_, from)| from.to_vec()));
                if let Some(caller) = caller {
                    let _ = near.send_to(packet, caller).await;
                }
            }
        }
    }
}

/// Opens a 0-RTT connection, if the caller has a session ticket.
async fn resumed(caller: &Endpoint, node: &EndpointAddr) -> Option<OutgoingZeroRttConnection> {
    let options = ConnectOptions::new();
    let connecting = caller.connect_with_opts(node.clone(), META_ALPN, options).await.unwrap();
    connecting.into_0rtt().ok()
}

/// Binds the proxy's caller side, on IPv6 if possible, so that callers cannot find a direct path to
/// the IPv4 node.
async fn near() -> UdpSocket {
    match UdpSocket::bind("[::1]:0").await {
        Ok(socket) => socket,
        Err(_) => UdpSocket::bind("127.0.0.1:0").await.unwrap(),
    }
}

/// Returns a 0-RTT client whose handshake cannot complete while the flag is set.
async fn early(lab: &Lab, node: &Node) -> (irpc::Client<MetaRequest>, PublicKey, Arc<AtomicBool>) {
    let near = near().await;
    let addr = EndpointAddr::new(node.id()).with_ip_addr(near.local_addr().unwrap());
    let near_ip = near.local_addr().unwrap().ip();
    let is_cut = Arc::new(AtomicBool::new(false));
    tokio::spawn(proxy(near, node.endpoint().bound_sockets()[0], is_cut.clone()));
    let caller = lab.endpoint_at(SocketAddr::new(near_ip, 0)).await;
    // The node issues two tickets shortly after the first request.
    while resumed(&caller, &addr).await.is_none() {
        Client::new(caller.clone()).whoami(addr.clone()).await.unwrap();
    }
    is_cut.store(true, Ordering::Relaxed);
    let connection = resumed(&caller, &addr).await.expect("the other ticket");
    let connection = IrohZrttRemoteConnection::new(connection);
    (irpc::Client::boxed(connection), caller.id(), is_cut)
}

#[tokio::test]
async fn early_query_is_served_but_mutation_awaits_handshake() {
    lab(async |lab| {
        let config = NodeConfig::new(Network::public());
        let endpoint = lab.endpoint().await;
        let (node, _) =
            Node::spawn_daemon(endpoint, config, DaemonOptions::default()).await.unwrap();
        let proof = |caller| Some(Network::public().prove(&caller, &node.id()));

        let (client, caller, is_cut) = early(lab, &node).await;
        let change = tokio::spawn(client.rpc(DiscoverRequest::new(proof(caller))));
        let (client, caller, _) = early(lab, &node).await;
        let question = client.rpc(WhoamiRequest { proof: proof(caller) });
        let answer = awaited("an answer", question).await.unwrap();
        assert!(matches!(answer, MetaResponse::Whoami(_)), "{answer:?}");
        assert!(!change.is_finished(), "it may be another's, who repeats it");

        is_cut.store(false, Ordering::Relaxed);
        let refused = awaited("the end of the handshake", change).await.unwrap().unwrap();
        let MetaResponse::Error(error) = refused else { panic!("{refused:?}") };
        assert_eq!(error.code, ErrorCode::NotOperator.number());
    })
    .await;
}
