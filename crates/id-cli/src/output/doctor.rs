//! The output of `doctor`, as text and as JSON.

use std::{
    io::{self, Write},
    time::SystemTime,
};

use id_discovery::daemon::line::Cause;
use id_render::{Tool, json, model::generated_at, sanitize};
use serde::Serialize;

use crate::{
    doctor::{Diagnosis, Facts, Finding},
    output::TOOL,
};

/// The document's version. Additions raise the minor number, breaking changes the major one.
const FORMAT_VERSION: &str = "1.4";

/// The JSON document, described by `docs/doctor.schema.json`.
#[derive(Debug, Serialize)]
pub(crate) struct Document {
    format_version: &'static str,
    generated_at: String,
    tool: Tool,
    network: Network,
    /// The step at fault that is most likely the cause; `None` if there is no fault.
    fault: Option<&'static str>,
    /// The most likely cause, for people.
    cause: String,
    steps: Vec<Step>,
}

#[derive(Debug, Serialize)]
struct Network {
    topic: String,
    tag: String,
    private: bool,
}

#[derive(Debug, Serialize)]
struct Step {
    step: &'static str,
    verdict: &'static str,
    seen: String,
    advice: Option<String>,
    #[serde(flatten)]
    line: Option<Line>,
}

/// The further fields of the step `line`.
#[derive(Debug, Serialize)]
struct Line {
    cause: &'static str,
    max_packet: Option<u16>,
    peer: Option<String>,
}

impl Document {
    pub(crate) fn new(facts: &Facts, diagnosis: &Diagnosis, now: SystemTime) -> Self {
        let config = &facts.config;
        Self {
            format_version: FORMAT_VERSION,
            generated_at: generated_at(now),
            tool: TOOL,
            network: Network {
                topic: config.topic.clone(),
                tag: config.tag.clone(),
                private: config.is_private,
            },
            fault: diagnosis.fault().map(crate::doctor::Step::as_str),
            cause: diagnosis.cause.clone(),
            steps: diagnosis.findings.iter().map(|it| Step::new(it, facts)).collect(),
        }
    }

    pub(crate) fn render_json(&self, out: &mut impl Write) -> io::Result<()> {
        json::pretty(self, out)?;
        out.flush()
    }

    /// Returns the indent for continuation lines of `line`.
    pub(crate) fn indent(line: &str) -> usize {
        let is_step =
            ["ok ", "warning ", "fault ", "skipped ", " "].iter().any(|it| line.starts_with(it));
        if is_step { 24 } else { 0 }
    }

    /// Writes a line per step, its advice below it, and the cause at the end.
    pub(crate) fn render_text(&self, out: &mut impl Write) -> io::Result<()> {
        for Step { step, verdict, seen, advice, .. } in &self.steps {
            writeln!(out, "{verdict:<8} {step:<14} {}", sanitize::text(seen))?;
            if let Some(advice) = advice {
                writeln!(out, "{:<8} {:<14} {}", "", "", sanitize::text(advice))?;
            }
        }
        writeln!(out, "\n{}", sanitize::text(&self.cause))?;
        out.flush()
    }
}

impl Step {
    fn new(finding: &Finding, facts: &Facts) -> Self {
        let report = facts.line.as_ref();
        let line = (finding.step == crate::doctor::Step::Line).then(|| Line {
            cause: report.map_or(Cause::Unknown, |it| it.cause).as_str(),
            max_packet: report.and_then(|it| it.max_packet),
            peer: report.map(|it| it.peer.clone()),
        });
        Self {
            step: finding.step.as_str(),
            verdict: finding.verdict.as_str(),
            seen: finding.seen.clone(),
            advice: finding.advice.clone(),
            line,
        }
    }
}
