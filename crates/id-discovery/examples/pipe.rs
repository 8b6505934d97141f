//! A pipe to another machine, by name: `pipe listen cellar`, and elsewhere `pipe connect cellar`
use anyhow::{Context, Result, bail};
use id_discovery::{Discovery, Network, Relay, iroh::Endpoint};
use tokio::io::{copy, stdin, stdout};

const PIPE: &[u8] = b"example/pipe/1";

#[tokio::main]
async fn main() -> Result<()> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let [role, name] = &args[..] else { bail!("usage: pipe listen|connect NAME") };
    let endpoint = Endpoint::bind(Relay::Disabled).await?;
    let network = Network::derive("example pipe", "what only its users know")?;
    let id = Discovery::builder(endpoint.clone(), network);
    let is_listener = role == "listen";
    let id = if is_listener { id.name(name) } else { id }.spawn().await?;
    let mut connections = id.accept(&[PIPE])?;
    let (mut send, mut recv) = if is_listener {
        let connection = connections.next().await.context("the endpoint is closed")?;
        let (send, mut recv) = connection.accept_bi().await?;
        recv.read_exact(&mut [0; 5]).await?;
        (send, recv)
    } else {
        let listener = id.find(|peer| peer.name() == Some(name)).await;
        let (mut send, recv) = id.connect(listener.id, PIPE).await?.open_bi().await?;
        send.write_all(b"hello").await?; // else the other end never hears of it
        (send, recv)
    };
    let sending = async {
        copy(&mut stdin(), &mut send).await?;
        send.finish()?;
        send.stopped().await.map_err(std::io::Error::other)
    };
    let mut output = stdout();
    tokio::try_join!(sending, copy(&mut recv, &mut output))?;
    id.leave().await;
    endpoint.close().await;
    Ok(())
}
