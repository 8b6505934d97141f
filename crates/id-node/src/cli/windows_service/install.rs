//! Installation, upgrade and removal of the service.

use std::{
    env,
    fs::{self, File},
    io::{ErrorKind, Write, stdout},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use id_settings::system_service::{WINDOWS_NAME, WindowsDir};
use windows_service::{
    service::{
        Service, ServiceAccess, ServiceAction, ServiceActionType, ServiceErrorControl,
        ServiceFailureActions, ServiceFailureResetPeriod, ServiceInfo, ServiceStartType,
        ServiceState, ServiceType,
    },
    service_manager::{ServiceManager, ServiceManagerAccess},
};
use windows_sys::Win32::Foundation::{ERROR_ACCESS_DENIED, ERROR_SERVICE_DOES_NOT_EXIST};

use super::{
    COMMAND, CONFIG_FILE, code_of, log, run,
    status::{START_TIMEOUT, STOP_TIMEOUT},
    win32,
};

const NODE: &str = "id-node.exe";
const CLI: &str = "id-cli.exe";

/// Delays before restarts after consecutive failures; Windows repeats the last one. Origin: the
/// first is `RestartSec` of the systemd unit.
const RESTART_DELAYS: [Duration; 3] =
    [Duration::from_secs(2), Duration::from_secs(10), Duration::from_secs(60)];
/// Time without a failure after which the delays start over. Origin: `StartLimitIntervalSec`.
const FAILURE_WINDOW: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

const CONFIG_TEMPLATE: &str = "\
# Settings of the id-node service. Keys are named like the flags in `id-node --help`.\r
# Relative paths start in this folder. Write Windows paths in single quotes.\r
#\r
# For a private network, set a topic, and put the secret in a file named topic-secret here.\r
#topic = \"office\"\r
#name = \"cellar\"\r
";

/// Installs or upgrades the service.
pub(super) fn install() -> Result<()> {
    let manager = connect()?;
    let existing = open(&manager)?;
    WindowsDir::ALL.iter().try_for_each(|dir| create_protected(*dir))?;
    let config = WindowsDir::Config.path().join(CONFIG_FILE);
    create_config(&config).with_context(|| format!("can't create {}", config.display()))?;

    // Copied before the service stops, so that a full disk leaves it running.
    let node = env::current_exe().context("can't find this program")?;
    let cli = Some(node.with_file_name(CLI)).filter(|cli| cli.exists());
    let mut staged = vec![Staged::copy(&node, NODE)?];
    staged.extend(cli.as_deref().map(|cli| Staged::copy(cli, CLI)).transpose()?);
    let was_running = existing.as_ref().map(stop).transpose()?.unwrap_or(false);
    staged.iter().try_for_each(Staged::activate)?;
    let service = register(&manager, existing).context("can't register the service")?;
    if was_running {
        start(&service)?;
    }

    let mut report = format!(
        "programs: {}\nsettings: {}\nlog: {}\n",
        WindowsDir::Programs.path().display(),
        config.display(),
        log::path().display(),
    );
    if cli.is_none() {
        report += &format!("{CLI} was not installed, because it is not beside this program\n");
    }
    report += match was_running {
        true => "restarted the service\n",
        false => "review the settings, then run `Start-Service id-node`\n",
    };
    stdout().write_all(report.as_bytes()).context("can't print the result")
}

/// Stops and unregisters the service.
pub(super) fn uninstall() -> Result<()> {
    let service = open(&connect()?)?.context("the service is not installed")?;
    stop(&service)?;
    service.delete().context("can't unregister the service")?;
    run::remove_runtime_file();
    let dir = WindowsDir::Programs.path();
    writeln!(stdout(), "removed the service; its files and keys remain in {}", dir.display())
        .context("can't print the result")
}

/// Connects to the service control manager, with a right that only administrators have.
fn connect() -> Result<ServiceManager> {
    let access = ServiceManagerAccess::CONNECT | ServiceManagerAccess::CREATE_SERVICE;
    match ServiceManager::local_computer(None::<&str>, access) {
        Err(error) if code_of(&error) == Some(ERROR_ACCESS_DENIED) => {
            bail!("access denied: run this in an administrator's terminal")
        }
        other => other.context("can't connect to the service control manager"),
    }
}

/// Opens the service. Returns `None` if it is not installed.
fn open(manager: &ServiceManager) -> Result<Option<Service>> {
    match manager.open_service(WINDOWS_NAME, ServiceAccess::ALL_ACCESS) {
        Err(error) if code_of(&error) == Some(ERROR_SERVICE_DOES_NOT_EXIST) => Ok(None),
        other => other.map(Some).context("can't open the service"),
    }
}

/// Creates a directory if it is missing, and sets its permissions.
fn create_protected(dir: WindowsDir) -> Result<()> {
    let path = dir.path();
    let create = || {
        fs::create_dir_all(&path)?;
        // The service can replace its directories, and must not gain access to a link's target.
        ensure!(!path.is_symlink(), "it is a link: replace it with a directory");
        Ok(win32::set_dacl(&path, &dir.dacl())?)
    };
    create().with_context(|| format!("can't protect {}", path.display()))
}

fn create_config(path: &Path) -> std::io::Result<()> {
    match File::create_new(path) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        file => file?.write_all(CONFIG_TEMPLATE.as_bytes()),
    }
}

/// A copy of a program beside its final path. Unlike a moved file, it has the directory's
/// permissions.
struct Staged {
    copy: PathBuf,
    target: PathBuf,
}

impl Staged {
    fn copy(source: &Path, name: &str) -> Result<Self> {
        let target = WindowsDir::Programs.path().join(name);
        let staged = Self { copy: target.with_extension("new"), target };
        fs::copy(source, &staged.copy).with_context(|| {
            format!("can't copy {} to {}", source.display(), staged.copy.display())
        })?;
        Ok(staged)
    }

    /// Replaces the installed program. A running program can be renamed, but not overwritten.
    fn activate(&self) -> Result<()> {
        let failed = || format!("can't replace {}: end it and try again", self.target.display());
        let old = self.target.with_extension("old");
        if self.target.exists() {
            fs::rename(&self.target, &old).with_context(failed)?;
        }
        fs::rename(&self.copy, &self.target).with_context(failed)?;
        // If it still runs, the next upgrade replaces it.
        let _ = fs::remove_file(old);
        Ok(())
    }
}

impl Drop for Staged {
    fn drop(&mut self) {
        let _ = fs::remove_file(&self.copy);
    }
}

/// Creates the service, or updates `existing` and keeps its start type.
fn register(manager: &ServiceManager, existing: Option<Service>) -> Result<Service> {
    let mut info = ServiceInfo {
        name: WINDOWS_NAME.into(),
        display_name: WINDOWS_NAME.into(),
        service_type: ServiceType::OWN_PROCESS,
        start_type: ServiceStartType::AutoStart,
        error_control: ServiceErrorControl::Normal,
        executable_path: WindowsDir::Programs.path().join(NODE),
        launch_arguments: vec![COMMAND.into(), "run".into()],
        dependencies: Vec::new(),
        // A virtual account: it has no password, and no other service shares it.
        account_name: Some(format!(r"NT SERVICE\{WINDOWS_NAME}").into()),
        account_password: None,
    };
    let service = match existing {
        Some(service) => {
            info.start_type = service.query_config()?.start_type;
            service.change_config(&info)?;
            service
        }
        None => manager.create_service(&info, ServiceAccess::ALL_ACCESS)?,
    };
    service.set_description("Peer discovery node")?;
    service.set_preshutdown_timeout(STOP_TIMEOUT)?;
    let restart = |delay| ServiceAction { action_type: ServiceActionType::Restart, delay };
    service.update_failure_actions(ServiceFailureActions {
        reset_period: ServiceFailureResetPeriod::After(FAILURE_WINDOW),
        reboot_msg: None,
        command: None,
        actions: Some(RESTART_DELAYS.map(restart).into()),
    })?;
    Ok(service)
}

/// Stops the service, and returns whether it was running.
fn stop(service: &Service) -> Result<bool> {
    let stop = || {
        if settled_state(service)? == ServiceState::Stopped {
            return Ok(false);
        }
        service.stop()?;
        wait_for(service, STOP_TIMEOUT, |state| state == ServiceState::Stopped).map(|_| true)
    };
    stop().context("can't stop the service")
}

fn start(service: &Service) -> Result<()> {
    let start = || {
        service.start::<&str>(&[])?;
        ensure!(settled_state(service)? == ServiceState::Running, "it has stopped");
        Ok(())
    };
    start().with_context(|| format!("can't restart the service (see {})", log::path().display()))
}

/// Returns the service's state once it is neither starting nor stopping.
fn settled_state(service: &Service) -> Result<ServiceState> {
    wait_for(service, START_TIMEOUT, |state| {
        !matches!(state, ServiceState::StartPending | ServiceState::StopPending)
    })
}

fn wait_for(
    service: &Service,
    timeout: Duration,
    is_wanted: fn(ServiceState) -> bool,
) -> Result<ServiceState> {
    let deadline = Instant::now() + timeout;
    loop {
        let state = service.query_status()?.current_state;
        if is_wanted(state) {
            return Ok(state);
        }
        ensure!(Instant::now() < deadline, "still in state {state:?} after {timeout:?}");
        thread::sleep(POLL_INTERVAL);
    }
}
