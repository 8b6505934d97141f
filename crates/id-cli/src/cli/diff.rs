//! Arguments of `diff`.

use std::path::PathBuf;

use clap::Args;

use crate::changes::FIELDS;

const DIFF_EXAMPLES: &str = "\
Examples:
  id-cli peers --depth -1 --json --edges >monday.json
  id-cli peers --depth -1 --json --edges >tuesday.json
  id-cli diff monday.json tuesday.json
  id-cli diff monday.json tuesday.json --ignore path,addrs
  id-cli diff monday.json tuesday.json --json | jq -r '.went[].node_id'

+ added, - removed, ~ changed. Edges (from -> to) are compared if both documents have them.

Exit codes: 0 no difference, 1 differences, 2 error.";

/// Arguments of `diff`.
#[derive(Debug, Args)]
#[command(after_long_help = DIFF_EXAMPLES)]
pub(crate) struct DiffArgs {
    /// Older document
    pub(crate) a: PathBuf,

    /// Newer document
    pub(crate) b: PathBuf,

    /// Don't compare these fields
    ///
    /// `path` and `addrs` can differ between two crawls of an unchanged network with relays or NAT.
    #[arg(long, value_name = "FIELD,…", value_delimiter = ',', value_parser = FIELDS)]
    pub(crate) ignore: Vec<String>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,
}
