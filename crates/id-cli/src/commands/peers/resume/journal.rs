//! Writing the journal.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, TryLockError},
    io::{self, BufReader, Seek, Write},
    path::{Path, PathBuf},
    thread::sleep,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Result, anyhow};
use id_client::{
    Crawl, CrawlEvent,
    id_proto::{SignedAnnouncement, iroh_base::PublicKey},
    internals::{Answer, Past},
};
use serde::Serialize;

use super::{
    AnnouncementLine, AnswerInfo, Frame, MAX_FILE_LEN, MAX_LINE_LEN, PeerLine, Rank, ResumeInfo,
    SummaryLine, VersionLine, rank,
    reading::{self, Noted},
};
use crate::{exit::CliError, stderr};
use id_render::{Document, Header, Row, json};

/// How long to wait for the lock. A forked process holds an inherited lock until it calls exec.
/// Origin: a guess; that takes a millisecond.
const LOCK_OUTLIVES: Duration = Duration::from_millis(200);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The locked journal file, appended to as queries finish.
#[derive(Debug)]
pub(in crate::commands::peers) struct Journal {
    file: File,
    path: PathBuf,
    len: u64,
    /// The number of announcements in the file.
    n_announcements: u32,
    /// The number and rank of each author's last announcement.
    newest: BTreeMap<PublicKey, (u32, Rank)>,
    /// The ids of the peers that have a line.
    peers: BTreeSet<String>,
    /// The number of responses that didn't fit.
    n_unnoted: usize,
}

/// Pending lines, and the announcements among them.
#[derive(Debug, Default)]
struct Draft {
    lines: Vec<u8>,
    newest: BTreeMap<PublicKey, (u32, Rank)>,
}

impl Journal {
    /// Opens or creates the file, and reads it. A trailing partial line is truncated.
    pub(in crate::commands::peers) fn open(
        path: &Path,
        header: &Header,
        frame: &Frame,
        now: SystemTime,
    ) -> Result<(Self, Past), CliError> {
        let invalid = |what: String| CliError::usage(format!("{}: {what}", path.display()));
        let opened = open(path).map_err(|error| invalid(error.to_string()))?;
        if opened.metadata().is_ok_and(|file| file.len() > MAX_FILE_LEN) {
            let too_long = format!("it is longer than {} MiB", MAX_FILE_LEN >> 20);
            return Err(invalid(too_long).with_hint("give another file, or remove this one"));
        }
        let now = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let noted = reading::read(BufReader::new(&opened), frame, now)
            .map_err(|what| invalid(what).with_hint("give another file, or remove this one"))?;
        let Noted { past, authors, newest, peers, len } = noted;
        let mut journal = Self {
            file: opened,
            path: path.to_owned(),
            len,
            n_announcements: u32::try_from(authors.len()).expect("a file isn't that long"),
            newest,
            peers,
            n_unnoted: 0,
        };
        journal.begin(header, frame).map_err(|error| invalid(error.to_string()))?;
        Ok((journal, past))
    }

    /// Truncates a partial line, and writes the header if the file is empty.
    fn begin(&mut self, header: &Header, frame: &Frame) -> io::Result<()> {
        self.file.set_len(self.len)?;
        self.file.seek(io::SeekFrom::End(0))?;
        if self.len > 0 {
            return Ok(());
        }
        let seeds = frame.seeds.iter().map(PublicKey::to_string).collect();
        let (header, resume) =
            (header.clone(), Some(ResumeInfo { seeds, max_peers: frame.max_peers }));
        let mut first = Vec::new();
        json::line(&VersionLine { r#type: "version", header, resume }, &mut first)?;
        self.append(&first)
    }

    /// Records a peer that has responded or failed.
    pub(in crate::commands::peers) fn on_event(
        &mut self,
        crawl: &mut Crawl,
        event: &CrawlEvent,
    ) -> Result<()> {
        let (CrawlEvent::Answered { peer, .. } | CrawlEvent::Failed { peer, .. }) = event else {
            return Ok(());
        };
        let answer = crawl.take_answer(peer);
        let has_answered = matches!(event, CrawlEvent::Answered { .. });
        self.n_unnoted += usize::from(has_answered && answer.is_none());
        let Some(known) = crawl.peer(peer) else { return Ok(()) };
        let known = Row::crawled(&known);
        self.note(&known, answer.as_ref(), |id| crawl.announcement(id))
            .map_err(|error| self.cant_write(&error))
    }

    /// Records the remaining peers of a completed crawl, and warns of responses that didn't fit.
    pub(in crate::commands::peers) fn finish(mut self, document: &Document) -> Result<()> {
        let n = self.n_unnoted;
        if n > 0 {
            let path = self.path.display();
            stderr::warning(&format!(
                "{path} has no room for {n} responses; those peers will be queried again"
            ));
        }
        if document.crawl.complete {
            self.end(document).map_err(|error| self.cant_write(&error))?;
        }
        Ok(())
    }

    fn end(&mut self, document: &Document) -> io::Result<()> {
        for peer in &document.peers {
            if !self.peers.contains(&peer.node_id) {
                self.note(peer, None, |_| None)?;
            }
        }
        let mut last = Vec::new();
        let Document { crawl, summary, .. } = document;
        json::line(&SummaryLine { r#type: "summary", crawl, summary }, &mut last)?;
        self.append_if_there_is_room(&last).map(drop)
    }

    fn note<'a>(
        &mut self,
        peer: &Row,
        answer: Option<&Answer>,
        announcement: impl Fn(&PublicKey) -> Option<&'a SignedAnnouncement>,
    ) -> io::Result<()> {
        let mut draft = Draft::default();
        let answer = answer.map(|it| self.answer(it, announcement, &mut draft)).transpose()?;
        let n_before = draft.lines.len();
        draft.line(&PeerLine { r#type: "peer", peer: peer.clone().brief(), answer })?;
        let line_len = (draft.lines.len() - n_before) as u64;
        if line_len > MAX_LINE_LEN || !self.append_if_there_is_room(&draft.lines)? {
            self.n_unnoted += 1;
            return Ok(());
        }
        self.n_announcements += u32::try_from(draft.newest.len()).expect("a file isn't that long");
        self.newest.append(&mut draft.newest);
        self.peers.insert(peer.node_id.clone());
        Ok(())
    }

    /// Converts a response, adding its new announcements to `draft`.
    fn answer<'a>(
        &self,
        answer: &Answer,
        announcement: impl Fn(&PublicKey) -> Option<&'a SignedAnnouncement>,
        draft: &mut Draft,
    ) -> io::Result<AnswerInfo> {
        let mut named = Vec::with_capacity(answer.named.len());
        // An evicted peer has no announcement any more.
        let mut n_left_out = answer.n_left_out;
        for it in &answer.named {
            let Some(announcement) = announcement(&it.peer) else {
                n_left_out += 1;
                continue;
            };
            let number = match self.newest.get(&it.peer) {
                Some((number, noted)) if *noted >= rank(announcement) => *number,
                _ => draft.announcement(announcement, self.n_announcements)?,
            };
            named.push((number, millis(it.age), it.verified_age.map(millis)));
        }
        let left_out = u32::try_from(n_left_out).unwrap_or(u32::MAX);
        Ok(AnswerInfo { at_secs: answer.at_unix_secs, named, left_out })
    }

    fn append_if_there_is_room(&mut self, lines: &[u8]) -> io::Result<bool> {
        let fits = self.len + lines.len() as u64 <= MAX_FILE_LEN;
        if fits {
            self.append(lines)?;
        }
        Ok(fits)
    }

    /// Appends unbuffered, so that the lines survive a kill.
    fn append(&mut self, lines: &[u8]) -> io::Result<()> {
        self.file.write_all(lines)?;
        self.len += lines.len() as u64;
        Ok(())
    }

    /// Wraps an error, so that it isn't mistaken for a closed stdout.
    fn cant_write(&self, error: &io::Error) -> anyhow::Error {
        anyhow!("can't write {}: {error}", self.path.display())
    }
}

impl Draft {
    /// Adds an announcement, and returns its number. The file already has `n_noted`.
    fn announcement(&mut self, announcement: &SignedAnnouncement, n_noted: u32) -> io::Result<u32> {
        let number = n_noted + u32::try_from(self.newest.len()).expect("an answer isn't that long");
        let signed = hex(announcement.bytes());
        let tag_set = announcement.tag_set().map(|set| String::from_utf8_lossy(set.bytes()).into());
        self.line(&AnnouncementLine { r#type: "announcement", signed, tag_set })?;
        self.newest.insert(announcement.node_id, (number, rank(announcement)));
        Ok(number)
    }

    fn line(&mut self, line: &impl Serialize) -> io::Result<()> {
        json::line(line, &mut self.lines)
    }
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    let file = options.read(true).write(true).create(true).truncate(false).open(path)?;
    if !file.metadata()?.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    let deadline = Instant::now() + LOCK_OUTLIVES;
    loop {
        match file.try_lock() {
            Ok(()) => return Ok(file),
            Err(TryLockError::WouldBlock) if Instant::now() < deadline => sleep(POLL_INTERVAL),
            Err(TryLockError::WouldBlock) => {
                return Err(io::Error::other("in use by another crawl"));
            }
            Err(TryLockError::Error(error)) => return Err(error),
        }
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
