//! What the local node knows of the members that it does not list as live.

use id_client::id_proto::{PeerState, iroh_base::PublicKey};
use id_node::StandingState;
use id_render::Absence;
use tokio::time::Instant;

use crate::{
    commands::{
        node_state::{Readiness, absence, await_join},
        operator::Operator,
    },
    exit::Exit,
    stderr,
};

/// The node's gone peers, and whether it can tell that a member is down.
#[derive(Debug, Default)]
pub(super) struct Presence {
    absence: Absence,
    readiness: Readiness,
}

impl Presence {
    /// Queries the local node, and waits for one that is joining, as `peers` does.
    pub(super) async fn of(operator: &Operator) -> Self {
        let client = operator.client.clone().with_network(operator.network.clone());
        let query = async {
            let deadline = Instant::now().checked_add(operator.timeout / 2)?;
            let session = client.connect(operator.node.clone()).await.ok()?;
            let readiness = await_join(&session, deadline, true).await;
            let absence = absence(client.clone(), operator.node.clone()).await.unwrap_or_default();
            Some(Self { absence, readiness })
        };
        // The query for the members reports a node that does not respond.
        query.await.unwrap_or_default()
    }

    /// Returns the state of a member that is not live, if the node knows more than that.
    pub(super) fn state(&self, member: &PublicKey) -> Option<&'static str> {
        let Readiness { is_joining, doubt } = &self.readiness;
        let is_blind =
            *is_joining || doubt.as_ref().is_some_and(|it| it.state != StandingState::Expired);
        let known = self.absence.how_gone(&member.to_string());
        known.or(is_blind.then_some(PeerState::OutOfReach.as_str()))
    }

    /// Reports that the states cannot be trusted, and returns the exit code for that.
    pub(super) fn report_doubt(&self) -> Option<Exit> {
        use StandingState::{Expired, Revoked};
        match &self.readiness {
            // Every command for the roster ends with that message.
            Readiness { doubt: Some(it), .. } if matches!(it.state, Expired | Revoked) => None,
            Readiness { doubt: Some(standing), .. } => {
                stderr::failure(&format!("the states are unknown, because the node is {standing}"));
                Some(Exit::Unmet)
            }
            Readiness { is_joining: true, .. } => {
                stderr::warning("the node is still joining its network");
                Some(Exit::StoppedEarly)
            }
            _ => None,
        }
    }
}
