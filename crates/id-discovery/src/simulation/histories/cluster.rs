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
    core::{
        KeyringHint,
        keyring::{ActiveNetworks, Secrets, SigningKeys},
        overlay::Input,
        sync_queue::{SyncJob, SyncKind},
    },
    simulation::{
        Faults, Id, Network, NodeParams, REQUEST_BYTES, World, key, short, transport::IDLE_TIMEOUT,
    },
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
            let wanted = ActiveNetworks { used: first.keys.clone(), accepted: Vec::new() };
            let clock_error = Duration::from_millis(rng.random_range(0..20_000));
            Host {
                id,
                keys: SigningKeys {
                    identity: key(id),
                    operator: (id == OPERATOR).then(|| operator.clone()),
                },
                bootstrap: bootstrap.iter().map(|peer| key(*peer).public().into()).collect(),
                params: NodeParams {
                    clock_error,
                    has_reader: true,
                    is_earlier: history.layout.earlier.contains(&id),
                    ..NodeParams::default()
                },
                secrets: Secrets::new(
                    first.nodes[id].key,
                    wanted,
                    BTreeSet::from_iter(
                        (!history.layout.stubborn.contains(&id)).then(|| operator.public()),
                    ),
                    Default::default(),
                ),
                rng: StdRng::seed_from_u64(history.seed ^ (id as u64) << 32),
                is_patient: history.layout.patient.contains(&id),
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
        self.hosts[id].process.is_some() && self.network.now >= paused_until
    }

    fn enrol_all(&mut self) {
        let members = (0..self.hosts.len()).map(|id| (self.key(id), None));
        let (change, operator) = (RosterChange::Adopt(members.collect()), self.key(OPERATOR));
        let (first, others) = self.hosts.split_first_mut().expect("there are hosts");
        let unix = first.params.clock(Duration::ZERO).unix;
        first.secrets.change_roster(&change, &first.keys, String::new(), unix).expect("valid");
        for host in others {
            let response = first.secrets.difference(&host.secrets.request(&operator, true, 0));
            assert!(host.secrets.merge(response, unix.as_secs()));
        }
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
        let (is_awake, members) = (self.is_awake(OPERATOR), self.members());
        let host = &mut self.hosts[OPERATOR];
        let fresh = Host::fresh_secret(&mut host.rng);
        let unix = host.params.clock(self.network.now).unix;
        if is_awake
            && host.secrets.change(change, &host.keys, |_| members.clone(), fresh, unix).is_ok()
        {
            host.commit(None, &mut self.network);
        }
    }

    fn poll(&mut self, id: Id) {
        let now = self.network.now;
        let ended = self.hosts[id].running().requests.extract_if(.., |(at, ..)| now >= *at);
        for (_, has_arrived, job) in ended.collect::<Vec<_>>() {
            self.complete(id, job, has_arrived);
        }
        for job in self.hosts[id].poll(&mut self.network) {
            let peer = self.id(&job.peer.id);
            let mut world = World { network: &mut self.network, me: id };
            let took = world.handshake(peer, 4, REQUEST_TIMEOUT);
            world.counts().bytes += took.map_or(0, |_| REQUEST_BYTES);
            world.counts().connections += u64::from(took.is_some());
            if took.is_some() {
                self.network.mappings.insert((peer, id), now + REQUEST_TIMEOUT);
            }
            let at = now + took.unwrap_or(REQUEST_TIMEOUT);
            self.hosts[id].running().requests.push((at, took.is_some(), job));
        }
    }

    /// Serves a request for the keyring, and hands the response to its caller.
    fn complete(&mut self, id: Id, job: SyncJob, has_arrived: bool) {
        let (now, is_pull) =
            (self.hosts[id].params.clock(self.network.now), job.kind == SyncKind::Pull);
        let (caller, peer, unix) = (self.key(id), self.id(&job.peer.id), now.unix.as_secs());
        let request = self.hosts[id].secrets.request(&job.peer.id, is_pull, unix);
        let response = self.hosts[peer].secrets.respond(&caller, &request, || true, unix);
        let notice = || self.hosts[peer].secrets.revocation_notice(&caller, request.summary);
        let Some(response) =
            response.ok().or_else(notice).filter(|_| has_arrived && self.is_awake(peer))
        else {
            return self.hosts[id].running().syncer.on_failed(job, now.mono);
        };
        if !is_pull && request.summary != response.summary {
            self.hosts[peer].running().hints.push(KeyringHint::Notice(caller, request.summary));
        }
        let (host, theirs) = (&mut self.hosts[id], Some(response.summary));
        let has_changed = is_pull && host.secrets.merge_from(&job.peer.id, response, unix);
        if has_changed {
            host.commit(Some(job.peer.id), &mut self.network);
        }
        if let Some(process) = &mut host.process {
            process.syncer.on_response(job, theirs, has_changed, &host.secrets, now.mono);
        }
    }
}

/// Returns when a host first starts.
fn start_of(id: Id) -> Duration {
    TICK * (1 + id as u32 / 2)
}
