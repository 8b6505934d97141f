//! `--from any`: locates a blob among a node's peers.

use std::{collections::BTreeSet, num::NonZeroUsize, time::Duration};

use anyhow::Result;
use futures::{Stream, StreamExt, stream};
use id_client::{
    AddressPolicy, AskError, Client, Crawler, Depth, FailKind, Limits, Verdict,
    id_proto::{BlobKey, NamedBlob, SignedAnnouncement, iroh_base::EndpointAddr},
    iroh::Endpoint,
};
use tokio::time::{Instant, timeout_at};

use super::{BlobNode, first_found, many::some_of};
use crate::{
    commands::node_state::incomplete,
    context::CommandContext,
    exit::{CliError, Exit},
    known::MAX_KNOWN,
    output::short_id,
    settings::AskSettings,
    stderr,
};

/// Concurrent queries. Origin: enough to saturate two cores.
const CONCURRENCY: usize = 16;
/// Maximum number of queried peers that announce no blobs. Origin: a guess.
const MAX_OTHERS: usize = 64;
/// How long those peers are awaited once all others have responded, and one has the name. Origin: a
/// few round trips between continents; an unreachable one would add a whole timeout.
const OTHERS_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout of the search. Origin: the default timeout of a crawl.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of peers listed in a private network, where every holder counts.
const MAX_MEMBERS: NonZeroUsize = NonZeroUsize::new(MAX_KNOWN).expect("not zero");

/// A peer to query.
#[derive(Debug)]
struct Candidate {
    addr: EndpointAddr,
    /// The peer's name and short id, for messages.
    label: String,
    /// Whether the peer announces blobs.
    is_provider: bool,
}

/// The responses to a search.
#[derive(Debug)]
struct Copies<'a> {
    /// The peers that have the blob, the fastest first.
    holders: Vec<(&'a Candidate, NamedBlob)>,
    /// The labels of the providers that may have another copy.
    silent: BTreeSet<&'a str>,
}

/// Returns the blob, and the fastest peer that has it. A hash is verified, so its first holder
/// suffices. A name is only its holder's claim, so all holders must agree, and must be members.
pub(super) async fn locate(
    keys: &[BlobKey],
    ask: &AskSettings,
    ctx: &CommandContext,
) -> Result<(NamedBlob, BlobNode)> {
    let keys = match keys {
        _ if ask.network.is_private() => keys,
        [BlobKey::Hash(_), ..] => &keys[..1],
        _ => return Err(needs_hash(&keys[0]).into()),
    };
    let deadline = Instant::now() + TIMEOUT;
    let endpoint = ctx.endpoint(ask.relay.clone(), ask.key.clone()).await?;
    let client = Client::new(endpoint.clone()).with_network(ask.network.clone());
    let client = &client.with_timeout(ask.timeout);
    if let Some(node) =
        ctx.local().addr().filter(|it| ask.nodes.iter().any(|node| node.id == it.id))
        && let Ok(session) = client.connect(node).await
    {
        session.note_paths().await;
    }
    let (candidates, verdict) = candidates(&endpoint, client, ask).await;
    let responses = stream::iter(&candidates).map(async |peer| {
        (peer, first_found(keys, |key| client.get_name(peer.addr.clone(), key)).await)
    });
    let responses = responses.buffer_unordered(CONCURRENCY);
    let Copies { holders, silent } = collect(responses, &candidates, keys, deadline).await;
    let Some((holder, blob)) = holders.first() else {
        let n_providers = candidates.iter().filter(|it| it.is_provider).count();
        return Err(not_found(&keys[0], n_providers).into());
    };
    if holders.iter().any(|(_, other)| other.hash != blob.hash) {
        return Err(conflict(&keys[0], &holders, ctx).into());
    }
    if !keys.contains(&BlobKey::Hash(blob.hash)) {
        let silent: Vec<_> = silent.into_iter().map(str::to_owned).collect();
        let silent =
            (!silent.is_empty()).then(|| format!("no response from {}", some_of(&silent, ctx)));
        for cause in incomplete(&verdict).into_iter().chain(silent) {
            stderr::warning(&format!("other peers may have another {}: {cause}", keys[0]));
        }
    }
    let node = BlobNode::reach_first(std::slice::from_ref(&holder.addr), endpoint, ask).await?;
    Ok((blob.clone(), node))
}

/// Reads responses until one has the requested hash, or until all that matter have arrived.
async fn collect<'a>(
    responses: impl Stream<Item = (&'a Candidate, Result<NamedBlob, AskError>)>,
    candidates: &'a [Candidate],
    keys: &[BlobKey],
    mut deadline: Instant,
) -> Copies<'a> {
    let mut responses = std::pin::pin!(responses);
    let providers = candidates.iter().filter(|it| it.is_provider);
    let mut silent: BTreeSet<_> = providers.clone().map(|it| it.label.as_str()).collect();
    let (mut holders, mut n_pending) = (Vec::new(), providers.count());
    while let Ok(Some((peer, response))) = timeout_at(deadline, responses.next()).await {
        n_pending -= usize::from(peer.is_provider);
        if response.as_ref().err().is_none_or(|error| error.kind == FailKind::NotFound) {
            silent.remove(peer.label.as_str());
        }
        if let Ok(blob) = response {
            if keys.contains(&BlobKey::Hash(blob.hash)) {
                return Copies { holders: vec![(peer, blob)], silent };
            }
            holders.push((peer, blob));
        }
        if n_pending == 0 && !holders.is_empty() {
            deadline = deadline.min(Instant::now() + OTHERS_TIMEOUT);
        }
    }
    Copies { holders, silent }
}

fn needs_hash(name: &BlobKey) -> CliError {
    CliError::usage(format!(
        "--from any needs a hash in a public network: anyone can offer a file called {name}"
    ))
    .with_hint("give the hash that `put` has printed, or --from with the id of a node")
}

fn conflict(name: &BlobKey, holders: &[(&Candidate, NamedBlob)], ctx: &CommandContext) -> CliError {
    let describe = |(peer, blob): &(&Candidate, NamedBlob)| {
        format!("{} has {} ({} bytes)", peer.label, blob.hash, blob.size)
    };
    // The list may be cut, so one holder of each content comes first.
    let mut hashes = BTreeSet::new();
    let (firsts, others): (Vec<_>, Vec<_>) =
        holders.iter().partition(|it| hashes.insert(it.1.hash));
    let copies: Vec<_> = firsts.into_iter().chain(others).map(describe).collect();
    CliError::failure(format!("peers disagree about {name}: {}", some_of(&copies, ctx)))
        .with_hint("choose one with --from NODE, or give its hash in place of the name")
}

fn not_found(key: &BlobKey, n_providers: usize) -> CliError {
    let message = match n_providers {
        0 => "no peer announces any blobs".to_owned(),
        1 => format!("the only peer with blobs lacks {key}, or doesn't respond"),
        n => format!("none of the {n} peers with blobs responded with {key}"),
    };
    let stop = CliError { exit: Exit::Failure, message, hint: None };
    stop.with_hint("`id-cli peers -v` shows each peer's blob count")
}

/// Returns the peers that announce blobs, the queried node first, and then some that don't, since
/// their announcement may be stale. Also returns the verdict on that node's list.
async fn candidates(
    endpoint: &Endpoint,
    client: &Client,
    ask: &AskSettings,
) -> (Vec<Candidate>, Verdict) {
    let mut limits = Limits { max_depth: Depth::Hops(0), timeout: TIMEOUT, ..Limits::default() };
    if ask.network.is_private() {
        limits.max_peers = MAX_MEMBERS;
    }
    let mut crawl = Crawler::builder(endpoint.clone())
        .seeds(ask.nodes.iter().cloned())
        .network(ask.network.clone())
        .limits(limits)
        .start();
    while crawl.next().await.is_some() {}
    let report = crawl.finish().await;
    let verdict = Verdict::of_crawl(&report, client, &ask.nodes).await;
    let mut peers = report.peers;
    peers.sort_by_key(|peer| peer.depth);
    let announced: Vec<_> = peers.into_iter().filter_map(|peer| peer.announcement).collect();
    let seed = |it: &SignedAnnouncement| ask.nodes.iter().find(|seed| seed.id == it.node_id);
    // As in a crawl, a seed's announced addresses widen the address policy.
    let policy = AddressPolicy::of_crawl(&ask.network, &endpoint.addr(), &ask.nodes);
    let said = announced.iter().filter(|it| seed(it).is_some());
    let policy = said.fold(policy, |policy, it| policy.open(&it.endpoint_addr()));
    let candidate = |it: &SignedAnnouncement| {
        let id = it.node_id.to_string();
        Candidate {
            addr: seed(it).cloned().unwrap_or_else(|| {
                id_client::default_route::select(policy.select(it.endpoint_addr()))
            }),
            label: match &it.name {
                Some(name) => format!("{name} ({})", short_id(&id)),
                None => short_id(&id).to_owned(),
            },
            is_provider: it.blob_count > 0,
        }
    };
    let (providers, others) = announced.iter().partition::<Vec<_>, _>(|it| it.blob_count > 0);
    let chosen = providers.into_iter().chain(others.into_iter().take(MAX_OTHERS));
    (chosen.map(candidate).collect(), verdict)
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::BlobHash;
    use tokio::time::sleep;

    use super::*;
    use crate::{local_node::tests::addr, settings::blob_keys};

    const NEVER: u64 = 10_000;

    /// Searches among peers that are given as whether they announce blobs, the milliseconds until
    /// they respond, and the byte of their hash. Returns the hashes found, the number of silent
    /// providers, and the milliseconds taken.
    async fn search(
        key: &str,
        peers: &[(bool, u64, Result<u8, FailKind>)],
    ) -> (Vec<u8>, usize, u128) {
        let candidate = |(it, n): (&(bool, _, _), u8)| Candidate {
            addr: addr(n),
            label: n.to_string(),
            is_provider: it.0,
        };
        let candidates: Vec<_> = peers.iter().zip(0..).map(candidate).collect();
        let responses = stream::iter(candidates.iter().zip(peers)).map(async |(peer, it)| {
            sleep(Duration::from_millis(it.1)).await;
            let name = "a".parse().unwrap();
            let blob = it.2.map(|byte| NamedBlob { name, hash: BlobHash([byte; 32]), size: 1 });
            (peer, blob.map_err(|kind| AskError::new(kind, "")))
        });
        let (responses, started) = (responses.buffer_unordered(CONCURRENCY), Instant::now());
        let keys = blob_keys(key).unwrap();
        let copies = collect(responses, &candidates, &keys, started + TIMEOUT).await;
        let hashes = copies.holders.iter().map(|it| it.1.hash.0[0]).collect();
        (hashes, copies.silent.len(), started.elapsed().as_millis())
    }

    #[tokio::test(start_paused = true)]
    async fn name_awaits_all_providers() {
        let (lacks, fails) = (Err(FailKind::NotFound), Err(FailKind::Timeout));
        let slow = [(true, 5, Ok(1)), (true, 4000, Ok(2)), (true, 5, lacks)];
        assert_eq!(search("a", &slow).await, (vec![1, 2], 0, 4000));
        let dead = [(true, 5, Ok(1)), (true, NEVER, fails)];
        assert_eq!(search("a", &dead).await, (vec![1], 1, NEVER.into()));
    }

    #[tokio::test(start_paused = true)]
    async fn peers_without_blobs_delay_a_holder_only_briefly() {
        let peers = [(true, 5, Ok(1)), (false, 500, Ok(2)), (false, NEVER, Err(FailKind::Timeout))];
        assert_eq!(search("a", &peers).await, (vec![1, 2], 0, 1005));
        assert_eq!(search("a", &[(false, 4000, Ok(2))]).await, (vec![2], 0, 4000));
    }

    #[tokio::test(start_paused = true)]
    async fn hash_awaits_only_its_first_holder() {
        // The first peer has a name that looks like the hash.
        let peers = [(true, 5, Ok(1)), (true, 20, Ok(2)), (true, NEVER, Ok(2))];
        let (hashes, _, millis) = search(&"02".repeat(32), &peers).await;
        assert_eq!((hashes, millis), (vec![2], 20));
    }

    #[test]
    fn not_found_counts_providers() {
        let key = blob_keys("a.pdf").unwrap().remove(0);
        assert!(not_found(&key, 0).message.starts_with("no peer"));
        assert!(not_found(&key, 7).message.contains("none of the 7 peers"));
        assert_eq!(not_found(&key, 1).exit, Exit::Failure);
    }
}
