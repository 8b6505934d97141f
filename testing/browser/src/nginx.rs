//! nginx as a reverse proxy on loopback, with its default proxy settings.

use std::{
    fs,
    net::{Ipv4Addr, SocketAddr, TcpListener},
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use tempfile::TempDir;
use tokio::{
    net::TcpStream,
    process::{Child, Command},
    time::sleep,
};

/// Origin: a guess; it starts within milliseconds.
const START_TIMEOUT: Duration = Duration::from_secs(20);

/// A running nginx. It is killed when dropped.
#[derive(Debug)]
pub(crate) struct Nginx {
    pub(crate) addr: SocketAddr,
    process: Option<Child>,
    program: PathBuf,
    dir: TempDir,
}

impl Nginx {
    pub(crate) async fn start(program: &Path, upstream: SocketAddr) -> Result<Self> {
        let dir = tempfile::Builder::new().prefix("id-browser-nginx-").tempdir()?;
        let addr = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        let temp_paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|kind| format!("{kind}_temp_path {kind};"))
            .join(" ");
        // A user namespace has no user but root. nginx ignores `user` for other users.
        let config = format!(
            "daemon off; master_process off; user root; pid pid; events {{}}
            http {{
                access_log off; {temp_paths}
                server {{ listen {addr}; location / {{ proxy_pass http://{upstream}; }} }}
            }}"
        );
        fs::write(dir.path().join("nginx.conf"), config)?;
        let mut nginx = Self { addr, process: None, program: program.to_owned(), dir };
        nginx.restart().await?;
        Ok(nginx)
    }

    /// Kills nginx, which cuts its connections.
    pub(crate) async fn stop(&mut self) -> Result<()> {
        if let Some(mut process) = self.process.take() {
            process.kill().await?;
        }
        Ok(())
    }

    /// Stops nginx, and waits until a new one listens.
    pub(crate) async fn restart(&mut self) -> Result<()> {
        self.stop().await?;
        let mut command = Command::new(&self.program);
        command.arg("-p").arg(self.dir.path()).args(["-c", "nginx.conf", "-e", "error.log"]);
        let process = command.stdin(Stdio::null()).kill_on_drop(true).spawn();
        self.process = Some(process.context("can't run nginx")?);
        let deadline = Instant::now() + START_TIMEOUT;
        while TcpStream::connect(self.addr).await.is_err() {
            ensure!(Instant::now() < deadline, "nginx doesn't listen at {}", self.addr);
            sleep(Duration::from_millis(5)).await;
        }
        Ok(())
    }
}
