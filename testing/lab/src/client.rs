//! A long-running program that uses id-client and id-discovery. It keeps its endpoint and its
//! targets between commands.
//!
//! It reads lines of the form `TAG COMMAND ARGUMENT` from stdin, and prints `TAG: JSON` for each.

use std::{collections::BTreeMap, time::Duration};

use anyhow::{Context, Result, bail};
use clap::Args;
use id_client::{Client, Hubs, Limits, Target};
use id_discovery::{Discovery, Invitation, Relay};
use iroh::{Endpoint, protocol::Router};
use iroh_gossip::Gossip;
use serde_json::{Value, json};
use tokio::task::spawn_blocking;

/// The timeout for joining a network. Origin: the lab's scenarios use the same timeout for a wait.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug, Args)]
pub(crate) struct LastingClient {
    /// Use no hubs, and register over an iroh-gossip of its own
    #[arg(long)]
    careless: bool,
}

struct State {
    endpoint: Endpoint,
    own_gossip: Option<Gossip>,
    router: Option<Router>,
    targets: BTreeMap<String, Target>,
    networks: Vec<Discovery>,
}

impl LastingClient {
    pub(crate) async fn run(&self) -> Result<()> {
        tracing_subscriber::fmt().with_env_filter("warn").with_writer(std::io::stderr).init();
        let endpoint = match self.careless {
            true => Endpoint::bind(Relay::Disabled).await?,
            false => Endpoint::bind(&Hubs::default()).await?,
        };
        let own_gossip = self.careless.then(|| Gossip::builder().spawn(endpoint.clone()));
        let (router, targets, networks) = Default::default();
        let mut state = State { endpoint, own_gossip, router, targets, networks };
        while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await? {
            let line = line?;
            let [tag, command, argument] = line.splitn(3, ' ').collect::<Vec<_>>()[..] else {
                bail!("expected three words");
            };
            let result = Box::pin(state.perform(command, argument)).await;
            println!(
                "{tag}: {}",
                result.unwrap_or_else(|it| json!({ "error": format!("{it:#}") }))
            );
        }
        state.endpoint.close().await;
        Ok(())
    }
}

impl State {
    async fn perform(&mut self, command: &str, argument: &str) -> Result<Value> {
        match command {
            "list" => Ok(serde_json::to_value(self.target(argument)?.list(&self.endpoint).await?)?),
            "crawl" => {
                let report =
                    self.target(argument)?.crawl(&self.endpoint, Limits::default()).await?;
                Ok(json!({ "answered": report.summary().answered }))
            }
            "join" => self.join(argument.parse()?).await,
            "leave" => {
                self.networks.remove(argument.parse()?).leave().await;
                Ok(self.hubs())
            }
            "ping" => {
                let mut peers = self.networks.iter().flat_map(Discovery::peers);
                let peer = peers.find(|it| it.name() == Some(argument)).context("not listed")?;
                let pong = Client::new(self.endpoint.clone()).ping(peer.id.into()).await?;
                Ok(json!({ "path": pong.route.path.as_str() }))
            }
            _ => bail!("unknown command"),
        }
    }

    /// Returns the target for a data directory, a ticket or an address.
    fn target(&mut self, text: &str) -> Result<Target> {
        let new = if text.starts_with('/') { Target::in_data_dir(text) } else { text.parse()? };
        Ok(self.targets.entry(text.to_owned()).or_insert(new).clone())
    }

    async fn join(&mut self, invitation: Invitation) -> Result<Value> {
        let builder = match self.networks.first() {
            Some(first) => first.join_invited(invitation),
            None => Discovery::invited(self.endpoint.clone(), invitation),
        };
        let network = builder.spawn().await?;
        if self.router.is_none() {
            let mut router = Router::builder(self.endpoint.clone());
            if let Some(gossip) = self.own_gossip.clone() {
                router = router.accept(iroh_gossip::ALPN, gossip);
            }
            self.router = Some(network.register(router)?.spawn());
        }
        network.joined(TIMEOUT).await?;
        self.networks.push(network);
        Ok(self.hubs())
    }

    /// Returns the number of hubs that the endpoint uses, and the number in each network's ticket.
    fn hubs(&self) -> Value {
        let in_ticket = |it: &Discovery| it.ticket().peers[0].relay_urls().count();
        let in_tickets: Vec<_> = self.networks.iter().map(in_ticket).collect();
        json!({ "hubs": Hubs::of(&self.endpoint).map(|it| it.list().len()), "in_tickets": in_tickets })
    }
}
