//! Runs nodes of the last release and of today's code in one local network, and queries them with
//! each version's `id-cli`.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Process, Program, Signal, forget_settings,
    project::{Binaries, capture},
    swarm::{Node, Swarm},
    tables,
};
use tempfile::TempDir;

use super::release::{NAME, Release};

/// The time limit for nodes to list each other, or to receive a leave. A peer whose leave is lost
/// can stay listed for two minutes.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// The tags of the first node of each version. The second key is too long for an announcement, so
/// peers must fetch that tag.
const TAGS: [&str; 2] = ["role=first", "topology.kubernetes.io/region=eu"];
const N_NODES: u16 = 6;

/// A network of the release's nodes and today's.
pub(super) struct Mixed<'a> {
    pub(super) swarm: Swarm,
    pub(super) sides: Sides<'a>,
    /// The script that the swarm starts. It is rewritten to run each side's `id-node`.
    program: PathBuf,
    _dir: TempDir,
}

/// The programs of one version.
#[derive(Clone, Copy)]
pub(super) struct Side<'a> {
    pub(super) name: &'static str,
    pub(super) binaries: &'a Binaries,
    /// Additional flags of its nodes.
    pub(super) flags: &'a str,
}

pub(super) type Sides<'a> = [Side<'a>; 2];

impl<'a> Side<'a> {
    /// Returns the release's side and today's.
    pub(super) fn both(release: &'a Release, todays: &'a Binaries) -> Sides<'a> {
        let sides = [(NAME, &release.binaries), ("today", todays)];
        sides.map(|(name, binaries)| Self { name, binaries, flags: "" })
    }

    pub(super) fn node_name(&self, number: u16) -> String {
        format!("{}-{number:02}", self.name)
    }
}

/// Runs three nodes of each version in one network, and queries them. Then checks joins by address,
/// an upgrade and a downgrade.
pub(super) fn check(release: &Release, todays: &Binaries) -> Result<()> {
    let sides @ [released, today] = Side::both(release, todays);
    let mut mixed = Mixed::new(sides)?;
    mixed.run_phases()?;
    mixed.swarm.stop()?;
    for sides in [[released, today], [today, released]] {
        join_by_address(sides)?;
        swap_programs(sides)?;
    }
    Ok(())
}

/// Founds a hub with saved settings in one version, and starts it in the other and then in the first.
fn swap_programs([first, second]: Sides<'_>) -> Result<()> {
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
    let before = run(first.binaries, &["init", "office", "--tag", "role=db"])?;
    let saved = fs::read(dir.path().join("saved.toml"))?;
    for side in [second, first] {
        ensure!(run(side.binaries, &[])? == before, "{} starts as another node", side.name);
        let is_kept = fs::read(dir.path().join("saved.toml"))? == saved;
        ensure!(is_kept, "{} has changed the saved settings", side.name);
    }
    println!("  {} starts on a directory of {}, and keeps its settings", second.name, first.name);
    Ok(())
}

/// Lets a node join a private node of the other version, knowing only its address. That node must
/// then prove that it has the secret.
fn join_by_address(sides @ [seed, newcomer]: Sides<'_>) -> Result<()> {
    let mut mixed = Mixed::new(sides)?;
    mixed.swarm.add_flags(&["--topic", "office", "--topic-secret", "correct horse battery"]);
    mixed.start(seed, 0)?;
    mixed.swarm.bootstrap_by_address();
    mixed.start(newcomer, 1)?;
    let joined = tables::await_logs(&mut mixed.swarm, Instant::now() + LIMIT)?;
    joined.with_context(|| format!("{} was not joined by its address", seed.name))?;
    println!("  {} proves the secret to a node that knows only its address", seed.name);
    mixed.swarm.stop()
}

impl<'a> Mixed<'a> {
    pub(super) fn new(sides: Sides<'a>) -> Result<Self> {
        let dir = tempfile::tempdir()?;
        let program = dir.path().join("id-node");
        Ok(Self { swarm: Swarm::new(&program)?, sides, program, _dir: dir })
    }

    /// Returns the side of node `number`, in a network whose nodes alternate between the sides.
    pub(super) fn side_of(&self, number: u16) -> Side<'a> {
        self.sides[usize::from(number % 2)]
    }

    fn run_phases(&mut self) -> Result<()> {
        let tagged = TAGS.map(|tag| format!("--tag {tag}")).join(" ");
        for number in 0..N_NODES {
            let flags = if number < 2 { &tagged } else { "" };
            self.start(Side { flags, ..self.side_of(number) }, number)?;
        }
        self.await_agreement("the nodes of both versions list each other")?;
        self.query_across_versions()?;

        // The first node is the bootstrap peer of the others. After its leave, that is one of today's.
        let gone = self.swarm.stop_one(0)?;
        self.await_agreement(&format!("the leave of {} reaches all nodes", gone.name))?;
        self.start(self.sides[0], N_NODES)?;
        self.await_agreement("a node of the release joins through one of today's")?;
        let gone = self.swarm.stop_one(0)?;
        self.await_agreement(&format!("the leave of {} reaches all nodes", gone.name))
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
    /// both versions.
    fn await_agreement(&self, what: &str) -> Result<()> {
        let started = Instant::now();
        for side in &self.sides {
            tables::prove(&self.swarm, &side.binaries.cli, started + LIMIT)
                .with_context(|| format!("{what}? Not as the id-cli of {} reads it", side.name))?;
        }
        println!("  {what} ({:.1} s)", started.elapsed().as_secs_f64());
        Ok(())
    }

    /// Queries a node of each version with the `id-cli` of the other.
    fn query_across_versions(&self) -> Result<()> {
        let (nodes, [released, today]) = (self.swarm.nodes(), self.sides);
        for (asked, by, other) in [(&nodes[0], today, released), (&nodes[1], released, today)] {
            let data_dir = self.swarm.dir().join(&asked.name);
            check_queries(&data_dir, asked, &nodes[2], by, other)
                .and_then(|()| TAGS.iter().try_for_each(|tag| self.find_by_tag(asked, by, tag)))
                .with_context(|| format!("{} queried by the id-cli of {}", asked.name, by.name))?;
        }
        println!("  each id-cli queries a node of the other version, and puts a blob there");
        Ok(())
    }

    /// Checks that exactly the first two nodes have `tag` in the table of `asked`.
    fn find_by_tag(&self, asked: &Node, by: Side<'_>, tag: &str) -> Result<()> {
        let mut peers = Command::new(&by.binaries.cli);
        forget_settings(&mut peers);
        let data_dir = self.swarm.dir().join(&asked.name);
        peers.env("ID_CLI_DATA_DIR", data_dir).env("ID_CLI_RELAY", "disabled");
        peers.args(["peers", "--depth", "0", "--tag", tag, "--format", "tsv"]);
        let found = capture(&mut peers)?;
        let tagged = &self.swarm.nodes()[..2];
        let has_all = tagged.iter().all(|node| found.contains(&node.id));
        ensure!(has_all && found.lines().count() == tagged.len(), "{tag} selects:\n{found}");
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

    let put = |side: Side<'_>, source: String| {
        // The release's `id-cli` has no such flag.
        let flags = if side.name == NAME { &[][..] } else { &["--public"] };
        run(side, &[&["put", &source], flags].concat())
    };
    let note = format!("note of {}", by.name);
    let file = data_dir.with_extension("txt");
    let content = format!("written by the id-cli of {}\n", by.name);
    fs::write(&file, &content)?;
    put(by, format!("{}:{note}", file.display()))?;
    let read = run(other, &["cat", &note, "--from", ticket.trim()])?;
    ensure!(read == content, "the id-cli of another version reads {read:?}");

    // A mode must not hide a file from the other version, whichever of them stores it.
    fs::set_permissions(&file, fs::Permissions::from_mode(0o700))?;
    for (writer, reader) in [(by, other), (other, by)] {
        let name = format!("script of {} for {}", writer.name, reader.name);
        put(writer, format!("{}:{name}", file.display()))?;
        let listed = run(reader, &["ls"])?;
        ensure!(listed.lines().any(|line| line.ends_with(&name)), "{name} is not in:\n{listed}");
        let copy = data_dir.with_extension("copy");
        run(reader, &["get", "--force", &format!("{name}:{}", copy.display())])?;
        ensure!(fs::read_to_string(&copy)? == content, "{name} arrived with other content");
    }
    Ok(())
}
