use id_proto::iroh_base::SecretKey;

use super::*;

fn id(seed: u8) -> PublicKey {
    SecretKey::from_bytes(&[seed; 32]).public()
}

fn secs(n: u64) -> Duration {
    Duration::from_secs(n)
}

#[test]
fn lasting_difference_doubles_the_wait_for_that_neighbour_only() {
    let ([odd, other], now) = ([1, 2].map(id), secs(10));
    let [mut ours, mut theirs] = [1, 2].map(|seq| {
        let mut digests = Digests::default();
        digests.set_own(TableDigest::default().replace(&odd, None, Some(seq)), secs(0));
        digests
    });
    let status = theirs.take_due(odd, false, secs(1), now).unwrap();
    let waits = [odd, odd, odd, other].map(|peer| {
        ours.on_digest(peer, status, now);
        let (due, _) = ours.differing(Duration::ZERO).next().unwrap();
        ours.on_sync_started(&peer, Duration::ZERO);
        (due - now).as_secs()
    });
    assert_eq!(waits, [2, 4, 8, 2]);
}

#[test]
fn single_join_among_a_hundred_is_left_to_gossip() {
    let (peer, now) = (id(1), secs(100));
    let of = |n: u64| {
        let mut digests = Digests::default();
        let add = |digest: TableDigest, seq| digest.replace(&peer, None, Some(seq));
        digests.set_own((0..n).fold(TableDigest::default(), add), secs(0));
        digests
    };
    let mut ours = of(100);
    let waits = [100, 101, 110].map(|n| {
        ours.on_digest(peer, of(n).take_due(peer, false, secs(1), now).unwrap(), now);
        ours.differing(Duration::ZERO).next().map(|(due, _)| due - now)
    });
    assert_eq!(waits, [None, Some(secs(8)), Some(secs(1) / 2)]);
}

/// Returns digests whose own table has `n` entries.
fn sized(n: u32) -> Digests {
    let mut digests = Digests::default();
    digests.set_own(TableDigest { n_entries: n, hash: n }, secs(0));
    digests
}

/// Reports that the neighbour has `n` entries at the second `at`. Returns the second of the next sync.
fn sync_after_digest(ours: &mut Digests, n: u32, at: u64) -> Option<u64> {
    let status = sized(n).take_due(id(1), false, secs(1), secs(at)).unwrap();
    ours.on_digest(id(1), status, secs(at));
    next_sync(ours)
}

fn next_sync(ours: &Digests) -> Option<u64> {
    ours.differing(Duration::ZERO).next().map(|(due, _)| due.as_secs())
}

#[test]
fn lasting_surplus_in_a_large_table_is_fetched_with_backoff() {
    let mut ours = sized(50_000);
    assert_eq!(sync_after_digest(&mut ours, 50_000, 90), None);
    assert_eq!(sync_after_digest(&mut ours, 50_900, 100), Some(116));
    // A budget refuses a part, and the neighbour has no reason to send another digest.
    ours.on_sync_started(&id(1), secs(116));
    ours.set_own(TableDigest { n_entries: 50_899, hash: 1 }, secs(117));
    assert_eq!(next_sync(&ours), Some(148));
    ours.on_sync_started(&id(1), secs(148));
    assert_eq!(next_sync(&ours), Some(212));
    ours.set_own(TableDigest { n_entries: 50_900, hash: 50_900 }, secs(150));
    assert_eq!(next_sync(&ours), None);
}

#[test]
fn passing_surplus_in_a_large_table_is_left_to_gossip() {
    let mut ours = sized(50_000);
    sync_after_digest(&mut ours, 50_000, 90);
    for (n, at) in (50_001..50_020).zip((100..).step_by(5)) {
        sync_after_digest(&mut ours, n, at);
        // The join arrives here too, while some other announcement is in flight.
        ours.set_own(TableDigest { n_entries: n, hash: 0 }, secs(at + 3));
        assert!(next_sync(&ours) > Some(400), "{n}");
    }
}
