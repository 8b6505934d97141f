//! A program that reaches the members of an operator's network through the libraries alone.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Args;
use id_client::{Client, Limits, PeerStatus, Target};
use id_discovery::{Discovery, Invitation};
use iroh::Endpoint;

/// Origin: the lab's patience.
const TIMEOUT: Duration = Duration::from_secs(60);

/// One run of it.
#[derive(Debug, Args)]
pub(crate) struct Dial {
    /// An invitation to join with, or with --crawl a ticket that has the secret
    ticket: String,
    /// The members that must respond
    names: Vec<String>,
    /// Crawl with id-client, and do not join
    #[arg(long)]
    crawl: bool,
}

impl Dial {
    /// Fails unless all named members respond.
    pub(crate) async fn run(&self) -> Result<()> {
        if self.crawl { self.crawl().await } else { self.join().await }
    }

    async fn crawl(&self) -> Result<()> {
        let target: Target = self.ticket.parse()?;
        let endpoint = Endpoint::bind(&target).await?;
        let report = target.crawl(&endpoint, Limits::default()).await?;
        for name in &self.names {
            let peer = report.peers.iter().find(|it| {
                it.announcement.as_ref().is_some_and(|it| it.name.as_ref() == Some(name))
            });
            let status = peer.map(|it| &it.status);
            ensure!(matches!(status, Some(PeerStatus::Answered)), "{name}: {status:?}");
        }
        endpoint.close().await;
        Ok(())
    }

    async fn join(&self) -> Result<()> {
        let invitation: Invitation = self.ticket.parse()?;
        let endpoint = Endpoint::bind(&invitation).await?;
        let id = Discovery::invited(endpoint.clone(), invitation).spawn().await?;
        let _connections = id.accept_members(&[])?;
        for name in &self.names {
            let peer = id.find_within(TIMEOUT, |peer| peer.name() == Some(name)).await?;
            let client = Client::new(endpoint.clone());
            client.ping(peer.id.into()).await.with_context(|| name.clone())?;
        }
        id.leave().await;
        endpoint.close().await;
        Ok(())
    }
}
