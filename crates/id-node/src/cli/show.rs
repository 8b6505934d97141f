//! `config show`: the effective settings and their origins.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
};

use anyhow::{Error, Result, anyhow};
use id_discovery::daemon::{
    data_dir::{is_locked, last_network, running_settings},
    enrolment::Stored,
};
use id_settings::{Given, Options, Origin, Saved, Settings, Values, named_like_settings, opposite};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::{logging::filter_by_variable, reload::Outcome, saved::in_last_network};

/// Version of the JSON format. Minor versions add fields; major versions break readers.
const FORMAT_VERSION: &str = "1.3";
/// The origin of a saved setting.
const SAVED: &str = "saved";
const DEFAULT: &str = "default";
/// The column at which origin comments start, unless the value is longer.
const COLUMN: usize = 40;

/// The settings by key, in the order of the flags.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Report {
    format_version: String,
    config: Option<String>,
    /// Nodes with the same tag are in the same network.
    network_tag: String,
    is_private: bool,
    settings: Map<String, Value>,
    /// Probable mistakes, one sentence each.
    #[serde(default)]
    warnings: Vec<String>,
    /// Only in `settings.json`, where it is optional.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reload: Option<Outcome>,
    /// The digest of the files that these settings were read from. Only in `settings.json`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    files: Option<String>,
    /// The data directory, if these are the settings of a running node.
    #[serde(skip)]
    node: Option<PathBuf>,
}

/// One setting.
#[derive(Debug, Serialize, Deserialize)]
struct Line {
    /// `null` if unset or hidden.
    value: Value,
    hidden: bool,
    origin: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    variable: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    file: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    line: Option<usize>,
}

impl Report {
    pub(crate) fn new(settings: &Settings) -> Self {
        let report = Self::of(settings, None);
        settings.data_dir.iter().fold(report, |report, dir| report.with_member_name(dir))
    }

    pub(crate) fn with_warning(mut self, warning: Option<String>) -> Self {
        self.warnings.extend(warning);
        self
    }

    /// Shows the name that the roster gives the node, which overrides all settings.
    fn with_member_name(mut self, dir: &Path) -> Self {
        let Ok(stored) = Stored::read(dir) else { return self };
        let topic = stored.roster.as_ref().map(|it| it.topic());
        let is_in_force = self.is_private && self.value("topic").and_then(Value::as_str) == topic;
        let name = stored.member().and_then(|it| it.name.clone()).filter(|_| is_in_force);
        let Some((name, old)) = name.zip(self.line("name")).filter(|(it, old)| old.value != **it)
        else {
            return self;
        };
        if old.origin != DEFAULT {
            self.warnings.push(format!("the roster's name {name} hides the name {}", old.value));
        }
        let (origin, file) = ("file".to_owned(), Some(dir.join("roster").display().to_string()));
        let line =
            Line { value: name.into(), hidden: false, origin, variable: None, file, line: Some(1) };
        self.settings["name"] = serde_json::to_value(line).expect("a line is an object");
        self
    }

    fn line(&self, key: &str) -> Option<Line> {
        Line::deserialize(self.settings.get(key)?).ok()
    }

    fn value(&self, key: &str) -> Option<&Value> {
        self.settings.get(key)?.get("value")
    }

    /// Returns the effective values.
    pub(crate) fn values(&self) -> Values {
        let value = |key: &String| Some((key.clone(), self.value(key)?.clone()));
        self.settings.keys().filter_map(value).collect()
    }

    /// Returns the content of `settings.json`. Its paths are absolute, for readers in another working
    /// directory.
    pub(crate) fn to_record(settings: &Settings, outcome: Outcome) -> String {
        let config = settings.layers.file().and_then(|it| std::path::absolute(it).ok());
        let report = Self {
            config: config.map(|it| it.display().to_string()),
            reload: Some(outcome),
            files: Some(settings.layers.digest()),
            ..Self::of(settings, Some(Path::new("")))
        };
        report.to_json()
    }

    /// Reads `settings.json`, which outlives a killed node.
    pub(crate) fn recorded(dir: &Path) -> Option<(Self, Option<Outcome>)> {
        let mut report: Self = serde_json::from_str(&running_settings(dir)?).ok()?;
        let outcome = report.reload.take();
        Some((report, outcome))
    }

    fn of(settings: &Settings, base: Option<&Path>) -> Self {
        let values = settings.values(base);
        let line = |(key, value): (&String, &Value)| {
            let line = Line::new(key, value.clone(), settings);
            (key.clone(), serde_json::to_value(line).expect("a line is an object"))
        };
        Self {
            format_version: FORMAT_VERSION.to_owned(),
            config: settings.layers.file().map(|path| path.display().to_string()),
            network_tag: settings.network.tag().to_string(),
            is_private: settings.network.is_private(),
            settings: values.iter().map(line).collect(),
            warnings: [&tag_warnings(settings), settings.layers.ignored(), &settings.hidden()]
                .concat(),
            reload: None,
            files: None,
            node: None,
        }
    }

    /// Returns whether no option but the data directory is set, so that an existing node is meant.
    pub(crate) fn is_of_machine(given: &Given) -> bool {
        given.with_file().is_ok_and(|layers| {
            let options = Options { data_dir: None, ..layers.options.clone() };
            layers.file().is_none() && options.values().values().all(Value::is_null)
        })
    }

    /// Returns the settings of the node that runs in the data directory, if any, and the reason why
    /// it could not start again.
    pub(crate) fn running(given: &Given) -> Option<(Self, Option<Error>)> {
        let dir = Settings::data_dir_of(given).filter(|dir| is_locked(dir))?;
        let (mut report, outcome) = Self::recorded(&dir)?;
        // The secret may have been rotated since the settings were written.
        if let Some(network) = last_network(&dir).ok().flatten().and_then(|it| it.network().ok()) {
            report.network_tag = network.tag().to_string();
        }
        let Outcome { restart_needed, error, .. } = outcome.unwrap_or_default();
        let pending =
            restart_needed.iter().map(|key| format!("`{key}` takes effect after a restart"));
        report.warnings.extend(pending);
        let fault = match report.check_files(given, &dir) {
            Err(error) => Some(anyhow!("the node cannot reload or start again: {error:#}")),
            Ok(are_read) => {
                let unread = "the files have changed since the node read them: reload it";
                report.warnings.extend((!are_read).then(|| unread.to_owned()));
                let error = error.filter(|_| are_read);
                error.map(|it| {
                    anyhow!("the last reload has failed; repeat it when this is fixed: {it}")
                })
            }
        };
        report.warnings.extend(fault.as_ref().map(Error::to_string));
        Some((
            Self { files: None, node: Some(dir.clone()), ..report.with_member_name(&dir) },
            fault,
        ))
    }

    /// Returns whether the running node has read the present settings in its files. Others are
    /// validated, though without the node's flags and variables.
    fn check_files(&self, given: &Given, dir: &Path) -> Result<bool> {
        let mut given = given.for_service(dir.to_owned(), None);
        // The file may be visible only in the node's container.
        given.args.config = self.config.as_ref().map(PathBuf::from);
        let is_visible = given.args.config.as_ref().is_none_or(|it| it.exists());
        let saved = in_last_network(&Saved::read(dir)?)?;
        let Some(digest) = self.files.as_ref().filter(|_| is_visible) else { return Ok(true) };
        match given.with_file()?.digest_with(&saved) == *digest {
            true => Ok(true),
            false => Settings::with_saved(&given, &saved).map(|_| false),
        }
    }

    /// Returns the flag, the variable or the line that overrides a saved value of `key`.
    pub(crate) fn overrider(&self, key: &str) -> Option<String> {
        let line = |key: &str| self.line(key);
        let source = |key: &str| match line(key)? {
            Line { origin, .. } if origin == "flag" => Some(format!("the node's flag --{key}")),
            Line { variable: Some(variable), .. } => Some(variable),
            Line { origin, file: Some(file), line: Some(line), .. } if origin != SAVED => {
                Some(format!("{key} ({file}, line {line})"))
            }
            _ => None,
        };
        source(key)
            .or_else(|| source(opposite(key)?))
            .filter(|_| line(key).is_some_and(|it| it.origin != SAVED))
    }

    /// Formats the report as pretty-printed JSON.
    pub(crate) fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("it is an object") + "\n"
    }

    /// Formats the report as a configuration file.
    pub(crate) fn to_toml(&self) -> String {
        let mut text = match &self.node {
            Some(dir) => format!(
                "# The settings of the node that runs on {}, and where each comes from.\n",
                dir.display()
            ),
            None => "# The settings in force, and where each comes from.\n".to_owned(),
        };
        let kind = if self.is_private { "private" } else { "public" };
        let _ = writeln!(
            text,
            "# The network is {kind}; nodes of the tag {} are in it.",
            self.network_tag
        );
        if filter_by_variable().is_some() {
            text += "# RUST_LOG is set, and overrides log-level.\n";
        }
        for warning in &self.warnings {
            let _ = writeln!(text, "# Warning: {}", warning.replace(char::is_control, " "));
        }
        // In JSON, this pair of values stands for a network's hubs.
        let uses_hubs = self.value("relay").is_some_and(|it| it == "disabled")
            && self.value("no-relay").is_some_and(|it| it == false);
        for (key, line) in self.settings.keys().filter_map(|key| Some((key, self.line(key)?))) {
            let _ = match key == "relay" && uses_hubs {
                true => writeln!(text, "# relay is not set: the node uses the hubs of its network"),
                false => writeln!(text, "{}", line.text(key)),
            };
        }
        text
    }
}

impl Line {
    fn new(key: &str, value: Value, settings: &Settings) -> Self {
        let origin = settings.origin(key);
        let is_set = !value.is_null() || is_secret(key) && origin != Origin::Default;
        let hidden = is_secret(key) && is_set;
        let (variable, file, line) = match &origin {
            Origin::Variable(name) => (Some(name.clone()), None, None),
            Origin::Manager(name) => (Some((*name).to_owned()), None, None),
            Origin::File(path, line) => (None, Some(path.display().to_string()), Some(*line)),
            Origin::Flag | Origin::Ticket | Origin::Default => (None, None, None),
        };
        let value = if hidden { Value::Null } else { value };
        let saved = settings.layers.saved().map(|it| it.path());
        let is_saved = matches!(&origin, Origin::File(path, _) if Some(path.as_path()) == saved);
        let origin = if is_saved { SAVED } else { name(&origin) }.to_owned();
        Self { value, hidden, origin, variable, file, line }
    }

    fn text(&self, key: &str) -> String {
        let setting = match (self.hidden, toml_value(&self.value)) {
            (true, _) => format!("# {key} is hidden"),
            (false, None) => format!("# {key} is not set"),
            (false, Some(value)) => format!("{key} = {value}"),
        };
        let origin = match (&self.variable, &self.file, self.line) {
            (Some(variable), ..) => format!("${variable}"),
            (_, Some(file), Some(line)) => format!("{file}, line {line}"),
            _ => self.origin.clone(),
        };
        format!("{setting:<COLUMN$}  # {origin}")
    }
}

fn tag_warnings(settings: &Settings) -> Vec<String> {
    let tags = settings.tags();
    let keys = named_like_settings(tags.iter().map(|(key, _)| key));
    let warning = |key| {
        format!(
            "`{key}` is a tag that all peers can read, not a setting: move settings above [tag]"
        )
    };
    keys.into_iter().map(warning).chain(super::warnings::case_warnings(&tags)).collect()
}

fn name(origin: &Origin) -> &'static str {
    match origin {
        Origin::Flag => "flag",
        Origin::Variable(_) => "variable",
        Origin::File(..) => "file",
        Origin::Manager(_) => "service manager",
        Origin::Ticket => "ticket",
        Origin::Default => DEFAULT,
    }
}

fn toml_value(value: &Value) -> Option<String> {
    toml::Value::try_from(value).ok().map(|value| value.to_string())
}

fn is_secret(key: &str) -> bool {
    key == "topic-secret"
}
