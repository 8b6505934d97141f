//! The service's process: its environment, and its exit.

use std::{ffi::OsString, fs, process::ExitCode, sync::OnceLock};

use anyhow::{Context, Result, bail};
use id_settings::{
    LogFormat, Options,
    system_service::{WINDOWS_NAME, WindowsDir},
};
use windows_service::{define_windows_service, service_dispatcher};
use windows_sys::Win32::Foundation::ERROR_FAILED_SERVICE_CONTROLLER_CONNECT;

use super::{CONFIG_FILE, code_of, log, status, win32};
use crate::cli::{EXIT_FAILURE, EXIT_USAGE, Given, logging};

/// The function that runs a node. Windows passes no context to the service's entry point.
static RUN_NODE: OnceLock<fn(&Given) -> ExitCode> = OnceLock::new();

define_windows_service!(entry_point, service_main);

/// Connects to the service control manager, and returns when the service has stopped.
pub(super) fn dispatch(run_node: fn(&Given) -> ExitCode) -> Result<()> {
    RUN_NODE.get_or_init(|| run_node);
    match service_dispatcher::start(WINDOWS_NAME, entry_point) {
        Err(error) if code_of(&error) == Some(ERROR_FAILED_SERVICE_CONTROLLER_CONNECT) => {
            bail!("not started as a service: use `Start-Service id-node`, or plain `id-node`")
        }
        other => other.context("can't connect to the service control manager"),
    }
}

fn service_main(_: Vec<OsString>) {
    let code = run().unwrap_or_else(|error| {
        logging::print_error(LogFormat::Text, &error);
        EXIT_FAILURE.into()
    });
    remove_runtime_file();
    if code == ExitCode::SUCCESS {
        status::stopped(0);
    } else if code == EXIT_USAGE.into() {
        // A restart would not repair the settings.
        status::stopped(EXIT_USAGE);
    } else if status::is_stopping() {
        status::stopped(EXIT_FAILURE);
    } else {
        // Windows restarts a service that exits without reporting that it has stopped.
        std::process::exit(EXIT_FAILURE.into());
    }
}

fn run() -> Result<ExitCode> {
    status::register()?;
    log::open()?;
    // Left by a run that was killed.
    remove_runtime_file();
    let config = WindowsDir::Config.path();
    // Relative paths in the configuration file would otherwise lead into System32.
    std::env::set_current_dir(&config)
        .with_context(|| format!("can't open {}", config.display()))?;
    // The node finds its directories as it does under systemd.
    win32::set_variable("STATE_DIRECTORY", &WindowsDir::Data.path());
    win32::set_variable("RUNTIME_DIRECTORY", &WindowsDir::Runtime.path());
    win32::set_variable("CREDENTIALS_DIRECTORY", &config);
    let run_node = RUN_NODE.get().context("the service was not dispatched")?;
    Ok(run_node(&Given::of_options(Some(config.join(CONFIG_FILE)), Options::default())))
}

/// Removes the public copy of `node.json`, from which `id-cli` concludes that the service runs.
pub(super) fn remove_runtime_file() {
    // It is usually missing. If it can't be removed, the next start replaces it.
    let _ = fs::remove_file(WindowsDir::Runtime.path().join("node.json"));
}
