//! `init`, `join` and `leave`: change the network of the data directory, and say what happened.
//!
//! [`Stored::action_for`] decides what each command does in each state.

mod confirmation;
mod flags;
mod invitation;
mod join;
mod relay;
mod shared_secret;
#[cfg(unix)]
mod terminal;

use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::SystemTime,
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use id_discovery::{
    DataDir,
    daemon::{
        Roster, data_dir,
        enrolment::{self, EnrolAction, Request, Stored},
        text,
    },
};
use id_proto::roster::RosterInvitation;

use self::{
    confirmation::Confirmation, invitation::Invitation, join::Join, shared_secret::SharedSecret,
};
pub(crate) use self::{
    flags::{report_failure, save_at_start},
    invitation::follow_file,
};
use id_discovery::Relay;
use id_settings::{Enrolment, Given, LogFormat, Settings, Start, system_service};

use super::{
    logging,
    saved::{self, Snapshot},
    target,
};

/// A validated subcommand.
#[expect(clippy::large_enum_variant, reason = "a program has one")]
pub(crate) enum Plan {
    Init {
        topic: String,
        target: Target,
    },
    Join(Join),
    /// `join` without an invitation, on a member.
    Stay(Target),
    Leave {
        path: PathBuf,
        confirmation: Confirmation,
        /// The data directory of this machine's service, if the command leaves that service
        /// unchanged.
        service: Option<PathBuf>,
    },
    /// The invitation contains the secret, and works as a bootstrap ticket.
    SharedSecret(SharedSecret),
}

/// The node that `init` or `join` prepares.
pub(crate) struct Target {
    path: PathBuf,
    settings: Settings,
    starts: bool,
    confirmation: Confirmation,
    /// The relays inherited from the invitation. `None` if the settings already choose the relays.
    inherited: Option<Relay>,
}

impl Plan {
    /// Validates the subcommand. An invitation with a secret is added to the bootstrap peers.
    pub(crate) fn new(command: &Enrolment, given: &mut Given) -> Result<Self> {
        if given.is_saving() {
            given.import_saved()?;
        }
        match command {
            Enrolment::Init { network, start } => {
                let topic = text::seen(network);
                text::ambiguity(&topic).map_or(Ok(()), |why| Err(anyhow!("TOPIC: {why}")))?;
                let target =
                    Target::new(given, start, None, |it| it.roster_topic() == Some(&topic))?;
                Ok(Self::Init { topic, target })
            }
            Enrolment::Join(args) => match invitation::read(args)? {
                Invitation::Given(text) => Join::plan(&text, args, given),
                Invitation::Absent(why) => Target::of_member(given, args, &why).map(Self::Stay),
            },
            Enrolment::Leave(args) => {
                let chosen = target::for_leave(given)?;
                let options = chosen.with_file()?.options;
                ensure!(
                    options.topic_secret.is_none() && options.topic_secret_file.is_none(),
                    "the settings would enter the network again: remove its topic and secret first"
                );
                let path = Settings::data_dir_of(&chosen)
                    .context("--ephemeral: there is nothing to leave")?;
                if target::is_service(&path) {
                    ensure_service_stays_out(&path)?;
                }
                Ok(Self::Leave {
                    path,
                    confirmation: Confirmation::of_flag(args.yes),
                    service: target::passed_over(&chosen),
                })
            }
        }
    }

    /// Changes the data directory.
    pub(crate) fn perform(self) -> Result<join::Contacts> {
        match self {
            Self::SharedSecret(join) => join.confirm()?,
            Self::Init { topic, target } => init(&topic, &target)?,
            Self::Join(join) => return join.perform(),
            Self::Stay(target) => {
                target.finish("", &Snapshot::take(&target.path)?, &EnrolAction::Stay)?
            }
            Self::Leave { path, confirmation, service } => {
                leave(&path, confirmation)?;
                service.inspect(|dir| report_unchanged(dir));
            }
        }
        Ok(join::Contacts::default())
    }
}

/// Records that the data directory is meant for a private network, so that a new node does not join
/// the public one after a failed enrolment. `refusal` is the error of [`Plan::new`].
///
/// If the command was refused, nothing is recorded for a node that has run before, or that was
/// given a ticket of the public network.
pub(crate) fn mark_pending(
    command: &Enrolment,
    given: &Given,
    refusal: Option<&anyhow::Error>,
) -> Result<()> {
    let dir = Settings::data_dir_of(given).filter(|_| !matches!(command, Enrolment::Leave(_)));
    let Some(dir) = dir.filter(|dir| !data_dir::is_locked(dir)) else { return Ok(()) };
    let has_run = data_dir::last_network(&dir).is_ok_and(|it| it.is_some());
    if refusal.is_some_and(|it| has_run || it.is::<join::PublicTicket>()) {
        return Ok(());
    }
    Ok(data_dir::begin_enrolment(&dir)?)
}

/// Returns the format of the command's messages.
pub(crate) fn log_format(given: &Given) -> LogFormat {
    let layers = given.with_file();
    layers.map_or(given.args.options.log_format, |it| it.options.log_format).unwrap_or_default()
}

fn init(topic: &str, target: &Target) -> Result<()> {
    let before = Snapshot::take(&target.path)?;
    let action = before.stored.action_for(Request::Init(topic));
    if action != EnrolAction::Stay {
        let dir = target.open(&before.stored, &action)?;
        enrolment::found(&dir, topic, target.settings.name.clone())?;
    }
    target.finish("founded", &before, &action)?;
    if matches!(action, EnrolAction::Enter | EnrolAction::Replace) {
        let start = if target.starts { "" } else { "start the node, and " };
        logging::note(&format!("next: {start}add a machine with `id-cli invite --name NAME`"));
    }
    Ok(())
}

fn leave(path: &Path, confirmation: Confirmation) -> Result<()> {
    super::owner::adopt(path);
    let before = Snapshot::take(path)?;
    let stored = &before.stored;
    if stored.action_for(Request::Leave) == EnrolAction::Stay {
        logging::note(&format!("{} is in no private network", path.display()));
        return Ok(());
    }
    let dir = DataDir::open(path)?;
    confirmation.before_leave(stored, path)?;
    let (kept, topic) = (dir.set_aside()?, stored.topic().unwrap_or_default());
    logging::note(&format!("left {topic}; its keys and files are kept in {}", kept.display()));
    if let Some(me) = stored.me.filter(|_| stored.member().is_some() && !stored.is_only_operator())
    {
        logging::note(&format!(
            "they stay valid until an operator runs `id-cli revoke {}`",
            me.fmt_short()
        ));
    }
    before.report_switch(path).map(drop)
}

/// Fails if the service's own settings hold a secret, with which it would enter the network again.
fn ensure_service_stays_out(dir: &Path) -> Result<()> {
    let layers = Given::of_options(target::service_config(dir), Default::default()).with_file()?;
    let has_secret =
        layers.options.topic_secret.is_some() || layers.options.topic_secret_file.is_some();
    let credential = Some(system_service::credential_file(dir)).filter(|file| file.exists());
    match credential.or_else(|| target::service_config(dir).filter(|_| has_secret)) {
        Some(file) => bail!(
            "the service would enter the network again with the secret from {}: remove that first",
            file.display()
        ),
        None => Ok(()),
    }
}

fn report_unchanged(service: &Path) {
    let dir = service.display();
    logging::note(&format!("this machine's service is unchanged: it has --data-dir {dir}"));
}

/// Returns a warning if the node in `path` is the only hub that it knows, and has other members.
pub(super) fn only_hub(stored: &Stored, path: &Path) -> Option<String> {
    let (roster, me) = (stored.roster.as_ref()?, stored.me?);
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let hubs = data_dir::hubs(path, roster.topic());
    let is_only = stored.member().is_some() && matches!(hubs[..], [hub] if hub.id == me);
    (is_only && roster.members(now).any(|(id, _)| *id != me)).then(|| {
        format!(
            "warning: this machine is the only hub of {}, which members behind NAT need to reach each \
             other: keep it running as a hub until another one has joined (`id-node join --listen-port \
             4433 --serve-relay`), and `id-cli status` on the members shows that one as up",
            roster.topic()
        )
    })
}

impl Target {
    /// `is_wanted` returns whether a directory has the roster that the command names.
    fn new(
        given: &mut Given,
        start: &Start,
        invitation: Option<&RosterInvitation>,
        is_wanted: impl Fn(&Stored) -> bool,
    ) -> Result<Self> {
        // The name is stored in the roster instead of the saved settings, and an operator may
        // change it there.
        given.store_elsewhere("name");
        let stored = Settings::data_dir_of(given).and_then(|dir| Stored::read(&dir).ok());
        // A command without flags only starts the node or returns it to a network, so it keeps the
        // saved settings. The exception is a command whose invitation shows that it repeats an
        // earlier one.
        let is_repeated =
            stored.as_ref().zip(invitation).is_some_and(|(it, used)| join::may_have_used(it, used));
        if given.flags_to_save().is_empty() && !is_repeated {
            given.disable_saving();
        }
        let stored = stored.filter(is_wanted);
        let settings =
            Settings::before_enrolment(given, stored.as_ref().and_then(Stored::roster_topic))?;
        let path = settings.data_dir.clone();
        let path =
            path.context("--ephemeral: a member needs a data directory; a temporary one will do")?;
        Ok(Self {
            path,
            settings,
            starts: !start.no_start,
            confirmation: Confirmation::of_flag(start.yes),
            inherited: None,
        })
    }

    /// Returns the target of a `join` without an invitation; `why` explains why there is none.
    /// Fails unless the node is already a member.
    fn of_member(given: &mut Given, args: &id_settings::Join, why: &str) -> Result<Self> {
        let dir = Settings::data_dir_of(given);
        let stored = dir.as_deref().map(Stored::read).transpose()?;
        let is_member =
            stored.is_some_and(|it| it.is_home() && (it.is_entitled() || it.has_lost_roster()));
        ensure!(is_member, "{why}: make an invitation with `id-cli invite`");
        if args.file.is_some() || args.invitation.is_some() {
            logging::note(&format!("{why}; this machine is a member, and needs no invitation"));
        }
        Self::new(given, &args.start, None, |_| true)
    }

    /// Locks the directory for `action`.
    fn open(&self, before: &Stored, action: &EnrolAction) -> Result<Arc<DataDir>> {
        let dir = DataDir::open(&self.path)?;
        if self.replaces(action) {
            self.confirmation.before_switch(before, &self.path)?;
        }
        Ok(dir.into())
    }

    fn replaces(&self, action: &EnrolAction) -> bool {
        *action == EnrolAction::Replace
            || matches!(action, EnrolAction::Resume(from) if *from != self.path)
    }

    /// Saves the default settings for a new network: `serve-relay` for its founder, or the relays
    /// from the invitation. This happens only on entering the network, so a repeated command, as
    /// after an upgrade, opens no port and contacts no new relay.
    fn save_defaults(&self, stored: &Stored) -> Result<()> {
        let operators = stored.roster.as_ref().map(Roster::operators).unwrap_or_default();
        let is_founder = stored.me.is_some_and(|me| operators.first() == Some(&me));
        if self.inherited.is_none() && !(is_founder && self.settings.uses_hubs()) {
            return Ok(());
        }
        let update = saved::Update::begin(&self.path)?;
        let Some(relay) = &self.inherited else {
            return update.write(&update.current()?.with_serve_relay()?).map(drop);
        };
        logging::note(&format!("the invitation sets --relay {relay}, which is saved"));
        update.write(&update.current()?.with_relay(relay.clone())?).map(drop)
    }

    /// Brings the saved settings in line with the new state, and reports it.
    fn finish(&self, verb: &str, before: &Snapshot, action: &EnrolAction) -> Result<()> {
        let after = Stored::read(&self.path)?;
        if *action != EnrolAction::Stay && !after.continues(&before.stored) {
            if let Some(topic) = before.stored.topic() {
                let kept = self.path.join("previous-*");
                logging::note(&format!(
                    "left {topic}; its keys and files are kept in {}",
                    kept.display()
                ));
            }
            if !before.report_switch(&self.path)? {
                saved::set_aside(&self.path)?;
                self.save_defaults(&after)?;
            }
        }
        let name = after.member().and_then(|it| it.name.as_deref());
        flags::report_kept(self.settings.layers.given(), &self.path);
        if !self.starts {
            let permanent = after.member().filter(|it| it.expires.is_none());
            super::warnings::ignored_name(&self.settings, permanent)
                .inspect(|line| logging::note(line));
            flags::save_for_later(&self.settings, &self.path)?;
            logging::note(&format!("prepared the data directory {}", self.path.display()));
        }
        target::passed_over(self.settings.layers.given()).inspect(|dir| report_unchanged(dir));
        let verb = match action {
            EnrolAction::Stay => "already in",
            _ if !after.is_entitled() => "rejoining",
            EnrolAction::Resume(_) => "back in",
            _ => verb,
        };
        let name = name.map(|name| format!(" as {name}")).unwrap_or_default();
        logging::note(&format!("{verb} {}{name}", after.topic().unwrap_or_default()));
        Ok(())
    }
}
