//! The request enums of earlier releases.

use irpc::{
    channel::{SendError, mpsc, oneshot},
    rpc_requests,
};
use serde::{Deserialize, Serialize};

use crate::{
    AuthenticateRequest, ChangeSecretsRequest, CopyRequest, DecodeError, DeleteRequest,
    DiscoverRequest, ExplainRequest, FindRequest, ForgetRequest, GetRequest, IntroducersRequest,
    KeyringRequest, ListPeersRequest, ListRequest, MembershipProof, MetaResponse, PutRequest,
    RenameRequest, RpcRequest, StatesRequest, StatusRequest, WhoamiRequest,
    limits::MAX_REQUEST_LEN, service::service, wire,
};

service! {
    /// Requests 0 to 12 of [`RpcRequest`], which documents them and is preferred in new code.
    #[allow(missing_docs, reason = "documented on `RpcRequest`")]
    pub enum MetaRequest (message = MetaMessage, response = MetaResponse) {
        Whoami(WhoamiRequest) => oneshot,
        ListPeers(ListPeersRequest) => mpsc,
        Status(StatusRequest) => oneshot,
        Introducers(IntroducersRequest) => oneshot,
        Explain(ExplainRequest) => oneshot,
        Discover(DiscoverRequest) => oneshot,
        Put(PutRequest) => oneshot,
        Get(GetRequest) => oneshot,
        List(ListRequest) => mpsc,
        Delete(DeleteRequest) => oneshot,
        Rename(RenameRequest) => oneshot,
        Copy(CopyRequest) => oneshot,
        Find(FindRequest) => mpsc,
    }
}

convert!(MetaRequest, RpcRequest:
    Whoami ListPeers Status Introducers Explain Discover Put Get List Delete Rename Copy Find);

impl MetaRequest {
    /// Decodes at most [`MAX_REQUEST_LEN`] bytes, strictly. A request that this enum lacks is
    /// [`DecodeError::UnknownVersion`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        wire::decode(bytes, MAX_REQUEST_LEN, Self::N_VARIANTS)
    }
}

/// Requests 13 to 17 of [`RpcRequest`], which documents them and is preferred in new code.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
#[expect(missing_docs, reason = "documented on `RpcRequest`")]
pub enum LaterRequest {
    States(StatesRequest),
    Forget(ForgetRequest),
    Keyring(KeyringRequest),
    ChangeSecrets(ChangeSecretsRequest),
    Authenticate(AuthenticateRequest),
}

convert!(LaterRequest, RpcRequest: States Forget Keyring ChangeSecrets Authenticate);

impl LaterRequest {
    /// Returns the caller's proof of membership.
    pub fn proof(&self) -> Option<&MembershipProof> {
        let (Self::States(StatesRequest { proof, .. })
        | Self::Forget(ForgetRequest { proof, .. })
        | Self::Keyring(KeyringRequest { proof, .. })
        | Self::ChangeSecrets(ChangeSecretsRequest { proof, .. })
        | Self::Authenticate(AuthenticateRequest { proof })) = self;
        proof.as_ref()
    }

    /// Encodes the request, without its length prefix.
    pub fn encode(&self) -> Vec<u8> {
        RpcRequest::from(self.clone()).encode()
    }

    /// Decodes like [`RpcRequest::decode`]. A request that this enum lacks is
    /// [`DecodeError::UnknownVersion`].
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        let (number, _) = postcard::take_from_bytes(bytes).map_err(DecodeError::Malformed)?;
        let unknown = DecodeError::UnknownVersion { number };
        if (number as usize) < MetaRequest::N_VARIANTS && bytes.len() <= MAX_REQUEST_LEN {
            return Err(unknown);
        }
        RpcRequest::decode(bytes)?.try_into().map_err(|_| unknown)
    }
}
