//! The members view: the roster's members and invitations.

use std::collections::{HashMap, HashSet};

use id_discovery::{
    StandingState,
    daemon::{Invite, InviteState, Roster},
};
use id_proto::iroh_base::PublicKey;
use id_render::{sanitize, text::short_duration};
use maud::{Html, html};

use super::{
    Context, MAX_ROWS,
    health::with_code,
    machine::{GONE, Kind, Machine},
    no_match,
    rows::{self, UNKNOWN},
    subjects,
};

/// The status of an invitation that can be used.
const OPEN: &str = "open invitation";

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
    /// Its machine, if this node lists it.
    peer: Option<&'a id_render::Row>,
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
            let texts = [it.name, it.kind];
            search.finds(|| subjects::member(cx, &it.node_id, it.peer, texts, &it.status.1))
        });
        found.sort_by_key(|it| (it.status.0 == Kind::Up, it.name.is_none(), it.name));
        let invitations = self.roster.invitations().iter();
        let open: Vec<_> = invitations
            .filter(|(_, it)| it.state(self.now) == InviteState::Open)
            .filter(|(key, it)| {
                let (key, texts) = (key.to_string(), [it.name.as_deref(), Some(uses(it))]);
                search.finds(|| subjects::member(cx, &key, None, texts, OPEN))
            })
            .map(|(key, it)| self.invitation(key, it))
            .collect();
        let is_empty = found.is_empty() && open.is_empty();
        let advice = cx.standing.advice.as_ref();
        let rows = found.iter().take(MAX_ROWS).map(|it| self.row(it));
        html! {
            @if let Some(advice) = advice.filter(|_| cx.standing.state == StandingState::Member) {
                p.hint { "Note: " (with_code(advice)) "." }
            }
            @if !open.is_empty() {
                (rows::table("invitations", "Open invitations", &rows::headings(&["invitation", "kind", "status", "expires", "id"]), open))
            }
            @if is_empty { (no_match(cx, "members")) }
            @if !found.is_empty() {
                (rows::table("members", "Members and former members", &rows::headings(&["member", "kind", "status", "lease ends", "node"]), rows))
            }
            @if found.len() > MAX_ROWS { p.hint { (found.len() - MAX_ROWS) " more members; search to find them." } }
        }
    }

    /// Returns the members, the expired and removed ones, and the live nodes that are none of these.
    fn rows<'a>(&'a self, cx: &Context<'a>) -> Vec<Row<'a>> {
        let document = cx.document;
        let all = document.former.iter().chain(document.gone()).chain(&document.peers);
        let peers: HashMap<_, _> = all.map(|it| (&*it.node_id, it)).collect();
        let members = self.roster.members(0).map(|(id, member)| {
            let (node_id, kind) = (id.to_string(), self.roster.role(id, self.now));
            let peer = peers.get(&*node_id).copied();
            let status = match (kind, peer.map(Machine::of)) {
                (None, _) => (Kind::Left, "expired".to_owned()),
                (_, Some(machine)) => (machine.kind, machine.status.to_string()),
                (_, None) => (Kind::Left, GONE.to_owned()),
            };
            let (name, kind) = (member.name.as_deref(), kind.or(Some("ephemeral")));
            Row { node_id, name, peer, kind, status, expires: member.expires }
        });
        let other = |node_id: String, name, status| {
            let peer = peers.get(&*node_id).copied();
            Row { node_id, name, peer, kind: None, status, expires: None }
        };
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
            tr #(rows::row_id(&row.node_id)) role="row" {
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
            tr #{ "i-" (key) } role="row" {
                th scope="row" role="rowheader" { bdi { (sanitize::text(invite.name.as_deref().unwrap_or(UNKNOWN))) } }
                td role="cell" { (uses(invite)) }
                td role="cell" { (OPEN) }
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

fn uses(invite: &Invite) -> &'static str {
    if invite.lease_secs.is_some() { "reusable" } else { "single-use" }
}
