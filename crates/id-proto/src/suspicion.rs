//! Suspicions and their retractions, for SWIM-style failure detection.

use std::time::Duration;

use ed25519_dalek::VerifyingKey;
use iroh_base::PublicKey;

use crate::{
    announcement::{decode_author, decode_key},
    error::{DecodeError, SignError},
    limits::{self, MAX_SIGNED_LEN},
    network::NetworkTag,
    signed::{Signed, Statement, Unverified, sealed::DecodeWithKey},
    wire::{self, SuspicionBody, SuspicionV1},
};

/// A suspicion with its author's signature.
pub type SignedSuspicion = Signed<Suspicion>;
/// A suspicion whose signature is not yet checked.
pub type UnverifiedSuspicion = Unverified<Suspicion>;

/// A report that a peer may have failed, by a node that lost contact with it or failed to dial it.
///
/// The suspect refutes it with a newer announcement. A suspicion alone does not prove failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Suspicion {
    /// The reporting node.
    pub node_id: PublicKey,
    /// The creation time by the author's clock, in Unix seconds.
    pub timestamp_secs: u64,
    /// The author's sequence number, shared with its other statements.
    pub seq: u64,
    /// The tag of the author's network.
    pub network_tag: NetworkTag,
    /// The suspected peer.
    pub suspect: PublicKey,
    /// The sequence number of the suspect's newest announcement that the author knows.
    pub suspect_seq: u64,
}

impl Statement for Suspicion {
    const DOMAIN: &'static [u8] = b"id-suspicion-v1:";

    fn author(&self) -> PublicKey {
        self.node_id
    }

    fn seq(&self) -> u64 {
        self.seq
    }

    fn network_tag(&self) -> NetworkTag {
        self.network_tag
    }

    fn timestamp_secs(&self) -> u64 {
        self.timestamp_secs
    }

    fn lifetime(&self) -> Duration {
        limits::SUSPICION_LIFETIME
    }

    fn encode_body(&self) -> Result<Vec<u8>, SignError> {
        Ok(wire::encode(&SuspicionBody::V1(SuspicionV1 {
            node_id: *self.node_id.as_bytes(),
            timestamp_secs: self.timestamp_secs,
            seq: self.seq,
            network_tag: self.network_tag.0,
            suspect: *self.suspect.as_bytes(),
            suspect_seq: self.suspect_seq,
        })))
    }
}

impl DecodeWithKey for Suspicion {
    fn decode_with_key(body: &[u8]) -> Result<(Self, VerifyingKey), DecodeError> {
        let SuspicionBody::V1(v1) = wire::decode(body, MAX_SIGNED_LEN, 1)?;
        let (node_id, key) = decode_author(&v1.node_id)?;
        let suspicion = Self {
            node_id,
            timestamp_secs: v1.timestamp_secs,
            seq: v1.seq,
            network_tag: NetworkTag(v1.network_tag),
            suspect: decode_key(&v1.suspect, "suspect")?,
            suspect_seq: v1.suspect_seq,
        };
        Ok((suspicion, key))
    }
}

/// A retraction with its author's signature.
pub type SignedRetraction = Signed<Retraction>;
/// A retraction whose signature is not yet checked.
pub type UnverifiedRetraction = Unverified<Retraction>;

/// A report that a suspect responds again. It withdraws the author's earlier suspicions of that
/// peer, and has the same fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Retraction(pub Suspicion);

impl Statement for Retraction {
    const DOMAIN: &'static [u8] = b"id-retraction-v1:";

    fn author(&self) -> PublicKey {
        self.0.author()
    }

    fn seq(&self) -> u64 {
        self.0.seq
    }

    fn network_tag(&self) -> NetworkTag {
        self.0.network_tag
    }

    fn timestamp_secs(&self) -> u64 {
        self.0.timestamp_secs
    }

    fn lifetime(&self) -> Duration {
        self.0.lifetime()
    }

    fn encode_body(&self) -> Result<Vec<u8>, SignError> {
        self.0.encode_body()
    }
}

impl DecodeWithKey for Retraction {
    fn decode_with_key(body: &[u8]) -> Result<(Self, VerifyingKey), DecodeError> {
        Suspicion::decode_with_key(body).map(|(fields, key)| (Self(fields), key))
    }
}
