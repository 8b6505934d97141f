//! The JSON lines of `/events` and `watch --exec`.

mod health;
mod tags;

use std::{collections::BTreeMap, num::NonZeroUsize, time::SystemTime};

use id_client::id_proto::{Peer, PeerEvent};
use serde::Serialize;

pub use self::health::Healths;
use self::tags::EventTags;
use crate::{
    model::{addr_text, generated_at},
    sanitize,
};

const FORMAT_VERSION: &str = "1.4";

/// An event as JSON. The fields are in `docs/reference/http.md`.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(missing_docs, reason = "the manual documents the fields")]
pub struct EventLine {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub id: Option<String>,
    pub at: String,
    pub event: &'static str,
    #[serde(flatten)]
    pub peer: Option<EventPeer>,
    /// The number of missed events; `null` if unknown.
    #[serde(skip_serializing_if = "Option::is_none")]
    missed: Option<Option<u64>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    format_version: Option<&'static str>,
}

/// The fields of an event about a peer.
#[derive(Debug, Clone, Default, Serialize)]
#[expect(missing_docs, reason = "the manual documents the fields")]
pub struct EventPeer {
    pub node_id: String,
    pub name: Option<String>,
    pub state: &'static str,
    pub addrs: Vec<String>,
    pub agent: String,
    pub tags: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tags_incomplete: bool,
    /// The number of the host's other services whose tags a `service` event lacks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub services_omitted: Option<NonZeroUsize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub health: Option<&'static str>,
}

impl EventLine {
    /// Creates an event that is about no peer.
    pub fn new(event: &'static str, at: SystemTime) -> Self {
        let format_version = (event == "start").then_some(FORMAT_VERSION);
        Self { at: generated_at(at), event, format_version, ..Self::default() }
    }

    /// Creates a `missed` event, with the number of events if it is known.
    pub fn missed(n: Option<u64>, at: SystemTime) -> Self {
        Self { missed: Some(n), ..Self::new("missed", at) }
    }

    /// Returns the line of `event`, unless it concerns only the application.
    pub fn of(event: &PeerEvent, at: SystemTime) -> Option<Self> {
        if let PeerEvent::Missed(n) = event {
            return Some(Self::missed(Some(*n), at));
        }
        let peer = event.peer()?;
        let peer = Some(EventPeer::new(peer, peer.announcement().tags()));
        Some(Self { peer, ..Self::new(event.name(), at) })
    }

    /// Records the services of `host` in `healths`, and returns a `service` event for each change.
    pub fn of_services(host: &Peer, healths: &mut Healths, at: SystemTime) -> Vec<Self> {
        // Incomplete tags may lack a service that is still there.
        if host.state().is_present() && !host.has_all_tags() {
            return Vec::new();
        }
        let tags = host.announcement().tags();
        let changes = healths.update(&host.id.to_string(), host.state(), &tags);
        if changes.is_empty() {
            return Vec::new();
        }
        let all_tags = EventTags::new(&tags);
        let line = |(service, health): (String, _)| {
            let (tags, n_omitted) = all_tags.of(&service);
            let peer = EventPeer {
                services_omitted: NonZeroUsize::new(n_omitted),
                service: Some(service),
                health: Some(health),
                ..EventPeer::new(host, tags)
            };
            Self { peer: Some(peer), ..Self::new("service", at) }
        };
        changes.into_iter().map(line).collect()
    }

    /// Returns the JSON, without a line feed.
    pub fn to_json(&self) -> String {
        sanitize::json(&serde_json::to_string(self).expect("plain fields encode")).into_owned()
    }
}

impl EventPeer {
    fn new<'a>(peer: &Peer, tags: impl IntoIterator<Item = (&'a str, &'a str)>) -> Self {
        Self {
            node_id: peer.id.to_string(),
            name: peer.name().map(str::to_owned),
            state: peer.state().as_str(),
            addrs: peer.addr().addrs.iter().map(addr_text).collect(),
            agent: peer.agent().to_owned(),
            tags: tags.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect(),
            tags_incomplete: !peer.has_all_tags(),
            ..Self::default()
        }
    }
}
