//! The Python package: put together as its wheel has it, and run beside programs in Rust.

use std::{
    env::consts::{DLL_PREFIX, DLL_SUFFIX},
    ffi::OsStr,
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use id_harness::{
    Program, Watchdog,
    project::{Project, capture, pass},
    swarm::Loopback,
};

/// Time after which an undelivered chat line is sent again.
const MOMENT: Duration = Duration::from_millis(100);

/// Checks the types of the package, its examples and its tests.
pub fn check_types(project: &Project) -> Result<()> {
    let package = Package::assembled(project);
    let mut mypy = package.python(["-m", "mypy", "--strict", "--follow-imports=silent"]);
    mypy.arg("--untyped-calls-exclude=distributed").env("MYPYPATH", &package.path);
    mypy.current_dir(&project.root).args(modules(&package.path.join("id_discovery"))?);
    pass(mypy.args(["examples", "tests"].map(|dir| package.sources.join(dir))))
}

/// Runs the package's tests and examples.
pub fn check(project: &Project) -> Result<()> {
    let package = Package::assembled(project);
    package.run_tests("test*.py")?;
    package.run_tests("isolated_*.py")?;
    package.run_examples(&project.target_dir().join("debug/examples"))
}

/// Installs a wheel in an empty folder, and runs the README's programs with it.
pub fn check_wheel(project: &Project, wheel: &Path) -> Result<()> {
    let dir = tempfile::tempdir()?;
    pass(Command::new("python3").args(["-m", "venv"]).arg(dir.path()))?;
    let python = dir.path().join("bin/python");
    let mut pip = Command::new(&python);
    pass(pip.args(["-I", "-m", "pip", "install", "--quiet", "--no-index"]).arg(wheel))?;
    isolated(&python, |python| {
        python.args(["-B", "-m", "unittest", "isolated_readme"]).current_dir(dir.path());
        python.env("PYTHONPATH", project.root.join("crates/id-ffi/tests"));
    })?;
    println!("the wheel installs in an empty folder, and runs the README's programs");
    Ok(())
}

/// Runs `python` in a network namespace that has only a loopback interface.
fn isolated(python: &Path, configure: impl FnOnce(&mut Command)) -> Result<()> {
    let scratch = tempfile::tempdir()?;
    let watchdog = Watchdog::start(scratch.path())?;
    let loopback = Loopback::new(&watchdog)?;
    let mut command = loopback.command(python);
    configure(&mut command);
    pass(&mut command)
}

/// Returns the Python files in `dir`, but not in its subdirectories, which are generated.
fn modules(dir: &Path) -> Result<Vec<PathBuf>> {
    let paths = fs::read_dir(dir)?.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    Ok(paths.into_iter().filter(|path| path.extension() == Some("py".as_ref())).collect())
}

/// The package as it is installed: our own sources, and what uniffi makes of the library.
#[derive(Debug)]
pub struct Package {
    /// Where Python finds it.
    path: PathBuf,
    /// The crate whose tests and examples are run.
    sources: PathBuf,
    /// The directory with `id-node` and the other programs that tests run.
    programs: PathBuf,
}

impl Package {
    /// Puts it together with the library that a build has left.
    pub fn assemble(project: &Project) -> Result<Self> {
        let Self { path, sources, programs } = Self::assembled(project);
        let _ = fs::remove_dir_all(&path);
        let (package, bindings) = (path.join("id_discovery"), path.join("id_discovery/id_ffi"));
        fs::create_dir_all(&bindings)?;
        for file in fs::read_dir(sources.join("python/id_discovery"))? {
            let file = file?;
            if file.file_type()?.is_file() {
                fs::copy(file.path(), package.join(file.file_name()))?;
            }
        }
        let library = format!("{DLL_PREFIX}id_ffi{DLL_SUFFIX}");
        let built = programs.join(&library);
        fs::copy(&built, bindings.join(&library))?;
        let mut bindgen = Command::new("uniffi-bindgen");
        bindgen.current_dir(&project.root);
        bindgen.args(["generate", "--language", "python", "--no-format", "--out-dir"]);
        capture(bindgen.arg(&bindings).arg(built))?;
        fs::write(bindings.join("__init__.py"), "from .id_ffi import *  # NOQA\n")?;
        Ok(Self { path, sources, programs })
    }

    /// Returns the package that [`Self::assemble`] has left.
    pub fn assembled(project: &Project) -> Self {
        Self {
            path: project.target_dir().join("python"),
            sources: project.root.join("crates/id-ffi"),
            programs: project.target_dir().join("debug"),
        }
    }

    /// Takes tests and examples from another copy of the crate, such as a release's.
    pub fn with_sources(self, sources: PathBuf) -> Self {
        Self { sources, ..self }
    }

    /// Runs the README's programs, and the examples for Flask and Dask.
    pub fn run_readme(&self) -> Result<()> {
        self.run_tests("isolated_readme.py")?;
        self.run_tests("isolated_servers.py")
    }

    /// Runs the test files that match `pattern` in a network namespace, where no other test can take
    /// the port of a killed node.
    fn run_tests(&self, pattern: &str) -> Result<()> {
        isolated(Path::new("python3"), |python| {
            python.args(["-m", "unittest", "discover", "--pattern", pattern, "--start-directory"]);
            python.arg(self.sources.join("tests")).envs(self.environment());
        })
    }

    /// Runs the Python examples with their Rust counterparts in `programs`, in a network namespace.
    pub fn run_examples(self, programs: &Path) -> Result<()> {
        let scratch = tempfile::tempdir()?;
        let watchdog = Watchdog::start(scratch.path())?;
        let (loopback, programs) = (Loopback::new(&watchdog)?, programs.to_owned());
        let stage = Stage { loopback, watchdog, package: self, programs };
        stage.chat()?;
        stage.count_primes()?;
        stage.stream()
    }

    /// Returns a Python command that can import the package.
    pub fn python(&self, args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Command {
        let mut python = Command::new("python3");
        python.args(args).envs(self.environment());
        python
    }

    /// Returns the variables with which Python finds the package, and its tests their programs.
    pub fn environment(&self) -> [(&str, &OsStr); 3] {
        [
            ("PYTHONPATH", self.path.as_ref()),
            ("PYTHONDONTWRITEBYTECODE", "1".as_ref()),
            ("TEST_PROGRAMS", self.programs.as_ref()),
        ]
    }
}

/// A network namespace in which Python and Rust examples run.
struct Stage {
    // Dropped in this order.
    loopback: Loopback,
    watchdog: Watchdog,
    package: Package,
    programs: PathBuf,
}

impl Stage {
    fn rust(&self, example: &str, args: &[&str]) -> Result<Program> {
        self.start(self.loopback.command(&self.programs.join(example)).args(args))
    }

    fn python(&self, example: &str, args: &[&str]) -> Result<Program> {
        let mut command = self.loopback.command(Path::new("python3"));
        command.arg(self.package.sources.join("examples").join(example)).args(args);
        self.start(command.envs(self.package.environment()))
    }

    fn start(&self, command: &mut Command) -> Result<Program> {
        Program::start(&self.watchdog, command.stdin(Stdio::piped()).stderr(Stdio::piped()))
    }

    /// Runs a chat between Python and Rust, then kills the Rust side and waits for `LOST`.
    fn chat(&self) -> Result<()> {
        let (mut ash, mut birch) =
            (self.rust("chat", &["ash"])?, self.python("chat.py", &["birch"])?);
        ash.hear(&["* birch (", "is here"])?;
        birch.hear(&["* ash (", "is here"])?;
        tell(&mut ash, &birch, "ash: hi")?;
        tell(&mut birch, &ash, "birch: hi")?;
        ash.write("@birch only you")?;
        birch.hear(&["whispers: only you"])?;
        birch.write("@ash only you")?;
        ash.hear(&["whispers: only you"])?;
        birch.write("/status away")?;
        ash.hear(&["* birch (", "is now away"])?;
        let killed = Instant::now();
        ash.kill();
        birch.hear(&["* ash (", "is lost"])?;
        let known_after = killed.elapsed().as_secs_f64();
        birch.write("/leave")?;
        ensure!(birch.ended()?.success(), "the chat in Python fails:\n{}", birch.log());
        println!("Python chats with Rust, and knows a crash after {known_after:.1} s");
        Ok(())
    }

    /// Starts a transfer between two Python processes, and waits for its end.
    fn stream(&self) -> Result<()> {
        let receiver = self.python("stream.py", &["receive"])?;
        let _sender = self.python("stream.py", &["send", &receiver.value("ticket")?])?;
        // The limit only ends a hang. Unoptimised and beside other tests, the transfer takes minutes.
        let line = receiver.hear_within(Duration::from_secs(300), &["received: 1073741824 bytes"]);
        println!("{}", line.with_context(|| format!("the transfer hangs:\n{}", receiver.log()))?);
        Ok(())
    }

    /// Runs clients and workers in both languages, and kills one worker.
    fn count_primes(&self) -> Result<()> {
        let workers = [self.rust("jobs", &["work"])?, self.python("jobs.py", &["work"])?];
        let mut victim = self.python("jobs.py", &["work"])?;
        victim.hear(&["more workers"])?;
        let bosses =
            [self.python("jobs.py", &["count-primes"])?, self.rust("jobs", &["count-primes"])?];
        bosses[0].hear(&["works for us"])?;
        victim.kill();
        for boss in &bosses {
            boss.hear(&["78498 primes are below 1000000"])?;
        }
        drop(workers);
        println!("workers in Python and Rust do the jobs of both");
        Ok(())
    }
}

/// Sends a line until `listener` prints it. A listed peer joins the topic a moment later, and
/// messages broadcast before that are lost.
fn tell(speaker: &mut Program, listener: &Program, heard: &str) -> Result<()> {
    let mut n_said = 0;
    while listener.hear_within(MOMENT, &[heard]).is_none() {
        ensure!(n_said < 100, "nobody hears `{heard}`");
        speaker.write("hi")?;
        n_said += 1;
    }
    Ok(())
}
