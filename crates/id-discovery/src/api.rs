//! Layer 5: the public API.

pub(crate) mod builder;
pub(crate) mod discovery;
pub(crate) mod hidden;
#[cfg(feature = "test-util")]
pub mod untrusted;
