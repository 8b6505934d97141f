//! The checks of `members admit`.

use std::collections::BTreeSet;

use anyhow::Result;
use id_client::id_proto::iroh_base::PublicKey;
use id_discovery::daemon::Roster;
use id_render::sanitize;

use crate::{
    clock::unix_now,
    commands::operator::{Operator, Secrets},
    exit::{CliError, Exit},
    stderr,
};

/// Returns the name that `node` announces. Fails if a revoked or renamed machine had that name,
/// since only `--name` may hand on its rules.
pub(super) fn announced_name(
    roster: &Roster,
    secrets: &Secrets,
    node: &PublicKey,
) -> Result<Option<String>, CliError> {
    match secrets.name(node) {
        Some(name) if roster.would_inherit(node, name, unix_now()) => {
            let name = sanitize::text(name);
            let error =
                format!("that node calls itself {name}, as a revoked or renamed machine did");
            let hint = format!("choose a name with --name; with {name}, it passes allow={name}");
            Err(CliError::usage(error).with_hint(hint))
        }
        name => Ok(name.map(str::to_owned)),
    }
}

/// Reports the unfinished work after the admission of `node`, and whether it ignores the roster.
pub(super) async fn report(
    operator: &Operator,
    secrets: &Secrets,
    node: PublicKey,
) -> Result<Exit> {
    let (roster, exit) = (operator.roster()?, secrets.report_unfinished());
    // A node accepts a roster if it trusts the key that has founded it. It then trusts its operators.
    let Some(founding) = roster.records().find(|it| it.hash() == roster.id().0) else {
        return Ok(exit);
    };
    let nodes = BTreeSet::from([node]);
    for key in [founding.author, operator.node.id] {
        if secrets.distrusting(&operator.client, key, &nodes).await.0.is_empty() {
            return Ok(exit);
        }
    }
    stderr::failure("that node ignores the roster, and will be cut off when the secret changes");
    stderr::hint(&format!("start it once with --secret-operator {}", founding.author));
    Ok(Exit::Unmet)
}
