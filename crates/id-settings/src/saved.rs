//! The saved settings: the lowest layer, in the data directory and in the configuration file's format.
//!
//! The key `topic` does not select a network here. It names the network that the settings were saved
//! for, so that no other one gets its services, tags and peers. Unknown keys are kept and ignored,
//! because a later release may have saved them.
//!
//! The file ends with the flags of the last `init` or `join`. As comments, they change atomically
//! with the settings, and the file stays a valid configuration file.

use std::{
    fmt::{self, Write},
    path::{Path, PathBuf},
};

use anyhow::{Context, Result, bail};
use id_discovery::{
    Relay,
    daemon::data_dir::{SavedSettingsFile, last_network},
};
use id_proto::Network;
use serde_json::Value;

use super::{
    file::{self, Document},
    given::Given,
    items::losses,
    reapply,
    table::{Options, SETTINGS, SavedBy, Setting},
};

const HEADER: &str = "\
# Saved by `id-node init`, `join` and `config set`, which rewrite this file.
# Flags, variables and the configuration file override these settings.
";
const FLAGS_HEADER: &str = "
# The flags of the last `init` or `join`. The next one applies only what differs from them.
";
const FLAG_PREFIX: &str = "#: ";

/// The content of a data directory's saved settings.
#[derive(Clone)]
pub struct Saved {
    data_dir: PathBuf,
    path: PathBuf,
    /// `None` if there is no file.
    text: Option<String>,
    /// `None` if the settings were saved before the node had a network.
    topic: Option<String>,
    document: Document,
    /// The flags of the last `init` or `join`.
    flags: Options,
}

impl Saved {
    /// Reads the settings. A missing file has none.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or invalid.
    pub fn read(data_dir: &Path) -> Result<Self> {
        Self::parse(data_dir, SavedSettingsFile::read(data_dir)?)
    }

    /// Returns the settings of a directory without the file.
    pub fn none(data_dir: &Path) -> Self {
        let (path, document) = (SavedSettingsFile::path(data_dir), Document::default());
        Self {
            data_dir: data_dir.to_owned(),
            path,
            text: None,
            topic: None,
            document,
            flags: Options::default(),
        }
    }

    fn parse(data_dir: &Path, text: Option<String>) -> Result<Self> {
        let path = SavedSettingsFile::path(data_dir);
        let document = file::parse_known(text.as_deref().unwrap_or_default());
        let mut document = document.with_context(|| path.display().to_string())?.into_saved();
        let flags = parse_flags(text.as_deref().unwrap_or_default());
        let flags = flags.with_context(|| path.display().to_string())?;
        let topic = document.layer.topic.take();
        if let Some(it) = document.layer.settings().find(|it| it.traits.saved == SavedBy::None) {
            let (path, line) = (path.display(), document.lines[it.key]);
            bail!(
                "{path}: line {line}: {} cannot be saved: move it to the configuration file",
                it.key
            );
        }
        document.layer = document.layer.anchored(data_dir);
        Ok(Self { data_dir: data_dir.to_owned(), path, text, topic, document, flags })
    }

    pub fn data_dir(&self) -> &Path {
        &self.data_dir
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the content of the file, or `None` if there is none.
    pub fn text(&self) -> Option<&str> {
        self.text.as_deref()
    }

    /// Returns the network that the settings were saved for.
    pub fn topic(&self) -> Option<&str> {
        self.topic.as_deref()
    }

    pub fn keys(&self) -> Vec<&'static str> {
        self.document.layer.settings().map(|it| it.key).collect()
    }

    pub(super) fn document(&self) -> &Document {
        &self.document
    }

    /// Returns whether the settings apply in the network `topic`, which `None` leaves open.
    pub fn is_for(&self, topic: Option<&str>) -> bool {
        self.topic.is_none() || self.topic() == topic
    }

    /// Returns the settings that apply in the network `topic`: these, or none.
    ///
    /// # Errors
    ///
    /// Fails if the file would be too long.
    pub fn for_topic(&self, topic: Option<&str>) -> Result<Self> {
        if self.topic() == topic {
            return Ok(self.clone());
        }
        let kept = if self.is_for(topic) { self.clone() } else { Self::none(&self.data_dir) };
        let layer = kept.document.layer.clone();
        Self { topic: topic.map(str::to_owned), ..kept }.with_layer(&layer)
    }

    /// Returns the settings after `init` or `join` has applied its flags. Other commands apply none.
    ///
    /// # Errors
    ///
    /// Fails if a value is invalid or cannot be written, or the file would be too long.
    pub fn with_flags(&self, given: &Given) -> Result<Self> {
        let flags = given.recorded_flags();
        if !given.is_saving() || SETTINGS.iter().all(|it| it.is_same(&self.flags, &flags)) {
            return Ok(self.clone());
        }
        // A flag that another file stores leaves no value here, but its change removes the old one.
        let previous = self.flags.only(|it| given.saves(it) || !it.is_same(&self.flags, &flags));
        let layer =
            reapply::merge(&previous, &flags.only(|it| given.saves(it)), &self.document.layer)?;
        Self { flags, ..self.clone() }.with_layer(&layer)
    }

    /// Returns the keys of the flags of the last `init` or `join` that still have a saved value.
    pub fn flags(&self) -> Vec<&'static str> {
        self.flags
            .settings()
            .filter(|it| (it.is_set)(&self.document.layer))
            .map(|it| it.key)
            .collect()
    }

    /// Returns a sentence for each flag of `given` whose saved value was changed since.
    pub fn departures_from(&self, given: &Given) -> Vec<String> {
        let (flags, saved) = (given.recorded_flags(), &self.document.layer);
        // An earlier run of `join` may have stored the bootstrap peers in the file `hosts`.
        let is_comparable = |it: &&Setting| given.saves(it) && it.key != "bootstrap";
        let differing =
            flags.settings().filter(is_comparable).filter(|it| !it.is_same(&flags, saved));
        let describe = |setting: &Setting| {
            let value = match setting.valid_items(saved) {
                items if items.is_empty() => "not set".to_owned(),
                items => setting.describe(&items, self.network().as_ref()),
            };
            format!(
                "--{}: the saved setting differs from the flag, and stays: {value}",
                setting.name()
            )
        };
        differing.map(describe).collect()
    }

    /// Returns the keys whose values differ from those in `old`.
    pub fn keys_changed_since(&self, old: &Self) -> Vec<&'static str> {
        let (old, new) = (&old.document.layer, &self.document.layer);
        SETTINGS.iter().filter(|it| !it.is_same(old, new)).map(|it| it.key).collect()
    }

    /// Returns a sentence for each value of `old` that these settings have removed or replaced.
    pub fn losses_since(&self, old: &Self) -> Vec<String> {
        losses(&old.document.layer, &self.document.layer, self.network().as_ref())
    }

    /// Returns the network whose secret no message may quote.
    pub(super) fn network(&self) -> Option<Network> {
        last_network(&self.data_dir).ok()??.network().ok()
    }

    /// Returns the settings of a network's founder, which is its first hub.
    ///
    /// # Errors
    ///
    /// Fails if the file would be too long.
    pub fn with_serve_relay(&self) -> Result<Self> {
        self.with_layer(
            &self.document.layer.or(&Options { serve_relay: Some(true), ..Options::default() }),
        )
    }

    /// Returns the settings with the relays that an invitation has passed on.
    ///
    /// # Errors
    ///
    /// Fails if the file would be too long.
    pub fn with_relay(&self, relay: Relay) -> Result<Self> {
        self.with_layer(
            &self.document.layer.or(&Options { relay: Some(relay), ..Options::default() }),
        )
    }

    pub(super) fn without_unknown(&self, key: &str) -> Result<Self> {
        let mut saved = self.clone();
        saved.document.unknown.retain(|it| it != key);
        saved.with_layer(&self.document.layer)
    }

    /// Returns the file that has `layer`, besides the topic, the unknown keys and the recorded flags.
    pub(super) fn with_layer(&self, layer: &Options) -> Result<Self> {
        let mut lines = format_layer(layer)?;
        let mut unknown: toml::Table = self.text().unwrap_or_default().parse()?;
        unknown.retain(|key, _| self.document.unknown.iter().any(|it| it == key));
        write!(lines, "{unknown}")?;
        let flags = format_layer(&self.flags)?;
        if !flags.is_empty() {
            lines += FLAGS_HEADER;
            flags.lines().try_for_each(|line| writeln!(lines, "{FLAG_PREFIX}{line}"))?;
        }
        let topic = self.topic().map(|it| format!("topic = {}\n", toml::Value::from(it)));
        let text =
            (!lines.is_empty()).then(|| [HEADER, &topic.unwrap_or_default(), &lines].concat());
        Ok(Self { topic: self.topic.clone(), ..Self::parse(&self.data_dir, text)? })
    }

    /// Returns a warning for each unknown key.
    pub(super) fn unknown_keys(&self) -> impl Iterator<Item = String> {
        self.document.unknown.iter().map(|key| {
            let (path, advice) = (self.path.display(), Setting::suggest(key));
            format!("the unknown key `{}` in {path} is ignored: {advice}", key.escape_debug())
        })
    }

    /// Returns the warning for a node that runs in another network.
    pub(super) fn of_other_network(&self) -> Option<String> {
        let (layer, network) = (&self.document.layer, self.network());
        let describe = |it: &Setting| {
            format!("{} {}", it.name(), it.describe(&it.valid_items(layer), network.as_ref()))
        };
        let topic = self.topic()?.escape_debug();
        let keys = layer.settings().map(describe).collect::<Vec<_>>().join("; ");
        (!keys.is_empty()).then(|| {
            format!(
                "the settings that were saved for the network `{topic}` do not apply here: {keys}"
            )
        })
    }
}

fn format_layer(layer: &Options) -> Result<String> {
    let mut lines = String::new();
    for setting in SETTINGS {
        let value = (setting.to_saved)(layer).context(setting.key)?;
        if value != Value::Null {
            writeln!(lines, "{} = {}", setting.key, toml::Value::try_from(value)?)?;
        }
    }
    Ok(lines)
}

/// Reads the recorded flags. The other lines are left empty, so that an error has the right number.
fn parse_flags(text: &str) -> Result<Options> {
    let all = || text.lines().map(str::trim);
    let start = all().position(|line| line == FLAGS_HEADER.trim()).unwrap_or(usize::MAX);
    let flag = |(n, line): (usize, _)| str::strip_prefix(line, FLAG_PREFIX).filter(|_| n > start);
    let lines: Vec<_> = all().enumerate().map(|it| flag(it).unwrap_or_default()).collect();
    Ok(file::parse_known(&lines.join("\n"))?.into_saved().layer)
}

/// Omits the text: the path of a service's check may contain a token.
impl fmt::Debug for Saved {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Saved").field("path", &self.path).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Saved> {
        Saved::parse(Path::new("/data"), Some(text.to_owned()))
    }

    #[test]
    fn format_is_pinned() {
        let settings = "topic = \"office\"\ntag = { role = \"db\" }\nbind = \"0.0.0.0:4433\"\n\
                        service = [\"ssh=22\"]\nremember-gone = 1\n";
        let flags = "\n# The flags of the last `init` or `join`. The next one applies only what \
                     differs from them.\n#: tag = { role = \"web\" }\n#: service = [\"ssh=22\"]\n";
        for text in [settings.to_owned(), [settings, flags].concat()] {
            let saved = parse(&text).unwrap();
            let rewritten = saved.with_layer(&saved.document.layer).unwrap();
            assert_eq!(rewritten.text().unwrap(), [HEADER, &text].concat());
        }
        assert!(HEADER.starts_with(file::SAVED_MARK));
    }

    #[test]
    fn settings_apply_only_in_their_network() {
        let keys = |text, topic| parse(text).unwrap().for_topic(topic).unwrap().keys();
        assert_eq!(keys("topic = 'office'\nname = 'n'", Some("office")), ["name"]);
        assert_eq!(keys("topic = 'office'\nname = 'n'", Some("home")), [""; 0]);
        assert_eq!(keys("topic = 'office'\nname = 'n'", None), [""; 0]);
        assert_eq!(keys("name = 'n'", Some("home")), ["name"]);
    }

    #[test]
    fn keys_of_later_releases_are_kept_until_unset() {
        let saved =
            parse("later = true\nname = 'n'\n[future]\na = 1").unwrap().for_topic(None).unwrap();
        assert_eq!((saved.keys(), saved.unknown_keys().count()), (vec!["name"], 2));
        assert_eq!(saved.without_unknown("future").unwrap().document.unknown, ["later"]);
    }

    #[test]
    fn secret_in_the_file_is_refused() {
        let error = parse("\ntopic-secret = 'hunter2'").unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
    }

    #[cfg(unix)]
    #[test]
    fn relative_path_starts_in_the_data_directory() {
        let layer = parse("deny-file = 'denied'").unwrap().document.layer;
        assert_eq!(layer.deny_file.unwrap(), Path::new("/data/denied"));
    }
}
