//! The members of a partition take turns at polling the DHT, so its load does not grow with them.
//!
//! Turns follow the wall clock and the order of ids, and need no messages. Nodes whose tables agree
//! give each turn to exactly one of them.

use std::time::Duration;

use id_core::{Now, View};

/// The time between two turns. Origin: each minute needs a record, and one member in three may
/// miss its turn.
const TURN_SECS: u64 = 20;
/// When a minute's first turn starts. Origin: a guess at the usual difference of clocks.
const OFFSET_SECS: u64 = 2;
/// A prime that scatters adjacent ids, since an attacker could choose a long run of them.
const STRIDE: u64 = 2_654_435_761;
/// Fewer nodes than this poll no more often on their own schedules.
const MIN_NODES: usize = 3;
/// A partition of this many nodes is established, and needs no early polls for merging. Origin:
/// nodes that start together first form smaller ones.
const ESTABLISHED: usize = 8;

/// Returns whether the node should wait for its turn. `is_settled` means that its early polls are
/// over.
pub(super) fn applies(view: &View, is_settled: bool) -> bool {
    let n_nodes = view.entries.len() + 1;
    !view.neighbours.is_empty() && n_nodes >= if is_settled { MIN_NODES } else { ESTABLISHED }
}

/// Returns when the node's next turn starts, on the monotonic clock.
pub(super) fn next(view: &View, now: Now) -> Duration {
    let n_nodes = view.entries.len() as u64 + 1;
    let rank = view.entries.partition_point(|entry| entry.node_id() < view.own.node_id) as u64;
    let first = now.unix.as_secs().saturating_sub(OFFSET_SECS) / TURN_SECS + 1;
    let turn = first + (rank * STRIDE % n_nodes + n_nodes - first % n_nodes) % n_nodes;
    now.mono + Duration::from_secs(turn * TURN_SECS + OFFSET_SECS).saturating_sub(now.unix)
}
