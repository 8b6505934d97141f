//! The cache of passed checks.
//!
//! Cargo rewrites a program only if one of its inputs has changed. So the program's modification
//! time and length, with those of the files that it may read, identify the inputs of its tests.

use std::{
    collections::BTreeMap,
    fs,
    hash::{DefaultHasher, Hash, Hasher},
    path::{Path, PathBuf},
    process::Command,
    sync::Mutex,
    time::SystemTime,
};

use anyhow::{Context, Result};

use crate::project::{Project, capture};

/// Programs that the lab, the tests and the demo start.
const PROGRAMS: [&str; 7] =
    ["id-node", "id-cli", "id-lab", "id-adversary", "id-prober", "id-browser", "xtask"];

/// The checks that passed in this build directory, with the keys of their inputs.
#[derive(Debug)]
pub(super) struct Passed {
    path: PathBuf,
    keys: Mutex<BTreeMap<String, u64>>,
    /// All files except Rust sources. `None` outside a git clone, which disables the cache.
    files: Option<Vec<(PathBuf, Stamp)>>,
    is_forced: bool,
}

/// A file's modification time and length.
type Stamp = (Option<SystemTime>, u64);

impl Passed {
    /// Loads the cache. If `is_forced`, every lookup misses.
    pub(super) fn load(project: &Project, is_forced: bool) -> Self {
        let path = project.target_dir().join("xtask-passed.json");
        let text = fs::read_to_string(&path).unwrap_or_default();
        let keys = Mutex::new(serde_json::from_str(&text).unwrap_or_default());
        Self { path, keys, files: files(&project.root).ok(), is_forced }
    }

    /// Returns whether a check has passed with these inputs.
    pub(super) fn has(&self, name: &str, key: u64) -> bool {
        let keys = self.keys.lock().expect("poisoned");
        !self.is_forced && self.files.is_some() && keys.get(name) == Some(&key)
    }

    /// Records a pass.
    pub(super) fn add(&self, name: &str, key: u64) -> Result<()> {
        self.update(|keys| keys.insert(name.to_owned(), key))
    }

    /// Forgets a pass, so that it can't hide the failure of a repetition.
    pub(super) fn remove(&self, name: &str) -> Result<()> {
        self.update(|keys| keys.remove(name))
    }

    fn update<T>(&self, change: impl FnOnce(&mut BTreeMap<String, u64>) -> T) -> Result<()> {
        let mut keys = self.keys.lock().expect("poisoned");
        change(&mut keys);
        let text = serde_json::to_string_pretty(&*keys)?;
        fs::write(&self.path, text).with_context(|| self.path.display().to_string())
    }

    /// Returns the key of `program` and the files below `dir`.
    pub(super) fn key(&self, program: &Path, dir: &Path) -> u64 {
        let files = self.files.iter().flatten().filter(|(path, _)| path.starts_with(dir));
        hash(&(stamp(program), files.collect::<Vec<_>>()))
    }

    /// Returns the key of all programs in `dir` and all files.
    pub(super) fn key_of_programs(&self, dir: &Path) -> u64 {
        hash(&(PROGRAMS.map(|program| stamp(&dir.join(program))), &self.files))
    }
}

fn files(root: &Path) -> Result<Vec<(PathBuf, Stamp)>> {
    let mut git = Command::new("git");
    git.current_dir(root).args(["ls-files", "--cached", "--others", "--exclude-standard"]);
    let names = capture(&mut git)?;
    let paths = names.lines().filter(|name| !name.ends_with(".rs")).map(|name| root.join(name));
    Ok(paths.map(|path| (path.clone(), stamp(&path))).collect())
}

fn stamp(path: &Path) -> Stamp {
    let file = fs::metadata(path).ok();
    let len = file.as_ref().map_or(0, fs::Metadata::len);
    (file.and_then(|file| file.modified().ok()), len)
}

fn hash(what: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    what.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pass_is_cached_until_inputs_change() {
        let dir = tempfile::tempdir().unwrap();
        let [program, data] = ["program", "data"].map(|name| dir.path().join(name));
        fs::write(&program, "1").unwrap();
        let load = |data: &str| {
            fs::write(dir.path().join("data"), data).unwrap();
            let files = Some(vec![(dir.path().join("data"), stamp(&dir.path().join("data")))]);
            let path = dir.path().join("passed");
            let text = fs::read_to_string(&path).unwrap_or_default();
            let keys = Mutex::new(serde_json::from_str(&text).unwrap_or_default());
            Passed { path, keys, files, is_forced: false }
        };
        let passed = load("1");
        let key = passed.key(&program, dir.path());
        assert!(!passed.has("a", key));
        passed.add("a", key).unwrap();
        assert!(passed.has("a", passed.key(&program, dir.path())));
        assert!(!load("12").has("a", load("12").key(&program, dir.path())));
        assert!(load("12").has("a", key), "it is remembered");
        passed.add("b", key).unwrap();
        passed.remove("b").unwrap();
        assert!(!load("12").has("b", key));
        fs::write(&program, "12").unwrap();
        assert!(!passed.has("a", passed.key(&program, dir.path())));
        drop(data);
    }
}
