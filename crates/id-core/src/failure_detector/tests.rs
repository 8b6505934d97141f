use id_proto::iroh_base::SecretKey;

use super::*;

const POLL: Duration = Duration::from_millis(400);

/// How a scripted neighbour behaves during one poll interval.
#[derive(Clone, Copy, PartialEq)]
enum Peer {
    /// It acknowledges pings.
    Alive,
    /// It acknowledges pings, but every second packet to it is lost.
    Lossy,
    /// It sends, but receives nothing.
    Deaf,
    Dead,
}
use Peer::*;

struct Script {
    detector: FailureDetector,
    links: Vec<(PublicKey, LinkCounters, FailureTimeout)>,
    unanswered: Vec<PublicKey>,
    now: Duration,
    n_pings: usize,
}

impl Script {
    fn new(n: u8) -> Self {
        let key = |seed| SecretKey::from_bytes(&[seed; 32]).public();
        let links = (0..n).map(|seed| (key(seed), Default::default(), Default::default()));
        let (detector, links) = (FailureDetector::default(), links.collect());
        Self { detector, links, unanswered: Vec::new(), now: Duration::ZERO, n_pings: 0 }
    }

    /// Runs `n` polls. Returns the poll at which each neighbour fell silent, in seconds.
    fn run(&mut self, n: u32, peers: &[Peer]) -> Vec<Option<f64>> {
        let mut silent_at = vec![None; peers.len()];
        for poll in 1..=n {
            self.now += POLL;
            for ((peer, counters, _), behaviour) in self.links.iter_mut().zip(peers) {
                counters.received += u64::from(*behaviour == Deaf);
                if matches!(behaviour, Alive | Lossy) && self.unanswered.contains(peer) {
                    self.unanswered.retain(|it| it != peer);
                    let lost = if *behaviour == Lossy { 5 } else { 0 };
                    (counters.received, counters.acks) = (counters.received + 1, counters.acks + 1);
                    (counters.sent, counters.lost) =
                        (counters.sent + (2 * lost).max(1), counters.lost + lost);
                }
            }
            let findings = self.detector.poll(self.links.iter().copied(), self.now);
            self.n_pings += findings.pings.len();
            self.unanswered.extend(findings.pings);
            for (at, (peer, ..)) in silent_at.iter_mut().zip(&self.links) {
                if findings.silent.contains(peer) {
                    *at = Some((POLL * poll).as_secs_f64());
                }
            }
        }
        silent_at
    }
}

fn is_within(at: Option<f64>, range: std::ops::RangeInclusive<f64>) -> bool {
    at.is_some_and(|at| range.contains(&at))
}

#[test]
fn idle_link_is_pinged_every_third_poll() {
    let mut script = Script::new(1);
    assert_eq!(script.run(300, &[Alive]), [None]);
    assert_eq!(script.n_pings, 100);
}

#[test]
fn slow_link_is_pinged_half_as_often_until_another_ping_is_unanswered() {
    let mut script = Script::new(2);
    script.links[1].1.is_slow = true;
    assert_eq!(script.run(300, &[Alive; 2]), [None, None]);
    assert_eq!(script.n_pings, 100 + 50);
    for n_polls in 0..6 {
        let mut script = Script::new(2);
        script.links[1].1.is_slow = true;
        script.run(12 + n_polls, &[Alive; 2]);
        let at = script.run(20, &[Dead; 2]);
        assert!(at.iter().all(|at| is_within(*at, 2.0..=3.6)), "{at:?}");
    }
}

#[test]
fn dead_and_deaf_neighbours_fall_silent() {
    for n_polls in 10..13 {
        let mut script = Script::new(3);
        script.run(n_polls, &[Alive; 3]);
        let at = script.run(20, &[Alive, Dead, Deaf]);
        assert!(at[0].is_none() && is_within(at[1], 2.0..=3.2), "{at:?}");
        assert!(is_within(at[2], 2.0..=4.4), "{at:?}");
    }
}

#[test]
fn neighbours_fall_silent_together_in_a_blackout() {
    let mut script = Script::new(2);
    script.run(10, &[Alive; 2]);
    script.run(2, &[Dead, Alive]);
    let at = script.run(20, &[Dead; 2]);
    assert!(at[0].is_some() && at[0] == at[1], "{at:?}");
}

#[test]
fn late_response_extends_the_timeout_for_a_minute() {
    let mut script = Script::new(2);
    script.run(9, &[Alive; 2]);
    assert!(script.run(10, &[Alive, Dead])[1].is_some());
    script.run(10, &[Alive; 2]);
    assert_eq!(script.run(15, &[Alive, Dead]), [None, None]);
    script.run(160, &[Alive; 2]);
    assert!(script.run(10, &[Alive, Dead])[1].is_some());
}

#[test]
fn loss_extends_its_link_and_only_most_links_the_node() {
    let mut script = Script::new(3);
    script.run(50, &[Alive, Alive, Lossy]);
    assert_eq!(script.detector.health().slowdown(), 1.0);
    let at = script.run(50, &[Alive, Dead, Dead]);
    assert!(is_within(at[1], 2.0..=3.2) && is_within(at[2], 4.0..=12.0), "{at:?}");
    script.run(100, &[Alive, Lossy, Lossy]);
    let health = script.detector.health();
    assert!(health.slowdown() > 3.0 && health.optional_dial_at() > script.now, "{health:?}");
}

#[test]
fn longer_timeout_of_a_neighbour_slows_its_link() {
    let mut script = Script::new(1);
    script.links[0].2 = FailureTimeout::new(Duration::from_secs(120)).unwrap();
    script.run(300, &[Alive]);
    assert_eq!(script.n_pings, 27);
    assert!(is_within(script.run(50, &[Dead])[0], 10.0..=14.4));
}

#[test]
fn stall_restarts_pings_and_holds_for_twice_its_length() {
    let mut script = Script::new(2);
    script.run(10, &[Alive; 2]);
    script.run(4, &[Alive, Dead]);
    script.now += POLL * 10;
    script.detector.on_stall(POLL * 10, script.now);
    assert_eq!(script.detector.health().held_until(), script.now + POLL * 20);
    assert!(is_within(script.run(10, &[Alive, Dead])[1], 2.0..=2.4));
}

#[test]
fn falling_totals_are_no_response() {
    let mut script = Script::new(2);
    script.run(30, &[Alive; 2]);
    script.run(4, &[Alive, Dead]);
    script.links[1].1 = LinkCounters { received: 1, acks: 1, sent: 1, ..LinkCounters::default() };
    assert!(is_within(script.run(10, &[Alive, Dead])[1], 0.4..=1.6));
}

#[test]
fn busy_node_pings_less_often() {
    let mut script = Script::new(1);
    (0..50).for_each(|_| script.detector.on_poll(true, POLL * 2));
    assert_eq!(script.run(280, &[Alive]), [None]);
    assert_eq!(script.n_pings, 40);
}
