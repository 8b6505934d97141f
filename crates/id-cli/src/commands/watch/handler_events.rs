//! The events for the command of `watch --exec`, as they follow from the node's stream.

use std::time::SystemTime;

use id_client::{
    FailKind, Verdict, Watch, WatchEvent,
    id_proto::{PeerEvent, PeerState},
};
use id_render::events::{EventLine, Healths};
use tokio::sync::mpsc;

use super::disconnection;
use crate::{exit::CliError, local_node::LocalNode};

/// Most events that wait for the command. Origin: a node keeps as many for a subscriber.
pub(super) const MAX_QUEUED: usize = 1024;

/// An event, or a change of the connection to the node.
#[derive(Debug)]
pub(super) enum Notice {
    /// Events arrive from now on.
    Connected,
    Event(Box<EventLine>),
    /// No events arrive until `Connected`, as this warning explains.
    Disconnected(String),
}

/// Passes the events of `watch` on, each with the time of its arrival. Ends only if the node refuses
/// the first request for a reason that waiting cannot remove. With `sends_list`, the first events
/// describe the node's list.
pub(super) async fn follow(
    mut watch: Watch,
    local: &LocalNode,
    sends_list: bool,
    to: mpsc::Sender<Notice>,
) -> CliError {
    let run = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |now| now.as_millis() as u32);
    let (mut healths, mut n_events) = (Healths::default(), 0_u64);
    let (mut is_connected, mut is_catching_up, mut has_services) = (None, false, false);
    loop {
        let (event, now) = (watch.next().await, SystemTime::now());
        let (mut notice, mut lines) = (None, Vec::new());
        if matches!(event, WatchEvent::List(_) | WatchEvent::Resumed { .. }) {
            // Only a private network has services, and a node can restart in another network.
            has_services = local.find_again().is_ok_and(|it| it.open_network().is_none());
        }
        let is_list = matches!(event, WatchEvent::List(_));
        match event {
            WatchEvent::List(_) => {
                let services =
                    watch.peers().flat_map(|it| EventLine::of_services(it, &mut healths, now));
                let services: Vec<_> = services.collect();
                if sends_list {
                    lines = arrivals(&watch, now);
                    if has_services {
                        lines.extend(services);
                    }
                }
                (is_connected, notice) = (Some(true), Some(Notice::Connected));
            }
            WatchEvent::Resumed { n_missed } => {
                notice = (is_connected.replace(true) == Some(false)).then_some(Notice::Connected);
                lines.push(EventLine::missed(n_missed, now));
                is_catching_up = true;
            }
            WatchEvent::Verdict(Verdict::Failed(error)) => match (error.kind, is_connected) {
                (FailKind::Unsupported, None) => {
                    return CliError::usage("this machine's node is too old for --exec")
                        .with_hint("restart it, so that it runs the installed version");
                }
                (FailKind::NotMember, None) => {
                    let why = id_render::sanitize::text(&error.message);
                    return CliError::usage(format!("cannot follow this machine's node: {why}"));
                }
                (_, Some(false)) => {}
                _ => {
                    is_connected = Some(false);
                    notice = Some(Notice::Disconnected(disconnection(true, &error)));
                    lines.push(EventLine::new("disconnected", now));
                }
            },
            WatchEvent::Verdict(_) => is_catching_up = false,
            WatchEvent::Peer(event) => {
                let Some(peer) = event.peer() else { continue };
                // As in `/events`, only the services of the node itself have events.
                if watch.node() != Some(peer.id) || event.name() != "changed" {
                    lines.extend(EventLine::of(&event, now));
                }
                if has_services {
                    lines.extend(EventLine::of_services(peer, &mut healths, now));
                }
            }
            _ => {}
        }
        for line in lines.iter_mut().filter(|it| it.event != "disconnected") {
            if !(is_catching_up || is_list) || line.event == "missed" {
                n_events += 1;
                line.id = Some(format!("{run:08x}-{n_events}"));
            }
        }
        for notice in notice.into_iter().chain(lines.into_iter().map(Box::new).map(Notice::Event)) {
            // The receiver outlives this future.
            let _ = to.send(notice).await;
        }
    }
}

/// Returns the events that lead from an empty list to the present peers of the watched node.
fn arrivals(watch: &Watch, now: SystemTime) -> Vec<EventLine> {
    let mut lines = Vec::new();
    for peer in watch.peers().filter(|it| watch.node() != Some(it.id)) {
        let up = PeerEvent::Up(peer.clone().in_state(PeerState::Here, None));
        lines.extend(EventLine::of(&up, now));
        if peer.state() != PeerState::Here {
            lines.extend(EventLine::of(&PeerEvent::Suspect(peer.clone()), now));
        }
    }
    lines
}
