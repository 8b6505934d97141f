//! Chooses the node that a command without `--data-dir` acts on: the user's or the machine's service.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use id_client::local::{service_instance, variables};
use id_discovery::daemon::{
    data_dir::{RuntimeFile, is_locked, is_used},
    enrolment::Stored,
};
use id_settings::{Given, Origin, Settings, system_service};

/// Returns the settings of the node that `config` means: a running one, else the only one that was
/// set up. The user's own comes first, as for `id-cli`.
///
/// # Errors
///
/// Fails if the user's node is stopped and the machine also has a service. The user's directory is then
/// often the copy that a move to the service has left behind.
pub(crate) fn for_config(given: &Given) -> Result<Given> {
    let Some(own) = default_dir(given) else {
        return Ok(match Settings::data_dir_of(given).filter(|dir| is_service(dir)) {
            Some(dir) => given.for_service(dir.clone(), service_config(&dir)),
            None => given.clone(),
        });
    };
    if is_locked(&own) {
        return Ok(given.clone());
    }
    let services = services(given);
    let find = |fits: fn(&Path) -> bool| services.iter().find(|(dir, _)| fits(dir));
    match (find(is_locked), find(system_service::is_set_up)) {
        (Some((_, service)), _) => Ok(service.clone()),
        (None, Some((dir, _))) if is_used(&own) && *dir != own => bail!(
            "this machine has two stopped nodes: name the service with --data-dir {}, or your own with \
             --data-dir {}",
            dir.display(),
            own.display()
        ),
        (None, Some((_, service))) => Ok(service.clone()),
        (None, None) => ensure_no_other_service().map(|()| given.clone()),
    }
}

/// Returns the settings of the node that `leave` means.
pub(crate) fn for_leave(given: &Given) -> Result<Given> {
    let Some(own) = default_dir(given).filter(|own| !is_private(own)) else {
        return Ok(given.clone());
    };
    match services(given).into_iter().find(|(dir, _)| is_private(dir)) {
        // The user's node may just have left. Repeating that command must not remove another one.
        Some((dir, _)) if system_service::is_set_up(&own) => bail!(
            "{} is in no private network, but this machine's service is: to take it out, run \
             `id-node leave --data-dir {}`",
            own.display(),
            dir.display()
        ),
        Some((_, service)) => Ok(service),
        None if system_service::is_set_up(&own) => Ok(given.clone()),
        None => ensure_no_other_service().map(|()| given.clone()),
    }
}

/// Returns the data directory of a service, if a command has acted on the user's in its place.
pub(crate) fn passed_over(given: &Given) -> Option<PathBuf> {
    let own = default_dir(given)?;
    let mut dirs =
        system_service::data_dirs().into_iter().filter(|dir| system_service::is_set_up(dir));
    dirs.next().or_else(system_service::hidden_data_dir).filter(|dir| *dir != own)
}

/// Returns whether `dir` is the data directory of the system's service, or of an instance of its
/// template.
pub(crate) fn is_service(dir: &Path) -> bool {
    dir.canonicalize().is_ok_and(|dir| {
        service_instance(&dir).is_some()
            || system_service::data_dir().canonicalize().is_ok_and(|it| it == dir)
    })
}

/// Returns the configuration file of the service in `dir`, if it has one.
pub(crate) fn service_config(dir: &Path) -> Option<PathBuf> {
    Some(system_service::config_file(dir)).filter(|file| file.exists())
}

/// Returns a warning if `id-cli` would act on another directory, unless a flag names this one.
pub(crate) fn mismatch(given: &Given) -> Option<String> {
    // `id-node` obeys the other variables, so only this one justifies reading the configuration file.
    if variables::of_client() != variables::CLI_DATA_DIR
        || given.with_file().ok()?.origin("data-dir") == Origin::Flag
    {
        return None;
    }
    variables::mismatch(&Settings::data_dir_of(given)?)
}

/// Returns the data directory if no setting and no service manager names one.
fn default_dir(given: &Given) -> Option<PathBuf> {
    let is_named = given.with_file().ok()?.names_data_dir();
    Settings::data_dir_of(given).filter(|_| !is_named)
}

/// Returns the data directory and the settings of each service that the machine may have.
fn services(given: &Given) -> Vec<(PathBuf, Given)> {
    let resolve = |dir: PathBuf| {
        let config = service_config(&dir).filter(|_| dir == system_service::data_dir());
        let service = given.for_service(dir.clone(), config);
        (Settings::data_dir_of(&service).unwrap_or(dir), service)
    };
    system_service::data_dirs().into_iter().map(resolve).collect()
}

fn is_private(dir: &Path) -> bool {
    // The command itself reports a damaged file.
    Stored::read(dir).map_or_else(|_| is_used(dir), |it| it.topic().is_some())
}

/// Fails if the machine has a service that this command cannot examine.
fn ensure_no_other_service() -> Result<()> {
    if let Some(dir) = system_service::hidden_data_dir() {
        bail!(
            "this machine's node is the service in {}: run this as {}, or name another node with \
             --data-dir",
            dir.display(),
            system_service::ROOT
        );
    }
    let is_running = RuntimeFile::read(&system_service::runtime_dir()).is_ok_and(|it| it.is_some());
    ensure!(
        !is_running || is_locked(&system_service::data_dir()),
        "this machine's service has another data directory than {}: name it with --data-dir",
        system_service::data_dir().display()
    );
    Ok(())
}
