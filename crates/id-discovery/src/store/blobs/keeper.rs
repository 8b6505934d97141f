//! The one task that opens a store, changes names and closes it.

use std::{collections::HashSet, io, path::Path, sync::Arc, time::Duration, time::Instant};

use id_proto::{BlobHash, BlobName, IfTaken, NameChange};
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
    holdings::{Change, Made},
    open_store::{BlobFiles, DATABASE, Fault, OpenStore, keep_only, remove_unmade_store},
};
use crate::store::data_dir::sync_dir;

/// How often blobs without a name are removed. Origin: a guess; nobody waits for it.
const SWEEP_GAP: Duration = Duration::from_secs(60);
/// Most changes that are brought to disk together. Origin: as many as wait, and as come meanwhile.
const MAX_AT_ONCE: usize = 128;

/// What the keeper is asked for.
#[derive(Debug)]
pub(super) enum Job {
    /// Open the store, if it isn't.
    Open(oneshot::Sender<()>),
    /// Change names.
    Change(NameCommand, Answer),
    /// A sweep is about to begin: what must it keep?
    Sweep(oneshot::Sender<Option<Vec<BlobHash>>>),
    /// Close the store.
    Close(oneshot::Sender<()>),
}

type Answer = oneshot::Sender<Result<NameChange, StoreError>>;

/// A change that is wished for.
#[derive(Debug)]
pub(super) enum NameCommand {
    /// Let `name` lead to a blob, if that is there.
    Put { name: BlobName, hash: BlobHash, if_taken: IfTaken },
    /// Anything else.
    Change(Change),
}

/// What a keeper works with.
#[derive(Debug)]
pub(super) struct Keeper {
    pub(super) place: BlobStore,
    pub(super) jobs: mpsc::Receiver<Job>,
    /// How sweeps ask us. Weak, or we would never end.
    pub(super) asker: mpsc::WeakSender<Job>,
    pub(super) stage: watch::Sender<Stage>,
    pub(super) count: watch::Sender<u64>,
    pub(super) epoch: Instant,
    /// A job that came while others were gathered.
    pub(super) defer: Option<Job>,
}

/// An open store that is closed when this is dropped, though not at once.
#[derive(Debug)]
struct Opened(Arc<OpenStore>);

impl Drop for Opened {
    /// It would keep its files locked, and its threads alive.
    fn drop(&mut self) {
        let store = self.0.store().clone();
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move { store.shutdown().await });
        }
    }
}

impl Keeper {
    pub(super) async fn run(mut self) {
        let mut opened = match self.is_something_there() {
            true => self.open().await,
            false => None,
        };
        if opened.is_none() && matches!(*self.stage.borrow(), Stage::Opening) {
            self.stage.send_replace(Stage::Empty);
        }
        while let Some(job) = self.next().await {
            match job {
                Job::Open(done) => {
                    self.make_open(&mut opened).await;
                    let _ = done.send(());
                }
                Job::Change(wish, answer) => {
                    self.make_open(&mut opened).await;
                    let waiting = self.waiting((wish, answer));
                    match &opened {
                        Some(Opened(open_store)) => self.change_all(open_store, waiting).await,
                        None => waiting.into_iter().for_each(|(_, answer)| {
                            let _ = answer.send(Err(StoreError::Failed));
                        }),
                    }
                }
                Job::Sweep(answer) => {
                    let kept =
                        opened.as_ref().and_then(|Opened(open_store)| open_store.sweep(self.epoch));
                    let _ = answer.send(kept);
                }
                Job::Close(done) => {
                    self.stage.send_replace(Stage::Closed);
                    if let Some(Opened(open_store)) = &opened
                        && let Err(error) = open_store.store().shutdown().await
                    {
                        error!(%error, "the store of blobs doesn't close");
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

    fn is_something_there(&self) -> bool {
        matches!(&self.place, BlobStore::Disk(dir) if dir.join(DATABASE).exists())
    }

    async fn make_open(&self, opened: &mut Option<Opened>) {
        if opened.is_none() {
            *opened = self.open().await;
        }
    }

    /// Opens the store, and shows it to readers.
    async fn open(&self) -> Option<Opened> {
        match self.try_open().await {
            Ok(open_store) => {
                self.count.send_replace(open_store.holdings().n_blobs());
                self.stage.send_replace(Stage::Open(open_store.clone()));
                Some(Opened(open_store))
            }
            Err(error) => {
                error!(%error, "the store of blobs can't be opened");
                self.stage.send_replace(Stage::Closed);
                None
            }
        }
    }

    async fn try_open(&self) -> Result<Arc<OpenStore>, Fault> {
        let open_store = match &self.place {
            BlobStore::Memory => {
                let options = mem::Options { gc_config: Some(self.sweeps()) };
                OpenStore::load(MemStore::new_with_opts(options).into(), None, self.epoch).await?
            }
            BlobStore::Disk(dir) => {
                let opened = self.open_dir(dir).await;
                opened.map_err(|error| format!("{}: {error:#}", dir.display()))?
            }
        };
        let (n_blobs, n_names) = (open_store.holdings().n_blobs(), open_store.holdings().n_names());
        info!(event = "blobs_open", n_blobs, n_names, "the store of blobs is open");
        Ok(Arc::new(open_store))
    }

    async fn open_dir(&self, dir: &Path) -> Result<OpenStore, Fault> {
        let is_new = !dir.join(DATABASE).exists();
        make_dir(dir)?;
        remove_unmade_store(dir)?;
        let files = BlobFiles::new(dir);
        let mut open_store = self.load(dir, &files).await?;
        if let Some(kept) = open_store.kept_without_lost() {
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
        let options = Options { gc: Some(self.sweeps()), ..Options::new(dir) };
        let store: Store = FsStore::load_with_opts(dir.join(DATABASE), options).await?.into();
        let loaded = OpenStore::load(store.clone(), Some(files.clone()), self.epoch).await;
        if loaded.is_err() {
            let _ = store.shutdown().await;
        }
        loaded
    }

    /// Has iroh-blobs ask us before each sweep. In memory, it asks for ever, also when the store is
    /// closed: its task then only sleeps.
    fn sweeps(&self) -> GcConfig {
        let asker = self.asker.clone();
        let ask: ProtectCb = Arc::new(move |kept: &mut HashSet<Hash>| {
            let asker = asker.clone();
            Box::pin(async move {
                let Some(jobs) = asker.upgrade() else { return ProtectOutcome::Abort };
                let (answer, answered) = oneshot::channel();
                if jobs.send(Job::Sweep(answer)).await.is_err() {
                    return ProtectOutcome::Abort;
                }
                drop(jobs);
                match answered.await {
                    Ok(Some(to_keep)) => {
                        kept.extend(to_keep.into_iter().map(|hash| Hash::from(hash.0)));
                        ProtectOutcome::Continue
                    }
                    _ => ProtectOutcome::Abort,
                }
            })
        });
        GcConfig { interval: SWEEP_GAP, add_protected: Some(ask) }
    }

    /// All changes that wait, the first one first: they are brought to disk together.
    fn waiting(&mut self, first: (NameCommand, Answer)) -> Vec<(NameCommand, Answer)> {
        let mut waiting = vec![first];
        while waiting.len() < MAX_AT_ONCE {
            match self.jobs.try_recv() {
                Ok(Job::Change(wish, answer)) => waiting.push((wish, answer)),
                Ok(other) => {
                    self.defer = Some(other);
                    break;
                }
                Err(_) => break,
            }
        }
        waiting
    }

    async fn change_all(&self, open_store: &OpenStore, wishes: Vec<(NameCommand, Answer)>) {
        // A name is on disk only if its blob is.
        let put = wishes.iter().filter_map(|(wish, _)| match wish {
            NameCommand::Put { hash, .. } => Some(*hash),
            NameCommand::Change(_) => None,
        });
        if let Err(error) = open_store.sync_blobs(put.collect()).await.map_err(failed) {
            wishes.into_iter().for_each(|(_, answer)| drop(answer.send(Err(error))));
            return;
        }
        let mut changed = Vec::new();
        for (wish, answer) in wishes {
            match change(open_store, wish).await {
                Ok(made) => changed.push((made, answer)),
                Err(error) => drop(answer.send(Err(error))),
            }
        }
        let synced = open_store.sync().await.map_err(failed);
        self.count.send_if_modified(|count| {
            let now = open_store.holdings().n_blobs();
            std::mem::replace(count, now) != now
        });
        for (made, answer) in changed {
            let _ = answer.send(synced.map(|()| made.answer));
        }
    }
}

/// Makes a change in memory and in the store, but not yet on disk.
async fn change(open_store: &OpenStore, wish: NameCommand) -> Result<Made, StoreError> {
    let change = match wish {
        NameCommand::Put { name, hash, if_taken } => {
            let size = open_store.size_of(&hash).await.map_err(failed)?;
            let size = size.ok_or(StoreError::NoBlob)?;
            Change::Put { name, hash, size, if_taken }
        }
        NameCommand::Change(change) => change,
    };
    let made = open_store.holdings_mut().change(change).map_err(StoreError::Refused)?;
    if let Err(fault) = open_store.write(&made.edit).await {
        open_store.holdings_mut().take_back(made);
        return Err(failed(fault));
    }
    Ok(made)
}

fn failed(fault: Fault) -> StoreError {
    error!(error = %fault, "the store of blobs failed");
    StoreError::Failed
}

/// As nobody but us may read the data directory, nobody but us may read this.
fn make_dir(dir: &Path) -> io::Result<()> {
    let mut builder = std::fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(dir)
}
