//! `--resume FILE`: an append-only journal from which a crawl can continue.
//!
//! The format extends `--format jsonl`: the first line identifies the crawl, announcements have
//! their own lines, and each peer's line includes its response. Only complete lines are read, and
//! every signature is verified again.

mod journal;
mod reading;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use id_client::id_proto::{NetworkTag, SignedAnnouncement, iroh_base::PublicKey};
use serde::{Deserialize, Serialize};

pub(super) use self::journal::Journal;
use id_render::{Header, Row, model};

/// Maximum number of edges in journaled responses. Origin: the limit on printed edges. A peer whose
/// response doesn't fit is queried again.
pub(super) const MAX_NAMED: usize = 1_000_000;

/// Maximum file size. Origin: twice the size of [`MAX_NAMED`] edges of 32 bytes.
const MAX_FILE_LEN: u64 = 64 << 20;

/// Maximum line length. Origin: the largest requested response at 32 bytes per entry, plus a
/// margin.
const MAX_LINE_LEN: u64 = 5 << 20;

/// The parameters that must match when a crawl resumes.
#[derive(Debug, Clone)]
pub(super) struct Frame {
    pub(super) seeds: BTreeSet<PublicKey>,
    pub(super) max_peers: usize,
    pub(super) network_tag: NetworkTag,
    /// Whether the network has a secret. Its announcements may then have the tags of earlier ones.
    pub(super) is_private: bool,
}

/// The first line.
#[derive(Debug, Serialize, Deserialize)]
struct VersionLine {
    #[serde(skip_deserializing)]
    r#type: &'static str,
    #[serde(flatten)]
    header: Header,
    /// `None` in the output of `--format jsonl`.
    resume: Option<ResumeInfo>,
}

/// The crawl's parameters other than the network.
#[derive(Debug, Serialize, Deserialize)]
struct ResumeInfo {
    seeds: BTreeSet<String>,
    max_peers: usize,
}

/// A signed announcement. Announcements are numbered from 0 in file order.
#[derive(Debug, Serialize, Deserialize)]
struct AnnouncementLine {
    #[serde(skip_deserializing)]
    r#type: &'static str,
    /// Signature and body, in hex.
    signed: String,
    /// The encoded tag set whose digest it signs, if that was fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    tag_set: Option<String>,
}

/// The order of an author's announcements: by `seq`, and then by whether the tag set is attached.
type Rank = (u64, bool);

fn rank(announcement: &SignedAnnouncement) -> Rank {
    (announcement.seq, announcement.tag_set().is_some())
}

/// A peer whose query has finished.
#[derive(Debug, Serialize, Deserialize)]
struct PeerLine {
    #[serde(skip_deserializing)]
    r#type: &'static str,
    #[serde(flatten)]
    peer: Row,
    #[serde(skip_serializing_if = "Option::is_none")]
    answer: Option<AnswerInfo>,
}

/// A peer's response.
#[derive(Debug, Serialize, Deserialize)]
struct AnswerInfo {
    /// The time of the response, in Unix seconds.
    at_secs: u64,
    /// The listed peers: announcement number, age, and age of the last successful dial, in
    /// milliseconds.
    named: Vec<(u32, u64, Option<u64>)>,
    /// The number of listed peers that didn't fit.
    left_out: u32,
}

/// The last line of a completed crawl.
#[derive(Debug, Serialize)]
struct SummaryLine<'a> {
    r#type: &'static str,
    crawl: &'a model::Crawl,
    summary: &'a model::Counts,
}
