//! Arguments of `diff`.

use std::path::PathBuf;

use clap::Args;

const DIFF_EXAMPLES: &str = "\
Examples:
  id-cli peers --depth -1 --json --edges >monday.json
  id-cli peers --depth -1 --json --edges >tuesday.json
  id-cli diff monday.json tuesday.json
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

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,
}
