//! Layer 5: the public API.

#[cfg(feature = "daemon")]
pub mod beacon;
mod belongings;
pub(crate) mod builder;
mod daemon;
pub(crate) mod discovery;
#[cfg(feature = "daemon")]
pub mod endpoint;
mod find;
pub mod internals;
pub(crate) mod invitation;
#[cfg(feature = "daemon")]
pub mod line;
pub(crate) mod loss;
#[cfg(feature = "daemon")]
mod observer;
#[cfg(feature = "daemon")]
pub mod probe;
#[cfg(feature = "test-util")]
pub mod untrusted;
