//! One private network of daemons and of programs in Rust, Python and Node.js, through changes of
//! the secret and revocations.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program, Watchdog, forget_settings, poll,
    project::{Binaries, Project, capture},
    swarm::{Loopback, REST},
};
use serde_json::{Value, json};

use crate::system::bindings::{js, python::Package};

/// Timeout for a change to reach the operator's node, generous enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(40);
const DAEMONS: [&str; 2] = ["cellar", "attic"];
/// The name of each program, and the language that it greets in.
const PROGRAMS: [(&str, &str); 3] = [("rust", "Rust"), ("python", "Python"), ("node", "Node.js")];

/// Runs one round per language, in which that language's program is off.
pub fn check(project: &Project) -> Result<()> {
    let examples = project.target_dir().join("debug/examples");
    let site = Site::new(project, &project.root.join("crates"), &examples)?;
    let (daemons, mut programs) = site.found()?;
    for (off, (name, language)) in PROGRAMS.into_iter().enumerate() {
        round(&site, &mut programs, off)
            .inspect_err(|_| site.print_state(&programs))
            .with_context(|| format!("with {name} off"))?;
        println!("{language} was off during a new secret and a revocation, and is a member again");
    }
    drop(daemons);
    Ok(())
}

/// Has a release's greeters join and call each other. `crates` has their sources, and `examples` the
/// compiled one in Rust.
pub fn check_released(project: &Project, crates: &Path, examples: &Path) -> Result<()> {
    let site = Site::new(project, crates, examples)?;
    site.found()?;
    println!("the greeters in Rust, Python and Node.js call each other");
    Ok(())
}

fn round(site: &Site, programs: &mut [Program], off: usize) -> Result<()> {
    let (laptop, (name, language)) = (format!("laptop{off}"), PROGRAMS[off]);
    let invitation = site.invite(&laptop)?;
    let mut stolen = site.greeter(&laptop, language)?;
    stolen.write("rust")?;
    stolen.hear(&["rust says"])?;
    let id = programs[off].value("id")?;
    programs[off].kill();

    let before = site.cli(&["secret", "show"])?;
    for step in [&["add"][..], &["use"], &["remove", "--yes"]] {
        site.await_live(&|member| member != name)?;
        site.cli(&[&["secret"], step].concat())?;
    }
    let stolen_secret = site.cli(&["secret", "show"])?;
    site.cli(&["revoke", &laptop, "--yes"])?;
    stolen.kill();
    let after = site.cli(&["secret", "show"])?;
    ensure!(before != stolen_secret && stolen_secret != after, "the secret has not changed twice");

    programs[off] = site.greeter(name, language)?;
    ensure!(programs[off].value("id")? == id, "the id has changed");
    greet_each_other(programs)?;
    site.await_live(&|_| true)?;
    site.cli(&["secret", "status"]).context("a member lacks the secret")?;

    let outsiders = [
        json!({"network": "office", "secret": "not the secret of this network"}),
        json!({"network": "office"}),
        json!({"network": "office", "secret": stolen_secret.trim()}),
        json!({"invitation": fs::read_to_string(invitation)?, "data_dir": site.path(&laptop)}),
    ];
    let n_calls = |programs: &[Program]| -> usize {
        programs.iter().flat_map(Program::said).filter(|it| it.starts_with("called by")).count()
    };
    let n_before = n_calls(programs);
    let outsiders = outsiders.map(|settings| site.outsider(&settings, programs));
    for outsider in outsiders {
        let outsider = outsider?;
        let ends = outsider.value("ends").with_context(|| outsider.log())?;
        ensure!(ends == ["closed-403"; 3].join(" "), "the dials of an outsider ended: {ends}");
    }
    ensure!(n_calls(programs) == n_before, "an outsider has reached application code");
    Ok(())
}

/// Has each program call the two others, and waits for their greetings.
fn greet_each_other(programs: &mut [Program]) -> Result<()> {
    for (program, (caller, _)) in programs.iter_mut().zip(PROGRAMS) {
        for (name, language) in PROGRAMS.into_iter().filter(|(name, _)| *name != caller) {
            let n_before = program.said().len();
            program.write(name)?;
            let result = poll(Instant::now() + TIMEOUT, REST, || {
                Ok(program.said().into_iter().skip(n_before).find(|line| line.starts_with(name)))
            })?;
            let result = result.unwrap_or_default();
            let is_greeted = result.contains(&format!("hello from {language}"));
            ensure!(is_greeted, "{caller} calls {name}: {result}\n{}", program.log());
        }
    }
    Ok(())
}

/// A network namespace, and the programs to run in it.
struct Site {
    // Dropped in this order.
    loopback: Loopback,
    watchdog: Watchdog,
    scratch: tempfile::TempDir,
    root: PathBuf,
    /// The directory with the sources of the examples.
    crates: PathBuf,
    binaries: Binaries,
    examples: PathBuf,
    python: Package,
    /// A folder with the greeter, in which the Node.js package can be imported.
    javascript: tempfile::TempDir,
}

impl Site {
    fn new(project: &Project, crates: &Path, examples: &Path) -> Result<Self> {
        let javascript = tempfile::tempdir_in(js::installed(project))?;
        fs::copy(crates.join("id-js/examples/greeter.mjs"), javascript.path().join("greeter.mjs"))?;
        let scratch = tempfile::tempdir()?;
        let watchdog = Watchdog::start(scratch.path())?;
        Ok(Self {
            loopback: Loopback::new(&watchdog)?,
            watchdog,
            scratch,
            root: project.root.clone(),
            binaries: project.built_binaries()?,
            crates: crates.to_owned(),
            examples: examples.to_owned(),
            python: Package::assembled(project),
            javascript,
        })
    }

    /// Starts the daemons and one greeter per language, and has the greeters call each other.
    fn found(&self) -> Result<([Program; 2], Vec<Program>)> {
        let cellar = self.daemon("cellar", &["init", "office", "--name", "cellar"])?;
        let attic = self.daemon("attic", &["join", "--file", &self.invite("attic")?])?;
        let start = |(name, language)| self.invite(name).and_then(|_| self.greeter(name, language));
        let mut programs = PROGRAMS.map(start).into_iter().collect::<Result<Vec<_>>>()?;
        greet_each_other(&mut programs)?;
        Ok(([cellar, attic], programs))
    }

    fn path(&self, name: &str) -> PathBuf {
        self.scratch.path().join(name)
    }

    fn start(&self, command: &mut Command) -> Result<Program> {
        Program::start(&self.watchdog, command.stdin(Stdio::piped()).stderr(Stdio::piped()))
    }

    fn started(&self, command: &mut Command) -> Result<Program> {
        let program = self.start(command)?;
        program.value("ticket").with_context(|| program.log())?;
        Ok(program)
    }

    fn daemon(&self, name: &str, args: &[&str]) -> Result<Program> {
        let mut command = self.loopback.command(&self.binaries.node);
        self.started(command.args(args).arg("--data-dir").arg(self.path(name)))
    }

    fn python(&self, script: &Path) -> Command {
        let (mut command, outside) =
            (self.loopback.command(Path::new("python3")), self.python.python(["-V"]));
        let import_path = outside.get_envs().filter_map(|(name, value)| Some((name, value?)));
        command.arg(script).envs(import_path);
        command
    }

    fn greeter(&self, name: &str, language: &str) -> Result<Program> {
        let mut command = match language {
            "Rust" => self.loopback.command(&self.examples.join("greeter")),
            "Python" => self.python(&self.crates.join("id-ffi/examples/greeter.py")),
            _ => {
                let mut node = self.loopback.command(Path::new("node"));
                node.arg(self.javascript.path().join("greeter.mjs"));
                node
            }
        };
        self.started(command.arg(self.path(&format!("{name}.invitation"))).arg(self.path(name)))
    }

    fn outsider(&self, settings: &Value, targets: &[Program]) -> Result<Program> {
        let mut command = self
            .python(&self.root.join("testing/scenarios/src/system/bindings/languages/outsider.py"));
        command.arg(settings.to_string());
        for target in targets {
            command.arg(format!("{}@{}", target.value("id")?, target.value("ticket")?));
        }
        self.start(&mut command)
    }

    /// Runs `id-cli` on the operator's machine.
    fn cli(&self, args: &[&str]) -> Result<String> {
        let mut command = self.loopback.command(&self.binaries.cli);
        forget_settings(&mut command);
        capture(command.args(args).arg("--data-dir").arg(self.path(DAEMONS[0])))
    }

    /// Prints the table and the output of each program, to diagnose a failure.
    fn print_state(&self, programs: &[Program]) {
        for (program, (name, _)) in programs.iter().zip(PROGRAMS) {
            let list = |ticket: String| self.cli(&["peers", &ticket, "--depth", "0"]);
            let table = program.value("ticket").and_then(list);
            let table = table.unwrap_or_else(|error| format!("{error:#}"));
            eprintln!("{name}:\n{table}\n{}\n{}", program.said().join("\n"), program.log());
        }
    }

    /// Writes a single-use invitation, and returns the file's path.
    fn invite(&self, name: &str) -> Result<String> {
        let file = self.path(&format!("{name}.invitation"));
        fs::write(&file, self.cli(&["invite", "--name", name])?)?;
        Ok(file.display().to_string())
    }

    /// Waits until the operator sees exactly those daemons and programs as up that `is_live`.
    fn await_live(&self, is_live: &dyn Fn(&str) -> bool) -> Result<()> {
        let mut table = String::new();
        let is_listed = poll(Instant::now() + TIMEOUT, REST, || {
            table = self.cli(&["members"])?;
            let rows: Vec<Vec<_>> =
                table.lines().map(|it| it.split_whitespace().collect()).collect();
            let is_up =
                |name| rows.iter().any(|it| it.first() == Some(&name) && it.get(2) == Some(&"up"));
            let mut names = DAEMONS.into_iter().chain(PROGRAMS.map(|(name, _)| name));
            Ok(names.all(|name| is_up(name) == is_live(name)).then_some(()))
        })?;
        is_listed.with_context(|| format!("unexpected members:\n{table}"))
    }
}
