//! Sets `ID_PROGRAM_VERSION` in the builds in which id-discovery's version omits the commit; see
//! the workspace's `.cargo/config.toml`.

use std::{env, path::Path, process::Command};

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if let Some(commit) = checked_out_commit() {
        println!("cargo::rustc-env=ID_PROGRAM_VERSION={}+{commit}", env!("CARGO_PKG_VERSION"));
    }
}

/// Returns seven digits of the commit, and has cargo run this script again when it changes.
fn checked_out_commit() -> Option<String> {
    let is_set = |name: &str| {
        println!("cargo::rerun-if-env-changed={name}");
        env::var_os(name).is_some()
    };
    let is_needed = is_set("ID_STAMP_PROGRAMS_ONLY") && !is_set("ID_COMMIT");
    (is_needed && env::var("PROFILE").ok()? == "debug").then_some(())?;
    let args = ["--show-prefix", "--git-path", "HEAD", "--git-path", "logs/HEAD", "HEAD"];
    let output = Command::new("git").arg("rev-parse").args(args).output().ok()?;
    let text = String::from_utf8(output.stdout).ok().filter(|_| output.status.success())?;
    let ["crates/id-settings/", head, reflog, commit] = text.lines().collect::<Vec<_>>()[..] else {
        return None;
    };
    for path in [head, reflog].into_iter().filter(|it| Path::new(it).exists()) {
        println!("cargo::rerun-if-changed={path}");
    }
    commit.get(..7).map(str::to_owned)
}
