//! Pins the wire format in both directions: values encode to these bytes, which decode to these
//! values.
#![cfg(feature = "service")]

#[path = "golden/beacon.rs"]
mod beacon;
#[path = "golden/list_all.rs"]
mod list_all;
#[path = "golden/paths.rs"]
mod paths;
#[path = "golden/receipts.rs"]
mod receipts;
#[path = "golden/reconcile.rs"]
mod reconcile;
#[path = "golden/roster.rs"]
mod roster;
#[path = "golden/snapshot.rs"]
mod snapshot;
#[path = "golden/tags.rs"]
mod tags;
#[expect(dead_code, reason = "titles and meanings are for the document")]
mod vectors;
#[path = "golden/watch.rs"]
mod watch;

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    About, AuthenticateRequest, AuthorBudget, BlobHash, BlobKey, BlobName, BlobsPage,
    ChangeSecretsRequest, CopyRequest, DeleteRequest, Departed, DiscoverReport, DiscoverRequest,
    ErrorCode, Exclusion, ExplainRequest, Explanation, Extensions, FindRequest, ForgetRequest,
    GetRequest, GossipMessage, IfTaken, Introducer, IntroducersReport, IntroducersRequest,
    Invitation, Keyring, KeyringRequest, KeyringSecret, LastDial, LastRefusal, Leave,
    ListPeersRequest, ListRequest, Lost, MetaRequest, MetaResponse, NameChange, NamedBlob, Network,
    NextDial, PeerAnnouncement, PeerEntry, PeerState, PeersPage, PutRequest, RenameRequest,
    Retraction, SecretChange, SecretState, Signed, SignedAnnouncement, SignedKeyring, SignedLeave,
    SignedSuspicion, Source, StatedPeer, StatesRequest, StatusReport, StatusRequest, Suspicion,
    Tags, Ticket, UnverifiedAnnouncement, UnverifiedLeave, UnverifiedRetraction,
    UnverifiedSuspicion, WhoamiRequest, WhoamiResponse, Word,
    iroh_base::{EndpointAddr, PublicKey, SecretKey, TransportAddr},
    version::{META_ALPN, REGISTRY},
};
use iroh_tickets::Ticket as _;
use irpc::util::WriteVarintExt;
use vectors::{NetworkVector, Part, Vector, unhex};

/// A vector, with its encoder and a check of its decoding.
struct Case {
    vector: &'static Vector,
    write: fn() -> Vec<u8>,
    check_read: fn(&[u8]),
}

const CASES: &[Case] = &[
    Case {
        vector: &vectors::ANNOUNCEMENT,
        write: || announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *announcement());
            assert_eq!(read.bytes(), bytes);
        },
    },
    Case {
        vector: &vectors::BARE_ANNOUNCEMENT,
        write: || bare_announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *bare_announcement());
        },
    },
    Case {
        vector: &vectors::REFUTING_ANNOUNCEMENT,
        write: || refuting_announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *bare_announcement());
            assert!(read.refutes());
        },
    },
    Case {
        vector: &vectors::TAGGED_ANNOUNCEMENT,
        write: || tagged_announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *bare_announcement());
            assert_eq!(read.tags(), [("role", "db"), ("version", "1.2")]);
        },
    },
    Case {
        vector: &vectors::KEYRING_ANNOUNCEMENT,
        write: || keyring_announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *bare_announcement());
            assert_eq!(read.keyring(), Some(keyring().version));
        },
    },
    Case {
        vector: &vectors::TIMEOUT_ANNOUNCEMENT,
        write: || timeout_announcement().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedAnnouncement::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *bare_announcement());
            assert!(read.refutes() && read.failure_timeout() == Duration::from_secs(30));
        },
    },
    Case {
        vector: &vectors::LEAVE,
        write: || leave().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedLeave::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *leave());
        },
    },
    Case {
        vector: &vectors::SUSPICION,
        write: || suspicion().bytes().to_vec(),
        check_read: |bytes| {
            let read = UnverifiedSuspicion::decode(bytes).unwrap().verify().unwrap();
            assert_eq!(*read, *suspicion());
        },
    },
    Case {
        vector: &vectors::RETRACTION,
        write: || retraction().bytes().to_vec(),
        check_read: |bytes| {
            assert_eq!(UnverifiedRetraction::decode(bytes).unwrap().verify(), Ok(retraction()));
            assert!(UnverifiedSuspicion::decode(bytes).unwrap().verify().is_err());
        },
    },
    Case {
        vector: &vectors::GOSSIP_ANNOUNCE,
        write: || GossipMessage::announce(&announcement()),
        check_read: |bytes| match GossipMessage::decode(bytes).unwrap() {
            GossipMessage::Announce(read) => assert_eq!(read.verify().unwrap(), announcement()),
            other => panic!("{other:?}"),
        },
    },
    Case {
        vector: &vectors::GOSSIP_LEAVE,
        write: || GossipMessage::leave(&leave()),
        check_read: |bytes| match GossipMessage::decode(bytes).unwrap() {
            GossipMessage::Leave(read) => assert_eq!(read.verify().unwrap(), leave()),
            other => panic!("{other:?}"),
        },
    },
    Case {
        vector: &vectors::GOSSIP_SUSPECT,
        write: || GossipMessage::suspect(&suspicion()),
        check_read: |bytes| match GossipMessage::decode(bytes).unwrap() {
            GossipMessage::Suspect(read) => assert_eq!(read.verify().unwrap(), suspicion()),
            other => panic!("{other:?}"),
        },
    },
    Case {
        vector: &vectors::GOSSIP_RETRACT,
        write: || GossipMessage::retract(&retraction()),
        check_read: |bytes| match GossipMessage::decode(bytes).unwrap() {
            GossipMessage::Retract(read) => assert_eq!(read.verify().unwrap(), retraction()),
            other => panic!("{other:?}"),
        },
    },
    Case {
        vector: &vectors::REQUEST_WHOAMI,
        write: || request_whoami().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_whoami())),
    },
    Case {
        vector: &vectors::REQUEST_LIST_PEERS,
        write: || request_list_peers().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_list_peers())),
    },
    Case {
        vector: &vectors::REQUEST_STATUS,
        write: || request_status().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_status())),
    },
    Case {
        vector: &vectors::REQUEST_INTRODUCERS,
        write: || request_introducers().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_introducers())),
    },
    Case {
        vector: &vectors::REQUEST_EXPLAIN,
        write: || request_explain().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_explain()));
            let MetaRequest::Explain(request) = request_explain() else { unreachable!() };
            assert_eq!(request.node_id(), Ok(key(3)));
        },
    },
    Case {
        vector: &vectors::REQUEST_DISCOVER,
        write: || request_discover().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_discover()));
            let MetaRequest::Discover(request) = request_discover() else { unreachable!() };
            let items = request.items().collect::<Result<Vec<_>, _>>().unwrap();
            assert_eq!(items, [announcement().bytes(), bare_announcement().bytes()]);
        },
    },
    Case {
        vector: &vectors::REQUEST_PUT,
        write: || request_put().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_put()));
            let MetaRequest::Put(request) = request_put() else { unreachable!() };
            assert_eq!((request.name(), request.hash()), (Ok(name("notes/today")), empty_hash()));
            assert_eq!(request.if_taken(), IfTaken::Replace);
        },
    },
    Case {
        vector: &vectors::REQUEST_GET,
        write: || request_get().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_get()));
            let MetaRequest::Get(request) = request_get() else { unreachable!() };
            assert_eq!(request.key(), Ok(BlobKey::Name(name("notes/today"))));
        },
    },
    Case {
        vector: &vectors::REQUEST_GET_HASH,
        write: || request_get_hash().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_get_hash()));
            let MetaRequest::Get(request) = request_get_hash() else { unreachable!() };
            assert_eq!(request.key(), Ok(BlobKey::Hash(empty_hash())));
        },
    },
    Case {
        vector: &vectors::REQUEST_LIST,
        write: || request_list().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_list()));
            let MetaRequest::List(request) = request_list() else { unreachable!() };
            assert_eq!(request.after(), Ok(Some(name("notes"))));
        },
    },
    Case {
        vector: &vectors::REQUEST_DELETE,
        write: || request_delete().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_delete()));
            let MetaRequest::Delete(request) = request_delete() else { unreachable!() };
            assert_eq!(request.name(), Ok(name("notes/today")));
        },
    },
    Case {
        vector: &vectors::REQUEST_RENAME,
        write: || request_rename().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_rename()));
            let MetaRequest::Rename(request) = request_rename() else { unreachable!() };
            let names = (request.from().unwrap(), request.to().unwrap());
            assert_eq!(names, (name("notes/today"), name("notes/älter")));
            assert_eq!(request.if_taken(), IfTaken::Refuse);
        },
    },
    Case {
        vector: &vectors::REQUEST_COPY,
        write: || request_copy().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_copy()));
            let MetaRequest::Copy(request) = request_copy() else { unreachable!() };
            assert_eq!(request.from().unwrap(), name("notes/today"));
            assert_eq!(request.to().unwrap(), name("b"));
        },
    },
    Case {
        vector: &vectors::REQUEST_FIND,
        write: || request_find().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_find()));
            let MetaRequest::Find(request) = request_find() else { unreachable!() };
            assert_eq!(request.query(), Ok(name("today")));
        },
    },
    Case {
        vector: &vectors::REQUEST_STATES,
        write: || request_states().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_states())),
    },
    Case {
        vector: &vectors::REQUEST_FORGET,
        write: || request_forget().encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_forget()));
            let MetaRequest::Forget(request) = request_forget() else { unreachable!() };
            assert_eq!(request.node_id(), Ok(key(3)));
        },
    },
    Case {
        vector: &vectors::REQUEST_KEYRING,
        write: || request_keyring().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_keyring())),
    },
    Case {
        vector: &vectors::REQUEST_SECRETS_ADD,
        write: || request_change(add()).encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_change(add()))),
    },
    Case {
        vector: &vectors::REQUEST_SECRETS_USE,
        write: || request_change(SecretChange::Use).encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_change(SecretChange::Use)));
        },
    },
    Case {
        vector: &vectors::REQUEST_SECRETS_REMOVE,
        write: || request_change(SecretChange::Remove).encode(),
        check_read: |bytes| {
            assert_eq!(MetaRequest::decode(bytes), Ok(request_change(SecretChange::Remove)));
        },
    },
    Case {
        vector: &vectors::REQUEST_SECRETS_EXCLUDE,
        write: || request_change(SecretChange::Exclude(exclusion())).encode(),
        check_read: |bytes| {
            let exclude = SecretChange::Exclude(exclusion());
            assert_eq!(MetaRequest::decode(bytes), Ok(request_change(exclude)));
            assert_eq!(exclusion().excluded(), Ok([key(3)].into()));
        },
    },
    Case {
        vector: &vectors::STATED_PEER,
        write: || stated_peer().encode(),
        check_read: |bytes| {
            let read = StatedPeer::decode(bytes).unwrap().unwrap().verify().unwrap();
            assert_eq!(read.encode(), bytes);
            assert_eq!((read.state, read.gone_for), (PeerState::Lost, Duration::from_secs(60)));
        },
    },
    Case {
        vector: &vectors::KEYRING,
        write: || signed_keyring().bytes().to_vec(),
        check_read: |bytes| {
            let read = SignedKeyring::decode(bytes).unwrap();
            assert_eq!((&*read, read.bytes()), (&keyring(), bytes));
        },
    },
    Case {
        vector: &vectors::RESPONSE_KEYRING,
        write: || response_keyring().encode(),
        check_read: |bytes| {
            assert_eq!(MetaResponse::decode(bytes), Ok(response_keyring()));
            let MetaResponse::Peers(page) = response_keyring() else { unreachable!() };
            let items = page.items().collect::<Result<Vec<_>, _>>().unwrap();
            assert_eq!(items, [key(1).as_bytes(), signed_keyring().bytes()]);
        },
    },
    Case {
        vector: &vectors::REQUEST_AUTHENTICATE,
        write: || request_authenticate().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_authenticate())),
    },
    Case {
        vector: &vectors::RESPONSE_AUTHENTICATE,
        write: || response_authenticate().encode(),
        check_read: |bytes| assert_eq!(MetaResponse::decode(bytes), Ok(response_authenticate())),
    },
    Case {
        vector: &vectors::RESPONSE_ERROR,
        write: || response_error().encode(),
        check_read: |bytes| assert_eq!(MetaResponse::decode(bytes), Ok(response_error())),
    },
    Case {
        vector: &vectors::RESPONSE_WHOAMI,
        write: || response_whoami(Some(about())).encode(),
        check_read: |bytes| {
            assert_eq!(MetaResponse::decode(bytes), Ok(response_whoami(Some(about()))));
        },
    },
    Case {
        vector: &vectors::RESPONSE_WHOAMI_STRANGER,
        write: || response_whoami(None).encode(),
        check_read: |bytes| assert_eq!(MetaResponse::decode(bytes), Ok(response_whoami(None))),
    },
    Case {
        vector: &vectors::ABOUT,
        write: || about().encode().into_vec(),
        check_read: |bytes| {
            let read = About::decode(bytes).unwrap();
            // `Debug` shows every field but the signature.
            assert_eq!(
                format!("{read:?}").replace("Unverified(", "Signed("),
                format!("{:?}", about())
            );
            assert_eq!(read.announcement.verify().unwrap(), bare_announcement());
        },
    },
    Case {
        vector: &vectors::RESPONSE_PEERS,
        write: || response_peers().encode(),
        check_read: |bytes| {
            assert_eq!(MetaResponse::decode(bytes), Ok(response_peers()));
            let MetaResponse::Peers(page) = response_peers() else { unreachable!() };
            let items = page.items().collect::<Result<Vec<_>, _>>().unwrap();
            assert_eq!(items, [vectors::ENTRY_OWN.bytes(), vectors::ENTRY_GOSSIP.bytes()]);
        },
    },
    Case {
        vector: &vectors::RESPONSE_PEERS_EMPTY,
        write: || MetaResponse::Peers(PeersPage::default()).encode(),
        check_read: |bytes| {
            let empty = MetaResponse::Peers(PeersPage::default());
            assert_eq!(MetaResponse::decode(bytes), Ok(empty));
        },
    },
    Case {
        vector: &vectors::ENTRY_OWN,
        write: || entry_own().encode(),
        check_read: |bytes| check_entry(bytes, &entry_own()),
    },
    Case {
        vector: &vectors::ENTRY_GOSSIP,
        write: || entry_gossip().encode(),
        check_read: |bytes| check_entry(bytes, &entry_gossip()),
    },
    Case {
        vector: &vectors::ENTRY_TOLD,
        write: || entry_told().encode(),
        check_read: |bytes| check_entry(bytes, &entry_told()),
    },
    Case {
        vector: &vectors::RESPONSE_STATUS,
        write: || MetaResponse::Status(status().encode()).encode(),
        check_read: |bytes| {
            assert_eq!(MetaResponse::decode(bytes), Ok(MetaResponse::Status(status().encode())));
        },
    },
    Case {
        vector: &vectors::STATUS,
        write: || status().encode().into_vec(),
        check_read: |bytes| assert_eq!(StatusReport::decode(bytes), Ok(status())),
    },
    Case {
        vector: &vectors::RESPONSE_INTRODUCERS,
        write: || MetaResponse::Introducers(introducers().encode()).encode(),
        check_read: |bytes| {
            let response = MetaResponse::Introducers(introducers().encode());
            assert_eq!(MetaResponse::decode(bytes), Ok(response));
        },
    },
    Case {
        vector: &vectors::INTRODUCERS,
        write: || introducers().encode().into_vec(),
        check_read: |bytes| assert_eq!(IntroducersReport::decode(bytes), Ok(introducers())),
    },
    Case {
        // It occurs only inside other types.
        vector: &vectors::INTRODUCER,
        write: || introducers().encode().split_off(6),
        check_read: |bytes| {
            let report = [&[0, 0, 0, 1, bytes.len() as u8], bytes].concat();
            let read = IntroducersReport::decode(&report).unwrap();
            assert_eq!(read.introducers, [introducer()]);
        },
    },
    Case {
        vector: &vectors::RESPONSE_EXPLANATION,
        write: || MetaResponse::Explanation(explanation_gone().encode()).encode(),
        check_read: |bytes| {
            let response = MetaResponse::Explanation(explanation_gone().encode());
            assert_eq!(MetaResponse::decode(bytes), Ok(response));
        },
    },
    Case {
        vector: &vectors::EXPLANATION,
        write: || explanation().encode().into_vec(),
        check_read: |bytes| check_explanation(bytes, &explanation()),
    },
    Case {
        vector: &vectors::EXPLANATION_GONE,
        write: || explanation_gone().encode().into_vec(),
        check_read: |bytes| check_explanation(bytes, &explanation_gone()),
    },
    Case {
        vector: &vectors::RESPONSE_DISCOVERED,
        write: || MetaResponse::Discovered(discover_report().encode()).encode(),
        check_read: |bytes| {
            let response = MetaResponse::Discovered(discover_report().encode());
            assert_eq!(MetaResponse::decode(bytes), Ok(response));
        },
    },
    Case {
        vector: &vectors::DISCOVER_REPORT,
        write: || discover_report().encode().into_vec(),
        check_read: |bytes| {
            assert_eq!(DiscoverReport::decode(bytes), Ok(discover_report()));
            assert_eq!(discover_report().total(), Some(341));
        },
    },
    Case {
        vector: &vectors::RESPONSE_BLOBS,
        write: || response_blobs().encode(),
        check_read: |bytes| {
            assert_eq!(MetaResponse::decode(bytes), Ok(response_blobs()));
            let MetaResponse::Blobs(page) = response_blobs() else { unreachable!() };
            let items = page.items().collect::<Result<Vec<_>, _>>().unwrap();
            assert_eq!(items, [vectors::NAMED_BLOB.bytes(), vectors::NAMED_BLOB_LARGE.bytes()]);
        },
    },
    Case {
        vector: &vectors::NAMED_BLOB,
        write: || named_blob().encode().into_vec(),
        check_read: |bytes| assert_eq!(NamedBlob::decode(bytes), Ok(named_blob())),
    },
    Case {
        vector: &vectors::NAMED_BLOB_LARGE,
        write: || named_blob_large().encode().into_vec(),
        check_read: |bytes| assert_eq!(NamedBlob::decode(bytes), Ok(named_blob_large())),
    },
    Case {
        vector: &vectors::RESPONSE_BLOB,
        write: || MetaResponse::Blob(named_blob().encode()).encode(),
        check_read: |bytes| {
            let response = MetaResponse::Blob(named_blob().encode());
            assert_eq!(MetaResponse::decode(bytes), Ok(response));
        },
    },
    Case {
        vector: &vectors::RESPONSE_CHANGED,
        write: || MetaResponse::Changed(name_change().encode()).encode(),
        check_read: |bytes| {
            let response = MetaResponse::Changed(name_change().encode());
            assert_eq!(MetaResponse::decode(bytes), Ok(response));
        },
    },
    Case {
        vector: &vectors::NAME_CHANGE,
        write: || name_change().encode().into_vec(),
        check_read: |bytes| assert_eq!(NameChange::decode(bytes), Ok(name_change())),
    },
    Case {
        vector: &vectors::NAME_CHANGE_REPLACED,
        write: || name_change_replaced().encode().into_vec(),
        check_read: |bytes| assert_eq!(NameChange::decode(bytes), Ok(name_change_replaced())),
    },
    Case {
        vector: &vectors::FRAMED_REQUEST,
        write: || framed(&[request_list_peers()]),
        check_read: |bytes| assert_eq!(unframed(bytes), [request_list_peers().encode()]),
    },
    Case {
        vector: &vectors::FRAMED_RESPONSES,
        write: || framed(&[response_peers(), MetaResponse::Peers(PeersPage::default())]),
        check_read: |bytes| {
            let empty = MetaResponse::Peers(PeersPage::default());
            assert_eq!(unframed(bytes), [response_peers().encode(), empty.encode()]);
        },
    },
    Case {
        vector: &vectors::TICKET,
        write: || ticket().encode_bytes(),
        check_read: |bytes| assert_eq!(Ticket::decode_bytes(bytes).unwrap(), ticket()),
    },
    Case {
        vector: &vectors::TICKET_INVITATION,
        write: || invitation().encode_bytes(),
        check_read: |bytes| assert_eq!(Ticket::decode_bytes(bytes).unwrap(), invitation()),
    },
];

fn cases() -> impl Iterator<Item = &'static Case> {
    [
        CASES,
        roster::CASES,
        tags::CASES,
        reconcile::CASES,
        paths::CASES,
        list_all::CASES,
        snapshot::CASES,
        beacon::CASES,
        watch::CASES,
        receipts::CASES,
    ]
    .into_iter()
    .flatten()
}

#[test]
fn values_encode_to_vectors() {
    for case in cases() {
        let written = data_encoding::HEXLOWER.encode(&(case.write)());
        let golden = data_encoding::HEXLOWER.encode(&case.vector.bytes());
        assert_eq!(written, golden, "{}", case.vector.name);
    }
}

#[test]
fn vectors_decode_to_values() {
    for case in cases() {
        (case.check_read)(&case.vector.bytes());
    }
}

#[test]
fn every_vector_has_a_case() {
    let cases = cases().map(|case| case.vector.name).collect::<Vec<_>>();
    let vectors = vectors::ALL.iter().map(|vector| vector.name).collect::<Vec<_>>();
    assert_eq!(cases, vectors);
}

#[test]
fn every_registry_variant_has_a_case() {
    let registered = REGISTRY.iter().flat_map(|wire_enum| {
        let numbered = wire_enum.variants.iter().zip(0u32..);
        numbered.map(|(variant, number)| (wire_enum.name, *variant, varint(number)))
    });
    let parts = cases().flat_map(|case| case.vector.parts);
    let pinned = parts.filter_map(|part| match part {
        Part::Variant(hex, wire_enum, variant) => Some((*wire_enum, *variant, unhex(hex))),
        Part::Field(..) | Part::Whole(_) => None,
    });
    assert_eq!(registered.collect::<BTreeSet<_>>(), pinned.collect::<BTreeSet<_>>());
}

/// Returns the vectors of one wire enum, each with its variant's name and number.
fn vectors_of(wire_enum: &str) -> impl Iterator<Item = (&'static str, u32, Vec<u8>)> {
    vectors::ALL.iter().filter_map(move |vector| match vector.parts[0] {
        Part::Variant(hex, name, variant) if name == wire_enum => {
            Some((variant, unhex(hex)[0].into(), vector.bytes()))
        }
        _ => None,
    })
}

#[test]
fn every_request_number_round_trips() {
    let mut numbers = BTreeSet::new();
    for (variant, number, bytes) in vectors_of("MetaRequest") {
        let request = MetaRequest::decode(&bytes).unwrap();
        assert!(format!("{request:?}").starts_with(&format!("{variant}(")), "{variant}");
        assert_eq!(request.encode(), bytes, "{variant}");
        numbers.insert(number);
    }
    assert!(numbers.into_iter().eq(0..31));
}

#[test]
fn every_response_number_round_trips() {
    let mut numbers = BTreeSet::new();
    for (variant, number, bytes) in vectors_of("MetaResponse") {
        let response = MetaResponse::decode(&bytes).unwrap();
        assert!(format!("{response:?}").starts_with(&format!("{variant}(")), "{variant}");
        assert_eq!(response.encode(), bytes, "{variant}");
        numbers.insert(number);
    }
    assert!(numbers.into_iter().eq(0..10));
}

#[test]
fn ticket_strings_are_stable() {
    for (ticket, string) in
        [(ticket(), vectors::TICKET_STRING), (invitation(), vectors::TICKET_INVITATION_STRING)]
    {
        assert_eq!(ticket.to_string(), string);
        assert_eq!(string.parse(), Ok(ticket));
    }
}

#[test]
fn error_codes_are_stable() {
    let codes = [
        (ErrorCode::Unsupported, 1),
        (ErrorCode::Malformed, 2),
        (ErrorCode::TooLarge, 3),
        (ErrorCode::NotMember, 4),
        (ErrorCode::Busy, 5),
        (ErrorCode::Internal, 6),
        (ErrorCode::NotOperator, 7),
        (ErrorCode::NotWriter, 8),
        (ErrorCode::NotFound, 9),
        (ErrorCode::NameTaken, 10),
        (ErrorCode::NoBlob, 11),
        (ErrorCode::Full, 12),
        (ErrorCode::Other(13), 13),
        (ErrorCode::Other(u16::MAX), u16::MAX),
    ];
    for (code, number) in codes {
        assert_eq!(code.number(), number);
        assert_eq!(ErrorCode::from(number), code);
    }
}

#[test]
fn network_derivation_is_stable() {
    for golden in vectors::NETWORKS {
        let network = Network::derive(golden.topic, golden.secret).unwrap();
        assert_eq!(network.gossip_topic().to_vec(), unhex(golden.gossip_topic));
        assert_eq!(network.rendezvous_secret().to_vec(), unhex(golden.rendezvous_secret));
        assert_eq!(network.tag().0.to_vec(), unhex(golden.network_tag));
        assert_eq!(network.tag().to_string(), golden.network_tag);
        assert_eq!(network.prove(&key(1), &key(2)).to_vec(), unhex(golden.proof));
        assert_eq!(proof_by_hand(golden).to_vec(), unhex(golden.proof));
    }
}

#[test]
fn public_network_uses_default_names() {
    assert_eq!(Network::public().tag().to_string(), vectors::PUBLIC_NETWORK.network_tag);
    assert!(!Network::public().is_private());
    assert!(private_network().is_private());
}

/// Recomputes the proof from the member key, which the API does not expose.
fn proof_by_hand(golden: &NetworkVector) -> [u8; 32] {
    let member_key = unhex(golden.member_key).try_into().unwrap();
    let input = [key(1).as_bytes(), key(2).as_bytes(), META_ALPN].concat();
    *blake3::keyed_hash(&member_key, &input).as_bytes()
}

fn secret(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn key(seed: u8) -> PublicKey {
    secret(seed).public()
}

fn private_network() -> Network {
    let golden = &vectors::PRIVATE_NETWORK;
    Network::derive(golden.topic, golden.secret).unwrap()
}

fn ip(addr: &str) -> TransportAddr {
    TransportAddr::Ip(addr.parse().unwrap())
}

fn relay() -> TransportAddr {
    TransportAddr::Relay("https://relay.example.org/".parse().unwrap())
}

fn announcement() -> SignedAnnouncement {
    let announcement = PeerAnnouncement {
        node_id: key(1),
        name: Some("kestrel".to_owned()),
        blob_count: 300,
        timestamp_secs: 1_763_632_800,
        seq: 1_763_632_800_123,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: vec![relay(), ip("192.0.2.1:4433"), ip("[2001:db8::1]:4433")],
        agent: "id-node/0.1.0".to_owned(),
    };
    Signed::sign(announcement, &secret(1)).unwrap()
}

fn bare_announcement() -> SignedAnnouncement {
    let announcement = PeerAnnouncement {
        node_id: key(2),
        name: None,
        blob_count: 0,
        timestamp_secs: 1_763_632_805,
        seq: 1_763_632_805_000,
        network_tag: Network::public().tag(),
        interval_secs: 86_400,
        addrs: Vec::new(),
        agent: String::new(),
    };
    Signed::sign(announcement, &secret(2)).unwrap()
}

fn leave() -> SignedLeave {
    let leave = Leave {
        node_id: key(1),
        timestamp_secs: 1_763_632_860,
        seq: 1_763_632_860_000,
        network_tag: Network::public().tag(),
    };
    Signed::sign(leave, &secret(1)).unwrap()
}

fn refuting_announcement() -> SignedAnnouncement {
    let announcement = bare_announcement().statement().clone();
    SignedAnnouncement::sign_with(announcement, Extensions::new(&Tags::default()), &secret(2))
        .unwrap()
}

fn tagged_announcement() -> SignedAnnouncement {
    let announcement = bare_announcement().statement().clone();
    let tags = Tags::new([("role", "db"), ("version", "1.2")]).unwrap();
    SignedAnnouncement::sign_with(announcement, Extensions::new(&tags), &secret(2)).unwrap()
}

fn timeout_announcement() -> SignedAnnouncement {
    let (announcement, timeout) =
        (bare_announcement().statement().clone(), Duration::from_secs(30));
    let no_tags = Tags::default();
    let extensions = Extensions { failure_timeout: timeout, ..Extensions::new(&no_tags) };
    SignedAnnouncement::sign_with(announcement, extensions, &secret(2)).unwrap()
}

fn keyring_announcement() -> SignedAnnouncement {
    let announcement = bare_announcement().statement().clone();
    let version = Some(keyring().version);
    let no_tags = Tags::default();
    let extensions = Extensions { keyring: version, ..Extensions::new(&no_tags) };
    SignedAnnouncement::sign_with(announcement, extensions, &secret(2)).unwrap()
}

fn retraction() -> Signed<Retraction> {
    let fields = Suspicion { seq: suspicion().seq + 1, ..suspicion().statement().clone() };
    Signed::sign(Retraction(fields), &secret(1)).unwrap()
}

fn suspicion() -> SignedSuspicion {
    let suspicion = Suspicion {
        node_id: key(1),
        timestamp_secs: 1_763_632_860,
        seq: 1_763_632_860_000,
        network_tag: Network::public().tag(),
        suspect: key(2),
        suspect_seq: 1_763_632_800_123,
    };
    Signed::sign(suspicion, &secret(1)).unwrap()
}

fn proof() -> [u8; 32] {
    private_network().prove(&key(1), &key(2))
}

fn request_whoami() -> MetaRequest {
    MetaRequest::Whoami(WhoamiRequest { proof: None })
}

fn request_list_peers() -> MetaRequest {
    MetaRequest::ListPeers(ListPeersRequest { proof: Some(proof()), max_entries: 1000 })
}

fn request_status() -> MetaRequest {
    MetaRequest::Status(StatusRequest { proof: Some(proof()) })
}

fn request_introducers() -> MetaRequest {
    MetaRequest::Introducers(IntroducersRequest { proof: None })
}

fn request_states() -> MetaRequest {
    MetaRequest::States(StatesRequest { proof: None, max_entries: 1000 })
}

fn request_forget() -> MetaRequest {
    let MetaRequest::Explain(ExplainRequest { proof, .. }) = request_explain() else {
        unreachable!()
    };
    MetaRequest::Forget(ForgetRequest::new(proof, &key(3)))
}

fn request_authenticate() -> MetaRequest {
    MetaRequest::Authenticate(AuthenticateRequest { proof: Some(proof()) })
}

fn response_authenticate() -> MetaResponse {
    let mut page = PeersPage::default();
    assert!(page.push(&proof()));
    MetaResponse::Peers(page)
}

fn request_keyring() -> MetaRequest {
    MetaRequest::Keyring(KeyringRequest { proof: Some(proof()), version: 0 })
}

fn request_change(change: SecretChange) -> MetaRequest {
    MetaRequest::ChangeSecrets(ChangeSecretsRequest { proof: Some(proof()), change })
}

fn add() -> SecretChange {
    SecretChange::Add(Some("plum tree".to_owned()))
}

fn exclusion() -> Exclusion {
    Exclusion::new(&[key(3)].into(), &[key(1), key(2)].into())
}

fn keyring() -> Keyring {
    let secrets = [
        ("apple tree", SecretState::Removed),
        (vectors::PRIVATE_NETWORK.secret, SecretState::Used),
        ("plum tree", SecretState::Accepted),
    ];
    Keyring {
        operator: key(1),
        version: 1_763_632_860_000,
        topic: vectors::PRIVATE_NETWORK.topic.to_owned(),
        secrets: secrets
            .map(|(secret, state)| KeyringSecret { secret: secret.to_owned(), state })
            .into(),
        excluded: [key(3)].into(),
        members: [key(1), key(2)].into(),
        n_stolen: 1,
    }
}

fn signed_keyring() -> SignedKeyring {
    SignedKeyring::sign(keyring(), &secret(1)).unwrap()
}

fn response_keyring() -> MetaResponse {
    let mut page = PeersPage::default();
    assert!(page.push(key(1).as_bytes()) && page.push(signed_keyring().bytes()));
    MetaResponse::Peers(page)
}

fn stated_peer() -> StatedPeer<SignedAnnouncement> {
    StatedPeer { entry: entry_gossip(), state: PeerState::Lost, gone_for: Duration::from_secs(60) }
}

fn request_explain() -> MetaRequest {
    MetaRequest::Explain(ExplainRequest::new(Some(proof()), &key(3)))
}

fn request_discover() -> MetaRequest {
    let mut request = DiscoverRequest::new(Some(proof()));
    assert!(request.push(&announcement()) && request.push(&bare_announcement()));
    MetaRequest::Discover(request)
}

fn response_error() -> MetaResponse {
    MetaResponse::error(ErrorCode::Unsupported, "unknown request 7")
}

fn response_whoami(about: Option<About<SignedAnnouncement>>) -> MetaResponse {
    let about = about.map(|about| about.encode());
    MetaResponse::Whoami(WhoamiResponse { protocol_versions: vec![1], about })
}

fn response_peers() -> MetaResponse {
    let mut page = PeersPage::default();
    page.more = true;
    assert!(page.push(&entry_own().encode()) && page.push(&entry_gossip().encode()));
    MetaResponse::Peers(page)
}

fn about() -> About<SignedAnnouncement> {
    About {
        node_id: key(2),
        agent: "id-node/0.1.0".to_owned(),
        network_tag: Network::public().tag(),
        features: vec!["gossip".to_owned(), "dht".to_owned()],
        table_size: 41,
        announcement: bare_announcement(),
    }
}

fn entry_own() -> PeerEntry<SignedAnnouncement> {
    PeerEntry {
        announcement: bare_announcement(),
        age: Duration::ZERO,
        source: Source::Own,
        verified_age: None,
    }
}

fn entry_gossip() -> PeerEntry<SignedAnnouncement> {
    PeerEntry {
        announcement: announcement(),
        age: Duration::from_millis(1500),
        source: Source::Gossip,
        verified_age: Some(Duration::from_secs(60)),
    }
}

fn entry_told() -> PeerEntry<SignedAnnouncement> {
    PeerEntry {
        announcement: announcement(),
        age: Duration::from_secs(90),
        source: Source::Told(key(3)),
        verified_age: None,
    }
}

/// `Debug` shows every field of an entry but the signature, and that is checked by `verify`.
fn check_entry(bytes: &[u8], expected: &PeerEntry<SignedAnnouncement>) {
    let read = PeerEntry::decode(bytes).unwrap().verify().unwrap();
    assert_eq!(format!("{read:?}"), format!("{expected:?}"));
}

fn status() -> StatusReport {
    StatusReport {
        uptime_secs: 3600,
        table_size: 41,
        neighbours: vec![key(3)],
        isolated: false,
        channels: vec![("dht".to_owned(), "off".to_owned())],
        counters: vec![("believed".to_owned(), 500)],
    }
}

fn introducer() -> Introducer {
    Introducer {
        node_id: key(3),
        is_neighbour: true,
        n_entries: 300,
        n_unverified: 41,
        quota: 4096,
        room: 4055,
        squeeze: 64,
        dials: 16,
    }
}

fn introducers() -> IntroducersReport {
    IntroducersReport { table_size: 341, n_introducers: 2, introducers: vec![introducer()] }
}

fn explanation() -> Explanation<SignedAnnouncement> {
    Explanation {
        node_id: key(1),
        is_listed: true,
        entry: Some(entry_gossip()),
        is_neighbour: true,
        is_configured: false,
        introducer: Some(introducer()),
        author_budget: Some(AuthorBudget { left: 2, next_in: Duration::ZERO }),
        last_dial: Some(LastDial { age: Duration::from_secs(60), end: word("answered") }),
        next_dial: Some(NextDial { after: Duration::from_millis(118_500), why: word("silent") }),
        last_refusal: Some(LastRefusal {
            age: Duration::from_secs(5),
            reason: word("refused_not_newer"),
            by: Some(key(3)),
        }),
        departed: None,
        lost: None,
    }
}

fn explanation_gone() -> Explanation<SignedAnnouncement> {
    Explanation {
        node_id: key(2),
        is_listed: false,
        entry: None,
        is_neighbour: false,
        is_configured: true,
        introducer: None,
        author_budget: Some(AuthorBudget { left: 0, next_in: Duration::from_secs(4) }),
        last_dial: None,
        next_dial: None,
        last_refusal: Some(LastRefusal {
            age: Duration::from_millis(900),
            reason: word("refused_departed"),
            by: None,
        }),
        departed: Some(Departed {
            age: Duration::from_secs(10),
            reason: word("left"),
            seq: 1_763_632_805_000,
            forgotten_in: Duration::from_secs(710),
        }),
        lost: Some(Lost { age: Duration::from_secs(12), given_up_in: Duration::from_secs(3588) }),
    }
}

/// `Debug` shows every field of an explanation but the signature, and that is checked by `verify`.
fn check_explanation(bytes: &[u8], expected: &Explanation<SignedAnnouncement>) {
    let read = Explanation::decode(bytes).unwrap().verify().unwrap();
    assert_eq!(format!("{read:?}"), format!("{expected:?}"));
}

fn discover_report() -> DiscoverReport {
    DiscoverReport {
        n_new: 12,
        n_newer: 300,
        n_known: 27,
        refused: vec![(word("refused_expired"), 2)],
    }
}

fn name(text: &str) -> BlobName {
    text.parse().unwrap()
}

fn empty_hash() -> BlobHash {
    BlobHash(*blake3::hash(b"").as_bytes())
}

fn request_put() -> MetaRequest {
    let (name, hash) = (name("notes/today"), empty_hash());
    MetaRequest::Put(PutRequest::new(Some(proof()), &name, hash, IfTaken::Replace))
}

fn request_get() -> MetaRequest {
    MetaRequest::Get(GetRequest::new(None, &BlobKey::Name(name("notes/today"))))
}

fn request_get_hash() -> MetaRequest {
    MetaRequest::Get(GetRequest::new(None, &BlobKey::Hash(empty_hash())))
}

fn request_list() -> MetaRequest {
    MetaRequest::List(ListRequest::new(Some(proof()), Some(&name("notes")), 1000))
}

fn request_delete() -> MetaRequest {
    MetaRequest::Delete(DeleteRequest::new(None, &name("notes/today")))
}

fn request_rename() -> MetaRequest {
    let (from, to) = (name("notes/today"), name("notes/älter"));
    MetaRequest::Rename(RenameRequest::new(None, &from, &to, IfTaken::Refuse))
}

fn request_copy() -> MetaRequest {
    let (from, to) = (name("notes/today"), name("b"));
    MetaRequest::Copy(CopyRequest::new(None, &from, &to, IfTaken::Replace))
}

fn request_find() -> MetaRequest {
    MetaRequest::Find(FindRequest::new(None, &name("today"), 20))
}

fn named_blob() -> NamedBlob {
    NamedBlob { name: name("notes/today"), hash: empty_hash(), size: 0 }
}

fn named_blob_large() -> NamedBlob {
    NamedBlob { name: name("notes/älter"), hash: BlobHash([7; 32]), size: 1 << 30 }
}

fn response_blobs() -> MetaResponse {
    let mut page = BlobsPage::default();
    page.more = true;
    assert!(page.push(&named_blob().encode()) && page.push(&named_blob_large().encode()));
    MetaResponse::Blobs(page)
}

fn name_change() -> NameChange {
    NameChange { hash: empty_hash(), size: 0, n_names: 1, replaced: None }
}

fn name_change_replaced() -> NameChange {
    let replaced = Some(empty_hash());
    NameChange { hash: BlobHash([7; 32]), size: 1 << 30, n_names: 300, replaced }
}

fn word(text: &str) -> Word {
    Word::new(text).unwrap()
}

fn ticket() -> Ticket {
    let first = EndpointAddr::from_parts(key(1), [relay(), ip("192.0.2.1:4433")]);
    Ticket {
        network_tag: Network::public().tag(),
        peers: vec![first, EndpointAddr::new(key(2))],
        invitation: None,
    }
}

fn invitation() -> Ticket {
    let golden = &vectors::PRIVATE_NETWORK;
    Ticket {
        network_tag: private_network().tag(),
        peers: vec![EndpointAddr::from_parts(key(1), [ip("192.0.2.1:4433")])],
        invitation: Some(Invitation {
            topic: golden.topic.to_owned(),
            secret: golden.secret.to_owned(),
        }),
    }
}

/// Frames messages as irpc does, each with a length prefix.
fn framed<T: serde::Serialize>(messages: &[T]) -> Vec<u8> {
    let mut bytes = Vec::new();
    for message in messages {
        bytes.write_length_prefixed(message).unwrap();
    }
    bytes
}

fn unframed(mut bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut messages = Vec::new();
    while !bytes.is_empty() {
        let (message, rest) = postcard::take_from_bytes::<&serde_bytes::Bytes>(bytes).unwrap();
        messages.push(message.to_vec());
        bytes = rest;
    }
    messages
}

fn varint(number: u32) -> Vec<u8> {
    postcard::to_stdvec(&number).unwrap()
}
