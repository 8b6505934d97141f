//! An endpoint that announces itself on the local network with iroh's own lookup.

use std::net::SocketAddr;

use anyhow::Result;
use clap::Args;
use futures::StreamExt;
use iroh::{
    Endpoint, RelayMode,
    endpoint::{PortmapperConfig, presets},
};
use iroh_mdns_address_lookup::{DiscoveryEvent, MdnsAddressLookup};

/// One of them.
#[derive(Debug, Args)]
pub(crate) struct StockMdns {
    /// Where it listens
    #[arg(long, value_name = "ADDR:PORT")]
    bind: SocketAddr,
    /// What the members of the network call it there
    #[arg(long, value_name = "NAME")]
    service: String,
}

impl StockMdns {
    /// Says `ready` once it looks for others, then `found: ID` of each; and runs until it is killed.
    pub(crate) async fn run(&self) -> Result<()> {
        let endpoint = Endpoint::builder(presets::Minimal)
            .portmapper_config(PortmapperConfig::Disabled)
            .relay_mode(RelayMode::Disabled)
            .clear_ip_transports()
            .bind_addr(self.bind)?
            .bind()
            .await?;
        let lookup =
            MdnsAddressLookup::builder().service_name(&self.service).build(endpoint.id())?;
        let mut events = lookup.subscribe().await;
        endpoint.address_lookup()?.add(lookup);
        println!("ready");
        while let Some(event) = events.next().await {
            if let DiscoveryEvent::Discovered { endpoint_info, .. } = event {
                println!("found: {}", endpoint_info.endpoint_id);
            }
        }
        Ok(())
    }
}
