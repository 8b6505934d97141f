//! `cargo xtask standalone`: the examples of `id-discovery` as programs of their own, which know nothing of this workspace.

mod chat;
mod jobs;
mod readme;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use anyhow::{Context, Result, ensure};
use clap::Args;
use id_harness::{
    Program, Watchdog,
    project::{Project, capture, pass},
};

pub use self::readme::{check_discovery, check_listing, check_pipe};

/// What such a program needs of ours, each behind what it needs itself.
const PACKAGES: [&str; 4] = ["id-proto", "id-core", "id-client", "id-discovery"];
const EXAMPLES: [&str; 3] = ["chat", "jobs", "address_book"];
/// How the examples make their endpoint, and how they do here: nothing of a test leaves this machine.
const ENDPOINT: [&str; 2] = [
    "Endpoint::bind(Relay::Disabled).await?",
    "Endpoint::builder(Relay::Disabled).clear_ip_transports().bind_addr(\"127.0.0.1:0\")?.bind().await?",
];

/// Builds the examples outside the workspace, once with the packages that crates.io would get, once from git, and has
/// them meet.
#[derive(Debug, Args)]
pub struct Standalone {
    /// Take the newest dependencies that fit, not those of our lock file
    #[arg(long)]
    fresh: bool,
}

/// Where a program takes `id-discovery` from.
#[derive(Debug, Clone, Copy)]
enum Origin {
    Packages,
    Git,
}

impl Standalone {
    /// Builds and runs them.
    pub fn run(&self, project: &Project) -> Result<()> {
        check(project, self.fresh)
    }
}

fn check(project: &Project, fresh: bool) -> Result<()> {
    let dir = project.target_dir().join("standalone");
    let packages = unpack(project, &dir)?;
    for origin in [Origin::Packages, Origin::Git] {
        println!("built from {}", origin.name());
        let programs = build(project, &dir, origin, &packages, fresh)?;
        chat::check(&programs.join("chat"))?;
        jobs::check(&programs.join("jobs"))?;
    }
    readme::check(project, &dir)?;
    readme::check_client(project, &dir, &packages)
}

impl Origin {
    fn name(self) -> &'static str {
        match self {
            Self::Packages => "packages",
            Self::Git => "git",
        }
    }

    /// What `Cargo.toml` says of `id-discovery`.
    fn dependency(self, project: &Project, packages: &Path) -> String {
        match self {
            Self::Git => {
                let root = project.root.display();
                format!("[dependencies.id-discovery]\ngit = \"file://{root}\"\n")
            }
            Self::Packages => {
                let patch = |name: &str| {
                    format!("{name} = {{ path = \"{}\" }}\n", packages.join(name).display())
                };
                let patches: String = PACKAGES.into_iter().map(patch).collect();
                format!(
                    "[dependencies.id-discovery]\nversion = \"*\"\n\n[patch.crates-io]\n{patches}"
                )
            }
        }
    }
}

/// Starts a program that is talked to by its stdin.
fn start(watchdog: &Watchdog, program: &Path, args: &[&str]) -> Result<Program> {
    Program::start(watchdog, Command::new(program).args(args).stdin(Stdio::piped()))
}

/// Makes the packages, and unpacks each into a directory of its name.
fn unpack(project: &Project, dir: &Path) -> Result<PathBuf> {
    let mut package = project.cargo(["package", "--no-verify", "--allow-dirty", "--quiet"]);
    for name in PACKAGES {
        package.args(["--package", name]);
    }
    pass(&mut package)?;
    let packages = dir.join("packages");
    // What was there before must not be taken for a part of them.
    let _ = fs::remove_dir_all(&packages);
    for name in PACKAGES {
        let into = packages.join(name);
        fs::create_dir_all(&into)?;
        let archive = newest(&project.target_dir().join("package"), name)?;
        // Packages say that all files are of 2006: cargo would take what an earlier build left for theirs.
        let mut tar = Command::new("tar");
        pass(
            tar.args(["--touch", "-xzf"])
                .arg(&archive)
                .args(["--strip-components=1", "-C"])
                .arg(&into),
        )?;
    }
    Ok(packages)
}

fn newest(dir: &Path, name: &str) -> Result<PathBuf> {
    let mut archives = Vec::new();
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let version = file.strip_prefix(name).and_then(|rest| rest.strip_prefix('-'));
        let is_version = |rest: &str| rest.starts_with(|c: char| c.is_ascii_digit());
        if file.ends_with(".crate") && version.is_some_and(is_version) {
            archives.push((fs::metadata(&path)?.modified()?, path));
        }
    }
    let newest = archives.into_iter().max();
    Ok(newest.with_context(|| format!("cargo made no package of {name}"))?.1)
}

/// Builds the examples with the dependencies that our lock file has, or fresh ones; where the programs are then.
fn build(
    project: &Project,
    dir: &Path,
    origin: Origin,
    packages: &Path,
    fresh: bool,
) -> Result<PathBuf> {
    let program = dir.join(origin.name());
    let bin = program.join("src/bin");
    fs::create_dir_all(&bin)?;
    for example in EXAMPLES {
        let file = format!("{example}.rs");
        let source = packages.join("id-discovery/examples").join(&file);
        let source = fs::read_to_string(&source).with_context(|| source.display().to_string())?;
        ensure!(source.contains(ENDPOINT[0]), "{file} makes its endpoint in another way");
        fs::write(bin.join(&file), source.replace(ENDPOINT[0], ENDPOINT[1]))?;
    }
    let dependencies = format!(
        "[dependencies]\nanyhow = \"1\"\ntokio = {{ version = \"1\", features = [\"full\"] }}\n\n{}",
        origin.dependency(project, packages),
    );
    compile(project, dir, &program, &dependencies, fresh)?;
    // A word on what it was built with.
    let mut tree = project.cargo(["tree", "--depth", "0", "--package", "iroh", "--prefix", "none"]);
    print!("with {}", capture(tree.current_dir(&program))?);
    Ok(dir.join("target/debug"))
}

/// Builds the package in `program`, which is called like its directory.
fn compile(
    project: &Project,
    dir: &Path,
    program: &Path,
    dependencies: &str,
    fresh: bool,
) -> Result<()> {
    let name = program.file_name().unwrap_or_default().display();
    let manifest = format!(
        "[package]\nname = \"{name}\"\nversion = \"0.0.0\"\nedition = \"2024\"\n\n[workspace]\n\n\
         {dependencies}\n{}",
        project.profiles()?
    );
    fs::write(program.join("Cargo.toml"), manifest)?;
    let lock = program.join("Cargo.lock");
    match fresh {
        true => drop(fs::remove_file(&lock)),
        // Cargo drops from it what isn't needed here.
        false => drop(fs::copy(project.root.join("Cargo.lock"), &lock)?),
    }
    let mut cargo = project.cargo(["build", "--bins"]);
    cargo.current_dir(program).env("CARGO_TARGET_DIR", dir.join("target"));
    cargo.env("CARGO_BUILD_BUILD_DIR", project.target_dir());
    pass(&mut cargo)
}
