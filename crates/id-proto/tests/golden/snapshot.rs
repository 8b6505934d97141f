//! The values of the vectors of `Snapshot`.

use std::time::Duration;

use id_proto::{HeldAge, HeldParts, MetaRequest, SnapshotItem, SnapshotRequest, TableHashes};

use crate::{Case, announcement, bare_announcement, key, vectors};

const AGE: SnapshotItem<'_> = SnapshotItem::Age(HeldAge {
    position: 2,
    age: Duration::from_millis(1000),
    verified_age: Some(Duration::from_millis(5)),
});

pub(crate) const CASES: &[Case] = &[
    Case {
        vector: &vectors::REQUEST_SNAPSHOT,
        write: || whole().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(whole())),
    },
    Case {
        vector: &vectors::REQUEST_SNAPSHOT_HELD,
        write: || difference().encode(),
        check_read: |bytes| assert_eq!(MetaRequest::decode(bytes), Ok(difference())),
    },
    Case {
        vector: &vectors::SNAPSHOT_HELD,
        write: || SnapshotItem::Held(held()).encode(),
        check_read: |bytes| assert_eq!(SnapshotItem::decode(bytes), Ok(SnapshotItem::Held(held()))),
    },
    Case {
        vector: &vectors::SNAPSHOT_AGE,
        write: || AGE.encode(),
        check_read: |bytes| assert_eq!(SnapshotItem::decode(bytes), Ok(AGE)),
    },
    Case {
        vector: &vectors::SNAPSHOT_STATUS,
        write: || SnapshotItem::Status(&vectors::STATUS.bytes()).encode(),
        check_read: |bytes| {
            assert_eq!(
                SnapshotItem::decode(bytes),
                Ok(SnapshotItem::Status(&vectors::STATUS.bytes()))
            );
        },
    },
    Case {
        vector: &vectors::SNAPSHOT_STATE,
        write: || SnapshotItem::State(&vectors::STATED_PEER.bytes()).encode(),
        check_read: |bytes| {
            assert_eq!(
                SnapshotItem::decode(bytes),
                Ok(SnapshotItem::State(&vectors::STATED_PEER.bytes()))
            );
        },
    },
];

fn whole() -> MetaRequest {
    let mut request = SnapshotRequest::new(None, 1000, []);
    (request.wants_status, request.max_states) = (true, 100);
    MetaRequest::Snapshot(request)
}

fn hashes() -> TableHashes {
    TableHashes::new([&announcement()])
}

fn difference() -> MetaRequest {
    let mut request = SnapshotRequest::new(None, 1000, []);
    request.held = Some(hashes().describe(16));
    MetaRequest::Snapshot(request)
}

fn held() -> HeldParts {
    hashes().compare(&hashes().describe(16), &key(1))
}

#[test]
fn hashes_follow_the_specification() {
    let part = |signatures: &[u8]| blake3::derive_key("id 2027-01-04 table part v1", signatures);
    let mut parts = [part(&[]); 16];
    parts[8] = part(&announcement().bytes()[..64]);
    let fingerprints: Vec<u8> = parts.iter().flat_map(|it| it[..16].to_vec()).collect();
    assert!(vectors::REQUEST_SNAPSHOT_HELD.bytes().ends_with(&[fingerprints, vec![16]].concat()));
    let hashed = [&key(1).as_bytes()[..], &parts.concat()].concat();
    let proof = blake3::derive_key("id 2027-01-04 held parts v1", &hashed);
    assert!(vectors::SNAPSHOT_HELD.bytes().ends_with(&proof[..16]));
}

#[test]
fn only_equal_parts_are_held_and_provable() {
    let (ours, theirs) = (hashes(), TableHashes::new([&bare_announcement()]));
    let held = theirs.compare(&ours.describe(0), &key(1));
    assert!(ours.confirm(&held, &key(1)) && !held.contains(&announcement().node_id));
    // A server that claims every part must know the entries of each.
    assert!(!ours.confirm(&theirs.compare(&theirs.describe(0), &key(1)), &key(1)));
    assert!(!ours.confirm(&held, &key(2)), "another server has made this proof");
}
