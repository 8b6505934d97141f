//! Keeps addresses and the dial policy current, and passes the notices of neighbours on.

use id_core::{KeyringHint, gossip::Notice, membership::OwnFacts, overlay::Input};
use id_proto::{
    iroh_base::{EndpointAddr, PublicKey, RelayUrl, TransportAddr},
    limits::MAX_ADDRS,
};
use tracing::info;

use super::{Actor, by_id};
use crate::runtime::config::address_policy;

impl Actor {
    pub(super) fn on_notice(&mut self, by: PublicKey, notice: Notice) {
        match notice {
            Notice::Referral(peers) => self.step(Input::Referral(peers)),
            Notice::Digest(digest) => self.step(Input::Digest(by, digest)),
            Notice::Forwarded => self.step(Input::Forwarded(by)),
            Notice::Full => self.step(Input::LimitReached(by)),
            Notice::Observed { addr, was_dialled } => {
                self.step(Input::Observed { by, addr, was_dialled })
            }
            Notice::Roster(update) => self.note_keyring(KeyringHint::Update(by, update)),
            Notice::RollCall { .. } | Notice::Receipts { .. } => {
                if let Some(secrets) = self.responder.secrets.get() {
                    secrets.roll_call.offer(by, notice);
                }
            }
            Notice::Degree(_)
            | Notice::Pace { .. }
            | Notice::Entered(_)
            | Notice::Secrets { .. } => {}
        }
    }

    /// Announces the endpoint's addresses, followed by the ones that neighbours observe.
    pub(super) fn announce_addrs(&mut self, own: &EndpointAddr) {
        let mut addrs = self.context.announced(own);
        let mut observed: Vec<_> =
            self.core.observed_addrs().into_iter().map(TransportAddr::Ip).collect();
        if !observed.is_empty() {
            let allowed = self.context.announced(&own.clone().with_addrs(observed.clone()));
            observed.retain(|addr| allowed.contains(addr) && !addrs.contains(addr));
            addrs.truncate(MAX_ADDRS - observed.len());
            addrs.extend(observed);
        }
        self.change(OwnFacts { addrs, ..self.facts.clone() });
    }

    /// Replaces the bootstrap peers. Their addresses are stored first, because joining looks them
    /// up.
    pub(super) fn set_bootstrap(&mut self, peers: &[EndpointAddr]) {
        self.configured = by_id(peers);
        peers.iter().for_each(id_client::default_route::note_configured);
        let policy = address_policy(&self.context.network, peers);
        self.context.policy.send_replace(policy.open(&self.own_relays()));
        self.open_policy(&self.context.endpoint.addr());
        self.configured.keys().for_each(|peer| self.note_configured(peer));
        self.step(Input::Configured(self.configured.clone()));
    }

    /// Updates the dial policy for the node's own addresses.
    pub(super) fn open_policy(&mut self, own: &EndpointAddr) {
        let policy = self.context.policy_at(own);
        self.step(Input::PolicyChanged(policy));
    }

    /// Records the endpoint's relays, and allows dialling peers that announce them.
    pub(super) fn set_relays(&mut self, relays: Vec<RelayUrl>) {
        self.relays = relays;
        self.step(Input::Relays(self.relays.clone()));
        let own = self.own_relays();
        self.context.policy.send_modify(|policy| *policy = policy.clone().open(&own));
        self.open_policy(&self.context.endpoint.addr());
    }

    fn own_relays(&self) -> EndpointAddr {
        let relays = self.relays.iter().cloned().map(TransportAddr::Relay);
        EndpointAddr::from_parts(self.context.endpoint.id(), relays)
    }

    /// Notifies the core when the home relay changes.
    pub(super) fn note_relay(&mut self, own: &EndpointAddr) {
        let Some(relay) = own.relay_urls().next().cloned() else { return };
        let before = self.relay.replace(relay.clone());
        if before.is_some_and(|before| before != relay) {
            info!(event = "relay_changed", %relay, "home relay changed");
            self.step(Input::RelayChanged);
        }
    }

    /// Stores a peer's configured addresses, together with its announced ones if it is in the
    /// table.
    pub(super) fn note_configured(&self, peer: &PublicKey) {
        let addr = match self.view.borrow().entry(peer) {
            Some(entry) => self.members().dialable(&entry.announcement),
            None => EndpointAddr::new(*peer),
        };
        let addr = self.with_configured(addr);
        if self.configured.contains_key(peer) && !addr.is_empty() {
            self.context.address_book.set(addr);
        }
    }

    /// Adds the peer's configured addresses to `addr`.
    pub(super) fn with_configured(&self, mut addr: EndpointAddr) -> EndpointAddr {
        let configured = self.configured.get(&addr.id).map(|peer| peer.addrs.iter().cloned());
        addr.addrs.extend(configured.into_iter().flatten());
        addr
    }
}
