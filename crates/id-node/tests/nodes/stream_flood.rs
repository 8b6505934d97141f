//! Memory use of a process when a peer floods streams that are never read.
//!
//! The flooded process is a child running this test binary.

use std::{
    env,
    io::{BufRead, BufReader, Read, stdin},
    process::{Child, Command, Stdio},
    time::Duration,
};

use futures::future::join_all;
use id_discovery::{BlobStore, Discovery};
use id_node::{
    Node, NodeConfig,
    id_client::{
        Client,
        id_proto::{Network, version::META_ALPN},
    },
    iroh::{
        Endpoint, EndpointAddr, RelayMode,
        endpoint::{Connection, SendStream, presets},
        protocol::Router,
    },
};
use iroh_gossip::net::GOSSIP_ALPN;
use tokio::time::timeout;

use crate::lab::{CORE, Lab, TIMEOUT, awaited, lab};

/// The variable that marks the child, and holds the address that it dials.
const CHILD: &str = "ID_NODE_TEST_FLOODED";
const N_STREAMS: usize = 100;
const N_BYTES: usize = 1_000_000;
/// Above the socket buffers under load (3 MB, and as much again queued for the connections), and
/// below the sum of the stream windows (16 MB).
const MAX_HELD: u64 = 8 * 1024 * 1024;
/// A gossip frame; the first on a stream names a topic.
const FRAMES: &[u8] = &{
    let mut frame = [7; 36];
    (frame[0], frame[1], frame[2], frame[3]) = (0, 0, 0, 32);
    frame
};
/// Timeout for a write, after which the stream counts as blocked.
const WRITTEN_WITHIN: Duration = Duration::from_secs(1);

#[test]
#[ignore = "long"]
#[cfg(target_os = "linux")]
fn unread_streams_are_bounded_on_a_node() {
    flood("node", "stream_flood::unread_streams_are_bounded_on_a_node");
}

#[test]
#[ignore = "long"]
#[cfg(target_os = "linux")]
fn unread_streams_are_bounded_on_a_shared_endpoint() {
    flood("program", "stream_flood::unread_streams_are_bounded_on_a_shared_endpoint");
}

#[tokio::main]
async fn flood(kind: &str, test: &str) {
    if let Ok(dialled) = env::var(CHILD) {
        return be_flooded(kind, serde_json::from_str(&dialled).unwrap()).await;
    }
    let _alone = CORE.lock().await;
    lab(async |lab| {
        let hostile = lab.endpoint().await;
        hostile.set_alpns(vec![GOSSIP_ALPN.to_vec()]);
        let mut child = Flooded::start(test, &hostile.addr());
        let client = Client::new(lab.endpoint().await).with_timeout(TIMEOUT);
        awaited("it answers", client.whoami(child.addr.clone())).await.unwrap();
        let by_gossip = awaited("it dials", async { hostile.accept().await.unwrap().await }).await;
        let mut open = vec![by_gossip.unwrap()];
        // Warms up the socket buffers, whose memory is never released.
        let mut stream = open[0].open_uni().await.unwrap();
        stream.write_all(&FRAMES.repeat(5 * N_BYTES / FRAMES.len())).await.unwrap();
        for alpn in [GOSSIP_ALPN, META_ALPN, iroh_blobs::ALPN] {
            // An embedded `Discovery` serves no blobs.
            if alpn != iroh_blobs::ALPN || kind == "node" {
                open.push(hostile.connect(child.addr.clone(), alpn).await.unwrap());
            }
        }
        for connection in &open {
            let before = child.n_held();
            // Frames for a topic that the child has not joined, then garbage.
            for what in [FRAMES, &[0]] {
                write_to_all(connection, what).await;
                awaited("others are served", client.whoami(child.addr.clone())).await.unwrap();
                let held = child.n_held().saturating_sub(before);
                let alpn = String::from_utf8_lossy(connection.alpn()).into_owned();
                println!("{kind}, {alpn}, {} bytes: {} kB more", what.len(), held / 1000);
                assert!(held < MAX_HELD, "{alpn}: {held} bytes more");
            }
        }
    })
    .await;
}

/// Opens as many streams as possible, and fills each.
async fn write_to_all(connection: &Connection, what: &[u8]) {
    let bytes = what.repeat(N_BYTES / what.len());
    let one = async |is_uni| -> Option<SendStream> {
        let mut stream = match is_uni {
            true => connection.open_uni().await.ok()?,
            false => connection.open_bi().await.ok()?.0,
        };
        stream.write_all(&bytes).await.ok()?;
        Some(stream)
    };
    let all = (0..2 * N_STREAMS).map(|n| timeout(WRITTEN_WITHIN, one(n % 2 == 0)));
    join_all(all).await;
}

struct Flooded {
    process: Child,
    addr: EndpointAddr,
}

impl Flooded {
    fn start(test: &str, dials: &EndpointAddr) -> Self {
        let mut command = Command::new(env::current_exe().unwrap());
        command.args(["--exact", test, "--nocapture", "--ignored"]);
        command.env(CHILD, serde_json::to_string(dials).unwrap());
        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let lines = BufReader::new(process.stdout.take().unwrap()).lines();
        let addr = lines.map_while(Result::ok).find_map(|line| serde_json::from_str(&line).ok());
        Self { process, addr: addr.expect("it says where it is") }
    }

    /// Returns the anonymous resident memory, in bytes.
    fn n_held(&mut self) -> u64 {
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", self.process.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() * 1024
    }
}

impl Drop for Flooded {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Runs the child until its stdin closes.
async fn be_flooded(kind: &str, dials: EndpointAddr) {
    let (endpoint, _running): (Endpoint, Box<dyn std::any::Any>) = match kind {
        "node" => {
            let endpoint = Lab::default().endpoint().await;
            let config = NodeConfig {
                blobs: Some(BlobStore::Memory),
                bootstrap: vec![dials],
                ..NodeConfig::new(Network::public())
            };
            let node = Node::spawn(endpoint.clone(), config).await.unwrap();
            (endpoint, Box::new(node))
        }
        _ => {
            let builder = Endpoint::builder(presets::Minimal).relay_mode(RelayMode::Disabled);
            let builder = builder.clear_ip_transports().bind_addr("127.0.0.1:0").unwrap();
            let endpoint = builder.bind().await.unwrap();
            let id = Discovery::builder(endpoint.clone(), Network::public());
            let id = id.bootstrap([dials]).spawn().await.unwrap();
            let router = id.register(Router::builder(endpoint.clone())).unwrap().spawn();
            (endpoint, Box::new((id, router)))
        }
    };
    println!("{}", serde_json::to_string(&endpoint.addr()).unwrap());
    tokio::task::spawn_blocking(|| stdin().read_to_end(&mut Vec::new())).await.unwrap().unwrap();
}
