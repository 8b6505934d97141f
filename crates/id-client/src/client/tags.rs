//! Requests for the tags that announcements sign by digest.

use std::{collections::BTreeMap, time::Duration};

use futures::{Stream, TryFutureExt, TryStreamExt};
use id_proto::{
    MembershipProof, MetaRequest, PeersPage, SignedAnnouncement, TagDigest, TagSet, TagsRequest,
    iroh_base::PublicKey, limits::MAX_REQUESTED_SETS,
};
use iroh::EndpointAddr;
use tracing::debug;

use super::{Client, Session, dial::Sent, response::ResponseReader, session::Recv, with_deadline};
use crate::{
    AskError, FailKind,
    clock::{Instant, sleep},
    entry::VerifiedEntry,
};

/// How long a node may wait for a set that it lacks. Origin: a guess; it may be fetching it.
const WAIT: Duration = Duration::from_millis(250);
/// Delay before retrying a busy node. Origin: it then admits five more requests.
const BUSY_RETRY_DELAY: Duration = Duration::from_millis(200);

impl Client {
    /// Requests the first [`MAX_REQUESTED_SETS`] of `wanted` from `peer`, which waits up to `wait`
    /// for sets that it lacks. Yields the sets page by page; the peer may send other ones.
    pub fn tag_sets(
        &self,
        peer: EndpointAddr,
        wanted: Vec<(PublicKey, TagDigest)>,
        wait: Duration,
    ) -> impl Stream<Item = Result<Vec<TagSet>, AskError>> + Send + 'static + use<> {
        let n_wanted = wanted.len();
        let sent = self.clone().dial_and_send(peer, move |proof| request(proof, &wanted, wait));
        let sent = with_deadline(self.timeout, sent);
        let pages = async move {
            let Sent { session, response } = sent.await?;
            Ok(session.read_tag_sets(response?, n_wanted))
        };
        pages.try_flatten_stream()
    }

    /// Returns `announcements` with the sets that `peer` holds in any of the accepted networks.
    pub(super) async fn with_all_tags(
        self,
        peer: EndpointAddr,
        mut announcements: Vec<SignedAnnouncement>,
    ) -> Vec<SignedAnnouncement> {
        let completed = with_deadline(self.timeout, async {
            let session = self.clone().dial(peer).await?;
            let others = session.for_accepted_secrets(&self.network);
            for session in std::iter::once(session).chain(others) {
                session.try_complete_tags(announcements.iter_mut().collect()).await;
            }
            Ok(())
        });
        completed.await.unwrap_or_else(log_failure);
        announcements
    }
}

impl Session {
    /// Requests the [missing tags](SignedAnnouncement::missing_tags) of `announcements`, and
    /// attaches each set that the peer holds. Sends nothing if none is missing.
    ///
    /// A set is accepted only if the announcement signs its digest. A busy peer is retried until
    /// the client's timeout. Sets that arrived before an error stay attached.
    pub async fn complete_tags(
        &self,
        mut announcements: Vec<&mut SignedAnnouncement>,
    ) -> Result<(), AskError> {
        announcements.retain(|it| it.missing_tags().is_some());
        let mut wait = WAIT;
        for batch in announcements.chunks_mut(MAX_REQUESTED_SETS) {
            let wanted: Vec<_> =
                batch.iter().filter_map(|it| Some((it.node_id, it.tag_digest()?))).collect();
            // The time that one request has waited counts for the later ones too.
            let sets = self.tag_sets(&wanted, std::mem::take(&mut wait)).await?;
            let sets: BTreeMap<_, _> = sets.into_iter().map(|set| (set.digest(), set)).collect();
            for (announcement, (_, digest)) in batch.iter_mut().zip(&wanted) {
                if let Some(it) = sets.get(digest).and_then(|set| announcement.with_tag_set(set)) {
                    **announcement = it;
                }
            }
        }
        Ok(())
    }

    /// Like [`Self::complete_tags`], for results that are useful without all tags.
    pub(super) async fn try_complete_tags(&self, announcements: Vec<&mut SignedAnnouncement>) {
        self.complete_tags(announcements).await.unwrap_or_else(log_failure);
    }

    pub(super) async fn entries_with_tags(
        self,
        mut entries: Vec<VerifiedEntry>,
    ) -> Vec<VerifiedEntry> {
        self.try_complete_tags(entries.iter_mut().map(|it| &mut it.announcement).collect()).await;
        entries
    }

    async fn tag_sets(
        &self,
        wanted: &[(PublicKey, TagDigest)],
        wait: Duration,
    ) -> Result<Vec<TagSet>, AskError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            let sets = async {
                let response = self.send_request(request(self.proof, wanted, wait)).await?;
                self.clone().read_tag_sets(response, wanted.len()).try_concat().await
            };
            match self.with_deadline(sets).await {
                Err(AskError { kind: FailKind::Busy, .. })
                    if Instant::now() + BUSY_RETRY_DELAY < deadline =>
                {
                    sleep(BUSY_RETRY_DELAY).await;
                }
                sets => return sets,
            }
        }
    }

    fn read_tag_sets(
        self,
        response: ResponseReader<Recv>,
        n_wanted: usize,
    ) -> impl Stream<Item = Result<Vec<TagSet>, AskError>> + Send + 'static + use<> {
        let pages = self.read_peer_pages(response, n_wanted.min(MAX_REQUESTED_SETS) as u32);
        pages.map_ok(|page| valid_sets(&page))
    }
}

fn request(
    proof: MembershipProof,
    wanted: &[(PublicKey, TagDigest)],
    wait: Duration,
) -> MetaRequest {
    MetaRequest::Tags(TagsRequest::new(Some(proof), wanted, wait))
}

fn log_failure(error: AskError) {
    debug!(%error, "a request for tags failed");
}

/// Returns the sets of a page. An invalid one may be within the limits of a later release, and does
/// not affect the others.
fn valid_sets(page: &PeersPage) -> Vec<TagSet> {
    page.items().filter_map(|item| item.and_then(TagSet::decode).ok()).collect()
}
