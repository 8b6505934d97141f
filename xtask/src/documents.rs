//! Checks that the README's Rust version, library example and links are up to date, and that every
//! document that a tracked file refers to exists.

use std::{collections::BTreeSet, fs, path::Path, process::Command};

use anyhow::{Context, Result};
use id_harness::{
    between,
    project::{Project, capture},
};

/// The document whose first example README shows.
const EXAMPLE: &str = "crates/id-discovery/README.md";

/// Returns a violation for each Rust version in the README that differs from Cargo.toml's, or one
/// violation if the README names no version.
pub(crate) fn rust_version(project: &Project) -> Result<Vec<String>> {
    let named = rust_versions(&read(project, "README.md")?);
    if named.is_empty() {
        return Ok(vec!["README.md names no version of Rust".to_owned()]);
    }
    let promised = &project.rust_version;
    let wrong = named.into_iter().filter(|version| version != promised);
    Ok(wrong.map(|version| format!("README.md says {version}, Cargo.toml {promised}")).collect())
}

/// Returns a violation unless the README's Rust example equals the one that is compiled as a
/// doctest.
pub(crate) fn example(project: &Project) -> Result<Vec<String>> {
    let (readme, original) = (read(project, "README.md")?, read(project, EXAMPLE)?);
    let shown = between(&readme, "```rust\n", "```").context("README.md lacks a block of Rust")?;
    let compiled = between(&original, "```rust,no_run\n", "```")
        .with_context(|| format!("{EXAMPLE} has no block of Rust"))?;
    // Skip the lines that rustdoc hides, which start with `# `.
    let differs = shown.lines().ne(compiled.lines().filter(|line| !line.starts_with("# ")));
    Ok(Vec::from_iter(differs.then(|| format!("README.md's block isn't that of {EXAMPLE}"))))
}

/// Returns the entries of docs/ and of the manual's folders that README does not link to.
pub(crate) fn unlisted(project: &Project) -> Result<Vec<String>> {
    let index = read(project, "README.md")?;
    let mut names = Vec::new();
    for folder in ["docs", "docs/guides", "docs/reference"] {
        for entry in fs::read_dir(project.root.join(folder))? {
            names.push(format!("{folder}/{}", entry?.file_name().display()));
        }
    }
    names.retain(|name| !["docs/guides", "docs/reference"].contains(&name.as_str()));
    let unlisted = not_linked(&index, &names).into_iter();
    Ok(unlisted.map(|name| format!("README.md doesn't lead to {name}")).collect())
}

/// Returns the `names` to which `index` has no link.
fn not_linked<'a>(index: &str, names: &'a [String]) -> Vec<&'a str> {
    let listed: BTreeSet<_> = links(index).map(|link| link.trim_end_matches('/')).collect();
    names.iter().map(String::as_str).filter(|name| !listed.contains(name)).collect()
}

/// Returns the documents that a tracked file names, and that don't exist.
pub(crate) fn unwritten(project: &Project) -> Result<Vec<String>> {
    // Fixtures keep the paths of their release, and this file's tests invent some.
    let excluded = [":!crates/*/tests/released/*/*", ":!xtask/src/documents.rs"];
    let mut grep = Command::new("git");
    grep.current_dir(&project.root).args(["grep", "-I", "docs/", "--"]).args(excluded);
    let mut unwritten = Vec::new();
    for line in capture(&mut grep)?.lines() {
        let (file, text) = line.split_once(':').context("expected FILE:TEXT from git grep")?;
        let missing = named_documents(text).filter(|name| !project.root.join(name).exists());
        unwritten.extend(missing.map(|document| format!("{file} names {document}")));
    }
    Ok(unwritten)
}

/// Returns each path in `text` that starts with `docs/` and names a Markdown, JSON or YAML file.
fn named_documents(text: &str) -> impl Iterator<Item = &str> {
    let of_name = |c: char| c.is_ascii_alphanumeric() || "/-_.".contains(c);
    let names = text.match_indices("docs/").map(move |(at, _)| {
        let rest = &text[at..];
        rest[..rest.find(|c| !of_name(c)).unwrap_or(rest.len())].trim_end_matches('.')
    });
    names.filter(|name| [".md", ".json", ".yml"].iter().any(|suffix| name.ends_with(suffix)))
}

/// Returns the targets of the inline Markdown links in `text`, except for URLs.
fn links(text: &str) -> impl Iterator<Item = &str> {
    let targets = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    targets.filter(|target| !target.contains("://"))
}

/// Every version in phrases like `Rust 1.91`.
fn rust_versions(text: &str) -> Vec<String> {
    let after = text.split("Rust ").skip(1);
    let version = |rest: &str| -> String {
        let of_version = |c: char| c.is_ascii_digit() || c == '.';
        let end = rest.find(|c| !of_version(c)).unwrap_or(rest.len());
        rest[..end].trim_end_matches('.').to_owned()
    };
    after.map(version).filter(|version| !version.is_empty()).collect()
}

fn read(project: &Project, path: &str) -> Result<String> {
    let path: &Path = &project.root.join(path);
    fs::read_to_string(path).with_context(|| format!("can't read {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_of_rust_are_found_in_prose() {
        assert_eq!(
            rust_versions("Rust 1.91 or later. Rust is nice. (Rust 1.92.)"),
            ["1.91", "1.92"]
        );
    }

    #[test]
    fn only_links_to_files_and_headings_are_followed() {
        let text = "[a](docs/a.md#part) [b](https://example.org/b.md) [c](#here) [d](d.md)";
        assert_eq!(links(text).collect::<Vec<_>>(), ["docs/a.md#part", "#here", "d.md"]);
    }

    #[test]
    fn what_the_index_does_not_link_to_is_found() {
        let names = ["a.md", "pictures", "b.md"].map(str::to_owned);
        let index = "[a](a.md#part), [pictures](pictures/), [b](../b.md), b.md";
        assert_eq!(not_linked(index, &names), ["a.md", "b.md"], "a heading of it isn't enough");
        assert_eq!(not_linked("[a](a.md) [p](pictures/) [b](b.md)", &names), [""; 0]);
    }

    #[test]
    fn documents_that_the_code_names_are_found() {
        let text = "/// See docs/a.md. And `docs/b.schema.json`, but docs/ alone is a directory.";
        assert_eq!(named_documents(text).collect::<Vec<_>>(), ["docs/a.md", "docs/b.schema.json"]);
    }
}
