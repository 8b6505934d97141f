#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![expect(
    missing_docs,
    reason = "an option's meaning is its help, and a setting's is its option's"
)]

mod access;
mod args;
mod change;
pub mod duration;
mod enrolment;
mod file;
mod given;
mod http_address;
mod items;
mod kinds;
mod lan_only;
mod layers;
mod log;
mod network;
mod options;
mod owner;
mod reapply;
#[cfg(test)]
mod reference;
mod resolved;
mod saved;
pub mod service;
mod service_list;
pub mod system_service;
mod table;
mod tags;
mod validated;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::{
    AccessList,
    daemon::{MAX_SEEDS, data_dir::running_settings},
};
use id_proto::{BootstrapList, PeerRef};
use serde_json::Value;

use self::table::Setting;
pub use self::{
    args::{Args, CLI_COMMANDS, Command, Config, Show, heed_no_empty_variable},
    change::{Change, Changed},
    enrolment::{Enrolment, Join, Start},
    file::{ConfigFileError, MAX_CONFIG_LEN},
    given::Given,
    http_address::{HostNames, Listen},
    lan_only::LanOnly,
    layers::{Layers, Origin},
    log::{LogFormat, LogLevel},
    options::Values,
    resolved::Settings,
    saved::Saved,
    table::Options,
    tags::{named_like_settings, with_listener},
};

/// The programs' version and, if known, the source commit: `0.1.1+05d117e`.
pub const VERSION: &str = match option_env!("ID_PROGRAM_VERSION") {
    Some(version) => version,
    None => id_discovery::daemon::VERSION,
};

/// The key of `--tag`.
pub const TAG: &str = "tag";
/// The key of `--accept-secret-file`.
pub const ACCEPT_SECRET_FILE: &str = "accept-secret-file";
/// The key of `--service`.
pub const SERVICE: &str = "service";
/// The key of `--service-user`.
pub const SERVICE_USER: &str = "service-user";

/// Returns whether a running node applies a change of this key.
pub fn reloads(key: &str) -> bool {
    Setting::named(key).is_some_and(|it| it.traits.reloads)
}

/// Returns the other key that can override this one, such as `no-relay` for `relay`.
pub fn opposite(key: &str) -> Option<&'static str> {
    Some(Setting::named(key)?.opposite()?.key)
}

fn parse_bootstrap(list: Option<&str>) -> Result<Vec<PeerRef>> {
    Ok(bootstrap_list(list)?.peers)
}

fn bootstrap_list(list: Option<&str>) -> Result<BootstrapList> {
    let list: BootstrapList = list.unwrap_or_default().parse().context("--bootstrap")?;
    ensure!(list.seeds.len() <= MAX_SEEDS, "--bootstrap: expected at most {MAX_SEEDS} hosts");
    Ok(list)
}

/// Rejects bootstrap peers that the access lists exclude.
fn check_admitted(bootstrap: &BootstrapList, access: &AccessList) -> Result<()> {
    let peers = bootstrap.peers.iter().flat_map(PeerRef::addrs).map(|peer| peer.id);
    let mut peers = peers.chain(bootstrap.seeds.iter().filter_map(|seed| seed.id));
    let Some(peer) = peers.find(|peer| !access.admits(peer)) else {
        return Ok(());
    };
    match access.deny.contains(&peer) {
        true => bail!("--bootstrap: {peer} is denied by --deny or --deny-file"),
        false => bail!("--bootstrap: {peer} is neither in --allow nor in --allow-file"),
    }
}

/// Rejects paths such as `~/id` and `$HOME/id`, which only a shell expands, unless they exist.
fn check_paths(options: &Options) -> Result<()> {
    let paths = [
        ("--data-dir", &options.data_dir),
        ("--topic-secret-file", &options.topic_secret_file),
        ("--deny-file", &options.deny_file),
        ("--allow-file", &options.allow_file),
    ];
    for (flag, path) in paths.into_iter().filter_map(|(flag, path)| Some((flag, path.as_deref()?)))
    {
        let (shown, is_there) = (path.display(), path.exists());
        ensure!(
            is_there || !needs_expansion(path),
            "{flag}: `{shown}` is only expanded by a shell: use an absolute path"
        );
    }
    Ok(())
}

fn needs_expansion(path: &Path) -> bool {
    let first = path.components().next().map(|first| first.as_os_str().to_string_lossy());
    first.is_some_and(|first| {
        first.starts_with('~') || first.starts_with('$') || first.starts_with('%')
    })
}

/// Returns the options that `id-cli doctor` takes, as the node running in `data_dir` has recorded
/// them there. Topic and secret are stored separately and are not included.
pub fn running(data_dir: &Path) -> Option<Options> {
    let recorded: Value = serde_json::from_str(&running_settings(data_dir)?).ok()?;
    let settings = recorded.get("settings")?.as_object()?;
    let value = |(key, it): (&String, &Value)| Some((key.clone(), it.get("value")?.clone()));
    let is_of_network = |key: &str| key == "topic" || key.starts_with("topic-secret");
    let options = Options::of_values(&settings.iter().filter_map(value).collect());
    let options = options.only(|it| it.traits.is_diagnosed && !is_of_network(it.key));
    Some(Options { data_dir: Some(data_dir.to_owned()), ..options })
}

/// Returns the `accept-secret-file` of the node running in `data_dir`.
pub fn running_accepted_secret(data_dir: &Path) -> Option<PathBuf> {
    running_text(data_dir, ACCEPT_SECRET_FILE).map(Into::into)
}

/// Returns a textual setting of the node running in `data_dir`.
pub fn running_text(data_dir: &Path, key: &str) -> Option<String> {
    let recorded: Value = serde_json::from_str(&running_settings(data_dir)?).ok()?;
    Some(recorded.get("settings")?.get(key)?.get("value")?.as_str()?.to_owned())
}

#[cfg(test)]
mod running_tests {
    use super::*;

    #[test]
    fn running_options_ignore_newer_keys() {
        let dir = tempfile::tempdir().unwrap();
        let recorded = r#"{"settings": {"bootstrap": {"value": "a"}, "tag": {"value": "role=db"},
            "remember-gone": {"value": 72}, "of-a-later-release": {"value": true}}}"#;
        std::fs::write(dir.path().join("settings.json"), recorded).unwrap();
        let options = running(dir.path()).unwrap();
        assert_eq!(options.bootstrap.as_deref(), Some("a"));
        assert!(options.tag.is_none(), "`id-cli doctor` does not take it");
    }
}

#[cfg(test)]
mod paths_tests {
    use super::*;

    #[test]
    fn unexpanded_paths_are_rejected() {
        let of = |path: &str| {
            check_paths(&Options { data_dir: Some(path.into()), ..Options::default() })
        };
        for path in ["~/id", "~", "$HOME/id", "${HOME}/id", "%h/id", "~otto/id"] {
            assert!(of(path).unwrap_err().to_string().contains(path), "{path}");
        }
        for path in ["id", "/var/lib/id~", "/srv/$x", "./~/id"] {
            assert!(of(path).is_ok(), "{path}");
        }
    }
}
