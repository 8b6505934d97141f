//! An address book: `cargo run -p id-discovery --example address_book -- NAME [KEY=VALUE]…
//! [TICKET]…`
//!
//! Each node announces tags, such as `mail=ash@example.org room=12`, and prints those of its peers.

use std::env::args;

use anyhow::{Context, Result};
use id_discovery::{Discovery, Network, PeerRef, Relay, iroh};
use iroh::{Endpoint, protocol::Router};

#[tokio::main]
async fn main() -> Result<()> {
    let name = args().nth(1).context("usage: address_book NAME [KEY=VALUE]… [TICKET]…")?;
    let (card, peers): (Vec<_>, Vec<_>) = args().skip(2).partition(|arg| arg.contains('='));
    let peers = PeerRef::parse_list(&peers.join(","))?;

    let endpoint = Endpoint::bind(Relay::Disabled).await?;
    let network = Network::derive("example address book", "what only its users know")?;
    let id = Discovery::builder(endpoint.clone(), network)
        .name(name)
        .tags(card.iter().filter_map(|item| item.split_once('=')))
        .bootstrap(peers.iter().flat_map(|peer| peer.addrs().to_vec()))
        .spawn()
        .await?;
    let router = Router::builder(endpoint.clone()).incoming_filter(id.incoming_filter());
    let router = id.register(router)?.spawn();
    println!("others join by: address_book NAME [KEY=VALUE]… {}", id.ticket());

    let mut events = id.events();
    loop {
        tokio::select! {
            event = events.next() => match event {
                Some(_) => show(&id),
                None => break,
            },
            _ = tokio::signal::ctrl_c() => break,
        }
    }
    id.leave().await;
    router.shutdown().await?;
    Ok(())
}

fn show(id: &Discovery) {
    println!("\n{:<12}{:<12}CARD", "NAME", "ID");
    for peer in id.peers() {
        let card: Vec<_> =
            peer.tags().iter().map(|(key, value)| format!("{key}: {value}")).collect();
        let name = peer.name().unwrap_or_default();
        println!("{name:<12}{:<12}{}", peer.id.fmt_short().to_string(), card.join(", "));
    }
}
