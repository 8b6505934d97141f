//! A program that uses id-discovery. It prints each peer event, and whether the list of peers is
//! consistent with that event.

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result};
use clap::Args;
use id_discovery::{Discovery, Invitation, Network, Peer, PeerEvent, Role};
use id_proto::{
    PeerRef,
    iroh_base::{EndpointAddr, SecretKey},
};
use iroh::{
    Endpoint, RelayMode,
    endpoint::{PortmapperConfig, presets},
    protocol::Router,
};

/// One of them.
#[derive(Debug, Args)]
pub(crate) struct Member {
    /// Where it listens
    #[arg(long, value_name = "ADDR:PORT")]
    bind: SocketAddr,
    /// What others shall call it; its key is made of it, so that it is the same after a restart
    #[arg(long)]
    name: String,
    /// Only watch: announce nothing
    #[arg(long)]
    observer: bool,
    /// Join through this peer
    #[arg(long, value_name = "PEER")]
    bootstrap: Option<PeerRef>,
    /// Join an operator's network instead
    #[arg(long)]
    invitation: Option<Invitation>,
    /// Read the list all the time, and print each new one that is complete
    #[arg(long)]
    lists: bool,
}

impl Member {
    /// Runs until the process is killed. Prints `node: id@addr` and `ready`, and then each event
    /// with its Unix time in milliseconds, and each change of the node's standing.
    pub(crate) async fn run(&self) -> Result<()> {
        tracing_subscriber::fmt()
            .with_env_filter("warn,id_discovery=info")
            .with_writer(std::io::stderr)
            .init();
        let mut key = [7; 32];
        key.iter_mut().zip(self.name.bytes()).for_each(|(key, byte)| *key = byte);
        let endpoint = Endpoint::builder(presets::Minimal)
            .portmapper_config(PortmapperConfig::Disabled)
            .relay_mode(RelayMode::Disabled)
            .secret_key(SecretKey::from_bytes(&key))
            .clear_ip_transports()
            .bind_addr(self.bind)?
            .bind()
            .await?;
        let addrs = self.bootstrap.iter().flat_map(|peer| peer.addrs()).cloned();
        let role = if self.observer { Role::Observer } else { Role::Member };
        let network = Network::derive("lab", "a secret of the lab's")?;
        let builder = match self.invitation.clone() {
            Some(invitation) => Discovery::invited(endpoint.clone(), invitation),
            None => Discovery::builder(endpoint.clone(), network),
        };
        let id = builder
            .name(&self.name)
            .bootstrap(addrs.collect::<Vec<EndpointAddr>>())
            .configure(|config| config.role = role)
            .spawn()
            .await?;
        let _router = id.register(Router::builder(endpoint.clone()))?.spawn();
        let bound = endpoint.bound_sockets();
        println!("node: {}@{}", endpoint.id(), bound.first().context("no socket")?);
        println!("ready");
        let (mut events, mut standing) = (id.events(), None);
        let mut ticks =
            tokio::time::interval(Duration::from_millis(if self.lists { 5 } else { 200 }));
        let mut last = String::new();
        loop {
            let event = tokio::select! {
                event = events.next() => event.context("the events have ended")?,
                _ = ticks.tick() => {
                    if let Some(Ok(peers)) = self.lists.then(|| id.try_peers()) {
                        let names: String = peers.map(|it| format!(" {}", display_name(&it))).collect();
                        if std::mem::replace(&mut last, names) != last {
                            println!("list: [{last} ]");
                        }
                    }
                    let state = id.standing().state;
                    if standing.replace(state) != Some(state) {
                        println!("standing: {}", state.as_str());
                    }
                    continue;
                }
            };
            let listed: BTreeSet<_> = id.peers().map(|peer| peer.id).collect();
            let (what, peer, is_there) = match &event {
                PeerEvent::Up(peer) => ("up", peer, true),
                PeerEvent::Changed(peer) => ("changed", peer, true),
                PeerEvent::Suspect(peer) => ("suspect", peer, true),
                PeerEvent::Back(peer) => ("back", peer, true),
                PeerEvent::Left(peer) => ("left", peer, false),
                PeerEvent::Lost(peer) => ("lost", peer, false),
                other => {
                    println!("{} {other:?}", now());
                    continue;
                }
            };
            let agrees = listed.contains(&peer.id) == is_there;
            println!(
                "{} {what} {} {}{}",
                now(),
                display_name(peer),
                peer.state(),
                mismatch_note(agrees)
            );
        }
    }
}

fn display_name(peer: &Peer) -> &str {
    peer.name().unwrap_or("-")
}

fn mismatch_note(agrees: bool) -> &'static str {
    if agrees { "" } else { " and the list says otherwise" }
}

fn now() -> u128 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis()
}
