//! Streams beside stalled ones, with and without frames, and a peer that breaks the rules.

use std::time::Duration;

use futures::future::join_all;
use id_proto::services::{
    frame::Frame,
    wire::{Credential, LOCAL_ALPN, MEMBER_ALPN, Refusal, Request, Response, decode, encode},
};
use iroh::endpoint::{Connection, RecvStream, SendStream};
use tokio::{
    io::{AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::timeout,
};

use super::office::{Host, backend, forward, pair};
use crate::lab::{addr, awaited, lab};

/// Writes until the receiver takes no more.
async fn fill(output: &mut (impl AsyncWrite + Unpin)) {
    let data = vec![0; 1 << 16];
    while let Ok(written) = timeout(Duration::from_millis(500), output.write(&data)).await {
        written.unwrap();
    }
}

/// Opens a stream with `request`, checks the response, and returns it with the backend's socket.
async fn open(
    connection: &Connection,
    backend: &TcpListener,
    (request, expected): (&[u8], &[u8]),
) -> (SendStream, RecvStream, TcpStream) {
    let ((mut send, mut recv), mut response) =
        (connection.open_bi().await.unwrap(), expected.to_vec());
    send.write_all(request).await.unwrap();
    awaited("the response", recv.read_exact(&mut response)).await.unwrap();
    assert_eq!(response, expected);
    (send, recv, backend.accept().await.unwrap().0)
}

#[tokio::test]
async fn forty_stalled_streams_block_no_other() {
    lab(async |lab| {
        let (backend, spec) = backend("raw").await;
        let host = Host::start(lab, &[spec], &[]).await;
        let caller = Host::start(lab, &[], &[&host.node]).await;
        let (port, mut stalled) = (caller.forward("raw").await, Vec::new());
        let [mut client, mut server] = pair(port.addr, &backend).await;
        for _ in 0..40 {
            stalled.extend(pair(port.addr, &backend).await);
        }
        awaited("backpressure", join_all(stalled.iter_mut().map(fill))).await;
        let (data, mut received) = (vec![7; 5 << 20], vec![0; 5 << 20]);
        let transfer =
            async { tokio::try_join!(server.write_all(&data), client.read_exact(&mut received)) };
        awaited("the transfer", transfer).await.unwrap();
        assert!(received == data);
    })
    .await;
}

#[tokio::test]
async fn program_without_a_handover_gets_a_bare_stream() {
    lab(async |lab| {
        let (backend, spec) = backend("raw").await;
        let host = Host::start(lab, &[spec], &[]).await;
        let Host { node, user, program, .. } = &Host::start(lab, &[], &[&host.node]).await;
        let connection = program.connect(addr(node), LOCAL_ALPN).await.unwrap();
        let (member, service) = (host.node.id().to_string(), "raw".parse().unwrap());
        let request = [
            encode(&Credential::new(user, program.id(), node.id())).unwrap(),
            encode(&Request::Connect { member, service }).unwrap(),
        ];
        let (request, done) = (request.concat(), encode(&Response::Done).unwrap());
        let (mut send, mut recv, mut server) = open(&connection, &backend, (&request, &done)).await;
        let exchange = async {
            send.write_all(b"ping").await.unwrap();
            send.finish().unwrap();
            let mut request = Vec::new();
            server.read_to_end(&mut request).await.unwrap();
            server.write_all(&request).await.unwrap();
            drop(server);
            recv.read_to_end(9).await.unwrap()
        };
        assert_eq!(awaited("the exchange", exchange).await, b"ping");
    })
    .await;
}

#[tokio::test]
async fn invalid_frames_reset_the_backend() {
    lab(async |lab| {
        let (backend, spec) = backend("raw").await;
        let host = Host::start(lab, &[spec], &[]).await;
        let caller = Host::start(lab, &[], &[&host.node]).await;
        let connection =
            caller.node.endpoint().connect(addr(&host.node), MEMBER_ALPN).await.unwrap();
        let [too_long, not_granted] = [Frame::Data, Frame::Release].map(|it| it(8 << 20).encode());
        // The last two are cut off by the end of the stream.
        for frames in [&too_long[..], &not_granted, &[9, 0, 0, 0], &[0, 0, 0, 1], &[]] {
            let framed: (&[u8], &[u8]) = (b"\0\x05\x03raw\x01", &[0, 2, 0, 1]);
            let (mut send, _recv, mut server) = open(&connection, &backend, framed).await;
            send.write_all(frames).await.unwrap();
            if matches!(frames, [] | [0, 0, 0, 1]) {
                send.finish().unwrap();
            }
            let error = awaited("the reset", server.read_u8()).await.unwrap_err();
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset, "{frames:?}");
        }
    })
    .await;
}

#[tokio::test]
async fn program_that_declines_the_handover_stays_on_its_stream() {
    lab(async |lab| {
        let Host { node, user, program, .. } = &Host::start(lab, &[], &[]).await;
        let connection = program.connect(addr(node), LOCAL_ALPN).await.unwrap();
        let (mut send, mut recv) = connection.open_bi().await.unwrap();
        let credential = encode(&Credential::new(user, program.id(), node.id()));
        for message in [credential, encode(&(forward(0, "web"), true)), encode(&())] {
            send.write_all(&message.unwrap()).await.unwrap();
        }
        let mut read = async || {
            let mut body = vec![0; awaited("a response", recv.read_u16()).await.unwrap().into()];
            recv.read_exact(&mut body).await.unwrap();
            decode(&body).unwrap()
        };
        assert!(matches!(
            [read().await, read().await],
            [Response::Handover(..), Response::Listening(_)]
        ));
    })
    .await;
}

#[tokio::test]
async fn metrics_count_connections_bytes_and_refusals() {
    use crate::http::client::{get, serve};
    lab(async |lab| {
        let (backend, spec) = backend("raw").await;
        let host = Host::start(lab, &[spec, "db=1,check=none,forward=false".into()], &[]).await;
        let caller = Host::start(lab, &[], &[&host.node]).await;
        let port = caller.forward("raw").await;
        let [mut client, mut server] = pair(port.addr, &backend).await;
        client.write_u32(1).await.unwrap();
        server.read_u32().await.unwrap();
        assert_eq!(caller.connect(&host, "db").await, Response::Refused(Refusal::NotForwarded));
        for (node, sample) in [
            (&host, r#"health{service="raw",state="up"} 1"#),
            (&host, r#"open_connections{service="raw"} 1"#),
            (&host, r#"connections_total{service="raw"} 1"#),
            (&host, r#"bytes_total{service="raw",direction="received"} 4"#),
            (&host, r#"bytes_total{service="raw",direction="sent"} 0"#),
            (&host, r#"refusals_total{service="db",reason="not_forwarded"} 1"#),
            (&caller, r#"client_failures_total{reason="not_forwarded"} 1"#),
        ] {
            let text = get(&serve(&node.node, "").await, "/metrics").await.body;
            assert!(text.contains(&format!("\nid_service_{sample}\n")), "{sample}: {text}");
        }
    })
    .await;
}
