//! Checks of the built programs and libraries beside other software: examples, bindings, a browser,
//! Prometheus' tools, systemd, Wine and hostile peers.
//!
//! `xtask/src/system_tests.rs` lists them as tests.

pub mod adversary;
pub mod bindings;
pub mod daemon;
pub mod examples;
pub mod metrics;
pub mod page;
pub mod standalone;
pub mod systemd;
pub mod wine;
