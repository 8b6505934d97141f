//! The values of the roster's vectors.

use id_proto::{
    ChangeRosterRequest, JoinRequest, MetaRequest, MetaResponse, Network, PeersPage, SyncRequest,
    iroh_base::EndpointAddr,
    roster::{
        BucketDigests, RecordAction, RosterChange, RosterId, RosterInvitation, SignedRecord,
        Summary, SyncReader, SyncResponse, Unfinished, Voucher,
    },
};
use iroh_tickets::Ticket as _;

use crate::{Case, ip, key, private_network, proof, secret, signed_keyring, vectors};

/// The time of the founding record.
const FOUNDED: u64 = 1_763_632_860;

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::RECORD_FOUND,
        write: || record_found().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_found()),
    },
    Case {
        vector: &vectors::RECORD_ADMIT,
        write: || record_admit().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_admit()),
    },
    Case {
        vector: &vectors::RECORD_ADD_OPERATOR,
        write: || record_add_operator().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_add_operator()),
    },
    Case {
        vector: &vectors::RECORD_INVITE,
        write: || record_invite().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_invite()),
    },
    Case {
        vector: &vectors::RECORD_JOIN,
        write: || record_join().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_join()),
    },
    Case {
        vector: &vectors::RECORD_REMOVE_OPERATOR,
        write: || record_remove_operator().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_remove_operator()),
    },
    Case {
        vector: &vectors::RECORD_REVOKE,
        write: || record_revoke().bytes().to_vec(),
        check_read: |bytes| check_record(bytes, &record_revoke()),
    },
    Case {
        vector: &vectors::CHANGE_ADOPT,
        write: || change_adopt().encode(),
        check_read: |bytes| assert_eq!(RosterChange::decode(bytes), Ok(change_adopt())),
    },
    Case {
        vector: &vectors::CHANGE_ADMIT,
        write: || change_admit().encode(),
        check_read: |bytes| assert_eq!(RosterChange::decode(bytes), Ok(change_admit())),
    },
    Case {
        vector: &vectors::CHANGE_INVITE,
        write: || change_invite().encode(),
        check_read: |bytes| assert_eq!(RosterChange::decode(bytes), Ok(change_invite())),
    },
    Case {
        vector: &vectors::CHANGE_REVOKE,
        write: || change_revoke().encode(),
        check_read: |bytes| assert_eq!(RosterChange::decode(bytes), Ok(change_revoke())),
    },
    Case {
        vector: &vectors::CHANGE_ADD_OPERATOR,
        write: || change_add_operator().encode(),
        check_read: |bytes| assert_eq!(RosterChange::decode(bytes), Ok(change_add_operator())),
    },
    Case {
        vector: &vectors::CHANGE_REMOVE_OPERATOR,
        write: || change_remove_operator().encode(),
        check_read: |bytes| assert_eq!(RosterChange::decode(bytes), Ok(change_remove_operator())),
    },
    Case {
        vector: &vectors::REQUEST_SYNC,
        write: || request_sync().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_sync())),
    },
    Case {
        vector: &vectors::REQUEST_SYNC_NOTICE,
        write: || request_sync_notice().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_sync_notice())),
    },
    Case {
        vector: &vectors::REQUEST_JOIN,
        write: || request_join().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_join())),
    },
    Case {
        vector: &vectors::REQUEST_CHANGE_ROSTER,
        write: || request_change_roster().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(request_change_roster())),
    },
    Case {
        vector: &vectors::SYNC_HEADER,
        write: || sync_item(0),
        check_read: |bytes| check_sync_item(0, bytes),
    },
    Case {
        vector: &vectors::SYNC_RECORD,
        write: || sync_item(1),
        check_read: |bytes| check_sync_item(1, bytes),
    },
    Case {
        vector: &vectors::SYNC_KEYRING,
        write: || sync_item(2),
        check_read: |bytes| check_sync_item(2, bytes),
    },
    Case {
        vector: &vectors::RESPONSE_SYNC,
        write: || response_sync().encode(),
        check_read: |bytes| {
            let Ok(MetaResponse::Peers(page)) = MetaResponse::decode(bytes) else {
                panic!("no page")
            };
            assert_eq!(read_sync(page.items().map(Result::unwrap)), sync_response());
        },
    },
    Case {
        vector: &vectors::TICKET_ROSTER,
        write: || ticket_roster().encode_bytes(),
        check_read: |bytes| check_invitation(&RosterInvitation::decode_bytes(bytes).unwrap()),
    },
];

#[test]
fn invitation_string_is_stable() {
    assert_eq!(ticket_roster().to_string(), vectors::TICKET_ROSTER_STRING);
    check_invitation(&vectors::TICKET_ROSTER_STRING.parse().unwrap());
}

#[test]
fn unfinished_bits_are_stable() {
    use Unfinished::{Behind, CompromisedSecret, Conflict, Unsaved};
    for (work, bit) in [(Unsaved, 1), (Behind, 2), (CompromisedSecret, 4), (Conflict, 8)] {
        let response = SyncResponse { unfinished: [work].into(), ..SyncResponse::default() };
        assert_eq!(response.items().next().unwrap().last(), Some(&bit));
    }
}

#[test]
fn buckets_split_by_first_byte() {
    let hashes: Vec<_> = (0..48).map(|n| [n * 5 + 1; 32]).collect();
    // Of three buckets, the second starts at 86 and the third at 171.
    let digests = [&hashes[..17], &hashes[17..34], &hashes[34..]]
        .map(|bucket| blake3::hash(bucket.as_flattened()).as_bytes()[..8].to_vec());
    let written = postcard::to_stdvec(&BucketDigests::new(&hashes)).unwrap();
    assert_eq!(written, [vec![24], digests.concat()].concat());
}

fn roster() -> RosterId {
    RosterId(record_found().hash())
}

fn record_found() -> SignedRecord {
    let network = private_network();
    let topic = network.topic().to_owned();
    let action = RecordAction::Found { founder: key(1), network: network.tag(), topic };
    SignedRecord::sign(RosterId::UNFOUNDED, action, FOUNDED, &secret(1)).unwrap()
}

fn record(author: u8, after_secs: u64, action: RecordAction) -> SignedRecord {
    SignedRecord::sign(roster(), action, FOUNDED + after_secs, &secret(author)).unwrap()
}

fn record_admit() -> SignedRecord {
    record(1, 1, RecordAction::Admit { node: key(2), name: Some("attic".to_owned()) })
}

fn record_add_operator() -> SignedRecord {
    record(1, 2, RecordAction::AddOperator { node: key(2) })
}

fn record_invite() -> SignedRecord {
    let (name, expires) = (Some("web".to_owned()), FOUNDED + 3603);
    record(2, 3, RecordAction::Invite { key: key(3), name, expires, lease_secs: Some(600) })
}

fn record_join() -> SignedRecord {
    let voucher = Voucher::sign(&secret(3), roster(), &key(4));
    record(4, 4, RecordAction::Join { voucher, name: None })
}

fn record_remove_operator() -> SignedRecord {
    record(1, 5, RecordAction::RemoveOperator { node: key(2), kept: vec![record_invite().hash()] })
}

fn record_revoke() -> SignedRecord {
    record(1, 6, RecordAction::Revoke { key: key(4), kept: Vec::new() })
}

fn check_record(bytes: &[u8], expected: &SignedRecord) {
    for read in [SignedRecord::decode(roster(), bytes), SignedRecord::decode_stored(bytes)] {
        let read = read.unwrap();
        assert_eq!((&*read, read.bytes()), (&**expected, bytes));
    }
}

fn change_adopt() -> RosterChange {
    RosterChange::Adopt(vec![(key(1), None), (key(2), Some("attic".to_owned()))])
}

fn change_admit() -> RosterChange {
    RosterChange::Admit(vec![(key(2), Some("attic".to_owned()))])
}

fn change_invite() -> RosterChange {
    let name = Some("web".to_owned());
    RosterChange::Invite { key: key(3), name, valid_secs: 3600, lease_secs: Some(600) }
}

fn change_revoke() -> RosterChange {
    RosterChange::Revoke { keys: vec![key(3)], with_members: true }
}

fn change_add_operator() -> RosterChange {
    RosterChange::AddOperator(key(2))
}

fn change_remove_operator() -> RosterChange {
    RosterChange::RemoveOperator(key(2))
}

fn summary() -> Summary {
    let mut hashes = [record_found().hash(), record_admit().hash()];
    hashes.sort_unstable();
    Summary {
        roster: Some(roster()),
        records: Summary::digest_records(&hashes),
        keyrings: Summary::digest_keyrings([&signed_keyring()]),
    }
}

fn request_sync() -> MetaRequest {
    let removed = Network::derive("orchard", "apple tree").unwrap();
    let hashes = [record_found().hash()];
    let (records, keyrings) = (Summary::digest_records(&hashes), Summary::digest_keyrings([]));
    MetaRequest::Sync(SyncRequest {
        proof: Some(proof()),
        more_proofs: vec![removed.prove(&key(1), &key(2))],
        summary: Summary { roster: Some(roster()), records, keyrings },
        buckets: Some(BucketDigests::new(&hashes)),
    })
}

fn request_sync_notice() -> MetaRequest {
    let (proof, more_proofs) = (Some(proof()), Vec::new());
    MetaRequest::Sync(SyncRequest { proof, more_proofs, summary: summary(), buckets: None })
}

fn request_join() -> MetaRequest {
    MetaRequest::Join(JoinRequest { proof: None, record: record_join().bytes().to_vec().into() })
}

fn request_change_roster() -> MetaRequest {
    let change = change_revoke().encode().into();
    MetaRequest::ChangeRoster(ChangeRosterRequest { proof: None, change })
}

fn sync_response() -> SyncResponse {
    SyncResponse {
        summary: summary(),
        operators: [key(1)].into(),
        unfinished: [Unfinished::Unsaved, Unfinished::CompromisedSecret].into(),
        records: vec![record_admit()],
        keyrings: vec![signed_keyring()],
    }
}

fn sync_item(index: usize) -> Vec<u8> {
    sync_response().items().nth(index).unwrap()
}

/// An item has a meaning only among the others.
fn check_sync_item(index: usize, bytes: &[u8]) {
    let mut items: Vec<_> = sync_response().items().collect();
    items[index] = bytes.to_vec();
    assert_eq!(read_sync(items.iter().map(Vec::as_slice)), sync_response());
}

fn read_sync<'a>(items: impl Iterator<Item = &'a [u8]>) -> SyncResponse {
    let mut reader = SyncReader::default();
    items.for_each(|item| reader.push(item).unwrap());
    reader.finish().unwrap()
}

fn response_sync() -> MetaResponse {
    let mut page = PeersPage::default();
    assert!(sync_response().items().all(|item| page.push(&item)));
    MetaResponse::Peers(page)
}

fn ticket_roster() -> RosterInvitation {
    let peers = vec![EndpointAddr::from_parts(key(1), [ip("192.0.2.1:4433")])];
    RosterInvitation { roster: roster(), key: secret(3), peers }
}

fn check_invitation(read: &RosterInvitation) {
    assert_eq!((read.roster, read.key.public()), (roster(), key(3)));
    assert_eq!(read.peers, ticket_roster().peers);
}
