//! Requests to fetch and change a network's keyring and roster.

use std::collections::BTreeSet;

use id_proto::{
    ChangeRosterRequest, ChangeSecretsRequest, JoinRequest, KeyringRequest, MetaRequest, PeersPage,
    SecretChange, SignedKeyring, SyncRequest,
    iroh_base::PublicKey,
    limits::{MAX_KEYRING_LEN, MAX_ROSTER_LEN},
    roster::{RecordHash, RosterChange, SignedRecord, SyncReader, SyncResponse},
};

use crate::{
    AskError, FailKind,
    client::{response::Pages, session::Session},
};

/// Most chunks of a keyring. Origin: each but the last fills at least half a response.
const MAX_PARTS: u32 = 16;

/// Most items in a response to `Sync`. Origin: a full roster of records that are only a signature.
const MAX_SYNC_ITEMS: u32 = (MAX_ROSTER_LEN / 64) as u32;

/// A peer's response to a keyring request.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ToldKeyring {
    /// The operators whose keyrings the peer adopts.
    pub operators: BTreeSet<PublicKey>,
    /// The peer's keyring, if it is newer than the requested version. Its signature is verified,
    /// but the caller must decide whether to trust the operator.
    pub keyring: Option<SignedKeyring>,
}

impl Session {
    /// Requests the keyring of the peer's network, if it is newer than `version`. Pass 0 for any.
    /// The peer also serves members that know only an old secret.
    pub fn keyring(
        &self,
        version: u64,
    ) -> impl Future<Output = Result<ToldKeyring, AskError>> + Send + 'static + use<> {
        let request = KeyringRequest { proof: Some(self.proof), version };
        self.clone().request_keyring(MetaRequest::Keyring(request))
    }

    /// Changes the secrets of the peer's network, and returns the new keyring.
    ///
    /// Fails with [`FailKind::NotOperator`] unless the client's key is in the peer's data
    /// directory.
    pub fn change_secrets(
        &self,
        change: SecretChange,
    ) -> impl Future<Output = Result<ToldKeyring, AskError>> + Send + 'static + use<> {
        let request = ChangeSecretsRequest { proof: Some(self.proof), change };
        self.clone().request_keyring(MetaRequest::ChangeSecrets(request))
    }

    /// Requests the roster records and keyrings that the caller lacks. The proofs in `request` are
    /// sent as they are.
    pub fn sync_roster(
        &self,
        request: SyncRequest,
    ) -> impl Future<Output = Result<SyncResponse, AskError>> + Send + 'static + use<> {
        self.clone().request_sync(MetaRequest::Sync(request), |_| false)
    }

    /// Makes the request of [`Self::sync_roster`], and omits the records that the caller `has`. Their
    /// signatures are not verified again.
    pub fn sync_new_records<F: Fn(&RecordHash) -> bool + Send + 'static>(
        &self,
        request: SyncRequest,
        has: F,
    ) -> impl Future<Output = Result<SyncResponse, AskError>> + Send + 'static + use<F> {
        self.clone().request_sync(MetaRequest::Sync(request), has)
    }

    /// Submits the caller's [`Join`](id_proto::roster::RecordAction::Join) record, and returns the
    /// roster and the keyring.
    ///
    /// Fails with [`FailKind::NotFound`] if the peer doesn't know the invitation, and with
    /// [`FailKind::NotMember`] if it is used, expired or revoked.
    pub fn join_roster(
        &self,
        record: &SignedRecord,
    ) -> impl Future<Output = Result<SyncResponse, AskError>> + Send + 'static + use<> {
        let request = JoinRequest { proof: None, record: record.bytes().to_vec().into() };
        self.clone().request_sync(MetaRequest::Join(request), |_| false)
    }

    /// Changes the roster of the peer's network.
    ///
    /// Fails with [`FailKind::NotOperator`] unless the client's key is in the peer's data
    /// directory.
    pub fn change_roster(
        &self,
        change: &RosterChange,
    ) -> impl Future<Output = Result<SyncResponse, AskError>> + Send + 'static + use<> {
        let request = ChangeRosterRequest { proof: None, change: change.encode().into() };
        self.clone().request_sync(MetaRequest::ChangeRoster(request), |_| false)
    }

    async fn request_sync(
        self,
        request: MetaRequest,
        has: impl Fn(&RecordHash) -> bool,
    ) -> Result<SyncResponse, AskError> {
        let response = self.with_deadline(self.send_request(request)).await?;
        let mut pages = Pages::<_, PeersPage>::new(response, MAX_SYNC_ITEMS);
        let mut reader = SyncReader::default();
        while let Some(page) = self.with_deadline(pages.next()).await? {
            page.items().try_for_each(|item| reader.push_new(item?, &has))?;
        }
        Ok(reader.finish()?)
    }

    async fn request_keyring(self, request: MetaRequest) -> Result<ToldKeyring, AskError> {
        let response = self.with_deadline(self.send_request(request)).await?;
        let mut pages = Pages::<_, PeersPage>::new(response, MAX_PARTS + 1);
        let (mut operators, mut keyring) = (None, Vec::new());
        while let Some(page) = self.with_deadline(pages.next()).await? {
            for item in page.items() {
                let item = item?;
                match operators {
                    None => operators = Some(ids(item)?),
                    Some(_) if keyring.len() + item.len() <= MAX_KEYRING_LEN => {
                        keyring.extend_from_slice(item);
                    }
                    Some(_) => return Err(AskError::new(FailKind::TooLarge, "keyring too large")),
                }
            }
        }
        let keyring = (!keyring.is_empty()).then(|| SignedKeyring::decode(&keyring)).transpose()?;
        Ok(ToldKeyring { operators: operators.unwrap_or_default(), keyring })
    }
}

fn ids(item: &[u8]) -> Result<BTreeSet<PublicKey>, AskError> {
    let (ids, rest) = item.as_chunks::<32>();
    let ids: Option<_> = ids.iter().map(|id| PublicKey::from_bytes(id).ok()).collect();
    ids.filter(|_| rest.is_empty())
        .ok_or_else(|| AskError::new(FailKind::Protocol, "invalid operator id"))
}
