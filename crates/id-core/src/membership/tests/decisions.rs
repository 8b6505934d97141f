//! Liveness, syncs and announcing, each by its inputs and decisions, without a
//! [`super::Membership`].

use std::{sync::Arc, time::Duration};

use id_proto::{
    Extensions, GossipMessage, Network, SignedAnnouncement, SignedSuspicion, Source, Suspicion,
    Tags, Watchers, iroh_base::PublicKey,
};

use super::fixture::{Peer, UNIX_START, announced, config, facts, millis, secret, secs};
use crate::{
    failure_detector::Findings,
    membership::{
        Announcer, Budgets, ConfiguredPeers, Entry, Moment, Neighbours, Now, Outbox, Refusal,
        SyncEnd, Syncs, Table,
        announce::Audience,
        liveness::{Decision, Liveness, Situation, challenges::Scope},
        peers::Records,
        statement::Claim,
        sync::{NextSync, Sources, digests::TableDigest},
    },
};

fn id(seed: u16) -> PublicKey {
    secret(seed).public()
}

fn at(mono: Duration) -> Now {
    Now { mono, unix: UNIX_START + mono }
}

/// The sequence number of each entry of [`Surroundings`].
const SEQ: u64 = 101;

/// A table of the peers 1 to 5, of which 1 to 3 are neighbours. Peer 4 names peer 1 as its watcher,
/// and peer 5 names peer 4.
struct Surroundings {
    table: Table,
    neighbours: Neighbours,
    budgets: Budgets,
}

impl Surroundings {
    fn new() -> Self {
        let (mut table, mut neighbours) = (Table::new(100), Neighbours::default());
        for (seed, watcher) in [(1, 0), (2, 0), (3, 0), (4, 1), (5, 4)] {
            let (mut peer, tags) = (Peer::new(seed), Tags::default());
            let watchers = Some(Watchers::from_iter([(&id(watcher)).into()]));
            let extensions = Extensions { watchers, ..Extensions::new(&tags) };
            let signed =
                SignedAnnouncement::sign_with(peer.draft(at(secs(0))), extensions, &peer.key);
            let heard = Moment::at(secs(0));
            table.insert(Arc::new(Entry::new(signed.unwrap(), Source::Gossip, id(seed), heard)));
            if watcher == 0 {
                neighbours.insert(id(seed));
            }
        }
        Self { table, neighbours, budgets: Budgets::new(100) }
    }

    fn decide(&mut self, now: Duration, input: impl FnOnce(&mut Situation<'_>)) -> Vec<Decision> {
        let (Self { table, neighbours, budgets, .. }, records) = (self, &Records::default());
        let (is_large, is_muted, decisions) = Default::default();
        let mut cx =
            Situation { table, records, neighbours, budgets, is_large, is_muted, now, decisions };
        input(&mut cx);
        cx.decisions
    }

    /// Runs the timers from second 10 to second 25, and performs the removals. Returns the decisions
    /// about `peer`, each with its time since the start.
    fn run(&mut self, liveness: &mut Liveness, peer: PublicKey) -> Vec<(u128, Decision)> {
        let mut all = Vec::new();
        for elapsed in (0..150).map(|n| millis(100 * n)) {
            let now = secs(10) + elapsed;
            let mut decisions = self.decide(now, |cx| liveness.resolve_suspicions(cx));
            for decision in &decisions {
                if let Decision::Remove(peer) = decision {
                    self.table.remove(peer);
                    liveness.on_removed(*peer);
                }
            }
            let survey = liveness.survey(&self.table, &Records::default(), now);
            decisions.extend(self.decide(now, |cx| {
                let configured = &ConfiguredPeers::default();
                let scope = Scope { can_judge: true, configured };
                if let Some(survey) = survey {
                    liveness.scan(survey, scope, cx);
                }
                liveness.run_challenges(cx);
            }));
            decisions.retain(|it| format!("{it:?}").contains(&format!("{peer:?}")));
            all.extend(decisions.into_iter().map(|it| (elapsed.as_millis(), it)));
        }
        all
    }

    /// Delivers a suspicion of peer 4 at second 10.
    fn accuse(&mut self, liveness: &mut Liveness, by: u16) -> (Result<(), Refusal>, Vec<Decision>) {
        let suspicion = Suspicion {
            node_id: id(by),
            timestamp_secs: UNIX_START.as_secs(),
            suspect: id(4),
            suspect_seq: SEQ,
            seq: 200,
            network_tag: Network::public().tag(),
        };
        let message =
            GossipMessage::suspect(&SignedSuspicion::sign(suspicion, &secret(by)).unwrap());
        let Ok(Claim::Suspicion(suspicion)) = Claim::decode(&message) else { unreachable!() };
        let mut result = Ok(());
        let decisions =
            self.decide(secs(10), |cx| result = liveness.on_suspicion(suspicion, id(1), cx));
        (result, decisions)
    }

    fn sources(&self) -> Sources<'_> {
        Sources { neighbours: &self.neighbours, table: &self.table }
    }
}

#[test]
fn liveness_accuses_a_silent_neighbour_and_retracts_when_it_responds() {
    let (mut around, mut liveness, peer) = (Surroundings::new(), Liveness::new(id(0)), id(1));
    let mut poll = |now, silent: &[_], recovered: &[_]| {
        let findings =
            Findings { silent: silent.into(), recovered: recovered.into(), pings: Vec::new() };
        around.decide(now, |cx| {
            liveness.mark_links(&findings, cx);
            liveness.review_links(recovered, cx);
        })
    };
    assert_eq!(poll(secs(9), &[], &[]), []);
    let accused = [Decision::Accuse { peer, seq: SEQ }, Decision::Suspect(peer, secs(10))];
    assert_eq!(poll(secs(10), &[peer], &[]), accused);
    assert_eq!(
        poll(secs(11), &[], &[peer]),
        [Decision::Retract { peer, seq: SEQ }, Decision::Acquit(peer)]
    );
    assert_eq!(poll(secs(12), &[id(1), id(2), id(3)], &[]), [], "the fault is probably local");
}

#[test]
fn liveness_removes_a_confirmed_suspect_unless_it_refutes() {
    for refutes in [false, true] {
        let (mut around, mut liveness) = (Surroundings::new(), Liveness::new(id(0)));
        assert_eq!(around.accuse(&mut liveness, 9), (Err(Refusal::AuthorBudget), vec![]));
        assert_eq!(
            around.accuse(&mut liveness, 1),
            (Ok(()), vec![Decision::Suspect(id(4), secs(10))])
        );
        assert_eq!(
            [2, 3].map(|by| around.accuse(&mut liveness, by)),
            [(); 2].map(|()| (Ok(()), vec![]))
        );
        let Surroundings { table, budgets, .. } = &mut around;
        assert!(!liveness.on_alive(id(4), secs(9), table, budgets, secs(10)), "it is too old");
        assert!(!refutes || liveness.on_alive(id(4), secs(10), table, budgets, secs(10)));
        match &around.run(&mut liveness, id(4))[..] {
            [] => assert!(refutes),
            [(millis, Decision::Remove(_))] => assert!(!refutes && *millis < 3000, "{millis}"),
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn liveness_challenges_a_peer_only_once_its_watcher_is_gone() {
    let (mut around, mut liveness, peer) = (Surroundings::new(), Liveness::new(id(0)), id(5));
    liveness.on_change();
    assert_eq!(around.run(&mut liveness, peer), []);

    let mut liveness = Liveness::new(id(0));
    around.table.remove(&id(4));
    liveness.on_removed(id(4));
    let decisions: Vec<_> = around.run(&mut liveness, peer).into_iter().map(|it| it.1).collect();
    let expected = [
        Decision::Recall { peer, seq: SEQ },
        Decision::Dial(peer),
        Decision::Accuse { peer, seq: SEQ },
        Decision::Suspect(peer, secs(10)),
        Decision::Remove(peer),
    ];
    assert_eq!(decisions, expected);
}

#[test]
fn syncs_fetch_a_table_only_from_a_neighbour_whose_digest_differs() {
    let (around, now) = (Surroundings::new(), secs(10));
    let holding = |seq| {
        let mut syncs = Syncs::new(secs(1), true, 0.0);
        syncs.set_digest(TableDigest::default().replace(&id(4), None, Some(seq)), secs(0));
        syncs
    };
    let digest = |seq| holding(seq).take_digests(&around.neighbours, false, &[], secs(1), now)[0].1;
    let mut syncs = holding(1);
    syncs.on_digest(id(1), digest(1), now);
    assert_eq!(syncs.next(around.sources(), Duration::ZERO), None);

    syncs.on_digest(id(2), digest(2), now);
    let next = |syncs: &Syncs, optional_at| syncs.next(around.sources(), optional_at);
    assert_eq!(next(&syncs, Duration::ZERO), Some(NextSync { due: secs(12), source: id(2) }));
    assert_eq!(next(&syncs, secs(20)).map(|it| it.due), Some(secs(20)), "it is optional");
    syncs.start(id(2), &around.table, secs(12));
    syncs.ended(id(2), SyncEnd::Complete, secs(12));
    assert_eq!(next(&syncs, Duration::ZERO), None);

    syncs.want_from(id(3), secs(12));
    let merge = NextSync { due: secs(13), source: id(3) };
    assert_eq!(next(&syncs, secs(20)), Some(merge), "a merge is not optional");
}

#[test]
fn announcer_withholds_from_silent_neighbours_all_but_a_refutation() {
    let (table, mut out) = (Surroundings::new().table, Outbox::default());
    let mut announcer = Announcer::new(secret(0), &config(), facts(), 0, at(secs(0)), &mut out);
    let n_sent = |announcer: &mut Announcer, audience| {
        let mut out = Outbox::default();
        announcer.poll(&table, audience, at(announcer.next_due()), &mut out);
        announced(&out.outputs).len()
    };
    assert_eq!(n_sent(&mut announcer, Audience::Responsive), 1);
    let due = announcer.next_due();
    assert_eq!(n_sent(&mut announcer, Audience::Silent), 0);
    announcer.on_recalled(at(due + secs(1)));
    assert!(announcer.next_due() <= due + secs(1));
    assert_eq!(n_sent(&mut announcer, Audience::Silent), 1);
}
