//! Importing peers into a node as an operator.

use futures::TryStreamExt;
use id_discovery::AccessList;
use id_node::{
    Node, NodeConfig,
    id_client::{
        Client, FailKind,
        id_proto::{DiscoverReport, Network, SignedAnnouncement, Source},
    },
    iroh::Endpoint,
};

use crate::lab::{Lab, addr, awaited, knows, lab, private, until};

async fn with_operator(lab: &Lab, operator: &Endpoint) -> Node {
    let mut config = NodeConfig::new(Network::public());
    config.membership.access.operators.insert(operator.id());
    lab.node(config).await
}

/// Imports announcements that fit into one request, and returns the report.
async fn import(
    by: &Endpoint,
    to: &Node,
    announcements: Vec<SignedAnnouncement>,
) -> Result<DiscoverReport, FailKind> {
    let session = Client::new(by.clone())
        .with_network(to.discovery().network().clone())
        .connect(addr(to))
        .await
        .unwrap();
    let reports = session.discover(announcements).try_collect::<Vec<_>>().await;
    let reports = reports.map_err(|error| error.kind)?;
    let [report] = <[_; 1]>::try_from(reports).expect("one request");
    Ok(report)
}

#[tokio::test]
async fn isolated_node_joins_through_imported_peers() {
    lab(async |lab| {
        let network = lab.settled(3).await;
        let operator = lab.endpoint().await;
        let fresh = with_operator(lab, &operator).await;
        assert!(fresh.discovery().view().isolated);
        let found: Vec<_> =
            network.iter().map(|node| node.discovery().view().own.clone()).collect();
        let report = import(&operator, &fresh, found.clone()).await.unwrap();
        assert_eq!((report.n_new, report.refused.len()), (3, 0));
        assert!(network.iter().all(|node| knows(&fresh.discovery().view(), node.id())), "at once");

        until(&fresh, "it has joined", |view| !view.isolated).await;
        until(&network[0], "the others know it", |view| knows(view, fresh.id())).await;
        until(&fresh, "they answered its own dials", |view| view.n_unverified == 0).await;
        let again = import(&operator, &fresh, found).await.unwrap();
        assert_eq!((again.n_new, again.n_known), (0, 3));
    })
    .await;
}

/// The peer is offline, so the import remains the only source of its entry.
#[tokio::test]
async fn imported_entry_names_the_operator_as_source() {
    lab(async |lab| {
        let operator = lab.endpoint().await;
        let (node, gone) = (with_operator(lab, &operator).await, lab.slow(&[]).await);
        let said = gone.discovery().view().own.clone();
        gone.endpoint().close().await;
        assert_eq!(import(&operator, &node, vec![said.clone()]).await.unwrap().n_new, 1);
        let client = Client::new(lab.endpoint().await);
        let listed: Vec<_> = client.list_peers(addr(&node)).try_collect().await.unwrap();
        assert_eq!(listed.len(), 2);
        assert_eq!(listed[1].announcement, said);
        assert_eq!(listed[1].source, Source::Told(operator.id()));
        assert_eq!(listed[1].verified_age, None);
    })
    .await;
}

/// The outsider knows the network's tag, which every ticket contains.
#[tokio::test]
async fn private_network_imports_only_peers_that_prove_the_secret() {
    lab(async |lab| {
        let (operator, mut config) = (lab.endpoint().await, NodeConfig::new(private("ours")));
        let member = lab.node(config.clone()).await;
        config.membership.access.operators.insert(operator.id());
        let node = lab.node(config).await;
        let outsider = lab.node(NodeConfig::new(private("theirs"))).await;
        let mut claim = (*outsider.discovery().view().own).clone();
        claim.network_tag = node.discovery().network().tag();
        let claim = SignedAnnouncement::sign(claim, outsider.endpoint().secret_key()).unwrap();

        let report = import(&operator, &node, vec![claim, member.discovery().view().own.clone()])
            .await
            .unwrap();
        let reasons: Vec<_> = report.refused.iter().map(|(word, n)| (word.as_str(), *n)).collect();
        assert_eq!((report.n_new, reasons), (1, vec![("refused_unproven", 1)]));
        let view = until(&node, "it has joined", |view| !view.isolated).await;
        assert!(knows(&view, member.id()) && !knows(&view, outsider.id()));
    })
    .await;
}

#[tokio::test]
async fn import_requires_operator_rights() {
    lab(async |lab| {
        let (node, other) = (lab.slow(&[]).await, lab.slow(&[]).await);
        let operator = lab.endpoint().await;
        let found = || vec![other.discovery().view().own.clone()];
        assert_eq!(import(&operator, &node, found()).await, Err(FailKind::NotOperator));
        assert!(!knows(&node.discovery().view(), other.id()));

        let named = AccessList { operators: [operator.id()].into(), ..AccessList::default() };
        node.discovery().set_access(named).await;
        assert_eq!(import(&operator, &node, found()).await.unwrap().n_new, 1);
        until(&node, "it is listed", |view| knows(view, other.id())).await;
        node.discovery().set_access(AccessList::default()).await;
        assert_eq!(import(&operator, &node, found()).await, Err(FailKind::NotOperator));
    })
    .await;
}

#[tokio::test]
async fn import_reports_rejections_by_reason() {
    lab(async |lab| {
        let operator = lab.endpoint().await;
        let (node, other) = (with_operator(lab, &operator).await, lab.slow(&[]).await);
        let elsewhere = lab.node(NodeConfig::new(Network::derive("a", "b").unwrap())).await;
        let found = [&elsewhere, &other, &node].map(|node| node.discovery().view().own.clone());
        let report = import(&operator, &node, found.to_vec()).await.unwrap();
        assert_eq!((report.n_new, report.total()), (1, Some(3)));
        let reasons: Vec<_> = report.refused.iter().map(|(word, n)| (word.as_str(), *n)).collect();
        assert_eq!(reasons, [("refused_other_network", 1), ("refused_own_id", 1)]);
        let view = until(&node, "the good one is listed", |view| knows(view, other.id())).await;
        assert_eq!(view.entries.len(), 1);
    })
    .await;
}

#[tokio::test]
async fn shutdown_aborts_an_import() {
    lab(async |lab| {
        let operator = lab.endpoint().await;
        let (node, other) = (with_operator(lab, &operator).await, lab.slow(&[]).await);
        let session = Client::new(operator).connect(addr(&node)).await.unwrap();
        // Too many to finish, so only the shutdown ends the import.
        let endless = std::iter::repeat_n(other.discovery().view().own.clone(), 1_000_000);
        let mut reports = Box::pin(session.discover(endless));
        assert!(reports.try_next().await.unwrap().is_some());
        let rest = async {
            while reports.try_next().await?.is_some() {}
            Ok::<_, id_node::id_client::AskError>(())
        };
        let (ended, ()) =
            awaited("both end", async { futures::join!(rest, node.shutdown()) }).await;
        assert!(ended.is_err(), "{ended:?}");
    })
    .await;
}
