//! Compilation with subsets of the crates' features, and with the minimum supported Rust version.

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    fs,
    path::{Path, PathBuf},
    process::Command,
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use id_harness::project::{Project, capture, cargo, in_dir};
use serde_json::Value;

/// The feature that only the workspace's own tests enable.
const TEST_ONLY: &str = "test-util";

/// Checks each library with no feature, with each feature alone, and with its default features.
///
/// `cargo check --package` would recompile much of the dependency tree for each set, because the
/// features of third-party crates differ. Instead, a generated package depends on one library and
/// pins third-party crates to the features that they have in the workspace. A missing optional
/// dependency or `cfg` is found this way; a missing feature of a third-party crate is left to
/// [`check_alone`].
pub(crate) fn check_sets(project: &Project) -> Result<()> {
    let dir = project.target_dir().join("features");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("lib.rs"), "")?;
    fs::copy(project.root.join("Cargo.lock"), dir.join("Cargo.lock"))?;
    let mut tree = project.workspace("tree");
    tree.args(["--depth=1", "--no-dedupe", "--edges=normal", "--prefix=none", "--format={p}|{f}"]);
    let (pins, profiles) = (pins(&capture(&mut tree)?), project.profiles()?);
    let mut errors = Vec::new();
    for package in published(project)? {
        let name = package["name"].as_str().context("package without a name")?;
        let path = package["manifest_path"].as_str().map(Path::new).and_then(Path::parent);
        let path = path.context("package without a directory")?;
        let features = package["features"].as_object().context("package without features")?;
        let features = features.keys().filter(|feature| *feature != TEST_ONLY);
        for set in [Vec::new()].into_iter().chain(features.map(|feature| vec![feature])) {
            let manifest = format!(
                "[workspace]\n[package]\nname = \"features\"\nedition = \"2024\"\n\
                 [lib]\npath = \"lib.rs\"\n[dependencies]\n{pins}\
                 {name} = {{ path = {path:?}, default-features = false, features = {set:?} }}\n\
                 {profiles}"
            );
            fs::write(dir.join("Cargo.toml"), manifest)?;
            let mut check = cargo(&dir);
            check.args(["check", "--quiet", "--offline", "--message-format=short"]);
            check.args(["--package", "features", "--package", name]);
            let started = Instant::now();
            let result = capture(check.env("CARGO_TARGET_DIR", project.target_dir()));
            let verdict = if result.is_ok() { "compiles" } else { "FAILED" };
            println!("{name} with features {set:?}: {verdict} ({:.1?})", started.elapsed());
            errors.extend(result.err().map(|error| format!("{name} with {set:?}: {error:#}")));
        }
    }
    ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
    Ok(())
}

/// Checks each published crate as `cargo install --path` builds it: without the features that other
/// members of the workspace enable in its dependencies.
pub(crate) fn check_alone(project: &Project) -> Result<()> {
    let mut errors = Vec::new();
    for package in published(project)? {
        let name = package["name"].as_str().context("package without a name")?;
        let check = ["check", "--quiet", "--locked", "--package", name];
        errors.extend(capture(&mut project.cargo(check)).err());
        // Tests add the features of their dependencies, so they are checked separately.
        errors.extend(capture(project.cargo(check).arg("--tests")).err());
    }
    let errors: Vec<_> = errors.iter().map(|error| format!("{error:#}")).collect();
    ensure!(errors.is_empty(), "{}", errors.join("\n\n"));
    Ok(())
}

/// Returns the metadata of the published crates, which have no `publish` key.
fn published(project: &Project) -> Result<Vec<Value>> {
    let metadata = capture(&mut project.cargo(["metadata", "--format-version=1", "--no-deps"]))?;
    let metadata: Value = serde_json::from_str(&metadata)?;
    let packages = metadata["packages"].as_array().context("cargo metadata lists no packages")?;
    Ok(packages.iter().filter(|it| it["publish"].is_null()).cloned().collect())
}

/// Converts the output of `cargo tree` into manifest lines that pin versions and features.
fn pins(tree: &str) -> String {
    let packages = tree.lines().filter_map(|line| {
        let (package, features) = line.split_once('|')?;
        // Workspace members are followed by their directory.
        let (name, version) = package.trim_end_matches(" (proc-macro)").split_once(" v")?;
        (!version.contains(' ')).then_some((name, version, features))
    });
    let mut pins = String::new();
    for (n, (name, version, features)) in packages.collect::<BTreeSet<_>>().iter().enumerate() {
        let features: Vec<_> = features.split_terminator(',').collect();
        let _ = writeln!(
            pins,
            "pin{n} = {{ package = {name:?}, version = \"={version}\", \
             default-features = false, features = {features:?} }}"
        );
    }
    pins
}

/// Checks the workspace with the compiler that `rust-version` names.
pub(crate) fn check_minimum_rust(project: &Project) -> Result<()> {
    let bin = minimum_toolchain(project)?;
    let mut check = in_dir(Command::new(bin.join("cargo")), &project.root);
    check.args(["check", "--quiet", "--keep-going", "--workspace", "--all-features", "--locked"]);
    check.env("RUSTC", bin.join("rustc")).env("CARGO_INCREMENTAL", "0");
    capture(check.env("CARGO_TARGET_DIR", project.target_dir().join("msrv")))?;
    Ok(())
}

/// Returns the `bin` directory of that compiler: rustup's, or else the one that was
/// installed into `target/msrv-toolchain`.
fn minimum_toolchain(project: &Project) -> Result<PathBuf> {
    let wanted = &project.rust_version;
    let mut which = Command::new("rustup");
    which.args(["which", "--toolchain", wanted, "rustc"]).env("RUSTUP_AUTO_INSTALL", "0");
    let fallback = project.target_dir().join("msrv-toolchain/bin/rustc");
    let rustc = capture(&mut which).map_or(fallback, |path| path.trim().into());
    let output = capture(Command::new(&rustc).arg("--version")).unwrap_or_default();
    let version = output.split(' ').nth(1).unwrap_or_default();
    ensure!(
        format!("{version}.").starts_with(&format!("{wanted}.")),
        "Rust {wanted} is missing (rustup toolchain install {wanted} --profile minimal)"
    );
    Ok(rustc.with_file_name(""))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pins_cover_each_third_party_crate_once() {
        let tree = "id-cli v0.1.1 (/src/id-cli)|dht\nurl v2.5.0|serde,std\n\n\
                    url v2.5.0|serde,std\nderive v1.0.0 (proc-macro)|\n";
        let expected = r#"pin0 = { package = "derive", version = "=1.0.0", default-features = false, features = [] }
pin1 = { package = "url", version = "=2.5.0", default-features = false, features = ["serde", "std"] }
"#;
        assert_eq!(pins(tree), expected);
    }
}
