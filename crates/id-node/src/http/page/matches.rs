//! The peers that match a search, and their pagination.

use id_proto::{PeerState, services::Health};
use id_render::Row;

use super::{Context, MAX_ROWS, duplicates::NameCounts, order::Sort, query::Query, subjects};
use crate::http::expectation::Expectation;

/// Number of gone peers shown by default. Origin: a guess; half a screen.
const N_GONE: usize = 10;

/// The matching peers, in display order.
#[derive(Debug)]
pub(super) struct Matches<'a> {
    present: Vec<&'a Row>,
    /// The gone peers that are shown.
    gone: Vec<&'a Row>,
    /// The number of matching gone peers.
    n_gone: usize,
    /// Whether the gone peers precede the live ones. Those that have left yield to a failing host.
    pub(super) is_gone_first: bool,
    /// The number of gone peers that are shown by default.
    gone_limit: usize,
    /// The names of all live peers, including those that don't match.
    pub(super) names: NameCounts,
    /// The query, with its page number clamped to the last page.
    pub(super) query: Query,
}

impl<'a> Matches<'a> {
    /// Filters and sorts the peers.
    pub(super) fn of(cx: &Context<'a>) -> Self {
        let Context { document, query, .. } = cx;
        let finds = |peer: &&'a Row| query.search.finds(|| subjects::machine(cx, peer));
        let is_all = !query.search.is_on();
        let mut present = query.sort.sorted(document.peers.iter().filter(finds));
        let is_failing = |peer: &Row| peer.services().iter().any(|it| it.health == Health::Failing);
        // A phone's first screen has only a few rows.
        if query.sort == Sort::default() {
            present.sort_by_cached_key(|peer| !is_failing(peer));
        }
        let mut gone: Vec<_> = document.gone().iter().filter(finds).collect();
        // If there are too many, graceful departures and churn are omitted first. The times at which
        // peers went out of reach differ only by chance.
        let age = |it: &Row| match it.state() {
            Some(PeerState::OutOfReach) => 0.0,
            _ => it.gone_secs.unwrap_or_default(),
        };
        let is_churn =
            |it: &Row| it.churn.is_some() && cx.services.missed_on(&it.node_id).is_empty();
        let rank = |it: &Row| (is_churn(it), it.state() == Some(PeerState::Left));
        gone.sort_by(|a, b| {
            let by_state = rank(a).cmp(&rank(b));
            by_state.then(age(a).total_cmp(&age(b))).then_with(|| a.name.cmp(&b.name))
        });
        // Strangers and ephemeral members that have come and gone are only counted, unless the
        // reader asks for them.
        let are_strangers = is_all && matches!(cx.expectation, Expectation::Public);
        let n_named = gone.iter().filter(|it| !is_all || !is_churn(it)).count();
        let gone_limit = if are_strangers { 0 } else { n_named.min(N_GONE) };
        let is_gone_first = !are_strangers
            && (gone.first().is_some_and(|it| it.is_missing())
                || !present.first().is_some_and(|it| is_failing(it)));
        let n_gone = gone.len();
        gone.truncate(if query.all_gone { n_gone } else { gone_limit });
        let mut gone = query.sort.sorted(gone);
        if query.sort == Sort::default() {
            gone.sort_by_key(|it| !it.is_missing());
        }
        let page = query.page.min(present.len().saturating_sub(1) / MAX_ROWS);
        let names = NameCounts::of(&document.peers);
        let query = Query { page, ..(*query).clone() };
        Self { present, gone, n_gone, is_gone_first, gone_limit, names, query }
    }

    /// Returns the number of matches on all pages.
    pub(super) fn n_found(&self) -> usize {
        self.n_present() + self.n_gone()
    }

    pub(super) fn n_present(&self) -> usize {
        self.present.len()
    }

    pub(super) fn n_gone(&self) -> usize {
        self.n_gone
    }

    /// Returns the live peers on this page.
    pub(super) fn present(&self) -> &[&'a Row] {
        &self.present[self.first()..self.end()]
    }

    /// Returns the gone peers to show.
    pub(super) fn gone(&self) -> &[&'a Row] {
        &self.gone
    }

    /// Returns whether the default view omits some gone peers.
    pub(super) fn has_more_gone(&self) -> bool {
        self.n_gone() > self.gone_limit
    }

    /// Returns the index of this page's first peer.
    pub(super) fn first(&self) -> usize {
        self.query.page * MAX_ROWS
    }

    /// Returns the index after this page's last peer.
    pub(super) fn end(&self) -> usize {
        self.n_present().min(self.first() + MAX_ROWS)
    }
}
