//! Arguments of the commands that ask one node.

use std::{num::NonZeroUsize, time::Duration};

use super::{At, NetworkArgs, NodeArg, parse_duration};
use clap::Args;

const STATUS_EXAMPLES: &str = "\
Examples:
  id-cli status                                this machine's node
  id-cli status idticket…                      another node
  id-cli status --json | jq .status.counters";

const PING_EXAMPLES: &str = "\
Examples:
  id-cli ping idticket…
  id-cli ping -c 3 9f86…@192.0.2.7:4433";

const EXPLAIN_EXAMPLES: &str = "\
Examples:
  id-cli explain 9f86…                         query this machine's node about that peer
  id-cli explain 9f86… --at idticket…          query another node
  id-cli explain 9f86… --json | jq .last_refusal

The peer itself isn't queried. Its announcement is verified by its signature; everything else is
reported by the queried node.";

const FORGET_EXAMPLES: &str = "\
Examples:
  id-cli forget 9f86…                          a peer that is gone; `revoke` retires a member

This machine's node stops listing the peer as gone, and stops redialling it. Requires read access to
the node's data directory. If the peer returns, it is listed again.";

const TICKET_EXAMPLES: &str = "\
Examples:
  id-node --bootstrap \"$(id-cli ticket)\"      join the network of this machine's node
  id-cli ticket --topic office --topic-secret-file secret --with-secret
                                               a ticket with the network's secret";

/// Arguments of `status`.
#[derive(Debug, Args)]
#[command(after_long_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArgs {
    /// Node to query [default: this machine's node]
    pub(crate) node: Option<NodeArg>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// Response timeout
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(after_long_help = EXPLAIN_EXAMPLES)]
pub(crate) struct ExplainArgs {
    /// Peer to explain
    pub(crate) node: NodeArg,

    /// Node to query; `local` is this machine's node
    #[arg(long, value_name = "NODE|local", default_value = "local")]
    pub(crate) at: At,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// Response timeout
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `forget`.
#[derive(Debug, Args)]
#[command(after_long_help = FORGET_EXAMPLES)]
pub(crate) struct ForgetArgs {
    /// Peer to forget
    pub(crate) node: NodeArg,

    /// Response timeout
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `ping`.
#[derive(Debug, Args)]
#[command(after_long_help = PING_EXAMPLES)]
pub(crate) struct PingArgs {
    /// Node to ping [default: this machine's node]
    pub(crate) node: Option<NodeArg>,

    /// Number of pings, each on a new connection
    #[arg(short, long, value_name = "N", default_value = "1")]
    pub(crate) count: NonZeroUsize,

    /// Timeout of each ping
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `ticket`.
#[derive(Debug, Args)]
#[command(after_long_help = TICKET_EXAMPLES)]
pub(crate) struct TicketArgs {
    /// Node that the ticket points to [default: this machine's node]
    pub(crate) node: Option<NodeArg>,

    /// Include topic and secret: anyone with the ticket can join
    #[arg(long)]
    pub(crate) with_secret: bool,

    /// Response timeout
    #[arg(long, value_name = "TIME", default_value = "10", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}
