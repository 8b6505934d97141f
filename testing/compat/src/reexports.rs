//! Merges the rustdoc JSON of a library with that of a crate whose items it re-exports.
//!
//! cargo-semver-checks examines one crate at a time. It reports an item that has moved to another
//! crate as removed, even if the item is re-exported at its old path. Merging the items of both
//! crates into one document avoids that.

use std::collections::HashMap;

use anyhow::{Context, Result};
use serde_json::{Map, Value, json};

/// The JSON fields whose numbers are item ids, including numbers in nested arrays.
const IDS: [&str; 9] = [
    "id",
    "impls",
    "implementations",
    "items",
    "fields",
    "variants",
    "tuple",
    "root",
    "crate_root",
];

/// Returns `outer` with all items of `inner` added, and its references to them resolved.
pub(super) fn joined(mut outer: Value, mut inner: Value) -> Result<Value> {
    let first_free = ids(&outer)?.max().unwrap_or_default() + 1;
    renumber(&mut inner, &|id| id + first_free);

    let paths = |library: &Value, is_own: bool| -> Result<Vec<(String, u64)>> {
        let paths = library["paths"].as_object().context("no paths")?.iter();
        paths
            .filter(|(_, item)| (item["crate_id"] == 0) == is_own)
            .map(|(id, item)| Ok((format!("{} {}", item["kind"], item["path"]), id.parse()?)))
            .collect()
    };
    let inside: HashMap<_, _> = paths(&inner, true)?.into_iter().collect();
    // Items are matched by path: a crate that was joined before has its own numbers for other crates.
    let moved = paths(&outer, false)?.into_iter();
    let moved: HashMap<u64, u64> =
        moved.filter_map(|(path, id)| Some((id, *inside.get(&path)?))).collect();
    renumber(&mut outer, &|id| moved.get(&id).copied().unwrap_or(id));

    for table in ["index", "paths"] {
        let items = inner[table].as_object_mut().map(std::mem::take).unwrap_or_default();
        outer[table].as_object_mut().context("no items")?.extend(items);
    }
    Ok(outer)
}

fn ids(library: &Value) -> Result<impl Iterator<Item = u64>> {
    let tables = ["index", "paths"].map(|table| library[table].as_object());
    let [index, paths] = tables.map(|table| table.context("this is no description by rustdoc"));
    Ok(index?.keys().chain(paths?.keys()).filter_map(|id| id.parse().ok()))
}

/// Replaces each item id by `new(id)`, in the keys of the tables and in all references.
fn renumber(library: &mut Value, new: &dyn Fn(u64) -> u64) {
    for table in ["index", "paths"] {
        let items = library[table].as_object_mut().map(std::mem::take).unwrap_or_default();
        let renamed = items
            .into_iter()
            .map(|(id, item)| (id.parse().map_or(id.clone(), |id| new(id).to_string()), item));
        library[table] = Value::Object(renamed.collect::<Map<_, _>>());
    }
    renumber_values(library, false, new);
}

fn renumber_values(value: &mut Value, is_id: bool, new: &dyn Fn(u64) -> u64) {
    match value {
        Value::Number(id) if is_id => {
            if let Some(id) = id.as_u64() {
                *value = json!(new(id));
            }
        }
        Value::Array(values) => {
            values.iter_mut().for_each(|value| renumber_values(value, is_id, new));
        }
        Value::Object(fields) => {
            for (name, value) in fields {
                match value {
                    Value::Object(links) if name == "links" => {
                        links.values_mut().for_each(|id| renumber_values(id, true, new));
                    }
                    value => renumber_values(value, IDS.contains(&name.as_str()), new),
                }
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn library(items: Value, paths: Value, crates: Value) -> Value {
        json!({ "root": 0, "index": items, "paths": paths, "external_crates": crates })
    }

    #[test]
    fn reexported_item_resolves_after_join() {
        let paths = json!({ "1": { "crate_id": 7, "kind": "struct", "path": ["inner", "Moved"] } });
        let items = json!({
            "0": { "id": 0, "inner": { "module": { "items": [2] } } },
            "2": { "id": 2, "links": { "`Moved`": 1 }, "inner": { "use": { "id": 1 } } },
        });
        let outer = library(items, paths, json!({ "7": { "name": "inner" } }));
        let paths = json!({ "3": { "crate_id": 0, "kind": "struct", "path": ["inner", "Moved"] } });
        let items = json!({
            "0": { "id": 0, "inner": { "module": { "items": [3] } } },
            "3": { "id": 3, "inner": { "struct": { "kind": { "tuple": [null, 4] } } } },
            "4": { "id": 4, "span": { "begin": [3, 4] } },
        });
        let inner = library(items, paths, json!({}));

        let joined = joined(outer, inner).unwrap();
        let item = |id: &Value| &joined["index"][id.to_string()];
        let root = item(&joined["root"]);
        let export = item(&root["inner"]["module"]["items"][0]);
        let moved = item(&export["inner"]["use"]["id"]);
        assert_eq!(export["links"]["`Moved`"], moved["id"]);
        let field = item(&moved["inner"]["struct"]["kind"]["tuple"][1]);
        assert_eq!(field["span"]["begin"], json!([3, 4]), "no other number is an id");
    }
}
