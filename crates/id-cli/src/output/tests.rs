//! Every format and source selects the same peers.

use std::{collections::BTreeSet, time::Duration};

use id_client::{
    Limits, PeerStatus,
    id_proto::{
        Extensions, PeerEntry, PeerState, SignedAnnouncement, Source, Tags, iroh_base::SecretKey,
    },
    internals::Graph,
};
use id_render::model::SourceKind;
use proptest::{
    collection::vec,
    prelude::*,
    sample::{select, subsequence},
    test_runner::RngSeed,
};

use super::*;
use crate::filter::Only;

const STATES: [(PeerState, Only); 5] = [
    (PeerState::Here, Only::Up),
    (PeerState::Suspected, Only::Suspected),
    (PeerState::Lost, Only::Lost),
    (PeerState::Left, Only::Left),
    (PeerState::OutOfReach, Only::OutOfReach),
];
const TAGS: [&str; 4] = ["", "role=db", "role=db,zone=eu", "role=web,zone=eu"];
/// Filters, each with the positions of the [`TAGS`] that it matches.
const FILTERS: [(&str, &[usize]); 5] = [
    ("role", &[1, 2, 3]),
    ("role=db", &[1, 2]),
    ("role=db,zone=eu", &[2]),
    ("role!=db", &[0, 3]),
    ("!zone", &[0, 1]),
];

fn announcement(seed: u8, tags: &str) -> SignedAnnouncement {
    let statement = samples::announcement(seed, Some(&format!("host-{seed}"))).statement().clone();
    let tags: Tags = tags.parse().unwrap();
    SignedAnnouncement::sign_with(
        statement,
        Extensions::new(&tags),
        &SecretKey::from_bytes(&[seed; 32]),
    )
    .unwrap()
}

#[test]
fn plain_table_only_counts_departed_ephemeral_members() {
    let gone = [(1, "role=ci"), (2, "role=ci"), (3, "role=web"), (4, "role=ci")];
    let gone = gone.map(|(seed, tags)| (announcement(seed, tags), PeerState::Lost));
    let mut document = collect(&gone, SourceKind::Gossip);
    document.header.network.private = true;
    document.mark_churn(|_, name, _| (name != Some("host-4")).then_some(Duration::MAX));
    let by_tag = PeerFilter { tags: vec!["role=ci".parse().unwrap()], ..PeerFilter::default() };
    let by_status = PeerFilter { status: vec![Only::Lost], ..PeerFilter::default() };
    for (format, only, detail, n_counted, n_listed) in [
        (Format::Table, PeerFilter::default(), Detail::Usual, Some(3), 1),
        (Format::Table, by_tag, Detail::Usual, Some(2), 1),
        (Format::Table, by_status, Detail::Usual, None, 4),
        (Format::Table, PeerFilter::default(), Detail::All, None, 4),
        (Format::Json, PeerFilter::default(), Detail::Usual, None, 4),
    ] {
        let mut out = Vec::new();
        let printer = Printer::start(&mut out, format, only, detail, &document.header).unwrap();
        let note =
            n_counted.map(|n| format!("{n} ephemeral members have come and gone; -v lists them"));
        assert_eq!(printer.hidden_note(&document), note);
        printer.finish(&document).unwrap();
        let out = String::from_utf8(out).unwrap();
        assert!(out.contains("host-4") && out.matches("host-").count() == n_listed, "{out}");
    }
}

/// Returns what a source collects. A crawl cannot dial every second peer.
fn collect(table: &[(SignedAnnouncement, PeerState)], source: SourceKind) -> Document {
    let (mut stated, mut entries) = (Vec::new(), Vec::new());
    for (announcement, state) in table.iter().cloned() {
        if state != PeerState::Here {
            stated.push(samples::stated(announcement.clone(), state));
        }
        if state.is_present() {
            entries.push(PeerEntry {
                announcement,
                age: Duration::ZERO,
                verified_age: None,
                source: Source::Gossip,
            });
        }
    }
    let header = samples::empty().header;
    let mut document =
        Document::of_gossip(header, &entries, None, &Limits::default(), Duration::ZERO);
    document.set_states(&stated);
    if source == SourceKind::Rpc {
        for (n, peer) in (0..).zip(&mut document.peers) {
            peer.status =
                if n % 2 == 0 && peer.is_up() { PeerStatus::Answered } else { PeerStatus::Failed };
            peer.depth = Some(n);
        }
        document.crawl.source = source;
        document.graph =
            Some(Graph::with_ages(document.peers.len(), (0..8).map(|n| ((n, n + 1), n))));
    }
    document
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn all_formats_and_sources_select_the_same_peers(
        peers in vec((select(&STATES[..]), 0..TAGS.len()), 0..9),
        status in subsequence(STATES.map(|it| it.1).to_vec(), 0..3),
        tags in subsequence(FILTERS.to_vec(), 0..3),
        is_private: bool,
    ) {
        let table: Vec<_> = (1..).zip(&peers).map(|(n, it)| (announcement(n, TAGS[it.1]), it.0.0)).collect();
        let only = PeerFilter { status, tags: tags.iter().map(|it| it.0.parse().unwrap()).collect() };
        for source in [SourceKind::Rpc, SourceKind::Gossip] {
            let mut document = collect(&table, source);
            document.header.network.private = is_private;
            let n_gone = peers.iter().filter(|it| !it.0.0.is_present()).count();
            let counts_gone = !is_private && n_gone > 3 && only == PeerFilter::default();
            for format in Format::value_variants() {
                let text = printed(*format, &only, &document);
                let marks_gone = match format {
                    Format::Tsv | Format::Dot | Format::Graphml => false,
                    Format::Table => !counts_gone,
                    _ => true,
                };
                for (n, ((state, word), its_tags)) in (1..).zip(&peers) {
                    let by_default = only.status.is_empty() && (state.is_present() || marks_gone);
                    let is_wanted = (by_default || only.status.contains(word))
                        && tags.iter().all(|it| it.1.contains(its_tags));
                    prop_assert_eq!(text.contains(&format!("host-{n}")), is_wanted, "{}: {}", n, text);
                }
            }
            assert_edges_are_kept(&only, &document);
        }
    }
}

fn printed(format: Format, only: &PeerFilter, document: &Document) -> String {
    let mut out = Vec::new();
    let printer = Printer::start(&mut out, format, only.clone(), Detail::Usual, &document.header);
    printer.unwrap().finish(document).unwrap();
    String::from_utf8(out).unwrap()
}

fn assert_edges_are_kept(only: &PeerFilter, all: &Document) {
    let mut some = all.clone();
    only.apply(&mut some);
    let ids: BTreeSet<_> = some.peers.iter().map(|peer| peer.node_id.as_str()).collect();
    let expected = all.aged_edges().filter(|(from, to, _)| ids.contains(from) && ids.contains(to));
    assert_eq!(some.aged_edges().collect::<Vec<_>>(), expected.collect::<Vec<_>>());
}

#[test]
fn outcomes_of_queries_select_no_gone_peer() {
    let counts = |word| {
        let status = vec![Only::from_str(word, false).unwrap()];
        let mut document = samples::detailed(samples::partial());
        PeerFilter { status, tags: Vec::new() }.apply(&mut document);
        (document.peers.len(), document.gone().len())
    };
    assert_eq!(["answered", "failed", "not asked"].map(counts), [(2, 0), (1, 0), (1, 0)]);
}
