//! Locks of files, which Rust's library lacks on Android.

use std::fs::{File, TryLockError};

/// Takes the lock, until the file is closed.
#[cfg(not(target_os = "android"))]
pub(crate) fn try_lock(file: &File) -> Result<(), TryLockError> {
    file.try_lock()
}

/// The same beside others who only look.
#[cfg(not(target_os = "android"))]
pub(super) fn try_lock_shared(file: &File) -> Result<(), TryLockError> {
    file.try_lock_shared()
}

#[cfg(target_os = "android")]
pub(crate) fn try_lock(file: &File) -> Result<(), TryLockError> {
    flock(file, rustix::fs::FlockOperation::NonBlockingLockExclusive)
}

#[cfg(target_os = "android")]
pub(super) fn try_lock_shared(file: &File) -> Result<(), TryLockError> {
    flock(file, rustix::fs::FlockOperation::NonBlockingLockShared)
}

#[cfg(target_os = "android")]
fn flock(file: &File, how: rustix::fs::FlockOperation) -> Result<(), TryLockError> {
    rustix::fs::flock(file, how).map_err(|error| match error {
        rustix::io::Errno::WOULDBLOCK => TryLockError::WouldBlock,
        error => TryLockError::Error(error.into()),
    })
}
