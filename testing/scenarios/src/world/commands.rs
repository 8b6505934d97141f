//! Runs an administrator's commands on the lab's hosts, and simulates mishaps such as a full disk.

use std::{
    fs::{self, File},
    io::Write,
    process::Command,
    time::{Instant, SystemTime},
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{Program, forget_settings, logs, poll, project::pass, swarm::REST};
use serde_json::Value;

use super::{STOP_LIMIT, World};

impl World {
    pub(crate) fn cli_command(&self, host: usize, args: &[&str]) -> Command {
        let mut cli = self.network.command(host, &self.tools.cli);
        cli.args(args).arg("--data-dir").arg(self.data_dir(host));
        forget_settings(&mut cli);
        cli
    }

    pub(crate) fn lab_command(&self, host: usize) -> Command {
        self.network.command(host, &self.tools.lab)
    }

    pub(crate) fn pid(&self, host: usize) -> Result<u32> {
        Ok(self.node(host)?.program.id())
    }

    /// Runs `id-cli` on `host`, and fails unless it exits with `code`. Returns stdout and stderr.
    pub(crate) fn expect(&self, host: usize, args: &[&str], code: i32) -> Result<[String; 2]> {
        let output = self.cli_command(host, args).output().context("can't run id-cli")?;
        let [out, err] =
            [output.stdout, output.stderr].map(|it| String::from_utf8_lossy(&it).trim().to_owned());
        let actual = output.status.code();
        ensure!(
            actual == Some(code),
            "{args:?} on host {host} exits with {actual:?}:\n{out}\n{err}"
        );
        Ok([out, err])
    }

    /// Runs `id-cli … --json` on `host`, and returns the document whatever the exit code.
    pub(crate) fn document(&self, host: usize, args: &[&str]) -> Result<Value> {
        let (out, _) = self.cli(host, &[args, &["--json"]].concat())?;
        Ok(serde_json::from_str(&out).unwrap_or_default())
    }

    /// Starts `id-cli` on `host`. It is killed when the result is dropped.
    pub(crate) fn start_cli(&self, host: usize, args: &[&str]) -> Result<Program> {
        Program::start(&self.watchdog, &mut self.cli_command(host, args))
    }

    /// Returns a shell script for `host`, in whose environment `id-cli` finds that host's node.
    /// `$LAB` is the program `id-lab`.
    pub(crate) fn shell(&self, host: usize, script: &str) -> Command {
        let mut shell = self.network.command(host, "sh".as_ref());
        let script =
            format!("export PATH=\"${{1%/*}}:$PATH:/usr/sbin\" ID_CLI_DATA_DIR=\"$2\"\n{script}");
        shell.args(["-ec", &script, "sh"]).arg(&self.tools.cli).arg(self.data_dir(host));
        forget_settings(shell.current_dir(&self.files));
        shell.env("LAB", &self.tools.lab);
        shell
    }

    /// Starts a script in the environment that `shell` sets up. It is killed when the result is
    /// dropped.
    pub(crate) fn start_shell(&self, host: usize, script: &str) -> Result<Program> {
        Program::start(&self.watchdog, &mut self.shell(host, script))
    }

    /// Starts a script to whose stdin lines can be written.
    pub(crate) fn start_dialogue(&self, host: usize, script: &str) -> Result<Program> {
        Program::start(&self.watchdog, self.shell(host, script).stdin(std::process::Stdio::piped()))
    }

    /// Returns the path of a file in the working directory of scripts.
    pub(crate) fn file(&self, name: &str) -> std::path::PathBuf {
        self.files.join(name)
    }

    /// Runs `id-node` on `host` until it exits, and returns its exit code and stderr.
    pub(crate) fn run_node(&self, host: usize, args: &[&str]) -> Result<(Option<i32>, String)> {
        let mut node = self.network.command(host, &self.tools.node);
        node.args(args).arg("--data-dir").arg(self.data_dir(host));
        forget_settings(&mut node);
        let output = node.output().context("can't run id-node")?;
        Ok((output.status.code(), String::from_utf8_lossy(&output.stderr).into_owned()))
    }

    /// Returns the times at which the node on `host` has logged `event`.
    pub(crate) fn logged(&self, host: usize, event: &str) -> Result<Vec<SystemTime>> {
        Ok(self.logged_fields(host, event)?.into_iter().map(|(at, _)| at).collect())
    }

    /// Returns the time and the fields of each `event` in the log of the node on `host`.
    pub(crate) fn logged_fields(
        &self,
        host: usize,
        event: &str,
    ) -> Result<Vec<(SystemTime, Value)>> {
        let text = fs::read_to_string(self.node(host)?.log.path())?;
        let lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let lines = lines.filter(|line| line["fields"]["event"] == event);
        let time = |line: &Value| logs::parse_timestamp(line["timestamp"].as_str()?);
        Ok(lines.filter_map(|line| Some((time(&line)?, line["fields"].clone()))).collect())
    }

    /// Puts the data directory of `host` on a small disk, before its node first starts.
    pub(crate) fn use_small_disk(&self, host: usize) -> Result<()> {
        let dir = self.data_dir(host);
        fs::create_dir_all(&dir)?;
        pass(Command::new("mount").args(["-t", "tmpfs", "-o", "size=2m,mode=700", "lab"]).arg(&dir))
    }

    /// Fills the disk that `use_small_disk` has mounted, or frees it again.
    pub(crate) fn set_disk_full(&self, host: usize, is_full: bool) -> Result<()> {
        let path = self.data_dir(host).join("something-else");
        if !is_full {
            return Ok(fs::remove_file(path)?);
        }
        let mut file = File::options().create(true).append(true).open(path)?;
        match (0..1024).try_for_each(|_| file.write_all(&[0; 4096])) {
            Err(error) if error.kind() == std::io::ErrorKind::StorageFull => Ok(()),
            other => bail!("the disk is not full: {other:?}"),
        }
    }

    /// Replaces the data directory of host `to` by a copy of that of host `from`. Either number may
    /// belong to no host, in which case its directory serves as a backup.
    pub(crate) fn copy_data_dir(&self, from: usize, to: usize) -> Result<()> {
        let _ = fs::remove_dir_all(self.data_dir(to));
        pass(Command::new("cp").arg("-a").arg(self.data_dir(from)).arg(self.data_dir(to)))
    }

    /// Adds `n` invited members that never run to the roster of the stopped operator on `host`, and
    /// returns the size of its file.
    pub(crate) fn add_members(&self, host: usize, n: usize) -> Result<u64> {
        let mut command = Command::new(&self.tools.lab);
        pass(command.arg("roster").arg(self.data_dir(host)).arg(n.to_string()))?;
        Ok(fs::metadata(self.data_dir(host).join("roster"))?.len())
    }

    /// Waits until the node on `host` has a data directory file with this name.
    pub(crate) fn await_file(&self, host: usize, name: &str) -> Result<()> {
        let exists = || Ok(self.data_dir(host).join(name).exists().then_some(()));
        poll(Instant::now() + 3 * STOP_LIMIT, REST, exists)?.context(format!("{name} is not saved"))
    }
}
