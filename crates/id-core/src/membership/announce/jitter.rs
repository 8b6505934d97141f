//! Deterministic jitter, derived from node ids.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

/// Returns a value in 0..=1 that is constant for a node and differs between nodes.
pub(in crate::membership) fn of_node(id: &PublicKey) -> f64 {
    (spread(bits(id) ^ bits(id).rotate_left(32)) >> 32) as f64 / f64::from(u32::MAX)
}

/// Returns a value in 0..1 that differs by node, peer and time.
pub(in crate::membership) fn of_pair(me: &PublicKey, peer: &PublicKey, at: Duration) -> f64 {
    let seed = bits(me) ^ bits(peer).rotate_left(32) ^ at.as_millis() as u64;
    (spread(seed) >> 40) as f64 / f64::from(1 << 24)
}

/// Returns the first 64 bits of an id.
pub(in crate::membership) fn bits(id: &PublicKey) -> u64 {
    u64::from_le_bytes(id.as_bytes()[..8].try_into().expect("eight bytes"))
}

/// Mixes the low bits into the high ones, with the multiplier of Knuth's MMIX generator.
pub(in crate::membership) fn spread(bits: u64) -> u64 {
    bits.wrapping_mul(6_364_136_223_846_793_005)
}
