//! A chat: `cargo run -p id-discovery --example chat -- NAME [TICKET]`
//!
//! Lines are broadcast by gossip. `@NAME TEXT` goes to one peer over the application's own
//! protocol. `/status TEXT` changes a tag, and `/leave` quits.

use std::env::args;

use anyhow::{Context, Result};
use id_discovery::{
    Discovery, GossipEvent, Network, PeerEvent, PeerRef, Relay, Tags,
    iroh::{
        Endpoint, EndpointId,
        endpoint::Connection,
        protocol::{AcceptError, ProtocolHandler, Router},
    },
};
use tokio::io::{AsyncBufReadExt, BufReader, Lines, Stdin, stdin};

const WHISPER: &[u8] = b"example/whisper/1";
const ROOM: [u8; 32] = *b"the room in which all of us chat";
const MAX_TEXT: usize = 1000;

#[tokio::main]
async fn main() -> Result<()> {
    let name = args().nth(1).context("usage: chat NAME [TICKET]")?;
    let friends = PeerRef::parse_list(&args().skip(2).collect::<Vec<_>>().join(","))?;

    // Enough for a local network. `Relay::Default` adds relays, for peers anywhere.
    let endpoint = Endpoint::bind(Relay::Disabled).await?;
    let network = Network::derive("example chat", "what only its users know")?;
    let id = Discovery::builder(endpoint.clone(), network)
        .name(&name)
        .tags([("status", "here")])
        .bootstrap(friends.iter().flat_map(|friend| friend.addrs().to_vec()))
        .spawn()
        .await?;
    let router = Router::builder(endpoint.clone()).incoming_filter(id.incoming_filter());
    let router = id.register(router)?;
    let router = router.accept(WHISPER, id.members_only(Whisper)).spawn();
    println!("others join by: chat NAME {}", id.ticket());

    let mut lines = BufReader::new(stdin()).lines();
    chat(&id, &name, &mut lines).await?;
    id.leave().await;
    router.shutdown().await?;
    Ok(())
}

/// Runs until the user leaves.
async fn chat(id: &Discovery, name: &str, lines: &mut Lines<BufReader<Stdin>>) -> Result<()> {
    let mut room = id.join_topic(ROOM, |peer| peer.tag("status").is_some())?;
    let mut events = id.events();
    loop {
        let line = tokio::select! {
            Some(event) = events.next() => {
                print_event(&event);
                continue;
            }
            Some(event) = room.next() => {
                if let GossipEvent::Received(message) = event {
                    println!("{}", printable(&message.content));
                }
                continue;
            }
            line = lines.next_line() => line?,
        };
        let Some(line) = line else { return Ok(()) };
        match line.split_once(' ').unwrap_or((&line, "")) {
            ("/leave", _) => return Ok(()),
            ("/status", status) => id.set_tags(Tags::new([("status", status)])?).await,
            (to, text) if to.starts_with('@') => {
                match id.peers().find(|peer| peer.name() == Some(&to[1..])) {
                    Some(peer) => whisper(id, peer.id, text).await?,
                    None => println!("nobody is called {}", &to[1..]),
                }
            }
            _ => room.broadcast(format!("{name}: {line}")).await?,
        }
    }
}

/// Prints a membership event.
fn print_event(event: &PeerEvent) {
    let (what, peer) = match event {
        PeerEvent::Up(peer) | PeerEvent::Back(peer) => ("is", peer),
        PeerEvent::Changed(peer) => ("is now", peer),
        PeerEvent::Left(peer) => ("has left, and was", peer),
        PeerEvent::Lost(peer) => ("is lost, and was", peer),
        _ => return,
    };
    let (name, status) = (peer.name().unwrap_or("somebody"), peer.tag("status").unwrap_or("quiet"));
    println!("* {name} ({}) {what} {status}", peer.id.fmt_short());
}

/// Sends a direct message. The id is enough: discovery supplies the addresses.
async fn whisper(id: &Discovery, to: EndpointId, text: &str) -> Result<()> {
    let connection = id.connect(to, WHISPER).await?;
    let mut stream = connection.open_uni().await?;
    stream.write_all(text.as_bytes()).await?;
    stream.finish()?;
    connection.closed().await;
    Ok(())
}

#[derive(Debug, Clone)]
struct Whisper;

impl ProtocolHandler for Whisper {
    async fn accept(&self, connection: Connection) -> Result<(), AcceptError> {
        let text = connection.accept_uni().await?.read_to_end(MAX_TEXT).await;
        let text = text.map_err(AcceptError::from_err)?;
        println!("{} whispers: {}", connection.remote_id().fmt_short(), printable(&text));
        Ok(())
    }
}

/// Strips control characters: peers choose the text, and a terminal would interpret them.
fn printable(text: &[u8]) -> String {
    String::from_utf8_lossy(text).chars().filter(|c| !c.is_control()).collect()
}
