//! Mutual proof of membership.

use id_proto::{AuthenticateRequest, MembershipProof, MetaRequest, PeersPage};
use iroh::EndpointAddr;

use super::{Client, response::Pages, with_deadline};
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
                true => client.exchange_proofs(peer).await?,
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

    /// Returns whether the peer responds with a valid proof.
    async fn exchange_proofs(&self, peer: EndpointAddr) -> Result<bool, AskError> {
        let session = self.connect(peer).await?;
        let request = MetaRequest::Authenticate(AuthenticateRequest { proof: Some(session.proof) });
        let mut pages = Pages::<_, PeersPage>::new(session.send_request(request).await?, 1);
        let page = pages.next().await?.unwrap_or_default();
        let proof = page.items().next().transpose()?;
        let proof = proof.and_then(|proof| MembershipProof::try_from(proof).ok());
        Ok(self.network.admits(&session.remote_id(), &session.caller(), proof.as_ref()))
    }
}
