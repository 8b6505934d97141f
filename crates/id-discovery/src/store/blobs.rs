//! A node's blobs and their names.
//!
//! iroh-blobs stores and transfers the blobs. Names are its tags, so a name protects its blob from
//! garbage collection. [`name_index`] mirrors the names in memory, because iroh-blobs cannot page
//! through tags. A single task, the [`writer`], opens the store and applies each change to memory,
//! then to disk, and then responds. Readers never wait for it. iroh-blobs syncs only its database, and
//! not the files of blobs above 16 KiB.
//!
//! The store is created on disk with the first blob, so a node without blobs pays nothing. It
//! leaves a reserve on its [`disk`]. Only other threads touch the disk, so one that hangs stops
//! nothing but the store.

mod collector;
mod disk;
mod mode_tags;
mod name_index;
mod open_store;
#[cfg(test)]
mod tests;
mod upload;
mod writer;

use std::{
    collections::BTreeMap,
    io::ErrorKind,
    path::PathBuf,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use id_core::make_room;
use id_proto::{
    BlobHash, BlobKey, BlobName, FileMode, IfTaken, NameChange, NamedBlob, NamedFile,
    iroh_base::PublicKey,
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    time::timeout,
};

pub(crate) use self::name_index::{Change, NameRefusal};
use self::{
    disk::Disk,
    open_store::OpenStore,
    writer::{Job, NameCommand, Writer},
};

/// Capacity of the writer's queue; further callers wait. Origin: a guess; one batch writes them
/// all.
const QUEUE_LEN: usize = 64;
/// How long naming a blob waits for its upload to end. Origin: less than a client's request
/// timeout.
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(8);
/// Number of names read at once for a listing. Origin: a page holds about as many of typical
/// length.
const PAGE_LEN: usize = 512;
/// Maximum number of search results. Origin: a guess; a program that needs more can list all names.
const MAX_FOUND: usize = 10_000;

/// The location of a node's blobs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum BlobStore {
    /// In memory. The blobs are lost when the node stops.
    Memory,
    /// In this directory, which is created with the first blob. Nodes cannot share a directory.
    Disk(PathBuf),
}

/// Handle of a node's blob store. Cheap to clone.
#[derive(Debug, Clone)]
pub(crate) struct Blobs {
    jobs: mpsc::Sender<Job>,
    stage: watch::Receiver<Stage>,
    count: watch::Receiver<u64>,
    disk: Arc<Disk>,
    epoch: Instant,
}

/// The state of the store.
#[derive(Debug, Clone)]
enum Stage {
    /// The store is being opened.
    Opening,
    /// The store has not been created yet.
    Empty,
    /// The store is open.
    Open(Arc<OpenStore>),
    /// The store has failed to open. The writer tries again.
    Failed(StoreError),
    /// The store was closed.
    Closed,
}

/// An error from a store operation. Nothing has changed, except possibly after [`StoreError::Io`]
/// and [`StoreError::Failed`]. Peers see the message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub(crate) enum StoreError {
    #[error(transparent)]
    Refused(NameRefusal),
    #[error("the blob is missing or incomplete")]
    NoBlob,
    #[error("the limit of unnamed blobs is reached")]
    TooMany,
    #[error("its disk has no room, except for the reserve for the node's own state")]
    NoRoom,
    #[error("the blob store cannot write to its disk: {0}")]
    Io(ErrorKind),
    #[error("the blob store failed: see the node's log")]
    Failed,
}

impl StoreError {
    /// Returns whether free space would help.
    pub(crate) fn is_lack_of_space(self) -> bool {
        matches!(self, Self::NoRoom | Self::Io(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
    }
}

impl Blobs {
    /// Returns a handle and the writer, which the caller must run. An existing store is
    /// opened at once, a new one at the first write.
    pub(crate) fn open(location: BlobStore) -> (Self, impl Future<Output = ()>) {
        let epoch = Instant::now();
        let (jobs, queue) = mpsc::channel(QUEUE_LEN);
        let (stage_sender, stage) = watch::channel(Stage::Opening);
        let (count_sender, count) = watch::channel(0);
        let disk = Arc::new(Disk::new(match &location {
            BlobStore::Memory => None,
            BlobStore::Disk(dir) => Some(dir.clone()),
        }));
        let writer =
            Writer::new((location, disk.clone()), queue, (stage_sender, count_sender), epoch);
        (Self { jobs, stage, count, disk, epoch }, writer.run())
    }

    /// Returns the status line of a store that has failed, or that accepts no upload.
    pub(crate) fn channel(&self) -> Option<(String, String)> {
        let stage = self.stage.borrow().clone();
        let line = match stage {
            Stage::Failed(error) => format!("failed: {error}"),
            Stage::Open(_) => match self.disk.last_refusal()? {
                error @ StoreError::NoRoom => format!("full: {error}"),
                error => format!("failed: {error}"),
            },
            Stage::Opening | Stage::Empty | Stage::Closed => return None,
        };
        Some(("blobs".to_owned(), line))
    }

    /// Returns a watcher of the number of named blobs.
    pub(crate) fn count(&self) -> watch::Receiver<u64> {
        self.count.clone()
    }

    /// Returns the counters of blobs and names.
    pub(crate) fn counters(&self) -> Vec<(String, u64)> {
        let n_names = match &*self.stage.borrow() {
            Stage::Open(open_store) => open_store.index().n_names(),
            _ => 0,
        };
        let counters = [("blobs", *self.count.borrow()), ("blob_names", n_names)];
        counters.map(|(name, count)| (name.to_owned(), count)).to_vec()
    }

    /// Returns the blob that `key` identifies, with the mode of its name.
    pub(crate) async fn get(&self, key: &BlobKey) -> Result<Option<NamedFile>, StoreError> {
        let Some(open_store) = self.open_store().await? else { return Ok(None) };
        let index = open_store.index();
        Ok(index.get(key).map(|blob| index.with_mode(blob)))
    }

    /// Returns the next names after `after`, in order. An empty result marks the end.
    pub(crate) async fn list(
        &self,
        after: Option<&BlobName>,
    ) -> Result<Vec<NamedFile>, StoreError> {
        let Some(open_store) = self.open_store().await? else { return Ok(Vec::new()) };
        let index = open_store.index();
        Ok(index.list(after, PAGE_LEN).into_iter().map(|blob| index.with_mode(blob)).collect())
    }

    /// Returns up to `max` names that contain `query`, best matches first.
    pub(crate) async fn find(
        &self,
        query: BlobName,
        max: usize,
    ) -> Result<Vec<NamedBlob>, StoreError> {
        let Some(open_store) = self.open_store().await? else {
            return Ok(Vec::new());
        };
        // The search scans all names, which takes milliseconds.
        let find = move || open_store.index().find(&query, max.min(MAX_FOUND));
        tokio::task::spawn_blocking(find).await.map_err(|_| StoreError::Failed)
    }

    /// Points `name` at a stored blob, waiting for a running upload. The change is durable on
    /// return. Cancel safe: it is applied entirely or not at all.
    pub(crate) async fn put(
        &self,
        name: BlobName,
        hash: BlobHash,
        mode: Option<FileMode>,
        if_taken: IfTaken,
    ) -> Result<NameChange, StoreError> {
        if let Some(open_store) = self.open_store().await? {
            // After a timeout, the writer reports the blob as missing.
            let _ = timeout(UPLOAD_TIMEOUT, open_store.wait_for_upload(&hash)).await;
        }
        let named = self.execute(NameCommand::Put { name, hash, mode, if_taken }).await;
        if matches!(named, Err(StoreError::NoBlob)) {
            // The caller would send the blob next, and a refused upload carries no message.
            if self.disk.has_fault() {
                self.disk.probe().await?;
            }
            self.with_room(|| self.disk.check_upload(Some(&hash))).await?;
        }
        named
    }

    /// Applies a change to an existing name. Durable and cancel safe, like [`Blobs::put`].
    pub(crate) async fn change(&self, change: Change) -> Result<NameChange, StoreError> {
        self.execute(NameCommand::Change(change)).await
    }

    async fn execute(&self, command: NameCommand) -> Result<NameChange, StoreError> {
        self.with_room(|| {
            let command = command.clone();
            self.request(move |reply| Job::Change(command, reply))
        })
        .await
    }

    async fn request<T>(
        &self,
        job: impl FnOnce(oneshot::Sender<Result<T, StoreError>>) -> Job,
    ) -> Result<T, StoreError> {
        let (reply, response) = oneshot::channel();
        self.jobs.send(job(reply)).await.map_err(|_| StoreError::Failed)?;
        response.await.unwrap_or(Err(StoreError::Failed))
    }

    /// Makes an attempt, and a second one after a sweep if removed blobs may be in its way: they take
    /// room, count as unnamed, and cannot be stored again while they are being deleted.
    async fn with_room<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        match attempt().await {
            Err(StoreError::NoRoom | StoreError::TooMany) => {}
            Err(StoreError::Refused(NameRefusal::BeingRemoved)) => {}
            outcome => return outcome,
        }
        self.sweep().await;
        attempt().await
    }

    /// Deletes the blobs that are no longer needed, or replaces the store if it has failed.
    async fn sweep(&self) {
        let (done, is_done) = oneshot::channel();
        let _ = self.jobs.send(Job::Sweep(done)).await;
        let _ = is_done.await;
    }

    /// Has the writer check the store, after a transfer has failed.
    pub(crate) fn check(&self) {
        // Any job in a full queue checks it too.
        let _ = self.jobs.try_send(Job::Check);
    }

    /// Returns the store for reading, or `None` if it has not been created.
    pub(crate) async fn open_store(&self) -> Result<Option<Arc<OpenStore>>, StoreError> {
        if matches!(*self.stage.borrow(), Stage::Failed(_)) {
            self.request(|reply| Job::Open(Instant::now(), reply)).await?;
        }
        let mut stage = self.stage.clone();
        let stage = stage.wait_for(|stage| !matches!(stage, Stage::Opening)).await;
        match stage.as_deref() {
            Ok(Stage::Open(open_store)) => Ok(Some(open_store.clone())),
            Ok(Stage::Empty) => Ok(None),
            Ok(Stage::Failed(error)) => Err(*error),
            _ => Err(StoreError::Failed),
        }
    }

    /// Returns the store for writing, creating it if needed.
    pub(crate) async fn made(&self) -> Result<Arc<OpenStore>, StoreError> {
        if let Some(open_store) = self.open_store().await? {
            return Ok(open_store);
        }
        self.request(|reply| Job::Open(Instant::now(), reply)).await?;
        self.open_store().await?.ok_or(StoreError::Failed)
    }

    /// Closes the store after the queued changes.
    pub(crate) async fn close(&self) {
        let (reply, response) = oneshot::channel();
        if self.jobs.send(Job::Close(reply)).await.is_ok() {
            let _ = response.await;
        }
    }
}

/// How long a membership proof admits its caller. Origin: a guess; enough to list blobs and then
/// fetch them.
const PASS_LIFETIME: Duration = Duration::from_secs(10 * 60);
/// Maximum number of remembered callers. Origin: a guess; four times the concurrent callers.
const MAX_PASSES: usize = 4096;

/// The callers that may access blobs in a private network. Cheap to clone.
///
/// The iroh-blobs protocol cannot carry a membership proof, so a recent proof over RPC admits the
/// caller.
#[derive(Debug, Clone, Default)]
pub(crate) struct Passes {
    given: Arc<Mutex<BTreeMap<PublicKey, Instant>>>,
    withdrawn: watch::Sender<()>,
}

impl Passes {
    /// Records that `caller` has proved its membership.
    pub(crate) fn give(&self, caller: PublicKey, now: Instant) {
        let mut given = self.given();
        make_room(&mut given, MAX_PASSES, &caller, |given| *given);
        given.insert(caller, now);
    }

    /// Returns whether `caller` has recently proved its membership.
    pub(crate) fn admits(&self, caller: &PublicKey, now: Instant) -> bool {
        let is_valid = |given: &Instant| now.duration_since(*given) < PASS_LIFETIME;
        self.given().get(caller).is_some_and(is_valid)
    }

    /// Invalidates all passes, because a revoked node may have got one under any id.
    pub(crate) fn withdraw(&self) {
        self.given().clear();
        self.withdrawn.send_replace(());
    }

    /// Subscribes to later calls of [`Self::withdraw`].
    pub(crate) fn withdrawals(&self) -> watch::Receiver<()> {
        self.withdrawn.subscribe()
    }

    fn given(&self) -> MutexGuard<'_, BTreeMap<PublicKey, Instant>> {
        self.given.lock().unwrap_or_else(PoisonError::into_inner)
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
    fn pass_expires_after_ten_minutes() {
        let (passes, now) = (Passes::default(), Instant::now());
        assert!(!passes.admits(&caller(1), now));
        passes.give(caller(1), now);
        assert!(passes.admits(&caller(1), now + PASS_LIFETIME - Duration::from_secs(1)));
        assert!(!passes.admits(&caller(1), now + PASS_LIFETIME));
        assert!(!passes.admits(&caller(2), now));
    }

    #[test]
    fn oldest_pass_is_evicted() {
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
