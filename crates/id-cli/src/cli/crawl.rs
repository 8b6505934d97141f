//! Arguments of the commands that crawl.

use std::{num::NonZeroUsize, time::Duration};

use clap::{Args, builder::RangedI64ValueParser};
use id_client::id_proto::BootstrapList;

use super::parse_secs;

/// How far to ask, and from where besides.
#[derive(Debug, Clone, Args)]
pub(crate) struct CrawlArgs {
    /// How many hops to go from the first nodes: 0 asks only them, -1 goes on until no new peer is found
    #[arg(long, value_name = "N", default_value_t = 1, allow_negative_numbers = true,
          value_parser = RangedI64ValueParser::<i32>::new().range(-1..))]
    pub(crate) depth: i32,

    /// Stop when this many peers are known
    #[arg(long, value_name = "N", default_value = "1000")]
    pub(crate) max_peers: NonZeroUsize,

    /// Time limit of the whole crawl, in seconds
    #[arg(long, value_name = "SECS", default_value = "30", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    /// Number of peers to ask at the same time [default: 64, and up to 256 as long as that is faster]
    #[arg(long, value_name = "N")]
    pub(crate) concurrency: Option<NonZeroUsize>,

    /// Additional peers to start from
    #[arg(long, value_name = "PEER,…", env = "ID_CLI_BOOTSTRAP", hide_env_values = true)]
    pub(crate) bootstrap: Vec<BootstrapList>,
}
