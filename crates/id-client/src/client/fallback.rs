//! Lists a table under another accepted secret, if its node lacks the client's current one.

use futures::{
    StreamExt, TryStreamExt,
    stream::{self, BoxStream},
};
use id_proto::{Network, PeersPage};

use super::session::Session;
use crate::{AskError, FailKind, Reply};

type Pages = BoxStream<'static, Result<PeersPage, AskError>>;

/// Returns the pages of `first`. If it fails with `NotMember`, the table is requested through each
/// of the `others` in turn.
pub(super) fn pages(first: Pages, others: Vec<Session>, max_entries: u32) -> Pages {
    others.into_iter().fold(first, |mut pages, session| {
        let chosen = async move {
            match pages.next().await {
                Some(Err(error)) if error.kind == FailKind::NotMember => {
                    session.list_peers(max_entries).boxed()
                }
                first => stream::iter(first).chain(pages).boxed(),
            }
        };
        stream::once(chosen).flatten().boxed()
    })
}

/// Like [`pages`], with the accepted secrets of `network`, for a crawl.
pub(super) fn replies(
    first: Pages,
    session: &Session,
    network: &Network,
    max_entries: u32,
) -> BoxStream<'static, Result<Reply, AskError>> {
    let (others, session) = (session.for_accepted_secrets(network), session.clone());
    let replies = pages(first, others, max_entries).and_then(move |page| {
        let session = session.clone();
        async move {
            let page = Reply::Page(session.clone().vouch_for_page(page).await?);
            let vouched = session.is_vouched().then_some(Reply::Vouched);
            Ok(stream::iter(vouched.into_iter().chain([page])).map(Ok))
        }
    });
    replies.try_flatten().boxed()
}
