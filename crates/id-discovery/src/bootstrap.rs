//! Layer 3: the bootstrap channels (DHT, mDNS and DNS), which find peers to join.
//!
//! Each channel is a task that passes peers through a [`Resolver`] to [`id_core::overlay`],
//! which decides which of them to join. Channel input is untrusted, so each channel bounds its
//! state. A channel's failure is never fatal; it appears in the channel's status line.

#[cfg(feature = "daemon")]
pub mod checkup;
#[cfg(feature = "dht")]
pub(crate) mod dht;
pub(crate) mod dns;
#[cfg(feature = "mdns")]
pub(crate) mod mdns;
#[cfg(any(feature = "dht", feature = "daemon"))]
mod relay_clock;

use std::{sync::Arc, time::Duration};

use futures::{StreamExt, future::join_all};
use id_core::{
    Counts,
    overlay::{Input, Source},
    standing::DhtContact,
};
use id_proto::{
    Seed,
    iroh_base::{EndpointAddr, PublicKey},
};
use tokio::{
    sync::{mpsc, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info};

#[cfg(feature = "dht")]
use crate::net::status::DhtOutcome;
use crate::net::{
    Context, GossipCount, HostConfig, KeyringHints,
    address_book::CandidateBook,
    status::{DISABLED, Reports},
};

/// The bootstrap nodes through which the DHT is joined.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum DhtBootstrap {
    /// The public bootstrap nodes of the BitTorrent mainline DHT.
    #[default]
    Public,
    /// The nodes of a private DHT, each as `host:port`.
    Private(Vec<String>),
}

/// The bootstrap sources of one network.
#[derive(Clone)]
pub(crate) struct Config {
    pub(crate) dht: Option<DhtBootstrap>,
    pub(crate) mdns: bool,
    pub(crate) dns_names: Vec<String>,
    pub(crate) hosts: HostConfig,
    pub(crate) keyrings: Option<KeyringHints>,
    /// Returns whether the endpoint is in other networks, too.
    pub(crate) has_other_networks: Arc<dyn Fn() -> bool + Send + Sync>,
}

/// Handle of a running bootstrap channel. Dropping it stops the channel.
#[derive(Debug)]
pub(crate) struct Channel {
    /// The human-readable status line.
    pub(crate) status: watch::Receiver<String>,
    _running: AbortOnDropHandle<()>,
}

/// The enabled channels. Dropping this stops them.
#[derive(Debug, Default)]
pub(crate) struct Channels {
    dht: Option<Channel>,
    dht_contact: watch::Sender<DhtContact>,
    mdns: Option<Channel>,
    dns: Option<Channel>,
    seeds: watch::Sender<Vec<Seed>>,
    #[cfg(feature = "dht")]
    dht_counts: Counts<DhtOutcome>,
    #[cfg(feature = "dht")]
    _dht_lookup: Option<dht::DhtLookup>,
}

impl Channels {
    /// Starts the channels that `config` enables.
    pub(crate) fn open(
        config: Config,
        context: &Context,
        found: mpsc::Sender<Input<'static>>,
    ) -> Self {
        let resolver = Resolver::new(context.clone(), found);
        let mut channels = Self::default();
        #[cfg(feature = "dht")]
        if let Some(bootstrap) = &config.dht {
            let dht = dht::Dht::new(
                bootstrap.clone(),
                dht::ipv4_of(&context.endpoint),
                &context.supervisor,
            );
            channels.dht_counts = dht.counts().clone();
            channels._dht_lookup = Some(dht::add_lookup_to(context, dht.clone()));
            channels.dht = Some(dht::search(dht, resolver.clone(), channels.dht_contact.clone()));
        }
        #[cfg(feature = "mdns")]
        if config.mdns {
            channels.mdns = Some(mdns::search(resolver.clone()));
        }
        channels.seeds.send_replace(config.hosts.seeds.clone());
        channels.dns = Some(dns::spawn(config, channels.seeds.subscribe(), resolver));
        channels
    }

    /// Replaces the seeds.
    pub(crate) fn set_seeds(&self, seeds: Vec<Seed>) {
        self.seeds.send_replace(seeds);
    }

    /// Makes the DNS channel submit its peers again, after the candidates and the address policy
    /// were reset.
    pub(crate) fn resubmit(&self) {
        self.seeds.send_modify(|_| {});
    }

    /// Returns the channels' status lines and counters. `gossip` is `None` if gossip is disabled.
    pub(crate) fn reports(&self, gossip: Option<Counts<GossipCount>>) -> Reports {
        let status = |channel: &Option<Channel>| channel.as_ref().map(|it| it.status.clone());
        Reports {
            gossip,
            dht: status(&self.dht),
            dht_contact: self.dht.as_ref().map(|_| self.dht_contact.subscribe()),
            mdns: status(&self.mdns),
            dns: status(&self.dns),
            #[cfg(feature = "dht")]
            dht_counts: self.dht_counts.clone(),
        }
    }
}

/// The writing half of a channel's status line.
#[derive(Debug, Clone)]
struct Report {
    channel: &'static str,
    last: watch::Sender<String>,
}

impl Report {
    fn new(channel: &'static str) -> (Self, watch::Receiver<String>) {
        let (last, receiver) = watch::channel("starting".to_owned());
        (Self { channel, last }, receiver)
    }

    fn set(&self, status: String) {
        if *self.last.borrow() != status {
            info!(event = "bootstrap", channel = self.channel, "{status}");
            self.last.send_replace(status);
        }
    }
}

/// Resolver of peer ids to addresses, between a channel and the overlay.
///
/// Gossip could look up addresses itself, but a stalled lookup would block its dial, and every
/// retry, for 30 s, although the address may be published a second later.
#[derive(Debug, Clone)]
pub(crate) struct Resolver {
    pub(crate) context: Context,
    book: CandidateBook,
    found: mpsc::Sender<Input<'static>>,
}

impl Resolver {
    fn new(context: Context, found: mpsc::Sender<Input<'static>>) -> Self {
        let book = context.addresses.found.clone();
        Self { context, book, found }
    }

    /// Submits each of `peers` whose addresses are found within `limit`.
    pub(crate) async fn resolve(self, source: Source, mut peers: Vec<PublicKey>, limit: Duration) {
        peers.retain(|peer| self.context.access.admits(peer));
        let lookups = peers.into_iter().map(|peer| timeout(limit, self.look_up(peer)));
        let found = join_all(lookups).await.into_iter().filter_map(|found| found.ok().flatten());
        found.for_each(|peer| self.submit(source, peer));
    }

    /// Reports that `source` no longer lists `peer`.
    fn withdraw(&self, source: Source, peer: PublicKey) {
        self.send(Input::Gone { peer, source });
    }

    /// Submits a peer with known addresses to the overlay.
    fn submit(&self, source: Source, peer: EndpointAddr) {
        if !self.context.access.admits(&peer.id) {
            return;
        }
        self.book.note(peer.clone());
        self.send(Input::Found { peer, source });
    }

    fn send(&self, input: Input<'static>) {
        if self.found.try_send(input).is_err() {
            // The channel will find live peers again.
            debug!("bootstrap queue is full, dropping a peer");
        }
    }

    async fn look_up(&self, peer: PublicKey) -> Option<EndpointAddr> {
        let mut found = Box::pin(self.context.endpoint.address_lookup().ok()?.resolve(peer));
        while let Some(item) = found.next().await {
            if let Ok(Ok(item)) = item {
                return Some(item.to_endpoint_addr()).filter(|addr| !addr.is_empty());
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(reports: &Reports, n_neighbours: usize) -> Vec<String> {
        let list = reports.list(n_neighbours).into_iter();
        list.map(|(channel, what)| format!("{channel}: {what}")).collect()
    }

    #[test]
    fn status_lists_all_channels_in_fixed_order() {
        let off = ["gossip: disabled", "dht: disabled", "mdns: disabled", "dns: disabled"];
        assert_eq!(listed(&Reports::default(), 0), off);
        let (report, mdns) = Report::new("mdns");
        let gossip = Some(Counts::default());
        let reports = Reports { gossip, mdns: Some(mdns), ..Reports::default() };
        let on = ["gossip: no neighbour", "dht: disabled", "mdns: starting", "dns: disabled"];
        assert_eq!(listed(&reports, 0), on);
        report.set("3 peers found".to_owned());
        assert_eq!(listed(&reports, 2)[0], "gossip: 2 neighbours");
        assert_eq!(listed(&reports, 2)[2], "mdns: 3 peers found");
    }
}
