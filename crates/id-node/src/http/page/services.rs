//! The services view: each service with its instances, and the command that reaches it.

use std::collections::{BTreeMap, HashMap};

use id_proto::services::{Health, Offer, ServiceName};
use id_render::{Document, Row, add_last_hosts, health_symbol, health_word, sanitize};
use maud::{Html, html};

use super::{Context, machine::services_of, no_match, rows, subjects};

/// Maximum rows. Origin: a guess; ten times what a small fleet runs. The search finds the others.
const MAX_SERVICES: usize = 1000;
/// Instances that a row names; the rest is counted. Origin: a guess; three lines.
const N_NAMED: usize = 20;
/// The first of the local ports that commands suggest. Origin: above the ports of most servers,
/// and below those that systems assign to clients.
const FIRST_LOCAL_PORT: u16 = 10_000;

/// The verdict on a service of which this node cannot reach a host, because it is cut off.
pub(super) const OUT_OF_REACH: &str = "out of reach";

/// The services of a private network.
#[derive(Debug, Default)]
pub(super) struct Services<'a> {
    /// The worst first.
    all: Vec<Service<'a>>,
    /// The position of each in `all`.
    positions: BTreeMap<ServiceName, usize>,
    /// The instances that count although their host has left or was ephemeral, by the host's id.
    missed: HashMap<&'a str, Vec<Offer>>,
}

#[derive(Debug)]
pub(super) struct Service<'a> {
    pub(super) name: ServiceName,
    /// At least one, the worst first.
    instances: Vec<Instance<'a>>,
}

#[derive(Debug)]
pub(super) struct Instance<'a> {
    pub(super) host: &'a Row,
    pub(super) port: u16,
    pub(super) health: Health,
    is_unchecked: bool,
    /// The error of its check, or else of its last connection, which only its own node knows.
    error: Option<String>,
}

impl<'a> Services<'a> {
    /// Collects the services of live and gone machines, as `id-cli services` lists them.
    pub(super) fn of(document: &'a Document) -> Self {
        if !document.header.network.private {
            return Self::default();
        }
        let on = |peer: &'a Row, offers: Vec<(Offer, bool)>| {
            offers.into_iter().map(move |(Offer { name, port, health }, is_unchecked)| {
                let health = if peer.is_unlisted { Health::Unreachable } else { health };
                (name, Instance { host: peer, port, health, is_unchecked, error: None })
            })
        };
        let unmarked = |offers: Vec<Offer>| offers.into_iter().map(|it| (it, false)).collect();
        let departed = document.gone().iter().filter_map(|it| Some((it, it.last_services()?)));
        let departed = departed
            .flat_map(|(it, (offers, host))| on(it, unmarked(offers)).map(move |it| (it, host)));
        let hosts = document.peers.iter().chain(document.gone());
        let mut all: Vec<_> = hosts.flat_map(|it| on(it, services_of(it))).collect();
        let n_listed = all.len();
        add_last_hosts(&mut all, departed, |it| &it.0);
        let mut missed = HashMap::<_, Vec<_>>::new();
        for (name, it) in &all[n_listed..] {
            let (host, name): (&'a Row, _) = (it.host, name.clone());
            let offer = Offer { name, port: it.port, health: it.health };
            missed.entry(&*host.node_id).or_default().push(offer);
        }
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for (name, instance) in all {
            by_name.entry(name).or_default().push(instance);
        }
        let service = |(name, mut instances): (_, Vec<Instance<'a>>)| {
            instances.sort_by_key(|it| (rank(it.health), !it.is_unchecked, it.name()));
            Service { name, instances }
        };
        let mut services: Vec<_> = by_name.into_iter().map(service).collect();
        services.sort_by_key(|it| (!it.is_down(), rank(it.worst())));
        let positions = services.iter().map(|it| it.name.clone()).zip(0..).collect();
        Self { all: services, positions, missed }
    }

    /// Adds the errors of the services of this node, whose id is `own`.
    pub(super) fn with_errors(
        mut self,
        own: &str,
        mut errors: BTreeMap<ServiceName, String>,
    ) -> Self {
        for Service { name, instances } in &mut self.all {
            let is_it = |it: &&mut Instance<'_>| {
                it.host.node_id == own && (it.health == Health::Failing || it.is_unchecked)
            };
            if let Some(instance) = instances.iter_mut().find(is_it) {
                instance.error = errors.remove(name).map(|it| sanitize::text(&it).into_owned());
            }
        }
        self
    }

    pub(super) fn all(&self) -> &[Service<'a>] {
        &self.all
    }

    pub(super) fn get(&self, name: &ServiceName) -> Option<&Service<'a>> {
        self.positions.get(name).map(|at| &self.all[*at])
    }

    /// Returns the services that are down because this host has left, or was ephemeral.
    pub(super) fn missed_on(&self, node_id: &str) -> &[Offer] {
        self.missed.get(node_id).map(Vec::as_slice).unwrap_or_default()
    }

    /// Renders the services of which the search finds an instance, each with only such instances.
    pub(super) fn render(&self, cx: &Context<'a>) -> Html {
        let found = self.all.iter().map(|service| {
            let finds =
                |it: &&Instance<'a>| cx.query.search.finds(|| subjects::instance(cx, service, it));
            (service, service.instances.iter().filter(finds).collect::<Vec<_>>())
        });
        let found: Vec<_> = found.filter(|(_, instances)| !instances.is_empty()).collect();
        let headings = rows::headings(&["service", "up", "instances", "reach it at localhost"]);
        let rows = found.iter().take(MAX_SERVICES).map(|(it, instances)| it.row(cx, instances));
        html! {
            @if !found.is_empty() { (rows::table("services", "Services", &headings, rows)) }
            @if found.len() > MAX_SERVICES {
                p.hint { (found.len() - MAX_SERVICES) " more services; search to find them." }
            } @else if self.all.is_empty() {
                p.hint { "No services yet. " code { "id-node config set service ssh=22,check=none" } " offers one." }
            } @else if found.is_empty() {
                (no_match(cx, "services"))
            }
        }
    }
}

impl<'a> Service<'a> {
    pub(super) fn worst(&self) -> Health {
        self.instances[0].health
    }

    /// Returns whether an instance counts as up only because it has no check.
    pub(super) fn has_unchecked(&self) -> bool {
        self.instances.iter().any(|it| it.is_unchecked && it.health == Health::Up)
    }

    fn is_down(&self) -> bool {
        self.instances.last().is_none_or(|it| it.health != Health::Up)
    }

    /// Returns what the first line calls this service, unless all its instances are up.
    pub(super) fn verdict(&self, is_cut_off: bool) -> Option<&'static str> {
        let mut not_up = self.instances.iter().take_while(|it| it.health != Health::Up);
        if self.worst() == Health::Up {
            None
        } else if is_cut_off && not_up.any(|it| it.health == Health::Unreachable) {
            Some(OUT_OF_REACH)
        } else if self.is_down() {
            Some("down")
        } else {
            Some("degraded")
        }
    }

    /// Returns the instances, the worst first.
    pub(super) fn instances(&self) -> &[Instance<'a>] {
        &self.instances
    }

    /// Returns the error of this node's instance.
    pub(super) fn error(&self) -> Option<&str> {
        self.instances.iter().find_map(|it| it.error.as_deref())
    }

    pub(super) fn n_up(&self) -> usize {
        self.instances.iter().filter(|it| it.health == Health::Up).count()
    }

    pub(super) fn n_all(&self) -> usize {
        self.instances.len()
    }

    /// Renders the service with the `shown` instances, of which there is at least one.
    fn row(&self, cx: &Context<'_>, shown: &[&Instance<'a>]) -> Html {
        // Without `--on`, each connection would go to a random machine, which is wrong for ssh.
        let chosen = shown.iter().find(|it| it.health == Health::Up).unwrap_or(&shown[0]);
        // The service's own port may be privileged, or in use on this machine.
        let port = FIRST_LOCAL_PORT + chosen.port % FIRST_LOCAL_PORT;
        html! {
            tr #{ "s-" (self.name) } role="row" {
                th.name scope="row" role="rowheader" { (mark(self.worst(), self.has_unchecked(), &html! { (self.name) })) }
                td role="cell" { (self.n_up()) " of " (self.n_all()) }
                td.marks role="cell" {
                    @for it in shown.iter().take(N_NAMED) {
                        (mark(it.health, it.is_unchecked, &html! {
                            (rows::name_link(&it.host.node_id, it.name())) @if it.port != 0 { ":" (it.port) }
                            @if it.word() != Health::Up.as_str() { span aria-hidden="true" { " " (it.word()) } }
                        }))
                        @if let Some(error) = &it.error { " (" bdi { (error) } ")" }
                        " "
                    }
                    @if shown.len() > N_NAMED { "and " (shown.len() - N_NAMED) " more" }
                }
                td.command role="cell" {
                    code { "id-cli forward " (port) " " (self.name) " --on " (cx.argument(&chosen.host.node_id)) }
                    button.copy type="button" aria-label={ "copy the command for " (self.name) } {}
                }
            }
        }
    }
}

impl<'a> Instance<'a> {
    /// Returns the name of its host.
    pub(super) fn name(&self) -> Option<&'a str> {
        self.host.name.as_deref()
    }

    /// Returns whether this node knows why it fails.
    pub(super) fn has_error(&self) -> bool {
        self.error.is_some()
    }

    pub(super) fn word(&self) -> &'static str {
        health_word(self.health, self.is_unchecked)
    }
}

/// Renders `text` with the symbol and colour of a health, which screen readers get as a word.
pub(super) fn mark(health: Health, is_unchecked: bool, text: &Html) -> Html {
    let word = health_word(health, is_unchecked);
    let symbol = if word == health.as_str() { health_symbol(health) } else { "?" };
    html! {
        span.mark.(word) title=(word) { span role="img" aria-label=(word) { (symbol) } " " (text) }
    }
}

/// Orders healths from the worst.
fn rank(health: Health) -> (bool, bool) {
    (health == Health::Up, health == Health::Draining)
}
