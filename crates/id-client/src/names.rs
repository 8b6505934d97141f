//! Finds the node that a name, an id prefix or an IP address denotes.

#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use id_proto::{
    Network, NetworkTag, Peer, PeerRef, PeerState, Seed, Ticket,
    iroh_base::{EndpointAddr, PublicKey, TransportAddr},
    is_same_name,
    limits::MAX_ADDRS,
};

use crate::{AddressPolicy, default_route};

/// Minimum length of an id prefix. Origin: git has the same minimum for abbreviated hashes.
const MIN_DIGITS: usize = 4;

/// Length from which an id prefix takes precedence over an equal name. Origin: one id in four
/// billion starts so by chance, so the name imitates the id.
const LONG_PREFIX_DIGITS: usize = 8;

/// Maximum number of indexed nodes. Origin: a full table has 65,536 peers, plus the node itself.
pub const MAX_KNOWN: usize = 1 + 65_536;

/// Maximum number of candidates in an error. Origin: a few terminal lines.
const MAX_CANDIDATES: usize = 12;

/// The nodes of one network, by name and id.
#[derive(Debug)]
pub struct Directory {
    network_tag: NetworkTag,
    is_private: bool,
    /// Keyed by hex id.
    nodes: BTreeMap<String, Node>,
}

/// The purpose for which a command names a node. It decides which node is chosen if several have
/// the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The command sends a request, so a live node is preferred.
    Query,
    /// Like `Query`, for a diagnostic command. The node may also be named by an announced IP
    /// address, although any peer could announce that address.
    Diagnose,
    /// Like `Query`, for a command that gives the node a file, or takes its word on one. Among
    /// strangers, only a whole id denotes that node.
    Transfer,
    /// Like `Query`, for the REPL's `@name`, whose command is not known yet and may change rights.
    Reference,
    /// The command forgets the node, so a gone node is preferred.
    Forget,
    /// The command changes the node's rights, so neither a live nor a gone node is preferred, and a
    /// name that both have is an error.
    Authorize,
}

/// The reason why a word that matches a node does not denote it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The word, and the nodes that it matches.
    #[error("`{0}` matches several nodes: {1}")]
    Ambiguous(String, String),
    /// The word is no whole id, and the network is public.
    #[error("a transfer needs a whole node id in a public network: anyone can pose as `{0}`")]
    NeedsId(String),
    /// The word, and the node that has taken it as its name.
    #[error("`{}`: {}", .0, taken_name(.1.fmt_short()))]
    Taken(String, PublicKey),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Presence {
    Live,
    Gone,
    /// No longer on the roster, which has released its name.
    Former,
}

#[derive(Debug)]
struct Node {
    /// The announced name; untrusted.
    name: Option<String>,
    /// The addresses that may be dialled.
    addr: EndpointAddr,
    /// The addresses that a table may show for the node: those it announced, and the one at which
    /// the local node reached it.
    sockets: Vec<SocketAddr>,
    /// Whether it has taken the name of a revoked or renamed machine.
    is_namesake: bool,
    presence: Presence,
}

impl Node {
    fn new(name: Option<String>, addr: EndpointAddr, presence: Presence) -> Self {
        Self { name, addr, sockets: Vec::new(), is_namesake: false, presence }
    }
}

impl Default for Directory {
    fn default() -> Self {
        Self::of_live(&Network::public(), [])
    }
}

impl Directory {
    /// Indexes live nodes, each with its name and the addresses that may be dialled.
    pub fn of_live(
        network: &Network,
        nodes: impl IntoIterator<Item = (Option<String>, EndpointAddr)>,
    ) -> Self {
        let nodes = nodes.into_iter().take(MAX_KNOWN);
        let nodes =
            nodes.map(|(name, addr)| (addr.id.to_string(), Node::new(name, addr, Presence::Live)));
        Self {
            network_tag: network.tag(),
            is_private: network.is_private(),
            nodes: nodes.collect(),
        }
    }

    /// Indexes this machine's `node` and its peers. As in a crawl, peers may be dialled in the local
    /// networks that the node announces.
    pub(crate) fn of_node(
        network: &Network,
        node: &EndpointAddr,
        peers: &[Peer],
        gone: &[Peer],
    ) -> Self {
        let own = peers.iter().find(|peer| peer.id == node.id);
        let policy = AddressPolicy::new(network).open(node);
        let policy = own.into_iter().fold(policy, |policy, it| policy.open(&it.addr()));
        // A new member uses the network's relay seconds before it can announce it.
        let relay = own
            .filter(|_| network.is_private())
            .and_then(|it| it.announcement().addrs.iter().find(|addr| addr.is_relay()))
            .cloned();
        let live = peers.iter().take(MAX_KNOWN).map(|peer| (peer, Presence::Live));
        // Revoked peers have released their names, which are resolved through the roster instead.
        let gone = gone.iter().filter(|peer| peer.state != PeerState::Revoked);
        let nodes = gone.map(|peer| (peer, Presence::Gone)).chain(live).map(|(peer, presence)| {
            let is_own = peer.id == node.id;
            let mut addr = if is_own { node.clone() } else { policy.select(peer.addr()) };
            if !is_own && addr.relay_urls().next().is_none() && addr.addrs.len() < MAX_ADDRS {
                addr.addrs.extend(relay.clone());
            }
            let sockets = peer.addr().ip_addrs().copied().collect();
            let name = peer.name().map(str::to_owned);
            (peer.id.to_string(), Node { sockets, ..Node::new(name, addr, presence) })
        });
        Self { nodes: nodes.collect(), ..Self::of_live(network, []) }
    }

    /// Adds the addresses at which the local node has reached its peers.
    pub(crate) fn add_paths(&mut self, paths: &BTreeMap<PublicKey, SocketAddr>) {
        for (id, path) in paths {
            let Some(Node { addr, sockets, .. }) = self.nodes.get_mut(&id.to_string()) else {
                continue;
            };
            sockets.push(*path);
            default_route::note_sender(path.ip());
            // A ticket holds at most `MAX_ADDRS` addresses, so drop the last. Relays sort first,
            // and are kept.
            if addr.addrs.len() >= MAX_ADDRS && addr.ip_addrs().all(|it| it != path) {
                addr.addrs.pop_last();
            }
            addr.addrs.insert(TransportAddr::Ip(*path));
        }
    }

    /// Adds a node that a roster or a keyring lists. A roster's name overrides the announced one.
    pub fn add_listed(&mut self, id: PublicKey, name: Option<String>, is_former: bool) {
        let node = self.nodes.entry(id.to_string());
        let node = node.or_insert_with(|| Node::new(None, id.into(), Presence::Gone));
        node.name = name.or(node.name.take());
        if is_former {
            node.presence = Presence::Former;
        }
    }

    /// Marks the nodes that have taken the name of a revoked or renamed machine.
    pub fn mark_namesakes(&mut self, has_taken: impl Fn(&PublicKey, &str) -> bool) {
        for node in self.nodes.values_mut().filter(|it| it.presence != Presence::Former) {
            node.is_namesake = node.name.as_deref().is_some_and(|it| has_taken(&node.addr.id, it));
        }
    }

    /// Returns each node's hex id and its untrusted name.
    pub fn names(&self) -> impl Iterator<Item = (&str, Option<&str>)> {
        self.nodes.iter().map(|(id, node)| (id.as_str(), node.name.as_deref()))
    }

    /// Returns the node with this id, id prefix or name, and a gone node that had the same name.
    pub fn find(
        &self,
        called: &str,
        purpose: Purpose,
    ) -> Result<Option<(PeerRef, Option<PublicKey>)>, NameError> {
        let how = |(id, node): &(&String, &Node)| NameMatch::of(id, node.name.as_deref(), called);
        let mut all: Vec<_> = self.nodes.iter().filter(|it| how(it).is_some()).collect();
        let Some(strongest) = all.iter().map(how).min() else { return Ok(None) };
        if purpose == Purpose::Authorize && all.iter().any(|it| how(it) != strongest) {
            return Err(ambiguous(called, &all));
        }
        if purpose == Purpose::Transfer && !is_id(called) && !self.is_private {
            return Err(NameError::NeedsId(called.to_owned()));
        }
        all.retain(|it| how(it) == strongest);
        let prefers_live = !matches!(purpose, Purpose::Forget | Purpose::Authorize);
        let rank = |node: &Node| match node.presence {
            Presence::Former => 2,
            Presence::Gone => u8::from(prefers_live),
            Presence::Live => u8::from(purpose == Purpose::Forget),
        };
        let best = all.iter().map(|(_, node)| rank(node)).min();
        let (found, others): (Vec<_>, Vec<_>) =
            all.into_iter().partition(|it| Some(rank(it.1)) == best);
        let [(_, node)] = found[..] else { return Err(ambiguous(called, &found)) };
        if node.is_namesake
            && strongest == Some(NameMatch::Name)
            && matches!(purpose, Purpose::Transfer | Purpose::Reference | Purpose::Authorize)
        {
            return Err(NameError::Taken(called.to_owned(), node.addr.id));
        }
        let earlier = others.iter().find(|(_, it)| prefers_live && it.presence == Presence::Gone);
        Ok(Some((self.to_peer(node), earlier.map(|(_, it)| it.addr.id))))
    }

    /// Returns the live node at `ip`, because tables show addresses without their port. Returns
    /// `None` if the caller should dial the default port instead: `ip` is a loopback address, a
    /// live node uses that port there, or no live node has that address.
    pub fn find_at(&self, ip: IpAddr) -> Result<Option<PeerRef>, NameError> {
        let live = || self.nodes.iter().filter(|(_, node)| node.presence == Presence::Live);
        let default = SocketAddr::new(ip, Seed::DEFAULT_PORT);
        if ip.is_loopback() || live().any(|(_, node)| node.sockets.contains(&default)) {
            return Ok(None);
        }
        let found = live().filter(|(_, node)| node.sockets.iter().any(|it| it.ip() == ip));
        match &found.collect::<Vec<_>>()[..] {
            [] => Ok(None),
            [(_, node)] => {
                default_route::note_configured(
                    &EndpointAddr::new(node.addr.id).with_ip_addr(default),
                );
                Ok(Some(self.to_peer(node)))
            }
            several => Err(ambiguous(&ip.to_string(), several)),
        }
    }

    /// Only a ticket can carry relays and the network.
    fn to_peer(&self, node: &Node) -> PeerRef {
        let addr = default_route::select(node.addr.clone());
        if addr.is_empty() {
            return PeerRef::Addr(addr);
        }
        let (network_tag, peers) = (self.network_tag, vec![addr]);
        PeerRef::Ticket(Ticket { network_tag, peers, invitation: None })
    }
}

/// The way in which a word denotes a node, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameMatch {
    /// A prefix of the id that is too long to equal a name by chance.
    LongPrefix,
    /// The name.
    Name,
    /// A prefix of the id that may equal another node's name by chance, such as `db01`.
    ShortPrefix,
}

impl NameMatch {
    /// Returns how `called` denotes the node. A whole id never matches a name, which any node can
    /// choose.
    pub fn of(id: &str, name: Option<&str>, called: &str) -> Option<Self> {
        let is_prefix = called.len() >= MIN_DIGITS && id.starts_with(&called.to_lowercase());
        if is_prefix && called.len() >= LONG_PREFIX_DIGITS {
            Some(Self::LongPrefix)
        } else if name.is_some_and(|it| is_same_name(it, called)) && !is_id(called) {
            Some(Self::Name)
        } else {
            is_prefix.then_some(Self::ShortPrefix)
        }
    }
}

/// Returns whether `called` is the node's name or a prefix of its id.
pub fn is_called(id: &str, name: Option<&str>, called: &str) -> bool {
    NameMatch::of(id, name, called).is_some()
}

/// Explains why a name does not denote the node with this short id.
pub fn taken_name(id: impl std::fmt::Display) -> String {
    format!("{id} has taken that name from a revoked or renamed machine")
}

/// Returns whether `text` has the form of a whole node id.
pub fn is_id(text: &str) -> bool {
    text.len() == 2 * PublicKey::LENGTH && text.bytes().all(|it| it.is_ascii_hexdigit())
}

fn ambiguous(called: &str, found: &[(&String, &Node)]) -> NameError {
    let label = |(_, node): &(&String, &Node)| {
        let state = if node.presence == Presence::Live { "up" } else { "gone" };
        format!("{} ({state})", node.addr.id.fmt_short())
    };
    let mut labels: Vec<_> = found.iter().take(MAX_CANDIDATES).map(label).collect();
    labels.extend(
        found.get(MAX_CANDIDATES).map(|_| format!("{} more", found.len() - MAX_CANDIDATES)),
    );
    NameError::Ambiguous(called.to_owned(), labels.join(", "))
}
