//! The first line of the page, which says whether everything is well.

use id_discovery::{Standing, StandingState};
use id_proto::services::Health;
use id_render::{Row, sanitize};
use maud::{Html, html};

use super::{
    Context,
    machine::{GONE, Kind, Machine},
    own_name,
    query::View,
    rows,
    services::{Instance, OUT_OF_REACH, Service, mark},
};

/// Machines and services that are named; the rest is counted. Origin: a line of 1,280 pixels.
const N_NAMED: usize = 5;

/// What is not well.
#[derive(Debug)]
pub(super) struct Trouble<'a> {
    /// This node's standing, unless it is a member or rightly alone.
    standing: Option<&'a Standing>,
    /// How to get a working hub. A node that is cut off reaches none, and says that instead.
    hub_advice: Option<&'a str>,
    /// Whether the node lists no peer, and the DHT, which might name one, does not respond.
    lacks_dht: bool,
    /// The machines that are missing or don't respond.
    machines: Vec<Machine<'a>>,
    /// The services with an instance that is not up, the worst first.
    services: Vec<&'a Service<'a>>,
    /// The other services whose last connection has failed on this node, which has no check for them.
    refusing: Vec<&'a Service<'a>>,
}

impl<'a> Trouble<'a> {
    pub(super) fn of(cx: &Context<'a>) -> Self {
        let Context { document, is_cut_off, .. } = *cx;
        let missing = document.gone().iter().chain(&document.peers).filter(|it| cx.is_missing(it));
        let (up, services): (Vec<_>, _) =
            cx.services.all().iter().partition(|it| it.worst() == Health::Up);
        let is_well = matches!(cx.standing.state, StandingState::Member | StandingState::Alone);
        let mut machines: Vec<_> = missing.map(Machine::of).collect();
        if is_cut_off {
            machines.sort_by(|a, b| a.label().cmp(b.label()));
        }
        Self {
            standing: (!is_well).then_some(cx.standing),
            hub_advice: cx.hub_advice.filter(|_| !is_cut_off),
            lacks_dht: cx.is_dht_silent && document.peers.len() <= 1,
            machines,
            services,
            refusing: up.into_iter().filter(|it| it.error().is_some()).collect(),
        }
    }

    /// Returns whether something needs attention. Joining and draining are intended, a LAN needs no
    /// DHT, and a failed connection may be long past.
    pub(super) fn is_fault(&self) -> bool {
        self.standing.is_some_and(|it| it.state.is_fault())
            || self.hub_advice.is_some()
            || !self.machines.is_empty()
            || self.services.iter().any(|it| it.worst() != Health::Draining)
    }

    /// Returns a service that is down only because this node remembers a host that it does not miss,
    /// and that host.
    fn abandoned(&self, cx: &Context<'_>) -> Option<(&'a Service<'a>, &'a Row)> {
        let mut hosts = self.services.iter().map(|it| (*it, it.instances()[0].host));
        hosts.find(|(_, it)| !cx.services.missed_on(&it.node_id).is_empty() && !cx.is_missing(it))
    }

    pub(super) fn render(&self, cx: &Context<'_>) -> Html {
        let Self { standing, hub_advice, lacks_dht, machines, services, refusing } = self;
        let is_cut_off = cx.is_cut_off;
        let is_well = standing.is_none()
            && hub_advice.is_none()
            && machines.is_empty()
            && services.is_empty()
            && refusing.is_empty()
            && !lacks_dht;
        let n_unchecked = cx.services.all().iter().filter(|it| it.has_unchecked()).count();
        let n_up = cx.document.presence_counts().up;
        html! {
            div #health .fault[self.is_fault()] .well[is_well] .cut-off[is_cut_off] {
                @if is_well {
                    p {
                        strong { "All is well:" } " " (count(n_up, "machine"))
                        @if let n @ 1.. = cx.services.all().len() - n_unchecked { " and " (count(n, "service")) }
                        " up"
                        @if n_unchecked > 0 { ", " (count(n_unchecked, "service")) " unchecked" }
                        "."
                    }
                }
                @if let Some(standing) = standing {
                    p #standing {
                        strong { "This node is " (standing.state.as_str()) ":" } " " (with_code(&standing.cause))
                        @if let Some(advice) = &standing.advice { "; " (with_code(advice)) }
                        ". "
                    }
                }
                @if *lacks_dht {
                    p #dht.unknown {
                        strong { "The DHT does not respond:" } " this node cannot find peers through it, so others may be running; "
                        code { "id-cli doctor" } " says why. "
                    }
                }
                @if !machines.is_empty() {
                    p #missing.unknown[is_cut_off] {
                        strong { (count(machines.len(), "machine")) " " (if is_cut_off { OUT_OF_REACH } else { "missing" }) ":" }
                        @for (i, machine) in machines.iter().take(N_NAMED).enumerate() {
                            @if i > 0 { "," } " "
                            a #{ "missing-" (machine.node_id) } href=(rows::details_url(machine.node_id)) { bdi { (machine.label()) } }
                            @if machine.kind != Kind::OutOfReach { " (" (machine.status) ")" }
                        }
                        (rest(machines.len())) ". "
                        // `forget` leaves a member on the roster, where it still counts as missing.
                        @if let Some(member) = machines.iter().find(|it| it.status == GONE || it.kind == Kind::Left) {
                            "If " bdi { (member.label()) } " is gone for good, "
                            code { "id-cli revoke " (cx.argument(member.node_id)) } " on an operator removes it. "
                        }
                    }
                }
                @if let Some(advice) = hub_advice {
                    p #hubs { strong { "No hub relays for this node:" } " " (with_code(advice)) ". " }
                }
                @for word in ["down", "degraded", OUT_OF_REACH] {
                    (group(word, &services.iter().copied().filter(|it| it.verdict(is_cut_off) == Some(word)).collect::<Vec<_>>()))
                }
                @if let Some((service, host)) = self.abandoned(cx) {
                    p #abandoned {
                        "If " (service.name) " is no longer needed, "
                        code { "id-cli forget " (cx.argument(&host.node_id)) } " on " bdi { (own_name(cx)) } " clears it. "
                    }
                }
                @for service in refusing.iter().take(N_NAMED) {
                    p.unknown {
                        strong { (service.name) " is unchecked:" } " on this machine, " bdi { (service.error().unwrap_or_default()) } ". "
                    }
                }
            }
        }
    }
}

/// Renders the services of which `word` is true, unless there are none.
fn group(word: &str, services: &[&Service<'_>]) -> Html {
    html! {
        @if !services.is_empty() {
            p.unknown[word == OUT_OF_REACH] {
                strong { a #(word.replace(' ', "-")) href=(View::Services.url()) { (count(services.len(), "service")) " " (word) } ":" }
                @for (i, service) in services.iter().take(N_NAMED).enumerate() {
                    @if i > 0 { "," } " "
                    (mark(service.worst(), false, &html! { (service.name) " " (service.n_up()) "/" (service.n_all()) " up" }))
                    (culprits(service))
                    @if let Some(error) = service.error() { " (here: " bdi { (error) } ")" }
                }
                (rest(services.len())) ". "
            }
        }
    }
}

/// Names the first host on which a service fails or drains. Hosts that are gone are named as missing,
/// and this machine comes with its error.
fn culprits(service: &Service<'_>) -> Html {
    let is_named = |it: &&Instance<'_>| {
        matches!(it.health, Health::Failing | Health::Draining) && !it.has_error()
    };
    let mut named = service.instances().iter().filter(is_named);
    html! {
        @if let Some(first) = named.next() {
            " (" (first.word()) " on " (rows::name_link(&first.host.node_id, first.name()))
            @if let n @ 1.. = named.filter(|it| it.health == first.health).count() { " and " (n) " more" }
            ")"
        }
    }
}

/// Renders a message, with the commands that it has in backticks as code.
pub(super) fn with_code(text: &str) -> Html {
    html! {
        bdi {
            @for (i, part) in sanitize::text(text).split('`').enumerate() {
                @if i % 2 == 1 { code { (part) } } @else { (part) }
            }
        }
    }
}

fn rest(n: usize) -> Html {
    html! { @if n > N_NAMED { " and " (n - N_NAMED) " more" } }
}

fn count(n: usize, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}
