//! The list of all lab scenarios. Each scenario is one function.
//!
//! Nodes are started as an operator would start them, with only the flags that the scenario tests.
//! A scenario that tests one discovery mechanism blocks the others in the network, instead of
//! disabling them by flags.

mod age;
mod alerts;
mod cluster;
mod comebacks;
mod crawls;
mod dht;
mod diagnoses;
mod doctor;
mod events;
mod files;
mod guides;
mod handover;
mod heal;
mod hostile_dht;
mod interfaces;
mod join;
mod large_dht;
mod manual;
mod monitoring;
mod outages;
mod outsiders;
mod partition;
mod presence;
mod private;
mod public;
mod readers;
mod readme;
mod relay_access;
mod relays;
mod resolvers;
mod restart;
mod revocation;
mod roster;
mod secrets;
mod servers;
mod services;
mod setups;
mod silence;
mod sources;
mod squatter;
mod standing;
mod topologies;
mod transitions;
mod truth;
mod wires;

use std::{
    sync::LazyLock,
    time::{Duration, SystemTime},
};

use anyhow::{Result, bail};

use self::{
    Tier::{Bench, Ci, Release},
    readers::Work,
    revocation::Kind::{Roster, SharedSecret},
    services::{
        hubs,
        ssh::{self, Path},
    },
};
use super::{
    network::Nat,
    report::{Bound, Finding},
    world::World,
};

/// The command that runs a scenario.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Tier {
    /// `.ci/run`: one scenario for each mechanism, guide and access rule.
    Ci,
    /// `.ci/release`: further variants, and long waits.
    Release,
    /// `cargo xtask lab run`: measurements whose results are in the manual.
    Bench,
}

/// A test or measurement that runs in the lab.
#[derive(Clone, Copy)]
pub struct Scenario {
    /// The command that runs it.
    pub tier: Tier,
    /// The scenario's name on the command line.
    pub name: &'static str,
    /// Whether no other test may run beside it. Deadlines with a margin of about a second, and fast
    /// clocks, need an idle machine.
    pub runs_alone: bool,
    /// The number of hosts that the scenario needs, not counting those of the DHT.
    pub(crate) n_hosts: usize,
    /// The requirement that the scenario's result must meet.
    pub(crate) bound: Bound,
    /// The function that runs the scenario.
    pub(crate) run: Play,
    /// A one-line description for listings and reports.
    pub(crate) shows: &'static str,
}

type Play = &'static (dyn Fn(&mut World) -> Result<Finding> + Sync);

/// All scenarios, in the order in which the name `all` selects them.
pub static ALL: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
    let families = heal::scenarios().chain(topologies::scenarios()).chain(setups::scenarios());
    SINGLE
        .iter()
        .copied()
        .chain(families)
        .chain(truth::scenarios())
        .chain(public::scenarios())
        .chain(servers::SCENARIOS.iter().copied())
        .chain(large_dht::scenarios())
        .collect()
});

/// The flags of a private network.
const PRIVATE: [&str; 4] = ["--topic", "office", "--topic-secret", "correct-horse-battery-staple"];

const NONE: Bound = Bound::None;
const OPEN: Bound = Bound::Open;
const HALF_SECOND: Bound = Bound::Within(Duration::from_millis(500));

/// The scenarios that are listed individually. The others are generated from tables in their
/// modules.
///
/// A variant has the same bound as the simplest scenario of its kind, because another DHT, a
/// hostile DHT or more interfaces must make no difference. A scenario that has to wait for a
/// timeout or a name server may take 30 s, and one with packet loss may take a minute.
#[rustfmt::skip]
const SINGLE: &[Scenario] = &[
    s(Release, "bootstrap",                    2,  speed(2),      &join::bootstrap,                   "a node joins by another's id and address"),
    s(Ci,      "readme",                       3,  within(60),    &readme::three_machines,            "the README's commands form a private network, and its scripts report a crash"),
    s(Ci,      "readme-ssh",                   3,  within(60),    &readme::ssh_login,                 "the README's ssh login reaches a member behind NAT, through the hub"),
    s(Ci,      "readme-public",                3,  within(120),   &readme::without_configuration,     "the README's commands form and crawl a network without configuration"),
    s(Ci,      "guide-tutorial",               1,  NONE,          &guides::tutorial::replay,         "each command of the tutorial prints what the page shows"),
    s(Ci,      "guide-peers",                  3,  NONE,          &guides::cli::peers,               "the guides' commands list, crawl, ping and watch peers"),
    s(Ci,      "guide-http",                   2,  NONE,          &guides::operations::http,         "the guides' commands open a node's page and metrics to other machines"),
    s(Ci,      "guide-troubleshooting",        5,  NONE,          &guides::operations::faults,       "the guides' commands diagnose a wrong secret, a firewall and a crash"),
    s(Ci,      "guide-roster",                 3,  NONE,          &guides::private::roster,          "the guides' commands found a network, revoke a member and change the secret"),
    s(Ci,      "guide-shared-secret",          3,  NONE,          &guides::private::shared_secret,   "the guides' commands form a network without a roster, and import peers"),
    s(Ci,      "guide-scripts",                7,  NONE,          &guides::cli::scripts,             "the guides' commands count, filter and compare peers"),
    s(Ci,      "guide-files",                  2,  NONE,          &guides::cli::files,               "the guides' commands store, fetch and remove files"),
    s(Ci,      "guide-hub",                    2,  NONE,          &guides::networking::hub,          "the guides' commands run a node on loopback, and join through a forwarded port"),
    s(Ci,      "guide-relay",                  3,  NONE,          &guides::networking::relay,        "the guides' commands certify a relay, and reach it with and without a proxy"),
    s(Ci,      "guide-services",               2,  NONE,          &guides::services::services,       "the guides' commands offer, use and drain services"),
    s(Ci,      "guide-monitoring",             3,  NONE,          &guides::operations::monitoring,   "the guides' commands report a crash by cron, a handler and HTTP"),
    s(Ci,      "guide-backup",                 4,  NONE,          &guides::operations::backup,       "the guides' commands back up a node, and restore it on other machines"),
    s(Ci,      "guide-machines",               9,  NONE,          &guides::life_cycle::procedures,    "behind strict NAT, the guide's commands retire, replace, move and restore members, the hub and the operator"),
    s(Ci,      "guide-stranded",               4,  NONE,          &guides::life_cycle::stranded,      "the only hub is revoked despite the warnings: the guide's commands reunite the members"),
    s(Ci,      "guide-twins",                  4,  NONE,          &guides::life_cycle::twins,         "a backup runs beside its original: both report it, the listed one serves, and then the other"),
    s(Ci,      "guide-containers",             4,  NONE,          &guides::containers::recipes,      "the command lines of the recipes for Docker, Compose and Kubernetes join, and restart"),
    s(Ci,      "guide-etcd",                   5,  NONE,          &guides::cluster::etcd,            "the guide's script forms an etcd cluster, keeps a member that reboots, and replaces one that is lost"),
    s(Ci,      "guide-jobs",                   3,  NONE,          &guides::cluster::jobs,            "the guide's handler sends jobs to workers, and repeats the job of one that crashes"),
    s(Ci,      "guide-diagnosis",              3,  NONE,          &guides::operations::diagnosis,    "the guides' commands show settings, and run doctor"),
    s(Ci,      "ticket",                       2,  speed(2),      &join::ticket,                      "a node joins by another's ticket"),
    alone(Ci,  "black-hole-dns",               1,  within(1),     &join::black_hole_dns,              "a node serves though no resolver ever answers"),
    s(Ci,      "private",                      4,  NONE,          &private::private,                  "same topic, two secrets: peers of the other network that are seen"),
    s(Release, "restart-all",                  6,  within(10),    &restart::restart_all,              "6 nodes stop and come back, no DHT, no flag: all agree"),
    alone(Ci,  "crash-all",                    6,  within(10),    &restart::crash_all,                "6 nodes are killed 5 s after they agreed and come back, no DHT, no flag: all agree"),
    alone(Release, "one-of-two-killed",        2,  within(6),     &presence::others_killed,           "2 programs, one is killed: the other is told that it is lost"),
    alone(Release, "one-of-three-killed",      3,  within(6),     &presence::one_killed,              "3 programs, one is killed: another one is told that it is lost"),
    s(Release, "two-of-three-killed",          3,  within(12),    &presence::others_killed,           "3 programs, 2 are killed at once: the third is told of both"),
    alone(Release, "one-of-two-stopped",       2,  within(1),     &presence::other_stopped,           "one of 2 programs is stopped for 30 s: lost, and back after it continues"),
    s(Release, "cable-pulled",                 6,  within(2),     &presence::cable_pulled,            "6 programs, the cable of one is pulled for a minute: all know all again"),
    s(Ci,      "switch-restarts",              6,  NONE,          &presence::switch_restarts,         "6 programs lose their links for 8 s: reports of lost peers"),
    alone(Release, "quick-restarts",           3,  NONE,          &presence::quick_restarts,          "a program that others found by mDNS is killed and started again 5 times, after 0.2 to 2 s: times that it is lost"),
    alone(Release, "quick-restarts-two",       2,  NONE,          &presence::quick_restarts,          "the same with 2 programs"),
    alone(Ci,  "quick-restarts-nodes",         3,  NONE,          &presence::quick_restarts_of_nodes, "the same with a node"),
    alone(Release, "quick-restarts-ten-nodes", 10, NONE,          &presence::quick_restarts_of_nodes, "the same with 8 nodes"),
    s(Release, "dht-three",                    3,  speed(5),      &dht::dht_three,                    "3 nodes start together, only the DHT, no flag: all agree"),
    s(Release, "dht-late",                     4,  speed(3),      &dht::dht_late,                     "a fourth joins by the DHT: all agree"),
    s(Ci,      "dht-mixed",                    4,  within(15),    &dht::dht_mixed,                    "the same three with a stock distributed-topic-tracker peer among them"),
    s(Ci,      "dht-libtorrent",               3,  speed(5),      &dht::libtorrent_three,             "3 nodes start together, the DHT is libtorrent's: all agree"),
    s(Release, "dht-dead-writer",              13, within(30),    &dht::libtorrent_dead_writer,       "12 nodes start together in libtorrent's DHT, where a dead peer writes first in each minute: all agree"),
    s(Release, "dht-libtorrent-squatted",      13, within(30),    &dht::libtorrent_squatted,          "12 nodes start together, a squatter holds the topic's places in libtorrent's DHT: all agree"),
    s(Bench,   "dht-libtorrent-crowded",       13, OPEN,          &dht::libtorrent_crowded,           "12 nodes start together, and the squatter announces as much as the DHT keeps: all agree"),
    s(Release, "private-dht",                  3,  speed(5),      &private::private_dht,              "3 nodes start together with --dht-bootstrap, names lead nowhere: all agree"),
    s(Ci,      "own-dht",                      3,  within(10),    &private::own_dht,                  "2 of 3 nodes serve the DHT (--dht-server), and there is no other: all agree"),
    s(Release, "own-dht-moved",                3,  within(60),    &private::moved_dht,                "the only server of a DHT gets another address: a newcomer and those before agree"),
    s(Release, "own-dht-early",                4,  within(60),    &private::early_dht_servers,        "2 DHT servers start before a name leads to the other, each has a node: all agree"),
    s(Ci,      "mdns-simultaneous",            5,  speed(1),      &join::simultaneous,                "2 nodes start together on one host, beside a running network of 3: all agree"),
    s(Release, "mdns",                         3,  within(7),     &join::mdns,                        "3 nodes start together, only the local network: all agree"),
    s(Ci,      "dns-txt",                      2,  within(5),     &join::dns_txt,                     "a node joins by a TXT record that holds an id and an address"),
    s(Release, "dns-txt-ticket",               2,  within(5),     &join::dns_txt_ticket,              "the same, but the record holds a ticket"),
    s(Ci,      "dht-garbage",                  3,  speed(2),      &hostile_dht::garbage,              "the DHT answers garbage: 3 nodes serve, and join by id and address"),
    alone(Release, "dht-silent",               3,  within(2),     &hostile_dht::silent,               "the DHT answers nothing: 3 nodes serve, and join by id and address"),
    s(Release, "dht-strangers",                3,  speed(2),      &hostile_dht::strangers,            "the DHT is full of strangers: 3 nodes serve, and join by id and address"),
    s(Release, "dht-strangers-one",            3,  within(60),    &hostile_dht::strangers_but_one,    "7 of 8 DHT servers are full of strangers, and nothing but the DHT: all agree"),
    s(Bench,   "dht-squatted",                 4,  OPEN,          &squatter::public,                  "the topic's places in the DHT are overwritten twice a second, 3 nodes start: all agree"),
    s(Release, "dht-squatted-mdns",            4,  within(7),     &squatter::public_with_mdns,        "the same, but they may meet by mDNS: all agree"),
    s(Ci,      "dht-private",                  3,  speed(5),      &squatter::private_in_peace,        "3 nodes of a private network start together, only the DHT: all agree"),
    s(Release, "dht-squatted-private",         4,  speed(5),      &squatter::private,                 "the same beside an overwriter who knows the topic's name: all agree"),
    s(Release, "events-nginx",                 1,  NONE,          &events::behind_nginx,              "Chromium behind nginx, 3 reconnects and 3 quiet minutes: events that are lost, repeated or a second late"),
    s(Ci,      "loss",                         12, within(60),    &wires::loss,                       "12 nodes, 30 % loss, 50 ms delay, one bootstrap: all agree"),
    s(Bench,   "far-crawl",                    2,  NONE,          &crawls::crawl,                     "a crawl of 2,000 peers at a round trip of 50 ms: figures that miss what is asked of them"),
    s(Bench,   "farther-crawl",                2,  NONE,          &crawls::crawl_farther,             "the same at 200 ms: figures that miss what is asked of a crawl that finds by itself how many to ask at a time"),
    s(Release, "partition-40-pair",            40, within(60),    &partition::pair,                            "38 + 2 at rest are apart for 20 s, and remove peers: all agree after the cut heals"),
    s(Release, "partition-40",                 40, within(60),    &partition::halves,                          "20 + 20 at rest are apart for 20 s, and remove peers: all agree after the cut heals"),
    s(Ci,      "partition",                    6,  within(30),    &partition::three_three,            "3 + 3 apart for 60 s, a newcomer in each half: all agree after the cut heals"),
    s(Release, "partition-one-no-dht",         6,  within(30),    &partition::one_five_no_dht,        "1 + 5 apart for 60 s, no DHT, no mDNS, a newcomer among the 5: all agree"),
    s(Ci,      "double-nat",                   2,  within(10),    &wires::double_nat,                 "2 nodes, each behind a home router, join by ticket through a relay"),
    s(Ci,      "container-host",               2,  speed(2),      &interfaces::ticket_of_container_host, "a node joins by the `id-cli ticket` of a host with nine bridges for containers"),
    s(Release, "mdns-container-hosts",         3,  within(7),     &interfaces::mdns_among_container_hosts, "3 such hosts, only the local network: all agree"),
    s(Release, "dead-interfaces",              2,  within(5),     &interfaces::ticket_of_host_with_dead_interfaces, "the same of a host with nine interfaces that have no carrier"),
    s(Release, "mdns-many-lans",               19, within(30),    &interfaces::mdns_in_many_lans,     "a host in 18 local networks finds the node in each of them"),
    s(Ci,      "mdns-second-lan",              2,  within(7),     &interfaces::mdns_in_second_lan,    "2 nodes meet by mDNS in a local network that isn't the first one of one of them"),
    alone(Ci,  "mdns-ipv6",                    3,  within(7),     &interfaces::mdns_by_ipv6,          "3 nodes start together, only a local network without IPv4: all agree"),
    s(Ci,      "mdns-stock",                   2,  within(7),     &interfaces::mdns_with_stock,       "a node and iroh's own lookup on the local network find each other"),
    s(Ci,      "relay-killed",                 4,  within(30),    &relays::killed,                    "the relay of 2 nodes behind NAT ends, another one is configured: neighbours again"),
    s(Release, "relay-unplugged",              4,  within(30),    &relays::unplugged,                 "the same, but the relay's host vanishes without a word"),
    s(Release, "own-relay",                    2,  within(10),    &relays::own,                       "2 nodes behind usual NAT, and a relay with a certificate of one's own: a direct path"),
    s(Ci,      "own-relay-strict",             2,  within(10),    &relays::own_behind_strict_nat,     "the same behind the hardest kind of NAT: they join, by the relay"),
    s(Ci,      "dns-changed",                  2,  within(30),    &resolvers::changed,                "a machine is told to ask another name server: its node joins by a TXT record"),
    s(Ci,      "cluster-start",                10, speed(5),      &cluster::start,                    "10 nodes with the Kubernetes manifest's arguments, only A records: all agree"),
    s(Release, "cluster-late-records",         10, within(10),    &cluster::late_records,             "the same when the records appear after the nodes"),
    s(Release, "cluster-rolling",              20, within(5),     &cluster::rolling,                  "all 10 are replaced in turn, and stay one network: the slowest join"),
    s(Ci,      "dns-srv",                      3,  within(5),     &cluster::srv,                      "nodes join by SRV records in a search domain"),
    s(Release, "dns-aaaa",                     2,  within(5),     &cluster::aaaa,                     "a node joins by an AAAA record in a search domain"),
    s(Ci,      "bootstrap-hosts",              5,  within(5),     &cluster::forms,                    "IP:PORT, HOST and ID@HOST:PORT in id-node and id-cli; the hosts file, by a reload"),
    s(Release, "advertise-name",               2,  within(40),    &cluster::advertised_name,          "an advertised name appears and changes: a peer sees the new address"),
    s(Release, "dns-late",                     2,  within(30),    &resolvers::late,                   "the name server starts 40 s after the node, which joins by a TXT record"),
    s(Release, "dns-link-local",               2,  within(5),     &resolvers::link_local,             "the name server is at a link-local address: a node joins by a TXT record"),
    s(Release, "dns-removed",                  2,  within(60),    &resolvers::removed,                "the TXT record of a dead peer is removed: its peer is looked for no longer"),
    s(Release, "dns-changed-relay",            2,  within(30),    &resolvers::relay,                  "2 nodes behind NAT learn the address of their relay 40 s after they started"),
    s(Ci,      "no-third-party",               4,  NONE,          &private::no_third_party,           "3 nodes of a private network: others they send packets to"),
    s(Bench,   "contacts-public",              1,  OPEN,          &private::contacts_of_public_node,  "20 minutes of a node without settings: others it sends packets to"),
    s(Bench,   "contacts-private",             1,  OPEN,          &private::contacts_of_private_node, "the same with nothing but a secret"),
    s(Release, "doctor-healthy",               2,  doctor::BOUND, &doctor::healthy,                   "doctor looks at two nodes that are well, and finds nothing; nor without a node"),
    s(Ci,      "doctor-private",               2,  doctor::BOUND, &doctor::private,                   "doctor is given nothing, finds the private node that runs, and asks no third party"),
    alone(Ci,  "missing-machine",              6,  within(6),     &monitoring::missing_machine,       "one of six machines is killed: peers, page, JSON, metrics and watch --exec all say so"),
    s(Ci,      "secret-by-settings",           2,  within(10),    &secrets::by_settings,              "the secret is changed in the files of 2 nodes, and one gets its old file back: it stays"),
    s(Ci,      "secret-nine-times",            3,  within(10),    &secrets::nine_times,               "the secret is changed nine times: the first lets nobody in, and a node that was off is back"),
    alone(Release, "roster",                   3,  within(2),     &roster::short_path,                "init, two invitations and a revocation: it is in force on all"),
    alone(Ci,  "roster-speed",                 6,  within(2),     &roster::revocation_speed,          "6 members, one of them off: a revocation is in force on all"),
    s(Release, "roster-slow-disk",             4,  NONE,          &roster::slow_disk,                 "a member's disk takes 4 s for each sync during a revocation: slow responses and lost peers"),
    s(Bench,   "roster-speed-30",              31, within(2),     &roster::revocation_speed,          "the same with 30 live members; use release builds"),
    s(Bench,   "roster-10000",                 9,  OPEN,          &roster::ten_thousand,              "a roster of 10,000 members: time to join, with size and traffic at rest"),
    s(Ci,      "roster-invitations",           5,  NONE,          &roster::invitations,               "empty, used, expired, reusable and revoked invitations: nodes that start in a network by mistake"),
    s(Ci,      "roster-transitions",           3,  NONE,          &transitions::every_command,        "init, join, leave and a start, in 11 states of the data directory"),
    s(Ci,      "roster-revoked",               3,  within(10),    &standing::revoked,                 "a revoked machine says so, and returns with one invitation"),
    s(Ci,      "revocations",                  4,  NONE,          &|it| truth::churn::revocations(it, 3), "3 revocations among 4: events about healthy members, and missing ones"),
    s(Release, "revocations-20",               4,  NONE,          &|it| truth::churn::revocations(it, 20), "the same with 20 revocations"),
    alone(Release, "revocations-20-of-10",     10, NONE,          &|it| truth::churn::revocations(it, 20), "the same among 10, where not all are neighbours"),
    alone(Release, "revocations-3-of-19",      19, NONE,          &|it| truth::churn::revocations(it, 3), "3 revocations in a large network of 19"),
    s(Bench,   "revocations-20-of-30",         30, NONE,          &|it| truth::churn::revocations(it, 20), "the same among 30, who saturate two cores, and then suspect each other"),
    s(Ci,      "readers",                      7,  NONE,          &|it| readers::history(it, 2, Work::Mixed), "all surfaces are read during revocations, restarts and faults: short answers that claim success"),
    alone(Release, "readers-beside-the-dead",  6,  NONE,          &readers::absences::beside_the_dead, "a node restarts, and is cut off, while other machines die: surfaces that it refuses for too long"),
    s(Ci,      "readers-on-a-restarted-hub",   6,  NONE,          &readers::absences::on_a_restarted_hub, "a hub restarts beside a dead server and a slow spoke: it reports the server's services, and awaits the spoke"),
    s(Ci,      "readers-beside-a-laggard",     5,  within(20),    &readers::absences::beside_a_laggard, "a laptop sleeps during a revocation: a new ticket gets the whole list"),
    s(Ci,      "readers-lossy",                4,  NONE,          &|it| readers::snapshots::whole_answers(it, 60, 3, 3), "queries at 3 % loss: successes that lack states"),
    alone(Release, "readers-lossy-1000",       4,  NONE,          &|it| readers::snapshots::whole_answers(it, 1000, 4, 3), "the same, a thousand times"),
    alone(Release, "readers-burst",            4,  NONE,          &|it| readers::snapshots::whole_answers(it, 300, 75, 0), "the same without loss, 75 at a time"),
    alone(Release, "readers-19",               19, NONE,          &|it| readers::history(it, 2, Work::Revocations), "the same during two revocations in a large network"),
    alone(Release, "readers-mixed-19",         19, NONE,          &|it| readers::history(it, 2, Work::Mixed), "the same with restarts and faults"),
    alone(Release, "readers-20-revocations",   20, NONE,          &|it| readers::history(it, 20, Work::Revocations), "the same during 20 revocations among 20"),
    alone(Ci,  "handover-lists",               20, NONE,          &handover::lists_beside_laggard,    "`peers` is read while a member lags 15 s behind a revocation: failed, short and slow answers"),
    s(Bench,   "handover-lists-100",           100, NONE,         &handover::lists,                   "`peers` is read during a revocation among 100: failed and short answers; use release builds"),
    alone(Release, "handover-series",          20, within(5),     &handover::series,                  "a member stops right after a revocation: all report its leave; 10 more overlap in at most 4 secrets"),
    s(Ci,      "sources",                      4,  NONE,          &sources::flags,                    "the flags of `peers` with gossip, bootstrap peers and a bare id, on a machine without a node"),
    s(Ci,      "lan-only",                     2,  NONE,          &sources::lan_only,                 "nodes with a shared secret that cannot meet name --internet"),
    s(Release, "relayed-diagnosis",            3,  NONE,          &hubs::diagnosis,                   "ping and peers -v show a direct path behind NAT, and doctor and the log name a dead hub"),
    s(Ci,      "relayed-client",               4,  NONE,          &hubs::programs::client,            "id-client behind strict NAT, through an outage, a revocation and a restart: wrong answers"),
    s(Ci,      "relayed-two-networks",         5,  NONE,          &hubs::programs::two_networks,      "a program behind strict NAT joins two networks, and leaves the first: members that it cannot reach"),
    s(Ci,      "relayed-loopback-filtered",    2,  NONE,          &hubs::programs::filtered_loopback, "a firewall drops TCP on loopback: hubs that are reported as up"),
    s(Ci,      "autoscaling",                  7,  NONE,          &|it| truth::churn::autoscaling(it, 10), "10 ephemeral workers vanish: no trace and no alert remains"),
    alone(Release, "autoscaling-day",          12, NONE,          &|it| truth::churn::autoscaling(it, 200), "the same with 200, in waves of 10"),
    s(Ci,      "roster-obstacles",             4,  NONE,          &standing::obstacles,               "join with a wrong clock and a stale address, and a start on a full disk"),
    s(Ci,      "roster-moving-hub",            3,  within(60),    &standing::moving_hub,              "members follow a hub's name to its new address"),
    s(Ci,      "roster-lapsed-lease",          3,  NONE,          &standing::lapsed_lease,            "a member is cut off beyond its lease, while the secret changes"),
    s(Ci,      "age-stale-operator",           5,  NONE,          &age::stale_operator,               "an operator was off for a day, and revokes offline: the workers of an expired invitation stay"),
    s(Ci,      "age-workers",                  3,  NONE,          &age::workers,                      "workers return after their lease without an operator, are warned of an expiry, and move to a new invitation"),
    s(Release, "age-behind-nat",               3,  NONE,          &age::behind_nat,                  "workers behind strict NAT return after their lease, a new secret and damaged files"),
    s(Ci,      "age-expelled",                 3,  NONE,          &age::expelled,                     "a worker that the members refuse says so, and returns by a new invitation in its file"),
    s(Ci,      "age-power-cut",                3,  NONE,          &age::power_cut,                    "the roster and the keyring are zeroed: `init` and `join` keep the network, its secret and the settings"),
    s(Ci,      "age-wrong-clock",              4,  within(60),    &age::wrong_clock,                  "two clocks jump by days and years: all rosters are whole after the correction"),
    s(Ci,      "age-renumbered",               3,  within(60),    &age::renumbered,                   "a member misses a revocation and a renumbering of the LAN: it has the new secret"),
    s(Ci,      "age-guest",                    3,  NONE,          &age::guest,                        "an expired guest is marked and refused by services, and a dead member is reported after 100 days"),
    s(Ci,      "comeback-invitation",   3,  NONE,          &comebacks::closed_invitation,      "a guest is off while its invitation is revoked and its lease lapses: it stays out"),
    s(Ci,      "comeback-advice",              3,  NONE,          &comebacks::advice,                 "the operator follows the advice of `members` about a former member: it stays out"),
    s(Ci,      "comeback-keyring",             3,  NONE,          &|it| comebacks::damaged_keyring(it, Roster), "a keyring is zeroed after a revocation, and the flags have the old secret: it is refused"),
    s(Release, "comeback-keyring-shared",      3,  NONE,          &|it| comebacks::damaged_keyring(it, SharedSecret), "the same without a roster"),
    s(Ci,      "comeback-roster",              3,  NONE,          &comebacks::damaged_roster,         "the only operator's roster is zeroed before its revocation has spread: the revocation stands"),
    s(Ci,      "comeback-stand-in",            4,  within(100),   &comebacks::stand_in,               "a server's restored stand-in loses power: the server is listed again"),
    s(Ci,      "comeback-operator-clock",      4,  NONE,          &comebacks::operator_clock,         "the only operator revokes while its clock is years ahead: a valid invitation stays open"),
    s(Ci,      "age-container",                2,  NONE,          &age::container,                    "`join` as process 1, with a long paste, a long name, and a directory in place of its file"),
    s(Ci,      "roster-names",                 4,  NONE,          &roster::names,                     "a holder of the secret takes the name of a forgotten member: commands that accept it"),
    s(Ci,      "roster-adoption",              5,  NONE,          &roster::adoption,                  "a network with a shared secret adopts a roster while a member is off: members that are lost"),
    s(Ci,      "exclude-namesake",             3,  NONE,          &revocation::namesake,              "a stolen machine and its replacement share a name: wrong revocations"),
    s(Ci,      "exclude-removed-secret",       5,  NONE,          &revocation::removed_secret,        "a stranger with a removed secret meets members that were off: secrets that it gets"),
    s(Ci,      "exclude-interrupted",          4,  NONE,          &revocation::interrupted,           "`secret exclude` is killed half way: files that the revoked machine fetches"),
    s(Ci,      "exclude-stranded",             5,  NONE,          &revocation::stranded,              "an untrusted machine, a reload and a cloned disk: members that are lost"),
    s(Ci,      "revoke-two-sites",             6,  NONE,          &|it| revocation::two_administrators(it, Roster), "each side of a partition revokes a machine: revocations that are lost"),
    s(Release, "exclude-two-sites",            6,  NONE,          &|it| revocation::two_administrators(it, SharedSecret), "the same without a roster"),
    s(Ci,      "revoke-operator",              4,  NONE,          &|it| revocation::stolen_operator(it, Roster), "an operator's machine is stolen and used: members that follow it"),
    s(Release, "exclude-operator",             4,  NONE,          &|it| revocation::stolen_operator(it, SharedSecret), "the same without a roster"),
    s(Ci,      "revoke-full-disk",             4,  NONE,          &|it| revocation::full_disk(it, Roster), "disks are full during a revocation: members that return to the stolen secret"),
    s(Release, "exclude-full-disk",            4,  NONE,          &|it| revocation::full_disk(it, SharedSecret), "the same without a roster"),
    s(Ci,      "files-full-disk",              1,  NONE,          &files::full_disk,                  "uploads beyond a small disk, and a disk that is full for a moment: a used reserve, a store that stays broken"),
    s(Ci,      "revoke-cut-off",               5,  NONE,          &revocation::cut_off,               "listed members are cut off during a revocation: commands that count it as done"),
    s(Ci,      "revoke-restored",              4,  NONE,          &|it| revocation::restored(it, Roster), "a restored backup starts beside the thief: members that stay there"),
    s(Release, "exclude-restored",             4,  NONE,          &|it| revocation::restored(it, SharedSecret), "the same without a roster"),
    s(Ci,      "prometheus",                   7,  within(10),    &monitoring::prometheus,            "Prometheus finds six nodes by /targets, and a seventh that joins"),
    s(Ci,      "prometheus-silence",           5,  NONE,          &silence::means_health,             "a rolling reboot pages nobody; a member that stays off and a service behind NAT raise alerts"),
    s(Ci,      "fleet-empties",                4,  NONE,          &silence::fleet::empties,           "a worker crashes and the last one stops: no fault, also after a restart; a crash of the last instance or worker is one"),
    alone(Release, "prometheus-fleet",         12, NONE,          &|it| silence::fleet::is_silent(it, 200), "200 workers come and go, a third by crashing: no alert, but for a permanent member's crash and a cut line"),
    s(Release, "prometheus-alerts",            8,  NONE,          &alerts::through_changes,           "the manual's Prometheus and rules, one crash, then restarts, new addresses and a new secret: alerts that are false or end"),
    s(Ci,      "doctor-causes",                6,  diagnoses::BOUND, &diagnoses::all,                    "one of six machines has a fault, of five causes in three ways each: doctor names the cause"),
    s(Release, "doctor-no-dns",                2,  doctor::BOUND, &doctor::no_dns,                    "no resolver answers: doctor names it"),
    s(Release, "doctor-no-udp",                2,  doctor::BOUND, &doctor::no_udp,                    "UDP is dropped on the way: doctor names it"),
    s(Release, "doctor-bootstrap-host",        2,  doctor::BOUND, &doctor::bootstrap_host,            "a bootstrap host is silent, then has another secret: doctor names both"),
    s(Release, "doctor-dead-dht",              2,  doctor::BOUND, &doctor::dead_dht,                  "the DHT answers nothing: doctor names it"),
    s(Release, "doctor-relay-down",            2,  doctor::BOUND, &doctor::relay_down,                "no relay runs where one is configured: doctor names it"),
    s(Release, "doctor-newer-peer",            2,  doctor::BOUND, &doctor::newer_peer,                "the peer is of a newer protocol: doctor names it"),
    s(Release, "doctor-full-disk",             2,  doctor::BOUND, &doctor::full_disk,                 "there is no room in the data directory: doctor names it"),
    alone(Ci,  "peers-firewalled",     3, HALF_SECOND,   &setups::table_beside_firewall, "the table of `id-cli peers` with a peer that can't be dialled"),
    s(Ci,      "doctor-unadvertised",  2, NONE,          &setups::unadvertised,          "a container publishes another port than it binds: errors of doctor and its advice"),
    s(Ci,      "doctor-relay-token",   1, doctor::BOUND, &relay_access::wrong_token,     "the relay refuses the token: doctor names it"),
    s(Ci,      "relay-proxy",          2, NONE,          &relay_access::proxy,           "nodes and id-cli reach the relay through HTTPS_PROXY: credentials in logs"),
    s(Release, "relay-unneeded-proxy", 3, within(30),    &relay_access::unneeded_proxy,  "HTTPS_PROXY doesn't lead to the relay, which starts late: 2 nodes agree"),
    s(Ci,      "outsider-mdns",        4, NONE,          &|it| outsiders::named_by(it, outsiders::Source::Mdns), "mDNS names a host without the secret: topic ids and table entries that it gets"),
    s(Release, "outsider-txt",         4, NONE,          &|it| outsiders::named_by(it, outsiders::Source::Txt), "a TXT record names a host without the secret: topic ids and table entries that it gets"),
    s(Release, "outsider-srv",         4, NONE,          &|it| outsiders::named_by(it, outsiders::Source::Srv), "an SRV record names a host without the secret: topic ids and table entries that it gets"),
    s(Ci,      "outsider-address",     4, NONE,          &|it| outsiders::named_by(it, outsiders::Source::Address), "--bootstrap HOST:PORT names a host without the secret: topic ids and table entries that it gets"),
    s(Release, "outsider-id",          4, NONE,          &|it| outsiders::named_by(it, outsiders::Source::Id), "--bootstrap ID@HOST:PORT names a host without the secret: topic ids and table entries that it gets"),
    s(Ci,      "dht-malformed-put",    3, within(30),    &outages::malformed_put,  "3 sites behind NAT get a malformed DHT packet: all agree, and each crawl is complete"),
    s(Release, "dht-slow",             2, within(60),    &outages::slow_dht,  "each host sends 750 ms late, only the DHT: 2 nodes agree"),
    s(Release, "dht-backoff",          2, NONE,          &outages::silent_dht,  "the DHT is silent, and then returns: requests beyond ten a minute"),
    s(Release, "dns-second-server",    3, within(10),    &outages::second_name_server,  "a faster second name server denies the names of the first: all agree"),
    s(Ci,      "dns-search-list",      2, within(10),    &outages::search_list, "the seed has a dotted name in a search domain, and AAAA fails: both agree"),
    alone(Release, "dns-hosts-file",   2, within(3),     &outages::hosts_file,  "the seed is in a Latin-1 hosts file, and the name server is silent: both agree"),
    s(Ci,      "dns-servfail",         1, NONE,          &outages::server_failure,  "SERVFAIL, with a search domain: advertised addresses that are withdrawn"),
    s(Ci,      "one-open-port",        2, within(10),    &outages::one_open_port,  "stateless firewalls pass only UDP 4433, and a node joins by address: both agree"),
    s(Release, "relay-rate-limit",     2, within(30),    &relay_access::rate_limit,      "the relay throttles: a node logs it"),
    s(Ci,      "service-errors",               3,  NONE,          &services::errors,                  "each refusal has its own error; allow lists, keys, reloads and draining"),
    s(Ci,      "service-local",                2,  NONE,          &services::local::callers,          "a node serves local programs at loopback and at its bound address, and refuses another machine"),
    s(Ci,      "service-newcomer",             2,  NONE,          &services::newcomer,                "connections to and from a newcomer start before its admission arrives: refusals"),
    s(Ci,      "service-streams",              2,  NONE,          &services::streams,                 "half-close in both orders, resets, stalled streams, and 500 connections at once"),
    s(Ci,      "service-failover",             3,  NONE,          &services::failover,                "instances fail, crash and restart: connections that `forward` loses"),
    alone(Ci,  "service-revoked",              3,  within(2),     &services::revoked,                 "a member is revoked: its open connections end"),
    alone(Release, "service-dns-distant",      2,  NONE,          &services::dns::distant_member,    "the first query for a member at a round trip of 840 ms: empty answers"),
    s(Ci,      "service-dns",                  4,  NONE,          &services::dns::records,            "dig, dnsmasq and HAProxy with the manual's recipes; false addresses are omitted"),
    s(Ci,      "service-dns-restart",          4,  NONE,          &services::dns::restart,            "HAProxy's node restarts beside a dead instance: rounds of requests that miss a healthy one"),
    s(Release, "service-ssh-relay",            2,  OPEN,          &|it| ssh::copy(it, Path::Relay, 5), "OpenSSH and rsync copy 5 MB through a relay"),
    s(Ci,      "relayed-pairs",                5,  speed(1),      &hubs::all_pairs,                   "all pairs of NATs, also without UDP, use ssh, ping, get, crawls and libraries: the slowest first byte"),
    s(Ci,      "crawl-silent",                 4,  within(5),     &hubs::crawls::silent,              "a member is busy, firewalled, and crashed: the crawl beside the crashed one"),
    s(Release, "crawl-distant",                4,  NONE,          &hubs::crawls::distant,             "a member is 600 ms away, among near ones: crawls that miss it"),
    s(Release, "crawl-relayed",                5,  NONE,          &hubs::crawls::relayed,             "the same for a member behind a relay at 300 ms"),
    s(Release, "crawl-through-hub",            4,  NONE,          &hubs::crawls::through_hub,         "the same behind a hub"),
    s(Ci,      "relayed-direct",               3,  speed(3),      &|it| hubs::direct(it, 6),          "two ordinary NATs with a hub: the path is direct"),
    s(Release, "relayed-lan",                  4,  OPEN,          &hubs::lan,                         "links in a LAN avoid the hub, but a session falls back to it: the session resumes"),
    s(Ci,      "relayed-hub-lost",             6,  within(15),    &hubs::hub_lost,                    "one of two hubs loses power: new connections work"),
    s(Ci,      "relayed-moved",                4,  within(15),    &hubs::moved,                       "a spoke changes its network: it is reached again"),
    s(Ci,      "relayed-advice",               3,  OPEN,          &hubs::advice,                      "connect, ping and doctor name a missing hub and a closed port: the advice works"),
    s(Ci,      "relayed-revoked",              4,  speed(2),      &hubs::revoked,                     "a spoke is revoked: its relayed connection and its place at the hub end"),
    s(Ci,      "relayed-inherited",            2,  OPEN,          &hubs::inherited,                   "an invitation passes on the founder's relay"),
    s(Release, "relayed-not-inherited",        3,  OPEN,          &hubs::not_inherited,               "an inviter names the hub by --relay: the newcomer uses hubs"),
    s(Ci,      "relayed-ip-versions",          3,  OPEN,          &hubs::both_ip_versions,            "one member has only IPv6, and one only IPv4: they connect through the hub"),
    s(Release, "relayed-outage-two-hubs",      4,  within(30),    &hubs::outage_with_two_hubs,        "a spoke is offline for 30 s beside two hubs: its relayed connection resumes"),
    s(Release, "relayed-office-hub",           4,  within(30),    &hubs::office_hub,                  "an office's hub is unreachable from outside, beside a public one: a laptop reaches the office"),
    s(Release, "relayed-renumbered",           8,  within(60),    &hubs::histories::renumbered,       "the only hub's name has a new address: all pairs connect, and their sessions resume"),
    s(Release, "relayed-history",              8,  within(30),    &hubs::histories::generated,        "a new history of faults among one to three hubs: the same"),
    s(Release, "relayed-slow-line",            3,  within(1),     &hubs::slow_line,                   "a relayed download fills a slow line: the median echo beside it"),
    s(Ci,      "relayed-third-party",          4,  NONE,          &hubs::third_party,                 "a member announces a foreign relay and a false hub: TCP connections to them"),
    s(Ci,      "line-control",                 0,  NONE,          &hubs::lines::control::run,         "the lab's faults of a line, also with offloads: those that drop other packets than a router would"),
    s(Ci,      "line-faults",                  0,  NONE,          &hubs::lines::matrix::sample,       "five cells of line-matrix"),
    s(Release, "line-matrix",                  0,  NONE,          &hubs::lines::matrix::all,          "a line drops UDP, TCP or large packets: services that fail for 30 s or stay on the hub, and wrong diagnoses"),
    s(Release, "line-hints",                   0,  NONE,          &hubs::lines::hints::run,           "a join or a connection fails on such a line: errors that do not name the cause"),
    s(Release, "line-healthy",                 0,  NONE,          &hubs::lines::healthy::run,         "healthy lines, also slow and lossy ones: paths that move to the hub, and faults that doctor names"),
    s(Bench,   "relayed-gigabyte",             3,  speed(3),      &|it| hubs::direct(it, 1000),       "two ordinary NATs: the hub carries under 2 % of 1 GB"),
    s(Bench,   "relayed-throughput",           7,  NONE,          &hubs::costs::throughput,           "a hub beside iroh-relay and Nebula: ratios below 0.9 and 1"),
    s(Bench,   "relayed-saturated",            32, NONE,          &|it| hubs::costs::saturated(it, 50, Duration::from_secs(300)), "four senders fill the hub's uplink for five minutes: lost peers"),
    s(Bench,   "relayed-idle",                 5,  OPEN,          &|it| hubs::costs::idle_member(it, &[]), "an idle member behind strict NAT: traffic above 1.2 kB/s"),
    s(Bench,   "relayed-idle-patient",         5,  OPEN,          &|it| hubs::costs::idle_member(it, &["--failure-timeout", "15s"]), "the same with a longer failure timeout"),
    s(Bench,   "relayed-rest",                 101, NONE,         &|it| hubs::costs::rest(it, [Nat::Usual; 2]), "100 idle spokes: costs above 1 kB/s each and 15 MiB"),
    s(Bench,   "relayed-rest-strict",          101, OPEN,         &|it| hubs::costs::rest(it, [Nat::Usual, Nat::Strict]), "the same with half of them behind port-randomising NAT"),
    alone(Release, "service-slow-readers",     2,  NONE,          &services::faults::slow_readers,    "a session beside 40 slow readers: round trips of 100 ms or more"),
    alone(Release, "service-stalls",           2,  NONE,          &services::faults::stalls,          "1,000 stalled connections: nodes that grow by over 128 MiB; refusals past the limit"),
    s(Release, "service-outage",               3,  within(30),    &services::faults::outage_on_lan,   "connections survive two minutes of outage and pause; a restarted host's are reset"),
    s(Release, "service-outage-hub",           4,  within(30),    &services::hubs::outage,            "the same through a hub"),
    s(Release, "service-outage-early",         2,  within(30),    &services::faults::early_outage,    "an outage begins right after the first connection: it resumes or is reset, and a new one works"),
    s(Bench,   "service-gigabyte-lan",         2,  OPEN,          &|it| ssh::copy(it, Path::Lan, 1000), "they copy 1 GB on a LAN without internet"),
    s(Bench,   "service-gigabyte-nat",         2,  OPEN,          &|it| ssh::copy(it, Path::Nats, 1000), "the same between two NATs"),
    s(Bench,   "service-gigabyte-relay",       2,  OPEN,          &|it| ssh::copy(it, Path::Relay, 1000), "the same with UDP blocked"),
    s(Bench,   "service-fleet",                21, OPEN,          &services::fleet::beside_consul,    "20 backends under steady requests, beside Consul: a crashed host is withdrawn"),
    s(Bench,   "service-throughput",           2,  NONE,          &services::costs::throughput,       "`forward` beside `ssh -L`: peers that are lost meanwhile"),
];

/// Leaks a closure for [`ALL`], which is built once.
fn leak(run: impl Fn(&mut World) -> Result<Finding> + Sync + 'static) -> Play {
    Box::leak(Box::new(run))
}

const fn s(
    tier: Tier,
    name: &'static str,
    n_hosts: usize,
    bound: Bound,
    run: Play,
    shows: &'static str,
) -> Scenario {
    Scenario { tier, name, runs_alone: false, n_hosts, bound, run, shows }
}

/// Returns a scenario that [runs alone](Scenario::runs_alone). Since nothing runs in parallel with
/// it, it lengthens its tier by its whole duration.
const fn alone(
    tier: Tier,
    name: &'static str,
    n_hosts: usize,
    bound: Bound,
    run: Play,
    shows: &'static str,
) -> Scenario {
    Scenario { runs_alone: true, ..s(tier, name, n_hosts, bound, run, shows) }
}

const fn within(secs: u64) -> Bound {
    Bound::Within(Duration::from_secs(secs))
}

const fn speed(secs: u64) -> Bound {
    Bound::Speed(Duration::from_secs(secs))
}

/// The default timeout of a wait. It exceeds most bounds, so that a slow run still reports how long
/// it took.
const PATIENCE: Duration = Duration::from_secs(60);

/// Returns the scenarios that `names` select. `all` selects every scenario, and a pattern such as
/// `heal-*` selects by prefix.
pub(crate) fn named(names: &[String]) -> Result<Vec<&'static Scenario>> {
    if names.iter().any(|name| name == "all") {
        return Ok(ALL.iter().collect());
    }
    let mut found = Vec::new();
    for name in names {
        let n_before = found.len();
        found.extend(ALL.iter().filter(|scenario| match name.strip_suffix('*') {
            Some(beginning) => scenario.name.starts_with(beginning),
            None => scenario.name == *name,
        }));
        if found.len() == n_before {
            bail!("there is no scenario `{name}`; `cargo xtask lab list` says which there are");
        }
    }
    Ok(found)
}

/// Starts a node on every host, with the first as the bootstrap peer of the others, and waits until
/// they all list each other.
fn start_through_first(world: &mut World, flags: &[&str]) -> Result<Vec<usize>> {
    world.start(1, flags)?;
    let peer = world.reference(1)?;
    let others: Vec<usize> = (2..=world.n_hosts()).collect();
    world.start_together(&others, &[flags, &["--bootstrap", &peer]].concat())?;
    converge(world)?;
    Ok(world.running())
}

/// Waits until the tables of all running nodes are complete.
fn converge(world: &mut World) -> Result<()> {
    match world.await_agreement(&world.running(), PATIENCE)? {
        Ok(_) => Ok(()),
        Err(gaps) => bail!("they never agreed: {gaps}"),
    }
}

/// Waits until `hosts` all list each other, and reports the time from `start` until then.
fn agreed_since(world: &mut World, hosts: &[usize], start: SystemTime) -> Result<Finding> {
    match world.await_agreement(hosts, PATIENCE)? {
        Ok(agreed_at) => Ok(Finding::took(since(start, agreed_at))),
        Err(gaps) => Ok(Finding::timed_out(format!("after {PATIENCE:?}, {gaps}"))),
    }
}

fn since(start: SystemTime, end: SystemTime) -> Duration {
    end.duration_since(start).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_found_and_wrong_ones_named() {
        let names =
            |names: &[&str]| named(&names.iter().map(ToString::to_string).collect::<Vec<_>>());
        assert_eq!(names(&["all"]).unwrap().len(), ALL.len());
        assert_eq!(names(&["ticket"]).unwrap()[0].name, "ticket");
        assert!(names(&["heal-dns-*"]).unwrap().iter().all(|s| s.name.starts_with("heal-dns-")));
        assert!(names(&["tickets"]).err().unwrap().to_string().contains("`tickets`"));
    }
}
