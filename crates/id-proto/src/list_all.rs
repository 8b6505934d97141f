//! The request `ListAllPeers`.

use serde::{Deserialize, Deserializer, Serialize, de::Error};

use crate::{
    limits::MAX_FORMER_TAGS,
    network::{MembershipProof, NetworkTag},
    wire,
};

/// A request for the peer table, which servers treat like `ListPeers`.
///
/// They ignore the tags that it names. A request with more than [`MAX_FORMER_TAGS`] does not decode.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListAllPeersRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    /// The maximum number of entries to return.
    pub max_entries: u32,
    #[serde(deserialize_with = "bounded_tags")]
    former: Vec<[u8; 16]>,
}

impl ListAllPeersRequest {
    /// Creates a request with the last [`MAX_FORMER_TAGS`] of `former`, which lists the oldest
    /// first.
    pub fn new(
        proof: Option<MembershipProof>,
        max_entries: u32,
        former: impl IntoIterator<Item = NetworkTag>,
    ) -> Self {
        Self { proof, max_entries, former: newest_tags(former) }
    }

    /// Returns the tags that the request names.
    pub fn former(&self) -> Vec<NetworkTag> {
        self.former.iter().copied().map(NetworkTag).collect()
    }
}

pub(crate) fn newest_tags(tags: impl IntoIterator<Item = NetworkTag>) -> Vec<[u8; 16]> {
    let mut tags: Vec<_> = tags.into_iter().map(|tag| tag.0).collect();
    tags.drain(..tags.len().saturating_sub(MAX_FORMER_TAGS));
    tags
}

pub(crate) fn bounded_tags<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<[u8; 16]>, D::Error> {
    let tags = wire::bounded_list(from)?;
    if tags.len() > MAX_FORMER_TAGS {
        return Err(D::Error::custom("too many network tags"));
    }
    Ok(tags)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DecodeError, MetaRequest};

    #[test]
    fn request_keeps_the_newest_tags() {
        let tags: Vec<_> = (0..20).map(|n| NetworkTag([n; 16])).collect();
        for (given, kept) in [(0, 0..0), (16, 0..16), (20, 4..20)] {
            let request = ListAllPeersRequest::new(Some([1; 32]), u32::MAX, tags[..given].to_vec());
            assert_eq!(request.former(), tags[kept]);
            let request = MetaRequest::ListAllPeers(request);
            assert_eq!(request.proof(), Some(&[1; 32]));
            assert_eq!(MetaRequest::decode(&request.encode()), Ok(request));
        }
    }

    #[test]
    fn request_with_too_many_tags_is_malformed() {
        let former = vec![[7; 16]; MAX_FORMER_TAGS + 1];
        let request = ListAllPeersRequest { proof: None, max_entries: 1, former };
        let decoded = MetaRequest::decode(&MetaRequest::ListAllPeers(request).encode());
        assert!(matches!(decoded, Err(DecodeError::Malformed(_))), "{decoded:?}");
    }
}
