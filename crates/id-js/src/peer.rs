//! Snapshots of peers, and their events.

use std::{
    sync::Arc,
    time::{SystemTime, UNIX_EPOCH},
};

use id_ffi::discovery as ffi;
use napi_derive::napi;

use crate::call::Call;

/// A snapshot of a peer. See [`ffi::Peer`] for the fields.
#[napi(object, object_from_js = false)]
#[allow(missing_docs, reason = "documented in id-ffi")]
pub struct Peer {
    pub id: String,
    pub name: Option<String>,
    /// Sorted pairs. Assigning the key `__proto__` to an object would not create a property.
    pub tags: Vec<(String, String)>,
    pub agent: String,
    pub state: &'static str,
    pub ip: Option<String>,
    pub gone_since: Option<f64>,
}

/// This node's standing. See [`ffi::Standing`] for the fields.
#[napi(object, object_from_js = false)]
#[allow(missing_docs, reason = "documented in id-ffi")]
pub struct Standing {
    pub state: String,
    pub cause: String,
    pub advice: Option<String>,
}

impl From<ffi::Standing> for Standing {
    fn from(ffi::Standing { state, cause, advice }: ffi::Standing) -> Self {
        Self { state, cause, advice }
    }
}

impl From<ffi::Peer> for Peer {
    fn from(peer: ffi::Peer) -> Self {
        let ffi::Peer { id, name, tags, agent, state, ip, gone_since } = peer;
        let mut tags = Vec::from_iter(tags);
        tags.sort();
        let state = match state {
            ffi::PeerState::Here => "here",
            ffi::PeerState::Suspected => "suspected",
            ffi::PeerState::OutOfReach => "out_of_reach",
            ffi::PeerState::Lost => "lost",
            ffi::PeerState::Left => "left",
            ffi::PeerState::Replaced => "replaced",
            ffi::PeerState::Revoked => "revoked",
        };
        Self { id, name, tags, agent, state, ip, gone_since: gone_since.map(epoch_millis) }
    }
}

/// A change in the state of a peer. See [`ffi::Event`] for the fields.
#[napi(object, object_from_js = false)]
#[allow(missing_docs, reason = "documented in id-ffi")]
pub struct Event {
    pub kind: &'static str,
    pub peer: Peer,
}

impl From<ffi::Event> for Event {
    fn from(event: ffi::Event) -> Self {
        let kind = match event.kind {
            ffi::EventKind::Up => "up",
            ffi::EventKind::Changed => "changed",
            ffi::EventKind::Suspect => "suspect",
            ffi::EventKind::Back => "back",
            ffi::EventKind::Left => "left",
            ffi::EventKind::Lost => "lost",
        };
        Self { kind, peer: event.peer.into() }
    }
}

/// A subscription to peer events.
#[napi]
pub struct Events(pub(crate) Arc<ffi::Events>);

#[napi]
impl Events {
    /// Waits for the next event, or for `null` after the node has left.
    #[napi]
    pub fn next(&self) -> Call {
        let events = self.0.clone();
        Call::new(async move { Ok(events.next().await.map(Event::from)) })
    }
}

/// Converts a time to the argument of JavaScript's `Date`.
pub(crate) fn epoch_millis(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis() as f64
}
