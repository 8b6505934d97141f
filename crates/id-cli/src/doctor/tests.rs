//! Each injected fault is blamed on its own step, and on no other.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
};

use id_client::{
    FailKind, PathKind,
    id_proto::{
        iroh_base::{EndpointAddr, PublicKey, SecretKey},
        version::ProtocolVersion,
    },
};
use id_discovery::{
    StandingState,
    daemon::{
        checkup::{DhtCheck, MdnsCheck},
        line::{Cause, Report},
    },
};

use super::{
    Diagnosis, Facts, Step, Verdict,
    facts::{
        Announced, Answer, Config, DataDir, Dial, Failure, Instance, Key, Listed, LocalNetwork,
        Name, NetworkMatch, Own, OwnStatus, Peer, Relay, RelayState, Routes, TopicPeers, Why,
    },
};

const NOW: u64 = 1_763_632_800;

fn id(seed: u8) -> PublicKey {
    SecretKey::from_bytes(&[seed; 32]).public()
}

fn versions() -> Vec<u16> {
    ProtocolVersion::ALL.iter().map(|version| version.number()).collect()
}

fn peer(seed: u8) -> Peer {
    let answer = Answer {
        versions: versions(),
        agent: Some(format!("id-node/{}", id_settings::VERSION)),
        standing: NetworkMatch::Member,
        path: PathKind::Direct,
        asked_at: NOW,
        announced: Some(Announced { timestamp_secs: NOW - 12, interval_secs: 30 }),
    };
    Peer {
        node_id: id(seed),
        why: Why::Bootstrap,
        is_here: false,
        is_admitted: true,
        refuses_node: Some(false),
        outcome: Ok(answer),
    }
}

fn silent(seed: u8) -> Peer {
    let failure = Failure { kind: FailKind::Timeout, message: "no answer in 5s".to_owned() };
    Peer { outcome: Err(failure), refuses_node: None, ..peer(seed) }
}

fn own() -> OwnStatus {
    OwnStatus {
        standing: None,
        node_id: id(1),
        versions: versions(),
        agent: Some(format!("id-node/{}", id_settings::VERSION)),
        uptime_secs: 60,
        table_size: 3,
        neighbours: [id(2), id(3)].into(),
        channels: BTreeMap::new(),
        counters: BTreeMap::new(),
    }
}

/// Returns the facts of a healthy machine.
fn well() -> Facts {
    Facts {
        config: Config {
            topic: "office".to_owned(),
            tag: "ab".repeat(16),
            is_private: true,
            has_weak_secret: false,
            gossip: true,
            expects_node: false,
            is_local: false,
            lan_only: None,
            third_parties: Vec::new(),
        },
        data_dir: DataDir::Usable(PathBuf::from("/data")),
        key: Key::Good(id(1)),
        instance: Instance::Node { pid: 7, topic: "office".to_owned(), tag: "ab".repeat(16) },
        own: Own::Answers(Box::new(own())),
        routes: Routes { v4: Some(Ipv4Addr::new(10, 0, 0, 1).into()), v6: None },
        names: vec![name(Ok(()))],
        line: None,
        outside: None,
        relays: vec![relay(RelayState::Connected)],
        dht: Some(dht()),
        mdns: Some(local_network(Some(Ipv4Addr::new(10, 0, 0, 1).into()))),
        peers: vec![peer(2), peer(3)],
        listed: Vec::new(),
        lost: Vec::new(),
        silent_seeds: Vec::new(),
        heard: None,
    }
}

/// Returns a local network without other nodes.
fn local_network(way_out: Option<IpAddr>) -> LocalNetwork {
    LocalNetwork {
        check: MdnsCheck { way_out, bound: Ok(()), n_found: 0 },
        hears_itself: true,
        n_other_private: 0,
        has_public: false,
    }
}

fn name(resolved: Result<(), String>) -> Name {
    Name { name: "dht.example".to_owned(), purpose: "the DHT", resolved }
}

fn relay(state: RelayState) -> Relay {
    Relay { url: "https://relay.example/".to_owned(), state, secs_ahead: None }
}

fn dht() -> DhtCheck {
    DhtCheck {
        n_bootstrap: 8,
        has_answered: true,
        written: Ok(()),
        read_back: true,
        authors: vec![id(1)],
    }
}

fn dead_dht() -> DhtCheck {
    let written = Err("no node of it answers".to_owned());
    DhtCheck { has_answered: false, written, read_back: false, authors: Vec::new(), ..dht() }
}

/// Returns the faulty steps, in output order.
fn faults(facts: &Facts) -> Vec<Step> {
    let findings = Diagnosis::of(facts).findings.into_iter();
    findings.filter(|it| it.verdict == Verdict::Fault).map(|it| it.step).collect()
}

fn verdict(facts: &Facts, step: Step) -> Verdict {
    let findings = Diagnosis::of(facts).findings;
    findings.into_iter().find(|it| it.step == step).unwrap().verdict
}

fn assert_blamed(facts: &Facts, step: Step) {
    let diagnosis = Diagnosis::of(facts);
    assert_eq!(faults(facts), [step], "{diagnosis:#?}");
    assert_eq!(diagnosis.fault(), Some(step));
    assert!(diagnosis.cause.contains(step.as_str()), "{}", diagnosis.cause);
}

#[test]
fn failed_blob_store_is_a_fault_and_a_full_one_a_warning() {
    let with = |line: &str| {
        let channels = [("blobs".to_owned(), line.to_owned())].into();
        Facts { own: Own::Answers(Box::new(OwnStatus { channels, ..own() })), ..well() }
    };
    assert_blamed(&with("failed: the blob store failed"), Step::DataDir);
    assert_eq!(verdict(&with("full: no room"), Step::DataDir), Verdict::Warning);
}

#[test]
fn healthy_machine_has_no_findings() {
    let diagnosis = Diagnosis::of(&well());
    let steps: Vec<Step> = diagnosis.findings.iter().map(|it| it.step).collect();
    assert_eq!(steps, Step::ALL);
    assert!(
        diagnosis.findings.iter().all(|it| matches!(it.verdict, Verdict::Ok | Verdict::Skipped))
    );
    assert_eq!(diagnosis.fault(), None);
    assert_eq!(diagnosis.cause, "No fault was found: 3 peers are known.");
}

#[test]
fn faults_and_warnings_have_advice() {
    let facts = Facts {
        data_dir: DataDir::Full("/data".into(), "full".to_owned()),
        key: Key::Loose { path: "/data/identity".into(), mode: 0o644 },
        instance: Instance::Unknown("/data/lock".into()),
        own: Own::NotRunning,
        routes: Routes::default(),
        dht: Some(dead_dht()),
        peers: vec![silent(2)],
        ..well()
    };
    let findings = Diagnosis::of(&facts).findings;
    for finding in findings {
        let is_bad = matches!(finding.verdict, Verdict::Fault | Verdict::Warning);
        assert_eq!(finding.advice.is_some(), is_bad, "{finding:?}");
    }
}

#[test]
fn full_data_dir_has_top_priority() {
    let facts = Facts {
        data_dir: DataDir::Full("/data".into(), "no space left".to_owned()),
        key: Key::Missing,
        ..well()
    };
    assert_blamed(&facts, Step::DataDir);
    let also = Facts { dht: Some(dead_dht()), ..facts };
    assert_eq!(Diagnosis::of(&also).fault(), Some(Step::DataDir));
    assert_eq!(faults(&also), [Step::DataDir, Step::Dht], "the other isn't hidden");
}

#[test]
fn loose_key_reports_mode_and_chmod() {
    let path = PathBuf::from("/data/identity");
    let facts = Facts { key: Key::Loose { path, mode: 0o644 }, ..well() };
    assert_blamed(&facts, Step::Key);
    let findings = Diagnosis::of(&facts).findings;
    let key = findings.iter().find(|it| it.step == Step::Key).unwrap();
    assert!(key.seen.contains("0644"), "{key:?}");
    assert!(key.advice.as_ref().unwrap().contains("chmod 600 /data/identity"), "{key:?}");
}

#[test]
fn unreadable_key_advises_chown_and_keeps_identity() {
    let facts = Facts { key: Key::Unreadable("/data/identity".into()), ..well() };
    assert_blamed(&facts, Step::Key);
    let findings = Diagnosis::of(&facts).findings;
    let advice = findings.iter().find(|it| it.step == Step::Key).unwrap().advice.as_ref().unwrap();
    assert!(advice.contains("chown") && !advice.contains("new identity"), "{advice}");
}

#[test]
fn foreign_instance_is_a_fault() {
    let other = Instance::Node { pid: 7, topic: "cellar".to_owned(), tag: "cd".repeat(16) };
    let facts = Facts { instance: other, own: Own::OtherNetwork, ..well() };
    assert_blamed(&facts, Step::Instance);
    assert_blamed(
        &Facts { instance: Instance::Unknown("/data/lock".into()), ..well() },
        Step::Instance,
    );
}

#[test]
fn unresponsive_node_is_a_fault() {
    let own = Own::Fails { kind: FailKind::Timeout, message: "no answer".to_owned() };
    assert_blamed(&Facts { own, ..well() }, Step::Rpc);
}

#[test]
fn dns_fault_explains_dht_and_relay() {
    let failed = || Err("no answer in time".to_owned());
    let facts = Facts {
        names: vec![name(failed()), name(failed())],
        dht: Some(DhtCheck { n_bootstrap: 0, ..dead_dht() }),
        relays: vec![relay(RelayState::Failed("no address".to_owned()))],
        ..well()
    };
    assert_blamed(&facts, Step::Dns);
    assert_eq!(verdict(&facts, Step::Relay), Verdict::Skipped);
}

#[test]
fn silent_dht_is_blamed_on_a_filter_or_on_missing_ipv4() {
    let seen = |facts: &Facts| super::dht::judge(facts).seen;
    let facts = Facts { dht: Some(dead_dht()), ..well() };
    assert!(seen(&facts).contains("doesn't respond"));
    let routes = Routes { v4: None, v6: Some("2001:db8::1".parse().unwrap()) };
    assert!(seen(&Facts { routes, ..facts }).contains("needs IPv4"));
    let names = vec![name(Err(Name::FILTERED.to_owned()))];
    let dht = Some(DhtCheck { n_bootstrap: 0, ..dead_dht() });
    assert!(seen(&Facts { names, dht, ..well() }).contains("DNS filter"));
}

#[test]
fn partial_dns_failure_is_a_warning() {
    let names = vec![name(Ok(())), name(Err("no address".to_owned()))];
    let facts = Facts { names, ..well() };
    assert_eq!(faults(&facts), []);
    assert_eq!(verdict(&facts, Step::Dns), Verdict::Warning);
}

#[test]
fn two_failed_udp_probes_blame_udp() {
    let facts = Facts { dht: Some(dead_dht()), peers: vec![silent(2)], ..well() };
    assert_blamed(&facts, Step::Udp);
    let mut relayed = peer(2);
    relayed.outcome.as_mut().unwrap().path = PathKind::Relay;
    assert_blamed(&Facts { dht: Some(dead_dht()), peers: vec![relayed], ..well() }, Step::Udp);
}

#[test]
fn dht_failure_alone_blames_dht() {
    assert_blamed(&Facts { dht: Some(dead_dht()), ..well() }, Step::Dht);
    assert_blamed(&Facts { dht: Some(dead_dht()), peers: Vec::new(), ..well() }, Step::Dht);
}

#[test]
fn loopback_peer_is_not_a_udp_probe() {
    let here = Peer { is_here: true, ..peer(2) };
    let facts = Facts { dht: None, peers: vec![here], ..well() };
    assert_eq!(verdict(&facts, Step::Udp), Verdict::Skipped);
}

#[test]
fn dead_relay_is_a_fault() {
    let failed = RelayState::Failed("Connection refused".to_owned());
    assert_blamed(&Facts { relays: vec![relay(failed)], ..well() }, Step::Relay);
}

#[test]
fn wrong_secret_differs_from_timeout() {
    let standing = |standing| {
        let mut peer = peer(2);
        let answer = peer.outcome.as_mut().unwrap();
        (answer.standing, answer.announced) = (standing, None);
        Facts { peers: vec![peer], ..well() }
    };
    assert_blamed(&standing(NetworkMatch::Stranger), Step::Membership);
    assert_blamed(&standing(NetworkMatch::Elsewhere("cd".repeat(16))), Step::Membership);
    assert_blamed(&Facts { peers: vec![silent(2)], ..well() }, Step::Peers);
}

#[test]
fn version_mismatch_explains_membership() {
    let mut newer = peer(2);
    let answer = newer.outcome.as_mut().unwrap();
    (answer.versions, answer.standing) = (vec![1_000], NetworkMatch::Stranger);
    assert_blamed(&Facts { peers: vec![newer], ..well() }, Step::Versions);
    let failure = Failure { kind: FailKind::Unsupported, message: "version 1000".to_owned() };
    let newer = Peer { outcome: Err(failure), ..peer(2) };
    assert_blamed(&Facts { peers: vec![newer], ..well() }, Step::Versions);
}

#[test]
fn newer_compatible_peer_is_a_warning() {
    let mut newer = peer(2);
    newer.outcome.as_mut().unwrap().versions.push(1_000);
    let facts = Facts { peers: vec![newer], ..well() };
    assert_eq!(faults(&facts), []);
    assert_eq!(verdict(&facts, Step::Versions), Verdict::Warning);
}

#[test]
fn releases_are_compared_by_number() {
    let finding = |own_agent: &str, peer_agent: &str| {
        let mut peer = peer(2);
        peer.outcome.as_mut().unwrap().agent = Some(peer_agent.to_owned());
        let own = OwnStatus { agent: Some(own_agent.to_owned()), ..own() };
        let facts = Facts { own: Own::Answers(Box::new(own)), peers: vec![peer], ..well() };
        let mut findings = Diagnosis::of(&facts).findings.into_iter();
        findings.find(|it| it.step == Step::Versions).unwrap()
    };
    let ours = &format!("id-node/{}", id_settings::VERSION);
    let other_commit = concat!("id-node/", env!("CARGO_PKG_VERSION"), "+fffffff");
    for (own, peer, verdict, text) in [
        (&**ours, "id-node/0.1.0", Verdict::Ok, "1 on 0.1.0"),
        (ours, other_commit, Verdict::Ok, "+fffffff"),
        ("app/9.0.0", "app/9.0.0", Verdict::Ok, "all speak"),
        (ours, "id-node/10.0.0+05d117e", Verdict::Warning, "runs release 10.0.0+05d117e"),
        ("id-node/0.1.0", ours, Verdict::Warning, "node runs release 0.1.0"),
    ] {
        let finding = finding(own, peer);
        assert!(finding.verdict == verdict && finding.seen.contains(text), "{finding:?}");
    }
}

/// Returns facts with peers whose clocks lag ours by `offsets` seconds.
fn behind(offsets: &[i64]) -> Facts {
    let peers = offsets.iter().zip(2..).map(|(secs, seed)| {
        let mut peer = peer(seed);
        let answer = peer.outcome.as_mut().unwrap();
        answer.announced.as_mut().unwrap().timestamp_secs = (NOW - 12).saturating_add_signed(-secs);
        peer
    });
    Facts { peers: peers.collect(), ..well() }
}

#[test]
fn clock_fault_reports_direction() {
    for (secs, word) in [(7_200, "ahead of"), (-7_200, "behind")] {
        let facts = behind(&[secs, secs]);
        assert_blamed(&facts, Step::Clock);
        let cause = Diagnosis::of(&facts).cause;
        assert!(cause.contains(word) && cause.contains("2.0 h "), "{cause}");
    }
}

#[test]
fn median_ignores_one_wrong_clock() {
    assert_eq!(faults(&behind(&[3_600, 0, 0])), []);
    assert_eq!(verdict(&behind(&[3_600, 0, 0]), Step::Clock), Verdict::Ok);
    for offset in [3_600, -3_600] {
        assert_eq!(verdict(&behind(&[offset, 0]), Step::Clock), Verdict::Warning);
    }
}

#[test]
fn clock_tolerates_announce_interval() {
    assert_eq!(verdict(&behind(&[17, 17]), Step::Clock), Verdict::Ok);
    assert_eq!(verdict(&behind(&[90, 90]), Step::Clock), Verdict::Warning);
    assert_eq!(verdict(&behind(&[]), Step::Clock), Verdict::Skipped);
}

#[test]
fn hostile_timestamps_are_survived() {
    for timestamp_secs in [0, u64::MAX] {
        let mut facts = behind(&[0]);
        let answer = facts.peers[0].outcome.as_mut().unwrap();
        answer.announced = Some(Announced { timestamp_secs, interval_secs: u32::MAX });
        Diagnosis::of(&facts);
    }
}

#[test]
fn missing_route_explains_other_faults() {
    let facts = Facts {
        routes: Routes::default(),
        names: vec![name(Err("no answer".to_owned()))],
        dht: Some(DhtCheck { n_bootstrap: 0, ..dead_dht() }),
        relays: vec![relay(RelayState::Failed("unreachable".to_owned()))],
        mdns: Some(local_network(None)),
        peers: vec![silent(2)],
        ..well()
    };
    assert_blamed(&facts, Step::Ip);
}

#[test]
fn lan_without_default_route_is_a_warning() {
    let verdict = |way_out: Option<Ipv4Addr>, peers| {
        let way_out = way_out.map(Into::into);
        let facts = Facts {
            routes: Routes::default(),
            names: Vec::new(),
            dht: None,
            relays: Vec::new(),
            mdns: Some(local_network(way_out)),
            peers,
            ..well()
        };
        verdict(&facts, Step::Ip)
    };
    assert_eq!(verdict(None, Vec::new()), Verdict::Fault);
    assert_eq!(verdict(None, vec![silent(2)]), Verdict::Fault);
    assert_eq!(verdict(None, vec![peer(2)]), Verdict::Warning);
    let local = || Peer { is_here: true, ..peer(2) };
    assert_eq!(verdict(None, vec![local()]), Verdict::Warning);
    assert_eq!(verdict(None, vec![local(), silent(3)]), Verdict::Fault);
    assert_eq!(verdict(Some(Ipv4Addr::new(10, 0, 0, 1)), Vec::new()), Verdict::Warning);
}

#[test]
fn empty_network_is_not_a_fault() {
    let facts = Facts {
        instance: Instance::None,
        own: Own::NotRunning,
        peers: Vec::new(),
        heard: Some(TopicPeers { n_peers: 0, n_neighbours: 0 }),
        ..well()
    };
    assert_eq!(faults(&facts), []);
    let cause = Diagnosis::of(&facts).cause;
    assert!(
        cause.contains("no peer in network") && cause.ends_with("same topic and secret?"),
        "{cause}"
    );
}

#[test]
fn crash_reports_pid() {
    let facts = Facts { instance: Instance::Crashed { pid: 7 }, own: Own::NotRunning, ..well() };
    assert_blamed(&facts, Step::Instance);
    assert!(Diagnosis::of(&facts).cause.contains("process 7"));
}

#[test]
fn blocked_multicast_is_a_fault() {
    let way_out = Some(Ipv4Addr::new(10, 0, 0, 1).into());
    let deaf = || LocalNetwork { hears_itself: false, ..local_network(way_out) };
    assert_blamed(&Facts { mdns: Some(deaf()), ..well() }, Step::Mdns);
    let mut heard = deaf();
    heard.check.n_found = 1;
    assert!(faults(&Facts { mdns: Some(heard), ..well() }).is_empty());
}

#[test]
fn refusal_is_a_fault_without_neighbours() {
    let refusing = |seed| Peer { refuses_node: Some(true), ..peer(seed) };
    let peers = || vec![refusing(2), peer(3)];
    let lonely = OwnStatus { neighbours: BTreeSet::new(), ..own() };
    let facts = Facts { peers: peers(), own: Own::Answers(Box::new(lonely)), ..well() };
    assert_blamed(&facts, Step::Access);
    let facts = Facts { peers: peers(), ..well() };
    assert!(faults(&facts).is_empty());
    assert_eq!(verdict(&facts, Step::Access), Verdict::Warning);
}

#[test]
fn denying_all_peers_is_a_fault() {
    let excluded = |seed| Peer { is_admitted: false, ..peer(seed) };
    assert_blamed(&Facts { peers: vec![excluded(2), excluded(3)], ..well() }, Step::Access);
    assert!(faults(&Facts { peers: vec![excluded(2), peer(3)], ..well() }).is_empty());
}

#[test]
fn isolated_node_reports_other_lan_networks() {
    let way_out = Some(Ipv4Addr::new(10, 0, 0, 1).into());
    let lonely = OwnStatus { neighbours: BTreeSet::new(), table_size: 0, ..own() };
    let alone = |mdns| Facts {
        mdns: Some(mdns),
        own: Own::Answers(Box::new(lonely.clone())),
        peers: Vec::new(),
        ..well()
    };
    assert_blamed(
        &alone(LocalNetwork { n_other_private: 1, ..local_network(way_out) }),
        Step::Membership,
    );
    let public = alone(LocalNetwork { has_public: true, ..local_network(way_out) });
    assert!(faults(&public).is_empty(), "it may be unrelated");
    assert_eq!(verdict(&public, Step::Membership), Verdict::Warning);
    let others = LocalNetwork { n_other_private: 1, ..local_network(way_out) };
    assert!(faults(&Facts { mdns: Some(others), ..well() }).is_empty());
}

fn listed(seed: u8, addrs: &[&str], dial: Dial) -> Listed {
    let addrs = addrs.iter().map(|addr| addr.parse().unwrap());
    let addr = addrs.fold(EndpointAddr::new(id(seed)), EndpointAddr::with_ip_addr);
    Listed { name: Some(format!("n{seed}")), addr, dial }
}

#[test]
fn undialable_peer_is_named_with_the_reason() {
    use FailKind::{ForbiddenAddress, Handshake, NoAddress, Timeout};
    let (docker, lan) = ("172.17.0.2:4433", "192.168.1.9:4433");
    for (seed, addrs, kind, expected, reason) in [
        (2, &[lan][..], Timeout, Verdict::Fault, "reachable at an outer address"),
        (9, &[docker], Handshake, Verdict::Fault, "which other nodes have too"),
        (9, &[lan], Handshake, Verdict::Warning, "another node answers"),
        (9, &[docker, lan], Handshake, Verdict::Warning, "behind NAT or a firewall"),
        (9, &[lan], Timeout, Verdict::Warning, "behind NAT or a firewall"),
        (9, &[lan], ForbiddenAddress, Verdict::Warning, "of another network"),
        (9, &[], NoAddress, Verdict::Warning, "announces no address"),
    ] {
        let listed =
            vec![listed(1, &[docker], Dial::Skipped), listed(seed, addrs, Dial::Failed(kind))];
        let facts = Facts { listed, ..well() };
        let cause = Diagnosis::of(&facts).cause;
        assert_eq!(verdict(&facts, Step::Peers), expected, "{cause}");
        assert!(cause.contains(reason) && cause.contains(&format!(". n{seed}")), "{cause}");
    }
}

#[test]
fn neighbour_limit_is_a_fault_on_hub_and_spoke() {
    for neighbours in [own().neighbours, BTreeSet::new()] {
        let channels = [("gossip".to_owned(), "neighbour limit reached".to_owned())].into();
        let own = Own::Answers(Box::new(OwnStatus { channels, neighbours, ..own() }));
        assert_blamed(&Facts { own, ..well() }, Step::Gossip);
    }
}

/// Returns the facts of a node with this standing, whose firewall drops mDNS.
fn cut_off(state: StandingState, channels: &[(&str, &str)], counters: &[&str]) -> Facts {
    let own = OwnStatus {
        standing: Some(state.because("cause").advising("advice")),
        neighbours: BTreeSet::new(),
        table_size: 0,
        channels: channels
            .iter()
            .map(|(name, it)| ((*name).to_owned(), (*it).to_owned()))
            .collect(),
        counters: counters.iter().map(|name| ((*name).to_owned(), 1)).collect(),
        ..own()
    };
    let mut mdns = local_network(Some(Ipv4Addr::new(10, 0, 0, 1).into()));
    (mdns.hears_itself, mdns.check.n_found) = (false, 0);
    let (own, mdns) = (Own::Answers(Box::new(own)), Some(mdns));
    Facts { own, mdns, peers: Vec::new(), relays: Vec::new(), ..well() }
}

fn all_advice(facts: &Facts) -> String {
    Diagnosis::of(facts).findings.into_iter().filter_map(|it| it.advice).collect()
}

const DEAD_HUB: [(&str, &str); 2] = [("hubs", "n1 is unreachable"), ("hub_advice", "get a hub")];

#[test]
fn isolated_hub_and_its_members_are_told_to_name_its_address() {
    let mut hub = cut_off(StandingState::Isolated, &[], &["relay_clients"]);
    hub.listed = vec![listed(1, &["10.0.0.1:4433", "44.1.0.9:4433"], Dial::Skipped)];
    assert_blamed(&hub, Step::Gossip);
    assert!(all_advice(&hub).contains("bootstrap+=44.1.0.9:4433` on each member"));

    let member = cut_off(StandingState::Isolated, &DEAD_HUB, &[]);
    assert_blamed(&member, Step::Gossip);
    assert!(all_advice(&member).contains("bootstrap+=HOST:PORT` here"));

    let without_hubs = cut_off(StandingState::Isolated, &[("hubs", "none"), DEAD_HUB[1]], &[]);
    assert_blamed(&without_hubs, Step::Mdns);
    assert!(!all_advice(&without_hubs).contains("bootstrap+="));
}

#[test]
fn revoked_node_gets_no_advice_about_hubs() {
    assert!(!all_advice(&cut_off(StandingState::Revoked, &DEAD_HUB, &[])).contains("get a hub"));
    assert!(all_advice(&cut_off(StandingState::Member, &DEAD_HUB, &[])).contains("get a hub"));
}

#[test]
fn silent_host_is_a_fault_only_if_it_was_named() {
    let with = |why| Facts { silent_seeds: vec![(why, "10.0.0.9:4433".to_owned())], ..well() };
    assert_blamed(&with(Why::Named), Step::Peers);
    assert_eq!(verdict(&with(Why::Bootstrap), Step::Peers), Verdict::Warning);
}

fn line(cause: Cause) -> Option<Report> {
    let is_broken = !matches!(cause, Cause::None | Cause::Unknown);
    Some(Report {
        cause,
        peer: "n2".to_owned(),
        max_packet: None,
        carries_quic: (cause != Cause::Unknown)
            .then_some(matches!(cause, Cause::None | Cause::Tcp)),
        is_blocking: is_broken,
        has_relay: !matches!(cause, Cause::Tcp | Cause::Unknown),
        seen: cause.as_str().to_owned(),
        advice: is_broken.then(|| "advice".to_owned()),
    })
}

#[test]
fn one_way_line_explains_mdns_and_silent_peers() {
    let mut facts = cut_off(StandingState::Isolated, &[("hubs", "n2 is up")], &["hubs_up"]);
    facts.line = line(Cause::UdpIn);
    facts.peers = vec![silent(2)];
    facts.listed = vec![listed(3, &["192.168.1.9:4433"], Dial::Failed(FailKind::Timeout))];
    assert_blamed(&facts, Step::Line);
    assert_eq!(verdict(&facts, Step::Udp), Verdict::Skipped);
}

#[test]
fn broken_line_is_a_warning_while_the_hub_carries_everything() {
    for cause in [Cause::UdpIn, Cause::UdpOut, Cause::PacketSize] {
        let deaf = cut_off(StandingState::Member, &[], &[]).mdns;
        let facts = Facts { line: line(cause), mdns: deaf, ..well() };
        assert_eq!(faults(&facts), []);
        assert_eq!(verdict(&facts, Step::Udp), Verdict::Skipped);
        assert!(Diagnosis::of(&facts).cause.contains(&format!("but line: {}", cause.as_str())));
    }
}

#[test]
fn dead_peer_is_not_blamed_on_a_line_that_the_hub_makes_up_for() {
    let with = |cause| {
        let peers = vec![peer(2), Peer { why: Why::Named, ..silent(3) }];
        Facts { line: line(cause), peers, ..well() }
    };
    assert_blamed(&with(Cause::UdpOut), Step::Peers);
    assert_blamed(&with(Cause::Tcp), Step::Line);
    let lost = Facts { line: line(Cause::UdpOut), lost: vec!["n3".to_owned()], ..well() };
    assert!(Diagnosis::of(&lost).cause.ends_with("n3 is lost."));
}

#[test]
fn healthy_or_unknown_line_hides_no_other_fault() {
    for cause in [Cause::None, Cause::Unknown] {
        assert_blamed(&Facts { line: line(cause), peers: vec![silent(2)], ..well() }, Step::Peers);
    }
}

#[test]
fn working_hub_is_no_evidence_of_udp_or_of_a_peers_nat() {
    let mut facts = cut_off(StandingState::Member, &[("hubs", "n2 is up")], &["hubs_up"]);
    (facts.dht, facts.mdns, facts.peers) = (None, None, vec![silent(3)]);
    facts.listed = vec![listed(3, &["192.168.1.9:4433"], Dial::Failed(FailKind::Timeout))];
    assert_eq!(verdict(&facts, Step::Udp), Verdict::Warning);
    let cause = Diagnosis::of(&facts).cause;
    assert!(cause.contains("unknown reason") && !cause.contains("NAT"), "{cause}");
}
