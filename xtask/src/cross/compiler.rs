//! A stand-in for other systems' C compilers: nothing is linked, so nobody looks into what it makes.

use std::{fs, os::unix::fs::PermissionsExt, process::Command};

use anyhow::Result;
use id_harness::project::Project;

/// Makes the file that it is told to make, and says that it is clang.
const COMPILER: &str = r#"#!/bin/sh
case " $* " in *" -E "*) echo clang ;; esac
while [ $# -gt 0 ]; do
    [ "$1" = -o ] && : > "$2"
    shift
done
"#;
const ARCHIVER: &str = r#"#!/bin/sh
for file; do
    case $file in *.a) : > "$file" ;; esac
done
"#;

/// Has build scripts that `cargo` runs take it for the compiler of `target`.
pub(super) fn stand_in(project: &Project, target: &str, cargo: &mut Command) -> Result<()> {
    let dir = project.target_dir().join("cross");
    fs::create_dir_all(&dir)?;
    let target = target.replace('-', "_");
    for (variable, script) in [("CC", COMPILER), ("CXX", COMPILER), ("AR", ARCHIVER)] {
        let path = dir.join(variable.to_lowercase());
        fs::write(&path, script)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        cargo.env(format!("{variable}_{target}"), path);
    }
    // Apple's build scripts would ask Xcode for it.
    cargo.env("SDKROOT", dir);
    Ok(())
}
