//! `init`, `join`, `leave` and a plain start, in every state of a data directory.

use std::{collections::BTreeSet, fs, path::Path};

use anyhow::{Context, Result, bail, ensure};

use super::standing::{await_standing, invitation};
use crate::{report::Finding, world::World};

/// The operators of two networks, the machine under test, and the copy of its initial state.
const OFFICE: usize = 1;
const HOME: usize = 2;
const MACHINE: usize = 3;
const BACKUP: usize = 9;
const PUBLIC: [&str; 4] = ["--topic", "id-peer-discovery-v1", "--no-dht", "--no-relay"];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Empty,
    Public,
    SharedSecret,
    Member,
    Running,
    MemberOnVisit,
    Revoked,
    Left,
    OnlyOperator,
    OperatorOnVisit,
    OperatorElsewhere,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Command {
    Init,
    /// With a new invitation by this operator.
    Join(usize),
    /// With the invitation that the machine, or else another, has used.
    JoinAgain,
    Leave,
}

const COMMANDS: [Command; 5] =
    [Command::Init, Command::JoinAgain, Command::Join(OFFICE), Command::Join(HOME), Command::Leave];

/// Whether each command succeeds without any advice, and the standing after a plain start.
#[rustfmt::skip]
const TABLE: [(State, [bool; 5], Option<&str>); 11] = [
    (State::Member,            [false, true,  true, true,  true],  Some("member")),
    (State::Running,           [false, true,  true, false, false], Some("member")),
    (State::MemberOnVisit,     [true,  true,  true, true,  true],  Some("alone")),
    (State::Revoked,           [false, false, true, true,  true],  Some("revoked")),
    (State::Left,              [true,  false, true, true,  true],  None),
    (State::Empty,             [true,  false, true, true,  true],  Some("alone")),
    (State::Public,            [true,  false, true, true,  true],  Some("alone")),
    (State::SharedSecret,      [false, false, true, true,  true],  Some("alone")),
    (State::OnlyOperator,      [true,  false, false, false, false], Some("isolated")),
    (State::OperatorOnVisit,   [true,  false, true, true,  true],  Some("alone")),
    (State::OperatorElsewhere, [true,  false, true, true,  true],  Some("member")),
];

/// Exit code 0 means that the requested state holds. Otherwise the printed advice leads to it. No
/// key or roster is ever lost.
pub(super) fn every_command(world: &mut World) -> Result<Finding> {
    world.start(OFFICE, &["init", "office"])?;
    world.start(HOME, &["init", "home"])?;
    let mut used = String::new();
    for (state, successes, standing) in TABLE {
        enter(world, state, &mut used).with_context(|| format!("entering {state:?}"))?;
        world.copy_data_dir(MACHINE, BACKUP)?;
        check_start(world, standing).with_context(|| format!("a start in {state:?}"))?;
        for (command, succeeds) in COMMANDS.into_iter().zip(successes) {
            // An older `seq` would make peers ignore the node.
            let _ =
                fs::copy(world.data_dir(MACHINE).join("seq"), world.data_dir(BACKUP).join("seq"));
            world.copy_data_dir(BACKUP, MACHINE)?;
            check(world, state, command, succeeds, &used)
                .with_context(|| format!("{command:?} in {state:?}"))?;
        }
    }
    Ok(Finding::count(0))
}

fn enter(world: &mut World, state: State, used: &mut String) -> Result<()> {
    use State::*;
    let _ = fs::remove_dir_all(world.data_dir(MACHINE));
    fs::create_dir_all(world.data_dir(MACHINE))?;
    match state {
        Member | Running | MemberOnVisit | Revoked | Left => {
            *used = invitation(world, OFFICE, &["--name", &format!("{state:?}")])?;
            succeed(world, &["join", used, "--no-start"])?;
        }
        OnlyOperator | OperatorOnVisit | OperatorElsewhere => {
            succeed(world, &["init", "own", "--no-start"])?;
            world.add_members(MACHINE, 1)?;
        }
        Empty | Public | SharedSecret => {}
    }
    match state {
        Public | MemberOnVisit | OperatorOnVisit => world.start(MACHINE, &PUBLIC)?,
        SharedSecret => {
            world.start(MACHINE, &["--topic", "shared", "--topic-secret", "a secret"])?
        }
        Revoked => drop(world.expect(OFFICE, &["revoke", "Revoked"], 0)?),
        Left => succeed(world, &["leave"])?,
        OperatorElsewhere => {
            succeed(world, &["join", &invitation(world, HOME, &[])?, "--no-start", "--yes"])?
        }
        _ => {}
    }
    stop(world)
}

fn check_start(world: &mut World, standing: Option<&str>) -> Result<()> {
    let Some(standing) = standing else {
        let (code, error) = world.run_node(MACHINE, &[])?;
        ensure!(code == Some(2) && error.contains("public network"), "{code:?}: {error}");
        return Ok(());
    };
    world.start(MACHINE, &["--no-dht", "--no-relay", "--no-mdns"])?;
    await_standing(world, MACHINE, standing)?;
    stop(world)
}

fn check(
    world: &mut World,
    state: State,
    command: Command,
    succeeds: bool,
    used: &str,
) -> Result<()> {
    let dir = world.data_dir(MACHINE);
    let (before, rosters) = (valuables(&dir)?, roster_ids(&dir)?);
    if state == State::Running {
        world.start(MACHINE, &[])?;
        await_standing(world, MACHINE, "member")?;
    }
    let (mut args, topic) = match command {
        Command::Init => (vec!["init".to_owned(), "own".to_owned()], Some("own")),
        Command::JoinAgain => (vec!["join".to_owned(), used.to_owned()], Some("office")),
        Command::Join(by) => (
            vec!["join".to_owned(), invitation(world, by, &[])?],
            Some(if by == HOME { "home" } else { "office" }),
        ),
        Command::Leave => (vec!["leave".to_owned()], None),
    };
    args.extend(topic.map(|_| "--no-start".to_owned()));
    let was_advised = follow_advice(world, &mut args)?;
    ensure!(was_advised != succeeds, "needed advice: {was_advised}");
    ensure!(!follow_advice(world, &mut args)?, "a repetition fails");
    ensure!(before.is_subset(&valuables(&dir)?), "a key is lost");
    let after = roster_ids(&dir)?;
    ensure!(rosters.is_subset(&after), "a roster is lost");
    let has_founded =
        matches!(state, State::OnlyOperator | State::OperatorOnVisit | State::OperatorElsewhere);
    ensure!(
        !(has_founded && command == Command::Init) || rosters == after,
        "a second roster is founded"
    );
    stop(world)?;
    let Some(topic) = topic else {
        return check_start(
            world,
            matches!(
                state,
                State::Empty | State::Public | State::MemberOnVisit | State::OperatorOnVisit
            )
            .then_some("alone"),
        );
    };
    world.start(MACHINE, &["--no-mdns"])?;
    if command == Command::Init {
        invitation(world, MACHINE, &[])?;
    } else {
        await_standing(world, MACHINE, "member")?;
    }
    ensure!(world.document(MACHINE, &["members"])?["topic"] == topic, "it is not in {topic}");
    stop(world)
}

/// Runs `id-node`, and does what each error advises until it succeeds. Returns whether any did.
fn follow_advice(world: &mut World, args: &mut Vec<String>) -> Result<bool> {
    for attempt in 0..3 {
        let (code, error) =
            world.run_node(MACHINE, &Vec::from_iter(args.iter().map(String::as_str)))?;
        match error.split('`').find_map(|it| it.strip_prefix("id-node ")) {
            _ if code == Some(0) => return Ok(attempt > 0),
            _ if error.contains("stop it") => stop(world)?,
            _ if error.contains("this command with --yes") => args.push("--yes".to_owned()),
            _ if error.contains("a new invitation") || error.contains("for a new one") => {
                args[1] = invitation(world, OFFICE, &[])?;
            }
            Some(advice) => succeed(world, &Vec::from_iter(advice.split(' ')))?,
            None => bail!("no advice: {error}"),
        }
    }
    bail!("the advice does not help")
}

fn succeed(world: &World, args: &[&str]) -> Result<()> {
    let (code, error) = world.run_node(MACHINE, args)?;
    ensure!(code == Some(0), "{} fails: {error}", args[0]);
    Ok(())
}

fn stop(world: &mut World) -> Result<()> {
    if world.running().contains(&MACHINE) { world.stop(&[MACHINE]) } else { Ok(()) }
}

/// Returns the contents of the files called `name`, in `dir` and the directories in it.
fn copies(dir: &Path, name: &str) -> Result<BTreeSet<Vec<u8>>> {
    let dirs = fs::read_dir(dir)?.flatten().map(|it| it.path()).chain([dir.to_owned()]);
    Ok(dirs.flat_map(|it| fs::read(it.join(name))).collect())
}

fn valuables(dir: &Path) -> Result<BTreeSet<Vec<u8>>> {
    Ok(&(&copies(dir, "identity")? | &copies(dir, "operator-key")?) | &copies(dir, "keyring")?)
}

/// Returns the ids of all rosters, which follow a checksum and a version.
fn roster_ids(dir: &Path) -> Result<BTreeSet<Vec<u8>>> {
    Ok(copies(dir, "roster")?.iter().map(|it| it[33..65].to_vec()).collect())
}
