//! The task that opens the blob store, applies all name changes, and closes it.
//!
//! iroh-blobs' database stops for good after one failed commit. The writer then opens the store
//! again, which restores the last commit, and so every confirmed change.

use std::{
    collections::BTreeSet,
    fs::File,
    future::pending,
    io,
    path::Path,
    sync::Arc,
    time::{Duration, Instant},
};

use id_proto::{BlobHash, BlobKey, BlobName, FileMode, IfTaken, NameChange};
use iroh_blobs::{
    api::Store,
    store::{
        GcConfig,
        fs::{FsStore, options::Options},
        mem::{self, MemStore},
    },
};
use tokio::{
    sync::{mpsc, oneshot, watch},
    task::spawn_blocking,
    time::sleep_until,
};
use tracing::{error, info};

use super::{
    BlobStore, Stage, StoreError,
    collector::Collector,
    disk::Disk,
    name_index::{Applied, Change},
    open_store::{BlobFiles, DATABASE, Fault, OpenStore, keep_only, remove_incomplete_store},
};
use crate::store::data_dir::sync_dir;

/// Interval of garbage collection. Origin: a guess; a write that needs the space starts a sweep.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Interval of the attempts to recover from a fault. Origin: a guess; requests make their own.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Shortest time between the attempts that requests make. Origin: a guess; each starts threads.
const MIN_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of changes per disk sync. Origin: a full queue, and as many arriving meanwhile.
const MAX_BATCH: usize = 128;

/// A request to the writer.
#[derive(Debug)]
pub(super) enum Job {
    /// Opens the store if it is not open, for a request of this time.
    Open(Instant, oneshot::Sender<Result<(), StoreError>>),
    /// Changes names.
    Change(NameCommand, Reply),
    /// Checks that the database works.
    Check,
    /// Also deletes the blobs that are no longer needed, and then drops the sender.
    Sweep(oneshot::Sender<()>),
    /// Closes the store.
    Close(oneshot::Sender<()>),
}

type Reply = oneshot::Sender<Result<NameChange, StoreError>>;

/// A requested name change.
#[derive(Debug, Clone)]
pub(super) enum NameCommand {
    /// Points `name` at a blob, if the store has it.
    Put { name: BlobName, hash: BlobHash, mode: Option<FileMode>, if_taken: IfTaken },
    /// Any other change.
    Change(Change),
}

/// The state of the writer task.
#[derive(Debug)]
pub(super) struct Writer {
    location: BlobStore,
    disk: Arc<Disk>,
    jobs: mpsc::Receiver<Job>,
    stage: watch::Sender<Stage>,
    count: watch::Sender<u64>,
    epoch: Instant,
    /// A job that was received while collecting a batch.
    defer: Option<Job>,
    opened: Option<Opened>,
    /// The last attempt to open the store, if it has failed.
    failed_attempt: Option<Attempt>,
    /// The unnamed blobs of a failed store, whose entries may be lost.
    orphans: BTreeSet<BlobHash>,
    /// The time of the last sweep or attempt that no request has asked for.
    last_tick: Instant,
}

#[derive(Debug, Clone, Copy)]
struct Attempt {
    started: Instant,
    ended: Instant,
    error: StoreError,
}

/// An open store, which is shut down in the background when this is dropped.
#[derive(Debug)]
struct Opened {
    store: Arc<OpenStore>,
    collector: Collector,
    /// Set if another sweep must start, to the callers that wait for it.
    next_sweep: Option<Vec<oneshot::Sender<()>>>,
    /// The callers that wait for the running sweep.
    sweeping: Vec<oneshot::Sender<()>>,
}

impl Opened {
    fn want_sweep(&mut self, caller: Option<oneshot::Sender<()>>) {
        let callers = self.next_sweep.get_or_insert_default();
        callers.retain(|it| !it.is_closed());
        callers.extend(caller);
    }

    /// Starts the wanted sweep, unless one is running.
    fn sweep(&mut self, epoch: Instant) {
        if let Some(callers) = self.next_sweep.take_if(|_| self.collector.is_idle())
            && let Some(kept) = self.store.sweep(epoch)
        {
            self.collector.start(kept);
            self.sweeping = callers;
        }
    }

    /// Waits for the end of the running sweep. Returns whether it has succeeded. Cancel safe.
    async fn swept(opened: &mut Option<Self>) -> bool {
        let Some(this) = opened.as_mut().filter(|it| !it.collector.is_idle()) else {
            return pending().await;
        };
        this.collector.idle().await
    }
}

impl Drop for Opened {
    /// Releases the store's file locks and threads.
    fn drop(&mut self) {
        let store = self.store.store().clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { store.shutdown().await });
        }
    }
}

impl Writer {
    pub(super) fn new(
        (location, disk): (BlobStore, Arc<Disk>),
        jobs: mpsc::Receiver<Job>,
        (stage, count): (watch::Sender<Stage>, watch::Sender<u64>),
        epoch: Instant,
    ) -> Self {
        Self {
            location,
            disk,
            jobs,
            stage,
            count,
            epoch,
            defer: None,
            opened: None,
            failed_attempt: None,
            orphans: BTreeSet::new(),
            last_tick: epoch,
        }
    }

    pub(super) async fn run(mut self) {
        match self.exists_on_disk().await {
            true => drop(self.open().await),
            false => drop(self.stage.send_replace(Stage::Empty)),
        }
        while let Some(job) = self.next().await {
            match job {
                Job::Open(asked, done) => drop(done.send(self.ensure_open(asked).await.map(drop))),
                Job::Change(command, reply) => {
                    let opened = self.ensure_open(Instant::now()).await;
                    let batch = self.batch((command, reply));
                    match opened {
                        Ok(open_store) => self.change_all(&open_store, batch).await,
                        Err(error) => batch.into_iter().for_each(|it| drop(it.1.send(Err(error)))),
                    }
                }
                Job::Check => drop(self.commit().await),
                Job::Sweep(done) => {
                    let _ = self.commit().await;
                    if let Some(opened) = &mut self.opened {
                        opened.want_sweep(Some(done));
                    }
                }
                Job::Close(done) => {
                    self.stage.send_replace(Stage::Closed);
                    if let Some(opened) = &self.opened
                        && let Err(error) = opened.store.store().shutdown().await
                    {
                        error!(%error, "cannot close the blob store");
                    }
                    let _ = done.send(());
                    return;
                }
            }
        }
    }

    /// Returns the next job, and maintains the store meanwhile.
    async fn next(&mut self) -> Option<Job> {
        while self.defer.is_none() {
            if let Some(opened) = &mut self.opened {
                opened.sweep(self.epoch);
            }
            let has_fault = self.failed_attempt.is_some() || self.disk.last_refusal().is_some();
            let tick = self.last_tick + if has_fault { RETRY_INTERVAL } else { SWEEP_INTERVAL };
            let has_work = has_fault || self.opened.is_some();
            tokio::select! {
                job = self.jobs.recv() => return job,
                has_succeeded = Opened::swept(&mut self.opened) => match &mut self.opened {
                    Some(opened) if has_succeeded => {
                        opened.store.end_sweep().await;
                        opened.sweeping.clear();
                    }
                    _ => drop(self.recover("garbage collection failed".into()).await),
                },
                () = sleep_until(tick.into()), if has_work => self.tick().await,
            }
        }
        self.defer.take()
    }

    async fn tick(&mut self) {
        self.disk.measure().await;
        if self.disk.has_fault() {
            let _ = self.disk.probe().await;
        }
        if self.failed_attempt.is_some() {
            let _ = self.open().await;
        }
        let _ = self.commit().await;
        self.opened.iter_mut().for_each(|it| it.want_sweep(None));
        self.last_tick = Instant::now();
    }

    /// Returns whether the store may exist. One that cannot be inspected must not count as empty.
    async fn exists_on_disk(&self) -> bool {
        let BlobStore::Disk(dir) = &self.location else { return false };
        in_dir(dir, |dir| dir.join(DATABASE).try_exists()).await.unwrap_or(true)
    }

    /// Opens the store, unless an attempt since the time `asked` has failed.
    async fn ensure_open(&mut self, asked: Instant) -> Result<Arc<OpenStore>, StoreError> {
        match (&self.opened, self.failed_attempt) {
            (Some(opened), _) => return Ok(opened.store.clone()),
            (None, Some(attempt)) if attempt.started >= asked => return Err(attempt.error),
            (None, Some(attempt)) => sleep_until((attempt.ended + MIN_RETRY_INTERVAL).into()).await,
            (None, None) => self.disk.check_upload(None).await?,
        }
        self.open().await
    }

    /// Opens the store and publishes it to readers.
    async fn open(&mut self) -> Result<Arc<OpenStore>, StoreError> {
        let (started, before) = (Instant::now(), self.failed_attempt.take());
        match self.try_open().await {
            Ok(opened) => {
                let open_store = self.opened.insert(opened).store.clone();
                open_store.remove_orphans(std::mem::take(&mut self.orphans)).await;
                if self.disk.has_fault() {
                    let _ = self.disk.probe().await;
                }
                self.count.send_replace(open_store.index().n_blobs());
                self.stage.send_replace(Stage::Open(open_store.clone()));
                Ok(open_store)
            }
            Err(fault) => {
                let error = self.why_not_open().await;
                if before.is_none_or(|before| before.error != error) {
                    error!(event = "blobs_failed", error = %fault, "cannot open the blob store; retrying");
                }
                self.failed_attempt = Some(Attempt { started, ended: Instant::now(), error });
                self.stage.send_replace(Stage::Failed(error));
                Err(error)
            }
        }
    }

    async fn why_not_open(&self) -> StoreError {
        match (self.disk.diagnose().await, &self.location) {
            (StoreError::Failed, BlobStore::Disk(dir)) => {
                let open = |dir: &Path| {
                    File::options().read(true).write(true).open(dir.join(DATABASE)).map(drop)
                };
                let database = in_dir(dir, open).await;
                database.map_or_else(|error| StoreError::Io(error.kind()), |()| StoreError::Failed)
            }
            (error, _) => error,
        }
    }

    async fn try_open(&self) -> Result<Opened, Fault> {
        let (open_store, collector) = match &self.location {
            BlobStore::Memory => {
                let (collector, gc) = Collector::new();
                let store = MemStore::new_with_opts(mem::Options { gc_config: Some(gc) });
                (OpenStore::load(store.into(), None, self.epoch).await?, collector)
            }
            BlobStore::Disk(dir) => {
                let opened = self.open_dir(dir).await;
                opened.map_err(|error| format!("{}: {error:#}", dir.display()))?
            }
        };
        let (n_blobs, n_names) = (open_store.index().n_blobs(), open_store.index().n_names());
        info!(event = "blobs_open", n_blobs, n_names, "opened the blob store");
        let store = Arc::new(open_store);
        Ok(Opened { store, collector, next_sweep: None, sweeping: Vec::new() })
    }

    async fn open_dir(&self, dir: &Path) -> Result<(OpenStore, Collector), Fault> {
        let prepare = |dir: &Path| {
            let is_new = !dir.join(DATABASE).exists();
            make_dir(dir)?;
            remove_incomplete_store(dir).map(|()| is_new)
        };
        let is_new = in_dir(dir, prepare).await?;
        let (mut collector, gc) = Collector::new();
        let mut open_store = self.load(dir, gc).await?;
        if let Some(kept) = open_store.intact_blobs_if_damaged() {
            open_store.store().shutdown().await?;
            keep_only(dir, kept).await?;
            let (second, gc) = Collector::new();
            (open_store, collector) = (self.load(dir, gc).await?, second);
        }
        if is_new {
            in_dir(dir, |dir| [dir].into_iter().chain(dir.parent()).try_for_each(sync_dir)).await?;
        }
        Ok((open_store, collector))
    }

    async fn load(&self, dir: &Path, gc: GcConfig) -> Result<OpenStore, Fault> {
        let options = Options { gc: Some(gc), ..Options::new(dir) };
        let store: Store = FsStore::load_with_opts(dir.join(DATABASE), options).await?.into();
        let loaded = OpenStore::load(store.clone(), Some(BlobFiles::new(dir)), self.epoch).await;
        if loaded.is_err() {
            let _ = store.shutdown().await;
        }
        loaded
    }

    /// Syncs the database, and recovers if that fails.
    async fn commit(&mut self) -> Result<(), StoreError> {
        let Some(opened) = &self.opened else { return Ok(()) };
        let len = self.disk.uncommitted();
        let synced = opened.store.sync().await;
        self.disk.committed(len);
        match synced {
            Ok(()) => Ok(()),
            Err(fault) => Err(self.recover(fault).await),
        }
    }

    /// Replaces a store whose database has failed, and returns the cause. Readers wait meanwhile.
    async fn recover(&mut self, fault: Fault) -> StoreError {
        self.stage.send_replace(Stage::Opening);
        let cause = self.disk.diagnose().await;
        error!(event = "blobs_failed", error = %fault, %cause, "reopening the blob store");
        let failed = self.opened.take();
        if let Some(failed) = &failed {
            failed.store.abandon(cause).await;
            self.orphans.extend(failed.store.index().unnamed());
        }
        let _ = self.open().await;
        cause
    }

    /// Collects `first` and the queued changes into a batch, which is synced once.
    fn batch(&mut self, first: (NameCommand, Reply)) -> Vec<(NameCommand, Reply)> {
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH {
            match self.jobs.try_recv() {
                Ok(Job::Change(command, reply)) => batch.push((command, reply)),
                // The batch's sync checks the database too.
                Ok(Job::Check) => {}
                Ok(other) => {
                    self.defer = Some(other);
                    break;
                }
                Err(_) => break,
            }
        }
        batch
    }

    async fn change_all(&mut self, open_store: &OpenStore, commands: Vec<(NameCommand, Reply)>) {
        // Sync the blobs first, so that no durable name points at a missing blob.
        let put = commands.iter().filter_map(|(command, _)| match command {
            NameCommand::Put { hash, .. } => Some(*hash),
            NameCommand::Change(_) => None,
        });
        let put: Vec<_> = put.collect();
        if let Err(fault) = open_store.sync_blobs(put.clone()).await {
            // A second sync could succeed without writing the data.
            let error = self.failed(fault).await;
            put.into_iter().for_each(|hash| self.discard(open_store, hash));
            commands.into_iter().for_each(|(_, reply)| drop(reply.send(Err(error))));
            return;
        }
        let (mut changed, mut failed) = (Vec::new(), Vec::new());
        for (command, reply) in commands {
            match self.change(open_store, command).await {
                Ok(Ok(applied)) => changed.push((applied, reply)),
                Ok(Err(refusal)) => drop(reply.send(Err(refusal))),
                Err(fault) => failed.push((fault, reply)),
            }
        }
        let committed = self.commit().await;
        if committed.is_ok() {
            let now = open_store.index().n_blobs();
            self.count.send_if_modified(|count| std::mem::replace(count, now) != now);
        }
        for (applied, reply) in changed {
            let _ = reply.send(committed.map(|()| applied.reply));
        }
        for (fault, reply) in failed {
            let error = match committed {
                Ok(()) => self.failed(fault).await,
                Err(cause) => cause,
            };
            let _ = reply.send(Err(error));
        }
    }

    /// Applies a change to the index and the store, without syncing it. The inner error is a refusal.
    async fn change(
        &mut self,
        open_store: &OpenStore,
        command: NameCommand,
    ) -> Result<Result<Applied, StoreError>, Fault> {
        let change = match command {
            NameCommand::Put { name, hash, mode, if_taken } => {
                let Some(size) = open_store.size_of(&hash).await? else {
                    return Ok(Err(StoreError::NoBlob));
                };
                if !open_store.is_whole(&hash, size).await? {
                    self.discard(open_store, hash);
                    return Ok(Err(StoreError::NoBlob));
                }
                Change::Put { name, hash, size, mode, if_taken }
            }
            NameCommand::Change(change) => change,
        };
        let room = match needs_space(open_store, &change) {
            true => self.disk.check_completion(0).await,
            false => Ok(()),
        };
        let applied =
            room.and_then(|()| open_store.index_mut().change(change).map_err(StoreError::Refused));
        let Ok(applied) = applied else { return Ok(applied) };
        if let Err(fault) = open_store.write(&applied).await {
            open_store.index_mut().undo(applied);
            return Err(fault);
        }
        Ok(Ok(applied))
    }

    fn discard(&mut self, open_store: &OpenStore, hash: BlobHash) {
        open_store.discard(hash);
        self.opened.iter_mut().for_each(|it| it.want_sweep(None));
    }

    async fn failed(&self, fault: Fault) -> StoreError {
        error!(error = %fault, "blob store operation failed");
        self.disk.diagnose().await
    }
}

/// Returns `false` for a removal, which makes room, and for a `Put` without effect.
fn needs_space(open_store: &OpenStore, change: &Change) -> bool {
    match change {
        Change::Delete { .. } => false,
        Change::Put { name, hash, mode, .. } => {
            let index = open_store.index();
            index.get(&BlobKey::Name(name.clone())).is_none_or(|it| it.hash != *hash)
                || mode.is_some_and(|mode| mode != index.mode(name))
        }
        Change::Rename { .. } | Change::Copy { .. } => true,
    }
}

/// Applies `operation` to `dir` on another thread.
async fn in_dir<T: Send + 'static>(
    dir: &Path,
    operation: fn(&Path) -> io::Result<T>,
) -> io::Result<T> {
    let dir = dir.to_owned();
    spawn_blocking(move || operation(&dir)).await?
}

/// Creates the store's directory with mode 0700, like the data directory.
fn make_dir(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}
