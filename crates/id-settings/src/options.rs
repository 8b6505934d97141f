//! Operations on all settings of the table: their flags, and the merging of two layers.

use std::{ffi::OsString, fmt, path::Path};

use clap::{Arg, ArgMatches, Command, FromArgMatches};
use id_discovery::id_client::local::variables;
use serde_json::Value;

use super::{
    file,
    table::{Options, SETTINGS, Setting},
};

/// Option values by key, with `null` for unset ones.
pub type Values = serde_json::Map<String, Value>;

/// The least similarity of a key that is suggested for another. Origin: clap's, plus a margin that
/// keeps unrelated short keys apart.
const MIN_SIMILARITY: f64 = 0.75;

impl Setting {
    pub(super) fn named(key: &str) -> Option<&'static Self> {
        SETTINGS.iter().find(|it| it.key == key || it.name() == key)
    }

    /// Returns the name that help and manual use.
    pub(super) fn name(&self) -> &'static str {
        self.traits.renamed.unwrap_or(self.key)
    }

    /// Returns the advice for a key that does not exist.
    pub(super) fn suggest(key: &str) -> String {
        let key = key.to_ascii_lowercase().replace('_', "-");
        let scores = SETTINGS.iter().map(|it| (strsim::jaro(&key, it.name()), it.name()));
        match scores.max_by(|a, b| a.0.total_cmp(&b.0)) {
            Some((score, nearest)) if score >= MIN_SIMILARITY => {
                format!("did you mean `{nearest}`?")
            }
            _ => "keys are named like the flags in `id-node --help`".to_owned(),
        }
    }

    /// Returns the variable. That of a former name counts only if no other is set.
    pub(super) fn variable(&self) -> String {
        if self.key == "data-dir" {
            return variables::of_node().to_owned();
        }
        let [(new, new_value), (old, old_value)] = self.variables();
        if old_value.is_some() && new_value.is_none() { old } else { new }
    }

    /// Returns a warning if the variable of the former name has another value than the one in force.
    pub(super) fn hidden_variable(&self) -> Option<String> {
        let [(new, new_value), (old, old_value)] = self.variables();
        let hidden = old_value.filter(|old| new_value.is_some_and(|new| new != *old))?;
        Some(format!("{new} hides {} of {old}", hidden.display()))
    }

    /// Returns the variables of the current and the former name, with their values.
    fn variables(&self) -> [(String, Option<OsString>); 2] {
        [self.name(), self.key].map(|name| {
            let variable = format!("ID_NODE_{}", name.to_uppercase().replace('-', "_"));
            let value = std::env::var_os(&variable).filter(|it| !it.is_empty());
            (variable, value)
        })
    }

    /// Returns the flag, without its variable.
    pub(super) fn flag(&self) -> Arg {
        let arg =
            Arg::new(self.id).long(self.name()).aliases(self.traits.renamed.map(|_| self.key));
        (self.configure)(self.traits.value_name.into_iter().fold(arg, Arg::value_name))
    }

    /// Returns the flag with its variable and its help.
    pub(super) fn arg(&self) -> Arg {
        let mut lines: Vec<_> = self.help.iter().map(|line| line.trim().to_owned()).collect();
        match (self.to_json)(&Options::defaults()) {
            Value::Null => {}
            Value::String(default) => lines[0] += &format!(" [default: {default}]"),
            default => lines[0] += &format!(" [default: {default}]"),
        }
        let long_help = (lines.len() > 1).then(|| lines.join("\n\n"));
        let arg = self.flag().env(self.variable()).help(lines.swap_remove(0));
        let arg = long_help.into_iter().fold(arg, Arg::long_help);
        self.traits.heading.into_iter().fold(arg, Arg::help_heading)
    }

    /// Returns the other one of a value and the switch that disables it.
    pub(super) fn opposite(&self) -> Option<&'static Self> {
        let value = || SETTINGS.iter().find(|it| it.traits.disabled_by == Some(self.key));
        self.traits.disabled_by.and_then(Self::named).or_else(value)
    }
}

impl Options {
    pub(super) fn of(matches: &ArgMatches) -> Self {
        let mut layer = Self::default();
        SETTINGS.iter().for_each(|it| (it.read_matches)(&mut layer, matches));
        layer
    }

    /// Reverses [`Self::values`]. Skips the keys and values that this release does not know.
    pub(super) fn of_values(values: &Values) -> Self {
        let read = |(key, value)| {
            file::parse(&format!("{key} = {}", toml::Value::try_from(value).ok()?)).ok()
        };
        let mut layer = Self::default();
        for one in values.iter().filter_map(read).map(|it| it.layer) {
            one.settings().for_each(|it| (it.copy)(&mut layer, &one));
        }
        layer
    }

    /// Returns the settings that this layer sets.
    pub(super) fn settings(&self) -> impl Iterator<Item = &'static Setting> {
        SETTINGS.iter().filter(|it| (it.is_set)(self))
    }

    /// Returns each option by key, with `null` for unset ones.
    pub fn values(&self) -> Values {
        SETTINGS.iter().map(|it| (it.key.to_owned(), (it.to_json)(self))).collect()
    }

    /// Returns the values of the settings that `keeps` selects.
    pub(super) fn only(&self, keeps: impl Fn(&Setting) -> bool) -> Self {
        let mut layer = Self::default();
        SETTINGS.iter().filter(|it| keeps(it)).for_each(|it| (it.copy)(&mut layer, self));
        layer
    }

    /// Makes relative paths start at `base`, and absolute.
    pub(super) fn anchored(mut self, base: &Path) -> Self {
        SETTINGS.iter().for_each(|it| (it.anchor)(&mut self, base));
        self
    }

    /// Merges two layers; `self` takes precedence.
    pub(super) fn or(&self, below: &Self) -> Self {
        let mut merged = self.clone();
        let inherited = below.settings().filter(|it| !self.overrides(it));
        inherited.for_each(|it| (it.copy)(&mut merged, below));
        merged
    }

    /// Returns whether this layer hides a lower layer's `setting`.
    ///
    /// A value hides the switch that disables it, and a switch that is on hides the value. A switch
    /// that is off hides only a lower switch. A secret and its file hide each other.
    pub(super) fn overrides(&self, setting: &Setting) -> bool {
        let is_on = |it: &Setting| (it.is_set)(self) && (it.to_json)(self) != false;
        let has_secret = self.topic_secret.is_some() || self.topic_secret_file.is_some();
        (setting.is_set)(self)
            || setting.opposite().is_some_and(is_on)
            || (has_secret && setting.key.starts_with("topic-secret"))
    }
}

/// The flags that `id-cli doctor` takes. [`Args::command_line`](super::Args::command_line) adds the
/// others.
impl clap::Args for Options {
    fn augment_args(command: Command) -> Command {
        command.args(SETTINGS.iter().filter(|it| it.traits.is_diagnosed).map(Setting::arg))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl FromArgMatches for Options {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self::of(matches).only(|it| it.traits.is_diagnosed))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let new = Self::from_arg_matches(matches)?;
        new.settings().for_each(|it| (it.copy)(self, &new));
        Ok(())
    }
}

/// Shows only the keys, because a value may be a secret.
impl fmt::Debug for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.settings().map(|it| it.key)).finish()
    }
}

#[cfg(test)]
mod tests {
    use id_discovery::Relay;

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
            assert_eq!(above.or(&below).values(), expected.values());
        }
        let relay = |relay, no_relay| Options { relay, no_relay, ..Options::default() };
        let own = relay(None, Some(false)).or(&relay(Some(Relay::Disabled), None));
        assert_eq!((own.relay, own.no_relay), (Some(Relay::Disabled), Some(false)));
    }

    #[test]
    fn misspelt_key_gets_the_nearest() {
        for (typed, meant) in [
            ("tags", "tag"),
            ("services", "service"),
            ("no_mdns", "no-mdns"),
            ("nmae", "name"),
            ("Advertize", "advertise"),
        ] {
            assert_eq!(Setting::suggest(typed), format!("did you mean `{meant}`?"));
        }
        assert!(Setting::suggest("colour").contains("--help"));
    }
}
