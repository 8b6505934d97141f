//! The services view: each service with its instances, and the command that reaches it.

use std::collections::BTreeMap;

use id_proto::services::{Health, Offer, ServiceName};
use id_render::{Document, Row, add_last_hosts, health_symbol, health_word, sanitize};
use maud::{Html, html};

use super::{Context, machine::services_of, rows, search::Search};

/// Maximum rows. Origin: a guess; ten times what a small fleet runs. The search finds the others.
const MAX_SERVICES: usize = 1000;
/// Instances that a row names; the rest is counted. Origin: a guess; three lines.
const N_NAMED: usize = 20;
/// The first of the local ports that commands suggest. Origin: above the ports of most servers,
/// and below those that systems assign to clients.
const FIRST_LOCAL_PORT: u16 = 10_000;

/// The services of a private network, the worst first.
#[derive(Debug, Default)]
pub(super) struct Services<'a>(Vec<Service<'a>>);

#[derive(Debug)]
pub(super) struct Service<'a> {
    pub(super) name: ServiceName,
    /// At least one, the worst first.
    instances: Vec<Instance<'a>>,
}

#[derive(Debug)]
struct Instance<'a> {
    node_id: &'a str,
    host: Option<&'a str>,
    port: u16,
    health: Health,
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
            let (node_id, host) = (&*peer.node_id, peer.name.as_deref());
            offers.into_iter().map(move |(Offer { name, port, health }, is_unchecked)| {
                let health = if peer.is_unlisted { Health::Unreachable } else { health };
                (name, Instance { node_id, host, port, health, is_unchecked, error: None })
            })
        };
        let unmarked = |offers: Vec<Offer>| offers.into_iter().map(|it| (it, false)).collect();
        let departed = document.gone().iter().filter_map(|it| Some((it, it.last_services()?)));
        let departed = departed
            .flat_map(|(it, (offers, host))| on(it, unmarked(offers)).map(move |it| (it, host)));
        let hosts = document.peers.iter().chain(document.gone());
        let mut all = hosts.flat_map(|it| on(it, services_of(it))).collect();
        add_last_hosts(&mut all, departed, |it| &it.0);
        let mut by_name = BTreeMap::<_, Vec<_>>::new();
        for (name, instance) in all {
            by_name.entry(name).or_default().push(instance);
        }
        let service = |(name, mut instances): (_, Vec<Instance<'a>>)| {
            instances.sort_by_key(|it| (rank(it.health), !it.is_unchecked, it.host));
            Service { name, instances }
        };
        let mut services: Vec<_> = by_name.into_iter().map(service).collect();
        services.sort_by_key(|it| (!it.is_down(), rank(it.worst())));
        Self(services)
    }

    /// Adds the errors of the services of this node, whose id is `own`.
    pub(super) fn with_errors(
        mut self,
        own: &str,
        mut errors: BTreeMap<ServiceName, String>,
    ) -> Self {
        for Service { name, instances } in &mut self.0 {
            let is_it = |it: &&mut Instance<'_>| {
                it.node_id == own && (it.health == Health::Failing || it.is_unchecked)
            };
            if let Some(instance) = instances.iter_mut().find(is_it) {
                instance.error = errors.remove(name).map(|it| sanitize::text(&it).into_owned());
            }
        }
        self
    }

    pub(super) fn all(&self) -> &[Service<'a>] {
        &self.0
    }

    pub(super) fn render(&self, cx: &Context<'_>) -> Html {
        let search = &cx.query.search;
        let found: Vec<_> = self.0.iter().filter(|it| it.is_found(search)).collect();
        let headings = rows::headings(&["service", "up", "instances", "reach it at localhost"]);
        let rows = found.iter().take(MAX_SERVICES).map(|it| it.row(cx));
        html! {
            @if !found.is_empty() { (rows::table("services", "Services", &headings, rows)) }
            @if found.len() > MAX_SERVICES {
                p.hint { (found.len() - MAX_SERVICES) " more services; search to find them." }
            } @else if self.0.is_empty() {
                p.hint { "No services yet. " code { "id-node config set service ssh=22,check=none" } " offers one." }
            } @else if found.is_empty() {
                p.hint { "No services match." }
            }
        }
    }
}

impl Service<'_> {
    pub(super) fn worst(&self) -> Health {
        self.instances[0].health
    }

    /// Returns whether an instance counts as up only because it has no check.
    pub(super) fn has_unchecked(&self) -> bool {
        self.instances.iter().any(|it| it.is_unchecked && it.health == Health::Up)
    }

    pub(super) fn is_down(&self) -> bool {
        self.n_up() == 0
    }

    /// Returns whether the host of an instance is gone.
    pub(super) fn has_unreachable(&self) -> bool {
        self.instances.iter().any(|it| it.health == Health::Unreachable)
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

    fn is_found(&self, search: &Search) -> bool {
        let texts = self.instances.iter().flat_map(|it| [it.host, Some(it.word())]);
        search.finds_in(texts.flatten().chain([&*self.name.to_string()]))
    }

    fn row(&self, cx: &Context<'_>) -> Html {
        // Without `--on`, each connection would go to a random machine, which is wrong for ssh.
        let is_up = |it: &&Instance<'_>| it.health == Health::Up;
        let chosen = self.instances.iter().find(is_up).unwrap_or(&self.instances[0]);
        // The service's own port may be privileged, or in use on this machine.
        let port = FIRST_LOCAL_PORT + chosen.port % FIRST_LOCAL_PORT;
        html! {
            tr role="row" {
                th scope="row" role="rowheader" { (mark(self.worst(), self.has_unchecked(), &html! { (self.name) })) }
                td role="cell" { (self.n_up()) " of " (self.n_all()) }
                td.marks role="cell" {
                    @for it in self.instances.iter().take(N_NAMED) {
                        (mark(it.health, it.is_unchecked, &html! {
                            (rows::name_link(it.node_id, it.host)) @if it.port != 0 { ":" (it.port) }
                            @if it.word() != Health::Up.as_str() { span aria-hidden="true" { " " (it.word()) } }
                        }))
                        @if let Some(error) = &it.error { " (" bdi { (error) } ")" }
                        " "
                    }
                    @if self.n_all() > N_NAMED { "and " (self.n_all() - N_NAMED) " more" }
                }
                td.command role="cell" {
                    code { "id-cli forward " (port) " " (self.name) " --on " (cx.argument(chosen.node_id)) }
                    button.copy type="button" aria-label={ "copy the command for " (self.name) } {}
                }
            }
        }
    }
}

impl Instance<'_> {
    fn word(&self) -> &'static str {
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
