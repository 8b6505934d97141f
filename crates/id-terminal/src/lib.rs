#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod log_filter;
mod output_queue;

use std::{env, io::IsTerminal};

pub use self::{
    log_filter::RelayLogFilter,
    output_queue::{BRIEF_TIMEOUT, OutputQueue, STALL_TIMEOUT},
};

/// Returns whether `stream` is a terminal that supports escape sequences.
pub fn takes_escapes(stream: &impl IsTerminal) -> bool {
    stream.is_terminal() && env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
}

/// Returns whether output to `stream` should be coloured. Honours
/// [`NO_COLOR`](https://no-color.org).
pub fn is_coloured(stream: &impl IsTerminal) -> bool {
    takes_escapes(stream) && env::var_os("NO_COLOR").is_none_or(|wish| wish.is_empty())
}
