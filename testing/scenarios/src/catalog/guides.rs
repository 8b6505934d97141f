//! The guides' commands, executed as they are written. [`super::manual`] lists the pages.

pub(super) mod cli;
pub(super) mod cluster;
pub(super) mod containers;
pub(super) mod life_cycle;
pub(super) mod networking;
pub(super) mod operations;
pub(super) mod private;
pub(super) mod services;
pub(super) mod tutorial;

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::PathBuf,
};

use anyhow::{Context, Result, ensure};
use id_harness::Program;

use super::roster::until;
use crate::world::World;

/// Runs `$line` in the home directory of the machine `$name`. The root file system is read-only in
/// the mount namespace of the command, so a system path that was not replaced causes an error.
const LOGIN: &str = r#"
mount -o remount,bind,ro /
unset ID_CLI_DATA_DIR XDG_DATA_HOME SSL_CERT_FILE SSL_CERT_DIR http_proxy all_proxy ALL_PROXY
mkdir -p "$name"; cd "$name"
export HOME="$PWD" TMPDIR="$PWD" PATH="$PWD/bin:$PATH" SHELL=/bin/sh
exec unshare --uts sh -c "hostname $name || exit; $line"
"#;

/// A host with a host name and a home directory.
#[derive(Clone, Copy)]
struct Machine<'a> {
    world: &'a World,
    host: usize,
    name: &'static str,
}

/// Returns a machine for each name, on hosts 1, 2 and so on.
fn machines<'a, const N: usize>(world: &'a World, names: [&'static str; N]) -> [Machine<'a>; N] {
    std::array::from_fn(|index| Machine { world, host: index + 1, name: names[index] })
}

/// Rewrites the system paths in `line` to lie under the home directory.
fn relocate(line: &str) -> String {
    let dirs = ["/etc/", "/mnt/", "/usr/local/", "/var/"];
    dirs.iter().fold(line.to_owned(), |line, dir| line.replace(dir, &format!("\"$HOME\"{dir}")))
}

fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// Returns whether a line of `text` contains all `words`.
fn has_line(text: &str, words: &[&str]) -> bool {
    text.lines().any(|line| words.iter().all(|word| line.contains(word)))
}

impl Machine<'_> {
    fn script(&self, line: &str) -> String {
        format!("exec 2>&1; name={} line={}{LOGIN}", self.name, quote(line))
    }

    /// Runs `line`, and returns its exit code and its stdout merged with stderr.
    fn attempt(&self, line: &str) -> Result<(Option<i32>, String)> {
        let script = self.script(&format!("timeout 120 sh -c {}", quote(line)));
        let output = self.world.shell(self.host, &script).output()?;
        Ok((output.status.code(), String::from_utf8_lossy(&output.stdout).trim().to_owned()))
    }

    /// Fails unless `line` exits with `code`, and prints all `words` in one line.
    fn expect(&self, line: &str, code: i32, words: &[&str]) -> Result<String> {
        let (actual, output) = self.attempt(line)?;
        ensure!(
            actual == Some(code) && (words.is_empty() || has_line(&output, words)),
            "{}$ {line}\nexpected code {code} and {words:?}, got {actual:?} and:\n{output}",
            self.name
        );
        Ok(output)
    }

    fn run(&self, line: &str) -> Result<String> {
        self.expect(line, 0, &[])
    }

    /// Runs `line` at a terminal, at which `input` is typed, and expects `words` in one line.
    fn at_terminal(&self, line: &str, input: &str, words: &[&str]) -> Result<String> {
        let line = format!("echo {} | script -qec {} /dev/null", quote(input), quote(line));
        self.expect(&line, 0, words)
    }

    /// Repeats `line` until it succeeds, and prints all `words` in one line.
    fn eventually(&self, line: &str, words: &[&str]) -> Result<String> {
        let mut last = Ok(String::new());
        let waited = until(line, || {
            last = self.expect(line, 0, words);
            Ok(last.is_ok())
        });
        last.and_then(|output| waited.map(|()| output))
    }

    /// Waits until this machine's node lists the comma-separated `names` as up.
    fn await_peers(&self, names: &str) -> Result<()> {
        self.eventually(&format!("id-cli peers --depth 0 --expect {names}"), &[]).map(drop)
    }

    /// Runs `line`, which must be refused because its key is not yet authorized. Returns the id
    /// that the error message says to add.
    fn refused_id(&self, line: &str) -> Result<String> {
        let (code, output) = self.attempt(line)?;
        let mut words =
            output.lines().filter(|it| it.contains("add ")).flat_map(|it| it.split(' '));
        let id = words.find(|it| it.len() == 64).filter(|_| code != Some(0));
        id.map(str::to_owned)
            .with_context(|| format!("{line} is not refused with an id:\n{output}"))
    }

    /// Starts a program, and waits until it prints `ready`. It is killed when the result is dropped.
    fn start(&self, line: &str, ready: &str) -> Result<Program> {
        let script = self.script(&format!("exec env {}", line.trim_end_matches('&')));
        let program = self.world.start_shell(self.host, &script)?;
        program.hear(&[ready]).with_context(|| format!("{}$ {line}", self.name))?;
        Ok(program)
    }

    fn start_node(&self, line: &str) -> Result<Program> {
        self.start(line, "ticket: ")
    }

    /// Invites `other`, starts its node, and waits until both list each other.
    fn invite(&self, other: Self) -> Result<Program> {
        self.run(&format!("id-cli invite --name {0} >../{0}.invitation", other.name))?;
        let node =
            other.start_node(&format!("id-node join --file ../{}.invitation", other.name))?;
        self.await_peers(other.name)?;
        other.await_peers(self.name)?;
        Ok(node)
    }

    fn file(&self, name: &str) -> PathBuf {
        self.world.file(self.name).join(name)
    }

    /// Writes an executable file into the home directory. Files in `bin` come first in `PATH`.
    fn write(&self, name: &str, text: &str) -> Result<()> {
        let path = self.file(name);
        fs::create_dir_all(path.with_file_name(""))?;
        fs::write(&path, text)?;
        Ok(fs::set_permissions(path, Permissions::from_mode(0o700))?)
    }

    /// Fails if other users can read the file.
    fn ensure_private(&self, name: &str) -> Result<()> {
        self.expect(&format!("stat -c %a {name}"), 0, &["600"]).map(drop)
    }
}
