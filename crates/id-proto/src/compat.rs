//! The request and response enums of earlier releases.
//!
//! Programs may match them exhaustively, so they never gain variants. Each converts to and from
//! its extensible successor, and has the same encoding.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;

use crate::{
    BlobsPage, DecodeError, ErrorCode, ErrorResponse, PeersPage, RpcResponse, WhoamiResponse,
    limits::MAX_RESPONSE_LEN, wire,
};

/// Implements `From<$old> for $new` and `TryFrom<$new> for $old`.
macro_rules! convert {
    ($old:ident, $new:ident: $($variant:ident)*) => {
        impl From<$old> for $new {
            fn from(old: $old) -> Self {
                match old {
                    $($old::$variant(inner) => Self::$variant(inner),)*
                }
            }
        }

        impl TryFrom<$new> for $old {
            /// The unchanged input, if this enum lacks its variant.
            type Error = $new;

            fn try_from(new: $new) -> Result<Self, $new> {
                match new {
                    $($new::$variant(inner) => Ok(Self::$variant(inner)),)*
                    #[allow(unreachable_patterns, reason = "the new enum may grow")]
                    other => Err(other),
                }
            }
        }
    };
}

#[cfg(feature = "service")]
pub(crate) mod requests;

/// The first ten variants of [`RpcResponse`], which documents them and is preferred in new code.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "documented on `RpcResponse`")]
pub enum MetaResponse {
    Error(ErrorResponse),
    Whoami(WhoamiResponse),
    Peers(PeersPage),
    Status(ByteBuf),
    Introducers(ByteBuf),
    Explanation(ByteBuf),
    Discovered(ByteBuf),
    Blobs(BlobsPage),
    Blob(ByteBuf),
    Changed(ByteBuf),
}

convert!(MetaResponse, RpcResponse:
    Error Whoami Peers Status Introducers Explanation Discovered Blobs Blob Changed);

impl MetaResponse {
    /// Encodes the response, without its length prefix.
    pub fn encode(&self) -> Vec<u8> {
        wire::encode(self)
    }

    /// Decodes at most [`MAX_RESPONSE_LEN`] bytes, strictly.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        wire::decode(bytes, MAX_RESPONSE_LEN, 10)
    }

    /// Creates an error response, like [`RpcResponse::error`].
    pub fn error(code: ErrorCode, message: impl fmt::Display) -> Self {
        Self::Error(ErrorResponse::new(code, message))
    }
}
