//! The subcommands `config set` and `config unset`, and their effect on a layer.
//! [`Config`](super::Config) is exhaustive and public, so it cannot gain variants.

use std::{collections::BTreeMap, fmt};

use anyhow::{Context, Result, anyhow, ensure};
use clap::{ArgMatches, FromArgMatches, Subcommand};
use id_proto::Tags;

use super::{
    SERVICE, TAG,
    saved::Saved,
    service_list::{ServiceList, name_of},
    table::{Layer, SavedBy, Setting},
    tags::TagList,
};

const SET_EXAMPLES: &str = "\
Examples:
  id-node config set tag.role=db tag.zone=eu
  id-node config set service ssh=22,check=none,allow=laptop
  id-node config set relay=default

Keys are named like the flags. A tag or a service is added to the saved ones, in place of one with
the same name. Flags, variables and the configuration file override saved settings.";

const UNSET_EXAMPLES: &str = "\
Examples:
  id-node config unset tag.role
  id-node config unset service ssh
  id-node config unset relay";

/// A change of the saved settings.
#[derive(Clone, Subcommand)]
pub enum Change {
    /// Save settings in the data directory, and have the running node apply them
    #[command(after_long_help = SET_EXAMPLES)]
    Set {
        /// Each is KEY=VALUE, or KEY followed by VALUE
        #[arg(value_name = "KEY=VALUE", required = true)]
        words: Vec<String>,
    },
    /// Remove a saved setting, tag or service
    #[command(after_long_help = UNSET_EXAMPLES)]
    Unset {
        /// Key of the setting
        key: String,
        /// Name of one tag or service; without it, all of them are removed
        item: Option<String>,
    },
}

impl Change {
    pub(super) fn of(matches: &ArgMatches) -> Option<Self> {
        Self::from_arg_matches(matches.subcommand_matches("config")?).ok()
    }

    /// Returns the changed settings, and the keys that the change names.
    ///
    /// # Errors
    ///
    /// Fails if a key cannot be saved, or a value has the wrong syntax.
    pub fn apply(&self, saved: &Saved) -> Result<(Saved, Vec<&'static str>)> {
        let (mut layer, mut keys) = (saved.document().layer.clone(), Vec::new());
        match self {
            Self::Set { words } => {
                let mut words = words.iter();
                while let Some(word) = words.next() {
                    let (key, value) = match word.split_once('=') {
                        Some((key, value)) => (key, Some(value)),
                        None => (word.as_str(), words.next().map(String::as_str)),
                    };
                    let (setting, item) = find(key)?;
                    let value = value.with_context(|| format!("expected {key}=VALUE"))?;
                    layer = set(&layer, setting, item, value).context(setting.key)?;
                    keys.extend(Some(setting.key).filter(|key| !keys.contains(key)));
                }
            }
            Self::Unset { key, item: None } if saved.document().unknown.contains(key) => {
                return Ok((saved.without_unknown(key)?, keys));
            }
            Self::Unset { key, item } => {
                let key = item.iter().fold(key.clone(), |key, item| format!("{key}.{item}"));
                let (setting, item) = find(&key)?;
                layer = unset(layer, setting, item)?;
                keys.push(setting.key);
            }
        }
        Ok((saved.with_layer(&layer)?, keys))
    }
}

/// Returns the setting that `key` names, and the tag or service after the dot.
fn find(key: &str) -> Result<(&'static Setting, Option<&str>)> {
    let (key, item) = key.split_once('.').map_or((key, None), |(key, item)| (key, Some(item)));
    let setting = Setting::named(key);
    let setting =
        setting.with_context(|| format!("unknown key {key:?}: {}", Setting::suggest(key)))?;
    ensure!(
        setting.traits.saved != SavedBy::None,
        "{key} cannot be saved: give it as a flag, as a variable or in the configuration file"
    );
    ensure!(
        item.is_none() || [TAG, SERVICE].contains(&key),
        "{key} is changed as a whole: only tags and services have names"
    );
    Ok((setting, item))
}

fn set(layer: &Layer, setting: &Setting, item: Option<&str>, value: &str) -> Result<Layer> {
    let mut new = Layer::default();
    match setting.key {
        TAG => {
            let added = item.map_or_else(|| value.parse(), |it| Tags::new([(it, value.trim())]))?;
            ensure!(!added.is_empty(), "expected KEY=VALUE, such as role=db");
            let mut tags = tags(layer)?;
            tags.extend(added.iter().map(|(key, value)| (key.to_owned(), value.to_owned())));
            new.tag = tag_list(&tags);
        }
        SERVICE => {
            let text = item.map_or_else(|| value.to_owned(), |name| format!("{name}={value}"));
            let added = ServiceList::new(vec![text]);
            ensure!(!added.specs()?.is_empty(), "expected NAME=PORT, such as ssh=22");
            let mut services = services(layer)?;
            for text in added.declarations()? {
                match services.iter_mut().find(|it| name_of(it) == name_of(&text)) {
                    Some(old) => *old = text,
                    None => services.push(text),
                }
            }
            new.service = Some(ServiceList::new(services));
        }
        key => {
            let command = clap::Command::new("").no_binary_name(true).arg(setting.flag());
            let matches = command.try_get_matches_from([format!("--{key}={value}")]);
            (setting.read_matches)(&mut new, &matches.map_err(|error| one_line(&error))?);
        }
    }
    Ok(new.or(layer))
}

fn unset(mut layer: Layer, setting: &Setting, item: Option<&str>) -> Result<Layer> {
    match (setting.key, item) {
        (_, None) => (setting.copy)(&mut layer, &Layer::default()),
        (TAG, Some(key)) => {
            let mut tags = tags(&layer)?;
            tags.remove(key);
            layer.tag = tag_list(&tags);
        }
        (_, Some(name)) => {
            let mut services = services(&layer)?;
            services.retain(|it| name_of(it) != name_of(name));
            layer.service = (!services.is_empty()).then(|| ServiceList::new(services));
        }
    }
    Ok(layer)
}

fn tags(layer: &Layer) -> Result<BTreeMap<String, String>> {
    let tags = layer.tag.as_ref().map(TagList::parse).transpose()?.unwrap_or_default();
    Ok(tags.iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect())
}

fn tag_list(tags: &BTreeMap<String, String>) -> Option<TagList> {
    let items = tags.iter().map(|(key, value)| format!("{key}={value}"));
    (!tags.is_empty()).then(|| TagList::Items(items.collect()))
}

fn services(layer: &Layer) -> Result<Vec<String>> {
    layer.service.clone().unwrap_or_default().declarations()
}

/// Returns the first paragraph of clap's error.
fn one_line(error: &clap::Error) -> anyhow::Error {
    let text = error.render().to_string();
    let lines = text.trim_start_matches("error: ").lines().take_while(|it| !it.is_empty());
    anyhow!(lines.map(str::trim).collect::<Vec<_>>().join(" "))
}

/// Omits the words, which may contain a secret.
impl fmt::Debug for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Change").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the settings in the file after these commands.
    fn after(commands: &[&str]) -> Result<Vec<String>> {
        let dir = tempfile::tempdir().unwrap();
        let mut saved = Saved::read(dir.path()).unwrap();
        for command in commands {
            let words = ["id-node", "config"].into_iter().chain(command.split(' '));
            let matches = crate::settings::Args::command_line().try_get_matches_from(words)?;
            saved = Change::of(&matches).unwrap().apply(&saved)?.0;
        }
        let lines = saved.text().unwrap_or_default().lines();
        Ok(lines.filter(|it| !it.starts_with('#')).map(str::to_owned).collect())
    }

    #[test]
    fn tags_and_services_change_by_name() {
        let commands = [
            "set tag.role=db tag zone=eu,rack=1 service ssh=22 service.web=80",
            "set tag.note=a,b=c tag.role=web service=SSH=2222",
            "unset tag.zone",
            "unset service web",
        ];
        let tags = r#"tag = { note = "a,b=c", rack = "1", role = "web" }"#;
        assert_eq!(after(&commands).unwrap(), [tags, r#"service = ["SSH=2222"]"#]);
        let emptied = [&commands[..], &["unset tag", "unset service.ssh"]].concat();
        assert_eq!(after(&emptied).unwrap(), [""; 0]);
    }

    #[test]
    fn value_and_its_switch_replace_each_other() {
        let [on, off] = ["set relay=default", "set no-relay=true"];
        assert_eq!(after(&[on, off]).unwrap(), ["no-relay = true"]);
        assert_eq!(after(&[off, on]).unwrap(), [r#"relay = "default""#]);
    }

    #[test]
    fn mistakes_name_their_cause() {
        for (command, cause) in [
            ("set tags.role=db", "did you mean `tag`?"),
            ("set topic-secret=hunter2", "cannot be saved"),
            ("set bind", "expected bind=VALUE"),
            ("set bind=nowhere", "invalid socket address"),
            ("set log-level=loud", "warn, info"),
            ("set tag role", "expected KEY=VALUE"),
            ("set service ssh", "expected NAME=PORT"),
            ("unset deny abc", "as a whole"),
        ] {
            let error = format!("{:#}", after(&[command]).unwrap_err());
            assert!(error.contains(cause) && !error.contains("hunter2"), "{command}: {error}");
        }
    }
}
