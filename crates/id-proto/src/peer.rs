//! A peer, as one node knows it.

mod ip;
mod json;
mod tags;

use std::{
    fmt,
    net::IpAddr,
    ops::Deref,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use iroh_base::{EndpointAddr, PublicKey};

pub use self::tags::PeerTags;
use crate::{PeerEntry, PeerState, SignedAnnouncement, StatedPeer, services::Offer};

/// A peer, as one node knows it. Cheap to clone.
///
/// It dereferences to its announcement, which has fields such as `node_id` and `name`. The peer has
/// signed these and its tags; its state and the times are the node's claims. Sanitize its texts
/// before printing.
#[derive(Clone)]
pub struct Peer {
    /// The peer's id.
    pub id: PublicKey,
    /// The peer's state as seen by the node.
    pub state: PeerState,
    /// The peer's tags, without those that announce its [services](Self::services).
    pub tags: PeerTags,
    gone_since: Option<SystemTime>,
    /// `None` unless the peer comes from a list, which keeps events small.
    ages: Option<Arc<Ages>>,
    /// Returns the addresses of this machine, which this crate cannot read.
    own_ips: fn() -> Vec<IpAddr>,
}

/// The times that a node lists with a peer, each up to the moment of the listing.
#[derive(Debug, Clone, Copy, Default)]
struct Ages {
    heard: Option<Duration>,
    verified: Option<Duration>,
    silent: Option<Duration>,
    gone: Option<Duration>,
}

impl Peer {
    /// Creates a present peer.
    pub fn new(announcement: SignedAnnouncement) -> Self {
        Self {
            id: announcement.node_id,
            state: PeerState::Here,
            tags: PeerTags::new(announcement),
            gone_since: None,
            ages: None,
            own_ips: Vec::new,
        }
    }

    /// Creates a suspected or gone peer that a node has listed at the local time `now`.
    pub fn stated(stated: StatedPeer<SignedAnnouncement>, now: SystemTime) -> Self {
        let StatedPeer { entry, state, gone_for } = stated;
        let gone = (!state.is_present()).then_some(gone_for);
        // The node may claim any duration.
        let since = gone.map(|it| now.checked_sub(it).unwrap_or(UNIX_EPOCH).max(UNIX_EPOCH));
        let ages = Ages { silent: Some(entry.age), gone, ..Ages::default() };
        Self { ages: Some(Arc::new(ages)), ..Self::new(entry.announcement) }.in_state(state, since)
    }

    /// Sets the peer's [age](Self::age) and [verified age](Self::verified_age).
    pub fn with_ages(self, heard: Option<Duration>, verified: Option<Duration>) -> Self {
        Self { ages: Some(Arc::new(Ages { heard, verified, ..self.ages() })), ..self }
    }

    /// Marks a present peer as suspected, after this time without a sign of life.
    pub fn suspected(self, silent_for: Duration) -> Self {
        let ages = Some(Arc::new(Ages { silent: Some(silent_for), ..self.ages() }));
        Self { state: PeerState::Suspected, ages, ..self }
    }

    /// Sets the peer's state, and the time at which it went.
    pub fn in_state(self, state: PeerState, gone_since: Option<SystemTime>) -> Self {
        Self { state, gone_since, ..self }
    }

    /// Returns the peer's state as seen by this node.
    pub fn state(&self) -> PeerState {
        self.state
    }

    /// Returns the local time at which the peer went, or `None` if it is present.
    pub fn gone_since(&self) -> Option<SystemTime> {
        self.gone_since
    }

    /// Returns how long a gone peer had been gone when the node listed it.
    pub fn gone_for(&self) -> Option<Duration> {
        self.ages().gone
    }

    /// Returns how long a suspected or gone peer had shown no sign of life when the node listed it.
    pub fn silent_for(&self) -> Option<Duration> {
        self.ages().silent
    }

    /// Returns the age of the node's last news of a present peer when the node listed it.
    pub fn age(&self) -> Option<Duration> {
        self.ages().heard
    }

    /// Returns the age of the node's last successful dial of a present peer when the node listed it.
    pub fn verified_age(&self) -> Option<Duration> {
        self.ages().verified
    }

    fn ages(&self) -> Ages {
        self.ages.as_deref().copied().unwrap_or_default()
    }

    /// Returns the peer's services. All are unreachable if it is gone.
    pub fn services(&self) -> Vec<Offer> {
        let mut offers = Offer::all(&self.tags());
        offers.iter_mut().for_each(|it| it.health = it.health.on_host(self.state));
        offers
    }

    /// Returns the announced name. It is untrusted and may contain control characters.
    pub fn name(&self) -> Option<&str> {
        self.announcement().name.as_deref()
    }

    /// Returns the value of the tag `key`.
    pub fn tag(&self, key: &str) -> Option<&str> {
        self.announcement().tag(key)
    }

    /// Returns all tags, including those of services, sorted by key.
    pub fn tags(&self) -> Vec<(&str, &str)> {
        self.announcement().tags()
    }

    /// Returns whether [`Self::tags`] are the peer's current and complete tags.
    ///
    /// Tags that [do not fit](crate::Tags::is_inline) into an announcement are fetched
    /// separately. A new peer appears once they have arrived, and a known one keeps its earlier tags
    /// until then. If they cannot be fetched, the peer has only a few short tags.
    pub fn has_all_tags(&self) -> bool {
        self.announcement().missing_tags().is_none()
    }

    /// Returns the announced program name and version.
    pub fn agent(&self) -> &str {
        &self.announcement().agent
    }

    /// Returns the announced addresses. They are not needed to dial the peer.
    pub fn addr(&self) -> EndpointAddr {
        self.announcement().endpoint_addr()
    }

    /// Returns the peer's signed announcement.
    pub fn announcement(&self) -> &SignedAnnouncement {
        self.tags.announcement()
    }
}

impl From<PeerEntry<SignedAnnouncement>> for Peer {
    fn from(entry: PeerEntry<SignedAnnouncement>) -> Self {
        Self::new(entry.announcement).with_ages(Some(entry.age), entry.verified_age)
    }
}

impl fmt::Debug for Peer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Peer")
            .field("id", &self.id)
            .field("state", &self.state)
            .field("announcement", self.announcement())
            .field("gone_since", &self.gone_since)
            .finish_non_exhaustive()
    }
}

impl Deref for Peer {
    type Target = SignedAnnouncement;

    fn deref(&self) -> &SignedAnnouncement {
        self.announcement()
    }
}

#[cfg(test)]
mod tests {
    use iroh_base::{SecretKey, TransportAddr};
    use serde_json::json;

    use super::*;
    use crate::{Extensions, Network, PeerAnnouncement, Source, Tags};

    fn entry() -> PeerEntry<SignedAnnouncement> {
        let key = SecretKey::from_bytes(&[1; 32]);
        let statement = PeerAnnouncement {
            node_id: key.public(),
            name: Some("ash".to_owned()),
            blob_count: 7,
            timestamp_secs: 1,
            seq: 1,
            network_tag: Network::public().tag(),
            interval_secs: 30,
            addrs: vec![
                TransportAddr::Relay("https://relay.example/".parse().unwrap()),
                TransportAddr::Ip(([192, 0, 2, 1], 4433).into()),
            ],
            agent: "id-node/0.1.0".to_owned(),
        };
        let tags = Tags::new([("role", "db"), ("svc.web", "up"), ("svc.web.port", "80")]).unwrap();
        let announcement =
            SignedAnnouncement::sign_with(statement, Extensions::new(&tags), &key).unwrap();
        let age = Duration::from_secs(4);
        PeerEntry { announcement, age, verified_age: None, source: Source::Gossip }
    }

    fn lost(gone_for: Duration) -> Peer {
        let stated = StatedPeer { entry: entry(), state: PeerState::Lost, gone_for };
        Peer::stated(stated, UNIX_EPOCH + Duration::from_secs(100))
    }

    #[test]
    fn fields_and_methods_agree() {
        let peer = Peer::from(entry());
        assert_eq!((peer.node_id, peer.name.as_deref()), (peer.id, peer.name()));
        assert_eq!(format!("{:?}", peer.tags), r#"{"role": "db"}"#);
        assert_eq!((&*peer.tags["role"], peer.tags().len()), ("db", 3));
        assert_eq!((peer.age(), peer.gone_for()), (Some(Duration::from_secs(4)), None));
    }

    #[test]
    fn json_has_state_tags_services_and_addresses() {
        let peer = lost(Duration::from_millis(1500));
        let expected = json!({
            "node_id": peer.id.to_string(), "name": "ash", "state": "lost", "gone_secs": 1.5,
            "agent": "id-node/0.1.0", "blob_count": 7, "tags": {"role": "db"}, "has_all_tags": true,
            "services": [{"name": "web", "port": 80, "health": "unreachable"}],
            "addrs": ["192.0.2.1:4433"], "relays": ["https://relay.example/"],
        });
        assert_eq!(serde_json::to_string(&peer).unwrap(), expected.to_string());
        let present = serde_json::to_value(Peer::from(entry())).unwrap();
        assert!(present["gone_secs"].is_null() && present["services"][0]["health"] == "up");
    }

    #[test]
    fn departure_is_never_before_the_epoch() {
        let since = |secs| lost(Duration::from_secs(secs)).gone_since().unwrap();
        assert_eq!(since(40), UNIX_EPOCH + Duration::from_secs(60));
        assert_eq!([since(101), since(u64::MAX)], [UNIX_EPOCH; 2]);
    }
}
