//! The command line and the environment, as two layers of settings.

use std::{
    ffi::OsString,
    path::{Path, PathBuf},
};

use anyhow::{Context, Result};
use clap::{
    ArgAction, Args as _,
    builder::{OsStr, Resettable},
    error::ErrorKind,
};
use id_discovery::daemon::text::without_line_end;
use id_proto::limits::MAX_NAME_LEN;

use super::{
    ACCEPT_SECRET_FILE,
    args::{Args, Show, exit_with},
    change::Change,
    enrolment::Enrolment,
    file,
    items::Shape,
    layers::Layers,
    table::{Options, SETTINGS, SavedBy, Setting},
};

/// The flags and environment variables, which are fixed for the life of the process.
#[derive(Debug, Clone)]
pub struct Given {
    /// The flags and variables, merged. An option that the caller changes here counts as a flag.
    pub args: Args,
    flags: Options,
    variables: Options,
    enrolment: Option<Enrolment>,
    change: Option<Change>,
    pub(super) saving: Saving,
    /// The data directory if no setting names one, in place of the user's.
    pub(super) default_dir: Option<PathBuf>,
    /// The keys of the flags that `init` or `join` stores in other files than the saved settings.
    stored_elsewhere: Vec<&'static str>,
}

/// The relation of the flags to the saved settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Saving {
    /// The flags override the saved settings, for this run only.
    Never,
    /// The flags are merged into the saved settings, which are written once the command has
    /// succeeded.
    Pending,
    /// The flags have been saved, and the saved settings may have changed since.
    Done,
}

impl Given {
    /// Parses the process's arguments and environment. Exits after a usage error, `--help` or
    /// `--version`.
    pub fn read() -> Self {
        // This pass includes the variables, so that their errors are reported too.
        let line: Vec<_> = std::env::args_os().map(without_line_end).collect();
        if let Err(usage) = Args::command_line().try_get_matches_from(&line) {
            let is_help = usage.kind() == ErrorKind::DisplayHelp;
            let help = is_help.then(|| Args::for_help().try_get_matches_from(line).err());
            exit_with(&help.flatten().unwrap_or(usage));
        }
        Self::of(std::env::args_os())
    }

    /// Wraps options that another program has parsed. Their origins are unknown.
    pub fn of_options(config: Option<PathBuf>, options: Options) -> Self {
        Self {
            args: Args { config, options, verbose: 0, command: None },
            flags: Options::default(),
            variables: Options::default(),
            enrolment: None,
            change: None,
            saving: Saving::Never,
            default_dir: None,
            stored_elsewhere: Vec::new(),
        }
    }

    /// Parses flags and variables as separate layers.
    pub(super) fn of(line: impl IntoIterator<Item = OsString>) -> Self {
        let matches = |command: clap::Command, line| {
            command.try_get_matches_from(line).unwrap_or_else(|usage| exit_with(&usage))
        };
        let settings = |command, line| {
            let args = Args::of(&matches(command, line));
            (args.options.clone(), args)
        };
        let reset = Resettable::<OsStr>::Reset;
        let without_variables = Args::command_line()
            .mut_args(|arg| arg.env(reset.clone()).default_value(reset.clone()));
        let line = line.into_iter().map(without_line_end).collect::<Vec<_>>();
        let (flags, args) = settings(flattened(&without_variables), line.clone());
        let (mut variables, Args { config, .. }) =
            settings(Args::command_line(), vec!["id-node".into()]);
        let subcommands = matches(without_variables, line);
        let (change, enrolment) = (Change::of(&subcommands), Enrolment::of(&subcommands));
        // Truncate a name from the environment. An orchestrator passes its own name for the
        // machine, which in Kubernetes can have 253 bytes.
        if let (Some(Enrolment::Join(_)), Some(name)) = (&enrolment, &mut variables.name) {
            name.truncate(name.floor_char_boundary(MAX_NAME_LEN));
        }
        let args = Args {
            config: args.config.or(config),
            options: flags.or(&variables),
            command: change.is_none().then(|| Args::of(&subcommands).command).flatten(),
            ..args
        };
        let saves = matches!(enrolment, Some(Enrolment::Init { .. } | Enrolment::Join(_)));
        Self {
            args,
            flags,
            variables,
            enrolment,
            change,
            saving: if saves { Saving::Pending } else { Saving::Never },
            default_dir: None,
            stored_elsewhere: Vec::new(),
        }
    }

    /// Returns the subcommand `init`, `join` or `leave`, if one is given.
    pub fn enrolment(&self) -> Option<&Enrolment> {
        self.enrolment.as_ref()
    }

    /// Returns the subcommand `config set` or `config unset`, if one is given.
    pub fn change(&self) -> Option<&Change> {
        self.change.as_ref()
    }

    /// Returns the same settings for a service, with its directory and its file as defaults.
    pub fn for_service(&self, data_dir: PathBuf, config: Option<PathBuf>) -> Self {
        let args = Args { config: self.args.config.clone().or(config), ..self.args.clone() };
        Self { args, default_dir: Some(data_dir), ..self.clone() }
    }

    /// If the `--config` file is a copy of saved settings, treats its values as further flags, so
    /// that `init` or `join` saves them for the new network.
    ///
    /// # Errors
    ///
    /// Fails if the file is unreadable or invalid.
    pub fn import_saved(&mut self) -> Result<()> {
        let Some((path, document)) = self.read_file()?.filter(|(_, it)| it.is_saved) else {
            return Ok(());
        };
        let imported = document.layer.only(|it| it.traits.saved != SavedBy::None);
        let imported = imported.anchored(path.parent().unwrap_or(&path));
        let [flags, variables] = self.layers();
        self.flags = flags.or(&imported.only(|it| !variables.overrides(it)));
        (self.args.config, self.args.options) = (None, self.flags.or(&variables));
        Ok(())
    }

    /// Leaves the saved settings as they are, as a start without a subcommand does.
    pub fn disable_saving(&mut self) {
        self.saving = Saving::Never;
    }

    /// Returns whether the command has yet to save its flags.
    pub fn is_saving(&self) -> bool {
        self.saving == Saving::Pending
    }

    /// Records that the value of this flag is stored in another file, and not in the saved
    /// settings.
    pub fn store_elsewhere(&mut self, key: &'static str) {
        self.stored_elsewhere.push(key);
    }

    /// Returns the keys of the flags that `init` and `join` save.
    pub fn flags_to_save(&self) -> Vec<&'static str> {
        self.flags.settings().filter(|it| self.saves(it)).map(|it| it.key).collect()
    }

    pub(super) fn saves(&self, setting: &Setting) -> bool {
        setting.traits.saved == SavedBy::All && !self.stored_elsewhere.contains(&setting.key)
    }

    /// Returns the variables and flags of `init` or `join` that are not saved, and so would not
    /// apply to a later start.
    pub fn unsaved(&self) -> Vec<String> {
        let variables = self.variables.settings().filter(|it| !self.flags.overrides(it));
        let flag =
            self.flags.accept_secret_file.as_ref().map(|_| format!("--{ACCEPT_SECRET_FILE}"));
        variables.filter(|it| self.saves(it)).map(Setting::variable).chain(flag).collect()
    }

    /// Returns the flags that `init` and `join` record, wherever their values are stored.
    pub(super) fn recorded_flags(&self) -> Options {
        self.flags.only(|it| it.traits.saved == SavedBy::All)
    }

    /// Returns the flags and the variables.
    pub(super) fn layers(&self) -> [Options; 2] {
        let (mut flags, mut variables) = (self.flags.clone(), self.variables.clone());
        for setting in self.edited() {
            (setting.copy)(&mut flags, &self.args.options);
            (setting.copy)(&mut variables, &Options::default());
        }
        [flags, variables]
    }

    /// Returns the options that the caller has changed in [`Self::args`].
    pub(super) fn edited(&self) -> impl Iterator<Item = &'static Setting> + use<> {
        let parsed = self.flags.or(&self.variables).values();
        let current = self.args.options.values();
        SETTINGS.iter().filter(move |it| parsed[it.key] != current[it.key])
    }

    /// Reads the configuration file and adds it as the lowest layer. [`Settings`](super::Settings)
    /// adds the saved settings below it, once the network is known.
    pub fn with_file(&self) -> Result<Layers> {
        Ok(Layers::new(self.clone(), self.read_file()?))
    }

    fn read_file(&self) -> Result<Option<(PathBuf, file::Document)>> {
        let read = |path: &Path| {
            let document = file::read(path).with_context(|| format!("--config {}", path.display()));
            document.map(|it| (path.to_owned(), it))
        };
        self.args.config.as_deref().map(read).transpose()
    }
}

/// Returns a parser that treats the subcommand as a positional word. With real subcommands, clap
/// lets a repeatable flag such as `--tag` after the subcommand replace its occurrences before it.
/// In this parser, only single-valued flags replace their earlier occurrences.
fn flattened(command: &clap::Command) -> clap::Command {
    let replaceable = |arg: &clap::Arg| {
        let setting = SETTINGS.iter().find(|it| it.id == arg.get_id());
        match setting.is_none_or(|it| it.shape == Shape::Single) && arg.get_id() != "verbose" {
            true => arg.clone().overrides_with(arg.get_id()),
            false => arg.clone(),
        }
    };
    let words = clap::Arg::new("words").num_args(0..).action(ArgAction::Append);
    let flat = clap::Command::new("id-node").args(command.get_arguments().map(replaceable));
    Show::augment_args(flat.args(Enrolment::flags()))
        .arg(words.value_parser(clap::value_parser!(OsString)))
}
