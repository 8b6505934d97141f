//! Finds a member that responds to a node without the secret.

use std::time::Duration;

use futures::{StreamExt, stream::FuturesUnordered};
use id_core::with_jitter;
use id_proto::iroh_base::EndpointAddr;
use iroh::Endpoint;
use tokio::time::{Instant, sleep, sleep_until};

use super::EnrolError;
use crate::{bootstrap::dns::oneshot::Location, net::HostConfig};

/// Head start of each source or node before the next. Origin: a handshake between continents.
const STAGGER: Duration = Duration::from_millis(500);
/// Number of head starts after which all remaining sources are tried. Origin: an invitation's peers.
const MAX_STAGGERED: usize = 3;
/// Delay before a source is tried again. Origin: the rate limit of join requests.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// A busy member is tried again after this fraction of the search's age, within the two limits.
/// Origin: it can refuse a thousand waiting nodes with 3 % of a core, and the last is an eighth late.
const BUSY_DIVISOR: u32 = 8;
const MIN_BUSY_DELAY: Duration = Duration::from_millis(250);
const MAX_BUSY_DELAY: Duration = Duration::from_secs(8);
/// Delay of the first progress report, and interval of the others. Origin: a guess at a user's patience.
const FIRST_REPORT: Duration = Duration::from_secs(4);
const REPORT_INTERVAL: Duration = Duration::from_secs(20);
/// The multiple of the timeout for which a search waits while a member is busy. Origin: ten minutes by
/// default, in which a busy member admits at least 200 nodes.
const MAX_TIMEOUTS: u32 = 10;

pub(super) const NO_RESPONSE: &str = "no response";

/// The places at which to look for members. The DHT is not among them: its keys derive from the secret.
#[derive(Debug, Clone)]
pub struct Search {
    /// Members whose ids the invitation or the user has named. Only their refusals are final.
    pub peers: Vec<EndpointAddr>,
    /// The hosts.
    pub hosts: HostConfig,
    /// Names with TXT, SRV or address records.
    pub dns_names: Vec<String>,
    /// Whether to search the local network.
    pub mdns: bool,
    /// The timeout of the whole search. It starts again when one of the `peers` is busy with other joins.
    pub timeout: Duration,
    /// The recipient of progress reports.
    pub progress: fn(&str),
}

enum Source {
    Peer(EndpointAddr),
    Host(Location),
    #[cfg(feature = "mdns")]
    LocalNetwork,
}

impl Source {
    fn name(&self) -> String {
        match self {
            Self::Peer(peer) if peer.is_empty() => peer.id.fmt_short().to_string(),
            Self::Peer(peer) => {
                let ips = peer.ip_addrs().map(ToString::to_string);
                ips.chain(peer.relay_urls().map(ToString::to_string)).collect::<Vec<_>>().join(", ")
            }
            Self::Host(host) => host.name(),
            #[cfg(feature = "mdns")]
            Self::LocalNetwork => "the local network".to_owned(),
        }
    }
}

impl Search {
    /// Makes `request` to each node that is found, until one succeeds.
    pub(super) async fn run<T, F: Future<Output = Result<T, EnrolError>>>(
        &self,
        endpoint: &Endpoint,
        request: impl Fn(EndpointAddr) -> F,
    ) -> Result<T, EnrolError> {
        self.peers.iter().for_each(id_client::default_route::note_configured);
        let (sources, request) = (&self.sources(), &request);
        let attempt = |n: usize, delay| async move {
            sleep(delay).await;
            (n, self.attempt(&sources[n], endpoint, request).await)
        };
        let mut attempts = FuturesUnordered::new();
        for n in 0..sources.len() {
            attempts.push(attempt(n, STAGGER * n.min(MAX_STAGGERED) as u32));
        }
        let mut failures: Vec<Option<EnrolError>> = sources.iter().map(|_| None).collect();
        let started_at = Instant::now();
        let (mut deadline, mut report_at) = (started_at + self.timeout, started_at + FIRST_REPORT);
        let mut was_busy = false;
        loop {
            let (n, failure) = tokio::select! {
                Some((n, result)) = attempts.next() => match result {
                    Ok(value) => return Ok(value),
                    Err(failure) => (n, failure),
                },
                () = sleep_until(deadline) => break,
                () = sleep_until(report_at) => {
                    report_at += REPORT_INTERVAL;
                    (self.progress)(&match std::mem::take(&mut was_busy) {
                        true => "waiting for a member that is busy with other joins".to_owned(),
                        false => format!("still trying {}", describe(sources, &failures)),
                    });
                    continue;
                }
            };
            // Another member may not know yet that the invitation is used or revoked.
            if n < self.peers.len() && matches!(failure, EnrolError::Refused(_)) {
                return Err(failure);
            }
            let mut delay = RETRY_DELAY;
            if matches!(failure, EnrolError::Busy) {
                let waited = started_at.elapsed().min(self.timeout * (MAX_TIMEOUTS - 1));
                (deadline, was_busy) = (started_at + waited + self.timeout, true);
                let mean = (waited / BUSY_DIVISOR).clamp(MIN_BUSY_DELAY, MAX_BUSY_DELAY);
                delay = with_jitter(mean, rand::random());
            }
            failures[n] = Some(failure);
            let named = &failures[..self.peers.len()];
            if named.iter().all(Option::is_some)
                && named.iter().any(|it| matches!(it, Some(EnrolError::Denied)))
            {
                return Err(EnrolError::Denied);
            }
            attempts.push(attempt(n, delay));
        }
        Err(match failures.iter().any(|it| matches!(it, Some(EnrolError::Clock))) {
            true => EnrolError::Clock,
            false => EnrolError::Unreachable(format!("tried {}", describe(sources, &failures))),
        })
    }

    fn sources(&self) -> Vec<Source> {
        let peers = self.peers.iter().cloned().map(Source::Peer);
        let all = peers.chain(Location::all(&self.dns_names, &self.hosts.seeds).map(Source::Host));
        #[cfg(feature = "mdns")]
        let all = all.chain(self.mdns.then_some(Source::LocalNetwork));
        all.collect()
    }

    /// Tries each node of `source` once.
    async fn attempt<T, F: Future<Output = Result<T, EnrolError>>>(
        &self,
        source: &Source,
        endpoint: &Endpoint,
        request: &impl Fn(EndpointAddr) -> F,
    ) -> Result<T, EnrolError> {
        let mut nodes = match source {
            Source::Peer(peer) => vec![peer.clone()],
            Source::Host(it) => {
                it.nodes(endpoint, &self.hosts).await.map_err(EnrolError::Unreachable)?
            }
            #[cfg(feature = "mdns")]
            Source::LocalNetwork => crate::bootstrap::mdns::browse::private_nodes().await,
        };
        nodes.retain(|it| it.id != endpoint.id());
        let mut requests = FuturesUnordered::new();
        for (node, n) in nodes.into_iter().zip(0..) {
            requests.push(async move {
                sleep(STAGGER * n).await;
                request(node).await
            });
        }
        let mut failure = EnrolError::Unreachable("no node found".to_owned());
        while let Some(result) = requests.next().await {
            match result {
                Ok(value) => return Ok(value),
                Err(error) if matches!(failure, EnrolError::Unreachable(_)) => failure = error,
                Err(_) => {}
            }
        }
        Err(failure)
    }
}

/// Lists each source with its last failure.
fn describe(sources: &[Source], failures: &[Option<EnrolError>]) -> String {
    let lines = sources.iter().zip(failures).map(|(source, failure)| match failure {
        None => format!("{}: {NO_RESPONSE}", source.name()),
        Some(EnrolError::Unreachable(why)) => format!("{}: {why}", source.name()),
        Some(error) => format!("{}: {error}", source.name()),
    });
    // Strangers choose some of the text.
    lines.collect::<Vec<_>>().join("; ").replace(char::is_control, " ")
}
