//! The hubs of an endpoint, in one group for each network that it has joined or queries.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use id_proto::{
    Network,
    hub::{self, Hub, MAX_HUBS},
    iroh_base::PublicKey,
};

use super::{Hubs, HubsShared};

/// The key of the group that belongs to the preset itself, which has no lease.
const PRESET: u64 = 0;

/// A function that returns whether a peer belongs to a network.
type MemberFilter = Box<dyn Fn(&PublicKey) -> bool + Send + Sync>;

#[derive(Default)]
pub(super) struct Groups {
    all: BTreeMap<u64, Group>,
    members: BTreeMap<u64, MemberFilter>,
    /// A counter that provides the keys of new groups and the values of `Group::set_at`.
    counter: u64,
}

#[derive(Debug)]
struct Group {
    /// The network from whose secret the login tokens for these hubs are derived.
    network: Network,
    hubs: Vec<Hub>,
    set_at: u64,
    is_released: bool,
}

/// Releases a group when it is dropped.
#[derive(Debug)]
pub(super) struct Lease {
    key: u64,
    state: Weak<Mutex<HubsShared>>,
}

impl Hubs {
    /// Returns the hubs in use.
    pub fn list(&self) -> Vec<Hub> {
        if self.lease.is_some() {
            return self.own();
        }
        distinct(self.lock().groups.all.values().flat_map(|it| it.hubs.clone()), usize::MAX)
    }

    /// Returns a handle for the hubs of another network. The endpoint uses them in addition to the
    /// hubs of its other networks.
    #[doc(hidden)]
    #[must_use]
    pub fn for_network(&self) -> Self {
        let lease = Lease {
            key: self.lock().groups.increment_counter(),
            state: Arc::downgrade(&self.state),
        };
        Self { state: self.state.clone(), lease: Some(Arc::new(lease)) }
    }

    /// Returns the hubs that were set through this handle.
    #[doc(hidden)]
    pub fn own(&self) -> Vec<Hub> {
        self.lock().groups.all.get(&self.key()).map(|it| it.hubs.clone()).unwrap_or_default()
    }

    /// Replaces this handle's hubs and their network. An endpoint adopts them with its next dial.
    #[doc(hidden)]
    pub fn set(&self, network: &Network, hubs: impl IntoIterator<Item = Hub>) {
        let (hubs, network) = (distinct(hubs, MAX_HUBS), network.clone());
        let groups = &mut self.lock().groups;
        let group = Group { network, hubs, set_at: groups.increment_counter(), is_released: false };
        groups.all.retain(|_, it| !it.is_released);
        groups.all.insert(self.key(), group);
    }

    /// Sets the predicate that identifies this network's members. Packets for them are then not
    /// sent through the hubs of other networks.
    #[doc(hidden)]
    pub fn set_members(&self, is_member: impl Fn(&PublicKey) -> bool + Send + Sync + 'static) {
        self.lock().groups.members.insert(self.key(), Box::new(is_member));
    }

    /// Stops using this network's hubs. Dropping the last clone of the handle has the same effect.
    #[doc(hidden)]
    pub fn release(&self) {
        self.lock().groups.release(self.key());
    }

    /// Returns whether both handles belong to one preset.
    pub(crate) fn is_same_preset(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.state, &other.state)
    }

    pub(super) fn network(&self) -> Option<Network> {
        self.lock().groups.all.get(&self.key()).map(|it| it.network.clone())
    }

    /// Returns the token with which the endpoint `me` proves its membership to `hub`. If several
    /// groups contain the hub, the most recently set one provides the secret, so that a new ticket
    /// overrides an outdated one.
    pub(super) fn token(&self, hub: &PublicKey, me: &PublicKey) -> String {
        let groups = &self.lock().groups;
        let using = groups.all.values().filter(|it| it.hubs.iter().any(|it| it.id == *hub));
        using.max_by_key(|it| it.set_at).map(|it| hub::token(&it.network, me)).unwrap_or_default()
    }

    /// Returns the hubs that may carry packets for `peer`, or `None` if all may.
    #[cfg(not(all(target_family = "wasm", target_os = "unknown")))]
    pub(super) fn allowed_for(&self, peer: &[u8; 32]) -> Option<Vec<PublicKey>> {
        let groups = &self.lock().groups;
        let peer = (groups.all.len() > 1).then(|| PublicKey::from_bytes(peer).ok())??;
        let keys = groups.members.iter().filter(|(_, is_member)| is_member(&peer));
        let mut own = keys.filter_map(|(key, _)| groups.all.get(key)).peekable();
        own.peek()?;
        Some(own.flat_map(|it| &it.hubs).map(|it| it.id).collect())
    }

    fn key(&self) -> u64 {
        self.lease.as_ref().map_or(PRESET, |it| it.key)
    }
}

impl Groups {
    fn increment_counter(&mut self) -> u64 {
        self.counter += 1;
        self.counter
    }

    /// Removes a group. The last remaining group is only marked as released, and stays until
    /// another is set, because open connections may still use its hubs after the network was left.
    fn release(&mut self, key: u64) {
        self.members.remove(&key);
        match self.all.len() {
            1 => self.all.get_mut(&key).into_iter().for_each(|it| it.is_released = true),
            _ => _ = self.all.remove(&key),
        }
    }
}

impl fmt::Debug for Groups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.all.fmt(f)
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let Some(state) = self.state.upgrade() {
            state.lock().unwrap_or_else(PoisonError::into_inner).groups.release(self.key);
        }
    }
}

fn distinct(hubs: impl IntoIterator<Item = Hub>, max: usize) -> Vec<Hub> {
    let mut distinct: Vec<Hub> = Vec::new();
    for hub in hubs {
        if distinct.len() < max && distinct.iter().all(|it| it.id != hub.id) {
            distinct.push(hub);
        }
    }
    distinct
}

#[cfg(test)]
mod tests {
    use id_proto::iroh_base::SecretKey;

    use super::*;

    fn id(seed: u8) -> PublicKey {
        SecretKey::from_bytes(&[seed; 32]).public()
    }

    fn hub(seed: u8) -> Hub {
        Hub { id: id(seed), addr: ([192, 0, 2, seed], 4433).into() }
    }

    fn join(preset: &Hubs, secret: &str, seed: u8) -> Hubs {
        let hubs = preset.for_network();
        hubs.set(&Network::derive("office", secret).unwrap(), [hub(seed)]);
        hubs
    }

    #[test]
    fn each_network_has_its_own_hubs_until_it_is_left() {
        let preset = Hubs::default();
        let (first, second) = (join(&preset, "a", 1), join(&preset, "b", 2));
        assert_eq!((preset.list(), second.list()), (vec![hub(1), hub(2)], vec![hub(2)]));
        assert_ne!(preset.token(&id(1), &id(9)), preset.token(&id(2), &id(9)));
        drop(first);
        assert_eq!(preset.list(), [hub(2)]);
        second.release();
        assert_eq!(preset.list(), [hub(2)], "open connections may still need it");
        let _third = join(&preset, "c", 3);
        assert_eq!(preset.list(), [hub(3)]);
    }

    #[test]
    fn newest_secret_is_proved_to_a_shared_hub() {
        let preset = Hubs::default();
        let (_old, new) = (join(&preset, "old", 1), join(&preset, "new", 1));
        assert_eq!(preset.list(), [hub(1)]);
        assert_eq!(preset.token(&id(1), &id(9)), hub::token(&new.network().unwrap(), &id(9)));
    }

    #[test]
    fn members_are_hidden_from_the_hubs_of_other_networks() {
        let preset = Hubs::default();
        let (first, second) = (join(&preset, "a", 1), join(&preset, "b", 2));
        first.set_members(|peer| [id(11), id(13)].contains(peer));
        second.set_members(|peer| [id(12), id(13)].contains(peer));
        let allowed = [11, 12, 13, 14].map(|seed| preset.allowed_for(id(seed).as_bytes()));
        assert_eq!(allowed, [Some(vec![id(1)]), Some(vec![id(2)]), Some(vec![id(1), id(2)]), None]);
    }
}
