//! Names that the roster reserves.

use id_proto::{
    Network,
    roster::{RecordAction, RosterChange, SignedRecord, Voucher},
};

use super::fixture::{Peer, World, secret};
use crate::roster::Roster;

#[test]
fn reservation_removes_the_peer_that_had_the_name() {
    let (operator, network) = (secret(1), Network::derive("office", "s").unwrap());
    let mut roster = Roster::found(&network, operator.public(), &operator, 0).unwrap();
    let admit = |seed, name: &str| {
        RosterChange::Admit(vec![(secret(seed).public(), Some(name.to_owned()))])
    };
    let mut world = World::settled();
    let peers = [(2, "HUB"), (3, "web"), (4, "db"), (5, "db"), (6, "mail")].map(|(seed, name)| {
        let mut peer = Peer::new(seed);
        let mut draft = peer.draft(world.now);
        draft.name = Some(name.to_owned());
        world.hear(&peer.sign(draft));
        peer.id()
    });
    let mut listed_by = |roster: &Roster| {
        world.node.reserve_names(roster.reserved_names(), world.now);
        peers.map(|it| world.node.entry(&it).is_some())
    };
    let join = |roster: &mut Roster, seed: u16, name: &str| {
        let (invitation, node) = (secret(100 + seed), secret(seed));
        let (key, name) = (invitation.public(), Some(name.to_owned()));
        let invite = RosterChange::Invite { key, name, valid_secs: 60, lease_secs: None };
        roster.apply(&invite, &operator, 0).unwrap();
        let voucher = Voucher::sign(&invitation, roster.id(), &node.public());
        let action = RecordAction::Join { voucher, name: None };
        roster
            .sponsor(&node.public(), SignedRecord::sign(roster.id(), action, 0, &node).unwrap(), 0)
            .unwrap();
    };
    roster.apply(&admit(1, "hub"), &operator, 0).unwrap();
    assert_eq!(listed_by(&roster), [false, true, true, true, true]);
    join(&mut roster, 7, "web");
    assert_eq!(listed_by(&roster), [false, false, true, true, true]);
    join(&mut roster, 4, "db");
    assert_eq!(listed_by(&roster), [false, false, true, false, true]);
    roster.apply(&admit(4, "mail"), &operator, 0).unwrap();
    assert_eq!(listed_by(&roster), [false, false, true, false, false]);
    roster.apply(&admit(7, "db"), &operator, 0).unwrap();
    assert_eq!(listed_by(&roster), [false; 5]);
    assert!(world.node.unreserved.is_empty());
}
