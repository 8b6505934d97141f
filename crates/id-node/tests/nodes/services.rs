//! Callers of a service that do not use our client, and local users of a node.

mod backends;
mod differential;
mod loss;
pub(crate) mod office;
mod roster;
mod streams;

use futures::FutureExt;
use id_node::{DaemonOptions, Node, services};
use id_proto::{
    iroh_base::SecretKey,
    services::wire::{MEMBER_ALPN, Refusal, Request, Response},
};
use iroh::Endpoint;
use tokio::net::TcpListener;

use crate::{
    lab::{addr, awaited, fast, lab, private, through},
    member::Member,
};

/// Sends `request` on a new stream, and returns the first bytes of the response.
async fn call(from: &Endpoint, to: &Node, request: &[u8]) -> Option<[u8; 3]> {
    let connection = from.connect(addr(to), MEMBER_ALPN).await.unwrap();
    let ((mut send, mut recv), mut response) = (connection.open_bi().await.ok()?, [0; 3]);
    send.write_all(request).await.ok()?;
    recv.read_exact(&mut response).await.ok().map(|()| response)
}

#[tokio::test]
async fn only_a_members_valid_request_reaches_the_backend() {
    const DB: &[u8] = b"\0\x04\x02db\x01";
    lab(async |lab| {
        let backend = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let spec = format!("db={},check=none", backend.local_addr().unwrap()).parse().unwrap();
        let declared = services::Config { specs: vec![spec], ..Default::default() };
        let options = DaemonOptions { services: declared, ..Default::default() };
        let start = Node::spawn_daemon(lab.endpoint().await, fast(private("ours")), options);
        let (host, _services) = start.await.unwrap();

        let (bare, foreign) = (lab.endpoint().await, lab.node(fast(private("theirs"))).await);
        // This one has the topic id and is listed, but proves no secret.
        let listed = Member::join(lab, private("ours"), &host).await;
        listed.announce(&listed.sign(listed.announcement())).await;
        let calls = [&bare, foreign.endpoint(), &listed.endpoint].map(|it| call(it, &host, DB));
        assert_eq!(awaited("the refusals", futures::future::join_all(calls)).await, [None; 3]);

        let request =
            Request::Connect { member: host.id().to_string(), service: "db".parse().unwrap() };
        let mut local = id_streams::request(&bare, addr(&host), &SecretKey::generate(), &request)
            .await
            .unwrap();
        assert_eq!(local.read::<Response>().await.unwrap(), Response::Refused(Refusal::UnknownKey));

        let member = lab.node(through(&[&host], fast(private("ours")))).await;
        // The last request lacks the flag for frames.
        for invalid in [&b"\xff\xff"[..], b"\0\0", b"\0\x04\x02d.\x01", b"\0\x03\x02db"] {
            assert_eq!(awaited("a reset", call(member.endpoint(), &host, invalid)).await, None);
        }
        assert!(backend.accept().now_or_never().is_none());
        let served = async { tokio::join!(call(member.endpoint(), &host, DB), backend.accept()).0 };
        assert_eq!(awaited("the member's stream", served).await, Some([0, 2, 0]));
    })
    .await;
}

#[tokio::test]
async fn service_user_cannot_forward_a_privileged_port() {
    lab(async |lab| {
        let (user, program) = (SecretKey::generate(), lab.endpoint().await);
        let declared = services::Config { users: [user.public()].into(), ..Default::default() };
        let options = DaemonOptions { services: declared, ..Default::default() };
        let start = Node::spawn_daemon(lab.endpoint().await, fast(private("ours")), options);
        let (node, _services) = start.await.unwrap();
        let forward = async |port: u16| {
            let (listen, service) = (([127, 0, 0, 1], port).into(), "web".parse().unwrap());
            let request = Request::Forward { listen, service, hosts: Vec::new() };
            id_streams::request(&program, addr(&node), &user, &request).await.unwrap()
        };
        for port in [1, 22, 1023] {
            let response = forward(port).await.read().await.unwrap();
            assert!(
                matches!(&response, Response::Error(it) if it.contains("1024")),
                "{response:?}"
            );
        }
        let mut stream = forward(0).await;
        assert!(matches!(stream.read().await.unwrap(), Response::Listening(_)));
    })
    .await;
}
