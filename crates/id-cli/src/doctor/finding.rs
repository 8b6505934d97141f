//! The result of a step.

use super::Step;

/// The severity of a finding.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Verdict {
    Ok,
    /// Degraded, but nodes may still find each other.
    Warning,
    /// Broken.
    Fault,
    /// Not checked, or a consequence of another step's fault.
    Skipped,
}

impl Verdict {
    /// Returns the stable name.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Fault => "fault",
            Self::Skipped => "skipped",
        }
    }
}

/// One step's outcome.
#[derive(Debug, Clone)]
pub(crate) struct Finding {
    pub(crate) step: Step,
    pub(crate) verdict: Verdict,
    /// The observation, or the reason for skipping.
    pub(crate) seen: String,
    /// The remedy.
    pub(crate) advice: Option<String>,
}

impl Finding {
    pub(super) fn ok(step: Step, seen: impl Into<String>) -> Self {
        Self { step, verdict: Verdict::Ok, seen: seen.into(), advice: None }
    }

    pub(super) fn warning(step: Step, seen: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { step, verdict: Verdict::Warning, seen: seen.into(), advice: Some(advice.into()) }
    }

    pub(super) fn fault(step: Step, seen: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { step, verdict: Verdict::Fault, seen: seen.into(), advice: Some(advice.into()) }
    }

    pub(super) fn skipped(step: Step, why: impl Into<String>) -> Self {
        Self { step, verdict: Verdict::Skipped, seen: why.into(), advice: None }
    }

    /// Marks the finding as a consequence of the step `blamed`.
    pub(super) fn because_of(self, blamed: Step) -> Self {
        let seen = format!("{}; see {}", self.seen, blamed.as_str());
        Self { verdict: Verdict::Skipped, seen, advice: None, ..self }
    }
}
