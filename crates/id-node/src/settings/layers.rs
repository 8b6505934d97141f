//! The layers of settings (flags, variables, configuration file, saved settings) and the origin of
//! each value.

use std::{
    collections::BTreeSet,
    ffi::OsString,
    net::SocketAddrV4,
    num::NonZeroU32,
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
    ACCEPT_SECRET_FILE,
    args::{Args, Show, exit_with},
    change::Change,
    enrolment::Enrolment,
    file::{self, Document},
    kinds::Time,
    layer::Values,
    options::Options,
    saved::Saved,
    table::{Layer, SavedBy, Setting},
    tags::{self, TagList},
};
use crate::{
    access::parse_ids,
    data_dir::{as_created, default_data_dir},
    services,
    text::without_line_end,
};

/// The flags and environment variables, which are fixed for the life of the process.
#[derive(Debug, Clone)]
pub struct Given {
    pub args: Args,
    flags: Layer,
    variables: Layer,
    enrolment: Option<Enrolment>,
    change: Option<Change>,
    /// The data directory if no setting names one, in place of the user's.
    default_dir: Option<PathBuf>,
    /// The keys of the flags that `init` or `join` stores in other files than the saved settings.
    stored_elsewhere: Vec<&'static str>,
}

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
        Self {
            args: Args { config, options, verbose: 0, command: None },
            flags: Layer::default(),
            variables: Layer::default(),
            enrolment: None,
            change: None,
            default_dir: None,
            stored_elsewhere: Vec::new(),
        }
    }

    /// Parses flags and variables as separate layers.
    fn of(line: impl IntoIterator<Item = OsString>) -> Self {
        let matches = |command: clap::Command, line| {
            command.try_get_matches_from(line).unwrap_or_else(|usage| exit_with(&usage))
        };
        let settings = |command, line| {
            let matches = matches(command, line);
            let args = Args::of(&matches);
            (Layer::of(&matches).with_options(&args.options), args)
        };
        let reset = Resettable::<OsStr>::Reset;
        let without_variables = Args::command_line()
            .mut_args(|arg| arg.env(reset.clone()).default_value(reset.clone()));
        let line = line.into_iter().map(without_line_end).collect::<Vec<_>>();
        let (flags, args) = settings(flattened(&without_variables), line.clone());
        let (variables, Args { config, .. }) =
            settings(Args::command_line(), vec!["id-node".into()]);
        let subcommands = matches(without_variables, line);
        let change = Change::of(&subcommands);
        let args = Args {
            config: args.config.or(config),
            options: flags.or(&variables).options(),
            command: change.is_none().then(|| Args::of(&subcommands).command).flatten(),
            ..args
        };
        let enrolment = Enrolment::of(&subcommands);
        Self {
            args,
            flags,
            variables,
            enrolment,
            change,
            default_dir: None,
            stored_elsewhere: Vec::new(),
        }
    }

    /// Returns the subcommand `init` or `join`, if one is given.
    #[doc(hidden)]
    pub fn enrolment(&self) -> Option<&Enrolment> {
        self.enrolment.as_ref()
    }

    /// Returns the subcommand `config set` or `config unset`, if one is given.
    #[doc(hidden)]
    pub fn change(&self) -> Option<&Change> {
        self.change.as_ref()
    }

    /// Returns the same settings for a service, with its directory and its file as defaults.
    #[doc(hidden)]
    pub fn for_service(&self, data_dir: PathBuf, config: Option<PathBuf>) -> Self {
        let args = Args { config: self.args.config.clone().or(config), ..self.args.clone() };
        Self { args, default_dir: Some(data_dir), ..self.clone() }
    }

    /// Records that another file than the saved settings keeps the value of this flag.
    #[doc(hidden)]
    pub fn store_elsewhere(&mut self, key: &'static str) {
        self.stored_elsewhere.push(key);
    }

    /// Returns the keys of the flags that `init` and `join` save.
    #[doc(hidden)]
    pub fn flags_to_save(&self) -> Vec<&'static str> {
        self.flags.settings().filter(|it| self.saves(it)).map(|it| it.key).collect()
    }

    fn saves(&self, setting: &Setting) -> bool {
        setting.traits.saved == SavedBy::All && !self.stored_elsewhere.contains(&setting.key)
    }

    /// Returns the variables and flags of `init` or `join` that a later start would miss.
    #[doc(hidden)]
    pub fn unsaved(&self) -> Vec<String> {
        let variables = self.variables.settings().filter(|it| !self.flags.overrides(it));
        let flag =
            self.flags.accept_secret_file.as_ref().map(|_| format!("--{ACCEPT_SECRET_FILE}"));
        variables.filter(|it| self.saves(it)).map(Setting::variable).chain(flag).collect()
    }

    /// Returns the flags with these keys.
    pub(super) fn flags(&self, keys: &[&str]) -> Layer {
        self.flags.only(|it| keys.contains(&it.key))
    }

    /// Returns the flags on top of the variables. A caller may have changed `args`.
    fn layer(&self) -> Layer {
        self.flags.or(&self.variables).with_options(&self.args.options)
    }

    /// Reads the configuration file and adds it as the lowest layer. [`Settings`](super::Settings)
    /// adds the saved settings below it, once the network is known.
    pub fn with_file(&self) -> Result<Layers> {
        let read = |path: &Path| {
            let document = file::read(path).with_context(|| format!("--config {}", path.display()));
            document.map(|it| (path.to_owned(), it))
        };
        Ok(Layers::new(self.clone(), self.args.config.as_deref().map(read).transpose()?, None))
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

/// The merged flags, variables, configuration file and saved settings.
#[derive(Debug, Clone)]
pub struct Layers {
    given: Given,
    /// The value of each option from the highest layer that sets it.
    pub options: Options,
    pub(super) merged: Layer,
    file: Option<(PathBuf, Document)>,
    /// The saved settings, if they apply.
    saved: Option<Saved>,
    /// Saved settings that have no effect, one sentence each.
    ignored: Vec<String>,
}

impl Layers {
    fn new(given: Given, file: Option<(PathBuf, Document)>, saved: Option<Saved>) -> Self {
        let below = file.iter().map(|(_, it)| it).chain(saved.iter().map(Saved::document));
        let merged = below.fold(given.layer(), |above, it| above.or(&it.layer));
        let ignored = saved.iter().flat_map(Saved::unknown_keys).collect();
        Self { given, options: merged.options(), merged, file, saved, ignored }
    }

    /// Adds the data directory's saved settings, unless they are for another network than `topic`.
    pub(super) fn with_saved_for(self, topic: Option<&str>) -> Result<Self> {
        let Some(dir) = self.data_dir()? else { return Ok(self) };
        let saved = Saved::read(&dir)?;
        Ok(match saved.is_for(topic) {
            true => self.with_saved(saved),
            false => Self { ignored: saved.of_other_network().into_iter().collect(), ..self },
        })
    }

    pub(super) fn with_saved(self, saved: Saved) -> Self {
        Self::new(self.given, self.file, Some(saved))
    }

    /// Returns the layers with `saved` as the highest, so that all its values can be validated.
    pub(super) fn with_saved_on_top(mut self, saved: Saved) -> Self {
        let is_kept = |it: &Setting| !saved.document().layer.overrides(it);
        self.given.args.options = self.given.layer().only(is_kept).options();
        self.given.flags = self.given.flags.only(is_kept);
        self.given.variables = self.given.variables.only(is_kept);
        self.file.iter_mut().for_each(|(_, it)| it.layer = it.layer.only(is_kept));
        self.with_saved(saved)
    }

    /// Replaces the flags with these keys by `saved`, which contains them, so that `config set` can
    /// change them. A flag stays if it overrides a variable or the configuration file.
    #[doc(hidden)]
    pub fn with_flags_saved(mut self, keys: &[&str], saved: Saved) -> Self {
        let (top, between) = (self.given.layer(), self.between());
        let is_moved = |it: &Setting| {
            keys.contains(&it.key)
                && !between.overrides(it)
                && (it.to_json)(&top) == (it.to_json)(&self.given.flags)
        };
        let (flags, top) =
            (self.given.flags.only(|it| !is_moved(it)), top.only(|it| !is_moved(it)));
        (self.given.flags, self.given.args.options) = (flags, top.options());
        self.with_saved(saved)
    }

    /// Returns the layers between the flags and the saved settings.
    fn between(&self) -> Layer {
        self.file.iter().fold(self.given.variables.clone(), |above, (_, it)| above.or(&it.layer))
    }

    /// Returns the variable or the file's key that overrides a saved setting in a start without flags.
    #[doc(hidden)]
    pub fn overrider(&self, key: &str) -> Option<String> {
        let (between, setting) = (self.between(), Setting::named(key)?);
        let winner = if (setting.is_set)(&between) { setting } else { setting.opposite()? };
        let mut given = Given { flags: Layer::default(), ..self.given.clone() };
        given.args.options = given.variables.options();
        let name = Self::new(given, self.file.clone(), None).source_name(winner.key);
        between.overrides(setting).then_some(name)
    }

    /// Returns the data directory, or `None` for an ephemeral node.
    pub(super) fn data_dir(&self) -> Result<Option<PathBuf>> {
        if self.options.ephemeral.unwrap_or(false) {
            return Ok(None);
        }
        let dir = self.options.data_dir.clone().or_else(|| self.given.default_dir.clone());
        let dir = dir.or_else(default_data_dir).map(as_created);
        dir.map(Some).context("no home directory: use --data-dir or --ephemeral")
    }

    /// Returns the saved settings, if they apply.
    #[doc(hidden)]
    pub fn saved(&self) -> Option<&Saved> {
        self.saved.as_ref()
    }

    /// Returns a sentence for each saved setting that has no effect.
    #[doc(hidden)]
    pub fn ignored(&self) -> &[String] {
        &self.ignored
    }

    /// Returns the flags and variables.
    pub fn given(&self) -> &Given {
        &self.given
    }

    /// Returns each option by key, taking the fields of [`Options`] from `options`.
    pub fn values(&self, options: &Options) -> Values {
        self.merged.with_options(options).values()
    }

    /// Returns the validated tags.
    pub(super) fn tags(&self, network: &Network) -> Result<Tags> {
        let tags = self.merged.tag.as_ref().map(TagList::parse).transpose().context("--tag")?;
        let tags = tags.unwrap_or_default();
        tags::check_secrets(&tags, network)?;
        Ok(tags)
    }

    /// Returns the validated services, with the configured tags.
    pub(super) fn services(&self, network: &Network) -> Result<services::Config> {
        let (Layer { service, service_user, dns, .. }, tags) = (&self.merged, self.tags(network)?);
        let specs = service.clone().unwrap_or_default().specs().context("--service")?;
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
        self.merged.dns
    }

    pub(super) fn failure_timeout(&self) -> Result<Duration> {
        Time::parse(&self.merged.failure_timeout()).context("--failure-timeout")
    }

    /// Returns the rate of the node's relay, if it has one.
    pub(super) fn relay_rate(&self, network: &Network) -> Result<Option<NonZeroU32>> {
        let rate = NonZeroU32::new(self.merged.relay_rate())
            .context("--relay-rate: expected at least 1")?;
        ensure!(
            !self.merged.serve_relay() || network.is_private(),
            "--serve-relay requires a private network: `id-node init NAME` starts one"
        );
        Ok(self.merged.serve_relay().then_some(rate))
    }

    /// Returns the advertised addresses.
    pub(super) fn advertise(&self) -> Result<Vec<HostPort>> {
        let list = self.merged.advertise.as_deref().unwrap_or_default();
        let hosts = HostPort::parse_list(list).context("--advertise")?;
        ensure!(
            hosts.len() <= MAX_ADVERTISED,
            "--advertise: expected at most {MAX_ADVERTISED} addresses"
        );
        Ok(hosts)
    }

    /// Returns the address of the DHT server, if one is configured.
    pub fn dht_server(&self) -> Option<SocketAddrV4> {
        self.merged.dht_server
    }

    /// Returns the file with an additional accepted secret.
    pub fn accept_secret_file(&self) -> Option<&Path> {
        self.merged.accept_secret_file.as_deref()
    }

    /// Returns the node ids that may rotate the secret, besides the data directory's operator key.
    pub(super) fn secret_operators(&self) -> Result<BTreeSet<PublicKey>> {
        let ids = self.merged.secret_operator.as_deref().map(parse_ids).transpose();
        Ok(ids.context("--secret-operator")?.unwrap_or_default())
    }

    /// Returns how long gone peers are remembered.
    pub fn remember_gone(&self) -> Duration {
        Duration::from_secs(3600 * u64::from(self.merged.remember_gone()))
    }

    /// Returns the path of the configuration file, if any.
    pub fn file(&self) -> Option<&Path> {
        self.file.as_ref().map(|(path, _)| path.as_path())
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
        let option = key.split('.').next().unwrap_or(key);
        let Some(setting) = Setting::named(option) else { return Origin::Default };
        if (setting.is_set)(&self.given.layer()) {
            let Given { flags, variables, .. } = &self.given;
            return match (setting.is_set)(variables) && !(setting.is_set)(flags) {
                true => Origin::Variable(setting.variable()),
                false => Origin::Flag,
            };
        }
        let saved = self.saved.iter().filter(|_| (setting.is_set)(&self.merged));
        let files = self.file.iter().map(|(path, it)| (path.as_path(), it));
        let mut files = files.chain(saved.map(|it| (it.path(), it.document())));
        let file = files.find(|(_, it)| (setting.is_set)(&it.layer));
        let names = setting.traits.renamed.map_or([key; 2], |name| [name, setting.key]);
        let line = file.and_then(|(path, it)| {
            Some(Origin::File(path.into(), *names.iter().find_map(|name| it.lines.get(*name))?))
        });
        line.unwrap_or(Origin::Default)
    }
}

#[cfg(test)]
mod tests {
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
            (given.args.config.clone(), given.layer().values(), given.flags.values())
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
