//! End-to-end tests of the `id-node` binary.

#![cfg(unix)]

#[cfg(feature = "blobs")]
mod blob_store;
mod changes;
mod config_show;
mod error_hints;
mod help;
#[cfg(target_os = "linux")]
mod histories;
mod http;
mod lab;
mod networks;
mod operators;
mod packaging;
mod relay;
#[cfg(feature = "blobs")]
mod released;
mod reload;
mod saved;
mod sd_notify;
mod settings;
mod shutdown;
mod socket;
mod stalls;
mod startup;
mod switches;
