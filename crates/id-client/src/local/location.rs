//! Where data directories are by default.

use std::{
    env,
    path::{Path, PathBuf},
};

/// The data directory of the packaged system service.
pub const SERVICE_DIR: &str = "/var/lib/id-node";

/// The directory in which the packaged service publishes `node.json` for all local users.
pub const SERVICE_RUNTIME_DIR: &str = "/run/id-node";

/// The data directory of the Windows service, below [`windows_root`].
pub const WINDOWS_DATA: &str = "data";

/// The directory in which the Windows service publishes `node.json`, below [`windows_root`].
pub const WINDOWS_RUNTIME: &str = "run";

/// Homebrew's default prefixes on Apple silicon and on Intel.
const MACOS_PREFIXES: [&str; 2] = ["/opt/homebrew", "/usr/local"];

/// Returns the first entry of systemd's `$STATE_DIRECTORY`, or else `id-node` in the user's local
/// data directory. Returns `None` if the user has no home directory.
pub fn default_data_dir() -> Option<PathBuf> {
    let from_systemd = env::var_os("STATE_DIRECTORY").filter(|dir| !dir.is_empty());
    from_systemd.and_then(|dirs| env::split_paths(&dirs).next()).or_else(user_dir)
}

/// Returns the user's local data directory. The roaming directory is unsuitable, because Windows
/// copies it between machines, and each machine needs its own identity.
#[cfg(windows)]
fn user_dir() -> Option<PathBuf> {
    Some(directories::ProjectDirs::from("", "", "id-node")?.data_local_dir().to_owned())
}

/// Returns the user's data directory, by the conventions of the `directories` crate. That crate is
/// not used here, because it would add three dependencies to every client.
#[cfg(not(windows))]
fn user_dir() -> Option<PathBuf> {
    let home = env::home_dir()?;
    let base = match env::var_os("XDG_DATA_HOME").map(PathBuf::from) {
        _ if cfg!(target_vendor = "apple") => home.join("Library/Application Support"),
        Some(dir) if dir.is_absolute() => dir,
        _ => home.join(".local/share"),
    };
    Some(base.join("id-node"))
}

/// Returns `dir`, or `dir` plus a carriage return if only that exists. An existing directory may
/// be named after a variable that ends with one.
pub fn as_created(dir: PathBuf) -> PathBuf {
    let mut name = dir.clone().into_os_string();
    name.push("\r");
    if !dir.exists() && Path::new(&name).join("identity").exists() { name.into() } else { dir }
}

/// Returns the parent of the Windows service's directories.
pub fn windows_root() -> PathBuf {
    let program_files = env::var_os("ProgramFiles").map(PathBuf::from);
    let program_files = program_files.filter(|dir| dir.is_absolute());
    program_files.unwrap_or_else(|| r"C:\Program Files".into()).join("id-node")
}

/// Returns the data directory of the Windows service or the systemd unit.
pub fn service_dir() -> PathBuf {
    if cfg!(windows) { windows_root().join(WINDOWS_DATA) } else { SERVICE_DIR.into() }
}

/// Returns the directory in which that service publishes `node.json` for all local users.
pub fn service_runtime_dir() -> PathBuf {
    if cfg!(windows) { windows_root().join(WINDOWS_RUNTIME) } else { SERVICE_RUNTIME_DIR.into() }
}

/// Returns `NAME` if `data_dir` is that of the systemd unit `id-node@NAME`.
pub fn service_instance(data_dir: &Path) -> Option<&str> {
    // systemd keeps the directory of a dynamic user in `private`, and links to it.
    let parents = ["/var/lib", "/var/lib/private"].map(Path::new);
    let name = data_dir.file_name()?.to_str()?.strip_prefix("id-node@")?;
    parents.contains(&data_dir.parent()?).then_some(name)
}

/// Returns the runtime directory of the service that has `data_dir`, if there is such a service.
pub(super) fn runtime_dir_of(data_dir: &Path) -> Option<PathBuf> {
    match service_instance(data_dir) {
        Some(name) => Some(format!("{SERVICE_RUNTIME_DIR}@{name}").into()),
        None => (data_dir == service_dir()).then(service_runtime_dir),
    }
}

/// Returns the data directories of the system's service and of Homebrew's, in search order.
pub fn service_dirs() -> Vec<PathBuf> {
    // Homebrew starts programs through symbolic links, which macOS does not resolve here.
    let program = env::current_exe().and_then(|program| program.canonicalize()).ok();
    let defaults = if cfg!(target_os = "macos") { &MACOS_PREFIXES[..] } else { &[] };
    let mut dirs = vec![service_dir()];
    dirs.extend(homebrew_data_dirs(program.as_deref().filter(|_| cfg!(unix)), defaults));
    dirs
}

/// Returns the formula's data directory below the prefix that contains `program`, and below the
/// default prefixes. `$HOMEBREW_PREFIX` is of no use, because `sudo` and cron do not pass it on.
fn homebrew_data_dirs(program: Option<&Path>, defaults: &[&str]) -> Vec<PathBuf> {
    // PREFIX/Cellar/FORMULA/VERSION/bin/PROGRAM
    let cellar = program.and_then(|it| it.ancestors().nth(4)).filter(|dir| dir.ends_with("Cellar"));
    let own = cellar.and_then(Path::parent);
    let others = defaults.iter().map(Path::new).filter(|prefix| Some(*prefix) != own);
    own.into_iter().chain(others).map(|prefix| prefix.join("var/id-node")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[cfg(unix)]
    #[test]
    fn only_services_have_a_runtime_directory() {
        for (data_dir, expected) in [
            ("/var/lib/id-node", Some("/run/id-node")),
            ("/var/lib/id-node@work/", Some("/run/id-node@work")),
            ("/var/lib/private/id-node@work", Some("/run/id-node@work")),
            ("/var/lib/id-node-pod", None),
            ("/home/ash/id-node@work", None),
        ] {
            assert_eq!(runtime_dir_of(data_dir.as_ref()), expected.map(Into::into), "{data_dir}");
        }
    }

    #[test]
    fn homebrew_prefix_of_the_program_comes_first() {
        let dirs = |program: &str| homebrew_data_dirs(Some(Path::new(program)), &MACOS_PREFIXES);
        let [arm, intel, custom] =
            ["/opt/homebrew/var/id-node", "/usr/local/var/id-node", "/brew/var/id-node"]
                .map(Path::new);
        assert_eq!(dirs("/brew/Cellar/id/0.1.1/bin/id-cli"), [custom, arm, intel]);
        assert_eq!(dirs("/usr/local/Cellar/id/0.1.1/bin/id-cli"), [intel, arm]);
        assert_eq!(dirs("/Users/ash/Cellar/bin/id-cli"), [arm, intel]);
        assert_eq!(dirs("/id-cli"), [arm, intel]);
    }
}
