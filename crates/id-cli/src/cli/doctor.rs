//! Arguments of `doctor`, which include the settings of the node to diagnose.

use std::path::PathBuf;

use clap::{Arg, Args, builder::BoolishValueParser};
use id_settings::Options;

use super::NodeArg;

const EXAMPLES: &str = "\
Examples:
  id-cli doctor                                diagnose this machine's node
  sudo -u id-node id-cli doctor --config /etc/id-node/id-node.toml
                                               a node that runs as a service
  id-cli doctor idticket…                      also check whether this peer can be reached
  id-cli doctor --topic office --topic-secret-file secret --bootstrap 9f86…@192.0.2.7:4433
                                               try settings before starting a node
  id-cli doctor --json | jq -r '.steps[] | select(.verdict == \"fault\") | .step'

Works with or without a running node, changes nothing and takes at most 15 s. Uses the settings of
the running node unless others are given. It takes every option and variable of `id-node --help`.
The last line names the most likely cause. Exit codes: 0 no fault, 3 fault, 2 invalid settings.";

/// The arguments that the help lists: the command's own, and the settings that affect a diagnosis.
/// The other settings are hidden but accepted, so that a node's command line can be pasted.
const LISTED: [&str; 18] = [
    "nodes",
    "json",
    "config",
    "data_dir",
    "topic",
    "topic_secret_file",
    "bootstrap",
    "bootstrap_dns",
    "no_gossip",
    "internet",
    "no_dht",
    "dht_bootstrap",
    "no_mdns",
    "relay",
    "no_relay",
    "bind",
    "deny",
    "allow",
];

fn for_help(arg: Arg) -> Arg {
    let is_listed = LISTED.contains(&arg.get_id().as_str());
    arg.hide(!is_listed).hide_env(true)
}

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, mut_args = for_help)]
pub(crate) struct DoctorArgs {
    /// Peers that the node should reach; checked in addition to its known peers
    pub(crate) nodes: Vec<NodeArg>,

    /// Print a JSON document, described by docs/doctor.schema.json
    #[arg(long)]
    pub(crate) json: bool,

    /// Read the node's settings from this TOML file
    #[arg(long, value_name = "FILE", env = "ID_NODE_CONFIG")]
    pub(crate) config: Option<PathBuf>,

    /// Diagnose a node that runs with --internet
    #[arg(long, env = "ID_NODE_INTERNET", value_parser = BoolishValueParser::new())]
    pub(crate) internet: bool,

    #[command(flatten, next_help_heading = "Node settings")]
    pub(crate) node: Options,
}
