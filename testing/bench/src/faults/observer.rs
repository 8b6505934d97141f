//! Translation of a member's output into journal entries.

use std::{
    io::{BufRead, Read, Write},
    net::{SocketAddr, TcpStream},
    thread,
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::http;
use serde_json::Value;

use super::{count::Change, journal::Journal};

/// The start of the changing tag's value. A number and a full stop follow.
const TAG_PREFIX: &str = "sequence-";
const SERF_POLL_INTERVAL: Duration = Duration::from_millis(200);
/// `{"Command": "handshake", "Seq": 0} {"Version": 1}` in MessagePack.
const SERF_HANDSHAKE: &[u8] = b"\x82\xa7Command\xa9handshake\xa3Seq\x00\x81\xa7Version\x01";
/// `{"Command": "members", "Seq": 1}` in MessagePack.
const SERF_MEMBERS: &[u8] = b"\x82\xa7Command\xa7members\xa3Seq\x01";

/// Returns the text of a tag value.
pub(super) fn tag(value: u64) -> String {
    format!("{TAG_PREFIX}{value}.")
}

/// Records the current peers of an id-node, and then its events in the background.
pub(super) fn follow_id(journal: &Journal, observer: usize, server: SocketAddr) -> Result<()> {
    let response = http::get(server, "/events")?;
    ensure!(response.status == 200, "/events responds with status {}", response.status);
    let stream = response.into_stream()?;
    let document: Value = serde_json::from_str(&http::get(server, "/peers.json")?.text()?)?;
    let peers = document["peers"].as_array().context("/peers.json has no peers")?;
    for subject in peers.iter().filter_map(|peer| member(peer["name"].as_str()?)) {
        journal.record(observer, subject, Change::Up);
    }
    follow(journal, observer, move |journal| {
        for line in stream.lines() {
            for (subject, change) in parse_id_event(&line?)? {
                journal.record(observer, subject, change);
            }
        }
        Ok(())
    });
    Ok(())
}

/// Polls a Serf agent for the tag of `subject` in the background; its log has no tag values.
pub(super) fn poll_serf_tag(
    journal: &Journal,
    observer: usize,
    subject: usize,
    server: SocketAddr,
) -> Result<()> {
    let mut requests = TcpStream::connect(server).context("can't connect to Serf's RPC port")?;
    let mut responses = requests.try_clone()?;
    requests.write_all(SERF_HANDSHAKE)?;
    thread::spawn(move || {
        while requests.write_all(SERF_MEMBERS).is_ok() {
            thread::sleep(SERF_POLL_INTERVAL);
        }
    });
    follow(journal, observer, move |journal| {
        let mut buffer = vec![0; 1 << 16];
        while let len @ 1.. = responses.read(&mut buffer)? {
            if let Some(value) = find_tag(&String::from_utf8_lossy(&buffer[..len])) {
                journal.record(observer, subject, Change::Tag(value));
            }
        }
        Ok(())
    });
    Ok(())
}

/// Runs `read` in a thread, and records a gap when it returns.
fn follow(
    journal: &Journal,
    observer: usize,
    read: impl FnOnce(&Journal) -> Result<()> + Send + 'static,
) {
    let journal = journal.clone();
    thread::spawn(move || {
        let cause = read(&journal).err().map(|error| format!("{error:#}"));
        journal.record_gap(observer, cause.unwrap_or_else(|| "the connection closed".to_owned()));
    });
}

/// Returns the subject and changes in a line of `/events`.
fn parse_id_event(line: &str) -> Result<Vec<(usize, Change)>> {
    let event: Value = serde_json::from_str(line)?;
    let change = match event["event"].as_str() {
        Some("up" | "back") => Some(Change::Up),
        Some("suspect") => Some(Change::Suspect),
        Some("lost" | "left") => Some(Change::Gone),
        Some("missed") => bail!("the node dropped events"),
        _ => None,
    };
    let Some(subject) = event["name"].as_str().and_then(member) else { return Ok(Vec::new()) };
    let changes = change.into_iter().chain(find_tag(line).map(Change::Tag));
    Ok(changes.map(|change| (subject, change)).collect())
}

/// Returns the subject and change in a line of Serf's log.
pub(super) fn parse_serf_event(line: &str) -> Option<(usize, Change)> {
    let (kind, rest) = line.split_once("EventMember")?.1.split_once(": ")?;
    let change = match kind {
        "Join" => Change::Up,
        "Failed" | "Leave" => Change::Gone,
        _ => return None,
    };
    Some((member(rest.split(' ').next()?)?, change))
}

/// Returns the number in a member's name. A reusable invitation appends the start of the id.
fn member(name: &str) -> Option<usize> {
    name.strip_prefix('n')?.split('-').next()?.parse().ok()
}

/// Returns the last complete tag value in `text`.
fn find_tag(text: &str) -> Option<u64> {
    let values = text.split(TAG_PREFIX).skip(1).filter_map(|rest| rest.split_once('.'));
    values.filter_map(|(value, _)| value.parse().ok()).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn out_of_reach_counts_as_gone() {
        let line = r#" {"event":"lost","name":"n12","state":"out_of_reach","tags":{}}"#;
        assert_eq!(parse_id_event(line).unwrap(), [(12, Change::Gone)]);
    }

    #[test]
    fn id_events_carry_tags() {
        let line = format!(r#"{{"event":"changed","name":"n3","tags":{{"v":"{}"}}}}"#, tag(17));
        assert_eq!(parse_id_event(&line).unwrap(), [(3, Change::Tag(17))]);
        assert_eq!(find_tag("sequence-9. sequence-1"), Some(9));
    }

    #[test]
    fn missed_events_are_an_error() {
        assert!(parse_id_event(r#"{"event":"missed","missed":3}"#).is_err());
        assert_eq!(parse_id_event(r#"{"event":"start"}"#).unwrap(), []);
    }

    #[test]
    fn serf_log_reports_joins_and_failures() {
        let parse = |event| parse_serf_event(&format!("03:42:05 [INFO] serf: {event} 10.99.0.8"));
        assert_eq!(parse("EventMemberJoin: n7"), Some((7, Change::Up)));
        assert_eq!(parse("EventMemberFailed: n7"), Some((7, Change::Gone)));
        assert_eq!(parse("EventMemberUpdate: n7"), None);
    }
}
