//! Arguments of `peers`.

use std::path::PathBuf;

use clap::{ArgMatches, Args, Command, FromArgMatches, parser::ValueSource};
use id_client::id_proto::TagFilter;

use super::{CrawlArgs, DnsNames, NetworkArgs, NodeArg};
use crate::{filter::Only, output::Format, progress::ProgressMode};

const PEERS_EXAMPLES: &str = "\
Examples:
  id-cli peers                                 the peers of this machine's node
  id-cli peers --depth -1                      the whole network
  id-cli peers idticket… --json | jq .summary
  id-cli peers --format tsv | cut -f1          node ids only
  id-cli peers --status failed                 peers that don't respond
  id-cli peers --tag role=db                   peers with this tag
  id-cli peers --min-peers 5 --format tsv >/dev/null || echo 'too few'
  id-cli peers --expect backup,db-1 >/dev/null || echo 'a machine is missing'
  id-cli peers --wait --tag role=db --min-peers 3 --timeout 5m
                                               wait for three databases, then list them
  id-cli peers --depth -1 --check              check that the network isn't split
  id-cli peers --gossip --timeout 60           only listen for announcements
  id-cli peers --depth -1 --format svg >peers.svg
  id-cli peers --depth -1 --timeout 600 --resume crawl.jsonl
  id-cli peers idticket… --depth -1 --discover
                                               import the peers into this machine's node

The table shows the node's own view. With -v, a crawl option or another format, its peers are
dialled too. -v also adds the columns NODE, PATH, RTT, DEPTH, VIA and BLOBS.
The table is for reading and may change; scripts use tsv, json or jsonl.";

/// Arguments of `peers`.
#[derive(Debug, Clone, Args)]
#[command(after_long_help = PEERS_EXAMPLES)]
pub(crate) struct PeersArgs {
    // This field must come first, because parsing the others removes their arguments from the
    // matches.
    #[command(flatten)]
    given: GivenOptions,

    /// Node to start from [default: this machine's node]
    pub(crate) node: Option<NodeArg>,

    /// Query nodes for their peers [default, if there is a node to query]
    #[arg(long, conflicts_with = "gossip", hide_short_help = true)]
    pub(crate) rpc: bool,

    /// Listen for announcements instead of querying nodes
    ///
    /// With --depth or another option that needs queries, the nodes heard are then crawled.
    #[arg(long)]
    pub(crate) gossip: bool,

    #[command(flatten)]
    pub(crate) crawl: CrawlArgs,

    /// Don't look for nodes on the local network
    #[arg(long, env = "ID_CLI_NO_MDNS", hide_env_values = true, num_args = 0..=1,
          require_equals = true, default_value_t = false, default_missing_value = "true",
          hide_default_value = true, hide_possible_values = true, hide_short_help = true)]
    pub(crate) no_mdns: bool,

    /// With --gossip: join through the TXT, SRV, A or AAAA records of these DNS names
    #[arg(
        long,
        value_name = "NAME,…",
        env = "ID_CLI_BOOTSTRAP_DNS",
        hide_env_values = true,
        hide_short_help = true
    )]
    pub(crate) bootstrap_dns: Option<DnsNames>,

    /// Exit with 3 if fewer peers are listed, the queried node included
    ///
    /// Peers that are gone or don't match --tag don't count.
    #[arg(long, value_name = "N", default_value_t = 0, hide_default_value = true)]
    pub(crate) min_peers: usize,

    /// Exit with 3 unless all of these peers are up
    ///
    /// With the table and no --depth, the node's own view decides, and no peer is dialled. In a
    /// public network, give whole ids.
    #[arg(long, value_name = "NAME|ID,…", value_delimiter = ',')]
    pub(crate) expect: Vec<String>,

    /// Wait until --min-peers, --expect and the filters are met
    ///
    /// The list must be complete, and a filter must select a peer. Without NODE, this also waits for this machine's node to start.
    /// The wait lasts for at most --timeout, and a crawl after it may take as long again.
    #[arg(long, conflicts_with = "gossip")]
    pub(crate) wait: bool,

    /// Exit with 3 if the network is split, or if that can't be ruled out
    ///
    /// Compares the peer tables of all nodes that respond.
    #[arg(long)]
    pub(crate) check: bool,

    /// Save progress in this file, and resume an interrupted crawl from it
    #[arg(long, value_name = "FILE", hide_short_help = true)]
    pub(crate) resume: Option<PathBuf>,

    /// Import the peers found into this machine's node, which validates each one
    ///
    /// Requires read access to the node's data directory.
    #[arg(long, conflicts_with = "discover_to", hide_short_help = true)]
    pub(crate) discover: bool,

    /// Import them into this node, which must list your id under --admin
    #[arg(long, value_name = "NODE", requires = "operator_key", hide_short_help = true)]
    pub(crate) discover_to: Option<NodeArg>,

    /// Secret key for --discover-to: a file with 64 hex digits that only you can read
    #[arg(long = "key", value_name = "FILE")]
    #[arg(requires = "discover_to", hide_short_help = true)]
    pub(crate) operator_key: Option<PathBuf>,

    /// Output format
    #[arg(long, value_enum, default_value_t = Format::Table)]
    pub(crate) format: Format,

    /// Same as --format json
    #[arg(long, conflicts_with = "format")]
    pub(crate) json: bool,

    /// Print only peers with this status
    ///
    /// In JSON, `summary.selected` counts them, and the other counts include all peers.
    #[arg(long, value_enum, value_name = "STATUS,…", value_delimiter = ',')]
    pub(crate) status: Vec<Only>,

    /// Print only peers with this tag: role=db, role, role!=db or !role
    ///
    /// To require several, repeat the flag or write role=db,gpu. Write `\,` for a comma in a value.
    #[arg(long, value_name = "TAG")]
    pub(crate) tag: Vec<TagFilter>,

    /// With --json: test which address leads to each peer itself, for `direct_ip`
    ///
    /// Without it, `direct_ip` is only set for peers that were reached on the local network.
    /// A peer's firewall must admit UDP to its node's port. Reach a peer behind NAT with
    /// `id-cli forward`.
    #[arg(long, hide_short_help = true)]
    pub(crate) probe: bool,

    /// In json and jsonl, include which node listed which peer, and how long ago
    ///
    /// dot, graphml and svg always include these edges.
    #[arg(long, hide_short_help = true)]
    pub(crate) edges: bool,

    /// Progress display on stderr
    #[arg(long, value_enum, value_name = "MODE", default_value_t = ProgressMode::Auto, hide_short_help = true)]
    pub(crate) progress: ProgressMode,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// The arguments whose meaning depends on dialling the listed peers.
const CRAWL_OPTIONS: [&str; 13] = [
    "rpc",
    "gossip",
    "depth",
    "max_peers",
    "timeout",
    "concurrency",
    "min_peers",
    "expect",
    "check",
    "resume",
    "discover",
    "discover_to",
    "status",
];

impl PeersArgs {
    /// Returns whether the output is the table for people, and no option calls for a crawl.
    pub(crate) fn is_plain_table(&self) -> bool {
        let is_table = self.format == Format::Table && !self.json;
        // Limits only bound the query by which `--expect` gets the node's own states.
        let is_for_expect = |it: &&str| {
            !self.expect.is_empty() && matches!(*it, "expect" | "timeout" | "max_peers")
        };
        let is_harmless = |it: &&str| is_for_expect(it) || self.wait && *it == "timeout";
        is_table && self.given.0.iter().all(is_harmless) && self.crawl.bootstrap.is_empty()
    }

    /// Returns whether `--max-peers` is given.
    pub(crate) fn limits_peers(&self) -> bool {
        self.given.0.contains(&"max_peers")
    }

    /// Returns an option that makes the command dial nodes other than the start node.
    pub(crate) fn dialling_option(&self) -> Option<&'static str> {
        let is_outcome = |it: &Only| matches!(it, Only::Answered | Only::Failed);
        let options = [
            ("--depth", self.given.0.contains(&"depth") && self.crawl.depth != 0),
            ("--gossip", self.gossip),
            ("--check", self.check),
            ("--probe", self.probe),
            ("--resume", self.resume.is_some()),
            ("--discover", self.discover || self.discover_to.is_some()),
            ("--concurrency", self.crawl.concurrency.is_some()),
            ("--status answered or failed", self.status.iter().any(is_outcome)),
        ];
        options.into_iter().find(|(_, is_given)| *is_given).map(|(option, _)| option)
    }

    /// Returns whether an option has no effect unless nodes are queried.
    pub(crate) fn needs_queries(&self) -> bool {
        self.given.0.iter().any(|it| matches!(*it, "depth" | "concurrency" | "check" | "resume"))
            || self.probe
            || self.edges
            || self.status.iter().any(|it| matches!(it, Only::Answered | Only::Failed))
    }
}

/// The [`CRAWL_OPTIONS`] that appear on the command line, including any that are set to their
/// default value.
#[derive(Debug, Clone)]
struct GivenOptions(Vec<&'static str>);

impl FromArgMatches for GivenOptions {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let is_given = |id: &&str| matches.value_source(id) == Some(ValueSource::CommandLine);
        Ok(Self(CRAWL_OPTIONS.into_iter().filter(is_given).collect()))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        self.0.extend(Self::from_arg_matches(matches)?.0);
        Ok(())
    }
}

impl Args for GivenOptions {
    fn augment_args(command: Command) -> Command {
        command
    }

    fn augment_args_for_update(command: Command) -> Command {
        command
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_plain_table(line: &str) -> bool {
        let command = PeersArgs::augment_args(Command::new("peers").no_binary_name(true));
        let matches = command.try_get_matches_from(line.split_whitespace()).unwrap();
        PeersArgs::from_arg_matches(&matches).unwrap().is_plain_table()
    }

    #[test]
    fn other_formats_and_crawl_options_still_crawl() {
        assert!(["", "--format table", "--tag role=db"].into_iter().all(is_plain_table));
        assert!(["--expect a", "--expect a --timeout 2"].into_iter().all(is_plain_table));
        assert!(is_plain_table("--wait --timeout 2"));
        assert!(!["--expect a --depth 1", "--expect a --json"].into_iter().any(is_plain_table));
        for line in
            ["--json", "--format tsv", "--depth 1", "--timeout 30", "--status failed", "--check"]
        {
            assert!(!is_plain_table(line), "{line}");
        }
    }
}
