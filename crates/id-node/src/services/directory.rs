//! The members of the network and their services, from a snapshot of the table and roster. Sans-IO.

use std::{sync::Arc, time::Duration};

use id_discovery::daemon::{Entitlements, Responder, Roster, membership::View, stated};
use id_proto::{
    PeerState, SignedAnnouncement,
    iroh_base::PublicKey,
    services::{
        Health, Offer, Principal, ServiceName, unchecked,
        wire::{Instance, Refusal},
    },
};
use id_render::{DepartedHost, add_last_hosts, is_intermittent};

use super::access::{self, Identity, is_same};

#[derive(Debug)]
pub(super) struct Directory {
    pub(super) view: Arc<View>,
    entitlements: Entitlements,
    roster: Option<Roster>,
    mono: Duration,
    unix: u64,
}

impl Directory {
    pub(super) fn of(responder: &Responder) -> Self {
        let (view, now) = (responder.view.borrow().clone(), responder.clock.now());
        let entitlements = responder.entitlements(&view);
        let roster = responder.roster();
        Self { view, entitlements, roster, mono: now.mono, unix: now.unix.as_secs() }
    }

    /// Returns this node and the live peers.
    pub(super) fn live(&self) -> impl Iterator<Item = &SignedAnnouncement> {
        [&self.view.own].into_iter().chain(self.view.visible().map(|it| &it.announcement))
    }

    fn gone(&self) -> impl Iterator<Item = SignedAnnouncement> {
        let gone = stated(&self.view, self.mono);
        let gone = gone.filter(|it| !it.state.is_present() && it.state != PeerState::Revoked);
        gone.map(|it| it.entry.announcement)
    }

    pub(super) fn get(&self, id: PublicKey) -> Option<&SignedAnnouncement> {
        let own = Some(&self.view.own).filter(|it| it.node_id == id);
        own.or_else(|| self.view.entry(&id).map(|it| &it.announcement))
    }

    pub(super) fn is_suspected(&self, id: PublicKey) -> bool {
        self.view.entry(&id).is_some_and(|it| self.view.peer(it).state() == PeerState::Suspected)
    }

    /// See [`Entitlements::attester`].
    pub(super) fn attester(&self) -> Option<PublicKey> {
        self.entitlements.attester()
    }

    pub(super) fn has_lost_roster(&self) -> bool {
        self.entitlements.has_lost_roster()
    }

    /// Returns whether the network has a roster, and this node does not find `id` on it.
    pub(super) fn is_unlisted(&self, id: PublicKey) -> bool {
        !self.entitlements.includes(&id)
    }

    /// Returns the live nodes that are not on the roster, and whose announcement `matches`.
    pub(super) fn unlisted(&self, matches: impl Fn(&SignedAnnouncement) -> bool) -> Vec<PublicKey> {
        let ids = self.live().filter(|it| matches(it)).map(|it| it.node_id);
        ids.filter(|id| self.is_unlisted(*id)).collect()
    }

    /// Returns the live nodes that are not on the roster, and announce `service` as up.
    pub(super) fn unlisted_hosts(&self, service: &ServiceName) -> Vec<PublicKey> {
        self.unlisted(|host| {
            Offer::find(service, |key| host.tag(key)).is_some_and(|it| it.health == Health::Up)
        })
    }

    pub(super) fn identity(&self, id: PublicKey) -> Identity {
        if let Some((roster, now)) = self.entitlements.listing(&id) {
            return Identity::in_roster(roster, id, now);
        }
        let is_entitled = self.entitlements.includes(&id);
        let name = if is_entitled { self.get(id).and_then(|it| it.name.clone()) } else { None };
        Identity { id, name, is_vouched: false, invitation: None, is_on_roster: false, is_entitled }
    }

    /// Returns the entries of `list` that match no member and no open invitation.
    pub(super) fn unmatched<'a>(&self, list: &'a [Principal]) -> Vec<&'a Principal> {
        access::unmatched(self.entitlements.roster(), list, self.unix)
    }

    /// Fails if `list` has entries that only a roster can authenticate, but the network has none.
    pub(super) fn check_vouched(&self, list: &[Principal]) -> Result<(), Refusal> {
        let are_ids =
            list.iter().all(|it| matches!(it, Principal::Node(_) | Principal::SecretHolder));
        let has_roster = self.entitlements.roster().is_some() || self.has_lost_roster();
        (are_ids || has_roster).then_some(()).ok_or(Refusal::NoRoster)
    }

    /// Returns the live member with this id or name.
    pub(super) fn member(&self, name: &str) -> Result<&SignedAnnouncement, Refusal> {
        self.get(self.resolve(name)?).ok_or(Refusal::Unreachable)
    }

    /// Returns the member with this id or name, if it is live or only has another time than this
    /// node. A service may be the only way to set its clock.
    pub(super) fn dialable(&self, name: &str) -> Result<PublicKey, Refusal> {
        let id = self.resolve(name)?;
        let is_running = self.get(id).is_some()
            || self.view.neighbours.contains(&id)
            || self.view.is_misdated(&id);
        is_running.then_some(id).ok_or(Refusal::Unreachable)
    }

    /// Returns the id for an id or name. Names come from the roster, or from announcements if the
    /// network has none.
    fn resolve(&self, name: &str) -> Result<PublicKey, Refusal> {
        match (name.parse(), self.entitlements.roster()) {
            (Ok(id), _) => Ok(id),
            (_, Some(roster)) => {
                let named =
                    roster.members(self.unix).find(|(_, it)| is_same(it.name.as_deref(), name));
                let id = *named.ok_or(Refusal::UnknownMember)?.0;
                roster.unambiguous_name(&id, self.unix).ok_or(Refusal::AmbiguousMember)?;
                Ok(id)
            }
            (_, None) if self.has_lost_roster() => Err(Refusal::NotMember),
            (_, None) => Ok(self.claimant(name)?.node_id),
        }
    }

    fn claimant(&self, name: &str) -> Result<&SignedAnnouncement, Refusal> {
        let claims = |it: &SignedAnnouncement| is_same(it.name.as_deref(), name);
        let mut live = self.live().filter(|it| claims(it));
        match (live.next(), live.next()) {
            (Some(only), None) => Ok(only),
            (Some(_), Some(_)) => Err(Refusal::AmbiguousMember),
            _ if self.gone().any(|it| claims(&it)) => Err(Refusal::Unreachable),
            _ => Err(Refusal::UnknownMember),
        }
    }

    /// Returns the services of live members, each with the state of its host. The services of missing
    /// members and of unlisted nodes are included as unreachable, and so are the last hosts of a
    /// service that is down.
    pub(super) fn offers(&self) -> Vec<(PublicKey, Offer, PeerState)> {
        let offers = |it: &SignedAnnouncement, host: PeerState| {
            let (node, offers) = (it.node_id, Offer::all(&it.tags()).into_iter());
            offers.map(move |it| (node, Offer { health: it.health.on_host(host), ..it }, host))
        };
        let (mut missing, mut departed) = (Vec::new(), Vec::new());
        for gone in stated(&self.view, self.mono) {
            let (peer, state) = (&gone.entry.announcement, gone.state);
            if is_intermittent(|key| peer.tag(key)) {
                continue;
            }
            let roster = self.roster.as_ref();
            let churn = roster.and_then(|it| it.churn(&peer.node_id, peer.name.as_deref(), state));
            match DepartedHost::new(state, gone.gone_for, churn) {
                Some(host) => departed.extend(offers(peer, state).map(|it| (it, host))),
                None if state.is_missing() => missing.extend(offers(peer, state)),
                None => {}
            }
        }
        let live = self.live().flat_map(move |it| offers(it, PeerState::Here));
        let live = live.map(|(node, offer, host)| {
            let health = if self.is_unlisted(node) { Health::Unreachable } else { offer.health };
            (node, Offer { health, ..offer }, host)
        });
        let mut all = live.chain(missing).collect();
        add_last_hosts(&mut all, departed, |it| &it.1.name);
        all
    }

    /// Returns whether the live member `host` announces that `service` has no health check.
    pub(super) fn is_unchecked(&self, host: PublicKey, service: &ServiceName) -> bool {
        unchecked::contains(service, |key| self.get(host)?.tag(key))
    }

    /// Returns the [offers](Self::offers) with the names of their hosts.
    pub(super) fn instances(&self) -> impl Iterator<Item = (Instance, PeerState)> {
        self.offers().into_iter().map(|(node, offer, host)| {
            let Identity { name, invitation, .. } = self.identity(node);
            (Instance { offer, node, member: name, invitation }, host)
        })
    }

    /// Returns the ids and ports of the healthy instances on `hosts`, or why there is none.
    pub(super) fn healthy(
        &self,
        service: &ServiceName,
        hosts: &[Principal],
    ) -> Result<Vec<(PublicKey, u16)>, Refusal> {
        let offer = |it: &SignedAnnouncement| {
            let offer = Offer::find(service, |key| it.tag(key))?;
            self.identity(it.node_id).is_among(hosts).then_some((it.node_id, offer))
        };
        let (up, down): (Vec<_>, Vec<_>) =
            self.live().filter_map(offer).partition(|(_, it)| it.health == Health::Up);
        if !up.is_empty() {
            Ok(up.into_iter().map(|(id, offer)| (id, offer.port)).collect())
        } else if down.iter().any(|(_, it)| it.health == Health::Failing) {
            Err(Refusal::Failing)
        } else if !down.is_empty() {
            Err(Refusal::Draining)
        } else if self.gone().any(|it| offer(&it).is_some()) {
            Err(Refusal::Unreachable)
        } else if hosts.is_empty() && !self.unlisted_hosts(service).is_empty() {
            Err(Refusal::NotMember)
        } else {
            Err(Refusal::UnknownService)
        }
    }
}
