//! The `known` file: announcements and states of live and departed peers, with a checksum.

use std::{collections::BTreeMap, net::IpAddr, path::Path, time::Duration};

use id_core::membership::{PeerIps, SavedPeer, SavedState};
use id_proto::{
    NetworkTag, SignedAnnouncement, TagSet,
    limits::{MAX_SIGNED_LEN, MAX_TAG_SET_LEN},
};

use super::files::{Verified, load_list, verify_checksum, with_checksum};

/// Maximum number of peers in the file. Origin: this covers the maximum number of departed peers,
/// and as many live ones.
pub(super) const MAX_KNOWN: usize = 2048;
/// Maximum encoded length of a state and its time.
const MAX_STATE_LEN: usize = 32;
/// The value in an item's state field that marks a section header. The item holds a network tag,
/// and the following peers were saved by that network, whichever tag they announced. Earlier
/// releases skip such items.
const SECTION: &str = "network";
/// The value in an item's state field that marks a tag set. Those of live peers are saved too: a
/// peer may die before the next run, and no node then serves its set.
const TAG_SET: &str = "tags";
/// The value in an item's state field that marks the [`PeerIps`], as a list of ids and addresses.
const PEER_IPS: &str = "ips";
/// Maximum encoded length of an id and its IP address.
const MAX_PEER_IP_LEN: usize = 32 + 17;
/// Maximum encoded length of all that is saved for one peer.
const MAX_PEER_LEN: usize = MAX_SIGNED_LEN + MAX_TAG_SET_LEN + 2 * MAX_STATE_LEN + MAX_PEER_IP_LEN;
const MAX_LEN: u64 = (MAX_KNOWN * MAX_PEER_LEN + 64) as u64;
/// The format version, the first byte after the checksum.
const VERSION: u8 = 0;

/// A peer, its state, and the Unix time at which that state began.
pub(crate) type KnownPeer = SavedPeer;

/// A peer and the network that saved it. After a secret change, a lost peer's last announcement
/// still names the old network.
pub(super) type NetworkPeer = (NetworkTag, KnownPeer);

/// The content of the file.
type Content = (Vec<NetworkPeer>, Vec<([u8; 32], IpAddr)>);

pub(super) fn load(path: &Path, verified: &Verified<'_>) -> (Vec<NetworkPeer>, PeerIps) {
    let (peers, ips) = load_list(path, MAX_LEN, |bytes| decode_saved(bytes, verified));
    let ips = BTreeMap::from_iter(ips);
    let ip_of = |(_, (it, ..)): &NetworkPeer| Some((it.node_id, *ips.get(it.node_id.as_bytes())?));
    let ips = peers.iter().filter_map(ip_of).collect();
    (peers, ips)
}

/// Returns the network that has saved the first peer. Never renames the file.
pub(super) fn network_tag(path: &Path) -> Option<NetworkTag> {
    let bytes = super::files::read_bounded(path, MAX_LEN).ok()??;
    let (_version, items) = verify_checksum(&bytes)?.split_first()?;
    match postcard::take_from_bytes::<(&str, u64, &[u8])>(items).ok()?.0 {
        (SECTION, _, tag) => tag.try_into().ok().map(NetworkTag),
        (_, _, peer) => Some(Verified::default().decode(peer)?.network_tag),
    }
}

#[cfg(any(test, feature = "test-util"))]
pub(crate) fn encode<'a>(
    known: impl Iterator<Item = (&'a SignedAnnouncement, SavedState, Duration)>,
) -> Vec<u8> {
    encode_saved(known.map(|peer| (peer.0.network_tag, peer)), &PeerIps::new())
}

/// Encodes peers, each with the network that saves it. The first ones are kept if not all fit.
pub(super) fn encode_saved<'a>(
    known: impl Iterator<Item = (NetworkTag, (&'a SignedAnnouncement, SavedState, Duration))>,
    ips: &PeerIps,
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
    let peers = || sections.values().flatten().map(|(peer, ..)| *peer);
    let sets: BTreeMap<_, _> =
        peers().filter_map(|it| it.tag_set()).map(|set| (set.digest(), set.bytes())).collect();
    let ips: Vec<_> =
        peers().filter_map(|it| Some((it.node_id.as_bytes(), ips.get(&it.node_id)?))).collect();
    let ips = (!ips.is_empty()).then(|| postcard::to_stdvec(&ips).expect("it encodes into memory"));
    let sets = sets.into_values().map(|set| (TAG_SET, 0_u64, set));
    for item in sets.chain(ips.as_deref().map(|ips| (PEER_IPS, 0, ips))) {
        body = postcard::to_extend(&item, body).expect("it encodes into memory");
    }
    with_checksum(&body)
}

#[cfg(any(test, feature = "test-util"))]
pub(crate) fn decode(bytes: &[u8]) -> Option<Vec<KnownPeer>> {
    Some(decode_saved(bytes, &Verified::default())?.0.into_iter().map(|(_, peer)| peer).collect())
}

/// Decodes the file, skipping peers with invalid signatures or unknown states. Returns `None` if it
/// is corrupt.
fn decode_saved(bytes: &[u8], verified: &Verified<'_>) -> Option<Content> {
    let (version, mut rest) = verify_checksum(bytes)?.split_first()?;
    let (mut known, mut sets) = (Vec::<NetworkPeer>::new(), BTreeMap::new());
    let (mut n_items, mut section, mut ips) = (0, None, Vec::new());
    while !rest.is_empty() {
        let (item, tail) = postcard::take_from_bytes::<(&str, u64, &[u8])>(rest).ok()?;
        let (state, since, original) = item;
        n_items += usize::from(state != TAG_SET && state != PEER_IPS);
        match state {
            SECTION => section = original.try_into().ok().map(NetworkTag),
            TAG_SET => sets.extend(TagSet::decode(original).map(|set| (set.digest(), set))),
            PEER_IPS => ips = postcard::from_bytes(original).ok()?,
            _ => {}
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
    (*version == VERSION && n_items <= MAX_KNOWN).then_some((known, ips))
}

#[cfg(test)]
mod tests {
    use id_proto::{Extensions, Network, PeerAnnouncement, PeerState, Tags, iroh_base::SecretKey};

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
    fn full_file_keeps_each_tag_set_and_address() {
        let (key, since) = (SecretKey::from_bytes(&[1; 32]), Duration::MAX);
        let tagged = |n: usize| {
            let tags = Tags::new([("notes", format!("{n:4090}"))]).unwrap();
            SignedAnnouncement::sign_with(peer(1).statement().clone(), Extensions::new(&tags), &key)
                .unwrap()
        };
        let peers: Vec<_> = (0..MAX_KNOWN).map(tagged).collect();
        let states = [SavedState::Present, SavedState::Gone(PeerState::Lost)].into_iter().cycle();
        let known =
            peers.iter().zip(states).map(|(it, state)| (it.network_tag, (it, state, since)));
        let ips = PeerIps::from([(key.public(), "2001:db8::1".parse().unwrap())]);
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("known"), encode_saved(known, &ips)).unwrap();
        let (loaded, loaded_ips) = load(&dir.path().join("known"), &Verified::default());
        let sets = loaded.iter().map(|(_, (peer, ..))| peer.tag_set());
        assert!(sets.eq(peers.iter().map(SignedAnnouncement::tag_set)));
        assert_eq!(loaded_ips, ips);
    }

    #[test]
    fn section_counts_towards_the_limit() {
        let (peer, network) = (peer(1), NetworkTag([7; 16]));
        let many = std::iter::repeat_n(
            (network, (&peer, SavedState::Gone(PeerState::Lost), Duration::ZERO)),
            9999,
        );
        let file = encode_saved(many, &PeerIps::new());
        let mut rest = &verify_checksum(&file).unwrap()[1..];
        let mut n_items = 0;
        while let Ok((_, tail)) = postcard::take_from_bytes::<(&str, u64, &[u8])>(rest) {
            (n_items, rest) = (n_items + 1, tail);
        }
        assert_eq!(n_items, MAX_KNOWN, "a file with more items is rejected");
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
