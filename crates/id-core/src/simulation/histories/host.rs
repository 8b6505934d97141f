//! A simulated process: a node, and the production [`Trust`], whose outputs it performs.

use std::{sync::Arc, time::Duration};

use id_proto::{PeerEvent, iroh_base::EndpointAddr};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::{
    AccessList, KeyringHint, Role, View,
    failure_detector::FailureTimeout,
    gossip::Notice,
    keyring::{Secrets, SigningKeys},
    membership::{News, floor_without_record},
    overlay::{Input, Source},
    simulation::{Id, Network, NodeParams, stand_ins::Disk},
    standing::{Channels, Listing},
    trust::{self, Change, Exchange, Output, Reply, SecretSettings, Setup, Surroundings, Trust},
};

/// The number of saved peers through which a restarted node joins.
const MAX_REMEMBERED: usize = 30;

pub(super) struct Host {
    pub(super) id: Id,
    pub(super) keys: SigningKeys,
    pub(super) bootstrap: Vec<EndpointAddr>,
    pub(super) params: NodeParams,
    pub(super) settings: SecretSettings,
    pub(super) disk: Disk,
    /// The state that was last published.
    pub(super) secrets: Arc<Secrets>,
    pub(super) rng: StdRng,
    pub(super) is_patient: bool,
    /// Whether the host puts off all work on its roster and secrets, as one with a hung disk does.
    pub(super) is_lagging: bool,
    pub(super) process: Option<Process>,
}

/// The state that a restart loses.
pub(super) struct Process {
    view: Arc<View>,
    trust: Trust<()>,
    due: Option<Duration>,
    unsent: Vec<Exchange>,
    pub(super) hints: Vec<KeyringHint>,
    /// The requests in flight: when each ends, and whether it reaches its peer.
    pub(super) requests: Vec<(Duration, bool, Exchange)>,
    /// The events that the checker has not read.
    pub(super) events: Vec<PeerEvent>,
}

impl Host {
    pub(super) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("the host runs")
    }

    pub(super) fn view(&self) -> Option<&Arc<View>> {
        self.process.as_ref().map(|it| &it.view)
    }

    /// Returns the host's view, with the state from which its node decides whether that view is
    /// complete.
    pub(super) fn listing(&self, now: Duration) -> Listing<'_> {
        Listing {
            view: self.view().expect("the host runs"),
            secrets: Some(&self.secrets),
            channels: Channels { gossip: true, dht_or_dns: false, mdns: false, dht: None },
            now: self.params.clock(now),
        }
    }

    pub(super) fn start(&mut self, network: &mut Network) {
        self.params.started_at = network.now;
        let (now, mut rng) = (self.params.clock(network.now), StdRng::from_rng(&mut self.rng));
        let setup = Setup {
            keys: self.keys.clone(),
            role: Role::Member,
            settings: self.settings.clone(),
            fresh_secret: Box::new(move || rng.random::<u128>().to_string()),
        };
        let trust = Trust::new(setup, self.disk.load(&self.settings.network, now.unix.as_secs()));
        self.secrets = Arc::new(trust.secrets().clone());
        let keys = self.secrets.wanted().used;
        let restrictions = self.secrets.restrictions(&[], now.unix.as_secs());
        let (access, seq_floor) = (
            restrictions.narrow(&AccessList::default(), keys.tag()),
            floor_without_record(now.unix),
        );
        let params = NodeParams { keys: Some(keys), access, seq_floor, ..self.params.clone() };
        let seeds: Vec<_> = self.bootstrap.iter().map(|peer| peer.id).collect();
        network.launch(self.id, params, &seeds);
        self.step(Input::Restrict(restrictions.into()), network);
        self.step(Input::AccessChanged(Arc::default()), network);
        if self.is_patient {
            let timeout = FailureTimeout::new(Duration::from_secs(600)).expect("in range");
            self.step(Input::FailureTimeout(timeout), network);
        }
        for peer in self.remembered() {
            self.step(Input::Found { peer, source: Source::Remembered }, network);
        }
        self.process = Some(Process {
            view: Arc::new(network.nodes[self.id].view()),
            trust,
            due: None,
            unsent: Vec::new(),
            hints: Vec::new(),
            requests: Vec::new(),
            events: Vec::new(),
        });
        let (remembered, seed) = (self.remembered(), self.rng.random());
        self.handle(trust::Input::Start { remembered, seed }, network);
    }

    pub(super) fn stop(&mut self, is_graceful: bool, network: &mut Network) {
        self.save(network);
        if is_graceful {
            self.handle(trust::Input::Stop, network);
            network.leave(self.id)
        } else {
            network.kill(self.id)
        }
        self.process = None;
    }

    /// Saves the peers to the data directory.
    fn save(&mut self, network: &Network) {
        let members = network.nodes[self.id].members();
        let mut peers = members.peers_to_save();
        peers.truncate(MAX_REMEMBERED);
        if !peers.is_empty() {
            let known = members.known(self.params.clock(network.now).mono);
            self.params.known =
                known.map(|(peer, state, age)| (peer.clone(), state, age)).collect();
            self.params.remembered = peers;
        }
    }

    fn remembered(&self) -> Vec<EndpointAddr> {
        self.params.remembered.iter().map(|peer| peer.endpoint_addr()).collect()
    }

    pub(super) fn step(&self, input: Input<'_>, network: &mut Network) {
        network.with(self.id, |node, world| node.step(input, world));
    }

    /// Makes a change, and returns its result.
    pub(super) fn change(&mut self, change: Change, network: &mut Network) -> Reply {
        self.handle(trust::Input::Change(change, ()), network).expect("saves take no time")
    }

    /// Passes an input to the machine, and performs its outputs. Returns its response, if any.
    pub(super) fn handle(
        &mut self,
        input: trust::Input<()>,
        network: &mut Network,
    ) -> Option<Reply> {
        let (now, joined) = (self.params.clock(network.now), network.nodes[self.id].secrets());
        let process = self.process.as_mut().expect("the host runs");
        let (peers, bootstrap) = (&*process.view, &self.bootstrap[..]);
        process.trust.handle(input, &Surroundings { now, peers, joined: &joined, bootstrap });
        process.due = process.trust.due(now);
        let (mut reply, mut saved) = (None, None);
        while let Some(output) = self.running().trust.next_output() {
            match output {
                Output::Publish(secrets) => self.secrets = secrets,
                Output::Restrict(restrictions) => self.step(Input::Restrict(restrictions), network),
                Output::Follow(follow, _) => self.step(Input::Follow(follow), network),
                Output::Forget(peer) => self.step(Input::Forget(peer), network),
                Output::Save(save) => saved = Some(self.disk.save(save)),
                Output::Update(peer, update) => {
                    let notice = Notice::Roster(update);
                    network.with(self.id, |node, world| node.notify(peer, &notice, world));
                }
                Output::Request(exchange) => self.running().unsent.push(*exchange),
                Output::Respond((), result) => reply = Some(result),
                Output::Search
                | Output::WithdrawPasses
                | Output::Switching { .. }
                | Output::Warn(_) => {}
            }
        }
        saved.and_then(|it| self.handle(trust::Input::Saved(it), network)).or(reply)
    }

    /// Takes the node's events and hints, and updates the stored view if it has changed. Returns
    /// whether it has changed.
    fn read(&mut self, network: &mut Network) -> bool {
        let (node, process) = (&mut network.nodes[self.id], self.running());
        let reports = node.reports().map(std::mem::take).unwrap_or_default();
        let has_changed = node.members().news() == News::Peers || !reports.events.is_empty();
        if has_changed {
            process.view = Arc::new(node.view());
        }
        process.hints.extend(reports.hints);
        process.events.extend(reports.events);
        has_changed
    }

    /// Passes the hints and the due timers to the machine, and returns the exchanges that it starts.
    pub(super) fn poll(&mut self, network: &mut Network) -> Vec<Exchange> {
        let (now, has_changed) = (self.params.clock(network.now), self.read(network));
        if self.is_lagging {
            return Vec::new();
        }
        for hint in std::mem::take(&mut self.running().hints) {
            self.handle(trust::Input::Hint(hint), network);
        }
        if has_changed || self.running().due.is_some_and(|due| now.mono >= due) {
            self.handle(trust::Input::Tick, network);
        }
        std::mem::take(&mut self.running().unsent)
    }
}
