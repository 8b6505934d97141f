//! Fixtures for the tests of several modules.

use id_client::{AddressPolicy, internals::limited_transport};
pub(crate) use id_core::testing::{announcement, announcement_with, id, ids};
use id_core::{Counts, Role};
use id_proto::{Network, PeerAnnouncement, SignedAnnouncement};
use iroh::{Endpoint, RelayMode, endpoint::presets};
use tokio::sync::watch;

use crate::{
    net::{
        Access, AddressBook, AnnounceAddrs, Clock, Context, Evidence, Routes, Supervisor,
        advertise::Advertised, context::Addresses,
    },
    rpc::synthetic::responder,
};

/// Binds an endpoint to loopback, with the daemon's transport settings.
pub(crate) async fn endpoint() -> Endpoint {
    let builder = Endpoint::builder(presets::Minimal)
        .relay_mode(RelayMode::Disabled)
        .transport_config(limited_transport().build())
        .crypto_provider(id_client::crypto_provider())
        .clear_ip_transports();
    let bound = builder.bind_addr("127.0.0.1:0").expect("an address").bind().await;
    bound.expect("a port is free")
}

/// Binds an endpoint to loopback, with iroh's own settings.
pub(crate) async fn stock_endpoint() -> Endpoint {
    let builder = Endpoint::builder(presets::Minimal).clear_ip_transports();
    builder.bind_addr("127.0.0.1:0").expect("an address").bind().await.expect("a port is free")
}

/// Returns the context of a member of the public network with an empty table.
pub(crate) fn context(endpoint: Endpoint) -> Context {
    let network = Network::public();
    let own = PeerAnnouncement {
        node_id: endpoint.id(),
        name: None,
        blob_count: 0,
        timestamp_secs: 0,
        seq: 0,
        network_tag: network.tag(),
        interval_secs: 30,
        addrs: Vec::new(),
        agent: "test".to_owned(),
    };
    let own = SignedAnnouncement::sign(own, endpoint.secret_key()).expect("it is in bounds");
    Context {
        role: Role::Member,
        announce_addrs: AnnounceAddrs::Auto,
        clock: Clock::start(),
        view: responder(own, Vec::new()).view,
        policy: watch::Sender::new(AddressPolicy::new(&network)),
        access: Access::default(),
        evidence: Evidence::default(),
        supervisor: Supervisor::default(),
        address_book: AddressBook::default(),
        routes: Routes::default(),
        gossip: Counts::default(),
        standby: watch::Sender::new(false),
        addresses: Addresses::register(&endpoint, Advertised::default(), None),
        network,
        endpoint,
    }
}
