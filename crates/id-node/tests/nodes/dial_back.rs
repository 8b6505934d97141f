//! The second proof that an open members-only connection needs when its secret is removed.

use std::time::{Duration, Instant};

use id_discovery::{Discovery, NOT_A_MEMBER, Network, SecretSettings};
use id_node::{
    id_client::{
        frame::read_frame,
        id_proto::{
            ErrorCode, MetaResponse, PeersPage, limits::MAX_REQUEST_LEN, version::META_ALPN,
        },
    },
    iroh::{
        Endpoint,
        endpoint::{Connection, ConnectionError, SendStream},
    },
};

use crate::{
    lab::{Lab, awaited, lab, private},
    office::{App, GREET},
};

/// A caller whose responses the test dictates, with a connection that was admitted by the old secret.
struct Caller {
    endpoint: Endpoint,
    _server: App,
    dialled: Connection,
    _accepted: Connection,
}

/// A request for a proof.
struct DialBack(Connection, SendStream);

impl Caller {
    /// Connects, and has the server replace its secret.
    async fn during_change(lab: &Lab) -> Self {
        let mut server = App::start(Discovery::builder(lab.endpoint().await, private("old"))).await;
        let endpoint = lab.endpoint().await;
        endpoint.set_alpns(vec![META_ALPN.to_vec()]);
        let dialled = endpoint.connect(server.id.endpoint().addr(), GREET).await.unwrap();
        DialBack::next(&endpoint).await.prove(&endpoint, &private("old")).await;
        let accepted = awaited("an accept", server.connections.next()).await.unwrap();
        server.id.set_secrets(SecretSettings::of(private("new"))).await;
        Self { endpoint, _server: server, dialled, _accepted: accepted }
    }
}

impl DialBack {
    async fn next(endpoint: &Endpoint) -> Self {
        let connection = awaited("a dial", endpoint.accept()).await.unwrap().await.unwrap();
        let (send, mut recv) = connection.accept_bi().await.unwrap();
        read_frame(&mut recv, MAX_REQUEST_LEN).await.unwrap();
        Self(connection, send)
    }

    async fn prove(self, me: &Endpoint, network: &Network) {
        let mut page = PeersPage::default();
        assert!(page.push(&network.prove(&me.id(), &self.0.remote_id())));
        self.respond(&MetaResponse::Peers(page)).await;
    }

    async fn respond(mut self, response: &MetaResponse) {
        let frame = postcard::to_stdvec(&postcard::to_stdvec(response).unwrap()).unwrap();
        self.1.write_all(&frame).await.unwrap();
        self.1.finish().unwrap();
        awaited("the end of the request", self.0.closed()).await;
    }
}

#[tokio::test]
async fn busy_response_and_lost_connection_are_retried() {
    lab(async |lab| {
        let Caller { endpoint, _server, dialled, _accepted } = Caller::during_change(lab).await;
        let script = async {
            DialBack::next(&endpoint)
                .await
                .respond(&MetaResponse::error(ErrorCode::Busy, ""))
                .await;
            DialBack::next(&endpoint).await.0.close(0_u32.into(), b"");
            DialBack::next(&endpoint).await.prove(&endpoint, &private("new")).await;
        };
        tokio::select! {
            () = script => assert_eq!(dialled.close_reason(), None),
            reason = dialled.closed() => panic!("a member was expelled: {reason}"),
        }
    })
    .await;
}

#[tokio::test]
async fn stalled_dial_back_does_not_extend_the_stay() {
    /// Between the promised 10 s, and 10 s in the old network followed by a timeout of 10 s.
    const LIMIT: Duration = Duration::from_secs(15);
    lab(async |lab| {
        let caller = Caller::during_change(lab).await;
        let (since, _stalled) = (Instant::now(), DialBack::next(&caller.endpoint).await);
        let reason = awaited("the close", caller.dialled.closed()).await;
        let ConnectionError::ApplicationClosed(close) = reason else { panic!("{reason}") };
        assert_eq!(close.error_code, NOT_A_MEMBER.into());
        assert!(since.elapsed() < LIMIT, "{:?}", since.elapsed());
    })
    .await;
}
