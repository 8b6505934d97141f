//! The exit code of a search, and its messages on stderr.

use id_client::{
    FailKind, PeerState, PeerStatus, StopReason, Verdict,
    id_proto::{TagFilter, iroh_base::PublicKey},
    internals::{Agreement, Alone},
};
use id_render::{
    Document, Row,
    model::{Counts, LimitsInfo, SourceKind},
    sanitize,
};
use id_settings::{LanOnly, running};

use super::{Outcome, Silence, probe::socket};
use crate::{
    commands::{hint, loopback_hint, node_state::incomplete},
    exit::Exit,
    filter::PeerFilter,
    known::{NameMatch, namesake, taken_name},
    output::{Format, short_duration, short_id},
    settings::{OutputSettings, PeersSettings},
    stderr,
};

/// Prints the summary, warnings and errors, and returns the exit code.
pub(super) fn report_outcome(outcome: &Outcome, settings: &OutputSettings) -> Exit {
    let document = &outcome.document;
    if settings.format == Format::Table && settings.progress.shows_progress() {
        stderr::note(&counts(document, &settings.only));
    }
    if settings.format == Format::Table && settings.progress.prints_notes() {
        views(document).iter().for_each(|said| stderr::note(said));
    }
    let wanted = Wanted::of(settings);
    let exit = decide(outcome, wanted);
    if let Some(stop) = &outcome.not_handed {
        stderr::failure(&stop.message);
        stop.hint.iter().for_each(|hint| stderr::hint(hint));
    }
    // If no node responded, the timeout needs no separate warning.
    let stopped = stopped_by(outcome).filter(|_| exit != Exit::NoSource);
    let stopped = stopped.map(|reason| early_stop_warning(reason, &document.crawl.limits));
    let joining =
        outcome.verdict.is_joining().then(|| "the node is still joining its network".to_owned());
    let warnings = joining
        .into_iter()
        .chain(stopped)
        .chain(rejections(&document.summary))
        .chain(sole_source_warnings(document));
    let warnings =
        warnings.chain(omitted_edges_warning(document)).chain(namesakes(outcome, wanted));
    let unchecked = wanted.expected.iter().filter(|name| may_be_left_out(name, outcome));
    let unchecked =
        unchecked.map(|name| format!("`{name}` is unchecked: it may be beyond --max-peers"));
    let warnings = warnings.chain(unchecked).chain(settings.only.mistake(document));
    warnings.for_each(|warning| stderr::warning(&warning));
    if let Some(lone) = &outcome.lone {
        stderr::warning(&sanitize::text(&lone.cause));
        lone.advice.iter().for_each(|advice| stderr::hint(&sanitize::text(advice)));
    }
    match exit {
        Exit::NoSource => report_no_source(outcome),
        Exit::Unmet => {
            unmet(outcome, wanted).iter().for_each(|unmet| stderr::failure(unmet));
        }
        _ => {}
    }
    exit
}

/// Returns whether the list is complete, and meets all conditions.
pub(super) fn is_met(outcome: &Outcome, settings: &OutputSettings) -> bool {
    outcome.verdict.is_complete() && decide(outcome, Wanted::of(settings)) == Exit::Ok
}

/// Returns the reason why the search ended early. A node that is still joining counts as a timeout,
/// because the wait for it has expired.
fn stopped_by(outcome: &Outcome) -> Option<StopReason> {
    outcome.stopped_by.or(outcome.verdict.is_joining().then_some(StopReason::Timeout))
}

/// Returns advice on finding peers beyond the local network, if peers may be missing because the
/// search was limited to it.
pub(super) fn reach_advice(outcome: &Outcome, settings: &PeersSettings) -> Option<String> {
    let peers = &outcome.document.peers;
    if let Some(dir) = &settings.local_dir {
        let limit = LanOnly::of(&running(dir)?, &settings.network)?;
        let is_listed = |id: &PublicKey| peers.iter().any(|it| it.node_id == id.to_string());
        return limit.applies(peers.len() > 1, is_listed).then(|| limit.to_string());
    }
    let is_unlocated =
        matches!(&outcome.verdict, Verdict::Failed(it) if it.kind == FailKind::NoAddress);
    ((peers.is_empty() || is_unlocated) && settings.relay.hubs.is_some()).then(|| {
        "if the nodes are beyond the local network, and run with --internet, add that flag"
            .to_owned()
    })
}

/// The conditions that the list must meet, from `--min-peers`, `--expect` and the filters.
#[derive(Debug, Clone, Copy, Default)]
struct Wanted<'a> {
    min_peers: usize,
    /// The tags that a peer needs to count towards that minimum.
    tags: &'a [TagFilter],
    /// The names and id prefixes of the peers that must be up.
    expected: &'a [String],
    /// The filter that must select a peer, and at least `min_peers`.
    awaited: Option<&'a PeerFilter>,
}

impl<'a> Wanted<'a> {
    fn of(settings: &'a OutputSettings) -> Self {
        Self {
            min_peers: settings.min_peers,
            tags: &settings.only.tags,
            expected: &settings.expected,
            awaited: settings.needs_match.then_some(&settings.only),
        }
    }
}

/// Returns the exit code. An interrupt takes precedence over failures, and failures over unmet
/// conditions.
fn decide(outcome: &Outcome, wanted: Wanted<'_>) -> Exit {
    match stopped_by(outcome) {
        Some(StopReason::Interrupted) => Exit::Interrupted,
        _ if matches!(outcome.verdict, Verdict::Failed(_)) => Exit::NoSource,
        _ if outcome.not_handed.is_some() => Exit::Failure,
        _ if !unmet(outcome, wanted).is_empty() => Exit::Unmet,
        Some(_) => Exit::StoppedEarly,
        None => Exit::Ok,
    }
}

/// Describes each unmet condition.
fn unmet(outcome: &Outcome, wanted: Wanted<'_>) -> Vec<String> {
    let Wanted { min_peers, tags, expected, awaited } = wanted;
    let document = &outcome.document;
    let peers = || document.peers.iter().filter(|peer| peer.matches(tags));
    let (known, kind) = (peers().count(), if tags.is_empty() { "peers" } else { "matching peers" });
    let counts = |peer: &&Row| peer.status != PeerStatus::Failed || peer.is_up();
    let reachable = peers().filter(counts).count();
    let found = match known == reachable {
        true => format!("{known} {kind} known"),
        false => format!("{known} {kind} known, {reachable} reachable"),
    };
    let too_few = (reachable < min_peers).then(|| format!("{found}, --min-peers {min_peers}"));
    let too_few = too_few.or_else(|| too_few_selected(document, awaited?, min_peers));
    let expected = expected.iter().filter(|name| !may_be_left_out(name, outcome));
    let missing = expected.filter_map(|name| missing(name, outcome));
    let disagreed = match &document.agreement {
        Some(Some(agreement)) if agreement.split => Some(split(agreement)),
        Some(None) => Some("views can't be compared: too many peers or edges".to_owned()),
        _ => None,
    };
    let is_fault = outcome.verdict.standing().is_some_and(|it| it.state.is_fault());
    let partial =
        incomplete(&outcome.verdict).filter(|_| is_fault || stopped_by(outcome).is_none());
    partial.into_iter().chain(too_few).chain(missing).chain(disagreed).collect()
}

/// Describes a filter that selects no peer, or fewer than `min_peers`. Gone peers count only if it
/// names their state.
fn too_few_selected(document: &Document, only: &PeerFilter, min_peers: usize) -> Option<String> {
    let gone = if only.status.is_empty() { &[] } else { document.gone() };
    match document.peers.iter().chain(gone).filter(|it| only.is_of(it)).count() {
        0 => Some("no peer matches the filter".to_owned()),
        n => (n < min_peers).then(|| format!("{n} matching peers, --min-peers {min_peers}")),
    }
}

/// Returns a warning for each expected name that is up, but that a gone peer with another id also
/// had.
fn namesakes(outcome: &Outcome, wanted: Wanted<'_>) -> Vec<String> {
    let replaced =
        outcome.document.former.iter().filter(|it| it.state() == Some(PeerState::Replaced));
    let gone: Vec<_> = outcome.document.gone().iter().chain(replaced).collect();
    let up = wanted.expected.iter().filter(|name| missing(name, outcome).is_none());
    let earlier = |name: &String| {
        let peer = gone
            .iter()
            .find(|peer| peer.name.as_deref().is_some_and(|it| id_proto::is_same_name(it, name)));
        peer.map(|peer| namesake(name, &peer.node_id))
    };
    up.filter_map(earlier).collect()
}

/// Returns the strongest way in which `called` denotes a present or gone peer.
fn best_match(called: &str, Outcome { document, .. }: &Outcome) -> Option<NameMatch> {
    let all = document.peers.iter().chain(document.gone());
    all.filter_map(|it| NameMatch::of(&it.node_id, it.name.as_deref(), called)).min()
}

/// Returns whether an expected peer may be unknown only because the list ends at `--max-peers`.
fn may_be_left_out(called: &str, outcome: &Outcome) -> bool {
    outcome.stopped_by == Some(StopReason::MaxPeers) && best_match(called, outcome).is_none()
}

/// Describes an expected peer that isn't up.
fn missing(called: &str, outcome: &Outcome) -> Option<String> {
    if called.is_empty() {
        return Some("--expect names no peer".to_owned());
    }
    let (document, best) = (&outcome.document, best_match(called, outcome));
    let is_it = |name: &Option<String>, id: &str| {
        best.is_some() && NameMatch::of(id, name.as_deref(), called) == best
    };
    let mut listed =
        document.peers.iter().filter(|peer| is_it(&peer.name, &peer.node_id)).peekable();
    let first = listed.peek().copied();
    let is_namesake =
        |peer: &Row| best == Some(NameMatch::Name) && outcome.namesakes.contains(&peer.node_id);
    if listed.any(|peer| peer.is_up() && !is_namesake(peer)) {
        return None;
    }
    let gone = document.gone().iter().filter(|peer| is_it(&peer.name, &peer.node_id));
    let gone = gone.filter_map(|it| Some((it, it.gone_secs?))).min_by(|a, b| a.1.total_cmp(&b.1));
    let how = match (first, gone) {
        (Some(peer), _) if is_namesake(peer) => taken_name(short_id(&peer.node_id)),
        (Some(peer), _) => peer.presence().into_owned(),
        (None, Some((peer, secs))) => {
            format!("{} {} ago", peer.presence(), short_duration(secs as u64))
        }
        (None, None) => "unknown peer".to_owned(),
    };
    Some(format!("`{called}` is missing: {how}"))
}

fn split(agreement: &Agreement) -> String {
    let parts = match &agreement.islands[..] {
        [_] => &agreement.strong_islands,
        several => several,
    };
    let sizes: Vec<String> = parts.iter().take(MAX_NAMED).map(ToString::to_string).collect();
    let more = if parts.len() > MAX_NAMED { ", …" } else { "" };
    match agreement.islands.len() {
        1 => format!(
            "the network is split: parts of {}{more} don't know each other both ways",
            sizes.join(", ")
        ),
        _ => format!(
            "the network is split: parts of {}{more} know nothing of each other",
            sizes.join(", ")
        ),
    }
}

/// Summarizes how well the peers' views agree.
fn views(document: &Document) -> Option<String> {
    let agreement = document.agreement.as_ref()?.as_ref()?;
    let poorest = agreement.views.iter().max_by(|a, b| a.missing.cmp(&b.missing))?;
    let poorest = match poorest.missing {
        0 => "all know each other".to_owned(),
        _ => format!(
            "{} lacks most, {:.1} % of the others",
            short_id(&poorest.node_id),
            poorest.missing_share * 100.0
        ),
    };
    let n_one_way = agreement.one_way_edges;
    Some(format!("{} views: {poorest}; {n_one_way} one-way edges", agreement.views.len()))
}

fn counts(document: &Document, only: &PeerFilter) -> String {
    let time = document.crawl.duration_ms as f64 / 1e3;
    let count = |document: &Document| match document.crawl.source {
        SourceKind::Rpc => document.presence_counts().to_string(),
        SourceKind::Gossip => format!("{} known by their announcements", document.peers.len()),
    };
    if *only == PeerFilter::default() {
        return format!("{} ({time:.1} s)", count(document));
    }
    let n_all = document.peers.len() + document.gone().len();
    let mut document = document.clone();
    only.apply(&mut document);
    format!("{}, selected from {n_all} ({time:.1} s)", count(&document))
}

fn early_stop_warning(reason: StopReason, limits: &LimitsInfo) -> String {
    match reason {
        StopReason::MaxPeers => {
            format!("stopped: there are more than --max-peers {}", limits.max_peers)
        }
        StopReason::Timeout => {
            format!("stopped after --timeout {}: there may be more", limits.timeout_secs)
        }
        StopReason::Interrupted => "interrupted: there may be more".to_owned(),
        other => format!("stopped early ({}): there may be more", other.as_str()),
    }
}

/// Warns of rejections that indicate a faulty peer. Expired, newer and foreign entries are routine.
fn rejections(summary: &Counts) -> Option<String> {
    let faults = ["bad_signature", "malformed", "future_dated"];
    let faults = faults
        .iter()
        .filter_map(|reason| summary.rejected.get(*reason).map(|n| format!("{n} {reason}")));
    let faults: Vec<String> = faults.collect();
    (!faults.is_empty()).then(|| format!("rejected announcements: {}", faults.join(", ")))
}

fn omitted_edges_warning(document: &Document) -> Option<String> {
    let n = document.n_edges_left_out();
    (n > 0).then(|| format!("{n} edges over the limit are left out"))
}

/// Maximum number of peers named in warnings. Origin: readability.
const MAX_NAMED: usize = 5;

/// Returns a warning for each peer that was the only source of some entries, if nearly all of the
/// queried ones failed to respond. The peer with the most failures comes first.
///
/// This is not proof of forgery: an honest node whose network died looks the same.
fn sole_source_warnings(document: &Document) -> Vec<String> {
    let alone = |peer: &Row| Some((short_id(&peer.node_id).to_owned(), peer.told?.alone?));
    let mut barren: Vec<_> =
        document.peers.iter().filter_map(alone).filter(|(_, alone)| alone.is_barren()).collect();
    barren.sort_by_key(|(_, alone)| std::cmp::Reverse(alone.failed));
    let said = |(id, Alone { known, asked, failed }): &(String, Alone)| {
        format!(
            "{id} listed {known} peers that no other node listed; {failed} of the {asked} queried \
             failed"
        )
    };
    let rest = barren.len().saturating_sub(MAX_NAMED);
    let rest = (rest > 0).then(|| format!("so did {rest} more: see `told` in the JSON output"));
    barren.iter().take(MAX_NAMED).map(said).chain(rest).collect()
}

fn report_no_source(Outcome { document, verdict, silence, .. }: &Outcome) {
    let answered = document.peers.iter().find(|peer| peer.status == PeerStatus::Answered);
    if let (Some(peer), Verdict::Failed(error)) = (answered, verdict) {
        stderr::failure(&format!(
            "{}: {} ({})",
            short_id(&peer.node_id),
            error.kind,
            error.message
        ));
        if error.kind == FailKind::NotMember {
            stderr::hint("give the --topic with which that node was started");
        }
        return;
    }
    match document.peers.iter().find(|peer| peer.status == PeerStatus::Failed) {
        Some(peer) => {
            let (error, why) =
                (peer.error.as_deref().unwrap_or("?"), peer.error_message.as_deref());
            let id = short_id(&peer.node_id);
            stderr::failure(&format!("no node responded; {id}: {error} ({})", why.unwrap_or("?")));
            let dialled = peer.dialled.iter().filter_map(|it| socket(&it.addr));
            loopback_hint(error, dialled).or(hint(error)).into_iter().for_each(stderr::hint);
        }
        None if document.crawl.source == SourceKind::Rpc && !document.peers.is_empty() => {
            let id = short_id(&document.peers[0].node_id);
            stderr::failure(&format!(
                "no node responded; {id}: timeout (it was not dialled in time)"
            ));
            stderr::hint("increase --timeout");
        }
        None => {
            let time = short_duration(document.crawl.duration_ms / 1000);
            let cause = silence.map(|it| format!(": {}", it.cause())).unwrap_or_default();
            stderr::failure(&format!("no announcement received within {time}{cause}"));
            stderr::hint(silence.map_or(
                "start `id-node`, name a NODE or a --bootstrap peer, or increase --timeout",
                Silence::advice,
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{exit::CliError, output::samples};

    #[derive(Debug, Clone, Copy)]
    enum Reached {
        SomeNode,
        NoNode,
    }

    fn outcome(stopped_by: Option<StopReason>, reached: Reached) -> Outcome {
        let document = samples::complete();
        Outcome {
            document,
            stopped_by,
            verdict: match reached {
                Reached::SomeNode => Verdict::Complete,
                Reached::NoNode => Verdict::Failed(id_client::AskError::new(FailKind::Timeout, "")),
            },
            found: Vec::new(),
            not_handed: None,
            silence: None,
            lone: None,
            namesakes: Vec::new(),
        }
    }

    #[test]
    fn exit_code_precedence() {
        use Reached::{NoNode, SomeNode};
        use StopReason::{Interrupted, MaxPeers, Timeout};
        let too_many = samples::complete().summary.known + 1;
        let cases = [
            (None, SomeNode, 0, Exit::Ok),
            (None, SomeNode, too_many - 1, Exit::Ok),
            (Some(MaxPeers), SomeNode, 0, Exit::StoppedEarly),
            (Some(Timeout), SomeNode, 0, Exit::StoppedEarly),
            (Some(Timeout), SomeNode, too_many, Exit::Unmet),
            (None, SomeNode, too_many, Exit::Unmet),
            (Some(Timeout), NoNode, too_many, Exit::NoSource),
            (None, NoNode, 0, Exit::NoSource),
            (Some(Interrupted), NoNode, too_many, Exit::Interrupted),
        ];
        for (stopped_by, reached, min_peers, exit) in cases {
            let outcome = outcome(stopped_by, reached);
            let wanted = Wanted { min_peers, ..Wanted::default() };
            assert_eq!(decide(&outcome, wanted), exit, "{stopped_by:?} {reached:?} {min_peers}");
        }
    }

    #[test]
    fn incomplete_list_is_no_success() {
        use id_client::{AskError, StandingState};
        let cases = [
            (Verdict::Doubtful(StandingState::Joining.because("")), Exit::StoppedEarly),
            (Verdict::Doubtful(StandingState::Isolated.because("")), Exit::Unmet),
            (Verdict::Truncated(AskError::new(FailKind::Lost, "")), Exit::Unmet),
        ];
        for (verdict, exit) in cases {
            let outcome = Outcome { verdict, ..outcome(None, Reached::SomeNode) };
            assert_eq!(decide(&outcome, Wanted::default()), exit);
        }
    }

    #[test]
    fn peers_that_failed_do_not_count() {
        let document = samples::partial();
        let Counts { known, failed, .. } = document.summary;
        let outcome = Outcome { document, ..outcome(None, Reached::SomeNode) };
        let unmet = |min_peers| super::unmet(&outcome, Wanted { min_peers, ..Wanted::default() });
        assert_ne!(failed, 0);
        assert_eq!(unmet(known - failed), [""; 0]);
        let reachable = known - failed;
        let too_few = format!("{known} peers known, {reachable} reachable, --min-peers {known}");
        assert_eq!(unmet(known), [too_few]);
    }

    #[test]
    fn expect_matches_name_and_id() {
        let document = samples::detailed(samples::partial());
        let outcome = Outcome { document, ..outcome(None, Reached::SomeNode) };
        let missed = |called: &str| {
            unmet(&outcome, Wanted { expected: &[called.to_owned()], ..Wanted::default() })
                .join("; ")
        };
        let silent =
            outcome.document.peers.iter().find(|it| it.status == PeerStatus::Failed).unwrap();
        assert_eq!(missed("ash"), "");
        assert_eq!(
            missed(&silent.node_id[..8]),
            format!("`{}` is missing: failed: timeout", &silent.node_id[..8])
        );
        let gone = &outcome.document.gone()[0].node_id[..8];
        assert_eq!(missed(gone), format!("`{gone}` is missing: lost 1h00m ago"));
        assert_eq!(missed("attic"), "`attic` is missing: unknown peer");
    }

    #[test]
    fn namesake_is_expected_only_by_its_id() {
        let document = samples::detailed(samples::partial());
        let ash = document.peers.iter().find(|it| it.name.as_deref() == Some("ash")).unwrap();
        let id = ash.node_id.clone();
        let namesakes = vec![id.clone()];
        let outcome = Outcome { document, namesakes, ..outcome(None, Reached::SomeNode) };
        assert!(missing("ash", &outcome).unwrap().contains("has taken that name"));
        assert_eq!(missing(&id, &outcome), None);
    }

    #[test]
    fn expected_name_is_not_met_by_an_id_prefix() {
        let document = samples::detailed(samples::partial());
        let ash = document.peers.iter().find(|it| it.name.as_deref() == Some("ash")).unwrap();
        let prefix = ash.node_id[..4].to_owned();
        let mut outcome = Outcome { document, ..outcome(None, Reached::SomeNode) };
        assert_eq!(missing(&prefix, &outcome), None);
        outcome.document.gone.as_mut().unwrap()[0].name = Some(prefix.clone());
        assert_eq!(
            missing(&prefix, &outcome).unwrap(),
            format!("`{prefix}` is missing: lost 1h00m ago")
        );
    }

    #[test]
    fn failed_import_is_failure_unless_no_source() {
        use Reached::{NoNode, SomeNode};
        let exit = |stopped_by, reached, min_peers| {
            let not_handed = Some(CliError::no_source("no node runs"));
            let outcome = Outcome { not_handed, ..outcome(stopped_by, reached) };
            decide(&outcome, Wanted { min_peers, ..Wanted::default() })
        };
        assert_eq!(exit(None, SomeNode, 0), Exit::Failure);
        assert_eq!(exit(Some(StopReason::Timeout), SomeNode, 1000), Exit::Failure);
        assert_eq!(exit(None, NoNode, 0), Exit::NoSource);
        assert_eq!(exit(Some(StopReason::Interrupted), SomeNode, 0), Exit::Interrupted);
    }

    #[test]
    fn split_or_unknown_check_is_unmet() {
        let verdict = |check| {
            let document = samples::checked(check);
            let outcome = Outcome { document, ..outcome(None, Reached::SomeNode) };
            let wanted = Wanted::default();
            (decide(&outcome, wanted), unmet(&outcome, wanted).join("; "))
        };
        let whole = Agreement { split: false, ..samples::split() };
        assert_eq!(verdict(Some(whole)), (Exit::Ok, String::new()));
        let one_way = Agreement { islands: vec![5], ..samples::split() };
        let says = |exit, says: &str| (exit, says.to_owned());
        assert_eq!(
            verdict(Some(samples::split())),
            says(Exit::Unmet, "the network is split: parts of 3, 2 know nothing of each other")
        );
        assert_eq!(
            verdict(Some(one_way)),
            says(
                Exit::Unmet,
                "the network is split: parts of 3, 2 don't know each other both ways"
            )
        );
        assert_eq!(verdict(None).0, Exit::Unmet);
    }

    #[test]
    fn poorest_view_is_named() {
        let said = views(&samples::checked(Some(samples::split()))).unwrap();
        let poorest = &samples::id(4)[..10];
        let expected =
            format!("5 views: {poorest} lacks most, 75.0 % of the others; 0 one-way edges");
        assert_eq!(said, expected);
    }

    #[test]
    fn routine_rejections_cause_no_warning() {
        let warning = rejections(&samples::partial().summary);
        assert_eq!(warning.unwrap(), "rejected announcements: 3 bad_signature");
        assert_eq!(rejections(&samples::complete().summary), None);
    }

    #[test]
    fn sole_source_of_failed_peers_is_reported() {
        let said = sole_source_warnings(&samples::partial());
        let expected =
            "8139770ea8 listed 17 peers that no other node listed; 16 of the 16 queried failed";
        assert_eq!(said, [expected]);
        assert!(sole_source_warnings(&samples::complete()).is_empty());
    }

    #[test]
    fn sole_source_warnings_are_capped() {
        let mut document = samples::partial();
        let barren_peer = document.peers[0].clone();
        document.peers.extend(std::iter::repeat_n(barren_peer, 9));
        let said = sole_source_warnings(&document);
        assert_eq!(said.len(), MAX_NAMED + 1);
        assert_eq!(said[MAX_NAMED], "so did 5 more: see `told` in the JSON output");
    }

    #[test]
    fn counts_use_table_words() {
        let said = counts(&samples::partial(), &PeerFilter::default());
        assert_eq!(said, "2 up, 2 not reached (0.8 s)");
    }
}
