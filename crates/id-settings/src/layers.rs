//! The stack of layers (flags, variables, configuration file, saved settings): the merged values, the
//! origin of each, and the values that a higher layer hides.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use id_discovery::{
    daemon::data_dir::{as_created, default_data_dir},
    id_client::local::variables::{CLI_DATA_DIR, dir_in},
};
use id_proto::Network;

use super::{
    file::{Document, KeyLines},
    given::{Given, Saving},
    items::losses,
    needs_expansion, owner,
    saved::Saved,
    table::{Options, SETTINGS, Setting},
};

/// systemd's variable with the data directory.
pub(super) const STATE_DIRECTORY: &str = "STATE_DIRECTORY";

/// The origin of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Flag,
    /// An `ID_NODE_*` variable, by name.
    Variable(String),
    /// A line of the configuration file, or of a file in the data directory.
    File(PathBuf, usize),
    /// A service manager such as systemd, by the name of its variable.
    Manager(&'static str),
    /// A bootstrap ticket with an invitation.
    Ticket,
    Default,
}

/// The merged flags, variables, configuration file and saved settings.
#[derive(Debug, Clone)]
pub struct Layers {
    given: Given,
    /// The value of each option from the highest layer that sets it.
    pub options: Options,
    /// The layers, the highest first.
    sources: Vec<Source>,
    /// The saved settings, if they apply. They include the flags that are about to be saved.
    saved: Option<Saved>,
    /// The keys of the saved settings that those flags change.
    pending: Vec<&'static str>,
    /// Saved settings that have no effect, one sentence each.
    ignored: Vec<String>,
}

#[derive(Debug, Clone)]
struct Source {
    place: Place,
    layer: Options,
    lines: KeyLines,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Place {
    Flags,
    Variables,
    /// `is_saved` marks a copy of saved settings.
    File {
        path: PathBuf,
        is_saved: bool,
    },
    Saved(PathBuf),
}

impl Source {
    fn of_file(place: Place, document: &Document) -> Self {
        Self { place, layer: document.layer.clone(), lines: document.lines.clone() }
    }

    fn of_saved(saved: &Saved) -> Self {
        Self::of_file(Place::Saved(saved.path().to_owned()), saved.document())
    }

    /// Returns the origin of `key`, which is that of `setting` or of one of its tags.
    fn origin(&self, setting: &Setting, key: &str) -> Origin {
        let path = match &self.place {
            Place::Flags => return Origin::Flag,
            Place::Variables => return Origin::Variable(setting.variable()),
            Place::File { path, .. } | Place::Saved(path) => path,
        };
        let line = [key, setting.name(), setting.key].iter().find_map(|it| self.lines.get(*it));
        line.map_or(Origin::Default, |line| Origin::File(path.clone(), *line))
    }

    /// Returns the flag, the variable or the line by which this layer overrides `setting`.
    fn name_of(&self, setting: &Setting) -> String {
        let overrides = |it: &&Setting| self.layer.only(|one| one.key == it.key).overrides(setting);
        let setting = self.layer.settings().find(overrides).unwrap_or(setting);
        self.origin(setting, setting.key).describe(&format!("--{}", setting.name()))
    }
}

impl Origin {
    /// Returns `flag`, or the variable or the line that stands in its place.
    fn describe(self, flag: &str) -> String {
        match self {
            Self::Variable(name) => name,
            Self::File(path, line) => {
                format!("{} ({}, line {line})", flag.trim_start_matches('-'), path.display())
            }
            _ => flag.replacen('.', " ", 1),
        }
    }
}

impl Layers {
    pub(super) fn new(given: Given, file: Option<(PathBuf, Document)>) -> Self {
        let typed = [Place::Flags, Place::Variables].into_iter().zip(given.layers());
        let typed = typed.map(|(place, layer)| Source { place, layer, lines: KeyLines::new() });
        let file = file.map(|(path, document)| {
            Source::of_file(Place::File { path, is_saved: document.is_saved }, &document)
        });
        let layers = Self {
            given,
            options: Options::default(),
            sources: typed.chain(file).collect(),
            saved: None,
            pending: Vec::new(),
            ignored: Vec::new(),
        };
        layers.merge()
    }

    fn merge(self) -> Self {
        let options = self.sources.iter().fold(Options::default(), |above, it| above.or(&it.layer));
        Self { options, ..self }
    }

    /// Ignores the topic of a configuration file that is a copy of saved settings. It names the
    /// network that they were saved for.
    pub(super) fn without_saved_topic(mut self) -> Self {
        let is_copy = |it: &&mut Source| matches!(it.place, Place::File { is_saved: true, .. });
        self.sources.iter_mut().filter(is_copy).for_each(|it| it.layer.topic = None);
        self.merge()
    }

    /// Adds the data directory's saved settings, unless they are for another network than `topic`.
    pub(super) fn with_saved_for(self, topic: Option<&str>) -> Result<Self> {
        let Some(dir) = self.data_dir()? else { return Ok(self) };
        let saved = Saved::read(&dir)?;
        match saved.is_for(topic) {
            true => self.with_saved(&saved),
            false => Ok(Self { ignored: saved.of_other_network().into_iter().collect(), ..self }),
        }
    }

    /// Adds the saved settings as the lowest layer.
    ///
    /// The flags of `init` and `join` are part of that layer, so that `config set` can change them. Such
    /// a flag also stays on top if it overrides a variable or the configuration file.
    pub(super) fn with_saved(mut self, stored: &Saved) -> Result<Self> {
        let saved = stored.with_flags(&self.given)?;
        self.pending = saved.keys_changed_since(stored);
        let edited: Vec<_> = self.given.edited().map(|it| it.key).collect();
        let is_saved = |it: &Setting| {
            self.given.saving != Saving::Never
                && self.given.saves(it)
                && !edited.contains(&it.key)
                && self.source_below_flags(it).is_none()
        };
        let flags = self.sources[0].layer.only(|it| !is_saved(it));
        self.sources[0].layer = flags;
        self.sources.retain(|it| !matches!(it.place, Place::Saved(_)));
        self.sources.push(Source::of_saved(&saved));
        Ok(Self { ignored: saved.unknown_keys().collect(), saved: Some(saved), ..self }.merge())
    }

    /// Returns the layers with `saved` as the highest, so that all its values can be validated.
    pub(super) fn with_saved_on_top(mut self, saved: &Saved) -> Self {
        self.sources.insert(0, Source::of_saved(saved));
        self.merge()
    }

    /// Returns the layers after the flags were written to `saved`. A reload then reads them from there.
    ///
    /// # Errors
    ///
    /// Fails if a saved value is invalid.
    pub fn with_flags_saved(mut self, saved: &Saved) -> Result<Self> {
        self.given.saving = Saving::Done;
        self.with_saved(saved)
    }

    /// Returns the variables or the configuration file, if one of them overrides `setting`.
    fn source_below_flags(&self, setting: &Setting) -> Option<&Source> {
        let is_between = |it: &&Source| matches!(it.place, Place::Variables | Place::File { .. });
        self.sources.iter().filter(is_between).find(|it| it.layer.overrides(setting))
    }

    /// Returns the variable or the file's key that overrides a saved setting in a start without flags.
    pub fn overrider(&self, key: &str) -> Option<String> {
        let setting = Setting::named(key)?;
        Some(self.source_below_flags(setting)?.name_of(setting))
    }

    /// Returns a sentence for each value that is set, but has no effect because of another one.
    pub(super) fn hidden(&self, network: &Network) -> Vec<String> {
        let mut sentences = Vec::new();
        for (at, source) in self.sources.iter().enumerate() {
            for setting in source.layer.settings() {
                let lost = setting.lost(&source.layer, &self.options);
                // A switch that is off asks for nothing that its opposite would hide.
                let is_off = (setting.to_json)(&source.layer) == false;
                let is_hidden = !lost.is_empty() && (!is_off || (setting.is_set)(&self.options));
                let winner = self.sources[..at].iter().find(|it| it.layer.overrides(setting));
                sentences.extend(winner.filter(|_| is_hidden).map(|winner| {
                    let (winner, loser) = (winner.name_of(setting), source.name_of(setting));
                    format!("{winner} hides {} of {loser}", setting.describe(&lost, Some(network)))
                }));
            }
        }
        let tag = Setting::named(super::TAG).expect("it is in the table");
        let replaced = self.options.tag.iter().flat_map(|it| it.replaced());
        sentences.extend(replaced.map(|it| {
            format!("a later tag with the same key hides {}", tag.describe(&[it], Some(network)))
        }));
        sentences.extend(SETTINGS.iter().filter_map(Setting::hidden_variable));
        sentences
    }

    /// Returns a sentence for each value of `old` that these layers have removed or replaced.
    pub(super) fn losses_since(&self, old: &Self, network: &Network) -> Vec<String> {
        losses(&old.options, &self.options, Some(network))
    }

    /// Returns a digest of the values in the configuration file and the saved settings.
    pub fn digest(&self) -> String {
        self.digest_of(
            &self.saved.as_ref().map(|it| it.document().layer.clone()).unwrap_or_default(),
        )
    }

    /// Like [`Self::digest`], but with these saved settings.
    pub fn digest_with(&self, saved: &Saved) -> String {
        self.digest_of(&saved.document().layer)
    }

    /// Omits the secret, which a digest would let others guess, and the topic of a copy.
    fn digest_of(&self, saved: &Options) -> String {
        let file = self.sources.iter().find(|it| matches!(it.place, Place::File { .. }));
        let layers = file.map(|it| &it.layer).into_iter().chain([saved]);
        let values =
            layers.map(|it| Options { topic: None, topic_secret: None, ..it.clone() }.values());
        blake3::hash(values.collect::<serde_json::Value>().to_string().as_bytes()).to_string()
    }

    /// Opens the file that the setting `key` names.
    pub(super) fn open(&self, key: &str, file: &Path) -> io::Result<File> {
        match Setting::named(key).and_then(|it| self.source_of(it)).map(|it| &it.place) {
            Some(Place::Saved(path) | Place::File { path, is_saved: true }) => {
                owner::open(file, path)
            }
            _ => File::open(file),
        }
    }

    /// Returns the data directory, or `None` for an ephemeral node.
    pub(super) fn data_dir(&self) -> Result<Option<PathBuf>> {
        if self.options.ephemeral.unwrap_or(false) {
            return Ok(None);
        }
        let dir = self.options.data_dir.clone().or_else(|| self.given.default_dir.clone());
        let dir = dir.or_else(dir_of_cli).or_else(default_data_dir).map(as_created);
        dir.map(Some).context("no home directory: use --data-dir or --ephemeral")
    }

    /// Returns whether a setting or a variable names the data directory.
    pub fn names_data_dir(&self) -> bool {
        self.options.data_dir.is_some() || dir_in(STATE_DIRECTORY).or_else(dir_of_cli).is_some()
    }

    /// Returns the saved settings, if they apply.
    pub fn saved(&self) -> Option<&Saved> {
        self.saved.as_ref()
    }

    /// Returns a sentence for each saved setting that has no effect.
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// Returns the flags and variables.
    pub fn given(&self) -> &Given {
        &self.given
    }

    /// Returns the path of the configuration file, if any.
    pub fn file(&self) -> Option<&Path> {
        self.sources.iter().find_map(|it| match &it.place {
            Place::File { path, .. } => Some(path.as_path()),
            _ => None,
        })
    }

    /// Returns the path of the configuration file, if that sets anything.
    pub(super) fn edited_file(&self) -> Option<&Path> {
        let is_edited = |it: &Source| {
            matches!(it.place, Place::File { .. }) && it.layer.settings().next().is_some()
        };
        self.file().filter(|_| self.sources.iter().any(is_edited))
    }

    /// Replaces each flag in `error` with the variable or the file's key that set the option.
    pub fn blame(&self, error: &anyhow::Error) -> anyhow::Error {
        let text = format!("{error:#}");
        let (mut blamed, mut rest) = (String::new(), text.as_str());
        while let Some(at) = rest.find("--") {
            let (before, from) = rest.split_at(at);
            let is_of_flag = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let end = from.find(|c| !is_of_flag(c)).unwrap_or(from.len());
            let (flag, after) = from.split_at(from[..end].trim_end_matches('.').len());
            blamed += before;
            blamed += &self.origin(flag.trim_start_matches('-')).describe(flag);
            rest = after;
        }
        anyhow::anyhow!(blamed + rest)
    }

    /// Returns the origin of an option, or of a nested key such as `tag.role`.
    pub fn origin(&self, key: &str) -> Origin {
        let setting = Setting::named(key.split('.').next().unwrap_or(key));
        match setting.and_then(|it| Some((it, self.source_of(it)?))) {
            Some((setting, Source { place: Place::Saved(_), .. }))
                if self.pending.contains(&setting.key) =>
            {
                Origin::Flag
            }
            Some((setting, source)) => source.origin(setting, key),
            None => Origin::Default,
        }
    }

    /// Returns the layer whose value of `setting` is in force.
    fn source_of(&self, setting: &Setting) -> Option<&Source> {
        let source = self.sources.iter().find(|it| (setting.is_set)(&it.layer));
        source.filter(|_| (setting.is_set)(&self.options))
    }
}

/// Returns the directory that the variable of `id-cli` names. It replaces only the user's directory,
/// so that it cannot give a configured node or a service another identity.
pub(super) fn dir_of_cli() -> Option<PathBuf> {
    if dir_in(STATE_DIRECTORY).is_some() {
        return None;
    }
    dir_in(CLI_DATA_DIR).filter(|dir| !needs_expansion(dir))
}

#[cfg(test)]
mod tests {
    use id_proto::HostPort;

    use super::*;

    fn given(args: &[&str]) -> Given {
        Given::of(std::iter::once(&"id-node").chain(args).map(Into::into))
    }

    #[test]
    fn advertise_flags_accumulate_and_override_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, "advertise = ['a', 'b:1']").unwrap();
        let advertised = |flags: &[&str]| {
            let args = [&["--config", path.to_str().unwrap()], flags].concat();
            given(&args).with_file().unwrap().advertise().ok()
        };
        assert_eq!(advertised(&[]), HostPort::parse_list("a,b:1").ok());
        assert_eq!(
            advertised(&["--advertise=c,d", "--advertise=e"]),
            HostPort::parse_list("c,d,e").ok()
        );
        assert_eq!(advertised(&["--advertise=0.0.0.0"]), None);
        assert_eq!(advertised(&["--advertise=a,b,c,d,e,f,g"]), None);
    }

    #[test]
    fn flags_mean_the_same_on_both_sides_of_a_subcommand() {
        let flags =
            ["--config=c", "--data-dir=d", "--no-dht", "--tag=a=1", "-v", "--tag=b=2", "-v"];
        let summary = |given: Given| {
            let [flags, _] = given.layers();
            (given.args.config.clone(), flags.values(), given.args.options.values())
        };
        let expected = summary(given(&flags));
        assert_eq!(expected.1["tag"], "a=1,b=2");
        for subcommand in [&["config", "show"][..], &["completions", "bash"]] {
            for at in 0..=flags.len() {
                let given = given(&[&flags[..at], subcommand, &flags[at..]].concat());
                assert!(given.args.command.is_some());
                assert_eq!(summary(given), expected, "{subcommand:?} at {at}");
            }
        }
    }

    #[test]
    fn errors_name_the_source_of_a_setting() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.toml");
        std::fs::write(&path, "name = \"n\"\ndeny = [\"abc\"]\n").unwrap();
        let layers =
            given(&["--config", path.to_str().unwrap(), "--allow", "x"]).with_file().unwrap();
        let error = anyhow::anyhow!("--deny: no, --allow: no, --relay: no, --what: no, --");
        let blamed = layers.blame(&error).to_string();
        let expected = format!(
            "deny ({}, line 2): no, --allow: no, --relay: no, --what: no, --",
            path.display()
        );
        assert_eq!(blamed, expected);
    }
}
