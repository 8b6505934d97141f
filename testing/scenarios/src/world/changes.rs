//! Changes while nodes run: of their network, their clocks and their settings.

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use id_harness::{Signal, poll, swarm::REST};

use super::{World, read_addrs};
use crate::network::Side;

/// How long a node may take to read its settings again. Origin: a guess; it takes milliseconds.
const RELOAD_LIMIT: Duration = Duration::from_secs(10);
/// How long clocks run at each intermediate speed. A program notices a new speed when it next reads its clock; the
/// faster its timers run, the sooner it does, and the less clocks differ.
const WARM_UP: Duration = Duration::from_secs(1);

impl World {
    /// Disconnects hosts from the bridge; their interfaces stay up. [`World::heal`] connects them.
    pub(crate) fn switch_off(&self, hosts: &[usize]) -> Result<()> {
        self.network.move_to(Side::Nowhere, hosts)
    }

    /// Moves a host into the site of `other`, as a laptop changes its network.
    pub(crate) fn move_beside(&self, host: usize, other: usize) -> Result<()> {
        self.network.move_beside(host, other)
    }

    /// Gives all hosts new addresses at once, and updates the references of running nodes.
    pub(crate) fn renumber(&mut self) -> Result<()> {
        self.network.renumber()?;
        for (host, node) in &mut self.nodes {
            let dir = self.files.join(format!("data{host:02}"));
            node.addrs = read_addrs(&dir, &self.network.addrs(*host))?;
        }
        Ok(())
    }

    /// Puts the clocks of nodes that start from now on under the control of [`World::advance_clocks`].
    pub(crate) fn control_clocks(&mut self) -> Result<()> {
        self.network.control_clocks()
    }

    /// Advances the nodes' clocks and timers by `time`, at `speed` times the normal speed.
    pub(crate) fn advance_clocks(&mut self, time: Duration, speed: u32) -> Result<()> {
        let mut left = time;
        let slower = [10, 100].into_iter().filter(|slower| *slower < speed);
        for speed in slower {
            left = left.saturating_sub(self.run_clocks(speed, WARM_UP)?);
        }
        self.run_clocks(speed, left / speed)?;
        self.network.set_clocks(self.clocks_ahead, 1)
    }

    /// Runs the nodes' clocks at `speed` for `real` time, and returns by how much they advanced.
    fn run_clocks(&mut self, speed: u32, real: Duration) -> Result<Duration> {
        self.network.set_clocks(self.clocks_ahead, speed)?;
        let started = Instant::now();
        thread::sleep(real);
        let took = started.elapsed();
        self.clocks_ahead += took * (speed - 1);
        Ok(took * speed)
    }

    /// Writes a configuration file for the node on `host`, and returns where it is.
    pub(crate) fn configure(&self, host: usize, text: &str) -> Result<PathBuf> {
        let path = self.files.join(format!("config{host:02}.toml"));
        fs::write(&path, text)?;
        Ok(path)
    }

    /// Sends SIGHUP to the node on `host`, and waits until it has reloaded its settings.
    pub(crate) fn reload(&self, host: usize) -> Result<()> {
        let node = self.node(host)?;
        let count = |event: &str| -> Result<usize> {
            let text = fs::read_to_string(node.log.path())?;
            Ok(text.matches(&format!("\"event\":\"{event}\"")).count())
        };
        let (n_reloads, n_failures) = (count("reloaded")?, count("reload_failed")?);
        node.program.signal(Signal::SIGHUP)?;
        let reloaded = poll(Instant::now() + RELOAD_LIMIT, REST, || {
            ensure!(
                count("reload_failed")? == n_failures,
                "it rejects its new settings: {}",
                node.log.tail()
            );
            Ok((count("reloaded")? > n_reloads).then_some(()))
        })?;
        reloaded.with_context(|| format!("the node on host {host} doesn't heed SIGHUP"))
    }

    /// Deletes the saved peers of a stopped node. Its identity and port stay.
    pub(crate) fn forget_peers(&self, host: usize) -> Result<()> {
        ensure!(!self.nodes.contains_key(&host), "the node on host {host} still runs");
        match fs::remove_file(self.data_dir(host).join("peers")) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(error.into()),
            _ => Ok(()),
        }
    }

    /// Waits until no table of `some` holds any of `others`, and vice versa.
    pub(crate) fn await_expiry(
        &mut self,
        some: &[usize],
        others: &[usize],
        limit: Duration,
    ) -> Result<()> {
        let forgotten = poll(Instant::now() + limit, REST, || {
            self.follow_logs()?;
            let knows = |hosts: &[usize], whom: &[usize]| {
                hosts.iter().any(|host| !self.held(*host, whom).is_empty())
            };
            Ok((!knows(some, others) && !knows(others, some)).then_some(()))
        })?;
        match forgotten {
            Some(()) => Ok(()),
            None => {
                bail!("after {limit:?}, peers beyond the cut haven't expired")
            }
        }
    }
}
