//! The gossip overlay without its connections: iroh-gossip's frames and state machine, and our
//! extensions of them.

pub mod gate;
pub mod mesh;
mod notice;
mod rate_limiter;
pub mod wire;

pub use self::{
    notice::{Degree, Notice},
    rate_limiter::RateLimiter,
};

/// Capacity of a link's send queue; further frames are dropped. Origin: a one-second burst, or 0.5 MB of
/// membership messages.
pub const MAX_QUEUED: usize = 512;
