//! The `drained` file: the names of the services that take no new connections, one per line.

use std::collections::BTreeSet;

use id_proto::services::ServiceName;

use super::{DataDir, DataDirError, files};

const DRAINED: &str = "drained";
/// Origin: more than the names that fit into a node's tags.
const MAX_LEN: u64 = 16 * 1024;

impl DataDir {
    /// Reads the drained services. Invalid lines are skipped.
    #[doc(hidden)]
    pub fn load_drained(&self) -> BTreeSet<ServiceName> {
        let text = files::read_text(&self.path.join(DRAINED), MAX_LEN);
        text.lines().filter_map(|line| line.trim().parse().ok()).collect()
    }

    /// Saves the drained services.
    #[doc(hidden)]
    pub fn save_drained(&self, names: &BTreeSet<ServiceName>) -> Result<(), DataDirError> {
        self.write(DRAINED, names.iter().map(|it| format!("{it}\n")).collect::<String>().as_bytes())
    }
}
