//! Arguments of `doctor`, which include the settings of the node to diagnose.

use std::path::PathBuf;

use clap::Args;
use id_client::id_proto::PeerRef;
use id_node::settings::Options;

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
the running node unless others are given; switches such as --no-dht also take =false.
The last line names the most likely cause. Exit codes: 0 no fault, 3 fault, 2 invalid settings.";

/// Arguments of `doctor`.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES, mut_args = |arg| arg.hide_env_values(true))]
pub(crate) struct DoctorArgs {
    /// Peers that the node should reach; checked in addition to its known peers
    pub(crate) nodes: Vec<PeerRef>,

    /// Print a JSON document, described by docs/doctor.schema.json
    #[arg(long)]
    pub(crate) json: bool,

    /// Read the node's settings from this TOML file
    #[arg(long, value_name = "FILE", env = "ID_NODE_CONFIG")]
    pub(crate) config: Option<PathBuf>,

    #[command(flatten, next_help_heading = "Node settings")]
    pub(crate) node: Options,
}
