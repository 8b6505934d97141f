//! Runs nodes of earlier releases and of today's code in one local network, and queries them with
//! each version's `id-cli`.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{Process, Program, Signal, forget_settings};
use id_testbed::{
    project::{Binaries, capture},
    swarm::{Node, Swarm},
    tables,
};
use tempfile::TempDir;

use super::release::Release;

/// The time limit for nodes to list each other, or to receive a leave. A peer whose leave is lost
/// can stay listed for two minutes.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// A network whose nodes are of several releases.
pub(super) struct Mixed<'a> {
    pub(super) swarm: Swarm,
    /// The versions in the network. Today's version is the last.
    pub(super) sides: Vec<Side<'a>>,
    /// The script that the swarm starts. It is rewritten to run each side's `id-node`.
    program: PathBuf,
    _dir: TempDir,
}

/// The programs of one release.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) name: &'static str,
    pub(super) binaries: &'a Binaries,
    /// Additional flags of its nodes.
    pub(super) flags: &'a str,
    /// Whether its nodes support secret rotation.
    pub(super) has_keyring: bool,
}

impl<'a> Side<'a> {
    /// Returns all versions, oldest first: the first node is the bootstrap peer of the others.
    pub(super) fn all(releases: &'a [Release], todays: &'a Binaries) -> Vec<Self> {
        let released = releases.iter().rev().map(|release| Self {
            name: release.name,
            binaries: &release.binaries,
            flags: "",
            has_keyring: release.has_keyring(),
        });
        // The second tag's key is too long for an announcement. Earlier releases must still accept
        // the announcements of a node with such a tag.
        let flags = "--tag release=today --tag topology.kubernetes.io/region=eu";
        released
            .chain([Self { name: "today", binaries: todays, flags, has_keyring: true }])
            .collect()
    }

    pub(super) fn node_name(&self, number: u16) -> String {
        format!("{}-{number:02}", self.name)
    }
}

/// Runs three nodes of each version in one network, and queries them. Then checks joins by address
/// and downgrades.
pub(super) fn check(releases: &[Release], todays: &Binaries) -> Result<()> {
    let mut mixed = Mixed::new(Side::all(releases, todays))?;
    mixed.run_phases(3 * mixed.sides.len() as u16)?;
    mixed.swarm.stop()?;
    join_by_address(releases, todays)?;
    releases
        .iter()
        .filter(|it| it.has_services())
        .try_for_each(|it| export_settings(it, todays))?;
    let newest = releases.first().context("no release")?;
    // The first release does not read its network from the data directory, so it would start in the
    // public network.
    if newest.remembers_network() { downgrade(newest, todays) } else { Ok(()) }
}

/// Starts a release on a hub's data directory, which has saved settings.
fn downgrade(release: &Release, todays: &Binaries) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let run = |binaries: &Binaries, words: &[&str]| {
        let mut command = Command::new(&binaries.node);
        forget_settings(
            command.args(words).args(["--bind", "127.0.0.1:0", "--data-dir"]).arg(dir.path()),
        );
        let mut node =
            Program::of(Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::piped()))?);
        let identity = (node.value("node id")?, node.value("network")?);
        node.stop(Signal::SIGTERM).map(|()| identity)
    };
    let before = run(todays, &["init", "office", "--tag", "role=db"])?;
    let saved = fs::read(dir.path().join("saved.toml"))?;
    ensure!(run(&release.binaries, &[])? == before, "{} starts as another node", release.name);
    ensure!(run(todays, &[])? == before && fs::read(dir.path().join("saved.toml"))? == saved);
    println!("  {} starts on a directory with saved settings, and keeps them", release.name);
    Ok(())
}

/// Follows the manual's recipe for a downgrade, and checks that the release has the access rules.
fn export_settings(release: &Release, todays: &Binaries) -> Result<()> {
    const MANUAL: &str = include_str!("../../../docs/guides/upgrades.md");
    const RULES: [&str; 2] =
        ["ssh=22,allow=attic", "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c"];
    let home = tempfile::tempdir()?;
    let run = |binaries: &Binaries, line: &str| {
        let mut shell = Command::new("sh");
        forget_settings(shell.args(["-ec", &format!("id_node() {{ \"$0\" \"$@\"; }}; {line}")]));
        shell
            .arg(&binaries.node)
            .current_dir(&home)
            .env("ID_NODE_DATA_DIR", home.path().join("data"));
        capture(&mut shell)
    };
    let step = |start: &str| {
        let line = MANUAL
            .lines()
            .find_map(|it| it.strip_prefix("id-node ").filter(|it| it.starts_with(start)));
        let line = line.context("the recipe has changed")?;
        anyhow::Ok(format!("id_node {}", line.split("  #").next().unwrap_or(line)))
    };
    let [service, denied] = RULES;
    run(
        todays,
        &format!(
            "id_node init office --no-start --listen-port 4433 --service {service} --deny {denied}"
        ),
    )?;
    run(todays, &step("config show")?)?;
    // A release that supports saved settings would read them despite `--config`, which would hide
    // an incomplete export.
    fs::remove_file(home.path().join("data/saved.toml"))?;
    let shown = run(&release.binaries, &format!("{} config show", step("--config")?))?;
    ensure!(
        RULES.iter().all(|it| shown.contains(it)),
        "{} has lost a rule:\n{shown}",
        release.name
    );
    println!("  {} reads the settings that the manual's recipe exports", release.name);
    Ok(())
}

/// Lets today's node join a private node of each release, knowing only its address. The released
/// node must then prove that it has the secret.
fn join_by_address(releases: &[Release], todays: &Binaries) -> Result<()> {
    let sides = Side::all(releases, todays);
    let (today, released) = sides.split_last().context("no version")?;
    for seed in released {
        let mut mixed = Mixed::new(sides.clone())?;
        mixed.swarm.add_flags(&["--topic", "office", "--topic-secret", "correct horse battery"]);
        mixed.start(*seed, 0)?;
        mixed.swarm.bootstrap_by_address();
        mixed.start(*today, 1)?;
        let joined = tables::await_logs(&mut mixed.swarm, Instant::now() + LIMIT)?;
        joined.with_context(|| format!("{} was not joined by its address", seed.name))?;
        mixed.swarm.stop()?;
    }
    println!("  each release proves the secret to a node that knows only its address");
    Ok(())
}

impl<'a> Mixed<'a> {
    pub(super) fn new(sides: Vec<Side<'a>>) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let program = dir.path().join("id-node");
        Ok(Self { swarm: Swarm::new(&program)?, sides, program, _dir: dir })
    }

    fn run_phases(&mut self, n_nodes: u16) -> Result<()> {
        let n_sides = self.sides.len();
        for number in 0..n_nodes {
            self.start(self.sides[usize::from(number) % n_sides], number)?;
        }
        self.await_agreement(&format!(
            "{n_nodes} nodes, of {n_sides} versions in turns, know each other"
        ))?;
        self.query_across_versions()?;

        // One node of each release leaves, so that a node of today's becomes the bootstrap peer.
        // They leave one at a time: a leave message is lost if the node that forwards it leaves
        // too, and the first release then lists the peer until its entry is stale.
        for _ in 1..n_sides {
            let gone = self.swarm.stop_one(0)?;
            self.await_agreement(&format!("the leave of {} reaches all nodes", gone.name))?;
        }
        self.start(self.sides[0], n_nodes)?;
        self.await_agreement("one of the first release joins through one of today's")
    }

    pub(super) fn start(&mut self, side: Side<'_>, number: u16) -> Result<()> {
        let (node, flags) = (side.binaries.node.display(), side.flags);
        // Create a new file, because the previous node's shell may still be reading the old one.
        let _ = fs::remove_file(&self.program);
        fs::write(&self.program, format!("#!/bin/sh\nexec '{node}' {flags} \"$@\"\n"))?;
        fs::set_permissions(&self.program, fs::Permissions::from_mode(0o755))?;
        self.swarm.start(&side.node_name(number)).map(drop)
    }

    /// Waits until each node's table holds exactly the other nodes, according to the `id-cli` of
    /// every version.
    fn await_agreement(&self, what: &str) -> Result<()> {
        let started = Instant::now();
        for side in &self.sides {
            tables::prove(&self.swarm, &side.binaries.cli, started + LIMIT)
                .with_context(|| format!("{what}? Not as the id-cli of {} reads it", side.name))?;
        }
        println!("  {what} ({:.1} s)", started.elapsed().as_secs_f64());
        Ok(())
    }

    /// Queries a node of each release with today's `id-cli`, and a node of today's with each
    /// release's `id-cli`.
    fn query_across_versions(&self) -> Result<()> {
        let nodes = self.swarm.nodes();
        let n_releases = self.sides.len() - 1;
        let todays = self.sides[n_releases];
        for (i, release) in self.sides[..n_releases].iter().enumerate() {
            for (asked, by, other) in
                [(&nodes[i], todays, *release), (&nodes[n_releases], *release, todays)]
            {
                let data_dir = self.swarm.dir().join(&asked.name);
                check_queries(&data_dir, asked, &nodes[n_releases + 1], by, other).with_context(
                    || format!("{} asked by the id-cli of {}", asked.name, by.name),
                )?;
            }
        }
        println!("  each id-cli asks nodes of other versions, and puts a blob there");
        // The first release does not support tags, but its nodes still forward the tags that are
        // inline in an announcement.
        self.find_by_tag(&nodes[0], todays, "release=today")?;
        println!("  nodes of the first release hand on the short tags of today's");
        self.find_by_tag(&nodes[n_releases], todays, "topology.kubernetes.io/region=eu")?;
        println!("  today's nodes fetch each other's large tags among earlier releases");
        Ok(())
    }

    /// Checks that exactly today's nodes have `tag` in the table of `asked`.
    fn find_by_tag(&self, asked: &Node, by: Side<'_>, tag: &str) -> Result<()> {
        let mut peers = Command::new(&by.binaries.cli);
        forget_settings(&mut peers);
        let data_dir = self.swarm.dir().join(&asked.name);
        peers.env("ID_CLI_DATA_DIR", data_dir).env("ID_CLI_RELAY", "disabled");
        peers.args(["peers", "--depth", "0", "--tag", tag, "--format", "tsv"]);
        let found = capture(&mut peers)?;
        let is_todays = |node: &&Node| node.name.starts_with(by.name);
        let todays = self.swarm.nodes().iter().filter(is_todays);
        let missing: Vec<_> = todays.clone().filter(|node| !found.contains(&node.id)).collect();
        ensure!(missing.is_empty(), "{} doesn't tell the tags of {missing:?}", asked.name);
        ensure!(found.lines().count() == todays.count(), "others have tags, too:\n{found}");
        Ok(())
    }
}

/// Queries a node with the `id-cli` of `by`, and reads its ticket and blob with that of `other`.
fn check_queries(
    data_dir: &Path,
    asked: &Node,
    peer: &Node,
    by: Side<'_>,
    other: Side<'_>,
) -> Result<()> {
    let run = |side: Side<'_>, args: &[&str]| {
        let mut command = Command::new(&side.binaries.cli);
        forget_settings(&mut command);
        command.env("ID_CLI_DATA_DIR", data_dir).env("ID_CLI_RELAY", "disabled");
        capture(command.args(args))
    };
    let status = run(by, &["status", "--json"])?;
    ensure!(status.contains(&asked.id), "it says of itself: {status}");
    let explained = run(by, &["explain", &peer.id, "--json"])?;
    ensure!(explained.contains(&peer.name), "it says of {}: {explained}", peer.name);
    let ticket = run(by, &["ticket"])?;
    run(other, &["ping", ticket.trim()])?;

    let note = format!("note of {}", by.name);
    let file = data_dir.with_extension("txt");
    let content = format!("written by the id-cli of {}\n", by.name);
    fs::write(&file, &content)?;
    run(by, &["put", &format!("{}:{note}", file.display())])?;
    let read = run(other, &["cat", &note, "--from", ticket.trim()])?;
    ensure!(read == content, "the id-cli of another version reads {read:?}");

    // A mode must not hide a file from the other version, whichever of them stores it.
    fs::set_permissions(&file, fs::Permissions::from_mode(0o700))?;
    for (writer, reader) in [(by, other), (other, by)] {
        let name = format!("script of {} for {}", writer.name, reader.name);
        run(writer, &["put", &format!("{}:{name}", file.display())])?;
        let listed = run(reader, &["ls"])?;
        ensure!(listed.lines().any(|line| line.ends_with(&name)), "{name} is not in:\n{listed}");
        let copy = data_dir.with_extension("copy");
        run(reader, &["get", "--force", &format!("{name}:{}", copy.display())])?;
        ensure!(fs::read_to_string(&copy)? == content, "{name} arrived with other content");
    }
    Ok(())
}
