//! The choice of relays, and the endpoint settings that follow from it.

use std::{fmt, str::FromStr};

use id_proto::{
    hub,
    iroh_base::{EndpointAddr, RelayUrl},
};
use iroh::{
    RelayConfig, RelayMap, RelayMode,
    endpoint::{
        Builder, PortmapperConfig,
        presets::{self, Preset},
    },
};

use super::resolver::{Fallback, system_resolver};

/// Maximum number of configured relays. Origin: one is the home relay, the others are spares.
pub const MAX_RELAYS: usize = 4;

/// The relays of an endpoint, which also decide whether it contacts third parties.
///
/// This is a preset for iroh's endpoint builder, and the text form is that of `id-node --relay`.
///
/// ```no_run
/// # use id_discovery::{Relay, iroh::Endpoint};
/// # async fn bind() -> Result<(), Box<dyn std::error::Error>> {
/// let direct = Endpoint::bind(Relay::Disabled).await?;
/// let relayed = Endpoint::bind("https://relay.example.org".parse::<Relay>()?).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Default, PartialEq, Eq)]
pub enum Relay {
    /// No third party: no relay, lookup service or port mapping, and only the system's name
    /// servers.
    #[default]
    Disabled,
    /// n0's public relays and lookup services.
    Default,
    /// These relays, without a lookup service.
    Custom(Vec<RelayUrl>),
}

impl Relay {
    /// Returns the relay URLs, including n0's for [`Relay::Default`].
    pub fn urls(&self) -> Vec<RelayUrl> {
        match self {
            Self::Disabled => Vec::new(),
            Self::Default => RelayMode::Default.relay_map().urls(),
            Self::Custom(urls) => urls.iter().map(|url| with_fragment(url, None)).collect(),
        }
    }

    /// Returns the relays that an inviter's address names, other than hubs.
    #[doc(hidden)]
    pub fn of_inviter(inviter: &EndpointAddr) -> Option<Self> {
        let is_relay =
            |url: &&RelayUrl| matches!(url.scheme(), "http" | "https") && !hub::is_hub(url);
        let urls = inviter.relay_urls().filter(is_relay).take(MAX_RELAYS);
        let (urls, n0) =
            (urls.map(|it| with_fragment(it, None)).collect::<Vec<_>>(), Self::Default.urls());
        match urls.iter().all(|url| n0.contains(url)) {
            true => (!urls.is_empty()).then_some(Self::Default),
            false => Some(Self::Custom(urls)),
        }
    }
}

/// An error parsing a [`Relay`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ParseRelayError {
    /// The value is neither a keyword nor a list of HTTP or HTTPS URLs.
    #[error("invalid relay {0:?}: expected `disabled`, `default` or an http(s) URL")]
    NotARelay(String),
    /// The list has more than [`MAX_RELAYS`] URLs.
    #[error("too many relays ({0}): expected at most {MAX_RELAYS}")]
    TooMany(usize),
}

impl FromStr for Relay {
    type Err = ParseRelayError;

    fn from_str(s: &str) -> Result<Self, Self::Err> {
        match s {
            "disabled" => return Ok(Self::Disabled),
            "default" => return Ok(Self::Default),
            _ => {}
        }
        let parse = |url: &str| {
            let has_scheme = url.starts_with("https://") || url.starts_with("http://");
            let url = url.parse().ok().filter(|_| has_scheme);
            url.ok_or_else(|| ParseRelayError::NotARelay(s.to_owned()))
        };
        let urls = s.split(',').map(parse).collect::<Result<Vec<RelayUrl>, _>>()?;
        match urls.len() {
            1..=MAX_RELAYS => Ok(Self::Custom(urls)),
            n => Err(ParseRelayError::TooMany(n)),
        }
    }
}

impl fmt::Display for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Disabled => f.write_str("disabled"),
            Self::Default => f.write_str("default"),
            Self::Custom(_) => {
                let urls: Vec<_> = self.urls().iter().map(RelayUrl::to_string).collect();
                f.write_str(&urls.join(","))
            }
        }
    }
}

impl fmt::Debug for Relay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Relay({self})")
    }
}

impl Preset for Relay {
    fn apply(self, builder: Builder) -> Builder {
        match self {
            Self::Default => presets::N0
                .apply(builder)
                .dns_resolver(system_resolver(Fallback::Public))
                .crypto_provider(id_client::crypto_provider()),
            Self::Disabled => builder
                .relay_mode(RelayMode::Disabled)
                .portmapper_config(PortmapperConfig::Disabled)
                .dns_resolver(system_resolver(Fallback::None))
                .crypto_provider(id_client::crypto_provider()),
            Self::Custom(urls) => builder
                .relay_mode(RelayMode::Custom(relay_map(&urls)))
                .dns_resolver(system_resolver(Fallback::None))
                // A TLS terminator in front of an operator's relay may accept only P-384.
                .crypto_provider(id_client::compatible_crypto_provider()),
        }
    }
}

impl Relay {
    /// Returns the same relays with a bearer token, as in iroh-relay's `access.shared_token`. It is sent to
    /// [`Relay::Custom`] relays only, and must consist of the characters of RFC 6750.
    #[must_use]
    pub fn with_token(self, token: Option<&str>) -> Self {
        // The enum cannot gain a field, so the token is the fragment of the URLs. `urls`, `Display` and
        // `Debug` omit it.
        match (self, token) {
            (Self::Custom(urls), Some(_)) => {
                Self::Custom(urls.iter().map(|url| with_fragment(url, token)).collect())
            }
            (relay, _) => relay,
        }
    }
}

fn with_fragment(url: &RelayUrl, fragment: Option<&str>) -> RelayUrl {
    let mut url = (**url).clone();
    url.set_fragment(fragment);
    url.into()
}

fn relay_map(urls: &[RelayUrl]) -> RelayMap {
    let config = |url: &RelayUrl| {
        let config = RelayConfig::from(with_fragment(url, None));
        url.fragment().into_iter().fold(config, RelayConfig::with_auth_token)
    };
    urls.iter().map(config).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relay_parses_keywords_and_urls() {
        assert_eq!("disabled".parse(), Ok(Relay::Disabled));
        assert_eq!("default".parse(), Ok(Relay::Default));
        let two: Relay = "https://a.example,https://b.example".parse().unwrap();
        assert!(matches!(&two, Relay::Custom(urls) if urls.len() == 2));
        for relay in [Relay::Disabled, Relay::Default, two] {
            assert_eq!(relay.to_string().parse(), Ok(relay));
        }
        for wrong in ["", "on", "a.example", "ftp://a.example", "https://a.example,"] {
            assert!(
                matches!(wrong.parse::<Relay>(), Err(ParseRelayError::NotARelay(_))),
                "{wrong}"
            );
        }
        let five = ["https://a.example"; 5].join(",");
        assert_eq!(five.parse::<Relay>(), Err(ParseRelayError::TooMany(5)));
    }

    #[test]
    fn inviter_passes_on_its_relays_but_no_hub() {
        let id = crate::testing::id(1);
        let hub = hub::Hub { id, addr: ([44, 1, 0, 10], 4433).into() }.url();
        let inviter = |urls: Vec<RelayUrl>| {
            let addr = EndpointAddr::new(id).with_relay_url(hub.clone());
            Relay::of_inviter(&urls.into_iter().fold(addr, EndpointAddr::with_relay_url))
        };
        let own: Relay = "https://a.example,https://b.example".parse().unwrap();
        assert_eq!(inviter(Vec::new()), None);
        assert_eq!(inviter(Relay::Default.urls()[..1].to_vec()), Some(Relay::Default));
        assert_eq!(inviter(own.urls()), Some(own));
    }

    #[test]
    fn token_reaches_the_relay_map_only() {
        let plain: Relay = "https://relay.example".parse().unwrap();
        let relay = plain.clone().with_token(Some("sesame+/="));
        assert_eq!(relay.urls(), plain.urls());
        assert!(!format!("{relay} {relay:?}").contains("sesame"));
        let Relay::Custom(urls) = relay else { panic!("{relay}") };
        let config = relay_map(&urls).get(&plain.urls()[0]).unwrap();
        assert_eq!(config.auth_token.as_deref(), Some("sesame+/="));
    }
}
