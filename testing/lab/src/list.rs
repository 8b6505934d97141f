//! Lists peers with id-client, as that crate's README shows.

use anyhow::Result;
use clap::Args;
use id_client::Target;
use iroh::Endpoint;

#[derive(Debug, Args)]
pub(crate) struct List {
    /// A ticket with the secret
    ticket: String,
}

impl List {
    pub(crate) async fn run(&self) -> Result<()> {
        let target: Target = self.ticket.parse()?;
        let endpoint = Endpoint::bind(&target).await?;
        let peers = target.peers(&endpoint).await;
        endpoint.close().await;
        peers?.iter().filter_map(|it| it.name.as_ref()).for_each(|name| println!("{name}"));
        Ok(())
    }
}
