//! Ways to find the first neighbour, besides the peers that are configured or remembered.
//!
//! Each channel runs by itself, and leads to the same place: a [`Resolver`] that notes where peers are
//! and hands them to [`crate::core::overlay`], which decides whom to join. What a channel is told, strangers may
//! have said, so each bounds what it keeps; and none is ever fatal: what it last did is there for people to
//! read.

#[cfg(feature = "daemon")]
pub mod checkup;
#[cfg(feature = "dht")]
pub(crate) mod dht;
pub(crate) mod dns;
#[cfg(feature = "mdns")]
pub(crate) mod mdns;

use std::time::Duration;

use futures::{StreamExt, future::join_all};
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
use crate::{
    core::{
        counters::Counts,
        overlay::{Input, Source},
    },
    net::{
        address_book::Book,
        context::{Context, KeyringNotes},
        hosts::HostConfig,
        status::{DISABLED, GossipCount, Reports},
    },
};

/// Through which nodes a DHT is entered.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum DhtBootstrap {
    /// The public ones of the BitTorrent network.
    #[default]
    Public,
    /// Those of a private DHT, `host:port` each.
    Private(Vec<String>),
}

/// The bootstrap sources of one network.
pub(crate) struct Config {
    pub(crate) dht: Option<DhtBootstrap>,
    pub(crate) mdns: bool,
    pub(crate) dns_names: Vec<String>,
    pub(crate) hosts: HostConfig,
    pub(crate) keyrings: Option<KeyringNotes>,
    /// Returns whether the endpoint is in other networks, too.
    pub(crate) has_other_networks: Box<dyn Fn() -> bool + Send + Sync>,
}

/// A way to find peers, which runs by itself until this is dropped.
#[derive(Debug)]
pub(crate) struct Channel {
    /// What it last did, for people.
    pub(crate) status: watch::Receiver<String>,
    _running: AbortOnDropHandle<()>,
}

impl Channel {
    pub(crate) fn spawn(
        status: watch::Receiver<String>,
        running: impl Future<Output = ()> + Send + 'static,
    ) -> Self {
        Self { status, _running: AbortOnDropHandle::new(tokio::spawn(running)) }
    }
}

/// The channels that are in use. They end when this is dropped.
#[derive(Debug, Default)]
pub(crate) struct Channels {
    dht: Option<Channel>,
    mdns: Option<Channel>,
    dns: Option<Channel>,
    seeds: watch::Sender<Vec<Seed>>,
    #[cfg(feature = "dht")]
    dht_counts: Counts<DhtOutcome>,
    #[cfg(feature = "dht")]
    _dht_lookup: Option<dht::DhtLookup>,
}

impl Channels {
    /// Opens those that `config` wants. Each begins to look at once.
    pub(crate) fn open(
        config: Config,
        context: &Context,
        found: mpsc::Sender<Input<'static>>,
    ) -> Self {
        let resolver = Resolver::new(context.clone(), found);
        let mut channels = Self::default();
        #[cfg(feature = "dht")]
        if let Some(bootstrap) = &config.dht {
            let dht = dht::Dht::new(bootstrap.clone(), dht::ipv4_of(&context.endpoint));
            channels.dht_counts = dht.counts().clone();
            channels._dht_lookup = Some(dht::add_lookup_to(context, dht.clone()));
            channels.dht = Some(dht::search(dht, resolver.clone()));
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

    /// Makes the DNS channel submit its peers again, after the candidates and the address policy were reset.
    pub(crate) fn resubmit(&self) {
        self.seeds.send_modify(|_| {});
    }

    /// What they report, beside gossip itself, if there is a topic to join.
    pub(crate) fn reports(&self, gossip: Option<Counts<GossipCount>>) -> Reports {
        let status = |channel: &Option<Channel>| channel.as_ref().map(|it| it.status.clone());
        Reports {
            gossip,
            dht: status(&self.dht),
            mdns: status(&self.mdns),
            dns: status(&self.dns),
            #[cfg(feature = "dht")]
            dht_counts: self.dht_counts.clone(),
        }
    }
}

/// Where a channel says what it last did.
#[derive(Debug)]
struct Report {
    channel: &'static str,
    last: watch::Sender<String>,
}

impl Report {
    fn new(channel: &'static str) -> (Self, watch::Receiver<String>) {
        let (last, lasts) = watch::channel("starting".to_owned());
        (Self { channel, last }, lasts)
    }

    fn say(&self, what: String) {
        if *self.last.borrow() != what {
            info!(event = "bootstrap", channel = self.channel, "{what}");
            self.last.send_replace(what);
        }
    }
}

// From what a source found to whoever decides whom to join.

/// How long the lookup of a peer's addresses may take. Origin: a DHT that answers does so within a
/// second; whoever isn't found is tried again at the next look.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Finds out where peers are before they are dialled.
///
/// Gossip could look them up itself, but a lookup that hangs would hold its dial for half a minute,
/// and with it every later attempt, although the address may be there a second after.
#[derive(Debug, Clone)]
pub(crate) struct Resolver {
    pub(crate) context: Context,
    book: Book,
    found: mpsc::Sender<Input<'static>>,
}

impl Resolver {
    fn new(context: Context, found: mpsc::Sender<Input<'static>>) -> Self {
        let book = context.addresses.found.clone();
        Self { context, book, found }
    }

    /// Hands over those of `peers` whose addresses are found in time.
    pub(crate) async fn resolve(self, source: Source, mut peers: Vec<PublicKey>) {
        peers.retain(|peer| self.context.access.admits(peer));
        let lookups = peers.into_iter().map(|peer| timeout(LOOKUP_TIMEOUT, self.look_up(peer)));
        let found = join_all(lookups).await.into_iter().filter_map(|found| found.ok().flatten());
        found.for_each(|peer| self.hand_over(source, peer));
    }

    /// Notes that the source doesn't name the peer any more.
    fn take_back(&self, source: Source, peer: PublicKey) {
        self.tell(Input::Gone { peer, source });
    }

    /// Hands over a peer whose addresses come along.
    fn hand_over(&self, source: Source, peer: EndpointAddr) {
        if !self.context.access.admits(&peer.id) {
            return;
        }
        self.book.note(peer.clone());
        self.tell(Input::Found { peer, source });
    }

    fn tell(&self, input: Input<'static>) {
        if self.found.try_send(input).is_err() {
            // Whoever is there is found again.
            debug!("too many peers are found at once");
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
    fn every_channel_is_listed_in_one_order_and_disabled_where_it_is_off() {
        let off = ["gossip: disabled", "dht: disabled", "mdns: disabled", "dns: disabled"];
        assert_eq!(listed(&Reports::default(), 0), off);
        let (report, mdns) = Report::new("mdns");
        let gossip = Some(Counts::default());
        let reports = Reports { gossip, mdns: Some(mdns), ..Reports::default() };
        let on = ["gossip: no neighbour", "dht: disabled", "mdns: starting", "dns: disabled"];
        assert_eq!(listed(&reports, 0), on);
        report.say("3 peers found".to_owned());
        assert_eq!(listed(&reports, 2)[0], "gossip: 2 neighbours");
        assert_eq!(listed(&reports, 2)[2], "mdns: 3 peers found");
    }
}
