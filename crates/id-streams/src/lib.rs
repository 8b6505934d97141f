#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

pub mod carrier;
mod congestion;
pub mod handover;
mod program;
pub mod splice;
pub mod stream;
pub mod window;

pub use self::program::{REQUEST_TIMEOUT, Stream, attach, request};
