//! Status reports to the service control manager, and the controls that it sends.
//!
//! Outside a service, the reports do nothing.

use std::{
    sync::{Mutex, OnceLock, PoisonError},
    time::Duration,
};

use anyhow::{Context, Result};
use id_settings::system_service::WINDOWS_NAME;
use tracing::warn;
use windows_service::{
    service::{
        ServiceControl, ServiceControlAccept, ServiceExitCode, ServiceState, ServiceStatus,
        ServiceType,
    },
    service_control_handler::{self, ServiceControlHandlerResult, ServiceStatusHandle},
};

use super::log;
use crate::{
    Node,
    cli::signals::{Request, controls::Controls},
};

/// Origin: `TimeoutStartSec` of the systemd unit.
pub(super) const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Origin: `TimeoutStopSec` of the systemd unit; a goodbye takes at most four seconds.
pub(super) const STOP_TIMEOUT: Duration = Duration::from_secs(10);

static HANDLE: OnceLock<ServiceStatusHandle> = OnceLock::new();
static CONTROLS: Controls = Controls::new();

/// Installs the control handler, and reports that the service is starting.
pub(super) fn register() -> Result<()> {
    let handle = service_control_handler::register(WINDOWS_NAME, on_control)
        .context("can't register the service's control handler")?;
    HANDLE.get_or_init(|| handle);
    report(ServiceState::StartPending, ServiceExitCode::NO_ERROR);
    Ok(())
}

/// Returns the received controls, or `None` if this process is not a service.
pub(crate) fn controls() -> Option<&'static Controls> {
    HANDLE.get().map(|_| &CONTROLS)
}

// Not a closure: windows-service frees a handler's captures at the first stop control.
fn on_control(control: ServiceControl) -> ServiceControlHandlerResult {
    match control {
        ServiceControl::Stop | ServiceControl::Preshutdown | ServiceControl::Shutdown => {
            // Reported first, so that it cannot follow the final report.
            stopping();
            CONTROLS.send(Request::Stop);
        }
        ServiceControl::ParamChange => CONTROLS.send(Request::Reload),
        ServiceControl::Interrogate => {}
        _ => return ServiceControlHandlerResult::NotImplemented,
    }
    ServiceControlHandlerResult::NoError
}

/// Reports that the node is serving, so that `Start-Service` returns.
pub(crate) fn ready() {
    report(ServiceState::Running, ServiceExitCode::NO_ERROR);
}

/// Does nothing: Windows has no state for a reload.
pub(crate) fn reloading() {}

/// Reports the start of the shutdown.
pub(crate) fn stopping() {
    report(ServiceState::StopPending, ServiceExitCode::NO_ERROR);
}

/// Reports the exit code. Windows may end the process at any time afterwards.
pub(super) fn stopped(code: u8) {
    let code = match code {
        0 => ServiceExitCode::NO_ERROR,
        code => ServiceExitCode::ServiceSpecific(code.into()),
    };
    report(ServiceState::Stopped, code);
}

/// Returns whether the service was told to stop.
pub(super) fn is_stopping() -> bool {
    CONTROLS.is_stopping()
}

/// Rotates the service's log. Cancel safe.
pub(crate) async fn watch(
    _: &Node,
    _: tokio::sync::watch::Receiver<crate::cli::reload::Outcome>,
) -> ! {
    match HANDLE.get() {
        Some(_) => log::rotate_periodically().await,
        None => std::future::pending().await,
    }
}

/// Reports a state, unless a later one was reported: a reload may end after a stop control. A
/// failure is logged and otherwise ignored.
fn report(state: ServiceState, exit_code: ServiceExitCode) {
    static LAST_PHASE: Mutex<u8> = Mutex::new(0);
    let Some(handle) = HANDLE.get() else { return };
    // Preshutdown precedes the shutdown of all services, so the network is still up for a goodbye.
    // Shutdown reaches a service that was still starting at that time.
    let all = ServiceControlAccept::STOP
        | ServiceControlAccept::PRESHUTDOWN
        | ServiceControlAccept::SHUTDOWN
        | ServiceControlAccept::PARAM_CHANGE;
    let none = ServiceControlAccept::empty();
    let (phase, controls_accepted, wait_hint) = match state {
        ServiceState::StartPending => (1, none, START_TIMEOUT),
        ServiceState::Running => (2, all, Duration::ZERO),
        ServiceState::StopPending => (3, none, STOP_TIMEOUT),
        _ => (4, none, Duration::ZERO),
    };
    let mut last_phase = LAST_PHASE.lock().unwrap_or_else(PoisonError::into_inner);
    if phase <= *last_phase {
        return;
    }
    *last_phase = phase;
    let status = ServiceStatus {
        service_type: ServiceType::OWN_PROCESS,
        current_state: state,
        controls_accepted,
        exit_code,
        checkpoint: u32::from(!wait_hint.is_zero()),
        wait_hint,
        process_id: None,
    };
    if let Err(error) = handle.set_service_status(status) {
        warn!(?error, "can't notify the service manager");
    }
}
