//! Command-line arguments. [`crate::settings`] resolves them.

#[cfg(feature = "blobs")]
mod blobs;
mod crawl;
mod doctor;
pub(crate) mod help;
pub(crate) mod leading;
mod peers;
mod repl;
mod roster;
mod secret;
mod services;
mod watch;

use std::{num::NonZeroUsize, path::PathBuf, str::FromStr, time::Duration};

use clap::{Arg, ArgAction, Args, CommandFactory, Parser, Subcommand};
use clap_complete::Shell;
use id_client::id_proto::{ParsePeerError, PeerRef};
use id_node::{config::parse_dns_names, endpoint::Relay};

#[cfg(feature = "blobs")]
pub(crate) use self::blobs::{
    AtArgs, BlobCommand, CatArgs, CpArgs, FindArgs, From, FromTo, GetArgs, LsArgs, MvArgs, PutArgs,
    RmArgs, StoreArgs,
};
pub(crate) use self::{
    crawl::CrawlArgs,
    doctor::DoctorArgs,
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
Options work before or after the subcommand. A flag takes precedence over its environment variable.
Exit codes: 0 success, 1 failure, 2 usage error, 3 condition not met, 4 stopped at a limit,
5 no node reached, 130 interrupted. With 4 and 130, partial results are printed.
Manual: README.md";

const STATUS_EXAMPLES: &str = "\
Examples:
  id-cli status                                this machine's node
  id-cli status idticket…                      another node
  id-cli status --json | jq .status.counters";

const COMPLETIONS_EXAMPLES: &str = "\
Examples:
  id-cli completions bash >~/.local/share/bash-completion/completions/id-cli
  id-cli completions zsh >~/.zfunc/_id-cli
  id-cli completions fish >~/.config/fish/completions/id-cli.fish";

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
  id-cli forget 9f86…                          a machine that was taken out of service

This machine's node stops listing the peer as gone, and stops redialling it. Requires read access to
the node's data directory. If the peer returns, it is listed again.";

const DIFF_EXAMPLES: &str = "\
Examples:
  id-cli peers --depth -1 --json --edges >monday.json
  id-cli peers --depth -1 --json --edges >tuesday.json
  id-cli diff monday.json tuesday.json
  id-cli diff monday.json tuesday.json --json | jq -r '.went[].node_id'

+ added, - removed, ~ changed. Edges (from -> to) are compared if both documents have them.

Exit codes: 0 no difference, 1 differences, 2 error.";

const TICKET_EXAMPLES: &str = "\
Examples:
  id-node --bootstrap \"$(id-cli ticket)\"      join the network of this machine's node
  id-cli ticket --topic office --topic-secret-file secret --with-secret
                                               a ticket with the network's secret";

/// Lists, queries and crawls id nodes.
#[derive(Debug, Parser)]
#[command(name = "id-cli", version = id_node::VERSION, after_long_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) invocation: Invocation,

    /// Show more: columns of `peers`, details, logs; repeat for debug logs
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
}

/// Returns the command line's definition.
pub(crate) fn command() -> clap::Command {
    // The root lists the network options for help and completion. `leading` moves them away.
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

/// Arguments of `status`.
#[derive(Debug, Args)]
#[command(after_long_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArgs {
    /// Node to query [default: this machine's node]
    pub(crate) node: Option<PeerRef>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// Response timeout, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(after_long_help = EXPLAIN_EXAMPLES)]
pub(crate) struct ExplainArgs {
    /// Peer to explain
    pub(crate) node: PeerRef,

    /// Node to query; `local` is this machine's node
    #[arg(long, value_name = "NODE|local", default_value = "local")]
    pub(crate) at: At,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// Response timeout, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `forget`.
#[derive(Debug, Args)]
#[command(after_long_help = FORGET_EXAMPLES)]
pub(crate) struct ForgetArgs {
    /// Peer to forget
    pub(crate) node: PeerRef,

    /// Response timeout, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `ping`.
#[derive(Debug, Args)]
#[command(after_long_help = PING_EXAMPLES)]
pub(crate) struct PingArgs {
    /// Node to ping [default: this machine's node]
    pub(crate) node: Option<PeerRef>,

    /// Number of pings, each on a new connection
    #[arg(short, long, value_name = "N", default_value = "1")]
    pub(crate) count: NonZeroUsize,

    /// Timeout of each ping, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `ticket`.
#[derive(Debug, Args)]
#[command(after_long_help = TICKET_EXAMPLES)]
pub(crate) struct TicketArgs {
    /// Node that the ticket points to [default: this machine's node]
    pub(crate) node: Option<PeerRef>,

    /// Include topic and secret: anyone with the ticket can join
    #[arg(long)]
    pub(crate) with_secret: bool,

    /// Response timeout, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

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

/// Arguments that select the network and how to reach it.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Network")]
pub(crate) struct NetworkArgs {
    /// Topic of the network
    ///
    /// Defaults to the topic in a ticket or of this machine's node, else id-peer-discovery-v1.
    #[arg(long, value_name = "NAME", env = "ID_CLI_TOPIC", hide_env_values = true)]
    pub(crate) topic: Option<String>,

    /// Secret of the network [env: ID_CLI_TOPIC_SECRET]
    ///
    /// Other users of this machine can read command lines: prefer the file or the variable.
    #[arg(long, value_name = "SECRET", conflicts_with = "topic_secret_file")]
    pub(crate) topic_secret: Option<String>,

    /// Read the secret from this file [env: ID_CLI_TOPIC_SECRET_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) topic_secret_file: Option<PathBuf>,

    /// Relay servers [env: ID_CLI_RELAY]
    ///
    /// `disabled` contacts no third party, and `default` uses n0's relays and lookup services; or
    /// give up to 4 URLs. Defaults to the relays of this machine's node, else `default` on the
    /// public network and `disabled` on a private one.
    #[arg(long, value_name = "disabled|default|URL,…", conflicts_with = "no_relay")]
    pub(crate) relay: Option<Relay>,

    /// Same as --relay disabled
    #[arg(long)]
    pub(crate) no_relay: bool,

    /// Data directory of this machine's node
    ///
    /// Defaults to $STATE_DIRECTORY, else the user's data directory, else that of the service.
    #[arg(long, value_name = "DIR", env = "ID_CLI_DATA_DIR", hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
}

/// The node to query.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum At {
    /// This machine's node.
    Local,
    /// The given node.
    Node(PeerRef),
}

impl FromStr for At {
    type Err = ParsePeerError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "local" => Ok(Self::Local),
            node => node.parse().map(Self::Node),
        }
    }
}

/// Comma-separated DNS names.
#[derive(Debug, Clone)]
pub(crate) struct DnsNames(pub(crate) Vec<String>);

impl FromStr for DnsNames {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        parse_dns_names(s).map(Self)
    }
}

fn parse_secs(text: &str) -> Result<Duration, String> {
    let secs: f64 = text.parse().map_err(|_| "expected a number of seconds".to_owned())?;
    let duration = Duration::try_from_secs_f64(secs).ok().filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| "expected more than 0 seconds".to_owned())
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::DEFAULT_TOPIC;

    use super::*;

    pub(super) const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

    /// Returns the names that lead to each subcommand, nested ones included.
    pub(super) fn subcommand_paths(command: &clap::Command) -> Vec<Vec<String>> {
        let paths = command.get_subcommands().flat_map(|subcommand| {
            let tails = subcommand_paths(subcommand).into_iter().chain([vec![]]);
            tails.map(|tail| [vec![subcommand.get_name().to_owned()], tail].concat())
        });
        paths.collect()
    }

    fn peers(args: &[&str]) -> Result<PeersArgs, clap::Error> {
        let command_line = ["id-cli", "peers"].iter().chain(args);
        match Cli::try_parse_from(command_line)?.invocation {
            Invocation::Command(Command::Peers(args)) => Ok(args),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn definition_is_valid() {
        command().debug_assert();
        help::with_plain_switches(command()).debug_assert();
    }

    /// Returns the arguments of each `id-cli` call in an example line.
    fn calls(line: &str) -> Vec<Vec<String>> {
        let invitation = None;
        let network_tag = id_client::id_proto::Network::public().tag();
        let peers = vec![ID.parse::<id_client::id_proto::iroh_base::PublicKey>().unwrap().into()];
        let ticket = id_client::id_proto::Ticket { network_tag, peers, invitation };
        // Two spaces start the example's description.
        let line = line.trim_start().split("  ").next().unwrap_or_default();
        let line = line.replace("idticket…", &ticket.to_string()).replace("9f86…", ID);
        let words = shlex::split(&line.replace("\"$(", "| ").replace(")\"", ""));
        // Prose has apostrophes.
        assert!(words.is_some() || !line.starts_with("id-"), "{line}");
        let words = words.unwrap_or_default();
        let calls = words.split(|word| ["|", "||", "&&", ";"].contains(&word.as_str()));
        let no_redirection = |word: &&String| !word.starts_with(['<', '>']);
        let of_call = |call: &[String]| call.iter().filter(no_redirection).cloned().collect();
        let calls = calls.map(of_call).filter(|call: &Vec<String>| !call.is_empty());
        calls.filter(|call| call[0] == "id-cli").collect()
    }

    #[test]
    fn all_examples_parse() {
        let cli = Cli::command();
        for command in cli.get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            let help = command.get_after_long_help().map(ToString::to_string).unwrap_or_default();
            let (_, examples) = help.split_once("Examples:\n").unwrap_or_default();
            let examples = examples.lines().take_while(|line| line.starts_with("  "));
            let calls: Vec<_> = examples.flat_map(calls).collect();
            let is_own = |call: &Vec<String>| {
                call.get(1) == Some(&name.to_owned())
                    || command
                        .get_visible_aliases()
                        .any(|alias| call.get(1).is_some_and(|it| it == alias))
            };
            assert!(calls.iter().any(is_own), "`{name} --help` has no example");
            for call in calls {
                assert!(Cli::try_parse_from(&call).is_ok(), "{name}: {call:?}");
            }
        }
    }

    #[test]
    fn examples_are_split_like_shell_input() {
        let call = |line| calls(line).iter().map(|call| call.join(" ")).collect::<Vec<_>>();
        assert_eq!(call("  id-cli peers --json | jq .summary"), ["id-cli peers --json"]);
        assert_eq!(call("  id-cli diff a b >/dev/null || echo 'id-cli'"), ["id-cli diff a b"]);
        assert_eq!(call("  id-node --bootstrap \"$(id-cli ticket)\"  joins"), ["id-cli ticket"]);
        assert_eq!(call("  id-cli ping   is it there?"), ["id-cli ping"]);
    }

    #[test]
    fn help_names_the_default_topic() {
        let help = Cli::command().find_subcommand_mut("peers").unwrap().render_long_help();
        assert!(help.to_string().contains(DEFAULT_TOPIC));
    }

    #[test]
    fn help_and_usage_errors_show_no_secret() {
        let error = peers(&["--topic-secret", "hunter2", "--depth", "x"]).unwrap_err();
        assert!(!error.to_string().contains("hunter2"));
    }

    #[test]
    fn depth_is_a_number_of_hops_or_minus_one() {
        assert_eq!(peers(&[]).unwrap().crawl.depth, 1);
        assert_eq!(peers(&["--depth", "0"]).unwrap().crawl.depth, 0);
        assert_eq!(peers(&["--depth", "-1"]).unwrap().crawl.depth, -1);
        assert_eq!(peers(&["--depth=-1"]).unwrap().crawl.depth, -1);
        for wrong in ["-2", "1.5", "", "all", "3000000000"] {
            assert!(peers(&["--depth", wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn time_is_positive_and_may_be_a_fraction() {
        assert_eq!(
            peers(&["--timeout", "2.5"]).unwrap().crawl.timeout,
            Duration::from_millis(2500)
        );
        for wrong in ["0", "-1", "nan", "inf", "1e300", "soon", ""] {
            assert!(peers(&["--timeout", wrong]).is_err(), "{wrong}");
        }
    }

    #[test]
    fn zero_limits_are_rejected() {
        assert!(peers(&["--max-peers", "0"]).is_err());
        assert!(peers(&["--concurrency", "0"]).is_err());
    }

    #[test]
    fn mdns_is_on_by_default() {
        assert!(!peers(&[]).unwrap().no_mdns);
        assert!(peers(&["--no-mdns"]).unwrap().no_mdns);
        assert!(!peers(&["--no-mdns=false"]).unwrap().no_mdns);
    }

    #[test]
    fn dns_names_are_validated() {
        let names = peers(&["--bootstrap-dns", "a.example,b.example"]).unwrap().bootstrap_dns;
        assert_eq!(names.unwrap().0, ["a.example", "b.example"]);
        assert!(peers(&["--bootstrap-dns", "not a name"]).is_err());
    }

    #[test]
    fn explain_defaults_to_local_node() {
        let id = ID;
        let at = |args: &[&str]| match Cli::try_parse_from(
            [&["id-cli", "explain", id], args].concat(),
        ) {
            Ok(Cli { invocation: Invocation::Command(Command::Explain(args)), .. }) => {
                Some(args.at)
            }
            _ => None,
        };
        assert_eq!(at(&[]), Some(At::Local));
        assert_eq!(at(&["--at", "local"]), Some(At::Local));
        assert_eq!(at(&["--at", id]), Some(At::Node(id.parse().unwrap())));
        assert_eq!(at(&["--at", "elsewhere"]), None);
    }

    #[test]
    fn conflicting_flags_are_rejected() {
        assert!(peers(&["--rpc", "--gossip"]).is_err());
        assert!(peers(&["--resume", "file", "--gossip"]).is_err());
        assert!(peers(&["--json", "--format", "tsv"]).is_err());
        assert!(peers(&["--discover", "--discover-to", ID, "--operator-key", "file"]).is_err());
        assert!(peers(&["--discover-to", ID]).is_err(), "needs a key");
        assert!(peers(&["--operator-key", "file"]).is_err(), "needs a node");
        assert!(peers(&["--discover-to", ID, "--operator-key", "file"]).is_ok());
        assert!(peers(&["--gossip", "--discover"]).is_ok());
        assert!(peers(&["--relay", "default", "--no-relay"]).is_err());
        assert!(peers(&["--topic-secret", "a", "--topic-secret-file", "b"]).is_err());
    }
}
