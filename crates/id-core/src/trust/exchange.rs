//! The calls that make up one pull or notice. The result of each call decides the next.

use std::{collections::VecDeque, ops::ControlFlow};

use id_proto::{
    AskError, FailKind, SyncRequest,
    iroh_base::{EndpointAddr, SecretKey},
    roster::{SignedRecord, SyncResponse},
};

use super::schedule::Job;
use crate::{keyring::Secrets, roster::Roster};

/// One request to the peer.
#[derive(Debug)]
pub enum Call {
    /// `Join`, with a record that this node has signed.
    Join(SignedRecord),
    /// `Sync`. The records that the roster contains need not be verified again.
    Sync(Box<SyncRequest>, Option<Roster>),
}

/// A finished exchange.
#[derive(Debug)]
pub struct Outcome {
    pub(super) job: Job,
    pub(super) result: Result<SyncResponse, AskError>,
}

/// The requests to one peer that pull its records and keyrings, or tell it of ours.
#[derive(Debug)]
pub struct Exchange {
    job: Job,
    /// The calls that are still to try, each with its condition.
    calls: VecDeque<(When, Call)>,
    /// The condition of the last call.
    last: When,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum When {
    /// No call has succeeded.
    Always,
    /// The peer has refused `Sync`. This node's lease has then lapsed in the peer's roster, and the
    /// secret has changed since.
    Refused,
}

impl Exchange {
    /// Plans the calls of `job`. `now` is the Unix time in seconds.
    pub(super) fn new(job: Job, secrets: &Secrets, identity: &SecretKey, now: u64) -> Self {
        let request = secrets.request(&job.peer.id, job.is_pull(), now);
        let roster = secrets.roster().filter(|_| job.is_pull()).cloned();
        let mut calls = VecDeque::from([(When::Always, Call::Sync(request.into(), roster))]);
        if let Some(admission) = secrets.admission().filter(|_| job.is_pull()) {
            let sign = |join| SignedRecord::sign(admission.roster, join, now, identity).ok();
            let joins = secrets.applications(now).into_iter().filter_map(sign).map(Call::Join);
            // A node that knows that it is not on the roster applies first, because a `Sync` might
            // succeed without admitting it.
            match secrets.needs_sponsor(now) {
                true => joins.rev().for_each(|it| calls.push_front((When::Always, it))),
                false => calls.extend(joins.map(|it| (When::Refused, it))),
            }
        }
        Self { job, calls, last: When::Always }
    }

    /// Returns the peer to call, so that the driver can complete its addresses.
    pub fn peer(&mut self) -> &mut EndpointAddr {
        &mut self.job.peer
    }

    /// Returns the first call.
    pub fn begin(&mut self) -> Call {
        self.calls.pop_front().expect("there is a `Sync` call").1
    }

    /// Takes the result of a call. Returns the next call, or else the result of the exchange.
    pub fn resume(
        &mut self,
        result: Result<SyncResponse, AskError>,
    ) -> ControlFlow<Result<SyncResponse, AskError>, Call> {
        let Err(error) = &result else { return ControlFlow::Break(result) };
        let next = match (self.last, error.kind) {
            _ if self.calls.front().is_some_and(|it| it.0 == When::Always) => When::Always,
            (_, FailKind::Unsupported) => return ControlFlow::Break(result),
            (When::Refused, _) | (When::Always, FailKind::NotMember) => When::Refused,
            (When::Always, _) => return ControlFlow::Break(result),
        };
        let at = self.calls.iter().position(|it| it.0 == next);
        let Some((_, call)) = at.and_then(|at| self.calls.remove(at)) else {
            return ControlFlow::Break(result);
        };
        self.last = next;
        ControlFlow::Continue(call)
    }

    /// Ends the exchange, with its result or with the failure of its connection.
    pub fn end(self, result: Result<SyncResponse, AskError>) -> Outcome {
        Outcome { job: self.job, result }
    }
}

#[cfg(test)]
mod tests {
    use id_proto::{
        Network,
        roster::{RosterId, RosterInvitation},
    };

    use super::*;
    use crate::{
        keyring::{ActiveNetworks, Admission, PersistedSecrets},
        trust::schedule::Schedule,
    };

    /// Returns the calls of a node without a roster, whose peer responds with `errors` in turn.
    fn calls(has_invitation: bool, errors: &[FailKind]) -> Vec<&'static str> {
        let (key, roster) = (SecretKey::from_bytes(&[1; 32]), RosterId([2; 32]));
        let mut admission =
            Admission { roster, topic: "office".into(), lease: None, offered: None };
        admission.offer(
            &RosterInvitation { roster, key: key.clone(), peers: Vec::new() },
            &key,
            None,
        );
        let admission = has_invitation.then_some(admission);
        let [used, accepted] = ["new", "old"].map(|it| Network::derive("office", it).unwrap());
        let configured = ActiveNetworks { used, accepted: vec![accepted] };
        let persisted = PersistedSecrets { admission, ..Default::default() };
        let secrets = Secrets::new(key.public(), configured, Default::default(), persisted);
        let mut schedule = Schedule::default();
        schedule.poll(crate::testing::id(3).into());
        let job = schedule.take_job(|| secrets.summary(), Default::default()).unwrap();
        let mut exchange = Exchange::new(job, &secrets, &key, 0);
        let first = exchange.begin();
        let next = |kind: &_| exchange.resume(Err(AskError::new(*kind, ""))).continue_value();
        let name = |call| match call {
            Call::Join(_) => "join",
            Call::Sync(..) => "sync",
        };
        [first].into_iter().chain(errors.iter().map_while(next)).map(name).collect()
    }

    #[test]
    fn node_off_the_roster_applies_first_and_once() {
        assert_eq!(calls(true, &[FailKind::NotMember; 3]), ["join", "sync"]);
        assert_eq!(calls(false, &[FailKind::NotMember; 3]), ["sync"]);
    }
}
