//! `cargo xtask bench large`: real nodes whose network is mostly an `id-lab crowd`.

use std::{
    process::Stdio,
    sync::{Mutex, PoisonError},
    thread,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, anyhow, ensure};
use clap::Args;
use id_harness::{
    Program,
    figures::{Row, runs},
    forget_settings,
    logs::Log,
    poll,
    project::{Project, capture},
    swarm::{Node, Swarm},
};

use super::{
    Report,
    nodes::{self, Costs, Options, Setup},
};

/// Origin: twice the active view.
const N_NODES: usize = 10;
/// How long a join causes traffic. Origin: its last comparison of tables is 78 s after it.
const JOIN_TIME: Duration = Duration::from_secs(90);
/// How long new nodes look for further neighbours. Origin: three requests take 6 s at most.
const MIXING_TIME: Duration = Duration::from_secs(10);
/// How long the tables may take to become complete.
const LIMIT: Duration = Duration::from_secs(300);
const POLL_GAP: Duration = Duration::from_secs(1);
const N_DIFFERENCES: u32 = 10;
const N_NEWCOMERS: u32 = 1000;

/// A size of network, and the load that follows the measurements at rest.
#[derive(Debug, Clone, Copy)]
struct Case {
    n_members: u32,
    load: Load,
}

#[derive(Debug, Clone, Copy)]
enum Load {
    /// The members' mean session, and the target for the traffic.
    Churn(Duration, f64),
    Surge,
}

const CASES: [Case; 3] = [
    Case { n_members: 1000, load: Load::Churn(Duration::from_secs(3600), 1.5) },
    Case { n_members: 2000, load: Load::Surge },
    Case { n_members: 50_000, load: Load::Churn(Duration::from_secs(86_400), 3.0) },
];

#[derive(Debug, Args)]
#[command(after_help = "Takes half an hour. Needs Linux, iproute2 and util-linux.")]
pub(super) struct Large {
    /// Run only the network of this size: 1000, 2000 or 50000
    #[arg(long, value_name = "MEMBERS")]
    only: Option<u32>,
    #[command(flatten)]
    options: Options,
}

/// A figure, and its upper bound if it has one.
type Figure = (String, f64, Option<f64>);

impl Large {
    pub(super) fn run(&self, project: &Project) -> Result<()> {
        let is_wanted = |case: &Case| self.only.is_none_or(|only| only == case.n_members);
        let cases: Vec<_> = CASES.into_iter().filter(is_wanted).collect();
        ensure!(!cases.is_empty(), "--only: expected 1000, 2000 or 50000");
        self.options.run(project, |setup, report| {
            let busy = Mutex::new(());
            let measured = nodes::side_by_side(&cases, |case| Run::measure(setup, *case, &busy))?;
            cases.iter().zip(measured).for_each(|(case, figures)| print(case, figures, report));
            Ok(())
        })
    }
}

/// Returns the published figures of the largest network.
pub(super) fn rows(setup: &Setup) -> Result<Vec<Row>> {
    const PUBLISHED: [&str; 7] = [
        "nine nodes",
        "traffic at rest",
        "private",
        "id-cli",
        "a join",
        "processor at rest",
        "1000",
    ];
    let figures = Run::measure(setup, Case { load: Load::Surge, ..CASES[2] }, &Mutex::default())?;
    let figures = figures.into_iter().filter(|it| PUBLISHED.iter().any(|p| it.0.starts_with(p)));
    Ok(figures.map(|(name, value, _)| [name, runs([value], 2), String::new()]).collect())
}

fn print(case: &Case, figures: Vec<Figure>, report: &mut Report) {
    report.line(&format!("{} members and {N_NODES} real nodes", case.n_members));
    for (what, figure, bound) in figures {
        match bound {
            Some(bound) => report.at_most(&format!("  {what}"), figure, bound),
            None => report.figure(&format!("  {what}"), format!("{figure:.2}")),
        }
    }
}

/// One network.
struct Run<'a> {
    setup: &'a Setup,
    swarm: Swarm,
    crowd: Program,
    n_members: u32,
    n_counts: u32,
    figures: Vec<Figure>,
}

impl<'a> Run<'a> {
    /// The networks take turns, by `busy`, at the steps that need the processors.
    fn measure(setup: &'a Setup, case: Case, busy: &Mutex<()>) -> Result<Vec<Figure>> {
        let turn = || busy.lock().unwrap_or_else(PoisonError::into_inner);
        let joining = turn();
        let mut run = Self::start(setup, case.n_members)?;
        drop(joining);
        // A control network without the crowd runs while the measured network comes to rest.
        let control = start_nodes(setup)?;
        thread::sleep(JOIN_TIME);
        let memory_before = private_bytes(&control);
        control.stop()?;
        let rest = nodes::watch(&run.swarm, setup.window)?;
        run.add("traffic at rest, kB/s", rest.kb_per_s, Some(1.0));
        run.add("processor at rest, %", rest.cpu_percent, None);
        let per_entry = (private_bytes(&run.swarm) - memory_before) / f64::from(case.n_members);
        run.add(
            "private memory per entry, kB",
            per_entry / 1000.0,
            (case.n_members > 1000).then_some(1.0),
        );
        let neighbours = setup.metric(&run.swarm, "id_neighbours")?;
        run.add("neighbours per node", mean(&neighbours), None);
        let listing = turn();
        run.list()?;
        drop(listing);
        run.reconcile()?;
        let join_kb = run.join(rest)?;
        match case.load {
            Load::Churn(session, bound) => run.churn(session, join_kb, bound)?,
            Load::Surge => run.surge()?,
        }
        // The crowd would report its lost link as an error.
        drop(run.crowd);
        run.swarm.stop()?;
        Ok(run.figures)
    }

    fn add(&mut self, what: &str, figure: f64, bound: Option<f64>) {
        // Progress, since the report comes only at the end.
        eprintln!("{what}: {figure:.2}");
        self.figures.push((what.to_owned(), figure, bound));
    }

    /// Starts all nodes but the last, and then the crowd. In the other order, nodes would ask the
    /// crowd's members to fill their active views, which they refuse.
    fn start(setup: &'a Setup, n_members: u32) -> Result<Self> {
        let swarm = start_nodes(setup)?;
        thread::sleep(MIXING_TIME);
        let mut command = swarm.program(&setup.lab);
        command.args(["crowd", "--members", &n_members.to_string(), "--node"]);
        let crowd = swarm.run(command.arg(swarm.nodes()[0].reference()).stdin(Stdio::piped()))?;
        crowd.hear(&["ready"])?;
        let met = Instant::now();
        let mut run = Self { setup, swarm, crowd, n_members, n_counts: 0, figures: Vec::new() };
        run.await_tables()?;
        run.add("nine nodes fetch the table at once, s", secs(met), None);
        Ok(run)
    }

    /// Returns the number of entries that the crowd lists, and their bytes.
    fn count(&mut self) -> Result<(usize, f64)> {
        self.n_counts += 1;
        let label = format!("count-{}", self.n_counts);
        self.crowd.write(&format!("count {label}"))?;
        let line = self.crowd.value(&label)?;
        let (n_entries, n_bytes) = line.split_once(' ').context("expected two numbers")?;
        Ok((n_entries.parse()?, n_bytes.parse()?))
    }

    /// Waits until each table has all others.
    fn await_tables(&self) -> Result<()> {
        self.poll_tables()?.map_or(Ok(()), |sizes| Err(anyhow!(sizes)))
    }

    /// Waits likewise, and describes the tables if they are still incomplete at the [`LIMIT`].
    fn poll_tables(&self) -> Result<Option<String>> {
        let n_entries = self.n_members as usize + self.swarm.nodes().len();
        let mut sizes = Vec::new();
        let complete = poll(Instant::now() + LIMIT, POLL_GAP, || {
            sizes = self.setup.metric(&self.swarm, "id_table_peers")?;
            Ok(sizes.iter().all(|size| *size as usize + 1 == n_entries).then_some(()))
        })?;
        Ok(complete.is_none().then(|| format!("tables of {sizes:?} in a network of {n_entries}")))
    }

    /// Times each way to read a node's table; the median of three counts.
    fn list(&mut self) -> Result<()> {
        let (n_entries, _) = self.count()?;
        let (setup, swarm) = (self.setup, &self.swarm);
        let cli = |args: &[&str]| {
            let mut command = swarm.program(&setup.binaries.cli);
            forget_settings(&mut command);
            capture(command.arg("peers").args(args).arg("--data-dir").arg(swarm.dir().join("n02")))
        };
        let get = |path| setup.get(swarm, &swarm.nodes()[1], path);
        let json = ["--json", "--depth", "0", "--max-peers", "65537", "--no-relay"];
        type Read<'a> = &'a dyn Fn() -> Result<String>;
        // Each output, a text in it, and how often that must occur.
        let ways: [(&str, Read<'_>, &str, usize); 5] = [
            ("id-cli peers", &|| cli(&[]), "worker-", n_entries - swarm.nodes().len()),
            ("id-cli peers --json --depth 0", &|| cli(&json), "\"node_id\"", n_entries),
            ("/peers", &|| get("/peers"), "worker-", 1),
            ("/peers.json", &|| get("/peers.json"), "\"node_id\"", n_entries),
            ("/metrics", &|| get("/metrics"), "id_table_peers", 1),
        ];
        let mut medians = Vec::new();
        for (what, read, text, n_expected) in ways {
            let mut times = [0.0; 3];
            for time in &mut times {
                let (started, output) = (Instant::now(), read()?);
                *time = secs(started);
                ensure!(output.matches(text).count() >= n_expected, "{what} is incomplete");
            }
            times.sort_by(f64::total_cmp);
            medians.push((format!("{what}, s"), times[1]));
        }
        for (what, time) in medians {
            // A crawl has no target: it verifies each signature again.
            self.add(&what, time, (!what.contains("--json")).then_some(3.0));
        }
        Ok(())
    }

    /// Measures a sync that finds a few differences, with its handshake.
    fn reconcile(&mut self) -> Result<()> {
        let accepted = |run: &Self| -> Result<f64> {
            Ok(run.setup.metric(&run.swarm, "id_announcements_believed_total")?[0])
        };
        let before = accepted(self)?;
        self.crowd.write(&format!("differ {N_DIFFERENCES}"))?;
        let n_bytes: f64 = self.crowd.value("synced")?.parse()?;
        // The metrics of a large table lag by a second.
        let has_all = || Ok((accepted(self)? - before >= N_DIFFERENCES.into()).then_some(()));
        poll(Instant::now() + LIMIT, POLL_GAP, has_all)?.context("the sync has missed entries")?;
        self.add(
            &format!("reconciling {N_DIFFERENCES} differences, kB"),
            n_bytes / 1e3,
            Some(50.0),
        );
        Ok(())
    }

    /// Starts one more node. Returns what that costs the whole network, in kB.
    fn join(&mut self, rest: Costs) -> Result<f64> {
        let (n_entries, table_bytes) = self.count()?;
        let (started, before) = (Instant::now(), nodes::n_bytes(&self.swarm)?);
        self.swarm.start("joiner")?;
        let joiner = self.swarm.nodes().last().context("no node has started")?;
        thread::sleep(JOIN_TIME);
        let usual_kb = rest.kb_per_s * N_NODES as f64 * secs(started);
        let join_kb = (nodes::n_bytes(&self.swarm)? - before) as f64 / 1000.0 - usual_kb;
        let metrics = self.setup.get(&self.swarm, joiner, "/metrics")?;
        let received = ["id_announcements_believed_total", "id_announcements_refused_total"];
        let n_received: f64 = received.iter().map(|name| nodes::sum(&metrics, name)).sum();
        let n_sent = nodes::sum(&metrics, "id_announcements_sent_total");
        let took = self.time_to_hold(n_entries)?;
        self.add("a joining node fetches the table, s", took, None);
        self.add("  entries received / entries", n_received / n_entries as f64, Some(1.2));
        self.add("  all its traffic, MB", join_kb / 1000.0, None);
        self.add("  that / the bytes of the entries", join_kb * 1000.0 / table_bytes, None);
        self.add("  announcements, including one before any neighbour", n_sent, None);
        Ok(join_kb)
    }

    /// Returns how many seconds after its start the last node had `n_entries`.
    fn time_to_hold(&self, n_entries: usize) -> Result<f64> {
        let joiner = self.swarm.nodes().last().context("no node has started")?;
        let mut log = Log::open(joiner.log.path())?;
        log.follow()?;
        ensure!(log.n_held() == n_entries, "the joiner has {} of {n_entries}", log.n_held());
        let added = log.listed(SystemTime::now()).into_values().map(|spans| spans[0].start);
        Ok(added
            .max()
            .context("the table is empty")?
            .duration_since(joiner.started_at)?
            .as_secs_f64())
    }

    /// Times the spread of many members that join within a second.
    fn surge(&mut self) -> Result<()> {
        let started = Instant::now();
        self.crowd.write(&format!("surge {N_NEWCOMERS}"))?;
        self.n_members += N_NEWCOMERS;
        let incomplete = self.poll_tables()?.inspect(|sizes| eprintln!("{sizes}"));
        self.add(
            &format!("{N_NEWCOMERS} newcomers in 1 s: all known after, s"),
            incomplete.map_or_else(|| secs(started), |_| f64::INFINITY),
            Some(15.0),
        );
        Ok(())
    }

    /// Measures the traffic while members come and go, and checks the tables afterwards.
    fn churn(&mut self, session: Duration, join_kb: f64, bound: f64) -> Result<()> {
        let removed = |run: &Self| run.setup.metric(&run.swarm, "id_peers_removed_total");
        self.crowd.write(&format!("churn {}", session.as_secs()))?;
        // The second announcements of newcomers have begun by then.
        thread::sleep(Duration::from_secs(30));
        let before = removed(self)?;
        let costs = nodes::watch(&self.swarm, self.setup.window)?;
        let n_removed = mean(&removed(self)?) - mean(&before);
        self.crowd.write("churn 0")?;
        self.n_members = (self.count()?.0 - self.swarm.nodes().len()) as u32;
        self.await_tables()?;
        let hours = session.as_secs() / 3600;
        self.add(&format!("sessions of {hours} h: departures seen by each node"), n_removed, None);
        self.add("  traffic, kB/s", costs.kb_per_s, None);
        let total = costs.kb_per_s + join_kb / session.as_secs_f64();
        self.add("  plus one join per session (calculated), kB/s", total, Some(bound));
        self.add("  processor, %", costs.cpu_percent, None);
        Ok(())
    }
}

/// Starts all real nodes but the last.
fn start_nodes(setup: &Setup) -> Result<Swarm> {
    let mut swarm = Swarm::isolated(&setup.binaries.node)?;
    (1..N_NODES).try_for_each(|number| swarm.start(&format!("n{number:02}")).map(drop))?;
    Ok(swarm)
}

fn private_bytes(swarm: &Swarm) -> f64 {
    let usages = swarm.nodes().iter().filter_map(Node::usage);
    mean(&usages.map(|usage| usage.private_kib as f64 * 1024.0).collect::<Vec<_>>())
}

fn mean(figures: &[f64]) -> f64 {
    figures.iter().sum::<f64>() / figures.len() as f64
}

fn secs(since: Instant) -> f64 {
    since.elapsed().as_secs_f64()
}
