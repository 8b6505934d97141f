//! The facts about the secrets that a roll call needs.

use id_proto::{HeldSecret, MembershipProof, Network, Nonce, ReceiptRequest, iroh_base::PublicKey};

use super::{Caller, Refusal, Secrets};

impl Secrets {
    /// Returns the secret in use, followed by the accepted ones. A public network has none.
    pub(crate) fn held(&self) -> Vec<HeldSecret> {
        let held = |tag| HeldSecret { tag, is_saved: !self.unsaved_secrets.contains(&tag) };
        self.wanted().all().filter(|it| it.is_private()).map(Network::tag).map(held).collect()
    }

    /// Returns whether a change has to reach `node`. `now` is the Unix time in seconds.
    pub(crate) fn is_entitled_to_newest(&self, node: &PublicKey, now: u64) -> bool {
        let is_open = self.roster.is_none() && self.compromised().is_empty();
        !self.is_revoked(node) && (is_open || self.is_listed(node, now))
    }

    /// Returns the request for the receipt of `server`, which may have any of this node's secrets.
    pub fn receipt_request(&self, server: &PublicKey, nonce: Nonce) -> ReceiptRequest {
        let wanted = self.wanted();
        let prove = |network: &Network| network.prove(&self.me, server);
        let more_proofs = wanted.accepted.iter().chain(self.removed()).map(prove).collect();
        ReceiptRequest { proof: Some(prove(&wanted.used)), more_proofs, nonce }
    }

    /// Authorizes a `Receipt` request like a `Sync`, and returns the secrets to sign for.
    pub fn held_for(
        &self,
        caller: Caller<'_>,
        proofs: &[MembershipProof],
        now: u64,
    ) -> Result<Vec<HeldSecret>, Refusal> {
        self.keyrings_for(caller, proofs, now).map(|_| self.held())
    }
}
