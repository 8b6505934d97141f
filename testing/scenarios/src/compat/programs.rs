//! The release's README programs and examples in Rust, compiled unchanged with today's libraries.

use std::{
    collections::{BTreeMap, BTreeSet},
    env, fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    between,
    project::{Binaries, Project, capture, pass},
};
use serde_json::Value;

use super::release::Release;

/// The name that stands for the root of the repository in [`Programs::readme`].
pub(super) const ROOT: &str = "root";
/// Each README with a program in Rust, and the library that the program uses.
const READMES: [(&str, &str); 4] = [
    (ROOT, "id-discovery"),
    ("id-discovery", "id-discovery"),
    ("id-client", "id-client"),
    ("id-proto", "id-proto"),
];

/// A directory with the release's compiled programs, and today's `id-node` and `id-cli`.
pub(super) struct Programs<'a> {
    release: &'a Release,
}

impl<'a> Programs<'a> {
    pub(super) fn of(release: &'a Release) -> Self {
        Self { release }
    }

    pub(super) fn dir(&self) -> PathBuf {
        self.release.dir().join("todays")
    }

    pub(super) fn examples(&self) -> PathBuf {
        self.dir().join("examples")
    }

    /// Returns the program of a package's README.
    pub(super) fn readme(&self, package: &str) -> PathBuf {
        self.dir().join(format!("readme-{package}"))
    }

    /// Fills the directory.
    pub(super) fn build(&self, compiler: &Compiler, todays: &Binaries) -> Result<()> {
        let _ = fs::remove_dir_all(self.dir());
        fs::create_dir_all(self.examples())?;
        for (package, library) in READMES {
            let dir = match package {
                ROOT => self.release.source(),
                _ => self.release.package(package),
            };
            let text = program_in(&fs::read_to_string(dir.join("README.md"))?);
            let (program, text) = (self.readme(package), text.context(package)?);
            let source = program.with_extension("rs");
            fs::write(&source, text)?;
            compiler.build(library, &source, &program)?;
        }
        for package in entries(&self.release.crates())? {
            let sources = entries(&package.join("examples")).unwrap_or_default();
            for source in sources.iter().filter(|it| it.extension() == Some("rs".as_ref())) {
                let program = self.examples().join(stem(source));
                compiler.build(stem(&package), source, &program)?;
            }
        }
        for program in [&todays.node, &todays.cli] {
            symlink(program, self.dir().join(stem(program)))?;
        }
        Ok(())
    }
}

fn entries(dir: &Path) -> Result<Vec<PathBuf>> {
    fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect()
}

fn stem(path: &Path) -> &str {
    path.file_stem().and_then(|it| it.to_str()).unwrap_or_default()
}

/// Returns the Rust block of a README as a program. A block without `main` is completed as a
/// doctest is.
fn program_in(readme: &str) -> Result<String> {
    ensure!(readme.matches("```rust").count() == 1, "expected one block of Rust in the README");
    let block = between(readme, "```rust", "```").and_then(|it| it.split_once('\n'));
    let (_, code) = block.context("the block of Rust does not end")?;
    if code.contains("fn main(") {
        return Ok(code.to_owned());
    }
    let body = code.replace("\n# ", "\n");
    Ok(format!("fn main() -> Result<(), Box<dyn std::error::Error>> {{\n{body}}}\n"))
}

/// Runs rustc against the libraries of today's build.
///
/// A package that depends on them would be a separate workspace, and would recompile them.
pub(super) struct Compiler {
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
        let mut libraries = BTreeMap::new();
        let mut dirs = BTreeSet::new();
        for message in messages.lines() {
            let message = serde_json::from_str(message)?;
            dirs.extend(files(&message).filter_map(Path::parent).map(PathBuf::from));
            libraries.extend(library(&message));
        }
        let metadata = ["metadata", "--format-version", "1", "--all-features", "--locked"];
        let metadata: Value = serde_json::from_str(&capture(&mut project.cargo(metadata))?)?;
        let packages = metadata["resolve"]["nodes"].as_array().context("no graph of packages")?;
        Ok(Self {
            files: libraries,
            dependencies: packages.iter().map(|it| (text(&it["id"]), dependencies(it))).collect(),
            dirs,
        })
    }

    /// Compiles `source` into `program`, with the dependencies that examples of `package` have.
    fn build(&self, package: &str, source: &Path, program: &Path) -> Result<()> {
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
        pass(rustc.arg("-o").arg(program).arg(source))
    }
}

/// Returns the package and the file of the library that a message of cargo's reports, unless it was
/// built for macros and build scripts. Only those have no debug assertions (Cargo.toml).
fn library(message: &Value) -> Option<(String, PathBuf)> {
    if message["profile"]["debug_assertions"] != true {
        return None;
    }
    let file = files(message).find(|file| file.extension().is_some_and(|it| it == "rlib"))?;
    Some((text(&message["package_id"]), file.to_owned()))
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
    fn readme_block_becomes_a_program() {
        let whole = program_in("text\n```rust,no_run\nfn main() {}\n```\n").unwrap();
        assert_eq!(whole, "fn main() {}\n");
        let completed = program_in("```rust\nrun()?;\n# Ok(())\n```\n").unwrap();
        assert!(completed.starts_with("fn main()") && completed.ends_with("run()?;\nOk(())\n}\n"));
        assert!(program_in("```rust\na\n```\n```rust\nb\n```\n").is_err());
    }

    #[test]
    fn rlib_is_found_in_cargo_message() {
        let files = json!(["/t/debug/deps/liba-1.rmeta", "/t/debug/deps/liba-1.rlib"]);
        let message = |is_for_programs: bool| {
            let profile = json!({"debug_assertions": is_for_programs});
            json!({"package_id": "a", "profile": profile, "filenames": files})
        };
        let file = PathBuf::from("/t/debug/deps/liba-1.rlib");
        assert_eq!(library(&message(true)), Some(("a".to_owned(), file)));
        assert_eq!(library(&message(false)), None);
        assert_eq!(library(&json!({"reason": "build-finished"})), None);
        let profile = json!({"debug_assertions": true});
        assert_eq!(library(&json!({"profile": profile, "filenames": ["/t/debug/id-cli"]})), None);
    }
}
