//! Starts the real programs, waits until they serve, and ends them: the one way of all tests.
//!
//! It knows the programs from outside only, so that it compiles in a second.

pub mod known_faults;
pub mod manual;
mod node_file;
mod process;
mod program;
mod settings;
pub mod topology;

pub use nix::sys::signal::Signal;

pub use self::{
    node_file::node_addrs,
    process::{Process, Watchdog, poll, signal, terminal, terminate},
    program::{PATIENCE, Program},
    settings::{forget_settings, is_setting},
};
