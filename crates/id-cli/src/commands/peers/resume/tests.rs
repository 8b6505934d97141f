//! Resuming killed crawls of in-memory networks, and reading invalid journals.

use std::{
    fs,
    path::{Path, PathBuf},
    time::SystemTime,
};

use id_client::{
    CrawlReport, Crawler, Depth, Limits,
    id_proto::{Network, SignedAnnouncement},
    internals::{Past, Use},
    memory::{Behaviour, Lie, MemoryNetwork},
};
use id_proto::iroh_base::SecretKey;
use proptest::{
    prelude::*,
    test_runner::{Config, TestRunner},
};
use serde_json::Value;
use tempfile::TempDir;

use super::*;
use crate::{exit::CliError, output::TOOL};
use id_render::Document;

/// Returns a network with every kind of peer behaviour except slowness.
fn motley() -> MemoryNetwork {
    MemoryNetwork::random(16, 3, 7)
        .with_page_len(2)
        .with(3, Behaviour::Refuses)
        .with(5, Behaviour::HangsUpAfter(1))
        .with_lie(6, Lie::Forged)
        .with_lie(7, Lie::Expired)
}

fn limits() -> Limits {
    Limits { max_depth: Depth::Unlimited, max_edges: 1000, ..Limits::default() }
}

fn header() -> Header {
    Header::new(TOOL, &Network::public(), SystemTime::UNIX_EPOCH)
}

fn frame(network: &MemoryNetwork) -> Frame {
    Frame {
        is_private: false,
        seeds: BTreeSet::from([network.id(0)]),
        max_peers: limits().max_peers.get(),
        network_tag: Network::public().tag(),
    }
}

fn open(path: &Path, frame: &Frame) -> Result<(Journal, Past), CliError> {
    Journal::open(path, &header(), frame, SystemTime::now())
}

fn refusal(path: &Path, frame: &Frame) -> String {
    open(path, frame).unwrap_err().message
}

/// Crawls as `peers --resume` does, and aborts after `n_events`.
async fn crawl_until(network: &MemoryNetwork, path: &Path, n_events: usize) -> Document {
    let (mut journal, past) = open(path, &frame(network)).unwrap();
    let crawler = Crawler::with_transport(network.clone()).seeds([network.addr(0)]);
    let mut crawl = crawler.limits(limits()).past(past).keep_answers(MAX_NAMED).start();
    let mut n_left = n_events;
    while n_left > 0
        && let Some(event) = crawl.next().await
    {
        journal.on_event(&mut crawl, &event).unwrap();
        n_left -= 1;
    }
    let report: CrawlReport = crawl.finish().await;
    let document = Document::of_crawl(header(), &report);
    if n_left > 0 {
        journal.finish(&document).unwrap();
    }
    document
}

/// Returns a document without its timings, response order and dial records.
fn said(document: &Document) -> Value {
    let mut said = serde_json::to_value(document).unwrap();
    said["crawl"]["duration_ms"] = 0.into();
    for peer in said["peers"].as_array_mut().unwrap() {
        let via = peer["via"].as_array_mut().unwrap();
        via.sort_by_key(Value::to_string);
        // Some seconds may have passed.
        assert!(peer["age_secs"].as_f64().unwrap_or(0.0) < 60.0, "{peer}");
        peer["age_secs"] = Value::Null;
        (peer["dialled"], peer["ip"]) = (Value::Null, Value::Null);
    }
    said["edge_ages_secs"] = Value::Null;
    said
}

fn file() -> (TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("crawl.jsonl");
    (dir, path)
}

/// Returns the journal of a complete crawl of `network`.
async fn noted(network: &MemoryNetwork) -> (TempDir, PathBuf, Vec<String>) {
    let (dir, path) = file();
    crawl_until(network, &path, usize::MAX).await;
    let lines = fs::read_to_string(&path).unwrap().lines().map(str::to_owned).collect();
    (dir, path, lines)
}

fn write(path: &Path, lines: &[String]) {
    fs::write(path, lines.iter().map(|line| format!("{line}\n")).collect::<String>()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn resume_after_any_event_matches_full_crawl() {
    let network = motley();
    let (_dir, path, _) = noted(&network).await;
    fs::remove_file(&path).unwrap();
    let expected = said(&crawl_until(&network, &path, usize::MAX).await);
    for n_events in 0..80 {
        fs::remove_file(&path).unwrap();
        crawl_until(&network, &path, n_events).await;
        assert_eq!(said(&crawl_until(&network, &path, usize::MAX).await), expected, "{n_events}");
    }
}

#[tokio::test(start_paused = true)]
async fn truncated_file_keeps_complete_lines() {
    let network = motley();
    let (_dir, path, lines) = noted(&network).await;
    let expected = said(&crawl_until(&network, &path, usize::MAX).await);
    let whole: String = lines.iter().map(|line| format!("{line}\n")).collect();
    for len in (0..whole.len()).step_by(211) {
        fs::write(&path, &whole[..len]).unwrap();
        assert_eq!(said(&crawl_until(&network, &path, usize::MAX).await), expected, "{len}");
        for line in fs::read_to_string(&path).unwrap().lines() {
            assert!(serde_json::from_str::<Value>(line).is_ok(), "{len}: {line}");
        }
    }
}

#[tokio::test]
async fn responders_are_not_queried_again() {
    let network = MemoryNetwork::ring(9);
    let (_dir, path) = file();
    crawl_until(&network, &path, 12).await;
    let before = network.asked();
    crawl_until(&network, &path, usize::MAX).await;
    let (_journal, past) = open(&path, &frame(&network)).unwrap();
    assert_eq!(past.n_answers(), 9);
    let again = network.asked().split_off(before.len());
    // The last one may have been aborted before it responded.
    let n_answered = before.len() - again.iter().filter(|id| before.contains(id)).count();
    assert!(n_answered > 2 && n_answered < 9, "{n_answered}");
    assert_eq!(again.len(), 9 - n_answered);
}

#[tokio::test]
async fn journal_extends_jsonl_without_duplicates() {
    let network = MemoryNetwork::star(5);
    let (_dir, path, lines) = noted(&network).await;
    let lines: Vec<Value> = lines.iter().map(|line| serde_json::from_str(line).unwrap()).collect();
    let count = |kind: &str| lines.iter().filter(|line| line["type"] == kind).count();
    assert_eq!((count("announcement"), count("peer")), (5, 5));
    assert_eq!((&lines[0]["type"], &lines[10 + 1]["type"]), (&"version".into(), &"summary".into()));
    let peer = lines.iter().find(|line| line["type"] == "peer").unwrap();
    assert_eq!((&peer["status"], &peer["told"]["peers"]), (&"answered".into(), &4.into()));
    let (_journal, past) = open(&path, &frame(&network)).unwrap();
    let (answer, usage) = past.answer(&network.id(0)).unwrap();
    assert_eq!((answer.named.len(), usage), (5, Use::InsteadOfAsking));
}

#[tokio::test]
async fn mismatched_crawl_is_rejected() {
    let network = MemoryNetwork::star(3);
    let (_dir, path, lines) = noted(&network).await;
    let own = frame(&network);
    let other = Network::derive("office", "hunter2").unwrap();
    let elsewhere = Frame { network_tag: other.tag(), ..own.clone() };
    assert!(refusal(&path, &elsewhere).contains("it belongs to network "));
    let from_another = Frame { seeds: BTreeSet::from([network.id(1)]), ..own.clone() };
    assert!(refusal(&path, &from_another).contains("started from other nodes"));
    let larger = Frame { max_peers: own.max_peers + 1, ..own.clone() };
    assert!(refusal(&path, &larger).contains("limited to --max-peers 1000"));
    let later = [vec![lines[0].replace("\"1.9\"", "\"2.0\"")], lines[1..].to_vec()].concat();
    write(&path, &later);
    assert!(refusal(&path, &own).contains("unsupported format_version 2.0: expected 1.x"));
    let minor = [vec![lines[0].replace("\"1.9\"", "\"1.99\"")], lines[1..].to_vec()].concat();
    write(&path, &[minor, vec!["{\"type\":\"news\"}".to_owned()]].concat());
    assert!(open(&path, &own).is_ok());
}

#[tokio::test]
async fn foreign_file_is_rejected_unchanged() {
    let network = MemoryNetwork::star(3);
    let (dir, path, lines) = noted(&network).await;
    let jsonl = r#"{"type":"version","format_version":"1.0","network":{"tag":"0"}}"#;
    for content in ["a letter", "a letter\n", "{}\n", &format!("{jsonl}\n"), "\0\0\0"] {
        fs::write(&path, content).unwrap();
        let refusal = refusal(&path, &frame(&network));
        let is_clear =
            refusal.contains("invalid line") || refusal.contains("not a file written by --resume");
        assert!(is_clear, "{content:?}: {refusal}");
        assert_eq!(fs::read_to_string(&path).unwrap(), content);
    }
    for (at, line) in [(1, "half of some"), (2, "[]"), (3, "{\"type\":\"peer\"}")] {
        let mut damaged = lines.clone();
        damaged[at] = line.to_owned();
        write(&path, &damaged);
        assert!(
            refusal(&path, &frame(&network)).contains(&format!("line {}: invalid line", at + 1))
        );
    }
    assert!(refusal(dir.path(), &frame(&network)).starts_with(dir.path().to_str().unwrap()));
}

#[tokio::test]
async fn invalid_announcements_are_rejected() {
    let network = MemoryNetwork::star(3);
    let (_dir, path, lines) = noted(&network).await;
    let frame = frame(&network);
    let with = |signed: &str| {
        let forged = format!("{{\"type\":\"announcement\",\"signed\":\"{signed}\"}}");
        write(&path, &[&lines[..1], &[forged], &lines[1..]].concat());
        refusal(&path, &frame)
    };
    let original = network.announcement(1);
    let mut altered = original.bytes().to_vec();
    *altered.last_mut().unwrap() ^= 1;
    assert!(with(&hex(&altered)).contains("line 2: "), "{}", with(&hex(&altered)));
    let mut forged = original.bytes().to_vec();
    forged[0] ^= 1;
    assert!(with(&hex(&forged)).contains("invalid announcement signature"));
    let key = SecretKey::from_bytes(&[9; 32]);
    let signed = |change: fn(&mut id_proto::PeerAnnouncement)| {
        let mut announcement = original.statement().clone();
        announcement.node_id = key.public();
        change(&mut announcement);
        hex(SignedAnnouncement::sign(announcement, &key).unwrap().bytes())
    };
    let foreign = signed(|it| it.network_tag = NetworkTag([7; 16]));
    assert!(with(&foreign).contains("of another network"));
    let early = signed(|it| it.timestamp_secs += 3600);
    assert!(with(&early).contains("future-dated"));
    for wrong in ["0", "zz", &"00".repeat(513), "\u{e9}\u{e9}"] {
        assert!(with(wrong).contains("line 2: "), "{wrong}");
    }
}

#[tokio::test]
async fn dangling_announcement_number_is_rejected() {
    let network = MemoryNetwork::star(3);
    let (_dir, path, mut lines) = noted(&network).await;
    let at = lines.iter().position(|line| line.contains("\"answer\"")).unwrap();
    lines[at] = lines[at].replace("\"named\":[[0,", "\"named\":[[77,");
    write(&path, &lines);
    assert!(refusal(&path, &frame(&network)).contains("unknown announcement 77"));
}

#[test]
fn line_and_file_sizes_are_capped() {
    let network = MemoryNetwork::star(1);
    let (_dir, path) = file();
    drop(open(&path, &frame(&network)).unwrap());
    let first = fs::read_to_string(&path).unwrap();
    fs::write(&path, format!("{first}{}", "x".repeat(usize::try_from(MAX_LINE_LEN).unwrap() + 1)))
        .unwrap();
    assert!(refusal(&path, &frame(&network)).contains("a line is longer than 5 MiB"));
    let filler = format!("{{\"type\":\"x\",\"x\":\"{}\"}}\n", "x".repeat(4 << 20));
    fs::write(&path, format!("{first}{}", filler.repeat(16))).unwrap();
    assert!(refusal(&path, &frame(&network)).contains("it is longer than 64 MiB"));
}

#[test]
fn journal_is_locked() {
    let network = MemoryNetwork::star(1);
    let (_dir, path) = file();
    let first = open(&path, &frame(&network)).unwrap();
    assert!(refusal(&path, &frame(&network)).contains("in use by another crawl"));
    drop(first);
    assert!(open(&path, &frame(&network)).is_ok());
}

#[tokio::test]
async fn resume_preserves_answer_age() {
    let network = MemoryNetwork::star(2);
    let (_dir, path, lines) = noted(&network).await;
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let hour_ago = format!("\"at_secs\":{}", now - 3600);
    let aged = lines.iter().map(|line| match line.find("\"at_secs\":") {
        Some(at) => format!("{}{hour_ago}{}", &line[..at], &line[at + 20..]),
        None => line.clone(),
    });
    write(&path, &aged.collect::<Vec<_>>());
    let document = crawl_until(&network, &path, usize::MAX).await;
    let ages = document.peers.iter().map(|peer| peer.age_secs.unwrap());
    assert!(
        ages.clone().all(|age| (3600.0..3700.0).contains(&age)),
        "{:?}",
        ages.collect::<Vec<_>>()
    );
    assert_eq!(document.summary.answered, 2);
}

/// Returns the peers of a crawl resumed from `bytes`, or `None` if they are rejected.
fn known(network: &MemoryNetwork, bytes: &[u8]) -> Option<Vec<String>> {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs();
    let past = reading::read(bytes, &frame(network), now).ok()?.past;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let crawler = Crawler::with_transport(network.clone()).seeds([network.addr(0)]);
    let report =
        runtime.block_on(async { crawler.limits(limits()).past(past).start().run().await });
    let document = Document::of_crawl(header(), &report);
    Some(document.peers.into_iter().map(|peer| peer.node_id).collect())
}

#[test]
fn corruption_adds_no_peers() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let network = MemoryNetwork::star(4);
    let (_dir, path, _) = runtime.block_on(noted(&network));
    let whole = fs::read(&path).unwrap();
    let all = known(&network, &whole).unwrap();
    assert_eq!(all.len(), 4);
    let damage = prop::collection::vec((0..whole.len(), any::<u8>()), 1..4);
    let mut runner = TestRunner::new(Config { failure_persistence: None, ..Config::default() });
    let outcome = runner.run(&damage, |damage| {
        let mut bytes = whole.clone();
        damage.iter().for_each(|(at, byte)| bytes[*at] = *byte);
        let known = known(&network, &bytes).unwrap_or_default();
        prop_assert!(known.iter().all(|id| all.contains(id)), "{:?}", known);
        Ok(())
    });
    outcome.unwrap();
}

#[test]
fn largest_numbers_in_a_file_overflow_nothing() {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let network = MemoryNetwork::star(2);
    let (_dir, path, lines) = runtime.block_on(noted(&network));
    let extreme = |line: &String| {
        let Ok(Value::Object(mut line)) = serde_json::from_str(line) else { panic!("{line}") };
        if let Some(answer) = line.get_mut("answer") {
            answer["at_secs"] = 0.into();
            answer["left_out"] = u32::MAX.into();
            for named in answer["named"].as_array_mut().unwrap() {
                (named[1], named[2]) = (u64::MAX.into(), u64::MAX.into());
            }
            line["rtt_ms"] = 1e300.into();
            line["rejected"] = serde_json::json!({"malformed": u32::MAX, "unheard_of": 1});
        }
        Value::from(line).to_string()
    };
    let extreme: Vec<String> = lines.iter().map(extreme).collect();
    write(&path, &extreme);
    assert_eq!(known(&network, &fs::read(&path).unwrap()).unwrap().len(), 2);
    // Out-of-range numbers must not wrap around either.
    let too_large = extreme.iter().map(|line| line.replace("4294967295", "4294967296"));
    write(&path, &too_large.collect::<Vec<_>>());
    assert!(refusal(&path, &frame(&network)).contains("invalid line"));
    let too_many =
        extreme.iter().map(|it| it.replace("malformed\":4294967295", "malformed\":4294967296"));
    write(&path, &too_many.collect::<Vec<_>>());
    assert!(refusal(&path, &frame(&network)).contains("too many rejected entries"));
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[tokio::test(start_paused = true)]
async fn edited_encodings_are_read_or_explained() {
    let network = motley();
    let (_dir, path, lines) = noted(&network).await;
    let expected = said(&crawl_until(&network, &path, usize::MAX).await);
    let text = lines.join("\n") + "\n";
    let windows = text.replace('\n', "\r\n");
    for saved in [format!("\u{feff}{text}"), format!("{text}\n  \n"), windows] {
        fs::write(&path, &saved).unwrap();
        assert_eq!(said(&crawl_until(&network, &path, usize::MAX).await), expected);
        assert!(fs::read_to_string(&path).unwrap().starts_with(&saved), "nothing of it is lost");
    }
    let utf16: Vec<_> =
        format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(&path, &utf16).unwrap();
    assert!(refusal(&path, &frame(&network)).contains("UTF-16"));
    assert_eq!(fs::read(&path).unwrap(), utf16);
}
