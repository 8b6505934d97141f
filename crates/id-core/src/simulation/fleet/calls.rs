//! The requests between the machines of a fleet.

use std::{ops::ControlFlow, time::Duration};

use id_proto::{AskError, roster::SyncResponse};

use super::{Event, Fleet, Observer, REPLY_TIMEOUT, Ticket};
use crate::{
    KeyringHint,
    simulation::stand_ins::{self, denied, error_of, timed_out},
    trust::{Call, Change, Exchange, Input, Reply},
};

pub(super) const LATENCY: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(5);

impl<O: Observer> Fleet<O> {
    /// Serves a call of machine `caller` at its peer.
    pub(super) fn serve(&mut self, caller: usize, mut exchange: Box<Exchange>, call: Call) {
        let server = self.index(&exchange.peer().id).filter(|it| self.reaches(caller, *it));
        let Some((server, secrets)) = server.and_then(|it| Some((it, self.secrets(it)?))) else {
            return self.schedule(caller, TIMEOUT, Event::Result(exchange, Err(timed_out())));
        };
        let id = self.id(caller);
        let result = match call {
            Call::Sync(request, _) => {
                let from = (&id, self.machines[server].known.contains(&caller));
                let result = stand_ins::serve(secrets, from, &request, self.unix(server));
                if let Ok(response) = &result {
                    self.deliver(server, caller, response);
                    let hint = KeyringHint::of_request(id, &request, response);
                    hint.into_iter().for_each(|it| self.handle(server, Input::Hint(it)));
                }
                result
            }
            Call::Join(_) if secrets.is_revoked(&id) => Err(denied()),
            Call::Join(record) => {
                let ticket = self.ticket();
                self.joins.insert(ticket, (caller, self.machines[caller].n_runs, exchange));
                self.schedule(caller, REPLY_TIMEOUT, Event::Timeout(ticket));
                let join = Change::Join(id, record.bytes().to_vec());
                return self.handle(server, Input::Change(join, ticket));
            }
        };
        self.schedule(caller, LATENCY, Event::Result(exchange, result));
    }

    /// Responds to a join, once `server` has decided it.
    pub(super) fn finish_join(
        &mut self,
        (caller, run): (usize, u32),
        server: usize,
        exchange: Box<Exchange>,
        reply: Reply,
    ) {
        let welcome =
            |()| self.secrets(server).unwrap().welcome(&self.id(caller), self.unix(server));
        let result = reply.and_then(welcome).map_err(error_of);
        if self.is_run(caller, run) {
            result.iter().for_each(|it| self.deliver(server, caller, it));
            self.schedule(caller, LATENCY, Event::Result(exchange, result));
        }
    }

    pub(super) fn time_out(&mut self, ticket: Ticket) {
        if let Some((caller, _, exchange)) = self.joins.remove(&ticket) {
            self.resume(caller, exchange, Err(timed_out()));
        }
    }

    /// Records that `caller` receives a response, whether or not it accepts that.
    pub(super) fn deliver(&mut self, server: usize, caller: usize, response: &SyncResponse) {
        self.observer.on_response(&self.world, server, caller, response);
        let secrets = response.keyrings.iter().flat_map(|it| &it.secrets);
        self.machines[caller].given.extend(secrets.map(|it| it.secret.clone()));
    }

    /// Continues an exchange with the result of its last call.
    pub(super) fn resume(
        &mut self,
        at: usize,
        mut exchange: Box<Exchange>,
        result: Result<SyncResponse, AskError>,
    ) {
        let next = match &result {
            Err(error) if error.kind == timed_out().kind => ControlFlow::Break(result),
            _ => exchange.resume(result),
        };
        match next {
            ControlFlow::Continue(call) => self.schedule(at, LATENCY, Event::Call(exchange, call)),
            ControlFlow::Break(result) => {
                self.handle(at, Input::Ended(exchange.end(result).into()))
            }
        }
    }
}
