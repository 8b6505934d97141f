//! Arguments of `repl`, and the grammar of its lines.

use std::ffi::OsString;

use clap::{
    ArgMatches, Args, CommandFactory, FromArgMatches, Parser, Subcommand, parser::ValueSource,
};

use super::{At, Command, NetworkArgs, NodeArg, help};

const EXAMPLES: &str = "\
Examples:
  id-cli repl                                  commands go to this machine's node
  id-cli repl idticket…                        commands go to another node
  printf 'status\\nping -c 3\\n' | id-cli repl   run a script in one session
  id-cli repl --keep-going <script

Each line is an id-cli command with its flags, quoted as in a shell; # starts a comment.
Tab completes commands, flags, @NAME and @ID. `help` lists the commands, Ctrl-C stops a command,
`quit` or Ctrl-D ends the session. A script stops at the first failed line, with its exit code.";

const LINE_HELP: &str = "\
NODE: a node id, id@ip:port[,ip:port], a ticket, or the name or id prefix of a peer known to the
last `peers` or to this machine's node. `COMMAND --help` shows the flags of a command.";

/// Arguments of `repl`.
#[derive(Debug, Args)]
#[command(after_long_help = EXAMPLES)]
pub(crate) struct ReplArgs {
    /// Default node for all commands [default: this machine's node]
    pub(crate) node: Option<NodeArg>,

    /// In a script, continue after a failed line
    ///
    /// The exit code is that of the first failure.
    #[arg(long)]
    pub(crate) keep_going: bool,

    /// Don't read or write the history file
    #[arg(long)]
    pub(crate) no_history: bool,

    #[command(flatten)]
    pub(crate) network: NetworkArgs,
}

/// A REPL line.
#[derive(Debug, Parser)]
#[command(multicall = true, after_help = LINE_HELP)]
pub(crate) struct Line {
    #[command(subcommand)]
    pub(crate) command: LineCommand,
}

/// The command on a REPL line.
#[derive(Debug, Subcommand)]
#[expect(clippy::large_enum_variant, reason = "there is one at a time")]
pub(crate) enum LineCommand {
    #[command(flatten)]
    Command(Command),
    /// End the session
    #[command(visible_alias = "exit")]
    Quit,
}

impl Line {
    pub(crate) fn matches_of(words: &[OsString]) -> Result<ArgMatches, clap::Error> {
        let define = || help::shorten(Self::command());
        help::matches(define(), define, words)
    }

    /// Parses a line, with the session's arguments as defaults.
    pub(crate) fn new(mut matches: ArgMatches, session: &ReplArgs) -> Result<Self, clap::Error> {
        let line = Self::from_arg_matches(&matches)?;
        let LineCommand::Command(mut command) = line.command else {
            return Ok(line);
        };
        if let Some((_, matches)) = matches.remove_subcommand() {
            command.fill_in(&matches, session);
        }
        Ok(Self { command: LineCommand::Command(command) })
    }
}

impl Command {
    fn fill_in(&mut self, matches: &ArgMatches, session: &ReplArgs) {
        let (node, network) = match self {
            Self::Peers(args) => (Some(&mut args.node), &mut args.network),
            Self::Status(args) => (Some(&mut args.node), &mut args.network),
            Self::Ping(args) => (Some(&mut args.node), &mut args.network),
            Self::Ticket(args) => (Some(&mut args.node), &mut args.network),
            Self::Watch(args) => (Some(&mut args.node), &mut args.network),
            Self::Explain(args) => {
                if let (ValueSource::DefaultValue, Some(node)) =
                    (source(matches, "at"), &session.node)
                {
                    args.at = At::Node(node.clone());
                }
                (None, &mut args.network)
            }
            Self::Forget(args) => (None, &mut args.network),
            Self::Roster(command) => (None, command.network_mut()),
            Self::Secret(args) => (None, args.step.network_mut()),
            #[cfg(feature = "blobs")]
            Self::Blobs(command) => command.target(session),
            // `doctor` reads the node's own settings.
            Self::Diff(_) | Self::Doctor(_) => return,
        };
        if let Some(node) = node
            && node.is_none()
        {
            node.clone_from(&session.node);
        }
        network.fill_in(matches, &session.network);
    }
}

impl NetworkArgs {
    /// Applies the session's arguments as defaults. They already include the values of environment
    /// variables.
    pub(crate) fn fill_in(&mut self, matches: &ArgMatches, session: &Self) {
        let is_given = |id| source(matches, id) == ValueSource::CommandLine;
        if !is_given("topic") {
            self.topic.clone_from(&session.topic);
        }
        if !is_given("data_dir") {
            self.data_dir.clone_from(&session.data_dir);
        }
        self.local |= session.local;
        self.internet |= session.internet;
        if self.topic_secret.is_none() && self.topic_secret_file.is_none() {
            self.topic_secret.clone_from(&session.topic_secret);
            self.topic_secret_file.clone_from(&session.topic_secret_file);
        }
        if self.relay.is_none() && !self.no_relay {
            self.relay.clone_from(&session.relay);
            self.no_relay = session.no_relay;
        }
    }
}

fn source(matches: &ArgMatches, id: &str) -> ValueSource {
    matches.value_source(id).unwrap_or(ValueSource::DefaultValue)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::{Cli, Invocation};

    const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

    fn session(args: &[&str]) -> ReplArgs {
        let command_line = ["id-cli", "repl"].iter().chain(args);
        match Cli::try_parse_from(command_line).unwrap().invocation {
            Invocation::Repl(args) => args,
            other => panic!("{other:?}"),
        }
    }

    fn parse(line: &str, session: &ReplArgs) -> Result<Line, clap::Error> {
        let words: Vec<_> = line.split(' ').map(OsString::from).collect();
        Line::new(Line::matches_of(&words)?, session)
    }

    fn command(line: &str, session: &ReplArgs) -> Command {
        match parse(line, session).unwrap().command {
            LineCommand::Command(command) => command,
            LineCommand::Quit => panic!("quit"),
        }
    }

    #[test]
    fn definition_is_valid() {
        Line::command().debug_assert();
    }

    #[test]
    fn node_defaults_to_session() {
        let here = session(&[]);
        let there = session(&[ID]);
        let node = |line: &str, session: &ReplArgs| match command(line, session) {
            Command::Peers(args) => args.node,
            Command::Status(args) => args.node,
            Command::Ping(args) => args.node,
            Command::Ticket(args) => args.node,
            Command::Watch(args) => args.node,
            other => panic!("{other:?}"),
        };
        let other = ID.replace("8a88", "ed49");
        for command in ["peers", "status", "whoami", "ping", "ticket", "watch"] {
            assert_eq!(node(command, &here), None);
            assert_eq!(node(command, &there), there.node);
            let named = other.parse();
            if let Ok(named) = named {
                assert_eq!(node(&format!("{command} {other}"), &there), Some(named));
            }
        }
    }

    #[test]
    fn explain_defaults_to_session_node() {
        let at = |line: &str, session: &ReplArgs| match command(line, session) {
            Command::Explain(args) => args.at,
            other => panic!("{other:?}"),
        };
        let there = session(&[ID]);
        assert_eq!(at(&format!("explain {ID}"), &session(&[])), At::Local);
        assert_eq!(at(&format!("explain {ID}"), &there), At::Node(ID.parse().unwrap()));
        assert_eq!(at(&format!("explain {ID} --at local"), &there), At::Local);
    }

    #[test]
    fn network_defaults_to_session() {
        let office = session(&["--topic", "office", "--topic-secret-file", "secret", "--no-relay"]);
        let network = |line: &str| match command(line, &office) {
            Command::Status(args) => args.network,
            other => panic!("{other:?}"),
        };
        let inherited = network("status");
        assert_eq!(inherited.topic.as_deref(), Some("office"));
        assert_eq!(inherited.topic_secret_file, Some("secret".into()));
        assert!(inherited.no_relay);
        let other = network("status --topic home --topic-secret-file other --relay default");
        assert_eq!(other.topic.as_deref(), Some("home"));
        assert_eq!(other.topic_secret_file, Some("other".into()));
        assert!(other.relay.is_some() && !other.no_relay);
    }

    #[test]
    fn top_level_commands_are_rejected() {
        for line in ["repl", "completions bash", "--version", "-v", "peers -v", "nonsense"] {
            assert!(parse(line, &session(&[])).is_err(), "{line}");
        }
        for line in ["quit", "exit"] {
            let parsed = parse(line, &session(&[])).unwrap();
            assert!(matches!(parsed.command, LineCommand::Quit));
        }
    }
}
