//! The machines of the model, their disks, and the requests between them. It does what the
//! runtime's rotation task does, without I/O.

use std::{collections::BTreeSet, time::Duration};

use id_proto::{
    Network, NetworkTag, SecretChange, SignedKeyring,
    iroh_base::{PublicKey, SecretKey},
    roster::{BucketDigests, RosterChange, SignedRecord, Summary, SyncResponse},
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use super::checks;
use crate::core::{
    AccessList,
    keyring::{
        ActiveNetworks, PersistedSecrets, Refusal, Secrets, SigningKeys, history::SecretHistory,
    },
    keyring_sync::{KeyringSync, PeerCounts},
    roster::Roster,
    roster_links::RosterLinks,
    sync_queue::{SyncJob, SyncKind, SyncQueue},
};

pub(super) const N_MACHINES: usize = 9;
/// The machine that is never admitted.
pub(super) const STRANGER: usize = N_MACHINES - 1;
/// Interval at which the membership redials one lost peer, and finds it in another network.
const REDIAL: Duration = Duration::from_secs(120);

/// A data directory.
#[derive(Debug, Clone)]
pub(super) struct Disk {
    configured: Network,
    pub(super) keyring: Option<SignedKeyring>,
    history: SecretHistory,
    roster: Option<Roster>,
    is_behind: bool,
}

/// A running node.
struct Node {
    secrets: Secrets,
    schedule: KeyringSync,
    queue: SyncQueue,
    links: RosterLinks,
    /// The node's networks, each with the machines that it admits.
    networks: Vec<(NetworkTag, [bool; N_MACHINES])>,
    redial_at: Duration,
}

pub(super) struct Machine {
    pub(super) keys: SigningKeys,
    /// `None` until it is installed.
    pub(super) disk: Option<Disk>,
    backups: Vec<Disk>,
    node: Option<Node>,
    pub(super) is_full: bool,
    /// Machines on different sides cannot reach each other.
    pub(super) side: u8,
    known: BTreeSet<usize>,
    /// Every secret that it was ever given.
    pub(super) given: BTreeSet<String>,
    /// The secrets that its own `secret add` commands have proposed.
    pub(super) invented: BTreeSet<String>,
}

pub(super) struct World {
    pub(super) seed: u64,
    pub(super) rng: StdRng,
    /// The Unix time, which also serves as the monotonic one.
    pub(super) now: Duration,
    pub(super) has_roster: bool,
    pub(super) machines: Vec<Machine>,
    ids: Vec<PublicKey>,
    pub(super) saw_conflict: bool,
    pub(super) n_failed_writes: usize,
    pub(super) n_restores: usize,
}

impl World {
    pub(super) fn new(seed: u64) -> Self {
        let key = |n: usize| SecretKey::from_bytes(&[n as u8 + 1; 32]);
        let machine = |at| Machine {
            keys: SigningKeys { identity: key(at), operator: Some(key(100 + at)) },
            disk: None,
            backups: Vec::new(),
            node: None,
            is_full: false,
            side: 0,
            known: BTreeSet::new(),
            given: BTreeSet::new(),
            invented: BTreeSet::new(),
        };
        let machines: Vec<_> = (0..N_MACHINES).map(machine).collect();
        Self {
            seed,
            rng: StdRng::seed_from_u64(seed),
            now: Duration::from_secs(1_800_000_000),
            has_roster: !seed.is_multiple_of(4),
            ids: machines.iter().map(|it| it.keys.identity.public()).collect(),
            machines,
            saw_conflict: false,
            n_failed_writes: 0,
            n_restores: 0,
        }
    }

    pub(super) fn id(&self, at: usize) -> PublicKey {
        self.ids[at]
    }

    fn index(&self, id: &PublicKey) -> usize {
        self.ids.iter().position(|it| it == id).unwrap()
    }

    /// Returns the state of a machine that is running.
    pub(super) fn secrets(&self, at: usize) -> Option<&Secrets> {
        self.machines[at].node.as_ref().map(|it| &it.secrets)
    }

    fn node(&mut self, at: usize) -> &mut Node {
        self.machines[at].node.as_mut().unwrap()
    }

    /// Starts a new machine with a secret in its settings, and the addresses of the first five.
    pub(super) fn install(&mut self, at: usize, secret: &str) {
        let (configured, history) =
            (Network::derive("office", secret).unwrap(), Default::default());
        let disk = Disk { configured, keyring: None, history, roster: None, is_behind: false };
        let machine = &mut self.machines[at];
        machine.given.insert(secret.to_owned());
        machine.known.extend((0..super::N_FOUNDING).filter(|it| *it != at));
        machine.disk = Some(disk);
        self.boot(at);
    }

    fn boot(&mut self, at: usize) {
        let Some(Disk { configured, keyring, history, roster, is_behind }) =
            self.machines[at].disk.clone()
        else {
            return;
        };
        let keys = [0, 1, at].map(|at| self.machines[at].keys.operator.as_ref().unwrap().public());
        let persisted =
            PersistedSecrets { keyring, history, roster, is_behind, ..Default::default() };
        let configured = ActiveNetworks { used: configured, accepted: Vec::new() };
        let mut secrets = Secrets::new(self.id(at), configured, BTreeSet::new(), persisted);
        secrets.trust(keys.into(), Some(keys[2]));
        self.machines[at].node = Some(Node {
            secrets,
            schedule: KeyringSync::new(self.now),
            queue: SyncQueue::default(),
            links: RosterLinks::default(),
            networks: Vec::new(),
            redial_at: self.now + REDIAL,
        });
        self.commit(at, None, Summary::default());
    }

    /// Crashes a running machine, or starts a stopped one.
    pub(super) fn toggle_power(&mut self, at: usize) {
        if self.machines[at].node.take().is_none() {
            self.boot(at);
        }
    }

    pub(super) fn restore(&mut self, at: usize) {
        let machine = &mut self.machines[at];
        if let Some(backup) = machine.backups.iter().choose(&mut self.rng) {
            machine.disk = Some(backup.clone());
            self.n_restores += 1;
            self.boot(at);
        }
    }

    pub(super) fn partition(&mut self) {
        let n_sides = self.rng.random_range(2..4);
        self.machines.iter_mut().for_each(|it| it.side = self.rng.random_range(0..n_sides));
    }

    fn fresh(&mut self) -> String {
        format!("{:016x}", self.rng.random::<u64>())
    }

    pub(super) fn change_roster(&mut self, at: usize, change: &RosterChange) -> bool {
        let (fresh, now) = (self.fresh(), self.now);
        self.command(at, |secrets, keys| secrets.change_roster(change, keys, fresh, now))
    }

    pub(super) fn change_secrets(&mut self, at: usize, change: SecretChange) -> bool {
        let (fresh, now) = (self.fresh(), self.now);
        self.machines[at].invented.insert(fresh.clone());
        // The stranger is known only in networks that the operators have left.
        let known: BTreeSet<_> = self.ids[..super::N_FOUNDING].iter().copied().collect();
        self.command(at, |secrets, keys| {
            secrets.change(change, keys, |_| known.clone(), fresh, now)
        })
    }

    fn command(
        &mut self,
        at: usize,
        command: impl FnOnce(&mut Secrets, &SigningKeys) -> Result<(), Refusal>,
    ) -> bool {
        let Machine { node: Some(node), keys, .. } = &mut self.machines[at] else { return false };
        let before = node.secrets.summary();
        let is_done = command(&mut node.secrets, keys).is_ok();
        self.commit(at, None, before);
        is_done
    }

    /// Submits a new machine's join to a sponsor, and starts the machine if it is admitted.
    pub(super) fn join(&mut self, new: usize, sponsor: usize, record: &SignedRecord) {
        let (id, now) = (self.id(new), self.now);
        let is_admitted = self.command(sponsor, |it, _| it.sponsor(&id, record.bytes(), now));
        let Some(secrets) = self.secrets(sponsor).filter(|it| is_admitted && !it.is_unsaved())
        else {
            return;
        };
        let mut request = secrets.request(&id, false, now.as_secs());
        (request.summary, request.buckets) = (Summary::default(), Some(BucketDigests::default()));
        let Ok(response) = secrets.respond(&id, &request, || false, now.as_secs()) else { return };
        let Some(keyring) = response.keyrings.first().cloned() else { return };
        let roster =
            Roster::new(response.summary.roster.unwrap(), response.records.clone(), now.as_secs());
        let configured = Network::derive("office", keyring.used().unwrap()).unwrap();
        let disk = Disk {
            configured,
            keyring: Some(keyring),
            history: Default::default(),
            roster,
            is_behind: false,
        };
        self.receive(new, &response);
        let machine = &mut self.machines[new];
        machine.known.extend((0..super::N_FOUNDING).chain([sponsor]));
        (machine.disk, machine.is_full) = (Some(disk), false);
        self.boot(new);
    }

    fn receive(&mut self, at: usize, response: &SyncResponse) {
        let secrets = response.keyrings.iter().flat_map(|it| &it.secrets);
        self.machines[at].given.extend(secrets.map(|it| it.secret.clone()));
    }

    /// Completes, saves, applies and spreads a change.
    fn commit(&mut self, at: usize, source: Option<usize>, before: Summary) {
        let (fresh, now, ids) = (self.fresh(), self.now, self.ids.clone());
        let Machine { node: Some(node), keys, given, .. } = &mut self.machines[at] else { return };
        let has_settled = node.secrets.settle(keys, || fresh, now);
        if node.secrets.summary() != before {
            node.schedule.adopted(node.secrets.version());
            let source = source.filter(|_| !has_settled).map(|it| ids[it]);
            node.links.on_change(source, &node.secrets, &mut node.queue, (now, now.as_secs()));
        }
        let (wanted, restrictions) =
            (node.secrets.wanted(), node.secrets.restrictions(&[], now.as_secs()));
        given.extend(wanted.all().map(|it| it.invitation().secret));
        let admitted = |network: &Network| {
            let list = restrictions.narrow(&AccessList::default(), network.tag());
            (network.tag(), std::array::from_fn(|at| list.admits(&ids[at])))
        };
        node.networks = wanted.all().map(admitted).collect();
        self.saw_conflict |= !node.secrets.rivals.is_empty();
        self.save(at);
        checks::check_access(self, at);
    }

    fn save(&mut self, at: usize) {
        let Machine { node: Some(node), disk: Some(disk), backups, is_full, .. } =
            &mut self.machines[at]
        else {
            return;
        };
        let secrets = &mut node.secrets;
        if secrets.is_unsaved() && *is_full {
            let excluded =
                |it: Option<&SignedKeyring>| it.map(|it| it.excluded.clone()).unwrap_or_default();
            disk.is_behind |=
                !excluded(secrets.keyring()).is_subset(&excluded(disk.keyring.as_ref()));
            self.n_failed_writes += 1;
        } else if secrets.is_unsaved() {
            disk.is_behind &= disk.keyring.as_ref() == secrets.keyring();
            (disk.keyring, disk.roster) = (secrets.keyring().cloned(), secrets.roster().cloned());
            disk.history = secrets.history().clone();
            secrets.begin_save();
            secrets.end_save(true);
            if backups.is_empty() || self.rng.random_ratio(1, 4) {
                backups.push(disk.clone());
            }
        }
    }

    fn can_reach(&self, from: usize, to: usize) -> bool {
        self.machines[from].side == self.machines[to].side && self.machines[to].node.is_some()
    }

    /// Returns the machines that `at` hears in any of its networks.
    pub(super) fn present(&self, at: usize) -> Vec<usize> {
        let networks = |at: usize| self.machines[at].node.iter().flat_map(|it| &it.networks);
        let is_heard = |peer: &usize| {
            networks(at).any(|(tag, admits)| {
                admits[*peer] && networks(*peer).any(|it| it.0 == *tag && it.1[at])
            })
        };
        (0..N_MACHINES).filter(|it| *it != at && self.can_reach(at, *it)).filter(is_heard).collect()
    }

    /// Runs all machines for some seconds, skipping the time in which none has work.
    pub(super) fn run_for(&mut self, secs: u64) {
        let end = self.now + Duration::from_secs(secs);
        while self.now < end {
            let mut is_busy = false;
            for at in 0..N_MACHINES {
                is_busy |= self.machines[at].node.is_some() && self.run_due(at);
            }
            let due = |node: &Node| {
                [
                    node.schedule.due(),
                    node.queue.due(),
                    node.links.due(),
                    node.secrets.next_due(self.now),
                    Some(node.redial_at),
                ]
            };
            let nodes = self.machines.iter().filter_map(|it| it.node.as_ref());
            let next = nodes.flat_map(due).flatten().min().filter(|_| !is_busy).unwrap_or(self.now);
            self.now = next.max(self.now + Duration::from_millis(100)).min(end);
        }
    }

    /// Does a machine's due work. Returns whether any machine's state has changed.
    fn run_due(&mut self, at: usize) -> bool {
        let (now, present) = (self.now, self.present(at));
        self.save(at);
        let secrets = &self.node(at).secrets;
        let (before, is_due) =
            (secrets.summary(), secrets.next_due(now).is_some_and(|it| now >= it));
        if is_due {
            self.commit(at, None, before);
        }
        // The neighbours form a ring, so that changes have to be forwarded.
        let after = present.partition_point(|peer| *peer < at);
        let ring = [after, after + present.len().saturating_sub(1)]
            .map(|n| present.get(n % present.len().max(1)));
        let mut neighbours: Vec<_> = ring.into_iter().flatten().map(|it| self.ids[*it]).collect();
        neighbours.sort();
        let Machine { node: Some(node), known, .. } = &mut self.machines[at] else { return false };
        known.extend(&present);
        let is_absent =
            |it: &usize| !present.contains(it) && !node.secrets.is_revoked(&self.ids[*it]);
        let absent: Vec<_> = known.iter().copied().filter(is_absent).collect();
        let peer_counts = PeerCounts { n_present: present.len(), n_absent: absent.len() };
        node.schedule.observe(peer_counts, now, self.rng.random());
        node.links.set_neighbours(&neighbours, &node.secrets, &mut node.queue, now);
        let mut n_polled = node.schedule.take_due_poll(now).unwrap_or(0);
        if now >= node.redial_at {
            (node.redial_at, n_polled) = (now + REDIAL, n_polled + 1);
        }
        let mut polled = absent.into_iter().sample(&mut self.rng, n_polled);
        if node.queue.take_due_repair(before.roster.is_some(), now, self.rng.random()) {
            polled.extend(known.iter().choose(&mut self.rng));
        }
        // Announcements carry the keyring's version.
        let is_newer = |it: &&usize| {
            self.secrets(**it).unwrap().version() > self.secrets(at).unwrap().version()
        };
        polled.extend(present.iter().find(is_newer).filter(|_| now.subsec_millis() < 500));
        polled.into_iter().for_each(|peer| self.perform(at, SyncJob::once(self.ids[peer].into())));
        self.send_updates(at);
        while let Some(job) = {
            let node = self.node(at);
            node.queue.poll(node.secrets.summary(), now)
        } {
            self.perform(at, job);
        }
        self.node(at).secrets.summary() != before
    }

    fn send_updates(&mut self, at: usize) {
        let (me, now, node) = (self.id(at), self.now, self.node(at));
        for (peer, update) in node.links.poll(&node.secrets, &mut node.queue, now) {
            let peer = self.index(&peer);
            let Node { secrets, queue, links, .. } = self.node(peer);
            let before = secrets.summary();
            if links.on_update(me, update, secrets, queue, (now, now.as_secs())) {
                self.commit(peer, Some(at), before);
            }
        }
    }

    fn perform(&mut self, at: usize, job: SyncJob) {
        let (peer, me, now) = (self.index(&job.peer.id), self.id(at), self.now);
        let secrets = self.secrets(at).unwrap();
        if secrets.is_revoked(&job.peer.id) {
            return self.node(at).queue.on_ended(&job);
        }
        let request = secrets.request(&job.peer.id, job.kind == SyncKind::Pull, now.as_secs());
        let is_known = || self.machines[peer].known.contains(&at);
        let server = self.secrets(peer).filter(|_| self.can_reach(at, peer));
        let response =
            server.and_then(|it| it.respond(&me, &request, is_known, now.as_secs()).ok());
        let Some(response) = response else { return self.node(at).queue.on_failed(job, now) };
        checks::check_served(self, peer, at);
        self.receive(at, &response);
        let theirs = response.summary;
        if job.kind == SyncKind::Notice {
            return self.node(peer).queue.on_notice(me, [request.summary, theirs], now);
        }
        if self.node(at).secrets.merge_from(&job.peer.id, response, now.as_secs()) {
            self.commit(at, Some(peer), request.summary);
        }
        let node = self.node(at);
        node.queue.on_pulled(&job, [theirs, node.secrets.summary()], now);
        if theirs != node.secrets.summary() && !node.links.notify(&job.peer.id) {
            node.queue.notify(job.peer, now);
        }
    }
}
