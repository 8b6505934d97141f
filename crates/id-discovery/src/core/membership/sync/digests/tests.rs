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
