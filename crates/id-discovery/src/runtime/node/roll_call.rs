//! Runs a node's [`RollCall`]: feeds the machine, and performs its outputs.

use std::{collections::BTreeMap, convert::Infallible, sync::Arc, time::Duration};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use id_client::{Client, default_route};
use id_core::{
    keyring::Secrets,
    roll_call::{Input, NodeState, Output, RollCall},
};
use id_proto::{Nonce, Receipt, iroh_base::PublicKey};
use rand::{SeedableRng, rngs::StdRng};
use tokio::{
    sync::{mpsc, watch},
    time::{sleep_until, timeout},
};

use crate::{
    rpc::RollCallQueues,
    runtime::{Command, Host, Instance},
};

/// Timeout of a recall. Origin: it allows for a handshake and a request between continents, with a
/// lost packet.
const RECALL_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of open inquiries; further ones wait. Origin: the limit on the owner's watchers.
const MAX_INQUIRIES: usize = 64;

pub(super) struct RollCallTask {
    host: Arc<Host>,
    node: Arc<Instance>,
    secrets: watch::Receiver<Arc<Secrets>>,
    machine: RollCall,
    callers: BTreeMap<u64, mpsc::Sender<Vec<Receipt>>>,
    n_inquiries: u64,
    recalls: FuturesUnordered<BoxFuture<'static, Input>>,
}

impl RollCallTask {
    pub(super) fn new(
        host: Arc<Host>,
        node: Arc<Instance>,
        secrets: watch::Receiver<Arc<Secrets>>,
    ) -> Self {
        let (key, rng) = (host.endpoint.secret_key().clone(), StdRng::from_rng(&mut rand::rng()));
        let machine = RollCall::new(key, node.context.role, rng);
        let (callers, recalls) = Default::default();
        Self { host, node, secrets, machine, callers, n_inquiries: 0, recalls }
    }

    /// Runs until it is dropped.
    pub(super) async fn run(mut self, mut queues: RollCallQueues) -> Infallible {
        loop {
            let due = self.machine.due();
            let at = self.host.clock.instant(due.unwrap_or_default());
            let has_room = self.callers.len() < MAX_INQUIRIES;
            let input = tokio::select! {
                Some((by, notice)) = queues.notices.recv() => Input::Notice(by, notice),
                Some((inquiry, caller)) = queues.inquiries.recv(), if has_room => {
                    self.n_inquiries += 1;
                    self.callers.insert(self.n_inquiries, caller);
                    Input::Inquire(self.n_inquiries, inquiry)
                }
                Some(recalled) = self.recalls.next() => recalled,
                Ok(()) = self.secrets.changed(), if due.is_some() => Input::Tick,
                () = sleep_until(at.into()), if due.is_some() => Input::Tick,
                else => std::future::pending().await,
            };
            self.handle(input).await;
            while let Some(id) = self.abandoned() {
                self.callers.remove(&id);
                self.handle(Input::Cancel(id)).await;
            }
        }
    }

    /// Returns an inquiry whose caller has hung up, or has stopped reading.
    fn abandoned(&self) -> Option<u64> {
        self.callers.iter().find(|(_, it)| it.is_closed() || it.capacity() == 0).map(|(id, _)| *id)
    }

    async fn handle(&mut self, input: Input) {
        let (view, now) = (self.node.view(), self.host.clock.now());
        let secrets = self.secrets.borrow_and_update().clone();
        let at = NodeState { view: &view, secrets: &secrets, unix: now.unix };
        for output in self.machine.handle(input, &at, now.mono) {
            match output {
                Output::Send(peer, notice) => self.node.send(Command::Notify(peer, notice)).await,
                Output::Recall(peer, nonce) => self.recall(peer, nonce, &secrets),
                Output::Report(id, receipts) => {
                    if let Some(caller) = self.callers.get(&id) {
                        let _ = caller.try_send(receipts);
                    }
                }
                Output::End(id) => _ = self.callers.remove(&id),
            }
        }
    }

    /// Starts a request for the receipt of `peer`, at the addresses that it has announced.
    fn recall(&mut self, peer: PublicKey, nonce: Nonce, secrets: &Secrets) {
        let (view, policy) = (self.node.view(), self.host.policy(&secrets.wanted().used));
        let announced = view.entry(&peer).map(|it| policy.select(it.announcement.endpoint_addr()));
        let addr = default_route::select(announced.unwrap_or_else(|| peer.into()));
        let client = Client::new(self.host.endpoint.clone()).with_timeout(RECALL_TIMEOUT);
        let request = secrets.receipt_request(&peer, nonce);
        let recalled = async move {
            let receipt = async { client.connect(addr).await?.receipt(request).await };
            Input::Recalled(peer, timeout(RECALL_TIMEOUT, receipt).await.ok().and_then(Result::ok))
        };
        self.recalls.push(recalled.boxed());
    }
}
