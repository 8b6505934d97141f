//! The `known` file: announcements and states of live and departed peers, with a checksum.

use std::{collections::BTreeMap, path::Path, time::Duration};

use id_proto::{NetworkTag, SignedAnnouncement, TagSet, limits::MAX_SIGNED_LEN};

use super::files::{Verified, load_list, verify_checksum, with_checksum};
use crate::core::membership::{SavedPeer, SavedState};

/// Maximum number of peers in the file. Origin: this covers the maximum number of departed peers,
/// and as many live ones.
pub(super) const MAX_KNOWN: usize = 2048;
/// Maximum encoded length of a state and its time.
const MAX_STATE_LEN: usize = 32;
/// The value in an item's state field that marks a section header. The item holds a network tag,
/// and the following peers were saved by that network, whichever tag they announced. Earlier
/// releases skip such items.
const SECTION: &str = "network";
/// The value in an item's state field that marks the tag set of a gone peer. Earlier releases skip
/// such items. The tag sets of live peers are not saved, because those peers serve them again.
const TAG_SET: &str = "tags";
const MAX_BODY_LEN: usize = MAX_KNOWN * (MAX_SIGNED_LEN + MAX_STATE_LEN);
const MAX_LEN: u64 = (MAX_BODY_LEN + 64) as u64;
/// The format version, the first byte after the checksum.
const VERSION: u8 = 0;

/// A peer, its state, and the Unix time at which that state began.
pub(crate) type KnownPeer = SavedPeer;

/// A peer and the network that saved it. After a secret change, a lost peer's last announcement
/// still names the old network.
pub(super) type NetworkPeer = (NetworkTag, KnownPeer);

pub(super) fn load(path: &Path, verified: &Verified<'_>) -> Vec<NetworkPeer> {
    load_list(path, MAX_LEN, |bytes| decode_saved(bytes, verified))
}

#[cfg(any(test, feature = "test-util"))]
pub(crate) fn encode<'a>(
    known: impl Iterator<Item = (&'a SignedAnnouncement, SavedState, Duration)>,
) -> Vec<u8> {
    encode_saved(known.map(|peer| (peer.0.network_tag, peer)))
}

/// Encodes peers, each with the network that saves it. The first ones are kept if not all fit.
pub(super) fn encode_saved<'a>(
    known: impl Iterator<Item = (NetworkTag, (&'a SignedAnnouncement, SavedState, Duration))>,
) -> Vec<u8> {
    let mut sections = BTreeMap::<Option<NetworkTag>, Vec<_>>::new();
    let mut n_items = 0;
    for (network, peer) in known {
        let section = Some(network).filter(|network| *network != peer.0.network_tag);
        n_items += 1 + usize::from(section.is_some() && !sections.contains_key(&section));
        if n_items > MAX_KNOWN {
            break;
        }
        sections.entry(section).or_default().push(peer);
    }
    let mut body = vec![VERSION];
    for (network, peers) in &sections {
        let section = network.iter().map(|network| (SECTION, 0, &network.0[..]));
        let peers = peers.iter().map(|(it, state, at)| (state.name(), at.as_secs(), it.bytes()));
        for item in section.chain(peers) {
            body = postcard::to_extend(&item, body).expect("it encodes into memory");
        }
    }
    let gone =
        sections.values().flatten().filter(|(_, state, _)| matches!(state, SavedState::Gone(_)));
    let sets = gone.filter_map(|(peer, ..)| peer.tag_set());
    for set in sets.take(MAX_KNOWN.saturating_sub(n_items)) {
        // Earlier releases reject a longer file.
        if body.len() + set.bytes().len() + MAX_STATE_LEN <= MAX_BODY_LEN {
            body = postcard::to_extend(&(TAG_SET, 0u64, set.bytes()), body)
                .expect("it encodes into memory");
        }
    }
    with_checksum(&body)
}

#[cfg(any(test, feature = "test-util"))]
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<KnownPeer>> {
    Some(decode_saved(bytes, &Verified::default())?.into_iter().map(|(_, peer)| peer).collect())
}

/// Decodes the file, skipping peers with invalid signatures or unknown states. Returns `None` if it
/// is corrupt.
fn decode_saved(bytes: &[u8], verified: &Verified<'_>) -> Option<Vec<NetworkPeer>> {
    let (version, mut rest) = verify_checksum(bytes)?.split_first()?;
    let (mut known, mut sets) = (Vec::<NetworkPeer>::new(), BTreeMap::new());
    let (mut n_items, mut section) = (0, None);
    while !rest.is_empty() {
        let (item, tail) = postcard::take_from_bytes::<(&str, u64, &[u8])>(rest).ok()?;
        n_items += 1;
        let (state, since, original) = item;
        if state == SECTION {
            section = original.try_into().ok().map(NetworkTag);
        }
        if state == TAG_SET {
            sets.extend(TagSet::decode(original).map(|set| (set.digest(), set)));
        }
        if let Some((peer, state)) = verified.decode(original).zip(SavedState::from_name(state)) {
            let network = section.unwrap_or(peer.network_tag);
            known.push((network, (peer, state, Duration::from_secs(since))));
        }
        rest = tail;
    }
    for (_, (peer, ..)) in &mut known {
        let set = peer.tag_digest().and_then(|digest| sets.get(&digest));
        if let Some(complete) = set.and_then(|set| peer.with_tag_set(set)) {
            *peer = complete;
        }
    }
    (*version == VERSION && n_items <= MAX_KNOWN).then_some(known)
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, PeerAnnouncement, PeerState, Tags, iroh_base::SecretKey};

    use super::*;

    fn peer(seed: u8) -> SignedAnnouncement {
        let key = SecretKey::from_bytes(&[seed; 32]);
        let announcement = PeerAnnouncement {
            node_id: key.public(),
            name: Some("cellar".to_owned()),
            blob_count: 0,
            timestamp_secs: 7,
            seq: 1,
            network_tag: Network::public().tag(),
            interval_secs: 30,
            addrs: Vec::new(),
            agent: "test".to_owned(),
        };
        SignedAnnouncement::sign(announcement, &key).unwrap()
    }

    #[test]
    fn round_trip_keeps_state_and_time() {
        let since = Duration::from_secs(1_800_000_000);
        let known = [
            (peer(1), SavedState::Present, since),
            (peer(2), SavedState::Gone(PeerState::Left), since * 2),
        ];
        let file = encode(known.iter().map(|(peer, state, since)| (peer, *state, *since)));
        assert_eq!(decode(&file).unwrap(), known);
        assert_eq!(decode(&encode([].into_iter())), Some(Vec::new()));
    }

    #[test]
    fn earlier_releases_skip_unverified_peers() {
        let known = [(peer(1), SavedState::Unverified, Duration::ZERO)];
        let file = encode(known.iter().map(|(peer, state, since)| (peer, *state, *since)));
        assert_eq!(decode(&file).unwrap(), known);
        let body = &verify_checksum(&file).unwrap()[1..];
        let (state, _) = postcard::take_from_bytes::<&str>(body).unwrap();
        assert_eq!(PeerState::from_name(state), None);
    }

    #[test]
    fn tag_sets_of_gone_peers_are_saved_as_far_as_they_fit() {
        let tags = Tags::new([("notes", "n".repeat(4000))]).unwrap();
        let key = SecretKey::from_bytes(&[1; 32]);
        let peer =
            SignedAnnouncement::sign_tagged(peer(1).statement().clone(), &tags, &key).unwrap();
        let file = |state, n| encode(std::iter::repeat_n((&peer, state, Duration::ZERO), n));
        let has_set = |state| decode(&file(state, 1)).unwrap()[0].0.missing_tags().is_none();
        assert_eq!(
            [SavedState::Gone(PeerState::Lost), SavedState::Present].map(has_set),
            [true, false]
        );
        assert!(file(SavedState::Gone(PeerState::Lost), 1000).len() as u64 <= MAX_LEN);
    }

    #[test]
    fn section_counts_towards_the_limit() {
        let (peer, network) = (peer(1), NetworkTag([7; 16]));
        let many = std::iter::repeat_n(
            (network, (&peer, SavedState::Gone(PeerState::Lost), Duration::ZERO)),
            9999,
        );
        let file = encode_saved(many);
        let mut rest = &verify_checksum(&file).unwrap()[1..];
        let mut n_items = 0;
        while let Ok((_, tail)) = postcard::take_from_bytes::<(&str, u64, &[u8])>(rest) {
            (n_items, rest) = (n_items + 1, tail);
        }
        assert_eq!(n_items, MAX_KNOWN, "earlier releases reject a file with more items");
    }

    #[test]
    fn corrupt_file_and_later_version_are_rejected() {
        let file =
            encode([(&peer(1), SavedState::Gone(PeerState::Lost), Duration::ZERO)].into_iter());
        assert_eq!(decode(&file[..file.len() - 1]), None);
        assert_eq!(decode(&with_checksum(&[VERSION + 1])), None);
        // A length prefix that exceeds the file.
        assert_eq!(
            decode(&with_checksum(&[VERSION, 4, b'l', b'o', b's', b't', 0, 255, 255, 3])),
            None
        );
    }
}
