//! The public view of the settings. [`Options`] is exhaustive, so it never gains a field.

use std::{fmt, net::SocketAddr, path::PathBuf};

use clap::{ArgMatches, Command, FromArgMatches};
use id_discovery::AnnounceAddrs;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error as _};
use serde_json::Value;

use super::{
    log::{LogFormat, LogLevel},
    table::{Layer, SETTINGS, Setting},
};
use crate::{endpoint::Relay, http_address::Listen};

/// The options that a flag, a variable or a key of the configuration file can set.
///
/// Each field is named like its flag, which `id-node --help` describes. Later settings have no field.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case", default)]
pub struct Options {
    #[serde(serialize_with = "as_path")]
    pub data_dir: Option<PathBuf>,
    pub ephemeral: Option<bool>,
    pub name: Option<String>,
    pub topic: Option<String>,
    #[serde(deserialize_with = "unquoted")]
    pub topic_secret: Option<String>,
    #[serde(serialize_with = "as_path")]
    pub topic_secret_file: Option<PathBuf>,
    #[serde(deserialize_with = "text_or_list")]
    pub bootstrap: Option<String>,
    #[serde(deserialize_with = "text_or_list")]
    pub deny: Option<String>,
    #[serde(serialize_with = "as_path")]
    pub deny_file: Option<PathBuf>,
    #[serde(deserialize_with = "text_or_list")]
    pub allow: Option<String>,
    #[serde(serialize_with = "as_path")]
    pub allow_file: Option<PathBuf>,
    #[serde(deserialize_with = "text_or_list")]
    pub operator: Option<String>,
    #[serde(deserialize_with = "text_or_list")]
    pub allow_write: Option<String>,
    pub no_blobs: Option<bool>,
    pub no_gossip: Option<bool>,
    pub no_dht: Option<bool>,
    #[serde(deserialize_with = "text_or_list")]
    pub dht_bootstrap: Option<String>,
    pub no_mdns: Option<bool>,
    #[serde(deserialize_with = "text_or_list")]
    pub bootstrap_dns: Option<String>,
    #[serde(with = "as_text")]
    pub relay: Option<Relay>,
    pub no_relay: Option<bool>,
    pub bind: Option<SocketAddr>,
    #[serde(with = "as_text")]
    pub announce_addrs: Option<AnnounceAddrs>,
    pub announce_interval: Option<u32>,
    #[serde(with = "as_text")]
    pub http: Option<Listen>,
    #[serde(deserialize_with = "text_or_list")]
    pub http_host: Option<String>,
    #[serde(with = "as_text")]
    pub log_format: Option<LogFormat>,
    #[serde(with = "as_text")]
    pub log_level: Option<LogLevel>,
}

macro_rules! adapt {
    ($($field:ident)+) => {
        impl Layer {
            pub(super) fn options(&self) -> Options {
                Options { $($field: self.$field.clone(),)+ }
            }

            /// Replaces the values that have a field in `options`, set or not.
            pub(super) fn with_options(&self, options: &Options) -> Self {
                Self { $($field: options.$field.clone(),)+ ..self.clone() }
            }
        }

        impl Setting {
            /// Returns whether [`Options`] has a field for this setting.
            pub(super) fn is_option(&self) -> bool {
                [$(stringify!($field)),+].contains(&self.id)
            }
        }
    };
}

adapt!(
    data_dir ephemeral name topic topic_secret topic_secret_file bootstrap deny deny_file allow allow_file
    operator allow_write no_blobs no_gossip no_dht dht_bootstrap no_mdns bootstrap_dns relay
    no_relay bind announce_addrs announce_interval http http_host log_format log_level
);

impl Options {
    /// Returns each option by key (the name of its flag), with `null` for unset ones.
    pub fn values(&self) -> serde_json::Map<String, Value> {
        match serde_json::to_value(self) {
            Ok(Value::Object(values)) => values,
            other => unreachable!("options are an object: {other:?}"),
        }
    }

    /// Merges two layers; `self` takes precedence.
    pub fn or(self, other: Self) -> Self {
        self.layer().or(&other.layer()).options()
    }

    pub(super) fn layer(&self) -> Layer {
        Layer::default().with_options(self)
    }
}

impl clap::Args for Options {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().filter(|it| it.is_option()).map(Setting::arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Options {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Layer::of(matches).options())
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let (mut layer, new) = (self.layer(), Layer::of(matches));
        new.settings().for_each(|it| (it.copy)(&mut layer, &new));
        *self = layer.options();
        Ok(())
    }
}

/// Omits secrets.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Options")
            .field("name", &self.name)
            .field("topic", &self.topic)
            .finish_non_exhaustive()
    }
}

/// Serializes a path, lossily if it is not UTF-8.
fn as_path<S: Serializer>(path: &Option<PathBuf>, to: S) -> Result<S::Ok, S::Error> {
    as_text::serialize(&path.as_ref().map(|path| path.display()), to)
}

/// Serde adapter that gives a value the same syntax in a file as in a flag.
mod as_text {
    use std::{fmt::Display, str::FromStr};

    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub(super) fn serialize<T: Display, S: Serializer>(
        value: &Option<T>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        value.as_ref().map(T::to_string).serialize(to)
    }

    pub(super) fn deserialize<'de, D, T>(from: D) -> Result<Option<T>, D::Error>
    where
        D: Deserializer<'de>,
        T: FromStr<Err: Display>,
    {
        String::deserialize(from)?.parse().map(Some).map_err(D::Error::custom)
    }
}

/// Deserializes a secret. serde's own errors would quote the value.
fn unquoted<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    let text = String::deserialize(from);
    text.map(Some).map_err(|_| D::Error::custom("expected a string"))
}

/// Deserializes a comma-separated string or an array of strings.
fn text_or_list<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum TextOrList {
        Text(String),
        List(Vec<String>),
    }
    Ok(Some(match TextOrList::deserialize(from)? {
        TextOrList::Text(text) => text,
        TextOrList::List(list) => list.join(","),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layer_overrides_only_its_own_options() {
        let dht = |bootstrap: Option<&str>, no_dht| Options {
            dht_bootstrap: bootstrap.map(str::to_owned),
            no_dht,
            ..Options::default()
        };
        for (above, below, expected) in [
            (dht(None, Some(false)), dht(Some("a:1"), None), dht(Some("a:1"), Some(false))),
            (dht(None, Some(false)), dht(None, Some(true)), dht(None, Some(false))),
            (dht(None, Some(true)), dht(Some("a:1"), None), dht(None, Some(true))),
            (dht(Some("b:2"), None), dht(Some("a:1"), Some(true)), dht(Some("b:2"), None)),
            (dht(None, None), dht(Some("a:1"), None), dht(Some("a:1"), None)),
        ] {
            assert_eq!(above.or(below).values(), expected.values());
        }
        let relay = |relay, no_relay| Options { relay, no_relay, ..Options::default() };
        let own = relay(None, Some(false)).or(relay(Some(Relay::Disabled), None));
        assert_eq!((own.relay, own.no_relay), (Some(Relay::Disabled), Some(false)));
    }
}
