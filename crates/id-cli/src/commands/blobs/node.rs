//! A session with a node's file store.

use std::{
    pin::pin,
    sync::{Mutex, PoisonError},
};

use anyhow::Result;
use futures::{FutureExt, Stream, StreamExt, TryFutureExt, TryStreamExt, future::ready, stream};
use id_client::{
    AskError, Client, FailKind, Hubs, Session,
    id_proto::{
        BlobHash, BlobKey, BlobName, FileMode, IfTaken, Match, NameChange, NamedBlob, NamedFile,
        Network,
        iroh_base::{EndpointAddr, PublicKey},
    },
    iroh::Endpoint,
};

use super::start;
use crate::{
    commands::{ask_first, hint, not_reached},
    context::CommandContext,
    exit::{CliError, Exit},
    output::{blobs::Named, short_id},
    settings::AskSettings,
    transfer::{FAILED_HINT, FULL_HINT, Peer},
};

/// Maximum number of names printed between flushes. Origin: about one page.
const MAX_AT_ONCE: usize = 256;

/// Size of the first request of a prefix listing. Origin: about one page of typical names.
const FIRST_PAGE_LEN: u32 = 512;

/// A connected node with a file store.
pub(super) struct BlobNode {
    pub(super) peer: Peer,
    client: Client,
    session: Mutex<Session>,
    /// Our id; `None` if the key is ephemeral.
    me: Option<PublicKey>,
}

impl BlobNode {
    /// Maximum number of names that a command collects. Origin: a node's limit on names.
    pub(super) const MAX_NAMES: u32 = 1 << 18;

    pub(super) async fn reach(ask: &AskSettings, ctx: &CommandContext) -> Result<Self> {
        let endpoint = ctx.endpoint(ask.relay.clone(), ask.key.clone()).await?;
        Self::reach_first(&ask.nodes, endpoint, ask).await
    }

    /// Connects to the first of `nodes` that responds.
    pub(super) async fn reach_first(
        nodes: &[EndpointAddr],
        endpoint: Endpoint,
        ask: &AskSettings,
    ) -> Result<Self> {
        let me = ask.key.as_ref().map(|key| key.public());
        let client = Client::new(endpoint.clone());
        let client = client.with_network(ask.network.clone()).with_timeout(ask.timeout);
        let reached = |node: EndpointAddr| {
            let connecting = client.connect(node.clone());
            async move { connecting.await.map(|session| (session, node)) }
        };
        let local = ask.relay.hubs.as_ref().and_then(|it| it.local);
        let is_remote = nodes.iter().any(|it| Some(it.id) != local);
        if let Some(hubs) = Hubs::of(&endpoint).filter(|_| is_remote) {
            // A direct path through NATs needs our outer address. The request for it takes fewer round
            // trips than a dial through a hub, and must end first: iroh 1.4 never offers an address
            // that is added just as the peer's addresses arrive.
            let endpoint = endpoint.clone();
            tokio::spawn(async move { hubs.observe(&endpoint).await });
        }
        let (session, addr) = ask_first(nodes, reached).await?;
        let peer = Peer::new(endpoint, addr, ask.timeout);
        Ok(Self { peer, client, session: Mutex::new(session), me })
    }

    /// Returns whether the node's network has no secret. `ours` may be another network if the node
    /// was named by its address.
    pub(super) async fn is_public(&self, ours: &Network) -> Result<bool, CliError> {
        let whoami = self.session().whoami().await;
        let whoami = whoami.map_err(|error| self.refused("querying the network", &error))?;
        // A private node describes itself only to a caller that has proved its secret.
        let has_proved = |tag| ours.is_private() && ours.tags().contains(&tag);
        Ok(whoami.about.is_some_and(|about| !has_proved(about.network_tag)))
    }

    pub(super) fn session(&self) -> Session {
        self.session.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Points a name at a blob. Reconnects if necessary: the node closes a connection after an idle
    /// minute, and hashing or sending a file may take longer.
    pub(super) async fn put_name(
        &self,
        name: &BlobName,
        hash: BlobHash,
        mode: Option<FileMode>,
        if_taken: IfTaken,
    ) -> Result<NameChange, AskError> {
        let put = |session: Session| match mode {
            Some(mode) => session.put_file(name, hash, mode, if_taken).left_future(),
            None => session.put_name(name, hash, if_taken).right_future(),
        };
        match put(self.session()).await {
            Err(error) if matches!(error.kind, FailKind::Refused | FailKind::Lost) => {
                let session = self.client.connect(self.peer.addr.clone()).await?;
                *self.session.lock().unwrap_or_else(PoisonError::into_inner) = session.clone();
                put(session).await
            }
            answer => answer,
        }
    }

    /// Lists, in order, at most `limit` names after `after` that start with one of `prefixes`. No
    /// prefix may start with another.
    pub(super) fn names_below(
        &self,
        prefixes: Vec<String>,
        after: Option<&BlobName>,
        limit: u32,
    ) -> impl Stream<Item = Result<NamedBlob, AskError>> {
        self.files_below(prefixes, after, limit, false).map_ok(|file| file.blob)
    }

    /// Lists names like [`Self::names_below`]. Unless `with_modes`, all have the default mode.
    pub(super) fn files_below(
        &self,
        mut prefixes: Vec<String>,
        after: Option<&BlobName>,
        limit: u32,
        with_modes: bool,
    ) -> impl Stream<Item = Result<NamedFile, AskError>> {
        prefixes.sort_unstable();
        prefixes.dedup();
        let (reader, after) = (NameReader { session: self.session(), with_modes }, after.cloned());
        let listed = stream::iter(prefixes).flat_map(move |prefix| {
            let first = BlobName::new(&prefix).ok().filter(|first| after.as_ref() < Some(first));
            // A listing starts after a name, so a name equal to the prefix needs its own request.
            let exact = first.clone().map(|first| reader.get(first));
            let exact = stream::iter(exact).then(|exact| exact).filter(|found| {
                let is_none = matches!(found, Err(error) if error.kind == FailKind::NotFound);
                ready(!is_none)
            });
            let behind = first.or_else(|| after.clone());
            let names = match prefix.is_empty() {
                true => reader.list(behind.as_ref(), limit).left_stream(),
                false => paged(reader.clone(), behind, limit).right_stream(),
            };
            exact.chain(names).take_while(move |named| {
                let is_below = |file: &NamedFile| file.blob.name.as_str().starts_with(&prefix);
                ready(named.as_ref().map_or(true, is_below))
            })
        });
        listed.take(limit as usize)
    }

    /// Returns at most `limit` names that contain `query`, the best first. If a search reaches
    /// `max_found` results, filters the list of all names instead. An error follows a partial result.
    pub(super) async fn find(
        &self,
        query: &BlobName,
        limit: u32,
        max_found: u32,
    ) -> Vec<Result<NamedBlob, AskError>> {
        let session = self.session();
        let mut found: Vec<_> = session.find_names(query, limit.min(max_found)).collect().await;
        if limit <= max_found || found.iter().flatten().count() < max_found as usize {
            return found;
        }
        let rank = |blob: &NamedBlob| Match::of(query.as_str(), blob.name.as_str());
        let all =
            session.list_names(None, Self::MAX_NAMES).try_filter(|it| ready(rank(it).is_some()));
        match all.try_collect::<Vec<_>>().await {
            Ok(mut all) => {
                all.sort_by_key(rank);
                all.into_iter().take(limit as usize).map(Ok).collect()
            }
            Err(error) => {
                found.push(Err(error));
                found
            }
        }
    }

    /// Converts the node's error about the subject `about`.
    pub(super) fn refused(&self, about: &str, error: &AskError) -> CliError {
        refused(&self.peer.addr.id, self.me.as_ref(), about, error)
    }

    /// Prints names as they arrive.
    pub(super) async fn list(
        &self,
        names: impl Stream<Item = Result<NamedBlob, AskError>>,
        json: bool,
    ) -> Result<Exit> {
        let mut listing = start(json)?;
        let mut names = pin!(names.ready_chunks(MAX_AT_ONCE));
        let mut n_listed = 0;
        while let Some(chunk) = names.next().await {
            for named in chunk {
                match named {
                    Ok(named) => listing.item(&Named::from(&named))?,
                    Err(error) => {
                        let mut stop = self.refused("listing names", &error);
                        listing.end(Some(error.kind.as_str()))?;
                        if n_listed > 0 {
                            stop.exit = Exit::StoppedEarly;
                        }
                        return Err(stop.into());
                    }
                }
                n_listed += 1;
            }
            listing.flush()?;
        }
        listing.end(None)?;
        Ok(Exit::Ok)
    }
}

/// A session that reads names with or without their modes.
#[derive(Clone)]
struct NameReader {
    session: Session,
    with_modes: bool,
}

impl NameReader {
    fn get(&self, name: BlobName) -> impl Future<Output = Result<NamedFile, AskError>> + use<> {
        match self.with_modes {
            true => self.session.get_file(&name).left_future(),
            false => self.session.get_name(&BlobKey::Name(name)).map_ok(plain).right_future(),
        }
    }

    fn list(
        &self,
        after: Option<&BlobName>,
        limit: u32,
    ) -> impl Stream<Item = Result<NamedFile, AskError>> + use<> {
        match self.with_modes {
            true => self.session.list_files(after, limit).left_stream(),
            false => self.session.list_names(after, limit).map_ok(plain).right_stream(),
        }
    }
}

fn plain(blob: NamedBlob) -> NamedFile {
    NamedFile { blob, mode: FileMode::DEFAULT }
}

/// Lists the names after `after`, requesting those beyond the first page only when polled.
fn paged(
    reader: NameReader,
    after: Option<BlobName>,
    limit: u32,
) -> impl Stream<Item = Result<NamedFile, AskError>> {
    let first = reader.list(after.as_ref(), limit.min(FIRST_PAGE_LEN));
    stream::once(first.collect::<Vec<_>>()).flat_map(move |first| {
        let last = match first.last() {
            Some(Ok(last)) if first.len() == FIRST_PAGE_LEN as usize => {
                Some(last.blob.name.clone())
            }
            _ => None,
        };
        let reader = reader.clone();
        let others = stream::iter(last).flat_map(move |last| reader.list(Some(&last), limit));
        stream::iter(first).chain(others)
    })
}

fn refused(node: &PublicKey, me: Option<&PublicKey>, about: &str, error: &AskError) -> CliError {
    let node = node.to_string();
    let why = match error.kind {
        FailKind::NotWriter => "denies write access",
        FailKind::NotFound => "has no such name",
        FailKind::NameTaken => "already has another blob with that name",
        FailKind::NoBlob => "doesn't have the complete blob",
        FailKind::Full => "is full",
        FailKind::Unsupported => "doesn't store files",
        FailKind::Internal => {
            return not_reached(&node, error.kind, &error.message).with_hint(FAILED_HINT);
        }
        _ => return not_reached(&node, error.kind, &error.message),
    };
    let message = format!("{about}: {} {why} ({})", short_id(&node), error.message);
    let stop = CliError { exit: Exit::Failure, message, hint: None };
    match error.kind {
        FailKind::NotWriter => stop.with_hint(match me {
            Some(me) => format!("the node's administrator can grant access with --allow-write {me}"),
            None => "create a key with `(umask 077; openssl rand -hex 32 >my.key)`, and pass --key my.key"
                .to_owned(),
        }),
        FailKind::Full => stop.with_hint(FULL_HINT),
        kind => match hint(kind.as_str()) {
            Some(hint) => stop.with_hint(hint),
            None => stop,
        },
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use id_client::id_proto::iroh_base::SecretKey;
    use id_discovery::{
        AccessList, BlobStore,
        daemon::endpoint::{self, EndpointOptions},
    };
    use id_node::{Node, NodeConfig};

    use super::*;

    #[test]
    fn refusals_have_hints() {
        let id = |byte| SecretKey::from_bytes(&[byte; 32]).public();
        for kind in [FailKind::NotWriter, FailKind::NotFound, FailKind::NameTaken, FailKind::Full] {
            let stop = refused(&id(1), Some(&id(2)), "a.pdf", &AskError::new(kind, "no"));
            assert!(stop.message.starts_with("a.pdf: ") && stop.message.ends_with("(no)"));
            assert_eq!(stop.exit, Exit::Failure);
            assert!(stop.hint.is_some(), "{kind:?}");
        }
        let lost = refused(&id(1), Some(&id(2)), "a.pdf", &AskError::new(FailKind::Lost, "gone"));
        assert_eq!(lost.exit, Exit::NoSource);
        let stop = refused(&id(1), Some(&id(2)), "a", &AskError::new(FailKind::NotWriter, ""));
        assert!(stop.hint.unwrap().contains(&id(2).to_string()), "names the id to allow");
        let stop = refused(&id(1), None, "a", &AskError::new(FailKind::NotWriter, ""));
        assert!(stop.hint.unwrap().contains("--key"), "an ephemeral key can't be allowed");
    }

    /// Starts a node that allows our key to write.
    async fn writable() -> (Node, AskSettings, CommandContext) {
        let key = SecretKey::from_bytes(&[7; 32]);
        let options = || EndpointOptions {
            bind: Some("127.0.0.1:0".parse().unwrap()),
            ..EndpointOptions::default()
        };
        let network = Network::public();
        let config =
            NodeConfig { blobs: Some(BlobStore::Memory), ..NodeConfig::new(network.clone()) };
        let node = Node::spawn(endpoint::bind(options()).await.unwrap(), config).await.unwrap();
        let writers = AccessList { writers: [key.public()].into(), ..AccessList::default() };
        node.discovery().set_access(writers).await;
        let addr = EndpointAddr::new(node.id()).with_ip_addr(node.endpoint().bound_sockets()[0]);
        let ask = AskSettings {
            nodes: vec![addr],
            network,
            relay: crate::relays::Relays::NONE,
            key: Some(key),
            timeout: Duration::from_secs(20),
        };
        (node, ask, CommandContext::once(false))
    }

    #[tokio::test]
    async fn put_name_reconnects() {
        let (node, ask, ctx) = writable().await;
        let there = BlobNode::reach(&ask, &ctx).await.unwrap();
        there.session().close();
        let name = BlobName::new("a").unwrap();
        let put = there.put_name(&name, BlobHash([7; 32]), None, IfTaken::Refuse).await;
        assert_eq!(put.unwrap_err().kind, FailKind::NoBlob, "it was asked");
        ctx.close().await;
        node.shutdown().await;
    }

    #[tokio::test]
    async fn find_continues_beyond_one_search() {
        let (node, ask, ctx) = writable().await;
        let there = BlobNode::reach(&ask, &ctx).await.unwrap();
        let nothing = BlobHash(*iroh_blobs::Hash::EMPTY.as_bytes());
        for name in ["ab", "b", "ba", "c", "cb"] {
            there.put_name(&name.parse().unwrap(), nothing, None, IfTaken::Refuse).await.unwrap();
        }
        for (limit, max_found, n_found) in
            [(u32::MAX, 9, 4), (u32::MAX, 2, 4), (3, 2, 3), (1, 2, 1)]
        {
            let found = there.find(&"b".parse().unwrap(), limit, max_found).await;
            let names: Vec<_> = found.into_iter().map(|it| it.unwrap().name.to_string()).collect();
            assert_eq!(names, ["b", "ba", "ab", "cb"][..n_found], "{limit} {max_found}");
        }
        ctx.close().await;
        node.shutdown().await;
    }

    #[tokio::test]
    async fn prefix_listing_spans_pages() {
        let (node, ask, ctx) = writable().await;
        let there = BlobNode::reach(&ask, &ctx).await.unwrap();
        // Every node has the empty blob.
        let nothing = BlobHash(*iroh_blobs::Hash::EMPTY.as_bytes());
        let below: Vec<_> = (0..2 * FIRST_PAGE_LEN + 1).map(|n| format!("b/{n:05}")).collect();
        let names = ["a", "b", "b/", "c"].into_iter().chain(below.iter().map(String::as_str));
        let put = |name: &str| {
            let (there, name) = (&there, BlobName::new(name).unwrap());
            async move { there.put_name(&name, nothing, None, IfTaken::Refuse).await.unwrap() }
        };
        stream::iter(names).map(put).buffered(16).collect::<Vec<_>>().await;
        let list = async |after: Option<&str>, limit| {
            let after = after.map(|after| BlobName::new(after).unwrap());
            let listed = there.names_below(vec!["b/".to_owned()], after.as_ref(), limit);
            listed.map(|named| named.unwrap().name.to_string()).collect::<Vec<_>>().await
        };
        let all = list(None, u32::MAX).await;
        assert!(all[0] == "b/" && all[1..] == below, "{}", all.len());
        assert_eq!(list(None, FIRST_PAGE_LEN + 2).await, all[..FIRST_PAGE_LEN as usize + 2]);
        assert_eq!(list(Some(&below[0]), u32::MAX).await, below[1..]);
        ctx.close().await;
        node.shutdown().await;
    }
}
