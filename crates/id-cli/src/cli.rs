//! Arguments as they are given. [`crate::settings`] makes sense of them, once.

#[cfg(feature = "blobs")]
mod blobs;
mod crawl;
mod doctor;
mod peers;
mod repl;
mod secret;
mod watch;

use std::{num::NonZeroUsize, path::PathBuf, str::FromStr, time::Duration};

use clap::{ArgAction, Args, Parser, Subcommand};
use clap_complete::Shell;
use id_client::id_proto::{ParsePeerError, PeerRef};
use id_node::{config::parse_dns_names, endpoint::Relay};

#[cfg(feature = "blobs")]
pub(crate) use self::blobs::{
    AtArgs, BlobCommand, CatArgs, CpArgs, FindArgs, From, FromTo, GetArgs, KeeperArgs, LsArgs,
    MvArgs, PutArgs, RmArgs,
};
pub(crate) use self::{
    crawl::CrawlArgs,
    doctor::DoctorArgs,
    peers::PeersArgs,
    repl::{Line, LineCommand, ReplArgs},
    secret::{SecretArgs, SecretExcludeArgs, SecretStep},
    watch::WatchArgs,
};

const AFTER_HELP: &str = "\
NODE and PEER: a node id, [id@]host:port, id@ip:port[,ip:port], a ticket, or the name or
first digits of the id of a node that this machine's node knows.
A flag takes precedence over its environment variable. Manual: README.md

Exit codes: 0 success, 1 failure, 2 usage error, 3 condition not met, 4 stopped at a limit and
5 no node reached, 130 interrupted. With 4 and 130, partial results are printed.";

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
  id-cli explain 9f86…                         ask this machine's node about that peer
  id-cli explain 9f86… --at idticket…          ask another node
  id-cli explain 9f86… --json | jq .last_refusal

The peer itself isn't asked. Only its announcement is proven, by its signature; the rest is what the
asked node claims.";

const FORGET_EXAMPLES: &str = "\
Examples:
  id-cli forget 9f86…                          a machine that was taken out of service

This machine's node stops listing the peer among those that are gone, and looking for it. Needs read access
to the node's data directory. If the peer comes back, it is listed again.";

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
                                               an invitation to a private network";

/// Lists, asks and crawls id nodes.
#[derive(Debug, Parser)]
#[command(name = "id-cli", version, after_help = AFTER_HELP)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) invocation: Invocation,

    /// Log more; repeat for debugging output
    #[arg(short, long, global = true, action = ArgAction::Count)]
    pub(crate) verbose: u8,
}

/// What the program is started for.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "a program has one")]
pub(crate) enum Invocation {
    #[command(flatten)]
    Command(Command),
    /// Run commands interactively, or from a script on stdin
    Repl(ReplArgs),
    /// Print a completion script for a shell
    Completions(CompletionsArgs),
    /// Write the manual pages of this program into a directory
    #[command(hide = true)]
    Man(ManArgs),
}

/// What can be done once, and in a session again and again.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// List peers
    Peers(PeersArgs),
    /// Show a node's status
    #[command(visible_alias = "whoami")]
    Status(StatusArgs),
    /// Show what a node knows about a peer, and why it does or does not list it
    Explain(ExplainArgs),
    /// Forget a peer that is gone
    Forget(ForgetArgs),
    /// Check whether a node answers, and by which path
    Ping(PingArgs),
    /// Diagnose why a node has no peers
    Doctor(Box<DoctorArgs>),
    /// Print a ticket for joining a node's network
    Ticket(TicketArgs),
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
#[command(after_help = STATUS_EXAMPLES)]
pub(crate) struct StatusArgs {
    /// Node to ask [default: this machine's node]
    pub(crate) node: Option<PeerRef>,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// How long to wait for an answer, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `explain`.
#[derive(Debug, Args)]
#[command(after_help = EXPLAIN_EXAMPLES)]
pub(crate) struct ExplainArgs {
    /// Peer to explain
    pub(crate) node: PeerRef,

    /// Node to ask; `local` is this machine's node
    #[arg(long, value_name = "NODE|local", default_value = "local")]
    pub(crate) at: At,

    /// Print a JSON document
    #[arg(long)]
    pub(crate) json: bool,

    /// How long to wait for an answer, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `forget`.
#[derive(Debug, Args)]
#[command(after_help = FORGET_EXAMPLES)]
pub(crate) struct ForgetArgs {
    /// Peer to forget
    pub(crate) node: PeerRef,

    /// How long to wait for an answer, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `ping`.
#[derive(Debug, Args)]
#[command(after_help = PING_EXAMPLES)]
pub(crate) struct PingArgs {
    /// Node to ping [default: this machine's node]
    pub(crate) node: Option<PeerRef>,

    /// Number of pings, each on a new connection
    #[arg(short, long, value_name = "N", default_value = "1")]
    pub(crate) count: NonZeroUsize,

    /// How long to wait for each answer, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `ticket`.
#[derive(Debug, Args)]
#[command(after_help = TICKET_EXAMPLES)]
pub(crate) struct TicketArgs {
    /// Node to lead to [default: this machine's node]
    pub(crate) node: Option<PeerRef>,

    /// Include topic and secret: everybody who has the ticket can join
    #[arg(long)]
    pub(crate) with_secret: bool,

    /// How long to wait for an answer, in seconds
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = parse_secs)]
    pub(crate) timeout: Duration,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// Arguments of `diff`.
#[derive(Debug, Args)]
#[command(after_help = DIFF_EXAMPLES)]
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
#[command(after_help = COMPLETIONS_EXAMPLES)]
pub(crate) struct CompletionsArgs {
    /// Shell to complete in
    pub(crate) shell: Shell,
}

/// Arguments that say in which network to look, and how to reach it.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Network")]
pub(crate) struct NetworkArgs {
    /// Topic of the network [default: that of an invitation or of this machine's node, else
    /// id-peer-discovery-v1]
    #[arg(long, value_name = "NAME", env = "ID_CLI_TOPIC", hide_env_values = true)]
    pub(crate) topic: Option<String>,

    /// Secret of the network. Other users of this machine can read command lines: prefer the file or the
    /// variable [env: ID_CLI_TOPIC_SECRET]
    #[arg(long, value_name = "SECRET", conflicts_with = "topic_secret_file")]
    pub(crate) topic_secret: Option<String>,

    /// Read the secret from this file [env: ID_CLI_TOPIC_SECRET_FILE]
    #[arg(long, value_name = "FILE")]
    pub(crate) topic_secret_file: Option<PathBuf>,

    /// Relay servers: disabled (contact no third party), default (n0's relays and lookup services), or up to 4
    /// URLs [default: default on the public network, disabled on a private one] [env: ID_CLI_RELAY]
    #[arg(long, value_name = "disabled|default|URL,…", conflicts_with = "no_relay")]
    pub(crate) relay: Option<Relay>,

    /// Same as --relay disabled
    #[arg(long)]
    pub(crate) no_relay: bool,

    /// Data directory of this machine's node [default: $STATE_DIRECTORY, else the user's]
    #[arg(long, value_name = "DIR", env = "ID_CLI_DATA_DIR", hide_env_values = true)]
    pub(crate) data_dir: Option<PathBuf>,
}

/// Whom to ask.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum At {
    /// This machine's node.
    Local,
    /// This one.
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

/// Names to ask the DNS for, separated by commas.
#[derive(Debug, Clone)]
pub(crate) struct DnsNames(pub(crate) Vec<String>);

impl FromStr for DnsNames {
    type Err = String;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        parse_dns_names(s).map(Self)
    }
}

fn parse_secs(text: &str) -> Result<Duration, String> {
    let secs: f64 = text.parse().map_err(|_| "a number of seconds is expected".to_owned())?;
    let duration = Duration::try_from_secs_f64(secs).ok().filter(|duration| !duration.is_zero());
    duration.ok_or_else(|| "more than 0 seconds are expected".to_owned())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use id_client::id_proto::DEFAULT_TOPIC;

    use super::*;

    const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

    fn peers(args: &[&str]) -> Result<PeersArgs, clap::Error> {
        let command_line = ["id-cli", "peers"].iter().chain(args);
        match Cli::try_parse_from(command_line)?.invocation {
            Invocation::Command(Command::Peers(args)) => Ok(args),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn definition_is_sound() {
        Cli::command().debug_assert();
    }

    /// What of a line of examples runs this program: the words of each call.
    fn calls(line: &str) -> Vec<Vec<String>> {
        let invitation = None;
        let network_tag = id_client::id_proto::Network::public().tag();
        let peers = vec![ID.parse::<id_client::id_proto::iroh_base::PublicKey>().unwrap().into()];
        let ticket = id_client::id_proto::Ticket { network_tag, peers, invitation };
        // What stands behind two spaces says what the example is for.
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
    fn every_example_of_every_command_parses() {
        let cli = Cli::command();
        for command in cli.get_subcommands().filter(|command| !command.is_hide_set()) {
            let name = command.get_name();
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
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
    fn example_is_read_as_a_shell_would_read_it() {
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
    fn no_peers_and_no_concurrency_make_no_sense() {
        assert!(peers(&["--max-peers", "0"]).is_err());
        assert!(peers(&["--concurrency", "0"]).is_err());
    }

    #[test]
    fn local_network_is_looked_at_unless_that_is_forbidden() {
        assert!(!peers(&[]).unwrap().no_mdns);
        assert!(peers(&["--no-mdns"]).unwrap().no_mdns);
        assert!(!peers(&["--no-mdns=false"]).unwrap().no_mdns);
    }

    #[test]
    fn dns_names_are_checked_before_anybody_is_asked() {
        let names = peers(&["--bootstrap-dns", "a.example,b.example"]).unwrap().bootstrap_dns;
        assert_eq!(names.unwrap().0, ["a.example", "b.example"]);
        assert!(peers(&["--bootstrap-dns", "not a name"]).is_err());
    }

    #[test]
    fn whom_to_ask_is_this_machines_node_unless_another_one_is_named() {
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
    fn what_excludes_each_other_is_refused() {
        assert!(peers(&["--rpc", "--gossip"]).is_err());
        assert!(peers(&["--resume", "file", "--gossip"]).is_err());
        assert!(peers(&["--json", "--format", "tsv"]).is_err());
        assert!(peers(&["--discover", "--discover-to", ID, "--operator-key", "file"]).is_err());
        assert!(peers(&["--discover-to", ID]).is_err(), "as whom?");
        assert!(peers(&["--operator-key", "file"]).is_err(), "for what?");
        assert!(peers(&["--discover-to", ID, "--operator-key", "file"]).is_ok());
        assert!(peers(&["--gossip", "--discover"]).is_ok());
        assert!(peers(&["--relay", "default", "--no-relay"]).is_err());
        assert!(peers(&["--topic-secret", "a", "--topic-secret-file", "b"]).is_err());
    }
}
