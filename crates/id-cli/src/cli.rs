//! Command-line arguments. [`crate::resolve`] and [`crate::settings`] resolve them.

#[cfg(feature = "blobs")]
mod blobs;
mod common;
mod crawl;
mod diff;
mod doctor;
pub(crate) mod help;
mod leading;
mod node;
mod node_arg;
mod peers;
#[cfg(all(test, feature = "blobs"))]
mod reference;
mod repl;
mod roster;
mod secret;
mod services;
#[cfg(test)]
mod tests;
mod watch;

use std::{ffi::OsString, path::PathBuf};

use clap::{Arg, ArgAction, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use clap_complete::Shell;
use id_settings::heed_no_empty_variable;

#[cfg(feature = "blobs")]
pub(crate) use self::blobs::{
    AtArgs, BlobCommand, CatArgs, CpArgs, FindArgs, From, FromTo, GetArgs, LsArgs, MvArgs, PutArgs,
    RmArgs, StoreArgs,
};
use self::common::parse_duration;
pub(crate) use self::{
    common::{At, DnsNames, NetworkArgs},
    crawl::CrawlArgs,
    diff::DiffArgs,
    doctor::DoctorArgs,
    node::{ExplainArgs, ForgetArgs, PingArgs, StatusArgs, TicketArgs},
    node_arg::{BootstrapArg, HostRule, NodeArg, NodeArgs},
    peers::PeersArgs,
    repl::{Line, LineCommand, ReplArgs},
    roster::{AdmitArgs, InviteArgs, MembersChange, OperatorsChange, RevokeArgs, RosterCommand},
    secret::{SecretArgs, SecretExcludeArgs, SecretStep, SecretStepArgs},
    services::{LocalArgs, ServiceCommand},
    watch::WatchArgs,
};

const AFTER_HELP: &str = "\
NODE and PEER: a node id, [id@]host:port, id@ip:port[,ip:port], a ticket, or the name or id prefix
of a peer of this machine's node.
TIME: seconds, or a number with a unit: 90, 90s, 5m, 1d.
Options work before or after the subcommand. A flag takes precedence over its environment variable.
Exit codes: 0 success, 1 failure, 2 usage error, 3 condition not met, 4 stopped at a limit,
5 no node reached, 130 interrupted. With 4 and 130, partial results are printed.
Manual: README.md";

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  id-cli completions bash >~/.local/share/bash-completion/completions/id-cli
  id-cli completions zsh >~/.zfunc/_id-cli
  id-cli completions fish >~/.config/fish/completions/id-cli.fish";

/// Lists, queries and crawls id nodes.
#[derive(Debug, Parser)]
#[command(name = "id-cli", version = id_settings::VERSION, after_long_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) invocation: Invocation,

    #[command(flatten)]
    pub(crate) global: GlobalArgs,
}

// A doc comment would replace the program's description.
#[derive(Debug, Args)]
pub(crate) struct GlobalArgs {
    /// Show more: columns of `peers`, details, logs; repeat for debug logs
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
}

/// Parses the command line.
pub(crate) fn parse(words: Vec<OsString>) -> Result<Cli, clap::Error> {
    if let Some(cli) = parse_query(&words) {
        return Ok(cli);
    }
    let define = || heed_no_empty_variable(command());
    let definition = define();
    let words = leading::move_after_subcommand(&definition, words);
    let mut matches = help::matches(definition, define, &words)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command()))
}

/// Parses a valid call of a command that scripts repeat, without defining the other commands. That
/// would take a sixth of its time.
fn parse_query(words: &[OsString]) -> Option<Cli> {
    let query = match words.get(1)?.to_str()? {
        "peers" => PeersArgs::augment_args(clap::Command::new("peers")),
        "status" => StatusArgs::augment_args(clap::Command::new("status")),
        _ => return None,
    };
    let root = GlobalArgs::augment_args(clap::Command::new("id-cli")).subcommand(query);
    let mut matches = heed_no_empty_variable(root).try_get_matches_from(words).ok()?;
    Cli::from_arg_matches_mut(&mut matches).ok()
}

/// Returns the command line's definition.
pub(crate) fn command() -> clap::Command {
    // The root command declares the network options only for help and completion. Before parsing,
    // `leading` moves any that precede the subcommand to after it.
    let network = NetworkArgs::augment_args(clap::Command::new(""));
    let network = network.get_arguments().cloned().map(|arg| match arg.get_id() == "data_dir" {
        true => arg.help_heading(None),
        false => arg.hide_short_help(true),
    });
    let version = Arg::new("version").short('V').long("version").action(ArgAction::Version);
    help::shorten(Cli::command())
        .help_template("{about}\n{usage-heading} {usage}\n\n{all-args}{after-help}")
        .args(network)
        .disable_version_flag(true)
        .arg(version.help("Print version").hide_short_help(true))
}

/// A subcommand.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a program has one")]
pub(crate) enum Invocation {
    #[command(flatten)]
    Command(Command),
    #[command(flatten)]
    Service(ServiceCommand),
    /// Run commands interactively, or from a script on stdin
    Repl(ReplArgs),
    /// Print a completion script for a shell
    Completions(CompletionsArgs),
    /// Write the manual pages of this program into a directory
    #[command(hide = true)]
    Man(ManArgs),
}

impl Invocation {
    /// Returns whether the command queries one node at a time, and so has no use for more threads.
    pub(crate) fn is_sequential(&self) -> bool {
        match self {
            Self::Command(Command::Peers(args)) => args.crawl.depth == 0 || args.is_plain_table(),
            Self::Command(Command::Status(_)) => true,
            _ => false,
        }
    }
}

/// A subcommand that is also available in the REPL.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List peers
    Peers(PeersArgs),
    /// Show a node's status
    #[command(visible_alias = "whoami")]
    Status(StatusArgs),
    /// Explain why a node does or doesn't list a peer
    Explain(ExplainArgs),
    /// Forget a peer that is gone
    Forget(ForgetArgs),
    /// Check whether a node responds, and by which path
    Ping(PingArgs),
    /// Diagnose why a node has no peers
    Doctor(Box<DoctorArgs>),
    /// Print a ticket for joining a node's network
    Ticket(TicketArgs),
    /// Commands for the roster
    #[command(flatten)]
    Roster(RosterCommand),
    /// Change the secret of a private network
    Secret(SecretArgs),
    /// Compare two documents written by `peers --json`
    Diff(DiffArgs),
    /// List peers repeatedly, and print changes
    Watch(WatchArgs),
    /// Commands for blobs
    #[cfg(feature = "blobs")]
    #[command(flatten)]
    Blobs(BlobCommand),
}

/// Arguments of `man`.
#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Target directory; created if missing
    pub(crate) dir: PathBuf,
}

/// Arguments of `completions`.
#[derive(Debug, Args)]
#[command(after_long_help = COMPLETIONS_EXAMPLES)]
pub(crate) struct CompletionsArgs {
    /// Shell to complete in
    pub(crate) shell: Shell,
}
