//! The peers that people know, gone ones among them: signed originals with their states, behind a checksum.

use std::{io, path::Path, time::Duration};

use id_proto::{PeerState, SignedAnnouncement, UnverifiedAnnouncement, limits::MAX_SIGNED_LEN};

use super::files::{checked, read_bounded, set_aside, with_checksum};

/// Most peers in a file. Origin: as many that are gone as a node remembers, and as many that are there.
const MAX_KNOWN: usize = 2048;
/// Longest state and moment.
const MAX_STATE_LEN: usize = 32;
const MAX_LEN: u64 = (MAX_KNOWN * (MAX_SIGNED_LEN + MAX_STATE_LEN) + 64) as u64;
/// The first byte behind the checksum. A later version takes the next number.
const VERSION: u8 = 0;

/// A peer, its state, and since when in unix time.
pub(crate) type KnownPeer = (SignedAnnouncement, PeerState, Duration);

pub(super) fn load(path: &Path) -> Vec<KnownPeer> {
    let read = read_bounded(path, MAX_LEN).and_then(|bytes| match bytes {
        None => Ok(Vec::new()),
        Some(bytes) => decode(&bytes)
            .ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "checksum or content")),
    });
    read.unwrap_or_else(|error| {
        set_aside(path, &error.to_string());
        Vec::new()
    })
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

/// The peers in a file, but for those that nobody signed, or whose state this release doesn't know. `None` if it is damaged.
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<KnownPeer>> {
    let (version, mut rest) = checked(bytes)?.split_first()?;
    let mut known = Vec::new();
    let mut n_items = 0;
    while !rest.is_empty() {
        let (item, behind) = postcard::take_from_bytes::<(&str, u64, &[u8])>(rest).ok()?;
        n_items += 1;
        let (state, since, original) = item;
        let peer = UnverifiedAnnouncement::decode(original).ok().and_then(|it| it.verify().ok());
        let state = PeerState::from_name(state);
        known
            .extend(peer.zip(state).map(|(peer, state)| (peer, state, Duration::from_secs(since))));
        rest = behind;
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
    fn who_is_saved_is_read_with_state_and_time() {
        let since = Duration::from_secs(1_800_000_000);
        let known = [(peer(1), PeerState::Here, since), (peer(2), PeerState::Left, since * 2)];
        let file = encode(known.iter().map(|(peer, state, since)| (peer, *state, *since)));
        assert_eq!(decode(&file).unwrap(), known);
        assert_eq!(decode(&encode([].into_iter())), Some(Vec::new()));
    }

    #[test]
    fn damaged_file_and_one_of_a_later_version_are_none() {
        let file = encode([(&peer(1), PeerState::Lost, Duration::ZERO)].into_iter());
        assert_eq!(decode(&file[..file.len() - 1]), None);
        assert_eq!(decode(&with_checksum(&[VERSION + 1])), None);
        // A length that lies.
        assert_eq!(
            decode(&with_checksum(&[VERSION, 4, b'l', b'o', b's', b't', 0, 255, 255, 3])),
            None
        );
    }
}
