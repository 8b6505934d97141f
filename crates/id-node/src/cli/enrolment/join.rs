//! `join`: redeems an invitation, unless the node is a member and was not revoked.

use std::{fmt, sync::Arc, time::Duration};

use anyhow::{Context, Result, anyhow, bail, ensure};
use id_discovery::{
    DataDir, EnrolError, Relay, Standing, StandingState,
    daemon::{
        data_dir::{self, RuntimeFile},
        endpoint::{self, EndpointOptions},
        enrolment::{self, EnrolAction, Request, Search, Sponsor, Stored},
        line::{self, Port, Report},
    },
    id_client::Client,
};
use id_proto::{
    BootstrapList, Network, PeerRef, Seed, Ticket, iroh_base::EndpointAddr,
    roster::RosterInvitation,
};
use id_settings::{Given, Settings};
use iroh::Endpoint;
use tokio::time::timeout;

use super::{Confirmation, Plan, SharedSecret, Target, relay};
use crate::cli::{hints, logging::note, saved::Snapshot};

/// Timeout for closing an endpoint. Origin: a round trip between continents.
const CLOSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Timeout of the revocation check, in cases where `join` can proceed without it. Origin: finding a
/// member by mDNS takes up to 4 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(5);

/// The error for a ticket of the public network in place of an invitation.
#[derive(Debug)]
pub(super) struct PublicTicket;

impl fmt::Display for PublicTicket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("that is not an invitation, and the public network needs none: run `id-node --bootstrap TICKET`")
    }
}

/// The members that a starting node knows from its enrolment.
#[derive(Default)]
pub(crate) struct Contacts {
    /// The peers to join through.
    pub(crate) peers: Vec<EndpointAddr>,
    pub(crate) sponsor: Option<Sponsor>,
}

/// A validated `join` with an invitation to a roster.
pub(crate) struct Join {
    invitation: RosterInvitation,
    /// The hosts of the invitation and of `--bootstrap`, which the node keeps.
    hosts: Vec<Seed>,
    search: Search,
    target: Target,
}

impl Join {
    /// Validates a `join` with either kind of invitation.
    pub(super) fn plan(text: &str, args: &id_settings::Join, given: &mut Given) -> Result<Plan> {
        let starts = !args.start.no_start;
        let (invitation, hosts) = match (RosterInvitation::parse_with_hosts(text), text.parse()) {
            (Ok(parsed), _) => parsed,
            (_, Ok(PeerRef::Ticket(ref ticket @ Ticket { invitation: Some(ref names), .. }))) => {
                ensure!(starts, "--no-start needs an invitation from `id-cli invite`");
                return SharedSecret::new(ticket, names.network()?, args, given)
                    .map(Plan::SharedSecret);
            }
            (Err(_), _)
                if args.invitation.is_some() && !text.to_lowercase().contains("idticket") =>
            {
                bail!(
                    "that is not an invitation, which starts with `idticket`: to read one from a file, \
                     run `id-node join --file FILE`"
                )
            }
            (_, Ok(PeerRef::Ticket(ticket))) if ticket.network_tag == Network::public().tag() => {
                bail!(PublicTicket)
            }
            (_, Ok(_)) => bail!(
                "that is not an invitation: make one with `id-cli invite`. A network that `id-node init` did \
                 not create is entered with its --topic, its secret if it has one, and --bootstrap TICKET"
            ),
            (Err(error), Err(_)) => return Err(error.into()),
        };
        // Store the bootstrap hosts in the file `hosts` instead of the saved settings, unless a
        // running node prevents writing that file.
        if !Settings::data_dir_of(given).is_some_and(|dir| data_dir::is_locked(&dir)) {
            given.store_elsewhere("bootstrap");
        }
        let mut target = Target::new(given, &args.start, Some(&invitation), |it| {
            it.roster_id() == Some(invitation.roster)
        })?;
        target.confirmation = Confirmation::of_join(args);
        let roster = Stored::read(&target.path).ok().and_then(|it| it.roster_id());
        if target.settings.uses_hubs() && roster != Some(invitation.roster) {
            target.inherited = invitation.peers.first().and_then(Relay::of_inviter);
        }
        let bootstrap = target.settings.layers.options.bootstrap.as_deref();
        let named: BootstrapList = bootstrap.unwrap_or_default().parse().context("--bootstrap")?;
        let peers: Vec<_> = named.peers.iter().flat_map(PeerRef::addrs).cloned().collect();
        let mut search = Search {
            peers: [&peers[..], &invitation.peers].concat(),
            hosts: target.settings.node_config().hosts(),
            dns_names: target.settings.bootstrap_dns.clone(),
            mdns: target.settings.mdns,
            timeout: Duration::from_secs(args.timeout.into()),
            progress: note,
        };
        search.hosts.seeds =
            named.seeds.into_iter().chain(hosts.into_iter().map(Seed::from)).collect();
        let addrs =
            peers.iter().flat_map(|it| it.ip_addrs().map(|addr| format!("{}@{addr}", it.id)));
        let hosts =
            search.hosts.seeds.iter().cloned().chain(addrs.flat_map(|it| it.parse())).collect();
        Ok(Plan::Join(Self { invitation, hosts, search, target }))
    }

    /// Prepares the data directory.
    pub(super) fn perform(self) -> Result<Contacts> {
        let layers = self.target.settings.layers.clone();
        self.enrol().map_err(|error| hints::with_origin(error, &layers))
    }

    fn enrol(mut self) -> Result<Contacts> {
        let snapshot = Snapshot::take(&self.target.path)?;
        let before = &snapshot.stored;
        let mut action = before.action_for(Request::Join(&self.invitation));
        self.search.peers.retain(|peer| Some(peer.id) != before.me);
        let is_running = action == EnrolAction::Stay && data_dir::is_locked(&self.target.path);
        let mut sponsor = None;
        if is_running && !self.target.starts {
            self.check_running(before)?;
        } else {
            let dir = self.target.open(before, &action)?;
            if self.is_revoked(&dir, before)? {
                // Require a new invitation. A service repeats its `join` at each restart, and would
                // otherwise undo its revocation by joining with a new identity.
                ensure!(
                    !may_have_used(before, &self.invitation),
                    "this machine was revoked: get a new invitation from an operator's `id-cli invite`"
                );
                let kept = dir.set_aside()?;
                note(&format!(
                    "this machine was revoked, and gets a new identity; the old one is kept in {}",
                    kept.display()
                ));
                action = EnrolAction::Enter;
            }
            sponsor = self.redeem(&dir)?;
            if let Some(relay) = &self.target.inherited
                && block_on(relay::is_of_hub(relay, &dir.load_peers()))?
            {
                self.target.inherited = None;
            }
        }
        if action == EnrolAction::Stay && !may_have_used(before, &self.invitation) {
            let is_ephemeral = before.member().is_none_or(|it| it.expires.is_some());
            note(match is_ephemeral && (self.target.starts || !is_running) {
                true => {
                    "this machine is a member already; it moves to the invitation if that is reusable"
                }
                false => "the invitation was not needed, and is not used",
            });
        }
        self.target.finish("joined", &snapshot, &action)?;
        Ok(Contacts { peers: self.search.peers, sponsor })
    }

    /// Queries the members for whether the node was revoked. A restart must succeed even if no
    /// member responds, so the check is then optional or skipped.
    fn is_revoked(&self, dir: &DataDir, stored: &Stored) -> Result<bool> {
        let roster = stored.roster.as_ref().filter(|it| it.id() == self.invitation.roster);
        let (is_repeated, starts) = (may_have_used(stored, &self.invitation), self.target.starts);
        // Skip the check for a repeated command that starts the node, because the running node
        // detects a revocation by itself.
        let Some(roster) = roster.filter(|_| !(is_repeated && starts)) else { return Ok(false) };
        let is_optional = is_repeated || starts || stored.member().is_none();
        let mut search = self.search.clone();
        if is_optional {
            search.timeout = search.timeout.min(CHECK_TIMEOUT);
        }
        let ask = async |it: &Endpoint| enrolment::is_revoked(it, roster, &search).await;
        match with_endpoint(self.endpoint_options(dir)?, ask)? {
            Err(EnrolError::Unreachable(_) | EnrolError::Refused(_)) if is_optional => {
                note("no member has confirmed that this machine is still on the roster");
                Ok(false)
            }
            result => result.map_err(with_advice),
        }
    }

    fn redeem(&self, dir: &Arc<DataDir>) -> Result<Option<Sponsor>> {
        let name = self.target.settings.name.clone();
        with_endpoint(self.endpoint_options(dir)?, async |endpoint| {
            let invitation = (&self.invitation, &self.hosts[..]);
            let search = &self.search;
            let sponsor = match self.target.starts {
                true => enrolment::join_before_start(endpoint, dir, invitation, name, search).await,
                false => enrolment::join(endpoint, dir, invitation, name, search).await,
            };
            if let Err(error @ EnrolError::Unreachable(_)) = &sponsor
                && let Some(cause) = self.broken_line(endpoint).await
            {
                bail!("{error}. Most likely, {cause}");
            }
            let sponsor = sponsor.map_err(with_advice)?;
            // The member that was contacted will dial this port first.
            let port = endpoint.bound_sockets().first().map(|addr| addr.port());
            port.filter(|_| port != dir.last_port()).map_or(Ok(()), |it| dir.save_port(it))?;
            Ok(sponsor)
        })?
    }

    /// Describes the fault of the line to the members, if it stops the UDP that a join needs.
    async fn broken_line(&self, endpoint: &Endpoint) -> Option<String> {
        let mut targets = line::Target::all(&[], &self.search.peers);
        // An invitation does not say which member is a hub. Only the inviter is an operator for sure.
        let inviter = self.invitation.peers.first().map(|it| it.id);
        for target in targets.iter_mut().filter(|it| Some(it.id()) == inviter) {
            target.try_as_hub();
        }
        let lines = line::measure(endpoint, Port::OfNode, targets).await;
        Report::of(&lines).filter(|it| it.carries_quic == Some(false))?.hint()
    }

    fn endpoint_options(&self, dir: &DataDir) -> Result<EndpointOptions> {
        Ok(EndpointOptions {
            secret_key: Some(dir.identity()?),
            bind: self.target.settings.bind,
            preferred_port: self.target.settings.layers.listen_port().or(dir.last_port()),
            relay: self
                .target
                .inherited
                .clone()
                .unwrap_or_else(|| self.target.settings.relay.clone()),
        })
    }

    /// Fails if the running node knows that it was revoked.
    fn check_running(&self, stored: &Stored) -> Result<()> {
        let path = &self.target.path;
        let Some((runtime, network)) = RuntimeFile::read(path)?.zip(stored.network.clone()) else {
            return Ok(());
        };
        let secret_key = data_dir::operator_key(path)?;
        let options = EndpointOptions { secret_key, relay: Relay::Disabled, ..Default::default() };
        let status = with_endpoint(options, async |endpoint| {
            let client = Client::new(endpoint.clone()).with_network(network);
            client.connect(runtime.endpoint_addr()).await?.status().await
        })?;
        let standing =
            Standing::take_from(&mut status.context("the running node does not respond")?.channels);
        match standing.filter(|it| it.state == StandingState::Revoked) {
            Some(standing) => bail!("{standing}"),
            None => Ok(()),
        }
    }
}

/// Returns whether the node may have joined with `invitation`. An expired lease leaves no record,
/// so a node that is not a member may have used any reusable invitation on the roster.
pub(super) fn may_have_used(stored: &Stored, invitation: &RosterInvitation) -> bool {
    let roster = stored.roster.as_ref();
    roster.and_then(|it| it.invitations().get(&invitation.key.public())).is_some_and(|it| {
        stored.me.is_some_and(|me| it.users.contains(&me))
            || (it.lease_secs.is_some() && stored.member().is_none())
    })
}

fn with_advice(error: EnrolError) -> anyhow::Error {
    match error {
        EnrolError::Unreachable(_) => anyhow!(
            "{error}. Check that a member runs there, and that its UDP port is open in the firewall. An \
             invitation does not name the members that joined after it was made: give the address of any \
             member with --bootstrap HOST:PORT, or make an invitation with `--via HOST:PORT`. If all members are behind NAT, forward a port to one, or \
             run `id-node config set relay=default` on each, restart them, and make a new \
             invitation with `id-cli invite --name NAME --replace`. If the network has lost its only hub, \
             see \"Recover stranded members\" in docs/guides/machines.md"
        ),
        EnrolError::DataDir(error) => error.into(),
        error => error.into(),
    }
}

/// Runs `work` on an endpoint whose port is free again afterwards.
fn with_endpoint<T>(options: EndpointOptions, work: impl AsyncFnOnce(&Endpoint) -> T) -> Result<T> {
    block_on(async {
        let endpoint = endpoint::bind(options).await.context("can't bind the endpoint")?;
        let value = work(&endpoint).await;
        let _ = timeout(CLOSE_TIMEOUT, endpoint.close()).await;
        Ok(value)
    })?
}

/// Runs `work` on a runtime of its own.
fn block_on<T>(work: impl Future<Output = T>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("can't start the runtime")?;
    let value = runtime.block_on(Box::pin(work));
    // A system DNS lookup cannot be cancelled.
    runtime.shutdown_timeout(CLOSE_TIMEOUT);
    Ok(value)
}
