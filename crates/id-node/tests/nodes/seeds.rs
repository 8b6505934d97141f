//! Joining by host and port, and advertised addresses.

use std::net::SocketAddr;

use id_discovery::{AnnounceAddrs, Discovery, NodeError};
use id_node::{
    Node, NodeConfig,
    id_client::{
        Client,
        id_proto::{
            ErrorCode, MembershipProof, MetaRequest, MetaResponse, Network, PeersPage, Seed,
            version::META_ALPN,
        },
    },
    iroh::{Endpoint, TransportAddr},
};

use crate::lab::{Lab, TIMEOUT, addr, awaited, entry, knows, lab, private, until};

fn socket(endpoint: &Endpoint) -> SocketAddr {
    endpoint.bound_sockets()[0]
}

fn seed(addr: SocketAddr) -> Seed {
    addr.to_string().parse().unwrap()
}

/// Waits until the status line of the DNS channel contains `text`.
async fn await_status(lab: &Lab, node: &Node, text: &str) {
    let client = Client::new(lab.endpoint().await).with_network(node.discovery().network().clone());
    let matches = |(channel, line): &(String, String)| channel == "dns" && line.contains(text);
    awaited(text, async {
        while !client.status(addr(node)).await.unwrap().channels.iter().any(matches) {}
    })
    .await;
}

#[tokio::test]
async fn builder_joins_by_each_seed_form() {
    lab(async |lab| {
        for network in [Network::public(), private("apple")] {
            let first = lab.node(NodeConfig::new(network.clone())).await;
            let port = socket(first.endpoint()).port();
            for host in ["127.0.0.1", "localhost", &format!("{}@localhost", first.id())] {
                let builder = Discovery::builder(lab.endpoint().await, network.clone());
                let seed = format!("{host}:{port}").parse().unwrap();
                let joiner = builder.seeds([seed]).spawn().await.unwrap();
                let _serving = joiner.accept(&[]).unwrap();
                awaited(host, joiner.find(|peer| peer.id == first.id())).await;
                joiner.leave().await;
            }
        }
    })
    .await;
}

#[tokio::test]
async fn status_explains_seeds_that_yield_no_peer() {
    lab(async |lab| {
        let node = lab.node(NodeConfig::new(private("apple"))).await;
        let other = lab.node(NodeConfig::new(private("pear"))).await;
        let public = lab.slow(&[]).await;
        let silent = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let foreign =
            |node: &Node| format!("{} has another topic or secret", node.id().fmt_short());
        for (addr, text) in [
            (socket(node.endpoint()), "found only this node"),
            (socket(other.endpoint()), &foreign(&other)),
            (socket(public.endpoint()), &foreign(&public)),
            (silent.local_addr().unwrap(), "no response"),
            ("[::1]:1".parse().unwrap(), "no address of a bound IP version"),
        ] {
            node.discovery().reconfigure(|it| it.seeds = vec![seed(addr)]).await.unwrap();
            await_status(lab, &node, text).await;
        }
        node.discovery().reconfigure(|it| it.seeds = Vec::new()).await.unwrap();
        await_status(lab, &node, "disabled").await;
    })
    .await;
}

#[tokio::test]
async fn host_without_a_valid_proof_gets_no_gossip_connection() {
    type Respond = fn(MembershipProof) -> MetaResponse;
    let echo: Respond = |proof| {
        let mut page = PeersPage::default();
        assert!(page.push(&proof));
        MetaResponse::Peers(page)
    };
    let cases: [(Respond, &str); 3] = [
        (echo, "another topic or secret"),
        (|_| MetaResponse::Peers(PeersPage::default()), "another topic or secret"),
        (|_| MetaResponse::error(ErrorCode::Unsupported, ""), "authentication of node"),
    ];
    lab(async |lab| {
        for (respond, text) in cases {
            let mock = lab.endpoint().await;
            mock.set_alpns(vec![META_ALPN.to_vec(), iroh_gossip::ALPN.to_vec()]);
            let node = lab.node(NodeConfig::new(private("apple"))).await;
            node.discovery().reconfigure(|it| it.seeds = vec![seed(socket(&mock))]).await.unwrap();
            // A join would follow the first response at once, before the retry.
            let mut n_requests = 0;
            while n_requests < 2 {
                let incoming = awaited("a connection", mock.accept()).await.unwrap();
                let Ok(connection) = incoming.await else { continue };
                assert_eq!(connection.alpn(), META_ALPN);
                let (mut send, mut recv) = connection.accept_bi().await.unwrap();
                let frame = recv.read_to_end(128).await.unwrap();
                if let Ok(MetaRequest::Authenticate(request)) = MetaRequest::decode(&frame[1..]) {
                    let body = respond(request.proof.unwrap()).encode();
                    send.write_all(&[&[body.len() as u8], &body[..]].concat()).await.unwrap();
                    send.finish().unwrap();
                    connection.closed().await;
                    n_requests += 1;
                }
            }
            await_status(lab, &node, text).await;
        }
    })
    .await;
}

#[tokio::test]
async fn advertised_address_is_announced_first_and_in_the_first_ticket() {
    lab(async |lab| {
        let peer = lab.slow(&[]).await;
        for (which, n_addrs) in [(AnnounceAddrs::Auto, 2), (AnnounceAddrs::None, 1)] {
            let endpoint = lab.endpoint().await;
            let outer = TransportAddr::Ip(([127, 0, 0, 9], socket(&endpoint).port()).into());
            let builder = Discovery::builder(endpoint, Network::public())
                .configure(|config| config.announce_addrs = which)
                .advertise(["127.0.0.9".parse().unwrap()]);
            let node = builder.bootstrap([addr(&peer)]).spawn().await.unwrap();
            assert!(node.ticket().peers[0].addrs.contains(&outer));
            let _serving = node.accept(&[]).unwrap();
            node.joined(TIMEOUT).await.unwrap();
            let view = until(&peer, "the announcement", |view| knows(view, node.id())).await;
            let addrs = &entry(&view, node.id()).unwrap().announcement.addrs;
            assert_eq!((addrs.first(), addrs.len()), (Some(&outer), n_addrs));
            let second = node.join(private("apple")).advertise(["127.0.0.8".parse().unwrap()]);
            assert!(matches!(second.spawn().await, Err(NodeError::AdvertiseOnJoin)));
            node.leave().await;
        }
    })
    .await;
}
