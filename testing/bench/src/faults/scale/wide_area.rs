//! Delay and loss between the members of a fleet, which all use the loopback interface.

use std::{fs, time::Duration};

use anyhow::Result;

use super::fleet::PEER_PORTS;
use crate::faults::{
    network::{ip, nft},
    queue,
};

/// The TUN device through which the members' packets pass.
pub(super) const DEVICE: &str = "wide";
/// The one-way delay. Origin: half of a round trip across the Atlantic.
const DELAY: Duration = Duration::from_millis(40);
/// The share of packets that is lost in each direction.
const LOSS_PERCENT: u8 = 1;

/// Routes the packets between members through a delay queue. Observers bypass it, and so do clients
/// unless it `delays_clients`.
pub(super) fn install(delays_clients: bool) -> Result<()> {
    queue::spawn(DEVICE, |_| DELAY)?;
    // The kernel must accept packets from and to 127.0.0.1 on another interface than loopback.
    for (key, value) in [("route_localnet", "1"), ("accept_local", "1"), ("rp_filter", "0")] {
        for interface in ["all", DEVICE] {
            fs::write(format!("/proc/sys/net/ipv4/conf/{interface}/{key}"), value)?;
        }
    }
    let ports = format!("{}-{}", PEER_PORTS.start, PEER_PORTS.end - 1);
    let others = if delays_clients { "1-65534" } else { &ports };
    // The rule for local addresses moves behind ours.
    ip(&format!(
        "link set lo up\n\
         link set {DEVICE} txqueuelen 30000 up\n\
         route add default dev {DEVICE} src 127.0.0.1 table 7\n\
         rule add pref 1 iif lo ipproto udp sport {ports} dport {others} table 7\n\
         rule add pref 1 iif lo ipproto udp sport {others} dport {ports} table 7\n\
         rule add pref 1 iif lo ipproto tcp sport {ports} table 7\n\
         rule add pref 1 iif lo ipproto tcp dport {ports} table 7\n\
         rule add pref 2 table local\n\
         rule del pref 0\n"
    ))?;
    nft(&format!(
        "add table ip wide\n\
         add chain ip wide loss {{ type filter hook prerouting priority 0; }}\n\
         add rule ip wide loss iifname {DEVICE} numgen random mod 100 < {LOSS_PERCENT} drop\n"
    ))
}
