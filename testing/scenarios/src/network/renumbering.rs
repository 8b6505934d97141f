//! New addresses for hosts on which nodes run.

use std::{fmt::Write as _, path::Path};

use anyhow::Result;

use super::{HUB, Network, addr, addr6};

impl Network {
    /// Replaces the addresses of all hosts. The DHT and the DNS server keep theirs.
    pub(crate) fn renumber(&mut self) -> Result<()> {
        self.renumbered = true;
        (1..=self.n_hosts).try_for_each(|host| self.configure(host, &renumber_script(host)))
    }
}

/// A host's addresses after everybody got new ones.
pub(super) fn renumbered(host: usize) -> (String, String) {
    (format!("10.77.100.{host}"), format!("fd77::100:{host}"))
}

fn renumber_script(host: usize) -> String {
    let (v4, v6) = renumbered(host);
    // The kernel removes the default route together with the address.
    let mut script = format!(
        "addr del {}/16 dev eth0\n\
         addr add {v4}/16 brd + dev eth0\n\
         route replace default via {HUB}\n",
        addr(host)
    );
    if Path::new("/proc/sys/net/ipv6").exists() {
        let _ = write!(
            script,
            "addr del {}/64 dev eth0\naddr add {v6}/64 dev eth0 nodad\n",
            addr6(host)
        );
    }
    script
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn new_addresses_are_nobodys_old_ones() {
        let old: Vec<String> = (0..=99).flat_map(|host| [addr(host), addr6(host)]).collect();
        for host in 1..=99 {
            let (v4, v6) = renumbered(host);
            assert!(!old.contains(&v4) && !old.contains(&v6), "{v4} {v6}");
        }
    }
}
