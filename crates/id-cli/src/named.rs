//! Resolution of node arguments through the local node: a name, an id prefix, or an id without an
//! address.

use std::{
    ffi::OsString,
    future::ready,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{
    ArgMatches, FromArgMatches,
    error::{ContextKind, ContextValue},
};
use futures::{StreamExt, TryStreamExt};
use id_client::{
    Client, FailKind,
    id_proto::{
        Network, PeerRef, PeerState, SignedAnnouncement,
        iroh_base::{EndpointAddr, PublicKey},
    },
};
use id_node::{
    endpoint::{self, EndpointOptions, Relay},
    roster::InviteState,
    settings::heed_no_empty_variable,
};

use crate::{
    cli::{self, Cli, NetworkArgs, help, leading},
    clock::unix_now,
    exit::CliError,
    known::{Known, MARK, Purpose, is_called},
    local_node::LocalNode,
    settings::{hosts, variable},
    usage::{ParseError, names_a_node},
};

/// Timeout of the query to the local node.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The ids of the arguments that name a node to query. The peers given to `explain`, `forget` and
/// `doctor` don't count as such nodes.
const QUERIED_NODE_ARGS: [&str; 5] = ["node", "at", "from", "to", "discover_to"];

/// The result of a name lookup; `None` if there is no node to query.
type Found = Option<Result<String, NotFound>>;

/// The reason why a name does not resolve.
pub(crate) enum NotFound {
    /// No known node has the name. It may still be a host name.
    Unknown(CliError),
    /// Several nodes have the name, or only an open invitation has it.
    Ambiguous(CliError),
}

/// Parses the command line, resolving node names.
pub(crate) fn parse(words: Vec<OsString>) -> Result<Cli, ParseError> {
    let command = heed_no_empty_variable(cli::command());
    let words = leading::move_after_subcommand(&command, words);
    let matches_of = |words: &[OsString]| help::matches(command.clone(), words);
    let mut known = LocalKnown::new(data_dir(&words));
    let mut matches = look_up(words, &matches_of, None, |name, purpose| known.find(name, purpose))?;
    let cli = Cli::from_arg_matches_mut(&mut matches);
    cli.map_err(|error| ParseError::Clap(error.format(&mut cli::command())))
}

/// Parses `words`, replacing node names by addresses.
pub(crate) fn look_up(
    mut words: Vec<OsString>,
    matches_of: &dyn Fn(&[OsString]) -> Result<ArgMatches, clap::Error>,
    session: Option<&NetworkArgs>,
    mut find: impl FnMut(&str, Purpose) -> Found,
) -> Result<ArgMatches, ParseError> {
    let (mut seeds, purpose) = (Vec::new(), purpose(&words));
    let matches = loop {
        let usage = match matches_of(&words) {
            Ok(matches) => break matches,
            Err(usage) => usage,
        };
        let Some(name) = refused_name(&usage) else { return Err(ParseError::Clap(usage)) };
        let Some(position) = position_of(&words, &name, matches_of) else {
            return Err(ParseError::Clap(usage));
        };
        // Accept the REPL's `@name` syntax too, by removing the `@`.
        if let Some(plain) =
            name.strip_prefix(MARK).filter(|it| !it.is_empty() && !it.starts_with('-'))
        {
            replace_suffix(&mut words[position], &name, plain);
            continue;
        }
        // Without a port, a peer's name takes precedence over a host of the same name.
        let seed = hosts::seed(&name);
        let has_port = seed.as_ref().is_some_and(|seed| seed.host.port().is_some());
        let found = if is_name(&name) && !has_port { find(&name, purpose) } else { None };
        let node = match (found, seed) {
            (Some(Ok(node)), _) => node,
            (Some(Err(NotFound::Ambiguous(error))), _) => return Err(ParseError::Words(error)),
            (_, Some(seed)) => {
                seeds.push((position, seed));
                hosts::PLACEHOLDER.to_owned()
            }
            (Some(Err(NotFound::Unknown(error))), None) => return Err(ParseError::Words(error)),
            (None, None) => return Err(ParseError::Clap(usage)),
        };
        // The replacement is a valid node, so the loop ends.
        replace_suffix(&mut words[position], &name, &node);
    };
    let mut has_more = !seeds.is_empty();
    for (position, seed) in seeds {
        let node = hosts::resolve_node(&seed, &matches, session).map_err(ParseError::Words)?;
        replace_suffix(&mut words[position], hosts::PLACEHOLDER, &node);
    }
    for (word, id) in bare_ids(&matches) {
        // Add the addresses that the local node knows. If it knows none, keep the bare id, which
        // may suffice to dial the node.
        if let Some(position) = position_of(&words, &word, matches_of)
            && let Some(Ok(node)) = find(&id.to_string(), purpose)
        {
            replace_suffix(&mut words[position], &word, &node);
            has_more = true;
        }
    }
    if has_more { matches_of(&words).map_err(ParseError::Clap) } else { Ok(matches) }
}

/// Returns what the command in `words` does with the nodes that it names.
fn purpose(words: &[OsString]) -> Purpose {
    let root = cli::command();
    let command = words.iter().find(|word| root.find_subcommand(word).is_some());
    match command.and_then(|word| word.to_str()) {
        Some("ping" | "status" | "explain" | "doctor") => Purpose::Diagnose,
        Some("forget") => Purpose::Forget,
        Some("secret" | "revoke" | "members" | "operators") => Purpose::Authorize,
        _ => Purpose::Query,
    }
}

/// Returns the nodes to query that are given by bare id, as typed and as parsed.
fn bare_ids(matches: &ArgMatches) -> Vec<(String, PublicKey)> {
    let Some((command, matches)) = matches.subcommand() else { return Vec::new() };
    let is_asked = |arg: &&str| !matches!((command, *arg), ("explain" | "forget", "node"));
    let typed = QUERIED_NODE_ARGS
        .into_iter()
        .filter(is_asked)
        .filter_map(|arg| matches.try_get_raw(arg).ok()??.next()?.to_str().map(str::to_owned));
    let bare_id = |word: String| match word.parse() {
        Ok(PeerRef::Addr(addr)) if addr.is_empty() => Some((word, addr.id)),
        _ => None,
    };
    typed.filter_map(bare_id).collect()
}

/// Returns the index of the last NODE argument that is `value` or `--flag=value`.
fn position_of(
    words: &[OsString],
    value: &str,
    matches_of: &dyn Fn(&[OsString]) -> Result<ArgMatches, clap::Error>,
) -> Option<usize> {
    let is_it = |word: &OsString| {
        let before = word.to_str().and_then(|word| word.strip_suffix(value));
        before.is_some_and(|before| {
            before.is_empty() || (before.starts_with("--") && before.ends_with('='))
        })
    };
    // A file, directory or new name can be spelled like the node. clap reports no position, so each
    // candidate is replaced by an invalid node, to see whether clap rejects it as one.
    let invalid = format!("not-{value}");
    let is_node = |at: usize| {
        let mut words = words.to_vec();
        replace_suffix(&mut words[at], value, &invalid);
        matches_of(&words).is_err_and(|error| refused_name(&error).as_ref() == Some(&invalid))
    };
    (1..words.len()).rfind(|at| is_it(&words[*at]) && is_node(*at))
}

/// Replaces `name` at the end of `word` by `node`.
fn replace_suffix(word: &mut OsString, name: &str, node: &str) {
    let before = word.to_str().and_then(|word| word.strip_suffix(name)).unwrap_or_default();
    *word = format!("{before}{node}").into();
}

/// Returns the NODE argument that clap has rejected.
fn refused_name(usage: &clap::Error) -> Option<String> {
    match usage.get(ContextKind::InvalidValue) {
        Some(ContextValue::String(word)) if names_a_node(usage) => Some(word.clone()),
        _ => None,
    }
}

fn is_name(word: &str) -> bool {
    !word.is_empty() && !word.contains(['@', ',']) && !word.to_lowercase().contains("idticket")
}

/// The local node's peers, queried on first use.
pub(crate) struct LocalKnown {
    data_dir: Option<PathBuf>,
    known: Option<Known>,
}

impl LocalKnown {
    pub(crate) fn new(data_dir: Option<PathBuf>) -> Self {
        Self { data_dir, known: None }
    }

    pub(crate) fn find(&mut self, name: &str, purpose: Purpose) -> Found {
        if self.known.is_none() {
            self.known = ask(self.data_dir.as_deref()).ok();
        }
        let unknown = || {
            CliError::usage(format!("this machine's node knows no `{name}`")).with_hint(
                "`id-cli peers` lists the known names; or give a node id, id@ip:port or a ticket",
            )
        };
        let known = self.known.as_ref()?;
        let at_ip = || known.find_at(name.parse().ok().filter(|_| purpose == Purpose::Diagnose)?);
        let found = at_ip().or_else(|| known.find(name, purpose));
        if found.is_none() && purpose == Purpose::Authorize && self.is_invited(name) {
            let error = CliError::usage(format!("`{name}` is invited, but has not joined yet"));
            let hint = format!("withdraw its invitation with `id-cli revoke --invitation {name}`");
            return Some(Err(NotFound::Ambiguous(error.with_hint(hint))));
        }
        Some(found.map_or_else(
            || Err(NotFound::Unknown(unknown())),
            |it| it.map_err(NotFound::Ambiguous),
        ))
    }

    /// Returns whether an open invitation has this name.
    fn is_invited(&self, name: &str) -> bool {
        let roster = LocalNode::find(self.data_dir.as_deref()).ok().and_then(|it| it.roster());
        let mut invitations = roster.iter().flat_map(|it| it.invitations());
        invitations.any(|(key, it)| {
            it.state(unix_now()) == InviteState::Open
                && is_called(&key.to_string(), it.name.as_deref(), name)
        })
    }
}

/// Queries the local node for its peers.
fn ask(data_dir: Option<&Path>) -> Result<Known, CliError> {
    let local = LocalNode::find(data_dir).map_err(CliError::no_source)?;
    let node = local.addr().ok_or_else(|| local.missing())?;
    let network = local.network().and_then(|names| names.network().ok());
    let network = local.with_other_secrets(network.unwrap_or_else(Network::public));
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(1).build();
    let asked = runtime.map_err(CliError::no_source)?.block_on(async {
        let options = EndpointOptions {
            relay: Relay::Disabled,
            secret_key: local.key(),
            ..Default::default()
        };
        let endpoint = endpoint::bind(options).await.map_err(CliError::no_source)?;
        let client =
            Client::new(endpoint.clone()).with_network(network.clone()).with_timeout(TIMEOUT);
        let entries = client.list_peers(node.clone()).map_ok(|entry| entry.announcement);
        // If the node responds `Busy` because its table is still filling, use the entries received
        // so far.
        let entries = entries
            .take_while(|it| ready(!matches!(it, Err(it) if it.kind == FailKind::Busy)))
            .try_collect::<Vec<_>>()
            .await
            .map_err(|error| CliError::no_source(error.message));
        let gone = gone(&client, &node).await;
        let paths = async { client.connect(node.clone()).await?.peer_paths().await }.await;
        let _ = tokio::time::timeout(crate::context::CLOSE_TIMEOUT, endpoint.close()).await;
        Ok::<_, CliError>((entries?, gone, paths.unwrap_or_default()))
    });
    let (live, gone, paths) = asked?;
    let mut known = Known::of_node(&network, &node, live, gone);
    known.add_paths(&paths);
    known.add_listed(&network, local.roster().as_ref(), &local.keyring_ids());
    Ok(known)
}

/// Returns the gone peers. Earlier releases report none.
async fn gone(client: &Client, node: &EndpointAddr) -> Vec<SignedAnnouncement> {
    let states = async { client.connect(node.clone()).await?.states().await };
    // Skip revoked peers. They have released their names, which are resolved through the roster
    // instead.
    let is_gone = |state: PeerState| !state.is_present() && state != PeerState::Revoked;
    let gone = states.await.unwrap_or_default().into_iter().filter(|it| is_gone(it.state));
    gone.map(|it| it.entry.announcement).collect()
}

/// Finds `--data-dir` before the words can be parsed.
fn data_dir(words: &[OsString]) -> Option<PathBuf> {
    const FLAG: &str = "--data-dir";
    let named = words.iter().enumerate().find_map(|(position, word)| match word.to_str()? {
        FLAG => words.get(position + 1).map(PathBuf::from),
        word => word.strip_prefix(FLAG)?.strip_prefix('=').map(PathBuf::from),
    });
    named.or_else(|| variable("ID_CLI_DATA_DIR").map(PathBuf::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

    fn matches_of(words: &[OsString]) -> Result<ArgMatches, clap::Error> {
        help::matches(cli::command(), words)
    }

    /// Parses a command line as if each name and host in it led to a node.
    fn error_of(words: Vec<OsString>) -> Option<clap::Error> {
        let mut words = leading::move_after_subcommand(&cli::command(), words);
        let error = matches_of(&words).err().filter(clap::Error::use_stderr)?;
        let name = refused_name(&error).filter(|it| is_name(it) || hosts::seed(it).is_some());
        let Some(name) = name else { return Some(error) };
        let position = position_of(&words, &name, &matches_of).unwrap();
        replace_suffix(&mut words[position], &name, ID);
        error_of(words)
    }

    #[test]
    fn commands_of_the_manual_parse() {
        assert!(error_of(words("id-cli peers attic --json")).is_none());
        assert!(error_of(words("id-cli peers attic --json --format tsv")).is_some());
        id_harness::manual::check("id-cli", |it| error_of(it.iter().map(Into::into).collect()));
    }

    fn words(line: &str) -> Vec<OsString> {
        line.split(' ').map(Into::into).collect()
    }

    #[test]
    fn bare_ids_are_found_in_node_arguments() {
        let pasted = format!("<{}>.", ID.to_uppercase());
        for (line, named) in [
            (format!("id-cli ping {ID}"), Some(ID)),
            (format!("id-cli ping --count 2 {pasted} --no-relay"), Some(&*pasted)),
            (format!("id-cli -v explain {ID} --at={ID}"), Some(ID)),
            (format!("id-cli explain {ID}"), None),
            (format!("id-cli doctor {ID}"), None),
            (format!("id-cli ping {ID}@127.0.0.1:1"), None),
            ("id-cli peers".to_owned(), None),
        ] {
            let found = bare_ids(&cli::command().try_get_matches_from(words(&line)).unwrap());
            assert_eq!(found.first().map(|(word, _)| &**word), named, "{line}");
            assert!(found.iter().all(|(_, id)| id.to_string() == ID));
        }
    }

    #[test]
    fn only_node_arguments_are_resolved() {
        for line in [
            "ping NODE",
            "ping NODE --data-dir WORD --topic=WORD",
            "peers NODE --expect WORD --resume WORD",
            "members admit NODE --name WORD",
            "members admit --name WORD NODE",
            "get --from NODE WORD",
            "put WORD --to=NODE WORD",
        ] {
            for name in ["attic", "ping", ID] {
                let typed =
                    words(&format!("id-cli {line}").replace("NODE", name).replace("WORD", name));
                let expected = line.split(' ').position(|it| it.ends_with("NODE")).map(|at| at + 1);
                assert_eq!(position_of(&typed, name, &matches_of), expected, "{line}: {name}");
            }
        }
        assert!(error_of(words("id-cli explain attic --at=attic")).is_none());
    }

    #[test]
    fn data_dir_is_found_before_parsing() {
        for line in ["id-cli ping cellar --data-dir /d", "id-cli --data-dir=/d ping cellar"] {
            assert_eq!(data_dir(&words(line)), Some("/d".into()), "{line}");
        }
    }
}
