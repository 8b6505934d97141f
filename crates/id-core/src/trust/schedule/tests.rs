use super::*;
use crate::testing::id;

const T: Duration = Duration::from_secs(1000);

fn summary(n: u8) -> Summary {
    Summary { records: [n; 8], ..Summary::default() }
}

fn drain(queue: &mut Schedule, own: u8, now: Duration) -> Vec<(Purpose, PublicKey)> {
    std::iter::from_fn(|| queue.take_job(|| summary(own), now))
        .map(|it| (it.purpose, it.peer.id))
        .collect()
}

#[test]
fn equal_notices_cause_one_pull() {
    let mut queue = Schedule::default();
    (1..=5).for_each(|peer| queue.on_peer_summary(id(peer), [2, 1].map(summary), T));
    let pull = queue.take_job(|| summary(1), T).unwrap();
    assert_eq!(drain(&mut queue, 1, T), []);
    queue.on_pulled(&pull, [2, 2].map(summary), T);
    assert_eq!((drain(&mut queue, 2, T), queue.due()), (Vec::new(), None));
}

#[test]
fn stalled_pull_delays_the_next_only_briefly() {
    let mut queue = Schedule::default();
    (1..=2).for_each(|peer| queue.on_peer_summary(id(peer), [2, 1].map(summary), T));
    assert_eq!(drain(&mut queue, 1, T).len(), 1);
    assert_eq!(drain(&mut queue, 1, T + ROSTER_SYNC.pull_gap).len(), 1);
}

#[test]
fn peer_has_one_pull_in_flight() {
    let mut queue = Schedule::default();
    queue.on_peer_summary(id(1), [2, 1].map(summary), T);
    let pull = queue.take_job(|| summary(1), T).unwrap();
    queue.on_peer_summary(id(1), [3, 1].map(summary), T);
    assert_eq!(queue.due(), None);
    queue.on_pulled(&pull, [2, 2].map(summary), T);
    assert_eq!(drain(&mut queue, 2, T), [(Purpose::Pull, id(1))]);
}

#[test]
fn lasting_difference_causes_no_loop() {
    let mut queue = Schedule::default();
    queue.on_peer_summary(id(1), [2, 1].map(summary), T);
    let pull = queue.take_job(|| summary(1), T).unwrap();
    queue.on_pulled(&pull, [2, 1].map(summary), T);
    queue.on_peer_summary(id(1), [2, 1].map(summary), T);
    assert_eq!(queue.due(), None);
    queue.on_peer_summary(id(1), [3, 1].map(summary), T);
    assert_eq!(drain(&mut queue, 1, T), [(Purpose::Pull, id(1))]);
}

#[test]
fn failed_request_is_retried_a_few_times() {
    let (mut queue, mut n_attempts) = (Schedule::default(), 0);
    queue.pull(id(1), T);
    while let Some(now) = queue.due() {
        let job = queue.take_job(|| summary(1), now).unwrap();
        queue.on_failed(job, now);
        n_attempts += 1;
    }
    assert_eq!(n_attempts, MAX_ATTEMPTS);
}

#[test]
fn poll_of_an_absent_address_delays_no_pull() {
    let mut queue = Schedule::default();
    (0..2).for_each(|_| queue.poll(id(1).into()));
    let poll = queue.take_job(|| summary(1), T).unwrap();
    queue.on_peer_summary(id(1), [2, 1].map(summary), T);
    assert_eq!(drain(&mut queue, 1, T), [(Purpose::Pull, id(1))]);
    queue.on_failed(poll, T);
    queue.on_peer_summary(id(1), [3, 1].map(summary), T);
    assert_eq!(queue.due(), None, "the poll is not retried, and the pull is still in flight");
}

fn take_peer(
    rounds: &mut Rounds,
    now: Duration,
    random: f64,
    neighbour: impl FnOnce() -> Option<PublicKey>,
) -> Option<PublicKey> {
    assert_eq!(rounds.take(now)?, Round::Newer);
    rounds.holder(random).or_else(neighbour)
}

fn take_poll(rounds: &mut Rounds, now: Duration) -> Option<usize> {
    assert_eq!(rounds.take(now)?, Round::Absent);
    Some(rounds.n_to_poll())
}

#[test]
fn queries_newest_holders_first_then_neighbour() {
    let mut rounds = Rounds::default();
    rounds.on_newer(id(1), 7, 1000, T, 0.5);
    rounds.on_newer(id(2), 8, 1000, T, 0.0);
    rounds.on_newer(id(3), 8, 1000, T, 0.0);
    let neighbour = || Some(id(4));
    assert_eq!(take_peer(&mut rounds, T, 0.0, neighbour), None, "the request is jittered");
    let mut now = T + ROSTER_SYNC.max_jitter;
    let mut next = || {
        let queried = take_peer(&mut rounds, now, 0.99, neighbour).unwrap();
        rounds.on_nothing(&queried, now, 0.5);
        now += 2 * ROSTER_SYNC.max_backoff;
        queried
    };
    let (first, second) = (next(), next());
    assert_eq!([first, second].iter().collect::<std::collections::BTreeSet<_>>().len(), 2);
    assert!(first != id(1) && second != id(1));
    assert_eq!([next(), next()], [id(1), id(4)]);
    rounds.on_adopted(8);
    assert_eq!(take_peer(&mut rounds, now * 2, 0.0, neighbour), None);
}

#[test]
fn backoff_for_one_peer_does_not_delay_others() {
    let mut rounds = Rounds::default();
    let mut now = T;
    for _ in 0..10 {
        rounds.on_newer(id(1), 7, 3, now, 0.5);
        now += 2 * ROSTER_SYNC.max_backoff;
        assert_eq!(take_peer(&mut rounds, now, 0.0, || None), Some(id(1)));
        rounds.on_nothing(&id(1), now, 0.5);
    }
    let late = rounds.due().unwrap();
    rounds.on_newer(id(1), 8, 3, now, 0.5);
    assert_eq!(rounds.due(), Some(late));
    rounds.on_newer(id(2), 9, 3, now, 0.5);
    assert!(rounds.due().unwrap() < now + ROSTER_SYNC.max_jitter);
    assert_eq!(take_peer(&mut rounds, now + ROSTER_SYNC.max_jitter, 0.0, || None), Some(id(2)));
}

fn peer_counts(n_present: usize, n_absent: usize) -> PeerCounts {
    PeerCounts { n_present, n_absent }
}

#[test]
fn node_beside_a_revoked_peer_keeps_polling() {
    let (mut rounds, mut now) = (Rounds::new(T), T);
    for n in 0..20 {
        rounds.on_counts(peer_counts(1, 2), now, 0.5);
        let due = rounds.due().unwrap();
        assert!(due - now <= ROSTER_SYNC.max_backoff);
        now = due;
        let expected = if n == 0 { MAX_POLLED } else { 2 };
        assert_eq!(take_poll(&mut rounds, now), Some(expected));
    }
}

#[test]
fn known_peers_are_polled_at_start_and_while_isolated() {
    let mut rounds = Rounds::new(T);
    rounds.on_counts(peer_counts(5, 1), T, 0.5);
    assert!(
        take_poll(&mut rounds, T).is_none()
            && take_poll(&mut rounds, T + ROSTER_SYNC.first_poll).is_some()
    );
    let mut now = T + ROSTER_SYNC.first_poll;
    rounds.on_counts(peer_counts(5, 1), now, 0.5);
    assert_eq!(rounds.due(), None);
    let mut waits = Vec::new();
    for _ in 0..8 {
        rounds.on_counts(peer_counts(0, 0), now, 0.5);
        let due = rounds.due().unwrap();
        waits.push((due - now).as_secs());
        now = due;
        assert_eq!(take_poll(&mut rounds, now), Some(MAX_POLLED));
    }
    assert_eq!(waits, [1, 2, 4, 8, 16, 32, 60, 60]);
}
