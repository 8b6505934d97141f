//! Network identity, derived from a topic and a secret.
//!
//! Four values are derived, each with its own BLAKE3 context, so that none reveals another: the
//! gossip topic id (allows joining), the member key (proves membership), the rendezvous secret
//! (encrypts DHT records) and the public tag (identifies the network in announcements).

use std::{fmt, sync::Arc};

use iroh_base::PublicKey;

use crate::{
    error::NetworkError,
    keyring::{Keyring, SecretState},
    limits::MAX_TOPIC_LEN,
    ticket::Invitation,
    version::META_ALPN,
};

/// The topic of the public network.
pub const DEFAULT_TOPIC: &str = "id-peer-discovery-v1";
/// The secret of the public network. It is published, and restricts nothing.
pub const DEFAULT_SECRET: &str = "id-public-discovery-v1";

const CONTEXT_GOSSIP_TOPIC: &str = "id 2026-11-20 network v1 gossip topic";
const CONTEXT_MEMBER_KEY: &str = "id 2026-11-20 network v1 member key";
const CONTEXT_NETWORK_TAG: &str = "id 2026-11-20 network v1 tag";
const CONTEXT_RENDEZVOUS: &str = "id 2026-11-20 network v1 rendezvous secret";

/// The public identifier of a network: a 16-byte hash of its topic and secret.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NetworkTag(pub [u8; 16]);

impl fmt::Display for NetworkTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for NetworkTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "NetworkTag({self})")
    }
}

/// Proof that the caller of a request knows the member key. Compared in constant time.
pub type MembershipProof = [u8; 32];

/// A network: a topic, a secret and the keys derived from them. `Debug` shows no secret or key.
#[derive(Clone)]
pub struct Network {
    topic: String,
    secret: String,
    gossip_topic: [u8; 32],
    member_key: [u8; 32],
    rendezvous_secret: [u8; 32],
    tag: NetworkTag,
    /// The networks of the other accepted secrets.
    accepted: Arc<[Network]>,
    former: Arc<[NetworkTag]>,
}

impl Network {
    /// Derives the network of `topic` and `secret`.
    pub fn derive(topic: &str, secret: &str) -> Result<Self, NetworkError> {
        check("topic", topic)?;
        check("topic secret", secret)?;
        let derive = |context| derive_key(context, topic, secret);
        let mut tag = [0; 16];
        tag.copy_from_slice(&derive(CONTEXT_NETWORK_TAG)[..16]);
        Ok(Self {
            topic: topic.to_owned(),
            secret: secret.to_owned(),
            gossip_topic: derive(CONTEXT_GOSSIP_TOPIC),
            member_key: derive(CONTEXT_MEMBER_KEY),
            rendezvous_secret: derive(CONTEXT_RENDEZVOUS),
            tag: NetworkTag(tag),
            accepted: Arc::default(),
            former: Arc::default(),
        })
    }

    /// Derives the network of the keyring's current secret, with the accepted and removed secrets
    /// attached.
    pub fn of_keyring(keyring: &Keyring) -> Result<Self, NetworkError> {
        let networks = keyring.networks()?;
        let with = |wanted: SecretState| {
            let matching = networks.iter().filter(move |(_, state)| *state == wanted);
            matching.map(|(network, _)| network)
        };
        let used = with(SecretState::Used).next().ok_or(NetworkError::Empty("keyring"))?;
        Ok(Self {
            accepted: with(SecretState::Accepted).cloned().collect(),
            former: with(SecretState::Removed).map(Self::tag).collect(),
            ..used.clone()
        })
    }

    /// Adds the secret of `other` to the accepted secrets.
    pub fn accepting(mut self, other: Self) -> Self {
        if other.tag != self.tag {
            self.accepted = self.accepted.iter().cloned().chain([other]).collect();
        }
        self
    }

    /// Adds the tags of earlier secrets, which old tickets and the announcements of members
    /// still carry. Pass the oldest first. They are inserted before the former tags that are
    /// already known.
    pub fn formerly(mut self, tags: impl IntoIterator<Item = NetworkTag>) -> Self {
        let known = self.tags();
        let more = tags.into_iter().filter(|tag| !known.contains(tag));
        self.former = more.chain(self.former.iter().copied()).collect();
        self
    }

    /// Returns the networks of the other accepted secrets. During a rotation, a member may be in
    /// only one of them.
    pub fn accepted(&self) -> &[Self] {
        &self.accepted
    }

    /// Returns the tags of the former secrets, oldest first.
    pub fn former(&self) -> &[NetworkTag] {
        &self.former
    }

    /// Returns the tags of the current, accepted and former secrets, in this order.
    pub fn tags(&self) -> Vec<NetworkTag> {
        let accepted = self.accepted.iter().map(Self::tag);
        std::iter::once(self.tag).chain(accepted).chain(self.former.iter().copied()).collect()
    }

    /// Returns the public network, which nodes join by default.
    pub fn public() -> Self {
        Self::derive(DEFAULT_TOPIC, DEFAULT_SECRET).expect("the default names are in bounds")
    }

    /// Derives the network of `topic` without a secret. Any node that knows the topic can join it
    /// and list its members.
    pub fn open(topic: &str) -> Result<Self, NetworkError> {
        Self::derive(topic, DEFAULT_SECRET)
    }

    /// Returns the topic's name.
    pub fn topic(&self) -> &str {
        &self.topic
    }

    /// Returns whether the secret differs from [`DEFAULT_SECRET`].
    pub fn is_private(&self) -> bool {
        self.secret != DEFAULT_SECRET
    }

    /// Returns the topic and the secret. Keep the result secret.
    pub fn invitation(&self) -> Invitation {
        Invitation { topic: self.topic.clone(), secret: self.secret.clone() }
    }

    /// Returns the public tag that announcements carry.
    pub fn tag(&self) -> NetworkTag {
        self.tag
    }

    /// Returns the topic id for iroh-gossip and the DHT. It allows joining: keep it secret.
    pub fn gossip_topic(&self) -> [u8; 32] {
        self.gossip_topic
    }

    /// Returns the secret that encrypts DHT records. Keep it secret.
    pub fn rendezvous_secret(&self) -> [u8; 32] {
        self.rendezvous_secret
    }

    /// Creates `client`'s proof of membership for `server`. The proof is bound to both ids, which
    /// TLS authenticates, so another client cannot replay it.
    pub fn prove(&self, client: &PublicKey, server: &PublicKey) -> MembershipProof {
        *self.keyed_hash(client, server).as_bytes()
    }

    /// Verifies `client`'s proof in constant time. A network without a secret admits every client.
    pub fn admits(
        &self,
        client: &PublicKey,
        server: &PublicKey,
        proof: Option<&MembershipProof>,
    ) -> bool {
        // `blake3::Hash` compares in constant time.
        let expected = self.keyed_hash(client, server);
        !self.is_private() || proof.is_some_and(|proof| expected == *proof)
    }

    fn keyed_hash(&self, client: &PublicKey, server: &PublicKey) -> blake3::Hash {
        let mut hasher = blake3::Hasher::new_keyed(&self.member_key);
        hasher.update(client.as_bytes());
        hasher.update(server.as_bytes());
        hasher.update(META_ALPN);
        hasher.finalize()
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Network")
            .field("topic", &self.topic)
            .field("private", &self.is_private())
            .field("tag", &self.tag)
            .finish_non_exhaustive()
    }
}

fn check(what: &'static str, value: &str) -> Result<(), NetworkError> {
    match value.len() {
        0 => Err(NetworkError::Empty(what)),
        len if len > MAX_TOPIC_LEN => Err(NetworkError::TooLong(what)),
        _ => Ok(()),
    }
}

/// Prefixes each input with its length (8 bytes, little endian), so that moving a character from
/// the topic to the secret changes the key.
fn derive_key(context: &str, topic: &str, secret: &str) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(context);
    for input in [topic, secret] {
        hasher.update(&(input.len() as u64).to_le_bytes());
        hasher.update(input.as_bytes());
    }
    *hasher.finalize().as_bytes()
}

#[cfg(test)]
mod tests {
    use iroh_base::SecretKey;

    use super::*;

    fn key(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    #[test]
    fn derivation_depends_on_topic_and_secret() {
        let a = Network::derive("topic", "secret").unwrap();
        for other in [("topic2", "secret"), ("topic", "secret2"), ("topics", "ecret")] {
            let b = Network::derive(other.0, other.1).unwrap();
            assert_ne!(a.gossip_topic, b.gossip_topic);
            assert_ne!(a.member_key, b.member_key);
            assert_ne!(a.rendezvous_secret, b.rendezvous_secret);
            assert_ne!(a.tag, b.tag);
        }
    }

    #[test]
    fn proof_is_bound_to_client_and_server() {
        let network = Network::derive("topic", "secret").unwrap();
        let (client, server, other) = (key(1), key(2), key(3));
        let proof = network.prove(&client, &server);
        assert!(network.admits(&client, &server, Some(&proof)));
        assert!(!network.admits(&server, &client, Some(&proof)));
        assert!(!network.admits(&other, &server, Some(&proof)));
        assert!(!network.admits(&client, &other, Some(&proof)));
        assert!(!network.admits(&client, &server, None));
    }

    #[test]
    fn history_precedes_the_removed_secrets_of_a_keyring() {
        let history = [1, 2, 3, 4].map(|n| NetworkTag([n; 16]));
        let of_keyring = Network { former: history[2..].into(), ..Network::public() };
        assert_eq!(of_keyring.formerly(history).former(), history);
    }

    #[test]
    fn public_network_needs_no_proof() {
        let network = Network::public();
        assert!(!network.is_private());
        assert!(network.admits(&key(1), &key(2), None));
    }

    #[test]
    fn debug_shows_no_key() {
        let network = Network::derive("topic", "hunter2").unwrap();
        assert_eq!(network.invitation().secret, "hunter2");
        let shown = format!("{network:?}");
        assert!(!shown.contains("hunter2") && !shown.contains("member_key"), "{shown}");
    }

    #[test]
    fn empty_or_oversized_input_is_rejected() {
        assert_eq!(Network::derive("", "s").unwrap_err(), NetworkError::Empty("topic"));
        let huge = "x".repeat(MAX_TOPIC_LEN + 1);
        let error = Network::derive("t", &huge).unwrap_err();
        assert_eq!(error, NetworkError::TooLong("topic secret"));
    }
}
