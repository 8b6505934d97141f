//! Flags and environment variables, before [`super::Settings`] validates them.

use std::{
    io::{Write, stderr, stdout},
    path::PathBuf,
};

use clap::{
    Arg, ArgAction, ArgMatches, CommandFactory, FromArgMatches, Parser, Subcommand,
    builder::{OsStr, Resettable},
    error::{ContextKind, ContextValue, ErrorKind},
};
use clap_complete::Shell;
use id_discovery::daemon::text::{without_line_end, without_tickets};
use id_terminal::is_coloured;

use super::{
    change::Change,
    enrolment::Enrolment,
    log::LogLevel,
    table::{Options, SETTINGS, Setting},
};

const AFTER_LONG_HELP: &str = "\
Examples:
  id-node init office                          start a private network
  id-node join --file invitation               join it, invited by `id-cli invite`
  id-node                                      start again; a new node joins the public network
  id-node --bootstrap seed.example.org:4433    join through a host or a ticket
  id-node config set tag.role=db               change a saved setting
  id-node --bind 127.0.0.1:0 --no-dht --no-relay --ephemeral
                                               run on this machine only
  id-node --config /etc/id-node/id-node.toml config show
                                               show settings and their origins
  id-node completions bash >~/.local/share/bash-completion/completions/id-node

Precedence:
  A flag overrides its variable, which overrides the configuration file,
  which overrides the settings that init, join and config set have saved.
  To turn a switch off again, add =false: --no-dht=false.

Signals:
  SIGINT, SIGTERM  Leave the network and exit. A second signal exits at once.
  SIGHUP           Reload the settings, access lists and secrets.
                   Access lists, name, tags, bootstrap peers, log level and a
                   rotated secret apply at once. After an error, which is
                   logged, the old settings stay. Closing the terminal stops
                   the node, unless it was started with nohup or setsid.

Windows:
  `id-node service install` sets up a service that starts with the system.";

const AFTER_SHORT_HELP: &str = "\
Without `init`, `join` or a secret, a new node enters the public network.
`id-node --help` lists all options. `id-cli` lists peers, and invites and revokes machines.";

/// The commands of `id-cli` that a user may try on `id-node`.
pub const CLI_COMMANDS: [&str; 19] = [
    "peers",
    "watch",
    "status",
    "whoami",
    "doctor",
    "ping",
    "explain",
    "forget",
    "ticket",
    "invite",
    "members",
    "operators",
    "revoke",
    "secret",
    "services",
    "connect",
    "forward",
    "drain",
    "repl",
];

/// The options that select the node which `leave` and `config` act on.
const SELECTORS: [&str; 2] = ["data_dir", "config"];

/// The subcommand that is equivalent to giving none. It is not a variant of [`Command`], so that
/// it parses as no subcommand.
const SERVE: &str = "serve";

/// clap's rendering of a switch's optional value, which the help omits.
const SWITCH_VALUE: &str = "[=<BOOL>]";

/// Joins a network of id nodes, and serves the list of its peers.
#[derive(Debug, Clone, Parser)]
#[command(name = "id-node", version = crate::VERSION, after_help = AFTER_SHORT_HELP, after_long_help = AFTER_LONG_HELP)]
pub struct Args {
    /// Read settings from this TOML file
    ///
    /// Its keys are named like the flags.
    #[arg(long, value_name = "FILE", env = "ID_NODE_CONFIG")]
    pub config: Option<PathBuf>,

    #[command(flatten)]
    pub options: Options,

    /// Log more: -v is --log-level info, -vv debug, -vvv all
    #[arg(short, long, action = ArgAction::Count)]
    pub verbose: u8,

    #[command(subcommand)]
    pub command: Option<Command>,
}

/// A subcommand, run instead of a node.
#[derive(Debug, Clone, Subcommand)]
pub enum Command {
    /// Show or change the settings
    #[command(subcommand, display_order = 10)]
    Config(Config),
    /// Print a completion script for a shell
    #[command(display_order = 11)]
    Completions {
        /// Shell to complete in
        shell: Shell,
    },
    /// Write the manual pages of this program into a directory
    #[command(hide = true)]
    Man {
        /// Target directory; created if missing
        dir: PathBuf,
    },
}

/// A subcommand of `config`.
#[derive(Debug, Clone, Subcommand)]
pub enum Config {
    /// Show the effective settings and their origins, without secrets
    ///
    /// The output is a valid configuration file. Takes the same flags and variables as a node.
    Show(Show),
}

/// The arguments of `config show`.
#[derive(Debug, Clone, clap::Args)]
pub struct Show {
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

impl Args {
    /// Returns the command-line definition. Options are global, so they work before and after a
    /// subcommand, and empty variables count as unset.
    pub fn command_line() -> clap::Command {
        let about = Self::command().get_about().cloned().unwrap_or_default();
        let others = SETTINGS.iter().filter(|it| !it.traits.is_diagnosed).map(Setting::arg);
        let command = Enrolment::augment_subcommands(Self::command().args(others));
        let command = command.mut_subcommand("config", |config| {
            let about = config.get_about().cloned().unwrap_or_default();
            Change::augment_subcommands(config).about(about).long_about(None)
        });
        let serve = clap::Command::new(SERVE).about("Run the node; the same as no command");
        let command = command.subcommand(serve.display_order(3));
        let command = command.about(about).long_about(None);
        heed_no_empty_variable(command.mut_args(|arg| with_help_layout(arg).global(true)))
    }

    /// Returns the definition used for help. A subcommand that starts no node lists at most the
    /// options that select the node to act on.
    pub fn for_help() -> clap::Command {
        let root = Self::command_line();
        // A command's own argument takes the place of a global one with the same id.
        let hide = |command: clap::Command, shown: &[&str]| {
            let others = root.get_arguments().filter(|it| !shown.contains(&it.get_id().as_str()));
            command.args(others.map(|it| it.clone().hide(true)))
        };
        root.clone().mut_subcommands(|command| match command.get_name() {
            "leave" | "config" => hide(command, &SELECTORS),
            "completions" | "man" => hide(command, &[]),
            _ => command,
        })
    }

    pub(super) fn of(matches: &ArgMatches) -> Self {
        let mut args = Self::from_arg_matches(matches).unwrap_or_else(|error| exit_with(&error));
        args.options = Options::of(matches);
        if args.verbose > 0 {
            args.options.log_level = Some(LogLevel::of_verbosity(args.verbose));
        }
        args
    }
}

/// Prints a usage error, the help or the version, and exits. Tickets are redacted.
pub(super) fn exit_with(usage: &clap::Error) -> ! {
    let redirected = redirect_to_cli(usage);
    let usage = redirected.as_ref().unwrap_or(usage);
    let render = |is_coloured| match is_coloured {
        true => usage.render().ansi().to_string(),
        false => usage.render().to_string(),
    };
    // If the stream is closed, the exit code still reports the outcome.
    let _ = match usage.use_stderr() {
        true => write!(stderr(), "{}", without_tickets(&render(is_coloured(&stderr())))),
        false => write!(stdout(), "{}", without_switch_values(&render(is_coloured(&stdout())))),
    };
    std::process::exit(usage.exit_code());
}

/// Returns an error that names `id-cli`, if the unknown subcommand is one of that program's.
fn redirect_to_cli(usage: &clap::Error) -> Option<clap::Error> {
    let ContextValue::String(name) = usage.get(ContextKind::InvalidSubcommand)? else {
        return None;
    };
    let message = format!("`{name}` is a command of the other program: run `id-cli {name}`\n");
    CLI_COMMANDS.contains(&&**name).then(|| clap::Error::raw(ErrorKind::InvalidSubcommand, message))
}

/// Limits `-h` to the common options, and moves the name of the variable to `--help`.
fn with_help_layout(arg: Arg) -> Arg {
    let is_common = match arg.get_long() {
        Some("config") => true,
        long => long.and_then(Setting::named).is_some_and(|it| it.traits.is_common),
    };
    let help = arg.get_long_help().or(arg.get_help()).map(ToString::to_string).unwrap_or_default();
    let variable = arg.get_env().map(|name| format!("\n[env: {}]", name.display()));
    let long_help = help.replace("\n\n", "\n") + &variable.unwrap_or_default();
    arg.hide_short_help(!is_common).hide_env(true).long_help(long_help)
}

/// Shows switches as plain flags, and keeps the columns aligned. clap cannot hide an optional value.
fn without_switch_values(help: &str) -> String {
    let help = help.replace(&format!("{SWITCH_VALUE}\n"), "\n");
    help.replace(SWITCH_VALUE, &" ".repeat(SWITCH_VALUE.len()))
}

/// Makes `command` treat empty variables as unset, and strip a trailing line end from the others.
///
/// Shells, service managers and containers leave empty variables; line ends come from environment
/// files saved on Windows.
pub fn heed_no_empty_variable(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let Some(value) = arg.get_env().and_then(std::env::var_os) else { return arg };
        let trimmed = without_line_end(value.clone());
        match (trimmed.is_empty(), trimmed == value) {
            (true, _) => arg.env(Resettable::<OsStr>::Reset),
            (false, true) => arg,
            // Hidden from the help, because it may be a secret.
            (false, false) => {
                arg.env(Resettable::<OsStr>::Reset).default_value(trimmed).hide_default_value(true)
            }
        }
    });
    command.mut_subcommands(heed_no_empty_variable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn about_describes_the_program() {
        let about = Args::command_line().get_about().map(ToString::to_string);
        assert_eq!(
            about.as_deref(),
            Some("Joins a network of id nodes, and serves the list of its peers")
        );
    }

    #[test]
    fn clap_definition_is_valid() {
        Args::command_line().debug_assert();
    }

    #[test]
    fn every_example_parses() {
        let examples = AFTER_LONG_HELP.lines().filter_map(|line| line.strip_prefix("  id-node"));
        let mut n_examples = 0;
        for example in examples {
            // Two spaces separate the command from its description.
            let command = example.split("  ").next().unwrap_or_default();
            let words = command.split_whitespace().filter(|word| !word.starts_with('>'));
            let parsed =
                Args::command_line().try_get_matches_from(["id-node"].into_iter().chain(words));
            assert!(parsed.is_ok(), "{example}: {}", parsed.unwrap_err());
            n_examples += 1;
        }
        assert!(n_examples >= 4);
    }
}
