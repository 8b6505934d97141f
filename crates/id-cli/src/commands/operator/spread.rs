//! Waits for a new secret to reach the other nodes, and reports the ones that lack it.

use std::{collections::BTreeMap, io::stderr, pin::pin, time::Duration};

use anyhow::Result;
use futures::TryStreamExt;
use id_client::{
    AskError, Session,
    id_proto::{Inquiry, Receipt, iroh_base::PublicKey, roster::Unfinished},
};
use id_terminal::takes_escapes;
use indicatif::{ProgressBar, ProgressStyle};
use tokio::time::{Instant, sleep_until, timeout_at};

use super::{GRACE, Operator, POLL_INTERVAL, Secrets};
use crate::{doctor::RECOVERY, exit::Exit, stderr as messages};

const BAR: &str = "{pos} of {len} nodes have the new secret";
/// The age up to which a list of the live nodes can show that a change is complete. Origin: a node
/// that starts takes about this long to be listed.
const MAX_LIST_AGE: Duration = Duration::from_secs(1);

impl Operator {
    /// Waits until all live nodes have the newest secret, and reports any node without it. If the
    /// old secret is already removed, `before` is the state before the change, which shows which
    /// nodes to wait for.
    pub(crate) async fn wait_for_new_secret(&self, before: Option<&Secrets>) -> Result<Exit> {
        let Some(secrets) = self.follow(before).await else {
            messages::failure(
                "the secret is changed, but this machine's node does not say in time which nodes have it",
            );
            messages::hint("the change spreads by itself: check it with `id-cli secret status`");
            return Ok(Exit::Unmet);
        };
        let (n, lacking) = (secrets.n_holders(), secrets.lacking());
        if lacking.is_empty() {
            messages::note(&format!("all {n} live nodes have the new secret"));
            secrets.gone_notice().iter().for_each(|notice| messages::note(notice));
            return Ok(if before.is_some() { secrets.report_unfinished() } else { Exit::Ok });
        }
        messages::failure(&format!("{n} nodes have the new secret; {} lack it", lacking.len()));
        let reasons = secrets.reasons(&self.client, before.unwrap_or(&secrets)).await;
        for (id, why) in &reasons {
            messages::note(&format!("{}: {why}", secrets.label(id)));
        }
        let is_unnamed = |id: &PublicKey, _: &_| lacking[reasons.len()..].contains(id);
        secrets
            .names(is_unnamed)
            .iter()
            .for_each(|names| messages::note(&format!("also: {names}")));
        if before.is_some() && !secrets.unfinished.contains(&Unfinished::Unsaved) {
            let revoked = secrets.revoked();
            let spreads = match before.and_then(|it| self.last_hubs(it, |id| revoked.contains(id)))
            {
                Some(_) => format!("but cannot reach members behind NAT without a hub: {RECOVERY}"),
                None => "and spreads by itself: check it with `id-cli secret status`".to_owned(),
            };
            messages::note(&format!("the change is signed and saved, {spreads}"));
        } else if before.is_some() {
            secrets.report_unfinished();
        }
        Ok(Exit::Unmet)
    }

    /// Collects receipts until no live node lacks the secret, or until the timeout. Returns the last
    /// state.
    async fn follow(&self, before: Option<&Secrets>) -> Option<Secrets> {
        let (deadline, bar) = (self.changed_at + self.timeout, progress_bar());
        let (mut last, mut kept, mut receipts) = (None, None, BTreeMap::new());
        loop {
            let started_at = Instant::now();
            // The change has been applied, but may keep the node too busy to respond, so a failed
            // poll is not an error.
            let polled = timeout_at(deadline + GRACE, self.poll(kept.take())).await;
            let poll_time = started_at.elapsed();
            if let Ok(Some((secrets, session))) = polled {
                let secrets = last.insert(secrets.with_previously_live(before));
                secrets.note_receipts(receipts.values());
                let listed_at = Instant::now();
                let collecting = self.collect(&session, secrets, &mut receipts, &bar);
                if let Ok(Ok(())) = timeout_at(deadline + GRACE, collecting).await {
                    kept = Some(session);
                }
                // After a long wait, the list may lack nodes that have started since.
                if secrets.lacking().is_empty() && listed_at.elapsed() < MAX_LIST_AGE {
                    break;
                }
            }
            if started_at >= deadline || Instant::now() >= deadline + GRACE {
                break;
            }
            // Poll a slow node less often, so that the polls don't delay its work on the change.
            let interval = POLL_INTERVAL.max(poll_time.min(GRACE));
            sleep_until(deadline.min(started_at + poll_time + interval)).await;
        }
        bar.finish_and_clear();
        last
    }

    /// Lists the live nodes, over the connection of the last poll if that is `kept`.
    async fn poll(&self, kept: Option<Session>) -> Option<(Secrets, Session)> {
        let session = match kept {
            Some(session) => session,
            None => self.client.connect(self.node.clone()).await.ok()?,
        };
        Some((self.ask_over(&session).await.ok()?, session))
    }

    /// Adds arriving receipts to `secrets` and `receipts`, until no live node lacks the secret or the
    /// local node awaits no more.
    async fn collect(
        &self,
        session: &Session,
        secrets: &mut Secrets,
        receipts: &mut BTreeMap<PublicKey, Receipt>,
        bar: &ProgressBar,
    ) -> Result<(), AskError> {
        let max_age = self.changed_at.elapsed();
        let (awaited, wait) = (secrets.newest().tag(), self.timeout.saturating_sub(max_age));
        let inquiry = Inquiry { awaited, max_age, wait, awaits_save: true };
        let mut batches = pin!(self.roll_call(session, secrets, inquiry));
        while let n_lacking @ 1.. = secrets.lacking().len() {
            let n = secrets.n_holders();
            bar.set_length((n + n_lacking) as u64);
            bar.set_position(n as u64);
            let Some(batch) = batches.try_next().await? else { break };
            secrets.note_receipts(&batch);
            receipts.extend(batch.into_iter().map(|it| (it.author(), it)));
        }
        Ok(())
    }
}

/// Returns a line of progress, which is shown only on a terminal.
fn progress_bar() -> ProgressBar {
    let style = ProgressStyle::with_template(BAR).expect("the template is well formed");
    if takes_escapes(&stderr()) {
        ProgressBar::new(0).with_style(style)
    } else {
        ProgressBar::hidden()
    }
}
