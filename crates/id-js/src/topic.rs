//! Application gossip topics.

use std::sync::Arc;

use id_ffi::{error::DiscoveryError, topic as ffi};
use napi::bindgen_prelude::Buffer;
use napi_derive::napi;

use crate::call::Call;

/// A gossip topic. See [`ffi::Topic`] for the methods.
#[napi]
pub struct Topic(Option<Arc<ffi::Topic>>);

impl From<Arc<ffi::Topic>> for Topic {
    fn from(topic: Arc<ffi::Topic>) -> Self {
        Self(Some(topic))
    }
}

#[napi]
#[allow(missing_docs, reason = "documented in id-ffi")]
impl Topic {
    #[napi]
    pub fn broadcast(&self, message: &[u8]) -> Call {
        let (topic, message) = (self.0.clone(), message.to_vec());
        Call::new(async move { topic.ok_or(DiscoveryError::Left)?.broadcast(message).await })
    }

    #[napi]
    pub fn next(&self) -> Call {
        let topic = self.0.clone();
        Call::new(async move {
            let Some(topic) = topic else { return Ok(None) };
            Ok(topic.next().await.map(Buffer::from))
        })
    }

    /// Drops the subscription, which ends once no call uses it.
    #[napi]
    pub fn leave(&mut self) {
        self.0 = None;
    }
}
