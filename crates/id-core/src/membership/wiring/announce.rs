//! Connects the announcer to the settings and the other components.

use std::time::Duration;

use id_proto::{Tags, iroh_base::PublicKey};

use crate::{
    failure_detector::FailureTimeout,
    membership::{Input, Membership, Now, announce::Audience},
};

impl Membership {
    /// Broadcasts an announcement if one is due, and passes the resulting digests on.
    pub(in crate::membership) fn announce(&mut self, now: Now) {
        let audience = match (self.is_isolated(), self.neighbours().is_empty()) {
            (false, _) => Audience::Responsive,
            (true, false) => Audience::Silent,
            (true, true) => Audience::Nobody,
        };
        self.announcer.n_expected = self.restart.as_ref().map_or(0, |it| it.n_peers);
        self.announcer.poll(&self.table, audience, now, &mut self.out);
        let own = self.announcer.forwarder().is_none().then(|| self.announcer.broadcast().seq);
        self.syncs.set_digest(self.digest.replace(&self.me, None, own), now.mono);
    }

    /// Handles the notice that `by` has forwarded this node's join. A restarted node does not delay
    /// its announcement, because peers may suspect it.
    pub(crate) fn on_forwarded(&mut self, by: PublicKey, now: Duration) {
        let has_run = self.lost().next().is_some() && !self.peers.is_first_run();
        if !has_run && !self.is_resuming() && self.announcer.on_forwarded(by, now) {
            self.syncs.surge.on_own_join(now);
        }
    }

    pub(crate) fn announces_relay(&self) -> bool {
        self.announcer.announces_relay()
    }

    /// Replaces the announced tags.
    pub(crate) fn set_tags(&mut self, tags: Tags, now: Now) {
        self.tags.retire(self.announcer.own());
        self.announcer.set_tags(tags, self.is_private(), now);
        self.take(Input::Tick, now);
    }

    /// Sets the tags before the first broadcast.
    pub fn begin_with_tags(&mut self, tags: Tags, now: Now) {
        self.announcer.begin_with_tags(tags, &self.table, now, &mut self.out);
    }

    /// Returns the keyring version that this node announces.
    pub fn keyring(&self) -> Option<u64> {
        self.announcer.keyring()
    }

    /// Sets the keyring version to announce, and broadcasts a change if it `is_news`.
    pub(crate) fn set_keyring(&mut self, version: Option<u64>, is_news: bool, now: Now) {
        self.announcer.set_keyring(version, is_news, now);
    }

    /// Sets and announces this node's failure timeout.
    pub(crate) fn set_failure_timeout(&mut self, timeout: FailureTimeout, now: Now) {
        self.liveness.detector.set_timeout(timeout);
        self.announcer.set_failure_timeout(timeout, now);
    }
}
