//! Lists a table under another accepted secret, if its node lacks the client's current one.

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use id_proto::PeersPage;

use super::session::Session;
use crate::{AskError, FailKind};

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
