//! For simulations: what is the same for all nodes is computed once.
//!
//! A thousand nodes hear each statement a thousand times, and to decode it and to check its signature takes
//! ten times as long as all that is simulated. Off, unless a simulation turns it on for its own thread.

use std::{
    any::Any,
    cell::RefCell,
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

use id_proto::{BadSignature, DecodeError, GossipMessage, Signed, Statement, Unverified};

/// Most messages that are remembered; then all are forgotten. Origin: what a thousand nodes say in minutes.
const MAX_KNOWN: usize = 16_384;

#[derive(Default)]
struct Known {
    messages: HashMap<Vec<u8>, GossipMessage, BySignature>,
    signed: HashMap<Vec<u8>, Box<dyn Any>, BySignature>,
}

type BySignature = BuildHasherDefault<Sample>;

/// Eight bytes of the signature, with which each statement begins: they are as good as random.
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
    static KNOWN: RefCell<Option<Known>> = const { RefCell::new(None) };
}

/// Remembers from now on, in this thread.
pub(crate) fn turn_on() {
    KNOWN.with_borrow_mut(|known| *known = Some(Known::default()));
}

pub(super) fn decode(message: &[u8]) -> Result<GossipMessage, DecodeError> {
    KNOWN.with_borrow_mut(|known| {
        let Some(known) = known else { return GossipMessage::decode(message) };
        if let Some(decoded) = known.messages.get(message) {
            return Ok(decoded.clone());
        }
        let decoded = GossipMessage::decode(message)?;
        if known.messages.len() >= MAX_KNOWN {
            known.messages.clear();
        }
        known.messages.insert(message.to_vec(), decoded.clone());
        Ok(decoded)
    })
}

pub(super) fn verify<T: Statement + Clone + 'static>(
    statement: Unverified<T>,
) -> Result<Signed<T>, BadSignature> {
    KNOWN.with_borrow_mut(|known| {
        let Some(known) = known else { return statement.verify() };
        let signed = known.signed.get(statement.bytes());
        if let Some(signed) = signed.and_then(|signed| signed.downcast_ref::<Signed<T>>()) {
            return Ok(signed.clone());
        }
        let signed = statement.verify()?;
        if known.signed.len() >= MAX_KNOWN {
            known.signed.clear();
        }
        known.signed.insert(signed.bytes().to_vec(), Box::new(signed.clone()));
        Ok(signed)
    })
}
