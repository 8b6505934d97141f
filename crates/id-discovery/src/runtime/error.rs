//! Errors of starting a node and joining a network.

use std::time::Duration;

use id_proto::TagError;

use super::node::enrolment::EnrolError;
use crate::net::advertise::AdvertiseError;

/// An error starting or configuring a node. The endpoint stays open.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The name is empty, too long, or contains control characters.
    #[error("invalid name: {0}")]
    Name(String),
    /// The named setting is outside its allowed range.
    #[error("{0} is out of bounds")]
    OutOfBounds(&'static str),
    /// The configuration needs the named Cargo feature, which is disabled.
    #[error("the feature `{0}` of id-discovery is disabled")]
    Lacks(&'static str),
    /// A tag is invalid, or the tags exceed the size limit.
    #[error("invalid tags: {0}")]
    Tags(#[from] TagError),
    /// Another node runs on the endpoint.
    #[error("another node runs on this endpoint")]
    Taken,
    /// The endpoint is in this network already.
    #[error("this endpoint is in that network already")]
    Joined,
    /// The endpoint is closed.
    #[error("the endpoint is closed")]
    EndpointClosed,
    /// [`Builder::advertise`](crate::Builder::advertise) was called on a builder from
    /// [`Discovery::join`](crate::Discovery::join).
    #[error("advertised addresses must be set for the endpoint's first network")]
    AdvertiseOnJoin,
    /// The invitation could not be redeemed.
    #[error(transparent)]
    Enrol(#[from] EnrolError),
    /// The invitation is for this network, and not for the
    /// [expected](crate::Builder::expect_topic) one.
    #[error("the invitation is for the network {0:?}")]
    OtherTopic(String),
    /// The data directory stores the secrets of another network that is joined, or the files or
    /// settings that `id-node` has in another private network.
    #[error("the data directory is in use by another private network: use one for each")]
    DataDirShared,
}

impl NodeError {
    pub(crate) fn advertising(error: AdvertiseError) -> Self {
        match error {
            AdvertiseError::TooMany => Self::OutOfBounds("advertise"),
            AdvertiseError::EndpointClosed => Self::EndpointClosed,
        }
    }
}

/// The timeout error of [`Discovery::joined`](crate::Discovery::joined).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("no peer of the network was found within {within:?}")]
pub struct NobodyMet {
    /// The timeout that elapsed.
    pub within: Duration,
}

/// The timeout error of [`Discovery::find_within`](crate::Discovery::find_within).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[error("no matching peer was found within {within:?}")]
pub struct NoMatch {
    /// The timeout that elapsed.
    pub within: Duration,
}
