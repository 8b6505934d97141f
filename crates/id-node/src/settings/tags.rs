//! The node's tags: adds those of its HTTP listener, and detects settings misplaced below `[tag]`
//! in the configuration file, where they would be announced to every peer.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, bail};
use id_proto::{Network, TagError, Tags};
use id_render::{IP_TAG, PORT_TAG};

use super::{Options, added::Added};
use crate::text::seen;

/// Adds the tags by which `/targets` locates an HTTP listener at `addr`. A configured port tag is
/// left alone, since it describes a proxy or a port mapping.
///
/// # Errors
///
/// Fails if the port does not fit. The IP address is only a hint, and is omitted if it does not,
/// or if the tags fit into an announcement only without it.
#[doc(hidden)]
pub fn with_listener(tags: &Tags, addr: SocketAddr) -> Result<Tags, TagError> {
    if tags.get(PORT_TAG).is_some() {
        return Ok(tags.clone());
    }
    let (port, ip) = (addr.port().to_string(), addr.ip().to_string());
    let port = (PORT_TAG, port.as_str());
    let ip = (addr.ip() != Ipv4Addr::UNSPECIFIED).then_some((IP_TAG, ip.as_str()));
    let without_ip = Tags::new(tags.iter().chain([port]))?;
    let with_ip = Tags::new(ip.into_iter().chain(without_ip.iter())).ok();
    Ok(with_ip.filter(|it| it.is_inline() || !without_ip.is_inline()).unwrap_or(without_ip))
}

/// Rejects tags that would publish the secret.
pub(super) fn check_secrets(tags: &Tags, network: &Network) -> Result<()> {
    let secret = seen(&network.invitation().secret);
    for (key, value) in tags.iter() {
        if is_setting(key, "topic-secret") || network.is_private() && seen(value) == secret {
            bail!(
                "--tag.{key}: this tag would announce the secret to all peers: remove it, or move the setting above [tag]"
            );
        }
    }
    Ok(())
}

/// Returns the tag keys that are also names of settings.
pub fn named_like_settings<'a>(keys: impl IntoIterator<Item = &'a str>) -> Vec<&'a str> {
    let (options, added) = (Options::default().values(), Added::default().values());
    let settings: Vec<_> = options.keys().chain(added.keys()).collect();
    // These are common tags, and a misplaced one exposes nothing.
    let is_alike = |key: &&str| {
        !["service", "dns"].contains(key) && settings.iter().any(|setting| is_setting(key, setting))
    };
    keys.into_iter().filter(is_alike).collect()
}

fn is_setting(key: &str, setting: &str) -> bool {
    key.to_ascii_lowercase().replace('_', "-") == setting
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secret_in_any_tag_is_rejected() {
        let network = Network::derive("office", "hunter2").unwrap();
        let check = |key, value, network: &Network| {
            check_secrets(&Tags::new([(key, value)]).unwrap(), network)
        };
        for (key, value) in [("topic-secret", "x"), ("TOPIC_SECRET", "x"), ("password", "hunter2 ")]
        {
            let error = check(key, value, &network).unwrap_err().to_string();
            assert!(error.contains(key) && !error.contains("hunter2"), "{error}");
        }
        assert!(check("role", "hunter", &network).is_ok());
        assert!(check("topic-secret", "x", &Network::public()).is_err());
        let default = Network::public().invitation().secret;
        assert!(
            check("role", &default, &Network::public()).is_ok(),
            "the default secret is public"
        );
    }

    #[test]
    fn listener_tags_yield_to_configured_ones() {
        let tags = |configured: &str, addr: &str| {
            with_listener(&configured.parse().unwrap(), addr.parse().unwrap()).unwrap().to_string()
        };
        assert_eq!(tags("role=db", "0.0.0.0:80"), "http-port=80,role=db");
        assert_eq!(tags("", "[::]:80"), "http-ip=::,http-port=80");
        assert_eq!(tags("", "10.0.0.1:80"), "http-ip=10.0.0.1,http-port=80");
        assert_eq!(tags("http-ip=10.0.0.2", "10.0.0.1:80"), "http-ip=10.0.0.2,http-port=80");
        assert_eq!(tags("http-port=81", "10.0.0.1:80"), "http-port=81");
    }

    #[test]
    fn listener_address_never_hides_tags_from_earlier_releases() {
        let has_ip = |len: usize| {
            let tags = Tags::new([("a", "v".repeat(len)), ("b", "v".repeat(64))]).unwrap();
            with_listener(&tags, "10.0.0.1:80".parse().unwrap()).unwrap().get(IP_TAG).is_some()
        };
        assert_eq!([1, 64, 65].map(has_ip), [true, false, true]);
    }

    #[test]
    fn tags_named_like_settings_are_detected() {
        let keys = ["role", "deny-file", "Deny_File", "remember-gone", "denyfile", "service"];
        assert_eq!(named_like_settings(keys), ["deny-file", "Deny_File", "remember-gone"]);
    }
}
