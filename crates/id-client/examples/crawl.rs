//! Crawls a network from one node, and prints the outcome for each peer.
//!
//! `cargo run -p id-client --example crawl -- TICKET`

use id_client::{Depth, Limits, Target, iroh::Endpoint};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let target: Target = std::env::args().nth(1).ok_or("expected a ticket or an id")?.parse()?;
    let endpoint = Endpoint::bind(&target).await?;
    let limits = Limits { max_depth: Depth::Unlimited, ..Limits::default() };
    let report = target.crawl(&endpoint, limits).await;
    endpoint.close().await;
    let report = report?;
    for peer in &report.peers {
        println!("{:9} {} at depth {}", peer.status.as_str(), peer.node_id, peer.depth);
    }
    match report.stopped_by {
        Some(reason) => Err(format!("stopped early: {}", reason.as_str()).into()),
        None => Ok(()),
    }
}
