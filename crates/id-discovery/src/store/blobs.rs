//! The blobs that a node holds, and their names.
//!
//! iroh-blobs stores them and moves them; names are its tags, so that a name keeps its blob. Which names
//! there are is known here in memory ([`holdings`], without any I/O), because iroh-blobs can't be asked for a
//! page of them. One task, the [`keeper`], opens the store and makes every change, one after the
//! other: first in memory, then on disk, and only then it is answered. Readers never wait for it.
//!
//! A node that never held a blob has no store on disk, and pays nothing for it.

mod holdings;
mod keeper;
mod open_store;

use std::{
    collections::BTreeMap,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use id_proto::{BlobHash, BlobKey, BlobName, IfTaken, NameChange, NamedBlob, iroh_base::PublicKey};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};
use tokio_util::task::AbortOnDropHandle;

pub(crate) use self::holdings::{Change, NameRefusal};
use self::{
    keeper::{Job, Keeper, NameCommand},
    open_store::{Arrival, OpenStore},
};
use crate::core::rate_limit::make_room;

/// Most changes that wait for the keeper; other callers wait for room. Origin: a guess; as many are
/// written at once.
const MAX_WAITING: usize = 64;
/// How long a name waits for its blob, which somebody is still sending. Origin: less than a client waits
/// for an answer.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(8);
/// How many names are read at once for an answer. Origin: a page takes about as many of usual length.
const AT_ONCE: usize = 512;
/// Most names that a search finds. Origin: a guess; nobody reads more, and a program lists them.
const MAX_FOUND: usize = 10_000;

/// Where a node keeps its blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlobStore {
    /// In memory: they are gone with the node.
    Memory,
    /// In this directory, which is made when there is something to keep. No other node may use it.
    Disk(PathBuf),
}

/// The blobs of a node. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Blobs {
    jobs: mpsc::Sender<Job>,
    stage: watch::Receiver<Stage>,
    count: watch::Receiver<u64>,
    epoch: Instant,
}

/// How far a store is.
#[derive(Debug, Clone)]
enum Stage {
    /// It is being opened.
    Opening,
    /// There is none yet.
    Empty,
    /// It is open.
    Open(Arc<OpenStore>),
    /// It can't be opened, or was closed.
    Closed,
}

/// Why the store doesn't do what it is asked for. Nothing has changed, unless it is
/// [`StoreError::Failed`]: then it may have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StoreError {
    /// It may not be.
    Refused(NameRefusal),
    /// The blob isn't there.
    NoBlob,
    /// Too many blobs were sent and not named.
    TooMany,
    /// The disk failed, or the store isn't open.
    Failed,
}

impl Blobs {
    /// A store in `place`, and what ends it when it is dropped. It is opened at once if there is something in it, and else when there is
    /// something to put into it.
    pub(crate) fn open(place: BlobStore) -> (Self, AbortOnDropHandle<()>) {
        let epoch = Instant::now();
        let (jobs, queue) = mpsc::channel(MAX_WAITING);
        let (stage_sender, stage) = watch::channel(Stage::Opening);
        let (count_sender, count) = watch::channel(0);
        let keeper = Keeper {
            place,
            jobs: queue,
            asker: jobs.downgrade(),
            stage: stage_sender,
            count: count_sender,
            epoch,
            defer: None,
        };
        let keeping = AbortOnDropHandle::new(tokio::spawn(keeper.run()));
        (Self { jobs, stage, count, epoch }, keeping)
    }

    /// How many blobs have a name, as it changes.
    pub(crate) fn count(&self) -> watch::Receiver<u64> {
        self.count.clone()
    }

    /// How many blobs and names there are, by the names of their counters.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let n_names = match &*self.stage.borrow() {
            Stage::Open(open_store) => open_store.holdings().n_names(),
            _ => 0,
        };
        let counters = [("blobs", *self.count.borrow()), ("blob_names", n_names)];
        counters.map(|(name, count)| (name.to_owned(), count)).to_vec()
    }

    /// The blob that `key` calls.
    pub(crate) async fn get(&self, key: &BlobKey) -> Result<Option<NamedBlob>, StoreError> {
        Ok(self.open_store().await?.and_then(|open_store| open_store.holdings().get(key)))
    }

    /// Some names behind `after`, in order; none only if there is none.
    pub(crate) async fn list(
        &self,
        after: Option<&BlobName>,
    ) -> Result<Vec<NamedBlob>, StoreError> {
        let open_store = self.open_store().await?;
        Ok(open_store
            .map(|open_store| open_store.holdings().list(after, AT_ONCE))
            .unwrap_or_default())
    }

    /// At most `max` names with `query` in them, the best matches first.
    pub(crate) async fn find(
        &self,
        query: BlobName,
        max: usize,
    ) -> Result<Vec<NamedBlob>, StoreError> {
        let Some(open_store) = self.open_store().await? else {
            return Ok(Vec::new());
        };
        // It looks at every name, which takes milliseconds.
        let find = move || open_store.holdings().find(&query, max.min(MAX_FOUND));
        tokio::task::spawn_blocking(find).await.map_err(|_| StoreError::Failed)
    }

    /// Lets `name` lead to a blob that is there, or about to be. On disk when it returns. Cancel safe:
    /// it happens as a whole or not at all.
    pub(crate) async fn put(
        &self,
        name: BlobName,
        hash: BlobHash,
        if_taken: IfTaken,
    ) -> Result<NameChange, StoreError> {
        if let Some(open_store) = self.open_store().await? {
            // If it takes too long, it isn't there.
            let _ = timeout(ARRIVAL_TIMEOUT, open_store.arrival_of(&hash)).await;
        }
        self.wish(NameCommand::Put { name, hash, if_taken }).await
    }

    /// Changes a name that is there. On disk when it returns. Cancel safe, as [`Blobs::put`] is.
    pub(crate) async fn change(&self, change: Change) -> Result<NameChange, StoreError> {
        self.wish(NameCommand::Change(change)).await
    }

    async fn wish(&self, wish: NameCommand) -> Result<NameChange, StoreError> {
        let (answer, answered) = oneshot::channel();
        let asked = self.jobs.send(Job::Change(wish, answer)).await;
        asked.map_err(|_| StoreError::Failed)?;
        answered.await.unwrap_or(Err(StoreError::Failed))
    }

    /// The store, for reading; `None` if there is nothing in it.
    pub(crate) async fn open_store(&self) -> Result<Option<Arc<OpenStore>>, StoreError> {
        let mut stage = self.stage.clone();
        let stage = stage.wait_for(|stage| !matches!(stage, Stage::Opening)).await;
        match stage.as_deref() {
            Ok(Stage::Open(open_store)) => Ok(Some(open_store.clone())),
            Ok(Stage::Empty) => Ok(None),
            _ => Err(StoreError::Failed),
        }
    }

    /// The store, for writing: made if there is none.
    pub(crate) async fn made(&self) -> Result<Arc<OpenStore>, StoreError> {
        if let Some(open_store) = self.open_store().await? {
            return Ok(open_store);
        }
        let (answer, answered) = oneshot::channel();
        self.jobs.send(Job::Open(answer)).await.map_err(|_| StoreError::Failed)?;
        let _ = answered.await;
        self.open_store().await?.ok_or(StoreError::Failed)
    }

    /// Takes a blob in, or what is missing of it, for as long as the answer lives.
    pub(crate) async fn take_in(&self, hash: BlobHash) -> Result<Arrival, StoreError> {
        OpenStore::take_in(self.made().await?, hash, self.epoch).await
    }

    /// Closes the store, once what was asked for is done.
    pub(crate) async fn close(&self) {
        let (answer, answered) = oneshot::channel();
        if self.jobs.send(Job::Close(answer)).await.is_ok() {
            let _ = answered.await;
        }
    }
}

// Who may ask for blobs in a private network. iroh-blobs' protocol has no place for a proof of
// membership, so whoever has proved theirs by a question lately is let in.

/// How long a proof is remembered. Origin: a guess; time enough to ask what there is and then for it.
const VALID: Duration = Duration::from_secs(10 * 60);
/// Most proofs that are remembered. Origin: a guess; four times the callers that are served at once.
const MAX_PASSES: usize = 4096;

/// The members who have shown themselves lately. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub(crate) struct Passes(Arc<Mutex<BTreeMap<PublicKey, Instant>>>);

impl Passes {
    /// `caller` has proved to be a member.
    pub(crate) fn give(&self, caller: PublicKey, now: Instant) {
        let mut given = self.given();
        make_room(&mut given, MAX_PASSES, &caller, |given| *given);
        given.insert(caller, now);
    }

    /// Whether `caller` has proved lately to be a member.
    pub(crate) fn admits(&self, caller: &PublicKey, now: Instant) -> bool {
        let is_valid = |given: &Instant| now.duration_since(*given) < VALID;
        self.given().get(caller).is_some_and(is_valid)
    }

    fn given(&self) -> MutexGuard<'_, BTreeMap<PublicKey, Instant>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod passes_tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn caller(n: u32) -> PublicKey {
        let mut seed = [0; 32];
        seed[..4].copy_from_slice(&n.to_le_bytes());
        SecretKey::from_bytes(&seed).public()
    }

    #[test]
    fn a_proof_is_good_for_ten_minutes() {
        let (passes, now) = (Passes::default(), Instant::now());
        assert!(!passes.admits(&caller(1), now));
        passes.give(caller(1), now);
        assert!(passes.admits(&caller(1), now + VALID - Duration::from_secs(1)));
        assert!(!passes.admits(&caller(1), now + VALID));
        assert!(!passes.admits(&caller(2), now));
    }

    #[test]
    fn so_many_passes_are_remembered_and_the_oldest_gives_way() {
        let (passes, now) = (Passes::default(), Instant::now());
        for n in 0..MAX_PASSES as u32 {
            passes.give(caller(n), now + Duration::from_millis(n.into()));
        }
        let later = now + Duration::from_secs(10);
        passes.give(caller(5), later);
        assert!(passes.admits(&caller(0), later), "it takes no more room");
        passes.give(caller(MAX_PASSES as u32), later);
        assert!(!passes.admits(&caller(0), later));
        assert!(passes.admits(&caller(1), later));
    }
}
