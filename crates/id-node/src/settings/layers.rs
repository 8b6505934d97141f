//! The layers of settings (flags, variables, configuration file) and the origin of each value.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::OsString,
    net::SocketAddrV4,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use clap::{
    ArgAction, Args as _,
    builder::{OsStr, Resettable},
};
use id_discovery::daemon::MAX_ADVERTISED;
use id_proto::{HostPort, Network, Tags, iroh_base::PublicKey};

use super::{
    added::Added,
    args::{Args, Options, Show, exit_with},
    enrolment::Enrolment,
    tags,
};
use crate::{
    access::parse_ids,
    config_file::{ConfigFile, KeyLines},
    services,
    text::without_line_end,
};

/// Option values by key, with `null` for unset ones.
pub type Values = serde_json::Map<String, serde_json::Value>;

/// The flags and environment variables, which are fixed for the life of the process.
#[derive(Debug, Clone)]
pub struct Given {
    pub args: Args,
    added: Added,
    enrolment: Option<Enrolment>,
    origins: BTreeMap<String, Origin>,
}

/// The origin of a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Origin {
    Flag,
    /// An `ID_NODE_*` variable, by name.
    Variable(String),
    /// A line of the configuration file.
    File(PathBuf, usize),
    /// A service manager such as systemd, by the name of its variable.
    Manager(&'static str),
    /// A bootstrap ticket with an invitation.
    Ticket,
    Default,
}

impl Given {
    /// Parses the process's arguments and environment. Exits after a usage error, `--help` or
    /// `--version`.
    pub fn read() -> Self {
        // This pass includes the variables, so that their errors are reported too.
        let line = std::env::args_os().map(without_line_end);
        if let Err(usage) = Args::command_line().try_get_matches_from(line) {
            exit_with(&usage);
        }
        Self::of(std::env::args_os())
    }

    /// Wraps options that another program has parsed. Their origins are unknown.
    pub fn of_options(config: Option<PathBuf>, options: Options) -> Self {
        let args = Args { config, options, verbose: 0, command: None };
        Self { args, added: Added::default(), enrolment: None, origins: BTreeMap::new() }
    }

    /// Parses flags and variables as separate layers.
    fn of(line: impl IntoIterator<Item = OsString>) -> Self {
        let of = |command: clap::Command, line| {
            let matches = command.try_get_matches_from(line);
            let matches = matches.unwrap_or_else(|usage| exit_with(&usage));
            (Args::of(&matches), Added::of(&matches), Enrolment::of(&matches))
        };
        let reset = Resettable::<OsStr>::Reset;
        let without_variables = Args::command_line()
            .mut_args(|arg| arg.env(reset.clone()).default_value(reset.clone()));
        let line = line.into_iter().map(without_line_end).collect::<Vec<_>>();
        let (flags, added, _) = of(flattened(&without_variables), line.clone());
        let (Args { command, .. }, _, enrolment) = of(without_variables, line);
        let (variables, added_by_variables, _) = of(Args::command_line(), vec!["id-node".into()]);
        let origins = origins(
            &values(&flags.options, &added),
            &values(&variables.options, &added_by_variables),
        );
        let args = Args {
            config: flags.config.or(variables.config),
            options: flags.options.or(variables.options),
            command,
            ..flags
        };
        Self { args, added: added.or(added_by_variables), enrolment, origins }
    }

    /// Returns the subcommand `init` or `join`, if one is given.
    #[doc(hidden)]
    pub fn enrolment(&self) -> Option<&Enrolment> {
        self.enrolment.as_ref()
    }

    /// Reads the configuration file and adds it as the lowest layer.
    pub fn with_file(&self) -> Result<Layers> {
        let file = self.args.config.as_deref().map(File::read).transpose()?;
        let below = file.as_ref().map(|file| file.options.clone()).unwrap_or_default();
        let options = self.args.options.clone().or(below);
        let below = file.as_ref().map(|file| file.added.clone()).unwrap_or_default();
        let added = self.added.clone().or(below);
        Ok(Layers { given: self.clone(), options, added, file })
    }
}

/// Returns a parser that skips the subcommand. With subcommands, clap lets a repeated flag such as
/// `--tag` after the subcommand replace the occurrences before it.
fn flattened(command: &clap::Command) -> clap::Command {
    let words = clap::Arg::new("words").num_args(0..).action(ArgAction::Append);
    let flat = clap::Command::new("id-node").args(command.get_arguments()).args_override_self(true);
    Show::augment_args(flat.args(Enrolment::flags()))
        .arg(words.value_parser(clap::value_parser!(OsString)))
}

/// Returns clap's definition of every option. An option's key is its long flag.
fn options() -> impl Iterator<Item = clap::Arg> {
    let command = Added::augment_args(Options::augment_args(clap::Command::new("")));
    command.get_arguments().cloned().collect::<Vec<_>>().into_iter()
}

/// Returns each option by key.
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

/// The merged flags, variables and configuration file.
#[derive(Debug, Clone)]
pub struct Layers {
    given: Given,
    /// The value of each option from the highest layer that sets it.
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
    /// Returns the flags and variables.
    pub fn given(&self) -> &Given {
        &self.given
    }

    /// Returns each option by key, taking the fields of [`Options`] from `options`.
    pub fn values(&self, options: &Options) -> Values {
        values(options, &self.added)
    }

    /// Returns the validated tags.
    pub(super) fn tags(&self, network: &Network) -> Result<Tags> {
        let tags = self.added.tags().context("--tag")?;
        tags::check_secrets(&tags, network)?;
        Ok(tags)
    }

    /// Returns the validated services, with the configured tags.
    pub(super) fn services(&self, network: &Network) -> Result<services::Config> {
        let (Added { service, service_user, dns, .. }, tags) = (&self.added, self.tags(network)?);
        let specs = services::parse_all(service).context("--service")?;
        services::check_room(&specs, &tags).context("--service")?;
        let users =
            parse_ids(service_user.as_deref().unwrap_or_default()).context("--service-user")?;
        ensure!(dns.is_none_or(|it| it.port() != 0), "--dns: expected a fixed port, such as 8600");
        let unset = [
            ("service", specs.is_empty()),
            ("service-user", users.is_empty()),
            ("dns", dns.is_none()),
        ];
        for (key, is_unset) in unset {
            ensure!(
                is_unset || network.is_private(),
                "--{key} requires a private network: `id-node init NAME` starts one"
            );
        }
        Ok(services::Config { specs, users, tags })
    }

    /// Returns the address of the DNS server, if one is configured.
    pub fn dns(&self) -> Option<std::net::SocketAddr> {
        self.added.dns
    }

    pub(super) fn failure_timeout(&self) -> Result<Duration> {
        self.added.failure_timeout().context("--failure-timeout")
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

    /// Returns the address of the DHT server, if one is configured.
    pub fn dht_server(&self) -> Option<SocketAddrV4> {
        self.added.dht_server()
    }

    /// Returns the file with an additional accepted secret.
    pub fn accept_secret_file(&self) -> Option<&Path> {
        self.added.accept_secret_file()
    }

    /// Returns the node ids that may rotate the secret, besides the data directory's operator key.
    pub(super) fn secret_operators(&self) -> Result<BTreeSet<PublicKey>> {
        let ids = self.added.secret_operator().map(parse_ids).transpose();
        Ok(ids.context("--secret-operator")?.unwrap_or_default())
    }

    /// Returns how long gone peers are remembered.
    pub fn remember_gone(&self) -> Duration {
        self.added.remember_gone()
    }

    /// Returns the path of the configuration file, if any.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_ref().map(|file| file.path.as_path())
    }

    /// Replaces each flag in `error` with the variable or the file's key that set the option.
    pub(super) fn blame(&self, error: &anyhow::Error) -> anyhow::Error {
        let text = format!("{error:#}");
        let (mut blamed, mut rest) = (String::new(), text.as_str());
        while let Some(at) = rest.find("--") {
            let (before, from) = rest.split_at(at);
            let is_of_flag = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
            let end = from.find(|c| !is_of_flag(c)).unwrap_or(from.len());
            let (flag, after) = from.split_at(from[..end].trim_end_matches('.').len());
            blamed += before;
            blamed += &self.source_name(flag);
            rest = after;
        }
        anyhow::anyhow!(blamed + rest)
    }

    fn source_name(&self, flag: &str) -> String {
        let key = flag.trim_start_matches('-');
        match self.origin(key) {
            Origin::Variable(name) => name,
            Origin::File(path, line) => format!("{key} ({}, line {line})", path.display()),
            _ => flag.replacen('.', " ", 1),
        }
    }

    /// Returns the origin of an option, or of a nested key such as `tag.role`.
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
    fn flag_key_and_variable_names_match() {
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
    fn flags_mean_the_same_on_both_sides_of_a_subcommand() {
        let flags =
            ["--config=c", "--data-dir=d", "--no-dht", "--tag=a=1", "-v", "--tag=b=2", "-v"];
        let summary = |given: Given| {
            (given.args.config, values(&given.args.options, &given.added), given.origins)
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
