//! The kinds of settings: the syntax of a value in a flag, in a file and in `config show`.

use std::{
    collections::BTreeSet,
    fmt::Display,
    marker::PhantomData,
    net::SocketAddr,
    path::{Path, PathBuf},
    str::FromStr,
    time::Duration,
};

use anyhow::Context;
use clap::{
    Arg, ArgAction, ArgMatches,
    builder::{PossibleValuesParser, TypedValueParser},
    value_parser,
};
use id_proto::{PeerRef, Ticket, iroh_base::PublicKey, limits::FAILURE_TIMEOUTS};
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IntoDeserializer},
};
use serde_json::Value;
use toml::{Spanned, de::DeValue};

use super::{
    items::{Item, Shape},
    log::{LogFormat, LogLevel},
};
use crate::duration;

pub(super) type TomlValue<'a> = Spanned<DeValue<'a>>;

/// An error in a TOML text.
#[derive(Debug)]
pub(super) struct InvalidValue {
    /// The byte offset, if it is more precise than the value's.
    pub(super) at: Option<usize>,
    pub(super) message: String,
}

impl InvalidValue {
    pub(super) fn new(message: impl Display) -> Self {
        Self { at: None, message: message.to_string() }
    }
}

impl From<toml::de::Error> for InvalidValue {
    fn from(error: toml::de::Error) -> Self {
        Self { at: error.span().map(|span| span.start), message: error.message().to_owned() }
    }
}

pub(super) trait Kind {
    type Value: Clone + Send + Sync + 'static;

    const SHAPE: Shape = Shape::Single;

    /// Sets how clap parses the flag.
    fn configure(arg: Arg) -> Arg {
        arg
    }

    fn from_matches(matches: &ArgMatches, id: &str) -> Option<Self::Value> {
        matches.try_get_one(id).ok()?.cloned()
    }

    fn from_toml(value: TomlValue<'_>) -> Result<Self::Value, InvalidValue>;

    /// Returns the value as `config show` prints it, which is also valid in a file.
    fn to_json(value: &Self::Value) -> Value;

    /// Returns the value as it is saved in the data directory.
    fn to_saved(value: &Self::Value) -> anyhow::Result<Value> {
        Ok(Self::to_json(value))
    }

    /// Makes a relative path start at `base`.
    fn anchor(_: &mut Self::Value, _base: &Path) {}

    /// Divides the value into its items, as they would be saved.
    fn items(value: &Self::Value) -> anyhow::Result<Vec<Item>> {
        let text = match Self::to_saved(value)? {
            Value::String(text) => text,
            other => other.to_string(),
        };
        Ok(vec![Item { name: String::new(), text }])
    }

    /// Joins at least one item into a value. Returns `None` for [`Shape::Single`].
    fn from_items(_: &[Item]) -> Option<Self::Value> {
        None
    }

    /// Returns the item that replaces `saved` when a flag changes from `previous` to `new`.
    fn merge(_previous: Option<&Item>, new: &Item, _saved: &Item) -> Item {
        new.clone()
    }

    /// Returns the text of an item for a message or a log.
    fn redact(item: &Item) -> String {
        item.text.clone()
    }
}

/// A flag whose value is optional, and `true` or `false`.
pub(super) struct Switch;

impl Kind for Switch {
    type Value = bool;

    fn configure(arg: Arg) -> Arg {
        let arg = arg.value_parser(value_parser!(bool)).value_name("BOOL");
        let arg = arg.hide_possible_values(true).num_args(0..=1).require_equals(true);
        arg.default_missing_value("true")
    }

    fn from_toml(value: TomlValue<'_>) -> Result<bool, InvalidValue> {
        deserialize(value)
    }

    fn to_json(value: &bool) -> Value {
        (*value).into()
    }
}

pub(super) struct Text;

impl Kind for Text {
    type Value = String;

    fn from_toml(value: TomlValue<'_>) -> Result<String, InvalidValue> {
        deserialize(value)
    }

    fn to_json(value: &String) -> Value {
        value.as_str().into()
    }
}

/// Text that no error and no help may quote.
pub(super) struct Secret;

impl Kind for Secret {
    type Value = String;

    fn configure(arg: Arg) -> Arg {
        arg.hide_env_values(true)
    }

    fn from_toml(value: TomlValue<'_>) -> Result<String, InvalidValue> {
        deserialize(value).map_err(|_| InvalidValue::new("expected a string"))
    }

    fn redact(_: &Item) -> String {
        "a secret".to_owned()
    }

    fn to_json(value: &String) -> Value {
        value.as_str().into()
    }
}

pub(super) struct FilePath;

impl Kind for FilePath {
    type Value = PathBuf;

    fn configure(arg: Arg) -> Arg {
        arg.value_parser(value_parser!(PathBuf))
    }

    fn from_toml(value: TomlValue<'_>) -> Result<PathBuf, InvalidValue> {
        deserialize(value)
    }

    fn to_json(value: &PathBuf) -> Value {
        value.display().to_string().into()
    }

    fn to_saved(value: &PathBuf) -> anyhow::Result<Value> {
        Ok(std::path::absolute(value)?.to_str().context("the path is not UTF-8")?.into())
    }

    fn anchor(value: &mut PathBuf, base: &Path) {
        let path = base.join(&value);
        *value = std::path::absolute(&path).unwrap_or(path);
    }
}

/// Comma-separated text, or an array in a file.
pub(super) struct List;

impl Kind for List {
    type Value = String;

    const SHAPE: Shape = Shape::List;

    fn items(value: &String) -> anyhow::Result<Vec<Item>> {
        Ok(distinct(entries(value)))
    }

    fn from_items(items: &[Item]) -> Option<String> {
        Some(items.iter().map(|it| it.text.as_str()).collect::<Vec<_>>().join(","))
    }

    fn from_toml(value: TomlValue<'_>) -> Result<String, InvalidValue> {
        items_of(value).map(|items| items.join(","))
    }

    fn to_json(value: &String) -> Value {
        value.as_str().into()
    }
}

/// A [`List`] whose flag may be repeated.
pub(super) struct Repeatable;

impl Kind for Repeatable {
    type Value = String;

    const SHAPE: Shape = Shape::List;

    fn items(value: &String) -> anyhow::Result<Vec<Item>> {
        List::items(value)
    }

    fn from_items(items: &[Item]) -> Option<String> {
        List::from_items(items)
    }

    fn configure(arg: Arg) -> Arg {
        arg.action(ArgAction::Append)
    }

    fn from_matches(matches: &ArgMatches, id: &str) -> Option<String> {
        occurrences(matches, id).map(|items| items.join(","))
    }

    fn from_toml(value: TomlValue<'_>) -> Result<String, InvalidValue> {
        List::from_toml(value)
    }

    fn to_json(value: &String) -> Value {
        value.as_str().into()
    }
}

/// A [`List`] of peers. Its tickets are shown and saved without their secrets.
pub(super) struct Peers;

impl Kind for Peers {
    type Value = String;

    const SHAPE: Shape = Shape::List;

    /// The addresses after `id@ip:port` belong to that peer.
    fn items(value: &String) -> anyhow::Result<Vec<Item>> {
        let (shown, mut peers) = (Self::to_json(value), Vec::<String>::new());
        let is_by_id = |peer: &str| {
            matches!(peer.split(',').next().unwrap_or_default().parse(), Ok(PeerRef::Addr(_)))
        };
        for entry in entries(shown.as_str().unwrap_or_default()) {
            match peers.last_mut().filter(|last| is_address(entry) && is_by_id(last)) {
                Some(last) => last.extend([",", entry]),
                None => peers.push(entry.to_owned()),
            }
        }
        Ok(distinct(peers.iter().map(String::as_str)))
    }

    /// Bare addresses come first, so that none becomes part of the peer before it.
    fn from_items(items: &[Item]) -> Option<String> {
        let mut items = items.to_vec();
        items.sort_by_key(|it| !is_address(&it.text));
        List::from_items(&items)
    }

    fn from_toml(value: TomlValue<'_>) -> Result<String, InvalidValue> {
        List::from_toml(value)
    }

    fn to_json(value: &String) -> Value {
        let without_secret = |item: &str| match item.trim().parse() {
            Ok(PeerRef::Ticket(ticket)) => Ticket { invitation: None, ..ticket }.to_string(),
            _ => item.to_owned(),
        };
        value.split(',').map(without_secret).collect::<Vec<_>>().join(",").into()
    }
}

fn is_address(entry: &str) -> bool {
    entry.parse::<SocketAddr>().is_ok()
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|it| !it.is_empty())
}

/// Returns the first entry of each name. Host names ignore case, and node ids have two encodings.
fn distinct<'a>(entries: impl Iterator<Item = &'a str>) -> Vec<Item> {
    let item = |text: &str| {
        let is_hex = text.bytes().all(|it| it.is_ascii_hexdigit());
        let id = (!is_hex).then(|| text.parse::<PublicKey>().ok()).flatten();
        let name = id.map_or_else(|| text.to_lowercase(), |id| id.to_string());
        Item { name, text: text.to_owned() }
    };
    let mut names = BTreeSet::new();
    entries.map(item).filter(|it| names.insert(it.name.clone())).collect()
}

/// A value that has the same text in a flag and in a file.
pub(super) struct Parsed<T>(PhantomData<T>);

impl<T: FromStr<Err: Display> + Display + Clone + Send + Sync + 'static> Kind for Parsed<T> {
    type Value = T;

    fn configure(arg: Arg) -> Arg {
        arg.value_parser(|text: &str| text.parse::<T>().map_err(|error| error.to_string()))
    }

    fn from_toml(value: TomlValue<'_>) -> Result<T, InvalidValue> {
        deserialize::<String>(value)?.parse().map_err(InvalidValue::new)
    }

    fn to_json(value: &T) -> Value {
        value.to_string().into()
    }
}

/// Declares a [`Parsed`] kind whose words the help lists and shells complete.
macro_rules! choice {
    ($kind:ident, $value:ty) => {
        pub(super) struct $kind;

        impl Kind for $kind {
            type Value = $value;

            fn configure(arg: Arg) -> Arg {
                let names = PossibleValuesParser::new(<$value>::NAMES);
                arg.value_parser(names.try_map(|name| name.parse::<$value>()))
            }

            fn from_toml(value: TomlValue<'_>) -> Result<$value, InvalidValue> {
                Parsed::from_toml(value)
            }

            fn to_json(value: &$value) -> Value {
                Parsed::to_json(value)
            }
        }
    };
}

choice!(Formats, LogFormat);
choice!(Levels, LogLevel);

pub(super) struct Number<T>(PhantomData<T>);

impl<T> Kind for Number<T>
where
    T: FromStr<Err: Display> + Display + DeserializeOwned + Serialize,
    T: Copy + Send + Sync + 'static,
{
    type Value = T;

    fn configure(arg: Arg) -> Arg {
        Parsed::<T>::configure(arg)
    }

    fn from_toml(value: TomlValue<'_>) -> Result<T, InvalidValue> {
        deserialize(value)
    }

    fn to_json(value: &T) -> Value {
        serde_json::json!(value)
    }
}

/// A failure timeout. A bare number means seconds.
pub(super) struct Time;

impl Time {
    pub(super) fn parse(text: &str) -> anyhow::Result<Duration> {
        duration::parse(text).filter(|it| FAILURE_TIMEOUTS.contains(it)).with_context(|| {
            format!("invalid time {text:?}: expected 1s to 10m, such as 1500ms, 30s or 2m")
        })
    }

    pub(super) fn format(time: Duration) -> String {
        humantime::format_duration(time).to_string()
    }
}

impl Kind for Time {
    type Value = String;

    fn from_toml(value: TomlValue<'_>) -> Result<String, InvalidValue> {
        text_of(value)
    }

    fn to_json(value: &String) -> Value {
        Self::parse(value).map_or_else(|_| value.clone(), Self::format).into()
    }
}

/// A time in whole seconds.
pub(super) struct Seconds;

impl Seconds {
    pub(super) fn parse<T: TryFrom<u64>>(text: &str) -> Result<T, &'static str> {
        let time = duration::parse(text).filter(|it| it.subsec_nanos() == 0);
        let time = time.ok_or("expected whole seconds, such as 90, 90s or 5m")?;
        time.as_secs().try_into().map_err(|_| "the time is too long")
    }
}

impl Kind for Seconds {
    type Value = u32;

    fn configure(arg: Arg) -> Arg {
        arg.value_parser(Self::parse::<u32>)
    }

    fn from_toml(value: TomlValue<'_>) -> Result<u32, InvalidValue> {
        deserialize(value.clone())
            .or_else(|_| Self::parse(&text_of(value)?).map_err(InvalidValue::new))
    }

    fn to_json(value: &u32) -> Value {
        (*value).into()
    }
}

/// A time of which a bare number means hours.
pub(super) struct Hours;

impl Hours {
    const HOUR: Duration = Duration::from_secs(3600);
    /// Origin: the largest bare number of hours, which is a `u16`.
    const MAX: Duration = Self::of(u16::MAX);

    const fn of(hours: u16) -> Duration {
        Self::HOUR.saturating_mul(hours as u32)
    }

    fn parse(text: &str) -> Result<Duration, &'static str> {
        let time = duration::parse_in(text, Self::HOUR).filter(|it| *it <= Self::MAX);
        time.ok_or("expected up to 65535 hours, or a time such as 90m or 3d")
    }
}

impl Kind for Hours {
    type Value = Duration;

    fn configure(arg: Arg) -> Arg {
        arg.value_parser(Self::parse)
    }

    fn from_toml(value: TomlValue<'_>) -> Result<Duration, InvalidValue> {
        let hours = deserialize(value.clone()).map(Self::of);
        hours.or_else(|_| Self::parse(&text_of(value)?).map_err(InvalidValue::new))
    }

    /// Returns whole hours as a number, the form that every reader of the setting accepts.
    fn to_json(value: &Duration) -> Value {
        match value.as_nanos().is_multiple_of(Self::HOUR.as_nanos()) {
            true => (value.as_secs() / Self::HOUR.as_secs()).into(),
            false => Time::format(*value).into(),
        }
    }
}

/// Returns the values of a repeatable flag.
pub(super) fn occurrences(matches: &ArgMatches, id: &str) -> Option<Vec<String>> {
    Some(matches.try_get_many::<String>(id).ok()??.cloned().collect())
}

/// Returns the strings of an array, or a scalar as the only item.
pub(super) fn items_of(value: TomlValue<'_>) -> Result<Vec<String>, InvalidValue> {
    match value.get_ref() {
        DeValue::Array(_) => deserialize(value),
        _ => text_of(value).map(|item| vec![item]),
    }
}

/// Returns a scalar as text, so that numbers and booleans need no quotes.
pub(super) fn text_of(value: TomlValue<'_>) -> Result<String, InvalidValue> {
    match value.get_ref() {
        DeValue::Integer(number) => Ok(number.to_string()),
        DeValue::Float(number) => Ok(number.to_string()),
        DeValue::Boolean(value) => Ok(value.to_string()),
        _ => deserialize(value),
    }
}

fn deserialize<'a, T: Deserialize<'a>>(value: TomlValue<'a>) -> Result<T, InvalidValue> {
    Ok(T::deserialize(value.into_deserializer())?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::parse;

    #[test]
    fn times_take_units_and_keep_the_unit_of_bare_numbers() {
        let shown = |key: &str, value: &str| {
            parse(&format!("{key} = {value}")).ok().map(|it| it.layer.values()[key].to_string())
        };
        for (key, value, expected) in [
            ("remember-gone", "90", Some("90")),
            ("remember-gone", "'1d'", Some("24")),
            ("remember-gone", "'90s'", Some("\"1m 30s\"")),
            ("remember-gone", "65536", None),
            ("announce-interval", "90", Some("90")),
            ("announce-interval", "'5m'", Some("300")),
            ("announce-interval", "'1500ms'", None),
        ] {
            assert_eq!(shown(key, value).as_deref(), expected, "{key} = {value}");
        }
    }

    #[test]
    fn added_address_does_not_extend_the_peer_before_it() {
        let id = id_proto::iroh_base::SecretKey::from_bytes(&[1; 32]).public();
        let peer = format!("{id}@10.0.0.1:1,10.0.0.2:1");
        let items = [&peer, "10.0.0.3:1"].map(|it| Peers::items(&it.to_owned()).unwrap()).concat();
        assert_eq!(items.len(), 2);
        assert_eq!(Peers::from_items(&items), Some(format!("10.0.0.3:1,{peer}")));
    }

    #[test]
    fn failure_timeout_takes_units_or_seconds_within_its_range() {
        let millis = |value: &str| {
            let layer = parse(&format!("failure-timeout = {value}")).unwrap().layer;
            Time::parse(&layer.failure_timeout()).ok().map(|it| it.as_millis())
        };
        let valid = ["'1500ms'", "'2m'", "'1m 30s'", "30", "1.5", "'600'"];
        assert_eq!(valid.map(millis), [1500, 120_000, 90_000, 30_000, 1500, 600_000].map(Some));
        assert_eq!(["'999ms'", "'11m'", "0", "-5", "nan", "''", "'soon'"].map(millis), [None; 7]);
    }
}
