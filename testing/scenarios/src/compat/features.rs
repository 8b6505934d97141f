//! A package that gives the release's dependencies the features that they have today.
//!
//! Cargo unifies features across a workspace. If one feature of a low-level crate differs, iroh
//! and everything above it is compiled again for the release, which takes minutes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Write,
    fs,
    path::Path,
};

use anyhow::Result;
use id_harness::project::{Project, capture};
use serde::Deserialize;

#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    dependencies: Vec<Dependency>,
    features: BTreeMap<String, Vec<String>>,
}

#[derive(Deserialize)]
struct Dependency {
    name: String,
    rename: Option<String>,
    req: String,
    kind: Option<String>,
    target: Option<String>,
    path: Option<String>,
    uses_default_features: bool,
    features: Vec<String>,
}

/// Writes an empty library into `dir` that has all external dependencies of today's workspace.
pub(super) fn write_package(project: &Project, dir: &Path) -> Result<()> {
    let metadata = capture(&mut project.cargo(["metadata", "--format-version", "1", "--no-deps"]))?;
    fs::create_dir_all(dir.join("src"))?;
    fs::write(dir.join("src/lib.rs"), "")?;
    Ok(fs::write(dir.join("Cargo.toml"), manifest(&serde_json::from_str(&metadata)?)?)?)
}

fn manifest(metadata: &Metadata) -> Result<String> {
    let mut tables = BTreeMap::new();
    for package in &metadata.packages {
        for it in package.dependencies.iter().filter(|it| it.path.is_none()) {
            let target = it.target.iter().map(|target| format!("target.'{target}'."));
            let kind = it.kind.iter().map(|kind| format!("{kind}-"));
            let table = target.chain(kind).collect::<String>() + "dependencies." + &it.name;
            let (_, default, features) =
                tables.entry(table).or_insert((&it.req, false, BTreeSet::new()));
            *default |= it.uses_default_features;
            features.extend(it.features.iter().map(String::as_str));
            // With `--all-features`, every `dependency/feature` is enabled, too.
            let name = it.rename.as_ref().unwrap_or(&it.name);
            let forwarded = package.features.values().flatten().filter_map(|it| it.split_once('/'));
            let forwarded = forwarded.filter(|(of, _)| of.trim_end_matches('?') == name);
            features.extend(forwarded.map(|(_, feature)| feature));
        }
    }
    let mut manifest = "[package]\nname = \"todays-features\"\nedition = \"2024\"\n".to_owned();
    for (table, (req, default, features)) in tables {
        let features = Vec::from_iter(features);
        writeln!(manifest, "\n[{table}]\nversion = {req:?}")?;
        writeln!(manifest, "default-features = {default}\nfeatures = {features:?}")?;
    }
    Ok(manifest)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn manifest_merges_declared_and_forwarded_features() {
        let tokio = |features| json!({"name": "tokio", "req": "^1", "uses_default_features": false, "features": features});
        let mut own = tokio(["own"]);
        own["path"] = json!("crates/own");
        let metadata = json!({"packages": [
            {"dependencies": [tokio(["net"]), own], "features": {}},
            {"dependencies": [tokio(["fs"])], "features": {"program": ["tokio?/signal", "a/b"]}},
        ]});
        let manifest = manifest(&serde_json::from_value(metadata).unwrap()).unwrap();
        let expected = "[dependencies.tokio]\nversion = \"^1\"\ndefault-features = false\n\
                        features = [\"fs\", \"net\", \"signal\"]\n";
        assert!(manifest.ends_with(expected), "{manifest}");
    }
}
