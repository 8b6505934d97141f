//! Tracks the queries that flood the links, and returns their receipts in batches.
//!
//! The neighbour that delivers a query first is the node's *parent* for it. Every hop verifies the
//! receipts, and forwards at most two of each peer in its table. A neighbour can thus cause no more
//! traffic than the rate limit on its queries allows.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    time::Duration,
};

use id_proto::{NetworkTag, Nonce, Receipt, iroh_base::PublicKey};

use super::{Output, Signer, Surroundings};
use crate::{
    Bucket, PeerBuckets, Rate, Role,
    gossip::{Notice, wire::MAX_FRAME},
};

/// Maximum number of receipts in a notice. Origin: this many with one secret fill a frame.
pub(crate) const MAX_RECEIPTS: usize = 32;
/// Bytes of a frame that receipts and their length prefixes may take. Origin: the notice's other
/// fields take 21.
const MAX_BATCH_LEN: usize = MAX_FRAME - 21;
/// How long a receipt waits for others to share its packet. Origin: a guess; five hops then add a
/// tenth of a second.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// How long a node withholds a receipt that lacks the awaited secret. The query usually overtakes
/// the change, so most nodes would otherwise send two. Origin: a change reaches 100 nodes in this
/// time, and the receipt must arrive before the node is recalled.
pub(super) const HOLD_TIME: Duration = Duration::from_secs(1);
/// How long a query is remembered. Origin: the default timeout of `id-cli revoke`.
pub(super) const LIFETIME: Duration = Duration::from_secs(20);
/// Rate limit for the new queries of one neighbour. Origin: the rate at which a node starts them,
/// with twice its burst.
pub(super) const NEIGHBOUR_QUERIES: Rate = Rate { burst: 16, gap: Duration::from_secs(1) };
/// Rate limit for the new queries of all neighbours. Origin: twice that of one, which therefore
/// cannot exhaust it. A query costs the average node of 10,000 about 1.5 kB.
pub(super) const ALL_QUERIES: Rate = Rate { burst: 32, gap: Duration::from_millis(500) };
/// Maximum number of per-neighbour buckets. Origin: it exceeds the queries of a [`LIFETIME`].
const MAX_BUCKETS: usize = 128;

#[derive(Debug)]
pub(super) struct Flood {
    /// Bounded by the rate limits and [`LIFETIME`].
    queries: BTreeMap<Nonce, Query>,
    by_neighbour: PeerBuckets<1>,
    by_all: Bucket,
}

#[derive(Debug)]
struct Query {
    /// `None` if this node has started the query.
    parent: Option<PublicKey>,
    awaited: NetworkTag,
    since: Duration,
    own: OwnReceipt,
    /// The authors of the accepted receipts, and whether each has confirmed the awaited secret.
    authors: BTreeMap<PublicKey, bool>,
    /// The neighbours that have sent a bad signature, which no correct relay forwards.
    forgers: BTreeSet<PublicKey>,
    batch: Vec<Receipt>,
    send_at: Option<Duration>,
}

/// The state of this node's response to a query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OwnReceipt {
    Withheld,
    /// The receipt that was sent lacks the awaited secret.
    Provisional,
    Final,
}

impl Default for Flood {
    fn default() -> Self {
        let by_neighbour = PeerBuckets::new(MAX_BUCKETS);
        Self { queries: BTreeMap::new(), by_neighbour, by_all: Bucket::default() }
    }
}

impl Flood {
    pub(super) fn due(&self) -> Option<Duration> {
        let due = |it: &Query| {
            let next = it.since + if it.own == OwnReceipt::Withheld { HOLD_TIME } else { LIFETIME };
            it.send_at.map_or(next, |at| at.min(next))
        };
        self.queries.values().map(due).min()
    }

    /// Records a query of this node.
    pub(super) fn begin(&mut self, nonce: Nonce, awaited: NetworkTag, now: Duration) {
        self.queries.insert(nonce, Query::new(None, awaited, now));
    }

    /// Records a neighbour's query. Returns whether it is new and within the rate limits.
    pub(super) fn on_query(
        &mut self,
        from: PublicKey,
        nonce: Nonce,
        awaited: NetworkTag,
        now: Duration,
    ) -> bool {
        let is_accepted = !self.queries.contains_key(&nonce)
            && self.by_all.has(ALL_QUERIES, now)
            && self.by_neighbour.take(from, 0, NEIGHBOUR_QUERIES, now);
        if is_accepted {
            self.by_all.take(ALL_QUERIES, now);
            self.queries.insert(nonce, Query::new(Some(from), awaited, now));
        }
        is_accepted
    }

    /// Queues the new and valid receipts for the parent, or returns them if this node has asked.
    pub(super) fn on_receipts(
        &mut self,
        from: PublicKey,
        nonce: &Nonce,
        encoded: &[Vec<u8>],
        at: &impl Surroundings,
        now: Duration,
    ) -> Vec<Receipt> {
        let Some(query) = self.queries.get_mut(nonce) else { return Vec::new() };
        let accepted: Vec<_> =
            encoded.iter().filter_map(|bytes| query.accept(from, nonce, bytes, at)).collect();
        if query.parent.is_none() {
            return accepted;
        }
        accepted.into_iter().for_each(|it| query.push(it, now));
        Vec::new()
    }

    /// Signs the receipts that are due, sends the batches that are due, and forgets old queries.
    pub(super) fn poll(&mut self, signer: &Signer, now: Duration, outputs: &mut Vec<Output>) {
        for (nonce, query) in &mut self.queries {
            query.respond(nonce, signer, now);
            if let Some(parent) = query.parent
                && query.send_at.take_if(|at| now >= *at).is_some()
            {
                let notices = notices(*nonce, mem::take(&mut query.batch));
                outputs.extend(notices.into_iter().map(|it| Output::Send(parent, it)));
            }
        }
        self.queries.retain(|_, it| now < it.since + LIFETIME);
    }
}

impl Query {
    fn new(parent: Option<PublicKey>, awaited: NetworkTag, since: Duration) -> Self {
        let own = if parent.is_some() { OwnReceipt::Withheld } else { OwnReceipt::Final };
        let (authors, forgers, batch) = Default::default();
        Self { parent, awaited, since, own, authors, forgers, batch, send_at: None }
    }

    /// Returns the receipt if it is valid, and its author's first one or first confirmation.
    fn accept(
        &mut self,
        from: PublicKey,
        nonce: &Nonce,
        bytes: &[u8],
        at: &impl Surroundings,
    ) -> Option<Receipt> {
        if self.forgers.contains(&from) {
            return None;
        }
        let receipt = Receipt::decode(bytes).ok()?;
        let (author, confirms) = (receipt.author(), receipt.confirms(self.awaited));
        if self.authors.get(&author) >= Some(&confirms) || !at.is_present(&author) {
            return None;
        }
        if receipt.verify(nonce).is_err() {
            self.forgers.insert(from);
            return None;
        }
        self.authors.insert(author, confirms);
        Some(receipt)
    }

    fn respond(&mut self, nonce: &Nonce, signer: &Signer, now: Duration) {
        let next = match self.own {
            OwnReceipt::Final => return,
            _ if signer.role == Role::Observer || signer.has_saved(self.awaited) => {
                OwnReceipt::Final
            }
            OwnReceipt::Withheld if now >= self.since + HOLD_TIME => OwnReceipt::Provisional,
            OwnReceipt::Withheld | OwnReceipt::Provisional => return,
        };
        self.own = next;
        if signer.role == Role::Member {
            self.push(signer.sign(nonce), now);
        }
    }

    fn push(&mut self, receipt: Receipt, now: Duration) {
        self.batch.push(receipt);
        self.send_at.get_or_insert(now + BATCH_DELAY);
    }
}

/// Packs `batch` into notices that each fit a frame.
fn notices(nonce: Nonce, batch: Vec<Receipt>) -> Vec<Notice> {
    let (mut parts, mut len) = (Vec::<Vec<Vec<u8>>>::new(), 0);
    for receipt in batch {
        let (bytes, added) = (receipt.bytes().to_vec(), receipt.bytes().len() + 2);
        match parts.last_mut() {
            Some(part) if part.len() < MAX_RECEIPTS && len + added <= MAX_BATCH_LEN => {
                part.push(bytes);
                len += added;
            }
            _ => {
                parts.push(vec![bytes]);
                len = added;
            }
        }
    }
    parts.into_iter().map(|receipts| Notice::Receipts { nonce, receipts }).collect()
}
