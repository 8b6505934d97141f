//! How a record is encrypted, so that members of the network alone can read it: as distributed-topic-tracker does.
//!
//! The record is encrypted for a key that is used once, and that one for a key that all members derive. Both times, by HPKE
//! (RFC 9180: X25519, HKDF-SHA256, ChaCha20-Poly1305) with Ed25519 keys.

use hpke::{
    Deserializable, OpModeR, OpModeS, Serializable, aead::ChaCha20Poly1305, kdf::HkdfSha256,
    kem::X25519HkdfSha256, single_shot_open, single_shot_seal,
};
use mainline::SigningKey;

// Origin of all of these: distributed-topic-tracker, and ed25519-dalek-hpke which it uses.
const INFO: &[u8] = b"arbitrary_info_bytes";
const ASSOCIATED: &[u8] = b"arbitrary_seal_bytes";
/// The length of a public key, and of a secret one.
const KEY_LEN: usize = 32;
/// What encryption adds: the length of a key, the key, and a tag.
const OVERHEAD: usize = size_of::<u64>() + KEY_LEN + 16;

type PublicKey = <X25519HkdfSha256 as hpke::Kem>::PublicKey;
type SecretKey = <X25519HkdfSha256 as hpke::Kem>::PrivateKey;
type SentKey = <X25519HkdfSha256 as hpke::Kem>::EncappedKey;

/// Encrypts a record for all who have `key`. `None` if that fails, which no input causes.
pub(super) fn seal(record: &[u8], key: &SigningKey) -> Option<Vec<u8>> {
    let once = SigningKey::from_bytes(&rand::random());
    let (record, once) = (encrypt(record, &once)?, encrypt(&once.to_bytes(), key)?);
    let len = u32::try_from(record.len()).ok()?;
    Some([&len.to_le_bytes()[..], &record, &once].concat())
}

/// The record in `sealed`, if it was encrypted for who has `key`.
pub(super) fn open(sealed: &[u8], key: &SigningKey) -> Option<Vec<u8>> {
    let (len, rest) = sealed.split_first_chunk()?;
    let (record, once) = rest.split_at_checked(u32::from_le_bytes(*len).try_into().ok()?)?;
    if once.len() != OVERHEAD + KEY_LEN {
        return None;
    }
    let once = decrypt(once, key)?.try_into().ok()?;
    decrypt(record, &SigningKey::from_bytes(&once))
}

fn encrypt(data: &[u8], key: &SigningKey) -> Option<Vec<u8>> {
    let key = PublicKey::from_bytes(&key.verifying_key().to_montgomery().to_bytes()).ok()?;
    let sealed = single_shot_seal::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
        &OpModeS::Base,
        &key,
        INFO,
        data,
        ASSOCIATED,
    );
    let (sent_key, data) = sealed.ok()?;
    Some([&(KEY_LEN as u64).to_le_bytes()[..], &sent_key.to_bytes(), &data].concat())
}

fn decrypt(sealed: &[u8], key: &SigningKey) -> Option<Vec<u8>> {
    let (len, rest) = sealed.split_first_chunk()?;
    let (sent_key, data) = rest.split_at_checked(KEY_LEN)?;
    if u64::from_le_bytes(*len) != KEY_LEN as u64 {
        return None;
    }
    let opened = single_shot_open::<ChaCha20Poly1305, HkdfSha256, X25519HkdfSha256>(
        &OpModeR::Base,
        &SecretKey::from_bytes(&key.to_scalar_bytes()).ok()?,
        &SentKey::from_bytes(sent_key).ok()?,
        INFO,
        data,
        ASSOCIATED,
    );
    opened.ok()
}
