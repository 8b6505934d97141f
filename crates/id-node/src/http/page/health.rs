//! The first line of the page, which says whether everything is well.

use id_proto::services::Health;
use id_render::sanitize;
use maud::{Markup, html};

use super::{
    Context,
    machine::{Kind, Machine},
    query::View,
    rows,
    services::{Service, mark},
};
use crate::{Standing, StandingState};

/// Machines and services that are named; the rest is counted. Origin: a line of 1,280 pixels.
const N_NAMED: usize = 5;

/// What is not well.
#[derive(Debug)]
pub(super) struct Trouble<'a> {
    /// This node's standing, unless it is a member or rightly alone.
    standing: Option<&'a Standing>,
    /// The machines that are missing or don't respond.
    machines: Vec<Machine<'a>>,
    /// The services with an instance that is not up, the worst first.
    services: Vec<&'a Service<'a>>,
}

impl<'a> Trouble<'a> {
    pub(super) fn of(cx: &Context<'a>) -> Self {
        let Context { document, extras, .. } = *cx;
        let gone = extras.absence.iter().flat_map(|it| &it.gone);
        let gone = gone.map(|it| Machine::gone(it, extras)).filter(|it| it.kind == Kind::Missing);
        let silent = document.peers.iter().filter(|it| !it.is_up(extras));
        let is_well = matches!(cx.standing.state, StandingState::Member | StandingState::Alone);
        Self {
            standing: (!is_well).then_some(cx.standing),
            machines: gone.chain(silent.map(|it| Machine::present(it, extras))).collect(),
            services: cx.services.all().iter().filter(|it| it.worst() != Health::Up).collect(),
        }
    }

    /// Returns whether something needs attention. Joining and draining are intended.
    pub(super) fn is_fault(&self) -> bool {
        self.standing.is_some_and(|it| it.state.is_fault())
            || !self.machines.is_empty()
            || self.services.iter().any(|it| it.worst() != Health::Draining)
    }

    pub(super) fn render(&self, cx: &Context<'_>) -> Markup {
        let Self { standing, machines, services } = self;
        let is_well = standing.is_none() && machines.is_empty() && services.is_empty();
        let rest = |n: usize| html! { @if n > N_NAMED { " and " (n - N_NAMED) " more" } };
        html! {
            div #health .fault[self.is_fault()] .well[is_well] {
                @if is_well {
                    p {
                        strong { "All is well:" } " " (count(cx.document.peers.len(), "machine"))
                        @if let n @ 1.. = cx.services.all().len() { " and " (count(n, "service")) }
                        " up."
                    }
                }
                @if let Some(standing) = standing {
                    p #standing { strong { "This node is " } bdi { (sanitize::text(&standing.to_string())) } ". " }
                }
                @if !machines.is_empty() {
                    p {
                        strong { (count(machines.len(), "machine")) " down:" }
                        @for (i, machine) in machines.iter().take(N_NAMED).enumerate() {
                            @if i > 0 { "," } " "
                            a #{ "down-" (i) } href=(rows::details_url(machine.node_id)) { bdi { (machine.label()) } }
                            " (" (machine.status) ")"
                        }
                        (rest(machines.len())) ". "
                    }
                }
                @if !services.is_empty() {
                    p {
                        strong { a #degraded href=(View::Services.url()) { (count(services.len(), "service")) " degraded" } ":" }
                        @for (i, service) in services.iter().take(N_NAMED).enumerate() {
                            @if i > 0 { "," } " "
                            (mark(service.worst(), &html! { (service.name) " " (service.n_up()) "/" (service.n_all()) " up" }))
                        }
                        (rest(services.len())) "."
                    }
                }
            }
        }
    }
}

fn count(n: usize, noun: &str) -> String {
    format!("{n} {noun}{}", if n == 1 { "" } else { "s" })
}
