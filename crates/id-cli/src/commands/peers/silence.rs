//! Why a listener receives no announcement.

use id_client::iroh::{Endpoint, Watcher};
use id_discovery::daemon::checkup::DhtContact;

/// The cause of an empty list.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Silence {
    NobodyOnline,
    BlockedDht,
    Offline,
    /// The DHT does not respond, and no relay is configured to compare with.
    SilentDht,
}

impl Silence {
    /// Returns the cause, once the DHT has shown it. `has_relays` says whether `endpoint` has any.
    pub(super) fn of(
        dht: Option<DhtContact>,
        endpoint: &Endpoint,
        has_relays: bool,
    ) -> Option<Self> {
        let is_online = endpoint.home_relay_status().get().iter().any(|it| it.is_connected());
        match dht? {
            DhtContact::Unknown | DhtContact::Responds => None,
            DhtContact::Empty => Some(Self::NobodyOnline),
            DhtContact::Silent if is_online => Some(Self::BlockedDht),
            DhtContact::Silent if has_relays => Some(Self::Offline),
            DhtContact::Silent => Some(Self::SilentDht),
        }
    }

    pub(super) fn cause(self) -> &'static str {
        match self {
            Self::NobodyOnline => "the DHT responds, and shows no node of this network online",
            Self::BlockedDht => "a relay responds, but the DHT does not",
            Self::Offline => "neither the DHT nor a relay responds",
            Self::SilentDht => "the DHT does not respond",
        }
    }

    pub(super) fn advice(self) -> &'static str {
        match self {
            Self::NobodyOnline => "start `id-node`, or check the --topic",
            Self::BlockedDht | Self::SilentDht => {
                "`id-cli doctor` shows what blocks the DHT; meanwhile, name a NODE or a \
                 --bootstrap peer"
            }
            Self::Offline => {
                "check this machine's internet connection; without one, start `id-node` on the \
                 local network, or name a NODE"
            }
        }
    }
}
