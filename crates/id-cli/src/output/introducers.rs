//! Introducers, the sources of a node's table entries, as `status` and `explain` print them.

use id_client::id_proto::{self, IntroducersReport};
use id_render::text;
use serde::Serialize;

/// One introducer.
#[derive(Debug, Serialize)]
pub(crate) struct Introducer {
    node_id: String,
    /// Whether it is a neighbour in gossip now.
    neighbour: bool,
    /// The number of table entries that it introduced.
    entries: u64,
    /// The number of those that never responded to the node's dial.
    unverified: u64,
    /// The number of unverified entries beyond which each new one is charged to `squeeze`.
    quota: u64,
    /// The unverified entries that it may add now, while the table has room.
    room: u64,
    /// The entries that it may add now, if the table is full or its quota is used up.
    squeeze: u64,
    /// The number of dials to its entries that may still fail.
    dials: u64,
}

/// An introducer, with its share of the table.
#[derive(Debug, Serialize)]
pub(crate) struct IntroducerShare {
    #[serde(flatten)]
    introducer: Introducer,
    share_percent: f64,
}

/// The introducers that a node reports.
#[derive(Debug, Serialize)]
pub(crate) struct Introducers {
    /// The total, including those that the node omits.
    count: u64,
    /// In descending order of entries.
    largest: Vec<IntroducerShare>,
}

impl Introducer {
    pub(crate) fn new(introducer: &id_proto::Introducer) -> Self {
        Self {
            node_id: introducer.node_id.to_string(),
            neighbour: introducer.is_neighbour,
            entries: introducer.n_entries,
            unverified: introducer.n_unverified,
            quota: introducer.quota,
            room: introducer.room.into(),
            squeeze: introducer.squeeze.into(),
            dials: introducer.dials.into(),
        }
    }

    /// Describes the introducer in one sentence.
    pub(crate) fn sentence(&self, share: &str) -> String {
        let Self { entries, unverified, quota, room, squeeze, dials, .. } = self;
        let neighbour = if self.neighbour { " (neighbour)" } else { "" };
        format!(
            "{}{neighbour} brought {entries} peers{share}, {unverified} of them unverified (quota \
             {quota}); may bring {room} more, {squeeze} into a full table; {dials} dials may fail",
            text::short_id(&self.node_id),
        )
    }
}

impl Introducers {
    pub(crate) fn new(report: &IntroducersReport) -> Self {
        let share = |introducer: &id_proto::Introducer| IntroducerShare {
            introducer: Introducer::new(introducer),
            share_percent: percent(introducer.n_entries, report.table_size),
        };
        Self {
            count: report.n_introducers,
            largest: report.introducers.iter().map(share).collect(),
        }
    }

    /// Returns a line for each introducer, and one for the omitted ones.
    pub(crate) fn lines(&self) -> Vec<(&'static str, String)> {
        let sentence = |it: &IntroducerShare| {
            it.introducer.sentence(&format!(" ({:.1} % of the table)", it.share_percent))
        };
        let mut lines: Vec<_> =
            self.largest.iter().map(|it| ("introducer", sentence(it))).collect();
        let n_more = self.count.saturating_sub(self.largest.len() as u64);
        if n_more > 0 {
            lines.push(("introducers", format!("{n_more} more, with fewer peers")));
        }
        lines
    }
}

/// Returns a percentage, rounded to a tenth.
fn percent(part: u64, whole: u64) -> f64 {
    (part as f64 * 1000.0 / whole.max(1) as f64).round() / 10.0
}
