//! Asking a peer for the secrets of its network, and having it change them.

use std::collections::BTreeSet;

use id_proto::{
    ChangeSecretsRequest, KeyringRequest, PeersPage, RpcRequest, SecretChange, SignedKeyring,
    iroh_base::PublicKey, limits::MAX_KEYRING_LEN,
};

use crate::{
    client::{answer::Pages, session::Session},
    error::{AskError, FailKind},
};

/// Most parts of a keyring. Origin: each but the last takes half a response at least.
const MAX_PARTS: u32 = 16;

/// What a peer tells of the secrets of its network.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ToldKeyring {
    /// The operators whose keyrings it takes over.
    pub operators: BTreeSet<PublicKey>,
    /// Its keyring, if that is newer than the one that was named. Its operator's signature is checked; whether that operator is to be
    /// trusted isn't.
    pub keyring: Option<SignedKeyring>,
}

impl Session {
    /// Asks for the keyring of the peer's network, if it is newer than `version`; 0 is older than all. The peer tells it also to
    /// members that know an old secret only.
    ///
    /// A node of before version 6 of the protocol doesn't know the question: [`FailKind::Unsupported`].
    pub fn keyring(
        &self,
        version: u64,
    ) -> impl Future<Output = Result<ToldKeyring, AskError>> + Send + 'static + use<> {
        let request = KeyringRequest { proof: Some(self.proof), version };
        self.clone().ask_for_keyring(RpcRequest::Keyring(request))
    }

    /// Has the peer change the secrets of its network, and returns the new keyring. It does so only for who may read its data
    /// directory: [`FailKind::NotOperator`].
    ///
    /// A node of before version 6 of the protocol doesn't know the question: [`FailKind::Unsupported`].
    pub fn change_secrets(
        &self,
        change: SecretChange,
    ) -> impl Future<Output = Result<ToldKeyring, AskError>> + Send + 'static + use<> {
        let request = ChangeSecretsRequest { proof: Some(self.proof), change };
        self.clone().ask_for_keyring(RpcRequest::ChangeSecrets(request))
    }

    async fn ask_for_keyring(self, request: RpcRequest) -> Result<ToldKeyring, AskError> {
        let answer = self.within(self.ask(request)).await?;
        let mut pages = Pages::<_, PeersPage>::new(answer, MAX_PARTS + 1);
        let (mut operators, mut keyring) = (None, Vec::new());
        while let Some(page) = self.within(pages.next()).await? {
            for item in page.items() {
                let item = item?;
                match operators {
                    None => operators = Some(ids(item)?),
                    Some(_) if keyring.len() + item.len() <= MAX_KEYRING_LEN => {
                        keyring.extend_from_slice(item);
                    }
                    Some(_) => return Err(AskError::new(FailKind::TooLarge, "a huge keyring")),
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
        .ok_or_else(|| AskError::new(FailKind::Protocol, "an operator that is none"))
}
