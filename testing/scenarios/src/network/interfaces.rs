//! Hosts that have more than one network, or no IPv4.

use std::process::Command;

use anyhow::Result;

use super::{Network, add_wire, addr, addr6, batch, port};

/// The bridge of the second local network.
const ANNEX: &str = "annex";
/// How many networks of containers a host gets. Origin: one more than an announcement has addresses.
const N_BRIDGES: usize = 9;
/// The link-local address of a name server.
pub(super) const LINK_LOCAL: &str = "fe80::53";

impl Network {
    /// Adds eight container networks to the `docker0` that every host has.
    pub(crate) fn add_container_bridges(&self, host: usize) -> Result<()> {
        let script: String = (2..=N_BRIDGES).map(bridge_script).collect();
        self.configure(host, &script)
    }

    /// Gives a host nine interfaces that lead nowhere, as a cable that isn't plugged in.
    pub(crate) fn add_dead_interfaces(&self, host: usize) -> Result<()> {
        let script: String = (1..=N_BRIDGES).map(dead_script).collect();
        self.configure(host, &script)
    }

    /// Moves each host but the first to a local network of its own, in which the first is as well.
    pub(crate) fn give_each_a_network(&self) -> Result<()> {
        for host in 2..=self.n_hosts {
            let (wire, lan, interface) =
                (format!("wire{host}"), format!("lan{host}"), format!("eth{host}"));
            add_wire(&wire, &self.namespace(1), &interface)?;
            let script = format!(
                "link add {lan} type bridge\nlink set {lan} up\n\
                 link set {wire} up\nlink set {wire} master {lan}\nlink set {} master {lan}\n",
                port(host)
            );
            batch(Command::new("ip"), &script)?;
            let address = |at| format!("10.{}.0.{at}/24 brd + dev", 100 + host);
            let first = format!("link set {interface} up\naddr add {} {interface}\n", address(1));
            self.configure(1, &first)?;
            let (old, new) = (addr(host), address(2));
            self.configure(host, &format!("addr del {old}/16 dev eth0\naddr add {new} eth0\n"))?;
        }
        Ok(())
    }

    /// Gives hosts a second card each, in 10.78.0.0/16.
    pub(crate) fn add_second_cards(&self, hosts: &[usize]) -> Result<()> {
        batch(Command::new("ip"), "link add second type bridge\nlink set second up\n")?;
        for host in hosts {
            let wire = format!("second{host}");
            add_wire(&wire, &self.namespace(*host), "eth1")?;
            batch(Command::new("ip"), &format!("link set {wire} up master second\n"))?;
            self.configure(
                *host,
                &format!("link set eth1 up\naddr add 10.78.0.{host}/16 dev eth1\n"),
            )?;
        }
        Ok(())
    }

    /// Moves a host to a second local network. `between` is in both, and forwards nothing.
    pub(crate) fn move_to_annex(&mut self, host: usize, between: usize) -> Result<()> {
        let wire = format!("annex{between}");
        add_wire(&wire, &self.namespace(between), "eth1")?;
        let script = format!(
            "link add {ANNEX} type bridge\nlink set {ANNEX} up\n\
             link set {wire} up\nlink set {wire} master {ANNEX}\n\
             link set {} master {ANNEX}\n",
            port(host)
        );
        batch(Command::new("ip"), &script)?;
        let ((v4, v6), (between_v4, between_v6)) = (in_annex(host), in_annex(between));
        self.configure(
            between,
            &format!(
                "link set eth1 up\naddr add {between_v4}/16 brd + dev eth1\n\
                 addr add {between_v6}/64 dev eth1 nodad\n"
            ),
        )?;
        self.configure(
            host,
            &format!(
                "addr del {}/16 dev eth0\naddr del {}/64 dev eth0\n\
                 addr add {v4}/16 brd + dev eth0\naddr add {v6}/64 dev eth0 nodad\n",
                addr(host),
                addr6(host)
            ),
        )?;
        self.annexed.insert(host);
        Ok(())
    }

    /// Gives a host the link-local address at which [`Dns::LinkLocal`](super::Dns::LinkLocal) looks for the name server,
    /// and returns it with the interface.
    pub(crate) fn add_link_local(&self, host: usize) -> Result<String> {
        self.configure(host, &format!("addr add {LINK_LOCAL}/64 dev eth0 nodad\n"))?;
        Ok(format!("{LINK_LOCAL}%eth0"))
    }

    /// Takes IPv4 from all hosts but the DHT's.
    pub(crate) fn drop_v4(&self) -> Result<()> {
        let drop = |host| {
            self.configure(
                host,
                &format!("addr del {}/16 dev eth0\nlink del docker0\n", addr(host)),
            )
        };
        (1..=self.n_hosts).try_for_each(drop)
    }
}

/// A host's addresses in the second local network.
pub(super) fn in_annex(host: usize) -> (String, String) {
    (format!("10.78.0.{host}"), format!("fd78::{host}"))
}

/// Returns the script for the `n`th bridge of Docker, with one container.
pub(super) fn bridge_script(n: usize) -> String {
    let name = if n == 1 { "docker0".to_owned() } else { format!("br-{n:012x}") };
    format!(
        "link add {name} type bridge\nlink set {name} up\n\
         addr add 172.{}.0.1/16 brd + dev {name}\n\
         link add veth{n} type veth peer name inner{n}\n\
         link set veth{n} up\nlink set inner{n} up\nlink set veth{n} master {name}\n",
        16 + n
    )
}

fn dead_script(n: usize) -> String {
    format!(
        "link add dead{n} type veth peer name end{n}\nlink set dead{n} up\n\
         addr add 10.{}.0.1/24 brd + dev dead{n}\n",
        50 + n
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bridges_come_before_the_local_network_in_every_order() {
        assert!(bridge_script(1).contains("addr add 172.17.0.1/16"));
        assert!(bridge_script(N_BRIDGES).contains("link add br-000000000009 type bridge"));
        assert_eq!(in_annex(2), ("10.78.0.2".to_owned(), "fd78::2".to_owned()));
    }
}
