//! The settings of a node: what flags, variables and the configuration file amount to.
//!
//! For the binaries: `id-node` runs by them, and `id-cli doctor` looks at what they lead to.
#![expect(
    missing_docs,
    reason = "an option's meaning is its help, and a setting's is its option's"
)]

mod added;
mod args;
mod given;
mod in_force;
pub mod live;
mod network;
mod tags;

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use id_discovery::daemon::MAX_SEEDS;
use id_proto::{BootstrapList, PeerRef};
use serde_json::Value;

pub(crate) use self::added::Added;
pub use self::{
    added::{ACCEPT_SECRET_FILE, REMEMBER_GONE, SECRET_OPERATOR, TAG},
    args::{Args, Command, Config, Options, Show, heed_no_empty_variable},
    given::{Given, Layers, Origin, Values},
    in_force::Settings,
    tags::named_like_settings,
};
use crate::{AccessList, config_file::ConfigFile, data_dir::running_settings};

/// Settings that make no sense together, or name what can't be read; one line for people, without a secret.
#[derive(Debug, thiserror::Error)]
#[error("{0:#}")]
pub struct SettingsError(anyhow::Error);

impl Settings {
    /// Those that flags and variables make, with the configuration file as it is now.
    ///
    /// # Errors
    ///
    /// If they make no sense.
    pub fn of_options(config: Option<PathBuf>, options: Options) -> Result<Self, SettingsError> {
        Self::new(&Given::of_options(config, options)).map_err(SettingsError)
    }
}

// Whom a node joins through: parsed, of its network, and admitted.

fn parse_bootstrap(list: Option<&str>) -> Result<Vec<PeerRef>> {
    Ok(bootstrap_list(list)?.peers)
}

fn bootstrap_list(list: Option<&str>) -> Result<BootstrapList> {
    let list: BootstrapList = list.unwrap_or_default().parse().context("--bootstrap")?;
    ensure!(list.seeds.len() <= MAX_SEEDS, "--bootstrap: expected at most {MAX_SEEDS} hosts");
    Ok(list)
}

/// Whoever is to be joined through can't be one to have nothing to do with.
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

// Paths that can't be meant as they are written.

/// A shell makes a path of `~/id` and `$HOME/id`. A file, a variable and a service manager don't.
fn check(options: &Options) -> Result<()> {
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
            is_there || !awaits_shell(path),
            "{flag}: `{shown}` isn't expanded: write the whole path"
        );
    }
    Ok(())
}

fn awaits_shell(path: &Path) -> bool {
    let first = path.components().next().map(|first| first.as_os_str().to_string_lossy());
    first.is_some_and(|first| {
        first.starts_with('~') || first.starts_with('$') || first.starts_with('%')
    })
}

// The settings of a node that runs, as it has noted them.

/// The options that amount to what the node on a data directory runs with; `None` if none has noted them there. Its network is
/// noted apart from them.
pub fn running(data_dir: &Path) -> Option<Options> {
    let noted: Value = serde_json::from_str(&running_settings(data_dir)?).ok()?;
    let settings = noted.get("settings")?.as_object()?;
    let options = Options::default().values();
    let is_of_network = |key: &str| key == "topic" || key.starts_with("topic-secret");
    let counts = |key: &str| options.contains_key(key) && !is_of_network(key);
    let set = settings.iter().filter_map(|(key, setting)| {
        let value = setting.get("value").filter(|value| !value.is_null() && counts(key))?;
        Some((key.clone(), toml::Value::try_from(value).ok()?))
    });
    let table = toml::Value::Table(set.collect());
    let file: ConfigFile = table.try_into().ok()?;
    Some(Options { data_dir: Some(data_dir.to_owned()), ..file })
}

/// The file with another secret that the node on a data directory accepts, as it has noted it.
pub fn running_accepted_secret(data_dir: &Path) -> Option<PathBuf> {
    let noted: Value = serde_json::from_str(&running_settings(data_dir)?).ok()?;
    let file = noted.get("settings")?.get(added::ACCEPT_SECRET_FILE)?.get("value")?;
    Some(file.as_str()?.into())
}

#[cfg(test)]
mod running_tests {
    use super::*;

    #[test]
    fn settings_that_were_added_since_hide_none_of_the_others() {
        let dir = tempfile::tempdir().unwrap();
        let noted = r#"{"settings": {"bootstrap": {"value": "a"}, "tag": {"value": "role=db"},
            "remember-gone": {"value": 72}, "of-a-later-release": {"value": true}}}"#;
        std::fs::write(dir.path().join("settings.json"), noted).unwrap();
        assert_eq!(running(dir.path()).unwrap().bootstrap.as_deref(), Some("a"));
    }
}

#[cfg(test)]
mod paths_tests {
    use super::*;

    #[test]
    fn path_that_only_a_shell_understands_is_refused_unless_it_is_there() {
        let of = |path: &str| check(&Options { data_dir: Some(path.into()), ..Options::default() });
        for path in ["~/id", "~", "$HOME/id", "${HOME}/id", "%h/id", "~otto/id"] {
            assert!(of(path).unwrap_err().to_string().contains(path), "{path}");
        }
        for path in ["id", "/var/lib/id~", "/srv/$x", "./~/id"] {
            assert!(of(path).is_ok(), "{path}");
        }
    }
}
