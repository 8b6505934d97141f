//! Arguments that name a node, and where each command has them.

use std::{ops::Deref, str::FromStr};

use id_client::{
    hosts::NodeAddress,
    id_proto::{BootstrapList, ParsePeerError, PeerRef, Seed},
};

use super::{
    At, Command, CrawlArgs, MembersChange, NetworkArgs, OperatorsChange, RosterCommand, SecretStep,
};
use crate::known::{MARK, Purpose};

/// A NODE or PEER argument. [`crate::resolve`] turns each into a peer before its command runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NodeArg {
    Peer(PeerRef),
    /// A host, or the name or id prefix of a known peer.
    Word(Word),
}

/// A word that must be looked up.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Word {
    pub(crate) text: String,
    /// Whether the word may be a name. A name takes precedence over a host.
    pub(crate) is_name: bool,
    /// The host that it may be, or else why it is no node by itself.
    pub(crate) host: Result<Seed, String>,
}

impl FromStr for NodeArg {
    type Err = ParsePeerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        // The REPL's `@name` works everywhere.
        let text = text.strip_prefix(MARK).filter(|it| !it.is_empty()).unwrap_or(text);
        let is_name = !text.is_empty()
            && !text.contains(['@', ','])
            && !text.to_lowercase().contains("idticket");
        let host = match text.parse() {
            Ok(NodeAddress::Peer(peer)) => return Ok(Self::Peer(peer)),
            Ok(NodeAddress::Host(seed)) => Ok(seed),
            Err(error) if is_name => Err(ParsePeerError::to_string(&error)),
            Err(error) => return Err(error),
        };
        let has_port = host.as_ref().is_ok_and(|seed| seed.host.port().is_some());
        Ok(Self::Word(Word { text: text.to_owned(), is_name: is_name && !has_port, host }))
    }
}

impl NodeArg {
    /// Returns the peer, unless the argument has yet to be looked up.
    pub(crate) fn peer(&self) -> Option<&PeerRef> {
        match self {
            Self::Peer(peer) => Some(peer),
            Self::Word(_) => None,
        }
    }

    /// Returns the id, if the argument is one without addresses.
    pub(crate) fn bare_id(&self) -> Option<String> {
        match self.peer()? {
            PeerRef::Addr(addr) if addr.is_empty() => Some(addr.id.to_string()),
            _ => None,
        }
    }
}

impl Deref for NodeArg {
    type Target = PeerRef;

    fn deref(&self) -> &PeerRef {
        self.peer().expect("arguments are resolved before their command runs")
    }
}

/// A value of `--bootstrap`: a list, or one node as other arguments name it.
#[derive(Debug, Clone)]
pub(crate) struct BootstrapArg {
    pub(crate) list: BootstrapList,
    /// The value as a name or a bare id. If this machine knows that node, it replaces the list.
    pub(crate) node: Option<NodeArg>,
}

impl FromStr for BootstrapArg {
    type Err = ParsePeerError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let node = text.parse().ok().filter(|it| match it {
            NodeArg::Word(word) => word.is_name,
            peer => peer.bare_id().is_some(),
        });
        match (text.parse(), &node) {
            (Ok(list), _) => Ok(Self { list, node }),
            (Err(error), None) => Err(error),
            (Err(_), Some(it)) => {
                let mut list = BootstrapList::default();
                list.peers.extend(it.peer().cloned());
                Ok(Self { list, node })
            }
        }
    }
}

/// The arguments of a command that decide which nodes it reaches.
#[derive(Debug)]
pub(crate) struct NodeArgs<'a> {
    /// The nodes that the command sends requests to.
    pub(crate) queried: Vec<&'a mut NodeArg>,
    /// The nodes that it only speaks about.
    pub(crate) subjects: Vec<&'a mut NodeArg>,
    pub(crate) purpose: Purpose,
    pub(crate) hosts: HostRule,
    /// `None` for `doctor`, which reads the node's own settings.
    pub(crate) network: Option<&'a mut NetworkArgs>,
    /// The options of a crawl, which starts at the first queried node if `has_start`.
    pub(crate) crawl: Option<&'a mut CrawlArgs>,
    pub(crate) has_start: bool,
}

/// Which node a command accepts at a host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum HostRule {
    /// One that proves to be in the command's network.
    Member,
    /// Any.
    Any,
    /// Any, or none: the command diagnoses the host, and so looks it up itself.
    Unresolved,
    /// None: whoever answers at an address must not decide whom the command affects.
    Refused,
}

impl<'a> NodeArgs<'a> {
    /// Returns the arguments of a command that queries `nodes`.
    pub(crate) fn query(
        nodes: impl IntoIterator<Item = &'a mut NodeArg>,
        network: &'a mut NetworkArgs,
    ) -> Self {
        Self {
            queried: nodes.into_iter().collect(),
            subjects: Vec::new(),
            purpose: Purpose::Query,
            hosts: HostRule::Member,
            network: Some(network),
            crawl: None,
            has_start: false,
        }
    }

    /// Returns the arguments of a command that asks this machine's node about `nodes`.
    fn about(
        nodes: impl IntoIterator<Item = &'a mut NodeArg>,
        purpose: Purpose,
        network: &'a mut NetworkArgs,
    ) -> Self {
        Self { subjects: nodes.into_iter().collect(), purpose, ..Self::query([], network) }
    }
}

impl Command {
    /// Returns the arguments that name nodes, or `None` if the command reaches none.
    pub(crate) fn node_args(&mut self) -> Option<NodeArgs<'_>> {
        let diagnosing = |args| NodeArgs { purpose: Purpose::Diagnose, ..args };
        Some(match self {
            Self::Peers(args) => NodeArgs {
                has_start: args.node.is_some(),
                crawl: Some(&mut args.crawl),
                ..NodeArgs::query(
                    args.node.iter_mut().chain(&mut args.discover_to),
                    &mut args.network,
                )
            },
            Self::Watch(args) => NodeArgs {
                has_start: args.node.is_some(),
                crawl: args.exec.is_none().then_some(&mut args.crawl),
                ..NodeArgs::query(&mut args.node, &mut args.network)
            },
            Self::Ticket(args) => NodeArgs::query(&mut args.node, &mut args.network),
            Self::Status(args) => diagnosing(NodeArgs::query(&mut args.node, &mut args.network)),
            Self::Ping(args) => NodeArgs {
                hosts: HostRule::Any,
                ..diagnosing(NodeArgs::query(&mut args.node, &mut args.network))
            },
            Self::Explain(args) => NodeArgs {
                queried: match &mut args.at {
                    At::Local => Vec::new(),
                    At::Node(node) => vec![node],
                },
                ..NodeArgs::about([&mut args.node], Purpose::Diagnose, &mut args.network)
            },
            Self::Doctor(args) => NodeArgs {
                queried: Vec::new(),
                subjects: args.nodes.iter_mut().collect(),
                purpose: Purpose::Diagnose,
                hosts: HostRule::Unresolved,
                network: None,
                crawl: None,
                has_start: false,
            },
            Self::Forget(args) => NodeArgs {
                hosts: HostRule::Refused,
                ..NodeArgs::about([&mut args.node], Purpose::Forget, &mut args.network)
            },
            Self::Secret(args) => NodeArgs { hosts: HostRule::Refused, ..args.step.node_args() },
            Self::Roster(command) => command.node_args(),
            #[cfg(feature = "blobs")]
            Self::Blobs(command) => command.node_args(),
            Self::Diff(_) => return None,
        })
    }
}

impl SecretStep {
    fn node_args(&mut self) -> NodeArgs<'_> {
        match self {
            Self::Exclude(args) => {
                let nodes = args.nodes.iter_mut().chain(&mut args.keep);
                NodeArgs::about(nodes, Purpose::Authorize, &mut args.common.network)
            }
            step => NodeArgs::query([], step.network_mut()),
        }
    }
}

impl RosterCommand {
    fn node_args(&mut self) -> NodeArgs<'_> {
        let (nodes, common): (&mut [NodeArg], _) = match self {
            Self::Invite(args) => (&mut [], &mut args.common),
            Self::Revoke(args) => (&mut args.nodes, &mut args.common),
            Self::Members(args) => match &mut args.change {
                None => (&mut [], &mut args.common),
                Some(MembersChange::Adopt(args)) => (&mut args.except, &mut args.common),
                Some(MembersChange::Admit(args)) => {
                    (std::slice::from_mut(&mut args.member), &mut args.common)
                }
            },
            Self::Operators(args) => match &mut args.change {
                None => (&mut [], &mut args.common),
                Some(OperatorsChange::Add(args) | OperatorsChange::Remove { args, .. }) => {
                    (std::slice::from_mut(&mut args.member), &mut args.common)
                }
            },
        };
        NodeArgs::about(nodes, Purpose::Authorize, &mut common.network)
    }
}

#[cfg(test)]
mod tests {
    use clap::{Arg, Parser};

    use super::*;
    use crate::cli::{
        self, Cli, Invocation,
        tests::{ID, subcommand_paths},
    };

    fn word(text: &str) -> (String, bool, bool) {
        match text.parse().unwrap() {
            NodeArg::Word(Word { text, is_name, host }) => (text, is_name, host.is_ok()),
            peer => panic!("{peer:?}"),
        }
    }

    #[test]
    fn word_is_a_name_a_host_or_both() {
        assert_eq!(word("attic"), ("attic".to_owned(), true, false));
        assert_eq!(word("attic.lan"), ("attic.lan".to_owned(), true, true));
        assert_eq!(word("@attic"), word("attic"));
        assert_eq!(word("Ash's laptop"), ("Ash's laptop".to_owned(), true, false));
        assert_eq!(word("attic:4433"), ("attic:4433".to_owned(), false, true));
        assert_eq!(format!("@{ID}").parse(), Ok(NodeArg::Peer(ID.parse().unwrap())));
        for invalid in ["", "@", "a,b", "idticket1"] {
            assert!(invalid.parse::<NodeArg>().is_err(), "{invalid}");
        }
    }

    /// An argument that `node_args` omits would reach its command unresolved.
    #[test]
    fn every_node_argument_is_resolved() {
        let (root, mut n_checked) = (cli::command(), 0);
        for path in subcommand_paths(&root) {
            let command = path.iter().fold(&root, |it, name| it.find_subcommand(name).unwrap());
            let takes_node = |arg: &&Arg| {
                let parses = |value| {
                    arg.get_value_parser().type_id() == clap::builder::ValueParser::type_id(&value)
                };
                let is_named = arg
                    .get_value_names()
                    .is_some_and(|it| it[0].starts_with("NODE") || it[0].starts_with("PEER"));
                is_named || parses(clap::value_parser!(NodeArg).into())
            };
            // The options of `doctor` are settings of the node, which knows no names.
            let is_own = |arg: &&Arg| path != ["doctor"] || arg.is_positional();
            for arg in command.get_arguments().filter(takes_node).filter(is_own) {
                let mut words = [vec!["id-cli".to_owned()], path.clone()].concat();
                let others =
                    command.get_positionals().filter(|it| it.is_required_set() && *it != arg);
                words.extend(others.map(|_| ID.to_owned()));
                words.extend(arg.get_long().map(|flag| format!("--{flag}")));
                words.push("attic".to_owned());
                words.extend((arg.get_id() == "discover_to").then(|| "--key=k".to_owned()));
                let mut command = match Cli::try_parse_from(&words).unwrap().invocation {
                    Invocation::Command(command) => command,
                    _ => continue,
                };
                let args = command.node_args().unwrap();
                let starts = args.crawl.iter().flat_map(|it| &it.bootstrap).flat_map(|it| &it.node);
                let mut nodes =
                    args.queried.iter().chain(&args.subjects).map(|it| &**it).chain(starts);
                assert!(nodes.any(|it| it.peer().is_none()), "{words:?}");
                n_checked += 1;
            }
        }
        assert!(n_checked >= 17, "{n_checked}");
    }

    #[test]
    fn commands_of_the_manual_parse() {
        let error_of = |words: &[String]| {
            let words = words.iter().map(Into::into).collect();
            cli::parse(words).err().filter(clap::Error::use_stderr)
        };
        let words = |line: &str| line.split(' ').map(str::to_owned).collect::<Vec<_>>();
        assert!(error_of(&words("id-cli peers attic --json")).is_none());
        assert!(error_of(&words("id-cli peers attic --json --format tsv")).is_some());
        id_harness::manual::check("id-cli", |it| error_of(&it));
    }
}
