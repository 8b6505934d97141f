//! The nodes that a command can name, and the REPL's references to them.

use std::collections::BTreeMap;

pub(crate) use id_client::internals::{
    MAX_KNOWN, NameMatch, Purpose, is_called, is_id, taken_name,
};
use id_client::{
    AddressPolicy, PeerStatus,
    id_proto::{
        Network, PeerRef,
        iroh_base::{EndpointAddr, PublicKey, TransportAddr},
        name_key,
    },
    internals::{Directory, NameError},
};
use id_discovery::daemon::Roster;
use id_render::{Document, Row, sanitize, text::short_id};

use crate::{clock::unix_now, exit::CliError, stderr};

/// The prefix of a node reference in the REPL.
pub(crate) const MARK: char = '@';

/// The nodes of this machine's node, or those that the last `peers` of a session has found.
#[derive(Debug, Default)]
pub(crate) struct Known(pub(crate) Directory);

impl Known {
    /// Replaces the index by the results of `peers`. `local` is this machine's node.
    pub(crate) fn learn(
        &mut self,
        network: &Network,
        found: &Document,
        local: Option<&EndpointAddr>,
    ) {
        // This machine's node is not dialled if its socket suffices.
        let listed_by = |peer: &Row| {
            let is_undialled = peer.status == PeerStatus::Answered && peer.dialled.is_empty();
            local.filter(|it| is_undialled && it.id.to_string() == peer.node_id)
        };
        let dialled = |peer: &Row| {
            // The crawl has judged these addresses.
            listed_by(peer)
                .cloned()
                .or_else(|| dialled(peer))
                .inspect(id_client::default_route::note_configured)
        };
        // Peers that weren't dialled may be in the local networks of the start nodes.
        let seeds = found.peers.iter().filter(|it| it.depth == Some(0));
        let seeds = seeds.filter_map(|peer| {
            let dialled = dialled(peer)?;
            let is_local = dialled.ip_addrs().any(|addr| addr.ip().is_loopback());
            if is_local { announced(peer) } else { Some(dialled) }
        });
        let policy = seeds.fold(AddressPolicy::new(network), |it, seed| it.open(&seed));
        let nodes = found.peers.iter().filter_map(|peer| {
            Some((
                peer.name.clone(),
                dialled(peer).or_else(|| Some(policy.select(announced(peer)?)))?,
            ))
        });
        self.0 = Directory::of_live(network, nodes);
    }

    /// Adds the nodes that only the roster or the keyring still lists. The roster's names override
    /// announced ones.
    pub(crate) fn add_listed(&mut self, roster: Option<&Roster>, ids: &[PublicKey]) {
        ids.iter().for_each(|id| self.0.add_listed(*id, None, false));
        let Some(roster) = roster else { return };
        roster
            .members(unix_now())
            .for_each(|(id, it)| self.0.add_listed(*id, it.name.clone(), false));
        roster.former().iter().for_each(|(id, it)| self.0.add_listed(*id, it.name.clone(), true));
        self.mark_namesakes(roster);
    }

    /// Marks the nodes that have taken the name of one of the roster's revoked or renamed machines.
    pub(crate) fn mark_namesakes(&mut self, roster: &Roster) {
        self.0.mark_namesakes(|id, name| roster.would_inherit(id, name, unix_now()));
    }

    /// Returns the node with this id, id prefix or name, or an error if several match.
    pub(crate) fn find(&self, called: &str, purpose: Purpose) -> Option<Result<PeerRef, CliError>> {
        let found = self.0.find(called, purpose).transpose()?;
        Some(found.map_err(with_hint).map(|(peer, earlier)| {
            earlier.inspect(|id| stderr::warning(&namesake(called, &id.to_string())));
            peer
        }))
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
        let mut n_called: BTreeMap<String, usize> = BTreeMap::new();
        for name in self.0.names().filter_map(|(_, name)| name) {
            *n_called.entry(name_key(name)).or_default() += 1;
        }
        self.0.names().map(move |(id, name)| {
            let by_id = format!("{MARK}{}", short_id(id));
            match name {
                Some(name) if is_plain(name) && n_called[&name_key(name)] == 1 => {
                    (format!("{MARK}{name}"), format!("{MARK}{name}"))
                }
                Some(name) => (by_id.clone(), format!("{by_id} ({})", sanitize::text(name))),
                None => (by_id.clone(), by_id),
            }
        })
    }
}

/// Returns the addresses that the crawl has dialled, which passed its policy.
fn dialled(peer: &Row) -> Option<EndpointAddr> {
    let dialled = peer.dialled.iter().filter(|it| it.outcome.as_str() != "forbidden_address");
    let addr =
        EndpointAddr::from_parts(peer.node_id.parse().ok()?, dialled.map(|it| it.addr.clone()));
    (!addr.is_empty()).then_some(addr)
}

/// Returns a peer's own addresses. Hubs are dropped, because those of an argument are trusted.
fn announced(peer: &Row) -> Option<EndpointAddr> {
    let addrs = peer.addrs.iter().flatten().filter_map(|addr| transport(addr));
    let addr = EndpointAddr::from_parts(peer.node_id.parse().ok()?, addrs);
    Some(id_client::id_proto::hub::without_hubs(addr))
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

pub(crate) fn with_hint(error: NameError) -> CliError {
    let hint = match &error {
        NameError::Ambiguous(..) => {
            "name one by the digits of its id; `id-cli peers -v` shows them".to_owned()
        }
        NameError::NeedsId(_) => "`id-cli status` on that machine prints its id".to_owned(),
        NameError::Taken(_, id) => {
            format!("if you mean that node, give its id, {}", id.fmt_short())
        }
    };
    CliError::usage(error).with_hint(hint)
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
        known.learn(&Network::public(), document, None);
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
        known.learn(&Network::public(), &found, None);
        let ash = found.peers.iter().find(|it| it.name.as_deref() == Some("ash")).unwrap();
        let resolves = |line: &str| {
            known.resolve_references(line.split(' ').map(str::to_owned).collect()).is_ok()
        };
        assert!(resolves("status @ash") && !resolves("cat a --from @ash"));
        assert!(resolves(&format!("cat a --from @{}", ash.node_id)));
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
        known.learn(&Network::public(), &samples::empty(), None);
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
}
