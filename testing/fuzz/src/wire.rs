//! What nodes say to each other.

use std::sync::LazyLock;

use id_proto::{
    About, BlobKey, BlobName, DecodeError, DiscoverReport, DiscoverRequest, ErrorCode, Explanation,
    GossipMessage, IntroducersReport, Leave, MetaRequest, MetaResponse, NameChange, NamedBlob,
    NamedFile, PeerAnnouncement, PeerEntry, RangeSummary, Receipt, SecretChange, Signed,
    SignedAnnouncement, SignedKeyring, SnapshotItem, StatedPeer, Statement, StatusReport, TagSet,
    Tags, Unverified, UnverifiedAnnouncement, UnverifiedLeave, WatchItem,
    iroh_base::{SecretKey, TransportAddr},
    limits::{
        DEFAULT_FAILURE_TIMEOUT, FAILURE_TIMEOUTS, INTERVAL_SECS, MAX_ADDRS, MAX_AGENT_LEN,
        MAX_BLOB_ENTRY_LEN, MAX_BLOB_NAME_LEN, MAX_ENTRY_LEN, MAX_EXPLANATION_LEN, MAX_GOSSIP_LEN,
        MAX_INTRODUCERS, MAX_KEYRING_LEN, MAX_LIST_LEN, MAX_NAME_LEN, MAX_REQUEST_LEN,
        MAX_REQUESTED_SETS, MAX_RESPONSE_LEN, MAX_SECRETS, MAX_SIGNED_LEN, MAX_TAGS_WAIT,
    },
    roster::BucketDigests,
};

use crate::{
    Outcome::{self, Refused, Understood},
    check::{is_fixed_point, is_strict},
    roster,
};

static KEY: LazyLock<SecretKey> = LazyLock::new(|| SecretKey::from_bytes(&[42; 32]));

pub(crate) fn gossip_message(bytes: &[u8]) -> Outcome {
    let Ok(message) = GossipMessage::decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_GOSSIP_LEN);
    is_strict(bytes, GossipMessage::decode);
    let claimed_author = GossipMessage::claimed_author(bytes);
    match message {
        GossipMessage::Announce(announcement) => {
            assert_eq!(claimed_author, Some(*announcement.claimed().author().as_bytes()));
            check_announcement(&announcement);
            let Ok(signed) = announcement.verify() else { return Refused };
            let written = GossipMessage::announce(&signed);
            let Ok(GossipMessage::Announce(again)) = GossipMessage::decode(&written) else {
                panic!("an announcement reads as something else")
            };
            assert_eq!(again.bytes(), signed.bytes());
        }
        GossipMessage::Leave(leave) => {
            assert_eq!(claimed_author, Some(*leave.claimed().author().as_bytes()));
            assert!(leave.bytes().len() <= MAX_SIGNED_LEN);
            let Ok(signed) = leave.verify() else { return Refused };
            let written = GossipMessage::leave(&signed);
            let Ok(GossipMessage::Leave(again)) = GossipMessage::decode(&written) else {
                panic!("a leave reads as something else")
            };
            assert_eq!(again.bytes(), signed.bytes());
        }
        GossipMessage::Suspect(suspicion) => {
            assert_eq!(claimed_author, Some(*suspicion.claimed().author().as_bytes()));
            assert!(suspicion.bytes().len() <= MAX_SIGNED_LEN);
            let Ok(signed) = suspicion.verify() else { return Refused };
            let written = GossipMessage::suspect(&signed);
            let Ok(GossipMessage::Suspect(again)) = GossipMessage::decode(&written) else {
                panic!("a suspicion reads as something else")
            };
            assert_eq!(again.bytes(), signed.bytes());
        }
        GossipMessage::Retract(retraction) => {
            assert_eq!(claimed_author, Some(*retraction.claimed().author().as_bytes()));
            let Ok(signed) = retraction.verify() else { return Refused };
            assert_eq!(GossipMessage::retract(&signed), bytes);
        }
        _ => {}
    }
    Understood
}

pub(crate) fn announcement(bytes: &[u8]) -> Outcome {
    let Ok(announcement) = UnverifiedAnnouncement::decode(bytes) else {
        return Refused;
    };
    is_strict(bytes, UnverifiedAnnouncement::decode);
    check_announcement(&announcement);
    let ours = PeerAnnouncement { node_id: KEY.public(), ..announcement.claimed().clone() };
    // A URL may be longer as our parser writes it than as it came.
    if ours.addrs.iter().all(PeerAnnouncement::can_hold) {
        check_signing(ours);
    }
    // Extension items are read only from verified announcements, so the body is signed anew.
    if let Some(signed) = signed_by_us(bytes) {
        assert!(FAILURE_TIMEOUTS.contains(&signed.failure_timeout()));
        assert!(signed.refutes() || signed.failure_timeout() == DEFAULT_FAILURE_TIMEOUT);
        assert_eq!(signed.missing_tags(), signed.tag_digest());
        assert!(Tags::new(signed.tags()).is_ok());
    }
    let is_signed = verifies(announcement, bytes);
    Outcome::understood_if(is_signed)
}

/// Replaces the author and signature of a well-formed announcement.
fn signed_by_us(bytes: &[u8]) -> Option<SignedAnnouncement> {
    let body = [&[0][..], KEY.public().as_bytes(), bytes.get(64 + 1 + 32..)?].concat();
    let signature = KEY.sign(&[PeerAnnouncement::DOMAIN, &body].concat()).to_bytes();
    UnverifiedAnnouncement::decode(&[&signature[..], &body].concat()).ok()?.verify().ok()
}

/// An accepted set is the only encoding of valid tags.
pub(crate) fn tag_set(bytes: &[u8]) -> Outcome {
    let Ok(set) = TagSet::decode(bytes) else {
        return Refused;
    };
    let tags = Tags::new(set.iter()).expect("a set holds valid tags");
    assert_eq!(TagSet::from(&tags), set);
    assert!(set.bytes() == bytes && tags.iter().all(|(key, value)| set.get(key) == Some(value)));
    Understood
}

pub(crate) fn range_summary(bytes: &[u8]) -> Outcome {
    let Ok(summary) = RangeSummary::decode(bytes) else {
        return Refused;
    };
    assert_eq!(RangeSummary::decode(&summary.encode()), Ok(summary));
    Understood
}

pub(crate) fn watch_item(bytes: &[u8]) -> Outcome {
    let Ok(item) = WatchItem::decode(bytes) else {
        return Refused;
    };
    assert_eq!(WatchItem::decode(&item.encode()), Ok(item));
    Understood
}

pub(crate) fn receipt(bytes: &[u8]) -> Outcome {
    let Ok(receipt) = Receipt::decode(bytes) else {
        return Refused;
    };
    is_strict(bytes, Receipt::decode);
    assert!(bytes.len() <= MAX_SIGNED_LEN && receipt.bytes() == bytes);
    // The seed is signed for another nonce.
    assert!(receipt.verify(&[0; 16]).is_err());
    let signed = Receipt::sign(receipt.secrets(), &[0; 16], &KEY);
    assert_eq!((signed.verify(&[0; 16]), Receipt::decode(signed.bytes())), (Ok(()), Ok(signed)));
    Understood
}

pub(crate) fn snapshot_item(bytes: &[u8]) -> Outcome {
    let Ok(item) = SnapshotItem::decode(bytes) else {
        return Refused;
    };
    assert_eq!(SnapshotItem::decode(&item.encode()), Ok(item));
    Understood
}

pub(crate) fn leave(bytes: &[u8]) -> Outcome {
    let Ok(leave) = UnverifiedLeave::decode(bytes) else {
        return Refused;
    };
    is_strict(bytes, UnverifiedLeave::decode);
    assert!(bytes.len() <= MAX_SIGNED_LEN);
    check_signing(Leave { node_id: KEY.public(), ..leave.claimed().clone() });
    Outcome::understood_if(verifies(leave, bytes))
}

/// Whatever can be read can be said by somebody: signed, it reads and verifies as what was signed.
fn check_signing<T: Statement + Clone + PartialEq + std::fmt::Debug>(statement: T) {
    let Ok(signed) = Signed::sign(statement.clone(), &KEY) else {
        let len = statement.encode_body().expect("what can be read can be written").len();
        assert!(len + 64 > MAX_SIGNED_LEN, "only what is too long can't be signed");
        return;
    };
    let read = Unverified::<T>::decode(signed.bytes()).expect("what we sign can be read");
    assert_eq!(*read.claimed(), statement);
    let read = read.verify().expect("what we sign verifies");
    assert_eq!(read, signed);
    let body = read.statement().encode_body().expect("what can be read can be written");
    assert_eq!(&read.bytes()[64..], body);
}

/// Whether the signature is its author's. Then it is so again, and over nothing but these bytes.
fn verifies<T: Statement>(unverified: Unverified<T>, bytes: &[u8]) -> bool {
    let Ok(signed) = unverified.verify() else {
        return false;
    };
    assert_eq!(signed.bytes(), bytes);
    assert!(Unverified::<T>::decode(signed.bytes()).is_ok_and(|again| again.verify().is_ok()));
    let mut altered = bytes.to_vec();
    altered[0] ^= 1;
    assert!(!Unverified::<T>::decode(&altered).is_ok_and(|altered| altered.verify().is_ok()));
    true
}

fn check_announcement(unverified: &UnverifiedAnnouncement) {
    assert!(unverified.bytes().len() <= MAX_SIGNED_LEN);
    let announcement = unverified.claimed();
    assert!(announcement.name.as_ref().is_none_or(|name| name.len() <= MAX_NAME_LEN));
    assert!(announcement.agent.len() <= MAX_AGENT_LEN);
    assert!(announcement.addrs.len() <= MAX_ADDRS);
    assert!(INTERVAL_SECS.contains(&announcement.interval_secs));
    let is_known =
        |addr: &TransportAddr| matches!(addr, TransportAddr::Relay(_) | TransportAddr::Ip(_));
    assert!(announcement.addrs.iter().all(is_known));
}

pub(crate) fn request(bytes: &[u8]) -> Outcome {
    let Ok(request) = MetaRequest::decode(bytes) else {
        return Refused;
    };
    let is_long = matches!(request, MetaRequest::ChangeSecrets(_) | MetaRequest::ChangeRoster(_));
    assert!(bytes.len() <= if is_long { MAX_KEYRING_LEN } else { MAX_REQUEST_LEN });
    is_strict(bytes, MetaRequest::decode);
    is_fixed_point(&request, MetaRequest::encode, MetaRequest::decode);
    match &request {
        MetaRequest::Discover(request) => handed(request),
        MetaRequest::ChangeSecrets(request) => {
            if let SecretChange::Exclude(exclusion) = &request.change {
                let _ = (exclusion.excluded(), exclusion.members());
            }
        }
        MetaRequest::Sync(request) => request.buckets.iter().for_each(buckets),
        MetaRequest::Join(request) => _ = roster::record(&request.record),
        MetaRequest::ChangeRoster(request) => _ = roster::change(&request.change),
        MetaRequest::Tags(request) => {
            assert!(request.wait() <= MAX_TAGS_WAIT);
            assert!(request.wanted().unwrap_or_default().len() <= MAX_REQUESTED_SETS);
        }
        MetaRequest::Reconcile(request) => {
            for ranges in request.query().into_iter().flat_map(|it| [it.compare, it.list]) {
                let bounds =
                    ranges.iter().flat_map(|range| <[_; 2]>::from(range.bounds().into_inner()));
                assert!(bounds.is_sorted_by(|one, next| one < next));
            }
        }
        _ => names(&request).into_iter().flatten().for_each(|name| is_name(&name)),
    }
    Understood
}

/// Whatever the digests, the server sends each record at most once.
fn buckets(theirs: &BucketDigests) {
    let hashes: Vec<_> = (0..=u8::MAX).step_by(5).map(|n| [n; 32]).collect();
    assert!(theirs.differing(&hashes).is_sorted_by(|one, next| one < next));
}

/// The names in a request, as far as they are any.
fn names(request: &MetaRequest) -> Vec<Option<BlobName>> {
    match request {
        MetaRequest::Put(request) => {
            vec![request.name().ok(), request.name_and_mode().ok().map(|(name, _)| name)]
        }
        MetaRequest::Get(request) => {
            match request.without_mode().as_ref().unwrap_or(request).key() {
                Ok(BlobKey::Name(name)) => vec![Some(name)],
                _ => Vec::new(),
            }
        }
        MetaRequest::List(request) => {
            vec![request.without_modes().as_ref().unwrap_or(request).after().ok().flatten()]
        }
        MetaRequest::Delete(request) => vec![request.name().ok()],
        MetaRequest::Rename(request) => vec![request.from().ok(), request.to().ok()],
        MetaRequest::Copy(request) => vec![request.from().ok(), request.to().ok()],
        MetaRequest::Find(request) => vec![request.query().ok()],
        _ => Vec::new(),
    }
}

fn is_name(name: &BlobName) {
    assert!((1..=MAX_BLOB_NAME_LEN).contains(&name.as_str().len()));
    assert!(!name.as_str().contains(char::is_control));
}

fn named_blob(bytes: &[u8]) {
    if let Ok(blob) = NamedBlob::decode(bytes) {
        assert!(bytes.len() <= MAX_BLOB_ENTRY_LEN);
        is_name(&blob.name);
        is_strict(bytes, NamedBlob::decode);
        is_fixed_point(&blob, |blob| blob.encode().into_vec(), NamedBlob::decode);
        assert_eq!(NamedFile::decode(bytes).map(|file| file.blob), Ok(blob));
    }
    if let Ok(file) = NamedFile::decode(bytes) {
        assert!(bytes.len() <= MAX_BLOB_ENTRY_LEN && file.mode.bits() <= 0o777);
        is_name(&file.blob.name);
        is_strict(bytes, NamedFile::decode);
        is_fixed_point(&file, |file| file.encode().into_vec(), NamedFile::decode);
    }
}

fn name_change(bytes: &[u8]) {
    if let Ok(change) = NameChange::decode(bytes) {
        assert!(bytes.len() <= MAX_BLOB_ENTRY_LEN);
        is_strict(bytes, NameChange::decode);
        is_fixed_point(&change, |change| change.encode().into_vec(), NameChange::decode);
    }
}

/// What can be read of the items can be written again, and reads as the same.
fn handed(request: &DiscoverRequest) {
    let read =
        request.items().flatten().filter_map(|item| UnverifiedAnnouncement::decode(item).ok());
    let signed: Vec<_> = read.filter_map(|announcement| announcement.verify().ok()).collect();
    let mut again = DiscoverRequest::new(request.proof);
    assert!(signed.iter().all(|announcement| again.push(announcement)));
    assert!(again.items().eq(signed.iter().map(|announcement| Ok(announcement.bytes()))));
}

pub(crate) fn response(bytes: &[u8]) -> Outcome {
    let Ok(response) = MetaResponse::decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_RESPONSE_LEN);
    is_strict(bytes, MetaResponse::decode);
    is_fixed_point(&response, MetaResponse::encode, MetaResponse::decode);
    match response {
        MetaResponse::Error(error) => {
            assert_eq!(error.code().number(), error.code);
            // Of the codes that we know, each has one number.
            let is_named = !matches!(error.code(), ErrorCode::Other(_));
            assert_eq!(is_named, (1..=12).contains(&error.code));
        }
        MetaResponse::Whoami(whoami) => {
            if let Some(item) = &whoami.about {
                about(item);
            }
        }
        MetaResponse::Peers(page) => {
            let mut len = 0;
            for item in page.items().flatten() {
                len += item.len();
                peer_entry(item);
            }
            assert!(len <= MAX_RESPONSE_LEN);
        }
        MetaResponse::Status(report) => {
            status_report(&report);
        }
        MetaResponse::Introducers(report) => {
            introducers_report(&report);
        }
        MetaResponse::Explanation(bytes) => {
            explanation(&bytes);
        }
        MetaResponse::Discovered(report) => {
            discover_report(&report);
        }
        MetaResponse::Blobs(page) => page.items().flatten().for_each(named_blob),
        MetaResponse::Blob(item) => named_blob(&item),
        MetaResponse::Changed(item) => name_change(&item),
        other => panic!("a response without a check: {other:?}"),
    }
    Understood
}

pub(crate) fn about(bytes: &[u8]) -> Outcome {
    let Ok(about) = About::<UnverifiedAnnouncement>::decode(bytes) else {
        return Refused;
    };
    is_strict(bytes, About::<UnverifiedAnnouncement>::decode);
    assert!(about.features.len() <= MAX_LIST_LEN);
    check_announcement(&about.announcement);
    let Ok(announcement) = about.announcement.verify() else {
        return Refused;
    };
    let about = About {
        announcement,
        node_id: about.node_id,
        agent: about.agent,
        network_tag: about.network_tag,
        features: about.features,
        table_size: about.table_size,
    };
    let written = about.encode();
    let again = About::<UnverifiedAnnouncement>::decode(&written).expect("what we write is read");
    assert_eq!(again.announcement.bytes(), about.announcement.bytes());
    assert_eq!((again.node_id, again.agent), (about.node_id, about.agent));
    assert_eq!((again.network_tag, again.features), (about.network_tag, about.features));
    assert_eq!(again.table_size, about.table_size);
    Understood
}

/// An entry with a state, which no input is unless a fuzzer finds one.
fn stated_peer(bytes: &[u8]) {
    let decode = |bytes: &[u8]| StatedPeer::<UnverifiedAnnouncement>::decode(bytes);
    if let Ok(Some(peer)) = decode(bytes) {
        is_strict(bytes, decode);
        if let Ok(peer) = peer.verify() {
            let again =
                decode(&peer.encode()).expect("what we write is read").expect("it is known");
            assert_eq!((again.state, again.gone_for), (peer.state, peer.gone_for));
        }
    }
}

/// A fuzzer can't sign. So what it makes up is signed by our key, too, and read as a whole.
pub(crate) fn keyring(bytes: &[u8]) -> Outcome {
    let is_signed = SignedKeyring::decode(bytes).is_ok_and(|it| it.bytes() == bytes);
    let (Some(version), Some(rest)) = (bytes.get(64..65), bytes.get(97..)) else { return Refused };
    let body = [version, KEY.public().as_bytes(), rest].concat();
    let signature = KEY.sign(&[b"id-keyring-v1:", &body[..]].concat()).to_bytes();
    if let Ok(keyring) = SignedKeyring::decode(&[&signature[..], &body].concat()) {
        assert!(keyring.bytes().len() <= MAX_KEYRING_LEN && keyring.secrets.len() <= MAX_SECRETS);
        assert!(keyring.used().is_some() && keyring.networks().is_ok());
        let again = SignedKeyring::sign((*keyring).clone(), &KEY).expect("what is read is right");
        assert_eq!(*again, *keyring);
        assert!(SignedKeyring::decode(again.bytes()).is_ok_and(|read| read == again));
    }
    Outcome::understood_if(is_signed)
}

pub(crate) fn peer_entry(bytes: &[u8]) -> Outcome {
    let decode = |bytes: &[u8]| -> Result<_, DecodeError> {
        PeerEntry::<UnverifiedAnnouncement>::decode(bytes)
    };
    stated_peer(bytes);
    let Ok(entry) = decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_ENTRY_LEN);
    is_strict(bytes, decode);
    check_announcement(&entry.announcement);
    let Ok(entry) = entry.verify() else {
        return Refused;
    };
    let written = entry.encode();
    assert!(written.len() <= MAX_ENTRY_LEN);
    let again = decode(&written).expect("what we write is read");
    assert_eq!(again.announcement.bytes(), entry.announcement.bytes());
    assert_eq!((again.age, again.source), (entry.age, entry.source));
    assert_eq!(again.verified_age, entry.verified_age);
    Understood
}

pub(crate) fn status_report(bytes: &[u8]) -> Outcome {
    let Ok(report) = StatusReport::decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_RESPONSE_LEN);
    is_strict(bytes, StatusReport::decode);
    let lens = [report.neighbours.len(), report.channels.len(), report.counters.len()];
    assert!(lens.iter().all(|len| *len <= MAX_LIST_LEN), "{lens:?}");
    let encode = |report: &StatusReport| report.encode().into_vec();
    is_fixed_point(&report, encode, StatusReport::decode);
    Understood
}

pub(crate) fn introducers_report(bytes: &[u8]) -> Outcome {
    let Ok(report) = IntroducersReport::decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_RESPONSE_LEN);
    is_strict(bytes, IntroducersReport::decode);
    assert!(report.introducers.len() <= MAX_INTRODUCERS);
    let encode = |report: &IntroducersReport| report.encode().into_vec();
    is_fixed_point(&report, encode, IntroducersReport::decode);
    Understood
}

pub(crate) fn discover_report(bytes: &[u8]) -> Outcome {
    let Ok(report) = DiscoverReport::decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_RESPONSE_LEN);
    is_strict(bytes, DiscoverReport::decode);
    assert!(report.refused.len() <= MAX_LIST_LEN);
    let encode = |report: &DiscoverReport| report.encode().into_vec();
    is_fixed_point(&report, encode, DiscoverReport::decode);
    Understood
}

pub(crate) fn explanation(bytes: &[u8]) -> Outcome {
    let decode = |bytes: &[u8]| -> Result<_, DecodeError> {
        Explanation::<UnverifiedAnnouncement>::decode(bytes)
    };
    let Ok(explanation) = decode(bytes) else {
        return Refused;
    };
    assert!(bytes.len() <= MAX_EXPLANATION_LEN);
    is_strict(bytes, decode);
    if let Some(entry) = &explanation.entry {
        check_announcement(&entry.announcement);
        assert_eq!(entry.announcement.claimed().node_id, explanation.node_id);
    }
    let Ok(explanation) = explanation.verify() else {
        return Refused;
    };
    let written = explanation.encode();
    assert!(written.len() <= MAX_EXPLANATION_LEN);
    let again = decode(&written).expect("what we write is read");
    let again = again.verify().expect("what verified verifies again");
    assert_eq!(again.encode(), written);
    // All but the entry, which can't be compared and is a target of its own.
    let (again, explanation) =
        (Explanation { entry: None, ..again }, Explanation { entry: None, ..explanation });
    assert_eq!(format!("{again:?}"), format!("{explanation:?}"));
    Understood
}
