//! End-to-end tests of `id-cli`.
//!
//! They form one binary, because each binary that links a node takes half a minute to build.

mod blobs;
mod cli;
mod container;
mod diff;
mod doctor;
mod file_modes;
mod file_systems;
mod folders;
mod homebrew;
mod import;
mod large_tags;
mod listing;
mod local_node;
mod nodes;
mod put_secrets;
mod real_nodes;
#[cfg(unix)]
mod recipes;
mod released;
mod repl;
mod resume;
#[cfg(target_os = "linux")]
mod roster;
mod scripts;
mod secret;
mod support;
mod watch;
#[cfg(unix)]
mod watch_follow;
mod watch_stream;
