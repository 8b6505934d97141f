//! A private network changes its secret: the networks of both secrets in step, and of each machine the cores that decide when it
//! takes the new one over.
//!
//! What is modelled: an answer takes a few round trips, and its server the time for one handshake after another. A machine has
//! another id in each network.

use std::collections::{BTreeMap, BTreeSet};

use id_proto::{Network as NetworkKeys, SecretChange, SignedKeyring};
use rand::seq::IteratorRandom;

use super::*;
use crate::core::{
    keyring::{Secrets, Wanted},
    keyring_sync::Asking,
};

/// How long the networks run before the machines look what has happened.
const STEP: Duration = Duration::from_millis(50);
/// What an answer takes on its way, and its server's work. Origin: measured on loopback, and as much again.
const ANSWER: Duration = Duration::from_millis(60);
const WORK: Duration = Duration::from_millis(2);
/// Through how many peers a network is joined, as [`crate::runtime::rotation`] does.
const THROUGH: usize = 30;
/// How long a node may be missing, and how soon all have left the old network.
const MISSING_LIMIT: Duration = Duration::from_secs(3);
const ALONE_LIMIT: Duration = Duration::from_secs(30);
const N_RESTARTED: usize = 3;

fn network(secret: &str) -> NetworkKeys {
    NetworkKeys::derive("office", secret).expect("it is one")
}

/// What is signed as the operator, who is at the first machine.
fn operator() -> SecretKey {
    SecretKey::from_bytes(&[200; 32])
}

struct Machine {
    id: PublicKey,
    secrets: Secrets,
    asking: Asking,
    /// Its places in the networks of the old secret and of the new one.
    places: [Option<Id>; 2],
    /// The newest version of which it has heard.
    heard: u64,
    /// Whom it has asked, and when the answer comes.
    asked: Option<(Duration, usize)>,
    busy_until: Duration,
    is_alive: bool,
}

struct Office {
    networks: [Network; 2],
    machines: Vec<Machine>,
    rng: StdRng,
    missing_since: BTreeMap<(usize, usize), Duration>,
    longest_missing: Duration,
}

impl Office {
    fn new(seed: u64, n: usize) -> Self {
        let mut old = Network::new(seed);
        old.start_many(n, Release::Today, Duration::from_millis(20));
        assert!(old.time_to_agreement(Duration::from_secs(60)).is_some());
        let mut new = Network::new(seed + 1000);
        new.run_for(old.now);
        let machine = |place: Id| {
            let id = key(place).public();
            let wanted = Wanted { used: network("old"), accepted: Vec::new() };
            Machine {
                id,
                secrets: Secrets::new(id, wanted, [operator().public()].into(), Default::default()),
                asking: Asking::new(old.now),
                places: [Some(place), None],
                heard: 0,
                asked: None,
                busy_until: Duration::ZERO,
                is_alive: true,
            }
        };
        Self {
            machines: (0..n).map(machine).collect(),
            networks: [old, new],
            rng: StdRng::seed_from_u64(seed),
            missing_since: BTreeMap::new(),
            longest_missing: Duration::ZERO,
        }
    }

    fn now(&self) -> Duration {
        self.networks[0].now
    }

    /// The operator makes a step at the first machine.
    fn change(&mut self, change: SecretChange) {
        let first = &self.machines[0].secrets;
        let known = |_: &NetworkKeys| self.machines.iter().map(|it| it.id).collect();
        let unix = Duration::from_secs(1_800_000_000) + self.now();
        let changed = first.changed(change, &operator(), known, "new".to_owned(), unix);
        self.offer(0, changed.expect("it can be made"), true);
    }

    fn offer(&mut self, at: usize, keyring: SignedKeyring, is_news: bool) {
        let version = keyring.version;
        if !self.machines[at].secrets.offer(keyring) {
            return;
        }
        self.machines[at].asking.adopted(version);
        self.join(at);
        for (network, place) in self.networks.iter_mut().zip(self.machines[at].places) {
            let Some(place) = place else { continue };
            network.with(place, |node, world| node.say_keyring(version, is_news, world));
        }
    }

    /// Joins the networks whose secrets the machine accepts.
    fn join(&mut self, at: usize) {
        let wanted = self.machines[at].secrets.wanted();
        for (n, secret) in ["old", "new"].into_iter().enumerate() {
            let is_wanted = wanted.all().any(|it| it.tag() == network(secret).tag());
            if !is_wanted || self.machines[at].places[n].is_some() {
                continue;
            }
            let first = self.machines[0].places[n].filter(|_| at > 0);
            let others = self.machines.iter().enumerate().filter(|(it, _)| *it != at);
            let others = others.filter_map(|(_, it)| it.places[n].filter(|_| it.is_alive));
            let mut through = others.sample(&mut self.rng, THROUGH);
            through.extend(first);
            self.machines[at].places[n] = Some(self.networks[n].start(Release::Today, 0, &through));
        }
    }

    fn run_for(&mut self, time: Duration) {
        let end = self.now() + time;
        while self.now() < end {
            self.networks.iter_mut().for_each(|network| network.run_for(STEP));
            (0..self.machines.len()).for_each(|at| self.turn(at));
            self.look();
        }
    }

    fn turn(&mut self, at: usize) {
        if !self.machines[at].is_alive {
            return;
        }
        let now = self.now();
        self.listen(at, now);
        if let Some((_, by)) = self.machines[at].asked.take_if(|(due, _)| now >= *due) {
            let told = self.ask(at, by);
            let asked = self.machines[by].id;
            match told {
                Some(keyring) => self.offer(at, keyring, false),
                None => self.machines[at].asking.refused(&asked, now, self.rng.random()),
            }
        }
        let first = self.machines[0].id;
        let chance = self.rng.random();
        let machine = &mut self.machines[at];
        if machine.asked.is_none()
            && let Some(peer) = machine.asking.take_peer(now, chance, || Some(first))
            && let Some(by) = self.machines.iter().position(|it| it.id == peer)
        {
            let server = &mut self.machines[by];
            server.busy_until = server.busy_until.max(now) + WORK;
            self.machines[at].asked = Some((self.machines[by].busy_until + ANSWER, by));
        }
        self.leave(at);
    }

    /// Hears of a new version by what the first machine announces.
    fn listen(&mut self, at: usize, now: Duration) {
        let by = self.machines[0].places;
        for n in 0..2 {
            let (Some(place), Some(by)) = (self.machines[at].places[n], by[n]) else { continue };
            let by = self.networks[n].nodes[by].key;
            let said = self.networks[n].nodes[place].keyring_of(&by).unwrap_or_default();
            let chance = self.rng.random();
            let (n_peers, holder) = (self.machines.len(), self.machines[0].id);
            let machine = &mut self.machines[at];
            if said > machine.heard.max(machine.secrets.version()) {
                machine.heard = said;
                machine.asking.note(holder, said, n_peers, now, chance);
            }
        }
    }

    /// What one machine tells another that proves the old secret.
    fn ask(&self, caller: usize, by: usize) -> Option<SignedKeyring> {
        let (caller, by) = (&self.machines[caller], &self.machines[by]);
        let proof = caller.secrets.wanted().used.prove(&caller.id, &by.id);
        let version = caller.secrets.version();
        let told = by.secrets.tell(&caller.id, Some(&proof), version, || true);
        told.ok().filter(|_| by.is_alive)?.cloned()
    }

    /// Leaves the old network if it isn't wanted any more, and the machine has joined the new one.
    fn leave(&mut self, at: usize) {
        let [Some(old), Some(new)] = self.machines[at].places else { return };
        let wanted = self.machines[at].secrets.wanted();
        let is_wanted = wanted.all().any(|it| it.tag() == network("old").tag());
        if !is_wanted && self.networks[1].nodes[new].has_joined() {
            self.networks[0].leave(old);
            self.machines[at].places[0] = None;
        }
    }

    /// Says goodbye, and starts again with what the data directory remembers.
    fn restart(&mut self, at: usize) {
        for (network, place) in self.networks.iter_mut().zip(&mut self.machines[at].places) {
            place.take().into_iter().for_each(|place| network.leave(place));
        }
        self.missing_since.retain(|(by, of), _| *by != at && *of != at);
        self.machines[at].asking = Asking::new(self.networks[0].now);
        self.join(at);
    }

    fn kill(&mut self, at: usize) {
        for (network, place) in self.networks.iter_mut().zip(self.machines[at].places) {
            place.into_iter().for_each(|place| network.kill(place));
        }
        self.missing_since.retain(|(by, of), _| *by != at && *of != at);
        self.machines[at].is_alive = false;
    }

    /// Notes who is listed in neither network by whom, and since when.
    fn look(&mut self) {
        let now = self.now();
        let alive: BTreeSet<_> =
            (0..self.machines.len()).filter(|at| self.machines[*at].is_alive).collect();
        let machine_at: [HashMap<Id, usize>; 2] = [0, 1].map(|n| {
            alive.iter().filter_map(|at| Some((self.machines[*at].places[n]?, *at))).collect()
        });
        let n_in = [0, 1].map(|n| machine_at[n].len());
        let is_whole = |by: usize| {
            let places = self.machines[by].places.into_iter().enumerate();
            let mut tables = places.filter_map(|(n, place)| Some((n, place?)));
            tables.any(|(n, place)| {
                n_in[n] == alive.len() && self.networks[n].table_size(place) + 1 == n_in[n]
            })
        };
        for by in &alive {
            if self.missing_since.is_empty() && is_whole(*by) {
                continue;
            }
            let mut listed = BTreeSet::from([*by]);
            for (n, place) in self.machines[*by].places.into_iter().enumerate().rev() {
                let Some(place) = place.filter(|_| listed.len() < alive.len()) else { continue };
                let network = &self.networks[n];
                let entries = network.nodes[place].members().entries();
                let ids = entries.map(|entry| network.ids[&short(&entry.node_id())]);
                listed.extend(ids.filter_map(|id| machine_at[n].get(&id).copied()));
            }
            if listed.len() == alive.len() && self.missing_since.is_empty() {
                continue;
            }
            for of in &alive {
                if listed.contains(of) {
                    self.missing_since.remove(&(*by, *of));
                } else {
                    let since = *self.missing_since.entry((*by, *of)).or_insert(now);
                    self.longest_missing = self.longest_missing.max(now - since);
                }
            }
        }
    }

    fn n_in_old(&self) -> usize {
        self.machines.iter().filter(|it| it.is_alive && it.places[0].is_some()).count()
    }
}

fn change_secret(seed: u64, n: usize) {
    let mut office = Office::new(seed, n);
    // Never the first, at which the steps are made.
    let mut victims = (1..n).sample(&mut office.rng, N_RESTARTED + 1);
    for change in [SecretChange::Add(None), SecretChange::Use, SecretChange::Remove] {
        let is_last = matches!(change, SecretChange::Remove);
        office.change(change);
        let n_now =
            if is_last { victims.len() } else { office.rng.random_range(0..=victims.len()) };
        for victim in victims.split_off(victims.len() - n_now) {
            let wait = Duration::from_millis(office.rng.random_range(0..1500));
            office.run_for(wait);
            match office.rng.random_ratio(1, 4) {
                true => office.kill(victim),
                false => office.restart(victim),
            }
        }
        if !is_last {
            let newest = office.machines[0].secrets.version();
            let lacks = |it: &Machine| it.is_alive && it.secrets.version() < newest;
            let deadline = office.now() + ALONE_LIMIT;
            while office.machines.iter().any(lacks) && office.now() < deadline {
                office.run_for(STEP);
            }
        }
    }
    let removed_at = office.now();
    while office.n_in_old() > 0 && office.now() < removed_at + ALONE_LIMIT {
        office.run_for(STEP);
    }
    let alone = office.now() - removed_at;
    office.run_for(MISSING_LIMIT);
    let (missing, n_in_old) = (office.longest_missing, office.n_in_old());
    tests::say(&format!(
        "{n} machines, seed {seed}: missing for {missing:?}, alone after {alone:?}"
    ));
    assert_eq!(n_in_old, 0, "some stay in the old network");
    assert!(missing <= MISSING_LIMIT, "{missing:?}");
}

#[test]
fn secret_changes_without_a_moment_apart() {
    (1..=3).for_each(|seed| change_secret(seed, 30));
}

#[test]
#[ignore = "takes minutes; N says how many machines"]
fn secret_of_any_number_changes_by_hand() {
    change_secret(1, std::env::var("N").map_or(1000, |n| n.parse().unwrap()));
}
