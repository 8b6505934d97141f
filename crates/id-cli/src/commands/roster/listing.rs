//! The output of `members` and `operators`.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Result;
use id_client::id_proto::{PeerState, iroh_base::PublicKey};
use id_discovery::daemon::{Invite, InviteState, Roster};
use id_render::{
    model::{Tool, generated_at},
    sanitize,
};
use serde::Serialize;

use super::presence::Presence;
use crate::{
    clock::unix_now,
    commands::operator::Secrets,
    exit::Exit,
    output::{TOOL, columns::table, short_duration, short_id},
    stderr,
};

const FORMAT_VERSION: &str = "1.1";

/// A roster, with the local node's view of its members.
pub(super) struct Listing<'a> {
    roster: &'a Roster,
    secrets: &'a Secrets,
    presence: &'a Presence,
    now: u64,
}

#[derive(Serialize)]
struct Document<'a, T> {
    format_version: &'static str,
    generated_at: String,
    tool: Tool,
    topic: &'a str,
    roster_id: String,
    #[serde(flatten)]
    content: T,
}

#[derive(Serialize)]
struct Members<'a> {
    members: Vec<MemberInfo<'a>>,
    invitations: Vec<InvitationInfo<'a>>,
    former: Vec<NodeInfo<'a>>,
    /// Live nodes that have the secret, but were never admitted.
    unlisted: Vec<NodeInfo<'a>>,
    /// Members whose revocation by a removed operator is not in force.
    disputed: Vec<String>,
    unfinished: Vec<&'static str>,
}

#[derive(Serialize)]
struct Operators<'a> {
    /// The most senior first.
    operators: Vec<MemberInfo<'a>>,
}

#[derive(Serialize)]
struct MemberInfo<'a> {
    #[serde(flatten)]
    node: NodeInfo<'a>,
    is_operator: bool,
    admitted_by: String,
    admitted_at: String,
    invitation: Option<String>,
    /// The end of an ephemeral member's lease.
    expires_at: Option<String>,
}

#[derive(Serialize)]
struct NodeInfo<'a> {
    node_id: String,
    name: Option<&'a str>,
    state: &'static str,
}

#[derive(Serialize)]
struct InvitationInfo<'a> {
    id: String,
    name: Option<&'a str>,
    state: &'static str,
    is_reusable: bool,
    created_by: String,
    expires_at: String,
    n_members: usize,
}

impl<'a> Listing<'a> {
    pub(super) fn new(roster: &'a Roster, secrets: &'a Secrets, presence: &'a Presence) -> Self {
        Self { roster, secrets, presence, now: unix_now() }
    }

    pub(super) fn members(&self) -> String {
        let members = self.member_ids().into_iter().map(|id| self.member_row(&id));
        let nodes = self.unlisted().into_iter().chain(self.former());
        let others = nodes.map(|it| row(&it, "-", "-".to_owned()));
        let mut text = table(&["NAME", "ID", "STATE", "ROLE", "ADMITTED"], members.chain(others));
        let invitations: Vec<_> = self.invitations().map(|it| self.invitation_row(it)).collect();
        if !invitations.is_empty() {
            text += "\n";
            text += &table(&["INVITATION", "ID", "STATE", "KIND", "EXPIRES"], invitations);
        }
        text
    }

    pub(super) fn operators(&self) -> String {
        let rows = self.roster.operators().iter().map(|id| self.member_row(id));
        table(&["NAME", "ID", "STATE", "ROLE", "ADMITTED"], rows)
    }

    pub(super) fn members_json(&self) -> Result<String> {
        let invitation = |(key, invite): (&PublicKey, &'a Invite)| InvitationInfo {
            id: key.to_string(),
            name: invite.name.as_deref(),
            state: self.invitation_state(invite),
            is_reusable: invite.lease_secs.is_some(),
            created_by: invite.by.to_string(),
            expires_at: timestamp(invite.expires),
            n_members: self.n_members(invite),
        };
        self.json(Members {
            members: self.member_ids().iter().filter_map(|id| self.member(id)).collect(),
            invitations: self.invitations().map(invitation).collect(),
            former: self.former(),
            unlisted: self.unlisted(),
            disputed: self.roster.disputed().keys().map(ToString::to_string).collect(),
            unfinished: self.secrets.unfinished.iter().map(|it| it.as_str()).collect(),
        })
    }

    pub(super) fn operators_json(&self) -> Result<String> {
        let operators = self.roster.operators().iter().filter_map(|id| self.member(id));
        self.json(Operators { operators: operators.collect() })
    }

    pub(super) fn warn_of_only_operator(&self) {
        if let [only] = self.roster.operators()
            && self.roster.members(self.now).nth(1).is_some()
        {
            let only = self.secrets.label(only);
            stderr::warning(&format!(
                "{only} is the only operator: without it, no machine can invite or revoke"
            ));
            stderr::hint("add another there: `id-cli operators add NAME`");
        }
    }

    /// Warns of the members whose name denotes no machine in access rules and DNS.
    fn warn_of_namesakes(&self) {
        for id in self.roster.namesakes() {
            stderr::warning(&format!(
                "{} has taken the name of a revoked or renamed machine, so allow=, `connect` and \
                 DNS ignore that name",
                self.secrets.label(id)
            ));
            stderr::hint(&format!(
                "assign it that name or another: `id-cli members admit {} --name NAME`",
                id.fmt_short()
            ));
        }
    }

    /// Reports the work that is left to the node or to an operator.
    pub(super) fn report_unfinished(&self) -> Exit {
        self.warn_of_namesakes();
        for (id, record) in self.roster.disputed() {
            let [member, by] = [id, &record.author].map(|id| self.secrets.label(id));
            stderr::failure(&format!(
                "{member} is still a member: {by} revoked it, but was removed as an operator"
            ));
            let id = id.fmt_short();
            stderr::hint(&format!("run `id-cli revoke {id}`, or `id-cli members admit {id}`"));
        }
        self.secrets.gone_notice().iter().for_each(|notice| stderr::note(notice));
        let lacking = self.secrets.lacking_notice();
        if let Some(notice) = &lacking {
            stderr::failure(notice);
            stderr::hint("`id-cli secret status` shows why");
        }
        match self.secrets.report_unfinished() {
            Exit::Ok if lacking.is_some() || !self.roster.disputed().is_empty() => Exit::Unmet,
            exit => exit,
        }
    }

    fn json(&self, content: impl Serialize) -> Result<String> {
        let document = Document {
            format_version: FORMAT_VERSION,
            generated_at: generated_at(SystemTime::now()),
            tool: TOOL,
            topic: self.secrets.newest().topic(),
            roster_id: self.roster.id().to_string(),
            content,
        };
        Ok(sanitize::json(&serde_json::to_string_pretty(&document)?).into_owned() + "\n")
    }

    /// Returns the members, sorted by name.
    /// Returns the number of live members, including this machine.
    pub(super) fn n_up(&self) -> usize {
        let is_live =
            |id: &&PublicKey| self.secrets.members.get(*id).is_some_and(|it| it.is_live());
        self.member_ids().iter().filter(is_live).count()
    }

    fn member_ids(&self) -> Vec<PublicKey> {
        let mut members: Vec<_> = self.roster.members(self.now).collect();
        members.sort_by_key(|(_, it)| (it.name.is_none(), &it.name));
        members.into_iter().map(|(id, _)| *id).collect()
    }

    fn member(&self, id: &PublicKey) -> Option<MemberInfo<'a>> {
        let member = self.roster.member(id, self.now)?;
        let is_live = self.secrets.members.get(id).is_some_and(|it| it.is_live());
        let state = match self.presence.state(id) {
            _ if is_live => "up",
            Some(state) if state == PeerState::OutOfReach.as_str() => state,
            _ => "offline",
        };
        Some(MemberInfo {
            node: NodeInfo { node_id: id.to_string(), name: member.name.as_deref(), state },
            is_operator: self.roster.operators().contains(id),
            admitted_by: member.by.to_string(),
            admitted_at: timestamp(self.roster.admitted_at(id)?),
            invitation: self.roster.invitation_of(id, self.now).map(|key| key.to_string()),
            expires_at: member.expires.map(timestamp),
        })
    }

    fn member_row(&self, id: &PublicKey) -> Vec<String> {
        let Some((info, member)) = self.member(id).zip(self.roster.member(id, self.now)) else {
            return Vec::new();
        };
        let role = self.roster.role(id, self.now).unwrap_or("-");
        let by = self.secrets.name(&member.by).map(|name| sanitize::text(name).into_owned());
        let by = by.unwrap_or_else(|| member.by.fmt_short().to_string());
        let admitted_at = self.roster.admitted_at(id).unwrap_or(member.since);
        let age = short_duration(self.now.saturating_sub(admitted_at));
        let time = match member.expires {
            Some(_) => format!("by {by}, renewed {age} ago"),
            None => format!("{age} ago by {by}"),
        };
        // Where JSON reports `offline`, the table shows the precise state if the node knows it.
        let state = match info.node.state {
            "up" => "up",
            _ => self.presence.state(id).unwrap_or("gone"),
        };
        row(&NodeInfo { state, ..info.node }, role, time)
    }

    fn former(&self) -> Vec<NodeInfo<'a>> {
        let info = |(id, former): (&PublicKey, &'a id_discovery::daemon::Former)| NodeInfo {
            node_id: id.to_string(),
            name: former.name.as_deref(),
            state: former.why.as_str(),
        };
        self.roster.former().iter().map(info).collect()
    }

    fn unlisted(&self) -> Vec<NodeInfo<'a>> {
        let is_unlisted = |id: &PublicKey| {
            self.roster.member(id, self.now).is_none() && !self.roster.former().contains_key(id)
        };
        let live = self.secrets.members.iter().filter(|(id, it)| it.is_live() && is_unlisted(id));
        live.map(|(id, it)| NodeInfo {
            node_id: id.to_string(),
            name: it.name.as_deref(),
            state: "unlisted",
        })
        .collect()
    }

    /// Returns the open invitations, and the expired ones that still have members, because those
    /// members can be revoked together with their invitation.
    fn invitations(&self) -> impl Iterator<Item = (&'a PublicKey, &'a Invite)> {
        self.roster.invitations().iter().filter(|(_, it)| match it.state(self.now) {
            InviteState::Open => true,
            InviteState::Expired => self.n_members(it) > 0,
            InviteState::Used | InviteState::Revoked => false,
        })
    }

    fn invitation_state(&self, invite: &Invite) -> &'static str {
        if invite.state(self.now) == InviteState::Open { "open" } else { "expired" }
    }

    fn n_members(&self, invite: &Invite) -> usize {
        invite.users.iter().filter(|id| self.roster.member(id, self.now).is_some()).count()
    }

    fn invitation_row(&self, (key, invite): (&PublicKey, &Invite)) -> Vec<String> {
        let (name, state) = (invite.name.as_deref(), self.invitation_state(invite));
        let kind = if invite.lease_secs.is_some() { "reusable" } else { "single-use" };
        let left = invite.expires.checked_sub(self.now);
        let left = left.map_or_else(|| "-".to_owned(), |it| format!("in {}", short_duration(it)));
        row(&NodeInfo { node_id: key.to_string(), name, state }, kind, left)
    }
}

/// Returns an invitation's name and short id.
pub(super) fn invitation_label(key: &PublicKey, invite: &Invite) -> String {
    match &invite.name {
        Some(name) => format!("{} ({})", sanitize::text(name), key.fmt_short()),
        None => key.fmt_short().to_string(),
    }
}

fn row(node: &NodeInfo<'_>, role: &str, time: String) -> Vec<String> {
    let name = sanitize::text(node.name.unwrap_or("-")).into_owned();
    let state = node.state.replace('_', " ");
    vec![name, short_id(&node.node_id).to_owned(), state, role.to_owned(), time]
}

/// Formats a Unix time from a roster record. Its author can claim any time, so it is clamped to the
/// year 9999.
fn timestamp(secs: u64) -> String {
    const END_OF_9999: u64 = 253_402_300_799;
    generated_at(UNIX_EPOCH + Duration::from_secs(secs.min(END_OF_9999)))
}
