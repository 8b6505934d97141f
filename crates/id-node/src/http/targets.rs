//! `/targets`: Prometheus HTTP service discovery for a private network.
//!
//! A node that serves metrics to other machines announces its port in a tag. Only addresses from
//! which a peer has responded are listed, so that an announcement cannot direct Prometheus to a
//! third party.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, PoisonError},
    time::Duration,
};

use axum::{
    extract::State,
    http::StatusCode,
    response::{IntoResponse, Response},
};
use futures::future::join_all;
use id_client::Client;
use id_discovery::daemon::stated;
use id_proto::{
    PeerState, SignedAnnouncement,
    iroh_base::{PublicKey, TransportAddr},
};
use id_render::PORT_TAG;
use serde::Serialize;
use tokio::time::Instant;

use super::{ServerState, documents::respond};

/// A target group in Prometheus' format.
#[derive(Debug, Serialize)]
struct Target {
    targets: [SocketAddr; 1],
    labels: BTreeMap<String, String>,
}

/// Timeout of a dial. Origin: a LAN takes milliseconds, and Prometheus polls again.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum concurrent dials. Origin: this many saturate two cores.
const MAX_DIALS: usize = 16;
/// Minimum interval between dials of a peer. Origin: Prometheus' default refresh interval.
const REDIAL_INTERVAL: Duration = Duration::from_secs(60);

pub(super) async fn targets(State(node): State<Arc<ServerState>>) -> Response {
    if !node.responder().network.is_private() {
        let why = "/targets requires a private network: anyone can join this one\n";
        return (StatusCode::FORBIDDEN, why).into_response();
    }
    locate(&node).await;
    respond(&node, "application/json", |node| {
        serde_json::to_vec(&all(node)).expect("plain fields encode")
    })
    .await
}

/// Dials peers that serve metrics but have no confirmed address; a node dials few peers otherwise.
async fn locate(node: &ServerState) {
    let (view, places) = (node.responder().view.borrow().clone(), node.responder().routes.places());
    let is_missing =
        |it: &&SignedAnnouncement| port(it).is_some() && !places.contains_key(&it.node_id);
    let missing = view.entries.iter().map(|entry| &entry.announcement).filter(is_missing);
    let missing: Vec<PublicKey> = {
        let mut dialled = node.dialled.lock().unwrap_or_else(PoisonError::into_inner);
        dialled.retain(|_, at| at.elapsed() < REDIAL_INTERVAL);
        let new = missing.map(|it| it.node_id).filter(|peer| !dialled.contains_key(peer));
        let new: Vec<_> = new.take(MAX_DIALS).collect();
        dialled.extend(new.iter().map(|peer| (*peer, Instant::now())));
        new
    };
    let client = Client::new(node.endpoint.clone()).with_timeout(DIAL_TIMEOUT);
    let dial = |peer: PublicKey| {
        let connecting = client.connect(peer.into());
        async move {
            let paths = connecting.await.map(|session| session.paths()).unwrap_or_default();
            let ip = paths.iter().find_map(|path| match path {
                TransportAddr::Ip(addr) => Some(addr.ip()),
                _ => None,
            });
            ip.into_iter().for_each(|ip| node.responder().routes.answered_from(peer, ip));
        }
    };
    join_all(missing.into_iter().map(dial)).await;
}

/// Returns this node, the live peers, and the lost ones, which Prometheus should report as down.
/// Peers that left gracefully are omitted.
fn all(node: &ServerState) -> Vec<Target> {
    let view = node.responder().view.borrow().clone();
    let places = node.responder().routes.places();
    let own = view.own.endpoint_addr();
    let own_ip = own.ip_addrs().map(SocketAddr::ip).find(|ip| !ip.is_loopback());
    let ip_of = |it: &SignedAnnouncement| match it.node_id == view.own.node_id {
        true => own_ip,
        false => places.get(&it.node_id).copied(),
    };
    let live = view.entries.iter().map(|entry| &entry.announcement).chain([&view.own]);
    let live = live.map(|it| (it.clone(), PeerState::Here));
    let stated = stated(&view, node.responder().clock.now().mono);
    let missed = stated.filter(|it| matches!(it.state, PeerState::Lost | PeerState::OutOfReach));
    let missed = missed.map(|it| (it.entry.announcement, it.state));
    let target = |(it, state): (SignedAnnouncement, _)| {
        Some(target(&it, (ip_of(&it)?, port(&it)?).into(), state))
    };
    live.chain(missed).filter_map(target).collect()
}

fn port(announcement: &SignedAnnouncement) -> Option<u16> {
    announcement.tag(PORT_TAG)?.parse().ok().filter(|port| *port != 0)
}

fn target(announcement: &SignedAnnouncement, addr: SocketAddr, state: PeerState) -> Target {
    let tags = announcement.tags().into_iter();
    let tags = tags.map(|(key, value)| (format!("tag_{}", label(key)), value.to_owned()));
    let node_id = announcement.node_id.to_string();
    let name = announcement.name.clone().unwrap_or_else(|| node_id[..10].to_owned());
    let (agent, state) = (announcement.agent.clone(), state.as_str().to_owned());
    let known = [("name", name), ("node_id", node_id), ("agent", agent), ("state", state)];
    let labels = known.into_iter().map(|(key, value)| (key.to_owned(), value)).chain(tags);
    Target {
        targets: [addr],
        labels: labels.map(|(key, value)| (format!("__meta_id_{key}"), value)).collect(),
    }
}

/// Converts a tag key to a label name. One invalid name makes Prometheus drop the whole list.
fn label(key: &str) -> String {
    key.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_keys_become_valid_labels() {
        assert_eq!(label("app.kubernetes.io/name"), "app_kubernetes_io_name");
        assert_eq!(label("a:b-c"), "a_b_c");
    }
}
