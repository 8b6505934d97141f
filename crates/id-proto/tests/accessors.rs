//! Accessors, formatting and boundary values of the public types.

use std::time::Duration;

use id_proto::{
    Extensions, GossipMessage, Invitation, Leave, Network, NetworkError, ParsePeerError,
    PeerAnnouncement, PeerRef, SignError, SignedAnnouncement, SignedLeave, Statement, Tags, Ticket,
    UnverifiedAnnouncement, Word,
    iroh_base::{EndpointAddr, SecretKey, TransportAddr},
    limits::{
        self, LEAVE_LIFETIME, MAX_AGENT_LEN, MAX_NAME_LEN, MAX_SIGNED_LEN, MAX_TICKET_LEN,
        MAX_TOPIC_LEN,
    },
};

fn secret(seed: u8) -> SecretKey {
    SecretKey::from_bytes(&[seed; 32])
}

fn announcement() -> PeerAnnouncement {
    PeerAnnouncement {
        node_id: secret(1).public(),
        name: None,
        blob_count: 7,
        timestamp_secs: 1_763_632_800,
        seq: 1_763_632_800_123,
        network_tag: Network::public().tag(),
        interval_secs: 30,
        addrs: vec![TransportAddr::Ip(([192, 0, 2, 1], 4433).into())],
        agent: "a".to_owned(),
    }
}

fn leave() -> Leave {
    Leave {
        node_id: secret(1).public(),
        timestamp_secs: 1_763_632_860,
        seq: 1_763_632_860_000,
        network_tag: Network::derive("t", "s").unwrap().tag(),
    }
}

// ---- Statements ----

/// Returns the fields that a receiver validates.
fn fields<T: Statement>(statement: &T) -> (u64, u64, Duration) {
    (statement.seq(), statement.timestamp_secs(), statement.lifetime())
}

#[test]
fn statements_expose_seq_timestamp_and_lifetime() {
    let of_announcement = (1_763_632_800_123, 1_763_632_800, Duration::from_secs(120));
    assert_eq!(fields(&announcement()), of_announcement);
    assert_eq!(fields(&leave()), (1_763_632_860_000, 1_763_632_860, LEAVE_LIFETIME));
    assert_eq!(leave().network_tag(), leave().network_tag);
    assert_eq!(announcement().author(), secret(1).public());
}

#[test]
fn unverified_statement_keeps_original_bytes() {
    let signed = SignedAnnouncement::sign(announcement(), &secret(1)).unwrap();
    let unverified = UnverifiedAnnouncement::decode(signed.bytes()).unwrap();
    assert_eq!(unverified.bytes(), signed.bytes());
    assert_eq!(unverified.verify().unwrap().bytes(), signed.bytes());
}

#[test]
fn signed_statements_compare_by_bytes() {
    let sign = |announcement| SignedAnnouncement::sign(announcement, &secret(1)).unwrap();
    let later = PeerAnnouncement { seq: 1_763_632_800_124, ..announcement() };
    assert!(sign(announcement()) == sign(announcement()));
    assert!(sign(announcement()) != sign(later));
}

/// Returns a long announcement that grows by one byte with `n`.
fn long(n: usize) -> PeerAnnouncement {
    let relay = |n| format!("https://relay.example/{}", "p".repeat(n)).parse().unwrap();
    PeerAnnouncement {
        name: Some("n".repeat(MAX_NAME_LEN)),
        agent: "a".repeat(MAX_AGENT_LEN),
        addrs: [60, 60, n].map(relay).map(TransportAddr::Relay).into(),
        ..announcement()
    }
}

#[test]
fn signed_length_limit_is_exact() {
    let signed = |n| SignedAnnouncement::sign(long(n), &secret(1));
    let longest = (0..100).rev().find_map(|n| signed(n).ok().map(|it| (n, it)));
    let (n, longest) = longest.expect("a short one fits");
    assert_eq!(longest.bytes().len(), MAX_SIGNED_LEN);
    assert!(UnverifiedAnnouncement::decode(longest.bytes()).unwrap().verify().is_ok());
    let refused = signed(n + 1).unwrap_err();
    let expected = SignError::TooLong { len: MAX_SIGNED_LEN + 1, max: MAX_SIGNED_LEN };
    assert_eq!(refused, expected);
}

#[test]
fn can_hold_matches_decoder() {
    let ip = TransportAddr::Ip(([192, 0, 2, 1], 4433).into());
    let too_long = format!("https://r.example/{}", "p".repeat(4096));
    let relay = TransportAddr::Relay(too_long.parse().unwrap());
    assert!(PeerAnnouncement::can_hold(&ip));
    assert!(!PeerAnnouncement::can_hold(&relay));
}

/// The cheap author check must agree with the full decoder.
#[test]
fn claimed_author_matches_decoder() {
    let announced = SignedAnnouncement::sign(announcement(), &secret(1)).unwrap();
    let left = SignedLeave::sign(leave(), &secret(1)).unwrap();
    let author = Some(*secret(1).public().as_bytes());
    for (message, tag) in [
        (GossipMessage::announce(&announced), announced.network_tag),
        (GossipMessage::leave(&left), left.network_tag),
    ] {
        assert_eq!(GossipMessage::claimed_author(&message), author);
        assert_eq!(GossipMessage::claimed_author(&message[..90]), None);
        assert_eq!(GossipMessage::claimed_tag(&message), Some(tag));
        assert_eq!(GossipMessage::claimed_tag(&message[..90]), None);
    }
    assert_eq!(GossipMessage::claimed_author(b""), None);
    assert_eq!(GossipMessage::claimed_author(&[3; 200]), None, "of no kind that we know");
}

#[test]
fn capabilities_item_is_not_an_address() {
    let plain = SignedAnnouncement::sign(announcement(), &secret(1)).unwrap();
    let no_tags = Tags::default();
    let refuting =
        SignedAnnouncement::sign_with(announcement(), Extensions::new(&no_tags), &secret(1))
            .unwrap();
    assert!(!plain.refutes() && refuting.refutes());
    let read = UnverifiedAnnouncement::decode(refuting.bytes()).unwrap().verify().unwrap();
    assert_eq!(*read, announcement(), "it is no address");
    assert!(read.refutes());
    let not_the_author =
        SignedAnnouncement::sign_with(announcement(), Extensions::new(&no_tags), &secret(2));
    assert_eq!(not_the_author.unwrap_err(), SignError::NotTheAuthor);
}

#[test]
fn tags_item_is_not_an_address() {
    let long = "v".repeat(60);
    let tags = Tags::new([("role", "db"), ("a", &long), ("b", &long), ("empty", "")]).unwrap();
    let draft = PeerAnnouncement { addrs: Vec::new(), ..announcement() };
    let signed =
        SignedAnnouncement::sign_with(draft.clone(), Extensions::new(&tags), &secret(1)).unwrap();
    let read = UnverifiedAnnouncement::decode(signed.bytes()).unwrap().verify().unwrap();
    assert_eq!(*read, draft, "they are no addresses");
    assert!(read.refutes());
    assert_eq!(read.tags(), tags.iter().collect::<Vec<_>>());
    assert_eq!((read.tag("role"), read.tag("empty"), read.tag("c")), (Some("db"), Some(""), None));
}

#[test]
fn maximum_tags_leave_room_for_relay() {
    let relay = format!("https://{}.example/", "r".repeat(74));
    let draft = PeerAnnouncement {
        name: Some("n".repeat(limits::MAX_NAME_LEN)),
        agent: "a".repeat(limits::MAX_AGENT_LEN),
        blob_count: u64::MAX,
        addrs: vec![TransportAddr::Relay(relay.parse().unwrap())],
        ..announcement()
    };
    // The tags fit into two items, whatever their lengths.
    let tag = |i: usize, len: usize| {
        let key = format!("{i:0>width$}", width = (len - 2).min(limits::MAX_INLINE_KEY_LEN));
        let value = "v".repeat(len - 2 - key.len());
        (key, value)
    };
    for lens in [vec![94, 64], vec![64, 94], vec![33, 94, 31], vec![52, 53, 53], vec![4; 39]] {
        let pairs = lens.iter().enumerate().map(|(i, len)| tag(i, *len));
        let tags = Tags::new(pairs).unwrap();
        let signed =
            SignedAnnouncement::sign_with(draft.clone(), Extensions::new(&tags), &secret(1))
                .unwrap();
        assert_eq!(signed.without_tag_set().tags(), tags.iter().collect::<Vec<_>>());
        assert_eq!(signed.tag_digest(), None);
    }
}

#[test]
fn only_the_signed_tag_set_attaches() {
    let signed = |tags: &str| {
        SignedAnnouncement::sign_with(
            announcement(),
            Extensions::new(&tags.parse().unwrap()),
            &secret(1),
        )
        .unwrap()
    };
    let [old, new] = ["1", "2"].map(|it| signed(&format!("v={it},url={}", it.repeat(4000))));
    assert!(new.bytes().len() <= signed("v=2").bytes().len() + 18);
    let bare = new.without_tag_set();
    assert_eq!((bare.tags(), bare.missing_tags()), (vec![("v", "2")], new.tag_digest()));
    assert_eq!(bare.with_tag_set(old.tag_set().unwrap()), None);
    let complete = bare.with_tag_set(new.tag_set().unwrap()).unwrap();
    assert_eq!((complete.tags(), complete.missing_tags()), (new.tags(), None));

    for earlier in [old.clone(), signed("v=0")] {
        let pending = bare.with_earlier_tags(&earlier);
        assert_eq!((pending.tags(), pending.missing_tags()), (earlier.tags(), new.tag_digest()));
    }
    assert_eq!(bare.with_earlier_tags(&old.without_tag_set()).tags(), bare.tags());
    assert_eq!(complete.with_earlier_tags(&old).tags(), new.tags());
}

// ---- Networks ----

#[test]
fn network_exposes_topic_but_no_key() {
    let network = Network::derive("orchard", "hunter2").unwrap();
    assert_eq!(network.topic(), "orchard");
    let shown = format!("{network:?}");
    assert!(shown.contains("orchard") && shown.contains(&network.tag().to_string()), "{shown}");
    assert!(!shown.contains("gossip_topic") && !shown.contains("member_key"), "{shown}");
    assert_eq!(format!("{:?}", network.tag()), format!("NetworkTag({})", network.tag()));
}

#[test]
fn topic_length_limit_is_exact() {
    let name = |len| "t".repeat(len);
    assert!(Network::derive(&name(MAX_TOPIC_LEN), "s").is_ok());
    let refused = Network::derive(&name(MAX_TOPIC_LEN + 1), "s").unwrap_err();
    assert!(matches!(refused, NetworkError::TooLong("topic")), "{refused:?}");
}

// ---- Peers and tickets ----

#[test]
fn peer_list_keeps_addresses() {
    let (a, b) = (secret(1).public(), secret(2).public());
    let list = format!(" {a}@192.0.2.1:1,192.0.2.2:2 ,, {b}");
    let peers = PeerRef::parse_list(&list).unwrap();
    let first = EndpointAddr::new(a)
        .with_ip_addr("192.0.2.1:1".parse().unwrap())
        .with_ip_addr("192.0.2.2:2".parse().unwrap());
    let named: Vec<EndpointAddr> = peers.iter().flat_map(PeerRef::addrs).cloned().collect();
    assert_eq!(named, [first, b.into()]);
    assert_eq!(PeerRef::parse_list("").unwrap(), []);
}

#[test]
fn address_without_id_is_rejected() {
    let refused = PeerRef::parse_list("192.0.2.1:1").unwrap_err();
    assert!(matches!(refused, ParsePeerError::NotAPeer(_)), "{refused:?}");
}

fn invitation() -> Ticket {
    let invitation = Invitation { topic: "orchard".to_owned(), secret: "hunter2".to_owned() };
    Ticket {
        network_tag: invitation.network().unwrap().tag(),
        peers: vec![secret(1).public().into()],
        invitation: Some(invitation),
    }
}

#[test]
fn ticket_debug_omits_secret() {
    let shown = format!("{:?}", invitation());
    assert!(shown.contains(&invitation().network_tag.to_string()), "{shown}");
    assert!(shown.contains("invites: true") && !shown.contains("hunter2"), "{shown}");
    let shown = format!("{:?}", invitation().invitation.unwrap());
    assert!(shown.contains("orchard") && !shown.contains("hunter2"), "{shown}");
    let peer = PeerRef::Ticket(invitation());
    assert_eq!(peer.addrs(), invitation().peers);
}

/// Returns the error for the ticket prefix followed by `len` characters.
fn ticket_error(len: usize) -> String {
    let ticket = format!("idticket{}", "a".repeat(len)).parse::<Ticket>();
    ticket.expect_err("it is made up").to_string()
}

#[test]
fn ticket_length_is_checked_before_decoding() {
    let longest = MAX_TICKET_LEN.div_ceil(5) * 8;
    assert_eq!(ticket_error(longest + 1), "invalid ticket: too long");
    assert_ne!(ticket_error(longest), "invalid ticket: too long");
}

#[test]
fn word_displays_verbatim() {
    assert_eq!(Word::new("not_member").unwrap().to_string(), "not_member");
}
