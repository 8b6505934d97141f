//! Sets `ID_VERSION` to the package version, followed by `+` and the source commit if it is known.

use std::{env, fs, path::Path, process::Command};

/// Number of hex digits of the commit in the version.
const COMMIT_LEN: usize = 7;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=ID_COMMIT");
    let commit = env::var("ID_COMMIT").ok().or_else(from_package).or_else(from_git);
    let commit = commit.as_deref().and_then(abbreviate).or_else(from_archive);
    let suffix = commit.map(|commit| format!("+{commit}")).unwrap_or_default();
    println!("cargo::rustc-env=ID_VERSION={}{suffix}", env!("CARGO_PKG_VERSION"));
}

fn abbreviate(commit: &str) -> Option<&str> {
    commit.get(..COMMIT_LEN).filter(|digits| digits.bytes().all(|it| it.is_ascii_hexdigit()))
}

/// Returns the commit that `cargo package` recorded.
fn from_package() -> Option<String> {
    let info = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    Some(info.split_once("\"sha1\"")?.1.split('"').nth(1)?.to_owned())
}

/// Returns the commit that `git archive` substituted into this file (see `.gitattributes`).
fn from_archive<'a>() -> Option<&'a str> {
    abbreviate("$Format:%H$")
}

/// Returns the checked-out commit, and has cargo run this script again when it changes.
fn from_git() -> Option<String> {
    // See `.cargo/config.toml`.
    println!("cargo::rerun-if-env-changed=ID_STAMP_PROGRAMS_ONLY");
    if env::var_os("ID_STAMP_PROGRAMS_ONLY").is_some() && env::var("PROFILE").ok()? == "debug" {
        return None;
    }
    // A copy that is vendored into another repository must not report that repository's commit.
    if git(&["rev-parse", "--show-prefix"])? != "crates/id-core/" {
        return None;
    }
    // The reflog changes with every commit, also when the branch's own file is packed.
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    Some(text.trim().to_owned())
}
