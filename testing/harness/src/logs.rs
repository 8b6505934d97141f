//! Reconstructs the history of a node's table from the JSON log that the node writes to stderr.
//!
//! The timestamps have microsecond resolution, and all nodes share one clock, so times computed
//! from them are exact. The interval at which the file is read affects only when an event is
//! noticed.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead, BufReader},
    ops::Range,
    path::{Path, PathBuf},
    time::SystemTime,
};

use anyhow::{Context, Result};
use serde_json::Value;

/// One line of the log that is about peers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// When the node wrote it.
    pub at: SystemTime,
    /// What happened.
    pub event: Event,
}

/// A change of the node's neighbours or table. Peers are named by their ids of 64 hex digits.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// The node has gained a gossip neighbour.
    NeighbourUp,
    /// The node has lost a gossip neighbour.
    NeighbourDown,
    /// This peer was added to the table.
    Added(String),
    /// This peer was removed from the table.
    Removed(String),
}

/// A log that is still being written.
#[derive(Debug)]
pub struct Log {
    path: PathBuf,
    reader: BufReader<File>,
    unfinished_line: String,
    entries: Vec<Entry>,
    /// The peers that the node lists.
    table: BTreeSet<String>,
}

impl Log {
    /// Opens the log at `path`; nothing is read yet.
    pub fn open(path: &Path) -> Result<Self> {
        let file = File::open(path).with_context(|| format!("can't read {}", path.display()))?;
        Ok(Self {
            path: path.to_owned(),
            reader: BufReader::new(file),
            unfinished_line: String::new(),
            entries: Vec::new(),
            table: BTreeSet::new(),
        })
    }

    /// Returns the path of the log file.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads what was written since the last time.
    pub fn follow(&mut self) -> Result<()> {
        while self.reader.read_line(&mut self.unfinished_line)? > 0 {
            if !self.unfinished_line.ends_with('\n') {
                break;
            }
            if let Some((at, event)) = parse(&self.unfinished_line) {
                let is_news = match &event {
                    Event::Added(peer) => self.table.insert(peer.clone()),
                    Event::Removed(peer) => self.table.remove(peer),
                    Event::NeighbourUp | Event::NeighbourDown => true,
                };
                self.entries.extend(is_news.then_some(Entry { at, event }));
            }
            self.unfinished_line.clear();
        }
        Ok(())
    }

    /// Returns the time at which the node gained its first neighbour.
    pub fn first_neighbour_at(&self) -> Option<SystemTime> {
        let up = self.entries.iter().find(|entry| entry.event == Event::NeighbourUp);
        up.map(|entry| entry.at)
    }

    /// Returns the time of the latest change of neighbours, if it is after `start` and was a gain.
    pub fn neighbour_after(&self, start: SystemTime) -> Option<SystemTime> {
        let changes = self.entries.iter().rev().take_while(|entry| entry.at > start);
        let is_change = |event: &Event| matches!(event, Event::NeighbourUp | Event::NeighbourDown);
        let last = changes.into_iter().find(|entry| is_change(&entry.event))?;
        (last.event == Event::NeighbourUp).then_some(last.at)
    }

    /// Returns how often a neighbour was gained or lost after `start`, up to and including `end`.
    pub fn n_neighbour_changes(&self, start: SystemTime, end: SystemTime) -> usize {
        let is_change = |event| matches!(event, &Event::NeighbourUp | &Event::NeighbourDown);
        let is_then = |at| start < at && at <= end;
        self.entries.iter().filter(|entry| is_change(&entry.event) && is_then(entry.at)).count()
    }

    /// Whether the node has ever lost its last neighbour.
    pub fn was_isolated(&self) -> bool {
        let mut n_neighbours = 0_usize;
        self.entries.iter().any(|entry| match entry.event {
            Event::NeighbourUp => {
                n_neighbours += 1;
                false
            }
            Event::NeighbourDown => {
                n_neighbours = n_neighbours.saturating_sub(1);
                n_neighbours == 0
            }
            _ => false,
        })
    }

    /// Returns the periods during which each peer was in the table. Open periods end at `end`.
    pub fn listed(&self, end: SystemTime) -> BTreeMap<String, Vec<Range<SystemTime>>> {
        let mut listed: BTreeMap<String, Vec<Range<SystemTime>>> = BTreeMap::new();
        for entry in &self.entries {
            match &entry.event {
                Event::Added(peer) => {
                    listed.entry(peer.clone()).or_default().push(entry.at..end);
                }
                Event::Removed(peer) => {
                    if let Some(last) = listed.get_mut(peer).and_then(|spans| spans.last_mut()) {
                        last.end = entry.at.min(end);
                    }
                }
                Event::NeighbourUp | Event::NeighbourDown => {}
            }
        }
        listed
    }

    /// How many peers the table holds.
    pub fn n_held(&self) -> usize {
        self.table.len()
    }

    /// If the table holds all `wanted` peers, returns the time at which the last of them was added.
    pub fn holds_since(&self, wanted: &BTreeSet<String>) -> Option<SystemTime> {
        if !wanted.iter().all(|peer| self.table.contains(peer)) {
            return None;
        }
        let last = self
            .entries
            .iter()
            .rev()
            .find(|entry| matches!(&entry.event, Event::Added(peer) if wanted.contains(peer)));
        last.map(|entry| entry.at)
    }

    /// Returns the time at which `peer` was last removed, or `None` if it is listed or never was.
    pub fn lacks_since(&self, peer: &str) -> Option<SystemTime> {
        if self.table.contains(peer) {
            return None;
        }
        let last = self
            .entries
            .iter()
            .rev()
            .find(|entry| matches!(&entry.event, Event::Removed(gone) if gone == peer));
        last.map(|entry| entry.at)
    }

    /// Returns the id of the peer for each removal from the table after `at`.
    pub fn removed_after(&self, at: SystemTime) -> impl Iterator<Item = &str> {
        let later = self.entries.iter().filter(move |entry| entry.at > at);
        later.filter_map(|entry| match &entry.event {
            Event::Removed(peer) => Some(peer.as_str()),
            _ => None,
        })
    }

    /// The last lines of the file, for a report of failure.
    pub fn tail(&self) -> String {
        tail(&self.path)
    }
}

/// The last lines of the file at `path`, for a report of failure.
pub fn tail(path: &Path) -> String {
    const LINES: usize = 5;
    let text = std::fs::read_to_string(path).unwrap_or_default();
    let lines: Vec<&str> = text.lines().collect();
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

/// Parses one log line. Returns `None` if the line is irrelevant or malformed.
fn parse(line: &str) -> Option<(SystemTime, Event)> {
    // Most lines are about something else, and this is cheaper than parsing them.
    if !line.contains("\"event\"") {
        return None;
    }
    let line: Value = serde_json::from_str(line).ok()?;
    let at = parse_timestamp(line.get("timestamp")?.as_str()?)?;
    let fields = line.get("fields")?;
    let peer = || fields.get("peer").and_then(Value::as_str).map(str::to_owned);
    let event = match fields.get("event")?.as_str()? {
        "neighbour_up" => Event::NeighbourUp,
        "neighbour_down" => Event::NeighbourDown,
        "peer_added" => Event::Added(peer()?),
        "peer_removed" => Event::Removed(peer()?),
        _ => return None,
    };
    Some((at, event))
}

/// Reads `2026-11-20T10:00:00.123456Z`: RFC 3339 in UTC, which is the only form that nodes write.
pub fn parse_timestamp(text: &str) -> Option<SystemTime> {
    humantime::parse_rfc3339(text).ok()
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    fn line(second: u32, fields: &str) -> String {
        format!(
            r#"{{"timestamp":"2026-11-20T10:00:{second:02}.000001Z","level":"INFO","fields":{{{fields}}},"target":"id_node"}}"#
        )
    }

    fn added(second: u32, peer: &str) -> String {
        line(second, &format!(r#""message":"peer added","event":"peer_added","peer":"{peer}""#))
    }

    fn removed(second: u32, peer: &str) -> String {
        line(second, &format!(r#""message":"peer removed","event":"peer_removed","peer":"{peer}""#))
    }

    fn log_of(lines: &[String]) -> Log {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        for line in lines {
            writeln!(file, "{line}").unwrap();
        }
        let mut log = Log::open(file.path()).unwrap();
        log.follow().unwrap();
        log
    }

    fn at(second: u32) -> SystemTime {
        parse_timestamp(&format!("2026-11-20T10:00:{second:02}.000001Z")).unwrap()
    }

    fn peers(names: &[&str]) -> BTreeSet<String> {
        names.iter().map(ToString::to_string).collect()
    }

    #[test]
    fn table_holds_all_from_the_last_addition_on() {
        let log = log_of(&[added(1, "a"), added(2, "b"), added(3, "c")]);
        assert_eq!(log.holds_since(&peers(&["a", "b"])), Some(at(2)));
        assert_eq!(log.holds_since(&peers(&["a", "d"])), None);
    }

    #[test]
    fn peer_that_was_lost_and_found_counts_from_when_it_was_found() {
        let log = log_of(&[added(1, "a"), added(2, "b"), removed(3, "a"), added(4, "a")]);
        assert_eq!(log.holds_since(&peers(&["a", "b"])), Some(at(4)));
        assert_eq!(log.lacks_since("a"), None);
    }

    #[test]
    fn peer_is_lacking_from_its_removal_on() {
        let log = log_of(&[added(1, "a"), removed(3, "a")]);
        assert_eq!(log.lacks_since("a"), Some(at(3)));
        assert_eq!(log.lacks_since("never seen"), None);
    }

    #[test]
    fn peers_are_listed_from_their_addition_to_their_removal() {
        let log = log_of(&[added(1, "a"), added(2, "b"), removed(3, "a"), added(5, "a")]);
        let listed = log.listed(at(9));
        assert_eq!(listed["a"], [at(1)..at(3), at(5)..at(9)]);
        assert_eq!(listed["b"], [at(2)..at(9)]);
    }

    #[test]
    fn removals_are_counted_from_a_moment_on() {
        let begin = [added(0, "a"), added(0, "b"), removed(1, "a")];
        let log =
            log_of(&[&begin[..], &[removed(3, "b"), added(4, "b"), removed(5, "b")]].concat());
        assert_eq!(log.removed_after(at(2)).collect::<Vec<_>>(), ["b", "b"]);
    }

    #[test]
    fn half_a_line_is_read_when_the_other_half_is_there() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut log = Log::open(file.path()).unwrap();
        let (one_half, other_half) = (&added(1, "a")[..70], &added(1, "a")[70..]);
        write!(file, "{one_half}").unwrap();
        log.follow().unwrap();
        assert_eq!(log.n_held(), 0);
        writeln!(file, "{other_half}").unwrap();
        log.follow().unwrap();
        assert!(log.holds_since(&peers(&["a"])).is_some());
    }

    #[test]
    fn changes_of_neighbours_are_counted_within_a_window() {
        let line = |second, event: &str| line(second, &format!(r#""event":"{event}","peer":"a""#));
        let (up, down) = (|s| line(s, "neighbour_up"), |s| line(s, "neighbour_down"));
        let log = log_of(&[up(1), down(2), added(2, "b"), up(3), down(5)]);
        assert_eq!(log.n_neighbour_changes(at(1), at(4)), 2);
        assert_eq!(log.n_neighbour_changes(at(0), at(9)), 4);
    }

    #[test]
    fn node_is_isolated_once_its_last_neighbour_is_lost() {
        let event = |second, event: &str| line(second, &format!(r#""event":"{event}","peer":"a""#));
        let (up, down) = (|s| event(s, "neighbour_up"), |s| event(s, "neighbour_down"));
        assert!(!log_of(&[up(1), up(2), down(3), up(4), down(5)]).was_isolated());
        assert!(log_of(&[up(1), down(2), up(3)]).was_isolated());
        assert!(!log_of(&[added(1, "b")]).was_isolated());
    }

    #[test]
    fn first_neighbour_is_the_first() {
        let up = |second| line(second, r#""event":"neighbour_up","peer":"a""#);
        let log = log_of(&["not JSON \"event\"".to_owned(), added(1, "a"), up(2), up(3)]);
        assert_eq!(log.first_neighbour_at(), Some(at(2)));
    }
}
