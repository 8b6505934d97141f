//! One endpoint in several isolated networks.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use id_discovery::{AccessList, Discovery, NodeError};
use id_node::{
    id_client::{
        Client, FailKind,
        id_proto::{Network, Tags, iroh_base::PublicKey},
    },
    iroh::{Endpoint, protocol::Router},
};

use crate::lab::{Lab, awaited, lab, private};

/// Starts an application in one network.
async fn member(lab: &Lab, network: &Network, through: &Endpoint) -> (Discovery, Router) {
    let endpoint = lab.endpoint().await;
    let builder = Discovery::builder(endpoint.clone(), network.clone()).bootstrap([through.addr()]);
    let discovery = builder.spawn().await.unwrap();
    let router = discovery.register(Router::builder(endpoint)).unwrap().spawn();
    (discovery, router)
}

/// Waits until exactly these peers are listed.
async fn lists(discovery: &Discovery, peers: &[&Discovery]) {
    let wanted: BTreeSet<PublicKey> = peers.iter().map(|peer| peer.id()).collect();
    let listed = async {
        let mut views = discovery.watch();
        while discovery.peers().map(|peer| peer.id).collect::<BTreeSet<_>>() != wanted {
            views.changed().await.unwrap();
        }
    };
    awaited("the right peers are listed", listed).await;
}

/// Returns the number of peers that `asked` lists to a member of `network`.
async fn n_listed(asked: &Endpoint, by: &Endpoint, network: &Network) -> Result<usize, FailKind> {
    let client = Client::new(by.clone()).with_network(network.clone());
    let listed = client.list_peers(asked.addr()).try_collect::<Vec<_>>();
    awaited("an answer", listed).await.map(|listed| listed.len()).map_err(|error| error.kind)
}

#[tokio::test]
async fn networks_on_one_endpoint_are_isolated() {
    lab(async |lab| {
        let [red, blue, public] = [private("red"), private("blue"), Network::public()];
        let endpoint = lab.endpoint().await;
        let in_red = Discovery::builder(endpoint.clone(), red.clone()).name("ruby");
        let in_red = in_red.spawn().await.unwrap();
        let _router = in_red.register(Router::builder(endpoint.clone())).unwrap().spawn();
        let in_blue = in_red.join(blue.clone()).name("sky").tags([("role", "db")]).spawn();
        let in_blue = in_blue.await.unwrap();
        let in_public = in_blue.join(public.clone()).spawn().await.unwrap();
        assert!(matches!(in_public.join(red.clone()).spawn().await, Err(NodeError::Joined)));

        let (of_red, _red_router) = member(lab, &red, &endpoint).await;
        let (of_blue, _blue_router) = member(lab, &blue, &endpoint).await;
        let (stranger, _public_router) = member(lab, &public, &endpoint).await;
        lists(&in_red, &[&of_red]).await;
        lists(&in_blue, &[&of_blue]).await;
        lists(&in_public, &[&stranger]).await;
        lists(&of_red, &[&in_red]).await;
        lists(&of_blue, &[&in_blue]).await;
        lists(&stranger, &[&in_public]).await;
        let named = |of: &Discovery| of.peers().next().unwrap().name().map(str::to_owned);
        let names = [&of_red, &of_blue, &stranger].map(named);
        assert_eq!(names, [Some("ruby".to_owned()), Some("sky".to_owned()), None]);
        assert_eq!(of_red.peers().next().unwrap().tags(), []);

        let asker = lab.endpoint().await;
        for network in [&red, &blue, &public] {
            assert_eq!(n_listed(&endpoint, &asker, network).await, Ok(2), "{network:?}");
        }

        // Access lists are per network too.
        in_blue.set_tags(Tags::default()).await;
        let deny = [of_blue.id(), asker.id()].into();
        in_blue.set_access(AccessList { deny, ..AccessList::default() }).await;
        lists(&in_blue, &[]).await;
        assert_eq!(n_listed(&endpoint, &asker, &blue).await, Err(FailKind::NotMember));
        assert_eq!(n_listed(&endpoint, &asker, &red).await, Ok(2));

        // Leaving one network, even the first, does not affect the others.
        awaited("a goodbye", in_red.leave()).await;
        lists(&of_red, &[]).await;
        lists(&stranger, &[&in_public]).await;
        lists(&in_public, &[&stranger]).await;
        assert_eq!(n_listed(&endpoint, &asker, &public).await, Ok(2));
        awaited("it comes again", async {
            let again = in_public.join(red.clone()).bootstrap([of_red.endpoint().addr()]);
            let again = again.spawn().await.unwrap();
            lists(&again, &[&of_red]).await;
        })
        .await;
    })
    .await;
}

#[tokio::test]
async fn a_network_can_be_joined_after_the_last_one_was_left() {
    lab(async |lab| {
        let [red, blue] = [private("red"), private("blue")];
        let endpoint = lab.endpoint().await;
        let in_red = Discovery::builder(endpoint.clone(), red.clone()).spawn().await.unwrap();
        let _router = in_red.register(Router::builder(endpoint.clone())).unwrap().spawn();
        let (_of_red, _red_router) = member(lab, &red, &endpoint).await;
        let mut events = in_red.events();
        awaited("the first event", events.next()).await.unwrap();

        let next = in_red.join(blue.clone());
        awaited("a goodbye", in_red.leave()).await;
        awaited("the end of events", async { while events.next().await.is_some() {} }).await;
        let in_blue = next.spawn().await.unwrap();
        let (of_blue, _blue_router) = member(lab, &blue, &endpoint).await;
        lists(&in_blue, &[&of_blue]).await;
        lists(&of_blue, &[&in_blue]).await;
    })
    .await;
}

#[tokio::test]
async fn failed_change_of_secrets_keeps_the_old_network() {
    use id_discovery::{Discovery, SecretSettings};

    use crate::office::{App, Office};

    lab(async |lab| {
        let (old, new) = (private("old"), private("new"));
        let office = Office::with_secret(lab, old.clone()).await;
        let app = App::unlisted(lab, &office).await;
        app.id.joined(crate::lab::TIMEOUT).await.unwrap();
        let other: Discovery = app.id.join(new.clone()).spawn().await.unwrap();
        app.id.set_secrets(SecretSettings::of(new.clone())).await;
        assert_eq!(app.id.ticket().network_tag, old.tag());
        other.leave().await;
        app.follows(&new).await;
    })
    .await;
}
