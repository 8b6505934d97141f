//! Validates the settings, binds an endpoint and starts discovery on it.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use id_discovery::{
    AccessList, BootstrapList, Builder, DataDir, DataDirError, DhtBootstrap, Discovery, HostPort,
    Hubs, PeerRef, Relay, SecretSettings, Tags,
    daemon::{Closer, Supervisor, data_dir::begin_enrolment, parse_dns_names},
    id_client::id_proto::limits::FAILURE_TIMEOUTS,
};
use iroh::{Endpoint, EndpointId};
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::{
    endpoint,
    error::{DiscoveryError, Result, failed, invalid},
    network::Entry,
    node::{Started, release},
    parse,
    process::Process,
    settings::Settings,
};

/// Starts a node, unless `stop` is cancelled first.
pub(crate) async fn start(settings: Settings, stop: CancellationToken) -> Result<Started> {
    let data_dir = settings.data_dir.as_deref().map(open).transpose()?;
    let plan = Plan::new(settings, data_dir.clone())?;
    if let (Entry::Invited { .. }, Some(dir)) = (&plan.entry, &data_dir) {
        begin_enrolment(dir.path()).map_err(failed)?;
    }
    let bind = plan.settings.bind.as_deref();
    let uses_hubs =
        plan.entry.is_managed() && plan.settings.relay.is_none() && plan.relay == Relay::Disabled;
    let endpoint =
        endpoint::bind((&plan.relay, uses_hubs.then(Hubs::default)), bind, data_dir.as_deref())
            .await?;
    let (has_fixed_port, supervisor) =
        (endpoint::fixed_port(bind).is_some(), Supervisor::default());
    let ports = Process::current().hold_ports(&endpoint.bound_sockets(), &stop);
    let starting = supervisor.track(Box::pin(plan.start(endpoint.clone(), has_fixed_port)));
    let started = stop.run_until_cancelled(starting).await;
    let started = started.unwrap_or(Err(DiscoveryError::Left));
    if started.is_err() {
        stop.cancel();
        endpoint::close(Closer::new(endpoint, supervisor), ports, has_fixed_port).await;
        release(data_dir).await;
    }
    started
}

fn open(path: &str) -> Result<Arc<DataDir>> {
    if path.is_empty() {
        return Err(invalid("invalid data directory: expected a path"));
    }
    DataDir::open(path).map(Arc::new).map_err(|error| match error {
        DataDirError::InUse(_) => DiscoveryError::Failed {
            why: format!("another node runs on {path}: each needs its own data directory"),
        },
        error => failed(error),
    })
}

/// Settings, with the values that have been parsed from them.
struct Plan {
    settings: Settings,
    data_dir: Option<Arc<DataDir>>,
    entry: Entry,
    bootstrap: BootstrapList,
    relay: Relay,
    advertise: Vec<HostPort>,
    dns: Vec<String>,
    access: AccessList,
    operators: BTreeSet<EndpointId>,
    failure_timeout: Option<Duration>,
    remember_gone: Option<Duration>,
    join_timeout: Option<Duration>,
}

impl Plan {
    fn new(settings: Settings, data_dir: Option<Arc<DataDir>>) -> Result<Self> {
        let (entry, bootstrap) = Entry::of(&settings, data_dir.as_deref())?;
        Tags::new(&settings.tags).map_err(invalid)?;
        if settings.observer && !settings.protocols.is_empty() {
            return Err(invalid("an observer accepts no protocols"));
        }
        let duration =
            |what, secs: Option<f64>| secs.map(|it| parse::duration(what, it)).transpose();
        Ok(Self {
            relay: relay(&settings, &entry)?,
            advertise: HostPort::parse_list(&settings.advertise.join(",")).map_err(invalid)?,
            dns: match settings.dns.as_slice() {
                [] => Vec::new(),
                names => parse_dns_names(&names.join(",")).map_err(invalid)?,
            },
            access: parse::access(settings.allow.as_deref(), &settings.deny)?,
            operators: parse::ids(&settings.operators)?,
            failure_timeout: settings.failure_timeout.map(failure_timeout).transpose()?,
            remember_gone: duration("remember_gone", settings.remember_gone)?,
            join_timeout: duration("join_timeout", settings.join_timeout)?,
            settings,
            data_dir,
            entry,
            bootstrap,
        })
    }

    async fn start(self, endpoint: Endpoint, has_fixed_port: bool) -> Result<Started> {
        if let (Some(dir), Some(addr)) = (&self.data_dir, endpoint.bound_sockets().first()) {
            dir.save_port(addr.port()).map_err(failed)?;
        }
        let discovery = self.builder(endpoint).spawn().await?;
        if let (Some(dir), Some(network)) = (&self.data_dir, discovery.networks().first()) {
            dir.save_network(network).map_err(failed)?;
        }
        check_tickets(&discovery, &self.bootstrap.peers);
        let protocols: Vec<_> = self.settings.protocols.iter().map(String::as_bytes).collect();
        let connections = discovery.accept(&protocols).map_err(failed)?;
        Ok(Started { discovery, connections, data_dir: self.data_dir, has_fixed_port })
    }

    fn builder(&self, endpoint: Endpoint) -> Builder {
        let settings = &self.settings;
        let builder = match &self.entry {
            Entry::Named(network) | Entry::Resumed(network) => {
                let invites = |peer: &&PeerRef| matches!(peer, PeerRef::Ticket(it) if it.invitation.is_some());
                let inviters = self.bootstrap.peers.iter().filter(invites).flat_map(PeerRef::addrs);
                let inviters = inviters.map(|peer| peer.id).collect();
                let secrets = SecretSettings { inviters, ..SecretSettings::of(network.clone()) };
                Discovery::builder(endpoint, network.clone()).secrets(secrets)
            }
            Entry::Invited { invitation, name } => {
                // Also if the invitation is for a network without a secret.
                let builder = Discovery::invited(endpoint, invitation.clone()).members_only(true);
                name.as_deref().into_iter().fold(builder, Builder::expect_topic)
            }
        };
        let builder = match settings.dht {
            Some(true) => builder.dht(DhtBootstrap::default()),
            None if self.relay == Relay::Default => builder,
            _ => builder.dht(None),
        };
        let builder = builder
            .tags(&settings.tags)
            .bootstrap(self.bootstrap.peers.iter().flat_map(PeerRef::addrs).cloned())
            .seeds(self.bootstrap.seeds.clone())
            .advertise(self.advertise.clone())
            .relays(self.relay.urls())
            .access(self.access.clone())
            .operators(self.operators.clone())
            .configure(|config| config.bootstrap_dns.clone_from(&self.dns));
        let builder = builder.uses_system_dns().without_preset_advice();
        let builder = if settings.observer { builder.observer() } else { builder };
        let builder = settings.name.iter().fold(builder, Builder::name);
        let builder = settings.members_only.into_iter().fold(builder, Builder::members_only);
        let builder = settings.mdns.into_iter().fold(builder, Builder::mdns);
        let builder = self.data_dir.clone().into_iter().fold(builder, Builder::data_dir);
        let builder = self.failure_timeout.into_iter().fold(builder, Builder::failure_timeout);
        let builder = self.remember_gone.into_iter().fold(builder, Builder::remember_gone);
        self.join_timeout.into_iter().fold(builder, Builder::join_timeout)
    }
}

fn relay(settings: &Settings, entry: &Entry) -> Result<Relay> {
    let relay = match (&settings.relay, entry) {
        (Some(text), _) => text.parse().map_err(invalid)?,
        (None, Entry::Invited { invitation, .. }) => invitation.relay().unwrap_or(Relay::Disabled),
        (None, Entry::Named(network)) if !network.is_private() => Relay::Default,
        (None, Entry::Named(_) | Entry::Resumed(_)) => Relay::Disabled,
    };
    let Some(token) = settings.relay_token.as_deref().map(str::trim) else { return Ok(relay) };
    if !matches!(relay, Relay::Custom(_)) {
        return Err(invalid("a relay token needs the URL of a relay"));
    }
    // The characters of RFC 6750.
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "-._~+/=".contains(c);
    match !token.is_empty() && token.chars().all(is_valid) {
        true => Ok(relay.with_token(Some(token))),
        false => Err(invalid("invalid relay token: expected letters, digits and -._~+/=")),
    }
}

fn failure_timeout(secs: f64) -> Result<Duration> {
    let timeout = Duration::try_from_secs_f64(secs).ok().filter(|it| FAILURE_TIMEOUTS.contains(it));
    timeout.ok_or_else(|| invalid(format!("invalid failure_timeout {secs}: expected 1 to 600 s")))
}

/// Warns of tickets for other networks. They are not an error, because the secret may have changed
/// since a ticket was made.
fn check_tickets(discovery: &Discovery, peers: &[PeerRef]) {
    let networks = discovery.networks();
    for peer in peers {
        if let PeerRef::Ticket(ticket) = peer
            && ticket.network_tag != discovery.network().tag()
            && networks.iter().all(|network| network.tag() != ticket.network_tag)
        {
            warn!(
                event = "other_ticket",
                network = %ticket.network_tag,
                "a ticket is for another network: its name or its secret differs from this node's"
            );
        }
    }
}
