//! Histories of faults: their description, seeded generators, and smaller variants for shrinking.

mod text;

use std::{collections::HashSet, time::Duration};

use id_harness::topology::Topology;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IteratorRandom};

use crate::simulation::Id;

/// The host at which secrets are changed and members revoked.
pub(super) const OPERATOR: Id = 0;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rules {
    Public,
    Secret,
    Roster,
}

/// What happens to the hosts of a [`Step`].
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Fault {
    Crash,
    /// They shut down gracefully.
    Stop,
    Pause,
    /// Each shares a processor among this many processes.
    Starve(u32),
    /// They reach only each other.
    Cut,
    /// Their packets to these hosts are dropped.
    Block(Vec<Id>),
    /// This percentage of their packets is lost.
    Loss(u8),
    /// Their packets take this many milliseconds longer.
    Delay(u64),
    /// They get a new address, which breaks their connections.
    Move,
    Tag {
        is_large: bool,
    },
    AddSecret,
    UseSecret,
    RemoveSecret,
    Revoke,
}

impl Fault {
    pub(super) fn changes_secret(&self) -> bool {
        matches!(self, Self::AddSecret | Self::UseSecret | Self::RemoveSecret | Self::Revoke)
    }
}

#[derive(Debug, Clone, PartialEq)]
pub(super) struct Step {
    pub(super) at: Duration,
    pub(super) fault: Fault,
    pub(super) hosts: Vec<Id>,
    /// When the fault ends, or the hosts start again. `None` for a lasting change.
    pub(super) until: Option<Duration>,
}

impl Step {
    /// Creates a step with times in seconds. A `length` of zero stands for a lasting change.
    pub(super) fn new(
        at: f64,
        fault: Fault,
        hosts: impl IntoIterator<Item = Id>,
        length: f64,
    ) -> Self {
        let time = |secs: f64| Duration::from_millis((secs * 10.0).round() as u64 * 100);
        let until = (length > 0.0).then(|| time(at + length));
        Self { at: time(at), fault, hosts: hosts.into_iter().collect(), until }
    }

    pub(super) fn end(&self) -> Duration {
        self.until.unwrap_or(self.at)
    }

    pub(super) fn is_active(&self, now: Duration) -> bool {
        self.at <= now && self.until.is_none_or(|until| now < until)
    }
}

/// The hosts, and the connections that they can open.
#[derive(Debug, Clone)]
pub(super) struct Layout {
    name: String,
    /// The site and the bootstrap peers of each host.
    sites: Vec<usize>,
    pub(super) bootstrap: Vec<Vec<Id>>,
    pub(super) undialable: HashSet<(Id, Id)>,
    /// The hosts that trust no operator, and so cannot follow a change of the secret.
    pub(super) stubborn: Vec<Id>,
    /// The hosts with a laptop's failure timeout of ten minutes.
    pub(super) patient: Vec<Id>,
}

impl Layout {
    /// Returns hosts at three sites that can all dial each other.
    pub(super) fn open(n: usize) -> Self {
        Self {
            name: "open".to_owned(),
            sites: (0..n).map(|id| id * 3 / n).collect(),
            bootstrap: (0..n).map(|id| [0][..id.min(1)].to_vec()).collect(),
            undialable: HashSet::new(),
            stubborn: Vec::new(),
            patient: Vec::new(),
        }
    }

    /// Returns an open network whose last `n_behind` hosts reach only each other and a bastion.
    pub(super) fn branch(n: usize, n_behind: usize) -> Self {
        let (mut layout, bastion) = (Self::open(n), n - n_behind - 1);
        layout.name = format!("branch behind {bastion}");
        layout.sites[bastion..].fill(3);
        for id in bastion + 1..n {
            layout.bootstrap[id] = vec![bastion];
            layout.undialable.extend((0..bastion).flat_map(|other| [(id, other), (other, id)]));
        }
        layout
    }

    pub(super) fn of(topology: &Topology) -> Self {
        let n = topology.hosts.len();
        let pairs = (0..n).flat_map(|from| (0..n).map(move |to| (from, to)));
        Self {
            name: topology.to_string(),
            sites: topology.hosts.iter().map(|host| host.site).collect(),
            bootstrap: topology.hosts.iter().map(|host| host.bootstrap.clone()).collect(),
            undialable: pairs.filter(|(from, to)| !topology.can_dial(*from, *to)).collect(),
            ..Self::open(n)
        }
    }

    pub(super) fn len(&self) -> usize {
        self.sites.len()
    }

    fn generate(is_large: bool, rng: &mut StdRng) -> Self {
        let n = match rng.random_range(0..1000) {
            _ if is_large => rng.random_range(20..=48),
            0 => rng.random_range(101..=200),
            1..6 => rng.random_range(41..=100),
            6..50 => rng.random_range(17..=40),
            _ => rng.random_range(2..=16),
        };
        match rng.random_range(0..10) {
            0..4 if n >= 4 => Self::of(&Topology::generate(rng.random(), n.max(16))),
            4..6 if n >= 3 => Self::branch(n, rng.random_range(1..=n / 3)),
            _ => Self::open(n),
        }
    }

    /// Returns one host, a whole site, or a random group of up to two thirds.
    fn pick(&self, rng: &mut StdRng) -> Vec<Id> {
        let (n, one) = (self.len(), rng.random_range(0..self.len()));
        let size = rng.random_range(1..=n * 2 / 3);
        match rng.random_range(0..4) {
            0 => (0..n).filter(|id| self.sites[*id] == self.sites[one]).collect(),
            1 => (0..n).sample(rng, size),
            _ => vec![one],
        }
    }
}

/// A network and its faults. The hosts start from time zero on.
#[derive(Debug, Clone)]
pub(super) struct History {
    pub(super) seed: u64,
    pub(super) rules: Rules,
    pub(super) layout: Layout,
    pub(super) steps: Vec<Step>,
}

impl History {
    pub(super) fn generate(seed: u64) -> Self {
        Self::of_size(seed, false)
    }

    /// Returns a history of a large network, in which some or all hosts also lack processor time.
    pub(super) fn overloaded(seed: u64) -> Self {
        let (mut history, rng) = (Self::of_size(seed, true), &mut StdRng::seed_from_u64(seed + 1));
        let hosts = if rng.random() {
            (0..history.layout.len()).collect()
        } else {
            history.layout.pick(rng)
        };
        let (at, fault) = (
            rng.random_range(0.1..history.end().as_secs_f64()),
            Fault::Starve(span(rng, 100.0, 3000.0) as u32),
        );
        history.steps.push(Step::new(at, fault, hosts, span(rng, 10.0, 90.0)));
        history.steps.sort_by_key(|step| step.at);
        history
    }

    /// Returns a history in which so many hosts crash that some survivors lose all their neighbours.
    pub(super) fn mass_failure(seed: u64) -> Self {
        let (history, rng) = (Self::of_size(seed, true), &mut StdRng::seed_from_u64(seed + 1));
        let n = history.layout.len();
        let n_dead = rng.random_range(n / 3..=n * 2 / 3);
        let crash = Step::new(60.0, Fault::Crash, (0..n).sample(rng, n_dead), 0.0);
        Self { steps: vec![crash], ..history }
    }

    /// Returns a history of an office's routine, which the other generators rarely or never
    /// produce: a host is away while another dies, or a member cannot follow a revocation.
    pub(super) fn routine(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (n, at) = (rng.random_range(5..=12), rng.random_range(60.0..100.0));
        let hosts = (OPERATOR + 1..n).sample(rng, 3);
        let (mut layout, mut rules) = (Layout::open(n), Rules::Roster);
        let revoke = Step::new(at + 15.0, Fault::Revoke, [hosts[0]], 0.0);
        let absence = |fault| {
            vec![
                Step::new(at, fault, [hosts[1]], 30.0),
                Step::new(at + 2.0, Fault::Crash, [hosts[2]], 0.0),
            ]
        };
        let steps = match seed % 6 {
            0 => absence(Fault::Stop),
            1 => absence(Fault::Cut),
            2 => [absence(Fault::Crash), vec![revoke]].concat(),
            3 => [absence(Fault::Pause), vec![revoke]].concat(),
            4 => {
                layout.patient = vec![hosts[1]];
                vec![Step::new(at, Fault::Cut, [hosts[1]], 0.0), revoke]
            }
            _ => {
                (layout.stubborn, rules) = (vec![hosts[1]], Rules::Secret);
                vec![revoke]
            }
        };
        Self { seed, rules, layout, steps }
    }

    pub(super) fn of_size(seed: u64, is_large: bool) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let rules = [Rules::Public, Rules::Secret, Rules::Roster][rng.random_range(0..3)];
        let mut history =
            Self { seed, rules, layout: Layout::generate(is_large, rng), steps: Vec::new() };
        let mut at = rng.random_range(60.0..100.0);
        // The shortest detection bound applies only to crashes in an otherwise healthy network, so
        // some histories begin with such a crash.
        if rng.random_ratio(1, 5) {
            history.steps.push(Step::new(at, Fault::Crash, history.layout.pick(rng), 0.0));
            at += 31.0;
        }
        for _ in 0..rng.random_range(1..=8) {
            history.add_fault(at, rng);
            // Races are likeliest just before a fault ends or a secret changes.
            if let Some(last) = history.steps.last().filter(|_| rng.random_ratio(1, 5)) {
                let at = last.end().as_secs_f64() - rng.random_range(0.0..5.0);
                let host = rng.random_range(0..history.layout.len());
                history.steps.push(Step::new(at, Fault::Crash, [host], 0.0));
            }
            at += span(rng, 0.2, 30.0);
        }
        history.steps.sort_by_key(|step| step.at);
        history
    }

    fn add_fault(&mut self, mut at: f64, rng: &mut StdRng) {
        let (mut hosts, length) = (self.layout.pick(rng), span(rng, 1.0, 90.0));
        let everyone = || (0..self.layout.len()).collect();
        let n_kinds = if self.rules == Rules::Public { 18 } else { 21 };
        let (fault, length) = match rng.random_range(0..n_kinds) {
            0 => (Fault::Crash, 0.0),
            1..3 => (Fault::Crash, length),
            3 => (Fault::Stop, if rng.random() { length } else { 0.0 }),
            4..6 => (Fault::Pause, length),
            6..10 => (Fault::Cut, length),
            10 => (Fault::Block(self.layout.pick(rng)), length),
            11 => (Fault::Block(everyone()), length),
            12 => (Fault::Block(std::mem::replace(&mut hosts, everyone())), length),
            13 => (Fault::Loss(rng.random_range(5..=30)), length),
            14 => (Fault::Delay(rng.random_range(50..=500)), length),
            15 => (Fault::Move, 0.0),
            16..18 => (Fault::Tag { is_large: rng.random_ratio(1, 3) }, 0.0),
            18 => {
                for fault in [Fault::AddSecret, Fault::UseSecret, Fault::RemoveSecret] {
                    self.steps.push(Step::new(at, fault, [], 0.0));
                    at += span(rng, 1.0, 12.0);
                }
                return;
            }
            _ => {
                hosts = vec![rng.random_range(OPERATOR + 1..self.layout.len())];
                (Fault::Revoke, 0.0)
            }
        };
        self.steps.push(Step::new(at, fault, hosts, length));
    }

    /// Returns when the last fault ends.
    pub(super) fn end(&self) -> Duration {
        self.steps.iter().map(Step::end).max().unwrap_or_default()
    }

    /// Returns the variants of this history that omit one step, or half of the hosts of one step.
    pub(super) fn smaller(&self) -> Vec<Self> {
        let mut all = Vec::new();
        for (index, step) in self.steps.iter().enumerate() {
            let mut less = self.clone();
            less.steps.remove(index);
            all.insert(0, less);
            let (front, back) = step.hosts.split_at(step.hosts.len() / 2);
            for half in [front, back].into_iter().filter(|_| !front.is_empty()) {
                let mut fewer = self.clone();
                fewer.steps[index].hosts = half.to_vec();
                all.push(fewer);
            }
        }
        all.retain(|history| !history.steps.is_empty());
        all
    }
}

/// Returns a log-uniform value.
fn span(rng: &mut StdRng, low: f64, high: f64) -> f64 {
    low * (high / low).powf(rng.random())
}
