//! What `id-cli` does, as its users see it.
//!
//! One program, because each that has a node in it takes half a minute to build.

mod blobs;
mod cli;
mod container;
mod diff;
mod doctor;
mod folders;
mod import;
mod nodes;
mod put_secrets;
mod real_nodes;
mod released;
mod repl;
mod resume;
mod secret;
mod support;
mod watch;
