//! The base of all tests and benchmarks of the real programs: builds of the workspace, processes,
//! namespaces, and networks of nodes on loopback, observed through their logs and `id-cli`.
//!
//! It depends on none of the product's crates, so that it compiles in seconds.

pub mod figures;
pub mod http;
pub mod known_faults;
pub mod logs;
pub mod manual;
pub mod namespaces;
mod node_file;
mod process;
mod program;
pub mod project;
mod settings;
pub mod speed;
pub mod swarm;
pub mod tables;
pub mod topology;
pub mod usage;

pub use nix::sys::signal::Signal;

pub use self::{
    node_file::node_addrs,
    process::{Process, Watchdog, poll, signal, terminal, terminate},
    program::{PATIENCE, Program},
    settings::{forget_settings, is_setting},
};

/// Returns the text between the first `start` and the next `end`.
pub fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(start)?;
    Some(rest.split_once(end)?.0)
}
