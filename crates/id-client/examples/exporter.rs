//! A Prometheus exporter for this machine's node, or for the ticket or address in its argument.
//!
//! `curl 127.0.0.1:9480` gives one line for each peer, or status 503 with the reason.

use id_client::{Target, iroh::Endpoint};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
    time::{Duration, timeout},
};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let target = std::env::args().nth(1).map_or(Ok(Target::local()), |text| text.parse())?;
    let endpoint = Endpoint::bind(&target).await?;
    let listener = TcpListener::bind("127.0.0.1:9480").await?;
    loop {
        let (mut stream, _) = listener.accept().await?;
        let _ = timeout(Duration::from_secs(1), stream.read(&mut [0; 4096])).await;
        let (status, body) = match metrics(&target, &endpoint).await {
            Ok(body) => ("200 OK", body),
            Err(reason) => ("503 Service Unavailable", reason + "\n"),
        };
        let response = format!("HTTP/1.0 {status}\r\nContent-Type: text/plain\r\n\r\n{body}");
        let _ = timeout(Duration::from_secs(1), stream.write_all(response.as_bytes())).await;
    }
}

async fn metrics(target: &Target, endpoint: &Endpoint) -> Result<String, String> {
    let list = target.list(endpoint).await.map_err(|error| error.to_string())?;
    if !list.verdict.is_complete() {
        return Err(list.verdict.to_string());
    }
    let lines = list.peers.iter().chain(&list.gone).map(|peer| {
        let name = peer.name.as_deref().unwrap_or_default().replace(['"', '\\', '\n'], "_");
        let (id, up) = (peer.node_id, u8::from(peer.state.is_present()));
        format!("id_peer_up{{name=\"{name}\",id=\"{id}\"}} {up}\n")
    });
    Ok(lines.collect())
}
