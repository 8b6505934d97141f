//! Builds and signs one announcement.

use std::time::Duration;

use id_proto::{
    Extensions, NetworkTag, PeerAnnouncement, SignedAnnouncement, Tags, Watchers,
    iroh_base::SecretKey, limits,
};

use super::OwnFacts;
use crate::{failure_detector::FailureTimeout, membership::Now};

/// Clamps an interval to the range that the protocol allows.
pub(super) fn clamp_interval(interval: Duration) -> Duration {
    let (min, max) = limits::INTERVAL_SECS.into_inner();
    interval.clamp(Duration::from_secs(min.into()), Duration::from_secs(max.into()))
}

/// The key, and the contents of the next announcement.
#[derive(Debug)]
pub(super) struct Signer {
    pub(super) key: SecretKey,
    pub(super) agent: String,
    pub(super) facts: OwnFacts,
    pub(super) tags: Tags,
    pub(super) timeout: FailureTimeout,
    /// The version of the network's keyring that this node holds.
    pub(super) keyring: Option<u64>,
    /// `None` without gossip.
    pub(super) watchers: Option<Watchers>,
}

impl Signer {
    /// Signs an announcement. Omits addresses that do not fit or that the protocol cannot encode.
    pub(super) fn sign(
        &self,
        tag: NetworkTag,
        interval: Duration,
        seq: u64,
        now: Now,
    ) -> SignedAnnouncement {
        let interval = clamp_interval(interval);
        let Self { ref tags, ref key, keyring, watchers, .. } = *self;
        let extensions =
            Extensions { tags, keyring, failure_timeout: self.timeout.get(), watchers };
        let sign = |it| SignedAnnouncement::sign_with(it, extensions, key);
        let mut announcement = PeerAnnouncement {
            node_id: self.key.public(),
            name: self.facts.name.clone(),
            blob_count: self.facts.blob_count,
            timestamp_secs: now.unix.as_secs(),
            seq,
            network_tag: tag,
            // Rounded up, so that peers do not expect the next announcement too early.
            interval_secs: interval.as_secs() as u32 + u32::from(interval.subsec_nanos() > 0),
            addrs: Vec::new(),
            agent: self.agent.clone(),
        };
        for addr in &self.facts.addrs {
            announcement.addrs.push(addr.clone());
            if sign(announcement.clone()).is_err() {
                announcement.addrs.pop();
            }
        }
        sign(announcement).expect("name, agent and tags were checked before")
    }
}
