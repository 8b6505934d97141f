//! Compares the report of the member's `doctor` with the fault that the line really has.

use std::fmt;

use anyhow::{Context, Result};
use serde_json::Value;

use super::MEMBER;
use crate::network::Fault;

/// By how many bytes the reported size may fall short of the line's limit.
const SIZE_TOLERANCE: u64 = 4;

/// How a report compares with the truth. The texts quote the report.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Diagnosis {
    True,
    /// It says nothing false, but does not name the failing protocol, direction or size.
    Unknown(String),
    False(String),
}

/// Judges a report for `fault` on the line of `host`.
pub(super) fn judge(report: &Value, fault: Fault, host: usize) -> Diagnosis {
    // The member sees the directions of the hub's line reversed.
    let fault = match fault {
        Fault::UdpIn if host != MEMBER => Fault::UdpOut,
        Fault::UdpOut if host != MEMBER => Fault::UdpIn,
        fault => fault,
    };
    let has_no_udp =
        host == MEMBER && matches!(fault, Fault::UdpIn | Fault::UdpOut | Fault::UdpBoth);
    let vouches = |step: &Value| has_no_udp && step["step"] == "udp" && step["verdict"] == "ok";
    if let Some(step) = steps(report).find(|it| vouches(it) || is_unjust(it, Some(fault))) {
        return Diagnosis::False(step.to_string());
    }
    let Some(line) = steps(report).find(|it| it["step"] == "line") else {
        return Diagnosis::Unknown(report["cause"].to_string());
    };
    let is_true = match (line["cause"].as_str().unwrap_or("unknown"), fault) {
        ("unknown", _) | ("udp", Fault::UdpIn | Fault::UdpOut) => None,
        // Behind NAT, nothing can test the way back while the way out is closed.
        ("udp" | "udp_out", Fault::UdpBoth) => Some(true),
        ("udp_in", Fault::UdpIn) | ("udp_out", Fault::UdpOut) | ("tcp", Fault::Tcp) => Some(true),
        ("packet_size", Fault::Above(limit) | Fault::UdpAbove(limit)) => {
            let sizes = u64::from(limit) - SIZE_TOLERANCE..=limit.into();
            line["max_packet"].as_u64().map(|it| sizes.contains(&it))
        }
        _ => Some(false),
    };
    match is_true {
        Some(true) if is_alarm(line) => Diagnosis::True,
        Some(false) => Diagnosis::False(line.to_string()),
        _ => Diagnosis::Unknown(line.to_string()),
    }
}

/// Returns the step that finds fault with a healthy network, if there is one.
pub(super) fn blamed(report: &Value) -> Result<Option<String>> {
    steps(report).next().context("doctor reports no steps")?;
    Ok(steps(report).find(|it| is_unjust(it, None)).map(Value::to_string))
}

fn steps(report: &Value) -> impl Iterator<Item = &Value> {
    report["steps"].as_array().into_iter().flatten()
}

fn is_alarm(step: &Value) -> bool {
    step["verdict"] == "fault" || step["verdict"] == "warning"
}

/// Returns whether a step blames something that `fault` has not broken.
fn is_unjust(step: &Value, fault: Option<Fault>) -> bool {
    let breaks_udp = fault.is_some_and(|it| it != Fault::Tcp);
    let breaks_tcp = matches!(fault, Some(Fault::Tcp | Fault::Above(_)));
    let blames_hub = step["seen"].as_str().is_some_and(|it| it.contains("no hub works"));
    match step["step"].as_str().unwrap_or_default() {
        "line" | "standing" | "gossip" if fault.is_some() => false,
        "udp" if breaks_udp => false,
        "relay" | "peers" if breaks_tcp && blames_hub => false,
        "line" | "udp" | "relay" | "peers" => is_alarm(step),
        _ => step["verdict"] == "fault",
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::True => "true",
            Self::Unknown(_) => "unknown",
            Self::False(_) => "false",
        })
    }
}
