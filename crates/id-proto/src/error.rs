//! Error types.

/// An error decoding a statement, message or item.
///
/// The input is discarded. Every variant indicates a faulty sender, except for
/// [`DecodeError::UnknownVersion`], which indicates a newer one.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The input exceeds the size limit, and was not decoded.
    #[error("input too long: {len} bytes, the limit is {max}")]
    TooLong {
        /// The length that was received or claimed.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// A version or variant that this release doesn't know.
    #[error("unknown version or variant {number}")]
    UnknownVersion {
        /// The variant number that was received.
        number: u32,
    },
    /// The input is not an encoding of the expected type.
    #[error("malformed: {0}")]
    Malformed(postcard::Error),
    /// The input continues after a valid encoding.
    #[error("{len} trailing bytes")]
    TrailingBytes {
        /// The number of extra bytes.
        len: usize,
    },
    /// A varint is not in its shortest encoding where that is required.
    #[error("non-canonical varint")]
    Padded,
    /// A field is out of bounds.
    #[error("{field} is out of bounds")]
    OutOfBounds {
        /// The field's name.
        field: &'static str,
    },
}

/// An error indicating that a signature does not match the author and the body.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("invalid signature")]
pub struct BadSignature;

/// An error signing a statement, caused by invalid input.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SignError {
    /// A field is out of bounds.
    #[error("{field} is out of bounds")]
    OutOfBounds {
        /// The field's name.
        field: &'static str,
    },
    /// The encoded statement would exceed [`crate::limits::MAX_SIGNED_LEN`].
    #[error("statement too long: {len} bytes, the limit is {max}")]
    TooLong {
        /// The encoded length.
        len: usize,
        /// The limit.
        max: usize,
    },
    /// The signing key is not the author's.
    #[error("the signing key is not the statement's author")]
    NotTheAuthor,
}

/// An error indicating an invalid topic or secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NetworkError {
    /// The topic or secret is empty, usually because of an unset shell variable.
    #[error("the {0} is empty")]
    Empty(&'static str),
    /// The topic or secret is longer than [`crate::limits::MAX_TOPIC_LEN`].
    #[error("the {0} is longer than {max} bytes", max = crate::limits::MAX_TOPIC_LEN)]
    TooLong(&'static str),
}

/// An error parsing a peer reference.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParsePeerError {
    /// The input is not a node id, `id@ip:port` or a ticket.
    #[error("invalid peer {0:?}: expected a node id (64 hex digits), [ID@]HOST:PORT or a ticket")]
    NotAPeer(String),
    /// The part before `@` is not a valid node id.
    #[error("invalid node id {0:?}: expected 64 hex digits")]
    BadNodeId(String),
    /// The part after `@` is not a valid socket address.
    #[error("invalid address {0:?}: expected IP:PORT, or [IP]:PORT for IPv6")]
    BadAddr(String),
    /// The input contains the ticket prefix, but is not a valid ticket.
    #[error("invalid ticket: {0}")]
    BadTicket(String),
    /// Not a valid `HOST[:PORT]`.
    #[error("invalid address {host:?}: {reason}")]
    BadHost {
        /// The rejected text.
        host: String,
        /// The expected form.
        reason: &'static str,
    },
}

/// An error parsing a blob name or hash.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseBlobError {
    /// The name is empty.
    #[error("the name is empty")]
    NameEmpty,
    /// The name is longer than [`crate::limits::MAX_BLOB_NAME_LEN`].
    #[error("the name has {len} bytes, the limit is {max}", max = crate::limits::MAX_BLOB_NAME_LEN)]
    NameTooLong {
        /// The name's length in bytes.
        len: usize,
    },
    /// The name contains a control character, such as a line break.
    #[error("the name contains a control character")]
    NameControl,
    /// The hash is not 64 hex digits.
    #[error("invalid hash: expected 64 hex digits")]
    NoHash,
}
