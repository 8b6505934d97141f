//! DNS zones and resolver settings as in a cluster.

use std::{fs::OpenOptions, io::Write};

use anyhow::Result;

use super::World;
use crate::network::{DHT_HOST, DNS_SERVER};

impl World {
    /// Replaces the DNS server by one with these records, given as flags of `id-lab dns`.
    pub(crate) fn serve_zone(&mut self, records: &[String]) -> Result<()> {
        let bind = format!("--bind={DNS_SERVER}:53");
        let args: Vec<_> =
            ["dns", &bind].into_iter().chain(records.iter().map(String::as_str)).collect();
        self.help(DHT_HOST, "dns", &args)
    }

    /// Appends a line to a host's `/etc/hosts` or `/etc/resolv.conf`.
    pub(crate) fn append_etc(&self, host: usize, file: &str, line: impl AsRef<[u8]>) -> Result<()> {
        let mut file =
            OpenOptions::new().append(true).open(self.network.host_dir(host).join(file))?;
        Ok(file.write_all(&[line.as_ref(), b"\n"].concat())?)
    }
}
