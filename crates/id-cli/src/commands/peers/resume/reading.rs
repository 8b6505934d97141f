//! Reading the journal. The file is untrusted: sizes are capped, and signatures are verified.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{self, BufRead, Read},
    sync::Arc,
    time::Duration,
};

use encoding_rs::{Encoding, UTF_8};
use id_client::{
    PathKind, PeerStatus, RejectReason, Route,
    id_proto::{
        SignedAnnouncement, TagSet, UnverifiedAnnouncement,
        iroh_base::PublicKey,
        limits::{MAX_CLOCK_SKEW, MAX_SIGNED_LEN},
    },
    internals::{Answer, Named, Past, Use},
};
use id_render::check_version;
use serde::{Deserialize, de::DeserializeOwned};

use super::{
    AnnouncementLine, AnswerInfo, Frame, MAX_FILE_LEN, MAX_LINE_LEN, PeerLine, Rank, VersionLine,
    rank,
};

/// The prefix of every journal.
const BEGINNING: &[u8] = br#"{"type":"version","#;

const NOT_OURS: &str = "not a file written by --resume";

/// The content of a journal.
#[derive(Debug, Default)]
pub(super) struct Noted {
    pub(super) past: Past,
    /// The authors of the announcements, by number.
    pub(super) authors: Vec<PublicKey>,
    /// The number and rank of each author's last announcement.
    pub(super) newest: BTreeMap<PublicKey, (u32, Rank)>,
    /// The ids of the peers that have a line.
    pub(super) peers: BTreeSet<String>,
    /// The length of all complete lines; a partial one may follow.
    pub(super) len: u64,
}

/// The type tag of a line.
#[derive(Deserialize)]
struct Kind {
    r#type: String,
}

/// Reads a journal, and checks that it matches `frame`.
pub(super) fn read(
    mut file: impl BufRead,
    frame: &Frame,
    now_unix_secs: u64,
) -> Result<Noted, String> {
    let mut noted = Noted::default();
    for number in 1u32.. {
        let line = next_line(&mut file).map_err(|error| error.to_string())?;
        if !line.ends_with(b"\n") {
            check_half(&line, number)?;
            break;
        }
        noted.len += line.len() as u64;
        if noted.len > MAX_FILE_LEN {
            return Err(format!("it is longer than {} MiB", MAX_FILE_LEN >> 20));
        }
        if number == 1 {
            check_first(without_mark(&line)?, frame)?;
        } else if !line.trim_ascii().is_empty() {
            let taken = noted.take(&line, frame, now_unix_secs);
            taken.map_err(|what| format!("line {number}: {what}"))?;
        }
    }
    Ok(noted)
}

/// Strips a byte order mark. Rejects UTF-16, to which the journal's UTF-8 cannot be appended.
fn without_mark(line: &[u8]) -> Result<&[u8], String> {
    let (encoding, mark_len) = Encoding::for_bom(line).unwrap_or((UTF_8, 0));
    if encoding != UTF_8 {
        return Err("an editor has saved it as UTF-16: save it as UTF-8".to_owned());
    }
    Ok(&line[mark_len..])
}

/// Checks that a trailing partial line is ours, because it will be truncated.
fn check_half(line: &[u8], number: u32) -> Result<(), String> {
    let begins_alike = line.iter().zip(BEGINNING).all(|(a, b)| a == b);
    match number {
        1 if !begins_alike => Err(NOT_OURS.to_owned()),
        _ if line.contains(&b'\r') => {
            Err("invalid line endings: an editor has changed it".to_owned())
        }
        _ => Ok(()),
    }
}

/// Reads a line with its line feed, which the last line may lack.
fn next_line(file: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    file.by_ref().take(MAX_LINE_LEN + 1).read_until(b'\n', &mut line)?;
    if line.len() as u64 > MAX_LINE_LEN {
        let max = MAX_LINE_LEN >> 20;
        return Err(io::Error::other(format!("a line is longer than {max} MiB")));
    }
    Ok(line)
}

fn check_first(line: &[u8], frame: &Frame) -> Result<(), String> {
    check_version(line).map_err(invalid)??;
    let VersionLine { header, resume, .. } = parse(line)?;
    let Some(resume) = resume else {
        return Err(NOT_OURS.to_owned());
    };
    let (network, own_tag) = (header.network, frame.network_tag.to_string());
    if network.tag != own_tag {
        return Err(format!("it belongs to network {}, not {own_tag}", network.tag));
    }
    if resume.seeds != frame.seeds.iter().map(PublicKey::to_string).collect() {
        return Err("its crawl started from other nodes".to_owned());
    }
    if resume.max_peers < frame.max_peers {
        let max = resume.max_peers;
        return Err(format!("its crawl was limited to --max-peers {max}"));
    }
    Ok(())
}

impl Noted {
    fn take(&mut self, line: &[u8], frame: &Frame, now_unix_secs: u64) -> Result<(), String> {
        match parse::<Kind>(line)?.r#type.as_str() {
            "announcement" => self.learn(&parse::<AnnouncementLine>(line)?, frame, now_unix_secs),
            "peer" => self.recall(parse(line)?),
            // Unknown, or irrelevant for resuming.
            _ => Ok(()),
        }
    }

    fn learn(
        &mut self,
        line: &AnnouncementLine,
        frame: &Frame,
        now_unix_secs: u64,
    ) -> Result<(), String> {
        let mut announcement = verified(&line.signed)?;
        if let Some(set) = &line.tag_set {
            let set = TagSet::decode(set.as_bytes()).ok();
            let complete = set.and_then(|set| announcement.with_tag_set(&set));
            announcement = complete.ok_or("invalid tag_set: the announcement does not sign it")?;
        }
        let node_id = announcement.node_id;
        if announcement.network_tag != frame.network_tag && !frame.is_private {
            return Err("an announcement of another network".to_owned());
        }
        if announcement.timestamp_secs > now_unix_secs.saturating_add(MAX_CLOCK_SKEW.as_secs()) {
            return Err("a future-dated announcement: check the clock".to_owned());
        }
        let number = u32::try_from(self.authors.len()).expect("a file isn't that long");
        self.authors.push(node_id);
        self.newest.insert(node_id, (number, rank(&announcement)));
        self.past.learn(announcement);
        Ok(())
    }

    fn recall(&mut self, PeerLine { peer: line, answer, .. }: PeerLine) -> Result<(), String> {
        let peer: PublicKey = line.node_id.parse().map_err(|_| "invalid node_id".to_owned())?;
        self.peers.insert(line.node_id);
        let usage = match line.status {
            PeerStatus::Answered => Use::InsteadOfAsking,
            PeerStatus::Failed => Use::WithItsFailure,
            PeerStatus::NotAsked => return Ok(()),
        };
        let Some(AnswerInfo { at_secs, named, left_out }) = answer else { return Ok(()) };
        let named = named.into_iter().map(|(number, age, verified_age)| {
            let author = self.authors.get(number as usize);
            Ok(Named {
                peer: *author.ok_or_else(|| format!("unknown announcement {number}"))?,
                age: Duration::from_millis(age),
                verified_age: verified_age.map(Duration::from_millis),
            })
        });
        // A crawl adds these counts up.
        if line.rejected.values().any(|n| *n > u32::MAX.into()) {
            return Err("invalid line: too many rejected entries".to_owned());
        }
        let count = |reason: &RejectReason| Some((*reason, *line.rejected.get(reason.as_str())?));
        let answer = Answer {
            peer,
            at_unix_secs: at_secs,
            route: route(line.path, line.rtt_ms),
            named: named.collect::<Result<_, String>>()?,
            n_left_out: left_out.into(),
            rejected: RejectReason::ALL.iter().filter_map(count).collect(),
        };
        self.past.keep(Arc::new(answer), usage);
        Ok(())
    }
}

fn parse<T: DeserializeOwned>(line: &[u8]) -> Result<T, String> {
    serde_json::from_slice(line).map_err(invalid)
}

fn invalid(error: serde_json::Error) -> String {
    format!("invalid line: {error}")
}

fn verified(hex: &str) -> Result<SignedAnnouncement, String> {
    let bytes = unhex(hex).ok_or("invalid announcement: not hex, or too long")?;
    let announcement = UnverifiedAnnouncement::decode(&bytes);
    let announcement = announcement.map_err(|error| format!("invalid announcement: {error}"))?;
    announcement.verify().map_err(|_| "invalid announcement signature".to_owned())
}

fn unhex(hex: &str) -> Option<Vec<u8>> {
    let digit = |digit: u8| char::from(digit).to_digit(16);
    let byte = |pair: &[u8]| match pair {
        [high, low] => u8::try_from(digit(*high)? * 16 + digit(*low)?).ok(),
        _ => None,
    };
    let fits = hex.len() <= 2 * MAX_SIGNED_LEN;
    fits.then(|| hex.as_bytes().chunks(2).map(byte).collect()).flatten()
}

fn route(path: Option<PathKind>, rtt_ms: Option<f64>) -> Option<Route> {
    let rtt = Duration::try_from_secs_f64(rtt_ms? / 1e3).ok()?;
    Some(Route { path: path?, rtt })
}
