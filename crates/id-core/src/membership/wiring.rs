//! Passes each component its inputs, and performs its decisions. Nothing here has state of its own.

mod announce;
mod liveness;
mod peers;
mod sync;

pub use self::liveness::Links;
