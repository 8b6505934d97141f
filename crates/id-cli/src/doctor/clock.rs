//! Step `clock`: the clock offset from the peers.

use super::{
    Finding, Step, counted,
    facts::{Announced, Answer, Facts},
};

const STEP: Step = Step::Clock;

/// The offset beyond which nodes don't meet, in seconds. Origin: DHT lookups cover this minute and
/// the last, and an announcement is valid for four intervals, 120 s.
const MAX_OFFSET_SECS: u64 = 120;
/// The allowance for response latency, in seconds. Origin: the longest query timeout.
const SLACK_SECS: u64 = 10;

pub(super) fn judge(facts: &Facts) -> Finding {
    let mut offsets: Vec<i64> =
        facts.answers().filter_map(|(_, answer)| Some(offset(answer, answer.announced?))).collect();
    offsets.sort_unstable();
    // Of two middle offsets, the one that speaks for this clock.
    let middle = offsets.get(offsets.len().saturating_sub(1) / 2..=offsets.len() / 2);
    let Some(&median) = middle.and_then(|it| it.iter().min_by_key(|it| it.unsigned_abs())) else {
        return Finding::skipped(STEP, "no peer answered with its time");
    };
    let n_wrong = offsets.iter().filter(|it| it.unsigned_abs() > MAX_OFFSET_SECS).count();
    let whose = whose(offsets.len());
    match (median.unsigned_abs(), median > 0) {
        (0, _) if n_wrong > 0 && 2 * n_wrong >= offsets.len() => Finding::warning(
            STEP,
            format!(
                "differs from that of {}, and agrees with the others",
                counted(n_wrong, "peer")
            ),
            "run `id-cli doctor` on the peers to find the wrong clock",
        ),
        (0, _) => {
            Finding::ok(STEP, format!("agrees with that of {}", counted(offsets.len(), "peer")))
        }
        (1..=MAX_OFFSET_SECS, _) => Finding::warning(
            STEP,
            format!("differs by about {} s from {whose}", median.unsigned_abs()),
            "enable NTP; `timedatectl` shows whether it is on",
        ),
        (secs, is_ahead) => {
            let direction = if is_ahead { "ahead of" } else { "behind" };
            Finding::fault(
                STEP,
                format!(
                    "this clock is about {} {direction} {whose}, so this node and its peers may \
                     reject each other's announcements{}",
                    in_words(secs),
                    refused(facts)
                ),
                match offsets.len() {
                    1 => {
                        "run `date -u` on both machines, and set the wrong clock, preferably by NTP"
                    }
                    _ => "set the clock, preferably by NTP; `timedatectl` shows whether NTP is on",
                },
            )
        }
    }
}

/// Returns how many seconds our clock is ahead of the peer's, or 0 if they may agree. A peer's
/// newest announcement is up to one interval old.
fn offset(answer: &Answer, announced: Announced) -> i64 {
    let earliest = announced.timestamp_secs.saturating_sub(SLACK_SECS);
    let latest = announced
        .timestamp_secs
        .saturating_add(announced.interval_secs.into())
        .saturating_add(SLACK_SECS);
    match answer.asked_at {
        now if now > latest => (now - latest).cast_signed(),
        now if now < earliest => -(earliest - now).cast_signed(),
        _ => 0,
    }
}

fn whose(n_peers: usize) -> String {
    match n_peers {
        1 => "the clock of one peer (which may be the wrong one)".to_owned(),
        n => format!("the clocks of {n} peers (median)"),
    }
}

fn in_words(secs: u64) -> String {
    match secs {
        0..3600 => format!("{} min", secs.div_ceil(60)),
        _ => format!("{:.1} h", secs as f64 / 3600.0),
    }
}

/// Describes the node's counters that corroborate a clock error.
fn refused(facts: &Facts) -> String {
    let count = |name| facts.own_status().and_then(|own| own.counters.get(name)).copied();
    let n: u64 = ["refused_expired", "refused_future_dated"].into_iter().filter_map(count).sum();
    if n == 0 {
        String::new()
    } else {
        format!("; it has refused {n} announcements for their timestamp")
    }
}
