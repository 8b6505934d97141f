//! The subcommands `init`, `join` and `leave`.

use std::{fmt, path::PathBuf};

use clap::{ArgMatches, Args, FromArgMatches, Subcommand};

use super::kinds::Seconds;

const INIT_EXAMPLES: &str = "\
Examples:
  id-node init office --name cellar --listen-port 4433

Generates the secret, and makes this machine the operator of the network's roster. The flags are
saved, so later starts need only `id-node`. A repeated `init` applies the flags that were added,
changed or removed since its previous run. Add machines with `id-cli invite`.";

const JOIN_EXAMPLES: &str = "\
Examples:
  id-node join idticket…
  id-node join --file invitation

Only a member starts without an invitation; any other machine fails instead of joining the public
network. The flags are saved, so later starts need only `id-node`. A repeated `join` applies the
flags that were added, changed or removed since its previous run.";

const LEAVE_EXAMPLES: &str = "\
Examples:
  id-node leave

Stop the node first. Its keys, roster, files and saved settings move into a subdirectory of the data
directory. The machine stays on the roster until an operator revokes it.";

/// A subcommand that enters or leaves a private network.
#[derive(Debug, Clone, Subcommand)]
pub enum Enrolment {
    /// Start a new private network, and run its first node
    #[command(display_order = 0, after_long_help = INIT_EXAMPLES)]
    Init {
        /// Name of the network
        #[arg(value_name = "TOPIC")]
        network: String,
        #[command(flatten)]
        start: Start,
    },
    /// Join a private network with an invitation, and run a node
    #[command(display_order = 1, after_long_help = JOIN_EXAMPLES)]
    Join(Join),
    /// Take this machine out of its private network
    #[command(display_order = 2, after_long_help = LEAVE_EXAMPLES)]
    Leave(Leave),
}

#[derive(Debug, Clone, Args)]
pub struct Leave {
    /// Leave even if this machine is the only operator
    #[arg(short, long)]
    pub yes: bool,
}

#[derive(Clone, Args)]
pub struct Join {
    /// Invitation from `id-cli invite`; other users can read command lines
    ///
    /// [env: ID_NODE_INVITATION]
    #[arg(conflicts_with = "file")]
    pub invitation: Option<String>,
    /// Read the invitation from this file; `-` is standard input
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    /// Time to wait for a member to respond; a bare number means seconds
    #[arg(long, value_name = "TIME", default_value = "60", value_parser = timeout)]
    pub timeout: u32,
    #[command(flatten)]
    pub start: Start,
}

#[derive(Debug, Clone, Args)]
pub struct Start {
    /// Only prepare the data directory, for a service
    #[arg(long)]
    pub no_start: bool,
    /// Leave the current private network without a prompt, even as its only operator
    #[arg(short, long)]
    pub yes: bool,
}

impl Enrolment {
    pub(super) fn of(matches: &ArgMatches) -> Option<Self> {
        Self::from_arg_matches(matches).ok()
    }

    /// Returns whether the node runs afterwards.
    pub fn starts(&self) -> bool {
        match self {
            Self::Init { start, .. } | Self::Join(Join { start, .. }) => !start.no_start,
            Self::Leave(_) => false,
        }
    }

    /// Returns the flags of all variants, for a parser that skips subcommands. `join` has them all.
    pub(super) fn flags() -> Vec<clap::Arg> {
        let all = Join::augment_args(clap::Command::new(""));
        all.get_arguments().filter(|arg| !arg.is_positional()).cloned().collect()
    }
}

fn timeout(text: &str) -> Result<u32, &'static str> {
    Some(Seconds::parse(text)?).filter(|secs| *secs > 0).ok_or("expected at least 1s")
}

/// Omits the invitation.
impl fmt::Debug for Join {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Join").field("file", &self.file).finish_non_exhaustive()
    }
}
