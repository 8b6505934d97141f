//! Whether what `id-cli put` has confirmed is there after a power cut, which takes all that was never brought to disk.

use std::{
    fs,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program, Watchdog, forget_settings,
    project::{Binaries, pass, stdout_of},
};

use super::kills::LOCAL;

/// The disk, which is compiled for each run.
const DISK: &str = include_str!("power_cut/forgetful.rs");
/// Sizes of files: in iroh-blobs' database, in a file, and with hashes in another.
const SIZES: [usize; 4] = [1, 16 * 1024 + 1, 1_000_000, 5_000_000];

/// A node, and files to put into it.
struct PowerCut<'a> {
    binaries: &'a Binaries,
    watchdog: &'a Watchdog,
    scratch: &'a Path,
    files: Vec<PathBuf>,
}

/// Puts files, cuts the power, and gets them back. Then damages one, which must be possible to mend.
pub fn run(binaries: &Binaries) -> Result<()> {
    let (scratch, watchdog) = (tempfile::tempdir()?, Watchdog::start(Path::new("/nonexistent"))?);
    let scratch = scratch.path();
    let mut files = Vec::new();
    for (n, size) in SIZES.into_iter().enumerate() {
        let path = scratch.join(format!("file-{n}"));
        fs::write(&path, (0..size).map(|at| (at * (n + 1) / 7) as u8).collect::<Vec<_>>())?;
        files.push(path);
    }
    let test = PowerCut { binaries, watchdog: &watchdog, scratch, files };
    let after = test.cut_power()?;
    let mut node = test.start(&after, &[])?;
    test.files.iter().try_for_each(|file| test.is_there(&after, file))?;
    node.kill();

    let blobs = after.join("blobs/data");
    let longest =
        fs::read_dir(blobs)?.flatten().max_by_key(|it| it.metadata().map_or(0, |it| it.len()));
    let longest = longest.context("no blob has a file")?.path();
    fs::File::options().write(true).open(longest)?.set_len(100_000)?;
    let _node = test.start(&after, &[])?;
    let (others, damaged) = test.files.split_at(SIZES.len() - 1);
    others.iter().try_for_each(|file| test.is_there(&after, file))?;
    ensure!(test.is_there(&after, &damaged[0]).is_err(), "what is cut short is listed");
    test.put(&after, damaged)?;
    test.is_there(&after, &damaged[0]).context("a blob that was cut short isn't mended")
}

impl PowerCut<'_> {
    /// The data directory of a node that had no power any more as soon as it had all files.
    fn cut_power(&self) -> Result<PathBuf> {
        let [source, disk] =
            ["forgetful.rs", "libforgetful.so"].map(|name| self.scratch.join(name));
        fs::write(&source, DISK)?;
        let mut compiler = Command::new("rustc");
        compiler.args(["--edition", "2024", "--crate-type", "cdylib", "-o"]).args([&disk, &source]);
        pass(&mut compiler)?;
        let [data, kept, after] = ["data", "kept", "after"].map(|name| self.scratch.join(name));
        fs::create_dir(&kept)?;
        let preloaded =
            [("LD_PRELOAD", &disk), ("FORGETFUL_ROOT", &data), ("FORGETFUL_KEPT", &kept)];
        let mut node = self.start(&data, &preloaded)?;
        self.put(&data, &self.files)?;
        node.kill();
        restore(&kept, &format!("{}.names", fs::metadata(&data)?.ino()), &after)?;
        Ok(after)
    }

    fn start(&self, data: &Path, variables: &[(&str, &PathBuf)]) -> Result<Program> {
        let mut command = Command::new(&self.binaries.node);
        forget_settings(&mut command);
        command.args(LOCAL).arg("--data-dir").arg(data);
        command.envs(variables.iter().copied());
        let node = Program::start(self.watchdog, &mut command)?;
        node.value("network")?;
        Ok(node)
    }

    fn cli(&self, data: &Path, command: &str) -> Command {
        let mut cli = Command::new(&self.binaries.cli);
        forget_settings(&mut cli);
        cli.arg(command).arg("--data-dir").arg(data);
        cli
    }

    fn put(&self, data: &Path, files: &[PathBuf]) -> Result<()> {
        stdout_of(self.cli(data, "put").arg("--public").args(files)).map(drop)
    }

    fn is_there(&self, data: &Path, file: &Path) -> Result<()> {
        let name = file.file_name().context("a file has a name")?;
        let back = self.scratch.join("back");
        let wanted = format!("{}:{}", name.display(), back.display());
        stdout_of(self.cli(data, "get").args(["--force", &wanted]))?;
        ensure!(fs::read(back)? == fs::read(file)?, "{} has changed", name.display());
        Ok(())
    }
}

/// Makes what is kept of a directory a new one. What was never synced is empty.
fn restore(kept: &Path, names: &str, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for line in fs::read_to_string(kept.join(names)).unwrap_or_default().lines() {
        let (it, name) = line.split_once(' ').context("a line is what is kept, and its name")?;
        let (from, to) = (kept.join(it), to.join(name));
        match it.ends_with(".names") {
            true => restore(kept, it, &to)?,
            // With its mode.
            false if from.exists() => drop(fs::copy(from, to)?),
            false => fs::write(to, "")?,
        }
    }
    Ok(())
}
