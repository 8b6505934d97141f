//! The examples of the release, compiled as they were with today's libraries.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result};
use id_testbed::project::{Binaries, Project, capture, pass};
use serde_json::Value;

use super::release::Release;

/// Packages and their examples. Benchmarks that need id-node's `test-util` feature are left out.
const EXAMPLES: [(&str, &str); 12] = [
    ("id-client", "list_peers"),
    ("id-client", "crawl"),
    ("id-client", "crawl_speed"),
    ("id-client", "offline_test"),
    ("id-node", "embed"),
    ("id-node", "gate_speed"),
    ("id-discovery", "address_book"),
    ("id-discovery", "chat"),
    ("id-discovery", "greeter"),
    ("id-discovery", "jobs"),
    ("id-discovery", "pipe"),
    ("id-ffi", "stream"),
];

/// Returns the directory with today's programs and the release's compiled `examples`.
pub(super) fn programs(release: &Release) -> PathBuf {
    release.dir().join("todays")
}

/// Fills that directory.
pub(super) fn build(compiler: &mut Compiler, release: &Release, todays: &Binaries) -> Result<()> {
    let programs = programs(release);
    let _ = fs::remove_dir_all(&programs);
    let examples = programs.join("examples");
    fs::create_dir_all(&examples)?;
    for (package, example) in EXAMPLES {
        let source = release.package(package).join("examples").join(example).with_extension("rs");
        // Some examples are newer than the release.
        if source.exists() {
            compiler.build(package, &source, &examples.join(example))?;
        }
    }
    for program in [&todays.node, &todays.cli] {
        symlink(program, programs.join(program.file_name().context("program has no name")?))?;
    }
    Ok(())
}

/// Runs rustc against the libraries of today's build.
///
/// A package that depends on them would be a separate workspace, and would recompile them.
pub(super) struct Compiler {
    /// Compiled examples by source text. Most are identical in all releases.
    programs: BTreeMap<String, PathBuf>,
    /// Library files by package id.
    files: BTreeMap<String, PathBuf>,
    /// Names and ids of the dependencies of each package.
    dependencies: BTreeMap<String, Vec<(String, String)>>,
    /// Where the dependencies of dependencies are. Cargo gives each library a directory.
    dirs: BTreeSet<PathBuf>,
}

impl Compiler {
    /// Builds today's libraries, and reads their locations from cargo's messages.
    pub(super) fn new(project: &Project) -> Result<Self> {
        let mut build = project.workspace("build");
        let messages =
            capture(build.args(["--lib", "--bins", "--examples", "--message-format", "json"]))?;
        let mut built: BTreeMap<String, (String, PathBuf)> = BTreeMap::new();
        let mut dirs = BTreeSet::new();
        for message in messages.lines() {
            let message = serde_json::from_str(message)?;
            dirs.extend(files(&message).filter_map(Path::parent).map(PathBuf::from));
            let Some((package, library)) = library(&message) else { continue };
            // What build scripts and macros are made of is built apart, and optimised less (Cargo.toml).
            if built.get(&package).is_none_or(|held| held.0 < library.0) {
                built.insert(package, library);
            }
        }
        let metadata = ["metadata", "--format-version", "1", "--all-features", "--locked"];
        let metadata: Value = serde_json::from_str(&capture(&mut project.cargo(metadata))?)?;
        let packages = metadata["resolve"]["nodes"].as_array().context("no graph of packages")?;
        Ok(Self {
            programs: BTreeMap::new(),
            files: built.into_iter().map(|(package, (_, file))| (package, file)).collect(),
            dependencies: packages.iter().map(|it| (text(&it["id"]), dependencies(it))).collect(),
            dirs,
        })
    }

    /// Compiles the example `source` of `package` into `program`.
    fn build(&mut self, package: &str, source: &Path, program: &Path) -> Result<()> {
        let text = fs::read_to_string(source)?;
        if let Some(built) = self.programs.get(&text) {
            return Ok(symlink(built, program)?);
        }
        pass(self.rustc(package)?.arg("-o").arg(program).arg(source))?;
        self.programs.insert(text, program.to_owned());
        Ok(())
    }

    /// Returns a rustc command with the dependencies that examples of `package` have.
    pub(super) fn rustc(&self, package: &str) -> Result<Command> {
        let is_meant = |id: &&String| id.contains(&format!("/{package}#"));
        let id = self.dependencies.keys().find(is_meant);
        let id = id.with_context(|| format!("there is no {package} any more"))?;
        let itself = (package.replace('-', "_"), id.clone());
        let mut rustc = Command::new(env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
        rustc.args(["--edition", "2024", "--crate-type", "bin", "--cap-lints", "allow"]);
        rustc.args(self.dirs.iter().map(|dir| format!("-Ldependency={}", dir.display())));
        for (name, id) in self.dependencies[id].iter().chain([&itself]) {
            // Those for other systems aren't built.
            if let Some(file) = self.files.get(id) {
                rustc.arg("--extern").arg(format!("{name}={}", file.display()));
            }
        }
        Ok(rustc)
    }
}

/// The library that a message of cargo's is about: its package, how much it is optimised, and its file.
fn library(message: &Value) -> Option<(String, (String, PathBuf))> {
    let file = files(message).find(|file| file.extension().is_some_and(|it| it == "rlib"))?;
    let optimised = text(&message["profile"]["opt_level"]);
    Some((text(&message["package_id"]), (optimised, file.to_owned())))
}

/// Returns the files that a message of cargo's reports as built.
fn files(message: &Value) -> impl Iterator<Item = &Path> {
    message["filenames"].as_array().into_iter().flatten().filter_map(Value::as_str).map(Path::new)
}

fn dependencies(package: &Value) -> Vec<(String, String)> {
    let dependencies = package["deps"].as_array().into_iter().flatten();
    dependencies.map(|it| (text(&it["name"]), text(&it["pkg"]))).collect()
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rlib_is_found_in_cargo_message() {
        let files = json!(["/t/debug/deps/liba-1.rmeta", "/t/debug/deps/liba-1.rlib"]);
        let message = json!({"package_id": "a", "profile": {"opt_level": "1"}, "filenames": files});
        let file = PathBuf::from("/t/debug/deps/liba-1.rlib");
        assert_eq!(library(&message), Some(("a".to_owned(), ("1".to_owned(), file))));
        assert_eq!(library(&json!({"reason": "build-finished"})), None);
        assert_eq!(library(&json!({"filenames": ["/t/debug/id-cli"]})), None);
    }
}
