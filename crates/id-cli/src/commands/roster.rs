//! `invite`, `members`, `revoke` and `operators`: the roster of this machine's network.

mod admit;
mod adopt;
mod invite;
mod listing;
mod notices;
mod presence;
mod revoke;

use std::io::{Write, stdout};

use anyhow::Result;
use id_client::id_proto::is_same_name;
use id_client::id_proto::roster::RosterChange;
use id_render::sanitize;

use self::{listing::Listing, presence::Presence};
use super::operator::{Operator, ids};
use crate::{
    cli::{AdmitArgs, MembersChange, OperatorsChange, RosterCommand},
    clock::unix_now,
    context::CommandContext,
    exit::{CliError, Exit},
    settings::only_one,
    stderr,
};

pub(crate) use self::revoke::revoke_all_but;

pub(crate) async fn run(mut command: RosterCommand, ctx: &CommandContext) -> Result<Exit> {
    let mut operator = Operator::connect(command.common_mut(), ctx).await?;
    let exit = perform(command, &mut operator).await;
    // If the node has lost its membership, its roster is outdated and no member accepts its
    // records, so the command must not report success.
    match operator.lost_membership().await {
        Some(standing) => {
            stderr::failure(&standing);
            exit.map(|_| Exit::Unmet)
        }
        None => exit,
    }
}

async fn perform(command: RosterCommand, operator: &mut Operator) -> Result<Exit> {
    match command {
        RosterCommand::Invite(args) => invite::run(operator, &args).await,
        RosterCommand::Revoke(args) => revoke::run(operator, &args).await,
        RosterCommand::Members(args) => match args.change {
            None => {
                let (presence, secrets) = Presence::of(operator).await?;
                let secrets = operator.with_confirmations(secrets).await?;
                let listing = Listing::new(operator.roster()?, &secrets, &presence);
                let text = if args.json { listing.members_json()? } else { listing.members() };
                stdout().write_all(text.as_bytes())?;
                listing.warn_of_only_operator();
                notices::warn_of_expiry(operator.roster()?);
                if let Some(saved) = operator.saved_roster() {
                    let is_in_touch = presence.is_complete() && listing.n_up() > 1;
                    notices::warn_of_former_members(
                        &saved,
                        &operator.rekey_plan(),
                        &secrets,
                        is_in_touch,
                    );
                }
                let unfinished = listing.report_unfinished();
                let doubt = presence.report_doubt().filter(|_| unfinished == Exit::Ok);
                Ok(doubt.unwrap_or(unfinished))
            }
            Some(MembersChange::Adopt(args)) => {
                adopt::run(operator, &ids(&args.except), args.yes).await
            }
            Some(MembersChange::Admit(args)) => admit(operator, args).await,
        },
        RosterCommand::Operators(args) => match args.change {
            None => {
                let (presence, secrets) = Presence::of(operator).await?;
                let listing = Listing::new(operator.roster()?, &secrets, &presence);
                let text = if args.json { listing.operators_json()? } else { listing.operators() };
                stdout().write_all(text.as_bytes())?;
                listing.warn_of_only_operator();
                Ok(presence.report_doubt().unwrap_or(Exit::Ok))
            }
            Some(OperatorsChange::Add(args)) => {
                let node = only_one(&args.member)?;
                operator.change_roster(&RosterChange::AddOperator(node)).await?;
                let secrets = operator.ask().await?;
                stderr::note(&format!("{} is an operator", secrets.label(&node)));
                Ok(secrets.report_unfinished())
            }
            Some(OperatorsChange::Remove { args, yes }) => {
                revoke::demote(operator, only_one(&args.member)?, yes).await
            }
        },
    }
}

async fn admit(operator: &mut Operator, args: AdmitArgs) -> Result<Exit> {
    let node = only_one(&args.member)?;
    let (before, now) = (operator.roster()?.clone(), unix_now());
    let member = before.member(&node, now);
    let ephemeral = member.filter(|it| it.expires.is_some());
    let name = match (args.name, ephemeral) {
        (Some(name), _) => Some(name),
        (None, Some(member)) => member.name.clone(),
        (None, None) => admit::announced_name(&before, &operator.ask().await?, &node)?,
    };
    operator.change_roster(&RosterChange::Admit(vec![(node, name.clone())])).await?;
    let secrets = operator.ask().await?;
    stderr::note(&format!("{} is a member", secrets.label(&node)));
    if let Some(member) = ephemeral {
        let invite = member.invitation.and_then(|key| before.invitations().get(&key));
        let group = invite.and_then(|it| it.name.as_deref()).map(sanitize::text);
        let rules = group.map(|it| format!(", and rules for @{it} no longer apply to it"));
        stderr::warning(&format!("it is permanent now{}", rules.unwrap_or_default()));
    }
    let is_given_up = |old: &&str| name.as_deref().is_none_or(|new| !is_same_name(new, old));
    if let Some(old) = member.and_then(|it| it.name.as_deref()).filter(is_given_up) {
        let old = sanitize::text(old);
        stderr::note(&format!("the name {old} is free: update the rules that have allow={old}"));
    }
    admit::report(operator, &secrets, node).await
}

/// Returns the error for a name that matches several `candidates`.
fn ambiguous(name: &str, candidates: &[String]) -> CliError {
    CliError::usage(format!("`{name}` matches several: {}", candidates.join(", ")))
}
