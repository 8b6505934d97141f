//! Retries after transient failures.

use id_proto::iroh_base::PublicKey;

use crate::{
    AskError,
    crawl::{
        event::CrawlEvent,
        limits::{Depth, MAX_ATTEMPTS, MAX_PUT_OFF},
        peer::Progress,
        state::{CrawlState, Cut},
    },
};

impl CrawlState {
    /// Returns whether the request in flight to `peer` is retried after `error`.
    pub(super) fn may_retry(&self, peer: &PublicKey, error: &AskError) -> bool {
        let asked = self.peers.get(peer).filter(|peer| peer.is_asking());
        let may_pass = error.kind.is_transient() && self.queue_retry.len() < MAX_PUT_OFF;
        may_pass && asked.is_some_and(|peer| peer.report.attempts < MAX_ATTEMPTS)
    }

    /// Queues `id` for a retry when no other peer is waiting. With unlimited depth, deeper levels
    /// do not wait for it.
    pub(super) fn queue_retry(&mut self, id: PublicKey, error: AskError) -> Option<CrawlEvent> {
        let mut in_flight = self.take_in_flight(id)?;
        // With a depth limit, depths must be exact.
        if self.limits.max_depth == Depth::Unlimited {
            self.frontier.overtake(in_flight.position);
        }
        in_flight.failure = Some(error.clone());
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        if !in_flight.is_reached {
            peer.not_reached(error.kind);
        }
        peer.progress = Progress::PutOff(in_flight);
        self.queue_retry.push_back(id);
        Some(CrawlEvent::PutOff { peer: id, error })
    }

    /// Starts the retry that has waited longest.
    pub(super) fn begin_retry(&mut self) -> Option<PublicKey> {
        let id = self.queue_retry.pop_front()?;
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        let progress = std::mem::replace(&mut peer.progress, Progress::Known(None));
        let Progress::PutOff(mut in_flight) = progress else {
            unreachable!("the peer is queued for a retry")
        };
        in_flight.is_reached = false;
        let told = std::mem::take(&mut in_flight.told);
        in_flight.named_before.extend(&told.named);
        peer.progress = Progress::InFlight(in_flight);
        Some(id)
    }

    /// Fails all queued retries with their original errors, which do not count as aborted.
    pub(super) fn cancel_retries(&mut self) -> Vec<CrawlEvent> {
        std::mem::take(&mut self.queue_retry).into_iter().map(|id| self.fail(id)).collect()
    }

    fn fail(&mut self, id: PublicKey) -> CrawlEvent {
        let peer = self.peers.get_mut(&id).expect("the peer is known");
        let progress = std::mem::replace(&mut peer.progress, Progress::Known(None));
        let Progress::PutOff(mut in_flight) = progress else {
            unreachable!("the peer is queued for a retry")
        };
        let error = in_flight.failure.take().expect("a queued retry has an error");
        self.conclude(id, *in_flight, Err(error), Cut::No)
    }
}
