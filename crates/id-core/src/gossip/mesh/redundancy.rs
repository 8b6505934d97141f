//! Proves that a link is redundant before it is closed.
//!
//! In a trial, one broadcast is withheld from the links under test. A neighbour that offers us that
//! broadcast has received it over another path, so closing its link can't partition the overlay.
//! The other neighbours get the broadcast when the trial ends. Any Plumtree peer can be tested this
//! way.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use id_proto::iroh_base::PublicKey;

use crate::gossip::wire::MessageId;

/// How long a broadcast is withheld. Origin: several hops between continents, and less than the
/// 1.5 s in which a refutation must arrive.
pub(super) const TRIAL_TIME: Duration = Duration::from_millis(750);
/// Trials after each change. Origin: a guess; one can fail because other nodes withhold the same
/// broadcast.
const MAX_TRIALS: u32 = 4;
/// How long after a change trials may start, so that no link closes in an idle network. Origin:
/// seven broadcasts of a quiet network.
const WINDOW: Duration = Duration::from_secs(15);
/// How many offers are remembered, since one may precede its broadcast. Origin: a guess.
const MAX_OFFERS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Redundancy {
    n_left: u32,
    until: Duration,
    offers: VecDeque<(PublicKey, MessageId)>,
    trial: Option<Trial>,
}

#[derive(Debug)]
struct Trial {
    content: MessageId,
    /// The neighbours under test, and the frame that each is owed.
    withheld: BTreeMap<PublicKey, Option<Vec<u8>>>,
}

impl Redundancy {
    /// Allows trials again, because a link may have become redundant.
    pub(super) fn rearm(&mut self, now: Duration) {
        (self.n_left, self.until) = (MAX_TRIALS, now + WINDOW);
    }

    pub(super) fn is_due(&self, now: Duration) -> bool {
        self.trial.is_none() && self.n_left > 0 && now < self.until
    }

    /// Starts a trial of `peers` with a new broadcast that none of them delivered.
    pub(super) fn start(&mut self, content: MessageId, peers: Vec<PublicKey>) {
        self.n_left -= 1;
        let withheld = peers.into_iter().map(|peer| (peer, None)).collect();
        self.trial = Some(Trial { content, withheld });
    }

    /// Keeps `frame` if the trial withholds it from `peer`, and returns it otherwise.
    pub(super) fn filter(&mut self, peer: &PublicKey, frame: Vec<u8>) -> Option<Vec<u8>> {
        if let Some(trial) = &mut self.trial
            && let Some(owed) = trial.withheld.get_mut(peer)
            && crate::gossip::wire::message_id(&frame) == Some(trial.content)
        {
            *owed = Some(frame);
            return None;
        }
        Some(frame)
    }

    /// Records that `peer` has a broadcast.
    pub(super) fn on_offer(&mut self, peer: PublicKey, content: MessageId) {
        self.offers.truncate(MAX_OFFERS - 1);
        self.offers.push_front((peer, content));
    }

    /// Returns the neighbours that have passed the trial, each once.
    pub(super) fn take_proven(&mut self) -> Vec<PublicKey> {
        let Some(Trial { content, withheld }) = &mut self.trial else { return Vec::new() };
        let offered = self.offers.drain(..).filter(|(_, it)| it == content).map(|(peer, _)| peer);
        offered.filter(|peer| withheld.remove(peer).is_some()).collect()
    }

    /// Ends the trial, and returns the frames that are still owed.
    pub(super) fn finish(&mut self) -> Vec<(PublicKey, Vec<u8>)> {
        let withheld = self.trial.take().into_iter().flat_map(|trial| trial.withheld);
        withheld.filter_map(|(peer, frame)| Some((peer, frame?))).collect()
    }
}
