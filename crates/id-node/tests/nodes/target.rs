//! id-client's `Target`, with real nodes.

use id_node::id_client::{FailKind, Limits, PeerState, Target, id_proto::Network};

use crate::lab::{addr, all_know_all, fast, lab, private, through, until};

#[tokio::test(flavor = "multi_thread")]
async fn address_needs_no_id_but_the_secret() {
    lab(async |lab| {
        let (node, endpoint) = (lab.node(fast(private("apples"))).await, lab.endpoint().await);
        let target: Target = addr(&node).ip_addrs().next().unwrap().to_string().parse().unwrap();
        let peers = target.clone().with_network(private("apples")).peers(&endpoint).await.unwrap();
        assert_eq!(peers[0].node_id, node.id());
        for network in [private("pears"), Network::public()] {
            let error = target.clone().with_network(network).peers(&endpoint).await.unwrap_err();
            assert_eq!(error.kind, FailKind::NotMember, "{error}");
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn private_target_falls_back_to_a_listed_member() {
    lab(async |lab| {
        let first = lab.node(fast(private("apples"))).await;
        let second = lab.node(through(&[&first], fast(private("apples")))).await;
        let (endpoint, nodes) = (lab.endpoint().await, [first, second]);
        all_know_all(&nodes).await;
        let [first, second] = nodes;
        let text = format!("{}@{}", first.id(), addr(&first).ip_addrs().next().unwrap());
        let target = text.parse::<Target>().unwrap().with_network(private("apples"));
        // The third list exceeds the node's rate limit, and waits.
        for _ in 0..3 {
            let list = target.list(&endpoint).await.unwrap();
            assert_eq!((list.peers.len(), list.verdict.is_complete()), (2, true));
        }
        let gone = first.id();
        first.shutdown().await;
        until(&second, "the leave", |view| view.entries.is_empty()).await;
        let list = target.list(&endpoint).await.unwrap();
        assert_eq!((list.peers[0].node_id, list.verdict.is_complete()), (second.id(), true));
        assert_eq!((list.gone[0].node_id, list.gone[0].state), (gone, PeerState::Left));
    })
    .await;
}

#[tokio::test]
async fn local_target_fails_without_a_node() {
    lab(async |lab| {
        let dir = tempfile::tempdir().unwrap();
        let (target, endpoint) = (Target::in_data_dir(dir.path()), lab.endpoint().await);
        // Programs spawn these calls, so they must be `Send`.
        let calls = tokio::spawn(async move {
            let (list, peers) = (target.list(&endpoint).await, target.peers(&endpoint).await);
            [list.err(), peers.err(), target.crawl(&endpoint, Limits::default()).await.err()]
        });
        let kinds = calls.await.unwrap().map(|error| error.map(|it| it.kind));
        assert_eq!(kinds, [Some(FailKind::NoAddress); 3]);
    })
    .await;
}
