//! Requests about blob names. Names are validated on access, not during decoding.

use serde::{Deserialize, Serialize};

use crate::{
    blob::{BlobHash, BlobKey, BlobName, IfTaken},
    error::DecodeError,
    network::MembershipProof,
};

/// A request to map a name to a blob that the server stores.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PutRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    name: String,
    hash: [u8; 32],
    replace: bool,
}

impl PutRequest {
    /// Creates a request to map `name` to the blob with this hash.
    pub fn new(
        proof: Option<MembershipProof>,
        name: &BlobName,
        hash: BlobHash,
        if_taken: IfTaken,
    ) -> Self {
        let name = name.as_str().to_owned();
        Self { proof, name, hash: hash.0, replace: if_taken.replaces() }
    }

    /// Returns the name, or an error if it is invalid.
    pub fn name(&self) -> Result<BlobName, DecodeError> {
        BlobName::decode(&self.name, "name")
    }

    /// Returns the hash of the blob to be named.
    pub fn hash(&self) -> BlobHash {
        BlobHash(self.hash)
    }

    /// Returns the policy for a name that already refers to another blob.
    pub fn if_taken(&self) -> IfTaken {
        IfTaken::of_wire(self.replace)
    }
}

/// A request for one blob's name, hash and size.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GetRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    key: Key,
}

/// The wire form of [`BlobKey`]. A new variant needs a new request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
enum Key {
    Name(String),
    Hash([u8; 32]),
}

impl GetRequest {
    /// Creates a request for the blob that `key` identifies.
    pub fn new(proof: Option<MembershipProof>, key: &BlobKey) -> Self {
        let key = match key {
            BlobKey::Name(name) => Key::Name(name.as_str().to_owned()),
            BlobKey::Hash(hash) => Key::Hash(hash.0),
        };
        Self { proof, key }
    }

    /// Returns the key, or an error if it contains an invalid name.
    pub fn key(&self) -> Result<BlobKey, DecodeError> {
        match &self.key {
            Key::Name(name) => BlobName::decode(name, "name").map(BlobKey::Name),
            Key::Hash(hash) => Ok(BlobKey::Hash(BlobHash(*hash))),
        }
    }
}

/// A request for the server's blob names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    after: Option<String>,
    /// The maximum number of entries to return.
    pub max_entries: u32,
}

impl ListRequest {
    /// Creates a request for at most `max_entries` names that sort after `after`.
    pub fn new(proof: Option<MembershipProof>, after: Option<&BlobName>, max_entries: u32) -> Self {
        Self { proof, after: after.map(|name| name.as_str().to_owned()), max_entries }
    }

    /// Returns the name after which the listing starts, or an error if it is invalid.
    pub fn after(&self) -> Result<Option<BlobName>, DecodeError> {
        self.after.as_deref().map(|name| BlobName::decode(name, "after")).transpose()
    }
}

/// A request to remove a name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    name: String,
}

impl DeleteRequest {
    /// Creates a request to remove `name`.
    pub fn new(proof: Option<MembershipProof>, name: &BlobName) -> Self {
        Self { proof, name: name.as_str().to_owned() }
    }

    /// Returns the name, or an error if it is invalid.
    pub fn name(&self) -> Result<BlobName, DecodeError> {
        BlobName::decode(&self.name, "name")
    }
}

/// The source and destination of a rename or copy.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FromTo {
    from: String,
    to: String,
    replace: bool,
}

impl FromTo {
    fn new(from: &BlobName, to: &BlobName, if_taken: IfTaken) -> Self {
        let (from, to) = (from.as_str().to_owned(), to.as_str().to_owned());
        Self { from, to, replace: if_taken.replaces() }
    }
}

/// Defines a request with a source name and a destination name.
macro_rules! from_to {
    ($(#[$doc:meta])* $request:ident) => {
        $(#[$doc])*
        #[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
        pub struct $request {
            /// Proof of membership; needed on a private network.
            pub proof: Option<MembershipProof>,
            names: FromTo,
        }

        impl $request {
            /// Creates a request to map `to` to the blob that `from` refers to.
            pub fn new(
                proof: Option<MembershipProof>,
                from: &BlobName,
                to: &BlobName,
                if_taken: IfTaken,
            ) -> Self {
                Self { proof, names: FromTo::new(from, to, if_taken) }
            }

            /// Returns the source name, or an error if it is invalid.
            pub fn from(&self) -> Result<BlobName, DecodeError> {
                BlobName::decode(&self.names.from, "from")
            }

            /// Returns the destination name, or an error if it is invalid.
            pub fn to(&self) -> Result<BlobName, DecodeError> {
                BlobName::decode(&self.names.to, "to")
            }

            /// Returns the policy for a destination that already refers to another blob.
            pub fn if_taken(&self) -> IfTaken {
                IfTaken::of_wire(self.names.replace)
            }
        }
    };
}

from_to! {
    /// A request to replace a blob's name by another.
    RenameRequest
}

from_to! {
    /// A request to add another name for a blob.
    CopyRequest
}

/// A request for the names that contain a substring.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FindRequest {
    /// Proof of membership; needed on a private network.
    pub proof: Option<MembershipProof>,
    query: String,
    /// The maximum number of entries to return.
    pub max_entries: u32,
}

impl FindRequest {
    /// Creates a request for at most `max_entries` names that contain `query`. The query is a
    /// [`BlobName`] because no other string can occur in a name.
    pub fn new(proof: Option<MembershipProof>, query: &BlobName, max_entries: u32) -> Self {
        Self { proof, query: query.as_str().to_owned(), max_entries }
    }

    /// Returns the query, or an error if it is not a valid name.
    pub fn query(&self) -> Result<BlobName, DecodeError> {
        BlobName::decode(&self.query, "query")
    }
}
