//! libFuzzer in front of one target: `-- --target=NAME`, a name of `id_fuzz::TARGETS`.
#![no_main]

use std::{env, sync::OnceLock};

use id_fuzz::{TARGETS, Target};

static TARGET: OnceLock<Target> = OnceLock::new();

fn target_of_arguments() -> Target {
    // libFuzzer leaves arguments with two hyphens to the program.
    let name = env::args().find_map(|arg| arg.strip_prefix("--target=").map(str::to_owned));
    let name = name.expect("--target=NAME is missing");
    let target = TARGETS.iter().find(|target| target.name == name);
    *target.unwrap_or_else(|| panic!("there is no target {name}"))
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    TARGET.get_or_init(target_of_arguments).feed(bytes);
});
