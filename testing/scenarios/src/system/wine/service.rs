//! The Windows service, from installation to removal, in a new Wine prefix.
//!
//! Wine runs services as the calling user, enforces no access control lists, and restarts no
//! service. At shutdown, Wine 8 closes its service manager before the services receive a control.
//! None of these is checked.

use std::{
    fs::{self, File},
    net::UdpSocket,
    os::unix::fs::PermissionsExt,
    path::PathBuf,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{PATIENCE, Program, poll, project::capture};

use super::{RANDOMNESS_DLL, Wine, compile, timed};

/// Outputs of `control.exe`.
const STARTING: &str = "state 2, exit 0/0";
const RUNNING: &str = "state 4, exit 0/0";
const STOPPED: &str = "state 1, exit 0/0";
const INVALID_SETTINGS: &str = "state 1, exit 1066/2";
const NOT_INSTALLED: &str = "error 1060";
/// Stop (0x1), shutdown (0x4), paramchange (0x8) and preshutdown (0x100).
const ACCEPTED: &str = "controls 0x10d, preshutdown timeout 10000 ms";

const SECRET: &str = "5f1c0e7a9b3d48c2a6e4f08d7b219c35";

struct Service<'a> {
    wine: &'a Wine,
    /// The service's prefix, which shuts down while `peer` keeps running in the other one.
    prefix: PathBuf,
    /// `%ProgramFiles%\id-node`
    root: PathBuf,
    peer: Program,
}

/// Runs all checks of the service.
pub(super) fn check(wine: &Wine) -> Result<()> {
    compile(include_str!("control.c"), &wine.programs.join("control.exe"), &[])?;
    fs::write(wine.dir.join("secret"), SECRET)?;
    let mut peer = wine.command("id-node.exe");
    peer.args(["-v", "--ephemeral", "--bind", "127.0.0.1:0", "--no-dht", "--relay", "disabled"]);
    peer.args(["--topic", "office", "--topic-secret-file", "secret"]);
    let peer = Program::start(&wine.watchdog, peer.stderr(Stdio::piped()))?;
    let prefix = wine.dir.join("prefix");
    let root = prefix.join("drive_c/Program Files/id-node");
    Service { wine, prefix, root, peer }.check()
}

impl Service<'_> {
    fn check(&self) -> Result<()> {
        let mut session = self.boot()?;
        let system = self.prefix.join("drive_c/windows/system32");
        fs::copy(self.wine.programs.join(RANDOMNESS_DLL), system.join(RANDOMNESS_DLL))?;
        timed("`service install` registers a stopped service", || self.install())?;
        timed("invalid settings stop it with code 2", || self.reject_settings())?;
        timed("a port in use is logged, and ends it as a failure", || self.fail_to_bind())?;
        let id = timed("it joins a private network, and id-cli finds it", || self.join())?;
        timed("`paramchange` reloads the settings", || self.reload())?;
        timed("a full log is rotated", || self.rotate_log())?;
        timed("`net stop` sends a goodbye", || {
            self.expect_goodbye(&id, || self.net("stop").map(drop))?;
            self.await_status(STOPPED)?;
            ensure!(!self.root.join("run/node.json").exists(), "node.json is still published");
            Ok(())
        })?;
        self.expect_event(&["peer_added", &id], || self.net("start").map(drop))?;
        timed("an upgrade restarts it with its id and settings", || {
            self.expect_event(&["peer_added", &id], || {
                self.expect_goodbye(&id, || self.manage("install").map(drop))
            })
        })?;
        timed("it accepts the controls of a shutdown", || {
            let accepted = self.control("accepted")?;
            ensure!(accepted == ACCEPTED, "{accepted}");
            Ok(())
        })?;
        timed("it starts with the system, with its id", || {
            // Wine shuts down when its last program has ended.
            session.write("")?;
            capture(Command::new("wineserver").arg("-w").env("WINEPREFIX", &self.prefix))?;
            self.expect_event(&["neighbour_up", &id], || self.boot().map(|new| session = new))
        })?;
        timed("`service uninstall` sends a goodbye and keeps the identity", || {
            self.expect_goodbye(&id, || self.manage("uninstall").map(drop))?;
            self.await_status(NOT_INSTALLED)?;
            ensure!(self.root.join("data/identity").exists(), "the identity is gone");
            Ok(())
        })
    }

    fn install(&self) -> Result<()> {
        // Wine ignores the flag that disables inheritance, so the parent must grant nothing.
        let program_files = self.root.parent().context("the root has no parent")?;
        fs::set_permissions(program_files, fs::Permissions::from_mode(0o770))?;
        // Open to all users until the installation.
        fs::create_dir_all(self.root.join("config"))?;
        fs::set_permissions(self.root.join("config"), fs::Permissions::from_mode(0o777))?;
        self.manage("install")?;
        let status = self.control("query")?;
        ensure!(status.starts_with("state 1,"), "{status}");
        let mut query = self.command("reg");
        let key =
            capture(query.args(["query", r"HKLM\System\CurrentControlSet\Services\id-node"]))?;
        for value in
            [r#""C:\Program Files\id-node\id-node.exe" service run"#, r"NT SERVICE\id-node"]
        {
            ensure!(key.contains(value), "the service lacks {value}:\n{key}");
        }
        // Wine reduces an access control list to a file mode.
        for dir in ["config", "data", "logs"] {
            let mode = fs::metadata(self.root.join(dir))?.permissions().mode();
            ensure!(mode & 0o007 == 0, "{dir} has mode {mode:o}");
        }
        Ok(())
    }

    fn reject_settings(&self) -> Result<()> {
        self.configure("127.0.0.1:0", "no-such-key = 1")?;
        self.command("net").args(["start", "id-node"]).output()?;
        self.await_status(INVALID_SETTINGS)?;
        self.control("await-exit")?;
        self.await_log("no-such-key")
    }

    fn fail_to_bind(&self) -> Result<()> {
        let taken = UdpSocket::bind("127.0.0.1:0")?;
        self.configure(&taken.local_addr()?.to_string(), "")?;
        self.command("net").args(["start", "id-node"]).output()?;
        self.await_log("the port is in use")?;
        // Windows restarts only a service that exits without a report. Wine keeps its last state.
        let status = self.control("await-exit")?;
        ensure!(status == STARTING, "{status}");
        Ok(())
    }

    /// Starts the service, and returns its node id.
    fn join(&self) -> Result<String> {
        self.configure("127.0.0.1:0", "name = 'cellar'")?;
        self.net("start")?;
        self.await_status(RUNNING)?;
        let runtime = fs::read(self.root.join("run/node.json")).context("run/node.json")?;
        let runtime: serde_json::Value = serde_json::from_slice(&runtime)?;
        let id = runtime["node_id"].as_str().context("node.json has no id")?;
        self.peer.hear_log(&["peer_added", id])?;
        let status = self.installed("id-cli.exe", &["status"])?;
        ensure!(status.contains(id), "id-cli shows another node:\n{status}");
        let settings = self.installed("id-node.exe", &["config", "show"])?;
        ensure!(settings.contains("cellar"), "these are not the service's settings:\n{settings}");
        Ok(id.to_owned())
    }

    fn reload(&self) -> Result<()> {
        self.configure("127.0.0.1:0", "name = 'attic'")?;
        self.control("paramchange")?;
        wait("the new name", || Ok(self.installed("id-cli.exe", &["peers"])?.contains("attic")))
    }

    fn rotate_log(&self) -> Result<()> {
        const FULL: u64 = 10 * 1024 * 1024;
        let log = self.root.join("logs/id-node.log");
        File::options().write(true).open(&log)?.set_len(FULL)?;
        wait("a new log", || Ok(fs::metadata(&log).is_ok_and(|log| log.len() < FULL)))?;
        ensure!(fs::metadata(log.with_extension("old.log"))?.len() >= FULL, "the log was cut");
        self.control("paramchange")?;
        self.await_log("reloaded")
    }

    /// Starts the prefix and its services. They run until the returned program reads a line.
    fn boot(&self) -> Result<Program> {
        let mut session = self.command(self.wine.programs.join("control.exe"));
        session.arg("session").stdin(Stdio::piped()).stderr(Stdio::null());
        let session = Program::start(&self.wine.watchdog, &mut session)?;
        // Wine takes up to a minute to create a prefix.
        session.hear_within(5 * PATIENCE, &["session: open"]).context("Wine does not start")?;
        Ok(session)
    }

    fn configure(&self, bind: &str, more: &str) -> Result<()> {
        let ticket = self.peer.value("ticket")?;
        let settings = format!(
            "topic = 'office'\nbind = '{bind}'\nno-dht = true\nrelay = 'disabled'\n\
             bootstrap = '{ticket}'\n{more}\n"
        );
        fs::write(self.root.join("config/topic-secret"), SECRET)?;
        Ok(fs::write(self.root.join("config/id-node.toml"), settings)?)
    }

    fn expect_goodbye(&self, id: &str, act: impl FnOnce() -> Result<()>) -> Result<()> {
        self.expect_event(&["peer_removed", id, "left"], act)
    }

    /// Runs `act`, and waits until the peer logs one more line with all `words`.
    fn expect_event(&self, words: &[&str], act: impl FnOnce() -> Result<()>) -> Result<()> {
        let matches = |line: &&str| words.iter().all(|word| line.contains(word));
        let count = || self.peer.log().lines().filter(matches).count();
        let before = count();
        act()?;
        wait(words[0], || Ok(count() > before))
            .with_context(|| format!("the peer's log:\n{}", self.peer.log()))
    }

    fn await_status(&self, expected: &str) -> Result<()> {
        wait(expected, || Ok(self.control("query")? == expected))
            .with_context(|| format!("the status is {:?}", self.control("query")))
    }

    fn await_log(&self, text: &str) -> Result<()> {
        let log = || fs::read_to_string(self.root.join("logs/id-node.log")).unwrap_or_default();
        wait(text, || Ok(log().contains(text))).with_context(|| format!("the log:\n{}", log()))
    }

    fn manage(&self, verb: &str) -> Result<String> {
        capture(self.command(self.wine.programs.join("id-node.exe")).args(["service", verb]))
    }

    fn installed(&self, program: &str, args: &[&str]) -> Result<String> {
        capture(self.command(self.root.join(program)).args(args))
    }

    fn net(&self, verb: &str) -> Result<String> {
        capture(self.command("net").args([verb, "id-node"]))
    }

    fn control(&self, verb: &str) -> Result<String> {
        capture(self.command(self.wine.programs.join("control.exe")).arg(verb))
    }

    fn command(&self, program: impl Into<PathBuf>) -> Command {
        self.wine.command_in(&self.prefix, &program.into())
    }
}

impl Drop for Service<'_> {
    fn drop(&mut self) {
        super::stop_server(&self.prefix);
    }
}

fn wait(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let (deadline, interval) = (Instant::now() + PATIENCE, Duration::from_millis(100));
    poll(deadline, interval, || Ok(is_done()?.then_some(())))?
        .with_context(|| format!("timed out waiting for {what}"))
}
