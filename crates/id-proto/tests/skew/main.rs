//! Version skew between today's wire types, a frozen copy of the last release's, and a
//! hypothetical next release's.
//!
//! **New reads old**: every later release decodes all released encodings with the same meaning.
//!
//! **Old reads new**: an unknown variant is rejected by its number, never misread. Only the
//! enclosing unit is lost: one gossip message, request, page entry or address. A new client that
//! sends a new request to an old server gets `Unsupported`, and can continue with older requests.
#![cfg(feature = "service")]

mod a0b5ffe;
mod a39e9ff;
mod next;
mod r5e91652;
mod released;
#[path = "../vectors/mod.rs"]
#[expect(dead_code, reason = "titles, meanings and networks are for the document")]
mod vectors;

use std::fmt::Debug;

use id_proto::{
    About, DecodeError, DiscoverReport, ErrorCode, Explanation, GossipMessage, IntroducersReport,
    Leave, MetaRequest, MetaResponse, NameChange, NamedBlob, PeerAnnouncement, PeerEntry,
    PeersPage, SignedKeyring, StatedPeer, Statement, StatusReport, Ticket, UnverifiedAnnouncement,
    UnverifiedLeave, WhoamiResponse,
    iroh_base::SecretKey,
    roster::{RosterInvitation, SyncReader},
    version::REGISTRY,
};
use iroh_tickets::Ticket as _;
use serde::{Serialize, de::DeserializeOwned};
use serde_bytes::{ByteBuf, Bytes};
use vectors::Vector;

const SIGNATURE_LEN: usize = 64;

// ---- New reads old: promised for everything ----

#[test]
fn frozen_types_round_trip_the_vectors() {
    reads_and_writes_back::<released::Gossip>(GOSSIP);
    reads_and_writes_back::<released::Request>(REQUESTS);
    reads_and_writes_back::<released::Response>(RESPONSES);
    reads_and_writes_back::<released::About>(&[&vectors::ABOUT]);
    reads_and_writes_back::<released::Entry>(ENTRIES);
    reads_and_writes_back::<released::Report>(&[&vectors::STATUS]);
    reads_and_writes_back::<released::IntroducersReport>(&[&vectors::INTRODUCERS]);
    reads_and_writes_back::<released::Introducer>(&[&vectors::INTRODUCER]);
    reads_and_writes_back::<released::Explanation>(&[
        &vectors::EXPLANATION,
        &vectors::EXPLANATION_GONE,
    ]);
    reads_and_writes_back::<released::DiscoverReport>(&[&vectors::DISCOVER_REPORT]);
    reads_and_writes_back::<released::NamedBlob>(&[
        &vectors::NAMED_BLOB,
        &vectors::NAMED_BLOB_LARGE,
    ]);
    reads_and_writes_back::<released::NameChange>(&[
        &vectors::NAME_CHANGE,
        &vectors::NAME_CHANGE_REPLACED,
    ]);
    reads_and_writes_back::<released::Ticket>(&[&vectors::TICKET, &vectors::TICKET_INVITATION]);
    ANNOUNCEMENTS.iter().for_each(|it| reread::<released::AnnouncementBody>(&body(it)));
    reread::<released::LeaveBody>(&body(&vectors::LEAVE));
    addrs().iter().for_each(|addr| reread::<released::Addr>(addr));
    SOURCES.iter().for_each(|source| reread::<released::Source>(source));
    reread::<released::SuspicionBody>(&body(&vectors::SUSPICION));
    reads_and_writes_back::<released::StatedPeer>(&[&vectors::STATED_PEER]);
    reread::<released::KeyringBody>(&body(&vectors::KEYRING));
    let released::AnnouncementBody::V1(it) = decode(&body(&vectors::KEYRING_ANNOUNCEMENT));
    assert!(matches!(decode(&it.addrs[1]), released::Addr::Keyring(1_763_632_860_000)));
}

#[test]
fn requests_of_versions_5_and_6_round_trip_through_todays_types() {
    for vector in REQUESTS.iter().filter(|vector| vector.bytes()[0] >= 13) {
        let bytes = encode(&decode::<released::Request>(&vector.bytes()));
        assert_eq!(MetaRequest::decode(&bytes).unwrap().encode(), bytes);
    }
}

#[test]
fn next_release_round_trips_the_vectors() {
    reads_and_writes_back::<next::Gossip>(GOSSIP);
    reads_and_writes_back::<next::Request>(REQUESTS);
    reads_and_writes_back::<next::Response>(RESPONSES);
    reads_and_writes_back::<next::About>(&[&vectors::ABOUT]);
    reads_and_writes_back::<next::Entry>(ENTRIES);
    reads_and_writes_back::<next::Report>(&[&vectors::STATUS]);
    reads_and_writes_back::<next::IntroducersReport>(&[&vectors::INTRODUCERS]);
    reads_and_writes_back::<next::Introducer>(&[&vectors::INTRODUCER]);
    reads_and_writes_back::<next::Explanation>(&[
        &vectors::EXPLANATION,
        &vectors::EXPLANATION_GONE,
    ]);
    reads_and_writes_back::<next::DiscoverReport>(&[&vectors::DISCOVER_REPORT]);
    reads_and_writes_back::<next::NamedBlob>(&[&vectors::NAMED_BLOB, &vectors::NAMED_BLOB_LARGE]);
    reads_and_writes_back::<next::NameChange>(&[
        &vectors::NAME_CHANGE,
        &vectors::NAME_CHANGE_REPLACED,
    ]);
    reads_and_writes_back::<next::Ticket>(&[&vectors::TICKET, &vectors::TICKET_INVITATION]);
    ANNOUNCEMENTS.iter().for_each(|it| reread::<next::AnnouncementBody>(&body(it)));
    reread::<next::LeaveBody>(&body(&vectors::LEAVE));
    addrs().iter().for_each(|addr| reread::<next::Addr>(addr));
    SOURCES.iter().for_each(|source| reread::<next::Source>(source));
    reads_and_writes_back::<next::StatedPeer>(&[&vectors::STATED_PEER]);
    reread::<next::KeyringBody>(&body(&vectors::KEYRING));
}

const GOSSIP: &[&Vector] =
    &[&vectors::GOSSIP_ANNOUNCE, &vectors::GOSSIP_LEAVE, &vectors::GOSSIP_SUSPECT];
const ANNOUNCEMENTS: &[&Vector] = &[
    &vectors::ANNOUNCEMENT,
    &vectors::BARE_ANNOUNCEMENT,
    &vectors::REFUTING_ANNOUNCEMENT,
    &vectors::TAGGED_ANNOUNCEMENT,
    &vectors::KEYRING_ANNOUNCEMENT,
    &vectors::TIMEOUT_ANNOUNCEMENT,
];
const REQUESTS: &[&Vector] = &[
    &vectors::REQUEST_WHOAMI,
    &vectors::REQUEST_LIST_PEERS,
    &vectors::REQUEST_STATUS,
    &vectors::REQUEST_INTRODUCERS,
    &vectors::REQUEST_EXPLAIN,
    &vectors::REQUEST_DISCOVER,
    &vectors::REQUEST_PUT,
    &vectors::REQUEST_GET,
    &vectors::REQUEST_GET_HASH,
    &vectors::REQUEST_LIST,
    &vectors::REQUEST_DELETE,
    &vectors::REQUEST_RENAME,
    &vectors::REQUEST_COPY,
    &vectors::REQUEST_FIND,
    &vectors::REQUEST_STATES,
    &vectors::REQUEST_FORGET,
    &vectors::REQUEST_KEYRING,
    &vectors::REQUEST_SECRETS_ADD,
    &vectors::REQUEST_SECRETS_USE,
    &vectors::REQUEST_SECRETS_REMOVE,
    &vectors::REQUEST_SECRETS_EXCLUDE,
];
const RESPONSES: &[&Vector] = &[
    &vectors::RESPONSE_ERROR,
    &vectors::RESPONSE_WHOAMI,
    &vectors::RESPONSE_WHOAMI_STRANGER,
    &vectors::RESPONSE_PEERS,
    &vectors::RESPONSE_PEERS_EMPTY,
    &vectors::RESPONSE_STATUS,
    &vectors::RESPONSE_INTRODUCERS,
    &vectors::RESPONSE_EXPLANATION,
    &vectors::RESPONSE_DISCOVERED,
    &vectors::RESPONSE_BLOBS,
    &vectors::RESPONSE_BLOB,
    &vectors::RESPONSE_CHANGED,
    &vectors::RESPONSE_KEYRING,
];
const ENTRIES: &[&Vector] = &[&vectors::ENTRY_OWN, &vectors::ENTRY_GOSSIP, &vectors::ENTRY_TOLD];
const SOURCES: &[&[u8]] = &[&[0], &[1], &[2; 33]];

/// The addresses in the announcement that has one of each kind.
fn addrs() -> [Vec<u8>; 3] {
    let relay = encode(&released::Addr::Relay("https://relay.example.org/".to_owned()));
    [
        relay,
        encode(&released::Addr::V4([192, 0, 2, 1], 4433)),
        encode(&released::Addr::V6([7; 16], 4433)),
    ]
}

fn reads_and_writes_back<T: Serialize + DeserializeOwned + Debug>(vectors: &[&Vector]) {
    vectors.iter().for_each(|vector| reread::<T>(&vector.bytes()));
}

/// With the same field types in the same order, the same bytes mean the same values.
fn reread<T: Serialize + DeserializeOwned + Debug>(bytes: &[u8]) {
    let value: T = decode(bytes);
    assert_eq!(encode(&value), bytes, "{value:?}");
}

// ---- Old reads new: unknown things are refused by number, and alone ----

#[test]
fn unknown_statement_version_is_rejected() {
    let released::AnnouncementBody::V1(announcement) = decode(&body(&vectors::ANNOUNCEMENT));
    let future = next::AnnouncementBody::V2(announcement, 9);
    let future = sign(PeerAnnouncement::DOMAIN, &encode(&future));
    assert_unknown(UnverifiedAnnouncement::decode(&future), 1);
    assert_unknown(GossipMessage::decode(&encode(&released::Gossip::Announce(future))), 1);

    let released::LeaveBody::V1(leave) = decode(&body(&vectors::LEAVE));
    let future = sign(Leave::DOMAIN, &encode(&next::LeaveBody::V2(leave, "moving".to_owned())));
    assert_unknown(UnverifiedLeave::decode(&future), 1);
    assert_unknown(GossipMessage::decode(&encode(&released::Gossip::Leave(future))), 1);
}

#[test]
fn unknown_gossip_variant_is_rejected() {
    assert_unknown(GossipMessage::decode(&encode(&next::Gossip::Praise([1; 32]))), 4);
}

/// The server answers `Unsupported` to what it can name so.
#[test]
fn unknown_request_variant_is_rejected() {
    let number = REGISTRY.iter().find(|it| it.name == "MetaRequest").unwrap().variants.len() as u32;
    assert_unknown(MetaRequest::decode(&encode(&(number, 1u8))), number);
}

/// What a release decodes by: it refuses a number that it doesn't know before anything else, and
/// answers `Unsupported`.
#[test]
fn released_request_numbers_are_contiguous() {
    let numbers = REQUESTS.iter().map(|vector| vector.bytes()[0]);
    assert!(numbers.eq([0, 1, 2, 3, 4, 5, 6, 7, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 16, 16, 16]));
    let future = encode(&next::Request::Reboot(1));
    assert!(postcard::from_bytes::<released::Request>(&future).is_err());
}

#[test]
fn unknown_response_variant_is_rejected() {
    assert_unknown(MetaResponse::decode(&encode(&next::Response::Forgotten(1))), 10);
}

#[test]
fn unknown_item_version_is_rejected() {
    let released::About::V1(about) = decode(&vectors::ABOUT.bytes());
    assert_unknown(About::decode(&encode(&next::About::V2(about, true))), 1);
    let released::Report::V1(report) = decode(&vectors::STATUS.bytes());
    assert_unknown(StatusReport::decode(&encode(&next::Report::V2(report, 1))), 1);
    let released::IntroducersReport::V1(report) = decode(&vectors::INTRODUCERS.bytes());
    let future = next::IntroducersReport::V2(report, 1);
    assert_unknown(IntroducersReport::decode(&encode(&future)), 1);
    let released::Explanation::V1(explanation) = decode(&vectors::EXPLANATION.bytes());
    assert_unknown(Explanation::decode(&encode(&next::Explanation::V2(explanation, 1))), 1);
    let released::DiscoverReport::V1(report) = decode(&vectors::DISCOVER_REPORT.bytes());
    assert_unknown(DiscoverReport::decode(&encode(&next::DiscoverReport::V2(report, 1))), 1);
    let released::NameChange::V1(change) = decode(&vectors::NAME_CHANGE.bytes());
    assert_unknown(NameChange::decode(&encode(&next::NameChange::V2(change, 1))), 1);
    let released::StatedPeer::V1(peer) = decode(&vectors::STATED_PEER.bytes());
    assert_unknown(StatedPeer::decode(&encode(&next::StatedPeer::V2(peer, 1))), 1);
    let released::KeyringBody::V1(keyring) = decode(&body(&vectors::KEYRING));
    let future = sign(b"id-keyring-v1:", &encode(&next::KeyringBody::V2(keyring, 1)));
    assert_unknown(SignedKeyring::decode(&future), 1);
}

#[test]
fn unknown_blob_item_leaves_page_readable() {
    let released::NamedBlob::V1(named) = decode(&vectors::NAMED_BLOB.bytes());
    let future = encode(&next::NamedBlob::V2(named, 7));
    let items = [&future, &vectors::NAMED_BLOB_LARGE.bytes()];
    let items = items.map(|item| encode(&Bytes::new(item))).concat();
    let page = released::Page { items: ByteBuf::from(items), more: false };
    let MetaResponse::Blobs(page) =
        MetaResponse::decode(&encode(&released::Response::Blobs(page))).unwrap()
    else {
        unreachable!()
    };
    let mut blobs = page.items().map(|item| NamedBlob::decode(item.unwrap()));
    assert_unknown(blobs.next().unwrap(), 1);
    assert_eq!(blobs.next().unwrap().unwrap().size, 1 << 30);
    assert!(blobs.next().is_none());
}

/// The response around an item that isn't known is read all the same.
#[test]
fn unknown_about_leaves_whoami_readable() {
    let released::About::V1(about) = decode(&vectors::ABOUT.bytes());
    let about = Some(ByteBuf::from(encode(&next::About::V2(about, true))));
    let bytes =
        MetaResponse::Whoami(WhoamiResponse { protocol_versions: vec![1, 2], about }).encode();
    let MetaResponse::Whoami(read) = MetaResponse::decode(&bytes).unwrap() else { unreachable!() };
    assert_eq!(read.protocol_versions, [1, 2]);
    assert_unknown(About::decode(&read.about.unwrap()), 1);
}

#[test]
fn unknown_entry_leaves_page_readable() {
    let released::Entry::V1(entry) = decode(&vectors::ENTRY_TOLD.bytes());
    let future = encode(&next::Entry::V2(entry, 7));
    let page = served(&[&vectors::ENTRY_OWN.bytes(), &future, &vectors::ENTRY_GOSSIP.bytes()]);
    let mut entries = page.items().map(|item| PeerEntry::decode(item.unwrap()));
    assert!(entries.next().unwrap().unwrap().verify().is_ok());
    assert_unknown(entries.next().unwrap(), 1);
    assert!(entries.next().unwrap().unwrap().verify().is_ok());
    assert!(entries.next().is_none());
}

/// Nothing of an entry can be read around a source that isn't known. So a new source comes with a
/// new version of the entry; should a release forget that, the damage stays in the entry.
#[test]
fn unknown_source_rejects_only_its_entry() {
    let mut entry = vectors::ENTRY_OWN.bytes();
    let source_at = entry.len() - 2;
    entry.splice(source_at..=source_at, encode(&next::Source::Mdns(1)));
    let page = served(&[&entry, &vectors::ENTRY_GOSSIP.bytes()]);
    let entries = page.items().map(|item| PeerEntry::decode(item.unwrap()).is_ok());
    assert_eq!(entries.collect::<Vec<_>>(), [false, true]);
}

#[test]
fn unknown_address_is_skipped_and_signature_verifies() {
    let onion = encode(&next::Addr::Onion("abcdef.onion".to_owned()));
    let addrs = addrs().into_iter().chain([onion]).map(ByteBuf::from).collect::<Vec<_>>();
    let released::AnnouncementBody::V1(announcement) = decode(&body(&vectors::BARE_ANNOUNCEMENT));
    let announcement = released::Announcement { addrs, ..announcement };
    let bytes =
        sign(PeerAnnouncement::DOMAIN, &encode(&released::AnnouncementBody::V1(announcement)));
    let read = UnverifiedAnnouncement::decode(&bytes).unwrap().verify().unwrap();
    assert_eq!(read.addrs.len(), 3);
    assert_eq!(read.bytes(), bytes.as_slice());
}

#[test]
fn unknown_ticket_version_is_reported_as_newer() {
    let released::Ticket::V1(ticket) = decode(&vectors::TICKET.bytes());
    let future = encode(&next::Ticket::V3(ticket, "note".to_owned()));
    for refused in
        [Ticket::decode_bytes(&future).err(), RosterInvitation::decode_bytes(&future).err()]
    {
        assert!(refused.unwrap().to_string().contains("newer release"));
    }
}

#[test]
fn last_release_rejects_roster_requests_and_invitation() {
    for vector in [&vectors::REQUEST_SYNC, &vectors::REQUEST_JOIN, &vectors::REQUEST_CHANGE_ROSTER]
    {
        assert!(postcard::from_bytes::<released::Request>(&vector.bytes()).is_err());
    }
    assert!(postcard::from_bytes::<released::Ticket>(&vectors::TICKET_ROSTER.bytes()).is_err());
    reads_and_writes_back::<next::Ticket>(&[&vectors::TICKET_ROSTER]);
}

#[test]
fn last_release_reads_short_tags_and_skips_the_digest() {
    let released::AnnouncementBody::V1(it) = decode(&body(&vectors::DIGEST_ANNOUNCEMENT));
    let tags = released::Addr::Tags(vec![("role".to_owned(), "db".to_owned())]);
    assert_eq!(decode::<released::Addr>(&it.addrs[1]), tags);
    assert!(postcard::from_bytes::<released::Addr>(&it.addrs[2]).is_err());
    assert!(postcard::from_bytes::<released::Request>(&vectors::REQUEST_TAGS.bytes()).is_err());
}

#[test]
fn last_release_rejects_reconcile() {
    let request = vectors::REQUEST_RECONCILE.bytes();
    assert!(postcard::from_bytes::<released::Request>(&request).is_err());
}

#[test]
fn earlier_releases_reject_list_all_peers() {
    let request = vectors::REQUEST_LIST_ALL_PEERS.bytes();
    assert!(postcard::from_bytes::<released::Request>(&request).is_err());
}

#[test]
fn unknown_sync_items_leave_response_readable() {
    let future = sign(b"id-roster-v1:", &[1, 2, 3]);
    let (record, keyring) = (encode(&(1u32, &future)), encode(&(2u32, &future, true)));
    let mut reader = SyncReader::default();
    for item in
        [vectors::SYNC_HEADER.bytes(), vec![3, 7], record, keyring, vectors::SYNC_RECORD.bytes()]
    {
        reader.push(&item).unwrap();
    }
    let response = reader.finish().unwrap();
    assert_eq!((response.records.len(), response.keyrings.len()), (1, 0));
}

#[test]
fn unknown_error_code_is_preserved() {
    let MetaResponse::Error(error) = MetaResponse::error(ErrorCode::Other(99), "later") else {
        unreachable!()
    };
    let read = MetaResponse::decode(&MetaResponse::Error(error).encode()).unwrap();
    let MetaResponse::Error(error) = read else { unreachable!() };
    assert_eq!(error.code(), ErrorCode::Other(99));
}

/// Why a version is never given one more field: a release refuses it without knowing why, and the
/// next version can't read what version 1 wrote.
#[test]
fn appending_a_field_breaks_both_directions() {
    let released::LeaveBody::V1(leave) = decode(&body(&vectors::LEAVE));
    let longer = encode(&next::LongerLeave { version: 0, leave, reason: 1 });
    let refused = UnverifiedLeave::decode(&sign(Leave::DOMAIN, &longer)).unwrap_err();
    assert_eq!(refused, DecodeError::TrailingBytes { len: 1 });
    assert!(postcard::from_bytes::<next::LongerLeave>(&body(&vectors::LEAVE)).is_err());
}

fn assert_unknown<T: Debug>(result: Result<T, DecodeError>, number: u32) {
    assert_eq!(result.unwrap_err(), DecodeError::UnknownVersion { number });
}

/// A page as a client reads it.
fn served(items: &[&[u8]]) -> PeersPage {
    let items = items.iter().map(|item| encode(&Bytes::new(item))).collect::<Vec<_>>().concat();
    let page = released::Page { items: ByteBuf::from(items), more: false };
    let bytes = encode(&released::Response::Peers(page));
    let MetaResponse::Peers(page) = MetaResponse::decode(&bytes).unwrap() else { unreachable!() };
    page
}

fn body(signed: &Vector) -> Vec<u8> {
    signed.bytes().split_off(SIGNATURE_LEN)
}

fn sign(domain: &[u8], body: &[u8]) -> ByteBuf {
    // The bare announcement is by key 2.
    let signature = SecretKey::from_bytes(&[2; 32]).sign(&[domain, body].concat());
    ByteBuf::from([&signature.to_bytes()[..], body].concat())
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    postcard::to_stdvec(value).unwrap()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> T {
    let (value, rest) = postcard::take_from_bytes(bytes).unwrap();
    assert!(rest.is_empty());
    value
}
