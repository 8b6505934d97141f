//! Dial outcomes for each address of a peer.

use id_proto::iroh_base::TransportAddr;

use crate::error::FailKind;

/// An address of a peer, and the outcome of dialling it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Dialled {
    /// The address.
    pub addr: TransportAddr,
    /// The outcome.
    pub outcome: DialOutcome,
}

/// The outcome of dialling one address, as far as iroh reveals it.
///
/// iroh dials all addresses of a peer as one connection, which succeeds with the first response or
/// fails as a whole. The outcome of slower addresses is therefore unknown, and an error cannot be
/// attributed to one address. [`FailKind::Timeout`] means that none responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum DialOutcome {
    /// The address was not dialled, because [`crate::AddressPolicy`] forbids it.
    Forbidden,
    /// The connection attempt that included this address failed.
    Failed(FailKind),
    /// The address was a path of the connection when it was established.
    Carried,
    /// The address was dialled, but another was faster or the transport reported no paths.
    Unknown,
}

impl DialOutcome {
    /// Returns the stable lower-case name. For a failure, this is the name of its kind.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Forbidden => FailKind::ForbiddenAddress.as_str(),
            Self::Failed(kind) => kind.as_str(),
            Self::Carried => "carried",
            Self::Unknown => "unknown",
        }
    }
}

/// The stage at which a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailStage {
    /// No connection was established.
    Connect,
    /// The connection was established, but the response was missing, invalid or incomplete.
    Query,
}

impl FailStage {
    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Connect => "connect",
            Self::Query => "query",
        }
    }
}
