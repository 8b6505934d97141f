//! Wakes the host language through a socket.
//!
//! uniffi resumes a caller by calling back into its language from a runtime thread. In Python that
//! takes the GIL, so a busy interpreter would stall the network. Here a runtime thread only queues
//! the call's token and makes a socket readable.
#![allow(unsafe_code, reason = "a C interface with raw pointers and a raw socket")]

#[cfg(unix)]
use std::os::{fd::FromRawFd, unix::net::UnixStream as Socket};
use std::{
    cell::Cell,
    collections::VecDeque,
    io::Write,
    ptr,
    sync::{Arc, Mutex},
};
#[cfg(windows)]
use std::{net::TcpStream as Socket, os::windows::io::FromRawSocket};

use uniffi::{RustFutureContinuationCallback, RustFuturePoll};

use crate::lock;

/// The calls of one event loop or thread that can make progress.
#[derive(Debug)]
struct Waker {
    /// Receives a byte whenever `tokens` stops being empty.
    socket: Socket,
    /// At most one token for each poll that has not been resumed.
    tokens: Mutex<VecDeque<u64>>,
}

/// A call that waits for a [`Waker`].
struct Continuation {
    waker: Arc<Waker>,
    token: u64,
}

/// One of uniffi's `rust_future_poll` functions.
type Poll = unsafe extern "C" fn(u64, RustFutureContinuationCallback, u64);

thread_local! {
    /// Whether the future that this thread polls has completed.
    static IS_READY: Cell<bool> = const { Cell::new(false) };
}

/// Returns a waker that writes to `socket`, and closes it in the end.
///
/// # Safety
///
/// `socket` must be a connected, non-blocking stream socket that has no other owner.
#[unsafe(no_mangle)]
unsafe extern "C" fn id_ffi_waker_new(socket: u64) -> *const Waker {
    // SAFETY: guaranteed by the caller.
    #[cfg(unix)]
    let socket = unsafe { Socket::from_raw_fd(socket as _) };
    // SAFETY: guaranteed by the caller.
    #[cfg(windows)]
    let socket = unsafe { Socket::from_raw_socket(socket as _) };
    Arc::into_raw(Arc::new(Waker { socket, tokens: Mutex::default() }))
}

/// Releases a waker.
///
/// # Safety
///
/// `waker` must come from [`id_ffi_waker_new`], and must not be used afterwards.
#[unsafe(no_mangle)]
unsafe extern "C" fn id_ffi_waker_free(waker: *const Waker) {
    // SAFETY: guaranteed by the caller.
    drop(unsafe { Arc::from_raw(waker) });
}

/// Returns the next token, or 0 if there is none. After reading from the socket, the caller must
/// take all tokens.
///
/// # Safety
///
/// `waker` must be live.
#[unsafe(no_mangle)]
unsafe extern "C" fn id_ffi_waker_take(waker: *const Waker) -> u64 {
    // SAFETY: guaranteed by the caller.
    lock(unsafe { &(*waker).tokens }).pop_front().unwrap_or(0)
}

/// Polls `future` and returns whether it has completed. If not, `token` is queued once it can make
/// progress.
///
/// # Safety
///
/// `waker` and `future` must be live, and `poll` must match the future's type. The future must not
/// be polled again before its token was taken.
#[unsafe(no_mangle)]
unsafe extern "C" fn id_ffi_waker_poll(
    waker: *const Waker,
    token: u64,
    poll: Poll,
    future: u64,
) -> bool {
    // SAFETY: guaranteed by the caller.
    let waker = unsafe {
        Arc::increment_strong_count(waker);
        Arc::from_raw(waker)
    };
    let continuation = Box::into_raw(Box::new(Continuation { waker, token }));
    IS_READY.set(false);
    // SAFETY: guaranteed by the caller.
    unsafe { poll(future, resume, continuation.expose_provenance() as u64) };
    IS_READY.get()
}

/// The continuation callback. uniffi reports `Ready` only from within a poll or a free.
extern "C" fn resume(continuation: u64, result: RustFuturePoll) {
    let continuation = ptr::with_exposed_provenance_mut(continuation as usize);
    // SAFETY: uniffi calls back once for each poll, with the value that the poll was given.
    let Continuation { waker, token } = *unsafe { Box::from_raw(continuation) };
    if result == RustFuturePoll::Ready {
        return IS_READY.set(true);
    }
    let mut tokens = lock(&waker.tokens);
    tokens.push_back(token);
    let is_first = tokens.len() == 1;
    drop(tokens);
    if is_first {
        // A full socket is readable already, and a closed one has no reader.
        let _ = (&waker.socket).write(&[0]);
    }
}
