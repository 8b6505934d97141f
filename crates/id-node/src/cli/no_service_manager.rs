//! No-op service manager notifications, for platforms without `sd_notify`.

use std::convert::Infallible;

use id_node::Node;

pub(crate) fn ready() {}

pub(crate) fn reloading() {}

pub(crate) fn stopping() {}

pub(crate) async fn watch(_: &Node) -> Infallible {
    std::future::pending().await
}
