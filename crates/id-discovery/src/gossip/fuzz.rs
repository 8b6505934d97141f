//! The fuzzer's entry to gossip frames and notices.

use std::time::Duration;

use id_core::gossip::{
    Notice,
    mesh::{Config, Input, Mesh, Output},
    wire::{self, FrameRules, InboundFrame, MAX_FRAME},
};
use id_proto::{iroh_base::SecretKey, limits::MAX_GOSSIP_LEN};
use rand::{SeedableRng, rngs::StdRng};
use tokio::time::Instant;

use super::peer_addr_cache::PeerAddrCache;

/// Delivers a frame to a node with two neighbours, and returns whether it decodes.
///
/// # Panics
///
/// Panics if a notice changes when it is encoded again, or the node sends an invalid frame.
pub fn gossip_frame(frame: &[u8]) -> bool {
    const JOIN: &[u8] = &[0, 0, 0];
    let rules = FrameRules { topic: [0; 32].into(), max_len: MAX_GOSSIP_LEN };
    let decode = |frame: &[u8]| {
        Some(frame)
            .filter(|it| it.len() <= MAX_FRAME)
            .and_then(|it| wire::decode(rules, it).ok())
            .map(|it| it.0)
    };
    let Some(inbound) = decode(frame) else { return false };
    if let InboundFrame::Notice(notice) = &inbound {
        assert_eq!(Notice::from_frame(&notice.to_frame()).as_ref(), Some(notice));
    }
    let [me, sender, other] = [1, 2, 3].map(|seed| SecretKey::from_bytes(&[seed; 32]).public());
    let (config, rng) = (Config::new(rules.topic, true), StdRng::seed_from_u64(1));
    let mut mesh = Mesh::new(me, Default::default(), config, rng, Instant::now());
    let join = |peer| Input::Frame(peer, decode(JOIN).expect("a valid frame"));
    for input in [Input::Join(Vec::new()), join(sender), join(other), Input::Frame(sender, inbound)]
    {
        for output in mesh.handle(input, Duration::ZERO) {
            match output {
                Output::Send(_, frame) => assert!(decode(&frame).is_some(), "{frame:?}"),
                Output::PeerAddrs(peer, data) => {
                    let mut cache = PeerAddrCache::default();
                    cache.insert(peer, &data);
                    let policy = id_client::AddressPolicy::new(&id_proto::Network::public());
                    assert_eq!(cache.get(peer, &policy).id, peer);
                }
                _ => {}
            }
        }
    }
    true
}
