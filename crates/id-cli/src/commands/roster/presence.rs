//! The states of the members that the local node does not list as live.

use anyhow::Result;
use id_client::{
    StandingState, Verdict,
    id_proto::{Peer, PeerState, iroh_base::PublicKey},
    internals::{StartNode, Wait},
};
use id_render::how_gone;

use crate::{
    commands::{
        node_state::{absence, wait_note},
        operator::{Operator, Secrets},
    },
    exit::Exit,
    stderr,
};

/// The node's gone peers, and whether it can tell that a member is gone.
#[derive(Debug)]
pub(super) struct Presence {
    absence: Vec<Peer>,
    verdict: Verdict,
}

impl Presence {
    /// Queries the local node for its members, and waits for a complete list, as `peers` does.
    pub(super) async fn of(operator: &mut Operator) -> Result<(Self, Secrets)> {
        let mut wait = Wait::new(operator.timeout).on_long_wait(wait_note(true));
        loop {
            let secret = operator.network.tag();
            let client = operator.client.clone().with_network(operator.network.clone());
            let mut node = StartNode::query(&client, operator.node.clone()).await;
            wait.until_filled(&mut node).await;
            let secrets = operator.ask_and_follow().await;
            let verdict = match &secrets {
                Err(error) => Verdict::Failed(error.clone()),
                Ok(_) if operator.network.tag() == secret => node.confirm().await,
                Ok(_) => Verdict::Doubtful(StandingState::Joining.because("changing its secret")),
            };
            if !wait.retries(&verdict, Some(secret)).await {
                let secrets = secrets.map_err(|error| operator.failed(&error))?;
                let absence = absence(client, operator.node.clone()).await.unwrap_or_default();
                return Ok((Self { absence, verdict }, secrets));
            }
        }
    }

    /// Returns the state of a member that is not live: the one that the node reports, or out of
    /// reach if the node's standing keeps it from observing members. Returns `None` if neither
    /// applies.
    pub(super) fn state(&self, member: &PublicKey) -> Option<&'static str> {
        let is_blind = self.verdict.standing().is_some_and(|it| it.state != StandingState::Expired);
        let known = how_gone(&self.absence, &member.to_string());
        known.or(is_blind.then_some(PeerState::OutOfReach.as_str()))
    }

    pub(super) fn is_complete(&self) -> bool {
        self.verdict.is_complete()
    }

    /// Reports if the members' states are unreliable, and returns the exit code for that case.
    pub(super) fn report_doubt(&self) -> Option<Exit> {
        match &self.verdict {
            Verdict::Complete => None,
            // Every roster command reports a lost membership when it ends, so don't report it
            // twice.
            Verdict::Doubtful(standing) if standing.state.is_out() => None,
            verdict if verdict.is_joining() => {
                stderr::warning("the node is still joining its network");
                Some(Exit::StoppedEarly)
            }
            Verdict::Doubtful(standing) => {
                stderr::failure(&format!("the states are unknown, because the node is {standing}"));
                Some(Exit::Unmet)
            }
            _ => {
                stderr::failure(
                    "the states are unknown, because the node has not reported its standing",
                );
                Some(Exit::Unmet)
            }
        }
    }
}
