//! What is around the nodes of a scenario: servers, relays, wires, and peers that aren't ours.

use std::{
    fs::File,
    process::Command,
    time::{Duration, SystemTime},
};

use anyhow::{Context, Result};
use id_harness::{
    Program, Signal, forget_settings, logs,
    project::capture,
    speed::{self, Run},
};

use super::World;
use crate::network::{
    DHT_HOST, DNS_SERVER, Dns, Impairment, Means, Nat, Network, RELAY_NAME, Site, addr, no_tap,
};

/// The delay of every packet that a host sends. Origin: a round trip between the zones of a cloud region takes 1 to 4 ms.
const LATENCY: Duration = Duration::from_millis(2);

/// A node that an adversary is told of and has no use for.
const NOBODY: &str = "8a88e3dd7409f195fd52db2d3cba5d72ca6709bf1d94121bf3748801b40f6f5c";

/// What members of the public network call it on a local one. Origin: protocol.md.
const PUBLIC_SERVICE: &str = "id-316384d01f67";

/// An event that a program was told of.
#[derive(Debug)]
pub(crate) struct MemberEvent {
    /// Such as `lost`.
    pub(crate) what: String,
    /// Of whom, by name.
    pub(crate) peer: String,
    /// The peer's state, such as `out_of_reach`.
    pub(crate) state: String,
    /// Whether the list of peers said the same.
    pub(crate) is_true: bool,
}

impl MemberEvent {
    fn of(line: &str) -> Option<Self> {
        let mut words = line.split(' ');
        let _at: u128 = words.next()?.parse().ok()?;
        let (what, peer) = (words.next()?.to_owned(), words.next()?.to_owned());
        let state = words.next().unwrap_or_default().to_owned();
        Some(Self { what, peer, state, is_true: !line.ends_with("otherwise") })
    }
}

impl World {
    /// Starts a peer that is none of ours, and waits until it looks for others.
    pub(crate) fn start_stock_peer(&mut self, host: usize) -> Result<()> {
        self.help(host, "stock-peer", &["stock-peer"])
    }

    /// Starts somebody who overwrites the places in the DHT of the network that these flags make, and
    /// waits until it has done so once.
    pub(crate) fn start_squatter(&mut self, host: usize, flags: &[&str]) -> Result<()> {
        let target = format!("{NOBODY}@{}:1", addr(host));
        let servers = Network::dht_servers()[..2].join(",");
        let mut command = self.network.command(host, &self.tools.adversary);
        command.args(["dht-squatter", "--target", &target, "--bind", &addr(host)]);
        command.args(["--dht-bootstrap", &servers, "--secs", "600"]).args(flags);
        self.help_by("squatter", command)
    }

    /// Starts a DNS server with one TXT record.
    pub(crate) fn start_dns(&mut self, name: &str, value: &str) -> Result<()> {
        let (bind, record) = (format!("{DNS_SERVER}:53"), format!("{name}={value}"));
        self.help(DHT_HOST, "dns", &["dns", "--bind", &bind, "--txt", &record])
    }

    /// The same with the address of the relay on its own host.
    pub(crate) fn start_dns_with_relay(&mut self) -> Result<()> {
        self.start_dns_with(RELAY_NAME, &addr(DHT_HOST))
    }

    /// The same with the address of any name.
    pub(crate) fn start_dns_with(&mut self, name: &str, ip: &str) -> Result<()> {
        let (bind, record) = (format!("{DNS_SERVER}:53"), format!("{name}={ip}"));
        self.help(DHT_HOST, "dns", &["dns", "--bind", &bind, "--a", &record])
    }

    /// The same with a TXT record, at a link-local address.
    pub(crate) fn start_link_local_dns(&mut self, name: &str, value: &str) -> Result<()> {
        let addr = self.network.add_link_local(DHT_HOST)?;
        let (bind, record) = (format!("{addr}:53"), format!("{name}={value}"));
        self.help(DHT_HOST, "dns", &["dns", "--bind", &bind, "--txt", &record])
    }

    /// Starts a program on id-discovery, in place of the one of that name.
    pub(crate) fn start_member(&mut self, host: usize, name: &str, args: &[&str]) -> Result<()> {
        let bind = format!("{}:0", addr(host));
        self.help(host, name, &[&["member", "--bind", &bind, "--name", name], args].concat())
    }

    /// Where such a program is: `id@ip:port`.
    pub(crate) fn member(&self, name: &str) -> Result<String> {
        self.helper(name)?.value("node")
    }

    /// Returns the values of a helper's lines `key: value` so far.
    pub(crate) fn printed(&self, name: &str, key: &str) -> Result<Vec<String>> {
        let value = |line: &String| Some(line.strip_prefix(key)?.strip_prefix(": ")?.to_owned());
        Ok(self.helper(name)?.said().iter().filter_map(value).collect())
    }

    /// What such a program was told of others so far.
    pub(crate) fn member_events(&self, name: &str) -> Result<Vec<MemberEvent>> {
        Ok(self.helper(name)?.said().iter().filter_map(|line| MemberEvent::of(line)).collect())
    }

    /// Stops a program beside the nodes for a while, or lets it go on.
    pub(crate) fn freeze(&self, name: &str, is_stopped: bool) -> Result<()> {
        let signal = if is_stopped { Signal::SIGSTOP } else { Signal::SIGCONT };
        self.helper(name)?.signal(signal)
    }

    /// Ends a program that was started beside the nodes.
    pub(crate) fn end_helper(&mut self, name: &str) {
        drop(self.helpers.remove(name));
    }

    /// Starts an endpoint that uses iroh's own lookup on the local network, in the public network's name.
    pub(crate) fn start_stock_mdns(&mut self, host: usize) -> Result<()> {
        let bind = format!("{}:4433", addr(host));
        let args = ["stock-mdns", "--bind", &bind, "--service", PUBLIC_SERVICE];
        self.help(host, "stock-mdns", &args)
    }

    /// Until `stock-mdns` has found the node on `host`.
    pub(crate) fn await_stock_find(
        &self,
        host: usize,
        limit: Duration,
    ) -> Result<Option<SystemTime>> {
        let found = format!("found: {}", self.id(host)?);
        let heard = self.helper("stock-mdns")?.hear_within(limit, &[&found]);
        Ok(heard.map(|_| SystemTime::now()))
    }

    /// Starts a relay, and returns its URL.
    pub(crate) fn start_relay(&mut self) -> Result<String> {
        self.start_relay_with(&[])
    }

    /// Starts a relay with more flags, and returns its URL.
    pub(crate) fn start_relay_with(&mut self, flags: &[&str]) -> Result<String> {
        let addr = format!("{}:3340", addr(DHT_HOST));
        self.help(DHT_HOST, "relay", &[&["relay", "--bind", &addr], flags].concat())?;
        Ok(format!("http://{addr}"))
    }

    /// Until `stock-peer` has a node of ours as its neighbour.
    pub(crate) fn await_stock_neighbour(&self, limit: Duration) -> Result<Option<SystemTime>> {
        // It is alone with our nodes.
        let heard = self.helper("stock-peer")?.hear_within(limit, &["neighbour: "]);
        Ok(heard.map(|_| SystemTime::now()))
    }

    /// Changes whom a host asks for names.
    pub(crate) fn set_dns(&self, host: usize, dns: Dns) -> Result<()> {
        self.network.set_dns(host, dns)
    }

    /// Lets nobody be found by mDNS.
    pub(crate) fn mute_mdns(&self) -> Result<()> {
        self.network.mute_mdns()
    }

    /// Moves a host behind a router of its own.
    pub(crate) fn move_home(&mut self, host: usize, nat: Nat) -> Result<()> {
        self.add_site(Site::behind(nat, &format!("192.168.{host}"), host))
    }

    /// Moves hosts behind a router.
    pub(crate) fn add_site(&mut self, site: Site) -> Result<()> {
        self.network.add_site(site)
    }

    /// Sets an environment variable of the programs that start from now on.
    pub(crate) fn set_variable(&mut self, name: &'static str, value: &str) {
        self.network.set_variable(name, value);
    }

    /// Delays packets by [`LATENCY`].
    pub(super) fn add_latency(&mut self) -> Result<()> {
        self.delay(LATENCY, None)
    }

    /// Delays the packets that all hosts send, or `only` one. Nothing may run on them yet.
    pub(crate) fn delay(&mut self, delay: Duration, only: Option<usize>) -> Result<()> {
        let impairment = Impairment { loss_percent: 0, delay, only };
        if self.network.impair_by_netem(impairment) {
            return Ok(());
        }
        self.wire(impairment, 0)
    }

    /// Gives all hosts, on which nothing runs yet, plain wires.
    pub(crate) fn remove_latency(&mut self) -> Result<()> {
        self.network.unplug_all()?;
        self.end_helper("wire");
        self.network.plug_in_plain()
    }

    /// Moves a host to a second local network, in which `between` is as well.
    pub(crate) fn move_to_annex(&mut self, host: usize, between: usize) -> Result<()> {
        self.network.move_to_annex(host, between)
    }

    /// Lets packets from each of the hosts, on which nothing runs yet, get lost or come late. Returns
    /// what is really done, for kernels differ.
    pub(crate) fn impair(&mut self, loss_percent: u8, delay: Duration) -> Result<String> {
        let impairment = Impairment { loss_percent, delay, only: None };
        if self.network.impair_by_netem(impairment) {
            return Ok(impairment.describe(Means::Netem));
        }
        // Each run has bad luck of its own.
        let seed = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?.subsec_nanos();
        self.wire(impairment, seed)?;
        Ok(format!("{}, seed {seed}", impairment.describe(Means::Wire)))
    }

    fn wire(&mut self, impairment: Impairment, seed: u32) -> Result<()> {
        if let Some(obstacle) = no_tap() {
            anyhow::bail!("cannot delay packets: the kernel has no netem, and {obstacle}");
        }
        self.network.unplug_all()?;
        let (delay, loss) =
            (impairment.delay.as_millis().to_string(), impairment.loss_percent.to_string());
        let (seed, ends) = (seed.to_string(), self.network.wire_ends());
        let args = ["wire", "--delay-ms", &delay, "--loss", &loss, "--seed", &seed, "--ends"];
        let mut wire = Command::new(&self.tools.lab);
        wire.args(args).args(ends).args(impairment.only.map(|host| format!("--only={host}")));
        self.help_by("wire", wire)?;
        self.network.plug_in_all()
    }

    /// Starts a farm of peers on `host`, and says where they are.
    pub(crate) fn start_farm(&mut self, host: usize, n_peers: usize) -> Result<Vec<String>> {
        let (n_peers, addr) = (n_peers.to_string(), addr(host));
        self.help(host, "farm", &["farm", "--peers", &n_peers, "--bind", &addr])?;
        let mut said = self.helper("farm")?.said();
        said.retain(|line| line.contains('@'));
        Ok(said)
    }

    /// Asks peers of a farm from `host`, as `crawl_speed` can.
    pub(crate) fn ask_farm(&self, host: usize, args: &[&str], peers: &[String]) -> Result<Run> {
        let program = self.tools.lab.with_file_name("examples").join(speed::PROGRAM);
        speed::ask(self.network.command(host, &program).args(args), peers)
    }

    /// By which path somebody on `host` reaches `peer`, in id-cli's words.
    pub(crate) fn describe_path(&self, host: usize, peer: &str, relay: &str) -> Result<String> {
        let mut ping = self.network.command(host, &self.tools.cli);
        ping.args(["ping", peer, "--relay", relay, "--count", "3"]);
        forget_settings(&mut ping);
        let said = capture(&mut ping)?;
        Ok(format!("id-cli ping from one home to the other: {}", said.trim().replace('\n', "; ")))
    }

    /// What the node on `host` says of the ways by which it looks for others.
    pub(crate) fn describe_channels(&self, host: usize) -> Result<String> {
        let said = capture(&mut self.cli_command(host, &["status"]))?;
        let channels = said.lines().filter(|line| line.starts_with("channel: "));
        Ok(channels.collect::<Vec<_>>().join("\n"))
    }

    pub(crate) fn help(&mut self, host: usize, name: &str, args: &[&str]) -> Result<()> {
        let mut command = self.network.command(host, &self.tools.lab);
        command.args(args);
        self.help_by(name, command)
    }

    /// Starts a helper in place of the one of that name, if there is one, and waits until it is ready.
    pub(super) fn help_by(&mut self, name: &str, mut command: Command) -> Result<()> {
        self.end_helper(name);
        let log = self.files.join(format!("{name}.log"));
        let program = Program::start(&self.watchdog, command.stderr(File::create(&log)?))?;
        let ready = program.hear(&["ready"]);
        ready.with_context(|| format!("{name}'s log ends:\n{}", logs::tail(&log)))?;
        self.helpers.insert(name.to_owned(), program);
        Ok(())
    }

    /// A program that was started beside the nodes.
    pub(super) fn helper(&self, name: &str) -> Result<&Program> {
        self.helpers.get(name).with_context(|| format!("no {name} runs"))
    }
}
