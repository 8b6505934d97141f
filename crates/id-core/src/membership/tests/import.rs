//! Imports by an operator, which pass the same checks as gossip.

use std::sync::Arc;

use id_proto::{
    Network, PeerAnnouncement, SignedAnnouncement, Source,
    iroh_base::{PublicKey, TransportAddr},
    limits::{MAX_CLOCK_SKEW, MAX_SIGNED_LEN},
};

use super::fixture::{Peer, VERIFY_GAP, World, forge, forgotten, outputs_of, probed, secret, secs};
use crate::{
    AccessList,
    interface::{Input, Output, TopicOutput},
    membership::{
        MembershipConfig, Refusal, RemovalReason,
        Verdict::{self, New, Newer, Refused},
    },
};

fn operator() -> PublicKey {
    secret(2000).public()
}

fn operators() -> AccessList {
    AccessList { operators: [operator()].into(), ..AccessList::default() }
}

fn settled() -> World {
    settled_with(|_| {})
}

fn settled_with(configure: impl FnOnce(&mut MembershipConfig)) -> World {
    World::settled_with(|config| {
        config.access = operators();
        configure(config);
    })
}

impl World {
    fn import_by(&mut self, by: PublicKey, signed: &[u8]) -> (Verdict, Vec<Output>) {
        let outputs = self.handle(Input::Handed { signed, by });
        let judged = outputs.iter().filter_map(|output| match output {
            Output::Judged(verdict) => Some(*verdict),
            _ => None,
        });
        let judged: Vec<_> = judged.collect();
        let [verdict] = judged[..] else { panic!("judged once: {judged:?}") };
        (verdict, outputs)
    }

    fn import(&mut self, announcement: &SignedAnnouncement) -> Verdict {
        self.import_by(operator(), announcement.bytes()).0
    }

    fn import_new(&mut self, seeds: std::ops::Range<u16>) -> Vec<Verdict> {
        let peers = seeds.map(|seed| Peer { interval_secs: 86_400, ..Peer::new(seed) });
        peers.map(|mut peer| self.import(&peer.announce(self.now))).collect()
    }
}

fn n(verdicts: &[Verdict], which: Verdict) -> usize {
    verdicts.iter().filter(|verdict| **verdict == which).count()
}

#[test]
fn import_is_accepted_with_the_operator_as_source() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let announcement = peer.announce(world.now);
    let (verdict, outputs) = world.import_by(operator(), announcement.bytes());
    assert_eq!(verdict, New);
    assert!(outputs.iter().any(|output| matches!(output, Output::Learned { is_new: true, .. })));
    let entry = world.entry(&peer);
    assert_eq!(entry.announcement, announcement);
    assert_eq!((entry.source, entry.introducer), (Source::Told(operator()), operator()));
    assert_eq!(entry.verified, None, "nobody's word verifies anybody");
    assert!(
        !outputs.iter().any(|output| matches!(output, Output::Topic(TopicOutput::Broadcast(_)))),
        "nor is it spread"
    );
    assert_eq!((world.node.out.stats.believed, world.n_refused()), (1, 0));
}

#[test]
fn import_replaces_only_older_entries() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let old = peer.announce(world.now);
    let held = world.meet(&mut peer);
    assert_eq!(world.import(&held), Refused(Refusal::NotNewer));
    assert_eq!(world.import(&old), Refused(Refusal::NotNewer));
    assert_eq!(world.entry(&peer).announcement, held);
    assert_eq!(world.entry(&peer).source, Source::Gossip);
    let newer = peer.announce(world.now);
    assert_eq!(world.import(&newer), Newer);
    let entry = world.entry(&peer);
    assert_eq!(entry.announcement, newer);
    assert_eq!(entry.introducer, world.neighbour(), "news of the known is on nobody's account");
}

#[test]
fn import_passes_the_usual_checks() {
    let mut world = settled();
    let (mut peer, now) = (Peer::new(1), world.now);
    let skew = MAX_CLOCK_SKEW.as_secs();
    let mut drafted = |change: &dyn Fn(&mut PeerAnnouncement)| {
        let mut draft = peer.draft(now);
        change(&mut draft);
        peer.sign(draft).bytes().to_vec()
    };
    let honest = drafted(&|_| {});
    let elsewhere = Network::derive("elsewhere", "secret").unwrap().tag();
    let unix = now.unix.as_secs();
    let of_us = forge::<PeerAnnouncement>(world.node.view().own.bytes());
    let cases = [
        ("forged", forge::<PeerAnnouncement>(&honest), Refusal::BadSignature),
        ("elsewhere", drafted(&|it| it.network_tag = elsewhere), Refusal::OtherNetwork),
        ("old", drafted(&|it| it.timestamp_secs = unix - 121), Refusal::Expired),
        ("early", drafted(&|it| it.timestamp_secs = unix + skew + 1), Refusal::FutureDated),
        ("about us", of_us, Refusal::OwnId),
        ("cut", honest[..honest.len() - 1].to_vec(), Refusal::Malformed),
        ("nothing", Vec::new(), Refusal::Malformed),
        ("too long", vec![0; MAX_SIGNED_LEN + 1], Refusal::TooLong),
        (
            "of a later version",
            [&honest[..64], &[7], &honest[65..]].concat(),
            Refusal::UnknownVersion,
        ),
    ];
    for (what, signed, refusal) in &cases {
        let before = world.refused(*refusal);
        let (verdict, outputs) = world.import_by(operator(), signed);
        assert_eq!((verdict, outputs.len()), (Refused(*refusal), 1), "{what}");
        assert_eq!(world.refused(*refusal), before + 1, "{what}");
    }
    assert_eq!(world.n_refused() as usize, cases.len());
    assert!(world.node.view().entries.is_empty());
    assert_eq!(world.import_by(operator(), &honest).0, New, "but for these it is believed");
}

#[test]
fn import_age_follows_its_timestamp() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let announcement = peer.announce(world.now);
    world.advance(secs(120));
    assert_eq!(world.import(&announcement), New);
    assert_eq!(world.entry(&peer).heard.age(world.now.mono), secs(120));
    world.advance(secs(1));
    let mut late = Peer::new(2);
    let draft = late.draft(world.now);
    let long_ago = PeerAnnouncement { timestamp_secs: draft.timestamp_secs - 121, ..draft };
    let long_ago = late.sign(long_ago);
    assert_eq!(world.import(&long_ago), Refused(Refusal::Expired));
    world.hear(&long_ago);
    assert!(world.has(&late), "heard now, its clock may only be slow");
}

/// The author's clock is fast, or the local one is slow.
#[test]
fn future_timestamp_gives_age_zero() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let draft = peer.draft(world.now);
    let ahead = draft.timestamp_secs + MAX_CLOCK_SKEW.as_secs();
    let ahead = peer.sign(PeerAnnouncement { timestamp_secs: ahead, ..draft });
    assert_eq!(world.import(&ahead), New);
    assert_eq!(world.entry(&peer).heard.age(world.now.mono), secs(0));
}

#[test]
fn only_admitted_operators_may_import() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let announcement = peer.announce(world.now);
    let refused = Refused(Refusal::Denied);
    // The same announcement is accepted from a neighbour by gossip.
    let neighbour = world.neighbour();
    assert_eq!(world.import_by(neighbour, announcement.bytes()).0, refused);
    assert_eq!(world.import_by(neighbour, b"not even looked at").0, refused);
    let denied = AccessList { deny: [operator()].into(), ..operators() };
    world.handle(Input::AccessChanged(Arc::new(denied)));
    assert_eq!(world.import(&announcement), refused);
    assert!(!world.has(&peer));
    assert_eq!((world.refused(Refusal::Denied), world.n_refused()), (3, 3));
    world.handle(Input::AccessChanged(Arc::new(operators())));
    assert_eq!(world.import(&announcement), New);
}

#[test]
fn imports_are_removed_on_denial_but_not_on_demotion() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let announcement = peer.announce(world.now);
    world.import(&announcement);
    world.handle(Input::AccessChanged(Arc::new(AccessList::default())));
    assert!(world.has(&peer));
    let denied = AccessList { deny: [operator()].into(), ..AccessList::default() };
    let outputs = world.handle(Input::AccessChanged(Arc::new(denied)));
    assert_eq!(forgotten(&outputs), [(peer.id(), RemovalReason::Denied)]);
}

/// The quota is a sixteenth of 2,048, plus a burst of 64. The join allowance does not apply.
#[test]
fn operator_has_the_usual_quota_even_while_joining() {
    let mut world = settled_with(|config| config.max_entries = 2048);
    assert!(world.node.neighbours.is_joining(world.now.mono));
    let verdicts = world.import_new(1..401);
    assert_eq!(n(&verdicts, New), 128 + 64);
    assert_eq!(n(&verdicts, Refused(Refusal::IntroducerBudget)), 400 - 128 - 64);
    world.advance(secs(10));
    assert_eq!(n(&world.import_new(500..600), New), 10, "and then one a second");
    let introducers = world.node.view().introducers;
    assert_eq!(introducers[0].share.introducer, operator());
    assert_eq!(introducers[0].share.n_unverified, 128 + 64 + 10);
}

#[test]
fn forged_imports_are_rate_limited() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let forged = forge::<PeerAnnouncement>(peer.announce(world.now).bytes());
    let verdicts: Vec<_> = (0..100).map(|_| world.import_by(operator(), &forged).0).collect();
    assert_eq!(n(&verdicts, Refused(Refusal::BadSignature)), 16);
    assert_eq!(n(&verdicts, Refused(Refusal::SignatureBudget)), 84);
    let honest = Peer::new(2).announce(world.now);
    assert_eq!(world.import(&honest), Refused(Refusal::SignatureBudget));
    world.hear(&honest);
    assert_eq!(world.node.out.stats.believed, 1, "others may still bring it");
}

#[test]
fn import_is_subject_to_the_author_budget() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let verdicts: Vec<_> = (0..6).map(|_| world.import(&peer.announce(world.now))).collect();
    assert_eq!(verdicts, [New, Newer, Newer, Newer, Newer, Refused(Refusal::AuthorBudget)]);
}

#[test]
fn import_does_not_undo_a_leave() {
    let (mut world, mut peer) = (settled(), Peer::new(1));
    let said = world.meet(&mut peer);
    world.hear_leave(&peer.leave(world.now));
    assert_eq!(world.import(&said), Refused(Refusal::Departed));
    assert!(!world.has(&peer));
}

#[test]
fn imported_peer_is_verified() {
    let mut world = settled_with(|config| config.verify_gap = Some(VERIFY_GAP));
    let mut peer = Peer::new(1);
    let mut draft = peer.draft(world.now);
    draft.addrs = ["1.1.1.1:1", "192.168.0.1:1"]
        .map(|addr| TransportAddr::Ip(addr.parse().unwrap()))
        .to_vec();
    assert_eq!(world.import(&peer.sign(draft)), New);
    let outputs = outputs_of(world.run_for(secs(60)));
    assert!(probed(&outputs).contains(&peer.id()));
    let dials = outputs.iter().filter_map(|output| match output {
        Output::Probe(addr) => Some(addr.addrs.len()),
        _ => None,
    });
    assert!(dials.into_iter().all(|n_addrs| n_addrs == 1), "the operator's word opens no place");
    world.probe_answers(&peer, &peer.clone().announce(world.now));
    assert!(world.entry(&peer).verified.is_some());
}

/// In a full table each new peer evicts another, and the largest introducer loses its own.
#[test]
fn largest_importer_evicts_only_its_own_entries() {
    let mut world = settled_with(|config| config.max_entries = 64);
    let mut others: Vec<_> = (1..11).map(Peer::new).collect();
    others.iter_mut().for_each(|peer| drop(world.meet(peer)));
    let verdicts = world.import_new(100..300);
    assert_eq!(world.node.table_size(), 64);
    assert_eq!(n(&verdicts, New), 64 - others.len());
    assert_eq!(n(&verdicts, Refused(Refusal::TableFull)), 200 - 54);
    assert!(others.iter().all(|peer| world.has(peer)));
}
