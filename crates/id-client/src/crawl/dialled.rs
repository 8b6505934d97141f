//! Dial outcomes for each address of a peer.

use id_proto::iroh_base::TransportAddr;
use serde::{Deserialize, Serialize};

use crate::FailKind;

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
    /// The address was not dialled, because [`crate::AddressPolicy`] forbids it, or because it is
    /// private and only a public default route leads there.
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

    /// Parses a name returned by [`Self::as_str`].
    pub fn from_name(name: &str) -> Option<Self> {
        let failures = FailKind::ALL.iter().copied().map(Self::Failed);
        let mut all = [Self::Forbidden, Self::Carried, Self::Unknown].into_iter().chain(failures);
        all.find(|it| it.as_str() == name)
    }
}

/// The stage at which a request failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailStage {
    /// No connection was established.
    Connect,
    /// The connection was established, but the response was missing, invalid or incomplete.
    Query,
}
