//! The task that opens the blob store, applies all name changes, and closes it.

use std::{collections::HashSet, io, path::Path, sync::Arc, time::Duration, time::Instant};

use id_proto::{BlobHash, BlobName, FileMode, IfTaken, NameChange};
use iroh_blobs::{
    Hash,
    api::Store,
    store::{
        GcConfig, ProtectCb, ProtectOutcome,
        fs::{FsStore, options::Options},
        mem::{self, MemStore},
    },
};
use tokio::sync::{mpsc, oneshot, watch};
use tracing::{error, info};

use super::{
    BlobStore, Stage, StoreError,
    name_index::{Applied, Change},
    open_store::{BlobFiles, DATABASE, Fault, OpenStore, keep_only, remove_incomplete_store},
};
use crate::store::data_dir::sync_dir;

/// Interval of garbage collection. Origin: a guess; nothing waits for it.
const SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of changes per disk sync. Origin: a full queue, and as many arriving meanwhile.
const MAX_BATCH: usize = 128;

/// A request to the writer.
#[derive(Debug)]
pub(super) enum Job {
    /// Opens the store if it is not open.
    Open(oneshot::Sender<()>),
    /// Changes names.
    Change(NameCommand, Reply),
    /// Requests the blobs that the next sweep must protect.
    Sweep(oneshot::Sender<Option<Vec<BlobHash>>>),
    /// Closes the store.
    Close(oneshot::Sender<()>),
}

type Reply = oneshot::Sender<Result<NameChange, StoreError>>;

/// A requested name change.
#[derive(Debug)]
pub(super) enum NameCommand {
    /// Points `name` at a blob, if the store has it.
    Put { name: BlobName, hash: BlobHash, mode: Option<FileMode>, if_taken: IfTaken },
    /// Any other change.
    Change(Change),
}

/// The state of the writer task.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) location: BlobStore,
    pub(super) jobs: mpsc::Receiver<Job>,
    /// The sender for sweep requests. Weak, so that the task ends with its last handle.
    pub(super) gc_jobs: mpsc::WeakSender<Job>,
    pub(super) stage: watch::Sender<Stage>,
    pub(super) count: watch::Sender<u64>,
    pub(super) epoch: Instant,
    /// A job that was received while collecting a batch.
    pub(super) defer: Option<Job>,
}

/// A guard that shuts the store down in the background when dropped.
#[derive(Debug)]
struct Opened(Arc<OpenStore>);

impl Drop for Opened {
    /// Releases the store's file locks and threads.
    fn drop(&mut self) {
        let store = self.0.store().clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { store.shutdown().await });
        }
    }
}

impl Writer {
    pub(super) async fn run(mut self) {
        let mut opened = match self.exists_on_disk() {
            true => self.open().await,
            false => None,
        };
        if opened.is_none() && matches!(*self.stage.borrow(), Stage::Opening) {
            self.stage.send_replace(Stage::Empty);
        }
        while let Some(job) = self.next().await {
            match job {
                Job::Open(done) => {
                    self.ensure_open(&mut opened).await;
                    let _ = done.send(());
                }
                Job::Change(command, reply) => {
                    self.ensure_open(&mut opened).await;
                    let batch = self.batch((command, reply));
                    match &opened {
                        Some(Opened(open_store)) => self.change_all(open_store, batch).await,
                        None => batch.into_iter().for_each(|(_, reply)| {
                            let _ = reply.send(Err(StoreError::Failed));
                        }),
                    }
                }
                Job::Sweep(reply) => {
                    let kept =
                        opened.as_ref().and_then(|Opened(open_store)| open_store.sweep(self.epoch));
                    let _ = reply.send(kept);
                }
                Job::Close(done) => {
                    self.stage.send_replace(Stage::Closed);
                    if let Some(Opened(open_store)) = &opened
                        && let Err(error) = open_store.store().shutdown().await
                    {
                        error!(%error, "cannot close the blob store");
                    }
                    let _ = done.send(());
                    return;
                }
            }
        }
    }

    async fn next(&mut self) -> Option<Job> {
        match self.defer.take() {
            Some(job) => Some(job),
            None => self.jobs.recv().await,
        }
    }

    /// Returns whether the store may exist. One that cannot be inspected must not count as empty.
    fn exists_on_disk(&self) -> bool {
        let may_exist = |dir: &Path| dir.join(DATABASE).try_exists().unwrap_or(true);
        matches!(&self.location, BlobStore::Disk(dir) if may_exist(dir))
    }

    async fn ensure_open(&self, opened: &mut Option<Opened>) {
        if opened.is_none() {
            *opened = self.open().await;
        }
    }

    /// Opens the store and publishes it to readers.
    async fn open(&self) -> Option<Opened> {
        match self.try_open().await {
            Ok(open_store) => {
                self.count.send_replace(open_store.index().n_blobs());
                self.stage.send_replace(Stage::Open(open_store.clone()));
                Some(Opened(open_store))
            }
            Err(error) => {
                error!(%error, "cannot open the blob store");
                self.stage.send_replace(Stage::Closed);
                None
            }
        }
    }

    async fn try_open(&self) -> Result<Arc<OpenStore>, Fault> {
        let open_store = match &self.location {
            BlobStore::Memory => {
                let options = mem::Options { gc_config: Some(self.gc_config()) };
                OpenStore::load(MemStore::new_with_opts(options).into(), None, self.epoch).await?
            }
            BlobStore::Disk(dir) => {
                let opened = self.open_dir(dir).await;
                opened.map_err(|error| format!("{}: {error:#}", dir.display()))?
            }
        };
        let (n_blobs, n_names) = (open_store.index().n_blobs(), open_store.index().n_names());
        info!(event = "blobs_open", n_blobs, n_names, "opened the blob store");
        Ok(Arc::new(open_store))
    }

    async fn open_dir(&self, dir: &Path) -> Result<OpenStore, Fault> {
        let is_new = !dir.join(DATABASE).exists();
        make_dir(dir)?;
        remove_incomplete_store(dir)?;
        let files = BlobFiles::new(dir);
        let mut open_store = self.load(dir, &files).await?;
        if let Some(kept) = open_store.intact_blobs_if_damaged() {
            open_store.store().shutdown().await?;
            keep_only(dir, kept).await?;
            open_store = self.load(dir, &files).await?;
        }
        if is_new {
            sync_dir(dir)?;
            dir.parent().map_or(Ok(()), sync_dir)?;
        }
        Ok(open_store)
    }

    async fn load(&self, dir: &Path, files: &BlobFiles) -> Result<OpenStore, Fault> {
        let options = Options { gc: Some(self.gc_config()), ..Options::new(dir) };
        let store: Store = FsStore::load_with_opts(dir.join(DATABASE), options).await?.into();
        let loaded = OpenStore::load(store.clone(), Some(files.clone()), self.epoch).await;
        if loaded.is_err() {
            let _ = store.shutdown().await;
        }
        loaded
    }

    /// Returns a GC configuration that consults the writer before each sweep. With a memory store,
    /// iroh-blobs' GC task outlives the store, but then only sleeps.
    fn gc_config(&self) -> GcConfig {
        let gc_jobs = self.gc_jobs.clone();
        let protect: ProtectCb = Arc::new(move |kept: &mut HashSet<Hash>| {
            let gc_jobs = gc_jobs.clone();
            Box::pin(async move {
                let Some(jobs) = gc_jobs.upgrade() else { return ProtectOutcome::Abort };
                let (reply, response) = oneshot::channel();
                if jobs.send(Job::Sweep(reply)).await.is_err() {
                    return ProtectOutcome::Abort;
                }
                drop(jobs);
                match response.await {
                    Ok(Some(to_keep)) => {
                        kept.extend(to_keep.into_iter().map(|hash| Hash::from(hash.0)));
                        ProtectOutcome::Continue
                    }
                    _ => ProtectOutcome::Abort,
                }
            })
        });
        GcConfig { interval: SWEEP_INTERVAL, add_protected: Some(protect) }
    }

    /// Collects `first` and the queued changes into a batch, which is synced once.
    fn batch(&mut self, first: (NameCommand, Reply)) -> Vec<(NameCommand, Reply)> {
        let mut batch = vec![first];
        while batch.len() < MAX_BATCH {
            match self.jobs.try_recv() {
                Ok(Job::Change(command, reply)) => batch.push((command, reply)),
                Ok(other) => {
                    self.defer = Some(other);
                    break;
                }
                Err(_) => break,
            }
        }
        batch
    }

    async fn change_all(&self, open_store: &OpenStore, commands: Vec<(NameCommand, Reply)>) {
        // Sync the blobs first, so that no durable name points at a missing blob.
        let put = commands.iter().filter_map(|(command, _)| match command {
            NameCommand::Put { hash, .. } => Some(*hash),
            NameCommand::Change(_) => None,
        });
        if let Err(error) = open_store.sync_blobs(put.collect()).await.map_err(failed) {
            commands.into_iter().for_each(|(_, reply)| drop(reply.send(Err(error))));
            return;
        }
        let mut changed = Vec::new();
        for (command, reply) in commands {
            match change(open_store, command).await {
                Ok(applied) => changed.push((applied, reply)),
                Err(error) => drop(reply.send(Err(error))),
            }
        }
        let synced = open_store.sync().await.map_err(failed);
        self.count.send_if_modified(|count| {
            let now = open_store.index().n_blobs();
            std::mem::replace(count, now) != now
        });
        for (applied, reply) in changed {
            let _ = reply.send(synced.map(|()| applied.reply));
        }
    }
}

/// Applies a change to the index and the store, without syncing it.
async fn change(open_store: &OpenStore, command: NameCommand) -> Result<Applied, StoreError> {
    let change = match command {
        NameCommand::Put { name, hash, mode, if_taken } => {
            let size = open_store.size_of(&hash).await.map_err(failed)?;
            let size = size.ok_or(StoreError::NoBlob)?;
            Change::Put { name, hash, size, mode, if_taken }
        }
        NameCommand::Change(change) => change,
    };
    let applied = open_store.index_mut().change(change).map_err(StoreError::Refused)?;
    if let Err(fault) = open_store.write(&applied).await {
        open_store.index_mut().undo(applied);
        return Err(failed(fault));
    }
    Ok(applied)
}

fn failed(fault: Fault) -> StoreError {
    error!(error = %fault, "blob store operation failed");
    StoreError::Failed
}

/// Creates the store's directory with mode 0700, like the data directory.
fn make_dir(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}
