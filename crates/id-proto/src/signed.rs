//! Signed statements, stored as the exact bytes that were signed.
//!
//! `signed = signature (64 bytes) ‖ body`, and the signature covers `domain ‖ body`. Received bytes
//! are stored and forwarded unchanged, because re-encoding a value may produce different bytes.

use std::{fmt, sync::Arc, time::Duration};

use ed25519_dalek::VerifyingKey;
use iroh_base::{PublicKey, SecretKey, Signature};

use crate::{
    error::{BadSignature, DecodeError, SignError},
    limits::MAX_SIGNED_LEN,
    network::NetworkTag,
    tag_set::TagSet,
};

/// A message that a node signs: an announcement, a leave, a suspicion or a retraction.
pub trait Statement: sealed::DecodeWithKey + Sized {
    /// The domain separator, prepended to the body before signing.
    const DOMAIN: &'static [u8];

    /// Returns the key that must have signed the statement.
    fn author(&self) -> PublicKey;

    /// Returns the author's sequence number, which increases strictly.
    fn seq(&self) -> u64;

    /// Returns the tag of the statement's network.
    fn network_tag(&self) -> NetworkTag;

    /// Returns the creation time by the author's clock, in Unix seconds.
    fn timestamp_secs(&self) -> u64;

    /// Returns how long after its timestamp the statement remains valid.
    fn lifetime(&self) -> Duration;

    /// Encodes the body to be signed.
    fn encode_body(&self) -> Result<Vec<u8>, SignError>;

    /// Decodes a body and checks the bounds of every field.
    fn decode_body(body: &[u8]) -> Result<Self, DecodeError> {
        Self::decode_with_key(body).map(|(statement, _)| statement)
    }
}

pub(crate) mod sealed {
    use ed25519_dalek::VerifyingKey;

    use crate::error::DecodeError;

    pub trait DecodeWithKey: Sized {
        /// Decodes a body, and also returns the author's decompressed key.
        fn decode_with_key(body: &[u8]) -> Result<(Self, VerifyingKey), DecodeError>;
    }
}

pub(crate) const SIGNATURE_LEN: usize = Signature::LENGTH;

/// A statement and the bytes that it was decoded from. They share one `Arc`, which keeps table
/// entries small.
struct Decoded<T> {
    statement: T,
    bytes: Box<[u8]>,
}

impl<T> Decoded<T> {
    fn new(statement: T, bytes: &[u8]) -> Arc<Self> {
        Arc::new(Self { statement, bytes: bytes.into() })
    }
}

/// A decoded statement whose signature has not been verified.
///
/// This type lets a receiver run cheap checks before the expensive one.
#[derive(Clone)]
pub struct Unverified<T> {
    decoded: Arc<Decoded<T>>,
    /// The author's decompressed key. [`PublicKey`] stores only the compressed form, and
    /// decompressing it again would add a tenth to each verification. Boxed because of its size.
    key: Arc<VerifyingKey>,
}

/// A statement with a valid signature, and its original bytes. Cheap to clone.
#[derive(Clone)]
pub struct Signed<T> {
    decoded: Arc<Decoded<T>>,
    /// An announcement's tags, if they are not inline and have been fetched.
    pub(crate) tag_set: Option<TagSet>,
}

impl<T: Statement> Unverified<T> {
    /// Decodes at most [`MAX_SIGNED_LEN`] bytes, without checking the signature.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > MAX_SIGNED_LEN {
            return Err(DecodeError::TooLong { len: bytes.len(), max: MAX_SIGNED_LEN });
        }
        let body = bytes
            .get(SIGNATURE_LEN..)
            .ok_or(DecodeError::Malformed(postcard::Error::DeserializeUnexpectedEnd))?;
        let (statement, key) = T::decode_with_key(body)?;
        Ok(Self { decoded: Decoded::new(statement, bytes), key: Arc::new(key) })
    }

    /// Verifies the signature with ed25519-dalek's `verify_strict`, as [`PublicKey::verify`] does.
    ///
    /// S must be reduced, neither the key nor R may have small order, and the cofactorless equation
    /// must hold (docs/internals/protocol.md, Keys).
    pub fn verify(self) -> Result<Signed<T>, BadSignature> {
        let (signature, body) =
            self.bytes().split_first_chunk().expect("decode checked the length");
        let message = signed_message::<T>(body);
        self.key.verify_strict(&message, &signature.into()).map_err(|_| BadSignature)?;
        Ok(Signed { decoded: self.decoded, tag_set: None })
    }

    /// Skips the verification, for a statement that the caller's own node has verified and sent over
    /// an authenticated connection.
    #[doc(hidden)]
    pub fn assume_verified(self) -> Signed<T> {
        Signed { decoded: self.decoded, tag_set: None }
    }

    /// Calls [`Self::verify`] on each statement, and returns the results in the same order.
    pub fn verify_all(many: Vec<Self>) -> Vec<Result<Signed<T>, BadSignature>> {
        many.into_iter().map(Self::verify).collect()
    }

    /// Returns the received bytes: signature and body.
    pub fn bytes(&self) -> &[u8] {
        &self.decoded.bytes
    }

    /// Returns the statement, which may be forged.
    pub fn claimed(&self) -> &T {
        &self.decoded.statement
    }
}

impl<T: Statement> Signed<T> {
    /// Signs `statement` with its author's key.
    pub fn sign(statement: T, key: &SecretKey) -> Result<Self, SignError> {
        if statement.author() != key.public() {
            return Err(SignError::NotTheAuthor);
        }
        let body = statement.encode_body()?;
        Self::sign_body(statement, &body, key)
    }

    /// Signs `body`, which must be an encoding of `statement`.
    pub(crate) fn sign_body(statement: T, body: &[u8], key: &SecretKey) -> Result<Self, SignError> {
        let len = SIGNATURE_LEN + body.len();
        if len > MAX_SIGNED_LEN {
            return Err(SignError::TooLong { len, max: MAX_SIGNED_LEN });
        }
        let signature = key.sign(&signed_message::<T>(body)).to_bytes();
        Ok(Self { decoded: Decoded::new(statement, &[&signature, body].concat()), tag_set: None })
    }

    /// Returns the original bytes: signature and body.
    pub fn bytes(&self) -> &[u8] {
        &self.decoded.bytes
    }

    /// Returns the statement.
    pub fn statement(&self) -> &T {
        &self.decoded.statement
    }
}

impl<T> std::ops::Deref for Signed<T> {
    type Target = T;

    #[inline]
    fn deref(&self) -> &T {
        &self.decoded.statement
    }
}

impl<T> PartialEq for Signed<T> {
    fn eq(&self, other: &Self) -> bool {
        self.decoded.bytes == other.decoded.bytes
    }
}

impl<T> Eq for Signed<T> {}

impl<T: fmt::Debug> fmt::Debug for Signed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Signed").field(&self.decoded.statement).finish()
    }
}

impl<T: fmt::Debug> fmt::Debug for Unverified<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Unverified").field(&self.decoded.statement).finish()
    }
}

fn signed_message<T: Statement>(body: &[u8]) -> Vec<u8> {
    [T::DOMAIN, body].concat()
}
