//! Browser stories on a host of the lab.

use anyhow::Result;
use id_harness::project::capture;

use super::World;

impl World {
    /// Runs `id-browser` on `host`, and returns its report. It starts its own nodes.
    pub(crate) fn run_browser(&self, host: usize, args: &[&str]) -> Result<String> {
        let mut command = self.network.command(host, &self.tools.lab.with_file_name("id-browser"));
        command.arg("--node").arg(&self.tools.node).arg("--shots").arg(self.files.join("shots"));
        capture(command.args(args))
    }
}
