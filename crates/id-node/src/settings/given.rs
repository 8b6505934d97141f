//! What is set, and where: by a flag, a variable or a key of the configuration file.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    net::SocketAddrV4,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::{
    Args as _,
    builder::{OsStr, Resettable},
};
use id_discovery::daemon::MAX_ADVERTISED;
use id_proto::{HostPort, Network, Tags, iroh_base::PublicKey};

use super::{
    added::Added,
    args::{Args, Options, explain},
    tags,
};
use crate::{
    access::parse_ids,
    config_file::{ConfigFile, KeyLines},
    text::without_line_end,
};

/// Values by the keys of options; `null` if one isn't set.
pub type Values = serde_json::Map<String, serde_json::Value>;

/// The command line and the variables: what doesn't change while the process lives.
#[derive(Debug, Clone)]
pub struct Given {
    pub args: Args,
    added: Added,
    origins: BTreeMap<String, Origin>,
}

/// Where a value comes from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Flag,
    /// A variable of ours, by its name.
    Variable(String),
    /// A line of the configuration file.
    File(PathBuf, usize),
    /// What systemd or the like hands over: a variable, and what it names.
    Manager(&'static str),
    /// A ticket to join through, which invites.
    Ticket,
    Default,
}

impl Given {
    /// Reads the command line and the variables; explains itself and ends the process if asked to,
    /// or if they make no sense.
    pub fn read() -> Self {
        // Help, and errors, know of the variables.
        let line = std::env::args_os().map(without_line_end);
        if let Err(usage) = Args::command_line().try_get_matches_from(line) {
            explain(&usage);
        }
        Self::of(std::env::args_os())
    }

    /// What another program was given in the node's stead; where, isn't known.
    pub fn of_options(config: Option<PathBuf>, options: Options) -> Self {
        let args = Args { config, options, verbose: 0, command: None };
        Self { args, added: Added::default(), origins: BTreeMap::new() }
    }

    /// Flags and variables are layers, as the configuration file is one.
    fn of(line: impl IntoIterator<Item = OsString>) -> Self {
        let of = |command: clap::Command, line| {
            let matches = command.try_get_matches_from(line);
            let matches = matches.unwrap_or_else(|usage| explain(&usage));
            (Args::of(&matches), Added::of(&matches))
        };
        let reset = Resettable::<OsStr>::Reset;
        let without_variables = Args::command_line()
            .mut_args(|arg| arg.env(reset.clone()).default_value(reset.clone()));
        let line = line.into_iter().map(without_line_end).collect::<Vec<_>>();
        let (flags, added) = of(without_variables, line);
        let (variables, added_by_variables) = of(Args::command_line(), vec!["id-node".into()]);
        let origins = origins(
            &values(&flags.options, &added),
            &values(&variables.options, &added_by_variables),
        );
        let args = Args {
            config: flags.config.or(variables.config),
            options: flags.options.or(variables.options),
            ..flags
        };
        Self { args, added: added.or(added_by_variables), origins }
    }

    /// With the configuration file, as it is now.
    pub fn with_file(&self) -> Result<Layers> {
        let file = self.args.config.as_deref().map(File::read).transpose()?;
        let below = file.as_ref().map(|file| file.options.clone()).unwrap_or_default();
        let options = self.args.options.clone().or(below);
        let below = file.as_ref().map(|file| file.added.clone()).unwrap_or_default();
        let added = self.added.clone().or(below);
        Ok(Layers { given: self.clone(), options, added, file })
    }
}

/// Every option, as clap knows it. Its long flag is its key.
fn options() -> impl Iterator<Item = clap::Arg> {
    let command = Added::augment_args(Options::augment_args(clap::Command::new("")));
    command.get_arguments().cloned().collect::<Vec<_>>().into_iter()
}

/// Each option by its key.
fn values(options: &Options, added: &Added) -> Values {
    options.values().into_iter().chain(added.values()).collect()
}

fn origins(flags: &Values, variables: &Values) -> BTreeMap<String, Origin> {
    let origin = |arg: clap::Arg| {
        let key = arg.get_long()?.to_owned();
        let origin = match (flags[&key].is_null(), variables[&key].is_null()) {
            (false, _) => Origin::Flag,
            (true, false) => Origin::Variable(arg.get_env()?.to_string_lossy().into_owned()),
            (true, true) => return None,
        };
        Some((key, origin))
    };
    options().filter_map(origin).collect()
}

/// All that is set.
#[derive(Debug, Clone)]
pub struct Layers {
    given: Given,
    /// What is set at all, by whatever beats the others.
    pub options: Options,
    added: Added,
    file: Option<File>,
}

#[derive(Debug, Clone)]
struct File {
    path: PathBuf,
    options: Options,
    added: Added,
    lines: KeyLines,
}

impl File {
    fn read(path: &Path) -> Result<Self> {
        let read = ConfigFile::read_all(path);
        let (file, added, lines) = read.with_context(|| format!("--config {}", path.display()))?;
        Ok(Self { path: path.to_owned(), options: file, added, lines })
    }
}

impl Layers {
    /// The flags and variables among it.
    pub fn given(&self) -> &Given {
        &self.given
    }

    /// Each option by its key, with those of `options` in place of the ones that were set.
    pub fn values(&self, options: &Options) -> Values {
        values(options, &self.added)
    }

    /// The tags that are set.
    pub(super) fn tags(&self, network: &Network) -> Result<Tags> {
        let tags = self.added.tags().context("--tag")?;
        tags::check_secrets(&tags, network)?;
        Ok(tags)
    }

    /// Returns the advertised addresses.
    pub(super) fn advertise(&self) -> Result<Vec<HostPort>> {
        let list = self.added.advertise().unwrap_or_default();
        let hosts = HostPort::parse_list(&list).context("--advertise")?;
        ensure!(
            hosts.len() <= MAX_ADVERTISED,
            "--advertise: expected at most {MAX_ADVERTISED} addresses"
        );
        Ok(hosts)
    }

    /// Where to serve the DHT to others; nowhere, unless that is asked for.
    pub fn dht_server(&self) -> Option<SocketAddrV4> {
        self.added.dht_server()
    }

    /// The file with another secret that is accepted.
    pub fn accept_secret_file(&self) -> Option<&Path> {
        self.added.accept_secret_file()
    }

    /// Those who may change the secret, besides whoever may read the data directory.
    pub(super) fn secret_operators(&self) -> Result<BTreeSet<PublicKey>> {
        let ids = self.added.secret_operator().map(parse_ids).transpose();
        Ok(ids.context("--secret-operator")?.unwrap_or_default())
    }

    /// For how long peers are remembered that are gone.
    pub fn remember_gone(&self) -> Duration {
        self.added.remember_gone()
    }

    /// The configuration file, if there is one.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_ref().map(|file| file.path.as_path())
    }

    /// An error that calls what is set as whoever has set it does. It comes with the names of flags.
    pub(super) fn blame(&self, error: &anyhow::Error) -> anyhow::Error {
        let text = format!("{error:#}");
        let (mut blamed, mut rest) = (String::new(), text.as_str());
        while let Some(at) = rest.find("--") {
            let (before, from) = rest.split_at(at);
            let is_of_flag = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let end = from.find(|c| !is_of_flag(c)).unwrap_or(from.len());
            let (flag, behind) = from.split_at(from[..end].trim_end_matches('.').len());
            blamed += before;
            blamed += &self.called(flag);
            rest = behind;
        }
        anyhow::anyhow!(blamed + rest)
    }

    fn called(&self, flag: &str) -> String {
        let key = flag.trim_start_matches('-');
        match self.origin(key) {
            Origin::Variable(name) => name,
            Origin::File(path, line) => format!("{key} ({}, line {line})", path.display()),
            _ => flag.replacen('.', " ", 1),
        }
    }

    /// Where the value of an option comes from that is set; or a part of it, as `tag.role`.
    pub fn origin(&self, key: &str) -> Origin {
        let values = values(&self.given.args.options, &self.given.added);
        let option = key.split('.').next().unwrap_or(key);
        if values.get(option).is_some_and(|value| !value.is_null()) {
            return self.given.origins.get(option).cloned().unwrap_or(Origin::Flag);
        }
        let line = |file: &File| Some(Origin::File(file.path.clone(), *file.lines.get(key)?));
        self.file.as_ref().and_then(line).unwrap_or(Origin::Default)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn given(args: &[&str]) -> Given {
        Given::of(std::iter::once(&"id-node").chain(args).map(Into::into))
    }

    #[test]
    fn every_option_has_a_key_of_its_flags_name_and_a_variable() {
        let keys = values(&Options::default(), &Added::default());
        let mut flags: Vec<_> = options().map(|arg| arg.get_long().unwrap().to_owned()).collect();
        flags.sort();
        let mut keys: Vec<_> = keys.keys().cloned().collect();
        keys.sort();
        assert_eq!(keys, flags);
        for arg in options() {
            let variable = format!("ID_NODE_{}", arg.get_id().as_str().to_uppercase());
            assert_eq!(arg.get_env().unwrap().to_str(), Some(variable.as_str()));
        }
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
    fn flags_behind_a_subcommand_are_as_good_as_those_before_it() {
        let before = given(&["--name", "n", "config", "show"]);
        let behind = given(&["config", "show", "--name", "n", "-vv"]);
        for given in [before, behind] {
            assert_eq!(given.args.options.name.as_deref(), Some("n"));
            assert_eq!(given.origins["name"], Origin::Flag);
            assert!(given.args.command.is_some());
        }
    }
    #[test]
    fn errors_call_settings_as_who_has_set_them_does() {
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
