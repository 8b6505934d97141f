//! The result of a check that didn't fail, including the parts of it that didn't run.

use std::fmt;

use anyhow::{Result, ensure};
use serde::{Deserialize, Serialize};

/// A capability that a machine may lack and that no installation provides.
///
/// These are the only causes of a skip that `--strict` accepts. `docs/testing.md` lists them.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Limit {
    Ipv6,
    PacketDelay,
    Container,
    FastClocks,
    Time,
}

impl Limit {
    fn description(self) -> &'static str {
        match self {
            Self::Ipv6 => "the kernel has no IPv6",
            Self::PacketDelay => "the kernel has neither netem nor /dev/net/tun",
            Self::Container => "systemd can't boot in a container",
            Self::FastClocks => "the processor can't keep up with fast clocks",
            Self::Time => "the machine is too slow to start it in time (--start-within)",
        }
    }
}

/// The cause of a skip.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Skip {
    /// A tool or setting is missing; the text names it.
    Missing(String),
    Machine(Limit),
}

impl fmt::Display for Skip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing(text) => f.write_str(text),
            Self::Machine(limit) => f.write_str(limit.description()),
        }
    }
}

/// The result of a step that didn't fail. The default is a complete pass.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Outcome {
    /// Additional information, such as the number of tests.
    pub(crate) detail: Option<String>,
    /// The name of each part that didn't run, or `None` for the rest of the step, and the cause.
    pub(crate) skips: Vec<(Option<String>, Skip)>,
    /// The scenarios that met a time bound only in their second run, with both times.
    pub(crate) flaky: Vec<String>,
}

impl Outcome {
    /// Returns a complete pass with additional information.
    pub(crate) fn detailed(detail: impl Into<String>) -> Self {
        Self { detail: Some(detail.into()), ..Self::default() }
    }

    /// Returns the outcome of a step that couldn't run to its end.
    pub(crate) fn skipped(cause: Skip) -> Self {
        Self { skips: vec![(None, cause)], ..Self::default() }
    }

    /// Returns a skip if a prerequisite is missing, and a pass otherwise.
    pub(crate) fn unless_missing(missing: Option<impl Into<String>>) -> Self {
        missing.map_or_else(Self::default, |text| Self::skipped(Skip::Missing(text.into())))
    }

    /// Records that one part of the step didn't run.
    pub(crate) fn skip(&mut self, part: &str, cause: Skip) {
        self.skips.push((Some(part.to_owned()), cause));
    }

    /// Returns whether every part ran and passed in its first run.
    pub(crate) fn is_clean(&self) -> bool {
        self.skips.is_empty() && self.flaky.is_empty()
    }

    /// Fails if any skip has a cause other than a [`Limit`].
    pub(crate) fn ensure_nothing_missing(&self) -> Result<()> {
        let missing = self.skips.iter().filter(|(_, cause)| matches!(cause, Skip::Missing(_)));
        let missing: Vec<_> = missing.map(describe).collect();
        ensure!(missing.is_empty(), "--strict allows no such skip:\n{}", missing.join("\n"));
        Ok(())
    }

    /// Returns one line for each skip and each flaky scenario.
    pub(crate) fn remarks(&self) -> impl Iterator<Item = String> {
        let flaky = self.flaky.iter().map(|scenario| format!("FLAKY {scenario}"));
        self.skips.iter().map(describe).chain(flaky)
    }
}

fn describe((part, cause): &(Option<String>, Skip)) -> String {
    match part {
        Some(part) => format!("SKIPPED {part}: {cause}"),
        None => format!("SKIPPED: {cause}"),
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remarks: Vec<_> = self.remarks().collect();
        let is_skipped = self.skips.iter().any(|(part, _)| part.is_none());
        match (is_skipped, remarks.is_empty()) {
            (true, _) => f.write_str(&remarks.join("; "))?,
            (false, true) => f.write_str("passed")?,
            (false, false) => write!(f, "passed, but {}", remarks.join("; "))?,
        }
        self.detail.iter().try_for_each(|detail| write!(f, " ({detail})"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strict_mode_accepts_only_machine_limits() {
        let mut outcome = Outcome::default();
        outcome.skip("dns-aaaa", Skip::Machine(Limit::Ipv6));
        assert!(outcome.ensure_nothing_missing().is_ok() && !outcome.is_clean());
        outcome.skip("double-nat", Skip::Missing("nft is missing".into()));
        let error = outcome.ensure_nothing_missing().unwrap_err().to_string();
        assert!(error.ends_with(":\nSKIPPED double-nat: nft is missing"), "{error}");
    }

    #[test]
    fn display_names_skips_and_flaky_scenarios() {
        assert_eq!(Outcome::detailed("3 tests").to_string(), "passed (3 tests)");
        assert_eq!(Outcome::unless_missing(Some("no jq")).to_string(), "SKIPPED: no jq");
        let flaky = Outcome { flaky: vec!["mdns: 8 s, then 1 s".into()], ..Outcome::default() };
        assert_eq!(flaky.to_string(), "passed, but FLAKY mdns: 8 s, then 1 s");
        assert!(!flaky.is_clean());
    }

    #[test]
    fn limits_are_documented() {
        let page = include_str!("../../docs/testing.md");
        for limit in [Limit::Ipv6, Limit::PacketDelay, Limit::Container, Limit::FastClocks] {
            assert!(page.contains(limit.description()), "{limit:?}");
        }
    }
}
