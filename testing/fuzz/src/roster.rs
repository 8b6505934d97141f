//! The parsers of the roster: records, responses to `Sync`, changes, invitations and the file.

use std::sync::LazyLock;

use id_node::untrusted::{self, Roster};
use id_proto::{
    Network, PeerRef,
    iroh_base::SecretKey,
    limits::{
        MAX_KEPT, MAX_KEYRING_LEN, MAX_NAME_LEN, MAX_RECORD_LEN, MAX_SYNC_KEYRINGS, MAX_TICKET_LEN,
        MAX_TICKET_PEERS, MAX_TOPIC_LEN,
    },
    roster::{
        RecordAction, RosterChange, RosterId, RosterInvitation, SignedRecord, SyncReader,
        SyncResponse,
    },
};

use crate::{
    Outcome::{self, Refused, Understood},
    check::{is_fixed_point, is_strict},
    names::{as_ticket, sendable},
};

/// The Unix time of the documented founding record.
pub(crate) const FOUNDED: u64 = 1_763_632_860;

/// The keys of the documented examples, and four more. The first is the founder's.
pub(crate) static KEYS: LazyLock<[SecretKey; 8]> =
    LazyLock::new(|| std::array::from_fn(|n| SecretKey::from_bytes(&[n as u8 + 1; 32])));

/// The founding record of the documented examples. The other examples are signed for its roster, so
/// they pass verification.
pub(crate) static FOUND: LazyLock<SignedRecord> = LazyLock::new(|| {
    let network = Network::derive("orchard", "correct horse battery staple").expect("it is valid");
    let (founder, topic) = (KEYS[0].public(), network.topic().to_owned());
    let action = RecordAction::Found { founder, network: network.tag(), topic };
    SignedRecord::sign(RosterId::UNFOUNDED, action, FOUNDED, &KEYS[0]).expect("it is in bounds")
});

pub(crate) fn id() -> RosterId {
    RosterId(FOUND.hash())
}

pub(crate) fn record(bytes: &[u8]) -> Outcome {
    let verified = SignedRecord::decode(id(), bytes);
    let Ok(record) = SignedRecord::decode_stored(bytes) else {
        assert!(verified.is_err());
        return Refused;
    };
    assert!(bytes.len() <= MAX_RECORD_LEN && record.bytes() == bytes);
    assert_eq!(blake3::hash(bytes), record.hash());
    is_strict(bytes, SignedRecord::decode_stored);
    check_bounds(&record.action);
    // The fuzzer cannot produce valid signatures, so the record is also checked after signing it
    // with a known key.
    let ours = SignedRecord::sign(id(), record.action.clone(), record.time, &KEYS[7]);
    let ours = ours.expect("what can be read can be signed");
    assert_eq!(SignedRecord::decode_stored(ours.bytes()).as_deref(), Ok(&*ours));
    let needs_more = matches!(ours.action, RecordAction::Found { .. } | RecordAction::Join { .. });
    assert!(needs_more || SignedRecord::decode(id(), ours.bytes()).is_ok());
    let Ok(verified) = verified else { return Refused };
    assert_eq!(*verified, *record);
    assert!(SignedRecord::decode(RosterId([7; 32]), bytes).is_err(), "it is valid in two rosters");
    Understood
}

fn check_bounds(action: &RecordAction) {
    match action {
        RecordAction::Found { topic, .. } => assert!((1..=MAX_TOPIC_LEN).contains(&topic.len())),
        RecordAction::Admit { name, .. }
        | RecordAction::Invite { name, .. }
        | RecordAction::Join { name, .. } => assert!(name.iter().all(|name| {
            (1..=MAX_NAME_LEN).contains(&name.len()) && !name.contains(char::is_control)
        })),
        RecordAction::RemoveOperator { kept, .. } | RecordAction::Revoke { kept, .. } => {
            assert!(kept.len() <= MAX_KEPT);
        }
        RecordAction::AddOperator { .. } => {}
        other => panic!("an action without a check: {other:?}"),
    }
}

/// Parses the input as the items of a response. Each item has a two-byte little-endian length
/// prefix.
pub(crate) fn sync_response(mut bytes: &[u8]) -> Outcome {
    let items = std::iter::from_fn(|| {
        let (len, rest) = bytes.split_first_chunk()?;
        let item;
        (item, bytes) = rest.split_at(rest.len().min(u16::from_le_bytes(*len).into()));
        Some(item)
    });
    let Some(response) = read_sync(items) else { return Refused };
    assert!(response.keyrings.len() <= MAX_SYNC_KEYRINGS);
    for record in &response.records {
        let roster = response.summary.roster.expect("records belong to a roster");
        assert!(SignedRecord::decode(roster, record.bytes()).is_ok());
    }
    assert_eq!(read_sync(response.items()).as_ref(), Some(&response));
    Understood
}

fn read_sync(mut items: impl Iterator<Item = impl AsRef<[u8]>>) -> Option<SyncResponse> {
    let mut reader = SyncReader::default();
    items.try_for_each(|item| reader.push(item.as_ref())).ok()?;
    reader.finish().ok()
}

pub(crate) fn change(bytes: &[u8]) -> Outcome {
    let Ok(change) = RosterChange::decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_KEYRING_LEN);
    is_strict(bytes, RosterChange::decode);
    is_fixed_point(&change, RosterChange::encode, RosterChange::decode);
    Understood
}

pub(crate) fn invitation(bytes: &[u8]) -> Outcome {
    let as_text = std::str::from_utf8(bytes).is_ok_and(invitation_text);
    let as_bytes = invitation_text(&as_ticket(bytes));
    Outcome::understood_if(as_text || as_bytes)
}

fn invitation_text(text: &str) -> bool {
    let Ok(invitation) = text.parse::<RosterInvitation>() else {
        return false;
    };
    assert!(invitation.peers.len() <= MAX_TICKET_PEERS);
    let written = invitation.to_string();
    let Ok(again) = written.parse::<RosterInvitation>() else {
        // Normalizing a URL can lengthen it, so the rewritten invitation may exceed the limit.
        assert!(written.len() > MAX_TICKET_LEN, "a short invitation that we write can't be read");
        return true;
    };
    assert_eq!(
        (again.roster, again.key.to_bytes()),
        (invitation.roster, invitation.key.to_bytes())
    );
    assert_eq!(again.peers, sendable(&invitation.peers));
    let as_peer = written.parse::<PeerRef>().expect_err("an invitation is no peer");
    assert!(!as_peer.to_string().contains(&written[60..110]), "an error quotes the key");
    true
}

pub(crate) fn admission_file(bytes: &[u8]) -> Outcome {
    let _ = untrusted::admission_file(bytes);
    let sealed = [blake3::hash(bytes).as_bytes(), bytes].concat();
    let Some(written) = untrusted::admission_file(&sealed) else { return Refused };
    assert_eq!(untrusted::admission_file(&written), Some(written));
    Understood
}

/// Parses the input as a `roster` file. Loading it verifies no signatures, so the fuzzer's records
/// reach the code that evaluates the roster.
pub(crate) fn file(bytes: &[u8]) -> Outcome {
    let now = FOUNDED + 60;
    let _ = untrusted::roster(bytes, now);
    let sealed = [blake3::hash(bytes).as_bytes(), bytes].concat();
    let Some(roster) = untrusted::roster(&sealed, now) else {
        return Refused;
    };
    crate::merge::check_state(&roster, now);
    let again = untrusted::roster(&untrusted::roster_file(&roster), now);
    let again = again.expect("what we write can be read");
    assert_eq!(again.id(), roster.id());
    let expected = Roster::new(roster.id(), roster.records().cloned().collect(), now);
    assert!(again.records().eq(expected.expect("it is founded").records()));
    Understood
}
