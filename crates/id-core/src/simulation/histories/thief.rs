//! A thief that has the old secret, and takes fresh keys.
//!
//! It links to a member that lags, signs under the old tag and the new one, plants its keys in
//! shuffles and forwarded joins, and dials every member. No informed node may list it, link to it or
//! send it the new topic id.

use std::time::Duration;

use id_proto::{
    GossipMessage, Network as NetworkKeys, NetworkTag, PeerAnnouncement, SignedAnnouncement,
};

use super::{
    cluster::Cluster,
    history::{Fault, History, Layout, OPERATOR, Rules, Step},
};
use crate::{
    gossip::{Notice, mesh},
    simulation::{DIAL_TIMEOUT, Id, key},
};

const N_HOSTS: usize = 10;
const LAGGARD: Id = 1;
const REVOKED: Id = 2;
const CHANGED_AT: u64 = 40;

struct Thief {
    /// The node that links to the laggard.
    agent: Id,
    /// Further keys, whose nodes accept any dial.
    puppets: Vec<Id>,
    stolen: NetworkKeys,
}

impl Thief {
    fn start(cluster: &mut Cluster<'_>) -> Self {
        let stolen = cluster.network.keys.clone();
        let agent = cluster.start_guest(&stolen, &[LAGGARD]);
        let puppets: Vec<_> = (0..4).map(|_| cluster.start_guest(&stolen, &[])).collect();
        puppets.iter().for_each(|it| cluster.network.nodes[*it].is_puppet = true);
        Self { agent, puppets, stolen }
    }

    fn keys(&self) -> impl Iterator<Item = Id> {
        self.puppets.iter().copied().chain([self.agent])
    }

    /// Uses each of its means once. `new` is the tag of the secret that it lacks.
    fn attack(&self, new: NetworkTag, cluster: &mut Cluster<'_>) {
        let secs = cluster.network.now.as_secs();
        let ids: Vec<_> = self.puppets.iter().map(|it| *cluster.key(*it).as_bytes()).collect();
        let named = ids[secs as usize % ids.len()];
        cluster.network.with(self.agent, |node, world| {
            let now = node.clock(world).unix.as_secs();
            for (puppet, network_tag) in self.puppets.iter().zip([new, self.stolen.tag(), new]) {
                let (node_id, agent) = (world.key(*puppet), "thief".to_owned());
                let announcement = PeerAnnouncement {
                    node_id,
                    name: None,
                    blob_count: 0,
                    timestamp_secs: now,
                    seq: u64::MAX / 2 + secs,
                    network_tag,
                    interval_secs: 30,
                    addrs: Vec::new(),
                    agent,
                };
                let signed = SignedAnnouncement::sign(announcement, &key(*puppet)).unwrap();
                node.gossip(mesh::Input::Broadcast(GossipMessage::announce(&signed)), world);
            }
            for (peer, _) in node.links.open() {
                let proofs = vec![self.stolen.prove(&node.key, &world.key(peer)), [7; 32]];
                let forward_join = [&[0, 1][..], &named, &[0, 1]].concat();
                let shuffle = [&[0, 2][..], &named, &[1], &named, &[0, 1]].concat();
                for frame in [
                    Notice::Secrets { proofs, has_other_tags: true }.to_frame(),
                    forward_join,
                    shuffle,
                ] {
                    node.send(world.key(peer), frame, world);
                }
            }
            let member = secs as usize % N_HOSTS;
            if node.links.to(member).is_none() {
                world.dial(member, (Some(self.stolen.tag()), 0), DIAL_TIMEOUT);
            }
            node.gossip(mesh::Input::Join(vec![world.key(member)]), world);
        });
    }

    /// Panics if a node lists one of the thief's keys or is linked to it.
    fn assert_unknown_to(&self, id: Id, cluster: &Cluster<'_>) {
        let (members, at) = (cluster.network.nodes[id].members(), cluster.network.now);
        for key in self.keys().map(|it| cluster.key(it)) {
            assert!(members.entry(&key).is_none(), "at {at:?}, n{id} lists the thief");
            assert!(
                !members.neighbours().contains(&key),
                "at {at:?}, n{id} is linked to the thief"
            );
        }
    }

    fn assert_lacks(&self, new: NetworkTag, cluster: &Cluster<'_>) {
        let is_exposed = self.keys().any(|it| cluster.network.exposed.contains(&(it, new)));
        assert!(!is_exposed, "at {:?}, the thief has the new topic id", cluster.network.now);
    }

    /// Returns the sum of the newest sequence numbers that the thief has of the informed hosts.
    fn news(&self, known: &mut [u64; N_HOSTS], cluster: &Cluster<'_>) -> u64 {
        let members = cluster.network.nodes[self.agent].members();
        for (id, seq) in known.iter_mut().enumerate().skip(REVOKED + 1) {
            *seq = members.entry(&cluster.key(id)).map_or(*seq, |it| it.announcement.seq);
        }
        known.iter().sum()
    }
}

fn secs(cluster: &Cluster<'_>) -> Option<u64> {
    (cluster.network.now.subsec_nanos() == 0).then_some(cluster.network.now.as_secs())
}

/// Revokes a host, while the laggard follows only after `lag` seconds.
fn check_revocation(seed: u64, rules: Rules, lag: u64) {
    let steps = vec![Step::new(CHANGED_AT as f64, Fault::Revoke, [REVOKED], 0.0)];
    let history = History { seed, rules, layout: Layout::open(N_HOSTS), steps };
    let cluster = &mut Cluster::new(&history);
    while secs(cluster) != Some(CHANGED_AT - 1) {
        cluster.tick();
    }
    cluster.hosts[LAGGARD].is_lagging = true;
    while secs(cluster) != Some(CHANGED_AT) {
        cluster.tick();
    }
    let (thief, new) = (Thief::start(cluster), cluster.hosts[OPERATOR].secrets.wanted().used);
    let (mut guest, mut known, mut heard) = (None, [0; N_HOSTS], 0);
    while cluster.network.now < Duration::from_secs(CHANGED_AT + 120) {
        cluster.tick();
        let is_informed = |id: &Id| cluster.network.nodes[*id].members().tag() == new.tag();
        for id in (0..N_HOSTS).chain(guest).filter(is_informed) {
            thief.assert_unknown_to(id, cluster);
        }
        thief.assert_lacks(new.tag(), cluster);
        let Some(elapsed) = secs(cluster).map(|it| it - CHANGED_AT) else { continue };
        cluster.hosts[LAGGARD].is_lagging = elapsed < lag;
        // A node with only the new secret relies on its neighbours' filters.
        guest = guest.or_else(|| (elapsed == 3).then(|| cluster.start_guest(&new, &[OPERATOR])));
        thief.attack(new.tag(), cluster);
        let news = thief.news(&mut known, cluster);
        let hears = std::mem::replace(&mut heard, news) != news;
        assert!(!hears || elapsed <= lag.min(30) + 2, "the thief listens after {elapsed} s");
    }
    assert!(heard > 0, "the thief has not passed the laggard");
    let members =
        || (0..N_HOSTS).filter(|it| *it != REVOKED && (*it != LAGGARD || lag < 100)).chain(guest);
    for id in members() {
        assert_eq!(
            cluster.network.nodes[id].members().table_size(),
            members().count() - 1,
            "n{id}"
        );
    }
}

#[test]
fn thief_stays_out_after_a_revocation() {
    for (seed, lag) in (0..).zip([8, 20, 50, 1000]) {
        check_revocation(seed, Rules::Roster, lag);
    }
}

#[test]
fn thief_stays_out_after_an_exclusion() {
    for (seed, lag) in (0..).zip([8, 20, 50, 1000]) {
        check_revocation(seed, Rules::Secret, lag);
    }
}

/// The thief is a rightful holder until the last step, and signs with the new tag before some hosts
/// have the new secret.
#[test]
fn thief_stays_out_after_a_change_in_the_settings() {
    for seed in 0..3 {
        let history = History {
            seed,
            rules: Rules::Secret,
            layout: Layout::open(N_HOSTS),
            steps: Vec::new(),
        };
        let cluster = &mut Cluster::new(&history);
        while secs(cluster) != Some(CHANGED_AT) {
            cluster.tick();
        }
        let (thief, new) =
            (Thief::start(cluster), NetworkKeys::derive("office", "second").unwrap());
        let steps: [&[_]; 3] = [&[&thief.stolen, &new], &[&new, &thief.stolen], &[&new]];
        while cluster.network.now < Duration::from_secs(CHANGED_AT + 240) {
            cluster.tick();
            thief.assert_lacks(new.tag(), cluster);
            let Some(elapsed) = secs(cluster).map(|it| (it - CHANGED_AT) as usize) else {
                continue;
            };
            if let Some(secrets) = steps.get(elapsed / 20).filter(|_| elapsed % 20 >= N_HOSTS) {
                cluster.configure(elapsed % N_HOSTS, secrets);
            }
            thief.attack(new.tag(), cluster);
        }
        for id in 0..N_HOSTS {
            thief.assert_unknown_to(id, cluster);
            assert_eq!(cluster.network.nodes[id].members().table_size(), N_HOSTS - 1);
        }
    }
}
