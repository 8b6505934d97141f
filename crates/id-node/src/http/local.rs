//! The routes from which `id-cli` reads for users without the secret: see [`crate::shown`].

use std::sync::Arc;

use axum::{
    extract::State,
    http::{HeaderValue, Uri},
    response::Response,
};
use id_proto::version::ProtocolVersion;
use id_render::model::addr_text;
use serde::Serialize;

use super::{
    ServerState,
    documents::{listing, respond_with_headers, written},
};
use crate::shown::{self, SIGNATURE_HEADER};

pub(super) async fn peers(State(node): State<Arc<ServerState>>, uri: Uri) -> Response {
    signed(&node, uri, |node| {
        let (document, extras) = listing(node);
        written(|out| id_render::json::render_with(&document, &extras, out))
    })
    .await
}

pub(super) async fn status(State(node): State<Arc<ServerState>>, uri: Uri) -> Response {
    signed(&node, uri, |node| {
        let responder = node.responder();
        let view = responder.view.borrow().clone();
        let (own, n_gone) = (&view.own, view.n_gone());
        let counters = [("reachable", view.n_reachable()), ("gone", n_gone)];
        json(&shown::Status {
            protocol_versions: ProtocolVersion::ALL.iter().map(|it| it.number()).collect(),
            name: own.name.clone(),
            agent: own.agent.clone(),
            network_tag: responder.network.tag().to_string(),
            features: responder.features.clone(),
            blob_count: own.blob_count,
            timestamp_secs: own.timestamp_secs,
            addrs: own.addrs.iter().map(addr_text).collect(),
            tags: own.tags().into_iter().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
            standing: responder.standing().into_channels().collect(),
            uptime_secs: responder.clock.now().mono.as_secs(),
            table_size: view.entries.len() as u64,
            isolated: view.isolated,
            n_neighbours: view.neighbours.len(),
            counters: counters.map(|(name, n)| (name.to_owned(), n as u64)).into(),
        })
    })
    .await
}

#[cfg(feature = "program")]
pub(super) async fn services(State(node): State<Arc<ServerState>>, uri: Uri) -> Response {
    let Some(services) = node.services.get().cloned() else { return super::not_found().await };
    services.await_hosts().await;
    signed(&node, uri, move |_| json(&services.listing())).await
}

async fn signed(
    node: &Arc<ServerState>,
    uri: Uri,
    render: impl FnOnce(&ServerState) -> Vec<u8> + Send + 'static,
) -> Response {
    respond_with_headers(node, "application/json", move |node| {
        let (target, body) = (uri.path_and_query().map_or("", |it| it.as_str()), render(node));
        let signature = shown::sign(node.endpoint.secret_key(), target, &body);
        let signature = HeaderValue::try_from(signature).expect("hex digits are ASCII");
        (vec![(SIGNATURE_HEADER, signature)], body)
    })
    .await
}

fn json(value: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(value).expect("plain fields encode")
}
