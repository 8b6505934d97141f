//! Counters and status lines that gossip and bootstrap write, and `status` and metrics read.

use tokio::sync::watch;

use crate::core::counters::{Counts, named};

/// The status of a channel that is not in use.
pub(crate) const DISABLED: &str = "disabled";

/// What each channel last did, as it changes.
#[derive(Debug, Clone, Default)]
pub struct Reports {
    /// What happened in the topic, if there is one.
    pub(crate) gossip: Option<Counts<GossipCount>>,
    pub(crate) dht: Option<watch::Receiver<String>>,
    pub(crate) mdns: Option<watch::Receiver<String>>,
    pub(crate) dns: Option<watch::Receiver<String>>,
    /// What was done in the DHT, and how it ended; nothing, if it isn't in use.
    #[cfg(feature = "dht")]
    pub dht_counts: Counts<DhtOutcome>,
}

impl Reports {
    /// Each channel, and whether it is in use, always in this order.
    pub fn in_use(&self) -> [(&'static str, bool); 4] {
        [
            ("gossip", self.gossip.is_some()),
            ("dht", self.dht.is_some()),
            ("mdns", self.mdns.is_some()),
            ("dns", self.dns.as_ref().is_some_and(|status| *status.borrow() != DISABLED)),
        ]
    }

    /// Each channel and what it last did, always in this order.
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
    /// What was done in the DHT, and how it has ended.
    pub enum DhtOutcome {
        /// A look found records of others.
        LookFound = "look_found",
        /// A look found none; a DHT that can't be entered looks the same.
        LookEmpty = "look_empty",
        /// A look came to no end.
        LookTimedOut = "look_timed_out",
        /// Our record was published.
        RecordPublished = "leave_done",
        /// It wasn't.
        RecordFailed = "leave_failed",
        /// Our addresses were published.
        AddrsPublished = "publish_done",
        /// They weren't.
        AddrsFailed = "publish_failed",
    }
}

named! {
    /// What is counted of the gossip of a node.
    pub enum GossipCount {
        /// A neighbour was cut off because it took nothing.
        CutOff = "cut_off",
        /// A neighbour was cut off because it sent a frame that stops iroh-gossip.
        Poisoned = "poisoned",
        /// A connection was refused: of an offender, of one whom our operator denies, or too many in all.
        Refused = "refused",
        /// A message was not sent to a neighbour that doesn't keep up.
        Dropped = "dropped",
        /// A stranger's statement was not heard: the neighbour that brought it had brought too many.
        Rationed = "rationed",
        /// Gossip was started anew.
        Rebuilt = "rebuilt",
    }
}

/// What to say behind the number of neighbours; nothing if nothing happened.
fn describe(counts: &Counts<GossipCount>) -> String {
    let cut_off = match counts.get(GossipCount::CutOff) {
        0 => String::new(),
        1 => ", a stalled one cut off".to_owned(),
        n => format!(", {n} stalled ones cut off"),
    };
    let poisoned = match counts.get(GossipCount::Poisoned) {
        0 => String::new(),
        1 => ", a poisoner cut off".to_owned(),
        n => format!(", {n} poisoners cut off"),
    };
    let rebuilt = match counts.get(GossipCount::Rebuilt) {
        0 => String::new(),
        1 => ", started anew once".to_owned(),
        n => format!(", started anew {n} times"),
    };
    cut_off + &poisoned + &rebuilt
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn people_read_what_happened_and_nothing_of_what_did_not() {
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
