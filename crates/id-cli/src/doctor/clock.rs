//! Step `clock`: the clock offset from the peers, or else from the relay.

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

const ENABLE_NTP: &str = "enable NTP; `timedatectl` shows whether it is on";
const SET_CLOCK: &str = "set the clock, preferably by NTP; `timedatectl` shows whether NTP is on";

pub(super) fn judge(facts: &Facts) -> Finding {
    let mut offsets: Vec<i64> =
        facts.answers().filter_map(|(_, answer)| Some(offset(answer, answer.announced?))).collect();
    offsets.sort_unstable();
    // Of two middle offsets, the one that speaks for this clock.
    let middle = offsets.get(offsets.len().saturating_sub(1) / 2..=offsets.len() / 2);
    let Some(&median) = middle.and_then(|it| it.iter().min_by_key(|it| it.unsigned_abs())) else {
        return by_relay(facts.relays.iter().find_map(|it| it.secs_ahead));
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
            ENABLE_NTP,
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
                    _ => SET_CLOCK,
                },
            )
        }
    }
}

/// Judges the clock by how many seconds it is ahead of the relay's.
fn by_relay(secs_ahead: Option<i64>) -> Finding {
    let Some(secs) = secs_ahead else {
        return Finding::skipped(STEP, "no peer answered with its time");
    };
    let direction = if secs > 0 { "ahead of" } else { "behind" };
    match secs.unsigned_abs() {
        0..=SLACK_SECS => Finding::ok(STEP, "agrees with that of the relay"),
        secs @ ..=MAX_OFFSET_SECS => {
            Finding::warning(STEP, format!("is about {secs} s {direction} the relay's"), ENABLE_NTP)
        }
        secs => Finding::fault(
            STEP,
            format!(
                "this clock is about {} {direction} the relay's, so this node and its peers may \
                 reject each other's announcements",
                in_words(secs)
            ),
            SET_CLOCK,
        ),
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::Verdict;

    #[test]
    fn relay_tells_the_time_without_a_peer() {
        let verdicts = [None, Some(-1), Some(60), Some(-3600)].map(|it| by_relay(it).verdict);
        assert_eq!(verdicts, [Verdict::Skipped, Verdict::Ok, Verdict::Warning, Verdict::Fault]);
        assert!(by_relay(Some(3600)).seen.contains("1.0 h ahead of the relay's"));
    }
}
