//! An index of node names and ids, from the last `peers` of a session or from the local node.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use id_client::{
    AddressPolicy,
    id_proto::{
        Network, NetworkTag, PeerRef, Seed, SignedAnnouncement, Ticket,
        iroh_base::{EndpointAddr, PublicKey, TransportAddr},
        limits::MAX_ADDRS,
    },
};

use id_discovery::daemon::Roster;
use id_render::{Document, Row, sanitize, text::short_id};

use crate::{clock::unix_now, exit::CliError, stderr};

/// The prefix of a node reference in the REPL.
pub(crate) const MARK: char = '@';

/// Minimum length of an id prefix. Origin: git has the same minimum for abbreviated hashes.
const MIN_DIGITS: usize = 4;

/// Length from which an id prefix takes precedence over an equal name. Origin: one id in four
/// billion starts so by chance, so the name imitates the id.
const LONG_PREFIX_DIGITS: usize = 8;

/// Maximum number of indexed nodes. Origin: a full table has 65,536 peers, plus the node itself.
pub(crate) const MAX_KNOWN: usize = 1 + 65_536;

/// Maximum number of candidates in an error. Origin: a few terminal lines.
const MAX_CANDIDATES: usize = 12;

/// The most recently found nodes.
#[derive(Debug, Default)]
pub(crate) struct Known {
    /// Keyed by hex id.
    nodes: BTreeMap<String, Node>,
}

/// The purpose for which a command names a node. It decides which node is chosen if several have
/// the same name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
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
    network_tag: NetworkTag,
    is_private: bool,
    /// Whether it has taken the name of a revoked or renamed machine.
    is_namesake: bool,
    presence: Presence,
}

impl Known {
    /// Replaces the index by the results of `peers`.
    pub(crate) fn learn(&mut self, network: &Network, found: &Document) {
        let (network_tag, policy) = (network.tag(), AddressPolicy::new(network));
        // Peers that weren't dialled may be in the local networks of the start nodes.
        let policy =
            found.peers.iter().filter_map(seed_addr).fold(policy, |it, seed| it.open(&seed));
        let nodes = found.peers.iter().take(MAX_KNOWN).filter_map(|peer| {
            let addr = addr(peer, &policy)?;
            let node = Node {
                name: peer.name.clone(),
                addr,
                sockets: Vec::new(),
                network_tag,
                is_private: network.is_private(),
                is_namesake: false,
                presence: Presence::Live,
            };
            Some((peer.node_id.clone(), node))
        });
        self.nodes = nodes.collect();
    }

    /// Indexes the local node and its peers. As in a crawl, peers may be dialled in the local
    /// networks that the node announces.
    pub(crate) fn of_node(
        network: &Network,
        node: &EndpointAddr,
        known: Vec<SignedAnnouncement>,
        gone: Vec<SignedAnnouncement>,
    ) -> Self {
        let (network_tag, policy) = (network.tag(), AddressPolicy::new(network).open(node));
        let own = known.iter().find(|peer| peer.node_id == node.id);
        let policy = own.into_iter().fold(policy, |policy, it| policy.open(&it.endpoint_addr()));
        // A new member uses the network's relay seconds before it can announce it.
        let relay = own
            .filter(|_| network.is_private())
            .and_then(|it| it.addrs.iter().find(|addr| addr.is_relay()))
            .cloned();
        let live = known.into_iter().take(MAX_KNOWN).map(|peer| (peer, Presence::Live));
        let gone = gone.into_iter().map(|peer| (peer, Presence::Gone));
        let nodes = gone.chain(live).map(|(peer, presence)| {
            let mut addr = match peer.node_id == node.id {
                true => node.clone(),
                false => policy.select(peer.endpoint_addr()),
            };
            if peer.node_id != node.id
                && addr.relay_urls().next().is_none()
                && addr.addrs.len() < MAX_ADDRS
            {
                addr.addrs.extend(relay.clone());
            }
            let sockets = peer.endpoint_addr().ip_addrs().copied().collect();
            (
                peer.node_id.to_string(),
                Node {
                    name: peer.name.clone(),
                    addr,
                    sockets,
                    network_tag,
                    is_private: network.is_private(),
                    is_namesake: false,
                    presence,
                },
            )
        });
        Self { nodes: nodes.collect() }
    }

    /// Adds the addresses at which the local node has reached its peers.
    pub(crate) fn add_paths(&mut self, paths: &BTreeMap<PublicKey, SocketAddr>) {
        for (id, path) in paths {
            let Some(Node { addr, sockets, .. }) = self.nodes.get_mut(&id.to_string()) else {
                continue;
            };
            sockets.push(*path);
            // A ticket holds at most `MAX_ADDRS` addresses, so drop the last. Relays sort first,
            // and are kept.
            if addr.addrs.len() >= MAX_ADDRS && addr.ip_addrs().all(|it| it != path) {
                addr.addrs.pop_last();
            }
            addr.addrs.insert(TransportAddr::Ip(*path));
        }
    }

    /// Adds the nodes that only the roster or the keyring still lists. The roster's names override
    /// announced ones.
    pub(crate) fn add_listed(
        &mut self,
        network: &Network,
        roster: Option<&Roster>,
        ids: &[PublicKey],
    ) {
        let members = roster.iter().flat_map(|it| it.members(unix_now()));
        let members = members.map(|(id, it)| (id, it.name.clone(), Presence::Gone));
        let former = roster.iter().flat_map(|it| it.former());
        let former = former.map(|(id, it)| (id, it.name.clone(), Presence::Former));
        let unnamed = ids.iter().map(|id| (id, None, Presence::Gone));
        for (id, name, presence) in members.chain(former).chain(unnamed) {
            let (addr, network_tag) = (EndpointAddr::new(*id), network.tag());
            let node = self.nodes.entry(id.to_string());
            let node = node.or_insert(Node {
                name: None,
                addr,
                sockets: Vec::new(),
                network_tag,
                is_private: network.is_private(),
                is_namesake: false,
                presence,
            });
            node.name = name.or(node.name.take());
            if presence == Presence::Former {
                node.presence = presence;
            }
        }
        roster.into_iter().for_each(|roster| self.mark_namesakes(roster));
    }

    /// Marks the nodes that have taken the name of one of the roster's revoked or renamed machines.
    pub(crate) fn mark_namesakes(&mut self, roster: &Roster) {
        for node in self.nodes.values_mut().filter(|it| it.presence != Presence::Former) {
            let inherits = |name: &str| roster.would_inherit(&node.addr.id, name, unix_now());
            node.is_namesake = node.name.as_deref().is_some_and(inherits);
        }
    }

    /// Returns the node with this id, id prefix or name, or an error if
    /// several match.
    pub(crate) fn find(&self, called: &str, purpose: Purpose) -> Option<Result<PeerRef, CliError>> {
        let how = |(id, node): &(&String, &Node)| Match::of(id, node.name.as_deref(), called);
        let mut all: Vec<_> = self.nodes.iter().filter(|it| how(it).is_some()).collect();
        let strongest = all.iter().map(how).min()?;
        if purpose == Purpose::Authorize && all.iter().any(|it| how(it) != strongest) {
            return Some(Err(ambiguous(called, &all)));
        }
        if purpose == Purpose::Transfer && !is_id(called) && all.iter().any(|it| !it.1.is_private) {
            let error = format!(
                "a transfer needs a whole node id in a public network: anyone can pose as `{called}`"
            );
            return Some(Err(
                CliError::usage(error).with_hint("`id-cli status` on that machine prints its id")
            ));
        }
        all.retain(|it| how(it) == strongest);
        let rank = |node: &Node| match (purpose, node.presence) {
            (_, Presence::Former) => 2,
            (
                Purpose::Query | Purpose::Transfer | Purpose::Reference | Purpose::Diagnose,
                Presence::Gone,
            )
            | (Purpose::Forget, Presence::Live) => 1,
            _ => 0,
        };
        let best = all.iter().map(|(_, node)| rank(node)).min()?;
        let (found, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|it| rank(it.1) == best);
        let [(id, node)] = found[..] else { return Some(Err(ambiguous(called, &found))) };
        if node.is_namesake
            && strongest == Some(Match::Name)
            && matches!(purpose, Purpose::Transfer | Purpose::Reference | Purpose::Authorize)
        {
            let id = short_id(id);
            let error = CliError::usage(format!("`{called}`: {}", taken_name(id)));
            return Some(Err(error.with_hint(format!("if you mean that node, give its id, {id}"))));
        }
        let earlier = others.iter().find(|(_, it)| it.presence == Presence::Gone);
        if let Some((id, _)) = earlier.filter(|_| {
            matches!(
                purpose,
                Purpose::Query | Purpose::Transfer | Purpose::Reference | Purpose::Diagnose
            )
        }) {
            stderr::warning(&namesake(called, id));
        }
        Some(Ok(node.to_peer()))
    }

    /// Returns the live node at `ip`, because tables show addresses without their port. Returns
    /// `None` if the caller should dial the default port instead: `ip` is a loopback address, a
    /// live node uses that port there, or no live node has that address.
    pub(crate) fn find_at(&self, ip: IpAddr) -> Option<Result<PeerRef, CliError>> {
        let live = || self.nodes.iter().filter(|(_, node)| node.presence == Presence::Live);
        let default = SocketAddr::new(ip, Seed::DEFAULT_PORT);
        if ip.is_loopback() || live().any(|(_, node)| node.sockets.contains(&default)) {
            return None;
        }
        let found = live().filter(|(_, node)| node.sockets.iter().any(|it| it.ip() == ip));
        match &found.collect::<Vec<_>>()[..] {
            [] => None,
            [(_, node)] => Some(Ok(node.to_peer())),
            several => Some(Err(ambiguous(&ip.to_string(), several))),
        }
    }

    /// Replaces each `@` reference among `words` by its node.
    pub(crate) fn resolve_references(&self, words: Vec<String>) -> Result<Vec<String>, CliError> {
        let mut purpose = Purpose::Reference;
        let of = |word: String| {
            let next = if ["--from", "--to"].contains(&&*word) {
                Purpose::Transfer
            } else {
                Purpose::Reference
            };
            match (std::mem::replace(&mut purpose, next), word.strip_prefix(MARK)) {
                (purpose, Some(node)) => self.node(node, purpose),
                (_, None) => Ok(word),
            }
        };
        words.into_iter().map(of).collect()
    }

    fn node(&self, named: &str, purpose: Purpose) -> Result<String, CliError> {
        match self.find(named, purpose) {
            Some(found) => Ok(match found? {
                PeerRef::Ticket(ticket) => ticket.to_string(),
                PeerRef::Addr(addr) => addr.id.to_string(),
            }),
            // An address, a ticket or an unknown id is used as is.
            None if named.parse::<PeerRef>().is_ok() => Ok(named.to_owned()),
            None => Err(unknown(named)),
        }
    }

    /// Returns each node's reference, as typed and as displayed. A name is used only if it is
    /// unique and needs no quoting.
    pub(crate) fn words(&self) -> impl Iterator<Item = (String, String)> {
        let mut n_called: BTreeMap<&str, usize> = BTreeMap::new();
        for name in self.nodes.values().filter_map(|node| node.name.as_deref()) {
            *n_called.entry(name).or_default() += 1;
        }
        self.nodes.iter().map(move |(id, node)| {
            let by_id = format!("{MARK}{}", short_id(id));
            match node.name.as_deref() {
                Some(name) if is_plain(name) && n_called[name] == 1 => {
                    (format!("{MARK}{name}"), format!("{MARK}{name}"))
                }
                Some(name) => (by_id.clone(), format!("{by_id} ({})", sanitize::text(name))),
                None => (by_id.clone(), by_id),
            }
        })
    }
}

/// The way in which a word denotes a node, in order of precedence.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Match {
    LongPrefix,
    Name,
    /// A prefix of the id that may equal another node's name by chance, such as `db01`.
    ShortPrefix,
}

impl Match {
    /// Returns how `called` denotes the node. A whole id never matches a name, which any node can
    /// choose.
    pub(crate) fn of(id: &str, name: Option<&str>, called: &str) -> Option<Self> {
        let is_prefix = called.len() >= MIN_DIGITS && id.starts_with(&called.to_lowercase());
        if is_prefix && called.len() >= LONG_PREFIX_DIGITS {
            Some(Self::LongPrefix)
        } else if name == Some(called) && !is_id(called) {
            Some(Self::Name)
        } else {
            is_prefix.then_some(Self::ShortPrefix)
        }
    }
}

/// Returns whether `called` is the node's name or a prefix of its id.
pub(crate) fn is_called(id: &str, name: Option<&str>, called: &str) -> bool {
    Match::of(id, name, called).is_some()
}

/// Explains why a name does not denote the node with this short id.
pub(crate) fn taken_name(id: &str) -> String {
    format!("{id} has taken that name from a revoked or renamed machine")
}

/// Returns whether `text` has the form of a whole node id.
pub(crate) fn is_id(text: &str) -> bool {
    text.len() == 2 * PublicKey::LENGTH && text.bytes().all(|it| it.is_ascii_hexdigit())
}

impl Node {
    /// Only a ticket can carry relays and the network.
    fn to_peer(&self) -> PeerRef {
        if self.addr.is_empty() {
            return PeerRef::Addr(self.addr.clone());
        }
        let (network_tag, peers) = (self.network_tag, vec![self.addr.clone()]);
        PeerRef::Ticket(Ticket { network_tag, peers, invitation: None })
    }
}

/// Returns the addresses that the crawl dialled, which passed its policy; else the announced ones
/// that `policy` allows.
fn addr(peer: &Row, policy: &AddressPolicy) -> Option<EndpointAddr> {
    let id: PublicKey = peer.node_id.parse().ok()?;
    let dialled = peer.dialled.iter().filter(|it| it.outcome.as_str() != "forbidden_address");
    let dialled: Vec<_> = dialled.map(|it| it.addr.clone()).collect();
    if !dialled.is_empty() {
        return Some(EndpointAddr::from_parts(id, dialled));
    }
    let announced = peer.addrs.iter().flatten().filter_map(|addr| transport(addr));
    Some(policy.select(EndpointAddr::from_parts(id, announced)))
}

/// Returns the addresses at which a start node was dialled, or those that it announces if it runs
/// on this machine.
fn seed_addr(peer: &Row) -> Option<EndpointAddr> {
    let id = peer.node_id.parse().ok().filter(|_| peer.depth == Some(0))?;
    let dialled = peer.dialled.iter().map(|it| it.addr.clone());
    let dialled = EndpointAddr::from_parts(id, dialled);
    let is_local = dialled.ip_addrs().any(|addr| addr.ip().is_loopback());
    let announced = peer.addrs.iter().flatten().filter_map(|addr| transport(addr));
    Some(if is_local { EndpointAddr::from_parts(id, announced) } else { dialled })
}

fn transport(addr: &str) -> Option<TransportAddr> {
    let ip = addr.parse().map(TransportAddr::Ip).ok();
    ip.or_else(|| addr.parse().map(TransportAddr::Relay).ok())
}

/// Returns whether `name` needs no quoting, in a shell or the REPL.
fn is_plain(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
}

/// Returns the warning for a name that a live node shares with the gone node `id`.
pub(crate) fn namesake(name: &str, id: &str) -> String {
    format!(
        "`{name}` was also the name of {}, which is gone; any member can take a name unless a \
         roster reserves it",
        short_id(id)
    )
}

fn ambiguous(named: &str, found: &[(&String, &Node)]) -> CliError {
    let label = |(id, node): &(&String, &Node)| {
        let state = if node.presence == Presence::Live { "up" } else { "gone" };
        format!("{} ({state})", short_id(id))
    };
    let mut labels: Vec<_> = found.iter().take(MAX_CANDIDATES).map(label).collect();
    labels.extend(
        found.get(MAX_CANDIDATES).map(|_| format!("{} more", found.len() - MAX_CANDIDATES)),
    );
    CliError::usage(format!("`{named}` matches several nodes: {}", labels.join(", ")))
        .with_hint("name one by the digits of its id; `id-cli peers -v` shows them")
}

fn unknown(named: &str) -> CliError {
    CliError::usage(format!("no node is known as {MARK}{named}"))
        .with_hint("run `peers` first, then use a name or id prefix from its output")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::samples;

    fn known(document: &Document) -> Known {
        let mut known = Known::default();
        known.learn(&Network::public(), document);
        known
    }

    fn one(known: &Known, word: &str) -> Result<String, CliError> {
        known.resolve_references(vec![word.to_owned()]).map(|mut words| words.remove(0))
    }

    #[test]
    fn name_and_id_prefix_resolve() {
        let known = known(&samples::partial());
        let birch = one(&known, "@birch").unwrap();
        // Only a ticket can carry its relay.
        let PeerRef::Ticket(ticket) = birch.parse().unwrap() else { panic!("{birch}") };
        assert!(ticket.peers[0].id.to_string().starts_with("8139770ea8"), "{ticket:?}");
        assert_eq!(ticket.network_tag, Network::public().tag());
        assert_eq!(one(&known, "@8139").unwrap(), birch);
        assert_eq!(one(&known, "@8139770EA8").unwrap(), birch);
        assert_eq!(one(&known, "birch").unwrap(), "birch", "without the mark it is a word");
    }

    #[test]
    fn unknown_and_ambiguous_references_fail() {
        let known = known(&samples::partial());
        assert!(one(&known, "@nobody").unwrap_err().to_string().contains("no node is known"));
        assert!(one(&known, "@813").is_err(), "three digits are too few");
        let mut twins = samples::partial();
        for peer in &mut twins.peers {
            peer.name = Some("twin".to_owned());
        }
        let twins = super::tests::known(&twins);
        assert!(one(&twins, "@twin").unwrap_err().to_string().contains("several nodes"));
        assert!(
            twins
                .find("twin", Purpose::Query)
                .unwrap()
                .unwrap_err()
                .to_string()
                .contains("several nodes")
        );
        assert!(twins.find("nobody", Purpose::Query).is_none());
    }

    #[test]
    fn reference_in_a_public_transfer_needs_a_whole_id() {
        let (mut known, found) = (Known::default(), samples::partial());
        known.learn(&Network::public(), &found);
        let ash = found.peers.iter().find(|it| it.name.as_deref() == Some("ash")).unwrap();
        let resolves = |line: &str| {
            known.resolve_references(line.split(' ').map(str::to_owned).collect()).is_ok()
        };
        assert!(resolves("status @ash") && !resolves("cat a --from @ash"));
        assert!(resolves(&format!("cat a --from @{}", ash.node_id)));
    }

    #[test]
    fn name_precedes_only_a_short_prefix() {
        let [live, gone] = [1, 2].map(|seed| samples::announcement(seed, None));
        let (live_id, gone_id) = (live.node_id.to_string(), gone.node_id.to_string());
        let find = |name: &str, purpose| {
            let gone = vec![samples::announcement(2, Some(name))];
            let node = live.node_id.into();
            let known = Known::of_node(&Network::public(), &node, vec![live.clone()], gone);
            known.find(name, purpose).unwrap().map(|it| it.addrs()[0].id.to_string())
        };
        assert_eq!(find(&live_id[..4], Purpose::Query).unwrap(), gone_id);
        assert_eq!(find(&live_id[..10], Purpose::Forget).unwrap(), live_id);
        assert!(find(&live_id[..4], Purpose::Authorize).is_err());
        assert_eq!(Match::of(&gone_id, Some(&live_id), &live_id), None);
    }

    #[test]
    fn marked_address_is_passed_through() {
        let known = Known::default();
        let id = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";
        for word in [id.to_owned(), format!("{id}@192.0.2.7:4433")] {
            assert_eq!(one(&known, &format!("@{word}")).unwrap(), word);
        }
    }

    #[test]
    fn new_results_replace_the_index() {
        let mut known = known(&samples::partial());
        known.learn(&Network::public(), &samples::empty());
        assert!(one(&known, "@birch").is_err());
    }

    #[test]
    fn hostile_name_is_completed_by_id() {
        let known = known(&samples::hostile());
        let words: Vec<_> = known.words().collect();
        assert_eq!(words.len(), 1);
        let (typed, shown) = &words[0];
        assert!(typed[1..].chars().all(|c| c.is_ascii_hexdigit()), "{typed}");
        assert!(!shown.contains(['\x1b', '\u{202e}', '\t', '\n']), "{shown:?}");
    }

    #[test]
    fn announced_private_addresses_are_dropped() {
        let mut found = samples::partial();
        for peer in &mut found.peers {
            peer.dialled.clear();
            peer.addrs = Some(vec!["127.0.0.1:9".to_owned(), "10.0.0.1:9".to_owned()]);
        }
        let known = known(&found);
        let birch = one(&known, "@birch").unwrap();
        assert!(birch.parse::<PublicKey>().is_ok(), "no address: {birch}");
    }

    #[test]
    fn local_network_addresses_are_kept() {
        let announced = |seed, ip: [u8; 4]| {
            let key = id_client::id_proto::iroh_base::SecretKey::from_bytes(&[seed; 32]);
            let mut it = samples::announcement(seed, Some("db")).statement().clone();
            it.addrs = vec![TransportAddr::Ip((ip, 4433).into())];
            SignedAnnouncement::sign(it, &key).unwrap()
        };
        let (own, near, far) = (
            announced(1, [10, 0, 0, 1]),
            announced(2, [10, 0, 0, 2]),
            announced(3, [172, 16, 0, 3]),
        );
        let node = EndpointAddr::new(own.node_id).with_ip_addr(([127, 0, 0, 1], 1).into());
        let named = |peer: SignedAnnouncement| {
            let id = peer.node_id.to_string();
            let known =
                Known::of_node(&Network::public(), &node, vec![own.clone(), peer], Vec::new());
            known.find(&id, Purpose::Query).unwrap().unwrap()
        };
        let PeerRef::Ticket(ticket) = named(near) else { panic!("no address") };
        assert!(ticket.peers[0].ip_addrs().any(|addr| addr.ip().to_string() == "10.0.0.2"));
        assert!(
            matches!(named(far), PeerRef::Addr(it) if it.is_empty()),
            "other private networks are not dialled"
        );
    }

    #[test]
    fn member_without_a_relay_is_dialled_at_that_of_the_local_node() {
        let relay = TransportAddr::Relay("https://relay.example.org".parse().unwrap());
        let [own, new] = [(1, vec![relay.clone()]), (2, Vec::new())].map(|(seed, addrs)| {
            let mut statement = id_render::samples::announcement(seed, None).statement().clone();
            statement.addrs = addrs;
            SignedAnnouncement::sign(statement, &[seed; 32].into()).unwrap()
        });
        let (network, id) =
            (Network::derive("office", "a secret").unwrap(), new.node_id.to_string());
        let known = Known::of_node(&network, &own.node_id.into(), vec![own, new], Vec::new());
        assert_eq!(known.nodes[&id].addr.addrs, [relay].into());
    }
}
