//! Receipts, by which nodes confirm a change of the secret, and the requests for them.

use std::{sync::Arc, time::Duration};

use iroh_base::{PublicKey, SecretKey, Signature};
use serde::{Deserialize, Serialize};

use crate::{
    announcement::decode_key,
    error::{BadSignature, DecodeError},
    limits::MAX_SIGNED_LEN,
    network::{MembershipProof, NetworkTag},
    signed::SIGNATURE_LEN,
    wire,
};

const DOMAIN: &[u8] = b"id-receipt-v1:";
/// Most secrets that a node signs for. Origin: a full keyring, and as many from the settings.
const MAX_HELD: usize = 16;
/// Longest wait of a `RollCall`. Origin: half the time after which a server abandons a response.
const MAX_WAIT: Duration = Duration::from_secs(60);

/// The random value that ties receipts to the query that they respond to.
pub type Nonce = [u8; 16];

/// A secret that a node uses or accepts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeldSecret {
    /// The tag of the secret's network.
    pub tag: NetworkTag,
    /// Whether the node would still have the secret after a restart.
    pub is_saved: bool,
}

/// A node's signed list of its secrets. Decoding does not verify it. Cheap to clone.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Receipt {
    author: PublicKey,
    secrets: Arc<[HeldSecret]>,
    bytes: Arc<[u8]>,
}

#[derive(Serialize, Deserialize)]
enum ReceiptBody {
    V1 { node_id: [u8; 32], secrets: Vec<([u8; 16], bool)> },
}

impl Receipt {
    /// Signs `secrets`, the one in use first, in response to the query with `nonce`.
    pub fn sign(secrets: &[HeldSecret], nonce: &Nonce, key: &SecretKey) -> Self {
        let (author, secrets) = (key.public(), &secrets[..secrets.len().min(MAX_HELD)]);
        let body = wire::encode(&ReceiptBody::V1 {
            node_id: *author.as_bytes(),
            secrets: secrets.iter().map(|it| (it.tag.0, it.is_saved)).collect(),
        });
        let signature = key.sign(&[DOMAIN, nonce, &body].concat()).to_bytes();
        Self { author, secrets: secrets.into(), bytes: [&signature[..], &body].concat().into() }
    }

    /// Decodes at most [`MAX_SIGNED_LEN`] bytes, without checking the signature.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_SIGNED_LEN {
            return Err(DecodeError::TooLong { len: bytes.len(), max: MAX_SIGNED_LEN });
        }
        let body = bytes.get(SIGNATURE_LEN..).unwrap_or_default();
        let ReceiptBody::V1 { node_id, secrets } = wire::decode(body, MAX_SIGNED_LEN, 1)?;
        let held = |(tag, is_saved)| HeldSecret { tag: NetworkTag(tag), is_saved };
        let secrets = secrets.into_iter().map(held).collect();
        Ok(Self { author: decode_key(&node_id, "node_id")?, secrets, bytes: bytes.into() })
    }

    /// Verifies that the author has signed the receipt in response to the query with `nonce`.
    pub fn verify(&self, nonce: &Nonce) -> Result<(), BadSignature> {
        let (signature, body) = self.bytes.split_first_chunk().ok_or(BadSignature)?;
        let message = [DOMAIN, nonce, body].concat();
        self.author.verify(&message, &Signature::from_bytes(signature)).map_err(|_| BadSignature)
    }

    /// Returns the node that the receipt names as its signer.
    pub fn author(&self) -> PublicKey {
        self.author
    }

    /// Returns the secret in use, followed by the accepted ones.
    pub fn secrets(&self) -> &[HeldSecret] {
        &self.secrets
    }

    /// Returns whether the author has saved the secret with this tag.
    pub fn confirms(&self, tag: NetworkTag) -> bool {
        self.secrets.contains(&HeldSecret { tag, is_saved: true })
    }

    /// Returns the original bytes: signature and body.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

/// The parameters of a request for the receipts of all peers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Inquiry {
    /// The secret that the peers are to confirm.
    pub awaited: NetworkTag,
    /// The age up to which a cached confirmation spares a peer the query.
    pub max_age: Duration,
    /// The time after which the response ends in any case.
    pub wait: Duration,
    /// Whether to wait until each peer that is entitled to the secret has saved it. Otherwise the
    /// response ends once each peer has responded, or has failed to.
    pub awaits_save: bool,
}

/// A request for the receipts of the server and of its peers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollCallRequest {
    /// Proof of membership, which selects one of the endpoint's networks.
    pub proof: Option<MembershipProof>,
    awaited: [u8; 16],
    max_age_ms: u32,
    wait_ms: u32,
    awaits_save: bool,
}

impl RollCallRequest {
    /// Creates a request.
    pub fn new(proof: Option<MembershipProof>, inquiry: Inquiry) -> Self {
        let millis = |time: Duration| u32::try_from(time.as_millis()).unwrap_or(u32::MAX);
        let Inquiry { awaited: NetworkTag(awaited), max_age, wait, awaits_save } = inquiry;
        Self { proof, awaited, max_age_ms: millis(max_age), wait_ms: millis(wait), awaits_save }
    }

    /// Returns the parameters, with a wait of at most a minute.
    pub fn inquiry(&self) -> Inquiry {
        Inquiry {
            awaited: NetworkTag(self.awaited),
            max_age: Duration::from_millis(self.max_age_ms.into()),
            wait: Duration::from_millis(self.wait_ms.into()).min(MAX_WAIT),
            awaits_save: self.awaits_save,
        }
    }
}

/// A request for the server's own [`Receipt`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReceiptRequest {
    /// Proof of membership, made with the caller's current secret.
    pub proof: Option<MembershipProof>,
    /// Proofs made with its other secrets, including removed ones.
    pub more_proofs: Vec<MembershipProof>,
    /// The value that the receipt's signature must cover.
    pub nonce: Nonce,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn held(n: u8) -> HeldSecret {
        HeldSecret { tag: NetworkTag([n; 16]), is_saved: n > 0 }
    }

    #[test]
    fn signature_covers_nonce_and_every_byte() {
        let receipt =
            Receipt::sign(&[held(1), held(0)], &[7; 16], &SecretKey::from_bytes(&[1; 32]));
        assert_eq!(receipt.verify(&[7; 16]), Ok(()));
        assert_eq!(receipt.verify(&[8; 16]), Err(BadSignature));
        assert_eq!([1, 0, 2].map(|n| receipt.confirms(held(n).tag)), [true, false, false]);
        for at in 0..receipt.bytes().len() {
            let mut bytes = receipt.bytes().to_vec();
            bytes[at] ^= 1;
            assert!(!Receipt::decode(&bytes).is_ok_and(|it| it.verify(&[7; 16]).is_ok()), "{at}");
        }
    }

    #[test]
    fn secrets_and_wait_are_bounded() {
        let secrets: Vec<_> = (0..100).map(held).collect();
        let receipt = Receipt::sign(&secrets, &[7; 16], &SecretKey::from_bytes(&[1; 32]));
        assert_eq!(Receipt::decode(receipt.bytes()).unwrap().secrets(), &secrets[..MAX_HELD]);
        let (awaited, time) = (held(1).tag, Duration::MAX);
        let inquiry = Inquiry { awaited, max_age: time, wait: time, awaits_save: true };
        assert_eq!(RollCallRequest::new(None, inquiry).inquiry().wait, MAX_WAIT);
    }
}
