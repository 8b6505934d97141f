//! The program that README shows, with the dependencies that stand above it, in a folder where nothing else is.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{
    Program, Watchdog, between, poll,
    project::{Binaries, Project, capture},
    swarm::{Loopback, REST, Swarm, no_loopback},
};

use super::compile;

/// An example that needs the same, and finds others by itself, too.
const PIPE: &str = "crates/id-discovery/examples/pipe.rs";

/// Two of them find each other, on a machine without a network.
pub(super) fn check(project: &Project, dir: &Path) -> Result<()> {
    let program = build(project, dir)?;
    check_discovery(&program)?;
    check_pipe(&program.with_file_name("pipe"))
}

/// Runs the program of id-discovery's README twice in a network namespace. Both must connect.
pub fn check_discovery(program: &Path) -> Result<()> {
    if let Some(obstacle) = no_loopback() {
        bail!("cannot run the README's program: {obstacle}");
    }
    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let loopback = Loopback::new(&watchdog)?;
    let start =
        || Program::start(&watchdog, loopback.command(program).env("SECRET", "of this test"));
    let mut both = [start()?, start()?];
    for program in &mut both {
        program.hear(&["connected to "])?;
        program.hear(&["has connected to us"])?;
        ensure!(program.ended()?.success(), "README's program fails");
    }
    println!("README's program finds another one");
    Ok(())
}

/// Builds the program of id-client's README from its package, with the newest dependencies as
/// `cargo add` resolves them, and runs it.
pub(super) fn check_client(project: &Project, dir: &Path, packages: &Path) -> Result<()> {
    let readme = fs::read_to_string(packages.join("id-client/README.md"))?;
    let (program, packages) = (dir.join("client"), packages.display());
    fs::create_dir_all(program.join("src"))?;
    let source =
        between(&readme, "```rust,no_run\n", "```").context("the README has no program")?;
    fs::write(program.join("src/main.rs"), source)?;
    let dependencies = format!(
        "[dependencies]\nid-client.path = '{packages}/id-client'\n\
         tokio = {{ version = '1', features = ['macros', 'rt-multi-thread'] }}\n\
         [patch.crates-io]\nid-proto.path = '{packages}/id-proto'\n"
    );
    compile(project, dir, &program, &dependencies, true)?;
    check_listing(&project.build_binaries()?, &dir.join("target/debug/client"))
}

/// Runs the program of id-client's README. It must list a node's peer, and reach a node through a hub.
pub fn check_listing(binaries: &Binaries, program: &Path) -> Result<()> {
    let mut swarm = Swarm::isolated(&binaries.node)?;
    let node = swarm.start("cellar")?.reference();
    swarm.start("attic")?;
    let mut client = swarm.program(program);
    client.arg(node);
    let lists = || Ok(capture(&mut client)?.contains("attic").then_some(()));
    poll(Instant::now() + Duration::from_secs(30), REST, lists)?.context("attic is not listed")?;
    println!("id-client's program lists a peer");
    swarm.stop()?;
    check_hub(binaries, program)
}

/// Runs the `client` against a hub in a namespace without UDP, where only the relay can carry it.
fn check_hub(binaries: &Binaries, client: &Path) -> Result<()> {
    const NO_UDP: &str = "add table inet f; add chain inet f i { type filter hook input priority 0; }; \
                          add rule inet f i meta l4proto udp drop";
    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let (loopback, data_dir) = (Loopback::new(&watchdog)?, scratch.path().join("hub"));
    let [mut node, mut cli] = [&binaries.node, &binaries.cli].map(|it| loopback.command(it));
    node.env("ID_NODE_DATA_DIR", &data_dir).args([
        "init",
        "office",
        "--name",
        "cellar",
        "--bind",
        "127.0.0.1:4433",
    ]);
    let hub = Program::start(&watchdog, &mut node)?;
    hub.value("ticket")?;
    cli.env("ID_CLI_DATA_DIR", &data_dir);
    let has_hub = || Ok(data_dir.join("hubs").exists().then_some(()));
    poll(Instant::now() + Duration::from_secs(30), REST, has_hub)?.context("the hub is not up")?;
    let ticket = capture(cli.args(["ticket", "--with-secret"]))?;
    capture(loopback.command(Path::new("nft")).arg(NO_UDP))?;
    let listed = capture(loopback.command(client).arg(ticket.trim()))?;
    ensure!(listed.contains("cellar"), "through a hub, the program lists {listed:?}");
    println!("id-client's program reaches a node through a hub");
    Ok(())
}

/// Runs both ends of the `pipe` example in a network namespace, and sends a line each way.
pub fn check_pipe(program: &Path) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let loopback = Loopback::new(&watchdog)?;
    let pipe = |role| {
        let mut pipe = loopback.command(program);
        Program::start(&watchdog, pipe.args([role, "cellar"]).stdin(Stdio::piped()))
    };
    let mut ends = [pipe("listen")?, pipe("connect")?];
    for (at, said) in [(1, "down"), (0, "up")] {
        ends[at].write(said)?;
        ends[1 - at].hear(&[said])?;
    }
    println!("a pipe is found by its name");
    Ok(())
}

fn build(project: &Project, dir: &Path) -> Result<PathBuf> {
    let readme = fs::read_to_string(project.root.join("README.md"))?;
    let block = |language: &str| {
        let block = between(&readme, &format!("```{language}\n"), "```");
        block.with_context(|| format!("README.md has no block of {language}"))
    };
    let program = dir.join("readme");
    fs::create_dir_all(program.join("src/bin"))?;
    fs::copy(project.root.join(PIPE), program.join("src/bin/pipe.rs"))?;
    // It names a clone that is beside it.
    let clone = dir.join("id");
    let _ = fs::remove_file(&clone);
    symlink(&project.root, clone)?;
    fs::write(program.join("src/main.rs"), block("rust")?)?;
    compile(project, dir, &program, block("toml")?, false)?;
    Ok(dir.join("target/debug/readme"))
}
