//! Checks that the libraries keep every released public item.
//!
//! cargo-semver-checks compares the items, but treats a hidden one as removed. Released items
//! that the documentation omits are therefore marked `cfg_attr(not(semver_check), doc(hidden))`,
//! and today's rustdoc JSON is built with that cfg. In addition, rustc imports every released path
//! from the ordinary build, which also covers re-exports of other crates.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use id_testbed::project::{Project, capture};
use serde_json::Value;

use super::{
    examples::Compiler,
    reexports::joined,
    release::{RELEASES, Release},
};

const LIBRARIES: [&str; 5] = ["id-proto", "id-client", "id-render", DISCOVERY, NODE];
const DISCOVERY: &str = "id-discovery";
const NODE: &str = "id-node";

/// Without `--document-hidden-items`, rustdoc drops re-exports of another crate's hidden items.
/// Without `--document-private-items`, a struct with private fields appears to be constructible.
const RUSTDOCFLAGS: &str = "-Z unstable-options --output-format json --document-hidden-items \
                            --document-private-items --cap-lints allow --cfg semver_check";

/// Compares today's libraries with `releases`.
pub(super) fn compare(project: &Project, releases: &[Release], compiler: &Compiler) -> Result<()> {
    let dir = project.target_dir().join("released");
    let rustdoc = rustdoc(&dir)?;
    let todays = dir.join("today");
    let mut cargo = project.workspace("doc");
    cargo.env("CARGO_TARGET_DIR", &todays).env("CARGO_BUILD_BUILD_DIR", project.target_dir());
    describe(cargo, &rustdoc, &todays)?;

    let mut faults = Vec::new();
    for release in releases.iter().filter(|it| it.has(DISCOVERY)) {
        if !description(release.dir(), NODE).exists() {
            describe(release.cargo(project, "doc"), &rustdoc, release.dir())?;
        }
        // The newest release was itself compared with the older ones, except for id-discovery.
        let is_newest = RELEASES[0].starts_with(release.name);
        for library in LIBRARIES.into_iter().filter(|library| is_newest || *library == DISCOVERY) {
            let baseline = description(release.dir(), library);
            let imported = import_paths(compiler, library, &baseline);
            let compared = check_semver(project, &baseline, &description(&todays, library));
            match (imported, compared) {
                (Ok(n_paths), Ok(())) => {
                    println!("  {library} keeps the API of {} ({n_paths} paths)", release.name);
                }
                (imported, compared) => {
                    let errors = imported.err().into_iter().chain(compared.err());
                    faults
                        .extend(errors.map(|it| format!("{library} of {}: {it:#}", release.name)));
                }
            }
        }
    }
    ensure!(faults.is_empty(), "a released API is broken:\n{}", faults.join("\n"));
    Ok(())
}

fn check_semver(project: &Project, baseline: &Path, current: &Path) -> Result<()> {
    // Allows additions and forbids breaking changes, regardless of the version numbers.
    let mut check = project.cargo(["semver-checks", "--release-type", "minor"]);
    check.arg("--baseline-rustdoc").arg(baseline).arg("--current-rustdoc").arg(current);
    let output = check.output().context("failed to run cargo-semver-checks")?;
    let report = String::from_utf8_lossy(&output.stdout) + String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{report}");
    Ok(())
}

/// Compiles an import of every public path in `baseline`, and returns their number.
fn import_paths(compiler: &Compiler, library: &str, baseline: &Path) -> Result<usize> {
    let description = read(baseline)?;
    let paths = public_paths(&description, &description["root"], &library.replace('-', "_"));
    ensure!(!paths.is_empty(), "no public path in {}", baseline.display());
    let imports: String = paths.iter().map(|path| format!("use {path} as _;\n")).collect();
    let source = baseline.with_extension("rs");
    fs::write(&source, imports + "fn main() {}\n")?;
    let mut rustc = compiler.rustc(library)?;
    rustc.args(["--emit", "metadata", "-o"]).arg(source.with_extension("rmeta"));
    capture(rustc.arg(source))?;
    Ok(paths.len())
}

/// Returns the paths of the visible items in and below `module`, which is reached by `prefix`.
fn public_paths(description: &Value, module: &Value, prefix: &str) -> Vec<String> {
    let item = |id: &Value| &description["index"][id.to_string()];
    let is_hidden = |item: &Value| item["attrs"].to_string().contains("doc(hidden)");
    let mut paths = Vec::new();
    for id in item(module)["inner"]["module"]["items"].as_array().into_iter().flatten() {
        let export = &item(id)["inner"]["use"];
        let (name, target) = match export {
            Value::Null => (&item(id)["name"], id),
            _ => (&export["name"], &export["id"]),
        };
        if item(id)["visibility"] != "public" || is_hidden(item(id)) || is_hidden(item(target)) {
            continue;
        }
        if export["is_glob"] == true {
            paths.extend(public_paths(description, target, prefix));
        } else if let Some(name) = name.as_str() {
            let path = format!("{prefix}::{name}");
            paths.extend(public_paths(description, target, &path));
            paths.push(path);
        }
    }
    paths
}

/// Returns the path in `dir` of the rustdoc JSON for `library` and its re-exports.
fn description(dir: &Path, library: &str) -> PathBuf {
    dir.join("items").join(library).with_extension("json")
}

/// Writes the rustdoc JSON of all libraries into `dir`, the target directory of `cargo`.
///
/// cargo-semver-checks could run rustdoc itself, but would recompile every dependency.
fn describe(mut cargo: Command, rustdoc: &Path, dir: &Path) -> Result<()> {
    cargo.args(["--lib", "--no-deps"]).env("RUSTDOC", rustdoc).env("RUSTDOCFLAGS", RUSTDOCFLAGS);
    capture(&mut cargo)?;
    fs::create_dir_all(dir.join("items"))?;
    let load = |name: &str| read(&dir.join("doc").join(format!("{}.json", name.replace('-', "_"))));
    for library in LIBRARIES {
        let mut whole = load(library)?;
        // id-node re-exports id-discovery. In a7b9fe7 it was the other way round. Both re-export
        // types of id-client.
        for inner in [DISCOVERY, NODE, "id-client"] {
            let name = inner.replace('-', "_");
            let mut crates = whole["external_crates"].as_object().into_iter().flatten();
            if crates.any(|(_, it)| it["name"] == *name) {
                whole = joined(whole, load(inner)?)?;
            }
        }
        fs::write(description(dir, library), serde_json::to_vec(&whole)?)?;
    }
    Ok(())
}

fn read(file: &Path) -> Result<Value> {
    let bytes = fs::read(file).with_context(|| format!("failed to read {}", file.display()))?;
    Ok(serde_json::from_slice(&bytes)?)
}

/// Writes a rustdoc wrapper that enables the unstable JSON output, as cargo-semver-checks does.
///
/// Setting `RUSTC_BOOTSTRAP` for cargo would rerun build scripts and recompile every dependency.
fn rustdoc(dir: &Path) -> Result<PathBuf> {
    let path = dir.join("rustdoc");
    fs::write(&path, "#!/bin/sh\nRUSTC_BOOTSTRAP=1 exec rustdoc \"$@\"\n")?;
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    Ok(path)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn public_paths_follow_reexports_and_skip_hidden_items() {
        let public =
            |name: Value, inner| json!({"name": name, "visibility": "public", "inner": inner});
        let module = |name: &str, items| public(json!(name), json!({"module": {"items": items}}));
        let export = |name: &str, id: u32, is_glob: bool| {
            public(Value::Null, json!({"use": {"name": name, "id": id, "is_glob": is_glob}}))
        };
        let mut hidden = module("daemon", json!([6]));
        hidden["attrs"] = json!([{"other": "#[doc(hidden)]"}]);
        let description = json!({"index": {
            "0": module("lib", json!([1, 2, 3, 4])),
            "1": export("renamed", 5, false),
            "2": export("inner", 5, true),
            "3": export("Foreign", 99, false),
            "4": hidden,
            "5": module("inner", json!([6])),
            "6": public(json!("Item"), json!({"struct": {}})),
        }});
        let paths = public_paths(&description, &json!(0), "lib");
        assert_eq!(paths, ["lib::renamed::Item", "lib::renamed", "lib::Item", "lib::Foreign"]);
    }
}
