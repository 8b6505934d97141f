//! Arguments and values that several commands share.

use std::{path::PathBuf, str::FromStr, time::Duration};

use clap::{Args, builder::BoolishValueParser};
use id_client::{id_proto::ParsePeerError, local::variables};
use id_discovery::{Relay, daemon::parse_dns_names};

use super::NodeArg;

/// Arguments that select the network and how to reach it.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Network")]
pub(crate) struct NetworkArgs {
    /// Topic of the network
    ///
    /// Defaults to the topic in a ticket or of this machine's node, else id-peer-discovery-v1.
    #[arg(long, value_name = "NAME", env = "ID_CLI_TOPIC", hide_env_values = true)]
    pub(crate) topic: Option<String>,

    /// Secret of the network [env: ID_CLI_TOPIC_SECRET]
    ///
    /// Other users of this machine can read command lines: prefer the file or the variable.
    #[arg(long, value_name = "SECRET", conflicts_with = "topic_secret_file")]
    pub(crate) topic_secret: Option<String>,

    /// Read the secret from this file [env: ID_CLI_TOPIC_SECRET_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) topic_secret_file: Option<PathBuf>,

    /// Find and reach the nodes of a private network through the mainline DHT and n0's relays
    ///
    /// For nodes that run with --internet. Not needed beside such a node. --relay takes precedence.
    #[arg(long, env = "ID_CLI_INTERNET", hide_env_values = true, value_parser = BoolishValueParser::new())]
    pub(crate) internet: bool,

    /// Relay servers [env: ID_CLI_RELAY]
    ///
    /// `disabled` contacts no third party, and `default` uses n0's relays and lookup services; or
    /// give up to 4 URLs. Defaults to the relays of this machine's node, else `default` on the
    /// public network and `disabled` on a private one.
    #[arg(long, value_name = "disabled|default|URL,…", conflicts_with = "no_relay")]
    pub(crate) relay: Option<Relay>,

    /// Same as --relay disabled
    #[arg(long)]
    pub(crate) no_relay: bool,

    /// Data directory of this machine's node
    ///
    /// Defaults to $ID_DATA_DIR, $ID_CLI_DATA_DIR, $ID_NODE_DATA_DIR or $STATE_DIRECTORY, else the
    /// user's data directory, else that of the service.
    #[arg(long, value_name = "DIR", env = variables::of_client(), hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,

    /// Fail unless this machine's node runs, and use no other network
    ///
    /// For scripts, which could otherwise get the public network when they run as another user.
    #[arg(long, env = "ID_CLI_LOCAL", hide_env_values = true, value_parser = BoolishValueParser::new())]
    pub(crate) local: bool,
}

/// The node to query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum At {
    /// This machine's node.
    Local,
    /// The given node.
    Node(NodeArg),
}

impl FromStr for At {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "local" => Ok(Self::Local),
            node => node.parse().map(Self::Node),
        }
    }
}

/// Comma-separated DNS names.
#[derive(Debug, Clone)]
pub(crate) struct DnsNames(pub(crate) Vec<String>);

impl FromStr for DnsNames {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        parse_dns_names(s).map(Self)
    }
}

pub(super) fn parse_duration(text: &str) -> Result<Duration, &'static str> {
    let duration = id_settings::duration::parse(text).filter(|duration| !duration.is_zero());
    duration.ok_or("expected a time above 0, such as 90, 90s, 5m or 1d")
}
