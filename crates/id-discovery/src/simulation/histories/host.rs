//! A simulated process: one node per accepted secret, and the production `Secrets`, `Syncer`,
//! `Switch` and `Merger`, connected as in [`crate::runtime::rotation`].

use std::{sync::Arc, time::Duration};

use id_proto::{
    MembershipProof, Network as NetworkKeys,
    iroh_base::{EndpointAddr, PublicKey},
};
use rand::RngExt;

use super::cluster::Networks;
use crate::{
    core::{
        AccessList, KeyringHint, Now, PeerEvent, View,
        keyring::{Secrets, SigningKeys},
        membership::{Event, News, Tenure, floor_without_record},
        overlay::{Input, Source},
        rotation::{
            Merger, Switch, SwitchStep, Syncer, inheritance, likely_members, opens_link,
            takeover_size,
        },
        standing::{Channels, Listing},
        sync_queue::SyncJob,
    },
    gossip::Notice,
    simulation::{Id, NodeParams, Release},
};

/// The number of saved peers through which a restarted node joins.
const MAX_REMEMBERED: usize = 30;

pub(super) struct Host {
    pub(super) id: Id,
    pub(super) keys: SigningKeys,
    pub(super) bootstrap: Vec<EndpointAddr>,
    pub(super) params: NodeParams,
    pub(super) secrets: Secrets,
    /// Whether it models a release without roster updates and handovers.
    pub(super) is_earlier: bool,
    pub(super) process: Option<Process>,
}

/// The state that a restart loses.
pub(super) struct Process {
    /// The index of each network and the node's view of it, the one in use first.
    joined: Vec<(usize, Arc<View>)>,
    pub(super) merger: Merger,
    switch: Switch,
    pub(super) syncer: Syncer,
    pub(super) hints: Vec<KeyringHint>,
    /// The requests in flight: when each ends, and whether it reaches its peer.
    pub(super) requests: Vec<(Duration, bool, SyncJob)>,
    /// The merged events that the checker has not read.
    pub(super) events: Vec<PeerEvent>,
    followed: u64,
}

impl Host {
    pub(super) fn running(&mut self) -> &mut Process {
        self.process.as_mut().expect("the host runs")
    }

    pub(super) fn view(&self) -> Option<&Arc<View>> {
        self.process.as_ref().map(|it| it.merger.view())
    }

    /// Returns the table that a client gets for the secret in use, and the ones for all others.
    pub(super) fn tables(&self) -> impl Iterator<Item = &Arc<View>> {
        self.process.iter().flat_map(|it| &it.joined).map(|(_, view)| view)
    }

    /// Returns one of the host's tables with the state by which its node judges it.
    pub(super) fn listing<'a>(&'a self, table: &'a View, now: Duration) -> Listing<'a> {
        Listing {
            table,
            merged: self.view().expect("the host runs"),
            secrets: Some(&self.secrets),
            channels: Channels { gossip: true, dht_or_dns: false, mdns: false },
            now: self.params.clock(now),
        }
    }

    pub(super) fn networks(&self) -> Vec<usize> {
        self.process.iter().flat_map(|it| &it.joined).map(|(index, _)| *index).collect()
    }

    pub(super) fn start(&mut self, networks: &mut Networks) {
        self.params.started_at = networks.now;
        let first = self.join(&self.secrets.wanted().used, Vec::new(), networks);
        self.process = Some(Process {
            merger: Merger::new(first.1.clone()),
            joined: vec![first],
            switch: Switch::default(),
            syncer: Syncer::new(self.remembered(), networks.rng.random(), Duration::ZERO),
            hints: Vec::new(),
            requests: Vec::new(),
            events: Vec::new(),
            followed: 0,
        });
        self.follow(None, false, networks);
    }

    pub(super) fn stop(&mut self, is_graceful: bool, networks: &mut Networks) {
        self.save(networks);
        for index in self.networks() {
            match is_graceful {
                true => networks.all[index].leave(self.id),
                false => networks.all[index].kill(self.id),
            }
        }
        self.process = None;
    }

    /// Saves the peers of all networks to the data directory.
    fn save(&mut self, networks: &Networks) {
        let (mut peers, mut known) = (Vec::new(), Vec::new());
        for index in self.networks() {
            let members = networks.all[index].nodes[self.id].members();
            peers.extend(members.peers_to_save());
            let all = members.known(self.params.clock(networks.now).mono);
            known.extend(all.map(|(peer, state, age)| (peer.clone(), state, age)));
        }
        peers.retain(|peer| !self.secrets.is_revoked(&peer.node_id));
        peers.truncate(MAX_REMEMBERED);
        if !peers.is_empty() {
            (self.params.remembered, self.params.known) = (peers, known);
        }
    }

    fn remembered(&self) -> Vec<EndpointAddr> {
        self.params.remembered.iter().map(|peer| peer.endpoint_addr()).collect()
    }

    /// Gives an input to the host's node in each of its networks.
    pub(super) fn apply(&self, input: impl Fn() -> Input<'static>, networks: &mut Networks) {
        self.networks().into_iter().for_each(|index| networks.step(index, self.id, input()));
    }

    fn access(&self, keys: &NetworkKeys, now: Now) -> AccessList {
        let restrictions = self.secrets.restrictions(&[keys.tag()], now.unix.as_secs());
        restrictions.narrow(&AccessList::default(), keys.tag())
    }

    fn join(
        &self,
        keys: &NetworkKeys,
        through: Vec<EndpointAddr>,
        networks: &mut Networks,
    ) -> (usize, Arc<View>) {
        let (index, now) = (networks.index_of(keys), self.params.clock(networks.now));
        let (access, seq_floor) = (self.access(keys, now), floor_without_record(now.unix));
        let takes_over = self.view().and_then(|it| takeover_size(it)).filter(|_| !self.is_earlier);
        let mut params = NodeParams { access, seq_floor, takes_over, ..self.params.clone() };
        if takes_over.is_some() {
            (params.remembered, params.known) = Default::default();
        }
        let remembered = params.remembered.iter().map(|peer| peer.endpoint_addr()).collect();
        let seeds: Vec<_> = self.bootstrap.iter().map(|peer| peer.id).collect();
        networks.all[index].launch(self.id, Release::Current, params, &seeds);
        self.introduce(index, [remembered, through].concat(), networks);
        (index, Arc::new(networks.all[index].nodes[self.id].view()))
    }

    fn introduce(&self, index: usize, peers: Vec<EndpointAddr>, networks: &mut Networks) {
        for peer in peers {
            networks.step(index, self.id, Input::Found { peer, source: Source::Remembered });
        }
    }

    /// Applies a change of the secrets or the roster, which came from `source` or was made here.
    pub(super) fn commit(&mut self, source: Option<PublicKey>, networks: &mut Networks) {
        let now = self.params.clock(networks.now);
        self.secrets.settle(&self.keys, || networks.fresh_secret(), now.unix);
        self.process.iter_mut().for_each(|it| it.syncer.on_change(source, &self.secrets, now));
        for index in self.networks() {
            if !self.is_earlier && !self.secrets.wanted().has(networks.all[index].keys.tag()) {
                networks.step(index, self.id, Input::Tenure(Tenure::Superseded));
            }
            let access = Arc::new(self.access(&networks.all[index].keys, now));
            networks.all[index].with(self.id, |node, world| {
                node.step(Event::AccessChanged(access.clone()), world);
                let denied = node.links.open().filter(|(it, _)| !access.admits(&world.key(*it)));
                denied.collect::<Vec<_>>().into_iter().for_each(|it| node.disconnect(it.0, world));
            });
        }
        if self.secrets.version() != self.running().followed {
            self.save(networks);
            self.follow(source, source.is_none(), networks);
        }
    }

    fn follow(&mut self, source: Option<PublicKey>, is_news: bool, networks: &mut Networks) {
        let (now, wanted) = (self.params.clock(networks.now), self.secrets.wanted());
        let version = self.secrets.keyring().map(|it| it.version);
        let view = self.running().merger.view().clone();
        for keys in wanted.all() {
            if self.networks().contains(&networks.index_of(keys)) {
                continue;
            }
            let likely = || likely_members(&view, version, &mut networks.rng);
            let joined =
                self.join(keys, source.map_or_else(likely, |it| vec![it.into()]), networks);
            let mut gone = inheritance(&view, &self.secrets, now);
            gone.retain(|(_, state, _)| !state.is_present());
            networks.step(joined.0, self.id, Input::Inherited(gone, Box::default()));
            if takeover_size(&view).is_some() && !self.is_earlier {
                if let Some(source) = source.filter(|it| !self.running().syncer.has_updates_of(it))
                {
                    networks.step(joined.0, self.id, Input::Link(source));
                }
                view.neighbours.iter().for_each(|peer| self.prove(joined.0, *peer, networks));
            }
            self.running().joined.push(joined);
        }
        let process = self.running();
        process.followed = version.unwrap_or_default();
        process.switch.on_change(now.mono);
        process.joined.sort_by_key(|(_, view)| view.own.network_tag != wanted.used.tag());
        self.apply(|| Input::Keyring(version, is_news), networks);
    }

    /// Runs the tasks above the nodes, and returns the requests that they start.
    pub(super) fn poll(&mut self, networks: &mut Networks) -> Vec<SyncJob> {
        let (id, now) = (self.id, self.params.clock(networks.now));
        let (mut events, process) = (Vec::new(), self.running());
        let before = process.merger.view().clone();
        for (index, view) in &mut process.joined {
            let node = &mut networks.all[*index].nodes[id];
            let reports = node.reports().map(std::mem::take).unwrap_or_default();
            if node.members().news() == News::Peers || !reports.events.is_empty() {
                *view = Arc::new(node.view());
            }
            process.hints.extend(reports.hints);
            events.extend(reports.events.into_iter().map(|event| (view.own.network_tag, event)));
        }
        // The switch may act on a view before the merger has read that network's events.
        self.switch(now, networks);
        let Some(process) = &mut self.process else { return Vec::new() };
        process.events.extend(process.merger.on_views(process.views(), now));
        process
            .events
            .extend(events.into_iter().flat_map(|(of, it)| process.merger.on_event(of, it)));

        let (view, is_due) = (process.merger.view(), |due| now.mono >= due);
        let has_news = !Arc::ptr_eq(view, &before) || !process.hints.is_empty();
        if !networks.all[0].is_private || !has_news && !process.syncer.due().is_some_and(is_due) {
            return Vec::new();
        }
        let view = view.clone();
        for hint in std::mem::take(&mut process.hints) {
            if self.is_earlier && matches!(hint, KeyringHint::Update(..) | KeyringHint::Entered(..))
            {
                continue;
            }
            if let KeyringHint::Entered(peer, proof) = &hint {
                self.on_entered(*peer, proof, networks);
            }
            let syncer = &mut self.process.as_mut().expect("the host runs").syncer;
            if let Some(source) = syncer.on_hint(hint, &mut self.secrets, &view, now) {
                self.commit(Some(source), networks);
            }
        }
        let syncer = &mut self.process.as_mut().expect("the host runs").syncer;
        syncer.poll(&self.secrets, &view, &self.bootstrap, now.mono);
        let updates = syncer.take_updates(&self.secrets, now.mono);
        let jobs = syncer.take_jobs(&self.secrets, now.mono);
        for (peer, update) in updates.into_iter().filter(|_| !self.is_earlier) {
            self.notify(peer, &Notice::Roster(update), networks);
        }
        jobs
    }

    /// Sends a notice in each network in which the peer is a neighbour.
    fn notify(&self, peer: PublicKey, notice: &Notice, networks: &mut Networks) {
        for index in self.networks() {
            networks.all[index].with(self.id, |node, world| node.notify(peer, notice, world));
        }
    }

    fn prove(&self, index: usize, peer: PublicKey, networks: &mut Networks) {
        let notice =
            Notice::Entered(networks.all[index].keys.prove(&self.keys.identity.public(), &peer));
        for other in self.networks().into_iter().filter(|it| *it != index) {
            networks.all[other].with(self.id, |node, world| node.notify(peer, &notice, world));
        }
    }

    fn on_entered(&self, peer: PublicKey, proof: &MembershipProof, networks: &mut Networks) {
        let me = self.keys.identity.public();
        let is_proved = |it: &usize| networks.all[*it].keys.admits(&peer, &me, Some(proof));
        match self.networks().into_iter().find(is_proved) {
            Some(index) if opens_link(&me, &peer) => {
                networks.step(index, self.id, Input::Link(peer))
            }
            Some(index) => self.prove(index, peer, networks),
            None => {}
        }
    }

    fn switch(&mut self, now: Now, networks: &mut Networks) {
        let Some(process) = self.process.as_mut().filter(|it| it.joined.len() > 1) else { return };
        let joined = process.joined.clone();
        for step in process.switch.poll(&self.secrets, &process.views(), &mut networks.rng, now) {
            match step {
                SwitchStep::Introduce(at, peers) => self.introduce(joined[at].0, peers, networks),
                SwitchStep::Announce(at) => networks.step(joined[at].0, self.id, Input::Announce),
                SwitchStep::Leave(at, tenure) => {
                    let (index, view) = &joined[at];
                    let known = inheritance(view, &self.secrets, now);
                    networks.step(joined[0].0, self.id, Input::Inherited(known, Box::default()));
                    if !self.is_earlier {
                        networks.step(*index, self.id, Input::Tenure(tenure));
                    }
                    networks.all[*index].leave(self.id);
                    self.running().joined.retain(|(it, _)| it != index);
                }
            }
        }
    }
}

impl Process {
    fn views(&self) -> Vec<Arc<View>> {
        self.joined.iter().map(|(_, view)| view.clone()).collect()
    }
}
