//! Dials the peers that this machine's node lists, at the addresses that they announce.

use std::collections::BTreeSet;

use futures::{TryStreamExt, future::join_all};
use id_client::{
    AddressPolicy, Client, FailKind, default_route,
    id_proto::{PeerState, SignedAnnouncement, iroh_base::EndpointAddr},
};
use id_discovery::{
    Hubs,
    daemon::{data_dir, endpoint::EndpointOptions},
};
use tokio::time::timeout;

use super::{CLOSE_TIMEOUT, DoctorRun, peers::PEER_TIMEOUT};
use crate::{
    clock::unix_now,
    doctor::facts::{Dial, Listed},
    relays::Relays,
};

/// Maximum number of peers that are dialled. Origin: a crawl dials this many concurrently, so all
/// of them can be dialled at once.
const MAX_DIALLED: usize = 64;

/// Returns the node and its live peers, and the names of its lost ones.
pub(super) async fn dial(
    run: &DoctorRun,
    node: EndpointAddr,
) -> Option<(Vec<Listed>, Vec<String>)> {
    let (before, _) = live(run, &node).await?;
    // Use a separate endpoint, so that only announced addresses are tested. The run's endpoint also
    // knows addresses from `--bootstrap` and mDNS.
    let bind = run.settings.bind.map(|addr| (addr.ip(), 0).into());
    // A hub with an allow list admits only the key in the data directory.
    let relays = Relays::of_node(&run.settings);
    let secret_key = relays.hubs.as_ref().map(|_| run.endpoint.secret_key().clone());
    let endpoint =
        relays.bind(EndpointOptions { bind, secret_key, ..Default::default() }).await.ok()?;
    let client = Client::new(endpoint.clone()).with_timeout(PEER_TIMEOUT);
    let client = client.with_network(run.settings.network.clone());
    let (own, peers): (Vec<_>, Vec<_>) = before.iter().partition(|it| it.node_id == node.id);
    let policy = AddressPolicy::new(&run.settings.network).open(&endpoint.addr());
    let policy = own.iter().fold(policy, |policy, own| policy.open(&own.endpoint_addr()));
    let policy =
        Hubs::of(&endpoint).iter().fold(policy, |policy, hubs| policy.through(&hubs.list()));
    let dials = peers
        .into_iter()
        .take(MAX_DIALLED)
        .map(async |peer| (peer.node_id, outcome(&client, &policy, peer.endpoint_addr()).await));
    let dials = join_all(dials).await;
    let _ = timeout(CLOSE_TIMEOUT, endpoint.close()).await;
    // List the peers again. By now the node suspects any peer that had crashed, so such a peer is
    // omitted instead of being reported as unreachable.
    let (listed, lost) = live(run, &node).await?;
    let listed = listed.into_iter().map(|peer| Listed {
        name: peer.name.clone(),
        addr: peer.endpoint_addr(),
        dial: dials.iter().find(|(id, _)| *id == peer.node_id).map_or(Dial::Skipped, |it| it.1),
    });
    Some((listed.collect(), lost))
}

async fn outcome(client: &Client, policy: &AddressPolicy, announced: EndpointAddr) -> Dial {
    let allowed = default_route::select(policy.select(announced.clone()));
    if allowed.is_empty() && !announced.is_empty() && !policy.has_hub() {
        return Dial::Failed(FailKind::ForbiddenAddress);
    }
    match client.whoami(allowed).await.map_err(|error| error.kind) {
        Err(kind @ (FailKind::Timeout | FailKind::Handshake | FailKind::NoAddress)) => {
            Dial::Failed(kind)
        }
        _ => Dial::Reached,
    }
}

/// Returns the node's live peers, and the names of its lost ones, other than ephemeral members.
async fn live(
    run: &DoctorRun,
    node: &EndpointAddr,
) -> Option<(Vec<SignedAnnouncement>, Vec<String>)> {
    let session = run.client.connect(node.clone()).await.ok()?;
    let absent = session.states().await.ok()?;
    session.note_paths().await;
    let roster = run.settings.data_dir.as_deref().and_then(|dir| data_dir::roster(dir, unix_now()));
    let is_missing = |peer: &&SignedAnnouncement| {
        let name = peer.name.as_deref();
        roster.as_ref().and_then(|it| it.churn(&peer.node_id, name, PeerState::Lost)).is_none()
    };
    let lost = absent.iter().filter(|it| it.state == PeerState::Lost);
    let lost = lost.map(|it| &it.entry.announcement).filter(is_missing);
    let lost = lost.map(|it| it.name.clone().unwrap_or_else(|| it.node_id.fmt_short().to_string()));
    let mut lost: Vec<_> = lost.collect();
    lost.sort();
    let absent = absent.iter().filter(|peer| peer.state != PeerState::Here);
    let absent: BTreeSet<_> = absent.map(|peer| peer.entry.announcement.node_id).collect();
    let listed = run.client.list_peers(node.clone()).map_ok(|entry| entry.announcement);
    let mut listed: Vec<_> = listed.try_collect().await.ok()?;
    listed.retain(|peer| !absent.contains(&peer.node_id));
    Some((listed, lost))
}
