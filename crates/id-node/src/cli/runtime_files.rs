//! The files by which local programs find the running node, and its sockets.

use std::{io::ErrorKind, net::SocketAddr, path::PathBuf, sync::Arc, time::Duration};

use id_client::local::{host_name, socket::Audience};
use id_discovery::{DataDir, DataDirError, daemon::data_dir::RuntimeFile};
use tokio::{runtime::Handle, task::spawn_blocking, time::sleep};
use tracing::{info, warn};

use super::{
    Settings,
    listeners::{local_addr, local_addrs},
    reload::Outcome,
    show::Report,
};
use crate::Node;

/// Delay before a failed write is retried. Origin: a guess; a write to a full disk fails at once.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The writer of `node.json` and `settings.json`.
pub(crate) struct RuntimeFiles<'a> {
    dir: &'a Arc<DataDir>,
    http: Option<SocketAddr>,
    /// The settings, until they are written.
    settings: Option<String>,
    is_written: bool,
    _sockets: Vec<Box<dyn Send + Sync>>,
}

impl<'a> RuntimeFiles<'a> {
    /// Writes the files. A full disk is no error, since the node can serve its network without them.
    pub(crate) async fn create(
        dir: &'a Arc<DataDir>,
        node: &Node,
        http: Option<SocketAddr>,
        settings: &Settings,
    ) -> anyhow::Result<Self> {
        let settings = Some(Report::to_record(settings, Outcome::default()));
        // The sockets come first, so that whoever finds `node.json` finds them too.
        let _sockets = serve_sockets(dir, node, http.is_some());
        let mut files = Self { dir, http, settings, is_written: false, _sockets };
        match spawn_blocking(files.writing(node)).await?.inspect(|()| files.on_written()) {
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
        let mut changes = node.discovery().watch_networks();
        loop {
            let was_written = self.is_written;
            tokio::select! {
                changed = changes.next() => if changed.is_none() { return },
                () = sleep(RETRY_DELAY), if !was_written => {}
            }
            match spawn_blocking(self.writing(node)).await {
                Ok(Ok(())) => self.on_written(),
                Ok(Err(error)) if was_written => {
                    warn!(%error, "can't update node.json: local clients still see the previous network");
                }
                _ => {}
            }
        }
    }

    /// Returns the blocking work that writes the files.
    fn writing(&mut self, node: &Node) -> impl FnOnce() -> Result<(), DataDirError> + use<> {
        let network = &node.discovery().networks()[0];
        let runtime = RuntimeFile {
            node_id: node.id(),
            addrs: local_addrs(&node.endpoint().bound_sockets()),
            pid: std::process::id(),
            topic: network.topic().to_owned(),
            network_tag: network.tag().to_string(),
            http: self.http.map(local_addr),
            host: host_name(),
        };
        self.is_written = false;
        let (dir, settings) = (self.dir.clone(), self.settings.clone());
        move || {
            publish(&runtime);
            settings.iter().try_for_each(|json| dir.write_settings(json))?;
            dir.write_runtime_file(&runtime)
        }
    }

    fn on_written(&mut self) {
        (self.settings, self.is_written) = (None, true);
    }
}

/// Serves the owner's socket, and that of other users if the node shows them its page. The node
/// runs without either.
fn serve_sockets(dir: &DataDir, node: &Node, has_http: bool) -> Vec<Box<dyn Send + Sync>> {
    let mut sockets = Vec::new();
    match node.serve_socket(dir.path(), Audience::Owner) {
        Ok(socket) => sockets.push(socket),
        Err(error) => {
            info!(%error, "no socket in the data directory: local programs dial the node")
        }
    }
    if has_http && let Some(dir) = public_dir() {
        let runtime = Handle::current();
        let serve = || {
            let _context = runtime.enter();
            node.serve_socket(&dir, Audience::Guests)
        };
        match super::owner::as_started(serve) {
            Ok(socket) => sockets.push(socket),
            Err(error) => warn!(%error, "can't open the socket for other local users"),
        }
    }
    sockets
}

/// Publishes the node's address to other local users.
fn publish(runtime: &RuntimeFile) {
    let published = public_dir().map(|dir| super::owner::as_started(|| runtime.publish(&dir)));
    if let Some(Err(error)) = published {
        warn!(%error, "can't publish the node's address to other local users");
    }
}

/// Returns the service manager's runtime directory, which all local users can read.
fn public_dir() -> Option<PathBuf> {
    let dirs = std::env::var_os("RUNTIME_DIRECTORY").filter(|dirs| !dirs.is_empty())?;
    std::env::split_paths(&dirs).next()
}
