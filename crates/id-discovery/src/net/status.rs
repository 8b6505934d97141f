//! Counters and status lines that gossip and bootstrap write, and `status` and metrics read.

use id_core::{Counts, named, standing::DhtContact};
use tokio::sync::watch;

/// The status of a channel that is not in use.
pub(crate) const DISABLED: &str = "disabled";

/// The current status of gossip and of each bootstrap channel.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    /// The gossip counters, or `None` if gossip is disabled.
    pub(crate) gossip: Option<Counts<GossipCount>>,
    pub(crate) dht: Option<watch::Receiver<String>>,
    pub(crate) dht_contact: Option<watch::Receiver<DhtContact>>,
    pub(crate) mdns: Option<watch::Receiver<String>>,
    pub(crate) dns: Option<watch::Receiver<String>>,
    /// The results of DHT operations. All zero if the DHT is disabled.
    #[cfg(feature = "dht")]
    pub dht_counts: Counts<DhtOutcome>,
}

impl Reports {
    /// Returns whether each channel is enabled, in a fixed order.
    pub fn in_use(&self) -> [(&'static str, bool); 4] {
        [
            ("gossip", self.gossip.is_some()),
            ("dht", self.dht.is_some()),
            ("mdns", self.mdns.is_some()),
            ("dns", self.dns.as_ref().is_some_and(|status| *status.borrow() != DISABLED)),
        ]
    }

    /// Returns whether the node has no peers, and gets no response from the DHT.
    #[doc(hidden)]
    pub fn is_dht_silent(&self) -> bool {
        self.dht_contact() == Some(DhtContact::Silent)
    }

    /// Returns what the DHT has shown since the node has been without peers, if it is enabled.
    #[doc(hidden)]
    pub fn dht_contact(&self) -> Option<DhtContact> {
        self.dht_contact.as_ref().map(|it| *it.borrow())
    }

    /// Returns the status line of each channel, in a fixed order.
    pub(crate) fn list(&self, n_neighbours: usize) -> Vec<(String, String)> {
        let gossip = self.gossip.as_ref().map(|counts| match (n_neighbours, describe(counts)) {
            (0, what) => format!("no neighbour{what}"),
            (n, what) => format!("{n} neighbours{what}"),
        });
        let last =
            |report: &Option<watch::Receiver<String>>| Some(report.as_ref()?.borrow().clone());
        let (dht, mdns, dns) = (last(&self.dht), last(&self.mdns), last(&self.dns));
        let all = [("gossip", gossip), ("dht", dht), ("mdns", mdns), ("dns", dns)];
        let shown = |what: Option<String>| what.unwrap_or_else(|| DISABLED.to_owned());
        all.into_iter().map(|(channel, what)| (channel.to_owned(), shown(what))).collect()
    }
}

#[cfg(feature = "dht")]
named! {
    /// The result of a DHT operation.
    pub enum DhtOutcome {
        /// A lookup found records of other nodes.
        PollFound = "look_found",
        /// A lookup found no record, or the DHT is unreachable.
        PollEmpty = "look_empty",
        /// A lookup timed out.
        PollTimedOut = "look_timed_out",
        /// Our record was published.
        RecordPublished = "leave_done",
        /// Publishing our record failed.
        RecordFailed = "leave_failed",
        /// Our addresses were published.
        AddrsPublished = "publish_done",
        /// Publishing our addresses failed.
        AddrsFailed = "publish_failed",
    }
}

named! {
    /// A countable event of the gossip transport.
    pub enum GossipCount {
        /// A neighbour was disconnected because it stopped reading.
        CutOff = "cut_off",
        /// A neighbour was disconnected for a frame that would stop iroh-gossip.
        Poisoned = "poisoned",
        /// A connection was refused: the peer is banned or denied, or the connection limit is
        /// reached.
        Refused = "refused",
        /// A message to a slow neighbour was dropped.
        Dropped = "dropped",
        /// A statement by an unknown author was dropped because the forwarding neighbour exceeded
        /// its rate limit.
        Rationed = "rationed",
        /// The gossip state was rebuilt.
        Rebuilt = "rebuilt",
    }
}

/// Returns the suffix of the gossip status line. Empty if nothing was counted.
fn describe(counts: &Counts<GossipCount>) -> String {
    let part = |what, one: &str, many: &str| match counts.get(what) {
        0 => String::new(),
        1 => format!(", {one}"),
        n => format!(", {}", many.replace("{n}", &n.to_string())),
    };
    part(GossipCount::CutOff, "a stalled one cut off", "{n} stalled ones cut off")
        + &part(GossipCount::Poisoned, "a poisoner cut off", "{n} poisoners cut off")
        + &part(GossipCount::Rebuilt, "started anew once", "started anew {n} times")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn description_lists_only_nonzero_counters() {
        let counts = Counts::default();
        assert_eq!(describe(&counts), "");
        counts.count(GossipCount::CutOff);
        counts.count(GossipCount::Poisoned);
        assert_eq!(describe(&counts), ", a stalled one cut off, a poisoner cut off");
        let more = [GossipCount::CutOff, GossipCount::Poisoned, GossipCount::Rebuilt];
        more.into_iter().for_each(|what| counts.count(what));
        assert_eq!(
            describe(&counts),
            ", 2 stalled ones cut off, 2 poisoners cut off, started anew once"
        );
    }
}
