//! What a node's HTTP server shows to `id-cli`, for local users who may not read its secret.
//!
//! The responses contain the node's protocol versions, and otherwise only what the peers page,
//! `/peers.json` and `/metrics` show. Each is signed, because another user's process may hold the
//! port, for example while the node restarts.

use std::collections::BTreeSet;

use id_client::{Standing, StandingState};
use id_proto::{
    iroh_base::{PublicKey, SecretKey, Signature},
    services::{ServiceName, wire::Instance},
};
use serde::{Deserialize, Serialize};

/// The path of the document of `/peers.json`.
pub const PEERS_PATH: &str = "/local/peers";
/// The path of a [`Status`].
pub const STATUS_PATH: &str = "/local/status";
/// The path of the [`Services`].
pub const SERVICES_PATH: &str = "/local/services";
/// The response header with the signature, in hex.
pub const SIGNATURE_HEADER: &str = "id-signature";

/// The prefix of the signed message, which no other signature of a node has.
const DOMAIN: &[u8] = b"id-http-v1:";

/// Signs the response to a request for `target`: its path, and a query that the client has chosen
/// at random.
pub fn sign(key: &SecretKey, target: &str, body: &[u8]) -> String {
    data_encoding::HEXLOWER.encode(&key.sign(&message(target, body)).to_bytes())
}

/// Returns whether `node` has sent `body` in response to a request for `target`.
pub fn verify(node: &PublicKey, target: &str, body: &[u8], signature: &[u8]) -> bool {
    let bytes = data_encoding::HEXLOWER.decode(signature).ok().and_then(|it| it.try_into().ok());
    bytes.is_some_and(|it| node.verify(&message(target, body), &Signature::from_bytes(&it)).is_ok())
}

fn message(target: &str, body: &[u8]) -> Vec<u8> {
    [DOMAIN, blake3::hash(target.as_bytes()).as_bytes(), blake3::hash(body).as_bytes()].concat()
}

/// A node's description of itself. The fields are those of `id-cli status --json`.
#[derive(Debug, Serialize, Deserialize)]
#[expect(missing_docs, reason = "docs/reference/json.md documents them")]
pub struct Status {
    pub protocol_versions: Vec<u16>,
    pub name: Option<String>,
    pub agent: String,
    pub network_tag: String,
    pub features: Vec<String>,
    pub blob_count: u64,
    pub timestamp_secs: u64,
    pub addrs: Vec<String>,
    pub tags: std::collections::BTreeMap<String, String>,
    /// The standing, as the channels of a status report.
    pub standing: Vec<(String, String)>,
    pub uptime_secs: u64,
    pub table_size: u64,
    pub isolated: bool,
    pub n_neighbours: usize,
    pub counters: Vec<(String, u64)>,
}

impl Status {
    /// Returns the standing, unless its state is unknown to this release.
    pub fn standing(&self) -> Option<Standing> {
        Standing::take_from(&mut self.standing.clone())
    }

    /// Returns the standing that a document has named by its `state`. The node may have another by
    /// now, whose cause does not apply.
    pub fn explain(&self, state: StandingState) -> Standing {
        let now = self.standing().filter(|it| it.state == state);
        now.unwrap_or_else(|| state.because("a moment ago"))
    }
}

/// The instances of all services.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Services {
    /// Each instance, and the reason why it is not up or has just failed, if the node knows one.
    pub instances: Vec<(Instance, Option<String>)>,
    /// The host and service of each instance that has no health check.
    #[serde(default)]
    pub unchecked: BTreeSet<(PublicKey, ServiceName)>,
    /// Why the list may lack instances.
    pub doubt: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_binds_node_request_and_body() {
        let [node, other] = [1, 2].map(|seed| SecretKey::from_bytes(&[seed; 32]));
        let signature = sign(&node, "/local/peers?1", b"{}");
        let is_valid = |node: &SecretKey, target, body, signature: &str| {
            verify(&node.public(), target, body, signature.as_bytes())
        };
        assert!(is_valid(&node, "/local/peers?1", b"{}", &signature));
        assert!(!is_valid(&other, "/local/peers?1", b"{}", &signature));
        assert!(!is_valid(&node, "/local/peers?2", b"{}", &signature));
        assert!(!is_valid(&node, "/local/status?1", b"{}", &signature));
        assert!(!is_valid(&node, "/local/peers?1", b"[]", &signature));
        for malformed in ["", "zz", &signature[2..]] {
            assert!(!is_valid(&node, "/local/peers?1", b"{}", malformed));
        }
    }
}
