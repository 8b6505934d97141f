//! `revoke` and `operators remove`: changes that replace the secret.

use std::{
    collections::BTreeSet,
    io::{IsTerminal, stdin},
};

use anyhow::Result;
use id_client::id_proto::{iroh_base::PublicKey, roster::RosterChange};
use id_discovery::daemon::{InviteState, Roster};

use super::{ambiguous, listing::invitation_label, presence::Presence};
use crate::{
    cli::RevokeArgs,
    clock::unix_now,
    commands::operator::{Operator, Secrets, confirm, ids},
    exit::{CliError, Exit},
    known::is_called,
    stderr,
};

/// The consequence of every removal. An invitation may have been used behind a partition.
const NEW_SECRET: &str = "this replaces the network's secret, and cuts off programs that have only that and no invitation";

pub(super) async fn run(operator: &mut Operator, args: &RevokeArgs) -> Result<Exit> {
    let roster = operator.roster().map_err(|error| {
        error.with_hint("start one with `id-cli members adopt`, or use `id-cli secret exclude`")
    })?;
    let invitations = args.invitation.iter().map(|called| find_invitation(roster, called));
    let keys = &ids(&args.nodes) | &invitations.collect::<Result<_, _>>()?;
    let left_open: Vec<_> = keys
        .iter()
        .filter_map(|key| successor(roster, key))
        .filter(|it| !keys.contains(it))
        .collect();
    if !args.with_members && !args.force {
        check_closure(operator, &keys).await?;
    }
    let exit =
        revoke(operator, keys, args.with_members, !args.yes && stdin().is_terminal()).await?;
    for key in left_open.iter().map(PublicKey::fmt_short) {
        stderr::failure(
            "that machine was already revoked, and a newer invitation for its name is still open",
        );
        stderr::hint(&format!("revoke it with `id-cli revoke --invitation {key}`"));
    }
    Ok(if left_open.is_empty() { exit } else { Exit::Unmet })
}

/// Returns the open invitation for the name of a node that is already revoked.
fn successor(roster: &Roster, node: &PublicKey) -> Option<PublicKey> {
    let name = roster.former().get(roster.revoked().get(node)?)?.name.as_deref()?;
    roster.holder_of(name, unix_now()).filter(|key| roster.invitations().contains_key(key))
}

/// Revokes the member or the open invitation that has `name`, if there is one.
pub(super) async fn free_name(
    operator: &mut Operator,
    name: &str,
    is_confirmed: bool,
) -> Result<Exit> {
    match operator.roster()?.holder_of(name, unix_now()) {
        Some(key) => {
            revoke(operator, [key].into(), false, !is_confirmed && stdin().is_terminal()).await
        }
        None => Ok(Exit::Ok),
    }
}

/// Revokes `nodes`, and all members other than `kept` unless that is empty.
pub(crate) async fn revoke_all_but(
    operator: &mut Operator,
    mut nodes: BTreeSet<PublicKey>,
    kept: &BTreeSet<PublicKey>,
    must_confirm: bool,
) -> Result<Exit> {
    let members = operator.roster()?.members(unix_now()).map(|(id, _)| *id);
    let is_dropped = |id: &PublicKey| !kept.contains(id) && *id != operator.node.id;
    nodes.extend(members.filter(|id| !kept.is_empty() && is_dropped(id)));
    revoke(operator, nodes, false, must_confirm).await
}

async fn revoke(
    operator: &mut Operator,
    keys: BTreeSet<PublicKey>,
    with_members: bool,
    must_confirm: bool,
) -> Result<Exit> {
    let change = RosterChange::Revoke { keys: keys.iter().copied().collect(), with_members };
    operator.check(&change)?;
    let (before, roster) = (operator.ask().await?, operator.roster()?.clone());
    let label = |key: &PublicKey| match roster.invitations().get(key) {
        Some(invite) if with_members => {
            format!(
                "invitation {} and its {} members",
                invitation_label(key, invite),
                roster.removed_with(&[*key]).len()
            )
        }
        Some(invite) => format!("invitation {}", invitation_label(key, invite)),
        None => before.label(key),
    };
    let labels = keys.iter().map(label).collect::<Vec<_>>().join(", ");
    let is_repeated = !with_members && keys.is_subset(roster.revoked());
    if !is_repeated {
        stderr::note(NEW_SECRET);
    }
    report_side_effects(&roster, &keys, &before);
    if let Some(saved) = operator.saved_roster().filter(|_| !with_members) {
        warn_of_lapsed_users(&saved, &keys);
    }
    let users = with_members.then(|| roster.removed_with(&Vec::from_iter(keys.iter().copied())));
    if !is_repeated {
        let is_user = |id: &PublicKey| users.as_ref().is_some_and(|it| it.contains(id));
        operator.warn_of_last_hub(&before, |id| keys.contains(id) || is_user(id));
    }
    if must_confirm && !is_repeated {
        confirm(&format!("Revoke {labels} permanently?"))?;
    }
    operator.change_roster(&change).await?;
    stderr::note(&format!("{}revoked: {labels}", if is_repeated { "already " } else { "" }));
    report_closing(operator.roster()?);
    for key in &keys {
        warn_of_reusable(&roster, operator.roster()?, key, &before);
        warn_of_seniority(&roster, operator.node.id, key, &before);
        let roster = operator.roster()?;
        let is_its =
            |id: &PublicKey, _: &_| roster.member(id, unix_now()).is_some_and(|it| it.by == *key);
        if let Some(names) = before.names(is_its) {
            stderr::warning(&format!(
                "{} admitted these members, which stay: {names}",
                before.label(key)
            ));
        }
    }
    finish(operator, &before).await
}

/// Refuses to close reusable invitations while the node reaches no other member.
///
/// If the node is offline, it will refuse the leases that their members renew until it is back,
/// because a lapsed machine could sign the same. Only the user can tell that from a network in
/// which no other member runs. The revocation of a machine never waits.
async fn check_closure(operator: &mut Operator, keys: &BTreeSet<PublicKey>) -> Result<()> {
    let (roster, me, now) = (operator.roster()?, operator.node.id, unix_now());
    let reusable = |key| roster.invitations().get(key).filter(|it| it.lease_secs.is_some());
    let only_closes = keys.iter().all(|key| reusable(key).is_some())
        && keys.iter().filter_map(reusable).any(|it| it.state(now) != InviteState::Revoked);
    let has_others = roster.members(now).nth(1).is_some()
        || operator.saved_roster().is_some_and(|it| !it.lapsed(now).is_empty());
    if !only_closes || !has_others || !roster.operators().contains(&me) {
        return Ok(());
    }
    let others: Vec<_> = roster.members(now).map(|(id, _)| *id).filter(|id| *id != me).collect();
    let is_in_touch = |secrets: &Secrets| {
        others.iter().any(|id| secrets.members.get(id).is_some_and(|it| it.is_live()))
    };
    // A node that has just started may still be joining.
    if is_in_touch(&operator.ask().await?) || is_in_touch(&Presence::of(operator).await?.1) {
        return Ok(());
    }
    let error = CliError::failure(
        "nothing is changed: this node reaches no other member, so closing the invitation could \
         expel its running members",
    );
    Err(error
        .with_hint(
            "repeat this once the node is online. If no member runs, or the invitation has leaked, \
             close it now with --force",
        )
        .into())
}

/// Names what a revocation of `keys` affects besides them.
fn report_side_effects(roster: &Roster, keys: &BTreeSet<PublicKey>, secrets: &Secrets) {
    let (keys, now) = (Vec::from_iter(keys.iter().copied()), unix_now());
    let open = roster.closed_with(&keys, now).filter(|(_, it)| it.state(now) == InviteState::Open);
    let labels: Vec<_> = open.map(|(key, it)| invitation_label(key, it)).collect();
    if !labels.is_empty() {
        stderr::warning(&format!(
            "this also closes the invitations that the machine has made, and their members stay: {}",
            labels.join(", ")
        ));
        stderr::hint("replace those in use with `id-cli invite`, or no further machine can join");
    }
    for key in keys.iter().filter(|it| roster.operators().contains(it)) {
        report_unseen_records(key, secrets);
    }
}

/// Warns of the machines that lose their way back. They may be running, if this node has been away.
fn warn_of_lapsed_users(saved: &Roster, keys: &BTreeSet<PublicKey>) {
    let now = unix_now();
    let is_shut_out =
        |id: &PublicKey| !keys.contains(id) && saved.open_to(id, now).any(|it| keys.contains(&it));
    let n = saved.lapsed(now).into_keys().filter(is_shut_out).count();
    if n > 0 {
        stderr::warning(&format!(
            "machines whose lease has ended, as far as this node knows, will need a new invitation ({n})"
        ));
        stderr::hint("if they may still be running, first wait until `id-cli members` lists them");
    }
}

/// A record that this machine has missed looks the same as a record that a thief has backdated.
fn report_unseen_records(operator: &PublicKey, secrets: &Secrets) {
    stderr::note(&format!(
        "the invitations and admissions by {} that this machine has not received become void",
        secrets.label(operator)
    ));
}

/// Names the invitations whose members this machine may not all know.
fn report_closing(roster: &Roster) {
    let closing = roster.closed_with(&[], unix_now());
    let labels: Vec<_> = closing.map(|(key, it)| invitation_label(key, it)).collect();
    if !labels.is_empty() {
        stderr::note(&format!(
            "this machine's roster may be outdated. Once an operator has a current one, it closes these \
             invitations, keeps the members that it knows, and replaces the secret: {}",
            labels.join(", ")
        ));
    }
}

pub(super) async fn demote(
    operator: &mut Operator,
    node: PublicKey,
    is_confirmed: bool,
) -> Result<Exit> {
    let change = RosterChange::RemoveOperator(node);
    operator.check(&change)?;
    let (before, roster) = (operator.ask().await?, operator.roster()?.clone());
    if roster.operators().contains(&node) {
        stderr::note(NEW_SECRET);
        report_unseen_records(&node, &before);
        if !is_confirmed && stdin().is_terminal() {
            confirm(&format!(
                "{} can never be an operator again. Remove it?",
                before.label(&node)
            ))?;
        }
    }
    operator.change_roster(&change).await?;
    stderr::note(&format!("{} is no longer an operator, and stays a member", before.label(&node)));
    warn_of_seniority(&roster, operator.node.id, &node, &before);
    finish(operator, &before).await
}

async fn finish(operator: &Operator, before: &Secrets) -> Result<Exit> {
    let roster = operator.roster()?;
    let is_outsider = |id: &PublicKey| {
        roster.member(id, unix_now()).is_none() && !roster.former().contains_key(id)
    };
    if let Some(names) = before.names(|id, it| it.is_live() && is_outsider(id)) {
        stderr::warning(&format!(
            "not on the roster, and left behind with the old secret: {names}"
        ));
    }
    operator.wait_for_new_secret(Some(before)).await
}

/// Warns if a revoked machine still holds a key with which it can join under a new id.
fn warn_of_reusable(before: &Roster, after: &Roster, node: &PublicKey, secrets: &Secrets) {
    let reusable = before.invitations().iter().filter(|(_, it)| it.lease_secs.is_some());
    for (key, invite) in reusable.filter(|(_, it)| it.users.contains(node)) {
        if after
            .invitations()
            .get(key)
            .is_some_and(|it| it.state(unix_now()) != InviteState::Revoked)
        {
            let (node, invitation) = (secrets.label(node), invitation_label(key, invite));
            stderr::warning(&format!("{node} has the reusable invitation {invitation}"));
            stderr::hint(&format!(
                "revoke it too: `id-cli revoke --invitation {}`",
                key.fmt_short()
            ));
        }
    }
}

/// Warns if the removed operator would win a mutual removal.
fn warn_of_seniority(before: &Roster, me: PublicKey, removed: &PublicKey, secrets: &Secrets) {
    if before.operators().iter().take_while(|it| **it != me).any(|it| it == removed) {
        stderr::warning(&format!(
            "{} was senior to this machine: a thief with its key can undo this through a member \
             that has not heard of it",
            secrets.label(removed)
        ));
        stderr::hint(
            "if that machine was stolen, move to a new network with `id-node leave` and `init`",
        );
    }
}

/// Returns the key of the invitation with this name or id prefix.
fn find_invitation(roster: &Roster, called: &str) -> Result<PublicKey, CliError> {
    let now = unix_now();
    let all = roster.invitations().iter();
    let mut found: Vec<_> =
        all.filter(|(key, it)| is_called(&key.to_string(), it.name.as_deref(), called)).collect();
    let is_spent = |state| matches!(state, InviteState::Used | InviteState::Revoked);
    if found.iter().any(|(_, it)| !is_spent(it.state(now))) {
        found.retain(|(_, it)| !is_spent(it.state(now)));
    }
    match found[..] {
        [] => Err(CliError::usage(format!("no invitation is called `{called}`"))
            .with_hint("`id-cli members` lists the open ones")),
        [(_, invite)] if invite.state(now) == InviteState::Used => {
            Err(CliError::usage(format!("the invitation `{called}` was already used"))
                .with_hint("revoke its member instead: `id-cli revoke NAME`"))
        }
        [(key, _)] => Ok(*key),
        _ => {
            let labels: Vec<_> = found.iter().map(|(key, it)| invitation_label(key, it)).collect();
            Err(ambiguous(called, &labels).with_hint("name one by its id"))
        }
    }
}
