//! One machine of a fleet: its disk, its clock, and the process that performs the outputs of its
//! [`Trust`].

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_proto::{
    Network, NetworkTag,
    iroh_base::{EndpointAddr, PublicKey},
    roster::RosterInvitation,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    Event, Fleet, Observer, Ticket,
    calls::LATENCY,
    links::{Company, REDIAL_INTERVAL, Topic},
};
use crate::{
    KeyringHint, Now, Role,
    keyring::{Restrictions, Secrets, SigningKeys},
    simulation::{key, stand_ins::Disk},
    trust::{Input, Output, Save, SecretSettings, Setup, Surroundings, Trust, Write},
};

const WRITE_TIME: Duration = Duration::from_millis(5);
/// The time after which a crashed node is started again.
const RESTART_DELAY: Duration = Duration::from_secs(2);

pub(super) struct Machine {
    pub(super) id: PublicKey,
    pub(super) keys: SigningKeys,
    /// The secret in its settings. Without one, it starts with the saved secret.
    pub(super) configured: Option<Network>,
    /// The operator keys in its settings.
    pub(super) trusted: BTreeSet<PublicKey>,
    /// The invitation in its settings.
    pub(super) invitation: Option<RosterInvitation>,
    /// Whether its settings turn off automatic changes of the secret.
    pub(super) keeps_secret: bool,
    /// `None` until it is installed.
    pub(super) disk: Option<Disk>,
    pub(super) process: Option<Process>,
    /// When its process has work to do, or is started again after a crash.
    pub(super) due: Option<Duration>,
    pub(super) n_runs: u32,
    /// The machines whose addresses it has.
    pub(super) known: BTreeSet<usize>,
    /// The name that it last announced.
    pub(super) name: Option<String>,
    /// Every secret that it has ever had.
    pub(super) given: BTreeSet<String>,

    /// Machines on different sides cannot reach each other.
    pub(super) side: u8,
    /// The error of its clock, in seconds.
    pub(super) clock_error: i64,
    pub(super) is_full: bool,
    /// The extra time for each of its saves and calls.
    pub(super) lag: Duration,
    /// The number of outputs and file writes after which it crashes.
    pub(super) crash_after: Option<u32>,
}

/// The state that a restart loses.
pub(super) struct Process {
    trust: Trust<Ticket>,
    started_at: Duration,
    /// The state that its request handlers read.
    pub(super) secrets: Arc<Secrets>,
    pub(super) restrictions: Restrictions,
    pub(super) topics: Vec<Topic>,
    /// The version of the keyring that it announces. `None` while its secret is unsaved.
    pub(super) announced: Option<u64>,
    pub(super) company: Company,
}

impl Machine {
    pub(super) fn new(at: usize) -> Self {
        let keys = SigningKeys { identity: key(at), operator: Some(key(1000 + at)) };
        let (configured, trusted, invitation, disk, process, due, n_runs) = Default::default();
        let (known, name, given, side, clock_error, is_full, lag, crash_after) = Default::default();
        Self {
            id: keys.identity.public(),
            keys,
            configured,
            trusted,
            invitation,
            keeps_secret: false,
            disk,
            process,
            due,
            n_runs,
            known,
            name,
            given,
            side,
            clock_error,
            is_full,
            lag,
            crash_after,
        }
    }

    pub(super) fn operator_key(&self) -> PublicKey {
        self.keys.operator.as_ref().unwrap().public()
    }

    /// Counts an output or a write. Returns whether the machine crashes instead of performing it.
    fn crashes(&mut self) -> bool {
        let has_crashed = self.crash_after.take_if(|n| *n == 0).is_some();
        self.crash_after = self.crash_after.map(|n| n - 1);
        has_crashed
    }
}

impl<O: Observer> Fleet<O> {
    /// Starts a machine that has a data directory. A running process is killed first.
    pub(super) fn boot(&mut self, at: usize) {
        self.kill(at);
        let (now, unix, seed) = (self.now, self.unix(at), self.rng.random::<u64>());
        let remembered = self.machines[at].known.iter().map(|it| self.id(*it).into()).collect();
        let machine = &mut self.machines[at];
        let Some(disk) = &mut machine.disk else { return };
        let network = machine.configured.clone().or_else(|| disk.network.clone()).unwrap();
        let (files, mut rng) = (disk.load(&network, unix), StdRng::seed_from_u64(!seed));
        let setup = Setup {
            keys: machine.keys.clone(),
            role: Role::Member,
            settings: SecretSettings {
                operators: machine.trusted.clone(),
                rekey_notice: (!machine.keeps_secret).then_some(SecretSettings::REKEY_NOTICE),
                ..SecretSettings::of(network)
            },
            fresh_secret: Box::new(move || format!("{at}:{:08x}", rng.random::<u32>())),
        };
        let mut trust = Trust::new(setup, files);
        let _ = trust.save_history(|it| write(disk, machine.is_full, it));
        let secrets = Arc::new(trust.secrets().clone());
        let restrictions = secrets.restrictions(&[], unix);
        let (topics, announced, company) = Default::default();
        machine.process = Some(Process {
            trust,
            started_at: now,
            secrets,
            restrictions,
            topics,
            announced,
            company,
        });
        machine.n_runs += 1;
        self.schedule(at, REDIAL_INTERVAL, Event::Redial);
        self.handle(at, Input::Start { remembered, seed });
        self.machines[at].invitation.clone().inspect(|it| self.give(at, it));
    }

    /// Cuts a machine's power.
    pub(super) fn kill(&mut self, at: usize) {
        (self.machines[at].process, self.machines[at].due) = (None, None);
        self.relink_at = Some(self.now);
    }

    /// Stops a machine, and lets it finish its saves.
    pub(super) fn stop(&mut self, at: usize) {
        self.handle(at, Input::Stop);
        let run = self.machines[at].n_runs;
        let is_its_save =
            |_: &_, it: &mut _| matches!(it, (of, n, Event::Save(_)) if (*of, *n) == (at, run));
        while let Some((_, (.., Event::Save(save)))) = {
            let next = self.events.extract_if(.., is_its_save).next();
            next.filter(|_| self.is_running(at))
        } {
            self.save(at, save);
        }
        self.kill(at);
    }

    fn crash(&mut self, at: usize) {
        self.note(format_args!("{at} crashes"));
        self.kill(at);
        self.machines[at].due = Some(self.now + RESTART_DELAY);
    }

    /// Passes an input to machine `at`, if it runs, and performs the outputs.
    pub(super) fn handle(&mut self, at: usize, input: Input<Ticket>) {
        let (true_now, error) = (self.now, self.machines[at].clock_error);
        let Some(process) = &mut self.world.machines[at].process else { return };
        let offset = Duration::from_secs(error.unsigned_abs());
        let unix = if error < 0 { true_now - offset } else { true_now + offset };
        let now = Now { mono: true_now - process.started_at, unix };
        let joined: Vec<NetworkTag> = process.topics.iter().map(|it| it.network.tag()).collect();
        process.company.now = true_now.as_secs();
        let (peers, bootstrap) = (&process.company, &[]);
        process.trust.handle(input, &Surroundings { now, peers, joined: &joined, bootstrap });
        let due = process.trust.due(now).map(|it| (process.started_at + it).max(true_now));
        let outputs: Vec<_> = std::iter::from_fn(|| process.trust.next_output()).collect();
        self.machines[at].due = due;
        let mut has_changed = false;
        for output in outputs {
            if self.machines[at].crashes() {
                return self.crash(at);
            }
            has_changed |= matches!(output, Output::Publish(_) | Output::Follow(..));
            self.perform(at, output);
        }
        if has_changed {
            self.observer.on_change(&self.world, at);
        }
    }

    fn perform(&mut self, at: usize, output: Output<Ticket>) {
        let Machine { process: Some(process), given, name, lag, .. } = &mut self.world.machines[at]
        else {
            unreachable!("the machine runs");
        };
        let lag = *lag;
        match output {
            Output::Publish(secrets) => {
                given.extend(secrets.wanted().all().map(|it| it.invitation().secret));
                process.secrets = secrets;
            }
            Output::Restrict(restrictions) => {
                *name = restrictions.own_name.clone().or(name.take());
                process.restrictions = *restrictions;
                self.update_topics(at, None);
            }
            Output::Follow(follow, _) => {
                process.announced = follow.version;
                self.update_topics(at, Some(follow.wanted));
            }
            Output::Save(save) => self.schedule(at, WRITE_TIME + lag, Event::Save(save)),
            Output::Update(peer, update) => {
                if let Some(peer) = self.index(&peer).filter(|it| self.reaches(at, *it)) {
                    let hint = Input::Hint(KeyringHint::Update(self.id(at), update));
                    self.schedule(peer, LATENCY, Event::Input(hint));
                }
            }
            Output::Request(mut exchange) => {
                let call = exchange.begin();
                self.schedule(at, LATENCY + lag, Event::Call(exchange, call));
            }
            Output::Search => {
                let all =
                    (0..self.machines.len()).filter(|it| self.has_mdns && self.reaches(at, *it));
                let found = all.map(|it| EndpointAddr::from(self.id(it))).collect();
                self.schedule(at, Duration::from_secs(1), Event::Input(Input::Found(found)));
            }
            Output::Forget(peer) => {
                process.company.gone.retain(|it| it.0 != peer);
                self.index(&peer).map(|it| self.machines[at].known.remove(&it));
            }
            Output::Respond(ticket, reply) => self.on_reply(at, ticket, reply),
            Output::Warn(warning) => self.world.warnings.push((at, self.world.now, warning)),
            Output::WithdrawPasses | Output::Switching { .. } => {}
        }
    }

    pub(super) fn save(&mut self, at: usize, save: Save) {
        let (machine, mut has_crashed) = (&mut self.machines[at], false);
        let saved = save.perform(|it| {
            has_crashed = has_crashed || machine.crashes();
            match has_crashed {
                true => Err("crashed"),
                false => write(machine.disk.as_mut().unwrap(), machine.is_full, it),
            }
        });
        if has_crashed {
            return self.crash(at);
        }
        if saved.error.is_none() {
            self.observer.on_saved(&self.world, at);
        }
        self.handle(at, Input::Saved(saved));
    }
}

/// A full disk still takes empty files, and a file that does not change is not written.
fn write(disk: &mut Disk, is_full: bool, write: &Write) -> Result<(), &'static str> {
    let needs_room = match write {
        Write::Roster(_) | Write::Keyring(_) | Write::Rekey(_) => true,
        Write::Network(new) => disk.network.as_ref().is_none_or(|it| it.tag() != new.tag()),
        Write::Admission(new) => disk.admission.as_ref() != Some(new),
        Write::MarkBehind(_) | Write::UnmarkBehind(_) | Write::Stale(_) => false,
    };
    if is_full && needs_room {
        return Err("no space left");
    }
    disk.write(write);
    Ok(())
}
