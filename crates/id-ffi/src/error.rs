//! Errors that callers can distinguish.

use std::fmt::Display;

use id_discovery::{ConnectMemberError, EnrolError, NodeError};
use iroh::endpoint::{
    ConnectError, ConnectingError, ConnectionError, ReadError, StoppedError, TransportErrorCode,
    WriteError,
};

use crate::peer::Standing;

/// An error of a node, connection, stream or topic.
#[derive(Debug, thiserror::Error, uniffi::Error)]
pub enum DiscoveryError {
    /// An argument is invalid.
    #[error("{why}")]
    Invalid {
        /// The error message.
        why: String,
    },
    /// A peer, a connection or a stream failed.
    #[error("{why}")]
    Failed {
        /// The error message, with its causes.
        why: String,
    },
    /// The connection is closed.
    #[error("connection closed: {reason}")]
    Closed {
        /// The peer's error code, or `None` if the connection was closed locally.
        code: Option<u64>,
        /// The peer's reason.
        reason: String,
    },
    /// The peer has reset the stream, or stopped reading it.
    #[error("stream reset or stopped by peer (code {code})")]
    Reset {
        /// The peer's error code.
        code: u64,
    },
    /// The stream ended before the requested length.
    #[error("{why}")]
    Ended {
        /// The error message, with the number of bytes received.
        why: String,
    },
    /// No peer was found before the timeout.
    #[error("{why}")]
    NobodyMet {
        /// The error message, with the timeout.
        why: String,
    },
    /// The node has left the network or the topic.
    #[error("node has left the network")]
    Left,
    /// No peer with the requested tags was found before the timeout.
    #[error("{why}")]
    NoMatch {
        /// The error message, with the timeout.
        why: String,
    },
    /// The peer is not a member of the network.
    #[error("peer is not a member of the network")]
    NotMember,
    /// The peer was lost before it accepted the connection.
    #[error("peer is lost")]
    PeerLost,
    /// The list of peers may be incomplete.
    #[error("incomplete list of peers: {}: {}", standing.state, standing.cause)]
    IncompleteList {
        /// The node's standing, which gives the cause.
        standing: Standing,
    },
}

pub(crate) type Result<T> = std::result::Result<T, DiscoveryError>;

pub(crate) fn invalid(why: impl Display) -> DiscoveryError {
    DiscoveryError::Invalid { why: why.to_string() }
}

/// Converts an error with its sources, which some iroh errors omit from their message.
pub(crate) fn failed(why: impl std::error::Error) -> DiscoveryError {
    let mut text = why.to_string();
    let mut cause = why.source();
    while let Some(why) = cause {
        let why_text = why.to_string();
        if !text.contains(&why_text) {
            text += &format!(": {why_text}");
        }
        cause = why.source();
    }
    DiscoveryError::Failed { why: text }
}

impl From<NodeError> for DiscoveryError {
    fn from(error: NodeError) -> Self {
        match error {
            NodeError::Enrol(EnrolError::Unreachable(_)) => {
                Self::NobodyMet { why: error.to_string() }
            }
            NodeError::Enrol(EnrolError::Name) => invalid(error),
            NodeError::Enrol(error) => failed(error),
            error => invalid(error),
        }
    }
}

impl From<ConnectMemberError> for DiscoveryError {
    fn from(error: ConnectMemberError) -> Self {
        match error {
            ConnectMemberError::NotMember => Self::NotMember,
            ConnectMemberError::Lost => Self::PeerLost,
            ConnectMemberError::Connect(error) => error.into(),
            error => failed(error),
        }
    }
}

impl From<ConnectError> for DiscoveryError {
    fn from(error: ConnectError) -> Self {
        /// The TLS alert `no_application_protocol` (RFC 7301).
        const NO_APPLICATION_PROTOCOL: u8 = 120;
        if let ConnectError::Connecting { source, .. } = &error
            && let ConnectingError::ConnectionError { source, .. } = source
            && let ConnectionError::ConnectionClosed(close) = source
            && close.error_code == TransportErrorCode::crypto(NO_APPLICATION_PROTOCOL)
        {
            return Self::Failed {
                why: "peer does not serve this protocol: see its `protocols`".into(),
            };
        }
        failed(error)
    }
}

impl From<ConnectionError> for DiscoveryError {
    fn from(error: ConnectionError) -> Self {
        match error {
            ConnectionError::ApplicationClosed(close) => Self::Closed {
                code: Some(close.error_code.into()),
                reason: String::from_utf8_lossy(&close.reason).into_owned(),
            },
            ConnectionError::LocallyClosed => Self::Closed { code: None, reason: String::new() },
            error => failed(error),
        }
    }
}

impl From<ReadError> for DiscoveryError {
    fn from(error: ReadError) -> Self {
        match error {
            ReadError::Reset(code) => Self::Reset { code: code.into() },
            ReadError::ConnectionLost(error) => error.into(),
            error => failed(error),
        }
    }
}

impl From<WriteError> for DiscoveryError {
    fn from(error: WriteError) -> Self {
        match error {
            WriteError::Stopped(code) => Self::Reset { code: code.into() },
            WriteError::ConnectionLost(error) => error.into(),
            error => failed(error),
        }
    }
}

impl From<StoppedError> for DiscoveryError {
    fn from(error: StoppedError) -> Self {
        WriteError::from(error).into()
    }
}
