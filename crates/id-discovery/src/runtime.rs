//! Layer 4: the tasks that feed the core and perform its outputs.
//!
//! A [`host::Host`] serves an endpoint. It carries one [`instance::Instance`] per network, whose
//! [`actor::Actor`] owns the core. [`node::Node`] adds the network's secrets and roster to an
//! instance, and is what an application's handle wraps. The [`gate`] admits members to the
//! application's protocols.

pub(crate) mod acceptor;
pub(crate) mod actor;
pub(crate) mod config;
pub(crate) mod error;
pub(crate) mod events;
pub(crate) mod gate;
pub(crate) mod host;
mod hubs;
pub(crate) mod instance;
pub(crate) mod node;
mod registration;

pub(crate) use self::{
    actor::Command,
    config::NodeConfig,
    error::{NobodyMet, NodeError},
    events::{EventSender, PeerEvents},
    host::{ClaimedHost, Host},
    instance::{Instance, StartOptions},
};
