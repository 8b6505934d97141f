//! Explains the refusal of a service that has no check, and is therefore not listed as failing.

use std::time::Duration;

use id_client::id_proto::services::{Health, wire::Instance};
use id_render::sanitize;
use tokio::time::timeout;

use super::{Listing, listing};
use crate::{cli::LocalArgs, context::CommandContext, exit::CliError, output::services::Item};

/// Timeout of the listing. Origin: it takes milliseconds, unless the node awaits other hosts.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Adds the cause to the `error` of a failing service, if the instances that are listed as up and
/// match `is_it` have no check. Such an instance fails only if its host cannot reach the backend.
pub(super) async fn with_cause(
    error: CliError,
    is_it: impl Fn(&Instance) -> bool,
    ctx: &CommandContext,
    local: &LocalArgs,
) -> CliError {
    let Ok(Ok(Listing { mut items, .. })) = timeout(TIMEOUT, listing(ctx, local)).await else {
        return error;
    };
    items.retain(|it| is_it(&it.instance) && it.instance.offer.health == Health::Up);
    if items.is_empty() || items.iter().any(|it| !it.is_unchecked) {
        return error;
    }
    let cause = match (&items[..], items[0].instance.offer.port) {
        ([Item { reason: Some(reason), .. }], _) => sanitize::text(reason).into_owned(),
        ([_], port @ 1..) => format!("nothing accepts connections on its port {port}"),
        _ => "its backend accepts no connections".to_owned(),
    };
    let hint = "it is unchecked, so no list shows it as failing; on its machine, start the program \
                behind it, or correct its port";
    CliError { message: format!("{}: {cause}", error.message), ..error }.with_hint(hint)
}
