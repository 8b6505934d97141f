//! The request for tag sets.

use std::time::Duration;

use iroh_base::PublicKey;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    error::DecodeError,
    limits::{MAX_REQUESTED_SETS, MAX_TAGS_WAIT},
    network::MembershipProof,
    tag_set::TagDigest,
};

/// Bytes of one requested set: the author's id, and the digest.
const ITEM_LEN: usize = 32 + 16;

/// A request for [`TagSet`](crate::TagSet)s, which any node that holds them can serve.
///
/// The response has each set that the server holds, or obtains within [`Self::wait`], in any order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TagsRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    wait_ms: u16,
    wanted: ByteBuf,
}

impl TagsRequest {
    /// Creates a request for the first [`MAX_REQUESTED_SETS`] of `wanted`.
    pub fn new(
        proof: Option<MembershipProof>,
        wanted: &[(PublicKey, TagDigest)],
        wait: Duration,
    ) -> Self {
        let wanted = wanted.iter().take(MAX_REQUESTED_SETS);
        let wanted = wanted.flat_map(|(author, digest)| author.as_bytes().iter().chain(&digest.0));
        let wait_ms = wait.min(MAX_TAGS_WAIT).as_millis() as u16;
        Self { proof, wait_ms, wanted: wanted.copied().collect::<Vec<_>>().into() }
    }

    /// Returns how long to wait for sets that the server lacks, at most [`MAX_TAGS_WAIT`].
    pub fn wait(&self) -> Duration {
        Duration::from_millis(self.wait_ms.into()).min(MAX_TAGS_WAIT)
    }

    /// Returns the author and digest of each requested set. Fails if there are too many, or if one
    /// is truncated or has an invalid key.
    pub fn wanted(&self) -> Result<Vec<(PublicKey, TagDigest)>, DecodeError> {
        let (items, rest) = self.wanted.as_chunks::<ITEM_LEN>();
        if items.len() > MAX_REQUESTED_SETS || !rest.is_empty() {
            return Err(DecodeError::OutOfBounds { field: "wanted" });
        }
        items.iter().map(decode_item).collect()
    }
}

fn decode_item(item: &[u8; ITEM_LEN]) -> Result<(PublicKey, TagDigest), DecodeError> {
    let (author, digest) = item.first_chunk().zip(item.last_chunk()).expect("an item has both");
    Ok((crate::announcement::decode_key(author, "wanted")?, TagDigest(*digest)))
}

#[cfg(test)]
mod tests {
    use iroh_base::SecretKey;

    use super::*;

    #[test]
    fn wait_and_number_of_sets_are_bounded() {
        let wanted = [(SecretKey::from_bytes(&[1; 32]).public(), TagDigest([7; 16])); 65];
        let mut request = TagsRequest::new(Some([0; 32]), &wanted, Duration::MAX);
        assert_eq!(request.wanted().unwrap(), wanted[..MAX_REQUESTED_SETS]);
        assert!(
            crate::MetaRequest::Tags(request.clone()).encode().len()
                <= crate::limits::MAX_REQUEST_LEN
        );
        request.wait_ms = u16::MAX;
        assert_eq!(request.wait(), MAX_TAGS_WAIT);
        let item = request.wanted[..ITEM_LEN].to_vec();
        for wanted in [item.repeat(MAX_REQUESTED_SETS + 1), item[1..].to_vec()] {
            assert!(TagsRequest { wanted: wanted.into(), ..request.clone() }.wanted().is_err());
        }
    }
}
