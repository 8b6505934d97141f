//! The programs for Windows, run under Wine: a node starts, others join it, list it, keep files there, and hear when it goes.

mod service;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Instant,
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program, Signal, Watchdog, forget_settings,
    project::{Project, capture, pass, succeeds},
};

const TARGET: &str = "x86_64-pc-windows-gnu";
const COMPILER: &str = "x86_64-w64-mingw32-gcc";
/// Wine 8 has no `bcryptprimitives.dll`, from which Rust's library gets its randomness.
const RANDOMNESS: &str = "#include <windows.h>
BOOLEAN NTAPI SystemFunction036(PVOID, ULONG);
__declspec(dllexport) BOOL WINAPI ProcessPrng(PBYTE data, SIZE_T len) {
    return SystemFunction036(data, (ULONG)len);
}
";

const RANDOMNESS_DLL: &str = "bcryptprimitives.dll";

/// In place of cargo, which the demo would have build the programs that are here already.
const NOTHING: &str = "int main(void) { return 0; }";

/// What is missing for it, if anything is.
pub fn obstacle() -> Option<&'static str> {
    if !succeeds(Command::new("wine").arg("--version")) {
        return Some("wine is missing (apt-get install wine64)");
    }
    if !succeeds(Command::new(COMPILER).arg("--version")) {
        return Some("MinGW is missing (apt-get install gcc-mingw-w64-x86-64)");
    }
    None
}

/// Builds the programs, runs them, and prints what works, with times.
pub fn check(project: &Project, only_programs: bool) -> Result<()> {
    let build = || project.cargo(["build", "--locked", "--target", TARGET]);
    let programs = project.target_dir().join(TARGET).join("debug");
    let packages = ["id-node", "id-cli"].into_iter().chain((!only_programs).then_some("launcher"));
    pass(build().args(packages.flat_map(|name| ["--package", name])))?;
    compile(RANDOMNESS, &programs.join(RANDOMNESS_DLL), &["-shared", "-ladvapi32"])?;
    if !only_programs {
        pass(build().args(["--package", "id-discovery", "--example", "chat"]))?;
        fs::copy(programs.join(RANDOMNESS_DLL), programs.join("examples").join(RANDOMNESS_DLL))?;
        compile(NOTHING, &programs.join("nothing.exe"), &[])?;
    }

    let dir = tempfile::tempdir()?;
    let watchdog = Watchdog::start(dir.path())?;
    let prefix = project.target_dir().join("wine");
    fs::create_dir_all(&prefix)?;
    let wine = Wine { programs, prefix, dir: dir.path().to_owned(), watchdog };
    // The first start makes Wine's files.
    capture(wine.command("id-cli.exe").arg("--version"))?;
    wine.run_nodes()?;
    service::check(&wine)?;
    if only_programs {
        return Ok(());
    }
    timed("`cargo xtask demo`", || {
        capture(
            wine.command("launcher.exe")
                .arg("demo")
                .env("CARGO", wine.programs.join("nothing.exe")),
        )
    })?;
    wine.run_library()
}

fn compile(source: &str, result: &Path, flags: &[&str]) -> Result<()> {
    let path = result.with_extension("c");
    fs::write(&path, source)?;
    let mut compile = Command::new(COMPILER);
    capture(compile.arg("-o").arg(result).arg(path).args(flags)).map(drop)
}

struct Wine {
    programs: PathBuf,
    prefix: PathBuf,
    dir: PathBuf,
    watchdog: Watchdog,
}

/// Wine's server outlives the programs.
impl Drop for Wine {
    fn drop(&mut self) {
        stop_server(&self.prefix);
    }
}

fn stop_server(prefix: &Path) {
    let _ = Command::new("wineserver").arg("-k").env("WINEPREFIX", prefix).status();
}

impl Wine {
    fn command(&self, program: &str) -> Command {
        self.command_in(&self.prefix, &self.programs.join(program))
    }

    fn command_in(&self, prefix: &Path, program: &Path) -> Command {
        let mut command = Command::new("wine");
        command.arg(program).current_dir(&self.dir);
        forget_settings(&mut command);
        command.env("WINEPREFIX", prefix).env("WINEDEBUG", "-all");
        // A new prefix would offer to download Mono and Gecko.
        command.env("WINEDLLOVERRIDES", "mscoree,mshtml=");
        command
    }

    fn start(&self, name: &str, ticket: Option<&str>) -> Result<Program> {
        let mut node = self.command("id-node.exe");
        node.args(["-v", "--data-dir", name, "--name", name, "--bind", "127.0.0.1:0"]);
        node.args(["--no-dht", "--relay", "disabled"]);
        node.args(ticket.into_iter().flat_map(|ticket| ["--bootstrap", ticket]));
        let program = Program::start(&self.watchdog, node.stderr(Stdio::piped()))?;
        program.value("ticket")?;
        Ok(program)
    }

    /// Asks the node `ash`.
    fn ask(&self, args: &[&str]) -> Result<String> {
        capture(self.command("id-cli.exe").args(args).args(["--data-dir", "ash"]))
    }

    fn run_nodes(&self) -> Result<()> {
        let ash = timed("a node starts", || self.start("ash", None))?;
        let ticket = ash.value("ticket")?;
        let mut birch = timed("another joins by its ticket", || {
            let birch = self.start("birch", Some(&ticket))?;
            ash.hear_log(&["peer_added", &birch.value("node id")?])?;
            Ok(birch)
        })?;
        timed("`id-cli peers` lists both", || {
            let listed = self.ask(&["peers", "--format", "tsv"])?;
            ensure!(listed.lines().count() == 2, "it lists:\n{listed}");
            Ok(())
        })?;
        timed("`put`, and `get` into a path with a drive", || self.keep_a_file())?;
        timed("`doctor` finds no fault", || self.ask(&["doctor"]))?;
        let id = birch.value("node id")?;
        timed("Ctrl-C says goodbye", || {
            birch.stop(Signal::SIGINT)?;
            ash.hear_log(&["peer_removed", &id, "left"])
        })?;
        let mut birch = self.start("birch", None)?;
        birch.kill();
        timed("a node that was killed starts again, with its id", || {
            let birch = self.start("birch", None)?;
            ensure!(birch.value("node id")? == id, "it has another id");
            Ok(())
        })
    }

    fn keep_a_file(&self) -> Result<()> {
        fs::write(self.dir.join("plan.txt"), "the plan")?;
        self.ask(&["put", "--public", "plan.txt:plan"])?;
        // Wine has the whole file system as a drive.
        let path = format!("Z:{}", self.dir.join("copy.txt").display()).replace('/', "\\");
        self.ask(&["get", &format!("plan:{path}")])?;
        let copy = fs::read_to_string(self.dir.join("copy.txt")).context("it got nothing")?;
        ensure!(copy == "the plan", "it got {copy:?}");
        Ok(())
    }

    /// The library's example: two people chat.
    fn run_library(&self) -> Result<()> {
        let start = |name: &str, ticket: &str| {
            let mut chat = self.command("examples/chat.exe");
            chat.arg(name).args((!ticket.is_empty()).then_some(ticket));
            Program::start(&self.watchdog, chat.stdin(Stdio::piped()))
        };
        timed("two programs on id-discovery find each other", || {
            let ash = start("ash", "")?;
            let invitation = ash.hear(&["others join by"])?;
            let ticket = invitation.trim().split(' ').next_back().context("there is no ticket")?;
            let birch = start("birch", ticket)?;
            ash.hear(&["* birch (", "is here"])?;
            birch.hear(&["* ash (", "is here"])
        })
        .map(drop)
    }
}

fn timed<T>(what: &str, act: impl FnOnce() -> Result<T>) -> Result<T> {
    let started = Instant::now();
    let outcome = act().with_context(|| format!("{what}? No"))?;
    println!("{:>6.1} s  {what}", started.elapsed().as_secs_f64());
    Ok(outcome)
}
