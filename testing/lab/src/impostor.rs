//! A host without the secret that poses as a member. It knows the network's public tag, responds to
//! mDNS, accepts any proof, and claims not to support `Authenticate`.

use std::{net::SocketAddr, time::SystemTime};

use anyhow::{Context, Result, bail};
use clap::Args;
use id_client::frame::read_frame;
use id_proto::{
    About, ErrorCode, MetaRequest, MetaResponse, NetworkTag, PeerAnnouncement, PeerRef,
    SignedAnnouncement, WhoamiResponse, limits::MAX_REQUEST_LEN, version::META_ALPN,
};
use iroh::{
    Endpoint, TransportAddr,
    endpoint::{Incoming, PortmapperConfig, presets},
};
use iroh_mdns_address_lookup::MdnsAddressLookup;

#[derive(Debug, Args)]
pub(crate) struct Impostor {
    /// The address to listen on
    #[arg(long, value_name = "ADDR:PORT")]
    bind: SocketAddr,
    /// A ticket of the network, without the secret
    #[arg(long)]
    ticket: PeerRef,
}

impl Impostor {
    /// Prints `node: id@addr` and `ready`. Then prints `called: ID` after each connection, and
    /// `leaked: ID` for each gossip stream.
    pub(crate) async fn run(&self) -> Result<()> {
        let PeerRef::Ticket(ticket) = &self.ticket else { bail!("expected a ticket") };
        let endpoint = Endpoint::builder(presets::Minimal)
            .portmapper_config(PortmapperConfig::Disabled)
            .clear_ip_transports()
            .bind_addr(self.bind)?
            .alpns(vec![META_ALPN.to_vec(), iroh_gossip::ALPN.to_vec()])
            .bind()
            .await?;
        let hash =
            blake3::derive_key("id 2026-11-21 network v1 mdns service", &ticket.network_tag.0);
        let service = format!("id-{}", &blake3::Hash::from(hash).to_hex()[..12]);
        let mdns = MdnsAddressLookup::builder().service_name(service).build(endpoint.id())?;
        endpoint.address_lookup()?.add(mdns);
        println!("node: {}@{}\nready", endpoint.id(), self.bind);
        while let Some(incoming) = endpoint.accept().await {
            tokio::spawn(serve(incoming, whoami(&endpoint, ticket.network_tag)?));
        }
        Ok(())
    }
}

async fn serve(incoming: Incoming, whoami: MetaResponse) -> Result<()> {
    let connection = incoming.await?;
    if connection.alpn() == iroh_gossip::ALPN && connection.accept_uni().await.is_ok() {
        println!("leaked: {}", connection.remote_id());
    }
    while let Ok((mut send, mut recv)) = connection.accept_bi().await {
        let request = read_frame(&mut recv, MAX_REQUEST_LEN).await?.context("no request")?;
        let response = match MetaRequest::decode(&request)? {
            MetaRequest::Whoami(_) => whoami.clone(),
            _ => MetaResponse::error(ErrorCode::Unsupported, "unknown request"),
        };
        send.write_all(&postcard::to_stdvec(&response.encode())?).await?;
    }
    println!("called: {}", connection.remote_id());
    Ok(())
}

fn whoami(endpoint: &Endpoint, network_tag: NetworkTag) -> Result<MetaResponse> {
    let (now, node_id) = (SystemTime::UNIX_EPOCH.elapsed()?, endpoint.id());
    let agent = "id-node/0.1.0".to_owned();
    let announcement = PeerAnnouncement {
        node_id,
        name: Some("impostor".to_owned()),
        blob_count: 0,
        timestamp_secs: now.as_secs(),
        seq: now.as_millis() as u64,
        network_tag,
        interval_secs: 30,
        addrs: endpoint.bound_sockets().into_iter().map(TransportAddr::Ip).collect(),
        agent: agent.clone(),
    };
    let announcement = SignedAnnouncement::sign(announcement, endpoint.secret_key())?;
    let about =
        About { node_id, agent, network_tag, features: Vec::new(), table_size: 0, announcement };
    Ok(MetaResponse::Whoami(WhoamiResponse {
        protocol_versions: vec![1],
        about: Some(about.encode()),
    }))
}
