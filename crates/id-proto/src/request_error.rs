//! Request errors.

use std::fmt;

use crate::{DecodeError, ErrorCode, ErrorResponse, limits::MAX_ERROR_LEN};

/// The kind of a failed request, as documented for the `error` field of `id-cli`'s output.
///
/// Failures to connect sort before failures on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum FailKind {
    /// No address of the peer is known, and no lookup found one.
    NoAddress,
    /// The peer was not dialled, because [`crate::AddressPolicy`] forbids all its addresses.
    ForbiddenAddress,
    /// The dial, the request or the whole crawl timed out.
    Timeout,
    /// The peer refused the connection: it does not support the protocol, or is shutting down.
    Refused,
    /// The TLS handshake failed, usually because another node is at that address.
    Handshake,
    /// The connection was lost before the response was complete.
    Lost,
    /// The peer violated the protocol: an invalid response, too many forged entries, a duplicate
    /// entry, or an empty page before the last.
    Protocol,
    /// A request or response exceeded its size limit, or the peer sent more entries than requested.
    TooLarge,
    /// The peer does not support the request.
    Unsupported,
    /// The peer's network is private, and the client is not a member.
    NotMember,
    /// The request is restricted to the peer's operators.
    NotOperator,
    /// The request is restricted to the peer's writers.
    NotWriter,
    /// The name does not exist, or the blob has no name.
    NotFound,
    /// The name refers to another blob, and the request did not allow replacing it.
    NameTaken,
    /// The peer does not store the blob to be named.
    NoBlob,
    /// The peer has reached its limit of names or blobs.
    Full,
    /// The peer is overloaded or still filling its table, or the client exceeded a rate limit.
    Busy,
    /// The peer reported an internal error.
    Internal,
    /// The peer has responded, but its list may lack peers: see id-client's `Target::list`.
    Incomplete,
}

impl FailKind {
    /// All kinds, in order.
    pub const ALL: &[Self] = &[
        Self::NoAddress,
        Self::ForbiddenAddress,
        Self::Timeout,
        Self::Refused,
        Self::Handshake,
        Self::Lost,
        Self::Protocol,
        Self::TooLarge,
        Self::Unsupported,
        Self::NotMember,
        Self::NotOperator,
        Self::NotWriter,
        Self::NotFound,
        Self::NameTaken,
        Self::NoBlob,
        Self::Full,
        Self::Busy,
        Self::Internal,
        Self::Incomplete,
    ];

    /// Returns whether a prompt retry may succeed: the peer was busy, or the connection was lost.
    ///
    /// A timeout is not transient. QUIC has already retransmitted during it, and retrying every
    /// dead peer would double a crawl's wait.
    pub fn is_transient(self) -> bool {
        matches!(self, Self::Busy | Self::Lost)
    }

    /// Returns the stable lower-case name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::NoAddress => "no_address",
            Self::ForbiddenAddress => "forbidden_address",
            Self::Timeout => "timeout",
            Self::Refused => "refused",
            Self::Handshake => "handshake",
            Self::Lost => "lost",
            Self::Protocol => "protocol",
            Self::TooLarge => "too_large",
            Self::Unsupported => "unsupported",
            Self::NotMember => "not_member",
            Self::NotOperator => "not_operator",
            Self::NotWriter => "not_writer",
            Self::NotFound => "not_found",
            Self::NameTaken => "name_taken",
            Self::NoBlob => "no_blob",
            Self::Full => "full",
            Self::Busy => "busy",
            Self::Internal => "internal",
            Self::Incomplete => "incomplete",
        }
    }
}

impl fmt::Display for FailKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// An error indicating that one request to a peer failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{kind}: {message}")]
pub struct AskError {
    /// The machine-readable kind.
    pub kind: FailKind,
    /// A human-readable description. It may quote the peer: sanitize it before printing.
    pub message: String,
}

impl AskError {
    /// Creates an error.
    pub fn new(kind: FailKind, message: impl fmt::Display) -> Self {
        Self { kind, message: message.to_string() }
    }
}

impl From<ErrorResponse> for AskError {
    fn from(response: ErrorResponse) -> Self {
        let kind = match response.code() {
            ErrorCode::Unsupported => FailKind::Unsupported,
            ErrorCode::NotMember => FailKind::NotMember,
            ErrorCode::NotOperator => FailKind::NotOperator,
            ErrorCode::NotWriter => FailKind::NotWriter,
            ErrorCode::NotFound => FailKind::NotFound,
            ErrorCode::NameTaken => FailKind::NameTaken,
            ErrorCode::NoBlob => FailKind::NoBlob,
            ErrorCode::Full => FailKind::Full,
            ErrorCode::TooLarge => FailKind::TooLarge,
            ErrorCode::Busy => FailKind::Busy,
            ErrorCode::Malformed => FailKind::Protocol,
            _ => FailKind::Internal,
        };
        let mut message = response.message;
        // The sender may not have truncated the message, and a crawl report stores one per peer.
        message.truncate(message.floor_char_boundary(MAX_ERROR_LEN));
        message.shrink_to_fit();
        Self { kind, message }
    }
}

impl From<DecodeError> for AskError {
    fn from(error: DecodeError) -> Self {
        let kind = match error {
            DecodeError::TooLong { .. } => FailKind::TooLarge,
            DecodeError::UnknownVersion { .. } => FailKind::Unsupported,
            _ => FailKind::Protocol,
        };
        Self::new(kind, error)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn remote_message_is_truncated_and_shrunk() {
        let message = format!("x{}", "ä".repeat(10_000));
        let error = AskError::from(ErrorResponse { code: 6, message });
        assert_eq!(error.message.len(), MAX_ERROR_LEN - 1, "a character isn't cut");
        assert!(error.message.capacity() < 2 * MAX_ERROR_LEN);
    }
}
