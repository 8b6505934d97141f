//! Requests the receipts that show which secrets the live nodes hold.

use std::time::Duration;

use anyhow::Result;
use futures::{Stream, TryStreamExt};
use id_client::{
    AskError, Session,
    id_proto::{Inquiry, Receipt},
};

use super::{Operator, Secrets, only};

/// How long a report waits for nodes that send no receipt. Origin: the local node recalls them
/// after at most 4 s, and gives them 3 s.
const MAX_WAIT: Duration = Duration::from_secs(8);

/// The same if all nodes announce the newest secret. Origin: a node that cannot save it says so
/// after 1 s.
const SHORT_WAIT: Duration = Duration::from_secs(2);

impl Operator {
    /// Queries the local node like [`Self::ask`], and the live nodes for their current secrets.
    pub(crate) async fn ask_all(&self) -> Result<Secrets> {
        self.with_receipts(self.ask().await?, Duration::ZERO).await
    }

    /// Adds which nodes have saved the newest secret. A node that has confirmed it recently is not
    /// asked again, so the other secrets of a node may be outdated.
    pub(crate) async fn with_confirmations(&self, secrets: Secrets) -> Result<Secrets> {
        self.with_receipts(secrets, Duration::MAX).await
    }

    async fn with_receipts(&self, mut secrets: Secrets, max_age: Duration) -> Result<Secrets> {
        if secrets.has_changed {
            let awaited = secrets.newest().tag();
            let wait =
                if secrets.is_newest_announced(&self.node.id) { SHORT_WAIT } else { MAX_WAIT };
            let inquiry = Inquiry { awaited, max_age, wait, awaits_save: false };
            let receipts = async {
                let session = self.client.connect(self.node.clone()).await?;
                self.roll_call(&session, &secrets, inquiry).try_concat().await
            };
            let receipts = receipts.await.map_err(|error| self.failed(&error))?;
            secrets.note_receipts(&receipts);
            secrets.trust_announcements();
        }
        Ok(secrets)
    }

    /// Requests a roll call from the local node, in the network of `secrets`.
    pub(super) fn roll_call(
        &self,
        session: &Session,
        secrets: &Secrets,
        inquiry: Inquiry,
    ) -> impl Stream<Item = Result<Vec<Receipt>, AskError>> + use<> {
        self.client.clone().with_network(only(secrets.newest())).over(session).roll_call(inquiry)
    }
}
