//! What the flags, the environment and the configuration file amount to.

use std::{net::SocketAddr, path::PathBuf, time::Duration};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::daemon::{HostConfig, SecretSettings};
use id_proto::{DEFAULT_TOPIC, Network, PeerRef, Tags, limits::INTERVAL_SECS};

use super::{
    args::Options,
    bootstrap_list, check_admitted,
    given::{Given, Layers, Origin},
    live::Live,
    network::{CREDENTIALS_DIRECTORY, accepted, check_tickets, credential, invites, network},
    parse_bootstrap,
};
use crate::{
    AccessList, AnnounceAddrs, DhtBootstrap,
    config::parse_dns_names,
    config_file::LogFormat,
    data_dir::{as_created, default_data_dir},
    endpoint::Relay,
    http::{HostNames, Listen},
    membership::MembershipConfig,
    settings,
};

/// Settings in force, checked.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `None`: nothing on disk.
    pub data_dir: Option<PathBuf>,
    pub network: Network,
    pub gossip: bool,
    pub dht: Option<DhtBootstrap>,
    pub blobs: bool,
    pub mdns: bool,
    pub bootstrap_dns: Vec<String>,
    pub relay: Relay,
    pub bind: Option<SocketAddr>,
    pub announce_addrs: AnnounceAddrs,
    pub announce_interval: Duration,
    /// `None`: on loopback, where it was the last time.
    pub http: Option<Listen>,
    pub http_host: HostNames,
    pub log_format: LogFormat,
    /// What may change while the node runs.
    pub live: Live,
    /// What all of it was made of.
    pub layers: Layers,
}

impl Settings {
    pub fn new(given: &Given) -> Result<Self> {
        let layers = given.with_file()?;
        Self::of_layers(layers.clone()).map_err(|error| layers.blame(&error))
    }

    fn of_layers(layers: Layers) -> Result<Self> {
        let options = &layers.options;
        settings::check(options)?;
        let bootstrap = bootstrap_list(options.bootstrap.as_deref())?;
        let accepted = layers.accept_secret_file();
        let network = network(options, accepted, &bootstrap.peers, data_dir(options)?.as_deref())?;
        let settings = Self::of(layers, network)?;
        check_admitted(&bootstrap, &settings.live.access)?;
        Ok(settings)
    }

    /// The settings as they would be after a restart, but for the network and the lists' verdict on whom to
    /// join through.
    pub fn again(given: &Given, network: Network) -> Result<Self> {
        let layers = given.with_file()?;
        Self::of(layers.clone(), network).map_err(|error| layers.blame(&error))
    }

    /// The network that the node would join after a restart: a secret's file may have another one by now.
    ///
    /// # Errors
    ///
    /// If it couldn't start.
    pub fn next_network(&self) -> Result<Network> {
        let options = &self.layers.options;
        let bootstrap = parse_bootstrap(options.bootstrap.as_deref())?;
        network(options, self.layers.accept_secret_file(), &bootstrap, self.data_dir.as_deref())
            .map_err(|error| self.layers.blame(&error))
    }

    /// What they say of the secrets of `network`, which they name.
    ///
    /// # Errors
    ///
    /// If another secret is accepted and can't be read, or is none.
    pub fn secrets(&self, network: Network) -> Result<SecretSettings> {
        let accepted = accepted(self.layers.accept_secret_file(), &network);
        let bootstrap = parse_bootstrap(self.layers.options.bootstrap.as_deref())?;
        let inviters = bootstrap.iter().filter(|peer| invites(peer)).flat_map(PeerRef::addrs);
        Ok(SecretSettings {
            accepted: accepted.map_err(|error| self.layers.blame(&error))?.into_iter().collect(),
            operators: self.layers.secret_operators().map_err(|error| self.layers.blame(&error))?,
            inviters: inviters.map(|peer| peer.id).collect(),
            network,
        })
    }

    fn of(layers: Layers, network: Network) -> Result<Self> {
        let options = &layers.options;
        layers.tags(&network)?;
        layers.advertise()?;
        let data_dir = data_dir(options)?;
        check_tickets(
            &parse_bootstrap(options.bootstrap.as_deref())?,
            &network,
            layers.accept_secret_file(),
            data_dir.as_deref(),
        )?;
        let dht = dht(options.no_dht, options.dht_bootstrap.as_deref(), &network)?;
        ensure!(
            dht.is_some() || layers.dht_server().is_none(),
            "--dht-server has no DHT to serve: name one by --dht-bootstrap, or turn on the public one by --no-dht=false"
        );
        Ok(Self {
            data_dir,
            gossip: !options.no_gossip.unwrap_or(false),
            blobs: cfg!(feature = "blobs") && !options.no_blobs.unwrap_or(false),
            dht,
            mdns: mdns(options.no_mdns, options.bind),
            bootstrap_dns: bootstrap_dns(options.bootstrap_dns.as_deref())?,
            relay: relay(options.relay.clone(), options.no_relay, &network)?,
            bind: options.bind,
            announce_addrs: options.announce_addrs.unwrap_or_default(),
            announce_interval: announce_interval(options.announce_interval)?,
            http: options.http,
            http_host: http_host(options.http_host.as_deref())?,
            log_format: options.log_format.unwrap_or_default(),
            live: Live::new(options, &network)?,
            network,
            layers,
        })
    }

    /// The options that amount to these settings, those that weren't set too. Secrets are among them.
    pub fn in_force(&self) -> Options {
        Options {
            data_dir: self.data_dir.clone(),
            ephemeral: Some(self.data_dir.is_none()),
            name: self.live.name.clone(),
            topic: Some(self.network.topic().to_owned()),
            no_blobs: Some(!self.blobs),
            no_gossip: Some(!self.gossip),
            no_dht: Some(self.dht.is_none()),
            no_mdns: Some(!self.mdns),
            relay: Some(self.relay.clone()),
            no_relay: Some(self.relay == Relay::Disabled),
            announce_addrs: Some(self.announce_addrs),
            announce_interval: u32::try_from(self.announce_interval.as_secs()).ok(),
            log_format: Some(self.log_format),
            log_level: Some(self.live.log_level),
            ..self.layers.options.clone()
        }
    }

    /// The tags that the node has.
    pub fn tags(&self) -> Tags {
        self.layers.tags(&self.network).expect("they were checked")
    }

    /// Returns the settings that contain host names.
    #[doc(hidden)]
    pub fn hosts(&self) -> HostConfig {
        let bootstrap = bootstrap_list(self.layers.options.bootstrap.as_deref());
        HostConfig {
            advertise: self.layers.advertise().expect("validated on construction"),
            seeds: bootstrap.expect("validated on construction").seeds,
            default_port: self.bind.map(|addr| addr.port()).filter(|port| *port != 0),
            uses_system_dns: true,
        }
    }

    /// Where the value of an option comes from.
    pub fn origin(&self, key: &str) -> Origin {
        let options = &self.layers.options;
        let has_secret = options.topic_secret.is_some() || options.topic_secret_file.is_some();
        match (key, self.layers.origin(key)) {
            ("data-dir", Origin::Default) if is_set(STATE_DIRECTORY) => {
                Origin::Manager(STATE_DIRECTORY)
            }
            ("topic-secret", Origin::Default) if !has_secret && is_handed_over() => {
                Origin::Manager(CREDENTIALS_DIRECTORY)
            }
            ("topic-secret", Origin::Default) if !has_secret && self.network.is_private() => {
                self.origin_of_network()
            }
            ("topic", Origin::Default) if self.network.topic() != DEFAULT_TOPIC => {
                self.origin_of_network()
            }
            (_, origin) => origin,
        }
    }

    /// What is to be done about a secret in these settings that was replaced. Nothing, if only the data directory knows it.
    pub fn how_to_replace_secret(&self) -> Option<String> {
        let options = &self.layers.options;
        let todo = if options.topic_secret.is_some() {
            "--topic-secret still has the old one: put in what `id-cli secret show` prints"
        } else if options.topic_secret_file.is_some() {
            "--topic-secret-file still has the old one: write into it what `id-cli secret show` prints"
        } else if is_handed_over() {
            "the service manager still hands over the old one: give it what `id-cli secret show` prints"
        } else if self.origin_of_network() == Origin::Ticket {
            "--bootstrap still has an invitation with the old one: leave that out"
        } else {
            return None;
        };
        Some(self.layers.blame(&anyhow::anyhow!(todo)).to_string())
    }

    /// What has named the network, where no setting has.
    fn origin_of_network(&self) -> Origin {
        let bootstrap = parse_bootstrap(self.layers.options.bootstrap.as_deref());
        let is_invited = bootstrap.is_ok_and(|peers| peers.iter().any(invites));
        match &self.data_dir {
            Some(dir) if !is_invited => Origin::File(dir.join("network"), 1),
            _ => Origin::Ticket,
        }
    }

    /// The membership's knobs, with the lists as `access` says.
    pub fn membership(&self, access: AccessList) -> MembershipConfig {
        MembershipConfig {
            announce_interval: self.announce_interval,
            access,
            ..MembershipConfig::new(&self.network)
        }
    }
}

const STATE_DIRECTORY: &str = "STATE_DIRECTORY";

fn is_handed_over() -> bool {
    credential().is_ok_and(|file| file.is_some())
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

fn data_dir(options: &Options) -> Result<Option<PathBuf>> {
    if options.ephemeral.unwrap_or(false) {
        return Ok(None);
    }
    let dir = options.data_dir.clone().or_else(default_data_dir);
    dir.map(as_created).map(Some).context("no home directory: give a --data-dir, or --ephemeral")
}

fn announce_interval(secs: Option<u32>) -> Result<Duration> {
    let secs = secs.unwrap_or(30);
    let (min, max) = (INTERVAL_SECS.start(), INTERVAL_SECS.end());
    ensure!(INTERVAL_SECS.contains(&secs), "--announce-interval {secs}: {min} to {max} seconds");
    Ok(Duration::from_secs(secs.into()))
}

fn http_host(list: Option<&str>) -> Result<HostNames> {
    list.unwrap_or_default().parse().context("--http-host")
}

fn dht(
    no_dht: Option<bool>,
    bootstrap: Option<&str>,
    network: &Network,
) -> Result<Option<DhtBootstrap>> {
    Ok(match (no_dht, bootstrap) {
        (Some(true), Some(_)) => bail!("--no-dht and --dht-bootstrap exclude each other"),
        (_, Some(list)) => Some(DhtBootstrap::Private(host_ports(list)?)),
        (Some(true), None) => None,
        // A private network contacts no third party unless it is told to.
        (None, None) if network.is_private() || cfg!(not(feature = "dht")) => None,
        _ => Some(DhtBootstrap::Public),
    })
}

fn host_ports(list: &str) -> Result<Vec<String>> {
    let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
    let items: Vec<_> = items.map(str::to_owned).collect();
    let is_host_port = |item: &&String| match item.rsplit_once(':') {
        Some((host, port)) => !host.is_empty() && port.parse::<u16>().is_ok_and(|port| port > 0),
        None => false,
    };
    if let Some(wrong) = items.iter().find(|item| !is_host_port(item)) {
        bail!("--dht-bootstrap: `{wrong}` is no host:port");
    }
    ensure!(!items.is_empty(), "--dht-bootstrap: at least one host:port is expected");
    Ok(items)
}

/// Who listens only to this machine has nothing to tell the local network.
fn mdns(no_mdns: Option<bool>, bind: Option<SocketAddr>) -> bool {
    let is_loopback = bind.is_some_and(|addr| addr.ip().is_loopback());
    !no_mdns.unwrap_or(is_loopback)
}

fn bootstrap_dns(list: Option<&str>) -> Result<Vec<String>> {
    let names = list.map(parse_dns_names).transpose();
    let names = names.map_err(|why| anyhow::anyhow!("--bootstrap-dns: {why}"))?;
    Ok(names.unwrap_or_default())
}

fn relay(relay: Option<Relay>, no_relay: Option<bool>, network: &Network) -> Result<Relay> {
    let no_relay = no_relay.unwrap_or(false);
    Ok(match relay {
        Some(Relay::Disabled) => Relay::Disabled,
        Some(_) if no_relay => bail!("--relay and --no-relay exclude each other"),
        Some(relay) => relay,
        // A private network contacts no third party unless it is told to.
        None if no_relay || network.is_private() => Relay::Disabled,
        None => Relay::Default,
    })
}
