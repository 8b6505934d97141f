//! Bounds the time for which one missing machine keeps the readers of the others waiting.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::{DNS, FAULTY_HOST, HTTP, OPERATOR, Reader, SURFACES, n_missing};
use crate::{
    catalog::{
        age::entry,
        roster::{await_agreement, until},
        standing::invitation,
    },
    network::Nat,
    report::Finding,
    world::World,
};

const DATABASE: usize = 3;
const PHONE: usize = 4;
/// The machines that lose power, one in each round.
const VICTIMS: [usize; 2] = [5, 6];

/// The surfaces whose answer no missing machine can change.
const UNAFFECTED: [&str; 3] = ["DNS", "/targets", "services"];
/// How long these may be refused once the node lists the database. Origin: a join stays pending for
/// 1.5 s, and the rest allows for a busy machine.
const MAX_UNAFFECTED_WAIT: Duration = Duration::from_secs(6);
/// How long a whole list may take. Origin: the manual's 10 s, with the same allowance.
const MAX_LIST_WAIT: Duration = Duration::from_secs(15);

pub(super) fn start_office(world: &mut World, n: usize, flags_of_last: &[&str]) -> Result<()> {
    world.start(OPERATOR, &[["init", "office"], HTTP].concat())?;
    for host in FAULTY_HOST..=n {
        let invitation = invitation(world, OPERATOR, &["--name", &format!("n{host:02}")])?;
        let role = match host {
            FAULTY_HOST => &DNS[..],
            DATABASE => &["--tag=role=db", "--service=db=5432,check=none"],
            _ if host == n => flags_of_last,
            _ => &[],
        };
        world.start(host, &[&["join", &invitation], &HTTP[..], role].concat())?;
    }
    await_agreement(world, &world.running())
}

pub(super) fn await_lost(world: &World, id: &str) -> Result<()> {
    await_lost_on(world, OPERATOR, id)
}

fn await_lost_on(world: &World, host: usize, id: &str) -> Result<()> {
    until("the crash is reported", || {
        let gone = world.document(host, &["peers", "--depth", "0"])?["gone"].clone();
        Ok(gone.as_array().is_some_and(|all| all.iter().any(|it| it["node_id"] == id)))
    })
}

/// A node is off while another machine dies and a third is revoked, and then cut off while a fourth
/// dies. Counts the surfaces that take too long after each return.
pub(crate) fn beside_the_dead(world: &mut World) -> Result<Finding> {
    start_office(world, VICTIMS[1], &[])?;
    let (names, mut late, mut note) = ([format!("n{DATABASE:02}")], 0, String::new());
    Reader::new(world, FAULTY_HOST, SURFACES[5], &names).await_complete()?;
    for (round, victim) in ["a restart", "an isolation"].into_iter().zip(VICTIMS) {
        let (is_restart, id) = (victim == VICTIMS[0], world.id(victim)?);
        if is_restart {
            world.stop(&[FAULTY_HOST])?
        } else {
            world.cut(&[FAULTY_HOST])?
        }
        world.kill(&[victim]);
        await_lost(world, &id)?;
        let lists_database = |world: &World| {
            let document: serde_json::Value = world.get(FAULTY_HOST, "/peers.json")?.parse()?;
            anyhow::Ok(n_missing(&document["peers"].to_string(), &names) == 0)
        };
        if is_restart {
            world.expect(OPERATOR, &["revoke", &format!("n{PHONE:02}")], 0)?;
            world.start(FAULTY_HOST, &[])?;
        } else {
            until("the node is isolated", || Ok(!lists_database(world)?))?;
            world.heal(&[FAULTY_HOST])?;
        }
        until("the node lists the database", || lists_database(world))?;
        for ((surface, _), wait) in SURFACES.into_iter().zip(waits(world, &names)?) {
            let is_unaffected = UNAFFECTED.contains(&surface);
            let bound = if is_unaffected { MAX_UNAFFECTED_WAIT } else { MAX_LIST_WAIT };
            late += usize::from(wait > bound);
            note += &format!("\nafter {round}, {surface}: {wait:.1?}");
        }
    }
    Ok(Finding::count(late).noting(note))
}

/// The hub is off while a server beside it dies, and a laptop behind strict NAT is slow to
/// return. The hub must report the server's services first, and still await the laptop then.
pub(crate) fn on_a_restarted_hub(world: &mut World) -> Result<Finding> {
    let laptop = VICTIMS[1];
    world.move_home(laptop, Nat::Strict)?;
    start_office(world, laptop - 1, &[])?;
    // So many tags do not fit into an announcement.
    for service in ["ssh=22", "web=8080", "metrics=9100", "backup=873"] {
        let set = ["config", "set", "service", &format!("{service},check=none")];
        ensure!(world.run_node(DATABASE, &set)?.0 == Some(0), "cannot add {service}");
    }
    let lists_services = |world: &World| {
        let listed = world.document(OPERATOR, &["services"])?.to_string();
        anyhow::Ok(["ssh", "web", "metrics", "backup"].iter().all(|it| listed.contains(it)))
    };
    until("the hub lists the services", || lists_services(world))?;
    // The laptop joins after the server's last announcement, which thus names a watcher in the
    // office. A server that names only the hub and the laptop is rightly awaited as long as that is.
    let invitation = invitation(world, OPERATOR, &["--name", &format!("n{laptop:02}")])?;
    world.start(laptop, &[&["join", &invitation], &HTTP[..]].concat())?;
    await_agreement(world, &world.running())?;

    let missing = [world.id(DATABASE)?, world.id(laptop)?];
    world.stop(&[OPERATOR])?;
    world.kill(&[DATABASE]);
    world.set_firewall(laptop, "drop")?;
    for host in [FAULTY_HOST, PHONE, VICTIMS[0]] {
        missing.iter().try_for_each(|id| await_lost_on(world, host, id))?;
    }
    world.start(OPERATOR, &[])?;
    ensure!(lists_services(world)?, "the dead server's services are missing");
    let document: serde_json::Value = world.get(OPERATOR, "/peers.json")?.parse()?;
    ensure!(document["crawl"]["complete"] == false, "the laptop is not awaited: {document}");
    world.set_firewall(laptop, "")?;
    let names = [format!("n{laptop:02}")];
    until("the hub lists the laptop", || {
        let document: serde_json::Value = world.get(OPERATOR, "/peers.json")?.parse()?;
        Ok(n_missing(&document["peers"].to_string(), &names) == 0)
    })?;
    Ok(Finding::count(0))
}

/// Returns the time until each surface lists `names`. All are read at once, so that each is queried
/// from the start, and no time includes the wait for another surface.
fn waits(world: &World, names: &[String]) -> Result<Vec<Duration>> {
    let readers = SURFACES.map(|it| Reader::new(world, FAULTY_HOST, it, names));
    let start = Instant::now();
    thread::scope(|scope| {
        let threads = readers
            .map(|mut it| scope.spawn(move || it.await_complete().map(|()| start.elapsed())));
        threads.into_iter().map(|it| it.join().expect("readers do not panic")).collect()
    })
}

/// A laptop with a long failure timeout sleeps during a revocation. Measures how long a client with
/// a new ticket takes to get a list.
pub(crate) fn beside_a_laggard(world: &mut World) -> Result<Finding> {
    let laptop = PHONE + 1;
    start_office(world, laptop, &["--failure-timeout", "10m"])?;
    world.cut(&[laptop])?;
    let start = Instant::now();
    world.expect(OPERATOR, &["revoke", &format!("n{PHONE:02}"), "--timeout", "1"], 3)?;
    let names = [DATABASE, laptop].map(|host| format!("n{host:02}"));
    for surface in [SURFACES[7], SURFACES[8]] {
        Reader::new(world, OPERATOR, surface, &names).await_complete()?;
    }
    let took = start.elapsed();
    let output = world.shell(OPERATOR, &SURFACES[8].1.replace("tsv", "json")).output()?;
    let document: serde_json::Value = serde_json::from_slice(&output.stdout)?;
    let lists_laptop = document["peers"].to_string().contains(&world.id(laptop)?);
    ensure!(lists_laptop, "the document hides the laptop: {document}");
    ensure!(!entry(world, OPERATOR, laptop)?.is_null(), "the laptop is no member");
    let [table, _] = world.expect(OPERATOR, &["peers"], 0)?;
    ensure!(table.contains(&format!("n{laptop:02}")), "{table}");
    Ok(Finding::took(took))
}
