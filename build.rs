//! Makes the installed programs smaller in memory, if the linker allows it.

use std::{env, fs, path::Path, process::Command};

/// Folds identical functions, which generic code has many of.
///
/// `-z pack-relative-relocs` would save up to 2 MiB more, but the programs would then need glibc 2.36,
/// and could not be copied from Debian 12 to Ubuntu 22.04.
const LINK_ARG: &str = "-Wl,--icf=all";

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let var = |name| env::var(name).unwrap_or_default();
    // `is_supported` runs a test program, which is impossible when cross-compiling.
    let is_native = var("HOST") == var("TARGET") && var("TARGET").ends_with("-linux-gnu");
    if is_native && is_supported(LINK_ARG).unwrap_or(false) {
        println!("cargo::rustc-link-arg-bins={LINK_ARG}");
    }
}

/// Returns whether an empty program that is linked with `arg` runs.
fn is_supported(arg: &str) -> Option<bool> {
    let program = Path::new(&env::var_os("OUT_DIR")?).join("probe");
    let source = program.with_extension("rs");
    fs::write(&source, "fn main() {}").ok()?;
    let flags = env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    let mut rustc = Command::new(env::var_os("RUSTC")?);
    rustc.arg(&source).arg("-o").arg(&program).arg(format!("-Clink-arg={arg}"));
    rustc.args(flags.split('\x1f').filter(|flag| !flag.is_empty()));
    rustc.args(env::var("RUSTC_LINKER").map(|linker| format!("-Clinker={linker}")));
    let succeeds = |command: &mut Command| command.output().is_ok_and(|it| it.status.success());
    Some(succeeds(&mut rustc) && succeeds(&mut Command::new(&program)))
}
