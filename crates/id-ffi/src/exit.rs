//! Guards callbacks into the foreign language against interpreter shutdown. A finalizing
//! interpreter kills any thread that calls into it, and killing a Rust thread aborts the process.
#![allow(unsafe_code, reason = "names that the linker keeps; no function here is unsafe")]

use std::sync::{PoisonError, RwLock};

/// The continuation callback that uniffi invokes when a future can make progress.
type Continue = extern "C" fn(u64, i8);

static CONTINUE: RwLock<Option<Continue>> = RwLock::new(None);

/// Sets or clears the continuation callback. On return, no thread is running the previous one.
#[unsafe(no_mangle)]
pub extern "C" fn id_ffi_set_continue(callback: Option<Continue>) {
    *CONTINUE.write().unwrap_or_else(PoisonError::into_inner) = callback;
}

/// Forwards a continuation to the current callback. This is the function to pass to uniffi.
#[unsafe(no_mangle)]
pub extern "C" fn id_ffi_continue(data: u64, code: i8) {
    // The write lock is only taken at startup and shutdown. Blocking here could deadlock: shutdown
    // waits for the callbacks, and callbacks can nest.
    if let Ok(callback) = CONTINUE.try_read()
        && let Some(callback) = *callback
    {
        callback(data, code);
    }
}
