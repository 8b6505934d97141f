//! Gives up a direct path that drops large packets, or all, while the hubs work.
//!
//! iroh selects one path for each peer, and sends all handshakes along it. It prefers a direct path
//! for as long as any connection has one, and keep-alives are small enough to preserve that. It
//! offers no way to close a path. So connections that can be dialled again are closed, and the
//! others mute the path until the peer abandons it.
//!
//! A path that drops everything is abandoned anyway, but not by a connection that has no other. Such
//! a connection is closed early. The failure detector does not do so while its node is isolated.
//!
//! The return needs no code. iroh looks for a direct path every minute, and QUIC validates it with
//! 1,200 bytes in each direction.

mod trial;

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use futures::{StreamExt, stream::FuturesUnordered};
use id_proto::iroh_base::PublicKey;
use iroh::endpoint::{Connection, PathStats};
use tracing::debug;

use self::trial::{Sample, Trial, Verdict};
use super::{Hubs, mux::Mux};
use crate::{
    clock::{Instant, sleep, sleep_until},
    gauge::{self, DEAD_TIME, Gauge, Recovery},
};

/// The interval between two samples, and between two searches for stalled paths. Origin: a guess; a
/// small part of a trial.
const INTERVAL: Duration = Duration::from_millis(250);
/// The time that a dead path gets once the hubs carry its peer, since an outage or a pause may just
/// have ended. Origin: a gossip link repeats its ping every second.
const GRACE: Duration = Duration::from_millis(1500);

/// The hubs of one endpoint, as a replacement for its direct paths.
#[derive(Debug, Clone)]
pub(crate) struct Fallback {
    pub(super) hubs: Hubs,
    pub(super) mux: Arc<Mux>,
}

/// A peer with a direct path that is being examined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Suspect {
    /// Large packets are not acknowledged.
    Stalled(PublicKey),
    /// No packets are.
    Dead(PublicKey),
}

/// An open connection and its paths.
struct Paths {
    connection: Connection,
    direct: Vec<(PathStats, Option<Gauge>)>,
    has_relay: bool,
}

impl Fallback {
    /// Returns whether a hub relays for this endpoint, and may do so for `peer`.
    pub(crate) fn may_reach(&self, peer: &PublicKey) -> bool {
        self.hubs.lock().local != Some(*peer) && self.mux.may_reach(peer)
    }

    /// Returns whether iroh sends the handshakes for `peer` along a direct path only.
    pub(crate) fn is_direct(&self, peer: &PublicKey) -> bool {
        self.paths(peer).iter().any(|it| !it.direct.is_empty())
    }

    /// Examines the direct path while a dial of `peer` is pending, which must start at the same
    /// time. Returns after a few seconds, once that dial should be replaced.
    pub(crate) async fn examine_dial(&self, peer: &PublicKey) {
        self.examine(peer, || Some(None)).await;
    }

    /// Examines each direct path whose packets stall. Runs until it is dropped.
    pub(super) async fn examine_stalls(self) {
        let (mut stalls, mut running) = (gauge::stalls(), FuturesUnordered::new());
        let (mut examined, mut search_at) = (BTreeSet::<Suspect>::new(), Instant::now());
        loop {
            let stall = async {
                sleep_until(search_at).await;
                stalls.changed().await
            };
            tokio::select! {
                Some(suspect) = running.next() => {
                    examined.remove(&suspect);
                }
                _ = stall => {
                    search_at = Instant::now() + INTERVAL;
                    for (suspect, gauge) in self.suspects() {
                        if examined.insert(suspect) {
                            running.push(self.examine_suspect(suspect, gauge));
                        }
                    }
                }
            }
        }
    }

    fn suspects(&self) -> Vec<(Suspect, Gauge)> {
        let mut suspects = Vec::new();
        for paths in self.hubs.connections(None).map(Paths::of) {
            let peer = paths.connection.remote_id();
            for gauge in paths.gauges() {
                if is_dead_link(gauge) {
                    suspects.push((Suspect::Dead(peer), gauge.clone()));
                } else if gauge.stall().is_some() && !gauge.is_muted() {
                    suspects.push((Suspect::Stalled(peer), gauge.clone()));
                }
            }
        }
        suspects
    }

    async fn examine_suspect(&self, suspect: Suspect, gauge: Gauge) -> Suspect {
        match suspect {
            Suspect::Stalled(peer) => {
                let since = gauge.stall().map(|it| it.since);
                let stall = || gauge.stall().filter(|it| Some(it.since) == since);
                self.examine(&peer, || stall().map(|it| Some(it.n_sent))).await;
            }
            Suspect::Dead(peer) => {
                if self.mux.hears(peer, DEAD_TIME).await {
                    sleep(GRACE).await;
                    for paths in self.paths(&peer) {
                        if paths.gauges().any(is_dead_link) {
                            debug!(%peer, "the direct path is dead: using the hubs");
                            paths.close();
                        }
                    }
                }
            }
        }
        suspect
    }

    /// Runs a trial, and acts on its verdict. `n_failed` returns `None` once large packets pass, and
    /// otherwise [`Sample::n_failed`].
    async fn examine(&self, peer: &PublicKey, n_failed: impl Fn() -> Option<Option<u32>>) {
        let sample = || self.sample(peer, n_failed()?);
        let (Some(mut trial), start) = (sample().map(Trial::new), Instant::now()) else { return };
        loop {
            sleep(INTERVAL).await;
            let Some(sample) = sample() else { return };
            match trial.on_sample(sample, start.elapsed()) {
                Some(Verdict::BlackHole) if self.may_reach(peer) => return self.give_up(peer),
                Some(_) => return,
                None => {}
            }
        }
    }

    /// Reads the direct paths to `peer`, if there are any, and pings them for the next sample.
    fn sample(&self, peer: &PublicKey, n_failed: Option<u32>) -> Option<Sample> {
        let (all, mut sample) = (self.paths(peer), None);
        all.iter().for_each(Paths::ping);
        for (stats, gauge) in all.iter().flat_map(|it| &it.direct) {
            let sample =
                sample.get_or_insert(Sample { n_failed, rtt: stats.rtt, ..Sample::default() });
            let small = gauge.as_ref().map(Gauge::small_losses).unwrap_or_default();
            sample.n_received += stats.udp_rx.datagrams;
            sample.small.n_lost += small.n_lost;
            sample.small.n_sent += small.n_sent;
            sample.rtt = sample.rtt.min(stats.rtt);
        }
        sample
    }

    fn give_up(&self, peer: &PublicKey) {
        debug!(%peer, "the direct path drops large packets: using the hubs");
        let (migrating, others): (Vec<_>, Vec<_>) =
            self.paths(peer).into_iter().partition(|it| it.migration().is_some());
        for paths in &migrating {
            paths.gauges().for_each(Gauge::mute);
            paths.ping();
        }
        // iroh selects again when a path is abandoned, and when the last connection closes. If
        // neither can follow, a closed connection could not be replaced.
        let (closable, kept): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|it| it.gauges().next().is_some());
        let is_held = kept.iter().any(|it| !it.direct.is_empty());
        if kept.is_empty() || !(is_held || migrating.is_empty()) {
            closable.iter().for_each(Paths::close);
        }
    }

    fn paths(&self, peer: &PublicKey) -> Vec<Paths> {
        self.hubs.connections(Some(peer)).map(Paths::of).collect()
    }
}

impl Paths {
    fn of(connection: Connection) -> Self {
        let all = connection.paths();
        let direct = all.iter().filter(|it| it.is_ip());
        let direct = direct.map(|it| (it.stats(), Gauge::of(&connection, it.id()))).collect();
        let has_relay = all.iter().any(|it| it.is_relay());
        drop(all);
        Self { connection, direct, has_relay }
    }

    fn gauges(&self) -> impl Iterator<Item = &Gauge> {
        self.direct.iter().filter_map(|it| it.1.as_ref())
    }

    /// Returns the connection's ping, if it can move from a direct path to the hubs.
    fn migration(&self) -> Option<fn(&Connection)> {
        match self.gauges().next()?.recovery {
            Recovery::Migrate(ping) if self.has_relay => Some(ping),
            _ => None,
        }
    }

    fn ping(&self) {
        self.migration().inspect(|ping| ping(&self.connection));
    }

    /// Code 0 would tell a service's peer that all of its bytes have arrived.
    fn close(&self) {
        self.connection.close(1_u32.into(), b"black hole");
    }
}

/// Returns whether a path is dead, and its connection can be dialled again.
fn is_dead_link(gauge: &Gauge) -> bool {
    matches!(gauge.recovery, Recovery::Redial) && gauge.is_dead()
}
