//! `config show`: the effective settings and their origins.

use std::{
    fmt::Write as _,
    path::{Path, PathBuf},
};

use id_node::{
    data_dir::{is_locked, last_network, running_settings},
    service,
    settings::{
        ACCEPT_SECRET_FILE, FAILURE_TIMEOUT, Options, Origin, REMEMBER_GONE, Settings,
        named_like_settings,
    },
};
use id_proto::{PeerRef, Ticket};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use super::logging::filter_by_variable;

/// Version of the JSON format. Minor versions add fields; major versions break readers.
const FORMAT_VERSION: &str = "1.2";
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
        Self::of(settings, without_secrets(settings.in_force()))
    }

    /// Returns a report with absolute paths, for readers in another working directory.
    pub(crate) fn with_whole_paths(settings: &Settings) -> Self {
        let whole =
            |path: Option<PathBuf>| path.map(|path| std::path::absolute(&path).unwrap_or(path));
        let options = without_secrets(settings.in_force());
        let options = Options {
            data_dir: whole(options.data_dir),
            topic_secret_file: whole(options.topic_secret_file),
            deny_file: whole(options.deny_file),
            allow_file: whole(options.allow_file),
            ..options
        };
        let mut shown = Self::of(settings, options);
        let accepted = settings.layers.accept_secret_file().map(Path::to_owned);
        let line = shown.settings.get_mut(ACCEPT_SECRET_FILE);
        if let Some((line, file)) = line.zip(whole(accepted)) {
            line["value"] = file.display().to_string().into();
        }
        shown
    }

    fn of(settings: &Settings, options: Options) -> Self {
        let mut values = settings.layers.values(&options);
        let hours = settings.layers.remember_gone().as_secs() / 3600;
        values.insert(REMEMBER_GONE.to_owned(), hours.into());
        let timeout = humantime::format_duration(settings.failure_timeout());
        values.insert(FAILURE_TIMEOUT.to_owned(), timeout.to_string().into());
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
            warnings: misplaced(settings),
            node: None,
        }
    }

    /// Returns the settings of the node running in the data directory, unless any other option is
    /// set.
    pub(crate) fn running(settings: &Settings) -> Option<Self> {
        let options = Options { data_dir: None, ..settings.layers.options.clone() };
        if settings.layers.file().is_some()
            || settings.layers.values(&options).values().any(|value| !value.is_null())
        {
            return None;
        }
        let named = settings.layers.options.data_dir.is_some();
        let services = if named { Vec::new() } else { service::data_dirs() };
        settings.data_dir.iter().chain(&services).find_map(|dir| {
            let recorded = running_settings(dir).filter(|_| is_locked(dir))?;
            let mut shown: Self = serde_json::from_str(&recorded).ok()?;
            // The secret may have been rotated since the settings were written.
            if let Some(network) = last_network(dir).ok().flatten().and_then(|it| it.network().ok())
            {
                shown.network_tag = network.tag().to_string();
            }
            Some(Self { node: Some(dir.to_owned()), ..shown })
        })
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
            let _ = writeln!(text, "# Warning: {warning}");
        }
        for (key, line) in &self.settings {
            if let Ok(line) = Line::deserialize(line) {
                let _ = writeln!(text, "{}", line.text(key));
            }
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
        Self { value, hidden, origin: name(&origin).to_owned(), variable, file, line }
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

fn misplaced(settings: &Settings) -> Vec<String> {
    let tags = settings.tags();
    let keys = named_like_settings(tags.iter().map(|(key, _)| key));
    let warning = |key| {
        format!(
            "`{key}` is a tag that all peers can read, not a setting: move settings above [tag]"
        )
    };
    keys.into_iter().map(warning).collect()
}

fn name(origin: &Origin) -> &'static str {
    match origin {
        Origin::Flag => "flag",
        Origin::Variable(_) => "variable",
        Origin::File(..) => "file",
        Origin::Manager(_) => "service manager",
        Origin::Ticket => "ticket",
        Origin::Default => "default",
    }
}

fn toml_value(value: &Value) -> Option<String> {
    toml::Value::try_from(value).ok().map(|value| value.to_string())
}

fn is_secret(key: &str) -> bool {
    key == "topic-secret"
}

/// Removes invitations, which contain the secret, from bootstrap tickets.
fn without_secrets(options: Options) -> Options {
    let shown = |item: &str| match item.trim().parse() {
        Ok(PeerRef::Ticket(ticket)) => Ticket { invitation: None, ..ticket }.to_string(),
        _ => item.to_owned(),
    };
    let shown = |list: String| list.split(',').map(shown).collect::<Vec<_>>().join(",");
    Options { bootstrap: options.bootstrap.map(shown), ..options }
}
