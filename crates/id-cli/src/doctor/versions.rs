//! Step `versions`: protocol versions and releases.

use std::collections::BTreeMap;

use id_client::{FailKind, id_proto::version::ProtocolVersion};
use id_settings::VERSION;

use super::{
    Finding, Step,
    facts::{Facts, Peer, Why},
};

const STEP: Step = Step::Versions;
const UPGRADE: &str =
    "upgrade this node (CHANGELOG.md lists the wire changes), or downgrade the peers";

pub(super) fn judge(facts: &Facts) -> Finding {
    let foreign: Vec<String> = facts.peers.iter().filter_map(in_other_versions).collect();
    let is_configured = |peer: &Peer| peer.why != Why::Found && in_other_versions(peer).is_some();
    let n_heard = facts.answers().count() + foreign.len();
    let newer = facts.answers().find_map(|(peer, answer)| {
        let newest = answer.versions.iter().max().filter(|newest| **newest > ours().max)?;
        Some(format!(
            "{} speaks version {newest} too, this release up to {}",
            peer.short_id(),
            ours().max
        ))
    });
    let newer = newer.or_else(|| newer_release(facts));
    match (foreign.is_empty(), newer, own_mismatch(facts)) {
        (false, ..) if facts.peers.iter().any(is_configured) || foreign.len() == n_heard => {
            let seen = format!("{}; this release speaks {}", foreign.join(", "), ours().text);
            Finding::fault(STEP, seen, UPGRADE)
        }
        (false, ..) => Finding::warning(STEP, foreign.join(", "), UPGRADE),
        (true, Some(newer), _) => Finding::warning(STEP, newer, "consider upgrading this machine"),
        (true, None, Some(mismatch)) => Finding::warning(
            STEP,
            mismatch,
            "install the same release of id-node and id-cli, and restart the node",
        ),
        (true, None, None) if n_heard == 0 => Finding::skipped(STEP, "no peer answered"),
        (true, None, None) => {
            Finding::ok(STEP, format!("all speak version {}{}", ours().text, releases(facts)))
        }
    }
}

/// Describes a peer that has no protocol version in common with us.
fn in_other_versions(peer: &Peer) -> Option<String> {
    let id = peer.short_id();
    match &peer.outcome {
        Err(failure) if failure.kind == FailKind::Unsupported => {
            Some(format!("{id} answers in a later version of the protocol ({})", failure.message))
        }
        Ok(answer) if !answer.versions.iter().any(|version| ours().all.contains(version)) => {
            let theirs: Vec<String> = answer.versions.iter().map(u16::to_string).collect();
            Some(format!("{id} speaks only version {} of the protocol", theirs.join(", ")))
        }
        _ => None,
    }
}

/// Returns the release in an `id-node` agent string. Other programs have their own numbering.
fn release(agent: &Option<String>) -> Option<&str> {
    agent.as_deref()?.strip_prefix("id-node/")
}

/// Returns the numbers of a release such as `0.1.1+05d117e`. Commits have no order.
fn numbers(release: &str) -> Option<Vec<u64>> {
    release.split(['+', '-']).next()?.split('.').map(|number| number.parse().ok()).collect()
}

fn newer_release(facts: &Facts) -> Option<String> {
    facts.answers().find_map(|(peer, answer)| {
        let theirs = release(&answer.agent).filter(|it| numbers(it) > numbers(VERSION))?;
        Some(format!("{} runs release {theirs}, and id-cli is {VERSION}", peer.short_id()))
    })
}

/// Describes how the local node's release differs from ours. Commits count if both name one.
fn own_mismatch(facts: &Facts) -> Option<String> {
    let own = facts.own_status()?;
    let differs = |theirs: &str| match theirs.contains('+') && VERSION.contains('+') {
        true => theirs != VERSION,
        false => numbers(theirs) != numbers(VERSION),
    };
    let theirs = release(&own.agent);
    (theirs.is_some_and(differs) || own.versions != ours().all).then(|| {
        let theirs = theirs.map_or("another release".to_owned(), |it| format!("release {it}"));
        format!("this machine's node runs {theirs}, and id-cli is {VERSION}")
    })
}

/// Counts the responding peers by release, as the end of a sentence.
fn releases(facts: &Facts) -> String {
    let mut counts = BTreeMap::<_, usize>::new();
    for release in facts.answers().filter_map(|(_, answer)| release(&answer.agent)) {
        *counts.entry((numbers(release), release)).or_default() += 1;
    }
    counts.iter().map(|((_, release), n)| format!("; {n} on {release}")).collect()
}

struct Ours {
    all: Vec<u16>,
    max: u16,
    text: String,
}

fn ours() -> Ours {
    let all: Vec<u16> = ProtocolVersion::ALL.iter().map(|version| version.number()).collect();
    let max = all.iter().copied().max().unwrap_or_default();
    let text = all.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
    Ours { all, max, text }
}
