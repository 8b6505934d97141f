//! The figures of a benchmark, which are printed as they are found, and judged by their targets.

use anyhow::{Result, ensure};
use id_harness::figures::{MISSED, judged};

#[derive(Debug, Default)]
pub(super) struct Report {
    n_missed: usize,
}

impl Report {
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
        self.line(&judged(what, figure, asked, holds));
    }

    /// Records a measurement that failed, and counts it as missed.
    pub(super) fn failure(&mut self, what: &str) {
        self.line(&format!("{what}{MISSED}"));
    }

    /// Prints a line, and counts it if it reports a miss.
    pub(super) fn line(&mut self, line: &str) {
        self.n_missed += usize::from(line.ends_with(MISSED));
        println!("{}", line.trim_end());
    }

    /// Fails if a figure has missed its target.
    pub(super) fn finish(self) -> Result<()> {
        ensure!(self.n_missed == 0, "{} figures miss their targets", self.n_missed);
        Ok(())
    }
}

#[cfg(test)]
impl Report {
    pub(super) fn n_missed(&self) -> usize {
        self.n_missed
    }
}
