//! What a bench found: said as it is found, and written into docs/benchmarks/recorded.md.

use std::{fmt::Write as _, fs, path::Path, process::Command, thread};

use anyhow::{Context, Result};
use id_testbed::{
    figures::{MISSED, judged},
    project::{Project, capture},
};

const DOCUMENT: &str = "docs/benchmarks/recorded.md";

/// Whose versions the figures hang on.
const CRATES: [&str; 4] = ["iroh", "irpc", "ed25519-dalek", "curve25519-dalek"];

/// The lines of one bench.
#[derive(Debug)]
pub(super) struct Report {
    name: &'static str,
    command: String,
    /// The cargo profile of the measured programs.
    profile: String,
    lines: String,
    n_missed: usize,
}

impl Report {
    pub(super) fn begin(name: &'static str) -> Self {
        Self::with_arguments(name, name)
    }

    /// Begins the report between the marks of `name`, for a command with other arguments.
    pub(super) fn with_arguments(name: &'static str, arguments: &str) -> Self {
        let command = format!("cargo xtask bench {arguments}");
        println!("==> {command}");
        Self { name, command, profile: "release".to_owned(), lines: String::new(), n_missed: 0 }
    }

    /// Takes the profile from the name of the directory that has the measured programs.
    pub(super) fn of_programs(self, dir: &Path) -> Self {
        Self { profile: dir.file_name().unwrap_or_default().display().to_string(), ..self }
    }

    /// Says a line.
    pub(super) fn line(&mut self, line: &str) {
        println!("{line}");
        self.lines += line.trim_end();
        self.lines.push('\n');
    }

    /// Says a figure of which nothing is asked.
    pub(super) fn figure(&mut self, what: &str, figure: impl std::fmt::Display) {
        self.line(&format!("{what:<56} {figure:>8}"));
    }

    /// Says a ratio that is to be `least` or more.
    pub(super) fn at_least(&mut self, what: &str, ratio: f64, least: f64) {
        self.judge(what, ratio, &format!(">= {least}"), ratio >= least);
    }

    /// Says a figure that is to be `most` or less.
    pub(super) fn at_most(&mut self, what: &str, figure: f64, most: f64) {
        self.judge(what, figure, &format!("<= {most:.1}"), figure <= most);
    }

    fn judge(&mut self, what: &str, figure: f64, asked: &str, holds: bool) {
        let line = judged(what, figure, asked, holds);
        self.n_missed += usize::from(!holds);
        self.line(&line);
    }

    /// Records a measurement that failed, and counts it as missed.
    pub(super) fn failure(&mut self, what: &str) {
        self.repeat(&format!("{what}{MISSED}"));
    }

    /// Says a line that another report has judged.
    pub(super) fn repeat(&mut self, line: &str) {
        self.n_missed += usize::from(line.ends_with(MISSED));
        self.line(line);
    }

    /// How many figures miss what is asked of them.
    pub(super) fn n_missed(&self) -> usize {
        self.n_missed
    }

    /// Puts the lines where the document has those of an earlier run.
    pub(super) fn write_into(&self, project: &Project) -> Result<()> {
        self.write_with_setting(project, &setting(project)?)
    }

    /// Writes the lines under a [`setting`] that was determined earlier.
    pub(super) fn write_with_setting(&self, project: &Project, setting: &str) -> Result<()> {
        let path = project.root.join(DOCUMENT);
        let Self { profile, command, lines, .. } = self;
        let block = format!("{setting}, {profile} profile\n$ {command}\n{lines}");
        let document = replaced(&fs::read_to_string(&path)?, self.name, &block)?;
        Ok(fs::write(path, document)?)
    }
}

/// Fails if the document has no marks for the report `name`.
pub(super) fn ensure_marks(project: &Project, name: &str) -> Result<()> {
    replaced(&fs::read_to_string(project.root.join(DOCUMENT))?, name, "").map(drop)
}

/// The document with `block` between the marks of `name`.
fn replaced(document: &str, name: &str, block: &str) -> Result<String> {
    let (begin, end) =
        (format!("<!-- bench {name}:begin -->\n"), format!("<!-- bench {name}:end -->"));
    let missing = || format!("{DOCUMENT} has no marks for `{name}`");
    let (before, rest) = document.split_once(&begin).with_context(missing)?;
    let (_, after) = rest.split_once(&end).with_context(missing)?;
    Ok(format!("{before}{begin}```text\n{block}```\n{end}{after}"))
}

/// The machine, the versions and the commit.
pub(super) fn setting(project: &Project) -> Result<String> {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let model = info.lines().find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let model = model.map_or("an unknown processor", |(_, model)| model);
    let cores = thread::available_parallelism()?;
    let system = capture(Command::new("uname").args(["-sr"]))?;
    let rustc = capture(Command::new("rustc").arg("--version"))?;
    let rustc: Vec<_> = rustc.split_whitespace().take(2).collect();
    let mut setting = format!("{cores} cores of {model}, {}, {}", system.trim(), rustc.join(" "));
    let lock = fs::read_to_string(project.root.join("Cargo.lock"))?;
    for name in CRATES {
        write!(setting, ", {name} {}", locked(&lock, name).context("no such crate")?)?;
    }
    write!(setting, ", commit {}", commit(&project.root)?)?;
    Ok(setting)
}

/// Returns the checked-out commit, with `-dirty` if a file other than the document has changed.
fn commit(root: &Path) -> Result<String> {
    let git = |args: &[&str]| capture(Command::new("git").current_dir(root).args(args));
    let commit = git(&["describe", "--always"])?;
    let changed = git(&["diff", "--name-only", "HEAD"])?;
    let suffix = if changed.lines().all(|file| file == DOCUMENT) { "" } else { "-dirty" };
    Ok(format!("{}{suffix}", commit.trim()))
}

/// The version of a crate in the lock file; the newest, if there are several.
fn locked<'a>(lock: &'a str, name: &str) -> Option<&'a str> {
    let package = format!("name = \"{name}\"\nversion = \"");
    let (_, rest) = lock.rsplit_once(&package)?;
    rest.split('"').next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_go_between_the_marks_of_their_bench() {
        let marks =
            |text: &str| format!("a\n<!-- bench x:begin -->\n{text}<!-- bench x:end -->\nb\n");
        let document = replaced(&marks("old\n"), "x", "new\n").unwrap();
        assert_eq!(document, marks("```text\nnew\n```\n"));
        assert!(replaced(&document, "y", "new\n").unwrap_err().to_string().contains("`y`"));
    }

    #[test]
    fn a_figure_that_misses_is_counted() {
        let mut report = Report::begin("x");
        report.at_least("enough", 0.9, 0.9);
        report.at_most("few", 9.0, 9.0);
        assert_eq!(report.n_missed(), 0);
        report.at_least("too little", 0.89, 0.9);
        report.at_most("too many", 9.1, 9.0);
        assert_eq!(report.n_missed(), 2);
        assert!(report.lines.ends_with("<= 9.0  MISSED\n"), "{}", report.lines);
    }

    #[test]
    fn the_version_of_a_crate_is_the_locked_one() {
        let lock =
            "name = \"iroh-base\"\nversion = \"1\"\n\nname = \"iroh\"\nversion = \"2.3.4\"\n";
        assert_eq!(locked(lock, "iroh"), Some("2.3.4"));
        assert_eq!(locked(lock, "roh"), None);
    }
}
