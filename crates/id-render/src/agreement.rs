//! The result of comparing the peers' views of the network.

use id_client::CrawlReport;
use serde::Serialize;

/// The outcome of the view comparison.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Check {
    /// No comparison was requested.
    #[default]
    NotWanted,
    /// The crawl's edges are missing or incomplete, so the views cannot be compared.
    Unknown,
    /// The views were compared.
    Known(Agreement),
}

/// Statistics of the graph of which responders list each other.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Agreement {
    /// Whether the graph has several islands, which indicates a partition.
    pub split: bool,
    /// The sizes of the weakly connected components, largest first.
    pub islands: Vec<usize>,
    /// The sizes of the strongly connected components, largest first.
    pub strong_islands: Vec<usize>,
    /// The number of edges without a reverse edge.
    pub one_way_edges: usize,
    /// The median age of the entries that the responders listed.
    pub median_edge_age_secs: Option<u32>,
    /// The maximum age of those entries.
    pub oldest_edge_age_secs: Option<u32>,
    /// Each responder's view, sorted by node id.
    pub views: Vec<View>,
}

/// One responder's view of the other responders.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct View {
    /// The responder's node id.
    pub node_id: String,
    /// The number of other responders that it does not list.
    pub missing: usize,
    /// `missing` as a fraction of the other responders.
    pub missing_share: f64,
    /// Its component, as an index into [`Agreement::islands`].
    pub island: usize,
    /// Its component, as an index into [`Agreement::strong_islands`].
    pub strong_island: usize,
}

impl Check {
    /// Compares the views of a crawl.
    pub fn of(report: &CrawlReport) -> Self {
        let Some(found) = report.agreement() else { return Self::Unknown };
        let view = |view: &id_client::View| View {
            node_id: report.peers[view.peer as usize].node_id.to_string(),
            missing: view.n_missing,
            missing_share: thousandths(found.share_missing(view)),
            island: view.island,
            strong_island: view.strong_island,
        };
        Self::Known(Agreement {
            split: found.is_split(),
            one_way_edges: found.n_one_way,
            median_edge_age_secs: found.median_age_secs,
            oldest_edge_age_secs: found.oldest_age_secs,
            views: found.views.iter().map(view).collect(),
            islands: found.islands,
            strong_islands: found.strong_islands,
        })
    }

    /// Returns whether a comparison was requested.
    pub fn is_wanted(&self) -> bool {
        *self != Self::NotWanted
    }
}

/// Rounds to three decimals.
pub fn thousandths(number: f64) -> f64 {
    (number * 1e3).round() / 1e3
}
