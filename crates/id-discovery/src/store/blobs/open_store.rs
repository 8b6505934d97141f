//! An open store: iroh-blobs' own, and what we know of it.

use std::{
    collections::{BTreeMap, HashSet},
    fmt,
    fs::{self, File},
    future::pending,
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::Duration,
    time::Instant,
};

use super::{
    StoreError,
    holdings::{Edit, Holdings, NotNow},
};
use crate::store::data_dir::{lock, sync_dir};
use futures::{StreamExt, TryStreamExt, stream};
use id_proto::{BlobHash, BlobKey, BlobName, NamedBlob};
use iroh_blobs::{
    Hash, HashAndFormat,
    api::{Store, TempTag, blobs::BlobStatus, tags::TagInfo},
    store::{
        GcConfig, IROH_BLOCK_SIZE, ProtectCb, ProtectOutcome,
        fs::{FsStore, options::Options},
    },
};
use tokio::{
    sync::{Notify, watch},
    task::spawn_blocking,
};
use tracing::warn;

/// How many blobs are looked at at once when a store is opened. Origin: a guess; the store answers one
/// after the other, without a pause.
const LOOKED_AT_ONCE: usize = 256;

/// An open store.
pub(crate) struct OpenStore {
    store: Store,
    /// None in memory.
    files: Option<BlobFiles>,
    kept: Option<Arc<HashSet<Hash>>>,
    holdings: RwLock<Holdings>,
    /// Keeps what was sent until it has a name: a sweep lists these after the moment from which on it
    /// spares what is written.
    held: Mutex<BTreeMap<BlobHash, TempTag>>,
    arrivals: Notify,
}

/// Somebody sends a blob, until this is dropped.
#[derive(Debug)]
pub(crate) struct Arrival {
    open_store: Arc<OpenStore>,
    hash: BlobHash,
    epoch: Instant,
}

/// Why a store can't be used; said in the log, to nobody else.
pub(super) type Fault = Box<dyn std::error::Error + Send + Sync>;

impl OpenStore {
    /// What is in `store`. A name that leads to a blob that isn't whole is forgotten: it was never
    /// answered, or somebody has meddled with the files.
    pub(super) async fn load(
        store: Store,
        files: Option<BlobFiles>,
        epoch: Instant,
    ) -> Result<Self, Fault> {
        let tags: Vec<TagInfo> = store.tags().list().await?.try_collect().await?;
        let blobs = store.blobs().clone();
        let look = |tag: TagInfo| {
            let blobs = blobs.clone();
            async move { blobs.status(tag.hash).await.map(|status| (tag, status)) }
        };
        let mut looked_at = stream::iter(tags).map(look).buffered(LOOKED_AT_ONCE);
        let is_whole = |hash: &Hash, size| files.as_ref().is_none_or(|it| it.are_whole(hash, size));
        let (mut names, mut dangling) = (Vec::new(), Vec::new());
        while let Some((tag, status)) = looked_at.try_next().await? {
            match (name_of(&tag), status) {
                (Some(name), BlobStatus::Complete { size }) if is_whole(&tag.hash, size) => {
                    names.push(NamedBlob { name, hash: BlobHash(tag.hash.into()), size });
                }
                _ => dangling.push(tag),
            }
        }
        drop(looked_at);
        for tag in dangling {
            warn!(name = %tag.name, blob = %tag.hash, "a name leads to nothing, forgetting it");
            store.tags().delete(&tag.name.0).await?;
        }
        let named: HashSet<Hash> = names.iter().map(|blob| Hash::from(blob.hash.0)).collect();
        let (mut others, mut n_lost) = (Vec::new(), 0);
        let mut listed = std::pin::pin!(store.blobs().list().stream().await?);
        while let Some(hash) = listed.try_next().await? {
            if named.contains(&hash) {
                continue;
            }
            match store.blobs().status(hash).await? {
                BlobStatus::Complete { size } if !is_whole(&hash, size) => n_lost += 1,
                _ => others.push(hash),
            }
        }
        let kept = || Arc::new(named.into_iter().chain(others.iter().copied()).collect());
        let kept = (n_lost > 0).then(kept);
        let others = others.into_iter().map(|hash| BlobHash(hash.into()));
        let holdings = Holdings::load(names, others, epoch.elapsed());
        Ok(Self {
            store,
            files,
            kept,
            holdings: RwLock::new(holdings),
            held: Mutex::default(),
            arrivals: Notify::new(),
        })
    }

    /// All blobs but those whose files are cut short, if there are such. The store takes them for whole, so they can't be sent
    /// again before it has forgotten them.
    pub(super) fn kept_without_lost(&self) -> Option<Arc<HashSet<Hash>>> {
        self.kept.clone()
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn holdings(&self) -> RwLockReadGuard<'_, Holdings> {
        self.holdings.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn holdings_mut(&self) -> RwLockWriteGuard<'_, Holdings> {
        self.holdings.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<BlobHash, TempTag>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The size of a blob, if all of it is there.
    pub(super) async fn size_of(&self, hash: &BlobHash) -> Result<Option<u64>, Fault> {
        Ok(match self.store.blobs().status(Hash::from(hash.0)).await? {
            BlobStatus::Complete { size } => Some(size),
            BlobStatus::Partial { .. } => None,
            BlobStatus::NotFound => {
                self.holdings_mut().gone(hash);
                None
            }
        })
    }

    /// Does to the store's names what was done in memory. On disk only after [`OpenStore::sync`].
    pub(super) async fn write(&self, edit: &Edit) -> Result<(), Fault> {
        let tags = self.store.tags();
        match edit {
            Edit::Nothing => {}
            Edit::Set { name, hash } => tags.set(name.as_str(), raw(hash)).await?,
            Edit::Remove { name } => drop(tags.delete(name.as_str()).await?),
            Edit::Move { from, to } => tags.rename(from.as_str(), to.as_str()).await?,
        }
        Ok(())
    }

    /// Waits until the files of `blobs` are on disk.
    pub(super) async fn sync_blobs(&self, mut blobs: Vec<BlobHash>) -> Result<(), Fault> {
        // Those that have a name are.
        blobs.retain(|hash| self.holdings().get(&BlobKey::Hash(*hash)).is_none());
        let Some(files) = self.files.clone().filter(|_| !blobs.is_empty()) else { return Ok(()) };
        let blobs: Vec<_> = blobs.into_iter().map(|hash| Hash::from(hash.0)).collect();
        Ok(spawn_blocking(move || files.sync(&blobs)).await??)
    }

    /// Waits until all names that were written are on disk.
    pub(super) async fn sync(&self) -> Result<(), Fault> {
        Ok(self.store.sync_db().await?)
    }

    /// What a sweep that is about to begin must keep; `None` if there is nothing to remove.
    pub(super) fn sweep(&self, epoch: Instant) -> Option<Vec<BlobHash>> {
        let mut holdings = self.holdings_mut();
        let kept = holdings.sweep(epoch.elapsed());
        self.held().retain(|hash, _| holdings.is_waiting(hash));
        kept
    }

    /// Begins to take a blob in.
    pub(super) async fn take_in(
        open_store: Arc<Self>,
        hash: BlobHash,
        epoch: Instant,
    ) -> Result<Arrival, StoreError> {
        if open_store.holdings().is_condemned(&hash) {
            // If it is gone already, it may come again.
            open_store.size_of(&hash).await.map_err(|_| StoreError::Failed)?;
        }
        let tag = open_store.store.tags().temp_tag(raw(&hash)).await;
        let tag = tag.map_err(|_| StoreError::Failed)?;
        let taken = open_store.holdings_mut().arrives(hash, epoch.elapsed());
        taken.map_err(|why| match why {
            NotNow::BeingRemoved => StoreError::Refused(super::NameRefusal::BeingRemoved),
            NotNow::TooMany => StoreError::TooMany,
        })?;
        open_store.held().insert(hash, tag);
        Ok(Arrival { open_store, hash, epoch })
    }

    /// Waits until nobody sends the blob. Cancel safe.
    pub(super) async fn arrival_of(&self, hash: &BlobHash) {
        loop {
            let mut arrived = std::pin::pin!(self.arrivals.notified());
            arrived.as_mut().enable();
            if !self.holdings().is_arriving(hash) {
                return;
            }
            arrived.await;
        }
    }
}

impl fmt::Debug for OpenStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenStore").finish_non_exhaustive()
    }
}

impl Arrival {
    pub(crate) fn store(&self) -> Store {
        self.open_store.store.clone()
    }
}

impl Drop for Arrival {
    fn drop(&mut self) {
        self.open_store.holdings_mut().arrived(self.hash, self.epoch.elapsed());
        self.open_store.arrivals.notify_waiters();
    }
}

fn raw(hash: &BlobHash) -> HashAndFormat {
    HashAndFormat::raw(Hash::from(hash.0))
}

fn name_of(tag: &TagInfo) -> Option<BlobName> {
    BlobName::new(std::str::from_utf8(&tag.name.0).ok()?).ok()
}

// What a kill or a power cut leaves of a store on disk.

/// The file that iroh-blobs' store begins with.
pub(super) const DATABASE: &str = "blobs.db";

/// Removes what is left of a store of iroh-blobs' in `dir` if a kill interrupted its making, so that it can be
/// made anew. Any other store is left alone, and so is one that somebody is making just now.
///
/// redb writes the first bytes of its file last, lest anybody take it for whole before it is; a file without them
/// it refuses for ever, although nothing was ever in it.
pub(super) fn remove_unmade_store(dir: &Path) -> io::Result<()> {
    let path = dir.join(DATABASE);
    let mut database = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    // Whoever uses it, or makes it, holds its lock.
    if lock::try_lock(&database).is_err() {
        return Ok(());
    }
    let mut first = [0xff];
    let n_read = database.read(&mut first)?;
    if n_read > 0 && first == [0] {
        fs::remove_file(path)?;
    }
    Ok(())
}

/// Has the store in `dir`, which nobody has open, forget all blobs but `kept`.
///
/// iroh-blobs removes blobs in its sweeps only, and those begin after a time that is fixed when a store is opened.
pub(super) async fn keep_only(dir: &Path, kept: Arc<HashSet<Hash>>) -> Result<(), Fault> {
    let (sweeps, mut n_sweeps) = watch::channel(0);
    let ask: ProtectCb = Arc::new(move |protected: &mut HashSet<Hash>| {
        protected.extend(kept.iter().copied());
        sweeps.send_modify(|n| *n += 1);
        let is_first = *sweeps.borrow() == 1;
        Box::pin(async move { if is_first { ProtectOutcome::Continue } else { pending().await } })
    });
    let gc = GcConfig { interval: Duration::from_millis(1), add_protected: Some(ask) };
    let options = Options { gc: Some(gc), ..Options::new(dir) };
    let store = FsStore::load_with_opts(dir.join(DATABASE), options).await?;
    // The first has ended when the second begins.
    n_sweeps.wait_for(|n| *n > 1).await?;
    Ok(store.shutdown().await?)
}

// The files of blobs that are too long for iroh-blobs' database. It brings that to disk, and leaves these to the system.

/// Where they are, and which there must be.
#[derive(Debug, Clone)]
pub(super) struct BlobFiles(Options);

impl BlobFiles {
    /// Those of the store in `dir`.
    pub(super) fn new(dir: &Path) -> Self {
        Self(Options::new(dir))
    }

    /// Whether the files of a blob have as many bytes as they must. After a power cut a file may end early.
    pub(super) fn are_whole(&self, hash: &Hash, size: u64) -> bool {
        let has = |path: PathBuf, len| fs::metadata(path).is_ok_and(|file| file.len() >= len);
        // The hashes of all groups but one, in pairs.
        let outboard = size.div_ceil(IROH_BLOCK_SIZE.bytes() as u64).saturating_sub(1) * 64;
        (self.0.is_inlined_data(size) || has(self.0.path.data_path(hash), size))
            && (self.0.is_inlined_outboard(outboard)
                || has(self.0.path.outboard_path(hash), outboard))
    }

    /// Waits until those of `blobs` are on disk.
    pub(super) fn sync(&self, blobs: &[Hash]) -> io::Result<()> {
        let paths = &self.0.path;
        let files =
            blobs.iter().flat_map(|hash| [paths.data_path(hash), paths.outboard_path(hash)]);
        let mut n_synced = 0;
        for path in files {
            match File::options().read(true).write(cfg!(windows)).open(path) {
                Ok(file) => file.sync_all()?,
                Err(error) if error.kind() == ErrorKind::NotFound => continue,
                Err(error) => return Err(error),
            }
            n_synced += 1;
        }
        if n_synced > 0 { sync_dir(&paths.data_path) } else { Ok(()) }
    }
}

#[cfg(test)]
mod files_tests {
    use super::*;

    #[test]
    fn blob_is_whole_if_its_files_are_as_long_as_its_size_says() {
        let dir = tempfile::tempdir().unwrap();
        let files = BlobFiles::new(dir.path());
        let (hash, paths) = (Hash::new(b"a"), &files.0.path);
        fs::create_dir(&paths.data_path).unwrap();
        let write = |path: &Path, len| File::create(path).unwrap().set_len(len).unwrap();
        assert!(files.are_whole(&hash, 16 * 1024), "in the database");
        assert!(!files.are_whole(&hash, 16 * 1024 + 1));
        write(&paths.data_path(&hash), 20_000);
        assert!(files.are_whole(&hash, 20_000) && !files.are_whole(&hash, 20_001));
        // 1,000 groups.
        write(&paths.data_path(&hash), 16_384_000);
        assert!(!files.are_whole(&hash, 16_384_000));
        write(&paths.outboard_path(&hash), 999 * 64);
        assert!(files.are_whole(&hash, 16_384_000));
        files.sync(&[hash, Hash::new(b"in the database")]).unwrap();
    }
}

#[cfg(test)]
mod repair_tests {
    use super::*;

    #[test]
    fn only_a_database_that_has_no_beginning_and_no_owner_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(DATABASE);
        remove_unmade_store(dir.path()).unwrap();
        for (content, stays) in [(&[0; 320][..], false), (b"redb", true), (b"", true)] {
            fs::write(&path, content).unwrap();
            remove_unmade_store(dir.path()).unwrap();
            assert_eq!(path.exists(), stays, "{content:?}");
        }
        fs::write(&path, [0; 320]).unwrap();
        let maker = File::open(&path).unwrap();
        maker.lock().unwrap();
        remove_unmade_store(dir.path()).unwrap();
        assert!(path.exists(), "somebody makes it");
    }
}
