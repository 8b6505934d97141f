//! The text of a history. A failed test prints it, and the files in `written` hold it.
//!
//! ```text
//! seed 7                 # of the latencies, the clocks and the nodes' own random choices
//! Roster 6               # the rules, and the number of hosts
//! join 5 4               # these hosts have other bootstrap peers than host 0
//! undialable 0-3 5       # the first hosts cannot dial the second
//! 60.0 90.5 Cut 1,2      # from, until or `-`, the fault, and its hosts
//! ```

use std::{collections::BTreeMap, fmt, time::Duration};

use super::{Fault, History, Id, Layout, Rules, Step};

impl fmt::Display for History {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (layout, n) = (&self.layout, self.layout.len());
        writeln!(f, "# {}\nseed {}\n{:?} {n}", layout.name, self.seed, self.rules)?;
        let usual = Layout::open(n).bootstrap;
        let joins = (0..n).filter(|id| layout.bootstrap[*id] != usual[*id]);
        write_grouped(f, "join", joins.map(|id| (id, layout.bootstrap[id].clone())))?;
        let undialable = |from| (0..n).filter(move |to| layout.undialable.contains(&(from, *to)));
        let undialable = (0..n).map(|id| (id, undialable(id).collect::<Vec<_>>()));
        write_grouped(f, "undialable", undialable.filter(|it| !it.1.is_empty()))?;
        let Layout { stubborn, patient, .. } = layout;
        for (kind, hosts) in [("stubborn", stubborn), ("patient", patient)] {
            if !hosts.is_empty() {
                writeln!(f, "{kind} {}", list(hosts))?;
            }
        }
        for Step { at, fault, hosts, until } in &self.steps {
            let secs = |time: &Duration| format!("{:.1}", time.as_secs_f64());
            let fault = match fault {
                Fault::Block(to) => format!("Block({})", list(to)),
                Fault::Tag { is_large } => format!("Tag({is_large})"),
                other => format!("{other:?}"),
            };
            let until = until.as_ref().map_or("-".to_owned(), secs);
            writeln!(f, "{} {until} {fault} {}", secs(at), list(hosts))?;
        }
        Ok(())
    }
}

impl History {
    /// Reads histories that blank lines separate. Panics if one is invalid.
    pub(in crate::simulation::histories) fn read_all(text: &str) -> Vec<Self> {
        text.split("\n\n").map(Self::read).collect()
    }

    fn read(text: &str) -> Self {
        let mut history =
            Self { seed: 0, rules: Rules::Public, layout: Layout::open(0), steps: Vec::new() };
        for line in text.lines().filter(|it| !it.starts_with('#')) {
            let layout = &mut history.layout;
            let sized = |n: &str| Layout::open(n.parse().unwrap());
            match line.split(' ').collect::<Vec<_>>()[..] {
                ["seed", seed] => history.seed = seed.parse().unwrap(),
                ["Public", n] => (history.rules, *layout) = (Rules::Public, sized(n)),
                ["Secret", n] => (history.rules, *layout) = (Rules::Secret, sized(n)),
                ["Roster", n] => (history.rules, *layout) = (Rules::Roster, sized(n)),
                ["join", hosts, peers] => {
                    ids(hosts).into_iter().for_each(|id| layout.bootstrap[id] = ids(peers));
                }
                ["undialable", from, to] => {
                    let pairs = |from| ids(to).into_iter().map(move |to| (from, to));
                    layout.undialable.extend(ids(from).into_iter().flat_map(pairs));
                }
                ["stubborn", hosts] => layout.stubborn = ids(hosts),
                ["patient", hosts] => layout.patient = ids(hosts),
                [at, until, fault, hosts] => {
                    let time =
                        |secs: &str| Step::new(secs.parse().unwrap(), Fault::Move, [], 0.0).at;
                    let until = (until != "-").then(|| time(until));
                    let (at, fault, hosts) = (time(at), read_fault(fault), ids(hosts));
                    history.steps.push(Step { at, fault, hosts, until });
                }
                _ => panic!("invalid line {line:?}"),
            }
        }
        history
    }
}

fn read_fault(text: &str) -> Fault {
    match text.trim_end_matches(')').split_once('(').unwrap_or((text, "")) {
        ("Crash", _) => Fault::Crash,
        ("Stop", _) => Fault::Stop,
        ("Pause", _) => Fault::Pause,
        ("Starve", n) => Fault::Starve(n.parse().unwrap()),
        ("Cut", _) => Fault::Cut,
        ("Block", to) => Fault::Block(ids(to)),
        ("Loss", percent) => Fault::Loss(percent.parse().unwrap()),
        ("Delay", millis) => Fault::Delay(millis.parse().unwrap()),
        ("Move", _) => Fault::Move,
        ("Tag", is_large) => Fault::Tag { is_large: is_large.parse().unwrap() },
        ("AddSecret", _) => Fault::AddSecret,
        ("UseSecret", _) => Fault::UseSecret,
        ("RemoveSecret", _) => Fault::RemoveSecret,
        ("Revoke", _) => Fault::Revoke,
        _ => panic!("invalid fault {text:?}"),
    }
}

/// Writes a line for each group of hosts that have the same peers.
fn write_grouped(
    f: &mut fmt::Formatter<'_>,
    kind: &str,
    all: impl Iterator<Item = (Id, Vec<Id>)>,
) -> fmt::Result {
    let mut groups: BTreeMap<Vec<Id>, Vec<Id>> = BTreeMap::new();
    all.for_each(|(id, peers)| groups.entry(peers).or_default().push(id));
    groups.iter().try_for_each(|(peers, ids)| writeln!(f, "{kind} {} {}", list(ids), list(peers)))
}

/// Formats hosts in their order, as in `0-3,7`, or as `-` if there are none.
fn list(ids: &[Id]) -> String {
    let runs = ids.chunk_by(|a, b| a + 1 == *b).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    if ids.is_empty() { "-".to_owned() } else { runs.collect::<Vec<_>>().join(",") }
}

fn ids(text: &str) -> Vec<Id> {
    let runs = text.split(',').filter(|it| *it != "-");
    let runs = runs.map(|it| it.split_once('-').unwrap_or((it, it)));
    runs.flat_map(|(first, last)| first.parse::<Id>().unwrap()..=last.parse().unwrap()).collect()
}

#[test]
fn text_holds_the_whole_history() {
    let generators = [History::generate, History::overloaded, History::routine];
    for history in generators.into_iter().flat_map(|it| (0..100).map(it)) {
        let read = History::read(&history.to_string());
        let parts = |History { seed, rules, layout, steps }: History| {
            let Layout { bootstrap, undialable, stubborn, patient, .. } = layout;
            (seed, rules, bootstrap, undialable, [stubborn, patient], steps)
        };
        assert_eq!(parts(read), parts(history));
    }
}
