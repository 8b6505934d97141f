//! `peers --wait`: follows a node's events until its list meets the conditions.

use std::{
    collections::BTreeMap,
    future::ready,
    time::{Duration, SystemTime},
};

use anyhow::Result;
use futures::FutureExt;
use id_client::{
    AskError, FailKind, Limits, Network, Peer, PeerList, Verdict, Watch, WatchEvent,
    id_proto::iroh_base::PublicKey,
};
use id_render::{Document, Header};
use tokio::time::{Instant, sleep};

use super::{Outcome, consult_roster, endpoint, guest_node, verdict};
use crate::{
    cli::PeersArgs,
    context::CommandContext,
    exit::CliError,
    filter::Only,
    output::TOOL,
    settings::{MAX_LISTED, OutputSettings, PeersSettings},
};

/// Interval between searches for this machine's node. Origin: each reads only a few small files.
const LOCAL_INTERVAL: Duration = Duration::from_millis(50);
/// Delay before another node is dialled again. Origin: its rate limit allows one list a second.
const REMOTE_INTERVAL: Duration = Duration::from_secs(1);
/// How long the files of this machine's node may contradict each other. Origin: a node that starts
/// or changes its secret writes them one after the other.
const SETTLE_TIME: Duration = Duration::from_secs(1);
/// Most events that are applied between two evaluations. Origin: a node keeps as many for a
/// subscriber.
const MAX_BATCH: usize = 1024;

/// Returns once the start node's list is complete and meets the conditions. Cancel safe.
pub(super) async fn until_met(args: &PeersArgs, ctx: &CommandContext) -> Result<()> {
    if args.status.iter().any(|it| matches!(it, Only::Answered | Only::Failed | Only::NotAsked)) {
        let error = CliError::usage("--wait dials no peer, so it cannot wait for that --status");
        return Err(error.with_hint("wait for --status up or lost").into());
    }
    let (output, mut first_error) = (OutputSettings::new(args), None);
    loop {
        let runs = ctx.refresh_local()?.runs();
        if args.network.local && !runs {
            first_error = None;
            sleep(LOCAL_INTERVAL).await;
            continue;
        }
        match subscribe(args, ctx).await {
            Ok((watch, settings)) => match follow(watch, &output, settings.as_ref()).await {
                Ok(()) => return Ok(()),
                Err(error) if error.kind == FailKind::Unsupported => {
                    let error = CliError::usage("the node is too old for --wait");
                    return Err(error.with_hint("it needs 0.1.7 or later").into());
                }
                Err(_) => first_error = None,
            },
            Err(_)
                if runs && first_error.get_or_insert_with(Instant::now).elapsed() < SETTLE_TIME => {
            }
            Err(error) => return Err(error),
        }
        sleep(if args.node.is_none() { LOCAL_INTERVAL } else { REMOTE_INTERVAL }).await;
    }
}

/// Returns a watch of the start node, and the settings unless this user is its guest.
async fn subscribe(
    args: &PeersArgs,
    ctx: &CommandContext,
) -> Result<(Watch, Option<PeersSettings>)> {
    let local = ctx.local();
    if let Some(node) = guest_node(args, ctx)? {
        if let Some(option) = args.dialling_option() {
            return Err(node.cannot_dial(option).into());
        }
        let watch = local.target().watch_through(Box::new(|_| {
            Box::pin(ready(Err(AskError::new(FailKind::NoAddress, "it has no socket"))))
        }));
        return Ok((watch, None));
    }
    let settings = PeersSettings::new(args.clone(), &local, ctx.is_verbose)?;
    let target = settings.target.as_ref().ok_or_else(|| local.missing())?;
    let watch = target.watch(&endpoint(&settings, &settings.network, ctx).await?);
    Ok((watch, Some(settings)))
}

/// Evaluates the list after each change. Fails if the node does not respond.
async fn follow(
    mut watch: Watch,
    output: &OutputSettings,
    settings: Option<&PeersSettings>,
) -> Result<(), AskError> {
    let mut known = Known::default();
    loop {
        known.apply(watch.next().await)?;
        for _ in 0..MAX_BATCH {
            let Some(event) = watch.next().now_or_never() else { break };
            known.apply(event)?;
        }
        let Some(mut outcome) = known.outcome(&watch) else { continue };
        // The roster is read only when it can make a difference.
        if verdict::is_met(&outcome, output) {
            settings.into_iter().for_each(|settings| consult_roster(&mut outcome, settings));
            if verdict::is_met(&outcome, output) {
                return Ok(());
            }
        }
    }
}

/// The parts of a node's list that its [`Watch`] does not keep.
#[derive(Debug, Default)]
struct Known {
    list: Option<PeerList>,
    gone: BTreeMap<PublicKey, Peer>,
}

impl Known {
    fn apply(&mut self, event: WatchEvent) -> Result<(), AskError> {
        match (event, &mut self.list) {
            (WatchEvent::Verdict(Verdict::Failed(error)), _) => return Err(error),
            (WatchEvent::Verdict(verdict), Some(list)) => list.verdict = verdict,
            (WatchEvent::List(mut list), known) => {
                self.gone = list.gone.drain(..).map(|it| (it.id, it)).collect();
                *known = Some(list);
            }
            (WatchEvent::Peer(event), _) => {
                if let Some(peer) = event.peer() {
                    self.gone.remove(&peer.id);
                    if !peer.state().is_present() && self.gone.len() < MAX_LISTED.get() {
                        self.gone.insert(peer.id, peer.clone());
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    /// Returns what a query of the list would find, once the node has sent one.
    fn outcome(&mut self, watch: &Watch) -> Option<Outcome> {
        let (list, node) = (self.list.as_mut()?, watch.node()?);
        list.peers = watch.peers().cloned().collect();
        list.gone = self.gone.values().cloned().collect();
        let limits = Limits { max_peers: MAX_LISTED, max_edges: 0, ..Limits::default() };
        // No condition depends on the header.
        let header = Header::new(TOOL, &Network::public(), SystemTime::UNIX_EPOCH);
        let document = Document::of_list(header, list, &node, &limits, Duration::ZERO);
        Some(Outcome::new(document, None, list.verdict.clone()))
    }
}
