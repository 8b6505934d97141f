//! Keeps a node that yields to another node with its key out of that one's way.
//!
//! A peer's endpoint takes both nodes for one, and sends its handshakes along any open connection
//! to that id. The node that yields therefore leaves the topic. It polls one peer instead, by a
//! short request, and returns once the other node is gone or no peer confirms that it runs.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{Core, Output};
use crate::{Now, membership::BeaconResult, scale::MeshPolicy};

/// The pause between polls. Origin: the node then takes over within the time that a crash takes to
/// detect, and stays well below a peer's rate limit for explanations.
const POLL_GAP: Duration = Duration::from_secs(3);

#[derive(Debug)]
pub(super) struct Standby {
    /// When the next poll is due; `None` during one.
    pub(super) due: Option<Duration>,
    /// The peer that has responded to the last poll.
    source: Option<PublicKey>,
    n_failures: usize,
}

impl Standby {
    pub(super) fn on_polled(&mut self, peer: PublicKey, result: &BeaconResult, now: Duration) {
        let has_failed = matches!(result, BeaconResult::Unknown);
        self.n_failures += usize::from(has_failed);
        (self.due, self.source) = (Some(now + POLL_GAP), (!has_failed).then_some(peer));
    }
}

impl Core {
    /// Begins, continues or ends the standby.
    pub(super) fn review_standby(&mut self, now: Now) {
        let is_due = self.membership.standby_beacon(now.mono).is_some();
        if is_due && self.membership.is_in_topic() {
            self.standby =
                Some(Standby { due: Some(now.mono + POLL_GAP), source: None, n_failures: 0 });
            self.outputs.push(Output::Standby(true));
            self.membership.set_standby(true, now);
        } else if !is_due && !self.membership.is_leaving() && self.standby.take().is_some() {
            self.outputs.push(Output::Standby(false));
            self.membership.set_standby(false, now);
            // The new mesh begins with the default policy, and knows no neighbour.
            self.policy = MeshPolicy::default();
            self.send_policy(now.mono);
            self.restart_search(now.mono);
        }
        self.take_outputs(now.mono);
        self.poll_other(now.mono);
    }

    /// Sends the beacon if that is due: to the last peer that has responded, or else to the next one.
    fn poll_other(&mut self, now: Duration) {
        let Some(standby) = &mut self.standby else { return };
        if standby.due.take_if(|due| now >= *due).is_none() {
            return;
        }
        let peers = self.membership.rejoin_order();
        let source = peers.iter().find(|it| Some(it.node_id()) == standby.source);
        let peer = source.or_else(|| peers.get(standby.n_failures.checked_rem(peers.len())?));
        match peer.zip(self.membership.standby_beacon(now)) {
            Some((peer, beacon)) => {
                let addr = self.membership.dialable(&peer.announcement);
                self.outputs.push(Output::SendBeacon(addr, beacon.clone()));
            }
            None => standby.due = Some(now + POLL_GAP),
        }
    }
}

#[cfg(test)]
mod tests;
