//! The DHT of a scenario: which programs its servers are, and who writes into it besides nodes.

use std::{path::Path, process::Command};

use anyhow::{Result, ensure};
use id_harness::project::{capture, pass, succeeds};

use super::World;
use crate::network::{DHT_HOST, Network, addr};

/// Debian's interpreter, for which its package installs the module. The one in PATH may be another.
const PYTHON: &str = "/usr/bin/python3";
const LARGE_DHT: &str = include_str!("large_dht.py");
/// The addresses of its nodes and of its liars. They are global, since BEP 42 exempts private ones.
const LARGE_DHT_RANGES: [&str; 2] = ["44.0.0.0/6", "48.0.0.0/8"];
const LIBTORRENT_NODES: &str = include_str!("libtorrent_nodes.py");

/// Which programs serve a DHT that means well.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum DhtServers {
    /// The `mainline` crate's servers: of two values with the same sequence number, the last stays.
    Mainline,
    /// libtorrent's nodes, as most of the internet's are: the first stays.
    Libtorrent,
}

/// What a DHT does to nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hostility {
    /// It answers, and nothing that helps.
    Garbage,
    /// It answers nothing.
    Silent,
    /// It sends the packet that crashes mainline 7.
    MalformedPut,
    /// It holds records of strangers, in every server another's.
    Strangers,
}

impl Hostility {
    fn as_str(self) -> &'static str {
        match self {
            Self::Garbage => "garbage",
            Self::MalformedPut => "malformed-put",
            Self::Silent => "silent",
            Self::Strangers => "strangers",
        }
    }
}

impl World {
    /// Starts the DHT's servers, all of the `mainline` crate, and waits until they know each other.
    pub(crate) fn start_dht(&mut self) -> Result<()> {
        self.start_dht_at(&Network::dht_servers())
    }

    /// The same with some of them.
    pub(crate) fn start_dht_at(&mut self, servers: &[String]) -> Result<()> {
        self.help(DHT_HOST, "dht", &[&["dht", "--bind"], &strs(servers)[..]].concat())
    }

    /// Starts a DHT of these servers, and waits until they know each other.
    pub(crate) fn start_dht_of(&mut self, servers: DhtServers) -> Result<()> {
        match servers {
            DhtServers::Mainline => self.start_dht(),
            DhtServers::Libtorrent => self.start_libtorrent_nodes(),
        }
    }

    fn start_libtorrent_nodes(&mut self) -> Result<()> {
        let is_installed = succeeds(Command::new(PYTHON).args(["-c", "import libtorrent"]));
        ensure!(is_installed, "libtorrent is missing (package python3-libtorrent)");
        let mut command = self.network.command(DHT_HOST, Path::new(PYTHON));
        command.args(["-c", LIBTORRENT_NODES]).args(Network::dht_servers());
        self.help_by("libtorrent", command)
    }

    /// Starts the model of a DHT of eight million nodes, with these flags of `large_dht.py`.
    pub(crate) fn start_large_dht(&mut self, flags: &[&str]) -> Result<()> {
        let route = |host, args: &[&str]| {
            pass(self.network.command(host, "ip".as_ref()).args(["route", "add"]).args(args))
        };
        for range in LARGE_DHT_RANGES {
            route(DHT_HOST, &["local", range, "dev", "lo"])?;
            for host in 1..=self.n_hosts() {
                route(host, &[range, "via", &addr(DHT_HOST)])?;
            }
        }
        let mut command = self.network.command(DHT_HOST, Path::new(PYTHON));
        command.args(["-c", LARGE_DHT]).args(flags);
        self.help_by("dht", command)
    }

    /// Returns the number of flows that `host` has opened in that model.
    pub(crate) fn n_dht_flows(&self, host: usize) -> Result<usize> {
        Ok(self.printed("dht", "flow")?.iter().filter(|it| **it == addr(host)).count())
    }

    /// Writes `n_items` items with the `mainline` crate's client on `host`. Returns how many of them
    /// other such clients have read.
    pub(crate) fn run_dht_control(&self, host: usize, n_items: usize) -> Result<usize> {
        let mut control = self.network.command(host, &self.tools.lab);
        control.args(["dht-control", "--items", &n_items.to_string()]);
        Ok(capture(&mut control)?.trim().parse()?)
    }

    /// Starts servers that are of no help, or worse.
    pub(crate) fn start_hostile_dht(
        &mut self,
        hostility: Hostility,
        servers: &[String],
    ) -> Result<()> {
        let args = ["hostile-dht", "--mode", hostility.as_str(), "--bind"];
        self.help(DHT_HOST, "hostile-dht", &[&args, &strs(servers)[..]].concat())
    }

    /// Lets a node that can't be reached be the first to write into the DHT, in every minute. Returns
    /// when it has written for this one.
    pub(crate) fn start_dead_writer(&mut self, host: usize) -> Result<()> {
        let servers = Network::dht_servers();
        self.help(host, "dead-writer", &[&["dead-writer", "--dht"], &strs(&servers)[..2]].concat())
    }
}

fn strs(strings: &[String]) -> Vec<&str> {
    strings.iter().map(String::as_str).collect()
}
