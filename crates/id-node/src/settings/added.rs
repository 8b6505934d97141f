//! Newer options. [`Options`](super::Options) is exhaustive and public, so it cannot gain fields.

use std::{
    net::{SocketAddr, SocketAddrV4},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Context;
use clap::{ArgAction, FromArgMatches};
use id_proto::{
    TagError, Tags,
    limits::{DEFAULT_FAILURE_TIMEOUT, FAILURE_TIMEOUTS},
};
use serde::{Deserialize, de::IntoDeserializer};
use serde_json::{Map, Value};
use toml::{Spanned, de::DeValue};

/// The key of `--tag`.
pub const TAG: &str = "tag";
const DHT_SERVER: &str = "dht-server";
/// The key of `--remember-gone`.
pub const REMEMBER_GONE: &str = "remember-gone";
/// The key of `--accept-secret-file`.
pub const ACCEPT_SECRET_FILE: &str = "accept-secret-file";
/// The key of `--secret-operator`.
pub const SECRET_OPERATOR: &str = "secret-operator";
/// The key of `--failure-timeout`.
pub const FAILURE_TIMEOUT: &str = "failure-timeout";
const ADVERTISE: &str = "advertise";
/// The key of `--service`.
pub const SERVICE: &str = "service";
/// The key of `--service-user`.
pub const SERVICE_USER: &str = "service-user";
const DNS: &str = "dns";

// No doc comment: clap would use it as the program's description.
#[derive(Debug, Clone, Default, clap::Args)]
pub(crate) struct Added {
    /// Tag shown to peers, such as role=db; repeatable
    ///
    /// `id-cli peers --tag` filters by it.
    #[arg(long, value_name = "KEY=VALUE", env = "ID_NODE_TAG", action = ArgAction::Append)]
    tag: Vec<String>,
    /// Tags from a TOML array or table, one per item. Their values may contain `,` and `=`.
    #[arg(skip)]
    tag_items: Vec<String>,
    /// Also run a DHT server node at this address [default: off]
    #[arg(help_heading = "Discovery", long, value_name = "IP:PORT", env = "ID_NODE_DHT_SERVER")]
    dht_server: Option<SocketAddrV4>,
    /// Time after which an unresponsive node is reported lost, 1s to 10m [default: 5s]
    ///
    /// Two nodes treat each other by the longer of their values. Packet loss, delays and
    /// simultaneous failures extend the wait.
    #[arg(help_heading = "Monitoring", long, value_name = "TIME", env = "ID_NODE_FAILURE_TIMEOUT")]
    failure_timeout: Option<String>,
    /// Hours for which gone peers stay listed; 0 forgets them at once [default: 72]
    #[arg(help_heading = "Monitoring", long, value_name = "HOURS", env = "ID_NODE_REMEMBER_GONE")]
    remember_gone: Option<u16>,
    /// Also accept the topic secret in this file, during a secret rotation
    #[arg(help_heading = "Network", long, value_name = "FILE", env = "ID_NODE_ACCEPT_SECRET_FILE")]
    accept_secret_file: Option<PathBuf>,
    /// Let these node ids rotate the topic secret (id-cli secret)
    #[arg(
        help_heading = "Access control",
        long,
        value_name = "NODE,…",
        env = "ID_NODE_SECRET_OPERATOR"
    )]
    secret_operator: Option<String>,
    /// Addresses at which peers reach this node; announced first
    ///
    /// For a published container port or a cloud's public IP. The port defaults to the bound one.
    #[arg(help_heading = "Connections", long, value_name = "HOST[:PORT],…", env = "ID_NODE_ADVERTISE", action = ArgAction::Append)]
    advertise: Vec<String>,
    /// Offer a local TCP port to members, such as web=8080,check=/healthz; repeatable
    ///
    /// Options: check=tcp|none|/PATH (default tcp), interval=TIME (5s), allow=MEMBER|@INVITATION
    /// (repeatable; all members), forward=false (only list it). Needs a private network.
    #[arg(help_heading = "Services", long, value_name = "NAME=PORT", env = "ID_NODE_SERVICE", hide_env_values = true, action = ArgAction::Append)]
    pub(super) service: Vec<String>,
    /// Let local users with these keys connect to services as this member (id-cli --key)
    #[arg(help_heading = "Services", long, value_name = "ID,…", env = "ID_NODE_SERVICE_USER")]
    pub(super) service_user: Option<String>,
    /// Serve DNS for members and services at this address, such as 127.0.0.1:8600 [default: off]
    #[arg(help_heading = "Services", long, value_name = "IP:PORT", env = "ID_NODE_DNS")]
    pub(super) dns: Option<SocketAddr>,
}

impl Added {
    pub(super) fn of(matches: &clap::ArgMatches) -> Self {
        Self::from_arg_matches(matches).unwrap_or_default()
    }

    /// Merges two layers; `self` takes precedence.
    pub(super) fn or(self, other: Self) -> Self {
        let is_set = !self.tag.is_empty() || !self.tag_items.is_empty();
        let (tag, tag_items) =
            if is_set { (self.tag, self.tag_items) } else { (other.tag, other.tag_items) };
        Self {
            tag,
            tag_items,
            dht_server: self.dht_server.or(other.dht_server),
            failure_timeout: self.failure_timeout.or(other.failure_timeout),
            remember_gone: self.remember_gone.or(other.remember_gone),
            accept_secret_file: self.accept_secret_file.or(other.accept_secret_file),
            secret_operator: self.secret_operator.or(other.secret_operator),
            advertise: if self.advertise.is_empty() { other.advertise } else { self.advertise },
            service: if self.service.is_empty() { other.service } else { self.service },
            service_user: self.service_user.or(other.service_user),
            dns: self.dns.or(other.dns),
        }
    }

    /// Returns each option by key, with `null` for unset ones.
    pub(super) fn values(&self) -> Map<String, Value> {
        let tag = match (self.tag_items.is_empty(), self.tag.is_empty()) {
            (false, _) => self.tag_items.clone().into(),
            (true, false) => self.tag.join(",").into(),
            (true, true) => Value::Null,
        };
        let dht_server = self.dht_server.map(|addr| addr.to_string()).into();
        let file = self.accept_secret_file.as_ref().map(|file| file.display().to_string());
        let all = [
            (TAG, tag),
            (DHT_SERVER, dht_server),
            (FAILURE_TIMEOUT, self.failure_timeout.clone().into()),
            (REMEMBER_GONE, self.remember_gone.into()),
            (ACCEPT_SECRET_FILE, file.into()),
            (SECRET_OPERATOR, self.secret_operator.clone().into()),
            (ADVERTISE, self.advertise().into()),
            (SERVICE, (!self.service.is_empty()).then(|| self.service.join("; ")).into()),
            (SERVICE_USER, self.service_user.clone().into()),
            (DNS, self.dns.map(|addr| addr.to_string()).into()),
        ];
        all.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
    }

    pub(super) fn tags(&self) -> Result<Tags, TagError> {
        if self.tag_items.is_empty() {
            return self.tag.join(",").parse();
        }
        let pairs: Option<Vec<_>> = self.tag_items.iter().map(|item| pair(item)).collect();
        pairs.map_or_else(|| self.tag_items.join(",").parse(), Tags::new)
    }

    /// Returns the advertised addresses, comma-separated.
    pub(super) fn advertise(&self) -> Option<String> {
        (!self.advertise.is_empty()).then(|| self.advertise.join(","))
    }

    pub(super) fn dht_server(&self) -> Option<SocketAddrV4> {
        self.dht_server
    }

    pub(super) fn accept_secret_file(&self) -> Option<&Path> {
        self.accept_secret_file.as_deref()
    }

    pub(super) fn secret_operator(&self) -> Option<&str> {
        self.secret_operator.as_deref()
    }

    /// Parses the failure timeout. A bare number means seconds.
    pub(super) fn failure_timeout(&self) -> anyhow::Result<Duration> {
        let Some(text) = &self.failure_timeout else { return Ok(DEFAULT_FAILURE_TIMEOUT) };
        let secs = text.trim().parse().ok().and_then(|it| Duration::try_from_secs_f64(it).ok());
        let timeout = secs.or_else(|| humantime::parse_duration(text).ok());
        timeout.filter(|it| FAILURE_TIMEOUTS.contains(it)).with_context(|| {
            format!("invalid time {text:?}: expected 1s to 10m, such as 1500ms, 30s or 2m")
        })
    }

    /// Returns how long gone peers are remembered.
    pub(super) fn remember_gone(&self) -> Duration {
        const HOUR: Duration = Duration::from_secs(3600);
        HOUR * self.remember_gone.unwrap_or(72).into()
    }

    /// Removes these options from a configuration file's table and parses them.
    pub(crate) fn take_from(table: &mut toml::de::DeTable<'_>) -> Result<Self, toml::de::Error> {
        let (tag, tag_items) = table.remove(TAG).map_or(Ok(Default::default()), tags_of)?;
        let dht_server = table
            .remove(DHT_SERVER)
            .map(|value| SocketAddrV4::deserialize(value.into_deserializer()))
            .transpose()?;
        let remember_gone = table.remove(REMEMBER_GONE);
        let remember_gone =
            remember_gone.map(|value| u16::deserialize(value.into_deserializer())).transpose()?;
        let failure_timeout = table.remove(FAILURE_TIMEOUT).map(text_of).transpose()?;
        let accept_secret_file = table.remove(ACCEPT_SECRET_FILE).map(text_of).transpose()?;
        let secret_operator = table.remove(SECRET_OPERATOR).map(list_of).transpose()?;
        let advertise = table.remove(ADVERTISE).map(list_of).transpose()?;
        Ok(Self {
            tag,
            tag_items,
            dht_server,
            failure_timeout,
            remember_gone,
            accept_secret_file: accept_secret_file.map(PathBuf::from),
            secret_operator,
            advertise: advertise.into_iter().collect(),
            service: table.remove(SERVICE).map(items_of).transpose()?.unwrap_or_default(),
            service_user: table.remove(SERVICE_USER).map(list_of).transpose()?,
            dns: table
                .remove(DNS)
                .map(|it| SocketAddr::deserialize(it.into_deserializer()))
                .transpose()?,
        })
    }
}

/// Parses tags given as a comma-separated string (first result) or as an array or table (second
/// result). An error has the span of the invalid tag.
fn tags_of(value: Spanned<DeValue<'_>>) -> Result<(Vec<String>, Vec<String>), toml::de::Error> {
    if !matches!(value.get_ref(), DeValue::Array(_) | DeValue::Table(_)) {
        return Ok((vec![text_of(value)?], Vec::new()));
    }
    let items = match value.into_inner() {
        DeValue::Array(tags) => tags.into_iter().map(text_of).collect(),
        DeValue::Table(tags) => {
            let item = |(key, value): (Spanned<_>, _)| {
                Ok(format!("{}={}", key.get_ref(), text_of(value)?))
            };
            tags.into_iter().map(item).collect()
        }
        _ => Ok(Vec::new()),
    };
    Ok((Vec::new(), items?))
}

/// Returns a string or an array of strings as comma-separated text.
fn list_of(value: Spanned<DeValue<'_>>) -> Result<String, toml::de::Error> {
    items_of(value).map(|items| items.join(","))
}

fn items_of(value: Spanned<DeValue<'_>>) -> Result<Vec<String>, toml::de::Error> {
    match value.get_ref() {
        DeValue::Array(_) => Vec::deserialize(value.into_deserializer()),
        _ => text_of(value).map(|item| vec![item]),
    }
}

/// Returns a scalar as text, so that numbers and booleans need no quotes.
fn text_of(value: Spanned<DeValue<'_>>) -> Result<String, toml::de::Error> {
    match value.get_ref() {
        DeValue::Integer(number) => Ok(number.to_string()),
        DeValue::Float(number) => Ok(number.to_string()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        _ => String::deserialize(value.into_deserializer()),
    }
}

fn pair(item: &str) -> Option<(&str, &str)> {
    item.split_once('=').map(|(key, value)| (key.trim(), value.trim()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_items_may_contain_separators() {
        let tags = |toml: &str| {
            let mut table = toml::de::DeTable::parse(toml).unwrap().into_inner();
            let added = Added::take_from(&mut table).unwrap();
            // Round trip through the form that `config show` prints and `settings.json` stores.
            let shown = added.values()[TAG].clone();
            let mut table = toml::Table::new();
            table.insert(TAG.to_owned(), toml::Value::try_from(shown).unwrap());
            let again = toml::to_string(&table).unwrap();
            let mut again = toml::de::DeTable::parse(&again).unwrap().into_inner();
            assert_eq!(Added::take_from(&mut again).unwrap().tags(), added.tags());
            added.tags().unwrap().to_string()
        };
        let one = Tags::new([("note", "a,b=c")]).unwrap().to_string();
        assert_eq!(tags("tag = { note = \"a,b=c\" }"), one);
        assert_eq!(tags("tag = [\"note=a,b=c\"]"), one);
        assert_eq!(
            tags("tag = \"note=a,b=c\""),
            Tags::new([("b", "c"), ("note", "a")]).unwrap().to_string()
        );
    }

    #[test]
    fn failure_timeout_takes_units_or_seconds_within_its_range() {
        let millis = |value: &str| {
            let toml = format!("failure-timeout = {value}");
            let mut table = toml::de::DeTable::parse(&toml).unwrap().into_inner();
            Added::take_from(&mut table).unwrap().failure_timeout().ok().map(|it| it.as_millis())
        };
        let valid = ["'1500ms'", "'2m'", "'1m 30s'", "30", "1.5", "'600'"];
        assert_eq!(valid.map(millis), [1500, 120_000, 90_000, 30_000, 1500, 600_000].map(Some));
        assert_eq!(["'999ms'", "'11m'", "0", "-5", "nan", "''", "'soon'"].map(millis), [None; 7]);
    }

    #[test]
    fn tag_values_must_be_scalars() {
        let of = |toml: &str| {
            let mut table = toml::de::DeTable::parse(toml).unwrap().into_inner();
            Added::take_from(&mut table)
        };
        let tags = of("[tag]\nport = 5432\nversion = 1.10\nspare = false").unwrap().tags();
        assert_eq!(tags.unwrap().to_string(), "port=5432,spare=false,version=1.10");
        let text = "[tag]\nrole = \"db\"\nport = [5432]";
        let at = of(text).unwrap_err().span().unwrap().start;
        assert_eq!(&text[at..], "[5432]");
    }
}
