//! Links the packaged program for Linux with `layout.ld`, which keeps unused code out of memory.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-changed=layout.ld");
    let var = |name| env::var(name).unwrap_or_default();
    // A build script is not told the profile's name. Only `dist` optimises for size.
    let is_packaged = var("CARGO_CFG_TARGET_OS") == "linux" && var("OPT_LEVEL") == "s";
    // GNU ld and LLD, which are the defaults, read the script. gold and mold reject it.
    let flags = var("CARGO_ENCODED_RUSTFLAGS");
    let has_own_linker = flags.contains("-fuse-ld") || flags.contains("--ld-path");
    if is_packaged && !has_own_linker {
        println!("cargo::rustc-link-arg-bins=-T{}/layout.ld", var("CARGO_MANIFEST_DIR"));
    }
}
