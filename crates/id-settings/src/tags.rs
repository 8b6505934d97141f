//! The node's tags: parses them, adds those of its HTTP listener, and detects settings misplaced
//! below `[tag]` in the configuration file, where they would be announced to every peer.

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, bail};
use clap::{Arg, ArgMatches};
use id_discovery::daemon::text::seen;
use id_proto::{Network, TagError, Tags, tag_list};
use id_render::{IP_TAG, PORT_TAG};
use serde_json::Value;
use toml::de::DeValue;

use super::{
    items::{Item, Shape},
    kinds::{InvalidValue, Kind, Repeatable, TomlValue, occurrences, text_of},
    table::SETTINGS,
};

/// The value of the setting `tag`.
#[derive(Clone)]
pub(super) enum TagList {
    /// Comma-separated tags, with the escapes of [`tag_list`].
    Text(String),
    /// One tag per item. Their values may contain `,` and `=`.
    Items(Vec<String>),
}

impl TagList {
    pub(super) fn parse(&self) -> Result<Tags, TagError> {
        fn pair(item: &str) -> Option<(&str, &str)> {
            item.split_once('=').map(|(key, value)| (key.trim(), value.trim()))
        }
        match self {
            Self::Text(text) => text.parse(),
            Self::Items(items) => {
                let pairs: Option<Vec<_>> = items.iter().map(|item| pair(item)).collect();
                pairs.map_or_else(|| items.join(",").parse(), Tags::new)
            }
        }
    }

    /// Returns the tags that a later one with the same key replaces.
    pub(super) fn replaced(&self) -> Vec<Item> {
        let (Ok(tags), mut replaced) = (self.parse(), Vec::new()) else { return Vec::new() };
        let written: Vec<_> = match self {
            Self::Text(text) => tag_list::split(text).map(tag_list::unescape).collect(),
            Self::Items(items) => items.clone(),
        };
        let pairs: Vec<_> = written.iter().filter_map(|it| it.split_once('=')).collect();
        for (at, (key, value)) in pairs.iter().map(|(k, v)| (k.trim(), v.trim())).enumerate() {
            let is_repeated = pairs[at + 1..].iter().any(|(later, _)| later.trim() == key);
            if is_repeated && tags.get(key) != Some(value) {
                replaced.push(item((key, value)));
            }
        }
        replaced
    }
}

fn item((key, value): (&str, &str)) -> Item {
    Item { name: key.to_owned(), text: format!("{key}={value}") }
}

impl Kind for TagList {
    type Value = Self;

    const SHAPE: Shape = Shape::Map;

    fn items(value: &Self) -> Result<Vec<Item>> {
        Ok(value.parse()?.iter().map(item).collect())
    }

    fn from_items(items: &[Item]) -> Option<Self> {
        Some(Self::Items(items.iter().map(|it| it.text.clone()).collect()))
    }

    fn redact(item: &Item) -> String {
        match is_setting(&item.name, "topic-secret") {
            true => format!("{}=…", item.name),
            false => item.text.clone(),
        }
    }

    fn configure(arg: Arg) -> Arg {
        Repeatable::configure(arg)
    }

    fn from_matches(matches: &ArgMatches, id: &str) -> Option<Self> {
        occurrences(matches, id).map(|lists| Self::Text(tag_list::concat(&lists)))
    }

    fn from_toml(value: TomlValue<'_>) -> Result<Self, InvalidValue> {
        let span = value.span();
        let items: Result<_, _> = match value.into_inner() {
            DeValue::Array(tags) => tags.into_iter().map(text_of).collect(),
            DeValue::Table(tags) => {
                let pairs = tags.into_iter().map(|(key, value)| (key.into_inner(), text_of(value)));
                pairs.map(|(key, value)| Ok(format!("{key}={}", value?))).collect()
            }
            scalar => return text_of(TomlValue::new(span, scalar)).map(Self::Text),
        };
        items.map(Self::Items)
    }

    fn to_json(value: &Self) -> Value {
        match value {
            Self::Text(text) => text.as_str().into(),
            Self::Items(items) if items.is_empty() => Value::Null,
            Self::Items(items) => items.clone().into(),
        }
    }

    fn to_saved(value: &Self) -> Result<Value> {
        Ok(value.parse()?.iter().collect())
    }
}

/// Adds the tags by which `/targets` locates an HTTP listener at `addr`. A configured port tag is
/// left alone, since it describes a proxy or a port mapping.
///
/// # Errors
///
/// Fails if the port does not fit. The IP address is only a hint, and is omitted if it does not,
/// or if the tags fit into an announcement only without it.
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
    // These are common tags, and a misplaced one exposes nothing.
    let is_alike = |key: &&str| {
        !["service", "dns"].contains(key) && SETTINGS.iter().any(|it| is_setting(key, it.key))
    };
    keys.into_iter().filter(is_alike).collect()
}

fn is_setting(key: &str, setting: &str) -> bool {
    key.to_ascii_lowercase().replace('_', "-") == setting
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file;

    fn tags_in(toml: &str) -> TagList {
        file::parse(toml).unwrap().layer.tag.unwrap()
    }

    #[test]
    fn tag_items_may_contain_separators() {
        let tags = |toml: &str| {
            // Round trip through the form that `config show` prints and `settings.json` stores.
            let list = tags_in(toml);
            assert_eq!(
                tags_in(&format!("tag = {}", TagList::to_json(&list))).parse(),
                list.parse()
            );
            list.parse()
        };
        let one = Tags::new([("note", "a,b=c")]);
        assert_eq!(tags("tag = { note = \"a,b=c\" }"), one);
        assert_eq!(tags("tag = [\"note=a,b=c\"]"), one);
        assert_eq!(tags(r"tag = 'note=a\,b=c'"), one);
        assert_eq!(tags(r"tag = ['note=a\,b']"), Tags::new([("note", r"a\,b")]));
        assert_eq!(tags_in(r"tag = 'b=a\,b=c'").replaced(), []);
        assert_eq!(tags("tag = \"note=a,b=c\""), Tags::new([("b", "c"), ("note", "a")]));
    }

    #[test]
    fn tag_values_may_be_any_scalar() {
        let tags = tags_in("[tag]\nport = 5432\nversion = 1.10\nspare = false").parse();
        assert_eq!(tags.unwrap().to_string(), "port=5432,spare=false,version=1.10");
    }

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
