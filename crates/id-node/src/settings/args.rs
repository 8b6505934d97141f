//! Flags and environment variables, before [`super::Settings`] validates them.

use std::{
    fmt,
    io::{Write, stderr, stdout},
    net::SocketAddr,
    path::PathBuf,
};

use clap::{
    Arg, ArgAction, ArgMatches, Args as _, CommandFactory, FromArgMatches, Parser, Subcommand,
    builder::{OsStr, PossibleValuesParser, Resettable, TypedValueParser},
};
use clap_complete::Shell;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;

use super::{added::Added, enrolment::Enrolment};
use crate::{
    AnnounceAddrs,
    config_file::{LogFormat, LogLevel},
    endpoint::Relay,
    http::Listen,
    terminal::is_coloured,
    text::{without_line_end, without_tickets},
};

const AFTER_LONG_HELP: &str = "\
Examples:
  id-node                                      join the public network
  id-node --bootstrap idticket…                join through a ticket
  id-node --bootstrap seed.example.org:4433    join through a host
  id-node init office                          start a private network
  id-node join --file invitation               join it, invited by `id-cli invite`
  id-node --bind 127.0.0.1:0 --no-dht --no-relay --ephemeral
                                               run on this machine only
  id-node --config /etc/id-node/id-node.toml config show
                                               show settings and their origins
  id-node completions bash >~/.local/share/bash-completion/completions/id-node

Precedence:
  A flag overrides its variable, which overrides the configuration file.
  To turn a switch off again, add =false: --no-dht=false.

Signals:
  SIGINT, SIGTERM  Leave the network and exit. A second signal exits at once.
  SIGHUP           Reload the configuration file, access lists and secrets.
                   Access lists, name, tags, bootstrap peers, log level and a
                   rotated secret apply at once. After an error, which is
                   logged, the old settings stay. Closing the terminal stops
                   the node, unless it was started with nohup or setsid.

Windows:
  `id-node service install` sets up a service that starts with the system.";

const AFTER_SHORT_HELP: &str = "`id-node --help` lists all options, with defaults and examples.";

/// The options that `-h` lists.
const COMMON_OPTIONS: &str = "config data-dir name topic topic-secret-file bootstrap no-dht \
    relay bind http";

/// clap's rendering of a switch's optional value, which the help omits.
const SWITCH_VALUE: &str = "[=<BOOL>]";

/// Help headings.
const NETWORK: &str = "Network";
const DISCOVERY: &str = "Discovery";
const CONNECTIONS: &str = "Connections";
const ACCESS: &str = "Access control";
const MONITORING: &str = "Monitoring";

/// Joins a network of id nodes, and serves the list of its peers.
#[derive(Debug, Clone, Parser)]
#[command(version = crate::VERSION, after_help = AFTER_SHORT_HELP, after_long_help = AFTER_LONG_HELP)]
pub struct Args {
    /// Read settings from this TOML file
    ///
    /// Its keys are named like the flags.
    #[arg(long, value_name = "FILE", env = "ID_NODE_CONFIG")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    pub options: Options,

    /// Log more: -v is --log-level info, -vv debug, -vvv all
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,

    #[command(subcommand)]
    pub command: Option<Command>,
}

/// A subcommand, run instead of a node.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Show the settings
    #[command(subcommand)]
    Config(Config),
    /// Print a completion script for a shell
    Completions {
        /// Shell to complete in
        shell: Shell,
    },
    /// Write the manual pages of this program into a directory
    #[command(hide = true)]
    Man {
        /// Target directory; created if missing
        dir: PathBuf,
    },
}

/// A subcommand of `config`.
#[derive(Debug, Clone, Subcommand)]
pub enum Config {
    /// Show the effective settings and their origins, without secrets
    ///
    /// The output is a valid configuration file. Takes the same flags and variables as a node.
    Show(Show),
}

/// The arguments of `config show`.
#[derive(Debug, Clone, clap::Args)]
pub struct Show {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

/// The options that a flag, a variable or a key of the configuration file can set.
#[derive(Clone, Default, clap::Args, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Options {
    /// Directory for the node's identity and state
    ///
    /// [default: $STATE_DIRECTORY, else the user's data directory]
    #[arg(long, value_name = "DIR", env = "ID_NODE_DATA_DIR")]
    #[serde(serialize_with = "as_path")]
    pub data_dir: Option<PathBuf>,

    /// Store nothing on disk; use a new identity at every start
    #[arg(long, env = "ID_NODE_EPHEMERAL", value_name = "BOOL", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub ephemeral: Option<bool>,

    /// Name shown to peers
    ///
    /// [default: the host name on a private network, none on the public one]
    #[arg(long, env = "ID_NODE_NAME")]
    pub name: Option<String>,

    /// Topic of the network
    ///
    /// [default: the one in a ticket, else id-peer-discovery-v1]
    #[arg(help_heading = NETWORK, long, value_name = "NAME", env = "ID_NODE_TOPIC")]
    pub topic: Option<String>,

    /// Secret of a private network
    ///
    /// Other users of this machine can read command lines: prefer --topic-secret-file.
    #[arg(help_heading = NETWORK, long, value_name = "SECRET", env = "ID_NODE_TOPIC_SECRET", hide_env_values = true)]
    #[serde(deserialize_with = "unquoted")]
    pub topic_secret: Option<String>,

    /// Read the secret of a private network from this file
    ///
    /// [default: $CREDENTIALS_DIRECTORY/topic-secret]
    #[arg(help_heading = NETWORK, long, value_name = "FILE", env = "ID_NODE_TOPIC_SECRET_FILE")]
    #[serde(serialize_with = "as_path")]
    pub topic_secret_file: Option<PathBuf>,

    /// Join through these hosts, node ids or tickets
    ///
    /// Each is `[id@]host:port`, `id@ip:port[,ip:port]`, a node id or a ticket.
    #[arg(help_heading = DISCOVERY, long, value_name = "PEER,…", env = "ID_NODE_BOOTSTRAP")]
    #[serde(deserialize_with = "text_or_list")]
    pub bootstrap: Option<String>,

    /// Block these node ids: refuse their connections and announcements, don't dial or list them
    #[arg(help_heading = ACCESS, long, value_name = "NODE,…", env = "ID_NODE_DENY")]
    #[serde(deserialize_with = "text_or_list")]
    pub deny: Option<String>,

    /// Block the node ids in this file: one per line, `#` starts a comment; reloaded on SIGHUP
    #[arg(help_heading = ACCESS, long, value_name = "FILE", env = "ID_NODE_DENY_FILE")]
    #[serde(serialize_with = "as_path")]
    pub deny_file: Option<PathBuf>,

    /// Allow only these node ids; --deny takes precedence
    #[arg(help_heading = ACCESS, long, value_name = "NODE,…", env = "ID_NODE_ALLOW")]
    #[serde(deserialize_with = "text_or_list")]
    pub allow: Option<String>,

    /// Allow only the node ids in this file and in --allow; same format as --deny-file
    #[arg(help_heading = ACCESS, long, value_name = "FILE", env = "ID_NODE_ALLOW_FILE")]
    #[serde(serialize_with = "as_path")]
    pub allow_file: Option<PathBuf>,

    /// Let these node ids import peers into this node (id-cli peers --discover-to)
    ///
    /// Users who can read the data directory always can.
    #[arg(help_heading = ACCESS, long, value_name = "NODE,…", env = "ID_NODE_OPERATOR")]
    #[serde(deserialize_with = "text_or_list")]
    pub operator: Option<String>,

    /// Let these node ids store blobs here and change blob names (id-cli put, rm, mv, cp)
    ///
    /// Node ids in --operator and users who can read the data directory always can.
    #[arg(help_heading = ACCESS, long, value_name = "NODE,…", env = "ID_NODE_ALLOW_WRITE")]
    #[serde(deserialize_with = "text_or_list")]
    pub allow_write: Option<String>,

    /// Don't store or serve blobs; those on disk stay there
    #[arg(long, env = "ID_NODE_NO_BLOBS", value_name = "BOOL", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub no_blobs: Option<bool>,

    /// Don't take part in gossip
    #[arg(help_heading = DISCOVERY, long, env = "ID_NODE_NO_GOSSIP", value_name = "BOOL", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub no_gossip: Option<bool>,

    /// Don't find peers through the mainline DHT
    ///
    /// [default: false on the public network; true on a private one without --dht-bootstrap]
    #[arg(help_heading = DISCOVERY, long, env = "ID_NODE_NO_DHT", value_name = "BOOL", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub no_dht: Option<bool>,

    /// Use a private DHT with these bootstrap nodes instead of the public one
    #[arg(help_heading = DISCOVERY, long, value_name = "HOST:PORT,…", env = "ID_NODE_DHT_BOOTSTRAP")]
    #[serde(deserialize_with = "text_or_list")]
    pub dht_bootstrap: Option<String>,

    /// Don't use mDNS on the local network
    ///
    /// [default: false; true if --bind is a loopback address]
    #[arg(help_heading = DISCOVERY, long, env = "ID_NODE_NO_MDNS", value_name = "BOOL", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub no_mdns: Option<bool>,

    /// Join through the records of these DNS names
    ///
    /// Uses TXT, else SRV, else A and AAAA records; with a port, A and AAAA only.
    #[arg(help_heading = DISCOVERY, long, value_name = "NAME[:PORT],…", env = "ID_NODE_BOOTSTRAP_DNS")]
    #[serde(deserialize_with = "text_or_list")]
    pub bootstrap_dns: Option<String>,

    /// Relay servers: disabled, default, or up to 4 URLs
    ///
    /// `disabled` contacts no third party; `default` uses n0's relays and lookup services.
    ///
    /// [default: default on the public network, disabled on a private one]
    #[arg(help_heading = CONNECTIONS, long, value_name = "MODE|URL,…", env = "ID_NODE_RELAY")]
    #[serde(with = "as_text")]
    pub relay: Option<Relay>,

    /// Same as --relay disabled
    #[arg(help_heading = CONNECTIONS, long, env = "ID_NODE_NO_RELAY", value_name = "BOOL", hide_possible_values = true, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    pub no_relay: Option<bool>,

    /// Listen on this UDP address only
    ///
    /// [default: all addresses, on a free port]
    #[arg(help_heading = CONNECTIONS, long, value_name = "ADDR:PORT", env = "ID_NODE_BIND")]
    pub bind: Option<SocketAddr>,

    /// Addresses to announce: auto, all, relay or none [default: auto]
    #[arg(help_heading = DISCOVERY, long, value_name = "WHICH", env = "ID_NODE_ANNOUNCE_ADDRS")]
    #[serde(with = "as_text")]
    pub announce_addrs: Option<AnnounceAddrs>,

    /// Seconds between announcements [default: 30]
    ///
    /// Peers probe a node that is silent for four intervals.
    #[arg(help_heading = DISCOVERY, long, value_name = "SECS", env = "ID_NODE_ANNOUNCE_INTERVAL")]
    pub announce_interval: Option<u32>,

    /// Serve the peers page, JSON, metrics and health checks here
    ///
    /// There is no authentication: every client that can connect can read them.
    ///
    /// [default: 127.0.0.1, on a free port that is kept across restarts]
    #[arg(help_heading = MONITORING, long, value_name = "ADDR:PORT|off", env = "ID_NODE_HTTP")]
    #[serde(with = "as_text")]
    pub http: Option<Listen>,

    /// Accept HTTP requests for these host names, besides IP addresses and localhost
    #[arg(help_heading = MONITORING, long, value_name = "NAME,…", env = "ID_NODE_HTTP_HOST")]
    #[serde(deserialize_with = "text_or_list")]
    pub http_host: Option<String>,

    /// Log format [default: auto, which is text, coloured on a terminal]
    #[arg(help_heading = MONITORING, long, value_name = "FORMAT", env = "ID_NODE_LOG_FORMAT", value_parser = log_format())]
    #[serde(with = "as_text")]
    pub log_format: Option<LogFormat>,

    /// Log level; `all` includes the network stack. RUST_LOG takes precedence [default: warn]
    #[arg(help_heading = MONITORING, long, value_name = "LEVEL", env = "ID_NODE_LOG_LEVEL", value_parser = log_level())]
    #[serde(with = "as_text")]
    pub log_level: Option<LogLevel>,
}

impl Args {
    /// Returns the command-line definition. Options are global, so they work before and after a
    /// subcommand, and empty variables count as unset.
    pub fn command_line() -> clap::Command {
        let about = Self::command().get_about().cloned().unwrap_or_default();
        let command = Enrolment::augment_subcommands(Added::augment_args(Self::command()));
        let command = command.about(about).long_about(None);
        heed_no_empty_variable(command.mut_args(|arg| with_help_layout(arg).global(true)))
    }

    pub fn of(matches: &ArgMatches) -> Self {
        let mut args = Self::from_arg_matches(matches).unwrap_or_else(|error| exit_with(&error));
        if args.verbose > 0 {
            args.options.log_level = Some(LogLevel::of_verbosity(args.verbose));
        }
        args
    }
}

impl Options {
    /// Returns each option by key (the name of its flag), with `null` for unset ones.
    pub fn values(&self) -> serde_json::Map<String, Value> {
        match serde_json::to_value(self) {
            Ok(Value::Object(values)) => values,
            other => unreachable!("options are an object: {other:?}"),
        }
    }

    /// Merges two layers; `self` takes precedence.
    pub fn or(self, other: Self) -> Self {
        let (relay, no_relay) =
            with_switch((&self.relay, self.no_relay), (&other.relay, other.no_relay));
        let (dht_bootstrap, no_dht) =
            with_switch((&self.dht_bootstrap, self.no_dht), (&other.dht_bootstrap, other.no_dht));
        let decides_secret = self.topic_secret.is_some() || self.topic_secret_file.is_some();
        let (topic_secret, topic_secret_file) = match decides_secret {
            true => (self.topic_secret.clone(), self.topic_secret_file.clone()),
            false => (other.topic_secret.clone(), other.topic_secret_file.clone()),
        };
        macro_rules! first_set {
            ($($option:ident)+) => { Self { $($option: self.$option.or(other.$option),)+ } };
        }
        let options = first_set!(
            data_dir ephemeral name topic topic_secret topic_secret_file bootstrap deny deny_file allow allow_file
            operator allow_write no_blobs no_gossip no_dht dht_bootstrap no_mdns bootstrap_dns relay no_relay bind
            announce_addrs announce_interval http http_host log_format log_level
        );
        let secrets = Self { topic_secret, topic_secret_file, ..options };
        Self { relay, no_relay, dht_bootstrap, no_dht, ..secrets }
    }
}

/// Prints a usage error, the help or the version, and exits. Tickets are redacted.
pub(super) fn exit_with(usage: &clap::Error) -> ! {
    let render = |is_coloured| match is_coloured {
        true => usage.render().ansi().to_string(),
        false => usage.render().to_string(),
    };
    // If the stream is closed, the exit code still reports the outcome.
    let _ = match usage.use_stderr() {
        true => write!(stderr(), "{}", without_tickets(&render(is_coloured(&stderr())))),
        false => write!(stdout(), "{}", without_switch_values(&render(is_coloured(&stdout())))),
    };
    std::process::exit(usage.exit_code());
}

/// Limits `-h` to the common options, and moves the name of the variable to `--help`.
fn with_help_layout(arg: Arg) -> Arg {
    let is_common = COMMON_OPTIONS.split(' ').any(|long| arg.get_long() == Some(long));
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let variable = arg.get_env().map(|name| format!("\n[env: {}]", name.display()));
    let long_help = help.replace("\n\n", "\n") + &variable.unwrap_or_default();
    arg.hide_short_help(!is_common).hide_env(true).long_help(long_help)
}

/// Shows switches as plain flags, and keeps the columns aligned. clap cannot hide an optional value.
fn without_switch_values(help: &str) -> String {
    let help = help.replace(&format!("{SWITCH_VALUE}\n"), "\n");
    help.replace(SWITCH_VALUE, &" ".repeat(SWITCH_VALUE.len()))
}

/// Merges two layers of a value and the switch that disables it. A value overrides a lower switch,
/// and a switch that is on overrides a lower value. A switch that is off overrides only the lower
/// switch.
fn with_switch<T: Clone>(
    above: (&Option<T>, Option<bool>),
    below: (&Option<T>, Option<bool>),
) -> (Option<T>, Option<bool>) {
    match above {
        (None, None) => (below.0.clone(), below.1),
        (None, Some(false)) => (below.0.clone(), Some(false)),
        (value, switch) => (value.clone(), switch),
    }
}

/// Makes `command` treat empty variables as unset, and strip a trailing line end from the others.
///
/// Shells, service managers and containers leave empty variables; line ends come from environment
/// files saved on Windows.
pub fn heed_no_empty_variable(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let Some(value) = arg.get_env().and_then(std::env::var_os) else { return arg };
        let trimmed = without_line_end(value.clone());
        match (trimmed.is_empty(), trimmed == value) {
            (true, _) => arg.env(Resettable::<OsStr>::Reset),
            (false, true) => arg,
            // Hidden from the help, because it may be a secret.
            (false, false) => {
                arg.env(Resettable::<OsStr>::Reset).default_value(trimmed).hide_default_value(true)
            }
        }
    });
    command.mut_subcommands(heed_no_empty_variable)
}

/// Omits secrets.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("name", &self.name)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

/// Serializes a path, lossily if it is not UTF-8.
fn as_path<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
    as_text::serialize(&path.as_ref().map(|path| path.display()), to)
}

/// Serde adapter that gives a value the same syntax in a file as in a flag.
mod as_text {
    use std::{fmt::Display, str::FromStr};

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub(super) fn serialize<T: Display, S: Serializer>(
        value: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_ref().map(T::to_string).serialize(to)
    }

    pub(super) fn deserialize<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        String::deserialize(from)?.parse().map(Some).map_err(D::Error::custom)
    }
}

/// Deserializes a secret. serde's own errors would quote the value.
fn unquoted<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(from);
    text.map(Some).map_err(|_| D::Error::custom("expected a string"))
}

/// Deserializes a comma-separated string or an array of strings.
fn text_or_list<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum TextOrList {
        Text(String),
        List(Vec<String>),
    }
    Ok(Some(match TextOrList::deserialize(from)? {
        TextOrList::Text(text) => text,
        TextOrList::List(list) => list.join(","),
    }))
}

fn log_level() -> impl TypedValueParser<Value = LogLevel> {
    PossibleValuesParser::new(LogLevel::NAMES).try_map(|name| name.parse::<LogLevel>())
}

fn log_format() -> impl TypedValueParser<Value = LogFormat> {
    PossibleValuesParser::new(LogFormat::NAMES).try_map(|name| name.parse::<LogFormat>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn about_describes_the_program() {
        let about = Args::command_line().get_about().map(ToString::to_string);
        assert_eq!(
            about.as_deref(),
            Some("Joins a network of id nodes, and serves the list of its peers")
        );
    }

    #[test]
    fn clap_definition_is_valid() {
        Args::command_line().debug_assert();
    }

    #[test]
    fn layer_overrides_only_its_own_options() {
        let dht = |bootstrap: Option<&str>, no_dht| Options {
            dht_bootstrap: bootstrap.map(str::to_owned),
            no_dht,
            ..Options::default()
        };
        for (above, below, expected) in [
            (dht(None, Some(false)), dht(Some("a:1"), None), dht(Some("a:1"), Some(false))),
            (dht(None, Some(false)), dht(None, Some(true)), dht(None, Some(false))),
            (dht(None, Some(true)), dht(Some("a:1"), None), dht(None, Some(true))),
            (dht(Some("b:2"), None), dht(Some("a:1"), Some(true)), dht(Some("b:2"), None)),
            (dht(None, None), dht(Some("a:1"), None), dht(Some("a:1"), None)),
        ] {
            assert_eq!(above.or(below).values(), expected.values());
        }
        let relay = |relay, no_relay| Options { relay, no_relay, ..Options::default() };
        let own = relay(None, Some(false)).or(relay(Some(Relay::Disabled), None));
        assert_eq!((own.relay, own.no_relay), (Some(Relay::Disabled), Some(false)));
    }

    #[test]
    fn every_example_parses() {
        let examples = AFTER_LONG_HELP.lines().filter_map(|line| line.strip_prefix("  id-node"));
        let mut n_examples = 0;
        for example in examples {
            // Two spaces separate the command from its description.
            let command = example.split("  ").next().unwrap_or_default();
            let words = command.split_whitespace().filter(|word| !word.starts_with('>'));
            let parsed =
                Args::command_line().try_get_matches_from(["id-node"].into_iter().chain(words));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
            n_examples += 1;
        }
        assert!(n_examples >= 4);
    }
}
