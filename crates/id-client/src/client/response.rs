//! Bounded reading and validation of responses.

use std::marker::PhantomData;

use id_proto::{
    About, BlobKey, BlobName, BlobsPage, DecodeError, DiscoverReport, Explanation,
    IntroducersReport, MetaResponse, NameChange, NamedBlob, NamedFile, PeersPage,
    SignedAnnouncement, StatusReport, UnverifiedAnnouncement, WhoamiResponse, iroh_base::PublicKey,
    limits::MAX_RESPONSE_LEN,
};
use tokio::io::AsyncRead;

use crate::{
    AskError, FailKind,
    client::failure::{self, Stage},
    frame::read_frame,
};

/// A peer's response to `Whoami`, with its id and signature verified.
#[derive(Debug, Clone)]
pub struct Whoami {
    /// The [`id_proto::version::ProtocolVersion`] numbers that the peer supports.
    pub protocol_versions: Vec<u16>,
    /// The peer's description of itself; `None` if its network is private and the client is not a
    /// member.
    pub about: Option<About<SignedAnnouncement>>,
}

/// A reader for the responses to one request.
#[derive(Debug)]
pub(crate) struct ResponseReader<R> {
    recv: R,
    stage: Stage,
}

impl<R: AsyncRead + Unpin> ResponseReader<R> {
    pub(crate) fn new(recv: R) -> Self {
        Self { recv, stage: Stage::Requesting }
    }

    /// Reads the next response, or `None` at the end of the stream. An error response becomes
    /// `Err`.
    async fn next(&mut self) -> Result<Option<MetaResponse>, AskError> {
        let frame = read_frame(&mut self.recv, MAX_RESPONSE_LEN).await;
        let Some(bytes) = frame.map_err(|error| failure::of_frame(&error, self.stage))? else {
            return Ok(None);
        };
        self.stage = Stage::Receiving;
        match MetaResponse::decode(&bytes)? {
            MetaResponse::Error(error) => Err(error.into()),
            response => Ok(Some(response)),
        }
    }

    async fn only(mut self) -> Result<MetaResponse, AskError> {
        self.next().await?.ok_or_else(ended_early)
    }

    /// Reads the response to `Whoami`, which must describe `remote`.
    pub(crate) async fn whoami(self, remote: PublicKey) -> Result<Whoami, AskError> {
        match self.only().await? {
            MetaResponse::Whoami(response) => check_whoami(response, remote),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads the response to `Status`.
    pub(crate) async fn status(self) -> Result<StatusReport, AskError> {
        match self.only().await? {
            MetaResponse::Status(report) => Ok(StatusReport::decode(&report)?),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads the response to `Introducers`.
    pub(crate) async fn introducers(self) -> Result<IntroducersReport, AskError> {
        match self.only().await? {
            MetaResponse::Introducers(report) => Ok(IntroducersReport::decode(&report)?),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads the response to `Explain`, which must be about `node_id`.
    pub(crate) async fn explanation(
        self,
        node_id: PublicKey,
    ) -> Result<Explanation<SignedAnnouncement>, AskError> {
        match self.only().await? {
            MetaResponse::Explanation(bytes) => check_explanation(&bytes, node_id),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads the response to a `Discover` with `n_handed` announcements.
    pub(crate) async fn discovered(self, n_handed: u64) -> Result<DiscoverReport, AskError> {
        match self.only().await? {
            MetaResponse::Discovered(report) => check_discovered(&report, n_handed),
            _ => Err(unexpected_response()),
        }
    }
}

impl<R: AsyncRead + Unpin> ResponseReader<R> {
    /// Reads the response to `Get`, which must match `key`.
    pub(crate) async fn blob(self, key: &BlobKey) -> Result<NamedBlob, AskError> {
        match self.only().await? {
            MetaResponse::Blob(bytes) => check_blob(&bytes, key),
            _ => Err(unexpected_response()),
        }
    }

    /// Reads the response to a `Get` that requests the mode of `name`.
    pub(crate) async fn file(self, name: &BlobName) -> Result<NamedFile, AskError> {
        let MetaResponse::Blob(bytes) = self.only().await? else {
            return Err(unexpected_response());
        };
        match NamedFile::decode(&bytes)? {
            file if file.blob.name == *name => Ok(file),
            _ => Err(AskError::new(FailKind::Protocol, "the response is about another blob")),
        }
    }

    /// Reads the response to `Put`, `Delete`, `Rename` or `Copy`.
    pub(crate) async fn change(self) -> Result<NameChange, AskError> {
        match self.only().await? {
            MetaResponse::Changed(bytes) => Ok(NameChange::decode(&bytes)?),
            _ => Err(unexpected_response()),
        }
    }
}

/// A page of peers or of names.
pub(crate) trait Page: Default + Sized {
    /// Returns the page if the response is of this type.
    fn of(response: MetaResponse) -> Option<Self>;
    fn more(&self) -> bool;
    fn items(&self) -> impl Iterator<Item = Result<&[u8], DecodeError>>;
    fn push(&mut self, item: &[u8]) -> bool;
}

macro_rules! page {
    ($page:ident, $variant:ident) => {
        impl Page for $page {
            fn of(response: MetaResponse) -> Option<Self> {
                match response {
                    MetaResponse::$variant(page) => Some(page),
                    _ => None,
                }
            }

            fn more(&self) -> bool {
                self.more
            }

            fn items(&self) -> impl Iterator<Item = Result<&[u8], DecodeError>> {
                self.items()
            }

            fn push(&mut self, item: &[u8]) -> bool {
                self.push(item)
            }
        }
    };
}

page!(PeersPage, Peers);
page!(BlobsPage, Blobs);

/// A reader for a paged response.
#[derive(Debug)]
pub(crate) struct Pages<R, P> {
    response: ResponseReader<R>,
    rest: Rest,
    page: PhantomData<fn() -> P>,
}

/// The unread part of a paged response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rest {
    /// More pages follow, with at most this many entries.
    Wanted(usize),
    /// The last page was read.
    Nothing,
    /// The peer exceeded the entry limit. The entries within the limit were returned.
    TooMuch,
}

impl<R: AsyncRead + Unpin, P: Page> Pages<R, P> {
    pub(crate) fn new(response: ResponseReader<R>, max_entries: u32) -> Self {
        Self { response, rest: Rest::Wanted(max_entries as usize), page: PhantomData }
    }

    /// Returns the reader, for a response that continues after the last page.
    pub(crate) fn into_rest(self) -> ResponseReader<R> {
        self.response
    }

    /// Reads the next page, or `None` after the last.
    pub(crate) async fn next(&mut self) -> Result<Option<P>, AskError> {
        let n_left = match self.rest {
            Rest::Nothing => return Ok(None),
            Rest::TooMuch => return Err(too_many_entries()),
            Rest::Wanted(n) => n,
        };
        let response = self.response.next().await?.ok_or_else(ended_early)?;
        let page = P::of(response).ok_or_else(unexpected_response)?;
        let (page, rest) = take(page, n_left)?;
        self.rest = rest;
        Ok(Some(page))
    }
}

/// Truncates `page` to `n_left` entries, and returns the state after it. Only the last page may be
/// empty, so the entry limit also bounds the number of pages.
fn take<P: Page>(page: P, n_left: usize) -> Result<(P, Rest), AskError> {
    match page.items().count() {
        0 if page.more() => Err(AskError::new(FailKind::Protocol, "empty page before the last")),
        0 => Ok((page, Rest::Nothing)),
        _ if n_left == 0 => Err(too_many_entries()),
        n if n > n_left => Ok((cut(&page, n_left), Rest::TooMuch)),
        n if page.more() => Ok((page, Rest::Wanted(n_left - n))),
        _ => Ok((page, Rest::Nothing)),
    }
}

fn too_many_entries() -> AskError {
    AskError::new(FailKind::TooLarge, "the peer sent more entries than requested")
}

/// Returns the first `n` entries of `page` as a last page.
fn cut<P: Page>(page: &P, n: usize) -> P {
    let mut kept = P::default();
    for item in page.items().take(n).flatten() {
        let fits = kept.push(item);
        debug_assert!(fits, "a part of a page is no longer than the page");
    }
    kept
}

fn check_whoami(response: WhoamiResponse, remote: PublicKey) -> Result<Whoami, AskError> {
    let about = response.about.map(|about| check_about(&about, remote)).transpose()?;
    Ok(Whoami { protocol_versions: response.protocol_versions, about })
}

fn check_about(bytes: &[u8], remote: PublicKey) -> Result<About<SignedAnnouncement>, AskError> {
    let about = About::<UnverifiedAnnouncement>::decode(bytes)?;
    let author = about.announcement.claimed().node_id;
    if about.node_id != remote || author != remote {
        return Err(AskError::new(FailKind::Protocol, "the response names another node id"));
    }
    let announcement = about.announcement.verify();
    Ok(About {
        announcement: announcement.map_err(|error| AskError::new(FailKind::Protocol, error))?,
        node_id: about.node_id,
        agent: about.agent,
        network_tag: about.network_tag,
        features: about.features,
        table_size: about.table_size,
    })
}

fn check_explanation(
    bytes: &[u8],
    node_id: PublicKey,
) -> Result<Explanation<SignedAnnouncement>, AskError> {
    let explanation = Explanation::<UnverifiedAnnouncement>::decode(bytes)?;
    if explanation.node_id != node_id {
        return Err(AskError::new(FailKind::Protocol, "the response is about another peer"));
    }
    explanation.verify().map_err(|error| AskError::new(FailKind::Protocol, error))
}

pub(crate) fn other_network() -> AskError {
    AskError::new(FailKind::Protocol, "the announcement is for another network")
}

fn check_discovered(bytes: &[u8], n_handed: u64) -> Result<DiscoverReport, AskError> {
    let report = DiscoverReport::decode(bytes)?;
    match report.total() {
        Some(total) if total == n_handed => Ok(report),
        _ => Err(AskError::new(FailKind::Protocol, "the counts of the report don't add up")),
    }
}

fn check_blob(bytes: &[u8], key: &BlobKey) -> Result<NamedBlob, AskError> {
    let blob = NamedBlob::decode(bytes)?;
    let is_requested = match key {
        BlobKey::Name(name) => blob.name == *name,
        BlobKey::Hash(hash) => blob.hash == *hash,
    };
    if !is_requested {
        return Err(AskError::new(FailKind::Protocol, "the response is about another blob"));
    }
    Ok(blob)
}

fn unexpected_response() -> AskError {
    AskError::new(FailKind::Protocol, "unexpected response type")
}

fn ended_early() -> AskError {
    AskError::new(FailKind::Lost, "the response ended early")
}
