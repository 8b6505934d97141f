//! Lists the peers of one node.
//!
//! `cargo run -p id-client --example list_peers -- TICKET`

use id_client::{Target, iroh::Endpoint};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let target: Target = std::env::args().nth(1).ok_or("expected a ticket or an id")?.parse()?;
    let endpoint = Endpoint::bind(&target).await?;
    let peers = target.peers(&endpoint).await;
    endpoint.close().await;
    for peer in peers? {
        println!("{} {:?}", peer.node_id, peer.name);
    }
    Ok(())
}
