//! The table of settings. Flags, variables, the keys of the files, `config show`, the library's
//! configuration and reloads follow from it.
//!
//! An entry has the help, the key, the field of [`Options`], the [`Kind`], the default if it is
//! constant, and the [`Traits`] that differ from the usual ones. [`super::Settings`] validates
//! values against each other, and chooses the defaults that depend on the network.

use std::{
    net::{SocketAddr, SocketAddrV4},
    num::NonZeroU16,
    path::Path,
};

use clap::{Arg, ArgMatches};
use id_discovery::{AnnounceAddrs, NodeConfig, Relay};
use id_proto::limits::{DEFAULT_FAILURE_TIMEOUT, DEFAULT_INTERVAL_SECS, DEFAULT_REMEMBER_GONE};
use serde_json::Value;

use super::{
    http_address::Listen,
    items::{Item, Shape},
    kinds::{
        FilePath, Formats, Hours, InvalidValue, Kind, Levels, List, Number, Parsed, Peers,
        Repeatable, Seconds, Secret, Switch, Text, Time, TomlValue,
    },
    log::{LogFormat, LogLevel},
    resolved::Settings,
    service_list::ServiceList,
    tags::TagList,
};

/// A setting, with the operations on its field of [`Options`].
pub(super) struct Setting {
    pub(super) key: &'static str,
    /// The name of the field, which is also clap's id.
    pub(super) id: &'static str,
    pub(super) help: &'static [&'static str],
    pub(super) traits: Traits,
    pub(super) configure: fn(Arg) -> Arg,
    pub(super) read_matches: fn(&mut Options, &ArgMatches),
    pub(super) read_toml: fn(&mut Options, TomlValue<'_>) -> Result<(), InvalidValue>,
    pub(super) is_set: fn(&Options) -> bool,
    /// Copies the value, or its absence, from the second layer.
    pub(super) copy: fn(&mut Options, &Options),
    pub(super) anchor: fn(&mut Options, &Path),
    pub(super) to_json: fn(&Options) -> Value,
    pub(super) to_saved: fn(&Options) -> anyhow::Result<Value>,
    pub(super) shape: Shape,
    pub(super) items: fn(&Options) -> anyhow::Result<Vec<Item>>,
    /// Replaces the items of a list or a map. Without any, the setting is unset.
    pub(super) set_items: fn(&mut Options, &[Item]),
    pub(super) merge: fn(Option<&Item>, &Item, &Item) -> Item,
    pub(super) redact: fn(&Item) -> String,
}

pub(super) struct Traits {
    pub(super) value_name: Option<&'static str>,
    pub(super) heading: Option<&'static str>,
    /// Whether `-h` lists it.
    pub(super) is_common: bool,
    /// Whether `id-cli doctor` takes it. `id-node --help` lists these first.
    pub(super) is_diagnosed: bool,
    /// Whether a running node applies a change.
    pub(super) reloads: bool,
    /// Writes the value into the library's configuration, at the start and on a reload.
    pub(super) sets: Option<fn(&Settings, &mut NodeConfig)>,
    pub(super) saved: SavedBy,
    /// The key of the switch or alternative setting that disables this one. Layers merge the two as
    /// if they were one setting.
    pub(super) disabled_by: Option<&'static str>,
    /// The name that has replaced the key. The key stays valid, and `config show` keeps it.
    pub(super) renamed: Option<&'static str>,
}

/// The commands that save a setting in the data directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SavedBy {
    /// `init`, `join` and `config set`.
    All,
    /// Only `config set`. As a flag of `init` or `join`, the setting controls that command's output
    /// and is not saved.
    ConfigSet,
    /// No command, because the setting selects the data directory or the network, or concerns a
    /// secret.
    None,
}

impl Traits {
    const USUAL: Self = Self {
        value_name: None,
        heading: None,
        is_common: false,
        is_diagnosed: false,
        reloads: false,
        sets: None,
        saved: SavedBy::All,
        disabled_by: None,
        renamed: None,
    };

    const fn value(self, name: &'static str) -> Self {
        Self { value_name: Some(name), ..self }
    }

    const fn under(self, heading: &'static str) -> Self {
        Self { heading: Some(heading), ..self }
    }

    const fn common(self) -> Self {
        Self { is_common: true, ..self }
    }

    const fn diagnosed(self) -> Self {
        Self { is_diagnosed: true, ..self }
    }

    const fn sets(self, set: fn(&Settings, &mut NodeConfig)) -> Self {
        Self { sets: Some(set), ..self }
    }

    const fn reloads(self) -> Self {
        Self { reloads: true, ..self }
    }

    const fn saved_by(self, saved: SavedBy) -> Self {
        Self { saved, ..self }
    }

    const fn renamed(self, name: &'static str) -> Self {
        Self { renamed: Some(name), ..self }
    }

    const fn disabled_by(self, switch: &'static str) -> Self {
        Self { disabled_by: Some(switch), ..self }
    }
}

macro_rules! table {
    ($(
        $(#[doc = $help:literal])+
        $key:literal => $field:ident: $kind:ty $(= $default:expr)? $(, $trait:ident($($arg:expr)?))*;
    )+) => {
        /// The values that one layer sets, or several merged ones. Each field is named like its flag.
        #[derive(Clone, Default)]
        #[allow(private_interfaces, reason = "other crates read only the fields of plain types")]
        pub struct Options {
            $(pub $field: Option<<$kind as Kind>::Value>,)+
        }

        impl Options {
            /// Returns the constant defaults.
            pub(super) fn defaults() -> Self {
                Self { $($($field: Some($default),)?)+ ..Self::default() }
            }

            $($(
                pub(super) fn $field(&self) -> <$kind as Kind>::Value {
                    self.$field.clone().unwrap_or_else(|| $default)
                }
            )?)+
        }

        pub(super) static SETTINGS: &[Setting] = &[$(Setting {
            key: $key,
            id: stringify!($field),
            help: &[$($help),+],
            traits: Traits::USUAL$(.$trait($($arg)?))*,
            configure: <$kind>::configure,
            read_matches: |it, from| it.$field = <$kind>::from_matches(from, stringify!($field)),
            read_toml: |it, from| <$kind>::from_toml(from).map(|value| it.$field = Some(value)),
            is_set: |it| it.$field.is_some(),
            copy: |it, from| it.$field.clone_from(&from.$field),
            anchor: |it, base| it.$field.iter_mut().for_each(|it| <$kind>::anchor(it, base)),
            to_json: |it| it.$field.as_ref().map_or(Value::Null, <$kind>::to_json),
            to_saved: |it| it.$field.as_ref().map_or(Ok(Value::Null), <$kind>::to_saved),
            shape: <$kind>::SHAPE,
            items: |it| it.$field.as_ref().map_or(Ok(Vec::new()), <$kind>::items),
            set_items: |it, all| it.$field = all.first().and_then(|_| <$kind>::from_items(all)),
            merge: <$kind>::merge,
            redact: <$kind>::redact,
        },)+];
    };
}

const NETWORK: &str = "Network";
const DISCOVERY: &str = "Discovery";
const CONNECTIONS: &str = "Connections";
const ACCESS: &str = "Access control";
const SERVICES: &str = "Services";
const MONITORING: &str = "Monitoring";

table! {
    /// Directory for the node's identity and state
    /// [default: $STATE_DIRECTORY, else the user's data directory]
    /// ID_DATA_DIR selects it for id-cli too, and takes precedence over ID_NODE_DATA_DIR.
    "data-dir" => data_dir: FilePath, value("DIR"), common(), saved_by(SavedBy::None), diagnosed();

    /// Store nothing on disk; use a new identity at every start
    "ephemeral" => ephemeral: Switch, saved_by(SavedBy::None), diagnosed();

    /// Name shown to peers
    /// [default: the host name on a private network, none on the public one]
    "name" => name: Text, value("NAME"), common(), reloads(), diagnosed(),
        sets(|it, config| config.name.clone_from(&it.name));

    /// Tag shown to peers, such as role=db; repeatable
    /// `id-cli peers --tag` filters by it.
    "tag" => tag: TagList, value("KEY=VALUE"), common(), reloads();

    /// Don't store or serve blobs; those on disk stay there
    "no-blobs" => no_blobs: Switch, diagnosed();

    /// Topic of the network
    /// [default: the one in a ticket, else id-peer-discovery-v1]
    "topic" => topic: Text, value("NAME"), under(NETWORK), saved_by(SavedBy::None), diagnosed();

    /// Secret of a private network
    /// Other users of this machine can read command lines: prefer --topic-secret-file.
    "topic-secret" => topic_secret: Secret,
        value("SECRET"), under(NETWORK), reloads(), saved_by(SavedBy::None), diagnosed();

    /// Read the secret of a private network from this file
    /// [default: $CREDENTIALS_DIRECTORY/topic-secret]
    "topic-secret-file" => topic_secret_file: FilePath,
        value("FILE"), under(NETWORK), reloads(), saved_by(SavedBy::None), diagnosed();

    /// Also accept the topic secret in this file, during a secret rotation
    "accept-secret-file" => accept_secret_file: FilePath,
        value("FILE"), under(NETWORK), reloads(), saved_by(SavedBy::None);

    /// Join through these hosts, node ids or tickets
    /// Each is `[id@]host:port`, `id@ip:port[,ip:port]`, a node id or a ticket.
    "bootstrap" => bootstrap: Peers, value("PEER,…"), under(DISCOVERY), common(), reloads(),
        diagnosed(),
        sets(|it, config| (config.bootstrap, config.seeds) = (it.bootstrap.clone(), it.seeds.clone()));

    /// Join through the records of these DNS names
    /// Uses TXT, else SRV, else A and AAAA records; with a port, A and AAAA only.
    "bootstrap-dns" => bootstrap_dns: List, value("NAME[:PORT],…"), under(DISCOVERY), diagnosed(),
        sets(|it, config| config.bootstrap_dns.clone_from(&it.bootstrap_dns));

    /// Meet peers across the internet, by the mainline DHT and n0's relays
    /// A private network otherwise contacts no third party. Its DHT records are encrypted, and only members can find them.
    "internet" => internet: Switch = false, under(DISCOVERY);

    /// Don't take part in gossip
    "no-gossip" => no_gossip: Switch, under(DISCOVERY), diagnosed(),
        sets(|it, config| config.gossip = it.gossip);

    /// Don't find peers through the mainline DHT
    /// [default: false on the public network; true on a private one without --internet or --dht-bootstrap]
    "no-dht" => no_dht: Switch, under(DISCOVERY), common(), diagnosed(),
        sets(|it, config| config.dht.clone_from(&it.dht));

    /// Use a private DHT with these bootstrap nodes instead of the public one
    "dht-bootstrap" => dht_bootstrap: List,
        value("HOST:PORT,…"), under(DISCOVERY), disabled_by("no-dht"), diagnosed();

    /// Also run a DHT server node at this address [default: off]
    "dht-server" => dht_server: Parsed<SocketAddrV4>, value("IP:PORT"), under(DISCOVERY);

    /// Don't use mDNS on the local network
    /// [default: false; true if --bind is a loopback address]
    "no-mdns" => no_mdns: Switch, under(DISCOVERY), diagnosed(),
        sets(|it, config| config.mdns = it.mdns);

    /// Addresses to announce: auto, all, relay or none
    "announce-addrs" => announce_addrs: Parsed<AnnounceAddrs> = AnnounceAddrs::default(),
        value("WHICH"), under(DISCOVERY), diagnosed(),
        sets(|it, config| config.announce_addrs = it.layers.options.announce_addrs());

    /// Time between announcements; a bare number means seconds
    /// Peers probe a node that is silent for four intervals.
    "announce-interval" => announce_interval: Seconds = DEFAULT_INTERVAL_SECS,
        value("TIME"), under(DISCOVERY),
        diagnosed(),
        sets(|it, config| config.membership.announce_interval = it.announce_interval);

    /// Relay servers: disabled, default, or up to 4 URLs
    /// `disabled` contacts no third party; `default` uses n0's relays and lookup services.
    /// [default: default; on a private network without --internet, only its hubs]
    "relay" => relay: Parsed<Relay>,
        value("MODE|URL,…"), under(CONNECTIONS), common(), disabled_by("no-relay"), diagnosed(),
        sets(|it, config| config.relays = it.relay.urls());

    /// Use no relay and no hub; same as --relay disabled
    "no-relay" => no_relay: Switch, under(CONNECTIONS), diagnosed();

    /// Be a hub: relay for members behind NAT, on the TCP port with the UDP port's number
    /// Needs a private network. `init` turns it on.
    "serve-relay" => serve_relay: Switch = false, under(CONNECTIONS);

    /// Megabits per second that a hub relays for each sender
    "relay-rate" => relay_rate: Number<u32> = 2000, value("MBIT"), under(CONNECTIONS);

    /// Listen on this UDP port, for IPv4 and IPv6
    /// [default: a free port]
    "listen-port" => listen_port: Number<NonZeroU16>, value("PORT"), under(CONNECTIONS), common(), disabled_by("bind"),
        sets(|it, config| config.default_port = it.fixed_port());

    /// Listen on this UDP address only, in place of --listen-port
    /// [default: all addresses, on a free port]
    "bind" => bind: Parsed<SocketAddr>, value("ADDR:PORT"), under(CONNECTIONS), diagnosed();

    /// Addresses at which peers reach this node; announced first
    /// For a published container port or a cloud's public IP. The port defaults to the bound one.
    "advertise" => advertise: Repeatable, value("HOST[:PORT],…"), under(CONNECTIONS), common(),
        sets(|it, config| config.advertise.clone_from(&it.advertise));

    /// Dial private addresses by the default route even if this machine's address is public
    /// For a campus that routes them. Hosting providers take such packets for a scan.
    "dial-private" => dial_private: Switch = false, under(CONNECTIONS), diagnosed(),
        sets(|it, config| config.dial_private = it.layers.options.dial_private());

    /// Block these node ids: refuse their connections and announcements, don't dial or list them
    "deny" => deny: List, value("NODE,…"), under(ACCESS), reloads(), diagnosed();

    /// Block the node ids in this file: one per line, `#` starts a comment; reloaded on SIGHUP
    "deny-file" => deny_file: FilePath, value("FILE"), under(ACCESS), reloads(), diagnosed();

    /// Allow only these node ids; --deny takes precedence
    "allow" => allow: List, value("NODE,…"), under(ACCESS), reloads(), diagnosed();

    /// Allow only the node ids in this file and in --allow; same format as --deny-file
    "allow-file" => allow_file: FilePath, value("FILE"), under(ACCESS), reloads(), diagnosed();

    /// Let these node ids import peers into this node (id-cli peers --discover-to)
    /// Users who can read the data directory always can.
    "operator" => operator: List, renamed("admin"), value("NODE,…"), under(ACCESS), reloads(),
        diagnosed();

    /// Let these node ids store blobs here and change blob names (id-cli put, rm, mv, cp)
    /// Node ids in --admin and users who can read the data directory always can.
    "allow-write" => allow_write: List, value("NODE,…"), under(ACCESS), reloads(), diagnosed();

    /// Let these node ids rotate the topic secret (id-cli secret)
    "secret-operator" => secret_operator: List, value("NODE,…"), under(ACCESS), reloads();

    /// Don't replace the secret when a former member holds it
    /// Otherwise an operator's node does so a day after its warning, which cuts off clients that have only a ticket. Set it on every operator.
    "keep-secret" => keep_secret: Switch = false, under(ACCESS), reloads();

    /// Offer a TCP port to members, such as web=8080; repeatable
    /// Options follow after commas, as in web=8080,check=/healthz: check=tcp|none|/PATH (default tcp), interval=TIME (5s), timeout=TIME (2s), fall=N and rise=N (2; the failed or passed checks in a row that change the health), allow=MEMBER|@INVITATION|* (repeatable; the roster's members; * is any holder of the secret), forward=false (only list it). An HTTP check also takes status=CODE[-CODE] (repeatable; 200-299), host=NAME and tls=true. Needs a private network.
    "service" => service: ServiceList, value("NAME=PORT"), under(SERVICES), common(), reloads();

    /// Let local users with these keys connect to services as this member (id-cli --key)
    "service-user" => service_user: List, value("ID,…"), under(SERVICES), reloads();

    /// Serve DNS for members and services at this address, such as 127.0.0.1:8600 [default: off]
    "dns" => dns: Parsed<SocketAddr>, value("IP:PORT"), under(SERVICES);

    /// Serve the peers page, JSON, metrics and health checks here
    /// There is no authentication: every client that can connect can read them.
    /// [default: 127.0.0.1, on a free port that is kept across restarts]
    "http" => http: Parsed<Listen>, value("ADDR:PORT|off"), under(MONITORING), diagnosed();

    /// Accept HTTP requests for these host names, besides IP addresses and localhost
    "http-host" => http_host: List, value("NAME,…"), under(MONITORING), diagnosed();

    /// Time after which an unresponsive node is reported lost, 1s to 10m
    /// Two nodes treat each other by the longer of their values. Packet loss, delays and simultaneous failures extend the wait.
    "failure-timeout" => failure_timeout: Time = Time::format(DEFAULT_FAILURE_TIMEOUT),
        value("TIME"), under(MONITORING), reloads(),
        sets(|it, config| config.failure_timeout = it.failure_timeout);

    /// Time for which gone peers stay listed; a bare number means hours, and 0 forgets them at once
    "remember-gone" => remember_gone: Hours = DEFAULT_REMEMBER_GONE,
        value("TIME"), under(MONITORING), reloads(),
        sets(|it, config| config.remember_gone = it.layers.options.remember_gone());

    /// Log format; `auto` is text, coloured on a terminal
    "log-format" => log_format: Formats = LogFormat::default(),
        value("FORMAT"), under(MONITORING), saved_by(SavedBy::ConfigSet), diagnosed();

    /// Log level; `all` includes the network stack. RUST_LOG takes precedence
    /// In a private network, `warn` also logs each member that joins, leaves or is lost.
    "log-level" => log_level: Levels = LogLevel::default(),
        value("LEVEL"), under(MONITORING), reloads(), saved_by(SavedBy::ConfigSet), diagnosed();
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeSet, fs};

    use super::*;

    fn keys(selects: impl Fn(&Traits) -> bool) -> BTreeSet<String> {
        SETTINGS.iter().filter(|it| selects(&it.traits)).map(|it| it.name().to_owned()).collect()
    }

    fn read(file: &str) -> String {
        fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)).unwrap()
    }

    /// Returns the quoted words in the first column of the manual's table with this header.
    fn documented(header: &str) -> BTreeSet<String> {
        let page = read("docs/reference/configuration.md");
        let rows = page.lines().skip_while(|it| *it != header).take_while(|it| !it.is_empty());
        let cells = rows.skip(2).filter_map(|row| row.split('|').nth(1));
        cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).map(str::to_owned).collect()
    }

    #[test]
    fn fields_are_named_like_keys() {
        for setting in SETTINGS {
            assert_eq!(setting.id.replace('_', "-"), setting.key);
        }
    }

    #[test]
    fn manual_lists_reloaded_and_unsaved_keys() {
        assert_eq!(documented("| key | effect |"), keys(|it| it.reloads));
        assert_eq!(documented("| not saved | reason |"), keys(|it| it.saved != SavedBy::All));
    }

    #[test]
    fn example_file_marks_reloaded_keys() {
        let (mut marked, mut is_marked) = (BTreeSet::new(), false);
        for line in read("packaging/id-node.toml").lines() {
            is_marked = line.starts_with("# * ") || is_marked && !line.is_empty();
            let key = line.strip_prefix('#').and_then(|it| it.split_once(" = "));
            marked.extend(key.filter(|_| is_marked).map(|(key, _)| key.to_owned()));
        }
        assert_eq!(marked, keys(|it| it.reloads));
    }
}
