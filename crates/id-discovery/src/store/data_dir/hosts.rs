//! The `hosts` file: the hosts through which the node joined its roster, one per line.

use std::path::Path;

use id_proto::Seed;

use super::{DataDir, DataDirError, files};

const HOSTS: &str = "hosts";
/// Maximum number of hosts. Origin: the number of peers in an invitation.
const MAX_HOSTS: usize = 16;
/// Origin: an id, a name of 253 bytes and a port for each.
const MAX_LEN: u64 = 512 * MAX_HOSTS as u64;

/// Reads the hosts in `data_dir`. Invalid lines are skipped.
#[doc(hidden)]
pub fn hosts(data_dir: &Path) -> Vec<Seed> {
    let text = files::read_text(&data_dir.join(HOSTS), MAX_LEN);
    text.lines().filter_map(|line| line.trim().parse().ok()).take(MAX_HOSTS).collect()
}

impl DataDir {
    pub(crate) fn load_hosts(&self) -> Vec<Seed> {
        hosts(&self.path)
    }

    /// Saves the first distinct hosts.
    pub(crate) fn save_hosts(&self, hosts: &[Seed]) -> Result<(), DataDirError> {
        let distinct = hosts.iter().enumerate().filter(|(n, it)| !hosts[..*n].contains(it));
        let hosts: Vec<_> = distinct.map(|(_, it)| it.clone()).take(MAX_HOSTS).collect();
        if hosts == self.load_hosts() {
            return Ok(());
        }
        self.write(HOSTS, hosts.iter().map(|it| format!("{it}\n")).collect::<String>().as_bytes())
    }
}
