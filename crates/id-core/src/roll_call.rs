//! Roll calls, by which a node learns which secrets its peers have saved.
//!
//! Sans-IO. A query with a random nonce floods the gossip links. Each member signs a [`Receipt`],
//! which returns along the query's path (`flood`). The node that has asked collects the receipts,
//! and requests the missing ones directly (`tally`).
//!
//! A relay can withhold a receipt, but can neither forge nor replay one. A fault therefore only
//! delays a confirmation.

mod flood;
mod tally;
#[cfg(test)]
mod tests;

use std::time::Duration;

use id_proto::{
    HeldSecret, Inquiry, NetworkTag, Nonce, Receipt,
    iroh_base::{PublicKey, SecretKey},
};
use rand::{RngExt, rngs::StdRng};

pub(crate) use self::flood::MAX_RECEIPTS;
use self::{flood::Flood, tally::Tally};
use crate::{Role, View, gossip::Notice, keyring::Secrets};

/// The state of the rest of the node.
pub trait Surroundings {
    /// Returns the secret in use, followed by the accepted ones. A public network has none.
    fn held(&self) -> Vec<HeldSecret>;
    /// Returns the gossip neighbours.
    fn neighbours(&self) -> &[PublicKey];
    /// Returns the peers in the table.
    fn present(&self) -> impl Iterator<Item = PublicKey>;
    /// Returns whether `peer` is in the table.
    fn is_present(&self, peer: &PublicKey) -> bool;
    /// Returns whether `peer` is entitled to the newest secret.
    fn is_entitled(&self, peer: &PublicKey) -> bool;
}

/// The [`Surroundings`] of a running node.
#[derive(Debug, Clone, Copy)]
pub struct NodeState<'a> {
    /// The node's peers.
    pub view: &'a View,
    /// The node's secrets and roster.
    pub secrets: &'a Secrets,
    /// The Unix time.
    pub unix: Duration,
}

impl Surroundings for NodeState<'_> {
    fn held(&self) -> Vec<HeldSecret> {
        self.secrets.held()
    }

    fn neighbours(&self) -> &[PublicKey] {
        &self.view.neighbours
    }

    fn present(&self) -> impl Iterator<Item = PublicKey> {
        self.view.entries.iter().map(|it| it.node_id())
    }

    fn is_present(&self, peer: &PublicKey) -> bool {
        self.view.entry(peer).is_some()
    }

    fn is_entitled(&self, peer: &PublicKey) -> bool {
        self.secrets.is_entitled_to_newest(peer, self.unix.as_secs())
    }
}

/// An input to a [`RollCall`]. The driver numbers the inquiries.
#[derive(Debug)]
pub enum Input {
    /// A neighbour has sent a query or receipts.
    Notice(PublicKey, Notice),
    /// A local caller requests the receipts of all peers.
    Inquire(u64, Inquiry),
    /// That caller has stopped reading.
    Cancel(u64),
    /// An [`Output::Recall`] has ended, with an unverified receipt unless it has failed.
    Recalled(PublicKey, Option<Receipt>),
    /// A deadline has passed, or the secrets have changed.
    Tick,
}

/// An action for the driver of a [`RollCall`] to perform.
#[derive(Debug)]
pub enum Output {
    /// Send a notice to a neighbour.
    Send(PublicKey, Notice),
    /// Dial a peer, and request its receipt for this nonce.
    Recall(PublicKey, Nonce),
    /// Pass verified receipts to the caller of an inquiry.
    Report(u64, Vec<Receipt>),
    /// End the response to an inquiry.
    End(u64),
}

/// A node's part in all roll calls of its network.
#[derive(Debug)]
pub struct RollCall {
    signer: Signer,
    rng: StdRng,
    flood: Flood,
    tally: Tally,
}

/// The author of the node's own receipts.
#[derive(Debug)]
struct Signer {
    key: SecretKey,
    role: Role,
    held: Vec<HeldSecret>,
}

impl Signer {
    fn sign(&self, nonce: &Nonce) -> Receipt {
        Receipt::sign(&self.held, nonce, &self.key)
    }

    fn holds(&self, tag: NetworkTag) -> bool {
        self.held.iter().any(|it| it.tag == tag)
    }

    fn has_saved(&self, tag: NetworkTag) -> bool {
        self.held.contains(&HeldSecret { tag, is_saved: true })
    }
}

impl RollCall {
    /// Creates the machine. `rng` generates the nonces, so its seed must be unguessable.
    pub fn new(key: SecretKey, role: Role, rng: StdRng) -> Self {
        let signer = Signer { key, role, held: Vec::new() };
        Self { signer, rng, flood: Flood::default(), tally: Tally::default() }
    }

    /// Returns when to pass [`Input::Tick`], in monotonic time.
    pub fn due(&self) -> Option<Duration> {
        self.flood.due().into_iter().chain(self.tally.due()).min()
    }

    /// Handles an input, and then does all work that is due.
    pub fn handle(&mut self, input: Input, at: &impl Surroundings, now: Duration) -> Vec<Output> {
        let mut outputs = Vec::new();
        self.update_held(at.held(), now);
        match input {
            Input::Notice(..) if self.signer.held.is_empty() => {}
            Input::Notice(from, Notice::RollCall { nonce, awaited }) => {
                if self.flood.on_query(from, nonce, NetworkTag(awaited), now) {
                    send_query(nonce, NetworkTag(awaited), Some(from), at, &mut outputs);
                }
            }
            Input::Notice(from, Notice::Receipts { nonce, receipts }) => {
                for receipt in self.flood.on_receipts(from, &nonce, &receipts, at, now) {
                    self.tally.on_receipt(receipt, now);
                }
            }
            Input::Inquire(id, inquiry) => {
                self.tally.open(id, inquiry, self.signer.sign(&self.rng.random()), at, now);
            }
            Input::Cancel(id) => self.tally.cancel(id),
            Input::Recalled(peer, receipt) => self.tally.on_recalled(peer, receipt, now),
            Input::Notice(..) | Input::Tick => {}
        }
        for awaited in self.tally.poll(&self.signer, &mut self.rng, at, now, &mut outputs) {
            let nonce = self.rng.random();
            self.flood.begin(nonce, awaited, now);
            send_query(nonce, awaited, None, at, &mut outputs);
        }
        self.flood.poll(&self.signer, now, &mut outputs);
        outputs
    }

    fn update_held(&mut self, held: Vec<HeldSecret>, now: Duration) {
        if held != self.signer.held {
            self.signer.held = held;
            self.tally.on_own_change(&self.signer.sign(&self.rng.random()), now);
        }
    }
}

/// Sends a query to all neighbours but its sender.
fn send_query(
    nonce: Nonce,
    awaited: NetworkTag,
    sender: Option<PublicKey>,
    at: &impl Surroundings,
    outputs: &mut Vec<Output>,
) {
    let peers = at.neighbours().iter().filter(|it| Some(**it) != sender);
    outputs
        .extend(peers.map(|it| Output::Send(*it, Notice::RollCall { nonce, awaited: awaited.0 })));
}
