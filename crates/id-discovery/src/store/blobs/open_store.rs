//! An open iroh-blobs store with its name index, and recovery after a crash.

use std::{
    collections::{BTreeMap, BTreeSet, HashSet},
    fmt,
    fs::{self, File},
    io::{self, ErrorKind, Read},
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
    time::{Duration, Instant},
};

use super::{
    StoreError,
    collector::Collector,
    mode_tags,
    name_index::{Applied, Edit, NameIndex, UploadRefusal},
};
use crate::store::data_dir::{lock, sync_dir};
use futures::{StreamExt, TryStreamExt, stream};
use id_proto::{BlobHash, BlobKey, BlobName, NamedBlob};
use iroh_blobs::{
    Hash, HashAndFormat,
    api::{Store, TempTag, blobs::BlobStatus, tags::TagInfo},
    store::{
        IROH_BLOCK_SIZE,
        fs::{FsStore, options::Options},
    },
};
use tokio::{
    sync::{Notify, OwnedMutexGuard, watch},
    task::spawn_blocking,
    time::timeout,
};
use tracing::warn;

/// Number of concurrent status requests while loading. Origin: a guess; enough to keep the store's
/// actor busy.
const STATUS_CONCURRENCY: usize = 256;
/// Time for the transfers of a failed store to end. Origin: a guess; they are aborted, but each
/// upload syncs its files.
const ABORT_TIMEOUT: Duration = Duration::from_secs(5);

/// An open store.
pub(crate) struct OpenStore {
    store: Store,
    /// `None` for a memory store.
    files: Option<BlobFiles>,
    kept: Option<Vec<BlobHash>>,
    index: RwLock<NameIndex>,
    /// Temporary tags that protect uploads until they are named. A sweep lists these tags only
    /// after it has begun to spare new writes.
    held: Mutex<BTreeMap<BlobHash, TempTag>>,
    upload_ended: Notify,
    /// Held while files are deleted, so that no upload begins to write them.
    removal: Arc<tokio::sync::Mutex<()>>,
    /// The blobs of failed writes, until they are deleted.
    discarded: Mutex<BTreeSet<BlobHash>>,
    /// The blobs that this run has uploaded anew, and that have never had a name.
    nameless: Mutex<BTreeSet<BlobHash>>,
    /// Set when the database has failed, to the cause.
    failure: watch::Sender<Option<StoreError>>,
}

/// A guard that marks an upload as running.
#[derive(Debug)]
pub(super) struct Upload {
    open_store: Arc<OpenStore>,
    hash: BlobHash,
    epoch: Instant,
}

/// An internal store error. It is logged, and never sent to a peer.
pub(super) type Fault = Box<dyn std::error::Error + Send + Sync>;

impl OpenStore {
    /// Builds the index of `store`. Deletes names of incomplete blobs: these were never
    /// acknowledged, or the files were modified externally.
    pub(super) async fn load(
        store: Store,
        files: Option<BlobFiles>,
        epoch: Instant,
    ) -> Result<Self, Fault> {
        let mut tags: Vec<TagInfo> = store.tags().list().await?.try_collect().await?;
        let mut modes = BTreeMap::<_, Vec<_>>::new();
        tags.retain(|tag| {
            let Some((name, mode)) = mode_tags::parse(tag) else { return true };
            modes.entry(name).or_default().push(mode);
            false
        });
        let blobs = store.blobs().clone();
        let get_status = |tag: TagInfo| {
            let blobs = blobs.clone();
            async move { blobs.status(tag.hash).await.map(|status| (tag, status)) }
        };
        let mut statuses = stream::iter(tags).map(get_status).buffered(STATUS_CONCURRENCY);
        let (mut names, mut dangling) = (Vec::new(), Vec::new());
        while let Some((tag, status)) = statuses.try_next().await? {
            match (name_of(&tag), status) {
                (Some(name), BlobStatus::Complete { size }) => {
                    names.push(NamedBlob { name, hash: BlobHash(tag.hash.into()), size });
                }
                _ => dangling.push((tag.name, tag.hash)),
            }
        }
        drop(statuses);
        let sizes = names.iter().map(|blob| (Hash::from(blob.hash.0), blob.size));
        let lost = truncated(files.as_ref(), sizes.collect()).await?;
        let of_lost = names.extract_if(.., |blob| lost.contains(&Hash::from(blob.hash.0)));
        dangling.extend(of_lost.map(|blob| (blob.name.as_str().into(), Hash::from(blob.hash.0))));
        for (name, blob) in dangling {
            warn!(%name, %blob, "removing the name of a missing blob");
            store.tags().delete(&name.0).await?;
        }
        let named: HashSet<Hash> = names.iter().map(|blob| Hash::from(blob.hash.0)).collect();
        let (mut others, mut sizes) = (Vec::new(), Vec::new());
        let mut listed = std::pin::pin!(store.blobs().list().stream().await?);
        while let Some(hash) = listed.try_next().await? {
            if named.contains(&hash) {
                continue;
            }
            if let BlobStatus::Complete { size } = store.blobs().status(hash).await? {
                sizes.push((hash, size));
            }
            others.push(hash);
        }
        let lost = truncated(files.as_ref(), sizes).await?;
        others.retain(|hash| !lost.contains(hash));
        // The names protect their blobs themselves.
        let kept =
            (!lost.is_empty()).then(|| others.iter().map(|it| BlobHash(*it.as_bytes())).collect());
        let others = others.into_iter().map(|hash| BlobHash(hash.into()));
        let mut index = NameIndex::load(names, others, epoch.elapsed());
        let exists = |name: &BlobName| index.get(&BlobKey::Name(name.clone())).is_some();
        let modes = mode_tags::recover(&store, modes, exists).await?;
        modes.into_iter().for_each(|(name, mode)| index.set_mode(name, mode));
        Ok(Self {
            store,
            files,
            kept,
            index: RwLock::new(index),
            held: Mutex::default(),
            upload_ended: Notify::new(),
            removal: Arc::default(),
            discarded: Mutex::default(),
            nameless: Mutex::default(),
            failure: watch::Sender::new(None),
        })
    }

    /// Returns the blobs to keep if any blob has truncated files. The store considers such a blob
    /// complete, so it must be deleted before it can be uploaded again.
    pub(super) fn intact_blobs_if_damaged(&self) -> Option<Vec<BlobHash>> {
        self.kept.clone()
    }

    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    pub(super) fn index(&self) -> RwLockReadGuard<'_, NameIndex> {
        self.index.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn index_mut(&self) -> RwLockWriteGuard<'_, NameIndex> {
        self.index.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn held(&self) -> MutexGuard<'_, BTreeMap<BlobHash, TempTag>> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn discarded(&self) -> MutexGuard<'_, BTreeSet<BlobHash>> {
        self.discarded.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn nameless(&self) -> MutexGuard<'_, BTreeSet<BlobHash>> {
        self.nameless.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until the database has failed, and returns the cause. Cancel safe.
    pub(crate) async fn failed(&self) -> StoreError {
        let _ = self.failure.subscribe().wait_for(Option::is_some).await;
        self.failure.borrow().expect("`self` holds the sender")
    }

    /// Closes the store after its database has failed, and deletes the partial data of the uploads
    /// that fail with it. That frees space before the database needs any.
    pub(super) async fn abandon(&self, cause: StoreError) {
        let failed: Vec<_> = {
            let (index, discarded) = (self.index(), self.discarded().clone());
            // Any other blob may get its name back, because the commit of a removal has failed.
            let nameless = self.nameless().clone().into_iter();
            nameless.filter(|it| index.is_uploading(it) || discarded.contains(it)).collect()
        };
        self.failure.send_replace(Some(cause));
        let _ = self.store.shutdown().await;
        // A running upload would yet record the deleted ranges as present.
        if let Ok(Ok(())) = timeout(ABORT_TIMEOUT, self.store.wait_idle()).await {
            self.remove(|| failed, BlobFiles::remove).await;
        }
    }

    /// Applies `remove` to the blobs that `select` returns. No upload begins from that call until the
    /// guard is dropped, also if this future is dropped first.
    async fn remove(
        &self,
        select: impl FnOnce() -> Vec<BlobHash>,
        remove: fn(&BlobFiles, &BlobHash),
    ) -> Option<OwnedMutexGuard<()>> {
        let guard = self.removal.clone().lock_owned().await;
        let blobs = select();
        let Some(files) = self.files.clone().filter(|_| !blobs.is_empty()) else {
            return Some(guard);
        };
        let remove_all = move || {
            blobs.iter().for_each(|it| remove(&files, it));
            guard
        };
        spawn_blocking(remove_all).await.ok()
    }

    /// Deletes the files of those `blobs` whose entries a failed commit has lost.
    pub(super) async fn remove_orphans(&self, blobs: BTreeSet<BlobHash>) {
        let orphans = || blobs.into_iter().filter(|it| !self.index().may_have(it)).collect();
        self.remove(orphans, BlobFiles::remove).await;
    }

    /// Lets the next sweep delete the blob of a failed write, unless it is in use.
    pub(super) fn discard(&self, hash: BlobHash) {
        let is_unused = self.index_mut().discard(hash);
        if is_unused {
            self.discarded().insert(hash);
        }
    }

    /// Records that a sweep has ended. A failed write can leave files without an entry, which no
    /// sweep finds.
    pub(super) async fn end_sweep(&self) {
        let swept = || {
            let mut index = self.index_mut();
            let swept = self.discarded().extract_if(.., |it| index.is_condemned(it)).collect();
            index.end_sweep();
            swept
        };
        self.remove(swept, BlobFiles::remove).await;
    }

    /// Returns whether a complete blob has its files.
    pub(super) async fn is_whole(&self, hash: &BlobHash, size: u64) -> io::Result<bool> {
        Ok(truncated(self.files.as_ref(), vec![(Hash::from(hash.0), size)]).await?.is_empty())
    }

    /// Returns the size of a blob, if it is complete.
    pub(super) async fn size_of(&self, hash: &BlobHash) -> Result<Option<u64>, Fault> {
        Ok(match self.store.blobs().status(Hash::from(hash.0)).await? {
            BlobStatus::Complete { size } => Some(size),
            BlobStatus::Partial { .. } => None,
            BlobStatus::NotFound => {
                self.index_mut().gone(hash);
                None
            }
        })
    }

    /// Applies a change to the store's tags. It is durable only after [`OpenStore::sync`].
    pub(super) async fn write(&self, applied: &Applied) -> Result<(), Fault> {
        for edit in &applied.modes {
            mode_tags::add(&self.store, &edit.name, edit.new).await?;
        }
        let tags = self.store.tags();
        match &applied.edit {
            Edit::Nothing => {}
            Edit::Set { name, hash } => {
                self.nameless().remove(hash);
                tags.set(name.as_str(), raw(hash)).await?;
            }
            Edit::Remove { name } => drop(tags.delete(name.as_str()).await?),
            Edit::Move { from, to } => tags.rename(from.as_str(), to.as_str()).await?,
        }
        for edit in &applied.modes {
            mode_tags::remove(&self.store, &edit.name, edit.old).await?;
        }
        Ok(())
    }

    /// Syncs the files of `blobs` to disk.
    pub(super) async fn sync_blobs(&self, mut blobs: Vec<BlobHash>) -> Result<(), Fault> {
        // Named blobs are synced already.
        blobs.retain(|hash| self.index().get(&BlobKey::Hash(*hash)).is_none());
        let Some(files) = self.files.clone().filter(|_| !blobs.is_empty()) else { return Ok(()) };
        let blobs: Vec<_> = blobs.into_iter().map(|hash| Hash::from(hash.0)).collect();
        Ok(spawn_blocking(move || files.sync(&blobs)).await??)
    }

    /// Syncs all written names to disk.
    pub(super) async fn sync(&self) -> Result<(), Fault> {
        Ok(self.store.sync_db().await?)
    }

    /// Returns the blobs that the next sweep must protect, or `None` if there is nothing to delete.
    pub(super) fn sweep(&self, epoch: Instant) -> Option<Vec<BlobHash>> {
        let mut index = self.index_mut();
        let kept = index.sweep(epoch.elapsed());
        self.held().retain(|hash, _| index.is_waiting(hash));
        self.nameless().retain(|hash| index.may_have(hash));
        kept
    }

    /// Registers an upload.
    pub(super) async fn begin_upload(
        open_store: Arc<Self>,
        hash: BlobHash,
        epoch: Instant,
    ) -> Result<Upload, StoreError> {
        if open_store.index().is_condemned(&hash) {
            // If the sweep has already deleted the blob, this allows a new upload.
            open_store.size_of(&hash).await.map_err(|_| StoreError::Failed)?;
        }
        let tag = open_store.store.tags().temp_tag(raw(&hash)).await;
        let tag = tag.map_err(|_| StoreError::Failed)?;
        let if_new = || Vec::from_iter((!open_store.index().may_have(&hash)).then_some(hash));
        let _guard = open_store.remove(if_new, BlobFiles::remove_ranges).await;
        let is_new = !open_store.index().may_have(&hash);
        let taken = open_store.index_mut().begin_upload(hash, epoch.elapsed());
        taken.map_err(|why| match why {
            UploadRefusal::BeingRemoved => StoreError::Refused(super::NameRefusal::BeingRemoved),
            UploadRefusal::TooMany => StoreError::TooMany,
        })?;
        open_store.held().insert(hash, tag);
        if is_new {
            open_store.nameless().insert(hash);
        }
        open_store.discarded().remove(&hash);
        Ok(Upload { open_store, hash, epoch })
    }

    /// Waits until no upload of the blob is running. Cancel safe.
    pub(super) async fn wait_for_upload(&self, hash: &BlobHash) {
        loop {
            let mut ended = std::pin::pin!(self.upload_ended.notified());
            ended.as_mut().enable();
            if !self.index().is_uploading(hash) {
                return;
            }
            ended.await;
        }
    }
}

impl fmt::Debug for OpenStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenStore").finish_non_exhaustive()
    }
}

impl Upload {
    pub(super) fn open_store(&self) -> &Arc<OpenStore> {
        &self.open_store
    }
}

impl Drop for Upload {
    fn drop(&mut self) {
        self.open_store.index_mut().end_upload(self.hash, self.epoch.elapsed());
        self.open_store.upload_ended.notify_waiters();
    }
}

/// Returns those complete `blobs` whose files are shorter than their size.
async fn truncated(
    files: Option<&BlobFiles>,
    mut blobs: Vec<(Hash, u64)>,
) -> io::Result<HashSet<Hash>> {
    blobs.retain(|(_, size)| files.is_some_and(|it| !it.0.is_inlined_data(*size)));
    let Some(files) = files.filter(|_| !blobs.is_empty()).cloned() else {
        return Ok(HashSet::new());
    };
    let check = move |(hash, size)| {
        files.are_whole(&hash, size).map(|is_whole| (!is_whole).then_some(hash)).transpose()
    };
    spawn_blocking(move || blobs.into_iter().filter_map(check).collect()).await?
}

fn raw(hash: &BlobHash) -> HashAndFormat {
    HashAndFormat::raw(Hash::from(hash.0))
}

fn name_of(tag: &TagInfo) -> Option<BlobName> {
    BlobName::new(std::str::from_utf8(&tag.name.0).ok()?).ok()
}

/// The database file of an iroh-blobs store.
pub(super) const DATABASE: &str = "blobs.db";

/// Removes the database in `dir` if a crash interrupted its creation. Leaves a valid or locked
/// database alone.
///
/// redb writes its magic number last, and permanently rejects a file without it, although such a
/// file never held data.
pub(super) fn remove_incomplete_store(dir: &Path) -> io::Result<()> {
    let path = dir.join(DATABASE);
    let mut database = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        opened => opened?,
    };
    // A process that uses or creates the database holds its lock.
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

/// Deletes all unnamed blobs except `kept` from the closed store in `dir`.
pub(super) async fn keep_only(dir: &Path, kept: Vec<BlobHash>) -> Result<(), Fault> {
    let (mut collector, gc) = Collector::new();
    let options = Options { gc: Some(gc), ..Options::new(dir) };
    let store = FsStore::load_with_opts(dir.join(DATABASE), options).await?;
    collector.idle().await;
    collector.start(kept);
    collector.idle().await;
    Ok(store.shutdown().await?)
}

/// The files of blobs that are too large to be inlined in the database. iroh-blobs syncs the
/// database, but not these files.
#[derive(Debug, Clone)]
pub(super) struct BlobFiles(Options);

impl BlobFiles {
    /// Returns the file layout of the store in `dir`.
    pub(super) fn new(dir: &Path) -> Self {
        Self(Options::new(dir))
    }

    /// Returns whether a blob's files have their full length. A power cut can truncate them.
    /// Fails if they cannot be inspected, which is no reason to delete the blob.
    pub(super) fn are_whole(&self, hash: &Hash, size: u64) -> io::Result<bool> {
        let has = |path: PathBuf, len| match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            file => file.map(|it| it.len() >= len),
        };
        // The outboard has one pair of hashes per chunk group, less one.
        let outboard = size.div_ceil(IROH_BLOCK_SIZE.bytes() as u64).saturating_sub(1) * 64;
        Ok((self.0.is_inlined_data(size) || has(self.0.path.data_path(hash), size)?)
            && (self.0.is_inlined_outboard(outboard)
                || has(self.0.path.outboard_path(hash), outboard)?))
    }

    /// Deletes a blob's files, as far as possible.
    fn remove(&self, hash: &BlobHash) {
        self.remove_ranges(hash);
        let (paths, hash) = (&self.0.path, &Hash::from(hash.0));
        for path in [paths.data_path(hash), paths.outboard_path(hash), paths.sizes_path(hash)] {
            let _ = fs::remove_file(path);
        }
    }

    /// Deletes the record of a partial blob's ranges. iroh-blobs can write it after a sweep has
    /// deleted the data, and would trust it after a crash during the next upload.
    fn remove_ranges(&self, hash: &BlobHash) {
        let _ = fs::remove_file(self.0.path.bitfield_path(&Hash::from(hash.0)));
    }

    /// Syncs the files of `blobs` to disk.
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
    fn truncated_files_are_detected() {
        let dir = tempfile::tempdir().unwrap();
        let files = BlobFiles::new(dir.path());
        let (hash, paths) = (Hash::new(b"a"), &files.0.path);
        fs::create_dir(&paths.data_path).unwrap();
        let write = |path: &Path, len| File::create(path).unwrap().set_len(len).unwrap();
        assert!(files.are_whole(&hash, 16 * 1024).unwrap(), "in the database");
        assert!(!files.are_whole(&hash, 16 * 1024 + 1).unwrap());
        write(&paths.data_path(&hash), 20_000);
        assert!(
            files.are_whole(&hash, 20_000).unwrap() && !files.are_whole(&hash, 20_001).unwrap()
        );
        // 1,000 chunk groups.
        write(&paths.data_path(&hash), 16_384_000);
        assert!(!files.are_whole(&hash, 16_384_000).unwrap());
        write(&paths.outboard_path(&hash), 999 * 64);
        assert!(files.are_whole(&hash, 16_384_000).unwrap());
        files.sync(&[hash, Hash::new(b"in the database")]).unwrap();
    }

    #[cfg(unix)]
    #[test]
    fn unreadable_files_are_not_reported_as_truncated() {
        let dir = tempfile::tempdir().unwrap();
        let files = BlobFiles::new(dir.path());
        std::os::unix::fs::symlink(&files.0.path.data_path, &files.0.path.data_path).unwrap();
        assert!(files.are_whole(&Hash::new(b"a"), 20_000).is_err());
    }
}

#[cfg(test)]
mod repair_tests {
    use super::*;

    #[test]
    fn only_unlocked_database_without_header_is_removed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(DATABASE);
        remove_incomplete_store(dir.path()).unwrap();
        for (content, stays) in [(&[0; 320][..], false), (b"redb", true), (b"", true)] {
            fs::write(&path, content).unwrap();
            remove_incomplete_store(dir.path()).unwrap();
            assert_eq!(path.exists(), stays, "{content:?}");
        }
        fs::write(&path, [0; 320]).unwrap();
        let creator = File::open(&path).unwrap();
        creator.lock().unwrap();
        remove_incomplete_store(dir.path()).unwrap();
        assert!(path.exists(), "another process is creating it");
    }
}
