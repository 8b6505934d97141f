//! Requests for links: which ones the mesh accepts, and which of its own it withdraws.

use std::time::Duration;

use id_proto::iroh_base::PublicKey;

use super::{ACTIVE_VIEW, Config, Mesh, Message, Notice, Output, Priority, wire};

/// How long after a peer became a neighbour its request or second connection is taken for a
/// simultaneous dial, not a restart. Origin: a guess; a dial takes less.
pub const CROSSED_DIAL_WINDOW: Duration = Duration::from_secs(1);

impl Mesh {
    /// Adds peers to the passive view. The state machine then sends one of them a `Neighbor`
    /// request, which is withdrawn if the refill has ended.
    pub(super) fn on_shuffle_reply(&mut self, peer: PublicKey, peers: Message) {
        if !self.neighbours.contains(&peer) {
            self.refill.count_refusal();
        }
        self.receive(peer, peers);
        self.limit_refill();
    }

    pub(super) fn limit_refill(&mut self) {
        if !self.refill.may_continue(self.neighbours.len(), self.now) {
            self.withdraw_request();
        } else {
            self.skip_needless_refill();
        }
    }

    pub(super) fn skip_needless_refill(&mut self) {
        let is_worthwhile = self.refill.is_worthwhile(self.neighbours.len(), self.now);
        if self.policy.is_resuming || self.policy.is_large && !is_worthwhile {
            self.withdraw_request();
        }
    }

    /// Drops the request that the state machine has just made, as if it had been refused.
    pub(super) fn withdraw_request(&mut self) {
        let is_request =
            |it: &Output| matches!(it, Output::Send(_, frame) if wire::is_neighbour_request(frame));
        if let Some(index) = self.outputs.iter().position(is_request)
            && let Output::Send(peer, _) = self.outputs.remove(index)
        {
            self.inject(peer, &wire::DISCONNECT);
        }
    }

    /// Accepts a join, and starts only one random walk. The walks would lead mostly to other recent
    /// joiners, so the joiner chooses its other neighbours from the table. In a surge, later joiners bring it
    /// further links, and it needs no walk at all.
    pub(super) fn on_large_join(&mut self, peer: PublicKey, join: Message) {
        // This precedes the response, at which the joiner would announce itself.
        self.outputs.push(Output::Send(peer, Notice::Forwarded.to_frame()));
        self.on_request(peer, join);
        let is_walk =
            |it: &Output| matches!(it, Output::Send(_, frame) if wire::is_forward_join(frame));
        let mut has_walk = self.policy.is_surging();
        self.outputs.retain(|it| !(is_walk(it) && std::mem::replace(&mut has_walk, true)));
    }

    pub(super) fn on_request(&mut self, peer: PublicKey, request: Message) {
        let (n, Config { max_retained, is_private, .. }) = (self.neighbours.len(), self.config);
        let is_settled = |since: Duration| self.now >= since + CROSSED_DIAL_WINDOW;
        if self.neighbours.since(&peer).is_some_and(is_settled) && wire::is_join(&request) {
            return self.on_repeated_join(peer, request);
        }
        if n < ACTIVE_VIEW || self.neighbours.contains(&peer) {
            return self.receive(peer, request);
        }
        if !is_private && self.now < self.ban_guard_until {
            // An offender that keeps returning under new keys evicts only itself.
            self.neighbours.newest().into_iter().for_each(|newest| self.dismiss(newest));
        } else if max_retained > 0 && n >= ACTIVE_VIEW + max_retained {
            return self.refuse(peer);
        }
        self.receive(peer, request);
    }

    /// Responds to the join of a neighbour, which has not seen the earlier response: it has restarted,
    /// or is another node with that key. The state machine stays silent until that one is confirmed.
    fn on_repeated_join(&mut self, peer: PublicKey, join: Message) {
        self.receive(peer, join);
        let is_response = |it: &Output| matches!(it, Output::Send(to, frame) if *to == peer && wire::is_neighbour_request(frame));
        if !self.outputs.iter().any(is_response) {
            let response = wire::neighbour_request(Priority::High, &self.own_addrs);
            self.outputs.extend(response.map(|frame| Output::Send(peer, frame)));
        }
    }

    /// Refuses a request by downgrading it to low priority. The refusal names other peers to try.
    fn refuse(&mut self, peer: PublicKey) {
        let before_close = self.outputs.len();
        self.inject(peer, &wire::LOW_PRIORITY_REQUEST);
        if !self.neighbours.contains(&peer) {
            self.outputs.insert(before_close, Output::Send(peer, Notice::Full.to_frame()));
            self.outputs.push(Output::LimitReached);
        }
    }
}
