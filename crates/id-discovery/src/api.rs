//! Layer 5: the public API.

mod belongings;
pub(crate) mod builder;
mod daemon;
pub(crate) mod discovery;
mod find;
pub mod internals;
pub(crate) mod invitation;
pub(crate) mod loss;
#[cfg(feature = "test-util")]
pub mod untrusted;
