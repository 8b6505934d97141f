//! `init`, `join` and `leave`: change the network of the data directory, and say what happened.
//!
//! [`Stored::transition`] decides what each command does in each state.

mod invitation;
mod join;

use std::{
    io::{IsTerminal, Write, stderr, stdin},
    path::{Path, PathBuf},
    sync::Arc,
};

use anyhow::{Context, Result, anyhow, ensure};
use id_discovery::daemon::enrolment::{self, Request, Stored, Transition};
use id_node::{
    config_file::LogFormat,
    data_dir::{self, DataDir, RuntimeFile},
    service,
    settings::{Enrolment, Given, Origin, Settings},
    text,
};
use id_proto::iroh_base::EndpointAddr;

use self::join::Join;
use super::logging;

/// The flags whose effect outlasts `--no-start`, or that concern only the command's output.
const LASTING_FLAGS: [&str; 4] = ["data-dir", "name", "log-format", "log-level"];

/// A validated subcommand.
#[expect(clippy::large_enum_variant, reason = "a program has one")]
pub(crate) enum Plan {
    Init {
        topic: String,
        target: Target,
    },
    Join(Join),
    Leave {
        path: PathBuf,
        is_confirmed: bool,
    },
    /// The invitation contains the secret, and works as a bootstrap ticket.
    SharedSecret,
}

/// The node that `init` or `join` prepares.
pub(crate) struct Target {
    path: PathBuf,
    settings: Settings,
    starts: bool,
}

impl Plan {
    /// Validates the subcommand. An invitation with a secret is added to the bootstrap peers.
    pub(crate) fn new(command: &Enrolment, given: &mut Given) -> Result<Self> {
        match command {
            Enrolment::Init { network, .. } => {
                let topic = text::seen(network);
                text::ambiguity(&topic).map_or(Ok(()), |why| Err(anyhow!("TOPIC: {why}")))?;
                Ok(Self::Init { topic, target: Target::new(given, command.starts())? })
            }
            Enrolment::Join(args) => {
                Ok(Join::new(args, given)?.map_or(Self::SharedSecret, Self::Join))
            }
            Enrolment::Leave(args) => {
                let options = given.with_file()?.options;
                ensure!(
                    options.topic_secret.is_none() && options.topic_secret_file.is_none(),
                    "the settings would enter the network again: remove its topic and secret first"
                );
                let path = Settings::data_dir_of(given)
                    .context("--ephemeral: there is nothing to leave")?;
                Ok(Self::Leave { path, is_confirmed: args.yes })
            }
        }
    }

    /// Changes the data directory. Returns peers to join through.
    pub(crate) fn perform(self) -> Result<Vec<EndpointAddr>> {
        match self {
            Self::SharedSecret => {}
            Self::Init { topic, target } => init(&topic, &target)?,
            Self::Join(join) => return join.perform(),
            Self::Leave { path, is_confirmed } => leave(&path, is_confirmed)?,
        }
        Ok(Vec::new())
    }
}

/// Records that the data directory is meant for a private network, before anything can fail.
pub(crate) fn mark_pending(command: &Enrolment, given: &Given) -> Result<()> {
    let dir = Settings::data_dir_of(given).filter(|_| !matches!(command, Enrolment::Leave(_)));
    Ok(dir.map_or(Ok(()), |dir| data_dir::begin_enrolment(&dir))?)
}

/// Returns the format of the command's messages.
pub(crate) fn log_format(given: &Given) -> LogFormat {
    let layers = given.with_file();
    layers.map_or(given.args.options.log_format, |it| it.options.log_format).unwrap_or_default()
}

fn init(topic: &str, target: &Target) -> Result<()> {
    let before = Stored::read(&target.path)?;
    let transition = before.transition(Request::Init(topic));
    if transition != Transition::Stay {
        let dir = target.open(&before, &transition)?;
        enrolment::found(&dir, topic, target.settings.live.name.clone())?;
    }
    target.report("founded", &before, &transition, &[])?;
    if matches!(transition, Transition::Enter | Transition::Replace) {
        let start = if target.starts { "" } else { "start the node, and " };
        logging::note(&format!("next: {start}add a machine with `id-cli invite --name NAME`"));
    }
    Ok(())
}

fn leave(path: &Path, is_confirmed: bool) -> Result<()> {
    let stored = Stored::read(path)?;
    if stored.transition(Request::Leave) == Transition::Stay {
        logging::note(&format!("{} is in no private network", path.display()));
        return Ok(());
    }
    let dir = DataDir::open(path)?;
    if !is_confirmed && stored.is_only_operator() {
        ensure!(
            stdin().is_terminal(),
            "{}: add another with `id-cli operators add NAME`, or run `id-node leave --yes`",
            only_operator(&stored)
        );
        confirm(&stored)?;
    }
    let (kept, topic) = (dir.set_aside(true)?, stored.topic().unwrap_or_default());
    logging::note(&format!("left {topic}; its keys and files are kept in {}", kept.display()));
    if let Some(me) = stored.me.filter(|_| stored.member().is_some() && !stored.is_only_operator())
    {
        logging::note(&format!(
            "they stay valid until an operator runs `id-cli revoke {}`",
            me.fmt_short()
        ));
    }
    Ok(())
}

fn only_operator(stored: &Stored) -> String {
    let topic = stored.roster.as_ref().map_or("", |it| it.topic());
    format!(
        "this machine is the only operator of {topic}, which can then neither invite nor revoke"
    )
}

/// Warns before the only operator leaves, and asks if there is a terminal.
fn confirm(stored: &Stored) -> Result<()> {
    logging::note(&only_operator(stored));
    if stdin().is_terminal() && stderr().is_terminal() {
        write!(stderr(), "Leave that network? [y/N] ")?;
        let answer = stdin().lines().next().transpose()?.unwrap_or_default();
        ensure!(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"), "nothing is changed");
    }
    Ok(())
}

impl Target {
    fn new(given: &Given, starts: bool) -> Result<Self> {
        let settings = Settings::before_enrolment(given)?;
        let path = settings.data_dir.clone();
        let path =
            path.context("--ephemeral: a member needs a data directory; a temporary one will do")?;
        Ok(Self { path, settings, starts })
    }

    /// Locks the directory for `transition`.
    fn open(&self, before: &Stored, transition: &Transition) -> Result<Arc<DataDir>> {
        let dir = DataDir::open(&self.path)?;
        if self.replaces(transition) && before.is_only_operator() {
            confirm(before)?;
        }
        Ok(dir.into())
    }

    fn replaces(&self, transition: &Transition) -> bool {
        *transition == Transition::Replace
            || matches!(transition, Transition::Resume(from) if *from != self.path)
    }

    /// Reports the new state, and the options that had no effect, except the `saved` options.
    fn report(
        &self,
        verb: &str,
        before: &Stored,
        transition: &Transition,
        saved: &[&str],
    ) -> Result<()> {
        if let Some(topic) = before.topic().filter(|_| self.replaces(transition)) {
            let kept = self.path.join("previous-*");
            logging::note(&format!(
                "left {topic}; its keys and files are kept in {}",
                kept.display()
            ));
        }
        let after = Stored::read(&self.path)?;
        let name = after.member().and_then(|it| it.name.as_deref());
        if !self.starts {
            super::ignored_name(&self.settings, name).inspect(|line| logging::note(line));
            self.report_unsaved(saved);
        }
        let has_service = RuntimeFile::read(&service::runtime_dir()).ok().flatten();
        if self.settings.origin("data-dir") == Origin::Default
            && has_service.is_some_and(|it| Some(it.node_id) != after.me)
        {
            let dir = service::data_dir();
            logging::note(&format!(
                "the running service is unchanged: it has --data-dir {}",
                dir.display()
            ));
        }
        let verb = match transition {
            Transition::Stay => "already in",
            Transition::Resume(_) => "back in",
            _ => verb,
        };
        let name = name.map(|name| format!(" as {name}")).unwrap_or_default();
        logging::note(&format!("{verb} {}{name}", after.topic().unwrap_or_default()));
        Ok(())
    }

    fn report_unsaved(&self, saved: &[&str]) {
        let layers = &self.settings.layers;
        let is_saved = |key: &str| LASTING_FLAGS.contains(&key) || saved.contains(&key);
        let keys = layers.values(&layers.options).into_iter().map(|(key, _)| key);
        let unsaved = keys.filter(|key| layers.origin(key) == Origin::Flag && !is_saved(key));
        let flags = unsaved.map(|key| format!("--{key}")).collect::<Vec<_>>().join(", ");
        if !flags.is_empty() {
            logging::note(&format!("not saved: {flags}; the node needs them in its own settings"));
        }
    }
}
