//! Syncs of tables, and tests of what they repair and cost.

use std::time::Duration;

use id_proto::{IdRange, MetaRequest, NetworkTag, ReconcileRequest, iroh_base::PublicKey};
use rand::RngExt;

use super::{DIAL_TIMEOUT, Id, Network, REQUEST_BYTES, SimEvent, World, node::Node};
use crate::{
    SecretRules,
    membership::SyncEnd,
    overlay::Input,
    reconcile::{Item, Request},
};

/// Bytes of the packets around each further request on a connection.
const ROUND_BYTES: u64 = 300;

/// The results of all requests of a sync.
#[derive(Debug, Default)]
pub(super) struct Response {
    /// The secrets that the responder has proved.
    proved: Vec<NetworkTag>,
    matching: Vec<IdRange>,
    entries: Vec<Vec<u8>>,
}

impl Node {
    /// Runs all rounds against the peer's current table, and delivers the results after the last.
    pub(super) fn sync(&mut self, with: Id, world: &mut World<'_>) {
        let (secret, n_proofs) = self.choose_secret(with, world);
        let after = world.handshake(with, 4, DIAL_TIMEOUT);
        let Some((tag, mut after)) = secret.filter(|it| world.is_served(with, *it)).zip(after)
        else {
            return world.schedule(DIAL_TIMEOUT, SimEvent::Synced { with, response: None });
        };
        let further = self.members().rules().further_for_sync(tag, &world.key(with));
        after += world.request_proofs(with, n_proofs + further.len() as u32);
        let further = further.into_iter().filter(|it| world.is_served(with, *it));
        let proved = [tag].into_iter().chain(further).collect();
        let mut reconciler = self.members().reconciler(world.network.rng.random());
        let now = world.network.nodes[with].clock(world).mono;
        let view = std::sync::Arc::new(world.network.nodes[with].view());
        let (view, mut response) =
            (view.under(tag).expect("it is served"), Response { proved, ..Response::default() });
        let (mut len, mut n_rounds) = (0, 0);
        while let Some(request) = reconciler.next_request() {
            let items: Vec<_> = match &request {
                Request::Table => view.encoded_entries(IdRange::ALL, now).collect(),
                Request::Ranges(query) => {
                    len +=
                        MetaRequest::Reconcile(ReconcileRequest::new(None, query)).encode().len();
                    view.reconcile(query, now).collect()
                }
            };
            for item in items {
                len += item.len();
                match reconciler.on_item(&item) {
                    Item::Summary(ranges) => response.matching.extend(ranges),
                    Item::Entry => response.entries.push(item),
                }
            }
            n_rounds += 1;
        }
        after += world.latency(with) * 2 * (n_rounds - 1);
        world.network.charge(with, super::processor::HANDSHAKE_COST);
        world.counts().connections += 1;
        world.counts().bytes +=
            REQUEST_BYTES + ROUND_BYTES * u64::from(n_rounds - 1) + len as u64 * 11 / 10;
        world.schedule(after, SimEvent::Synced { with, response: Some(response) });
    }

    pub(super) fn on_synced(
        &mut self,
        by: PublicKey,
        response: Option<Response>,
        world: &mut World<'_>,
    ) {
        let end = if response.is_some() { SyncEnd::Complete } else { SyncEnd::Failed };
        let Response { proved, matching: ranges, entries } = response.unwrap_or_default();
        let tag = proved.first().copied().unwrap_or(self.members().tag());
        self.step_under(tag, Input::Matching { by, ranges }, world);
        for item in &entries {
            if !self.members().wants_more_of(&by) {
                break;
            }
            self.step_under(
                SecretRules::carrier_of(item, &proved),
                Input::Told { item, by },
                world,
            );
        }
        self.step(Input::Synced { peer: by, end }, world);
    }
}

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn scattered_crashes_are_no_mass_failure() {
    let mut network = Network::settled(1, 30);
    network.run_for(60 * SECOND);
    let syncs = |network: &Network| network.total("syncs");
    let mut n_syncs = 0;
    for id in 1..=4 {
        network.kill(id);
        let before = syncs(&network);
        network.run_for(7 * SECOND);
        n_syncs += syncs(&network) - before;
    }
    assert!(network.time_to_converge(10 * SECOND).is_some());
    assert!(n_syncs <= 5, "{n_syncs} syncs");
}

/// When partitions merge, only 64 entries of each half are rebroadcast, so syncs must deliver the
/// rest.
#[test]
#[ignore = "long"]
fn halves_of_90_nodes_merge_within_a_minute() {
    const N: usize = 90;
    let mut network = Network::new(1);
    for id in 0..2 * N {
        let seeds = [id / N * N, 0];
        network.start(id / N, &seeds[usize::from(id == N)..][..id.min(1)]);
        network.run_for(SECOND / 20);
    }
    network.run_for(70 * SECOND);
    network.partition(|_| 0);
    let took = network.time_to_converge(60 * SECOND);
    super::tests::report(&format!("two groups of {N} nodes met after {took:?}"));
    assert!(took.is_some(), "{} wrong entries", network.n_wrong());
    assert_eq!(network.counts().false_removals, 0);
}
