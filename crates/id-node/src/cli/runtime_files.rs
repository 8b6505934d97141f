//! The files by which local programs find the running node.

use std::{io::ErrorKind, net::SocketAddr, time::Duration};

use id_node::{
    Node,
    data_dir::{DataDir, DataDirError, RuntimeFile},
};
use tokio::time::sleep;
use tracing::warn;

use super::{
    Settings,
    listeners::{local_addr, local_addrs},
    reload::Outcome,
    show::Report,
};

/// Delay before a failed write is retried. Origin: a guess; a write to a full disk fails at once.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The writer of `node.json` and `settings.json`.
pub(crate) struct RuntimeFiles<'a> {
    dir: &'a DataDir,
    http: Option<SocketAddr>,
    /// The settings, until they are written.
    settings: Option<String>,
    is_written: bool,
}

impl<'a> RuntimeFiles<'a> {
    /// Writes the files. A full disk is no error, since the node can serve its network without them.
    pub(crate) fn create(
        dir: &'a DataDir,
        node: &Node,
        http: Option<SocketAddr>,
        settings: &Settings,
    ) -> Result<Self, DataDirError> {
        let settings = Some(Report::to_record(settings, Outcome::default()));
        let mut files = Self { dir, http, settings, is_written: false };
        match files.write(node) {
            Err(DataDirError::Io { why, .. })
                if matches!(why.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
            {
                warn!(event = "disk_full", error = %why, "can't write node.json: id-cli finds this node only once there is space");
            }
            result => result?,
        }
        Ok(files)
    }

    /// Updates the files after each change of the secret, until the node stops.
    pub(crate) async fn keep_current(&mut self, node: &Node) {
        let mut changes = node.watch_networks();
        loop {
            let was_written = self.is_written;
            tokio::select! {
                changed = changes.next() => if changed.is_none() { return },
                () = sleep(RETRY_DELAY), if !was_written => {}
            }
            if let Err(error) = self.write(node)
                && was_written
            {
                warn!(%error, "can't update node.json: local clients still see the previous network");
            }
        }
    }

    fn write(&mut self, node: &Node) -> Result<(), DataDirError> {
        let network = &node.networks()[0];
        let runtime = RuntimeFile {
            node_id: node.id(),
            addrs: local_addrs(&node.endpoint().bound_sockets()),
            pid: std::process::id(),
            topic: network.topic().to_owned(),
            network_tag: network.tag().to_string(),
            http: self.http.map(local_addr),
        };
        publish(&runtime);
        self.is_written = false;
        self.settings.iter().try_for_each(|json| self.dir.write_settings(json))?;
        self.settings = None;
        self.dir.write_runtime_file(&runtime)?;
        self.is_written = true;
        Ok(())
    }
}

/// Publishes the node's address to other local users, in the service manager's runtime directory.
fn publish(runtime: &RuntimeFile) {
    let Some(dirs) = std::env::var_os("RUNTIME_DIRECTORY").filter(|dirs| !dirs.is_empty()) else {
        return;
    };
    let published = std::env::split_paths(&dirs)
        .next()
        .map(|dir| super::owner::as_started(|| runtime.publish(&dir)));
    if let Some(Err(error)) = published {
        warn!(%error, "can't publish the node's address to other local users");
    }
}
