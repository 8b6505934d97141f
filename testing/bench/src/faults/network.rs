//! The network of a trial: a namespace for each host, and the sandbox's own as their router.
//!
//! Faults apply to forwarded packets only, so the benchmark always reaches every member.

use std::{
    fs,
    net::Ipv4Addr,
    ops::Range,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context, Result, ensure};
use id_harness::project::capture;

/// The most members in a network. Origin: they share a /24 with the relay and the router.
pub(super) const MAX_MEMBERS: usize = 199;
/// The host of the relay.
pub(super) const RELAY: usize = MAX_MEMBERS;
/// The TUN device of the delay queue.
pub(super) const QUEUE_DEVICE: &str = "queue";
const ROUTER: Ipv4Addr = Ipv4Addr::new(10, 99, 0, 254);

/// Returns a host's address.
pub(super) fn addr(host: usize) -> Ipv4Addr {
    Ipv4Addr::new(10, 99, 0, u8::try_from(host + 1).expect("hosts fit into a /24"))
}

/// Hosts around a router.
#[derive(Debug)]
pub(super) struct Network {
    /// The directory in which the namespaces are mounted.
    dir: PathBuf,
}

impl Network {
    /// Creates the router and `hosts`. Fails outside a new network namespace.
    pub(super) fn build(dir: &Path, mut hosts: impl Iterator<Item = usize>) -> Result<Self> {
        let up = capture(Command::new("ip").args(["-br", "link", "show", "up"]))?;
        ensure!(up.trim().is_empty(), "not in a sandbox: an interface is up");
        // Delayed packets return through the queue's device, which reverse path filters reject.
        for (key, value) in
            [("ip_forward", "1"), ("conf/all/rp_filter", "0"), ("conf/default/rp_filter", "0")]
        {
            fs::write(format!("/proc/sys/net/ipv4/{key}"), value)?;
        }
        ip(&format!("link set lo up\naddr add {ROUTER}/32 dev lo"))?;
        nft(&format!(
            "add table ip bench\n\
             add chain ip bench sent {{ type filter hook forward priority -1; }}\n\
             add rule ip bench sent iifname != \"{QUEUE_DEVICE}\" ip saddr != {} counter\n\
             add chain ip bench fault {{ type filter hook forward priority 0; }}\n",
            addr(RELAY)
        ))?;
        let network = Self { dir: dir.to_owned() };
        hosts.try_for_each(|host| network.add(host))?;
        Ok(network)
    }

    fn add(&self, host: usize) -> Result<()> {
        let (namespace, port, addr) = (self.namespace(host), port(host), addr(host));
        id_scenarios::make_namespace(&namespace)?;
        id_scenarios::add_wire(&port, &namespace, "eth0")?;
        ip(&format!("link set {port} up\nroute add {addr} dev {port}"))?;
        let mut command = self.command(host, "ip".as_ref());
        command.args(["-batch", "-"]);
        // With segmentation offload, the router would drop a whole batch as one packet.
        let script = format!(
            "link set lo up\n\
             link set eth0 gso_max_segs 1 addrgenmode none\n\
             link set eth0 up\n\
             addr add {addr}/32 dev eth0\n\
             route add default via {ROUTER} dev eth0 onlink\n"
        );
        id_scenarios::batch(command, &script)
    }

    /// Returns a command that runs `program` on `host`.
    pub(super) fn command(&self, host: usize, program: &Path) -> Command {
        id_scenarios::in_namespace(&self.namespace(host), &program.to_string_lossy())
    }

    /// Drops the packets that match an nft expression; an empty one matches all.
    pub(super) fn drop_packets(&self, expression: &str) -> Result<()> {
        nft(&format!("add rule ip bench fault {expression} drop\n"))
    }

    /// Stops dropping packets.
    pub(super) fn repair(&self) -> Result<()> {
        nft("flush chain ip bench fault\n")
    }

    /// Routes all packets from `senders` into [`QUEUE_DEVICE`].
    pub(super) fn divert(&self, senders: Range<usize>) -> Result<()> {
        let rules = senders.map(|host| format!("rule add iif {} table 7\n", port(host)));
        ip(&format!(
            "link set {QUEUE_DEVICE} txqueuelen 10000 up\n\
             route add 10.99.0.0/24 dev {QUEUE_DEVICE} table 7\n{}",
            rules.collect::<String>()
        ))
    }

    /// Returns the bytes that members have sent, including IP headers and dropped packets.
    pub(super) fn bytes_sent(&self) -> Result<u64> {
        let chain = capture(Command::new("nft").args(["list", "chain", "ip", "bench", "sent"]))?;
        let mut words = chain.split_whitespace().skip_while(|word| *word != "bytes");
        Ok(words.nth(1).context("nft lists no counter")?.parse()?)
    }

    fn namespace(&self, host: usize) -> PathBuf {
        self.dir.join(format!("net{host}"))
    }
}

/// Returns the router's interface to `host`.
fn port(host: usize) -> String {
    format!("host{host}")
}

/// Runs the commands of `ip` in `script`.
pub(super) fn ip(script: &str) -> Result<()> {
    id_scenarios::batch(Command::new("ip"), script)
}

/// Runs the commands of `nft` in `script`.
pub(super) fn nft(script: &str) -> Result<()> {
    let mut command = Command::new("nft");
    command.args(["-f", "-"]);
    id_scenarios::batch(command, script)
}
