//! Arguments of the commands that crawl.

use std::{num::NonZeroUsize, time::Duration};

use clap::{Args, builder::RangedI64ValueParser};
use id_client::id_proto::PeerRef;

use super::{node_arg::BootstrapArg, parse_duration};

/// Limits and additional start nodes of a crawl.
#[derive(Debug, Clone, Args)]
pub(crate) struct CrawlArgs {
    /// Hops to crawl: 0 queries only the start nodes, -1 has no limit
    #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true,
          value_parser = RangedI64ValueParser::<i32>::new().range(-1..))]
    pub(crate) depth: i32,

    /// Stop when this many peers are known
    ///
    /// In a private network or with --depth 0, `peers` raises the default to fit the table of this
    /// machine's node.
    #[arg(long, value_name = "N", default_value = "1000")]
    pub(crate) max_peers: NonZeroUsize,

    /// Timeout of the whole crawl
    #[arg(long, value_name = "TIME", default_value = "30", value_parser = parse_duration)]
    pub(crate) timeout: Duration,

    /// Number of concurrent queries [default: 64, growing to 256 while that is faster]
    #[arg(long, value_name = "N", hide_short_help = true)]
    pub(crate) concurrency: Option<NonZeroUsize>,

    /// Additional peers to start from
    #[arg(
        long,
        value_name = "PEER,…",
        env = "ID_CLI_BOOTSTRAP",
        hide_env_values = true,
        hide_short_help = true
    )]
    pub(crate) bootstrap: Vec<BootstrapArg>,
}

impl CrawlArgs {
    /// Returns the `--bootstrap` peers, which include its hosts once those are resolved.
    pub(crate) fn bootstrap_peers(&self) -> impl Iterator<Item = &PeerRef> + Clone {
        self.bootstrap.iter().flat_map(|it| &it.list.peers)
    }
}
