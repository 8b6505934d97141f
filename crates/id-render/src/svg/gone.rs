//! The list of gone peers below the picture. They have no edges, and so no place in it.

use std::cmp::Ordering;

use super::{MAX_LABELLED, label};
use crate::{
    Row, text,
    xml::{Append, escape},
};

const LINE_HEIGHT: f64 = 18.0;

/// Returns the elements of a list that begins at `top`, and its height.
pub(super) fn draw(gone: &[Row], top: f64) -> (String, f64) {
    let mut latest: Vec<_> = gone.iter().collect();
    latest.sort_by(|a, b| a.gone_secs.partial_cmp(&b.gone_secs).unwrap_or(Ordering::Equal));
    let lines = latest.iter().take(MAX_LABELLED).map(|peer| {
        let name = label(peer.name.as_deref(), &peer.node_id);
        let line = format!("{name} · {} {} ago", peer.presence(), text::age(peer.gone_secs));
        format!("{}<title>{}</title>", escape(&line), escape(&peer.node_id))
    });
    let rest =
        gone.get(MAX_LABELLED).map(|_| format!("{} more are gone", gone.len() - MAX_LABELLED));
    let (mut elements, mut height) = (String::new(), 0.0);
    for line in lines.chain(rest) {
        let y = top + height;
        elements.append(format_args!("  <text x=\"20\" y=\"{y:.0}\">{line}</text>\n"));
        height += LINE_HEIGHT;
    }
    (elements, height)
}
