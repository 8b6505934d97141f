//! Console events: Ctrl-C, Ctrl-Break, close, logoff and shutdown.
//!
//! Windows kills the process about five seconds after the last three, so shutdown must be quick.

use anyhow::{Context, Result};
use tokio::signal::windows::{
    CtrlBreak, CtrlC, CtrlClose, CtrlLogoff, CtrlShutdown, ctrl_break, ctrl_c, ctrl_close,
    ctrl_logoff, ctrl_shutdown,
};

use super::Request;

/// The handlers of the console events.
#[derive(Debug)]
pub(crate) struct Signals {
    interrupt: CtrlC,
    terminate: CtrlBreak,
    close: CtrlClose,
    logoff: CtrlLogoff,
    shutdown: CtrlShutdown,
}

impl Signals {
    /// Installs the handlers, replacing the events' default actions.
    pub(crate) fn listen() -> Result<Self> {
        const FAILED: &str = "can't listen to console events";
        Ok(Self {
            interrupt: ctrl_c().context(FAILED)?,
            terminate: ctrl_break().context(FAILED)?,
            close: ctrl_close().context(FAILED)?,
            logoff: ctrl_logoff().context(FAILED)?,
            shutdown: ctrl_shutdown().context(FAILED)?,
        })
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn next(&mut self) -> Request {
        self.stop().await;
        Request::Stop
    }

    /// Waits for the next event. Cancel safe.
    pub(crate) async fn stop(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            _ = self.close.recv() => {}
            _ = self.logoff.recv() => {}
            _ = self.shutdown.recv() => {}
        }
    }
}
