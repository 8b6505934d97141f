//! Reads each host's tables at every tick, as scripts and programs would.
//!
//! The invariant: an answer that claims success has every peer that the host has listed before, and
//! that has stayed up and reachable. That includes the host's earlier runs.

use std::{sync::Arc, time::Duration};

use super::{Broken, Checker, RECOVERY, Verdict, require};
use crate::{core::View, simulation::Id};

/// A script on one host, which outlives the restarts of its node.
#[derive(Clone)]
pub(super) struct Reader {
    /// The peers that the script has seen. A peer is removed again when its absence is excused.
    expected: Vec<bool>,
    /// Since when the host could have dialled each peer, whether or not its node ran.
    pub(super) routes: Vec<Option<Duration>>,
    /// The merged view in which no expected peer was missing.
    checked: Option<Arc<View>>,
}

impl Reader {
    pub(super) fn new(n_hosts: usize) -> Self {
        Self { expected: vec![false; n_hosts], routes: vec![None; n_hosts], checked: None }
    }
}

impl Checker<'_> {
    pub(super) fn check_answers(&mut self, id: Id) -> Verdict {
        let host = &self.cluster.hosts[id];
        let merged = host.view().expect("the host runs").clone();
        if self.readers[id]
            .checked
            .replace(merged.clone())
            .is_some_and(|it| Arc::ptr_eq(&it, &merged))
        {
            return Ok(());
        }
        let others = host.tables().filter(|it| !Arc::ptr_eq(it, &merged));
        for table in [&merged].into_iter().chain(others) {
            let mut missing = Vec::new();
            for (peer, is_expected) in self.readers[id].expected.iter_mut().enumerate() {
                match table.entry(&self.cluster.key(peer)) {
                    Some(_) => *is_expected = true,
                    None if *is_expected => missing.push(peer),
                    None => {}
                }
            }
            if missing.is_empty() {
                continue;
            }
            // A client with one secret also heeds the number of peers that have only others.
            let listing = host.listing(table, self.now());
            let has_staged_secrets = host.secrets.wanted().all().count() > 1;
            if listing.doubt().is_some() || has_staged_secrets && listing.omitted().next().is_some()
            {
                self.readers[id].checked = None;
                continue;
            }
            let reachable = self.reachable_across_restarts(id);
            for peer in missing {
                let is_excused = !reachable[peer] || self.was_blocked([id, peer]);
                require(is_excused, Broken::ShortAnswer, || format!("n{id} omits n{peer}"))?;
                self.readers[id].expected[peer] = false;
            }
        }
        Ok(())
    }

    /// A host that doubted its list forever would keep the invariant too.
    pub(super) fn check_none_is_joining(&self) -> Verdict {
        self.cluster.hosts.iter().try_for_each(|host| {
            let doubt = host.tables().next().and_then(|it| host.listing(it, self.now()).doubt());
            let joining = doubt.filter(|it| it.is_joining());
            require(joining.is_none(), Broken::WrongList, || format!("n{} is {joining:?}", host.id))
        })
    }

    fn reachable_across_restarts(&self, id: Id) -> Vec<bool> {
        let routes = &self.readers[id].routes;
        let has_held =
            |peer: &Id| routes[*peer].is_some_and(|since| self.now() >= since + RECOVERY);
        self.reachable_from((0..routes.len()).filter(has_held).chain([id]).collect())
    }
}
