//! Checks the direction of imports between the top-level modules of a crate.

use std::{fs, path::Path};

use anyhow::Result;

use crate::source;

/// The modules of each layer, lowest first.
type Layers = &'static [&'static [&'static str]];

pub(super) const CLI: Layers = &[
    &["clock", "doctor", "environment", "exit", "filter", "http", "relays", "wrap"],
    &["changes", "interrupt", "local_node", "stderr"],
    &["known", "shown"],
    &["context", "output", "progress", "source", "usage"],
    &["cli"],
    &["secret_output", "settings"],
    &["resolve", "transfer"],
    &["commands"],
];
/// `docs/internals/architecture.md` has the same table, with id-core as the first layer.
pub(super) const DISCOVERY: Layers =
    &[&["net", "store"], &["bootstrap", "gossip", "rpc"], &["runtime"], &["api"]];
/// Modules that are compiled only for tests, and may import every layer.
const TEST_MODULES: &[&str] = &["testing"];

/// Returns each import that points upwards or sideways, and each module that is in no layer.
pub(super) fn violations(src: &Path, layers: Layers) -> Result<Vec<String>> {
    let mut found = Vec::new();
    for path in source::rust_files(src)? {
        let name = path.strip_prefix(src)?.with_extension("");
        let module: Vec<_> = name.iter().filter_map(|part| part.to_str()).collect();
        if matches!(module[..], ["lib" | "main"])
            || TEST_MODULES.contains(&module[0])
            || module.contains(&"tests")
        {
            continue;
        }
        found.extend(check_file(layers, &module, &fs::read_to_string(&path)?));
    }
    Ok(found)
}

fn check_file(layers: Layers, module: &[&str], text: &str) -> Vec<String> {
    let layer = |name: &str| layers.iter().position(|modules| modules.contains(&name));
    let (name, own) = (module.join("/"), module[0]);
    let Some(own_layer) = layer(own) else { return vec![format!("{name}.rs is in no layer")] };
    let code = source::code(text).map(|(_, line)| line).collect::<Vec<_>>().join("\n");
    // A name that the crate root re-exports is in no layer and is rejected, so a re-export cannot
    // hide an upward import.
    let is_allowed = |to: &&str| *to == own || layer(to).is_some_and(|to| to < own_layer);
    let roots = ["crate::".to_owned(), "super::".repeat(module.len())];
    let paths = roots.iter().flat_map(|root| code.split(root.as_str()).skip(1));
    let imports = paths.flat_map(first_segments).filter(|to| !is_allowed(to));
    imports.map(|to| format!("{name}.rs imports `{to}`")).collect()
}

/// Returns the first segment of the path, or of each path in the `{…}` group, that starts `text`.
fn first_segments(text: &str) -> Vec<&str> {
    fn segment(path: &str) -> &str {
        let is_end = |c: char| !c.is_alphanumeric() && c != '_' && c != '*';
        path.trim_start().split(is_end).next().unwrap_or_default()
    }
    let (mut depth, mut segments) = (0, vec![segment(text)]);
    for (at, c) in text.char_indices() {
        depth += i32::from(c == '{') - i32::from(c == '}');
        match (depth, c) {
            (0, _) => break,
            (1, '{' | ',') => segments.push(segment(&text[at + 1..])),
            _ => {}
        }
    }
    segments.retain(|segment| !segment.is_empty());
    segments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn downward_and_own_imports_pass() {
        let text =
            "use crate::{\n    net::{api, event::Peer},\n    rpc::a,\n};\nuse super::gossip;";
        assert_eq!(check_file(DISCOVERY, &["rpc", "callers"], text), [""; 0]);
    }

    #[test]
    fn every_spelling_of_an_upward_import_fails() {
        for text in [
            "use crate::runtime::Actor;",
            "use crate::{net::{a, b}, runtime::{c, d}};",
            "fn f() { crate::runtime::start(); }",
            "use super::super::runtime;",
        ] {
            assert_eq!(
                check_file(DISCOVERY, &["net", "a"], text),
                ["net/a.rs imports `runtime`"],
                "{text}"
            );
        }
    }

    #[test]
    fn sideways_import_fails() {
        assert_eq!(
            check_file(DISCOVERY, &["net"], "use super::store;"),
            ["net.rs imports `store`"]
        );
    }

    #[test]
    fn import_through_the_crate_root_fails() {
        assert_eq!(check_file(DISCOVERY, &["net"], "use crate::Peer;"), ["net.rs imports `Peer`"]);
        assert_eq!(check_file(DISCOVERY, &["net"], "use crate::*;"), ["net.rs imports `*`"]);
    }

    #[test]
    fn module_outside_the_layers_fails() {
        assert_eq!(check_file(DISCOVERY, &["util"], ""), ["util.rs is in no layer"]);
    }

    #[test]
    fn comments_and_test_modules_are_ignored() {
        let text = "/// See [`crate::Discovery`].\n#[cfg(test)]\nmod tests {\n use crate::api;\n}";
        assert_eq!(check_file(DISCOVERY, &["net"], text), [""; 0]);
    }
}
