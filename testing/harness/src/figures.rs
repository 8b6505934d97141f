//! The format of measured figures and their targets.

/// The end of a line whose figure misses its target.
pub const MISSED: &str = "  MISSED";

/// Formats a figure, its target, and whether it misses that.
pub fn judged(what: &str, figure: f64, target: &str, holds: bool) -> String {
    let verdict = if holds { "" } else { MISSED };
    format!("{what:<56} {figure:>8.2}   {target}{verdict}")
}

/// A row of a published table: the figure's name, id's results, and those of its peer.
pub type Row = [String; 3];

/// Lists the result of each run. An infinite time stands for an event that never happened.
pub fn runs(values: impl IntoIterator<Item = f64>, decimals: usize) -> String {
    let text = |it: f64| if it.is_finite() { format!("{it:.decimals$}") } else { "never".into() };
    values.into_iter().map(text).collect::<Vec<_>>().join(", ")
}
