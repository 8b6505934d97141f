//! A thread-local cache of decoded and verified statements, for simulations.
//!
//! A thousand simulated nodes each decode and verify every statement, which would take ten times as
//! long as the rest of the simulation. The cache is off unless a simulation enables it.

use std::{
    any::Any,
    cell::RefCell,
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

use id_proto::{BadSignature, DecodeError, GossipMessage, Signed, Statement, Unverified};

/// The cache is cleared at this size. Origin: a few minutes of a thousand nodes' messages.
const MAX_CACHED: usize = 16_384;

#[derive(Default)]
struct Cache {
    messages: HashMap<Vec<u8>, GossipMessage, BySignature>,
    signed: HashMap<Vec<u8>, Box<dyn Any>, BySignature>,
}

type BySignature = BuildHasherDefault<Sample>;

/// A hasher that takes eight bytes of the signature at the start of each statement, which are as
/// good as random.
#[derive(Default)]
struct Sample(u64);

impl Hasher for Sample {
    fn write(&mut self, bytes: &[u8]) {
        if let Some(sample) = bytes.get(8..16) {
            self.0 ^= u64::from_le_bytes(sample.try_into().expect("eight"));
        }
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

thread_local! {
    static CACHE: RefCell<Option<Cache>> = const { RefCell::new(None) };
}

/// Enables the cache for this thread.
pub(crate) fn turn_on() {
    CACHE.with_borrow_mut(|cache| *cache = Some(Cache::default()));
}

pub(in crate::membership) fn decode(message: &[u8]) -> Result<GossipMessage, DecodeError> {
    CACHE.with_borrow_mut(|cache| {
        let Some(cache) = cache else { return GossipMessage::decode(message) };
        if let Some(decoded) = cache.messages.get(message) {
            return Ok(decoded.clone());
        }
        let decoded = GossipMessage::decode(message)?;
        if cache.messages.len() >= MAX_CACHED {
            cache.messages.clear();
        }
        cache.messages.insert(message.to_vec(), decoded.clone());
        Ok(decoded)
    })
}

pub(in crate::membership) fn verify<T: Statement + Clone + 'static>(
    statement: Unverified<T>,
) -> Result<Signed<T>, BadSignature> {
    CACHE.with_borrow_mut(|cache| {
        let Some(cache) = cache else { return statement.verify() };
        let signed = cache.signed.get(statement.bytes());
        if let Some(signed) = signed.and_then(|signed| signed.downcast_ref::<Signed<T>>()) {
            return Ok(signed.clone());
        }
        let signed = statement.verify()?;
        if cache.signed.len() >= MAX_CACHED {
            cache.signed.clear();
        }
        cache.signed.insert(signed.bytes().to_vec(), Box::new(signed.clone()));
        Ok(signed)
    })
}
