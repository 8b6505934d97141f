use id_proto::{
    Network,
    iroh_base::SecretKey,
    roster::{RecordAction, RosterChange, Voucher},
};

use super::*;
use crate::{
    keyring::{ActiveNetworks, SigningKeys},
    timings::ROSTER_SYNC,
    trust::schedule::Purpose,
};

const UNIX: u64 = 1_800_000_000;
const T: Duration = Duration::from_secs(1000);
const LEASE: u32 = 86_400;
/// The delay before a node with a small roster pulls from a neighbour that has more records.
const LAG: Duration = ROSTER_SYNC.batch_gap.saturating_mul(BATCH_GAPS_BEFORE_PULL);

fn key(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn id(seed: u8) -> PublicKey {
    key(seed).public()
}

struct Node {
    seed: u8,
    secrets: Secrets,
    links: RosterLinks,
    queue: Schedule,
}

impl Node {
    fn new(seed: u8) -> Self {
        let used = Network::derive("office", "first").unwrap();
        let networks = ActiveNetworks { used, accepted: Vec::new() };
        let secrets = Secrets::new(id(seed), networks, [id(100)].into(), Default::default());
        Self { seed, secrets, links: RosterLinks::default(), queue: Schedule::default() }
    }

    fn link(&mut self, seeds: &[u8], now: Duration) {
        let mut all: Vec<_> = seeds.iter().copied().map(id).collect();
        all.sort();
        self.links.set_neighbours(&all, &self.secrets, &mut self.queue, now);
    }

    fn change(&mut self, change: RosterChange, now: Duration) {
        let keys = SigningKeys { identity: key(self.seed), operator: Some(key(100)) };
        let unix = Duration::from_secs(UNIX);
        self.secrets.change_roster(&change, &keys, "second".to_owned(), unix).unwrap();
        self.links.on_change(None, &self.secrets, &mut self.queue, (now, UNIX));
    }

    fn admit(&mut self, seed: u8, now: Duration) {
        self.change(RosterChange::Admit(vec![(id(seed), None)]), now);
    }

    fn revoke(&mut self, seed: u8, now: Duration) {
        self.change(RosterChange::Revoke { keys: vec![id(seed)], with_members: false }, now);
    }

    fn updates(&mut self, now: Duration) -> BTreeMap<PublicKey, RosterUpdate> {
        self.links.poll(&self.secrets, &mut self.queue, now).into_iter().collect()
    }

    fn receive(&mut self, from: u8, update: RosterUpdate, now: Duration) -> bool {
        let (secrets, queue) = (&mut self.secrets, &mut self.queue);
        let has_changed = self.links.on_update(id(from), update, secrets, queue, (now, UNIX));
        if has_changed {
            self.links.on_change(Some(id(from)), secrets, queue, (now, UNIX));
        }
        has_changed
    }

    fn send(&mut self, to: &mut Self, now: Duration) {
        self.updates(now).remove(&id(to.seed)).map(|it| to.receive(self.seed, it, now));
    }

    fn requests(&mut self, now: Duration) -> Vec<Purpose> {
        self.updates(now);
        std::iter::from_fn(|| self.queue.take_job(|| self.secrets.summary(), now))
            .map(|it| it.purpose)
            .collect()
    }
}

/// Returns the operator 1 and the member 2, which have greeted each other. 3 is a member too.
fn pair() -> (Node, Node) {
    let (mut operator, mut member, at) = (Node::new(1), Node::new(2), Duration::ZERO);
    operator.change(RosterChange::Adopt([1, 2, 3].map(|it| (id(it), None)).into()), at);
    let lease_secs = Some(LEASE);
    operator
        .change(RosterChange::Invite { key: id(50), name: None, valid_secs: 60, lease_secs }, at);
    let response = operator.secrets.welcome(&id(2), UNIX).unwrap();
    member.secrets.merge_from(&id(1), response, UNIX);
    operator.link(&[2], at);
    member.link(&[1], at);
    operator.send(&mut member, at);
    member.send(&mut operator, at);
    operator.send(&mut member, at);
    assert_eq!([operator.requests(T), member.requests(T)], [[], []]);
    (operator, member)
}

/// Returns an update with the operator's summary, and a new record that the operator does not have.
fn pushing(operator: &Node, author: u8, action: RecordAction, time: u64) -> RosterUpdate {
    let summary = operator.secrets.summary();
    let record = SignedRecord::sign(summary.roster.unwrap(), action, time, &key(author)).unwrap();
    RosterUpdate {
        kind: UpdateKind::Complete,
        summary,
        n_records: 0,
        records: vec![record.bytes().to_vec()],
    }
}

#[test]
fn network_without_a_keyring_has_no_traffic() {
    let mut node = Node::new(1);
    node.link(&[2, 3], T);
    assert_eq!((node.links.due(), node.queue.due()), (None, None));
}

#[test]
fn admissions_travel_in_batches_without_a_request() {
    let ((mut operator, mut member), mut n_updates) = (pair(), 0);
    for n in 0..75 {
        let now = T + Duration::from_millis(100) * u32::from(n);
        if n < 50 {
            operator.admit(110 + n, now);
        }
        for update in operator.updates(now).into_values() {
            n_updates += u32::from(member.receive(1, update, now));
        }
        member.send(&mut operator, now);
    }
    assert_eq!(member.secrets.summary(), operator.secrets.summary());
    assert!(n_updates <= 12, "{n_updates}");
    assert_eq!([operator.requests(2 * T), member.requests(2 * T)], [[], []]);
}

#[test]
fn admission_crosses_a_link_once() {
    let (mut operator, mut member) = pair();
    operator.admit(10, T);
    operator.send(&mut member, T);
    assert_eq!([operator.links.due(), member.links.due()], [None, None]);
}

#[test]
fn concurrent_admissions_need_no_request_in_any_order() {
    for order in 0..1 << 6 {
        let (mut operator, mut member) = pair();
        let record = pushing(&operator, 1, RecordAction::Admit { node: id(9), name: None }, UNIX);
        assert!(member.receive(3, record, T));
        member.link(&[1], T);
        operator.admit(10, T);
        for step in 0..6 {
            let now = T + Duration::from_millis(100) * step;
            match order >> step & 1 {
                0 => operator.send(&mut member, now),
                _ => member.send(&mut operator, now),
            }
        }
        for now in [T + LAG / 10 * 9; 2] {
            operator.send(&mut member, now);
            member.send(&mut operator, now);
        }
        assert_eq!(member.secrets.summary(), operator.secrets.summary(), "{order}");
        assert_eq!([operator.links.due(), member.links.due()], [None, None], "{order}");
    }
}

#[test]
fn revocation_bypasses_the_batches_and_is_pulled() {
    let (mut operator, mut member) = pair();
    for seed in 10..20 {
        operator.admit(seed, T);
        operator.send(&mut member, T);
    }
    assert!(operator.links.due() > Some(T));
    operator.revoke(3, T);
    operator.send(&mut member, T);
    assert!(!member.secrets.is_revoked(&id(3)), "it comes with its keyring");
    assert_eq!(member.requests(T), [Purpose::Pull]);
}

#[test]
fn backlog_of_a_stalled_node_needs_no_request() {
    let (mut operator, mut member) = pair();
    (0..MAX_QUEUED as u8).for_each(|n| operator.admit(110 + n, T));
    for (_, update) in operator.links.poll(&operator.secrets, &mut operator.queue, T) {
        assert!(update.records.len() <= MAX_RECORDS && member.receive(1, update, T));
    }
    assert_eq!(member.secrets.summary(), operator.secrets.summary());
    assert_eq!((member.links.due(), member.requests(2 * T)), (None, Vec::new()));
}

#[test]
fn newcomer_gets_records_once_its_own_has_arrived() {
    let (mut operator, _) = pair();
    operator.link(&[2, 8, 9], T);
    operator.updates(T);
    operator.admit(10, T);
    assert!(!operator.updates(T).contains_key(&id(9)));
    operator.admit(9, T);
    assert_eq!(operator.updates(T)[&id(9)].records.len(), 2);
    operator.admit(11, T + ROSTER_SYNC.admission);
    let update = &operator.updates(T + ROSTER_SYNC.admission)[&id(8)];
    assert_eq!((update.kind, update.records.len()), (UpdateKind::Partial, 0));
}

#[test]
fn only_members_get_records() {
    let (mut operator, _) = pair();
    operator.link(&[2, 3, 9], T);
    operator.admit(10, T);
    operator.revoke(3, T);
    let updates = operator.updates(T);
    let n_records = |seed| Some(updates.get(&id(seed))?.records.len());
    assert_eq!([2, 3, 9].map(n_records), [Some(1), None, Some(0)]);
}

#[test]
fn forged_records_removals_and_revoked_senders_are_ignored() {
    let (mut operator, member) = pair();
    operator.revoke(3, T);
    let admission = pushing(&member, 1, RecordAction::Admit { node: id(9), name: None }, UNIX);
    let removal = pushing(&member, 1, RecordAction::Revoke { key: id(2), kept: Vec::new() }, UNIX);
    let mut forged = admission.clone();
    forged.records[0][0] ^= 1;
    assert!(!operator.receive(2, forged, T) && !operator.receive(2, removal, T));
    assert!(!operator.receive(3, admission.clone(), T));
    assert!(operator.receive(2, admission, T));
}

#[test]
fn flood_of_batches_is_not_verified() {
    let (operator, mut member) = pair();
    let admission =
        |seed| pushing(&operator, 1, RecordAction::Admit { node: id(seed), name: None }, UNIX);
    let n_merged = (10..40).filter(|seed| member.receive(1, admission(*seed), T)).count();
    assert_eq!(n_merged, VERIFICATION_RATE.burst as usize);
}

#[test]
fn lost_batch_is_pulled_by_the_node_that_lacks_it() {
    let (mut operator, mut member) = pair();
    operator.admit(10, T);
    operator.updates(T);
    operator.admit(11, T);
    operator.send(&mut member, T);
    member.send(&mut operator, T);
    assert_eq!(member.requests(T), []);
    assert_eq!(member.requests(T + LAG), [Purpose::Pull]);
    assert_eq!(operator.requests(T + LAG), []);
}

#[test]
fn neighbour_without_updates_gets_spaced_notices_but_revocations_at_once() {
    let (mut operator, _) = pair();
    operator.link(&[2, 3], T);
    assert_eq!(operator.requests(T + ROSTER_SYNC.greeting), [Purpose::Pull]);
    let now = 2 * T;
    operator.admit(10, now);
    assert_eq!(operator.requests(now), [Purpose::Notice]);
    let soon = now + ROSTER_SYNC.notice_gap / 4;
    (11..15).for_each(|seed| operator.admit(seed, soon));
    assert_eq!(operator.requests(soon), []);
    assert_eq!(operator.requests(now + ROSTER_SYNC.notice_gap), [Purpose::Notice]);
    operator.revoke(10, now + ROSTER_SYNC.notice_gap);
    assert_eq!(operator.requests(now + ROSTER_SYNC.notice_gap), [Purpose::Notice]);
}

#[test]
fn join_is_saved_at_once_and_its_renewal_later() {
    let (operator, mut member) = pair();
    let voucher = Voucher::sign(&key(50), operator.secrets.summary().roster.unwrap(), &id(9));
    let join = RecordAction::Join { voucher, name: None };
    for (time, delay) in [(UNIX - 1000, 0), (UNIX, 600)] {
        member.secrets.begin_save();
        assert!(member.receive(1, pushing(&operator, 9, join.clone(), time), T));
        let due = member.secrets.next_due(Duration::from_secs(UNIX));
        assert_eq!(due, Some(Duration::from_secs(UNIX + delay)));
    }
}

#[test]
fn difference_is_pulled_late_while_records_keep_arriving() {
    let (mut operator, mut member) = pair();
    operator.admit(9, T);
    operator.updates(T);
    let mut times = (0..40).map(|n| (n, T + LAG / 10 * 9 * u32::from(n)));
    let pulled = times.find(|(n, now)| {
        operator.admit(10 + n, *now);
        operator.send(&mut member, *now);
        member.requests(*now) == [Purpose::Pull]
    });
    assert!(
        (ROSTER_SYNC.max_pull_delay..ROSTER_SYNC.max_pull_delay + LAG)
            .contains(&(pulled.unwrap().1 - T))
    );
}
