//! How right the tables were at any instant, by the nodes' own logs.

use std::{
    collections::BTreeMap,
    ops::Range,
    time::{Duration, SystemTime},
};

use anyhow::{Result, ensure};
use id_harness::swarm::Node;

/// A table is wrong if it lists a node that has been gone for longer …
const GONE: Duration = Duration::from_secs(10);
/// … or lacks one that has been there for longer.
const THERE: Duration = Duration::from_secs(3);
/// How long before it says that it serves a node may be listed: others hear of it first.
const STARTING: Duration = Duration::from_secs(1);
/// Between two instants that are looked at.
const STEP: Duration = Duration::from_millis(100);
/// How much of the tables has to be right at the worst instant.
const LEAST_RIGHT: f64 = 0.99;
/// How many of the longest mistakes are printed.
const N_PRINTED: usize = 5;

type Span = Range<SystemTime>;

/// One node from its start to its end, and whom it listed when.
#[derive(Debug, Clone)]
pub(super) struct Life {
    name: String,
    id: String,
    span: Span,
    end: End,
    listed: BTreeMap<String, Vec<Span>>,
}

/// How a node ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum End {
    Killed,
    Stopped,
    /// It didn't.
    RunsOn,
}

/// That one node's table was wrong about another.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Mistake {
    by: String,
    about: String,
    what: What,
    span: Span,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum What {
    ListsGone,
    Lacks,
}

/// What the logs say, taken together.
#[derive(Debug)]
pub(super) struct Truth {
    window: Span,
    /// The longest first.
    mistakes: Vec<Mistake>,
    /// The right part of all entries, at each instant.
    right: Vec<f64>,
    /// For how long those who had ended were listed by anybody, by how they ended.
    forgotten_after: [(&'static str, Vec<Duration>); 2],
}

impl Life {
    /// That of a node whose log was read up to now.
    pub(super) fn of(node: &Node, until: SystemTime, end: End) -> Self {
        let span = node.started_at + node.served_after..until;
        let (name, id, listed) = (node.name.clone(), node.id.clone(), node.log.listed(until));
        Self { name, id, span, end, listed }
    }
}

impl Truth {
    pub(super) fn of(lives: &[Life], window: &Span) -> Self {
        let mut by_id: BTreeMap<&str, Vec<&Life>> = BTreeMap::new();
        for life in lives {
            by_id.entry(&life.id).or_default().push(life);
        }
        let mut mistakes = Vec::new();
        for observer in lives {
            for (id, lives) in by_id.iter().filter(|(id, _)| **id != observer.id) {
                let listed = observer.listed.get(*id).map_or(&[][..], Vec::as_slice);
                let spans = lives.iter().map(|life| life.span.clone()).collect::<Vec<_>>();
                for (what, span) in mistakes_about(&observer.span, listed, &spans) {
                    let span = span.start.max(window.start)..span.end.min(window.end);
                    if !span.is_empty() {
                        let (by, about) = (observer.name.clone(), lives[0].name.clone());
                        mistakes.push(Mistake { by, about, what, span });
                    }
                }
            }
        }
        mistakes.sort_by_key(|mistake| std::cmp::Reverse(length(&mistake.span)));
        let right = right(lives, &mistakes, window);
        let forgotten_after = [("kill", End::Killed), ("goodbye", End::Stopped)]
            .map(|(what, end)| (what, forgotten_after(lives, end)));
        Self { window: window.clone(), mistakes, right, forgotten_after }
    }

    fn worst(&self) -> f64 {
        self.right.iter().copied().fold(1.0, f64::min)
    }

    pub(super) fn print(&self) {
        let mean = self.right.iter().sum::<f64>() / self.right.len().max(1) as f64;
        let n_good = self.right.iter().filter(|right| **right >= LEAST_RIGHT).count();
        let good = n_good as f64 / self.right.len().max(1) as f64;
        println!(
            "entries of all tables that were right: {:.2} % at the worst instant, {:.3} % on average; {:.2} % of the time at least {:.0} %",
            self.worst() * 100.0,
            mean * 100.0,
            good * 100.0,
            LEAST_RIGHT * 100.0
        );
        for (what, times) in &self.forgotten_after {
            let Some(worst) = times.last() else { continue };
            println!(
                "a {what} was known to all after {:.2} s in the median, {:.2} s at worst, of {}",
                times[times.len() / 2].as_secs_f64(),
                worst.as_secs_f64(),
                times.len()
            );
        }
        println!("the longest of {} mistakes:", self.mistakes.len());
        for Mistake { by, about, what, span } in self.mistakes.iter().take(N_PRINTED) {
            let what = match what {
                What::ListsGone => "listed, though it had gone,",
                What::Lacks => "lacked, though it was there,",
            };
            let at = span.start.duration_since(self.window.start).unwrap_or_default();
            let long = length(span).as_secs_f64();
            println!("  {by} {what} {about} for {long:.1} s, from {:.1} s on", at.as_secs_f64());
        }
    }

    pub(super) fn check(&self) -> Result<()> {
        let worst = self.worst();
        ensure!(
            worst >= LEAST_RIGHT,
            "only {:.2} % of the tables' entries were right at one instant",
            worst * 100.0
        );
        Ok(())
    }
}

/// When an observer was wrong about a node that it listed and that lived at these times.
fn mistakes_about(observer: &Span, listed: &[Span], lives: &[Span]) -> Vec<(What, Span)> {
    let there: Vec<_> = lives.iter().map(|life| life.start - STARTING..life.end + GONE).collect();
    let lists_gone = listed.iter().flat_map(|span| without(span, &there));
    let known =
        lives.iter().map(|life| life.start.max(observer.start) + THERE..life.end.min(observer.end));
    let lacks = known.flat_map(|span| without(&span, listed));
    let lists_gone = lists_gone.map(|span| (What::ListsGone, span));
    lists_gone.chain(lacks.map(|span| (What::Lacks, span))).collect()
}

/// How long each node that ended so, and didn't come back meanwhile, was listed by those who had known it and ran on;
/// the longest last.
fn forgotten_after(lives: &[Life], end: End) -> Vec<Duration> {
    let of_one = |gone: &Life| {
        let at = gone.span.end;
        let is_back = |by: SystemTime| {
            let mut lives = lives.iter().filter(|life| life.id == gone.id);
            lives.any(|life| life.span.start > at && life.span.start <= by)
        };
        let last_listed = lives.iter().filter_map(|observer| {
            let spans = observer.listed.get(&gone.id)?;
            let span = spans.iter().find(|span| span.contains(&at))?;
            (span.end < observer.span.end && !is_back(span.end)).then(|| length(&(at..span.end)))
        });
        last_listed.max()
    };
    let mut times: Vec<_> =
        lives.iter().filter(|life| life.end == end).filter_map(of_one).collect();
    times.sort();
    times
}

/// What of a span is in none of the others, which may be in any order.
fn without(span: &Span, others: &[Span]) -> Vec<Span> {
    let mut others: Vec<&Span> = others.iter().collect();
    others.sort_by_key(|other| other.start);
    let (mut rest, mut from) = (Vec::new(), span.start);
    for other in others {
        rest.push(from..other.start.min(span.end));
        from = from.max(other.end);
    }
    rest.push(from..span.end);
    rest.retain(|span| !span.is_empty());
    rest
}

/// The right part of all entries at each instant.
fn right(lives: &[Life], mistakes: &[Mistake], window: &Span) -> Vec<f64> {
    let n_steps = length(window).as_millis() / STEP.as_millis();
    let count = |spans: &mut dyn Iterator<Item = &Span>| {
        let mut changes = vec![0_i64; n_steps as usize + 1];
        let step = |at: SystemTime| {
            let since = at.duration_since(window.start).unwrap_or_default();
            (since.as_millis().div_ceil(STEP.as_millis()).min(n_steps)) as usize
        };
        for span in spans {
            changes[step(span.start)] += 1;
            changes[step(span.end)] -= 1;
        }
        let counts = changes.into_iter().scan(0, |count, change| {
            *count += change;
            Some(*count)
        });
        counts.take(n_steps as usize).collect::<Vec<_>>()
    };
    let n_nodes = count(&mut lives.iter().map(|life| &life.span));
    let n_wrong = count(&mut mistakes.iter().map(|mistake| &mistake.span));
    let right = |(n_nodes, n_wrong): (i64, i64)| {
        let n_entries = (n_nodes * (n_nodes - 1)).max(1);
        1.0 - n_wrong as f64 / n_entries as f64
    };
    n_nodes.into_iter().zip(n_wrong).map(right).collect()
}

fn length(span: &Span) -> Duration {
    span.end.duration_since(span.start).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(secs: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_secs(secs)
    }

    fn span(range: Range<u64>) -> Span {
        at(range.start)..at(range.end)
    }

    fn mistakes(listed: &[(u64, u64)], lives: &[(u64, u64)]) -> Vec<(What, Span)> {
        let [listed, lives] = [listed, lives]
            .map(|spans| spans.iter().map(|(start, end)| at(*start)..at(*end)).collect::<Vec<_>>());
        mistakes_about(&span(0..100), &listed, &lives)
    }

    #[test]
    fn a_node_may_be_listed_for_a_while_after_its_end_and_lacked_after_its_start() {
        assert_eq!(mistakes(&[(13, 60)], &[(10, 50)]), []);
        assert_eq!(mistakes(&[(13, 63)], &[(10, 50)]), [(What::ListsGone, span(60..63))]);
        assert_eq!(mistakes(&[(15, 60)], &[(10, 50)]), [(What::Lacks, span(13..15))]);
        assert_eq!(mistakes(&[], &[(10, 50)]), [(What::Lacks, span(13..50))]);
    }

    #[test]
    fn a_node_that_was_dropped_while_it_was_there_was_lacked() {
        assert_eq!(mistakes(&[(10, 20), (22, 50)], &[(10, 50)]), [(What::Lacks, span(20..22))]);
    }

    #[test]
    fn one_that_came_back_may_be_listed_meanwhile() {
        assert_eq!(mistakes(&[(10, 50)], &[(10, 20), (25, 50)]), []);
        assert_eq!(mistakes(&[(10, 50)], &[(10, 20), (35, 50)]), [(What::ListsGone, span(30..34))]);
    }

    #[test]
    fn the_last_to_forget_a_node_counts() {
        let life = |id: &str, end, until: u64, gone_until: u64| Life {
            name: id.to_owned(),
            id: id.to_owned(),
            span: span(0..until),
            end,
            listed: BTreeMap::from([("gone".to_owned(), vec![span(0..gone_until)])]),
        };
        let lives = [
            life("gone", End::Killed, 50, 0),
            life("a", End::RunsOn, 100, 54),
            life("b", End::RunsOn, 100, 55),
            // It ended before it could know.
            life("c", End::Stopped, 58, 58),
        ];
        assert_eq!(forgotten_after(&lives, End::Killed), [Duration::from_secs(5)]);
        assert_eq!(forgotten_after(&lives, End::Stopped), []);
    }

    #[test]
    fn the_worst_instant_counts() {
        let life = |id: &str, listed: &str, range| Life {
            name: id.to_owned(),
            id: id.to_owned(),
            span: span(0..100),
            end: End::RunsOn,
            listed: BTreeMap::from([(listed.to_owned(), vec![span(range)])]),
        };
        let truth = Truth::of(&[life("a", "b", 0..100), life("b", "a", 0..60)], &span(10..90));
        assert_eq!((truth.right.len(), truth.worst()), (800, 0.5));
        assert_eq!(truth.right.iter().filter(|right| **right == 1.0).count(), 500);
        assert!(truth.check().is_err());
        assert_eq!(truth.mistakes[0].about, "a");
    }
}
