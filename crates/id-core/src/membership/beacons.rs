//! Both ends of the poll by which a node on standby stays in touch without gossip.
//!
//! The peer broadcasts the caller's [beacon](super::table::duplicate), and explains what it lists
//! under the caller's id.

use std::time::Duration;

use id_proto::{
    GossipMessage, NetworkTag, SignedAnnouncement, UnverifiedAnnouncement, iroh_base::PublicKey,
};

use super::{Membership, Now, event::Provenance};
use crate::Rate;

/// The rate at which the beacons of all callers are broadcast. Origin: each of a few duplicates
/// needs one within the lifetime of an announcement.
const BEACON_RATE: Rate = Rate { burst: 2, gap: Duration::from_secs(10) };

/// What a peer holds under the id of a node on standby.
#[derive(Debug)]
pub enum BeaconResult {
    /// It lists this announcement, which has this age.
    Listed(Box<UnverifiedAnnouncement>, Duration),
    /// It no longer lists the id.
    Removed,
    /// It does not know, or has not responded.
    Unknown,
}

impl Membership {
    /// Returns the beacon, if this node has to be on standby.
    pub(crate) fn standby_beacon(&self, now: Duration) -> Option<&SignedAnnouncement> {
        self.announcer.duplicates.standby_beacon(now)
    }

    /// Begins or ends the standby, during which the node has no neighbours.
    pub(crate) fn set_standby(&mut self, is_on_standby: bool, now: Now) {
        (self.is_on_standby, self.out.changed) = (is_on_standby, true);
        self.neighbours().clone().into_iter().for_each(|peer| self.on_neighbour_down(peer, now));
        self.run_due(now);
    }

    /// Handles the response of `by` to this node's beacon.
    pub(super) fn on_beacon_sent(&mut self, by: PublicKey, result: BeaconResult, now: Now) {
        let is_other_listed = match result {
            BeaconResult::Listed(listed, age) => {
                let (tag, addrs) = (listed.claimed().network_tag, listed.claimed().addrs.clone());
                let tag = self.rules.get(tag).map_or(self.tag(), |it| it.tag);
                self.admit_announcement(tag, *listed, Provenance::Synced(by), age, now);
                self.announcer.duplicates.is_at(&addrs)
            }
            BeaconResult::Removed => false,
            BeaconResult::Unknown => return,
        };
        if is_other_listed {
            self.announcer.duplicates.on_listed(now.mono);
        } else if self.announcer.duplicates.yields_to_duplicate(now.mono) {
            self.announcer.take_over(now);
        }
    }

    /// Broadcasts the beacon of the caller `by`, if another node is listed under that id.
    pub(super) fn on_beacon(&mut self, tag: NetworkTag, signed: &[u8], by: PublicKey, now: Now) {
        let Ok(beacon) = UnverifiedAnnouncement::decode(signed) else { return };
        let claimed = beacon.claimed();
        // A beacon is older than the listed announcement, so it changes no table.
        let is_beacon = claimed.node_id == by
            && self.check_origin(tag, claimed, now).is_ok()
            && self.entry(&by).is_some_and(|it| it.announcement.seq > claimed.seq);
        if is_beacon
            && self.beacons.take(BEACON_RATE, now.mono)
            && let Ok(beacon) = beacon.verify()
        {
            self.out.broadcast(GossipMessage::announce(&beacon), false);
        }
    }
}
