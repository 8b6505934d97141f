//! The space on the blob store's disk, and the cause of a failed write.
//!
//! The store shares its disk with the node's settings and roster, and leaves a reserve for them. An
//! upload starts only if it fits beside the reserve and the running uploads. What completes an
//! admitted upload, such as its name, may use half of the reserve.

use std::{
    collections::BTreeMap,
    io::{self, ErrorKind, Write},
    ops::RangeInclusive,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use id_proto::BlobHash;
use tokio::task::spawn_blocking;

use super::StoreError;

/// The reserve is this part of the disk. Origin: what ext4 reserves for root.
const RESERVE_DIVISOR: u64 = 20;
/// Bounds of the reserve, in bytes. Origin: a few copies of a small roster, and of the largest.
const RESERVE: RangeInclusive<u64> = 256 << 10..=64 << 20;
/// Growth of the database by one blob, in bytes. Origin: 16 KiB of inlined data take a page of
/// twice that size, and a commit copies the pages above it.
const ENTRY_LEN: u64 = 64 << 10;
/// Received bytes of an upload that may not be written yet. Origin: iroh-blobs queues 32 chunk
/// groups, and holds a few more.
const IN_FLIGHT: u64 = 576 << 10;
/// Bytes of an upload between two checks of the free space. Origin: half of [`IN_FLIGHT`].
const CHECK_INTERVAL: u64 = 256 << 10;

/// The disk of a store. Without a directory, it has unlimited space.
#[derive(Debug, Default)]
pub(super) struct Disk {
    dir: Option<PathBuf>,
    state: Mutex<State>,
    /// Whether the last measurement left no room for an upload.
    is_full: AtomicBool,
    /// Held by a measurement, and by a probe. A disk that hangs thus takes two threads, not one for
    /// each request.
    measuring: Arc<tokio::sync::Mutex<()>>,
    probing: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Debug, Default)]
struct State {
    /// The promise to the newest upload of each blob. A resumed upload replaces the interrupted one,
    /// whose connection may not have timed out yet.
    promised: BTreeMap<BlobHash, Promise>,
    n_reservations: u64,
    /// The bytes that ended uploads will write with the database's next commit.
    uncommitted: u64,
    /// The error of the last probe.
    fault: Option<ErrorKind>,
}

#[derive(Debug)]
struct Promise {
    reservation: u64,
    /// The bytes that the upload will still write.
    len: u64,
}

/// The size and the free space of a file system, in bytes.
#[derive(Debug, Clone, Copy)]
pub(super) struct Space {
    total: u64,
    available: u64,
}

/// The space that is promised to a running upload.
#[derive(Debug)]
pub(super) struct Reservation {
    disk: Arc<Disk>,
    hash: BlobHash,
    id: u64,
    /// The bytes that have not arrived, now and at the last check.
    n_left: u64,
    n_left_at_check: u64,
}

impl Disk {
    pub(super) fn new(dir: Option<PathBuf>) -> Self {
        Self { dir, ..Self::default() }
    }

    /// Promises space to an upload of `len` bytes.
    pub(super) async fn reserve(
        self: &Arc<Self>,
        hash: BlobHash,
        len: u64,
    ) -> Result<Reservation, StoreError> {
        let space = self.measure().await;
        let mut state = self.state();
        state.admit(space, Some(&hash), cost(len))?;
        state.n_reservations += 1;
        let id = state.n_reservations;
        state.promised.insert(hash, Promise { reservation: id, len: cost(len) });
        Ok(Reservation { disk: self.clone(), hash, id, n_left: len, n_left_at_check: len })
    }

    /// Checks that the smallest upload would be admitted, or the smallest rest of that of `hash`.
    pub(super) async fn check_upload(&self, hash: Option<&BlobHash>) -> Result<(), StoreError> {
        let space = self.measure().await;
        let state = self.state();
        state.fault.map_or_else(|| state.admit(space, hash, cost(0)), |it| Err(StoreError::Io(it)))
    }

    /// Checks that `len` more bytes leave half of the reserve.
    pub(super) async fn check_completion(&self, len: u64) -> Result<(), StoreError> {
        match self.measure().await.is_none_or(|space| space.completes(len)) {
            true => Ok(()),
            false => Err(StoreError::NoRoom),
        }
    }

    /// Returns the argument for [`Self::committed`], before a commit.
    pub(super) fn uncommitted(&self) -> u64 {
        self.state().uncommitted
    }

    /// Records that the file system now counts these bytes itself.
    pub(super) fn committed(&self, len: u64) {
        self.state().uncommitted -= len;
    }

    /// Returns why the last probe or measurement rules out uploads. Does not touch the disk.
    pub(super) fn last_refusal(&self) -> Option<StoreError> {
        let no_room = self.is_full.load(Ordering::Relaxed).then_some(StoreError::NoRoom);
        self.state().fault.map(StoreError::Io).or(no_room)
    }

    /// Measures the free space. Returns `None` if the file system reports no size, as some FUSE
    /// mounts do.
    pub(super) async fn measure(&self) -> Option<Space> {
        let dir = self.dir.clone()?;
        let inspect = move || dir.ancestors().find_map(|dir| fs4::statvfs(dir).ok());
        let stats = in_turn(&self.measuring, inspect).await??;
        let space = Space { total: stats.total_space(), available: stats.available_space() };
        self.is_full.store(space.total > 0 && !space.admits(cost(0)), Ordering::Relaxed);
        (space.total > 0).then_some(space)
    }

    /// Returns whether the last probe has failed.
    pub(super) fn has_fault(&self) -> bool {
        self.state().fault.is_some()
    }

    /// Writes a temporary file, and records the result.
    pub(super) async fn probe(&self) -> Result<(), StoreError> {
        let Some(dir) = self.dir.clone() else { return Ok(()) };
        let write = move || -> io::Result<()> {
            let mut file = tempfile::tempfile_in(nearest(&dir.join("data")))?;
            file.write_all(&[0; 4096])?;
            file.sync_all()
        };
        let fault = in_turn(&self.probing, write).await.and_then(Result::err).map(|it| it.kind());
        self.state().fault = fault;
        fault.map_or(Ok(()), |kind| Err(StoreError::Io(kind)))
    }

    /// Returns the cause of a failed operation. iroh-blobs reports none if its database has failed.
    pub(super) async fn diagnose(&self) -> StoreError {
        match (self.probe().await, self.check_completion(0).await) {
            (Err(error), _) => error,
            (Ok(()), Err(_)) => StoreError::Io(ErrorKind::StorageFull),
            (Ok(()), Ok(())) => StoreError::Failed,
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn admit(
        &self,
        space: Option<Space>,
        hash: Option<&BlobHash>,
        len: u64,
    ) -> Result<(), StoreError> {
        let others = self.promised.iter().filter(|(other, _)| Some(*other) != hash);
        let len =
            others.map(|(_, it)| it.len).chain([self.uncommitted]).fold(len, u64::saturating_add);
        match space.is_none_or(|space| space.admits(len)) {
            true => Ok(()),
            false => Err(StoreError::NoRoom),
        }
    }
}

impl Space {
    fn reserve(self) -> u64 {
        (self.total / RESERVE_DIVISOR).clamp(*RESERVE.start(), *RESERVE.end())
    }

    fn admits(self, len: u64) -> bool {
        len.saturating_add(self.reserve()) <= self.available
    }

    fn completes(self, len: u64) -> bool {
        len.saturating_add(self.reserve() / 2) <= self.available
    }
}

impl Reservation {
    /// Records received bytes. Fails if another program has taken the space for the rest.
    pub(super) async fn receive(&mut self, len: u64) -> Result<(), StoreError> {
        self.n_left = self.n_left.saturating_sub(len);
        if self.n_left_at_check - self.n_left < CHECK_INTERVAL {
            return Ok(());
        }
        self.n_left_at_check = self.n_left;
        if let Some(promise) = self.promise(&mut self.disk.state()) {
            promise.len = promise.len.min(cost(self.n_left.saturating_add(IN_FLIGHT)));
        }
        self.disk.check_completion(self.n_left).await
    }

    fn promise<'a>(&self, state: &'a mut State) -> Option<&'a mut Promise> {
        state.promised.get_mut(&self.hash).filter(|it| it.reservation == self.id)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut state = self.disk.state();
        state.uncommitted += ENTRY_LEN;
        if self.promise(&mut state).is_some() {
            state.promised.remove(&self.hash);
        }
    }
}

/// Returns the space that a blob of `len` bytes takes. Each chunk group has 72 bytes of metadata.
fn cost(len: u64) -> u64 {
    len.saturating_add(len / 224 + ENTRY_LEN)
}

/// Runs `operation` on another thread, which holds `lock` even if the future is dropped.
async fn in_turn<T: Send + 'static>(
    lock: &Arc<tokio::sync::Mutex<()>>,
    operation: impl FnOnce() -> T + Send + 'static,
) -> Option<T> {
    let guard = lock.clone().lock_owned().await;
    let run = move || {
        let _guard = guard;
        operation()
    };
    spawn_blocking(run).await.ok()
}

/// Returns `dir`, or its nearest ancestor that exists.
fn nearest(dir: &Path) -> &Path {
    dir.ancestors().find(|it| it.exists()).unwrap_or(dir)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;
    const A: BlobHash = BlobHash([1; 32]);
    const B: BlobHash = BlobHash([2; 32]);

    #[test]
    fn reserve_grows_with_the_disk_within_bounds() {
        let reserve = |total| Space { total, available: 0 }.reserve();
        assert_eq!([MIB, 20 * MIB, 1 << 40].map(reserve), [MIB / 4, MIB, 64 * MIB]);
    }

    #[test]
    fn only_completion_uses_half_of_the_reserve() {
        let space = Space { total: 20 * MIB, available: 5 * MIB };
        assert!(space.admits(4 * MIB) && !space.admits(4 * MIB + 1));
        assert!(space.completes(9 * MIB / 2) && !space.completes(9 * MIB / 2 + 1));
        assert!(!space.admits(cost(u64::MAX)));
    }

    #[tokio::test]
    async fn concurrent_uploads_share_the_free_space() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Arc::new(Disk::new(Some(dir.path().join("not yet created"))));
        let space = disk.measure().await.unwrap();
        let len = (space.available - space.reserve()) / 3 * 2;
        let interrupted = disk.reserve(A, len).await.unwrap();
        let resumed = disk.reserve(A, len).await.unwrap();
        drop(interrupted);
        assert_eq!(disk.reserve(B, len).await.unwrap_err(), StoreError::NoRoom);
        drop(resumed);
        assert!(disk.reserve(B, len).await.is_ok());
    }

    #[tokio::test]
    async fn written_bytes_are_no_longer_promised() {
        let disk = Arc::new(Disk::default());
        let mut reservation = disk.reserve(A, 10 * MIB).await.unwrap();
        reservation.receive(9 * MIB).await.unwrap();
        assert_eq!(disk.state().promised[&A].len, cost(MIB + IN_FLIGHT));
        drop(reservation);
        disk.committed(ENTRY_LEN);
        assert_eq!(disk.uncommitted(), 0);
        assert!(disk.state().promised.is_empty());
    }
}
