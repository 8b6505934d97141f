//! Entry points that read responses from any byte stream, for fuzzing.
//!
//! They call the same readers as [`crate::Session`], and fail in the same cases.

use std::time::Duration;

use futures::{Stream, stream};
use id_proto::{
    BlobKey, DiscoverReport, Explanation, IntroducersReport, NameChange, NamedBlob, NetworkTag,
    PeersPage, SignedAnnouncement, StatusReport,
    iroh_base::{EndpointAddr, PublicKey},
};
use tokio::io::AsyncRead;

use crate::{
    AskError, CrawlReport, Limits, Whoami,
    client::{
        names,
        response::{Page, Pages, ResponseReader},
    },
    crawl::CrawlState,
};

/// Returns the report of a crawl whose only `seed` responds with `pages`, and then ends as
/// `outcome` says.
pub fn crawl(
    seed: PublicKey,
    (pages, outcome): (&[PeersPage], Result<(), AskError>),
    limits: Limits,
    network_tag: NetworkTag,
    now_unix_secs: u64,
) -> CrawlReport {
    let mut crawl = CrawlState::new([EndpointAddr::new(seed)], limits, network_tag, None);
    assert_eq!(crawl.poll().expect("a seed is queried").peer.id, seed);
    for page in pages {
        crawl.on_page(seed, page, now_unix_secs);
    }
    crawl.on_done(seed, outcome);
    crawl.finish(Duration::ZERO)
}

/// Reads the response of `remote` to `Whoami`, like [`crate::Session::whoami`].
pub async fn whoami(recv: impl AsyncRead + Unpin, remote: PublicKey) -> Result<Whoami, AskError> {
    ResponseReader::new(recv).whoami(remote).await
}

/// Reads the response to `Status`, like [`crate::Session::status`].
pub async fn status(recv: impl AsyncRead + Unpin) -> Result<StatusReport, AskError> {
    ResponseReader::new(recv).status().await
}

/// Reads the response to `Introducers`, like [`crate::Session::introducers`].
pub async fn introducers(recv: impl AsyncRead + Unpin) -> Result<IntroducersReport, AskError> {
    ResponseReader::new(recv).introducers().await
}

/// Reads the response to `Explain` for `node_id` in the network of `network_tag`, like
/// [`crate::Session::explain`].
pub async fn explanation(
    recv: impl AsyncRead + Unpin,
    node_id: PublicKey,
    network_tag: NetworkTag,
) -> Result<Explanation<SignedAnnouncement>, AskError> {
    let explanation = ResponseReader::new(recv).explanation(node_id).await?;
    match explanation.entry.iter().all(|it| it.announcement.network_tag == network_tag) {
        true => Ok(explanation),
        false => Err(crate::client::response::other_network()),
    }
}

/// Reads the response to a `Discover` with `n_handed` announcements, like
/// [`crate::Session::discover`].
pub async fn discovered(
    recv: impl AsyncRead + Unpin,
    n_handed: u64,
) -> Result<DiscoverReport, AskError> {
    ResponseReader::new(recv).discovered(n_handed).await
}

/// Reads the response to `Get`, like [`crate::Session::get_name`].
pub async fn blob(recv: impl AsyncRead + Unpin, key: &BlobKey) -> Result<NamedBlob, AskError> {
    ResponseReader::new(recv).blob(key).await
}

/// Reads the response to `Put`, `Delete`, `Rename` or `Copy`, like [`crate::Session::delete_name`].
pub async fn change(recv: impl AsyncRead + Unpin) -> Result<NameChange, AskError> {
    ResponseReader::new(recv).change().await
}

/// Reads the response to `List` for all names, like [`crate::Session::list_names`].
pub fn list_names(
    recv: impl AsyncRead + Unpin,
    max_entries: u32,
) -> impl Stream<Item = Result<NamedBlob, AskError>> {
    names::listed(
        stream::try_unfold(Pages::new(ResponseReader::new(recv), max_entries), next),
        None,
    )
}

/// Reads the response to `ListPeers`, like [`crate::Session::list_peers`].
pub fn list_peers(
    recv: impl AsyncRead + Unpin,
    max_entries: u32,
) -> impl Stream<Item = Result<PeersPage, AskError>> {
    stream::try_unfold(Pages::new(ResponseReader::new(recv), max_entries), next)
}

async fn next<R, P>(mut pages: Pages<R, P>) -> Result<Option<(P, Pages<R, P>)>, AskError>
where
    R: AsyncRead + Unpin,
    P: Page,
{
    Ok(pages.next().await?.map(|page| (page, pages)))
}
