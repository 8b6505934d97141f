//! Import of the found peers into a node (`--discover`).

use std::{fmt, pin::pin};

use anyhow::{Context, Result};
use futures::StreamExt;
use id_client::{
    AskError, Client, FailKind,
    id_proto::{Network, SignedAnnouncement},
};
use tokio::time::sleep;

use super::Outcome;
use crate::{
    commands::hint,
    context::CommandContext,
    exit::{CliError, Exit},
    interrupt::Interrupt,
    settings::{Handover, PeersSettings, Receiver},
    stderr,
};
use id_render::Handed;

/// Imports the peers in `outcome`, and records the result there. A failure is recorded too, because
/// the peers are printed either way.
pub(super) async fn perform(
    handover: &Handover,
    settings: &PeersSettings,
    ctx: &CommandContext,
    outcome: &mut Outcome,
    interrupt: &mut Interrupt,
) {
    let found = std::mem::take(&mut outcome.found);
    let mut handed = Handed::default();
    let ended = match &handover.to {
        Ok(to) => {
            let found: Vec<_> = found.into_iter().filter(|it| it.node_id != to.node.id).collect();
            let n_found = found.len() as u64;
            let handing = hand(to, &settings.network, ctx, found, &mut handed);
            let ended = tokio::select! {
                // Don't start after an earlier interrupt.
                biased;
                () = interrupt.asked() => Err(failed("interrupted")),
                () = sleep(settings.limits.timeout) => Err(failed("exceeded --timeout")),
                ended = handing => ended,
            };
            ended.map_err(|stop| about(stop, &handover.whose, handed.handed, n_found))
        }
        Err(stop) => Err(about(copy(stop), &handover.whose, 0, found.len() as u64)),
    };
    if settings.output.progress.prints_notes() && (ended.is_ok() || handed.handed > 0) {
        stderr::note(&summary(&handed, &handover.whose));
    }
    let none = ended.is_err() && handed.handed == 0;
    outcome.document.discover = Some((!none).then_some(handed));
    outcome.not_handed = ended.err();
}

/// Imports `found`, tracking progress in `handed`.
async fn hand(
    to: &Receiver,
    network: &Network,
    ctx: &CommandContext,
    found: Vec<SignedAnnouncement>,
    handed: &mut Handed,
) -> Result<(), CliError> {
    if found.is_empty() {
        return Ok(());
    }
    let endpoint = ctx.endpoint(to.relay.clone(), Some(to.key.clone())).await;
    let endpoint = endpoint.context("can't import the peers");
    let client = Client::new(endpoint.map_err(|error| failed(format!("{error:#}")))?);
    let asked: Result<(), AskError> = async {
        let session = client.with_network(network.clone()).connect(to.node.clone()).await?;
        let mut reports = pin!(session.discover(found));
        while let Some(report) = reports.next().await {
            handed.add(&report?);
        }
        Ok(())
    }
    .await;
    asked.map_err(|error| refused(&error, to))
}

fn refused(error: &AskError, to: &Receiver) -> CliError {
    let stop = failed(format!("{} ({})", error.kind, error.message));
    match error.kind {
        FailKind::NotOperator => stop.with_hint(format!(
            "the node's administrator must add this key's id: --admin {}",
            to.key.public()
        )),
        kind => match hint(kind.as_str()) {
            Some(hint) => stop.with_hint(hint),
            None => stop,
        },
    }
}

fn failed(message: impl fmt::Display) -> CliError {
    CliError { exit: Exit::Failure, message: message.to_string(), hint: None }
}

fn copy(stop: &CliError) -> CliError {
    CliError { exit: Exit::Failure, message: stop.message.clone(), hint: stop.hint.clone() }
}

/// Prefixes the error with the number of imported peers.
fn about(stop: CliError, whose: &str, n_handed: u64, n_found: u64) -> CliError {
    let message = match n_handed {
        0 => format!("nothing was imported into {whose}: {}", stop.message),
        n => format!("only {n} of {n_found} were imported into {whose}: {}", stop.message),
    };
    CliError { message, ..stop }
}

/// Formats the result of an import.
fn summary(handed: &Handed, whose: &str) -> String {
    let Handed { handed, new, known, refused } = handed;
    let n_refused: u64 = refused.values().sum();
    let reasons: Vec<_> = refused.iter().map(|(reason, n)| format!("{reason} {n}")).collect();
    let reasons = match &reasons[..] {
        [] => String::new(),
        some => format!(" ({})", some.join(", ")),
    };
    format!("handed {handed} to {whose}: {new} new, {known} known, {n_refused} refused{reasons}")
}

#[cfg(test)]
mod tests {
    use id_client::id_proto::{DiscoverReport, Word};

    use super::*;

    #[test]
    fn summary_counts_by_outcome() {
        let mut handed = Handed::default();
        assert_eq!(summary(&handed, "x"), "handed 0 to x: 0 new, 0 known, 0 refused");
        let word = |reason| Word::new(reason).unwrap();
        let report = DiscoverReport {
            n_new: 12,
            n_newer: 20,
            n_known: 7,
            refused: vec![(word("refused_expired"), 2), (word("strange"), 1)],
        };
        handed.add(&report);
        handed.add(&DiscoverReport {
            n_new: 1,
            refused: vec![(word("strange"), 1)],
            ..DiscoverReport::default()
        });
        assert_eq!(
            summary(&handed, "this machine's node"),
            "handed 44 to this machine's node: 13 new, 27 known, 4 refused (expired 2, strange 2)"
        );
    }

    #[test]
    fn error_reports_partial_import() {
        let stop = about(failed("lost"), "x", 0, 41);
        assert_eq!(stop.to_string(), "nothing was imported into x: lost");
        let stop = about(failed("lost").with_hint("look"), "x", 20, 41);
        assert_eq!(stop.to_string(), "only 20 of 41 were imported into x: lost");
        assert_eq!((stop.exit, stop.hint.as_deref()), (Exit::Failure, Some("look")));
    }
}
