//! The `known` file: announcements and states of live and departed peers, with a checksum.

use std::{path::Path, time::Duration};

use id_proto::{PeerState, SignedAnnouncement, UnverifiedAnnouncement, limits::MAX_SIGNED_LEN};

use super::files::{load_list, verify_checksum, with_checksum};

/// Maximum number of peers in the file. Origin: the limit of departed peers, and as many live ones.
const MAX_KNOWN: usize = 2048;
/// Maximum encoded length of a state and its time.
const MAX_STATE_LEN: usize = 32;
const MAX_LEN: u64 = (MAX_KNOWN * (MAX_SIGNED_LEN + MAX_STATE_LEN) + 64) as u64;
/// The format version, the first byte after the checksum.
const VERSION: u8 = 0;

/// A peer, its state, and the Unix time at which that state began.
pub(crate) type KnownPeer = (SignedAnnouncement, PeerState, Duration);

pub(super) fn load(path: &Path) -> Vec<KnownPeer> {
    load_list(path, MAX_LEN, decode)
}

pub(crate) fn encode<'a>(
    known: impl Iterator<Item = (&'a SignedAnnouncement, PeerState, Duration)>,
) -> Vec<u8> {
    let mut body = vec![VERSION];
    for (announcement, state, since) in known.take(MAX_KNOWN) {
        let item = (state.as_str(), since.as_secs(), announcement.bytes());
        body = postcard::to_extend(&item, body).expect("it encodes into memory");
    }
    with_checksum(&body)
}

/// Decodes the file, skipping peers with invalid signatures or unknown states. Returns `None` if it
/// is corrupt.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<KnownPeer>> {
    let (version, mut rest) = verify_checksum(bytes)?.split_first()?;
    let mut known = Vec::new();
    let mut n_items = 0;
    while !rest.is_empty() {
        let (item, tail) = postcard::take_from_bytes::<(&str, u64, &[u8])>(rest).ok()?;
        n_items += 1;
        let (state, since, original) = item;
        let peer = UnverifiedAnnouncement::decode(original).ok().and_then(|it| it.verify().ok());
        let state = PeerState::from_name(state);
        known
            .extend(peer.zip(state).map(|(peer, state)| (peer, state, Duration::from_secs(since))));
        rest = tail;
    }
    (*version == VERSION && n_items <= MAX_KNOWN).then_some(known)
}

#[cfg(test)]
mod tests {
    use id_proto::{Network, PeerAnnouncement, iroh_base::SecretKey};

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
        let known = [(peer(1), PeerState::Here, since), (peer(2), PeerState::Left, since * 2)];
        let file = encode(known.iter().map(|(peer, state, since)| (peer, *state, *since)));
        assert_eq!(decode(&file).unwrap(), known);
        assert_eq!(decode(&encode([].into_iter())), Some(Vec::new()));
    }

    #[test]
    fn corrupt_file_and_later_version_are_rejected() {
        let file = encode([(&peer(1), PeerState::Lost, Duration::ZERO)].into_iter());
        assert_eq!(decode(&file[..file.len() - 1]), None);
        assert_eq!(decode(&with_checksum(&[VERSION + 1])), None);
        // A length prefix that exceeds the file.
        assert_eq!(
            decode(&with_checksum(&[VERSION, 4, b'l', b'o', b's', b't', 0, 255, 255, 3])),
            None
        );
    }
}
