//! Detects the death of iroh's socket actor, after which an endpoint looks open but cannot connect.
//!
//! iroh has no health check. A dial whose address lookup never ends sends no packet, and fails at
//! the moment when the actor dies.

use std::{sync::LazyLock, time::Duration};

use id_proto::{
    iroh_base::{PublicKey, SecretKey},
    version::META_ALPN,
};
use iroh::{
    Endpoint,
    endpoint::{ConnectOptions, ConnectWithOptsError},
};
use tokio::time::timeout;

use super::Supervisor;

/// The id for which [`Lookups`](super::address_book::Lookups) never responds.
pub(super) static ID: LazyLock<PublicKey> = LazyLock::new(|| SecretKey::generate().public());
/// Time within which a second dial must fail too. Origin: a guess; without the actor it fails at
/// once.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);

/// Fails the node when the actor dies. Ends when the endpoint closes, or a hook rejects the dial.
pub(crate) async fn watch(endpoint: Endpoint, supervisor: Supervisor) {
    let is_dropped = async || {
        let dial = endpoint.connect_with_opts(*ID, META_ALPN, ConnectOptions::new());
        matches!(dial.await, Err(ConnectWithOptsError::InternalConsistencyError { .. }))
    };
    let is_dead = async {
        while is_dropped().await {
            if timeout(CONFIRM_TIMEOUT, is_dropped()).await == Ok(true) {
                // The actor also ends while the endpoint closes.
                return timeout(CONFIRM_TIMEOUT, endpoint.closed()).await.is_err();
            }
        }
        false
    };
    tokio::select! {
        () = endpoint.closed() => {}
        true = is_dead => supervisor.fail("endpoint"),
    }
}
