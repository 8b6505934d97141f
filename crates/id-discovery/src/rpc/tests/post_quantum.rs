//! Callers with iroh's own TLS settings, whose first `ClientHello` takes two packets.

use futures::future::join_all;

use super::*;
use crate::testing::stock_endpoint;

#[tokio::test]
async fn burst_of_callers_is_served_at_the_first_attempt() {
    served(Vec::new(), async |served| {
        let callers = join_all((0..60).map(|_| stock_endpoint())).await;
        let clients = callers.iter().map(|it| Client::new(it.clone()).with_timeout(TIMEOUT));
        join_all(clients.map(async |it| it.whoami(served.addr()).await.unwrap())).await;
        assert_eq!(served.refusals(), []);
        join_all(callers.iter().map(Endpoint::close)).await;
    })
    .await;
}

/// rustls remembers the group that a server has chosen.
#[tokio::test]
async fn second_handshake_names_its_protocol_in_the_first_packet() {
    let (server, caller) = (bind_on_loopback().await, stock_endpoint().await);
    server.set_alpns(vec![META_ALPN.to_vec()]);
    for is_named in [false, true] {
        let accept = async {
            let incoming = server.accept().await.unwrap();
            assert_eq!(has_alpn(&incoming), is_named);
            incoming.await.unwrap()
        };
        let both = async { futures::join!(accept, caller.connect(server.addr(), META_ALPN)) };
        timeout(TIMEOUT, both).await.unwrap().1.unwrap();
    }
    futures::join!(server.close(), caller.close());
}
