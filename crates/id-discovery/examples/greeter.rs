//! A service in an operator's private network:
//!
//! ```sh
//! id-cli invite --name greeter > invitation
//! cargo run -p id-discovery --example greeter -- invitation state
//! ```
//!
//! It greets members, and calls the greeter that a line on standard input names. The directory
//! `state` keeps it in the network across restarts, changes of the secret and revocations.

use std::{env::args, fs, time::Duration};

use anyhow::{Context, Result, bail};
use id_discovery::{
    DataDir, Discovery, Invitation,
    iroh::{Endpoint, endpoint::Connection},
};
use tokio::io::{AsyncBufReadExt, BufReader, stdin};

const GREET: &[u8] = b"example/greet/1";

#[tokio::main]
async fn main() -> Result<()> {
    let [file, dir] = &args().skip(1).collect::<Vec<_>>()[..] else {
        bail!("usage: greeter INVITATION_FILE DATA_DIR")
    };
    let invitation: Invitation = fs::read_to_string(file).context(file.clone())?.parse()?;
    let dir = DataDir::open(dir)?;
    let endpoint = Endpoint::builder(&invitation).secret_key(dir.identity()?).bind().await?;
    let id = Discovery::invited(endpoint.clone(), invitation).data_dir(dir);
    let id = id.tags([("role", "greeter")]).spawn().await?;
    let mut connections = id.accept(&[GREET])?;
    println!("id: {}\nticket: {}", id.id(), id.ticket());
    tokio::spawn(async move {
        while let Some(connection) = connections.next().await {
            tokio::spawn(greet(connection));
        }
    });

    let mut lines = BufReader::new(stdin()).lines();
    while let Some(name) = lines.next_line().await? {
        match call(&id, &name).await {
            Ok(greeting) => println!("{name} says {greeting:?}"),
            Err(error) => println!("{name} failed: {error}"),
        }
    }
    id.leave().await;
    endpoint.close().await;
    Ok(())
}

async fn greet(connection: Connection) -> Result<()> {
    println!("called by {}", connection.remote_id());
    let mut stream = connection.open_uni().await?;
    stream.write_all(b"hello from Rust").await?;
    stream.finish()?;
    connection.closed().await;
    Ok(())
}

async fn call(id: &Discovery, name: &str) -> Result<String> {
    let peer = id.find_within(Duration::from_secs(30), |peer| peer.name() == Some(name)).await?;
    let connection = id.connect(peer.id, GREET).await?;
    Ok(String::from_utf8(connection.accept_uni().await?.read_to_end(1000).await?)?)
}
