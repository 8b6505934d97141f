//! The subcommands `config set` and `config unset`, and their effect on a layer.

use std::fmt;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::{ArgMatches, FromArgMatches, Subcommand};

use super::{
    SERVICE, TAG,
    items::{Item, Shape},
    options::Values,
    saved::Saved,
    service_list::{ServiceList, name_of},
    table::{Options, SavedBy, Setting},
    tags::TagList,
};

const SET_EXAMPLES: &str = "\
Examples:
  id-node config set tag.role=db tag.zone=eu
  id-node config set service ssh=22,check=none,allow=laptop
  id-node config set relay=default
  id-node config set bootstrap+=seed.example.org:4433

Keys are named like the flags. A tag or a service is added to the saved ones, in place of one with
the same name. A service keeps its allow= and forward=, unless you give them anew. KEY+=VALUE adds
to a list such as deny, and KEY=VALUE replaces it. Flags, variables and the configuration file
override saved settings; the command then exits with 1.";

const UNSET_EXAMPLES: &str = "\
Examples:
  id-node config unset tag.role
  id-node config unset service ssh
  id-node config unset bootstrap seed.example.org:4433
  id-node config unset relay";

/// A change of the saved settings.
#[derive(Clone, Subcommand)]
pub enum Change {
    /// Save settings in the data directory, and have the running node apply them
    #[command(after_long_help = SET_EXAMPLES)]
    Set {
        /// Each is KEY=VALUE, KEY+=VALUE, or KEY followed by VALUE
        #[arg(value_name = "KEY=VALUE", required = true)]
        words: Vec<String>,
    },
    /// Remove a saved setting, or one of its tags, services or entries
    #[command(after_long_help = UNSET_EXAMPLES)]
    Unset {
        /// Key of the setting
        key: String,
        /// Name of one tag or service, or an entry of a list; without it, all are removed
        item: Option<String>,
    },
}

/// The result of a [`Change`].
#[derive(Debug)]
pub struct Changed {
    /// The new saved settings.
    pub saved: Saved,
    /// A sentence for each item to remove that was not saved.
    pub absent: Vec<String>,
    goals: Vec<Goal>,
}

/// What one word of a command asks of a setting.
struct Goal {
    setting: &'static Setting,
    items: Vec<Item>,
    wish: Wish,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Wish {
    /// The setting has the items, and no others.
    Exactly,
    Including,
    /// The setting has none of the items.
    Without,
    Unset,
}

impl Change {
    pub(super) fn of(matches: &ArgMatches) -> Option<Self> {
        Self::from_arg_matches(matches.subcommand_matches("config")?).ok()
    }

    /// Applies the change to `saved`.
    ///
    /// # Errors
    ///
    /// Fails if a key cannot be saved, a value has the wrong syntax, or two values conflict.
    pub fn apply(&self, saved: &Saved) -> Result<Changed> {
        let (mut layer, mut goals) = (saved.document().layer.clone(), Vec::new());
        let mut absent = Vec::new();
        match self {
            Self::Set { words } => {
                let mut words = words.iter();
                while let Some(word) = words.next() {
                    let (key, value) = match word.split_once('=') {
                        Some((key, value)) => (key, Some(value)),
                        None => (word.as_str(), words.next().map(String::as_str)),
                    };
                    let value = value.with_context(|| format!("expected {key}=VALUE"))?;
                    goals.push(set(&mut layer, key, value)?);
                }
                goals.iter().try_for_each(|it| it.check_kept(&layer))?;
            }
            Self::Unset { key, item: None } if saved.document().unknown.contains(key) => {
                return Ok(Changed { saved: saved.without_unknown(key)?, absent, goals });
            }
            Self::Unset { key, item } => {
                let key = item.iter().fold(key.clone(), |key, item| format!("{key}.{item}"));
                let goal = unset(&mut layer, &key)?;
                absent.extend(goal.describe_absent(saved));
                goals.push(goal);
            }
        }
        Ok(Changed { saved: saved.with_layer(&layer)?, absent, goals })
    }
}

impl Changed {
    /// Returns the keys that the change names.
    pub fn keys(&self) -> Vec<&'static str> {
        let mut keys = Vec::new();
        for key in self.goals.iter().map(|it| it.setting.key) {
            keys.extend(Some(key).filter(|key| !keys.contains(key)));
        }
        keys
    }

    /// Returns whether a node with these effective values has what the change asks of `key`.
    pub fn is_in_force(&self, key: &str, values: &Values) -> bool {
        let layer = Options::of_values(values);
        self.goals.iter().filter(|it| it.setting.key == key).all(|it| it.is_met(&layer))
    }
}

impl Goal {
    fn is_met(&self, layer: &Options) -> bool {
        let actual = self.setting.valid_items(layer);
        match self.wish {
            Wish::Exactly => self.is_included(&actual) && actual.len() == self.items.len(),
            Wish::Including => self.is_included(&actual),
            Wish::Without if self.setting.shape == Shape::Single => actual != self.items,
            Wish::Without => self.items.iter().all(|it| it.namesake(&actual).is_none()),
            Wish::Unset => actual.is_empty(),
        }
    }

    fn is_included(&self, actual: &[Item]) -> bool {
        self.items.iter().all(|it| self.setting.is_among(it, actual))
    }

    /// Fails if a later word of the same command has replaced the value.
    fn check_kept(&self, layer: &Options) -> Result<()> {
        let key = self.setting.name();
        let advice = match self.setting.shape {
            Shape::List => format!("write {key}=FIRST,SECOND, or add with {key}+=VALUE"),
            _ => "keep one".to_owned(),
        };
        let is_kept = self.is_included(&self.setting.valid_items(layer));
        ensure!(is_kept, "{key}: a later value in this command would replace the first: {advice}");
        Ok(())
    }

    /// Returns a sentence if `saved` lacks an item that is to be removed.
    fn describe_absent(&self, saved: &Saved) -> Option<String> {
        let present = self.setting.valid_items(&saved.document().layer);
        let absent = self.items.iter().filter(|it| it.namesake(&present).is_none());
        let describe = |items: &[Item]| self.setting.describe(items, saved.network().as_ref());
        let absent = Some(absent.cloned().collect::<Vec<_>>()).filter(|it| !it.is_empty())?;
        let present = if present.is_empty() { "none".to_owned() } else { describe(&present) };
        Some(format!(
            "{}: {} is not saved; saved: {present}",
            self.setting.name(),
            describe(&absent)
        ))
    }
}

/// Omits the items: the path of a service's check may contain a token.
impl fmt::Debug for Goal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.setting.key)
    }
}

/// Returns the setting that `key` names, and the item after the dot.
fn find(key: &str) -> Result<(&'static Setting, Option<&str>)> {
    let (key, item) = key.split_once('.').map_or((key, None), |(key, item)| (key, Some(item)));
    if let Some(list) = key.strip_suffix('-').and_then(Setting::named) {
        bail!("to remove an entry, run `id-node config unset {} ENTRY`", list.name());
    }
    let setting = Setting::named(key);
    let setting =
        setting.with_context(|| format!("unknown key {key:?}: {}", Setting::suggest(key)))?;
    ensure!(
        setting.traits.saved != SavedBy::None,
        "{key} cannot be saved: give it as a flag, as a variable or in the configuration file"
    );
    Ok((setting, item))
}

fn ensure_has_items(setting: &Setting) -> Result<()> {
    let key = setting.name();
    ensure!(setting.shape != Shape::Single, "{key} is changed as a whole: it is not a list");
    Ok(())
}

fn set(layer: &mut Options, key: &str, value: &str) -> Result<Goal> {
    let added = key.strip_suffix('+');
    let (setting, name) = find(added.unwrap_or(key))?;
    let key = setting.name();
    ensure!(
        name.is_none() || setting.shape == Shape::Map,
        "{key}: only tags and services have names"
    );
    let new = parse(setting, name, value).context(key)?;
    let items = (setting.items)(&new).context(key)?;
    if added.is_none() && setting.shape != Shape::Map {
        *layer = new.or(layer);
        return Ok(Goal { setting, items, wish: Wish::Exactly });
    }
    ensure_has_items(setting)?;
    let example = match key {
        TAG => "KEY=VALUE, such as role=db",
        SERVICE => "NAME=PORT, such as ssh=22",
        _ => "an entry",
    };
    ensure!(!items.is_empty(), "{key}: expected {example}");
    let (mut all, mut extended) = ((setting.items)(layer).context(key)?, Options::default());
    let merge = |new: Item| match new.namesake(&all) {
        Some(saved) => (setting.merge)(None, &new, saved),
        None => new,
    };
    let items: Vec<_> = items.into_iter().map(merge).collect();
    items.iter().cloned().for_each(|it| it.put_into(&mut all));
    (setting.set_items)(&mut extended, &all);
    *layer = extended.or(layer);
    Ok(Goal { setting, items, wish: Wish::Including })
}

fn unset(layer: &mut Options, key: &str) -> Result<Goal> {
    let (setting, name) = find(key)?;
    let Some(name) = name else {
        let items = setting.valid_items(layer);
        (setting.copy)(layer, &Options::default());
        let wish = if items.is_empty() { Wish::Unset } else { Wish::Without };
        return Ok(Goal { setting, items, wish });
    };
    ensure_has_items(setting)?;
    let named = |name: String| vec![Item { text: name.clone(), name }];
    let items = match setting.key {
        TAG => named(name.split('=').next().unwrap_or(name).trim().to_owned()),
        SERVICE => named(name_of(name)),
        _ => (setting.items)(&parse(setting, None, name)?)?,
    };
    let mut all = (setting.items)(layer).context(setting.name())?;
    let n_before = all.len();
    all.retain(|it| it.namesake(&items).is_none());
    ensure!(
        setting.key != "allow" || !all.is_empty() || n_before == 0 || layer.allow_file.is_some(),
        "allow: without its last entry, all nodes would be allowed: add another first, or run \
         `id-node config unset allow`"
    );
    (setting.set_items)(layer, &all);
    Ok(Goal { setting, items, wish: Wish::Without })
}

/// Returns a layer that has only this value of `setting`, or of its item `name`.
fn parse(setting: &Setting, name: Option<&str>, value: &str) -> Result<Options> {
    let mut layer = Options::default();
    match (setting.key, name) {
        (TAG, Some(key)) => layer.tag = Some(TagList::Items(vec![format!("{key}={value}")])),
        (_, Some(name)) => layer.service = Some(ServiceList::new(vec![format!("{name}={value}")])),
        (key, None) => {
            let command = clap::Command::new("").no_binary_name(true).arg(setting.flag());
            let matches = command.try_get_matches_from([format!("--{key}={value}")]);
            (setting.read_matches)(&mut layer, &matches.map_err(|error| one_line(&error))?);
        }
    }
    if let Some(first) = layer.tag.iter().flat_map(TagList::replaced).next() {
        bail!("{:?} has two values: keep one", first.name);
    }
    Ok(layer)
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
            let matches = crate::Args::command_line().try_get_matches_from(words)?;
            saved = Change::of(&matches).unwrap().apply(&saved)?.saved;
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
    fn changed_service_keeps_its_restrictions() {
        let restricted = "set service db=5432,check=none,allow=ash,allow=@ci,forward=false";
        for (commands, expected) in [
            (&["set service db=5433"][..], "db=5433,allow=ash,allow=@ci,forward=false"),
            (&["set service.DB=5433,forward=true"], "DB=5433,forward=true,allow=ash,allow=@ci"),
            (&["set service db=5433,allow=@*"], "db=5433,allow=@*,forward=false"),
            (&["unset service db", "set service db=5433"], "db=5433"),
        ] {
            let saved = after(&[&[restricted], commands].concat()).unwrap();
            assert_eq!(saved, [format!(r#"service = ["{expected}"]"#)]);
        }
    }

    #[test]
    fn lists_gain_and_lose_single_entries() {
        let commands =
            ["set http-host=a.b http-host+=c,A.b", "set http-host+=d", "unset http-host a.B"];
        assert_eq!(after(&commands).unwrap(), [r#"http-host = "c,d""#]);
    }

    #[test]
    fn last_allowed_node_is_not_removed_singly() {
        let error = after(&["set allow=a,b", "unset allow a", "unset allow b"]).unwrap_err();
        assert!(error.to_string().contains("all nodes would be allowed"), "{error}");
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
            ("unset bind abc", "as a whole"),
            ("set bind+=127.0.0.1:1", "as a whole"),
            ("set deny-=a", "config unset deny ENTRY"),
            ("set deny=a deny=b", "deny+=VALUE"),
            ("set relay=default no-relay=true", "would replace the first"),
            ("set tag.a=1 tag.a=2", "would replace the first"),
            ("set tag a=1,a=2", "two values"),
            ("set service web=80,check=/up;ssh=22", "ambiguous"),
        ] {
            let error = format!("{:#}", after(&[command]).unwrap_err());
            assert!(error.contains(cause) && !error.contains("hunter2"), "{command}: {error}");
        }
    }
}
