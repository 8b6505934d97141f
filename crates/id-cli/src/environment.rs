//! Environment variables that clap does not read.

use std::{env, ffi::OsString};

use id_discovery::daemon::text::without_line_end;

/// Returns an environment variable without its line end; an empty one counts as unset.
pub(crate) fn variable(name: &str) -> Option<OsString> {
    env::var_os(name).map(without_line_end).filter(|value| !value.is_empty())
}
