//! Faults of a host's line that let some packets pass, and meters for what the line carries.
//!
//! The rules run on the bridge, so the host gets neither an error nor an ICMP message.

use std::{fmt, process::Command};

use anyhow::{Context, Result};
use id_harness::project::{capture, pass};
use serde_json::Value;

use super::{Network, batch, port};

/// The packets that a line drops. Directions are those of its host.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fault {
    UdpIn,
    UdpOut,
    UdpBoth,
    Tcp,
    /// All packets above this size, including the IP header: an MTU black hole.
    Above(u16),
    /// The same, but only for UDP, as behind a router that clamps TCP's segments.
    UdpAbove(u16),
}

/// The counters of a line, for both directions together.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Traffic {
    /// Bytes of TCP, which nodes use only to reach hubs.
    pub(crate) tcp: u64,
    /// Bytes of UDP, without mDNS.
    pub(crate) udp: u64,
    pub(crate) n_dropped: u64,
}

impl Network {
    /// Prepares the line of `host` for [`Network::set_fault`] and [`Network::traffic`].
    pub(crate) fn meter(&self, host: usize) -> Result<()> {
        // With segmentation offload, up to 64 KiB cross a veth as one packet, whose size says
        // nothing about those that a router would see.
        self.configure(host, "link set eth0 gso_max_segs 1")?;
        let port = port(host);
        nft(&format!(
            "table bridge {port} {{
                counter by_tcp {{}}
                counter by_udp {{}}
                counter dropped {{}}
                chain fault {{}}
                chain line {{
                    jump fault
                    meta l4proto tcp counter name by_tcp
                    udp dport != 5353 counter name by_udp
                }}
                chain ports {{
                    type filter hook forward priority 0
                    iifname {port} jump line
                    oifname {port} jump line
                }}
            }}\n"
        ))
    }

    /// Replaces the fault of a metered line.
    pub(crate) fn set_fault(&self, host: usize, fault: Option<Fault>) -> Result<()> {
        let port = port(host);
        let matches = fault.iter().flat_map(|it| it.matches(&port));
        let rules: String = matches
            .map(|it| format!("add rule bridge {port} fault {it} counter name dropped drop\n"))
            .collect();
        nft(&format!("flush chain bridge {port} fault\n{rules}"))
    }

    /// Limits what `host` receives to a rate such as `2mbit`, behind a home router's long queue.
    pub(crate) fn limit_rate(&self, host: usize, rate: &str) -> Result<()> {
        let mut tc = Command::new("tc");
        tc.args(["qdisc", "replace", "dev", &port(host), "root", "tbf", "rate", rate]);
        pass(tc.args(["burst", "16k", "latency", "300ms"]))
    }

    /// Reads the counters of a metered line.
    pub(crate) fn traffic(&self, host: usize) -> Result<Traffic> {
        let args = ["-j", "list", "counters", "table", "bridge", &port(host)];
        let list: Value = serde_json::from_str(&capture(Command::new("nft").args(args))?)?;
        let read = |name: &str, unit: &str| {
            let mut counters = list["nftables"].as_array()?.iter().map(|it| &it["counter"]);
            counters.find(|it| it["name"] == name)?[unit].as_u64()
        };
        Ok(Traffic {
            tcp: read("by_tcp", "bytes").context("no counter of TCP")?,
            udp: read("by_udp", "bytes").context("no counter of UDP")?,
            n_dropped: read("dropped", "packets").context("no counter of drops")?,
        })
    }
}

impl Fault {
    /// Returns nft's expressions for the packets to drop at the bridge's `port`.
    fn matches(self, port: &str) -> Vec<String> {
        // IPv6's length field excludes its header.
        let above = |only: &str, size: u16| {
            vec![format!("{only} ip length > {size}"), format!("{only} ip6 length > {}", size - 40)]
        };
        match self {
            Self::UdpIn => vec![format!("oifname {port} meta l4proto udp")],
            Self::UdpOut => vec![format!("iifname {port} meta l4proto udp")],
            Self::UdpBoth => vec!["meta l4proto udp".to_owned()],
            Self::Tcp => vec!["meta l4proto tcp".to_owned()],
            Self::Above(size) => above("", size),
            Self::UdpAbove(size) => above("meta l4proto udp", size),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UdpIn => f.write_str("udp-in"),
            Self::UdpOut => f.write_str("udp-out"),
            Self::UdpBoth => f.write_str("udp-both"),
            Self::Tcp => f.write_str("tcp"),
            Self::Above(size) => write!(f, "mtu-{size}"),
            Self::UdpAbove(size) => write!(f, "udp-{size}"),
        }
    }
}

fn nft(script: &str) -> Result<()> {
    let mut nft = Command::new("nft");
    nft.args(["-f", "-"]);
    batch(nft, script)
}
