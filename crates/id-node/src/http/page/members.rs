//! The roster's part of the page: roles, and members that the node has forgotten or never met.

use std::collections::{HashMap, HashSet};

use id_render::{Document, Extras, GonePeer};

use crate::roster::Roster;

/// The state of a member without any known announcement.
pub(super) const ABSENT: &str = "absent";

/// The role of each member, by node id. Empty if the network has no roster.
#[derive(Debug, Default)]
pub(super) struct Roles(HashMap<String, &'static str>);

impl Roles {
    /// Collects the roles, and adds the members that no table lists to the gone peers.
    pub(super) fn add(roster: &Roster, now: u64, document: &Document, extras: &mut Extras) -> Self {
        let gone = &mut extras.absence.get_or_insert_default().gone;
        let present = document.peers.iter().map(|it| &it.node_id);
        let listed: HashSet<_> =
            present.chain(gone.iter().map(|it| &it.node_id)).cloned().collect();
        let mut roles = HashMap::new();
        for (id, member) in roster.members(now) {
            let node_id = id.to_string();
            roles.extend(roster.role(id, now).map(|role| (node_id.clone(), role)));
            if !listed.contains(&node_id) {
                gone.push(GonePeer {
                    node_id,
                    name: member.name.clone(),
                    state: ABSENT,
                    since: String::new(),
                    gone_secs: f64::INFINITY,
                    addrs: Vec::new(),
                    agent: "-".to_owned(),
                    tags: Default::default(),
                });
            }
        }
        Self(roles)
    }

    pub(super) fn are_known(&self) -> bool {
        !self.0.is_empty()
    }

    /// Returns a machine's role, if the network has a roster.
    pub(super) fn of(&self, node_id: &str) -> Option<&'static str> {
        self.are_known().then(|| self.0.get(node_id).copied().unwrap_or("unlisted"))
    }
}
