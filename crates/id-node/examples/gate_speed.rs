//! Measures announcements validated per second on one core, against signature verification alone.
//! `cargo xtask bench verify` runs it.
//!
//! The variants alternate per announcement, so that background load affects them equally. The
//! median round is reported.

use std::{
    hint::black_box,
    iter::once,
    time::{Duration, Instant},
};

use curve25519_dalek::{
    EdwardsPoint, Scalar,
    constants::ED25519_BASEPOINT_POINT,
    edwards::CompressedEdwardsY,
    traits::{IsIdentity, VartimeMultiscalarMul},
};
use ed25519_dalek::{Signature, VerifyingKey};
use id_node::membership::{Event, Membership, MembershipConfig, Now, OwnFacts};
use id_proto::{
    GossipMessage, Network, PeerAnnouncement, SignedAnnouncement, Statement,
    iroh_base::{PublicKey, SecretKey, TransportAddr},
};
use sha2::{Digest, Sha512};

/// Peers, each with two announcements. Fits within one introducer's share of the table.
const N_PEERS: u32 = 500;
/// Odd, so that there is a median.
const N_ROUNDS: usize = 11;
/// Signatures per batch. Origin: curve25519-dalek's multiscalar multiplication gains little beyond.
const BATCH: usize = 64;
/// Time between a peer's two announcements.
const INTERVAL: Duration = Duration::from_secs(30);
const START: Duration = Duration::from_secs(1_800_000_000);

/// One announcement from every peer, as gossip messages and as bare signatures.
struct Round {
    nth: u32,
    messages: Vec<Vec<u8>>,
    bare: Vec<Bare>,
}

/// A key, a signature and the signed message.
struct Bare {
    key: [u8; 32],
    signature: [u8; 64],
    message: Vec<u8>,
}

fn main() {
    let (first, second) = (Round::new(0), Round::new(1));
    let from = secret(u32::MAX).public();
    let mut rounds = Vec::new();
    for _ in 0..N_ROUNDS {
        let mut node = node(from);
        let newcomers = first.through_gate(&mut node, from);
        let news = second.through_gate(&mut node, from);
        let batch = second.in_batches();
        let n_believed = node.view().stats.believed;
        assert_eq!(n_believed, 2 * u64::from(N_PEERS), "something was refused");
        rounds.push([newcomers, news, batch]);
    }
    let rate = |time: Duration| f64::from(N_PEERS) / time.as_secs_f64();
    let rates = |way: usize| median(rounds.iter().map(|round| rate(round[way].this)));
    let ratio = |way: usize| median(rounds.iter().map(|round| round[way].ratio()));
    let report = serde_json::json!({
        "announcements": N_PEERS,
        "message_bytes": second.messages[0].len(),
        "rounds": N_ROUNDS,
        "per_second": {
            "newcomers": rates(0),
            "news": rates(1),
            "batch": rates(2),
            "strict": median(rounds.iter().flatten().map(|timings| rate(timings.strict))),
        },
        "ratio": { "newcomers": ratio(0), "news": ratio(1), "batch": ratio(2) },
    });
    println!("{report}");
}

/// The time of one variant, and of strict verification of the same announcements.
#[derive(Debug, Clone, Copy, Default)]
struct Timings {
    this: Duration,
    strict: Duration,
}

impl Timings {
    /// Times both, alternating the order, because the first finds the caches cold.
    fn take(&mut self, nth: usize, this: impl FnOnce(), strict: impl FnOnce()) {
        if nth.is_multiple_of(2) {
            self.this += timed(this);
            self.strict += timed(strict);
        } else {
            self.strict += timed(strict);
            self.this += timed(this);
        }
    }

    fn ratio(&self) -> f64 {
        self.strict.as_secs_f64() / self.this.as_secs_f64()
    }
}

impl Round {
    fn new(nth: u32) -> Self {
        let signed: Vec<_> = (0..N_PEERS).map(|peer| announcement(peer, nth)).collect();
        Self {
            nth,
            messages: signed.iter().map(GossipMessage::announce).collect(),
            bare: signed.iter().map(Bare::new).collect(),
        }
    }

    /// Times the whole path: decoding, validation, signature, table update and effects.
    fn through_gate(&self, node: &mut Membership, from: PublicKey) -> Timings {
        let mut timings = Timings::default();
        for (nth, (message, bare)) in self.messages.iter().zip(&self.bare).enumerate() {
            let deliver = || {
                let event = Event::Gossip { message, from };
                drop(black_box(node.handle(event, at(self.nth, nth as u32))));
            };
            timings.take(nth, deliver, || bare.verify());
        }
        timings
    }

    fn in_batches(&self) -> Timings {
        let mut timings = Timings::default();
        for (nth, batch) in self.bare.chunks(BATCH).enumerate() {
            timings.take(nth, || verify_batch(batch), || batch.iter().for_each(Bare::verify));
        }
        timings
    }
}

impl Bare {
    fn new(announcement: &SignedAnnouncement) -> Self {
        let (signature, body) = announcement.bytes().split_at(64);
        Self {
            key: *announcement.node_id.as_bytes(),
            signature: signature.try_into().expect("64 bytes"),
            message: [PeerAnnouncement::DOMAIN, body].concat(),
        }
    }

    fn verify(&self) {
        let key = VerifyingKey::from_bytes(&self.key).expect("a point");
        let is_good = key.verify_strict(&self.message, &Signature::from_bytes(&self.signature));
        is_good.expect("signed by its author");
    }

    fn k(&self) -> Scalar {
        let hash = Sha512::new().chain_update(&self.signature[..32]).chain_update(self.key);
        Scalar::from_bytes_mod_order_wide(&hash.chain_update(&self.message).finalize().into())
    }

    fn s(&self) -> Scalar {
        let bytes = self.signature[32..].try_into().expect("32 bytes");
        Option::from(Scalar::from_canonical_bytes(bytes)).expect("reduced")
    }
}

/// Computes ed25519-dalek's `verify_batch` (a random linear combination of the verification
/// equations) without enabling its feature, which would rebuild all dependents. Only for
/// comparison; docs/spec/protocol.md explains why nodes don't use it.
fn verify_batch(batch: &[Bare]) {
    let seed = batch.iter().fold(Sha512::new(), |hash, bare| hash.chain_update(bare.signature));
    let seed = seed.finalize();
    let zs: Vec<_> = (0..batch.len() as u64).map(|nth| coefficient(&seed, nth)).collect();
    let b = -batch.iter().zip(&zs).map(|(bare, z)| bare.s() * z).sum::<Scalar>();
    let ks = batch.iter().zip(&zs).map(|(bare, z)| bare.k() * z);
    let rs = batch.iter().map(|bare| CompressedEdwardsY::from_slice(&bare.signature[..32]));
    let keys = batch.iter().map(|bare| CompressedEdwardsY(bare.key));
    let points = rs.map(|r| r.expect("32 bytes")).chain(keys).map(|bytes| bytes.decompress());
    let sum = EdwardsPoint::optional_multiscalar_mul(
        once(b).chain(zs.iter().copied()).chain(ks),
        once(Some(ED25519_BASEPOINT_POINT)).chain(points),
    );
    assert!(sum.is_some_and(|sum| sum.is_identity()), "every signature is good");
}

fn coefficient(seed: &[u8], nth: u64) -> Scalar {
    let hash = Sha512::new().chain_update(seed).chain_update(nth.to_le_bytes()).finalize();
    Scalar::from(u128::from_le_bytes(hash[..16].try_into().expect("16 bytes")))
}

fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<_> = values.collect();
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn secret(n: u32) -> SecretKey {
    let mut bytes = [7; 32];
    bytes[..4].copy_from_slice(&n.to_le_bytes());
    SecretKey::from_bytes(&bytes)
}

/// Returns the time of a peer's `nth` announcement; peers are spread over the interval.
fn at(nth: u32, peer: u32) -> Now {
    let mono = INTERVAL * nth + INTERVAL / N_PEERS * peer;
    Now { mono, unix: START + mono }
}

/// Returns a peer's `nth` announcement, with a name, a relay and two addresses.
fn announcement(peer: u32, nth: u32) -> SignedAnnouncement {
    let (key, unix) = (secret(peer + 1), at(nth, peer).unix);
    let relay = "https://relay.example.org./".parse().expect("a URL");
    let ip = |addr: &str| TransportAddr::Ip(addr.parse().expect("an address"));
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: Some(format!("kestrel-{peer}")),
        blob_count: 300,
        timestamp_secs: unix.as_secs(),
        seq: unix.as_millis() as u64,
        network_tag: Network::public().tag(),
        interval_secs: INTERVAL.as_secs() as u32,
        addrs: vec![TransportAddr::Relay(relay), ip("1.1.1.1:4433"), ip("[2606:4700::1]:4433")],
        agent: "id-node/0.1.0".to_owned(),
    };
    SignedAnnouncement::sign(announcement, &key).expect("in bounds")
}

/// Returns a node with one neighbour and no verification dials, so that only validation is
/// measured.
fn node(neighbour: PublicKey) -> Membership {
    let config = MembershipConfig { verify_gap: None, ..MembershipConfig::new(&Network::public()) };
    let facts = OwnFacts { name: None, blob_count: 0, addrs: Vec::new() };
    let (mut node, _) = Membership::new(secret(0), config, facts, 0, at(0, 0));
    node.handle(Event::NeighbourUp(neighbour), at(0, 0));
    node
}

fn timed(work: impl FnOnce()) -> Duration {
    let start = Instant::now();
    work();
    start.elapsed()
}
