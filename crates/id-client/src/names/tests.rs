use id_proto::{PeerAnnouncement, SignedAnnouncement, iroh_base::SecretKey};

use super::*;

fn peer(seed: u8, name: Option<&str>, addrs: Vec<TransportAddr>) -> Peer {
    let key = SecretKey::from_bytes(&[seed; 32]);
    let announcement = PeerAnnouncement {
        node_id: key.public(),
        name: name.map(str::to_owned),
        blob_count: 0,
        timestamp_secs: 0,
        seq: 0,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs,
        agent: "test".to_owned(),
    };
    Peer::new(SignedAnnouncement::sign(announcement, &key).unwrap())
}

fn office() -> Network {
    Network::derive("office", "a secret").unwrap()
}

fn id_of(known: &Directory, called: &str, purpose: Purpose) -> Result<PublicKey, NameError> {
    known.find(called, purpose).map(|it| it.unwrap().0.addrs()[0].id)
}

#[test]
fn name_precedes_only_a_short_prefix() {
    let [live, gone] = [1, 2].map(|seed| peer(seed, None, Vec::new()));
    let (live_id, gone_id) = (live.id.to_string(), gone.id.to_string());
    let find = |name: &str, purpose| {
        let (peers, gone) = ([live.clone()], [peer(2, Some(name), Vec::new())]);
        id_of(
            &Directory::of_node(&Network::public(), &live.id.into(), &peers, &gone),
            name,
            purpose,
        )
    };
    assert_eq!(find(&live_id[..4], Purpose::Query), Ok(gone.id));
    assert_eq!(find(&live_id[..10], Purpose::Forget), Ok(live.id));
    assert!(find(&live_id[..4], Purpose::Authorize).is_err());
    assert_eq!(NameMatch::of(&gone_id, Some(&live_id), &live_id), None);
}

#[test]
fn purpose_chooses_between_a_live_and_a_gone_node() {
    let [live, gone, revoked] = [1, 2, 3].map(|seed| peer(seed, Some("db"), Vec::new()));
    let absent = [gone.clone(), revoked.in_state(PeerState::Revoked, None)];
    let known =
        Directory::of_node(&office(), &live.id.into(), std::slice::from_ref(&live), &absent);
    let (found, earlier) = known.find("db", Purpose::Query).unwrap().unwrap();
    assert_eq!((found.addrs()[0].id, earlier), (live.id, Some(gone.id)));
    assert_eq!(id_of(&known, "db", Purpose::Forget), Ok(gone.id));
    assert!(matches!(id_of(&known, "db", Purpose::Authorize), Err(NameError::Ambiguous(..))));
    assert_eq!(known.find("web", Purpose::Query), Ok(None));
}

#[test]
fn local_network_addresses_are_kept() {
    // The result must not depend on this machine's routes.
    crate::default_route::lift();
    let announced =
        |seed, ip: [u8; 4]| peer(seed, Some("db"), vec![TransportAddr::Ip((ip, 4433).into())]);
    let (own, near, far) =
        (announced(1, [10, 0, 0, 1]), announced(2, [10, 0, 0, 2]), announced(3, [172, 16, 0, 3]));
    let node = EndpointAddr::new(own.id).with_ip_addr(([127, 0, 0, 1], 1).into());
    let named = |peer: Peer| {
        let id = peer.id.to_string();
        let known = Directory::of_node(&Network::public(), &node, &[own.clone(), peer], &[]);
        known.find(&id, Purpose::Query).unwrap().unwrap().0
    };
    let PeerRef::Ticket(ticket) = named(near) else { panic!("no address") };
    assert!(ticket.peers[0].ip_addrs().any(|addr| addr.ip().to_string() == "10.0.0.2"));
    assert!(
        matches!(named(far), PeerRef::Addr(it) if it.is_empty()),
        "other private networks are not dialled"
    );
}

#[test]
fn member_without_a_relay_is_dialled_at_that_of_the_local_node() {
    let relay = TransportAddr::Relay("https://relay.example.org".parse().unwrap());
    let peers = [peer(1, None, vec![relay.clone()]), peer(2, None, Vec::new())];
    let known = Directory::of_node(&office(), &peers[0].id.into(), &peers, &[]);
    assert_eq!(known.nodes[&peers[1].id.to_string()].addr.addrs, [relay].into());
}
