//! Sends 1 GiB over one stream, like `stream.py`: `stream receive`, then `stream send TICKET`.

use std::{env::args, time::Instant};

use id_discovery::{Connections, Discovery, Network, PeerRef, crypto_provider};
use iroh::{Endpoint, endpoint::presets};

const PROTOCOL: &[u8] = b"example/stream/1";
const PART: usize = 1 << 20;
const N_PARTS: usize = 1 << 10;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

#[tokio::main]
async fn main() -> Result<()> {
    let role = args().nth(1).ok_or("usage: stream receive|send [TICKET]")?;
    let peers = PeerRef::parse_list(&args().skip(2).collect::<Vec<_>>().join(","))?;
    let endpoint = Endpoint::builder(presets::Minimal).crypto_provider(crypto_provider());
    let endpoint = endpoint.clear_ip_transports().bind_addr("127.0.0.1:0")?.bind().await?;
    let id = Discovery::builder(endpoint, Network::open("example stream")?)
        .tags([("role", &role)])
        .bootstrap(peers.iter().flat_map(|peer| peer.addrs().to_vec()));
    let id = id.spawn().await?;
    let mut connections = id.accept_members(&[PROTOCOL])?;
    match role.as_str() {
        "send" => send(&id).await?,
        _ => receive(&id, &mut connections).await?,
    }
    id.leave().await;
    Ok(())
}

async fn send(id: &Discovery) -> Result<()> {
    let receiver = id.find(|peer| peer.tag("role") == Some("receive")).await;
    let connection = id.connect_member(receiver.id, PROTOCOL).await?;
    let mut stream = connection.open_uni().await?;
    let part = vec![7; PART];
    for _ in 0..N_PARTS {
        stream.write_all(&part).await?;
    }
    stream.finish()?;
    stream.stopped().await?;
    Ok(())
}

async fn receive(id: &Discovery, connections: &mut Connections) -> Result<()> {
    println!("ticket: {}", id.ticket());
    let connection = connections.next().await.ok_or("the endpoint is closed")?;
    let mut stream = connection.accept_uni().await?;
    let (started, mut n_bytes, mut part) = (Instant::now(), 0, vec![0; PART]);
    while let Some(n_read) = stream.read(&mut part).await? {
        n_bytes += n_read;
    }
    println!("received: {n_bytes} bytes in {:.3} s", started.elapsed().as_secs_f64());
    Ok(())
}
