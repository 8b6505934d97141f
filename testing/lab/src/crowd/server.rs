//! The RPC of a member: `Whoami`, `ListPeers` and `Reconcile`.

use std::sync::Arc;

use anyhow::{Result, ensure};
use id_client::transport_config;
use id_proto::{
    About, ErrorCode, IdRange, MetaRequest, MetaResponse, PeersPage, RangeQuery, RangeSummary,
    WhoamiResponse,
    iroh_base::PublicKey,
    version::{META_ALPN, ProtocolVersion},
};
use iroh::{Endpoint, endpoint::Connection};

use super::{Shared, members::Members};

type Message = <MetaRequest as irpc::Service>::Message;

/// The IPv4 and UDP headers of a datagram, in bytes.
const HEADERS: u64 = 28;

/// Serves `endpoint` with a node's transport settings. Calls `on_served` with the IP bytes of each
/// connection that has ended.
pub(super) async fn serve(
    endpoint: Endpoint,
    members: Shared,
    on_served: impl Fn(u64) + Clone + Send + 'static,
) {
    let config = endpoint.create_server_config_builder(vec![META_ALPN.to_vec()]);
    let config = Arc::new(config.set_transport_config(transport_config()).build());
    while let Some(incoming) = endpoint.accept().await {
        let Ok(accepting) = incoming.accept_with(config.clone()) else { continue };
        let (me, members, on_served) = (endpoint.id(), members.clone(), on_served.clone());
        tokio::spawn(async move {
            let Ok(connection) = accepting.await else { return };
            // An error means that the caller has hung up.
            let _ = answer(&connection, me, &members).await;
            connection.closed().await;
            let stats = connection.stats();
            let both = [stats.udp_rx, stats.udp_tx];
            on_served(both.iter().map(|it| it.bytes + it.datagrams * HEADERS).sum());
        });
    }
}

async fn answer(connection: &Connection, me: PublicKey, members: &Shared) -> Result<()> {
    while let Some(message) = irpc_iroh::read_request::<MetaRequest>(connection).await? {
        let (items, pages) = match message {
            Message::Whoami(call) => {
                let response = whoami(me, &members.lock());
                call.tx.send(response).await?;
                continue;
            }
            Message::ListPeers(call) => (members.lock().items(IdRange::ALL).collect(), call.tx),
            Message::Reconcile(call) => (reconcile(&call.inner.query()?, &members.lock()), call.tx),
            other => {
                other.refuse(MetaResponse::error(ErrorCode::Unsupported, "not a node")).await?;
                continue;
            }
        };
        let mut page = PeersPage::default();
        for item in items {
            if !page.push(&item) {
                page.more = true;
                pages.send(MetaResponse::Peers(std::mem::take(&mut page))).await?;
                ensure!(page.push(&item), "an entry is longer than a page");
            }
        }
        pages.send(MetaResponse::Peers(page)).await?;
    }
    Ok(())
}

fn whoami(me: PublicKey, members: &Members) -> MetaResponse {
    let about = members.get(&me).map(|own| About {
        node_id: me,
        agent: own.agent.clone(),
        network_tag: own.network_tag,
        features: Vec::new(),
        table_size: members.in_range(IdRange::ALL).count() as u64 - 1,
        announcement: own.clone(),
    });
    let protocol_versions = ProtocolVersion::ALL.iter().map(|version| version.number()).collect();
    MetaResponse::Whoami(WhoamiResponse { protocol_versions, about: about.map(|it| it.encode()) })
}

fn reconcile(query: &RangeQuery, members: &Members) -> Vec<Vec<u8>> {
    let summaries = query.compare.iter().map(|range| {
        let versions = members.in_range(*range).map(|it| (&it.node_id, it.seq));
        RangeSummary::new(*range, &query.salt, versions).encode()
    });
    summaries.chain(query.list.iter().flat_map(|range| members.items(*range))).collect()
}
