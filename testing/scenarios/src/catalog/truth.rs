//! One table of situations against every surface that reports them.
//!
//! Host 2 observes, host 3 is the database that the surfaces are asked about, host 1 is the operator,
//! and host 4 runs a program on the library, which shares the observer's fate.

pub(super) mod churn;
mod surfaces;

use std::process::Command;

use anyhow::{Result, ensure};
use id_harness::{Program, Signal, project::capture, signal};

use self::surfaces::{Readings, Surfaces, script};
use super::{
    NONE, Scenario, Tier, leak,
    roster::{await_agreement, until},
    s,
    standing::{await_standing, invitation},
};
use crate::{
    network::{NODE_PORT, Nat, addr, addr6},
    report::Finding,
    world::World,
};

const OBSERVER: usize = 2;
const DATABASE: usize = 3;
const LIBRARY: usize = 4;

struct Situation {
    name: &'static str,
    shows: &'static str,
    /// Starts the network, and returns further programs that must keep running.
    prepare: fn(&mut World) -> Result<Vec<Program>>,
    happen: fn(&mut World) -> Result<()>,
    expected: Readings,
}

const HEALTHY: Readings = Readings {
    table: "10.77.0.3 up now ●db:unchecked",
    json: "10.77.0.3 here, complete, 1 selected",
    tsv: "listed",
    exit_code: "0",
    service_filter: "selected",
    hosts_script: "listed, exit 0",
    addresses: "10.77.0.3 exit 0",
    wrong_user: "5 5 another user",
    members: "up exit 0",
    diff: "",
    watch: "",
    handler: "",
    health: "",
    services: "up, exit 0",
    dns: "NOERROR aa 1",
    peers_json: "10.77.0.3 here, complete",
    targets: "here",
    events: "",
    alerts: "",
    page: "All is well",
    doctor: "no fault",
    explain: "here",
    library: "member",
};

/// A node that is cut off or revoked knows nothing of the database, and says so.
const CUT_OFF: Readings = Readings {
    table: "10.77.0.3 out of reach Ns ○db",
    json: "out_of_reach, incomplete isolated, cut off, 0 selected",
    tsv: "",
    exit_code: "3",
    service_filter: "",
    hosts_script: "exit 3",
    addresses: "exit 3",
    wrong_user: HEALTHY.wrong_user,
    members: "out of reach exit 3",
    diff: "-",
    watch: "- out of reach",
    handler: "n03 is out of reach",
    health: "unreachable unreachable",
    services: "unreachable, exit 3",
    dns: "SERVFAIL 0",
    peers_json: "out_of_reach, incomplete isolated, cut off",
    targets: "out_of_reach",
    events: "lost out_of_reach",
    alerts: "IdNodeDown IdNodeIsolated IdNodeLosesPeers",
    page: "This node is isolated; service out of reach; ○ db 0/1 up",
    doctor: "gossip",
    explain: "out_of_reach",
    library: "lost out_of_reach, isolated",
};

const CRASHED: Readings = Readings {
    table: "10.77.0.3 lost Ns ○db",
    json: "lost, complete, 0 selected",
    tsv: "",
    exit_code: "0",
    service_filter: "",
    hosts_script: "exit 0",
    addresses: "exit 0",
    wrong_user: HEALTHY.wrong_user,
    members: "lost exit 0",
    diff: "-",
    watch: "- lost",
    handler: "n03 is lost",
    health: "unreachable unreachable",
    services: "unreachable, exit 0",
    dns: "NOERROR aa 0",
    peers_json: "lost, complete",
    targets: "lost",
    events: "lost lost",
    alerts: "IdMemberMissing IdNodeDown IdServiceDown",
    page: "n03 (lost); service down; ○ db 0/1 up",
    doctor: "no fault",
    explain: "lost",
    library: "lost lost, member",
};

/// The database is gone for a good reason, and nothing misses it.
const EXCUSED: Readings = Readings {
    table: "",
    json: "complete, 0 selected",
    members: "exit 0",
    services: "exit 0",
    dns: "NXDOMAIN aa 0",
    peers_json: "complete",
    targets: "",
    alerts: "",
    page: "All is well",
    ..CRASHED
};

/// The database has left, and its service stays down until the host is forgotten.
const LEFT: Readings = Readings {
    table: "10.77.0.3 left Ns",
    json: "left, complete, 0 selected",
    members: "left exit 0",
    watch: "- left",
    handler: "",
    services: "unreachable, exit 0",
    alerts: "IdMemberMissing IdServiceDown",
    page: "n03 (left); service down; ○ db 0/1 up",
    dns: "NOERROR aa 0",
    peers_json: "left, complete",
    events: "left left",
    explain: "left",
    library: "left left, member",
    ..EXCUSED
};

/// The nodes have punched a hole, through which no other program gets.
const BEHIND_NAT: Readings = Readings {
    table: "192.168.3.2 up now ●db:unchecked",
    json: "192.168.3.2 here, complete, 1 selected",
    peers_json: "192.168.3.2 here, complete",
    hosts_script: "exit 0",
    addresses: "id-cli forward exit 0",
    dns: "NOERROR aa 0",
    targets: "",
    library: "not running",
    ..HEALTHY
};

const SITUATIONS: &[Situation] = &[
    Situation {
        name: "truth-two-cards",
        shows: "the database advertises the second of two networks, and the observer restarts",
        prepare: two_cards,
        happen: |_| Ok(()),
        expected: Readings {
            table: "10.78.0.3 up now ●db:unchecked",
            json: "10.78.0.3 here, complete, 1 selected",
            addresses: "10.78.0.3 exit 0",
            peers_json: "10.78.0.3 here, complete",
            ..HEALTHY
        },
    },
    Situation {
        name: "truth-firewall",
        shows: "the database's firewall starts to drop all but its connections to nodes",
        prepare: |world| office(world, &[], &[]),
        happen: |world| {
            let rule = |ip| format!("{ip} udp sport != {NODE_PORT} drop\n");
            let ips = [format!("ip daddr {}", addr(3)), format!("ip6 daddr {}", addr6(3))];
            world.network().filter(&ips.map(rule).concat())?;
            // With `--no-relay`, the command dials by itself instead of through its node.
            let ping = ["ping", "n03", "--no-relay", "--count", "1", "--timeout", "5"];
            world.expect(OBSERVER, &ping, 5).map(drop)
        },
        // DNS clients would connect directly, which the node cannot do either.
        expected: Readings { dns: "NOERROR aa 0", ..HEALTHY },
    },
    Situation {
        name: "truth-nat",
        shows: "the database and the observer are behind two NATs",
        prepare: homes,
        happen: |_| Ok(()),
        expected: BEHIND_NAT,
    },
    Situation {
        name: "truth-hub-down",
        shows: "their hub crashes, and only the nodes' own connection remains",
        prepare: homes,
        happen: |world| {
            world.kill(&[1]);
            Ok(())
        },
        expected: Readings {
            alerts: "IdMemberMissing IdNodeDown",
            page: "",
            doctor: "peers",
            ..BEHIND_NAT
        },
    },
    Situation {
        name: "truth-backend-fails",
        shows: "the database's backend fails its check",
        prepare: |world| office(world, &[], &[]),
        happen: |world| {
            ensure!(
                world.run_node(DATABASE, &["config", "set", "service", "db=5432"])?.0 == Some(0)
            );
            let page = "curl -s 127.0.0.1:9479/peers | grep -c 'db 0/1 up[^(]*(here: <bdi>Connection refused' || :";
            until("its own host says why", || {
                let [services, _] = world.expect(DATABASE, &["services"], 0)?;
                Ok(services.contains("Connection refused")
                    && read(world.shell(DATABASE, page))? == "1")
            })
        },
        expected: Readings {
            table: "10.77.0.3 up now ✕db:failing",
            service_filter: "",
            health: "failing failing",
            services: "failing, exit 0",
            dns: "NOERROR aa 0",
            alerts: "IdServiceDown",
            page: "service down; ✕ db 0/1 up",
            ..HEALTHY
        },
    },
    Situation {
        name: "truth-shutdown",
        shows: "the only host of the service shuts down",
        prepare: |world| office(world, &[], &[]),
        happen: |world| {
            world.stop(&[DATABASE])?;
            until("`connect` says that the host has left", || {
                Ok(script(world, "id-cli connect n03 db 2>&1 </dev/null | grep -c 'n03 left'")?
                    == "1")
            })
        },
        expected: LEFT,
    },
    Situation {
        name: "truth-node-stopped",
        shows: "the database crashes while the observer's node is stopped",
        prepare: |world| office(world, &[], &[]),
        happen: |world| {
            world.stop(&[OBSERVER])?;
            until("both watchers and the handler say that they are blind", || {
                let said =
                    "cat watch.log handler syslog | grep -cE 'no events until|node has stopped'";
                Ok(script(world, said)? == "3")
            })?;
            ensure!(script(world, "sh addresses.sh 2>/dev/null; echo $?")? == "5");
            crash(world)?;
            until("the crash is past, and causes no more events", || {
                Ok(world.document(1, &["explain", "n03"])?["state"] == "lost")
            })?;
            world.start(OBSERVER, &[])
        },
        // curl does not reconnect.
        expected: Readings { events: "", ..CRASHED },
    },
    Situation {
        name: "truth-crash",
        shows: "the database crashes",
        prepare: |world| office(world, &[], &[]),
        happen: crash,
        expected: CRASHED,
    },
    Situation {
        name: "truth-crash-of-two",
        shows: "the only other machine crashes",
        prepare: |world| pair(world, &[]),
        happen: crash,
        // It cannot tell that from its own isolation.
        expected: Readings { library: "not running", ..CUT_OFF },
    },
    Situation {
        name: "truth-cut-off",
        shows: "the observer is cut off",
        prepare: |world| office(world, &[], &[]),
        happen: cut_off,
        expected: CUT_OFF,
    },
    Situation {
        name: "truth-self-revoked",
        shows: "the observer is revoked",
        prepare: |world| office(world, &[], &[]),
        happen: |world| world.expect(1, &["revoke", "n02", "n04"], 0).map(drop),
        expected: Readings {
            json: "out_of_reach, incomplete revoked, cut off, 0 selected",
            peers_json: "out_of_reach, incomplete revoked, cut off",
            alerts: "IdNodeIsolated IdNodeLosesPeers IdNodeNotMember",
            page: "This node is revoked; service out of reach; ○ db 0/1 up",
            doctor: "standing",
            library: "lost out_of_reach, revoked",
            ..CUT_OFF
        },
    },
    Situation {
        name: "truth-self-expired",
        shows: "the observer is suspended for longer than its lease and its invitation last",
        prepare: |world| {
            office(world, &[OBSERVER, LIBRARY], &["--lease", "10s", "--expires", "20s"])
        },
        happen: |world| {
            signal(Signal::SIGSTOP, &[world.pid(OBSERVER)?])?;
            world.freeze("library", true)?;
            until("the leases and invitations end", || {
                let members = world.document(1, &["members"])?;
                Ok(members["members"][2].is_null() && members["invitations"][0].is_null())
            })?;
            world.freeze("library", false)?;
            signal(Signal::SIGCONT, &[world.pid(OBSERVER)?])
        },
        expected: Readings {
            json: "10.77.0.3 here, incomplete expired, 1 selected",
            exit_code: "3",
            hosts_script: "exit 3",
            addresses: "exit 3",
            members: "up exit 3",
            services: "up, exit 3",
            peers_json: "10.77.0.3 here, incomplete expired",
            alerts: "IdNodeNotMember",
            page: "This node is expired",
            doctor: "standing",
            library: "expired",
            ..HEALTHY
        },
    },
    Situation {
        name: "truth-revoked",
        shows: "the database is revoked",
        prepare: |world| office(world, &[], &[]),
        happen: |world| world.expect(1, &["revoke", "n03"], 0).map(drop),
        expected: Readings {
            members: "revoked exit 0",
            watch: "- revoked",
            health: "removed removed",
            handler: "",
            events: "lost revoked",
            explain: "revoked",
            library: "lost revoked, member",
            ..EXCUSED
        },
    },
    Situation {
        name: "truth-lease-ends",
        shows: "the database is ephemeral, is lost, and then its lease ends",
        // As little as half of the lease remains at the crash. That must outlast the detection, of
        // about 5 s.
        prepare: |world| office(world, &[DATABASE], &["--lease", "30s"]),
        happen: crash,
        expected: Readings { explain: "unknown", ..EXCUSED },
    },
    Situation {
        name: "truth-missed-goodbye",
        shows: "the database leaves while the observer is cut off",
        prepare: |world| office(world, &[], &[]),
        happen: |world| {
            cut_off(world)?;
            until("watch has shown it", || {
                Ok(script(world, "grep -c 'n03.*out of reach' watch")? != "0")
            })?;
            world.stop(&[DATABASE])?;
            world.heal(&[OBSERVER, LIBRARY])
        },
        expected: Readings { watch: "- out of reach", handler: "n03 is out of reach", ..LEFT },
    },
    Situation {
        name: "truth-alone",
        shows: "the last worker leaves a hub that remembers no gone peers, beside a second daemon",
        prepare: |world| {
            pair(world, &["--remember-gone", "0"])?;
            let other =
                "exec id-node --ephemeral --topic other --topic-secret correct-horse-battery 2>&1";
            let other = world.start_shell(OBSERVER, other)?;
            other.value("ticket").map(|_| vec![other])
        },
        happen: |world| world.stop(&[DATABASE]),
        expected: Readings {
            table: "",
            json: "complete, 0 selected",
            members: "gone exit 0",
            services: "exit 0",
            alerts: "IdMemberMissing",
            page: "n03 (left)",
            dns: "NXDOMAIN aa 0",
            peers_json: "complete",
            explain: "unknown",
            library: "not running",
            ..LEFT
        },
    },
];

pub(super) fn scenarios() -> impl Iterator<Item = Scenario> {
    // The CI tier has one situation of each kind: a path, a service, a peer and the observer.
    const IN_CI: [&str; 4] = ["truth-nat", "truth-backend-fails", "truth-crash", "truth-cut-off"];
    SITUATIONS.iter().map(|it| {
        let tier = if IN_CI.contains(&it.name) { Tier::Ci } else { Tier::Release };
        s(tier, it.name, 4, NONE, leak(|world| play(world, it)), it.shows)
    })
}

fn play(world: &mut World, situation: &Situation) -> Result<Finding> {
    (1..=LIBRARY).try_for_each(|host| world.fix_port(host))?;
    let _programs = (situation.prepare)(world)?;
    let surfaces = Surfaces::watch(world)?;
    (situation.happen)(world)?;
    let differences = surfaces.await_readings(world, &situation.expected)?;
    Ok(Finding::count(differences.len()).noting(differences.join("\n")))
}

fn flags(host: usize) -> Vec<&'static str> {
    let own: &[_] = match host {
        OBSERVER => &["--dns", "127.0.0.1:8600"],
        DATABASE => &["--tag", "role=db", "--service", "db=5432,check=none"],
        _ => &[],
    };
    [own, &["--no-relay", "--http", "0.0.0.0:9479"]].concat()
}

/// Starts all four hosts. The `ephemeral` ones get a reusable invitation with these `terms`.
fn office(world: &mut World, ephemeral: &[usize], terms: &[&str]) -> Result<Vec<Program>> {
    let reusable = [&["--reusable"], terms].concat();
    world.start(1, &[&["init", "office"], &flags(1)[..]].concat())?;
    for host in [DATABASE, OBSERVER, LIBRARY] {
        let name = format!("n{host:02}");
        let lease = if ephemeral.contains(&host) { &reusable[..] } else { &[] };
        let invitation = invitation(world, 1, &[&["--name", &name], lease].concat())?;
        match host {
            LIBRARY => {
                let bind = format!("{}:{NODE_PORT}", addr(host));
                let args =
                    ["member", "--bind", &bind, "--name", &name, "--invitation", &invitation];
                world.help(host, "library", &args)?;
            }
            _ => world.start(host, &[&["join", &invitation], &flags(host)[..]].concat())?,
        }
    }
    await_agreement(world, &[1, OBSERVER, DATABASE])?;
    until("the program knows all", || Ok(world.member_events("library")?.len() >= 3))?;
    Ok(Vec::new())
}

/// Starts only the observer, as the operator, and the database.
fn pair(world: &mut World, more: &[&str]) -> Result<Vec<Program>> {
    world.start(OBSERVER, &[&["init", "office"], &flags(OBSERVER)[..], more].concat())?;
    let invitation = invitation(world, OBSERVER, &["--name", "n03"])?;
    world.start(DATABASE, &[&["join", &invitation], &flags(DATABASE)[..]].concat())?;
    await_agreement(world, &[OBSERVER, DATABASE]).map(|()| Vec::new())
}

/// Starts a hub, and the observer and the database behind a NAT each, with a direct path.
fn homes(world: &mut World) -> Result<Vec<Program>> {
    let with_hub = |host| flags(host).into_iter().filter(|it| *it != "--no-relay").collect();
    world.mute_mdns()?;
    world.start(1, &[vec!["init", "office"], with_hub(1)].concat())?;
    for host in [DATABASE, OBSERVER] {
        world.move_home(host, Nat::Usual)?;
        let invitation = invitation(world, 1, &["--name", &format!("n{host:02}")])?;
        world.start(host, &[vec!["join", &invitation], with_hub(host)].concat())?;
    }
    await_agreement(world, &[1, OBSERVER, DATABASE])?;
    until("a hole is punched", || {
        Ok(script(world, r#"web /peers.json | jq -r ".peers[] | $N03 | .path""#)? == "direct")
    })?;
    Ok(Vec::new())
}

fn two_cards(world: &mut World) -> Result<Vec<Program>> {
    world.network().add_second_cards(&[OBSERVER, DATABASE])?;
    office(world, &[], &[])?;
    world.stop(&[DATABASE])?;
    world.start(DATABASE, &["--advertise", "10.78.0.3"])?;
    for _ in 0..4 {
        world.stop(&[OBSERVER])?;
        world.start(OBSERVER, &[])?;
        await_agreement(world, &[1, OBSERVER, DATABASE])?;
        let ip = read(
            world.shell(OBSERVER, "id-cli peers --depth 0 --tag role=db --json | jq .peers[].ip"),
        )?;
        ensure!(ip == r#""10.78.0.3""#, "after a restart, the address is {ip}");
    }
    Ok(Vec::new())
}

fn crash(world: &mut World) -> Result<()> {
    world.kill(&[DATABASE]);
    Ok(())
}

fn cut_off(world: &mut World) -> Result<()> {
    world.switch_off(&[OBSERVER, LIBRARY])?;
    await_standing(world, OBSERVER, "isolated")?;
    until("the database is out of reach", || {
        let is_told = world.member_events("library")?.iter().any(|it| it.state == "out_of_reach");
        Ok(is_told && world.document(OBSERVER, &["explain", "n03"])?["state"] == "out_of_reach")
    })?;
    let listed: serde_json::Value = serde_json::from_str(&world.get(OBSERVER, "/peers.json")?)?;
    let mut peers = listed["peers"].as_array().into_iter().flatten();
    ensure!(!peers.any(|it| it["name"] == "n03" && it["state"] == "here"), "{listed}");
    Ok(())
}

/// Returns a command's output on one line.
fn read(mut command: Command) -> Result<String> {
    Ok(capture(&mut command)?.split_whitespace().collect::<Vec<_>>().join(" "))
}
