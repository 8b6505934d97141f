//! Continuously queries every surface, that is, every interface that lists peers, during routine
//! administration and faults.
//!
//! The invariant is that an answer that claims success lists every database host. These hosts are
//! listed before the queries begin, and stay up and reachable. An answer that omits one is called
//! short. On the other side, no surface may be refused for long while its node has no fault.

pub(super) mod absences;
pub(super) mod snapshots;

use std::{
    ops::Range,
    process::Command,
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::{
    roster::{await_agreement, until},
    standing::invitation,
};
use crate::{report::Finding, world::World};

/// The two hosts that are queried: the operator, and the host into which faults are injected.
const OPERATOR: usize = 1;
const FAULTY_HOST: usize = 2;
/// The one-way delay of each packet.
pub(super) const DELAY: Duration = Duration::from_millis(20);
const HTTP: [&str; 2] = ["--http", "0.0.0.0:9479"];
const DNS: [&str; 2] = ["--dns", "127.0.0.1:8600"];

/// Each script prints the names in an answer, and succeeds if the answer claims success.
const SURFACES: [(&str, &str); 9] = [
    (
        "peers",
        r#"out=$(id-cli peers --local --tag role=db --depth 0 --json) || echo "$out" | grep -q '"complete": true'
        echo "$out" | jq '.peers[].name'"#,
    ),
    ("table", r#"out=$(id-cli peers --local); echo "$out" | grep -E ' (up|suspected) '"#),
    (
        "members",
        r#"out=$(id-cli members --json); echo "$out" | jq '.members[] | select(.state == "up").name'"#,
    ),
    (
        "services",
        r#"out=$(id-cli services --json); echo "$out" | jq '.services[] | select(.health == "up").member'"#,
    ),
    (
        "/peers.json",
        "curl -sf 127.0.0.1:9479/peers.json | jq -en 'input | select(.crawl.complete) | .peers[].name'",
    ),
    (
        "/targets",
        r#"out=$(curl -sf 127.0.0.1:9479/targets); echo "$out" | jq '.[].labels.__meta_id_name'"#,
    ),
    (
        "DNS",
        r#"out=$(dig @127.0.0.1 -p 8600 +noall +comments +answer +tries=1 $NAMES)
        case $out in *SERVFAIL*|*error*) exit 1; esac; echo "$out""#,
    ),
    ("Target", r#"ticket=$(id-cli ticket --with-secret); "$LAB" list "$ticket""#),
    (
        "ticket",
        r#"ticket=$(id-cli ticket --with-secret); id-cli peers "$ticket" --depth 0 --format tsv --data-dir none"#,
    ),
];

/// The current step of the history, for the report of a short answer.
static STEP: Mutex<&str> = Mutex::new("the start");

const ISOLATION: &str = "the isolation";
/// The steps in which the faulty host is off or isolated.
const FAULTS: [&str; 4] = ["the restart", "the crash", ISOLATION, "the recovery"];

/// How long a surface may be refused without a break. Origin: the longest wait that a healthy
/// network causes is that of a ticket while a new topic fills.
const MAX_REFUSAL: Duration = Duration::from_secs(10);

fn step() -> &'static str {
    *STEP.lock().unwrap_or_else(PoisonError::into_inner)
}

fn begin(step: &'static str) {
    *STEP.lock().unwrap_or_else(PoisonError::into_inner) = step;
}

/// The kinds of change that happen while the surfaces are queried.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Work {
    /// Joins and revocations.
    Revocations,
    /// Also a change of the secret, a reload, a restart, a crash and an isolation.
    Mixed,
}

/// Counts the answers that claim success but omit a database, and the surfaces that are refused for
/// too long.
pub(crate) fn history(world: &mut World, n_revocations: usize, work: Work) -> Result<Finding> {
    let databases = FAULTY_HOST + 1..world.n_hosts();
    start_network(world, databases.clone())?;
    let names: Vec<_> = databases.map(|host| format!("n{host:02}")).collect();
    // The first surface, which is the README's script, gets its own thread. With faults, so does
    // `/peers.json`: it responds without waiting, and so exposes the brief states of a recovery.
    let mut groups =
        vec![(OPERATOR, &SURFACES[..1]), (OPERATOR, &SURFACES[1..]), (FAULTY_HOST, &SURFACES[..])];
    groups.extend((work == Work::Mixed).then_some((FAULTY_HOST, &SURFACES[4..5])));
    let mut threads = Vec::from_iter(groups.into_iter().map(|(host, all)| {
        Vec::from_iter(all.iter().map(|it| Reader::new(world, host, *it, &names)))
    }));
    threads.iter_mut().flatten().try_for_each(Reader::await_complete)?;
    let lists = |world: &World| world.printed("library", "list");
    until("the library lists all", || {
        Ok(lists(world)?.last().is_some_and(|it| n_missing(it, &names) == 0))
    })?;
    let (n_earlier, is_over) = (lists(world)?.len(), &AtomicBool::new(false));
    thread::scope(|scope| {
        let threads = Vec::from_iter(threads.iter_mut().map(|readers| {
            scope.spawn(move || {
                while !is_over.load(Ordering::Relaxed) {
                    readers.iter_mut().try_for_each(Reader::record)?;
                }
                anyhow::Ok(())
            })
        }));
        let outcome = perform(world, n_revocations, work);
        is_over.store(true, Ordering::Relaxed);
        threads.into_iter().try_for_each(|it| it.join().expect("readers do not panic")).and(outcome)
    })?;
    // A surface that never succeeds would keep the invariant too.
    threads.iter_mut().flatten().try_for_each(Reader::await_complete)?;
    let lists = lists(world)?.split_off(n_earlier);
    let mut n_all = lists.iter().filter(|it| n_missing(it, &names) > 0).count();
    let mut note = format!("Discovery: {} different lists, {n_all} short", lists.len());
    for Reader { label, n_complete, n_refused, short, longest_refusal, .. } in
        threads.iter().flatten()
    {
        let n_short = short.len();
        note += &format!("\n{label}: {n_complete} complete, {n_refused} refused, {n_short} short");
        note += &format!("; refused for at most {longest_refusal:.1?}");
        short.iter().take(3).for_each(|it| note += &format!("\n  {it}"));
        n_all += n_short + usize::from(*longest_refusal > MAX_REFUSAL);
    }
    Ok(Finding::count(n_all).noting(note))
}

fn start_network(world: &mut World, databases: Range<usize>) -> Result<()> {
    world.impair(0, DELAY)?;
    world.mute_mdns()?;
    world.start(OPERATOR, &[["init", "office"], ["--listen-port", "4433"], HTTP, DNS].concat())?;
    for host in [FAULTY_HOST].into_iter().chain(databases) {
        let invitation = invitation(world, OPERATOR, &["--name", &format!("n{host:02}")])?;
        let role = if host == FAULTY_HOST {
            DNS
        } else {
            ["--tag=role=db", "--service=db=5432,check=none"]
        };
        world.start(host, &[["join", &invitation], HTTP, role].concat())?;
    }
    let invitation = invitation(world, OPERATOR, &["--name", "library"])?;
    world.start_member(OPERATOR, "library", &["--invitation", &invitation, "--lists"])?;
    await_agreement(world, &world.running())
}

fn perform(world: &mut World, n_revocations: usize, work: Work) -> Result<()> {
    let last = world.n_hosts();
    for round in 0..n_revocations {
        let name = format!("stolen-{round}");
        begin("a join");
        world.start(last, &["join", &invitation(world, OPERATOR, &["--name", &name])?])?;
        await_agreement(world, &world.running())?;
        begin("a revocation");
        world.expect(OPERATOR, &["revoke", &name, "--timeout", "60"], 0)?;
        expect_refusal(world, last)?;
        world.forget(last)?;
    }
    if work == Work::Revocations {
        return Ok(());
    }
    for step in ["add", "use", "remove"] {
        begin(step);
        world.expect(OPERATOR, &["secret", step, "--timeout", "60"], 0)?;
    }
    begin("the reload");
    world.reload(FAULTY_HOST)?;
    for is_crash in [false, true] {
        begin(if is_crash { "the crash" } else { "the restart" });
        if is_crash {
            world.kill(&[FAULTY_HOST])
        } else {
            world.stop(&[FAULTY_HOST])?
        }
        world.start(FAULTY_HOST, &[])?;
        await_agreement(world, &world.running())?;
    }
    begin(ISOLATION);
    world.cut(&[FAULTY_HOST])?;
    until("the isolated node lists no peer", || {
        Ok(world.document(FAULTY_HOST, &["status"])?["status"]["table_size"] == 0)
    })?;
    expect_refusal(world, FAULTY_HOST)?;
    begin("the recovery");
    world.heal(&[FAULTY_HOST])?;
    await_agreement(world, &world.running())
}

/// Waits until the node is revoked or isolated, and checks that `Target` then says so.
fn expect_refusal(world: &World, host: usize) -> Result<()> {
    until("the node doubts its list", || Ok(world.cli(host, &["peers"])?.1 == Some(3)))?;
    let script = r#""$LAB" list "$(id-cli ticket --with-secret)""#;
    let error = String::from_utf8(world.shell(host, script).output()?.stderr)?;
    ensure!(error.contains("the list is incomplete"), "on host {host}, Target says {error:?}");
    Ok(())
}

/// One surface on one host, and the counts of its answers.
struct Reader<'a> {
    label: String,
    script: Command,
    names: &'a [String],
    host: usize,
    n_complete: usize,
    n_refused: usize,
    /// Since when all reads were refused although the host had no fault, and the longest such time.
    refused_since: Option<Instant>,
    longest_refusal: Duration,
    /// What the last read has printed on stderr.
    messages: String,
    /// A description of each short answer.
    short: Vec<String>,
}

impl<'a> Reader<'a> {
    fn new(
        world: &World,
        host: usize,
        (surface, script): (&str, &str),
        names: &'a [String],
    ) -> Self {
        // The readers share the processors with the nodes, so they run at a lower priority.
        let mut script = world.shell(host, &format!("renice -n 10 $$ >/dev/null\n{script}"));
        script.env(
            "NAMES",
            names.iter().map(|it| format!("{it}.node.office.internal ")).collect::<String>(),
        );
        let label = format!("{surface} on host {host}");
        Self {
            label,
            script,
            names,
            host,
            refused_since: None,
            longest_refusal: Duration::ZERO,
            n_complete: 0,
            n_refused: 0,
            messages: String::new(),
            short: Vec::new(),
        }
    }

    /// Returns the answer, if it claims success.
    fn read(&mut self) -> Result<Option<String>> {
        let output = self.script.output()?;
        let [answer, messages] =
            [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        self.messages = messages.into_owned();
        Ok(output.status.success().then(|| answer.into_owned()))
    }

    fn record(&mut self) -> Result<()> {
        let (began, start) = (step(), Instant::now());
        let n_missing = self.read()?.map(|it| n_missing(&it, self.names));
        let has_fault = self.host == FAULTY_HOST && FAULTS.contains(&step());
        self.refused_since =
            (n_missing.is_none() && !has_fault).then(|| self.refused_since.unwrap_or(start));
        let refused_for = self.refused_since.map(|it| it.elapsed()).unwrap_or_default();
        self.longest_refusal = self.longest_refusal.max(refused_for);
        match n_missing {
            None => self.n_refused += 1,
            Some(0) => self.n_complete += 1,
            Some(n) => {
                let (ended, said) = (step(), self.messages.trim());
                self.short.push(format!("{n} missing, read from {began} to {ended}: {said}"));
            }
        }
        Ok(())
    }

    fn await_complete(&mut self) -> Result<()> {
        let what = format!("{} lists all", self.label);
        until(&what, || Ok(self.read()?.is_some_and(|it| n_missing(&it, self.names) == 0)))
    }
}

fn n_missing(answer: &str, names: &[String]) -> usize {
    names.iter().filter(|name| !answer.contains(*name)).count()
}
