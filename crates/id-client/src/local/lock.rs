//! File locks, which the standard library lacks on Android.

use std::{
    fs::{File, TryLockError},
    path::Path,
};

/// Returns whether a running node holds the directory's lock. Unlike the directory's other files,
/// the lock does not outlive a killed node.
pub fn is_locked(data_dir: &Path) -> bool {
    let Ok(lock) = File::open(data_dir.join("lock")) else {
        return false;
    };
    matches!(try_lock_shared(&lock), Err(TryLockError::WouldBlock))
}

/// Takes an exclusive lock without blocking. Closing the file releases it.
#[cfg(not(target_os = "android"))]
pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    file.try_lock()
}

/// Takes a shared lock without blocking.
#[cfg(not(target_os = "android"))]
fn try_lock_shared(file: &File) -> Result<(), TryLockError> {
    file.try_lock_shared()
}

/// Takes an exclusive lock without blocking. Closing the file releases it.
#[cfg(target_os = "android")]
pub fn try_lock(file: &File) -> Result<(), TryLockError> {
    flock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive)
}

#[cfg(target_os = "android")]
fn try_lock_shared(file: &File) -> Result<(), TryLockError> {
    flock(file, rustix::fs::FlockOperation::NonBlockingLockShared)
}

#[cfg(target_os = "android")]
fn flock(file: &File, how: rustix::fs::FlockOperation) -> Result<(), TryLockError> {
    rustix::fs::flock(file, how).map_err(|error| match error {
        rustix::io::Errno::WOULDBLOCK => TryLockError::WouldBlock,
        error => TryLockError::Error(error.into()),
    })
}
