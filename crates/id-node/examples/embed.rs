//! A program that embeds a node: `cargo run -p id-node --example embed -- [TICKET]…`
//!
//! It prints membership events until Ctrl-C.

use id_node::{
    Node, NodeConfig, PeerEvent, PeerEvents,
    endpoint::{EndpointOptions, bind},
    id_client::id_proto::{Network, PeerRef},
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let network = Network::derive("embed-example", "on this machine alone")?;
    let peers = PeerRef::parse_list(&std::env::args().skip(1).collect::<Vec<_>>().join(","))?;
    let bootstrap = peers.iter().flat_map(|peer| peer.addrs().to_vec()).collect();
    let loopback = Some("127.0.0.1:0".parse()?);
    let endpoint = bind(EndpointOptions { bind: loopback, ..Default::default() }).await?;

    let name = Some("embedded".to_owned());
    let config = NodeConfig { name, bootstrap, ..NodeConfig::new(network) };
    let node = Node::spawn(endpoint, config).await?;
    println!("this is {}", node.id());
    println!("run this again with: {}", node.ticket());

    tokio::select! {
        () = report(node.events()) => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    node.shutdown().await;
    Ok(())
}

/// Prints membership events.
async fn report(mut events: PeerEvents) {
    while let Some(event) = events.next().await {
        let (what, peer) = match &event {
            PeerEvent::Up(peer) => ("met", peer),
            PeerEvent::Back(peer) => ("met again", peer),
            PeerEvent::Changed(peer) => ("news of", peer),
            PeerEvent::Left(peer) => ("goodbye from", peer),
            PeerEvent::Lost(peer) => ("lost", peer),
            _ => continue,
        };
        println!("{what} {} {:?}", peer.id, peer.name());
    }
}
