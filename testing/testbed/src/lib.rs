//! The base of the scenarios, benchmarks and system tests: builds of the workspace, namespaces, and
//! networks of real nodes on loopback, observed through their logs and `id-cli`.
//!
//! It depends on none of the product's crates.

pub mod figures;
pub mod http;
pub mod logs;
pub mod namespaces;
pub mod project;
pub mod speed;
pub mod swarm;
pub mod tables;
pub mod usage;

/// Returns the text between the first `start` and the next `end`.
pub fn between<'a>(text: &'a str, start: &str, end: &str) -> Option<&'a str> {
    let (_, rest) = text.split_once(start)?;
    Some(rest.split_once(end)?.0)
}
