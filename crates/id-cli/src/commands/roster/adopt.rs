//! `members adopt`: starts a roster in a network that has only a shared secret.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use id_client::id_proto::{
    iroh_base::PublicKey,
    roster::{Admission, RosterChange},
};
use id_discovery::daemon::{check_name, name_key};
use id_render::sanitize;

use super::{ambiguous, revoke_all_but};
use crate::{
    commands::operator::{Operator, Secrets, confirm},
    exit::{CliError, Exit},
    stderr,
};

/// Number of admissions in one request. Origin: with the longest names, they fill most of one.
const BATCH: usize = 2000;

pub(super) async fn run(
    operator: &mut Operator,
    except: &BTreeSet<PublicKey>,
    is_sure: bool,
) -> Result<Exit> {
    if operator.roster().is_ok() {
        let error = CliError::failure("this network already has a roster");
        return Err(error.with_hint("`id-cli members admit NODE` admits another node").into());
    }
    if except.contains(&operator.node.id) {
        return Err(
            CliError::usage("--except names this machine, which becomes the operator").into()
        );
    }
    let secrets = operator.ask().await?;
    let is_admitted = |id: &&PublicKey| !except.contains(*id) && !secrets.is_revoked(id);
    let mut members: BTreeSet<_> = secrets.members.keys().filter(is_admitted).copied().collect();
    members.insert(operator.node.id);
    let admissions = admissions(&secrets, &members)?;
    let distrusting = operator.check_trust(&secrets, &members).await?;
    stderr::note("these nodes will be admitted, and their names reserved:");
    secrets.describe(&members, &distrusting).iter().for_each(|line| stderr::note(line));
    let revoked: BTreeSet<_> =
        except.iter().filter(|id| !secrets.is_revoked(id)).copied().collect();
    if !revoked.is_empty() {
        let labels: Vec<_> = revoked.iter().map(|id| secrets.label(id)).collect();
        stderr::note(&format!(
            "these will be revoked permanently, which replaces the secret: {}",
            labels.join(", ")
        ));
        if !distrusting.is_empty() {
            stderr::warning(
                "the nodes that don't trust this machine's operator-key are then cut off until they do",
            );
        }
    }
    if !is_sure {
        stderr::note(
            "any holder of the secret may have added some; leave them out with `--except`",
        );
        confirm("Are all of them yours?")?;
    }
    for (n, batch) in admissions.chunks(BATCH).enumerate() {
        let change = if n == 0 { RosterChange::Adopt } else { RosterChange::Admit };
        operator.change_roster(&change(batch.to_vec())).await?;
    }
    stderr::note(&format!(
        "the roster has {} members; this machine is its operator",
        members.len()
    ));
    let exit = if revoked.is_empty() {
        operator.ask().await?.report_unfinished()
    } else {
        let hint = "the roster exists: `id-cli revoke` the nodes that were left out";
        let revocation = revoke_all_but(operator, revoked, &BTreeSet::new(), false).await;
        revocation.inspect_err(|_| stderr::hint(hint))?
    };
    if distrusting.is_empty() {
        return Ok(exit);
    }
    stderr::failure("the nodes that don't trust this machine's operator-key ignore the roster");
    stderr::hint(&format!("start them once with --secret-operator {}", operator.key));
    Ok(Exit::Unmet)
}

/// Returns each member with its announced name. Fails if two have the same.
fn admissions(
    secrets: &Secrets,
    members: &BTreeSet<PublicKey>,
) -> Result<Vec<Admission>, CliError> {
    let name = |id| secrets.name(id).filter(|name| check_name(name).is_ok());
    let mut by_name: BTreeMap<String, Vec<PublicKey>> = BTreeMap::new();
    for (id, name) in members.iter().filter_map(|id| Some((id, name(id)?))) {
        by_name.entry(name_key(name)).or_default().push(*id);
    }
    if let Some((name, ids)) = by_name.iter().find(|(_, ids)| ids.len() > 1) {
        let candidates: Vec<_> = ids.iter().map(|id| secrets.label_with_state(id)).collect();
        return Err(ambiguous(&sanitize::text(name), &candidates)
            .with_hint("rename them, or revoke all but one with `--except ID`"));
    }
    Ok(members.iter().map(|id| (*id, name(id).map(str::to_owned))).collect())
}
