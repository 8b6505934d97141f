//! The native addon of the Node.js package: the types of `id-ffi`, exported through Node-API.
//!
//! The TypeScript in `lib/` checks argument types and adds promises, iterators and streams.
//! `lib/native.ts` declares what this crate exports.
//!
//! The addon uses napi-rs because Node-API defines how an addon behaves in worker threads and at
//! teardown, and passes buffers without serialising them. A uniffi generator for Node.js would add
//! an FFI library at run time and a generator to the build, and cancellation and streams would
//! still be written by hand.
#![cfg(not(all(windows, target_env = "gnu")))]

pub mod call;
pub mod connection;
pub mod discovery;
pub mod log;
mod outcome;
pub mod peer;
pub mod settings;
pub mod stream;
pub mod topic;

use napi_derive::napi;

/// Returns the version and, if known, the source commit.
#[napi]
pub fn version() -> String {
    id_ffi::version()
}
