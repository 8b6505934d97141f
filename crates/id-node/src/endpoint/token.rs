//! The token that admits endpoints to an operator's own relays.
//!
//! [`Relay`] can't gain a field without breaking its users, so it carries the token as the fragment of its URLs.
//! [`Relay::urls`], `Display` and `Debug` leave it out.

use id_proto::iroh_base::RelayUrl;
use iroh::{RelayConfig, RelayMap};

use super::Relay;

impl Relay {
    /// Returns the same relays with a bearer token, as in iroh-relay's `access.shared_token`. It is sent to
    /// [`Relay::Custom`] relays only, and must consist of the characters of RFC 6750.
    #[must_use]
    pub fn with_token(self, token: Option<&str>) -> Self {
        match (self, token) {
            (Self::Custom(urls), Some(_)) => {
                Self::Custom(urls.iter().map(|url| with_fragment(url, token)).collect())
            }
            (relay, _) => relay,
        }
    }
}

pub(super) fn with_fragment(url: &RelayUrl, fragment: Option<&str>) -> RelayUrl {
    let mut url = (**url).clone();
    url.set_fragment(fragment);
    url.into()
}

pub(super) fn relay_map(urls: &[RelayUrl]) -> RelayMap {
    let config = |url: &RelayUrl| {
        let config = RelayConfig::from(with_fragment(url, None));
        url.fragment().into_iter().fold(config, RelayConfig::with_auth_token)
    };
    urls.iter().map(config).collect()
}

#[cfg(feature = "program")]
pub(super) mod sources {
    use std::{env, path::Path};

    use anyhow::{Context, Result, ensure};

    use crate::config::read_secret;

    /// The name of the credential, and of the node's copy in its data directory.
    const FILE: &str = "relay-token";

    /// Returns the token in `ID_RELAY_TOKEN`, or else the service manager's credential.
    ///
    /// # Errors
    ///
    /// If the credential is unreadable, or the token is invalid.
    pub fn configured_token() -> Result<Option<String>> {
        let variable = env::var("ID_RELAY_TOKEN").ok().filter(|token| !token.is_empty());
        let file = env::var_os("CREDENTIALS_DIRECTORY").map(|dir| Path::new(&dir).join(FILE));
        let token = match (variable, file.filter(|file| file.exists())) {
            (Some(token), _) => token.trim().to_owned(),
            (None, Some(file)) => read_secret(&file).context("can't read the relay token")?,
            (None, None) => return Ok(None),
        };
        ensure!(
            token.chars().all(|c| c.is_ascii_alphanumeric() || "-._~+/=".contains(c)),
            "invalid relay token: expected letters, digits and -._~+/="
        );
        Ok(Some(token))
    }

    /// Returns the token that a node has saved in its data directory, if it is readable.
    pub fn saved_token(data_dir: &Path) -> Option<String> {
        read_secret(&data_dir.join(FILE)).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
