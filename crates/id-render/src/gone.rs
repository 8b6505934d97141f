//! Suspected and gone peers, as reported by a node.

use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    time::Duration,
};

use id_client::{Peer, PeerState, PeerStatus, id_proto::iroh_base::PublicKey};
use serde::{Deserialize, Serialize};

use crate::{Document, Row, read, row};

impl Document {
    /// Sets the peers' states and the gone peers from one node's suspected and gone peers.
    ///
    /// A gone peer that the document lists stays there, because another node may have newer
    /// information.
    pub fn set_states(&mut self, stated: &[Peer]) {
        let by_id: HashMap<_, _> = stated.iter().map(|it| (it.id.to_string(), it)).collect();
        for row in &mut self.peers {
            let stated = by_id.get(&row.node_id);
            let has_answered = row.status == PeerStatus::Answered;
            row.silent_secs = stated.and_then(|it| it.silent_for()).map(|it| it.as_secs_f64());
            row.state = Some(match stated.map(|it| it.state) {
                Some(state) if state.is_present() => Some(PeerState::Suspected),
                Some(state) if !has_answered && !is_former(state) => Some(state),
                _ => (has_answered || row.age_secs.is_some()).then_some(PeerState::Here),
            });
        }
        self.set_gone(stated);
    }

    pub(crate) fn set_gone(&mut self, stated: &[Peer]) {
        let gone = stated.iter().filter(|it| !it.state.is_present()).map(Row::of);
        let gone = gone.filter(|it| self.position(&it.node_id).is_none());
        let (former, gone) = gone.partition(Row::is_former);
        (self.gone, self.former) = (Some(gone), former);
    }

    /// Sets [`Row::churn`] by the roster's judgement of each peer's id, name and state.
    pub fn mark_churn(
        &mut self,
        judge: impl Fn(&PublicKey, Option<&str>, PeerState) -> Option<Duration>,
    ) {
        for row in self.peers.iter_mut().chain(self.gone.iter_mut().flatten()) {
            let state = row.state().filter(|it| *it != PeerState::Here);
            row.churn = state
                .and_then(|state| judge(&row.node_id.parse().ok()?, row.name.as_deref(), state));
        }
    }

    /// Returns the peers that are lost, have left or are out of reach.
    pub fn gone(&self) -> &[Row] {
        self.gone.as_deref().unwrap_or_default()
    }
}

/// Returns the state of a gone or revoked peer among a node's suspected and gone ones.
pub fn how_gone(stated: &[Peer], node_id: &str) -> Option<&'static str> {
    let id = node_id.parse().ok()?;
    let state = stated.iter().find(|it| it.id == id)?.state;
    (!state.is_present() && state != PeerState::Replaced).then(|| state.as_str())
}

fn is_former(state: PeerState) -> bool {
    matches!(state, PeerState::Replaced | PeerState::Revoked)
}

impl Row {
    /// Returns the state that a node reports, if any.
    pub fn state(&self) -> Option<PeerState> {
        self.state.flatten()
    }

    /// Returns whether the peer was replaced or revoked.
    pub fn is_former(&self) -> bool {
        self.state().is_some_and(is_former)
    }

    /// Returns whether this is the row of a gone peer, rather than of one that was listed.
    pub fn is_gone(&self) -> bool {
        self.gone_secs.is_some()
    }
}

/// The fields of a [`Row`] that the JSON format has for a gone peer.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Departure {
    #[serde(deserialize_with = "read::node_id")]
    node_id: String,
    name: Option<String>,
    #[serde(with = "row::state")]
    state: Option<Option<PeerState>>,
    since: Option<String>,
    gone_secs: f64,
    #[serde(deserialize_with = "read::addrs")]
    addrs: Option<Vec<String>>,
    agent: Option<String>,
    tags: Option<BTreeMap<String, String>>,
    ip: Option<IpAddr>,
}

impl From<&Row> for Departure {
    fn from(row: &Row) -> Self {
        let ip = row.ip();
        let Row { node_id, name, state, since, gone_secs, addrs, agent, tags, .. } = row.clone();
        let (gone_secs, tags) = (gone_secs.unwrap_or_default(), tags.flatten());
        Self { node_id, name, state, since, gone_secs, addrs, agent, tags, ip }
    }
}

impl From<Departure> for Row {
    fn from(departure: Departure) -> Self {
        let Departure { node_id, name, state, since, gone_secs, addrs, agent, tags, ip } =
            departure;
        Self {
            node_id,
            name,
            verified: true,
            addrs,
            agent,
            ip: Some(ip),
            tags: Some(tags),
            state,
            since,
            gone_secs: Some(gone_secs),
            silent_secs: Some(gone_secs),
            ..Self::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::samples;

    #[test]
    fn listed_peer_stays_listed_and_is_gone_only_without_a_response() {
        let states = [
            (1, PeerState::Lost),
            (2, PeerState::Suspected),
            (3, PeerState::Lost),
            (8, PeerState::Revoked),
            (9, PeerState::Left),
        ];
        let stated =
            states.map(|(seed, state)| samples::stated(samples::announcement(seed, None), state));
        let mut document = samples::complete();
        document.set_states(&stated);
        let state = |peer: &Peer| document.peers[document.position(&peer.id.to_string())?].state();
        let listed = [PeerState::Here, PeerState::Suspected, PeerState::Lost].map(Some);
        assert_eq!([0, 1, 2].map(|at| state(&stated[at])), listed);
        let states = |rows: &[Row]| rows.iter().filter_map(Row::state).collect::<Vec<_>>();
        assert_eq!(states(document.gone()), [PeerState::Left]);
        assert_eq!(states(&document.former), [PeerState::Revoked]);
        let how = [1, 3, 4].map(|at| how_gone(&stated, &stated[at].id.to_string()));
        assert_eq!(how, [None, Some("revoked"), Some("left")]);
    }
}
