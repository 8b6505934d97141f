//! The project that this program was built from: where it is, and how to run cargo in it.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, bail, ensure};
use serde_json::Value;

/// The target of browsers.
pub const WASM: &str = "wasm32-unknown-unknown";

/// The workspace.
#[derive(Debug)]
pub struct Project {
    /// The directory that holds the workspace's `Cargo.toml`.
    pub root: PathBuf,
    /// The oldest Rust that it promises to build with, as `Cargo.toml` writes it.
    pub rust_version: String,
    target_dir: PathBuf,
}

/// The programs under test.
#[derive(Debug, Clone)]
pub struct Binaries {
    /// `id-node`.
    pub node: PathBuf,
    /// `id-cli`.
    pub cli: PathBuf,
}

impl Project {
    /// Asks cargo about the workspace.
    pub fn load() -> Result<Self> {
        let manifest_dir = Path::new(env!("CARGO_MANIFEST_DIR"));
        let mut command = cargo(manifest_dir);
        command.args(["metadata", "--format-version", "1", "--no-deps"]);
        let metadata: Value = serde_json::from_str(&capture(&mut command)?)?;
        Ok(Self {
            root: text(&metadata, "/workspace_root")?.into(),
            target_dir: text(&metadata, "/target_directory")?.into(),
            rust_version: text(&metadata, "/packages/0/rust_version")?.to_owned(),
        })
    }

    /// The cargo that runs this program, in the project's root.
    pub fn cargo<const N: usize>(&self, args: [&str; N]) -> Command {
        let mut command = cargo(&self.root);
        command.args(args);
        command
    }

    /// A cargo command for the whole workspace and all its features, whatever it does: so every
    /// command gives the dependencies the same features, and none is compiled twice.
    pub fn workspace(&self, command: &str) -> Command {
        let mut cargo = cargo(&self.root);
        // The package `id` only repeats two binaries.
        cargo.args(command.split(' ')).args(["--workspace", "--exclude=id"]);
        cargo.args(["--all-features", "--locked"]);
        cargo
    }

    /// Returns the dev profile of dependencies. Another workspace with the same one shares their builds.
    pub fn profiles(&self) -> Result<String> {
        let manifest = fs::read_to_string(self.root.join("Cargo.toml"))?;
        Ok(manifest[manifest.find("\n[profile.dev]").unwrap_or(manifest.len())..].to_owned())
    }

    /// Builds the programs.
    pub fn build_binaries(&self) -> Result<Binaries> {
        eprintln!("building id-node and id-cli (the first time takes minutes)");
        pass(self.workspace("build").arg("--bins"))?;
        self.built_binaries()
    }

    /// Where builds are, a directory for each profile.
    pub fn target_dir(&self) -> &Path {
        &self.target_dir
    }

    /// Where labs keep what they need while they run, and what is kept of those that failed.
    pub fn lab_dir(&self) -> PathBuf {
        self.target_dir.join("lab")
    }

    /// The programs that an earlier build left.
    pub fn built_binaries(&self) -> Result<Binaries> {
        Binaries::in_dir(&self.target_dir.join("debug"))
    }
}

/// Returns the path of `xtask`, which must be the running program or lie beside it.
pub fn xtask() -> Result<PathBuf> {
    // Once a build has replaced the file of this process, its own name ends with " (deleted)".
    Ok(env::current_exe()?.with_file_name("xtask"))
}

impl Binaries {
    /// Those that a build left there.
    pub fn in_dir(dir: &Path) -> Result<Self> {
        // They are started in other directories, from where a relative path leads elsewhere.
        let dir = dir.canonicalize().with_context(|| format!("there is no {}", dir.display()))?;
        let binaries = Self { node: dir.join("id-node"), cli: dir.join("id-cli") };
        for path in [&binaries.node, &binaries.cli] {
            ensure!(path.exists(), "the build left no {}", path.display());
        }
        Ok(binaries)
    }
}

/// Runs `command` with our own stdout and stderr; its failure is ours.
pub fn pass(command: &mut Command) -> Result<()> {
    let status = command.status().with_context(|| format!("can't run {}", line(command)))?;
    ensure!(status.success(), "{} failed ({status})", line(command));
    Ok(())
}

/// Runs `command` and returns its stdout; its stderr is shown only if it fails.
pub fn capture(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("can't run {}", line(command)))?;
    if !output.status.success() {
        let stderr = String::from_utf8_lossy(&output.stderr);
        bail!("{} failed ({}): {}", line(command), output.status, stderr.trim_end());
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Runs `command` with our own stderr, and returns its stdout.
pub fn stdout_of(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("can't run {}", line(command)))?;
    ensure!(output.status.success(), "{} failed ({})", line(command), output.status);
    Ok(String::from_utf8(output.stdout)?)
}

/// Whether `command` runs and succeeds; for asking whether a tool is installed.
pub fn succeeds(command: &mut Command) -> bool {
    command
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// Returns the nginx program. Debian has it outside an ordinary user's `PATH`.
pub fn nginx() -> Result<&'static str> {
    let mut places = ["nginx", "/usr/sbin/nginx"].into_iter();
    places.find(|it| succeeds(Command::new(it).arg("-v"))).context("nginx is missing")
}

/// `command` as one would type it: the program by its bare name.
pub fn line(command: &Command) -> String {
    let program = Path::new(command.get_program()).file_name().unwrap_or_default();
    let mut words = vec![program.to_string_lossy()];
    words.extend(command.get_args().map(|arg| arg.to_string_lossy()));
    words.join(" ")
}

/// Returns a cargo command that runs in `dir`.
pub fn cargo(dir: &Path) -> Command {
    in_dir(Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())), dir)
}

/// Makes `command` run in `dir`, without the variables that describe the running package.
pub fn in_dir(mut command: Command, dir: &Path) -> Command {
    command.current_dir(dir);
    launcher::remove_package_variables(&mut command);
    command
}

fn text<'a>(metadata: &'a Value, pointer: &str) -> Result<&'a str> {
    metadata
        .pointer(pointer)
        .and_then(Value::as_str)
        .with_context(|| format!("cargo metadata says nothing at {pointer}"))
}
