//! Checks the generated blocks of `docs/internals/protocol.md` and its examples against the registry, the
//! limits and the golden vectors. `UPDATE_DOCS=1 cargo test -p id-proto --all-features` rewrites
//! them.
#![cfg(feature = "service")]

mod published;
#[path = "signatures/vectors.rs"]
#[expect(dead_code, reason = "only the signature tests use the equations")]
mod signatures;
mod vectors;

use std::{
    collections::BTreeSet,
    fmt::Write as _,
    path::{Path, PathBuf},
};

use id_proto::{
    DEFAULT_SECRET, DEFAULT_TOPIC, ErrorCode, Leave, PeerAnnouncement, Statement, Suspicion,
    Ticket,
    iroh_base::SecretKey,
    limits,
    version::{META_ALPN, ProtocolVersion, REGISTRY},
};
use vectors::{NETWORKS, NetworkVector, Part, SMALL_ORDER, Vector, unhex};

/// Bytes on each line of an example.
const BYTES_PER_LINE: usize = 16;

/// The pages that contain generated blocks.
const PAGES: [&str; 2] = ["protocol.md", "protocol-examples.md"];

#[test]
fn generated_blocks_are_current() {
    for page in PAGES {
        let written = read(page);
        let expected = blocks().iter().fold(written.clone(), |text, block| block.put_into(&text));
        if std::env::var_os("UPDATE_DOCS").is_some() {
            std::fs::write(path(page), expected).expect("the page can be written");
        } else {
            assert!(
                written == expected,
                "docs/internals/{page} is out of date: run with UPDATE_DOCS=1"
            );
        }
    }
}

#[test]
fn published_vectors_are_current() {
    let expected = published::document();
    if std::env::var_os("UPDATE_DOCS").is_some() {
        std::fs::write(path("protocol.json"), expected)
            .expect("docs/internals/protocol.json can be written");
    } else {
        let is_current = read("protocol.json") == expected;
        assert!(is_current, "docs/internals/protocol.json is out of date: run with UPDATE_DOCS=1");
    }
}

#[test]
fn each_generated_block_appears_once() {
    let text = PAGES.map(read).concat();
    let begins = text.lines().filter_map(|l| l.strip_prefix("<!-- ")?.strip_suffix(":begin -->"));
    let mut marked = begins.collect::<Vec<_>>();
    marked.sort_unstable();
    let blocks = blocks();
    let generated = blocks.iter().map(|block| block.name.as_str()).collect::<BTreeSet<_>>();
    assert_eq!(marked, Vec::from_iter(generated));
}

/// Parses the examples' hex column as a reader would.
#[test]
fn example_hex_matches_vectors() {
    for vector in vectors::ALL {
        assert_eq!(read_example(vector.name), vector.bytes(), "{}", vector.name);
    }
}

fn read_example(name: &str) -> Vec<u8> {
    let examples = self::read("protocol-examples.md");
    let (_, rest) = examples.split_once(&format!("<!-- vector {name}:begin -->\n")).unwrap();
    let (_, rest) = rest.split_once("```text\n").unwrap();
    let (lines, _) = rest.split_once("```").unwrap();
    let read = |line: &str| {
        let word = line.split(' ').next().unwrap();
        match word.strip_prefix('{').and_then(|word| word.strip_suffix('}')) {
            Some(other) => read_example(other),
            None => unhex(word),
        }
    };
    lines.lines().flat_map(read).collect()
}

#[test]
fn spec_names_fixed_strings() {
    let doc = read("protocol.md");
    let kind = <Ticket as iroh_tickets::Ticket>::KIND;
    let alpn = std::str::from_utf8(META_ALPN).unwrap();
    let domains =
        [PeerAnnouncement::DOMAIN, Leave::DOMAIN, Suspicion::DOMAIN, id_proto::Retraction::DOMAIN]
            .map(|d| std::str::from_utf8(d).unwrap());
    for fixed in [DEFAULT_TOPIC, DEFAULT_SECRET, kind, alpn].into_iter().chain(domains) {
        assert!(doc.contains(&format!("`{fixed}`")), "{fixed}");
    }
}

#[test]
fn spec_names_keyring_domain() {
    let domain = "id-keyring-v1:";
    assert!(read("protocol.md").contains(&format!("`{domain}`")));
    let keyring = vectors::KEYRING.bytes();
    let (signature, body) = keyring.split_at(64);
    let signed = SecretKey::from_bytes(&[1; 32]).sign(&[domain.as_bytes(), body].concat());
    assert_eq!(signature, signed.to_bytes());
}

#[test]
fn spec_names_receipt_domain() {
    let domain = "id-receipt-v1:";
    assert!(read("protocol.md").contains(&format!("`{domain}`")));
    let receipt = vectors::RECEIPT.bytes();
    let (signature, body) = receipt.split_at(64);
    let signed =
        SecretKey::from_bytes(&[1; 32]).sign(&[domain.as_bytes(), &[7; 16], body].concat());
    assert_eq!(signature, signed.to_bytes());
}

#[test]
fn spec_names_roster_domains() {
    let doc = read("protocol.md");
    let roster = blake3::hash(&vectors::RECORD_FOUND.bytes());
    let sign = |seed, domain: &str, signed: &[u8]| {
        assert!(doc.contains(&format!("`{domain}`")), "{domain}");
        let message = [domain.as_bytes(), roster.as_bytes(), signed].concat();
        SecretKey::from_bytes(&[seed; 32]).sign(&message).to_bytes()
    };
    let join = vectors::RECORD_JOIN.bytes();
    let (signature, body) = join.split_at(64);
    assert_eq!(signature, sign(4, "id-roster-v1:", body));
    let voucher = sign(3, "id-voucher-v1:", &body[1..33]);
    assert!(body.ends_with(&[&voucher[..], &[0]].concat()));
}

/// `golden.rs` checks that the code derives these values.
#[test]
fn spec_names_derivation_contexts() {
    let doc = read("protocol.md");
    type Value = fn(&NetworkVector) -> &'static str;
    let derived: [(&str, Value); 4] = [
        ("id 2026-11-20 network v1 gossip topic", |network| network.gossip_topic),
        ("id 2026-11-20 network v1 member key", |network| network.member_key),
        ("id 2026-11-20 network v1 rendezvous secret", |network| network.rendezvous_secret),
        ("id 2026-11-20 network v1 tag", |network| network.network_tag),
    ];
    for (context, value) in derived {
        assert!(doc.contains(&format!("`{context}`")), "{context}");
        for network in NETWORKS {
            let key = blake3::derive_key(context, &network_input(network));
            assert!(key.starts_with(&unhex(value(network))), "{context}");
        }
    }
}

fn network_input(network: &NetworkVector) -> Vec<u8> {
    let inputs = [network.topic, network.secret];
    inputs.iter().flat_map(|s| [&(s.len() as u64).to_le_bytes(), s.as_bytes()].concat()).collect()
}

fn read(page: &str) -> String {
    std::fs::read_to_string(path(page)).expect("the page is there")
}

fn path(page: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/internals").join(page)
}

/// A generated block between two markers.
struct Block {
    name: String,
    content: String,
}

impl Block {
    fn new(name: impl Into<String>, content: String) -> Self {
        Self { name: name.into(), content }
    }

    fn text(name: impl Into<String>, content: &str) -> Self {
        Self::new(name, format!("```text\n{content}```\n"))
    }

    /// Returns the page with this block's content replaced, if it has the block.
    fn put_into(&self, page: &str) -> String {
        let (begin, end) =
            (format!("<!-- {}:begin -->\n", self.name), format!("<!-- {}:end -->", self.name));
        let Some((before, rest)) = page.split_once(&begin) else {
            return page.to_owned();
        };
        let (_, after) = rest.split_once(&end).expect("a block that begins ends");
        [before, &begin, &self.content, &end, after].concat()
    }
}

fn blocks() -> Vec<Block> {
    let mut blocks = vec![
        Block::new("registry", registry()),
        Block::new("limits", limits_table()),
        Block::new("errors", errors()),
        Block::new("versions", versions()),
        Block::text("small-order", &lines(SMALL_ORDER)),
        Block::text("keys", &keys()),
        Block::text(
            "networks",
            &NETWORKS.iter().map(|n| network(n)).collect::<Vec<_>>().join("\n"),
        ),
        Block::text("ticket-string", &lines([vectors::TICKET_STRING])),
        Block::text("ticket-invitation-string", &lines([vectors::TICKET_INVITATION_STRING])),
        Block::text("ticket-roster-string", &lines([vectors::TICKET_ROSTER_STRING])),
    ];
    let vectors = vectors::ALL.iter();
    blocks.extend(vectors.map(|v| Block::new(format!("vector {}", v.name), example(v))));
    blocks
}

fn registry() -> String {
    let mut table = "| Enum | Variants by number |\n|---|---|\n".to_owned();
    for wire_enum in REGISTRY {
        let variants = wire_enum.variants.iter().enumerate();
        let variants = variants.map(|(number, variant)| format!("{number} `{variant}`"));
        let variants = variants.collect::<Vec<_>>().join(", ");
        writeln!(table, "| `{}` | {variants} |", wire_enum.name).unwrap();
    }
    table
}

fn versions() -> String {
    let numbers = ProtocolVersion::ALL.iter().map(|version| version.number().to_string());
    format!("Versions of `id/meta/1` so far: {}.\n", numbers.collect::<Vec<_>>().join(", "))
}

fn errors() -> String {
    let mut table = "| Code | Name | Meaning |\n|---|---|---|\n".to_owned();
    for (code, meaning) in [
        (ErrorCode::Unsupported, "the server does not support the request or its version"),
        (ErrorCode::Malformed, "the request is invalid"),
        (ErrorCode::TooLarge, "the request is longer than `MAX_REQUEST_LEN`"),
        (ErrorCode::NotMember, "the network is private, and the proof is missing or wrong"),
        (
            ErrorCode::Busy,
            "the caller exceeded a rate limit, or the server is overloaded; retry later",
        ),
        (ErrorCode::Internal, "the server failed"),
        (ErrorCode::NotOperator, "the request is restricted to the server's operators"),
        (ErrorCode::NotWriter, "the request is restricted to the server's writers"),
        (ErrorCode::NotFound, "the name does not exist, or the blob has no name"),
        (ErrorCode::NameTaken, "the name refers to another blob, and `replace` is false"),
        (ErrorCode::NoBlob, "the server does not store the blob to be named"),
        (ErrorCode::Full, "the server has reached its limit of names or blobs"),
    ] {
        writeln!(table, "| {} | `{code:?}` | {meaning} |", code.number()).unwrap();
    }
    table
}

fn limits_table() -> String {
    let seconds = |duration: std::time::Duration| format!("{} s", duration.as_secs());
    let interval = limits::INTERVAL_SECS;
    let values = [
        ("MAX_SIGNED_LEN", limits::MAX_SIGNED_LEN.to_string()),
        ("MAX_GOSSIP_LEN", limits::MAX_GOSSIP_LEN.to_string()),
        ("MAX_NAME_LEN", limits::MAX_NAME_LEN.to_string()),
        ("MAX_AGENT_LEN", limits::MAX_AGENT_LEN.to_string()),
        ("MAX_TAG_KEY_LEN", limits::MAX_TAG_KEY_LEN.to_string()),
        ("MAX_TAG_VALUE_LEN", limits::MAX_TAG_VALUE_LEN.to_string()),
        ("MAX_TAGS_LEN", limits::MAX_TAGS_LEN.to_string()),
        ("MAX_TAGS", limits::MAX_TAGS.to_string()),
        ("MAX_TAG_SET_LEN", limits::MAX_TAG_SET_LEN.to_string()),
        ("MAX_INLINE_KEY_LEN", limits::MAX_INLINE_KEY_LEN.to_string()),
        ("MAX_INLINE_VALUE_LEN", limits::MAX_INLINE_VALUE_LEN.to_string()),
        ("MAX_INLINE_TAGS_LEN", limits::MAX_INLINE_TAGS_LEN.to_string()),
        ("MAX_INLINE_SUBSET_LEN", limits::MAX_INLINE_SUBSET_LEN.to_string()),
        ("MAX_REQUESTED_SETS", limits::MAX_REQUESTED_SETS.to_string()),
        ("MAX_TAGS_WAIT", seconds(limits::MAX_TAGS_WAIT)),
        ("MAX_RANGES", limits::MAX_RANGES.to_string()),
        ("MAX_FORMER_TAGS", limits::MAX_FORMER_TAGS.to_string()),
        ("MAX_ADDRS", limits::MAX_ADDRS.to_string()),
        ("MAX_ADDR_LEN", limits::MAX_ADDR_LEN.to_string()),
        ("INTERVAL_SECS", format!("{} to {}", interval.start(), interval.end())),
        ("DEFAULT_INTERVAL_SECS", limits::DEFAULT_INTERVAL_SECS.to_string()),
        ("DEFAULT_REMEMBER_GONE", seconds(limits::DEFAULT_REMEMBER_GONE)),
        ("DEFAULT_FAILURE_TIMEOUT", seconds(limits::DEFAULT_FAILURE_TIMEOUT)),
        ("FAILURE_TIMEOUTS", {
            let (shortest, longest) = limits::FAILURE_TIMEOUTS.into_inner();
            format!("{} to {}", seconds(shortest), seconds(longest))
        }),
        ("MAX_CLOCK_SKEW", seconds(limits::MAX_CLOCK_SKEW)),
        ("STALE_INTERVALS", limits::STALE_INTERVALS.to_string()),
        ("LEAVE_LIFETIME", seconds(limits::LEAVE_LIFETIME)),
        ("SUSPICION_LIFETIME", seconds(limits::SUSPICION_LIFETIME)),
        ("MAX_REQUEST_LEN", limits::MAX_REQUEST_LEN.to_string()),
        ("MAX_RESPONSE_LEN", limits::MAX_RESPONSE_LEN.to_string()),
        ("MAX_ENTRY_LEN", limits::MAX_ENTRY_LEN.to_string()),
        ("MAX_STATED_LEN", limits::MAX_STATED_LEN.to_string()),
        ("MAX_EXPLANATION_LEN", limits::MAX_EXPLANATION_LEN.to_string()),
        ("MAX_INTRODUCERS", limits::MAX_INTRODUCERS.to_string()),
        ("MAX_REASON_CODE_LEN", limits::MAX_REASON_CODE_LEN.to_string()),
        ("MAX_ERROR_LEN", limits::MAX_ERROR_LEN.to_string()),
        ("MAX_LIST_LEN", limits::MAX_LIST_LEN.to_string()),
        ("MAX_BLOB_NAME_LEN", limits::MAX_BLOB_NAME_LEN.to_string()),
        ("MAX_BLOB_ENTRY_LEN", limits::MAX_BLOB_ENTRY_LEN.to_string()),
        ("MAX_TICKET_PEERS", limits::MAX_TICKET_PEERS.to_string()),
        ("MAX_TICKET_LEN", limits::MAX_TICKET_LEN.to_string()),
        ("MAX_TOPIC_LEN", limits::MAX_TOPIC_LEN.to_string()),
        ("MAX_SECRETS", limits::MAX_SECRETS.to_string()),
        ("MAX_KEYRING_LEN", limits::MAX_KEYRING_LEN.to_string()),
        ("MAX_KEYRING_VERSION", limits::MAX_KEYRING_VERSION.to_string()),
        ("MAX_KEPT", limits::MAX_KEPT.to_string()),
        ("MAX_RECORD_LEN", limits::MAX_RECORD_LEN.to_string()),
        ("MAX_ROSTER_LEN", limits::MAX_ROSTER_LEN.to_string()),
        ("MAX_BUCKETS", limits::MAX_BUCKETS.to_string()),
        ("MAX_SYNC_KEYRINGS", limits::MAX_SYNC_KEYRINGS.to_string()),
    ];
    let described = described_limits();
    let names = |list: &[(&'static str, String)]| list.iter().map(|l| l.0).collect::<Vec<_>>();
    assert_eq!(names(&described), names(&values), "every limit has its value here, in order");
    let mut table = "| Limit | Value | What it bounds |\n|---|---|---|\n".to_owned();
    for ((name, what), (_, value)) in described.iter().zip(&values) {
        writeln!(table, "| `{name}` | {value} | {what} |").unwrap();
    }
    table
}

/// Returns the constants of `limits.rs`, each with its doc comment up to "Origin:".
fn described_limits() -> Vec<(&'static str, String)> {
    let mut limits = Vec::new();
    let mut doc = String::new();
    for line in include_str!("../src/limits.rs").lines() {
        if let Some(text) = line.strip_prefix("///") {
            doc.push_str(text);
        } else if let Some(constant) = line.strip_prefix("pub const ") {
            let (name, _) = constant.split_once(':').unwrap();
            let (what, _origin) = doc.split_once("Origin:").expect("every limit has an origin");
            limits.push((name, what.trim().to_owned()));
            doc.clear();
        } else {
            doc.clear();
        }
    }
    limits
}

fn keys() -> String {
    let line = |seed: u8| {
        let public = SecretKey::from_bytes(&[seed; 32]).public();
        format!("public key {seed}  {public}\n")
    };
    (1..=4).map(line).collect()
}

fn network(network: &NetworkVector) -> String {
    let NetworkVector { title, topic, secret, gossip_topic, member_key, .. } = network;
    let NetworkVector { rendezvous_secret, network_tag, proof, .. } = network;
    format!(
        "{title}\n\
         topic              {topic}\n\
         secret             {secret}\n\
         gossip_topic       {gossip_topic}\n\
         member_key         {member_key}\n\
         rendezvous_secret  {rendezvous_secret}\n\
         network_tag        {network_tag}\n\
         proof              {proof}\n"
    )
}

/// Formats an example: a title, then hex on the left and its meaning on the right.
fn example(vector: &Vector) -> String {
    let lines = vector.parts.iter().map(part).collect::<String>();
    format!("{}: `{}`\n\n```text\n{lines}```\n", vector.title, vector.name)
}

fn part(part: &Part) -> String {
    match part {
        Part::Variant(hex, wire_enum, variant) => field(hex, &format!("{wire_enum}::{variant}")),
        Part::Field(hex, meaning) => field(hex, meaning),
        Part::Whole(vector) => {
            field(&format!("{{{}}}", vector.name), "all the bytes of that example")
        }
    }
}

fn field(hex: &str, meaning: &str) -> String {
    const WIDTH: usize = 2 * BYTES_PER_LINE;
    let (first, rest) = hex.split_at(hex.len().min(WIDTH));
    let rest = rest.as_bytes().chunks(WIDTH).map(|line| std::str::from_utf8(line).unwrap());
    format!("{first:WIDTH$}  {meaning}\n{}", lines(rest))
}

fn lines<'a>(lines: impl IntoIterator<Item = &'a str>) -> String {
    lines.into_iter().map(|line| format!("{line}\n")).collect()
}
