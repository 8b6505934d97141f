//! Parses and validates the merged values of single settings.

use std::{collections::BTreeSet, net::SocketAddrV4, num::NonZeroU32, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use id_discovery::daemon::{MAX_ADVERTISED, parse_ids};
use id_proto::{HostPort, Network, Tags, iroh_base::PublicKey};

use super::{
    kinds::Time,
    layers::Layers,
    table::Options,
    tags::{self, TagList},
};
use crate::service;

impl Layers {
    /// Returns the validated tags.
    pub(super) fn tags(&self, network: &Network) -> Result<Tags> {
        let tags = self.options.tag.as_ref().map(TagList::parse).transpose().context("--tag")?;
        let tags = tags.unwrap_or_default();
        tags::check_secrets(&tags, network)?;
        Ok(tags)
    }

    /// Returns the validated services, with the configured tags.
    pub(super) fn services(&self, network: &Network) -> Result<service::Config> {
        let (Options { service, service_user, dns, .. }, tags) =
            (&self.options, self.tags(network)?);
        let specs = service.as_ref().map(|it| it.specs()).transpose().context("--service")?;
        let specs = specs.unwrap_or_default();
        service::check_room(&specs, &tags).context("--service")?;
        let users =
            parse_ids(service_user.as_deref().unwrap_or_default()).context("--service-user")?;
        ensure!(dns.is_none_or(|it| it.port() != 0), "--dns: expected a fixed port, such as 8600");
        let unset = [
            ("service", specs.is_empty()),
            ("service-user", users.is_empty()),
            ("dns", dns.is_none()),
        ];
        for (key, is_unset) in unset {
            ensure!(
                is_unset || network.is_private(),
                "--{key} requires a private network: `id-node init NAME` starts one"
            );
        }
        Ok(service::Config { specs, users, tags })
    }

    /// Returns the UDP port on which the node must listen, on all addresses.
    pub fn listen_port(&self) -> Option<u16> {
        self.options.listen_port.map(Into::into)
    }

    /// Returns the address of the DNS server, if one is configured.
    pub fn dns(&self) -> Option<std::net::SocketAddr> {
        self.options.dns
    }

    pub(super) fn failure_timeout(&self) -> Result<Duration> {
        Time::parse(&self.options.failure_timeout()).context("--failure-timeout")
    }

    /// Returns the rate of the node's relay, if it has one.
    pub(super) fn relay_rate(&self, network: &Network) -> Result<Option<NonZeroU32>> {
        let rate = NonZeroU32::new(self.options.relay_rate())
            .context("--relay-rate: expected at least 1")?;
        ensure!(
            !self.options.serve_relay() || network.is_private(),
            "--serve-relay requires a private network: `id-node init NAME` starts one"
        );
        Ok(self.options.serve_relay().then_some(rate))
    }

    /// Returns the advertised addresses.
    pub(super) fn advertise(&self) -> Result<Vec<HostPort>> {
        let list = self.options.advertise.as_deref().unwrap_or_default();
        let hosts = HostPort::parse_list(list).context("--advertise")?;
        ensure!(
            hosts.len() <= MAX_ADVERTISED,
            "--advertise: expected at most {MAX_ADVERTISED} addresses"
        );
        Ok(hosts)
    }

    /// Returns the address of the DHT server, if one is configured.
    pub fn dht_server(&self) -> Option<SocketAddrV4> {
        self.options.dht_server
    }

    /// Returns the file with an additional accepted secret.
    pub fn accept_secret_file(&self) -> Option<&Path> {
        self.options.accept_secret_file.as_deref()
    }

    /// Returns the node ids that may rotate the secret, besides the data directory's operator key.
    pub(super) fn secret_operators(&self) -> Result<BTreeSet<PublicKey>> {
        let ids = self.options.secret_operator.as_deref().map(parse_ids).transpose();
        Ok(ids.context("--secret-operator")?.unwrap_or_default())
    }
}
