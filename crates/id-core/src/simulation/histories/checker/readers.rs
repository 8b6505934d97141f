//! Reads each host's table at every tick, as scripts and programs would.
//!
//! The invariant: a list that the host reports as complete contains every peer that the host has
//! listed before, even in an earlier run, and that has stayed up and reachable since.

use std::{sync::Arc, time::Duration};

use super::{Broken, Checker, Judgement, RECOVERY, require};
use crate::{View, simulation::Id};

/// A script on one host, which outlives the restarts of its node.
#[derive(Clone)]
pub(super) struct Reader {
    /// The peers that the script has seen. A peer is removed again when its absence is excused.
    expected: Vec<bool>,
    /// Since when the host could have dialled each peer, whether or not its node ran.
    pub(super) routes: Vec<Option<Duration>>,
    /// The last view in which no expected peer was missing. It is not checked again.
    checked: Option<Arc<View>>,
}

impl Reader {
    pub(super) fn new(n_hosts: usize) -> Self {
        Self { expected: vec![false; n_hosts], routes: vec![None; n_hosts], checked: None }
    }
}

impl Checker<'_> {
    pub(super) fn check_answers(&mut self, id: Id) -> Judgement {
        let host = &self.cluster.hosts[id];
        let view = host.view().expect("the host runs").clone();
        if self.readers[id].checked.replace(view.clone()).is_some_and(|it| Arc::ptr_eq(&it, &view))
        {
            return Ok(());
        }
        let mut missing = Vec::new();
        for (peer, is_expected) in self.readers[id].expected.iter_mut().enumerate() {
            match view.entry(&self.cluster.key(peer)) {
                Some(_) => *is_expected = true,
                None if *is_expected => missing.push(peer),
                None => {}
            }
        }
        if missing.is_empty() {
            return Ok(());
        }
        if host.listing(self.now()).doubt().is_some() {
            self.readers[id].checked = None;
            return Ok(());
        }
        let reachable = self.reachable_across_restarts(id);
        for peer in missing {
            let is_excused = !reachable[peer] || self.was_blocked([id, peer]);
            require(is_excused, Broken::ShortAnswer, || format!("n{id} omits n{peer}"))?;
            self.readers[id].expected[peer] = false;
        }
        Ok(())
    }

    /// Checks that no host is still joining. A host that never reported its list as complete would
    /// satisfy the invariant trivially.
    pub(super) fn check_none_is_joining(&self) -> Judgement {
        self.cluster.hosts.iter().try_for_each(|host| {
            let doubt = host.view().and_then(|_| host.listing(self.now()).doubt());
            let joining = doubt.filter(|it| it.is_joining());
            require(joining.is_none(), Broken::WrongList, || format!("n{} is {joining:?}", host.id))
        })
    }

    fn reachable_across_restarts(&self, id: Id) -> Vec<bool> {
        let routes = &self.readers[id].routes;
        let has_held =
            |peer: &Id| routes[*peer].is_some_and(|since| self.now() >= since + RECOVERY);
        self.reachable_from((0..routes.len()).filter(has_held).chain([id]).collect(), RECOVERY)
    }
}
