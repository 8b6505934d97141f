//! Runs `id-cli doctor`, and injects the faults that it has to diagnose.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use id_harness::project::pass;
use nix::sys::signal::Signal;
use serde_json::Value;

use super::World;
use crate::network::addr;

/// The result of one run of `id-cli doctor`.
#[derive(Debug)]
pub(crate) struct Report {
    /// The report that `--json` prints.
    pub(crate) json: Value,
    pub(crate) exit_code: Option<i32>,
    pub(crate) took: Duration,
}

impl World {
    /// Runs `id-cli doctor` on `host`, on its data directory and with these settings.
    pub(crate) fn doctor(&self, host: usize, flags: &[&str]) -> Result<Report> {
        let mut doctor = self.cli_command(host, &[&["doctor", "--json"], flags].concat());
        let started = Instant::now();
        let output = doctor.output().context("can't run id-cli")?;
        let took = started.elapsed();
        fs::write(self.files.join(format!("doctor{host:02}.json")), &output.stdout)?;
        fs::write(self.files.join(format!("doctor{host:02}.log")), &output.stderr)?;
        let json = serde_json::from_slice(&output.stdout)
            .with_context(|| format!("no document: {}", String::from_utf8_lossy(&output.stderr)))?;
        Ok(Report { json, exit_code: output.status.code(), took })
    }

    /// Drops all UDP from and to `host` in the network, outside the host's own firewall. TCP
    /// passes. Needs nft.
    pub(crate) fn block_udp(&self, host: usize) -> Result<()> {
        self.network.block_udp(host)
    }

    /// Replaces the firewall of `host` by these rules for inbound packets. Loopback traffic is
    /// always accepted. Needs nft.
    pub(crate) fn set_firewall(&self, host: usize, rules: &str) -> Result<()> {
        let path = self.files.join(format!("firewall{host:02}"));
        let chain = "type filter hook input priority 0; policy accept;\niifname lo accept\n";
        fs::write(
            &path,
            format!("flush ruleset\ntable inet host {{\nchain in {{\n{chain}{rules}\n}}\n}}\n"),
        )?;
        pass(self.network.command(host, "nft".as_ref()).arg("-f").arg(path))
    }

    /// Sends a signal to the node on `host`.
    pub(crate) fn signal(&self, host: usize, signal: Signal) -> Result<()> {
        self.node(host)?.program.signal(signal)
    }

    /// Starts all nodes but the one on `host` again, with other flags.
    pub(crate) fn restart_others(&mut self, host: usize, flags: &[&str]) -> Result<()> {
        let others: Vec<usize> = (1..=self.n_hosts()).filter(|other| *other != host).collect();
        self.stop(&others)?;
        self.start_together(&others, flags).map(drop)
    }

    /// Shifts the wall clock of programs that are started on `host` from now on.
    pub(crate) fn shift_clock(&mut self, host: usize, offset: &str) -> Result<()> {
        self.network.shift_clock(host, offset)
    }

    /// Shifts the wall clock of `host`, also for the programs that have started there since the first call.
    pub(crate) fn set_clock(&self, host: usize, offset: &str) -> Result<()> {
        self.network.set_clock(host, offset)
    }

    /// Starts a peer of a newer protocol version on `host`, and returns its `ID@ADDRESS`.
    pub(crate) fn start_newer_peer(&mut self, host: usize) -> Result<String> {
        let bind = format!("{}:4433", addr(host));
        self.help(host, "newer-peer", &["newer-peer", "--bind", &bind])?;
        self.helper("newer-peer")?.hear(&["@"])
    }
}
