//! `cargo xtask package`: everything that a release offers for download.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use clap::Args;

use crate::{
    demo, js, man,
    project::{Binaries, Project, capture, pass, succeeds},
    python::check_wheel,
};

const PROGRAMS: [&str; 2] = ["id-node", "id-cli"];
/// Files that every package must contain.
const LICENCES: [&str; 2] = ["LICENSE-MIT", "LICENSE-APACHE"];
/// Files of each binary archive besides the programs.
const TEXTS: [&str; 4] = ["README.md", "CHANGELOG.md", LICENCES[0], LICENCES[1]];

/// A system whose programs can be built here, if it has the linker.
struct Archive {
    /// What the archive is called.
    system: &'static str,
    target: &'static str,
    linker: &'static str,
    missing: &'static str,
}

const ARCHIVES: [Archive; 3] = [
    Archive {
        system: "linux-x86_64",
        target: "x86_64-unknown-linux-gnu",
        linker: "cc",
        missing: "a C compiler",
    },
    Archive {
        system: "linux-arm64",
        target: "aarch64-unknown-linux-gnu",
        linker: "aarch64-linux-gnu-gcc",
        missing: "the linker: apt-get install gcc-aarch64-linux-gnu",
    },
    Archive {
        system: "windows-x86_64",
        target: "x86_64-pc-windows-gnu",
        linker: "x86_64-w64-mingw32-gcc",
        missing: "the linker: apt-get install gcc-mingw-w64-x86-64",
    },
];

/// What there is besides archives.
const DEBIAN: &str = "debian";
const SOURCE: &str = "source";
const PYTHON: &str = "python";
const NODE: &str = "node";

/// Builds what a release offers, into target/packages: archives for Linux and Windows, Debian packages, the source, a Homebrew
/// formula that builds it, packages for Python and Node.js, and checksums. Each package for this system is unpacked and run.
#[derive(Debug, Args)]
pub(crate) struct Package {
    /// Where the files will be offered, which the formula has to name
    #[arg(long, value_name = "URL", default_value = "https://id.invalid/releases")]
    url: String,
    /// Cargo's profile; `dev` shows sooner what the files look like [default: dist for programs, release for libraries]
    #[arg(long)]
    profile: Option<String>,
    /// Only these
    #[arg(value_parser = [ARCHIVES[0].system, ARCHIVES[1].system, ARCHIVES[2].system, DEBIAN, SOURCE, PYTHON, NODE])]
    what: Vec<String>,
}

impl Package {
    /// Builds them, one after another.
    pub(crate) fn run(&self, project: &Project) -> Result<()> {
        let dir = project.target_dir().join("packages");
        let _ = fs::remove_dir_all(&dir);
        fs::create_dir_all(&dir)?;
        man::write(project)?;
        let is_wanted = |what: &str| self.what.is_empty() || self.what.iter().any(|it| it == what);
        for archive in ARCHIVES.iter().filter(|archive| is_wanted(archive.system)) {
            self.archive(project, archive, &dir)?;
        }
        if is_wanted(DEBIAN) {
            self.debian(project, &dir)?;
        }
        if is_wanted(SOURCE) {
            self.source(project, &dir)?;
        }
        if is_wanted(PYTHON) {
            self.wheel(project, &dir)?;
        }
        if is_wanted(NODE) {
            js::package(project, self.library_profile(), &dir)?;
        }
        for file in fs::read_dir(&dir)? {
            check(project, &file?.path())?;
        }
        sum(&dir)
    }

    fn program_profile(&self) -> &str {
        self.profile.as_deref().unwrap_or("dist")
    }

    /// The libraries carry their applications' data, and are optimised for speed.
    fn library_profile(&self) -> &str {
        self.profile.as_deref().unwrap_or("release")
    }

    /// Builds both programs, and returns their directory.
    fn build(&self, project: &Project, archive: &Archive) -> Result<PathBuf> {
        let Archive { system, target, linker, missing } = archive;
        ensure!(succeeds(Command::new(linker).arg("--version")), "{system} needs {missing}");
        let mut cargo = project.cargo(["build", "--locked", "--profile", self.program_profile()]);
        // This system's own programs are where other commands build them, too.
        let is_other = host()? != *target;
        cargo.args(is_other.then_some(["--target", target]).into_iter().flatten());
        cargo.args(PROGRAMS.iter().flat_map(|name| ["--package", name]));
        let (lower, upper) = (target.replace('-', "_"), target.replace('-', "_").to_uppercase());
        cargo
            .env(format!("CARGO_TARGET_{upper}_LINKER"), linker)
            .env(format!("CC_{lower}"), linker);
        pass(&mut cargo)?;

        let built = if self.program_profile() == "dev" { "debug" } else { self.program_profile() };
        Ok(project.target_dir().join(if is_other { target } else { "" }).join(built))
    }

    fn archive(&self, project: &Project, archive: &Archive, dir: &Path) -> Result<()> {
        let Archive { system, target, .. } = archive;
        let built = self.build(project, archive)?;
        let is_windows = target.contains("windows");
        let name = format!("id-{}-{system}", version(project)?);
        let content = dir.join(&name);
        fs::create_dir_all(&content)?;
        for program in PROGRAMS {
            let file = format!("{program}{}", if is_windows { ".exe" } else { "" });
            copy(&built.join(&file), &content)?;
        }
        TEXTS.iter().try_for_each(|text| copy(&project.root.join(text), &content))?;
        copy(&project.root.join("packaging/id-node.toml"), &content)?;
        if !is_windows {
            copy(&project.root.join("packaging/systemd/id-node.service"), &content)?;
            for made in ["man", "completions"] {
                let mut cp = Command::new("cp");
                pass(cp.arg("-r").arg(project.target_dir().join(made)).arg(&content))?;
            }
        }
        match is_windows {
            true => zip(dir, &name)?,
            false => tar(dir, &name)?,
        }
        fs::remove_dir_all(content).map_err(Into::into)
    }

    fn debian(&self, project: &Project, dir: &Path) -> Result<()> {
        self.build(project, native()?.context("no Debian package for this system")?)?;
        for program in PROGRAMS {
            let mut deb = project.cargo(["deb", "--locked", "--no-build", "--package", program]);
            // cargo-deb 3.8 can deadlock with one thread per core on two cores.
            deb.env("RAYON_NUM_THREADS", "8");
            pass(deb.args(["--profile", self.program_profile(), "--output"]).arg(dir))?;
        }
        Ok(())
    }

    /// The Python package, for this system.
    fn wheel(&self, project: &Project, dir: &Path) -> Result<()> {
        let mut maturin = Command::new("maturin");
        maturin.current_dir(project.root.join("crates/id-ffi"));
        pass(
            maturin
                .args(["build", "--locked", "--profile", self.library_profile(), "--out"])
                .arg(dir),
        )?;
        let files = fs::read_dir(dir)?.map(|file| Ok(file?.path())).collect::<Result<Vec<_>>>()?;
        let wheel = files.iter().find(|file| file.extension() == Some("whl".as_ref()));
        check_wheel(project, wheel.context("maturin has left no wheel")?)
    }

    /// Writes the source archive and its Homebrew formula.
    fn source(&self, project: &Project, dir: &Path) -> Result<()> {
        let version = version(project)?;
        let name = format!("id-{version}-source.tar.gz");
        let mut git = Command::new("git");
        git.current_dir(&project.root).args(["archive", "--format=tar.gz"]);
        git.arg(format!("--prefix=id-{version}/")).arg("--output").arg(dir.join(&name));
        pass(git.arg("HEAD"))?;
        let hash = sha256(&dir.join(&name))?;
        let formula = fs::read_to_string(project.root.join("packaging/homebrew/id.rb"))?;
        let formula = formula.replace("@url@", &format!("{}/{name}", self.url));
        let formula = formula.replace("@homepage@", &self.url).replace("@sha256@", &hash);
        let mut git = Command::new("git");
        let commit = capture(git.current_dir(&project.root).args(["rev-parse", "HEAD"]))?;
        let formula = formula.replace("@commit@", &commit[..7]);
        fs::write(dir.join("id.rb"), formula.replace("@version@", &version)).map_err(Into::into)
    }
}

fn host() -> Result<String> {
    Ok(capture(Command::new("rustc").args(["--print", "host-tuple"]))?.trim().to_owned())
}

/// Returns the archive for this system.
fn native() -> Result<Option<&'static Archive>> {
    let host = host()?;
    Ok(ARCHIVES.iter().find(|archive| archive.target == host))
}

/// Unpacks `package`, looks for the full text of both licences, and runs the demo with its programs.
fn check(project: &Project, package: &Path) -> Result<()> {
    let (program, args): (_, &[&str]) = match package.extension().and_then(|it| it.to_str()) {
        Some("gz" | "tgz") => ("tar", &["--extract", "--file"]),
        Some("zip" | "whl") => ("python3", &["-m", "zipfile", "--extract"]),
        Some("deb") => ("dpkg-deb", &["--extract"]),
        // The Homebrew formula installs them from the source archive.
        _ => return Ok(()),
    };
    let unpacked = tempfile::tempdir()?;
    let mut unpack = Command::new(program);
    unpack.current_dir(unpacked.path()).args(args).arg(package);
    capture(unpack.args((program != "tar").then_some(".")))?;
    for licence in LICENCES {
        let text = fs::read(project.root.join(licence))?;
        let found = capture(Command::new("find").arg(unpacked.path()).args(["-name", licence]))?;
        let is_included = found.lines().any(|file| fs::read(file).is_ok_and(|it| it == text));
        ensure!(is_included, "{} lacks {licence}", package.display());
    }
    let name = package.file_name().unwrap_or_default().to_string_lossy();
    let stem = name.trim_end_matches(".tar.gz");
    if native()?.is_some_and(|archive| stem.ends_with(archive.system)) {
        demo::show(&Binaries::in_dir(&unpacked.path().join(stem))?)?;
    } else if name.ends_with(".deb") {
        // The package has one of the two programs.
        let (mut binaries, bin) = (project.built_binaries()?, unpacked.path().join("usr/bin"));
        match name.starts_with("id-node") {
            true => binaries.node = bin.join("id-node"),
            false => binaries.cli = bin.join("id-cli"),
        }
        demo::show(&binaries)?;
    }
    Ok(())
}

fn version(project: &Project) -> Result<String> {
    let id = capture(&mut project.cargo(["pkgid", "--package", "id-node"]))?;
    let (_, version) = id.trim().rsplit_once(['#', '@']).context("cargo names no version")?;
    Ok(version.to_owned())
}

fn copy(file: &Path, dir: &Path) -> Result<()> {
    let name = file.file_name().context("it is a file")?;
    fs::copy(file, dir.join(name)).with_context(|| file.display().to_string()).map(drop)
}

/// Creates a reproducible archive of the directory `name`.
fn tar(dir: &Path, name: &str) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--sort=name", "--mtime=@0", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.arg("--directory").arg(dir).args(["--use-compress-program=gzip -n9", "--create", "--file"]);
    pass(tar.arg(dir.join(format!("{name}.tar.gz"))).arg(name))
}

fn zip(dir: &Path, name: &str) -> Result<()> {
    let mut zip = Command::new("python3");
    zip.current_dir(dir).args(["-m", "zipfile", "--create", &format!("{name}.zip"), name]);
    pass(&mut zip).context("the archive for Windows needs Python 3")
}

fn sum(dir: &Path) -> Result<()> {
    let files = fs::read_dir(dir)?.map(|entry| Ok(entry?.path()));
    let mut files: Vec<PathBuf> = files.collect::<Result<_>>()?;
    files.sort();
    ensure!(!files.is_empty(), "nothing could be built");
    let mut sums = String::new();
    for file in &files {
        let name = file.file_name().unwrap_or_default().to_string_lossy();
        sums += &format!("{}  {name}\n", sha256(file)?);
        println!("{:>8.1} MB  {name}", fs::metadata(file)?.len() as f64 / 1e6);
    }
    fs::write(dir.join("SHA256SUMS"), sums)?;
    println!("in {}", dir.display());
    Ok(())
}

fn sha256(file: &Path) -> Result<String> {
    let sum = capture(Command::new("sha256sum").arg(file))?;
    Ok(sum.split_whitespace().next().context("sha256sum says nothing")?.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn archive_without_both_licence_texts_is_rejected() {
        let (project, dir) = (Project::load().unwrap(), tempfile::tempdir().unwrap());
        let (dir, content) = (dir.path(), dir.path().join("id"));
        let check = || {
            tar(dir, "id").and(zip(dir, "id")).unwrap();
            ["id.tar.gz", "id.zip"].map(|name| check(&project, &dir.join(name)).is_ok())
        };
        fs::create_dir(&content).unwrap();
        copy(&project.root.join(LICENCES[0]), &content).unwrap();
        // A symbolic link that was checked out as a plain file.
        fs::write(content.join(LICENCES[1]), "../../LICENSE-APACHE").unwrap();
        assert_eq!(check(), [false; 2]);
        TEXTS.iter().for_each(|text| copy(&project.root.join(text), &content).unwrap());
        assert_eq!(check(), [true; 2]);
    }
}
