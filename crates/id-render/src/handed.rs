//! The result of importing crawled peers into a node (`id-cli peers --discover-to`).

use std::collections::BTreeMap;

use id_client::id_proto::DiscoverReport;
use serde::{Deserialize, Serialize};

/// The counts of an import: `handed = new + known + refused`.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct Handed {
    /// The number of peers sent.
    pub handed: u64,
    /// Peers that were not in the node's table.
    pub new: u64,
    /// Peers that were already in the table, updated or not.
    pub known: u64,
    /// Announcements that the node rejected, by its reason.
    pub refused: BTreeMap<String, u64>,
}

impl Handed {
    /// Adds the report of one batch. The client has already checked that its counts add up.
    pub fn add(&mut self, report: &DiscoverReport) {
        self.handed += report.total().unwrap_or_default();
        self.new += report.n_new;
        self.known += report.n_newer + report.n_known;
        for (reason, n) in &report.refused {
            let reason = reason.as_str();
            let reason = reason.strip_prefix("refused_").unwrap_or(reason);
            *self.refused.entry(reason.to_owned()).or_default() += n;
        }
    }
}
