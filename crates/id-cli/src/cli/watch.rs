//! Arguments of `watch`.

use std::{num::NonZeroU64, time::Duration};

use clap::Args;

use super::{CrawlArgs, NetworkArgs, NodeArg, parse_duration};

const EXAMPLES: &str = "\
Examples:
  id-cli watch                                 the peers of this machine's node
  id-cli watch --depth -1 --every 60           the whole network, once a minute
  id-cli watch --json | jq -r 'select(.type == \"went\") | .node_id'
  id-cli watch --times 2 --every 10 --json     two rounds, then exit
  id-cli watch --exec 'logger \"$ID_PEER: $ID_EVENT\"'
                                               log each event as it happens

+ added, - removed, ~ changed. The first start node reports its peers at once. Start nodes are also
queried in every round, and other peers less often the longer they keep responding. A peer that the
first start node does not list is removed after two failures, or when no node lists it.";

/// Arguments of `watch`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct WatchArgs {
    /// Node to start from [default: this machine's node]
    pub(crate) node: Option<NodeArg>,

    /// Time between rounds
    ///
    /// A peer that failed to respond is retried sooner.
    #[arg(long, value_name = "TIME", default_value = "30", value_parser = parse_duration)]
    pub(crate) every: Duration,

    /// Stop after this many rounds [default: until interrupted]
    #[arg(long, value_name = "N")]
    pub(crate) times: Option<NonZeroU64>,

    /// Run this command for each event of this machine's node
    ///
    /// It runs as soon as the node notices the event. The event is passed as JSON on stdin, and in
    /// $ID_EVENT (up, changed, suspect, back, left, lost, service), $ID_STATE, $ID_PEER,
    /// $ID_PEER_ID, $ID_PEER_ADDRS, $ID_PEER_TAGS, $ID_SERVICE and $ID_HEALTH. If $ID_EVENT is
    /// `disconnected`, the node has stopped. If it is `missed`, events were dropped, and
    /// those that lead to the current list follow. The command keeps running for each event after stdout is closed.
    #[arg(long, value_name = "CMD", conflicts_with_all = [
        "node", "every", "times", "depth", "max_peers", "timeout", "concurrency", "bootstrap"
    ])]
    pub(crate) exec: Option<String>,

    /// With --exec: begin with an event for each present peer and each service
    #[arg(long, requires = "exec")]
    pub(crate) initial: bool,

    #[command(flatten)]
    pub(crate) crawl: CrawlArgs,

    /// Print JSON lines
    ///
    /// A version line, the initial peers, then a line for each change and each round.
    #[arg(long)]
    pub(crate) json: bool,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}
