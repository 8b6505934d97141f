//! Makes the installed programs smaller in memory, as far as the linker and the C library allow.

use std::{env, fs, path::Path, process::Command};

/// The first folds identical functions, which generic code has many of. The second packs the 2 MB of
/// relocations that each start reads; it needs glibc 2.36.
const LINK_ARGS: [&str; 2] = ["-Wl,--icf=all", "-Wl,-z,pack-relative-relocs"];

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let var = |name| env::var(name).unwrap_or_default();
    // The probe has to run on this machine.
    if var("HOST") == var("TARGET") && var("TARGET").ends_with("-linux-gnu") {
        for arg in LINK_ARGS.into_iter().filter(|arg| is_supported(arg).unwrap_or(false)) {
            println!("cargo::rustc-link-arg-bins={arg}");
        }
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
