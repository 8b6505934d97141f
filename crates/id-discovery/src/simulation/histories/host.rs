//! A simulated process: a node, and the production `Secrets` and `Syncer`, connected as in
//! [`crate::runtime::rotation`].

use std::{sync::Arc, time::Duration};

use id_proto::{
    NetworkTag,
    iroh_base::{EndpointAddr, PublicKey},
};
use rand::{RngExt, rngs::StdRng};

use crate::{
    core::{
        AccessList, KeyringHint, PeerEvent, View,
        failure_detector::FailureTimeout,
        keyring::{Secrets, SigningKeys},
        membership::{News, floor_without_record},
        overlay::{Input, Source},
        rotation::{Follow, Syncer},
        standing::{Channels, Listing},
        sync_queue::SyncJob,
    },
    gossip::Notice,
    simulation::{Id, Network, NodeParams, Release},
};

/// The number of saved peers through which a restarted node joins.
const MAX_REMEMBERED: usize = 30;

pub(super) struct Host {
    pub(super) id: Id,
    pub(super) keys: SigningKeys,
    pub(super) bootstrap: Vec<EndpointAddr>,
    pub(super) params: NodeParams,
    pub(super) secrets: Secrets,
    pub(super) rng: StdRng,
    pub(super) is_patient: bool,
    pub(super) process: Option<Process>,
}

/// The state that a restart loses.
pub(super) struct Process {
    view: Arc<View>,
    /// The topics that the node was in at that view, the one in use first.
    topics: Vec<NetworkTag>,
    pub(super) syncer: Syncer,
    pub(super) hints: Vec<KeyringHint>,
    /// The requests in flight: when each ends, and whether it reaches its peer.
    pub(super) requests: Vec<(Duration, bool, SyncJob)>,
    /// The events that the checker has not read.
    pub(super) events: Vec<PeerEvent>,
    followed: u64,
}

impl Host {
    pub(super) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("the host runs")
    }

    pub(super) fn view(&self) -> Option<&Arc<View>> {
        self.process.as_ref().map(|it| &it.view)
    }

    pub(super) fn topics(&self) -> &[NetworkTag] {
        self.process.as_ref().map_or(&[], |it| &it.topics)
    }

    /// Returns the host's view, with the state from which its node decides whether that view is
    /// complete.
    pub(super) fn listing(&self, now: Duration) -> Listing<'_> {
        Listing {
            view: self.view().expect("the host runs"),
            secrets: Some(&self.secrets),
            channels: Channels { gossip: true, dht_or_dns: false, mdns: false },
            now: self.params.clock(now),
        }
    }

    pub(super) fn fresh_secret(rng: &mut StdRng) -> String {
        rng.random::<u128>().to_string()
    }

    pub(super) fn start(&mut self, network: &mut Network) {
        self.params.started_at = network.now;
        let (keys, now) = (self.secrets.wanted().used, self.params.clock(network.now));
        let restrictions = self.secrets.restrictions(&[], now.unix.as_secs());
        let (access, seq_floor) = (
            restrictions.narrow(&AccessList::default(), keys.tag()),
            floor_without_record(now.unix),
        );
        let params = NodeParams { keys: Some(keys), access, seq_floor, ..self.params.clone() };
        let seeds: Vec<_> = self.bootstrap.iter().map(|peer| peer.id).collect();
        network.launch(self.id, Release::Current, params, &seeds);
        self.step(Input::Restrict(restrictions.into()), network);
        self.step(Input::AccessChanged(Arc::default()), network);
        if self.is_patient {
            let timeout = FailureTimeout::new(Duration::from_secs(600)).expect("in range");
            self.step(Input::FailureTimeout(timeout), network);
        }
        for peer in self.remembered() {
            self.step(Input::Found { peer, source: Source::Remembered }, network);
        }
        self.process = Some(Process {
            view: Arc::new(network.nodes[self.id].view()),
            topics: network.nodes[self.id].topics(),
            syncer: Syncer::new(self.remembered(), self.rng.random(), Duration::ZERO),
            hints: Vec::new(),
            requests: Vec::new(),
            events: Vec::new(),
            followed: 0,
        });
        self.follow(None, false, network);
    }

    pub(super) fn stop(&mut self, is_graceful: bool, network: &mut Network) {
        self.save(network);
        if is_graceful {
            network.leave(self.id)
        } else {
            network.kill(self.id)
        }
        self.process = None;
    }

    /// Saves the peers to the data directory.
    fn save(&mut self, network: &Network) {
        let members = network.nodes[self.id].members();
        let mut peers = members.peers_to_save();
        peers.truncate(MAX_REMEMBERED);
        if !peers.is_empty() {
            let known = members.known(self.params.clock(network.now).mono);
            self.params.known =
                known.map(|(peer, state, age)| (peer.clone(), state, age)).collect();
            self.params.remembered = peers;
        }
    }

    fn remembered(&self) -> Vec<EndpointAddr> {
        self.params.remembered.iter().map(|peer| peer.endpoint_addr()).collect()
    }

    pub(super) fn step(&self, input: Input<'_>, network: &mut Network) {
        network.with(self.id, |node, world| node.step(input, world));
    }

    /// Applies a change of the secrets or the roster, which came from `source` or was made here.
    pub(super) fn commit(&mut self, source: Option<PublicKey>, network: &mut Network) {
        let now = self.params.clock(network.now);
        self.secrets.settle(&self.keys, || Self::fresh_secret(&mut self.rng), now.unix);
        self.process.iter_mut().for_each(|it| it.syncer.on_change(source, &self.secrets, now));
        let joined = network.nodes[self.id].topics();
        self.step(
            Input::Restrict(self.secrets.restrictions(&joined, now.unix.as_secs()).into()),
            network,
        );
        self.secrets.begin_save();
        self.secrets.end_save(true);
        if self.secrets.version() != self.running().followed {
            self.follow(source, source.is_none(), network);
        }
    }

    fn follow(&mut self, source: Option<PublicKey>, is_news: bool, network: &mut Network) {
        self.running().followed = self.secrets.version();
        let source = source.filter(|it| !self.running().syncer.has_updates_of(it));
        self.step(Input::Follow(Follow { source, is_news, ..self.secrets.to_follow() }), network);
    }

    /// Takes the node's events and hints, and updates the stored view if it has changed. Returns
    /// whether it has changed.
    fn read(&mut self, network: &mut Network) -> bool {
        let (node, process) = (&mut network.nodes[self.id], self.running());
        let reports = node.reports().map(std::mem::take).unwrap_or_default();
        let has_changed = node.members().news() == News::Peers || !reports.events.is_empty();
        if has_changed {
            (process.view, process.topics) = (Arc::new(node.view()), node.topics());
        }
        process.hints.extend(reports.hints);
        process.events.extend(reports.events);
        has_changed
    }

    /// Does the work of the rotation task, and returns the requests that it starts.
    pub(super) fn poll(&mut self, network: &mut Network) -> Vec<SyncJob> {
        let (now, is_earlier) = (self.params.clock(network.now), self.params.is_earlier);
        let (has_changed, process) = (self.read(network), self.running());
        let is_due = process.syncer.due().is_some_and(|due| now.mono >= due);
        if !network.is_private || !has_changed && process.hints.is_empty() && !is_due {
            return Vec::new();
        }
        let view = process.view.clone();
        for hint in std::mem::take(&mut process.hints) {
            if is_earlier && matches!(hint, KeyringHint::Update(..)) {
                continue;
            }
            let syncer = &mut self.process.as_mut().expect("the host runs").syncer;
            if let Some(source) = syncer.on_hint(hint, &mut self.secrets, &view, now) {
                self.commit(Some(source), network);
            }
        }
        let syncer = &mut self.process.as_mut().expect("the host runs").syncer;
        syncer.poll(&self.secrets, &view, &self.bootstrap, now.mono);
        let updates = syncer.take_updates(&self.secrets, now.mono);
        let jobs = syncer.take_jobs(&self.secrets, now.mono);
        for (peer, update) in updates.into_iter().filter(|_| !is_earlier) {
            network.with(self.id, |node, world| node.notify(peer, &Notice::Roster(update), world));
        }
        jobs
    }
}
