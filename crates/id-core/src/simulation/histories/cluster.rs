//! Runs the hosts of a history.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    Exclusion, Network as NetworkKeys, SecretChange, Tags, iroh_base::PublicKey,
    roster::RosterChange,
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    history::{Fault, History, OPERATOR, Rules, Step},
    host::Host,
};
use crate::{
    KeyringHint,
    keyring::{Secrets, SigningKeys},
    overlay::Input,
    simulation::{
        Faults, Id, Network, NodeParams, REQUEST_BYTES, World, key, short,
        stand_ins::{Disk, serve, timed_out},
        transport::IDLE_TIMEOUT,
    },
    trust::{self, Call, Change, Exchange, Files, SecretSettings},
};

/// The interval at which hosts read their nodes' views and events.
pub(super) const TICK: Duration = Duration::from_millis(100);

/// The timeout of a request for a keyring.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Cluster<'a> {
    pub(super) history: &'a History,
    pub(super) network: Network,
    pub(super) hosts: Vec<Host>,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(history: &'a History) -> Self {
        let (mut first, mut rng) =
            (Network::new(history.seed), StdRng::seed_from_u64(!history.seed));
        first.is_private = history.rules != Rules::Public;
        if first.is_private {
            first.keys = NetworkKeys::derive("office", "first").expect("valid secret");
        }
        first.undialable = history.layout.undialable.clone();
        let operator = key(usize::MAX);
        let host = |bootstrap: &Vec<Id>| {
            let id = first.add_host(0);
            let trusted = (!history.layout.stubborn.contains(&id)).then(|| operator.public());
            let operators = trusted.into_iter().collect();
            let settings = SecretSettings { operators, ..SecretSettings::of(first.keys.clone()) };
            let clock_error = Duration::from_millis(rng.random_range(0..20_000));
            Host {
                id,
                keys: SigningKeys {
                    identity: key(id),
                    operator: (id == OPERATOR).then(|| operator.clone()),
                },
                bootstrap: bootstrap.iter().map(|peer| key(*peer).public().into()).collect(),
                params: NodeParams { clock_error, has_reader: true, ..NodeParams::default() },
                secrets: Files::default().resume(first.nodes[id].key, &settings).into(),
                settings,
                disk: Disk::default(),
                rng: StdRng::seed_from_u64(history.seed ^ (id as u64) << 32),
                is_patient: history.layout.patient.contains(&id),
                is_lagging: false,
                process: None,
            }
        };
        let hosts = history.layout.bootstrap.iter().map(host).collect();

        let mut cluster = Self { history, network: first, hosts };
        if history.rules == Rules::Roster {
            cluster.enrol_all();
        }
        cluster
    }

    pub(super) fn key(&self, id: Id) -> PublicKey {
        self.network.nodes[id].key
    }

    pub(super) fn id(&self, key: &PublicKey) -> Id {
        self.network.ids[&short(key)]
    }

    /// Returns whether the host runs and is not paused.
    pub(super) fn is_awake(&self, id: Id) -> bool {
        let paused_until = self.network.faults[id].paused_until;
        self.hosts.get(id).is_some_and(|it| it.process.is_some())
            && self.network.now >= paused_until
    }

    /// Starts a node without a keyring, which has only the secret of `network`. It belongs to no
    /// host, so the history's faults do not apply to it.
    pub(super) fn start_guest(&mut self, network: &NetworkKeys, seeds: &[Id]) -> Id {
        let (id, seeds) =
            (self.network.add_host(0), Vec::from_iter(seeds.iter().map(|it| self.key(*it))));
        let params = NodeParams {
            started_at: self.network.now,
            keys: Some(network.clone()),
            ..NodeParams::default()
        };
        self.network.launch(id, params, &seeds);
        id
    }

    /// Reloads a host's settings, with the secret in use first.
    pub(super) fn configure(&mut self, id: Id, secrets: &[&NetworkKeys]) {
        let host = &mut self.hosts[id];
        host.settings.network = secrets[0].clone();
        host.settings.accepted = secrets[1..].iter().map(|it| (*it).clone()).collect();
        let settings = Box::new(host.settings.clone());
        host.handle(
            trust::Input::Configure { settings, remembered: Vec::new(), reply: () },
            &mut self.network,
        );
    }

    /// Gives each host the files of a member.
    fn enrol_all(&mut self) {
        let members = (0..self.hosts.len()).map(|id| (self.key(id), None)).collect();
        let Host { keys, settings, params, .. } = &self.hosts[OPERATOR];
        let unix = params.clock(Duration::ZERO).unix;
        let mut founder =
            Secrets::found(settings.network.clone(), keys, None, unix).expect("valid");
        let admit = RosterChange::Admit(members);
        founder.change_roster(&admit, keys, String::new(), unix).expect("valid");
        self.hosts.iter_mut().for_each(|it| it.disk.install(Files::of(&founder)));
    }

    /// Advances by one tick. Returns whether a fault has begun or ended.
    pub(super) fn tick(&mut self) -> bool {
        self.network.run_for(TICK);
        let (now, steps) = (self.network.now, &self.history.steps);
        let has_changed = now <= start_of(self.hosts.len())
            || steps.iter().any(|step| now == step.at || now == step.end());
        if has_changed {
            self.apply_faults();
            steps.iter().filter(|step| step.at == now).for_each(|step| self.perform(step));
        }
        for id in 0..self.hosts.len() {
            if self.is_awake(id) {
                self.poll(id);
            }
        }
        has_changed
    }

    /// Derives the state of each host from the active steps.
    fn apply_faults(&mut self) {
        let now = self.network.now;
        let active = self.history.steps.iter().enumerate().filter(|(_, it)| it.is_active(now));
        for host in &mut self.hosts {
            let (mut faults, mut is_on) = (Faults::default(), now >= start_of(host.id));
            let (mut group, mut is_graceful) = (0, true);
            for (index, step) in active.clone() {
                if matches!(&step.fault, Fault::Block(to) if to.contains(&host.id)) {
                    faults.blocked_to |= 1 << index;
                }
                match step.fault {
                    _ if !step.hosts.contains(&host.id) => {}
                    Fault::Crash => (is_on, is_graceful) = (false, false),
                    Fault::Stop => is_on = false,
                    Fault::Pause => {
                        faults.paused_until = faults.paused_until.max(step.end());
                        // A pause that reaches the idle timeout ends the host's connections.
                        faults.is_deaf |= step.end() - step.at >= IDLE_TIMEOUT;
                        is_graceful = false;
                    }
                    Fault::Starve(n) => faults.n_processes_per_cpu = n,
                    Fault::Cut => group |= 1 << index,
                    Fault::Block(_) => faults.blocked_from |= 1 << index,
                    Fault::Loss(percent) => faults.loss = f64::from(percent) / 100.0,
                    Fault::Delay(millis) => faults.delay = Duration::from_millis(millis),
                    _ => {}
                }
            }
            (self.network.faults[host.id], self.network.nodes[host.id].group) = (faults, group);
            match (is_on, &host.process) {
                (true, None) if now >= faults.paused_until => host.start(&mut self.network),
                (false, Some(_)) => host.stop(is_graceful, &mut self.network),
                _ => {}
            }
        }
    }

    /// Performs a step that takes no time.
    fn perform(&mut self, step: &Step) {
        match step.fault {
            Fault::Move => step.hosts.iter().for_each(|id| self.change_address(*id)),
            Fault::Tag { is_large } => step.hosts.iter().for_each(|id| self.tag(*id, is_large)),
            Fault::AddSecret => self.operate(SecretChange::Add(None)),
            Fault::UseSecret => self.operate(SecretChange::Use),
            Fault::RemoveSecret => self.operate(SecretChange::Remove),
            Fault::Revoke => {
                let revoked = step.hosts.iter().map(|id| self.key(*id)).collect();
                let members = &self.members() - &revoked;
                self.operate(SecretChange::Exclude(Exclusion::new(&revoked, &members)));
                self.operate(SecretChange::Remove);
            }
            _ => {}
        }
    }

    fn change_address(&mut self, id: Id) {
        if self.is_awake(id) {
            let (host, network) = (&mut self.hosts[id], &mut self.network);
            host.params.n_moves += 1;
            network.break_links(id);
            host.step(Input::OwnChanged(host.params.facts()), network);
            host.step(Input::AddressGained, network);
        }
    }

    fn tag(&mut self, id: Id, is_large: bool) {
        if self.is_awake(id) {
            let value = format!("{:?}", self.network.now).repeat(if is_large { 100 } else { 1 });
            let host = &mut self.hosts[id];
            host.params.tags = Tags::new([("v", value)]).expect("valid tags");
            host.step(Input::Tags(host.params.tags.clone()), &mut self.network);
        }
    }

    fn members(&self) -> BTreeSet<PublicKey> {
        let all = (0..self.hosts.len()).map(|id| self.key(id));
        all.filter(|key| !self.hosts[OPERATOR].secrets.is_revoked(key)).collect()
    }

    /// Requests a change at the operator's host, which may be down or refuse it.
    fn operate(&mut self, change: SecretChange) {
        if self.is_awake(OPERATOR) {
            let _ = self.hosts[OPERATOR].change(Change::Secrets(change), &mut self.network);
        }
    }

    fn poll(&mut self, id: Id) {
        let now = self.network.now;
        let ended = self.hosts[id].running().requests.extract_if(.., |(at, ..)| now >= *at);
        for (_, has_arrived, exchange) in ended.collect::<Vec<_>>() {
            self.complete(id, exchange, has_arrived);
        }
        for mut exchange in self.hosts[id].poll(&mut self.network) {
            let peer = self.id(&exchange.peer().id);
            let mut world = World { network: &mut self.network, me: id };
            let took = world.handshake(peer, 4, REQUEST_TIMEOUT);
            world.counts().bytes += took.map_or(0, |_| REQUEST_BYTES);
            world.counts().connections += u64::from(took.is_some());
            if took.is_some() {
                self.network.mappings.insert((peer, id), now + REQUEST_TIMEOUT);
            }
            let at = now + took.unwrap_or(REQUEST_TIMEOUT);
            self.hosts[id].running().requests.push((at, took.is_some(), exchange));
        }
    }

    /// Serves an exchange, and hands the result to its caller. No host has a lease, so there is
    /// one call.
    fn complete(&mut self, id: Id, mut exchange: Exchange, has_arrived: bool) {
        let (caller, peer) = (self.key(id), self.id(&exchange.peer().id));
        let Call::Sync(request, _) = exchange.begin() else { panic!("an unexpected call") };
        let mut result = Err(timed_out());
        if has_arrived && self.is_awake(peer) {
            let server = &mut self.hosts[peer];
            let (view, now) =
                (server.view().expect("it runs"), server.params.clock(self.network.now));
            let is_known = view.entry(&caller).is_some() || view.gone_entry(&caller).is_some();
            result = serve(&server.secrets, (&caller, is_known), &request, now.unix.as_secs());
            let hint = result.iter().find_map(|it| KeyringHint::of_request(caller, &request, it));
            server.running().hints.extend(hint);
        }
        self.hosts[id].handle(trust::Input::Ended(exchange.end(result).into()), &mut self.network);
    }
}

/// Returns when a host first starts.
fn start_of(id: Id) -> Duration {
    TICK * (1 + id as u32 / 2)
}
