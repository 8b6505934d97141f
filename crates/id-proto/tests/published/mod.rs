//! Generates `docs/internals/protocol.json`: test vectors for implementations in other languages.

use data_encoding::HEXLOWER;
use id_proto::{
    GossipMessage, MetaRequest, MetaResponse, PeerEntry, SignedKeyring, Ticket,
    UnverifiedAnnouncement, UnverifiedLeave, UnverifiedSuspicion,
    iroh_base::SecretKey,
    roster::{RosterChange, RosterId, RosterInvitation, SignedRecord},
};
use iroh_tickets::Ticket as _;
use serde_json::{Value, json};

use crate::{
    signatures,
    vectors::{self, NETWORKS, Vector},
};

/// A wire type, an example of it, and a check whether bytes decode and verify.
struct Kind {
    name: &'static str,
    example: &'static Vector,
    is_accepted: fn(&[u8]) -> bool,
}

const KINDS: [Kind; 12] = [
    Kind {
        name: "signed announcement",
        example: &vectors::ANNOUNCEMENT,
        is_accepted: |it| UnverifiedAnnouncement::decode(it).is_ok_and(|it| it.verify().is_ok()),
    },
    Kind {
        name: "signed leave",
        example: &vectors::LEAVE,
        is_accepted: |it| UnverifiedLeave::decode(it).is_ok_and(|it| it.verify().is_ok()),
    },
    Kind {
        name: "signed suspicion",
        example: &vectors::SUSPICION,
        is_accepted: |it| UnverifiedSuspicion::decode(it).is_ok_and(|it| it.verify().is_ok()),
    },
    Kind {
        name: "signed keyring",
        example: &vectors::KEYRING,
        is_accepted: |it| SignedKeyring::decode(it).is_ok(),
    },
    Kind {
        name: "GossipMessage",
        example: &vectors::GOSSIP_ANNOUNCE,
        is_accepted: |it| GossipMessage::decode(it).is_ok(),
    },
    Kind {
        name: "MetaRequest",
        example: &vectors::REQUEST_LIST_PEERS,
        is_accepted: |it| MetaRequest::decode(it).is_ok(),
    },
    Kind {
        name: "MetaResponse",
        example: &vectors::RESPONSE_PEERS,
        is_accepted: |it| MetaResponse::decode(it).is_ok(),
    },
    Kind {
        name: "PeerEntry",
        example: &vectors::ENTRY_OWN,
        is_accepted: |it| PeerEntry::decode(it).is_ok(),
    },
    Kind {
        name: "Ticket",
        example: &vectors::TICKET,
        is_accepted: |it| Ticket::decode_bytes(it).is_ok(),
    },
    Kind {
        name: "signed record of the roster of record-found",
        example: &vectors::RECORD_JOIN,
        is_accepted: |it| {
            let roster = RosterId(blake3::hash(&vectors::RECORD_FOUND.bytes()).into());
            SignedRecord::decode(roster, it).is_ok()
        },
    },
    Kind {
        name: "RosterChange",
        example: &vectors::CHANGE_INVITE,
        is_accepted: |it| RosterChange::decode(it).is_ok(),
    },
    Kind {
        name: "Ticket",
        example: &vectors::TICKET_ROSTER,
        is_accepted: |it| RosterInvitation::decode_bytes(it).is_ok(),
    },
];

/// Returns the contents of the file.
pub(crate) fn document() -> String {
    let keys = (1..=4).map(|seed| {
        let key = SecretKey::from_bytes(&[seed; 32]);
        json!({"secret": HEXLOWER.encode(&[seed; 32]), "public": key.public().to_string()})
    });
    let networks = NETWORKS.iter().map(|network| {
        json!({
            "topic": network.topic,
            "secret": network.secret,
            "gossip_topic": network.gossip_topic,
            "member_key": network.member_key,
            "rendezvous_secret": network.rendezvous_secret,
            "network_tag": network.network_tag,
            "proof_of_key_1_for_key_2": network.proof,
        })
    });
    let examples = vectors::ALL.iter().map(
        |vector| json!({"name": vector.name, "title": vector.title, "hex": hex(&vector.bytes())}),
    );
    let signatures = signatures::ALL.iter().map(|vector| {
        json!({
            "title": vector.name,
            "signed_announcement": hex(&vector.bytes()),
            "accept": vector.is_valid,
        })
    });
    let document = json!({
        "about": "Test vectors of docs/internals/protocol.md, written by crates/id-proto/tests/documented.rs.",
        "keys": keys.collect::<Value>(),
        "networks": networks.collect::<Value>(),
        "examples": examples.collect::<Value>(),
        "signatures": signatures.collect::<Value>(),
        "refuse": refused(),
    });
    serde_json::to_string_pretty(&document).expect("a document of texts is JSON") + "\n"
}

fn refused() -> Value {
    let mut all = Vec::new();
    for Kind { name, example, is_accepted } in &KINDS {
        let bytes = example.bytes();
        assert!(is_accepted(&bytes), "{name}");
        let mut refuse = |why: &str, bytes: Vec<u8>| {
            assert!(!is_accepted(&bytes), "{name}: {why}");
            all.push(json!({"as": name, "why": why, "hex": hex(&bytes)}));
        };
        refuse("the last byte is missing", bytes[..bytes.len() - 1].to_vec());
        refuse("a byte follows", [&bytes[..], &[0]].concat());
        refuse("nothing", Vec::new());
        if name.starts_with("signed") {
            let flipped = |at: usize| {
                let mut flipped = bytes.clone();
                flipped[at] ^= 1;
                flipped
            };
            refuse("a bit of the signature is wrong", flipped(0));
            refuse("a bit of what is signed is wrong", flipped(64 + 1 + 32 + 10));
            refuse("an unknown version", flipped(64));
        }
        if *name == "GossipMessage" {
            refuse("the variant's number isn't in its shortest encoding", {
                [&[bytes[0] | 0x80, 0], &bytes[1..]].concat()
            });
        }
    }
    all.into()
}

fn hex(bytes: &[u8]) -> String {
    HEXLOWER.encode(bytes)
}
