//! A network namespace with only a loopback interface, whose byte counter therefore counts only our programs.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::Path,
    process::{Command, Stdio},
};

use crate::{
    Process, Watchdog,
    namespaces::{self, Needed},
};
use anyhow::{Context, Result, ensure};

const PROGRAMS: [Needed; 3] =
    [namespaces::UNSHARE, ("nsenter", "--version", "util-linux"), ("ip", "-V", "iproute2")];
const UP: &str = "ip link set lo up";
/// Keeps the namespace until its standard input is closed.
const KEEP: &str = "echo up && exec cat";

/// Why the system grants no such namespace, if it doesn't.
pub fn obstacle() -> Option<String> {
    namespaces::obstacle(&PROGRAMS, UP)
}

/// A namespace, kept open by a process that does nothing else.
#[derive(Debug)]
pub struct Loopback {
    keeper: Process,
}

impl Loopback {
    /// Makes one; it ends with whatever `watchdog` ends.
    pub fn new(watchdog: &Watchdog) -> Result<Self> {
        let mut keeper = Command::new("unshare");
        keeper.args(["--user", "--map-root-user", "--net", "sh", "-c", &format!("{UP} && {KEEP}")]);
        let mut keeper = watchdog.spawn(keeper.stdin(Stdio::piped()).stdout(Stdio::piped()))?;
        let mut said = String::new();
        let stdout = keeper.take_stdout().context("stdout isn't a pipe")?;
        BufReader::new(stdout).read_line(&mut said)?;
        ensure!(said == "up\n", "a network of its own can't be made");
        Ok(Self { keeper })
    }

    /// `program` in there. Its process id is that of the command.
    pub fn command(&self, program: &Path) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--preserve-credentials", "--user", "--net", "--target"]);
        command.arg(self.keeper.id().to_string()).arg(program);
        command
    }

    /// How many bytes were carried since it was made.
    pub fn n_bytes(&self) -> Result<u64> {
        let path = format!("/proc/{}/net/dev", self.keeper.id());
        parse_n_bytes(&fs::read_to_string(path)?).context("no loopback interface")
    }
}

/// What `lo` received, which is what was sent there.
fn parse_n_bytes(devices: &str) -> Option<u64> {
    let counts = devices.lines().find_map(|line| line.trim_start().strip_prefix("lo:"))?;
    counts.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;

    #[test]
    fn bytes_of_the_loopback_interface_are_read() {
        let devices =
            "Inter-|   Receive\n face |bytes    packets\n  eth0: 9 1\n    lo: 4711 12 0\n";
        assert_eq!(parse_n_bytes(devices), Some(4711));
        assert_eq!(parse_n_bytes("  eth0: 9 1\n"), None);
    }

    #[test]
    #[ignore = "needs user namespaces and bash"]
    fn only_those_inside_are_counted() {
        let scratch = tempfile::tempdir().unwrap();
        let watchdog = Watchdog::start(&scratch.path().join("files")).unwrap();
        let loopback = Loopback::new(&watchdog).unwrap();
        let before = loopback.n_bytes().unwrap();

        let outside = UdpSocket::bind("127.0.0.1:0").unwrap();
        outside.send_to(&[0; 1000], outside.local_addr().unwrap()).unwrap();
        assert_eq!(loopback.n_bytes().unwrap(), before);

        // Nobody listens there; the datagram travels nevertheless.
        let mut send = loopback.command(Path::new("bash"));
        crate::project::pass(send.args(["-c", "echo hello >/dev/udp/127.0.0.1/9"])).unwrap();
        assert!(loopback.n_bytes().unwrap() > before);
    }
}
