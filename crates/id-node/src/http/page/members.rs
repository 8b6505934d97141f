//! The members view: the roster's members and invitations.

use std::collections::{HashMap, HashSet};

use id_discovery::{
    StandingState,
    daemon::{Invite, InviteState, Roster},
};
use id_proto::iroh_base::PublicKey;
use id_render::{
    sanitize,
    text::{short_duration, short_id},
};
use maud::{Html, html};

use super::{
    Context, MAX_ROWS,
    health::with_code,
    machine::{GONE, Kind, Machine},
    rows::{self, UNKNOWN},
};

/// A roster at one time.
#[derive(Debug)]
pub(super) struct Members {
    pub(super) roster: Roster,
    /// The Unix time in seconds.
    pub(super) now: u64,
}

/// A row of the members view.
#[derive(Debug)]
struct Row<'a> {
    node_id: String,
    name: Option<&'a str>,
    /// `operator`, `member` or `ephemeral`, unless it is none of them.
    kind: Option<&'static str>,
    status: (Kind, String),
    /// The Unix time at which its lease ends.
    expires: Option<u64>,
}

impl Members {
    /// Returns `operator`, `member`, `ephemeral` or `unlisted`.
    pub(super) fn kind(&self, node_id: &str) -> &'static str {
        let role = node_id.parse().ok().and_then(|id| self.roster.role(&id, self.now));
        role.unwrap_or("unlisted")
    }

    pub(super) fn render(&self, cx: &Context<'_>) -> Html {
        let search = &cx.query.search;
        let mut found = self.rows(cx);
        found.retain(|it| {
            let texts = [it.name, it.kind, Some(&it.status.1), Some(short_id(&it.node_id))];
            search.finds_in(texts.into_iter().flatten())
        });
        found.sort_by_key(|it| (it.status.0 == Kind::Up, it.name.is_none(), it.name));
        let invitations = self.roster.invitations().iter();
        let open: Vec<_> = invitations
            .filter(|(_, it)| it.state(self.now) == InviteState::Open)
            .filter(|(_, it)| search.finds_in(it.name.as_deref()))
            .map(|(key, it)| self.invitation(key, it))
            .collect();
        let advice = cx.standing.advice.as_ref();
        let rows = found.iter().take(MAX_ROWS).map(|it| self.row(it));
        html! {
            @if let Some(advice) = advice.filter(|_| cx.standing.state == StandingState::Member) {
                p.hint { "Note: " (with_code(advice)) "." }
            }
            @if !open.is_empty() {
                (rows::table("invitations", "Open invitations", &rows::headings(&["invitation", "kind", "status", "expires", "id"]), open))
            }
            @if found.is_empty() { p.hint { "No members match." } } @else {
                (rows::table("members", "Members and former members", &rows::headings(&["member", "kind", "status", "lease ends", "node"]), rows))
            }
            @if found.len() > MAX_ROWS { p.hint { (found.len() - MAX_ROWS) " more members; search to find them." } }
        }
    }

    /// Returns the members, the expired and removed ones, and the live nodes that are none of these.
    fn rows<'a>(&'a self, cx: &Context<'a>) -> Vec<Row<'a>> {
        let document = cx.document;
        let all = document.gone().iter().chain(&document.peers);
        let machines: HashMap<_, _> = all.map(|it| (&*it.node_id, Machine::of(it))).collect();
        let members = self.roster.members(0).map(|(id, member)| {
            let (node_id, kind) = (id.to_string(), self.roster.role(id, self.now));
            let status = match (kind, machines.get(&*node_id)) {
                (None, _) => (Kind::Left, "expired".to_owned()),
                (_, Some(machine)) => (machine.kind, machine.status.to_string()),
                (_, None) => (Kind::Left, GONE.to_owned()),
            };
            let kind = kind.or(Some("ephemeral"));
            Row { node_id, name: member.name.as_deref(), kind, status, expires: member.expires }
        });
        let other =
            |node_id, name, status| Row { node_id, name, kind: None, status, expires: None };
        let former = self.roster.former().iter().map(|(id, former)| {
            let status = (Kind::Left, former.why.as_str().replace('_', " "));
            other(id.to_string(), former.name.as_deref(), status)
        });
        let mut rows: Vec<_> = members.chain(former).collect();
        let listed: HashSet<_> = rows.iter().map(|it| it.node_id.clone()).collect();
        rows.extend(document.peers.iter().filter(|it| !listed.contains(&it.node_id)).map(|it| {
            other(it.node_id.clone(), it.name.as_deref(), (Kind::NotReached, "unlisted".to_owned()))
        }));
        rows
    }

    fn row(&self, row: &Row<'_>) -> Html {
        html! {
            tr role="row" {
                th scope="row" role="rowheader" { (rows::name_link(&row.node_id, row.name)) }
                td role="cell" { (row.kind.unwrap_or(UNKNOWN)) }
                td.status.(row.status.0.as_str()) role="cell" { (row.status.1) }
                td role="cell" { (row.expires.map_or(UNKNOWN.to_owned(), |it| self.relative(it))) }
                (rows::id_cell(&row.node_id))
            }
        }
    }

    /// Renders an invitation by its public key. The roster does not hold its secret.
    fn invitation(&self, key: &PublicKey, invite: &Invite) -> Html {
        html! {
            tr role="row" {
                th scope="row" role="rowheader" { bdi { (sanitize::text(invite.name.as_deref().unwrap_or(UNKNOWN))) } }
                td role="cell" { @if invite.lease_secs.is_some() { "reusable" } @else { "single-use" } }
                td role="cell" { "open invitation" }
                td role="cell" { (self.relative(invite.expires)) }
                td.node role="cell" { (key.fmt_short()) }
            }
        }
    }

    fn relative(&self, time: u64) -> String {
        let distance = short_duration(time.abs_diff(self.now));
        if time < self.now { format!("{distance} ago") } else { format!("in {distance}") }
    }
}
