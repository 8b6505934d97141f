//! The Node.js package: packed, installed in an empty folder, and tested there.

use std::{
    env::{
        self,
        consts::{DLL_PREFIX, DLL_SUFFIX},
    },
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use id_harness::{
    Watchdog,
    project::{Project, capture, pass},
    swarm::Loopback,
};

/// Time limit of a test file, in milliseconds. Origin: ten times the longest on an idle machine.
const TEST_TIMEOUT_MS: u32 = 300_000;

/// Lints and type-checks the sources, and runs the tests against the installed package.
pub fn check(project: &Project) -> Result<()> {
    pass(npm(project).args(["run", "lint"]))?;
    run_tests(project, Path::new("test"), &installed(project))
}

/// Runs the README programs and the chat of the package in `released` with today's package, and
/// type-checks its examples.
pub fn check_released(project: &Project, released: &Path) -> Result<()> {
    let dir = installed(project).join("released");
    // Without their `package.json`, the sources import the installed package.
    let sources = dir.join("sources");
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(sources.join("node_modules"))?;
    fs::create_dir_all(sources.join("test"))?;
    let tests = ["readme.test.mts", "daemon.mts", "support.mts", "tsconfig.json"];
    let tests = tests.map(|file| released.join("test").join(file));
    pass(Command::new("cp").args(tests).arg(sources.join("test")))?;
    let parts = ["examples", "tsconfig.json"].map(|part| released.join(part));
    pass(Command::new("cp").arg("-R").args(parts).arg(&sources))?;
    // The test reads the installed README, so a copy of the installation gets the released one.
    pass(Command::new("cp").arg("-al").arg(installed(project).join("node_modules")).arg(&dir))?;
    let readme = dir.join("node_modules/id-discovery/README.md");
    fs::remove_file(&readme)?;
    fs::copy(released.join("README.md"), readme)?;
    let types = "node_modules/@types";
    symlink(project.root.join("crates/id-js").join(types), sources.join(types))?;
    run_tests(project, &sources.join("test"), &dir.join("compiled"))
}

/// Compiles the TypeScript project `tests` into `out`, in or below the installation, and runs it.
fn run_tests(project: &Project, tests: &Path, out: &Path) -> Result<()> {
    let mut tsc = npm(project);
    tsc.args(["exec", "--no", "--", "tsc", "--noEmit", "false", "--project"]).arg(tests);
    pass(tsc.arg("--outDir").arg(out))?;

    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let loopback = Loopback::new(&watchdog)?;
    let mut node = loopback.command(Path::new("node"));
    node.args(["--test", "--test-reporter=spec", &format!("--test-timeout={TEST_TIMEOUT_MS}")]);
    for file in fs::read_dir(out.join("test"))? {
        let path = file?.path();
        node.args(path.to_string_lossy().ends_with(".test.mjs").then_some(&path));
    }
    let path = env::var_os("PATH").unwrap_or_default();
    let path = [project.target_dir().join("debug")].into_iter().chain(env::split_paths(&path));
    pass(node.env("PATH", env::join_paths(path)?).env("TMPDIR", scratch.path()))
}

/// Returns the folder in which programs can import `id-discovery`, after [`install`].
pub fn installed(project: &Project) -> PathBuf {
    project.target_dir().join("javascript")
}

/// Packs the library of the dev profile, and installs the tarball in an empty folder.
pub fn install(project: &Project) -> Result<()> {
    let dir = installed(project);
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir)?;
    install_into(project, &dir, &[pack(project, &dir)?])
}

fn install_into(project: &Project, dir: &Path, tarballs: &[PathBuf]) -> Result<()> {
    // Without a manifest, npm would install into an ancestor that has one.
    fs::write(dir.join("package.json"), "{}\n")?;
    capture(npm(project).current_dir(dir).args(["install", "--offline"]).args(tarballs))?;
    Ok(())
}

/// Installs the tarballs of a release in an empty folder, and runs the tests there.
pub fn check_tarballs(project: &Project, tarballs: &[PathBuf]) -> Result<()> {
    let empty = tempfile::tempdir()?;
    install_into(project, empty.path(), tarballs)?;
    run_tests(project, Path::new("test"), empty.path())
}

/// Runs `npm pack` with the library of the dev profile. Returns the tarball's path.
fn pack(project: &Project, dir: &Path) -> Result<PathBuf> {
    capture(npm(project).args(["ci", "--ignore-scripts", "--include=dev", "--prefer-offline"]))?;
    let library = project.target_dir().join(format!("debug/{DLL_PREFIX}id_js{DLL_SUFFIX}"));
    let mut pack = npm(project);
    pack.args(["pack", "--ignore-scripts=false", "--pack-destination"]).arg(dir);
    let output = capture(pack.env("ID_JS_LIBRARY", library))?;
    Ok(dir.join(output.lines().last().context("npm pack names no tarball")?))
}

/// Returns an npm command in the package's source directory.
fn npm(project: &Project) -> Command {
    let mut npm = Command::new("npm");
    npm.current_dir(project.root.join("crates/id-js"));
    npm.args(["--loglevel=error", "--no-audit", "--no-fund", "--no-update-notifier"]);
    npm
}
