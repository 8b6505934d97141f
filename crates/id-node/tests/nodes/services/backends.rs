//! The addresses and the health of backends.

use id_proto::services::wire::{Refusal, Response};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use super::office::{Host, backend, forward, pair};
use crate::lab::{awaited, lab};

/// Returns a socket that refuses connections until it listens, and its port.
fn closed_port() -> (TcpSocket, u16) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let port = socket.local_addr().unwrap().port();
    (socket, port)
}

#[tokio::test]
async fn first_announcement_has_the_health() {
    lab(async |lab| {
        let ((backend, _), (_closed, port)) = (backend("").await, closed_port());
        let specs = [
            format!("web={}", backend.local_addr().unwrap()),
            format!("db={port}"),
            "printer=192.0.2.1:631,check=none".to_owned(),
        ];
        let own = Host::start(lab, &specs, &[]).await.node.discovery().view().own.clone();
        let tags = ["svc.web", "svc.db", "svc.printer", "svc.printer.port"].map(|it| own.tag(it));
        assert_eq!(tags, ["up", "failing", "up", "none"].map(Some));
    })
    .await;
}

#[tokio::test]
async fn backend_that_is_back_is_usable_at_once() {
    lab(async |lab| {
        let [(db, db_port), (web, web_port)] = [closed_port(), closed_port()];
        let specs = [format!("db={db_port},interval=1h"), format!("web={web_port},interval=1h")];
        let host = Host::start(lab, &specs, &[]).await;
        let caller = Host::start(lab, &[], &[&host.node]).await;
        assert_eq!(caller.connect(&host, "db").await, Response::Refused(Refusal::Failing));
        let (_db, web) = (db.listen(9).unwrap(), web.listen(9).unwrap());
        assert_eq!(caller.connect(&host, "db").await, Response::Done);
        // The host still announces the service as failing.
        let port = caller.forward("web").await;
        let client = TcpStream::connect(port.addr).await.unwrap();
        client.writable().await.unwrap();
        client.try_write(b"x").unwrap();
        // The checks send nothing.
        let request =
            async { while web.accept().await.unwrap().0.peek(&mut [0]).await.unwrap() == 0 {} };
        awaited("the client's connection", request).await;
    })
    .await;
}

#[tokio::test]
async fn bare_port_reaches_both_loopback_addresses() {
    let Ok(backend) = TcpListener::bind("[::1]:0").await else { return };
    lab(async |lab| {
        let spec = format!("web={},check=none", backend.local_addr().unwrap().port());
        let host = Host::start(lab, &[spec], &[]).await;
        let port = host.forward("web").await;
        let [_client, server] = pair(port.addr, &backend).await;
        assert!(server.peer_addr().unwrap().is_ipv6());
    })
    .await;
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn ip_versions_follow_the_sockets_of_the_backend() {
    lab(async |lab| {
        // The node's only address is 127.0.0.1, where this socket refuses until it listens.
        let (own, port) = closed_port();
        let _checked = TcpListener::bind(("127.0.0.2", port)).await.unwrap();
        let host = Host::start(lab, &[format!("web=127.0.0.2:{port},interval=100ms")], &[]).await;
        let announced = tokio::sync::watch::Sender::new(id_proto::Tags::default());
        let follow = host.services.follow_tags(async |tags| drop(announced.send_replace(tags)));
        let rebind = async {
            let mut tags = announced.subscribe();
            drop(tags.wait_for(|it| it.get("svc.web.ip") == Some("none")).await.unwrap());
            let _own = own.listen(99).unwrap();
            let tags = tags.wait_for(|it| it.get("svc.web.ip").is_none()).await.unwrap();
            assert_eq!(tags.get("svc.web"), Some("up"));
        };
        tokio::select! {
            () = follow => unreachable!(),
            () = awaited("the new versions", rebind) => {}
        }
    })
    .await;
}

#[tokio::test]
async fn forward_never_becomes_a_backend() {
    lab(async |lab| {
        let (_closed, declared) = closed_port();
        let host = Host::start(lab, &[format!("web={declared}")], &[]).await;
        let (response, _) = host.send(forward(declared, "web")).await;
        assert!(
            matches!(&response, Response::Error(it) if it.contains("service web")),
            "{response:?}"
        );

        let mut port = host.forward("web").await;
        let failing = Response::Refused(Refusal::Failing);
        assert_eq!(port.responses.read::<Response>().await.unwrap(), failing);
        host.reload(&[format!("web={},check=none", port.addr)]);
        assert_eq!(host.connect(&host, "web").await, failing);
    })
    .await;
}
