//! The format of measured figures and their targets.

/// The end of a line whose figure misses its target.
pub const MISSED: &str = "  MISSED";

/// Formats a figure, its target, and whether it misses that.
pub fn judged(what: &str, figure: f64, target: &str, holds: bool) -> String {
    let verdict = if holds { "" } else { MISSED };
    format!("{what:<56} {figure:>8.2}   {target}{verdict}")
}
