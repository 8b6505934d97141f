//! An HTTP proxy that opens CONNECT tunnels to one target, for authenticated clients.

use std::net::SocketAddr;

use anyhow::{Result, ensure};
use clap::Args;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt, copy_bidirectional},
    net::{TcpListener, TcpStream},
};

const MAX_HEAD_LEN: usize = 8 * 1024;

/// One proxy.
#[derive(Debug, Clone, Args)]
pub(crate) struct Proxy {
    /// Address to listen on
    #[arg(long, value_name = "ADDR:PORT")]
    bind: SocketAddr,
    /// The only target that clients may connect to
    #[arg(long, value_name = "HOST:PORT")]
    target: String,
    /// The credentials that clients must send
    #[arg(long, value_name = "BASE64")]
    basic: String,
}

impl Proxy {
    /// Prints `ready`, then each request line, and serves until it is killed.
    pub(crate) async fn run(&self) -> Result<()> {
        let listener = TcpListener::bind(self.bind).await?;
        println!("ready");
        loop {
            tokio::spawn(self.clone().tunnel(listener.accept().await?.0));
        }
    }

    async fn tunnel(self, mut client: TcpStream) -> Result<()> {
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(head.len() < MAX_HEAD_LEN, "request too long");
            head.push(client.read_u8().await?.into());
        }
        println!("{}", head.lines().next().unwrap_or_default());
        if !head.contains(&format!(": Basic {}\r\n", self.basic)) {
            return respond(&mut client, "407 Proxy Authentication Required").await;
        }
        if !head.starts_with(&format!("CONNECT {} ", self.target)) {
            return respond(&mut client, "403 Forbidden").await;
        }
        let mut server = TcpStream::connect(&self.target).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        respond(&mut client, "200 OK").await?;
        copy_bidirectional(&mut client, &mut server).await?;
        Ok(())
    }
}

async fn respond(client: &mut TcpStream, status: &str) -> Result<()> {
    Ok(client.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await?)
}
