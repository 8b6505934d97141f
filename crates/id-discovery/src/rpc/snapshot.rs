//! The handler of `Snapshot`, which builds a whole response from one view.

use std::time::Duration;

use id_core::{View, membership::stated};
use id_proto::{
    HeldAge, HeldParts, IdRange, MetaResponse, SnapshotItem, SnapshotRequest, TableHashes,
    iroh_base::PublicKey,
};
use irpc::channel::{SendError, mpsc};

use super::{
    Responder,
    callers::Callers,
    dispatch::{send_items, send_partial},
    listing::{TableQuery, still_filling},
};

impl Responder {
    pub(super) async fn snapshot(
        &self,
        caller: PublicKey,
        callers: &Callers,
        request: &SnapshotRequest,
        pages: &mpsc::Sender<MetaResponse>,
    ) -> Result<(), SendError> {
        let query = TableQuery::new(self, caller, request.proof, request.max_entries);
        let (whole, now) = (self.view.borrow().clone(), self.clock.now().mono);
        let view = match query.admit(&whole, callers) {
            Ok(view) => view,
            Err(refusal) => return pages.send(refusal).await,
        };
        let is_filling = query.is_filling(&whole);
        // Entries may come from a later view only if nothing else in the response describes this one.
        if is_filling && !request.wants_status && request.max_states == 0 {
            send_items(pages, Ok(None)).await?;
            return query.send_while_filling(&view, pages).await;
        }

        let status = request.wants_status.then(|| self.status_report(caller, &view).encode());
        let status = status.map(|report| SnapshotItem::Status(&report).encode()).into_iter();
        let states = stated(&view, now);
        let states = states.take(request.max_states as usize);
        let states = states.map(|peer| SnapshotItem::State(&peer.encode()).encode());
        let report: Vec<_> = status.chain(states).collect();
        let held = request.held.as_ref().map(|theirs| {
            let hashes = TableHashes::new(view.to_sorted_wire(now).map(|it| it.announcement));
            (hashes.compare(theirs, &view.own.node_id), theirs.max_ages as usize)
        });
        send_items(pages, Ok(preface(report, &view, held, now))).await?;

        let entries = other_entries(&view, held.map(|it| it.0), now);
        let entries = entries.take(request.max_entries as usize);
        if !is_filling {
            return send_items(pages, Ok(entries)).await;
        }
        send_partial(pages, entries).await?;
        pages.send(still_filling()).await
    }
}

/// Appends the items that stand for the `held` parts to `report`. Like the entries, they are encoded
/// lazily, so that a caller who does not read them costs little memory.
fn preface(
    report: Vec<Vec<u8>>,
    view: &View,
    held: Option<(HeldParts, usize)>,
    now: Duration,
) -> impl Iterator<Item = Vec<u8>> + Send {
    let items = held.into_iter().flat_map(move |(parts, max_ages)| {
        let ages = move || {
            let held =
                view.to_sorted_wire(now).filter(move |it| parts.contains(&it.announcement.node_id));
            held.zip(0..).map(|(it, position)| HeldAge {
                position,
                age: it.age,
                verified_age: it.verified_age,
            })
        };
        let is_sent = freshest(&ages().collect::<Vec<_>>(), max_ages);
        let ages = ages().filter(move |it| is_sent[it.position as usize]).map(SnapshotItem::Age);
        std::iter::once(SnapshotItem::Held(parts)).chain(ages)
    });
    report.into_iter().chain(items.map(|item| item.encode()))
}

/// Encodes the entries outside the `held` parts, this node's first.
fn other_entries(
    view: &View,
    held: Option<HeldParts>,
    now: Duration,
) -> impl Iterator<Item = Vec<u8>> + Send {
    let entries = view.to_borrowed_wire(IdRange::ALL, now);
    entries
        .filter(move |it| held.is_none_or(|held| !held.contains(&it.announcement.node_id)))
        .map(|it| it.encode())
}

/// Returns for each entry whether it is one of the `n` that were heard of most recently, or one of
/// the `n` that were dialled most recently.
fn freshest(all: &[HeldAge], n: usize) -> Vec<bool> {
    let mut is_fresh = vec![false; all.len()];
    let mut mark_lowest = |age: fn(&HeldAge) -> Option<Duration>| {
        let mut known: Vec<_> = all.iter().filter(|it| age(it).is_some()).collect();
        if n < known.len() {
            known.select_nth_unstable_by_key(n, |it| age(it));
        }
        known.into_iter().take(n).for_each(|it| is_fresh[it.position as usize] = true);
    };
    mark_lowest(|it| Some(it.age));
    mark_lowest(|it| it.verified_age);
    is_fresh
}
