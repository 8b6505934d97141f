//! Runs the examples as their readers would: each must do what it says.

use std::{
    env, fs,
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program, Signal, forget_settings,
    project::{capture, pass},
    swarm::Swarm,
    tables,
};

/// How long nodes may take to know each other.
const LIMIT: Duration = Duration::from_secs(20);

/// Runs all of them; `programs` is where the built programs are.
pub fn check(scripts: &Path, programs: &Path) -> Result<()> {
    let examples = Readers { scripts, programs };
    examples.operator().context("examples/operator")?;
    let mut swarm = Swarm::with_flags(&programs.join("id-node"), &["--no-mdns"])?;
    for name in ["ash", "birch", "cedar"] {
        swarm.start(name)?;
    }
    tables::await_logs(&mut swarm, Instant::now() + LIMIT)?
        .context("the nodes never knew each other")?;
    examples.library(&swarm).context("the library's examples")?;
    examples.embedded(&swarm).context("the example of an embedded node")?;
    check_python(scripts, programs).context("examples/python")?;
    examples.reach_by_name().context("examples/script")?;
    check_yaml(&scripts.join("service"))?;
    examples.script(&mut swarm).context("examples/script")?;
    swarm.stop()
}

/// The client in Python, which shares nothing with ours, lists a public network and a private one.
fn check_python(scripts: &Path, programs: &Path) -> Result<()> {
    let script = scripts.join("python/list_peers.py");
    let scratch = tempfile::tempdir()?;
    let secret = scratch.path().join("secret");
    fs::write(&secret, "correct horse battery staple\n")?;
    let path = secret.display().to_string();
    let private = ["--topic", "orchard", "--topic-secret-file", &path];
    for (flags, args) in [(&[][..], &[][..]), (&private[..], &["orchard", &path][..])] {
        let flags: Vec<_> = ["--no-mdns"].iter().chain(flags).copied().collect();
        let mut swarm = Swarm::with_flags(&programs.join("id-node"), &flags)?;
        for name in ["ash", "birch", "cedar"] {
            swarm.start(name)?;
        }
        tables::await_logs(&mut swarm, Instant::now() + LIMIT)?
            .context("the nodes never knew each other")?;
        let mut python = Command::new("python3");
        let listed = capture(python.arg(&script).arg(swarm.nodes()[0].reference()).args(args))?;
        let line = |node: &&id_harness::swarm::Node| format!("{}\t{}\n", node.id, node.name);
        let missing = swarm.nodes().iter().find(|node| !listed.contains(&line(node)));
        ensure!(missing.is_none(), "list_peers.py doesn't show {missing:?}:\n{listed}");
        swarm.stop()?;
    }
    Ok(())
}

/// Whether the files for other people's programs are YAML.
fn check_yaml(dir: &Path) -> Result<()> {
    const LOAD: &str =
        "import sys, yaml; [list(yaml.safe_load_all(open(it))) for it in sys.argv[1:]]";
    let files = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    pass(Command::new("python3").args(["-c", LOAD]).args(files)).context("examples/service")
}

struct Readers<'a> {
    scripts: &'a Path,
    programs: &'a Path,
}

impl Readers<'_> {
    /// A network of three stands, and is left without a trace.
    fn operator(&self) -> Result<()> {
        let mut command = self.script_of("operator/private-network.sh")?;
        let shown = capture(command.arg("--check"))?;
        for name in ["cellar", "attic", "shed"] {
            ensure!(shown.contains(name), "{name} isn't there:\n{shown}");
        }
        Ok(())
    }

    fn library(&self, swarm: &Swarm) -> Result<()> {
        let run = |name: &str, args: &[String]| {
            let mut command = Command::new(self.programs.join("examples").join(name));
            forget_settings(&mut command);
            capture(command.args(args))
        };
        let seed = [swarm.nodes()[0].reference()];
        for name in ["list_peers", "crawl"] {
            let shown = run(name, &seed)?;
            let missing = swarm.nodes().iter().skip(1).find(|node| !shown.contains(&node.id));
            ensure!(missing.is_none(), "{name} doesn't show {:?}:\n{shown}", missing);
        }
        run("offline_test", &[])?;
        Ok(())
    }

    /// Two programs that embed a node meet, and end as they are told.
    fn embedded(&self, swarm: &Swarm) -> Result<()> {
        let program = self.programs.join("examples").join("embed");
        let mut first = Embedded::start(swarm, &program, None)?;
        let mut second = Embedded::start(swarm, &program, Some(&first.ticket))?;
        for (here, there) in [(&first, &second), (&second, &first)] {
            here.program.hear(&["met ", &there.id])?;
        }
        second.program.stop(Signal::SIGINT)?;
        first.program.stop(Signal::SIGINT)
    }

    /// Peers by their names, for the machine and for ssh; and one that is missed.
    fn reach_by_name(&self) -> Result<()> {
        let flags = ["--no-mdns", "--topic", "orchard", "--topic-secret", "correct horse battery"];
        let mut swarm = Swarm::with_flags(&self.programs.join("id-node"), &flags)?;
        for name in ["ash", "birch"] {
            swarm.start(name)?;
        }
        tables::await_logs(&mut swarm, Instant::now() + LIMIT)?
            .context("the nodes never knew each other")?;
        let data_dir = swarm.dir().join("ash");
        let mut cli = Command::new(self.programs.join("id-cli"));
        forget_settings(&mut cli);
        cli.env("ID_CLI_DATA_DIR", &data_dir).args(["peers", "--progress", "none", "--expect"]);
        let missed = cli.arg("birch,attic").output()?;
        let said = String::from_utf8_lossy(&missed.stderr).into_owned();
        ensure!(missed.status.code() == Some(3), "nobody is missed: {said}");
        ensure!(said.lines().count() == 1 && said.contains("`attic` is missing"), "{said}");
        for (script, line) in
            [("hosts.sh", "127.0.0.1 birch.id"), ("ssh-config.sh", "Host birch.id")]
        {
            let mut command = self.script_of(&format!("script/{script}"))?;
            let shown = capture(command.env("ID_CLI_DATA_DIR", &data_dir))?;
            ensure!(
                shown.lines().any(|it| it == line),
                "{script} doesn't print `{line}`:\n{shown}"
            );
        }
        swarm.stop()
    }

    /// Somebody goes, and the command is run.
    fn script(&self, swarm: &mut Swarm) -> Result<()> {
        let last = swarm.nodes().len() - 1;
        let mut command = self.script_of("script/peer-alarm.sh")?;
        command.args([&swarm.nodes()[last].id, "echo", "gone:"]);
        command.env("ID_CLI_DATA_DIR", swarm.dir().join("ash")).env("ID_CLI_RELAY", "disabled");
        let mut alarm = swarm.run(command.env("EVERY", "0.2").stderr(Stdio::piped()))?;
        // What it knows at its first look is no news.
        alarm.hear_log(&["watching for changes"])?;
        let gone = swarm.stop_one(last)?;
        alarm.hear(&["gone: ", &gone.name])?;
        alarm.signal(Signal::SIGTERM)?;
        alarm.ended().map(drop)
    }

    /// With the built programs found first, and no settings of whoever runs us.
    fn script_of(&self, name: &str) -> Result<Command> {
        let path = env::var_os("PATH").unwrap_or_default();
        let dirs = [self.programs.to_owned()].into_iter().chain(env::split_paths(&path));
        let mut command = Command::new(self.scripts.join(name));
        forget_settings(&mut command);
        command.env("PATH", env::join_paths(dirs)?);
        Ok(command)
    }
}

/// A program with a node in it.
struct Embedded {
    program: Program,
    id: String,
    ticket: String,
}

impl Embedded {
    fn start(swarm: &Swarm, program: &Path, ticket: Option<&str>) -> Result<Self> {
        let program = swarm.run(Command::new(program).args(ticket))?;
        let id = rest_of(&program, "this is ")?;
        let ticket = rest_of(&program, "run this again with: ")?;
        Ok(Self { program, id, ticket })
    }
}

/// What follows `begin` on the line that has it.
fn rest_of(program: &Program, begin: &str) -> Result<String> {
    let line = program.hear(&[begin])?;
    let rest = line.strip_prefix(begin).with_context(|| format!("it said {line}"))?;
    Ok(rest.to_owned())
}
