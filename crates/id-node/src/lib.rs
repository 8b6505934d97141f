//! An id node as a library: discovery ([`id_discovery`]) on an endpoint of its own, with what the program `id-node` adds to
//! it.
//!
//! [`Node::spawn`] starts one on an endpoint of the caller's. What it knows is a [`membership::View`],
//! an immutable copy that readers can hold; every entry is the signed original. `http` serves it, and `settings` and
//! `config_file` are what operators write.
//!
//! This crate doesn't install a logger, doesn't handle signals and doesn't choose ports; its binary
//! does, with the help of [`endpoint`], [`data_dir`] and [`config_file`].
#![forbid(unsafe_code)]

#[cfg(feature = "program")]
pub mod config_file;
pub mod endpoint;
#[cfg(feature = "http")]
pub mod http;
#[cfg(feature = "program")]
pub mod settings;
#[cfg(feature = "test-util")]
pub mod untrusted;

mod node;

#[cfg(feature = "blobs")]
pub use id_discovery::BlobStore;
#[cfg(feature = "program")]
pub use id_discovery::checkup;
pub use id_discovery::{
    AccessList, AnnounceAddrs, Builder, Connections, DhtBootstrap, Discovery, GossipError,
    GossipEvent, GossipReceiver, GossipSender, GossipTopic, MAX_MESSAGE_LEN, NobodyMet, NodeConfig,
    NodeError, Peer, PeerEvent, PeerEvents, RegisterError, ReloadEnd, Role, access, config,
    data_dir, id_client, iroh, membership, text,
};
pub use node::Node;

/// For [`Node::spawn_in`], which only the program needs.
#[doc(hidden)]
pub use id_discovery::daemon::SecretSettings;

/// For `id-cli`, which resolves host names as a node does.
#[doc(hidden)]
pub use id_discovery::daemon::{HostConfig, VERSION, check_names, resolve_seed};

pub use crate::node::Observer;

/// What programs write to a terminal besides text, and to their logs.
#[cfg(feature = "program")]
pub mod terminal {
    use std::{env, io::IsTerminal};

    /// Whether `stream` is a terminal that moves its cursor and has colours.
    pub fn takes_escapes(stream: &impl IsTerminal) -> bool {
        stream.is_terminal() && env::var_os("TERM").is_none_or(|terminal| terminal != "dumb")
    }

    /// Whether what goes to `stream` is coloured. With a `NO_COLOR` that isn't empty it never is, as <https://no-color.org> says.
    pub fn is_coloured(stream: &impl IsTerminal) -> bool {
        takes_escapes(stream) && env::var_os("NO_COLOR").is_none_or(|wish| wish.is_empty())
    }

    /// A filter of logs, in which what is said of `id_node` holds for `id_discovery` too: both were one library until the
    /// release after a7b9fe7.
    pub fn log_filter(filter: &str) -> String {
        let of_node = filter.split(',').filter(|it| it.trim().starts_with("id_node"));
        let of_discovery = of_node.map(|it| it.replacen("id_node", "id_discovery", 1));
        // The last of two that are equally exact counts.
        of_discovery.chain([filter.to_owned()]).collect::<Vec<_>>().join(",")
    }
}
