//! The `hubs` file: a hash of the network's topic, and then the URL of one hub per line.

use std::path::Path;

use id_proto::hub::{Hub, MAX_HUBS};

use super::{DataDir, DataDirError, files};

const HUBS: &str = "hubs";
/// Origin: the header, and a URL of at most 127 bytes for each hub.
const MAX_LEN: u64 = 128 * (1 + MAX_HUBS as u64);

/// Reads the hubs that the node in `data_dir` has reached in the network `topic`. Invalid lines are
/// skipped.
#[doc(hidden)]
pub fn hubs(data_dir: &Path, topic: &str) -> Vec<Hub> {
    let text = files::read_text(&data_dir.join(HUBS), MAX_LEN);
    let lines = text.strip_prefix(&header(topic)).unwrap_or_default().lines();
    lines.filter_map(|line| Hub::of_url(&line.trim().parse().ok()?)).take(MAX_HUBS).collect()
}

impl DataDir {
    pub(crate) fn save_hubs(&self, topic: &str, hubs: &[Hub]) -> Result<(), DataDirError> {
        if hubs.is_empty() {
            return self.remove(HUBS);
        }
        let text = hubs.iter().fold(header(topic), |text, it| format!("{text}\n{}", it.url()));
        self.write(HUBS, format!("{text}\n").as_bytes())
    }
}

fn header(topic: &str) -> String {
    blake3::hash(topic.as_bytes()).to_hex().to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::id;

    #[test]
    fn hubs_are_restored_only_in_their_network() {
        let home = tempfile::tempdir().unwrap();
        let addr = "[2001:1111:2222:3333:4444:5555:6666:7777]:65535".parse().unwrap();
        let saved = [1, 2, 3, 4].map(|seed| Hub { id: id(seed), addr });
        DataDir::open(home.path()).unwrap().save_hubs("office", &saved).unwrap();
        assert_eq!(hubs(home.path(), "office"), saved);
        assert_eq!(hubs(home.path(), "lab"), []);
    }
}
