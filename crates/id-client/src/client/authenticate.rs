//! Mutual proof of membership.
//!
//! A member's announcement stays valid when the secret changes, so a table has tags that a client
//! with only the current secret does not know. The client accepts those from a node that proves the
//! secret.

use id_proto::{
    AuthenticateRequest, MembershipProof, MetaRequest, Network, NetworkTag, PeersPage, SealedEntry,
};
use iroh::EndpointAddr;

use super::{Client, Session, response::Pages, with_deadline};
use crate::{AskError, FailKind};

impl Client {
    /// Verifies that `peer` is a member of the client's network.
    ///
    /// On a private network the peer must prove the secret. Other responses do not prove it: they
    /// carry only the network's tag, which is public. Fails with [`FailKind::NotMember`] if either
    /// proof is invalid. On a network without a secret, the tags are compared.
    pub fn authenticate(
        &self,
        peer: EndpointAddr,
    ) -> impl Future<Output = Result<(), AskError>> + Send + 'static + use<> {
        let client = self.clone();
        with_deadline(self.timeout, async move {
            let is_member = match client.network.is_private() {
                true => client.connect(peer).await?.exchange_proofs(&client.network).await?,
                false => {
                    let about = client.whoami(peer).await?.about;
                    about.is_some_and(|about| about.network_tag == client.network.tag())
                }
            };
            is_member
                .then_some(())
                .ok_or_else(|| AskError::new(FailKind::NotMember, "the peer is in another network"))
        })
    }
}

impl Session {
    /// Returns whether the peer responds with a valid proof of the secret of `network`.
    async fn exchange_proofs(&self, network: &Network) -> Result<bool, AskError> {
        let request =
            MetaRequest::Authenticate(AuthenticateRequest { proof: Some(self.prove(network)) });
        let mut pages = Pages::<_, PeersPage>::new(self.send_request(request).await?, 1);
        let page = pages.next().await?.unwrap_or_default();
        let proof = page.items().next().transpose()?;
        let proof = proof.and_then(|proof| MembershipProof::try_from(proof).ok());
        Ok(network.admits(&self.remote_id(), &self.caller(), proof.as_ref()))
    }

    /// Returns whether the caller accepts announcements with `tag` from this session's peer.
    pub(crate) fn knows(&self, tag: NetworkTag) -> bool {
        self.is_guest() || self.is_vouched() || self.network_tags.contains(&tag)
    }

    /// Returns whether the peer has proved the secret, so that it may send any tag.
    pub(super) fn is_vouched(&self) -> bool {
        self.vouched.get() == Some(&true)
    }

    /// Requests the peer's proof of the secret, once, if any of `tags` is unknown.
    ///
    /// Fails if the peer does not respond, because the caller would then omit valid entries.
    pub(super) async fn vouch_for(
        &self,
        tags: impl IntoIterator<Item = NetworkTag>,
    ) -> Result<(), AskError> {
        if !self.network.is_private() || tags.into_iter().all(|it| self.knows(it)) {
            return Ok(());
        }
        let request = async {
            for network in std::iter::once(&*self.network).chain(self.network.accepted()) {
                match self.with_deadline(self.exchange_proofs(network)).await {
                    Ok(true) => return Ok(true),
                    Ok(false)
                    | Err(AskError { kind: FailKind::NotMember | FailKind::Unsupported, .. }) => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(false)
        };
        if self.vouched.get().is_none() {
            let _ = self.vouched.set(request.await?);
        }
        Ok(())
    }

    /// Like [`Self::vouch_for`], for the entries of a page, which it returns.
    pub(super) async fn vouch_for_page(self, page: PeersPage) -> Result<PeersPage, AskError> {
        if self.network.is_private() {
            let tag_of = |item| SealedEntry::decode(item).ok()?.claimed_tag();
            let unknown = page.items().flatten().filter_map(tag_of).find(|it| !self.knows(*it));
            self.vouch_for(unknown).await?;
        }
        Ok(page)
    }
}
