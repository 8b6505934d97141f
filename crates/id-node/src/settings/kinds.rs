//! The kinds of settings: the syntax of a value in a flag, in a file and in `config show`.

use std::{
    fmt::Display,
    marker::PhantomData,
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
use id_proto::{PeerRef, Ticket, limits::FAILURE_TIMEOUTS};
use serde::{
    Deserialize,
    de::{DeserializeOwned, IntoDeserializer},
};
use serde_json::Value;
use toml::{Spanned, de::DeValue};

use super::log::{LogFormat, LogLevel};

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
    T: FromStr<Err: Display> + Display + DeserializeOwned + Into<Value>,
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
        (*value).into()
    }
}

/// A failure timeout. A bare number means seconds.
pub(super) struct Time;

impl Time {
    pub(super) fn parse(text: &str) -> anyhow::Result<Duration> {
        let secs = text.trim().parse().ok().and_then(|it| Duration::try_from_secs_f64(it).ok());
        let timeout = secs.or_else(|| humantime::parse_duration(text).ok());
        timeout.filter(|it| FAILURE_TIMEOUTS.contains(it)).with_context(|| {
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
    use crate::settings::file::parse;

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
