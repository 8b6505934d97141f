//! Resolves the layers into validated settings.

use std::{
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::{
    AccessList, DataDirError, DhtBootstrap, NodeConfig, Relay, SecretSettings,
    daemon::{
        check_name,
        data_dir::{last_network, pending_enrolment},
        parse_dns_names,
    },
    id_client::local::variables::CLI_DATA_DIR,
};
use id_proto::{
    DEFAULT_TOPIC, HostPort, Network, PeerRef, Seed, Tags, iroh_base::EndpointAddr,
    limits::INTERVAL_SECS, name_key,
};

use super::{
    access, bootstrap_list, check_admitted, check_paths,
    given::Given,
    http_address::{HostNames, Listen},
    layers::{Layers, Origin, STATE_DIRECTORY, dir_of_cli},
    log::{LogFormat, LogLevel},
    network::{
        CREDENTIALS_DIRECTORY, accepted, check_public_on_purpose, check_tickets, credential,
        invites, network,
    },
    options::Values,
    parse_bootstrap,
    saved::Saved,
    table::{Options, SETTINGS},
};

/// The effective, validated settings.
#[derive(Debug, Clone)]
pub struct Settings {
    /// `None` for an ephemeral node.
    pub data_dir: Option<PathBuf>,
    pub network: Network,
    pub name: Option<String>,
    pub bootstrap: Vec<EndpointAddr>,
    /// The bootstrap peers that are named by their host.
    pub seeds: Vec<Seed>,
    pub gossip: bool,
    pub dht: Option<DhtBootstrap>,
    pub blobs: bool,
    pub mdns: bool,
    pub bootstrap_dns: Vec<String>,
    pub relay: Relay,
    pub bind: Option<SocketAddr>,
    pub advertise: Vec<HostPort>,
    pub announce_interval: Duration,
    pub failure_timeout: Duration,
    /// The HTTP address. If `None`, the node listens on loopback, on the port of the previous run.
    pub http: Option<Listen>,
    pub http_host: HostNames,
    pub log_format: LogFormat,
    pub log_level: LogLevel,
    pub access: AccessList,
    /// The layers that these settings were resolved from.
    pub layers: Layers,
}

impl Settings {
    pub fn new(given: &Given) -> Result<Self> {
        let layers = read_layers(given)?;
        // `blame` would erase the type, by which an error of the data directory gets its hint.
        let blame = |error: anyhow::Error| match error.is::<DataDirError>() {
            true => error,
            false => layers.blame(&error),
        };
        let network = select_network(&layers).map_err(blame)?;
        let settings = Self::in_network(layers, network)?;
        settings.check_bootstrap()?;
        Ok(settings)
    }

    /// Resolves the settings again for a reload. Keeps `network`, and does not check the bootstrap
    /// peers against the access lists.
    pub fn again(given: &Given, network: Network) -> Result<Self> {
        Self::in_network(read_layers(given)?, network)
    }

    fn in_network(layers: Layers, network: Network) -> Result<Self> {
        let settings =
            Self::of_with_error_origin(layers.with_saved_for(Some(network.topic()))?, network)?;
        settings.check_tickets()?;
        Ok(settings)
    }

    /// Resolves the settings of a node that is about to enter a private network with a roster.
    /// `topic` is that of the network, if the node is in it already.
    ///
    /// # Errors
    ///
    /// Fails if a setting is invalid, or names a topic or secret.
    pub fn before_enrolment(given: &Given, topic: Option<&str>) -> Result<Self> {
        let layers = given.with_file()?;
        let options = &layers.options;
        let has_secret = options.topic_secret.is_some() || options.topic_secret_file.is_some();
        ensure!(
            options.topic.is_none() && !has_secret && !has_credential(),
            "`init` and `join` choose the topic and the secret: remove them from the settings"
        );
        check_paths(options)?;
        Self::of_with_error_origin(layers.with_saved_for(topic)?, placeholder_private_network()?)
    }

    /// Resolves the settings of a stopped node as they would be with `saved`.
    ///
    /// # Errors
    ///
    /// Fails if the node could not start with them, or if a higher layer hides an invalid value.
    pub fn with_saved(given: &Given, saved: &Saved) -> Result<Self> {
        let (layers, dir) = (read_layers(given)?, saved.data_dir());
        // If the settings select no network, fall back to the last one. The missing secret may be a
        // credential that only the service receives.
        let network = match select_network(&layers) {
            Ok(network) => Some(network),
            Err(_) if pending_enrolment(dir).is_some() => None,
            Err(error) => match last_network(dir)? {
                Some(last) => Some(last.network()?),
                None => return Err(layers.blame(&error)),
            },
        };
        let is_known = network.is_some();
        let network = network.map_or_else(placeholder_private_network, Ok)?;
        let on_top =
            Self::of_with_error_origin(layers.clone().with_saved_on_top(saved), network.clone())?;
        on_top.layers.secret_operators().map_err(|error| on_top.layers.blame(&error))?;
        if is_known && saved.document().layer.bootstrap.is_some() {
            on_top.check_tickets()?;
        }
        let settings = Self::of_with_error_origin(layers.with_saved(saved)?, network)?;
        settings.check_bootstrap().map(|()| settings)
    }

    /// Returns the data directory, even if other settings are invalid.
    pub fn data_dir_of(given: &Given) -> Option<PathBuf> {
        match given.with_file() {
            Ok(layers) => layers.data_dir().ok()?,
            Err(_) => given.args.options.data_dir.clone(),
        }
    }

    /// Checks that a start would not enter the public network by accident.
    ///
    /// # Errors
    ///
    /// Fails if the node has no network yet, and its configuration file sets something but no
    /// network, or its list of bootstrap peers is empty.
    pub fn check_public_on_purpose(&self) -> Result<()> {
        check_public_on_purpose(&self.layers, &self.network, self.data_dir.as_deref())
    }

    fn check_tickets(&self) -> Result<()> {
        let peers = parse_bootstrap(self.layers.options.bootstrap.as_deref())?;
        let accepted = self.layers.accept_secret_file();
        check_tickets(&peers, &self.network, accepted, self.data_dir.as_deref())
            .map_err(|error| self.layers.blame(&error))
    }

    fn check_bootstrap(&self) -> Result<()> {
        let bootstrap = bootstrap_list(self.layers.options.bootstrap.as_deref())?;
        check_admitted(&bootstrap, &self.access).map_err(|error| self.layers.blame(&error))
    }

    /// Returns the network that a restart would join. It differs if the secret file has changed.
    ///
    /// # Errors
    ///
    /// Fails if the node could not restart with these settings.
    pub fn next_network(&self) -> Result<Network> {
        let options = &self.layers.options;
        let bootstrap = parse_bootstrap(options.bootstrap.as_deref())?;
        network(options, self.layers.accept_secret_file(), &bootstrap, self.data_dir.as_deref())
            .map_err(|error| self.layers.blame(&error))
    }

    /// Returns the secret rotation settings for `network`.
    ///
    /// # Errors
    ///
    /// Fails if the accepted secret is unreadable or invalid, or an operator id is invalid.
    pub fn secrets(&self, network: Network) -> Result<SecretSettings> {
        let accepted = accepted(self.layers.accept_secret_file(), &network);
        let bootstrap = parse_bootstrap(self.layers.options.bootstrap.as_deref())?;
        let inviters = bootstrap.iter().filter(|peer| invites(peer)).flat_map(PeerRef::addrs);
        Ok(SecretSettings {
            accepted: accepted.map_err(|error| self.layers.blame(&error))?.into_iter().collect(),
            operators: self.layers.secret_operators().map_err(|error| self.layers.blame(&error))?,
            inviters: inviters.map(|peer| peer.id).collect(),
            rekey_notice: (!self.layers.options.keep_secret())
                .then_some(SecretSettings::REKEY_NOTICE),
            network,
        })
    }

    /// Like [`Self::of`], but an error names the variable or the line that caused it.
    fn of_with_error_origin(layers: Layers, network: Network) -> Result<Self> {
        Self::of(layers.clone(), network).map_err(|error| layers.blame(&error))
    }

    fn of(layers: Layers, network: Network) -> Result<Self> {
        let options = &layers.options;
        layers.services(&network)?;
        let advertise = layers.advertise()?;
        ensure!(
            layers.listen_port().and(options.bind).is_none(),
            "--listen-port cannot be used with --bind"
        );
        layers.relay_rate(&network)?;
        let failure_timeout = layers.failure_timeout()?;
        let data_dir = layers.data_dir()?;
        // A private network contacts no third party by default.
        let uses_third_parties = !network.is_private() || layers.options.internet();
        let dht = dht(options.no_dht, options.dht_bootstrap.as_deref(), uses_third_parties)?;
        ensure!(
            dht.is_some() || layers.dht_server().is_none(),
            "--dht-server requires a DHT: set --dht-bootstrap, or --no-dht=false for the public one"
        );
        let bootstrap_dns = bootstrap_dns(options.bootstrap_dns.as_deref())?;
        let relay = relay(options.relay.clone(), options.no_relay, uses_third_parties)?;
        let announce_interval = announce_interval(options.announce_interval())?;
        let http_host = http_host(options.http_host.as_deref())?;
        let bootstrap = bootstrap_list(options.bootstrap.as_deref())?;
        Ok(Self {
            access: access::read(options, &|key, file| layers.open(key, file))?,
            name: name(options.name.clone(), &network)?,
            bootstrap: bootstrap.peers.iter().flat_map(PeerRef::addrs).cloned().collect(),
            seeds: bootstrap.seeds,
            gossip: !options.no_gossip.unwrap_or(false),
            blobs: cfg!(feature = "blobs") && !options.no_blobs.unwrap_or(false),
            mdns: mdns(options.no_mdns, options.bind),
            bind: options.bind,
            http: options.http,
            log_format: options.log_format(),
            log_level: options.log_level(),
            data_dir,
            dht,
            bootstrap_dns,
            relay,
            advertise,
            announce_interval,
            failure_timeout,
            http_host,
            network,
            layers,
        })
    }

    /// Returns the options, with the defaults that depend on other settings filled in. The result
    /// includes secrets.
    pub fn in_force(&self) -> Options {
        Options {
            data_dir: self.data_dir.clone(),
            ephemeral: Some(self.data_dir.is_none()),
            name: self.name.clone(),
            topic: Some(self.network.topic().to_owned()),
            no_blobs: Some(!self.blobs),
            no_gossip: Some(!self.gossip),
            no_dht: Some(self.dht.is_none()),
            no_mdns: Some(!self.mdns),
            relay: Some(self.relay.clone()),
            no_relay: Some(self.relay == Relay::Disabled && !self.uses_hubs()),
            ..self.layers.options.clone()
        }
    }

    /// Returns all settings by key, with defaults filled in. If `base` is given, paths are absolute
    /// and start there. The result includes the secret.
    pub fn values(&self, base: Option<&Path>) -> Values {
        let layer = self.in_force().or(&Options::defaults());
        base.into_iter().fold(layer, Options::anchored).values()
    }

    /// Returns a warning for each value that is set, but has no effect because of another value.
    pub fn hidden(&self) -> Vec<String> {
        self.layers.hidden(&self.network)
    }

    /// Returns a sentence for each value of `old` that these settings have removed or replaced.
    pub fn losses_since(&self, old: &Self) -> Vec<String> {
        self.layers.losses_since(&old.layers, &self.network)
    }

    /// Returns the configured tags.
    pub fn tags(&self) -> Tags {
        self.layers.tags(&self.network).expect("validated on construction")
    }

    /// Returns the services, with the configured tags.
    pub fn services(&self) -> crate::service::Config {
        self.layers.services(&self.network).expect("validated on construction")
    }

    /// Returns whether the node uses the hubs of its network. It does if the network is private,
    /// and the settings neither name a relay nor forbid relays. [`Self::in_force`] encodes this
    /// case as `relay = "disabled"` with `no-relay = false`.
    pub fn uses_hubs(&self) -> bool {
        let Options { relay, no_relay, .. } = &self.layers.options;
        let is_forbidden = no_relay.unwrap_or(relay.is_some());
        self.network.is_private() && self.relay == Relay::Disabled && !is_forbidden
    }

    /// Returns the megabits per second that are relayed for each sender, if the node is a hub.
    pub fn relay_rate(&self) -> Option<std::num::NonZeroU32> {
        self.layers.relay_rate(&self.network).expect("validated on construction")
    }

    /// Returns the UDP port, unless the node takes a free one.
    pub(super) fn fixed_port(&self) -> Option<u16> {
        self.bind.map(|addr| addr.port()).filter(|port| *port != 0).or(self.layers.listen_port())
    }

    /// Returns the origin of an option's effective value.
    pub fn origin(&self, key: &str) -> Origin {
        let options = &self.layers.options;
        let has_secret = options.topic_secret.is_some() || options.topic_secret_file.is_some();
        match (key, self.layers.origin(key)) {
            ("data-dir", Origin::Default) if is_set(STATE_DIRECTORY) => {
                Origin::Manager(STATE_DIRECTORY)
            }
            ("data-dir", Origin::Default) if dir_of_cli().is_some() => {
                Origin::Variable(CLI_DATA_DIR.to_owned())
            }
            ("topic-secret", Origin::Default) if !has_secret && has_credential() => {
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

    /// Returns advice for updating a configured secret that was rotated out, or `None` if only the
    /// data directory stores it.
    pub fn how_to_replace_secret(&self) -> Option<String> {
        let options = &self.layers.options;
        let todo = if options.topic_secret.is_some() {
            "--topic-secret still has the old one: set it to the output of `id-cli secret show`"
        } else if options.topic_secret_file.is_some() {
            "--topic-secret-file still has the old one: replace its content with the output of `id-cli secret show`"
        } else if has_credential() {
            "the topic-secret credential still has the old one: replace it with the output of `id-cli secret show`"
        } else if self.origin_of_network() == Origin::Ticket {
            "--bootstrap still has a ticket with the old one: remove that ticket"
        } else {
            return None;
        };
        Some(self.layers.blame(&anyhow::anyhow!(todo)).to_string())
    }

    /// Returns the origin of a network that no option names.
    fn origin_of_network(&self) -> Origin {
        let bootstrap = parse_bootstrap(self.layers.options.bootstrap.as_deref());
        let is_invited = bootstrap.is_ok_and(|peers| peers.iter().any(invites));
        match &self.data_dir {
            Some(dir) if !is_invited => Origin::File(dir.join("network"), 1),
            _ => Origin::Ticket,
        }
    }

    /// Returns the library's configuration. The caller adds the data directory, the blob store, the
    /// [access lists](Self::access_with_keys) and the tags, which include those of the services.
    pub fn node_config(&self) -> NodeConfig {
        let mut config =
            NodeConfig { uses_system_dns: true, ..NodeConfig::new(self.network.clone()) };
        config.membership.agent = format!("id-node/{}", crate::VERSION);
        self.configure(&mut config, |_| true);
        config
    }

    /// Writes the settings whose keys `selects` accepts into `config`.
    pub fn configure(&self, config: &mut NodeConfig, selects: impl Fn(&str) -> bool) {
        for set in SETTINGS.iter().filter(|it| selects(it.key)).filter_map(|it| it.traits.sets) {
            set(self, config);
        }
    }
}

fn has_credential() -> bool {
    credential().is_ok_and(|file| file.is_some())
}

fn is_set(variable: &str) -> bool {
    std::env::var_os(variable).is_some_and(|value| !value.is_empty())
}

/// Reads the layers that take precedence over the saved settings. If the configuration file is a
/// copy of saved settings, its topic is ignored so that the node stays in its private network,
/// unless the settings provide a secret.
fn read_layers(given: &Given) -> Result<Layers> {
    let layers = given.with_file()?;
    let Options { topic_secret, topic_secret_file, .. } = &layers.options;
    let has_secret = topic_secret.is_some() || topic_secret_file.is_some() || has_credential();
    let last = layers.data_dir().ok().flatten().and_then(|dir| last_network(&dir).ok()?);
    let is_private = last.and_then(|it| it.network().ok()).is_some_and(|it| it.is_private());
    Ok(if is_private && !has_secret { layers.without_saved_topic() } else { layers })
}

/// Returns the network that the layers select. Saved settings have no part in that.
fn select_network(layers: &Layers) -> Result<Network> {
    let options = &layers.options;
    check_paths(options)?;
    let bootstrap = parse_bootstrap(options.bootstrap.as_deref())?;
    network(options, layers.accept_secret_file(), &bootstrap, layers.data_dir()?.as_deref())
}

/// Returns a placeholder network with a random secret. It makes the defaults of a private network
/// apply, and no other node is in it.
fn placeholder_private_network() -> Result<Network> {
    Ok(Network::derive("none yet", &format!("{:032x}", rand::random::<u128>()))?)
}

/// Returns the name to announce; an empty one means none. The default is the host name, but only on
/// a private network, so that strangers don't learn it.
fn name(name: Option<String>, network: &Network) -> Result<Option<String>> {
    let Some(name) = name else { return Ok(machine_name().filter(|_| network.is_private())) };
    if name.is_empty() {
        return Ok(None);
    }
    check_name(&name).map_err(|why| anyhow::anyhow!("--name: {why}"))?;
    Ok(Some(name))
}

fn machine_name() -> Option<String> {
    let name = gethostname::gethostname().into_string().ok()?;
    Some(name).filter(|name| check_name(name).is_ok() && !is_placeholder(name))
}

/// Returns whether `host_name` is that of a machine that has not been named.
fn is_placeholder(host_name: &str) -> bool {
    const PLACEHOLDERS: [&str; 5] =
        ["localhost", "localhost4", "localhost6", "ip6-localhost", "(none)"];
    name_key(host_name).split('.').next().is_some_and(|label| PLACEHOLDERS.contains(&label))
}

fn announce_interval(secs: u32) -> Result<Duration> {
    let (min, max) = (INTERVAL_SECS.start(), INTERVAL_SECS.end());
    ensure!(
        INTERVAL_SECS.contains(&secs),
        "--announce-interval: invalid interval {secs}: expected {min} to {max} seconds"
    );
    Ok(Duration::from_secs(secs.into()))
}

fn http_host(list: Option<&str>) -> Result<HostNames> {
    list.unwrap_or_default().parse().context("--http-host")
}

fn dht(
    no_dht: Option<bool>,
    bootstrap: Option<&str>,
    uses_third_parties: bool,
) -> Result<Option<DhtBootstrap>> {
    Ok(match (no_dht, bootstrap) {
        (Some(true), Some(_)) => bail!("--no-dht cannot be used with --dht-bootstrap"),
        (_, Some(list)) => Some(DhtBootstrap::Private(host_ports(list)?)),
        (Some(true), None) => None,
        (None, None) if !uses_third_parties || cfg!(not(feature = "dht")) => None,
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
        bail!("--dht-bootstrap: invalid address {wrong:?}: expected host:port");
    }
    ensure!(!items.is_empty(), "--dht-bootstrap: expected at least one host:port");
    Ok(items)
}

/// Returns whether to use mDNS. A node bound to loopback has no address to announce on the LAN.
fn mdns(no_mdns: Option<bool>, bind: Option<SocketAddr>) -> bool {
    let is_loopback = bind.is_some_and(|addr| addr.ip().is_loopback());
    !no_mdns.unwrap_or(is_loopback)
}

fn bootstrap_dns(list: Option<&str>) -> Result<Vec<String>> {
    let names = list.map(parse_dns_names).transpose();
    let names = names.map_err(|why| anyhow::anyhow!("--bootstrap-dns: {why}"))?;
    Ok(names.unwrap_or_default())
}

fn relay(relay: Option<Relay>, no_relay: Option<bool>, uses_third_parties: bool) -> Result<Relay> {
    let no_relay = no_relay.unwrap_or(false);
    Ok(match relay {
        Some(Relay::Disabled) => Relay::Disabled,
        Some(_) if no_relay => bail!("--relay cannot be used with --no-relay"),
        Some(relay) => relay,
        None if no_relay || !uses_third_parties => Relay::Disabled,
        None => Relay::Default,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(flags: &str) -> Settings {
        let line = format!("id-node --ephemeral --topic lab --topic-secret s {flags}");
        Settings::new(&Given::of(line.split_whitespace().map(Into::into))).unwrap()
    }

    #[test]
    fn placeholders_are_told_from_host_names() {
        for name in ["localhost", "LocalHost.localdomain", "localhost6.localdomain6", "(none)"] {
            assert!(is_placeholder(name), "{name}");
        }
        for name in ["attic", "attic.localdomain", "localhost-2"] {
            assert!(!is_placeholder(name), "{name}");
        }
    }

    #[test]
    fn defaults_are_those_of_the_library() {
        let ours = settings("").node_config();
        let library = NodeConfig::new(ours.network.clone());
        let defaults = |it: &NodeConfig| {
            (
                it.remember_gone,
                it.failure_timeout,
                it.membership.announce_interval,
                it.announce_addrs,
            )
        };
        assert_eq!(defaults(&ours), defaults(&library));
    }

    #[test]
    fn only_selected_settings_are_written() {
        let new = settings("--name oak --remember-gone 1 --listen-port 7 --bootstrap a.example");
        let mut config = settings("--name ash").node_config();
        new.configure(&mut config, |key| key == "remember-gone");
        assert_eq!(config.remember_gone, Duration::from_secs(3600));
        assert_eq!((config.name.as_deref(), config.default_port), (Some("ash"), None));

        let config = new.node_config();
        assert_eq!((config.name.as_deref(), config.default_port), (Some("oak"), Some(7)));
        assert_eq!(config.seeds, ["a.example".parse().unwrap()]);
    }
}
