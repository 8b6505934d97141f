//! Merging of a peer's tables during a secret rotation, when it has one for each accepted secret.

use std::collections::BTreeSet;

use futures::{
    StreamExt,
    stream::{self, BoxStream},
};
use id_proto::{PeersPage, SealedEntry};

use super::session::Session;
use crate::{AskError, FailKind};

type Pages = BoxStream<'static, Result<PeersPage, AskError>>;

/// Chains the pages of `first` and of the tables requested through `others`, without duplicates.
/// `NotMember` is an error only if no table yields an entry.
pub(super) fn tables(first: Pages, others: Vec<Session>, max_entries: u32) -> Pages {
    if others.is_empty() {
        return first;
    }
    let others = others.into_iter().map(move |it| it.list_peers(max_entries).boxed());
    let mut tables = std::iter::once(first).chain(others).collect::<Vec<_>>();
    tables.reverse();
    stream::unfold(
        Tables { tables, seen_authors: BTreeSet::new(), not_member_error: None },
        Tables::next,
    )
    .boxed()
}

struct Tables {
    /// The remaining tables, in reverse order.
    tables: Vec<Pages>,
    /// The authors of the entries returned so far.
    seen_authors: BTreeSet<[u8; 32]>,
    /// The error to return if no table yields an entry.
    not_member_error: Option<AskError>,
}

impl Tables {
    async fn next(mut self) -> Option<(Result<PeersPage, AskError>, Self)> {
        loop {
            let Some(table) = self.tables.last_mut() else {
                let not_member_error =
                    self.not_member_error.take().filter(|_| self.seen_authors.is_empty())?;
                return Some((Err(not_member_error), self));
            };
            match table.next().await {
                Some(Ok(page)) => return Some((Ok(self.without_known(&page)), self)),
                Some(Err(error)) if error.kind == FailKind::NotMember => {
                    self.tables.pop();
                    self.not_member_error = Some(error);
                }
                Some(Err(error)) => {
                    return Some((
                        Err(error),
                        Self { tables: Vec::new(), not_member_error: None, ..self },
                    ));
                }
                None => drop(self.tables.pop()),
            }
        }
    }

    /// Removes the entries of authors that were already returned.
    fn without_known(&mut self, page: &PeersPage) -> PeersPage {
        let mut rest = PeersPage::default();
        rest.more = page.more;
        for item in page.items() {
            // The consumer handles malformed pages.
            let Ok(item) = item else { return page.clone() };
            let author = SealedEntry::decode(item).ok().and_then(|it| it.claimed_author());
            if author.is_none_or(|author| self.seen_authors.insert(author)) {
                let fits = rest.push(item);
                debug_assert!(fits, "they were in one page before");
            }
        }
        rest
    }
}
