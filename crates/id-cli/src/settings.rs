//! Settings resolved from the arguments, the environment and the local node. Later code reads no
//! flags.

#[cfg(feature = "blobs")]
mod blobs;
#[cfg(feature = "blobs")]
mod colon;
#[cfg(feature = "blobs")]
mod folders;
mod handover;
mod public;
#[cfg(feature = "blobs")]
mod tilde;
mod watch;

use std::{
    ffi::OsString,
    num::NonZeroUsize,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result};
use id_client::{
    Depth, Limits,
    id_proto::{
        DEFAULT_TOPIC, Invitation, Network, PeerRef, Ticket,
        hub::Hub,
        iroh_base::{EndpointAddr, PublicKey, SecretKey},
    },
};
use id_discovery::{
    Relay,
    daemon::{at_relays, read_secret, text::seen},
};

pub(crate) use crate::environment::variable;
use crate::{
    changes::MAX_EDGES,
    cli::{
        At, CrawlArgs, ExplainArgs, ForgetArgs, NetworkArgs, PeersArgs, PingArgs, StatusArgs,
        TicketArgs,
    },
    exit::CliError,
    filter::PeerFilter,
    known::MAX_KNOWN,
    local_node::{LocalNode, other_network},
    output::{EdgeUse, Format},
    progress::ProgressMode,
    relays::{KnownHubs, Relays},
    shown::ShownNode,
    source::{Source, Wanted},
};

#[cfg(feature = "blobs")]
pub(crate) use self::{
    blobs::{
        GetSettings, Purpose, PutSettings, Sources, Target, ToPut, already_exists, blob_keys,
        if_taken, spellings,
    },
    folders::{GetFolderSettings, PutSource, prefixes_to_remove},
};
pub(crate) use self::{
    handover::{Handover, Receiver},
    watch::WatchSettings,
};

/// Upper bound of the adaptive concurrency. Origin: it bounds memory, as each query takes 0.35 MB.
const MAX_CONCURRENCY: NonZeroUsize = NonZeroUsize::new(256).unwrap();

/// Maximum number of peers in the plain table, and in the table of a node.
pub(crate) const MAX_LISTED: NonZeroUsize = NonZeroUsize::new(MAX_KNOWN).unwrap();

/// Settings of `peers`.
#[derive(Debug)]
pub(crate) struct PeersSettings {
    pub(crate) wanted: Wanted,
    pub(crate) source: Source,
    pub(crate) network: Network,
    pub(crate) relay: Relays,
    /// The client's key; ephemeral if `None`.
    pub(crate) key: Option<SecretKey>,
    /// Whether a gossip listener goes on to crawl the peers that it has heard.
    pub(crate) crawls: bool,
    /// Whether mDNS finds nodes for a gossip listener, and locates bare ids.
    pub(crate) mdns: bool,
    /// DNS names through which the gossip listener bootstraps.
    pub(crate) bootstrap_dns: Vec<String>,
    pub(crate) limits: Limits,
    /// Whether the first seed is this machine's node.
    pub(crate) is_local: bool,
    /// The first seed, unless the source is gossip.
    pub(crate) target: Option<id_client::Target>,
    /// The data directory of this machine's node, if it is that seed.
    pub(crate) local_dir: Option<PathBuf>,
    /// Whether the list of that node is all that is wanted.
    pub(crate) is_list: bool,
    pub(crate) max_concurrency: NonZeroUsize,
    /// Whether the limit on peers grows with the table of this machine's node.
    pub(crate) fits_own_table: bool,
    /// Whether to compare views.
    pub(crate) check: bool,
    /// Whether to test the addresses of the printed peers.
    pub(crate) probe: bool,
    /// Whether edges are printed.
    pub(crate) shows_edges: bool,
    /// The journal file of `--resume`.
    pub(crate) resume: Option<PathBuf>,
    /// The node that imports the results.
    pub(crate) handover: Option<Handover>,
    pub(crate) output: OutputSettings,
}

/// What `peers` prints, and the conditions of its exit code.
#[derive(Debug)]
pub(crate) struct OutputSettings {
    pub(crate) format: Format,
    /// The peers to print.
    pub(crate) only: PeerFilter,
    pub(crate) progress: ProgressMode,
    pub(crate) min_peers: usize,
    /// Whether the filter must select a peer, and at least `min_peers`.
    pub(crate) needs_match: bool,
    /// Names or id prefixes of peers that must be up.
    pub(crate) expected: Vec<String>,
}

impl OutputSettings {
    pub(crate) fn new(args: &PeersArgs) -> Self {
        // Lists from files and from other programs have spaces, line breaks and empty items.
        let names = args.expect.iter().flat_map(|it| it.lines()).map(seen);
        let names = names.map(|it| it.trim().to_owned()).filter(|it| !it.is_empty());
        let mut expected: Vec<_> = names.collect();
        // An unset variable in a script must not pass the check.
        expected.extend((expected.is_empty() && !args.expect.is_empty()).then(String::new));
        Self {
            format: if args.json { Format::Json } else { args.format },
            only: PeerFilter { status: args.status.clone(), tags: args.tag.clone() },
            progress: args.progress,
            min_peers: args.min_peers,
            needs_match: args.wait && !(args.status.is_empty() && args.tag.is_empty()),
            expected,
        }
    }
}

/// Settings of the commands that query one node.
#[derive(Debug)]
pub(crate) struct AskSettings {
    /// Candidate addresses, several for a ticket; the first node that responds is used.
    pub(crate) nodes: Vec<EndpointAddr>,
    pub(crate) network: Network,
    pub(crate) relay: Relays,
    /// The client's key; ephemeral if `None`.
    pub(crate) key: Option<SecretKey>,
    pub(crate) timeout: Duration,
}

impl PeersSettings {
    pub(crate) fn new(args: PeersArgs, local: &LocalNode, is_verbose: bool) -> Result<Self> {
        let (node, bootstrap) = (args.node.as_deref(), args.crawl.bootstrap_peers());
        let given = node.into_iter().chain(bootstrap.clone());
        let network = network(&args.network, local, given.clone())?;
        let wanted = match (args.rpc, args.gossip) {
            (true, _) => Wanted::Rpc,
            (_, true) => Wanted::Gossip,
            _ => Wanted::Either,
        };
        let relay = relay(&args.network, local, &network, given)?;
        let node = node.map(|node| named(node, &relay.servers));
        let more = bootstrap.flat_map(|peers| named(peers, &relay.servers)).collect();
        let output = OutputSettings::new(&args);
        let format = output.format;
        let is_local = node.is_none() && local.runs();
        let key = local.key().filter(|_| is_local);
        let local_dir = local.data_dir().filter(|_| is_local).map(Path::to_owned);
        let handover = handover::handover(&args, local, &network)?;
        if args.probe && format != Format::Json {
            return Err(CliError::usage("--probe: only --json has `direct_ip`").into());
        }
        let crawls = args.needs_queries();
        // These options never fall back to gossip, so that a check fails if the node is down.
        let needs_node = args.check || args.probe || args.resume.is_some();
        let is_rpc =
            wanted == Wanted::Either && (needs_node || crawls && !args.crawl.bootstrap.is_empty());
        let wanted = if is_rpc { Wanted::Rpc } else { wanted };
        let shows_edges = shows_edges(format, args.edges)?;
        if !network.is_private() {
            public::check(&args, &output, &network, local)?;
        }
        let source = Source::choose(wanted, node.as_deref(), more, local, &network)?;
        let NetworkArgs { topic, data_dir, .. } = &args.network;
        let is_chosen = topic.is_some() || data_dir.is_some() || args.bootstrap_dns.is_some();
        if source == Source::Gossip(Vec::new()) && !network.is_private() && !is_chosen {
            LocalNode::foreign().map_or(Ok(()), Err)?;
        }
        // On an open network, a crawl would dial any number of strangers. A journal fixes its limit.
        let fits_own_table = is_local
            && !args.limits_peers()
            && args.resume.is_none()
            && (network.is_private() || args.crawl.depth == 0);
        let target = match &source {
            Source::Gossip(_) => None,
            Source::Rpc(_)
                if is_local && !has_secret(&args.network) && local.network().is_some() =>
            {
                Some(local.target())
            }
            Source::Rpc(_) if is_local => Some(local.target().with_network(network.clone())),
            Source::Rpc(seeds) => {
                Some(id_client::Target::of_node(seeds[0].clone(), network.clone()))
            }
        };
        let mut limits = Limits {
            max_edges: if shows_edges || args.check { MAX_EDGES } else { 0 },
            ..limits(&args.crawl)
        };
        // For the plain table, query only the start node, which already knows which peers are up.
        // Dialling them would only add a wait for peers behind firewalls.
        // A wait has ended by that node's list, which a crawl could only contradict.
        let has_waited = args.wait && args.dialling_option().is_none();
        if (has_waited || args.is_plain_table() && !is_verbose) && target.is_some() {
            limits.max_depth = Depth::Hops(0);
            if !args.limits_peers() {
                limits.max_peers = MAX_LISTED;
            }
        }
        let is_only_local = is_local
            && matches!(&source, Source::Rpc(seeds) if seeds.len() == 1)
            && limits.max_depth == Depth::Hops(0)
            && !args.probe;
        Ok(Self {
            is_list: is_only_local && !args.check && args.resume.is_none(),
            target,
            wanted,
            source,
            key,
            // Relays are of no use for a query of this machine's node alone.
            relay: if is_only_local { Relays::NONE } else { relay },
            network,
            mdns: !args.no_mdns,
            bootstrap_dns: args.bootstrap_dns.map(|names| names.0).unwrap_or_default(),
            max_concurrency: max_concurrency(&args.crawl),
            limits,
            is_local,
            local_dir,
            crawls,
            fits_own_table,
            check: args.check,
            probe: args.probe,
            shows_edges,
            resume: args.resume,
            handover,
            output,
        })
    }

    /// Returns whether a failed query can change the exit code, an address or the selected peers, so
    /// that a busy peer is worth waiting for.
    pub(crate) fn must_reach_all(&self) -> bool {
        let OutputSettings { min_peers, only, expected, .. } = &self.output;
        let has_condition = *min_peers > 0 || !expected.is_empty() || !only.status.is_empty();
        self.check || self.probe || has_condition
    }

    /// Follows a change of the network's secret.
    pub(crate) fn set_network(&mut self, network: &Network) {
        self.network = network.clone();
        self.relay = self.relay.in_network(network);
    }
}

impl AskSettings {
    fn new(
        node: Option<&PeerRef>,
        timeout: Duration,
        args: &NetworkArgs,
        local: &LocalNode,
    ) -> Result<Self> {
        let network = network(args, local, node)?;
        Self::in_network(network, node, timeout, args, local)
    }

    fn in_network(
        network: Network,
        node: Option<&PeerRef>,
        timeout: Duration,
        args: &NetworkArgs,
        local: &LocalNode,
    ) -> Result<Self> {
        let mut relay = relay(args, local, &network, node)?;
        relay.hubs.take_if(|_| node.is_none());
        let (nodes, key) = match node {
            Some(node) => (named(node, &relay.servers), None),
            None => (vec![local.required(&network)?], local.key()),
        };
        Ok(Self { nodes, relay, key, network, timeout })
    }
}

/// Returns the peers' addresses. As in a node, our relays are added to each peer unless it has only
/// direct addresses.
fn named(peers: &PeerRef, relay: &Relay) -> Vec<EndpointAddr> {
    let relays = relay.urls();
    peers.addrs().iter().cloned().map(|peer| at_relays(peer, &relays)).collect()
}

/// Settings of `explain`.
#[derive(Debug)]
pub(crate) struct ExplainSettings {
    /// The peer to explain.
    pub(crate) peer: PublicKey,
    /// Whether the local node's keyring revokes the peer.
    pub(crate) is_revoked: bool,
    pub(crate) ask: AskSettings,
}

impl ExplainSettings {
    pub(crate) fn new(args: &ExplainArgs, local: &LocalNode) -> Result<Self> {
        let at = match &args.at {
            At::Local => None,
            At::Node(node) => Some(&**node),
        };
        // The peer to explain affects the choice of network only if it is given as a ticket.
        let about = Some(&*args.node).filter(|node| ticket(node).is_some());
        let network = network(&args.network, local, at.into_iter().chain(about))?;
        let peer = only_one(&args.node)?;
        Ok(Self {
            is_revoked: local.has_revoked(&peer),
            ask: AskSettings::in_network(network, at, args.timeout, &args.network, local)?,
            peer,
        })
    }
}

/// Settings of `forget`.
#[derive(Debug)]
pub(crate) struct ForgetSettings {
    pub(crate) peer: PublicKey,
    /// This machine's node, and its operator's key.
    pub(crate) ask: AskSettings,
}

impl ForgetSettings {
    pub(crate) fn new(args: &ForgetArgs, local: &LocalNode) -> Result<Self> {
        let about = Some(&*args.node).filter(|node| ticket(node).is_some());
        let network = network(&args.network, local, about)?;
        let ask = AskSettings {
            nodes: vec![local.required(&network)?],
            key: Some(handover::local_key(local)?),
            relay: Relays::NONE,
            network,
            timeout: args.timeout,
        };
        Ok(Self { peer: only_one(&args.node)?, ask })
    }
}

/// Settings of `secret`.
#[derive(Debug)]
pub(crate) struct SecretSettings {
    /// This machine's node, and its operator's key.
    pub(crate) node: EndpointAddr,
    pub(crate) key: SecretKey,
    pub(crate) network: Network,
    pub(crate) local: LocalNode,
}

impl SecretSettings {
    pub(crate) fn new(args: &NetworkArgs, local: LocalNode) -> Result<Self> {
        let network = network(args, &local, [])?;
        // Advise plain `id-node` only if the node has a private network to return to. Otherwise
        // that command would join the public network.
        let hint = match local.network().is_some() && network.is_private() {
            true => "start `id-node`, or give its --data-dir; use `sudo` for a service",
            false => {
                "`id-node init NAME` starts a private network, and `id-node join` enters one; for an \
                 existing node, give its --data-dir, or use `sudo` if it is a service"
            }
        };
        let node = local.in_network(&network)?.ok_or_else(|| local.missing().with_hint(hint))?;
        Ok(Self { node, key: handover::local_key(&local)?, network, local })
    }
}

pub(crate) fn only_one(peer: &PeerRef) -> Result<PublicKey, CliError> {
    match peer.addrs() {
        [one] => Ok(one.id),
        several => {
            let n = several.len();
            Err(CliError::usage(format!("the ticket names {n} peers: expected one"))
                .with_hint("name it by its node id"))
        }
    }
}

/// Settings of `ticket`.
#[derive(Debug)]
pub(crate) struct TicketSettings {
    pub(crate) ask: AskSettings,
    /// The topic and secret to include in the ticket.
    pub(crate) invitation: Option<Invitation>,
}

impl TicketSettings {
    pub(crate) fn new(args: &TicketArgs, local: &LocalNode) -> Result<Self> {
        let ask = AskSettings::new(args.node.as_deref(), args.timeout, &args.network, local)?;
        let invitation = match args.with_secret {
            true if !ask.network.is_private() => {
                return Err(CliError::usage("the public network has no secret")
                    .with_hint("omit --with-secret, or give --topic and --topic-secret-file")
                    .into());
            }
            true => Some(ask.network.invitation()),
            false => None,
        };
        Ok(Self { ask, invitation })
    }
}

impl AskSettings {
    pub(crate) fn of_status(args: &StatusArgs, local: &LocalNode) -> Result<Self> {
        Self::new(args.node.as_deref(), args.timeout, &args.network, local)
    }

    pub(crate) fn of_ping(args: &PingArgs, local: &LocalNode) -> Result<Self> {
        let names_none = args.network.topic.is_none() && secret(&args.network)?.is_none();
        match args.node.as_deref() {
            None if names_none => Self::of_this_machine(args, local),
            node => Self::new(node, args.timeout, &args.network, local),
        }
    }

    /// Returns settings for pinging the local node. A ping needs no membership, so the network is
    /// irrelevant, and relays are off unless requested.
    fn of_this_machine(args: &PingArgs, local: &LocalNode) -> Result<Self> {
        let has_relay = args.network.relay.is_some() || variable("ID_CLI_RELAY").is_some();
        let network = Network::public();
        Ok(Self {
            nodes: vec![local.addr().ok_or_else(|| local.missing())?],
            key: local.key(),
            relay: if has_relay {
                relay(&args.network, local, &network, [])?
            } else {
                Relays::NONE
            },
            network,
            timeout: args.timeout,
        })
    }
}

pub(crate) fn shows_edges(format: Format, is_asked_for: bool) -> Result<bool, CliError> {
    match (format.edges(), is_asked_for) {
        (EdgeUse::Never, true) => Err(CliError::usage("--edges: this format has no edges")
            .with_hint("give --format json, jsonl, dot, graphml or svg")),
        (EdgeUse::Never, false) | (EdgeUse::IfAsked, false) => Ok(false),
        (EdgeUse::IfAsked, true) | (EdgeUse::Always, _) => Ok(true),
    }
}

fn limits(args: &CrawlArgs) -> Limits {
    let default = Limits::default();
    Limits {
        max_depth: depth(args.depth),
        max_peers: args.max_peers,
        concurrency: args.concurrency.unwrap_or(default.concurrency),
        timeout: args.timeout,
        ..default
    }
}

/// Returns the upper bound of the crawl's concurrency.
fn max_concurrency(args: &CrawlArgs) -> NonZeroUsize {
    args.concurrency.unwrap_or(MAX_CONCURRENCY)
}

/// Converts `--depth`, which the parser limits to -1 and above.
fn depth(depth: i32) -> Depth {
    u32::try_from(depth).map_or(Depth::Unlimited, Depth::Hops)
}

/// Returns the network selected by [`names`], and checks that all tickets belong to it.
pub(crate) fn network<'a>(
    args: &NetworkArgs,
    local: &LocalNode,
    peers: impl IntoIterator<Item = &'a PeerRef>,
) -> Result<Network> {
    let peers: Vec<&PeerRef> = peers.into_iter().collect();
    checked(names(args, local, &peers, !peers.is_empty())?, args, local, peers)
}

/// Like [`network`], for a command that also names a host.
pub(crate) fn network_of_host(
    args: &NetworkArgs,
    local: &LocalNode,
    peers: &[PeerRef],
) -> Result<Network> {
    let peers: Vec<&PeerRef> = peers.iter().collect();
    checked(names(args, local, &peers, true)?, args, local, peers)
}

fn checked(
    names: Invitation,
    args: &NetworkArgs,
    local: &LocalNode,
    peers: Vec<&PeerRef>,
) -> Result<Network> {
    let network = names.network().map_err(CliError::usage)?;
    let network = local.with_other_secrets(network);
    if args.local {
        let hint = "start `id-node`, run this as its user, or give its --data-dir";
        local.in_network(&network)?.ok_or_else(|| local.missing().with_hint(hint))?;
    }
    let mut tickets = peers.into_iter().filter_map(ticket);
    match tickets.find(|ticket| !network.tags().contains(&ticket.network_tag)) {
        Some(other) => {
            Err(other_network("the ticket", &other.network_tag.to_string(), &network).into())
        }
        None => Ok(network),
    }
}

/// Returns settings for probing which network a node is in, if it is given by a bare address while
/// the local node is in a private network. The given node may be in the public network instead.
pub(crate) fn network_probe(
    node: Option<&PeerRef>,
    args: &NetworkArgs,
    local: &LocalNode,
    timeout: Duration,
) -> Result<Option<AskSettings>> {
    let Some(node @ PeerRef::Addr(_)) = node else { return Ok(None) };
    if args.topic.is_some() || secret(args)?.is_some() {
        return Ok(None);
    }
    let ask = AskSettings::new(Some(node), timeout, args, local)?;
    Ok(Some(ask).filter(|ask| ask.network.is_private()))
}

/// Returns a reader of this machine's node if the command is meant for that node, and this user may
/// not read its secret.
pub(crate) fn shown_node(args: &NetworkArgs, local: &LocalNode) -> Result<Option<ShownNode>> {
    let topic = args.topic.as_deref().map(seen).filter(|it| it != DEFAULT_TOPIC);
    let is_meant =
        args.topic.is_none() || topic.as_ref() == local.runtime.as_ref().map(|it| &it.topic);
    Ok(if is_meant && !has_secret(args) { ShownNode::of(local)? } else { None })
}

/// Returns whether an argument or a variable gives the secret.
fn has_secret(args: &NetworkArgs) -> bool {
    args.topic_secret.is_some()
        || args.topic_secret_file.is_some()
        || ["ID_CLI_TOPIC_SECRET", "ID_CLI_TOPIC_SECRET_FILE"]
            .into_iter()
            .any(|it| variable(it).is_some())
}

/// Returns the topic and secret from the arguments, an invitation, or the local node.
fn names(
    args: &NetworkArgs,
    local: &LocalNode,
    peers: &[&PeerRef],
    names_a_node: bool,
) -> Result<Invitation> {
    let secret = secret(args)?;
    let invites = |ticket: &Ticket| ticket.invitation.is_some();
    let is_invited = peers.iter().copied().filter_map(ticket).any(invites);
    if args.topic.is_none() && secret.is_none() && !is_invited {
        local.unenrolled().filter(|_| !names_a_node).map_or(Ok(()), Err)?;
        let is_named = args.data_dir.is_some() && !names_a_node;
        local.unused_dir().filter(|_| is_named).map_or(Ok(()), Err)?;
        match local.network() {
            Some(network) if are_all_in_network(local, &network, peers) => return Ok(network),
            None if !names_a_node => local.unreadable_network_error().map_or(Ok(()), Err)?,
            _ => {}
        }
    }
    // If `--topic` names the local node's network, use that node's secret.
    if let (Some(topic), None, false) = (&args.topic, &secret, is_invited)
        && seen(topic) != DEFAULT_TOPIC
        && let Some(network) = local.network().filter(|it| it.topic == seen(topic))
        && are_all_in_network(local, &network, peers)
    {
        return Ok(network);
    }
    let as_seen = |text: Option<&str>| text.map(seen);
    let (topic, secret) = (as_seen(args.topic.as_deref()), as_seen(secret.as_deref()));
    Ok(Invitation::choose(topic.as_deref(), secret.as_deref(), peers.iter().copied()))
}

/// Returns whether all `peers` belong to `network`. A bare address is assumed to.
fn are_all_in_network(local: &LocalNode, network: &Invitation, peers: &[&PeerRef]) -> bool {
    // A ticket may predate the current secret.
    let tags = network.network().map(|it| local.with_other_secrets(it).tags()).unwrap_or_default();
    peers.iter().all(|peer| ticket(peer).is_none_or(|ticket| tags.contains(&ticket.network_tag)))
}

fn ticket(peer: &PeerRef) -> Option<&Ticket> {
    match peer {
        PeerRef::Ticket(ticket) => Some(ticket),
        PeerRef::Addr(_) => None,
    }
}

fn secret(args: &NetworkArgs) -> Result<Option<String>> {
    match (&args.topic_secret, &args.topic_secret_file) {
        (Some(secret), _) => return Ok(Some(secret.clone())),
        (None, Some(file)) => return read_secret_file(file).map(Some),
        (None, None) => {}
    }
    match (variable("ID_CLI_TOPIC_SECRET"), variable("ID_CLI_TOPIC_SECRET_FILE")) {
        (Some(_), Some(_)) => Err(CliError::usage(
            "ID_CLI_TOPIC_SECRET and ID_CLI_TOPIC_SECRET_FILE are both set; unset one",
        )
        .into()),
        (Some(secret), None) => Ok(Some(unicode("ID_CLI_TOPIC_SECRET", secret)?)),
        (None, Some(file)) => read_secret_file(Path::new(&file)).map(Some),
        (None, None) => Ok(None),
    }
}

fn read_secret_file(path: &Path) -> Result<String> {
    read_secret(path)
        .with_context(|| format!("can't read the topic secret from {}", path.display()))
}

/// Returns the given relays, else those of this machine's node, else the default. A private network
/// without relays uses the hubs that the node knows, and those that the tickets among `peers` name.
fn relay<'a>(
    args: &NetworkArgs,
    local: &LocalNode,
    network: &Network,
    peers: impl IntoIterator<Item = &'a PeerRef>,
) -> Result<Relays> {
    match (&args.relay, variable("ID_CLI_RELAY")) {
        _ if args.no_relay => Ok(Relays::NONE),
        (Some(relay), _) => Ok(Relays::only(relay.clone())),
        _ if args.internet => Ok(Relays::only(Relay::Default)),
        (None, Some(text)) => {
            let relay = unicode("ID_CLI_RELAY", text)?.parse().map(Relays::only);
            Ok(relay.map_err(|error| CliError::usage(format!("ID_CLI_RELAY: {error}")))?)
        }
        (None, None) => {
            let servers = local.relay(network).unwrap_or_else(|| default_relay(network));
            let mut known = KnownHubs::saved(local.data_dir(), network);
            known.hubs.extend(peers.into_iter().flat_map(PeerRef::addrs).flat_map(Hub::all_in));
            let hubs = (network.is_private() && servers == Relay::Disabled).then_some(known);
            Ok(Relays { servers, hubs })
        }
    }
}

/// Returns the default relays. A private network contacts no third party by default.
fn default_relay(network: &Network) -> Relay {
    if network.is_private() { Relay::Disabled } else { Relay::Default }
}

fn unicode(variable: &str, value: OsString) -> Result<String, CliError> {
    value.into_string().map_err(|_| CliError::usage(format!("{variable} is not UTF-8")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peers_are_dialled_at_all_our_relays() {
        let id = SecretKey::from_bytes(&[1; 32]).public();
        let old = EndpointAddr::new(id).with_relay_url("https://old.example".parse().unwrap());
        let relay: Relay = "https://a.example,https://b.example".parse().unwrap();
        let urls = |peer: EndpointAddr| {
            let peers = named(&PeerRef::Addr(peer), &relay);
            peers[0].relay_urls().map(|url| url.host_str().unwrap().to_owned()).collect::<Vec<_>>()
        };
        assert_eq!(urls(old), ["a.example", "b.example", "old.example"]);
        assert_eq!(urls(EndpointAddr::new(id)), ["a.example", "b.example"]);
        let near = EndpointAddr::new(id).with_ip_addr("192.0.2.1:1".parse().unwrap());
        assert!(urls(near).is_empty(), "a direct address gets no relay");
    }
}
