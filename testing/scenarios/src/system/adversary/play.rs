//! Runs one adversary role against a fresh network, and measures its effect on the honest nodes.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Process, forget_settings, poll,
    project::{Binaries, capture},
    swarm::{Node, REST, Swarm},
    tables,
    usage::Usage,
};
use serde_json::Value;

use super::{
    crawl::{self, Crawl},
    roles::{Demands, Named, Scenario},
    verdict::MAX_REST_MIB,
};

/// The time limit for all nodes to list each other.
const SETTLE_LIMIT: Duration = Duration::from_secs(60);
/// The idle time before the attack, which keeps the cost of joining out of the measurements.
const SETTLE: Duration = Duration::from_secs(5);
/// The minimum idle time after the attack. Origin: this is a guess, based on idle timeouts expiring
/// within seconds.
const MIN_RECOVERY: Duration = Duration::from_secs(10);
/// The time limit for the nodes to release the memory that the attack made them allocate. Origin: a
/// node keeps a stranger that announces an interval of 30 s for 120 s, and the probe of that
/// stranger may wait as long again. The node then trims its heap within 30 s.
const RECOVERY_LIMIT: Duration = Duration::from_secs(300);
/// The interval at which the nodes' memory is sampled.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(200);
/// How long a program may overrun the duration that it was given.
const END_GRACE: Duration = Duration::from_secs(20);
/// The crawl of a role starts after the prober has finished, so the role runs longer than the
/// prober by the crawl's timeout plus this margin.
const CRAWL_MARGIN: Duration = Duration::from_secs(5);

const PRIVATE: [&str; 4] = ["--topic", "orchard", "--topic-secret", "correct horse battery staple"];
const OUTSIDER: [&str; 2] = ["--topic", "orchard"];

/// The announcement interval is at least this many seconds for each node of the network. Origin:
/// this is the lower limit of the factor in docs/internals/protocol.md.
const SECS_PER_NODE: u64 = 2;

/// The paths of the programs, and the parameters of each run.
#[derive(Debug)]
pub(super) struct Network {
    node: PathBuf,
    cli: PathBuf,
    adversary: PathBuf,
    prober: PathBuf,
    terms: Terms,
}

/// The number of nodes, the duration of the attack, and the nodes' announcement interval.
#[derive(Debug, Clone, Copy)]
pub(super) struct Terms {
    pub(super) n_nodes: u8,
    pub(super) time: Duration,
    pub(super) interval_secs: u64,
}

/// The measurements of one run.
#[derive(Debug, Default)]
pub(super) struct Findings {
    /// How often the nodes announced themselves, in seconds.
    pub(super) interval_secs: u64,
    /// The number of times that an honest node removed an honest peer. A node that lacks an honest
    /// peer at the end counts at least once.
    pub(super) lost: usize,
    /// The largest growth of any node's memory in MiB: at its peak, and after the recovery period.
    pub(super) peak_growth_mib: f64,
    pub(super) rest_growth_mib: f64,
    /// The time from the end of the attack until memory was back within its bound, or until the
    /// wait for that timed out.
    pub(super) rest: Duration,
    /// The JSON summaries of the prober, which is the honest client, and of the adversary.
    pub(super) probe: Value,
    pub(super) adversary: Value,
    /// How much each counter grew, over all nodes.
    pub(super) counters: BTreeMap<String, u64>,
    /// The number of nodes whose tables still list the node that left during the attack.
    pub(super) ghosts: usize,
    pub(super) crawl: Option<(Crawl, String, Named)>,
    /// Unexpected failures, such as a node that died.
    pub(super) troubles: Vec<String>,
}

impl Network {
    /// Takes the programs from `tested`. The adversary and the prober come from `build` only if
    /// `tested` lacks them, because unoptimised builds of these two take most of a core from the
    /// nodes.
    pub(super) fn of(build: &Binaries, tested: &Binaries, terms: Terms) -> Result<Self> {
        let beside = |name| {
            let path = tested.node.with_file_name(name);
            if path.exists() { path } else { build.node.with_file_name(name) }
        };
        let (adversary, prober) = (beside("id-adversary"), beside("id-prober"));
        for path in [&adversary, &prober] {
            ensure!(path.exists(), "the build left no {}", path.display());
        }
        let (node, cli) = (tested.node.clone(), tested.cli.clone());
        Ok(Self { node, cli, adversary, prober, terms })
    }

    /// Runs one role against newly started nodes.
    pub(super) fn play(&self, scenario: &Scenario) -> Result<Findings> {
        let interval = self.terms.interval_secs.to_string();
        let mut flags = vec!["--announce-interval", &interval];
        flags.extend(network(scenario));
        let mut swarm = Swarm::with_flags(&self.node, &flags)?;
        let mut findings = self.play_against(&mut swarm, scenario)?;
        if let Err(error) = swarm.stop() {
            let error = format!("{error:#}");
            let first_line = error.lines().next().unwrap_or_default().to_owned();
            findings.troubles.push(first_line);
        }
        Ok(findings)
    }

    fn play_against(&self, swarm: &mut Swarm, scenario: &Scenario) -> Result<Findings> {
        settle(swarm, self.terms.n_nodes)?;
        let Terms { interval_secs, n_nodes, .. } = self.terms;
        let interval_secs = interval_secs.max(SECS_PER_NODE * u64::from(n_nodes));
        let mut findings = Findings { interval_secs, ..Findings::default() };
        let counters_before = self.counters(swarm, scenario, &mut findings.troubles);
        let mut memory = Memory::of(swarm);
        let began = SystemTime::now();
        let mut participants = self.start_participants(swarm, scenario)?;
        let leaver =
            self.observe_attack(swarm, scenario, &mut participants, &mut memory, &mut findings)?;
        findings.rest = rest(swarm, &mut memory)?;
        (findings.peak_growth_mib, findings.rest_growth_mib) = memory.growth();
        let counters_after = self.counters(swarm, scenario, &mut findings.troubles);
        findings.counters = counter_increases(&counters_before, &counters_after);
        findings.troubles.extend(swarm.dead()?.into_iter().map(|name| format!("{name} died")));
        swarm.follow_logs()?;
        findings.lost = lost(swarm, began);
        findings.ghosts = leaver.map_or(0, |gone| ghosts(swarm, &gone));
        Ok(findings)
    }

    /// Samples memory until the prober and the adversary have exited, and collects their summaries.
    /// Returns the id of the node that was stopped meanwhile, if the scenario requires one to
    /// leave.
    fn observe_attack(
        &self,
        swarm: &mut Swarm,
        scenario: &Scenario,
        participants: &mut Participants,
        memory: &mut Memory,
        findings: &mut Findings,
    ) -> Result<Option<String>> {
        let started = Instant::now();
        let mut leaver = None;
        let asked = poll(started + participants.probe_time + END_GRACE, SAMPLE_INTERVAL, || {
            memory.sample(swarm);
            let leaves_now = scenario.demands == Demands::NoGhost
                && leaver.is_none()
                && started.elapsed() > self.terms.time / 3;
            if leaves_now {
                leaver = Some(swarm.stop_one(swarm.nodes().len() - 1)?.id);
            }
            participants.prober.process.ended()
        })?;
        ensure!(asked.is_some(), "the honest caller didn't end");
        // Crawl only after the prober has finished, because the crawl's load would distort the
        // prober's measurements.
        if let Some(named) = scenario.crawl {
            let hostile = participants.await_serving()?;
            let id = hostile.split('@').next().unwrap_or_default().to_owned();
            findings.crawl = Some((crawl::crawl(swarm, &self.cli, &hostile)?, id, named));
        }
        let ended = poll(started + participants.attack_time + END_GRACE, SAMPLE_INTERVAL, || {
            memory.sample(swarm);
            participants.adversary.process.ended()
        })?;
        ensure!(ended.is_some(), "{} didn't end", scenario.name);
        findings.probe = participants.prober.summary()?;
        findings.adversary = participants.adversary.summary()?;
        if let Some(error) = findings.adversary.get("error").and_then(Value::as_str) {
            findings.troubles.push(format!("the role couldn't be played: {error}"));
        }
        Ok(leaver)
    }

    fn start_participants(&self, swarm: &Swarm, scenario: &Scenario) -> Result<Participants> {
        let crawled = scenario.crawl.map(|_| crawl::TIMEOUT + CRAWL_MARGIN);
        let (probe_time, attack_time) =
            (self.terms.time, self.terms.time + crawled.unwrap_or_default());
        let secs = |time: Duration| time.as_secs().to_string();
        // The node that will leave during the attack is not a target.
        let n_stay = swarm.nodes().len() - usize::from(scenario.demands == Demands::NoGhost);
        let nodes: Vec<String> = swarm.nodes()[..n_stay].iter().map(Node::reference).collect();
        let nodes = nodes.join(",");

        let mut adversary = Command::new(&self.adversary);
        adversary.args(scenario.command).args(["--target", &nodes, "--secs", &secs(attack_time)]);
        let mut prober = Command::new(&self.prober);
        prober.args(["--target", &nodes, "--secs", &secs(probe_time)]).args(network(scenario));
        if scenario.demands == Demands::Secrecy {
            adversary.args(OUTSIDER);
        }
        Ok(Participants {
            adversary: Participant::start(swarm, "adversary", &mut adversary)?,
            prober: Participant::start(swarm, "prober", &mut prober)?,
            probe_time,
            attack_time,
        })
    }

    /// Returns the counters that `id-cli status` reports, keyed by node name and counter name.
    fn counters(
        &self,
        swarm: &Swarm,
        scenario: &Scenario,
        troubles: &mut Vec<String>,
    ) -> BTreeMap<(String, String), u64> {
        let mut counters = BTreeMap::new();
        for node in swarm.nodes() {
            match self.status(node, scenario) {
                Ok(status) => {
                    let of_node = status.pointer("/status/counters").and_then(Value::as_object);
                    for (name, count) in of_node.into_iter().flatten() {
                        let key = (node.name.clone(), name.clone());
                        counters.insert(key, count.as_u64().unwrap_or_default());
                    }
                }
                Err(_) => troubles.push(format!("{} doesn't say its status", node.name)),
            }
        }
        counters
    }

    fn status(&self, node: &Node, scenario: &Scenario) -> Result<Value> {
        let mut command = Command::new(&self.cli);
        command.arg("status").arg(node.reference()).args([
            "--json",
            "--no-relay",
            "--timeout",
            "5",
        ]);
        forget_settings(&mut command);
        command.args(network(scenario));
        Ok(serde_json::from_str(&capture(&mut command)?)?)
    }
}

/// Returns the flags that select the scenario's network.
fn network(scenario: &Scenario) -> &'static [&'static str] {
    if scenario.demands == Demands::Secrecy { &PRIVATE } else { &[] }
}

fn settle(swarm: &mut Swarm, n_nodes: u8) -> Result<()> {
    for number in 1..=n_nodes {
        swarm.start(&format!("n{number:02}"))?;
    }
    let agreed = tables::await_logs(swarm, Instant::now() + SETTLE_LIMIT)?;
    agreed.context("the nodes don't know each other even before the attack")?;
    thread::sleep(SETTLE);
    Ok(())
}

/// Waits until the nodes' memory is back within its bound, or the time limit has passed. Returns
/// how long it waited.
fn rest(swarm: &Swarm, memory: &mut Memory) -> Result<Duration> {
    let ended = Instant::now();
    thread::sleep(MIN_RECOVERY);
    poll(ended + RECOVERY_LIMIT, SAMPLE_INTERVAL, || {
        memory.sample(swarm);
        Ok((memory.growth().1 <= MAX_REST_MIB).then_some(()))
    })?;
    Ok(ended.elapsed())
}

fn counter_increases(
    before: &BTreeMap<(String, String), u64>,
    after: &BTreeMap<(String, String), u64>,
) -> BTreeMap<String, u64> {
    let mut grown = BTreeMap::new();
    for (key, count) in after {
        let by = count.saturating_sub(before.get(key).copied().unwrap_or_default());
        if by > 0 {
            *grown.entry(key.1.clone()).or_default() += by;
        }
    }
    grown
}

/// Counts the removals of honest peers after `since`. A node that lacks an honest peer now counts
/// at least once.
fn lost(swarm: &Swarm, since: SystemTime) -> usize {
    let of_node = |node: &Node| {
        let honest = swarm.others(node);
        let removed = node.log.removed_after(since).filter(|peer| honest.contains(*peer)).count();
        let lacks_some = node.log.holds_since(&honest).is_none();
        removed.max(usize::from(lacks_some))
    };
    swarm.nodes().iter().map(of_node).sum()
}

fn ghosts(swarm: &Swarm, gone: &str) -> usize {
    let gone = BTreeSet::from([gone.to_owned()]);
    swarm.nodes().iter().filter(|node| node.log.holds_since(&gone).is_some()).count()
}

/// Each node's resident memory in KiB: before the attack, at its maximum, and now.
#[derive(Debug, Default)]
struct Memory {
    nodes: BTreeMap<String, NodeMemory>,
}

#[derive(Debug, Clone, Copy, Default)]
struct NodeMemory {
    before: u64,
    /// The kernel's high-water mark before the attack.
    peak_before: u64,
    most: u64,
    now: u64,
}

impl Memory {
    fn of(swarm: &Swarm) -> Self {
        let mut memory = Self::default();
        for node in swarm.nodes() {
            let usage = node.usage();
            let before = usage.map_or(0, |usage| usage.rss_kib);
            let peak_before = usage.map_or(0, |usage| usage.peak_kib);
            let of_node = NodeMemory { before, peak_before, most: before, now: before };
            memory.nodes.insert(node.name.clone(), of_node);
        }
        memory
    }

    fn sample(&mut self, swarm: &Swarm) {
        for node in swarm.nodes() {
            if let (Some(memory), Some(usage)) = (self.nodes.get_mut(&node.name), node.usage()) {
                memory.record(usage);
            }
        }
    }

    /// Returns the largest peak growth and the largest current growth of any node, in MiB.
    fn growth(&self) -> (f64, f64) {
        const KIB_PER_MIB: f64 = 1024.0;
        let most = |of: fn(&NodeMemory) -> u64| {
            let grown = self.nodes.values().map(|m| of(m).saturating_sub(m.before));
            grown.max().unwrap_or_default() as f64 / KIB_PER_MIB
        };
        (most(|memory| memory.most), most(|memory| memory.now))
    }
}

impl NodeMemory {
    fn record(&mut self, usage: Usage) {
        self.now = usage.rss_kib;
        self.most = self.most.max(usage.rss_kib);
        // The kernel's high-water mark also captures peaks between two samples. It counts only if
        // it has risen since the attack began.
        if usage.peak_kib > self.peak_before {
            self.most = self.most.max(usage.peak_kib);
        }
    }
}

/// The adversary, and the prober that acts as an honest client.
#[derive(Debug)]
struct Participants {
    adversary: Participant,
    prober: Participant,
    /// How long the prober sends requests.
    probe_time: Duration,
    /// How long the adversary runs.
    attack_time: Duration,
}

impl Participants {
    /// Waits until the adversary prints the id and address at which it serves requests, and returns
    /// them.
    fn await_serving(&self) -> Result<String> {
        let serving = poll(Instant::now() + END_GRACE, REST, || {
            let text = fs::read_to_string(&self.adversary.output)?;
            let line = text.lines().find_map(|line| line.strip_prefix("serving: "));
            Ok(line.map(str::to_owned))
        })?;
        serving.context("the role doesn't serve")
    }
}

/// A running program whose last line of output is a JSON summary.
#[derive(Debug)]
struct Participant {
    process: Process,
    output: PathBuf,
}

impl Participant {
    fn start(swarm: &Swarm, name: &str, command: &mut Command) -> Result<Self> {
        let path = |suffix| -> PathBuf { Path::join(swarm.dir(), format!("{name}.{suffix}")) };
        let output = path("out");
        command.stdout(File::create(&output)?).stderr(File::create(path("log"))?);
        Ok(Self { process: swarm.spawn(command)?, output })
    }

    fn summary(&self) -> Result<Value> {
        let text = fs::read_to_string(&self.output)?;
        let line = text.lines().last().unwrap_or_default();
        serde_json::from_str(line).with_context(|| {
            let log = self.output.with_extension("log");
            format!("no summary in {}:\n{}", self.output.display(), id_harness::logs::tail(&log))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(rss_kib: u64, peak_kib: u64) -> Usage {
        Usage { rss_kib, private_kib: 0, peak_kib, cpu: Duration::ZERO }
    }

    fn memory(looks: &[Usage]) -> (f64, f64) {
        let start = NodeMemory { before: 10_240, peak_before: 20_480, most: 10_240, now: 10_240 };
        let mut memory = Memory { nodes: BTreeMap::from([("n".to_owned(), start)]) };
        for look in looks {
            memory.nodes.values_mut().for_each(|node| node.record(*look));
        }
        memory.growth()
    }

    #[test]
    fn growth_is_at_its_most_and_in_the_end() {
        assert_eq!(memory(&[usage(15_360, 20_480), usage(11_264, 20_480)]), (5.0, 1.0));
    }

    #[test]
    fn peak_of_the_time_before_does_not_count_and_a_new_one_does() {
        assert_eq!(memory(&[usage(10_240, 20_480)]), (0.0, 0.0));
        assert_eq!(memory(&[usage(10_240, 30_720)]), (20.0, 0.0));
    }

    #[test]
    fn counters_of_all_nodes_add_up() {
        let key = |node: &str, name: &str| (node.to_owned(), name.to_owned());
        let before = BTreeMap::from([(key("a", "x"), 1), (key("b", "x"), 5), (key("a", "y"), 2)]);
        let after = BTreeMap::from([(key("a", "x"), 4), (key("b", "x"), 5), (key("a", "y"), 2)]);
        assert_eq!(counter_increases(&before, &after), BTreeMap::from([("x".to_owned(), 3)]));
    }
}
