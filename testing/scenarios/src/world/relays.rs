//! Relays as an operator runs them, and how nodes fare with them.

use std::{
    path::Path,
    process::Command,
    time::{Duration, Instant, SystemTime},
};

use anyhow::{Context, Result, ensure};
use id_harness::{poll, project::capture, swarm::REST};
use serde_json::Value;

use super::World;
use crate::network::{DHT_HOST, Dns, RELAY_NAME, addr};

/// What makes certificates, as an operator is told to run it.
pub(crate) const CERTIFY: &str = include_str!("../../../../packaging/relay/certify");

const RELAY_TOKEN: &str = "token-of-the-relay";
const PROXY_PORT: u16 = 3128;
const PROXY_PASSWORD: &str = "open%40sesame";
/// `lab:open@sesame` in Base64.
const PROXY_BASIC: &str = "bGFiOm9wZW5Ac2VzYW1l";
/// Text that must appear in no log.
pub(crate) const CREDENTIALS: [&str; 3] = [RELAY_TOKEN, "sesame", PROXY_BASIC];

impl World {
    /// Starts a proxy that leads to the relay of [`World::start_own_relay`], and returns its URL with credentials.
    pub(crate) fn start_proxy(&mut self) -> Result<String> {
        let (bind, target) =
            (format!("{}:{PROXY_PORT}", addr(DHT_HOST)), format!("{RELAY_NAME}:443"));
        let args = ["proxy", "--bind", &bind, "--target", &target, "--basic", PROXY_BASIC];
        self.help(DHT_HOST, "proxy", &args)?;
        Ok(format!("http://lab:{PROXY_PASSWORD}@{bind}"))
    }

    /// Drops all TCP and UDP that hosts send, except to the proxy.
    pub(crate) fn allow_only_proxy(&self) -> Result<()> {
        self.network.filter(&format!("meta l4proto udp drop\ntcp dport != {PROXY_PORT} drop"))
    }

    /// The URL of a relay that [`World::start_relay_on`] starts on `host`.
    pub(crate) fn relay_on(&self, host: usize) -> String {
        format!("http://{}:3340", addr(host))
    }

    /// Starts a relay on a host of its own.
    pub(crate) fn start_relay_on(&mut self, host: usize) -> Result<()> {
        let bind = format!("{}:3340", addr(host));
        self.help(host, &format!("relay-{host}"), &["relay", "--bind", &bind])
    }

    /// Starts a relay with address discovery, whose certificate an authority of the operator's own has signed. Programs
    /// that start from now on trust that, and have its token. Returns its URL.
    pub(crate) fn start_own_relay(&mut self) -> Result<String> {
        let dir = self.files.join("certificates");
        std::fs::create_dir_all(&dir)?;
        let mut certify = Command::new("sh");
        certify.args(["-c", CERTIFY, "certify", RELAY_NAME]).current_dir(&dir);
        let output = certify.output().context("can't run sh")?;
        let said = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "no certificate: {said}");
        self.set_variable("SSL_CERT_FILE", &dir.join("ca.crt").to_string_lossy());
        self.start_certified_relay(&dir, RELAY_TOKEN)
    }

    /// Starts such a relay with the certificate in `dir`. Programs get the token, but no trust in the certificate.
    pub(crate) fn start_certified_relay(&mut self, dir: &Path, token: &str) -> Result<String> {
        self.set_variable("ID_RELAY_TOKEN", token);
        self.start_dns_with_relay()?;
        (1..=self.n_hosts()).try_for_each(|host| self.set_dns(host, Dns::Served))?;
        let (bind, dir) = (format!("{}:443", addr(DHT_HOST)), dir.display().to_string());
        let args = ["relay", "--bind", &bind, "--cert-dir", &dir, "--token", token];
        self.help(DHT_HOST, "relay", &args)?;
        Ok(format!("https://{RELAY_NAME}"))
    }

    /// Waits until the node on `host` reaches the one on `other` without a relay; `None` if it never does.
    pub(crate) fn await_direct_path(
        &self,
        host: usize,
        other: usize,
        limit: Duration,
    ) -> Result<Option<SystemTime>> {
        let other = self.id(other)?;
        poll(Instant::now() + limit, REST, || {
            let known: Value = serde_json::from_str(&self.get(host, "/peers.json")?)?;
            let peers = known["peers"].as_array().context("there are no peers")?;
            let is_direct = |peer: &Value| peer["node_id"] == other && peer["path"] == "direct";
            Ok(peers.iter().any(is_direct).then(SystemTime::now))
        })
    }

    /// Waits until each node of `hosts` has won a neighbour after `start`.
    pub(crate) fn await_new_neighbours(
        &mut self,
        hosts: &[usize],
        start: SystemTime,
        limit: Duration,
    ) -> Result<Option<SystemTime>> {
        poll(Instant::now() + limit, REST, || {
            self.follow_logs()?;
            let won = |host: &usize| self.nodes.get(host)?.log.neighbour_after(start);
            let won: Option<Vec<SystemTime>> = hosts.iter().map(won).collect();
            Ok(won.and_then(|won| won.into_iter().max()))
        })
    }

    /// The ticket that `id-cli ticket` makes of the node on `host`.
    pub(crate) fn cli_ticket(&self, host: usize) -> Result<String> {
        Ok(capture(&mut self.cli_command(host, &["ticket"]))?.trim().to_owned())
    }
}
