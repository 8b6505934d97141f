//! How long a call waits for a complete list, and when it asks again.

use std::time::Duration;

use id_proto::NetworkTag;

use crate::{
    FailKind, Standing, Verdict,
    client::DEFAULT_TIMEOUT,
    clock::{Instant, sleep},
    start_node::StartNode,
};

/// Interval between polls of a node that is joining or changing its secret. Origin: a join takes
/// only a few round trips, and a node can serve a much higher request rate.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long this machine's node may keep refusing a secret while it switches to another. Origin:
/// the node waits up to 2 s for its disk during the switch.
const SECRET_SWITCH_TIMEOUT: Duration = Duration::from_secs(4);
/// Timeout of each request that precedes a crawl. Origin: it allows for a first connection through
/// a relay.
const PRE_CRAWL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a wait lasts before it is reported. Origin: after this long, users start to wonder
/// about the delay.
const SILENT_WAIT: Duration = Duration::from_secs(2);

/// The wait of one call for a complete list. It lasts for at most half of the call's timeout.
#[derive(Debug)]
pub struct Wait {
    pub(crate) started: Instant,
    timeout: Duration,
    is_patient: bool,
    /// The timeout of each request to the start node.
    pub request_timeout: Duration,
    on_long_wait: Option<fn(&Standing)>,
    /// The tag of the last secret that was refused, and the time of its first refusal.
    refused: Option<(NetworkTag, Instant)>,
}

impl Wait {
    /// Starts the `timeout` of a call.
    pub fn new(timeout: Duration) -> Self {
        Self {
            started: Instant::now(),
            timeout,
            is_patient: true,
            request_timeout: DEFAULT_TIMEOUT.min(timeout),
            on_long_wait: None,
            refused: None,
        }
    }

    /// Like [`Self::new`], but gives up on an unreachable start node early. The crawl dials that
    /// node again, and reports its failure.
    pub fn before_crawl(timeout: Duration) -> Self {
        Self { request_timeout: PRE_CRAWL_TIMEOUT.min(timeout / 4), ..Self::new(timeout) }
    }

    /// Sets whether the call waits at all. A caller that has waited in vain accepts the first list.
    pub fn patient(self, is_patient: bool) -> Self {
        Self { is_patient, ..self }
    }

    /// Sets a function that is called once, if the node is still joining after two seconds.
    pub fn on_long_wait(self, report: Option<fn(&Standing)>) -> Self {
        Self { on_long_wait: report, ..self }
    }

    /// Returns the time since the start of the call.
    pub fn elapsed(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns what remains of the call's timeout.
    pub fn time_left(&self) -> Duration {
        self.timeout.saturating_sub(self.elapsed())
    }

    fn patience(&self) -> Duration {
        if !self.is_patient {
            return Duration::ZERO;
        }
        (self.timeout / 2).saturating_sub(self.elapsed())
    }

    /// Waits while the node's table is filling. Cancel safe.
    pub async fn until_filled(&mut self, node: &mut StartNode) {
        let started = Instant::now();
        while node.session().is_some() && node.verdict().is_joining() && !self.patience().is_zero()
        {
            if started.elapsed() >= SILENT_WAIT
                && let Some((report, standing)) =
                    self.on_long_wait.take().zip(node.verdict().standing())
            {
                report(standing);
            }
            sleep(POLL_INTERVAL).await;
            node.poll().await;
        }
    }

    /// Returns whether another attempt may give a better verdict, and sleeps briefly if so.
    ///
    /// `secret` is the tag of the secret that the attempt used. Pass it only if the next attempt
    /// reads the secret again: a node refuses its old secret before it has saved the new one.
    pub async fn retries(&mut self, verdict: &Verdict, secret: Option<NetworkTag>) -> bool {
        let may_help = match (verdict, secret) {
            _ if self.patience().is_zero() => false,
            (Verdict::Failed(error) | Verdict::Truncated(error), Some(secret)) => {
                self.refused.take_if(|(refused, _)| *refused != secret);
                let (_, since) = self.refused.get_or_insert((secret, Instant::now()));
                matches!(error.kind, FailKind::NotMember | FailKind::Refused | FailKind::Lost)
                    && since.elapsed() < SECRET_SWITCH_TIMEOUT
            }
            _ => verdict.is_joining(),
        };
        if may_help {
            sleep(POLL_INTERVAL).await;
        }
        may_help
    }
}
